//! What applies only to uploads: resuming them, scanning them, and setting attributes after them.

pub(super) mod recent_uploads;
pub(super) mod resumable;
pub(super) mod scan;
