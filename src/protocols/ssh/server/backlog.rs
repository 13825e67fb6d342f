//! Limits the data that an OpenSSH client has been sent on a channel but has not yet consumed.
//!
//! The client advertises a 2 MiB window. It stores data that it cannot pass on immediately in a buffer that it
//! reallocates for every packet that makes it grow. On a low-latency link this costs the client more than decryption,
//! so the backlog is kept as small as the round-trip time allows. russh enforces the window itself.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::limits::{BACKLOG_BYTES_PER_SECOND, BACKLOG_TIMEOUT, MIN_BACKLOG_BYTES};

/// The unconsumed data of one channel.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    state: Mutex<BacklogState>,
    shrunk: Notify,
}

#[derive(Debug, Default)]
struct BacklogState {
    /// Sending pauses while the backlog exceeds this size. If `None`, only the window limits sending.
    max_bytes: Option<u64>,
    /// The estimated backlog, which never exceeds the real one.
    bytes: u64,
    /// The largest window that the peer has reported. russh does not expose the initial window.
    max_window: u32,
}

impl Backlog {
    /// Enables the limit if `version` identifies OpenSSH. Other clients report consumed data late or not at all.
    pub(super) fn enable_limit(&self, version: &[u8], round_trip: Duration) {
        let in_flight = (round_trip.as_secs_f64() * BACKLOG_BYTES_PER_SECOND as f64) as u64;
        let is_openssh = version.starts_with(b"SSH-2.0-OpenSSH_");
        self.lock().max_bytes = is_openssh.then(|| MIN_BACKLOG_BYTES.saturating_add(in_flight));
    }

    /// Disables the limit, so that only the window limits sending.
    pub(super) fn disable_limit(&self) {
        if self.lock().max_bytes.take().is_some() {
            self.shrunk.notify_one();
        }
    }

    /// Waits until the backlog is within the limit, then adds `bytes` to it. If the wait times out, the limit is
    /// disabled permanently.
    pub(super) async fn add(&self, bytes: usize) {
        while self.is_over_limit() {
            let shrunk = tokio::time::timeout(BACKLOG_TIMEOUT, self.shrunk.notified()).await;
            if shrunk.is_err() {
                self.disable_limit();
            }
        }
        self.lock().bytes += bytes as u64;
    }

    /// Updates the estimate after the peer has consumed data and adjusted its window to `window` bytes.
    pub(super) fn on_window_adjusted(&self, window: u32) {
        let mut state = self.lock();
        state.max_window = state.max_window.max(window);
        state.bytes = (state.max_window - window).into();
        drop(state);
        if !self.is_over_limit() {
            self.shrunk.notify_one();
        }
    }

    fn is_over_limit(&self) -> bool {
        let state = self.lock();
        state.max_bytes.is_some_and(|max| state.bytes > max)
    }

    fn lock(&self) -> MutexGuard<'_, BacklogState> {
        self.state.lock()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const WINDOW: usize = 2 * 1024 * 1024;
    const REPLY: usize = 128 * 1024;
    const OPENSSH: &str = "SSH-2.0-OpenSSH_9.2p1 Debian-2";

    fn backlog(version: &str, round_trip: Duration) -> Backlog {
        let backlog = Backlog::default();
        backlog.enable_limit(version.as_bytes(), round_trip);
        backlog
    }

    /// Returns the number of bytes that can be sent without waiting, up to one window.
    fn sent_without_waiting(backlog: &Backlog) -> usize {
        let replies = (0..WINDOW / REPLY).take_while(|_| backlog.add(REPLY).now_or_never().is_some());
        replies.count() * REPLY
    }

    #[tokio::test]
    async fn limits_only_openssh_on_low_latency_link() {
        for (version, micros, kibibytes) in [
            (OPENSSH, 0, 512),
            (OPENSSH, 500, 1024),
            (OPENSSH, 2_000, 2048),
            (OPENSSH, 300_000, 2048),
            ("SSH-2.0-PuTTY_Release_0.78", 0, 2048),
        ] {
            let sent = sent_without_waiting(&backlog(version, Duration::from_micros(micros)));
            assert_eq!(sent / 1024, kibibytes, "{version}, {micros} µs");
        }
    }

    #[tokio::test]
    async fn sending_resumes_as_peer_consumes_data() {
        let backlog = backlog(OPENSSH, Duration::ZERO);
        backlog.on_window_adjusted(WINDOW as u32);
        let sent = sent_without_waiting(&backlog);
        let mut waiting = std::pin::pin!(backlog.add(REPLY));
        assert!(waiting.as_mut().now_or_never().is_none());
        backlog.on_window_adjusted((WINDOW - sent + 2 * REPLY) as u32);
        assert!(waiting.now_or_never().is_some());
        assert_eq!(sent_without_waiting(&backlog), REPLY);
    }

    #[tokio::test]
    async fn waits_only_once_for_silent_peer() {
        let backlog = backlog(OPENSSH, Duration::ZERO);
        assert!(sent_without_waiting(&backlog) < WINDOW);
        backlog.add(REPLY).await;
        assert_eq!(sent_without_waiting(&backlog), WINDOW);
    }
}
