//! Commands that work on objects of any kind: `apply`, `export` and `history`.

pub mod apply;
pub mod export;
pub mod history;
mod rollback;
