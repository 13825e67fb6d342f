//! The replicated state: applies entries, stores the result, compares it between members and repairs it.

pub(super) mod applied_store;
pub(super) mod cluster;
pub(super) mod machine;
pub(super) mod offline;
pub(super) mod repair;
pub(super) mod repair_buffer;
pub(super) mod replica;
pub(super) mod rows;
pub(super) mod state_check;
