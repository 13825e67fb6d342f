//! The versions for Linux.

use std::io;
use std::time::Duration;

use nix::sys::socket::setsockopt;
use nix::{getsockopt_impl, libc, setsockopt_impl, sockopt_impl};
use reqwest::ClientBuilder;
use tokio::net::TcpStream;

sockopt_impl!(
    /// rustix does not have this option.
    ReceiveLowWatermark,
    Both,
    libc::SOL_SOCKET,
    libc::SO_RCVLOWAT,
    usize
);

/// Sets the number of received bytes from which a socket is reported as readable.
pub(crate) fn set_receive_watermark(socket: &TcpStream, bytes: usize) -> io::Result<()> {
    Ok(setsockopt(socket, ReceiveLowWatermark, &bytes)?)
}

/// Makes a connection fail once its data has been unacknowledged for `limit`.
pub(crate) fn limit_unacknowledged(builder: ClientBuilder, limit: Duration) -> ClientBuilder {
    builder.tcp_user_timeout(limit)
}
