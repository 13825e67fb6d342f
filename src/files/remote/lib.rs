//! Remote storages: a partner's SFTP, FTP, SMB, WebDAV or HTTP server as an [`argosy_storage::Backend`].
//!
//! Each protocol implements [`client::Connector`] and [`client::Client`], and knows nothing of permissions. One backend
//! serves all protocols, and takes its connections from a [`pool::Pool`]. Nothing that a server sends is trusted.

pub mod backend;
mod charset;
pub mod client;
#[cfg(test)]
mod conformance;
pub mod connect;
mod dot_names;
pub mod factory;
pub mod ftp;
pub mod http;
pub mod limited;
mod metered;
pub mod pool;
pub mod probe;
pub mod sftp;
pub mod smb;
#[allow(clippy::unwrap_used, reason = "test support")]
pub mod testing;
