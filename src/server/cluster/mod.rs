//! This node's duties as a cluster member: address and clock checks, initial sync, events and resealing.

pub(super) mod address;
pub(super) mod cluster_events;
pub(super) mod data_dirs;
pub(super) mod initial_sync;
