//! Copies between a TCP connection outside and its tunnel, and passes on how each ends.
//!
//! FTP marks the end of a file only by closing the connection, and a download counts as collected only if the client
//! does not reset it. So each side gets an orderly end only if the other has made one.

use std::future::{pending, poll_fn};
use std::io;
use std::pin::pin;
use std::task::ready;
use std::time::Duration;

use argosy_events::metrics::Counter;
use argosy_net::Tunnel;
use rustix::net::sockopt::{set_socket_linger, set_socket_recv_buffer_size};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Interest};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::time::{Instant, timeout};

use super::health::GatewayMetrics;
use super::slots::{Slot, Slots};
use crate::limits::{BUFFER_BYTES, CHUNK_BYTES, FAILURE_GRACE, SLOW_RATE, SLOW_TIME, STALL_TIMEOUT};
use crate::tls::limit_unsent;

/// The side of a copy that has failed.
enum Failure {
    Source,
    Destination,
}

/// Relays until the node closes the tunnel or either side fails. `slots` limits the connections that are stalled.
/// `slot` becomes active with the first data from outside.
pub(super) async fn run(
    mut outside: TcpStream,
    mut tunnel: Box<Tunnel>,
    slots: &Slots,
    slot: Option<&Slot>,
    metrics: &GatewayMetrics,
) {
    let _counted = metrics.count_connection();
    let inside = tunnel.tcp().clone();

    // From here on both sockets are reset when they are closed, also if this process is killed.
    if outside
        .set_zero_linger()
        .and(outside.set_nodelay(true))
        .and(limit_unsent(&outside))
        .and(inside.set_zero_linger())
        .is_err()
    {
        return;
    }

    let is_orderly = {
        let (from_outside, to_outside) = outside.split();
        let (from_node, to_node) = tokio::io::split(&mut tunnel.0);
        let mut inbound = pin!(copy_inbound(from_outside, to_node, &inside, slot, &metrics.inbound));
        let mut outbound = pin!(copy_outbound(from_node, to_outside, &inside, slots, metrics));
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
    mut slot: Option<&Slot>,
    bytes: &Counter,
) -> Failure {
    loop {
        if outside.readable().await.is_err() {
            return Failure::Source;
        }

        // Unlike `read`, this continues after a short read, which is where urgent data begins.
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let read = outside.try_read_buf(&mut chunk);
        if !chunk.is_empty()
            && let Some(slot) = slot.take()
        {
            slot.set_active();
        }

        match read {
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
    if !argosy_util::os::PEER_LASTS_UNTIL_ACKNOWLEDGED || outside.peer_addr().is_ok() {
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
    slots: &Slots,
    metrics: &GatewayMetrics,
) -> io::Result<()> {
    let mut total = 0;
    let mut waited = Duration::ZERO;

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

        let started = Instant::now();
        let _counted = metrics.count_write();
        total += chunk.len() as u64;
        tokio::select! {
            biased;
            result = write(&mut outside, chunk, &metrics.outbound) => result?,
            () = slots.stall() => return Err(io::ErrorKind::TimedOut.into()),
        }
        waited += started.elapsed();

        // A fixed size would slow down fast peers of a distant node, so only a slow peer gets one.
        if waited > SLOW_TIME && (total as f64) < SLOW_RATE * waited.as_secs_f64() {
            set_socket_recv_buffer_size(inside, BUFFER_BYTES as usize)?;
        }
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
