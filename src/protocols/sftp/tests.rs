//! How much a channel does for a peer that takes no answer, or that breaks the protocol.

use std::time::Duration;

use argosy_events::Journal;
use argosy_model::catalog::View;
use argosy_model::ids::SessionId;
use argosy_session::{Registry, testing};

use super::*;

const INIT: &[u8] = b"\0\0\0\x05\x01\0\0\0\x03";
/// INIT of a client that speaks version 2.
const INIT_OLD: &[u8] = b"\0\0\0\x05\x01\0\0\0\x02";
/// STAT of the root.
const STAT: &[u8] = b"\0\0\0\x0a\x11\0\0\0\x01\0\0\0\x01/";
/// Packets that the peer sends after its INIT.
const SENT: usize = 10_000;

/// A peer that takes no reply.
struct Deaf;

impl Outlet for Deaf {
    async fn send(&self, _chunk: Bytes) -> Result<(), Gone> {
        std::future::pending().await
    }
}

/// A peer that takes every reply.
struct Eager;

impl Outlet for Eager {
    async fn send(&self, _chunk: Bytes) -> Result<(), Gone> {
        Ok(())
    }
}

/// A channel of somebody who is signed in, and may do nothing.
fn channel<O: Outlet>(outlet: O) -> Channel<O> {
    let registered = Arc::new(Registry::default())
        .register(SessionId(1), testing::new())
        .unwrap();
    let (view, clock) = (Arc::new(View::default()), Clock::system());
    let flow = Flow::new(Arc::default());
    Channel {
        vfs: Vfs::new(Arc::new(move || view.clone()), clock.clone(), Journal::default(), 1),
        session: registered.session().clone(),
        clock,
        inbox: Inbox::new(flow.clone()),
        flow,
        outlet,
        packet_bytes: 32_768,
        link_first: false,
    }
}

/// How many of [`SENT`] packets like this one are taken in, when the answer to INIT is not: waits for `least` of them,
/// and then for those that would be too many.
async fn taken(packet: &[u8], least: usize) -> usize {
    let channel = channel(Deaf);
    let inbox = channel.inbox.clone();
    inbox.put(INIT);
    inbox.put(&packet.repeat(SENT));
    let enough = async {
        while inbox.count() > SENT - least {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    tokio::select! {
        _ = serve(channel) => panic!("it has ended"),
        waited = tokio::time::timeout(Duration::from_secs(60), enough) => waited.expect("fewer are taken in"),
    }
    let left = std::iter::from_fn(|| matches!(inbox.take(), Next::Packet(_)).then_some(()));
    SENT - left.count()
}

#[tokio::test]
async fn answers_given_on_the_spot_do_not_pile_up_for_who_takes_none() {
    assert!(taken(INIT, 1).await < SENT, "all were answered");
}

#[tokio::test]
async fn no_more_requests_run_at_one_time_than_the_limits_say() {
    let longest = limits::TRANSFER_BYTES_MAX;
    let read = [
        &b"\0\0\0\x1d\x05\0\0\0\x01\0\0\0\x08"[..],
        &[0; 16],
        &longest.to_be_bytes(),
    ]
    .concat();
    let reads_max = (limits::READ_AHEAD_BYTES_MAX / u64::from(longest)) as usize;
    // One more is taken in, and waits for its turn.
    for (packet, most) in [(STAT, limits::RUNNING_MAX + 1), (&read[..], reads_max + 1)] {
        assert_eq!(taken(packet, most).await, most);
    }
}

#[tokio::test]
async fn what_cannot_be_understood_ends_the_channel_though_requests_run_and_more_has_come() {
    for (sent, why) in [
        ([INIT, STAT, INIT_OLD, STAT], "version 2"),
        ([STAT, STAT, STAT, STAT], "before INIT"),
    ] {
        let channel = channel(Eager);
        let flow = channel.flow.clone();
        channel.inbox.put(&sent.concat());
        let ended = tokio::time::timeout(Duration::from_secs(60), serve(channel)).await;
        assert!(
            matches!(&ended, Ok(Ended::Broken(reason)) if reason.contains(why)),
            "{ended:?}"
        );
        assert!(!flow.is_busy(), "what nobody will take is held");
    }
}
