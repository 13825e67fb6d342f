//! Tests the worker against clients that do not read replies or that violate the protocol.

use std::time::Duration;

use argosy_events::Journal;
use argosy_model::catalog::View;
use argosy_model::ids::SessionId;
use argosy_session::{Registry, testing};
use argosy_vfs::VfsHooks;

use super::*;

const INIT: &[u8] = b"\0\0\0\x05\x01\0\0\0\x03";
/// INIT packet for protocol version 2.
const INIT_V2: &[u8] = b"\0\0\0\x05\x01\0\0\0\x02";
/// STAT packet for the root.
const STAT: &[u8] = b"\0\0\0\x0a\x11\0\0\0\x01\0\0\0\x01/";
/// Number of packets that the client sends after INIT.
const PACKET_COUNT: usize = 10_000;

/// A client that never reads replies.
struct StalledClient;

impl ReplySink for StalledClient {
    async fn send(&self, _chunk: Bytes) -> Result<(), DisconnectedError> {
        std::future::pending().await
    }
}

/// A client that reads every reply immediately.
struct FastClient;

impl ReplySink for FastClient {
    async fn send(&self, _chunk: Bytes) -> Result<(), DisconnectedError> {
        Ok(())
    }
}

/// Creates a channel for an authenticated session without any permissions.
fn channel<O: ReplySink>(sink: O) -> SftpChannel<O> {
    let registered = Arc::new(Registry::default())
        .register(SessionId(1), testing::new())
        .unwrap();
    let view = Arc::new(View::default());
    let clock = Clock::system();
    let flow = FlowControl::new(Arc::default());
    SftpChannel {
        vfs: Vfs::new(
            Arc::new(move || view.clone()),
            clock.clone(),
            Journal::default(),
            1,
            VfsHooks::default(),
        ),
        session: registered.session().clone(),
        clock,
        inbox: Inbox::new(flow.clone()),
        flow,
        sink,
        max_packet_bytes: 32_768,
        link_first: false,
        publish_on_logout: None,
    }
}

/// Returns how many of [`PACKET_COUNT`] copies of `packet` the worker consumes while its reply to INIT is blocked.
/// Waits until at least `min` are consumed, then a little longer to catch any excess.
async fn count_consumed(packet: &[u8], min: usize) -> usize {
    let channel = channel(StalledClient);
    let inbox = channel.inbox.clone();
    inbox.push(INIT);
    inbox.push(&packet.repeat(PACKET_COUNT));
    let settled = async {
        while inbox.count() > PACKET_COUNT - min {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    tokio::select! {
        _ = serve(channel) => panic!("the worker exited"),
        waited = tokio::time::timeout(Duration::from_secs(60), settled) => waited.expect("the worker consumed too few packets"),
    }
    let remaining = std::iter::from_fn(|| matches!(inbox.pop(), InboxItem::Packet(_)).then_some(()));
    PACKET_COUNT - remaining.count()
}

#[tokio::test]
async fn immediate_replies_are_bounded_for_stalled_client() {
    assert!(
        count_consumed(INIT, 1).await < PACKET_COUNT,
        "the worker replied to every packet"
    );
}

#[tokio::test]
async fn in_flight_requests_respect_limits() {
    let max_length = limits::MAX_TRANSFER_BYTES;
    let read = [
        &b"\0\0\0\x1d\x05\0\0\0\x01\0\0\0\x08"[..],
        &[0; 16],
        &max_length.to_be_bytes(),
    ]
    .concat();
    let max_reads = (limits::MAX_READ_AHEAD_BYTES / u64::from(max_length)) as usize;
    // The worker consumes one extra request, which waits to start.
    for (packet, expected) in [(STAT, limits::MAX_IN_FLIGHT + 1), (&read[..], max_reads + 1)] {
        assert_eq!(count_consumed(packet, expected).await, expected);
    }
}

#[tokio::test]
async fn protocol_error_ends_channel_with_requests_pending() {
    for (packets, expected) in [
        ([INIT, STAT, INIT_V2, STAT], "version 2"),
        ([STAT, STAT, STAT, STAT], "before INIT"),
    ] {
        let channel = channel(FastClient);
        let flow = channel.flow.clone();
        channel.inbox.push(&packets.concat());
        let exit = tokio::time::timeout(Duration::from_secs(60), serve(channel)).await;
        assert!(
            matches!(&exit, Ok(SftpExit::ProtocolError(reason)) if reason.contains(expected)),
            "{exit:?}"
        );
        assert!(!flow.is_busy(), "discarded packets are still counted as buffered");
    }
}
