//! Commands that work on objects of any kind: `apply`, `export` and `history`.

pub mod apply;
mod batches;
pub mod export;
pub mod history;
mod large_plan;
mod rollback;
pub(crate) mod yaml;
