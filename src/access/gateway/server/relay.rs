//! Copies between a TCP connection outside and its tunnel, and passes on how each ends.
//!
//! FTP marks the end of a file only by closing the connection, and a download counts as collected only if the client
//! does not reset it. So each side gets an orderly end only if the other has made one.

use std::future::{pending, poll_fn};
use std::io;
use std::pin::pin;
use std::task::ready;

use argosy_events::metrics::Counter;
use argosy_net::Tunnel;
use rustix::net::sockopt::set_socket_linger;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Interest};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::time::timeout;

use super::health::GatewayMetrics;
use crate::limits::{CHUNK_BYTES, FAILURE_GRACE, STALL_TIMEOUT};

/// The side of a copy that has failed.
enum Failure {
    Source,
    Destination,
}

/// Relays until the node closes the tunnel or either side fails.
pub(super) async fn run(mut outside: TcpStream, mut tunnel: Box<Tunnel>, metrics: &GatewayMetrics) {
    let (_counted, inside) = (metrics.count_connection(), tunnel.tcp().clone());
    // From here on both sockets are reset when they are closed, also if this process is killed.
    if outside
        .set_zero_linger()
        .and(outside.set_nodelay(true))
        .and(inside.set_zero_linger())
        .is_err()
    {
        return;
    }
    let is_orderly = {
        let (from_outside, to_outside) = outside.split();
        let (from_node, to_node) = tokio::io::split(&mut tunnel.0);
        let mut inbound = pin!(copy_inbound(from_outside, to_node, &inside, &metrics.inbound));
        let mut outbound = pin!(copy_outbound(from_node, to_outside, &inside, &metrics.outbound));
        tokio::select! {
            biased;
            result = &mut outbound => result.is_ok(),
            failure = &mut inbound => match failure {
                Failure::Source => false,
                // The node may have answered and closed without reading everything.
                Failure::Destination => matches!(timeout(FAILURE_GRACE, outbound).await, Ok(Ok(()))),
            },
        }
    };
    if is_orderly {
        let _ = set_socket_linger(&outside, None);
    }
}

/// Copies to the node, and then watches for a reset. Returns only if something fails.
async fn copy_inbound(
    outside: ReadHalf<'_>,
    mut to_node: impl AsyncWrite + Unpin,
    inside: &TcpStream,
    bytes: &Counter,
) -> Failure {
    loop {
        if outside.readable().await.is_err() {
            return Failure::Source;
        }
        // Unlike `read`, this continues after a short read, which is where urgent data begins.
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        match outside.try_read_buf(&mut chunk) {
            Ok(0) => break,
            Ok(_) if write(&mut to_node, chunk, bytes).await.is_err() => return Failure::Destination,
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Failure::Source,
            _ => {}
        }
    }
    if to_node.shutdown().await.is_err() {
        return Failure::Destination;
    }
    let outside: &TcpStream = outside.as_ref();
    // A socket has no peer once both sides are done. Then no reset can follow, and the node need not wait for one.
    if outside.peer_addr().is_ok() {
        let _ = outside.ready(Interest::ERROR).await;
    } else if let Ok(None) = outside.take_error() {
        let _ = rustix::net::shutdown(inside, rustix::net::Shutdown::Write);
        pending::<()>().await;
    }
    Failure::Source
}

/// Copies from the node, and then waits until it closes the tunnel.
async fn copy_outbound(
    mut from_node: impl AsyncRead + Unpin,
    mut outside: WriteHalf<'_>,
    inside: &TcpStream,
    bytes: &Counter,
) -> io::Result<()> {
    loop {
        let read = poll_fn(|context| {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            ready!(pin!(from_node.read_buf(&mut chunk)).poll(context))?;
            std::task::Poll::Ready(Ok::<_, io::Error>(chunk))
        });
        let chunk = read.await?;
        if chunk.is_empty() {
            break;
        }
        write(&mut outside, chunk, bytes).await?;
    }
    outside.shutdown().await?;
    let _ = inside.peek(&mut [0]).await;
    Ok(())
}

async fn write(writer: &mut (impl AsyncWrite + Unpin), chunk: Vec<u8>, bytes: &Counter) -> io::Result<()> {
    let write = async {
        writer.write_all(&chunk).await?;
        writer.flush().await
    };
    timeout(STALL_TIMEOUT, write).await??;
    bytes.add(chunk.len() as u64);
    Ok(())
}
