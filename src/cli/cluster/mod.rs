//! Commands on the running cluster: nodes and sessions.

pub mod ca;
pub mod job;
mod drain;
pub mod node;
pub mod session;
