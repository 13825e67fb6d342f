//! The SSH (SFTP, SCP) and FTP servers.
//!
//! Each server parses requests, calls `argosy-vfs` and maps the result to its own status codes. Permissions are checked
//! by the VFS. [`ssh`] hosts [`sftp`] and [`scp`]; otherwise the protocols do not depend on each other.

pub mod ftp;
pub mod scp;
pub mod sftp;
pub mod ssh;

#[cfg(test)]
mod tests;
