//! Commands on the running cluster: nodes, join tokens and sessions.

pub mod join_token;
pub mod node;
pub mod session;
