//! The state machine that applies commands to the catalog, and the rules that it enforces.
//!
//! The commands, the objects and the view are in [`argosy_model::catalog`]. Only code that runs the state machine or
//! tries a change on it depends on this crate. It does no I/O, reads no clock and draws no random numbers.

mod apply;
pub mod rules;
pub mod testing;
#[cfg(test)]
mod tests;

pub use apply::Catalog;
