//! Cluster lifecycle, failures, live reconfiguration, secrets and observability.

mod alerts;
mod audit_log;
mod backup;
mod bootstrap;
mod certificates;
mod cluster_events;
mod disk;
mod doctor;
mod jobs;
mod live_reconfig;
mod members;
mod node_key;
mod observability;
mod paused_nodes;
pub(super) mod secrets;
mod self_replacement;
mod services;
mod storage_probe;
mod support_bundle;
