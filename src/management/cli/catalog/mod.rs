//! Commands that work on objects of any kind: `apply`, `get`, `export`, `history`, `diff` and `rollback`.

pub mod apply;
pub mod export;
pub mod get;
pub mod history;
pub mod rollback;
