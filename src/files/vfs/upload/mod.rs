//! What applies only to uploads: resuming them, scanning them, and setting attributes after them.

pub(super) mod allowance;
pub(crate) mod next;
pub(crate) mod open;
pub(crate) mod overlap;
pub(crate) mod owner;
pub(crate) mod partial;
pub(super) mod resumable;
mod retry;
pub(super) mod scan;
