//! Argosy, a clustered managed file transfer server.
//!
//! This package is the `argosy` binary: [`cli`] implements its commands, and [`server`] assembles a node from the other
//! crates of the workspace. `docs/architecture.md` describes the code.

pub mod cli;
pub mod server;
