//! Reads a PROXY header from a socket, with time and size limits. Any data read past the header is preserved.

use std::net::SocketAddr;

use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::{Instant, timeout_at};

use super::{ParseStatus, ProxyError, ProxyHeader, parse};
use crate::limits::{HEADER_READ_BYTES, MAX_PROXY_V2_BYTES};

/// Reads the header at the start of a connection and returns it with any application data that was read along with it.
///
/// Returns `Ok(None)` if the peer closed without sending anything, as a load balancer's TCP health check does.
pub(crate) async fn read(
    socket: &mut (impl AsyncRead + Unpin),
    deadline: Instant,
) -> Result<Option<(ProxyHeader, Vec<u8>)>, ProxyError> {
    timeout_at(deadline, read_until_complete(socket))
        .await
        .unwrap_or(Err(ProxyError::Timeout))
}

/// Reads the header of a secondary connection, such as an FTP data connection.
///
/// Returns the client's address (`None` if the load balancer connected on its own behalf) and any application data that
/// was read along with the header. Returns `Ok(None)` if the peer closed without sending anything.
///
/// # Errors
/// Fails if the header is missing or invalid, or does not arrive by `deadline`.
pub async fn read_proxy_header(
    socket: &mut (impl AsyncRead + Unpin),
    deadline: Instant,
) -> Result<Option<(Option<SocketAddr>, Vec<u8>)>, ProxyError> {
    let read = read(socket, deadline).await?;
    Ok(read.map(|(header, buffered)| match header {
        ProxyHeader::Local => (None, buffered),
        ProxyHeader::Client { source, .. } => (Some(source), buffered),
    }))
}

async fn read_until_complete(
    socket: &mut (impl AsyncRead + Unpin),
) -> Result<Option<(ProxyHeader, Vec<u8>)>, ProxyError> {
    let mut bytes = Vec::with_capacity(HEADER_READ_BYTES);
    loop {
        let mut chunk = [0; HEADER_READ_BYTES];
        match socket.read(&mut chunk).await {
            Ok(0) | Err(_) if bytes.is_empty() => return Ok(None),
            Ok(0) | Err(_) => return Err(ProxyError::UnexpectedEof),
            Ok(length) => bytes.extend_from_slice(&chunk[..length]),
        }
        match parse(&bytes)? {
            ParseStatus::Complete { header, length } => return Ok(Some((header, bytes.split_off(length)))),
            ParseStatus::Incomplete if bytes.len() > MAX_PROXY_V2_BYTES => return Err(ProxyError::TooLong),
            ParseStatus::Incomplete => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::AsyncWriteExt;

    use super::*;

    async fn check(chunks: &[&[u8]], expected: Result<Option<usize>, ProxyError>) {
        let (mut client, mut server) = tokio::io::duplex(64);
        let deadline = Instant::now() + Duration::from_secs(60);
        let reading = tokio::spawn(async move { read(&mut server, deadline).await });
        for chunk in chunks {
            let _ = client.write_all(chunk).await;
            tokio::task::yield_now().await;
        }
        drop(client);
        let read = reading.await.unwrap();
        assert_eq!(
            read.map(|read| read.map(|(_, rest)| rest.len())),
            expected,
            "{chunks:?}"
        );
    }

    #[tokio::test]
    async fn reads_fragmented_header_and_preserves_trailing_data() {
        check(&[b"PROXY UNKNOWN\r\nSSH-2.0-x"], Ok(Some(9))).await;
        check(&[b"PRO", b"XY UNKN", b"OWN\r", b"\nSSH"], Ok(Some(3))).await;
        check(&[b"PROXY UNKNOWN\r\n"], Ok(Some(0))).await;
        check(&[], Ok(None)).await;
        check(&[b"PROXY"], Err(ProxyError::UnexpectedEof)).await;
        check(&[b"S"], Err(ProxyError::Missing)).await;
        check(&[b"PROXY ", &[b'x'; 200]], Err(ProxyError::TooLong)).await;
    }

    #[tokio::test]
    async fn incomplete_header_times_out() {
        let (mut client, mut server) = tokio::io::duplex(64);
        client.write_all(b"PROXY").await.unwrap();
        let deadline = Instant::now() + Duration::from_millis(50);
        assert_eq!(read(&mut server, deadline).await, Err(ProxyError::Timeout));
    }
}
