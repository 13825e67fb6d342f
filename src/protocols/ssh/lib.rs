//! The SSH server, with SFTP and SCP.
//!
//! Each protocol parses requests, calls `argosy-vfs` and maps the result to its own status codes. Permissions are checked
//! by the VFS. [`server`] hosts [`sftp`] and [`scp`]; otherwise the protocols do not depend on each other.

pub mod scp;
pub mod server;
pub mod sftp;

#[cfg(test)]
mod tests;
