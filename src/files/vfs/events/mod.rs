//! What the VFS records about files: their events, arrivals, hashes and tracking IDs.

pub(super) mod arrival;
pub(super) mod audit;
pub(super) mod content_hash;
pub(super) mod tracking;
