//! Depends on every library of the workspace, and has no code.
//!
//! Cargo enables the features that the selected packages need. So `cargo test -p CRATE` would build many libraries again
//! with fewer features. Each crate prevents that by naming this one as a dev-dependency. `tests/tidy.rs` checks the result.
