//! What OpenSSH's client was sent on a channel and has not passed on yet, kept as small as the line allows.
//!
//! Its window invites 2 MiB. What it cannot pass on at once it keeps in a buffer that it makes anew for every packet by which
//! that grows: on a short line this costs it more than decrypting does. The window itself is left to russh.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::limits::{BACKLOG_BYTES_MIN, BACKLOG_BYTES_PER_SECOND, BACKLOG_WAIT};

/// Of one channel.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    inside: Mutex<Inside>,
    shrunk: Notify,
}

#[derive(Debug, Default)]
struct Inside {
    /// Nothing more is sent while there are more bytes; `None`: the window alone decides.
    bytes_max: Option<u64>,
    /// Never more than there really are.
    bytes: u64,
    /// The largest window that the peer has told of. russh does not say with which it began.
    window: u32,
}

impl Backlog {
    /// Keeps it small from now on if `version` is OpenSSH's. Others tell of what they have taken later, or never.
    pub(super) fn bound(&self, version: &[u8], round_trip: Duration) {
        let under_way = (round_trip.as_secs_f64() * BACKLOG_BYTES_PER_SECOND as f64) as u64;
        let is_openssh = version.starts_with(b"SSH-2.0-OpenSSH_");
        self.lock().bytes_max = is_openssh.then(|| BACKLOG_BYTES_MIN.saturating_add(under_way));
    }

    /// The window alone decides from now on.
    pub(super) fn lift(&self) {
        if self.lock().bytes_max.take().is_some() {
            self.shrunk.notify_one();
        }
    }

    /// Waits until it is small, then counts `bytes` more. A peer that keeps it waiting is never waited for again.
    pub(super) async fn add(&self, bytes: usize) {
        while self.is_large() {
            let shrunk = tokio::time::timeout(BACKLOG_WAIT, self.shrunk.notified()).await;
            if shrunk.is_err() {
                self.lift();
            }
        }
        self.lock().bytes += bytes as u64;
    }

    /// The peer has passed something on, and its window is now `window` bytes.
    pub(super) fn adjusted(&self, window: u32) {
        let mut inside = self.lock();
        inside.window = inside.window.max(window);
        inside.bytes = (inside.window - window).into();
        drop(inside);
        if !self.is_large() {
            self.shrunk.notify_one();
        }
    }

    fn is_large(&self) -> bool {
        let inside = self.lock();
        inside.bytes_max.is_some_and(|max| inside.bytes > max)
    }

    fn lock(&self) -> MutexGuard<'_, Inside> {
        self.inside.lock()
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
        backlog.bound(version.as_bytes(), round_trip);
        backlog
    }

    /// Bytes that go out without a wait, a window at most.
    fn sent_at_once(backlog: &Backlog) -> usize {
        let replies = (0..WINDOW / REPLY).take_while(|_| backlog.add(REPLY).now_or_never().is_some());
        replies.count() * REPLY
    }

    #[tokio::test]
    async fn only_openssh_on_a_short_line_is_sent_less_than_its_window() {
        for (version, micros, kibibytes) in [
            (OPENSSH, 0, 512),
            (OPENSSH, 500, 1024),
            (OPENSSH, 2_000, 2048),
            (OPENSSH, 300_000, 2048),
            ("SSH-2.0-PuTTY_Release_0.78", 0, 2048),
        ] {
            let sent = sent_at_once(&backlog(version, Duration::from_micros(micros)));
            assert_eq!(sent / 1024, kibibytes, "{version}, {micros} µs");
        }
    }

    #[tokio::test]
    async fn as_much_follows_as_the_peer_has_passed_on() {
        let backlog = backlog(OPENSSH, Duration::ZERO);
        backlog.adjusted(WINDOW as u32);
        let sent = sent_at_once(&backlog);
        let mut waiting = std::pin::pin!(backlog.add(REPLY));
        assert!(waiting.as_mut().now_or_never().is_none());
        backlog.adjusted((WINDOW - sent + 2 * REPLY) as u32);
        assert!(waiting.now_or_never().is_some());
        assert_eq!(sent_at_once(&backlog), REPLY);
    }

    #[tokio::test]
    async fn a_peer_that_tells_of_nothing_is_waited_for_once() {
        let backlog = backlog(OPENSSH, Duration::ZERO);
        assert!(sent_at_once(&backlog) < WINDOW);
        backlog.add(REPLY).await;
        assert_eq!(sent_at_once(&backlog), WINDOW);
    }
}
