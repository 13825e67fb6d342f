//! This node's duties as a cluster member: clock checks, initial sync, events and resealing.

pub(super) mod cluster_events;
pub(super) mod data_dirs;
pub(super) mod initial_sync;
