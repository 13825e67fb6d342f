//! Tests of staged, interrupted and resumed uploads.

mod conditions;
mod handles;
mod handover;
pub(super) mod inbox;
mod inspection;
mod mixed;
mod moves;
mod partial;
mod records;
mod renamed;
mod resumable;
mod resume;
mod rewrite;
mod staging;
mod takeover;
