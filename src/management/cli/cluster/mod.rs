//! Commands on the running cluster: nodes and sessions.

pub mod ca;
mod drain;
pub mod job;
pub mod node;
pub mod quota;
pub mod session;
pub mod share;
