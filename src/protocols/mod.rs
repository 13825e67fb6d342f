//! The protocols: each turns bytes into requests, asks `vfs`, and answers in its own words.
//!
//! What may be done is decided behind `vfs`; a protocol never knows another, but ssh, which hosts sftp and scp.

pub mod account_sessions;
pub mod context;
pub mod error_log;
pub mod ftp;
pub mod http;
pub mod locks;
pub mod scp;
pub mod sftp;
pub mod ssh;
pub mod tree;

pub use context::ServiceContext;
