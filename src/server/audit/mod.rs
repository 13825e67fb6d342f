//! Keeps the journals of all nodes on this node, within the limits of retention.

pub mod replication;
pub mod retention;
