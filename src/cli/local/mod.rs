//! Commands that work on this machine's data folder and do not use the admin API.

pub mod init;
pub mod join;
pub mod node_key;
pub mod serve;
pub mod unlock;
