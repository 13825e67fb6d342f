//! Code shared by the SSH, FTP and HTTP servers.
//!
//! [`ServiceContext`] gives a server access to its node and starts sessions in the same way for every protocol. The
//! traits in [`locks`] and [`account_sessions`] reach cluster-wide state.

pub mod account_sessions;
pub mod context;
pub mod error_log;
pub mod limits;
pub mod lock_service;
pub mod locks;
pub mod space;

pub use context::ServiceContext;
