//! Small portable functions that several crates need. `tests/tidy.rs` rejects second implementations.

// The code that `explained` generates names this crate.
#[cfg(test)]
extern crate self as argosy_util;

pub mod address;
pub mod backoff;
pub mod connection;
pub mod crypto;
pub mod error;
pub mod http;
pub mod json;
pub mod os;
pub mod percent;
pub mod span;
pub mod task;
pub mod text;
