//! Commands that operate on the local data directory instead of using the admin API.

pub mod bootstrap;
pub mod init;
pub mod join;
pub mod node_key;
pub mod owner;
pub mod recover;
pub mod serve;
pub mod unlock;
