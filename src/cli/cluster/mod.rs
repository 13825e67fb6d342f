//! Commands on the running cluster: nodes and sessions.

pub mod node;
pub mod session;
