//! Generates load with real clients and records the outcomes.

pub(super) mod clients;
pub(super) mod files;
pub(super) mod load;
pub(super) mod revoke;
pub(super) mod tus;
