//! Tests of staged, interrupted and resumed uploads.

mod conditions;
mod handles;
mod inspection;
mod mixed;
mod renamed;
mod resumable;
mod resume;
mod rewrite;
mod staging;
mod takeover;
