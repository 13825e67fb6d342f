//! Small portable functions that several crates need. `tests/tidy.rs` rejects second implementations.

pub mod address;
pub mod backoff;
pub mod crypto;
pub mod error;
pub mod http;
pub mod percent;
pub mod span;
pub mod task;
pub mod text;
