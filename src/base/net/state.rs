//! What the listener, the stream and the protocol share about a connection until it logs in.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::limits::MAX_LOGIN_EXTENSION;

/// Tracks whether a connection is a probe and whether it has been evicted.
#[derive(Debug, Default)]
pub struct ConnectionState {
    /// The peer has sent data, not counting a PROXY header or a TLS handshake.
    has_sent: AtomicBool,
    has_disconnected: AtomicBool,
    evicted: watch::Sender<bool>,
    /// Notified when another task removes the connection from the queue.
    pub(super) dequeued: Notify,
    /// Notified when the connection's permit is dropped.
    pub(super) released: Notify,
    waits: Mutex<Waits>,
}

/// The time for which the logins of a connection have waited for another system.
#[derive(Debug, Default)]
struct Waits {
    /// The number of logins that are waiting. HTTP/2 allows several.
    running: u32,
    since: Option<Instant>,
    ended: Duration,
}

impl ConnectionState {
    /// Postpones a login's `deadline` by the time that it has waited for another system, such as for a user to approve a
    /// push, up to [`MAX_LOGIN_EXTENSION`]. The result moves during a wait, so call this again when it is reached.
    pub fn extend_login(&self, deadline: Instant) -> Instant {
        let waits = self.waits.lock();
        let running = waits.since.map(|since| since.elapsed() + Duration::from_secs(1));
        deadline + (waits.ended + running.unwrap_or_default()).min(MAX_LOGIN_EXTENSION)
    }

    pub(super) fn set_waiting(&self, is_waiting: bool) {
        let mut waits = self.waits.lock();
        waits.running = waits.running.saturating_add_signed(if is_waiting { 1 } else { -1 });
        let elapsed = waits.since.map(|since| since.elapsed());
        waits.ended += elapsed.unwrap_or_default();
        waits.since = (waits.running > 0).then(Instant::now);
    }

    /// Waits until the connection has lost its permit to another one.
    ///
    /// The protocol then has [`EVICTION_GRACE`](crate::limits::EVICTION_GRACE) at most to tell the client, before the
    /// listener drops the connection.
    pub async fn evicted(&self) {
        // The wait cannot fail, because `self` owns the sender.
        let _ = self.evicted.subscribe().wait_for(|evicted| *evicted).await;
    }

    /// Returns `true` if the listener accounts for the end of this connection, so the protocol must record no event.
    pub fn is_recorded_by_listener(&self) -> bool {
        self.is_probe() || self.is_evicted()
    }

    /// Returns `true` if the peer disconnected without sending data, as the TCP check of a load balancer does.
    pub(super) fn is_probe(&self) -> bool {
        !self.has_sent() && self.has_disconnected.load(Ordering::Relaxed)
    }

    pub(super) fn is_evicted(&self) -> bool {
        *self.evicted.borrow()
    }

    pub(super) fn has_sent(&self) -> bool {
        self.has_sent.load(Ordering::Relaxed)
    }

    pub(super) fn set_sent(&self) {
        self.has_sent.store(true, Ordering::Relaxed);
    }

    pub(super) fn set_disconnected(&self) {
        self.has_disconnected.store(true, Ordering::Relaxed);
    }

    pub(super) fn set_evicted(&self) {
        self.evicted.send_replace(true);
    }
}
