//! What the listener, the stream and the protocol share about a connection until it logs in.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{Notify, watch};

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
}

impl ConnectionState {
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
