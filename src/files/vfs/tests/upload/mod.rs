//! Tests of staged, interrupted and resumed uploads.

mod conditions;
mod contention;
mod handles;
mod handover;
mod inspection;
mod mixed;
mod partial;
mod renamed;
mod resumable;
mod resume;
mod rewrite;
mod staging;
mod takeover;
