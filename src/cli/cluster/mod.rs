//! Commands on the running cluster: nodes and sessions.

pub mod job;
pub mod node;
pub mod session;
