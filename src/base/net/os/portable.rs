//! The versions that need only POSIX. Those for Linux describe each function.

use std::io;
use std::time::Duration;

use reqwest::ClientBuilder;
use tokio::net::TcpStream;

/// Fails, because another kernel may not report queued data when the watermark is lowered again.
pub(crate) fn set_receive_watermark(_socket: &TcpStream, _bytes: usize) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Leaves the limit to the kernel.
pub(crate) fn limit_unacknowledged(builder: ClientBuilder, _limit: Duration) -> ClientBuilder {
    builder
}
