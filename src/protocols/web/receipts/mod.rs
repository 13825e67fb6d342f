//! Decides whether a client has received the downloads to which `after_download` applies.
//!
//! HTTP does not acknowledge a response. The evidence is the client's next request, or that it closes the connection with
//! nothing left unread.

mod http2;

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use argosy_net::Stream;
use argosy_vfs::Receipt;
use http::Version;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Maximum number of unconfirmed downloads on one connection. The files of earlier ones stay.
const MAX_PENDING: usize = 256;

/// The time after a response from which a request counts as the next one, on a connection with concurrent streams.
const HTTP2_DELAY: Duration = Duration::from_secs(5);

/// The unconfirmed downloads of a connection.
#[derive(Default)]
pub(super) struct Receipts(Mutex<State>);

#[derive(Default)]
struct State {
    /// Each download, with the value that `written` must reach for it and the number of earlier resets.
    pending: Vec<(Receipt, u64, u64)>,
    has_read: bool,
    http2: Option<Box<http2::Streams>>,
    written: u64,
    /// Whether the last write had to wait, so that hyper still has data.
    is_blocked: bool,
    has_failed: bool,
    /// The stream, once hyper has finished with it.
    stream: Option<Stream>,
}

impl State {
    fn is_sent(&self, (receipt, end, resets): &(Receipt, u64, u64)) -> bool {
        !self.is_blocked
            && !self.has_failed
            && self.written >= *end
            && receipt.completed_at().is_some()
            && self
                .http2
                .as_ref()
                .is_none_or(|streams| streams.is_idle() && streams.resets == *resets)
    }

    /// Returns whether the client has started to close the connection.
    fn note_read(&mut self, bytes: &[u8]) -> bool {
        if !std::mem::replace(&mut self.has_read, true) && bytes.starts_with(b"PRI * ") {
            self.http2 = Some(Box::new(http2::Streams::new()));
        }
        bytes.is_empty()
            || self.http2.as_mut().is_some_and(|streams| {
                streams.note_read(bytes);
                streams.is_going_away
            })
    }

    fn note_written(&mut self, slices: &[io::IoSlice<'_>], mut count: usize) {
        self.written += count as u64;
        let Some(streams) = &mut self.http2 else { return };
        for slice in slices {
            streams.note_written(&slice[..count.min(slice.len())]);
            count = count.saturating_sub(slice.len());
        }
    }

    fn awaits_close(&self) -> bool {
        self.pending.iter().any(|download| self.is_sent(download))
    }
}

impl Receipts {
    /// Adds a download whose response is about to be sent.
    pub fn add(&self, receipt: Receipt) {
        let mut state = self.0.lock();
        if state.pending.len() == MAX_PENDING {
            state.pending.remove(0);
        }
        let end = state.written.saturating_add(receipt.size());
        let resets = state.http2.as_ref().map_or(0, |streams| streams.resets);
        state.pending.push((receipt, end, resets));
    }

    fn confirm(&self, min_age: Duration) {
        let mut state = self.0.lock();
        for download in std::mem::take(&mut state.pending) {
            if state.is_sent(&download) && download.0.completed_at().is_some_and(|time| time.elapsed() >= min_age) {
                download.0.confirm();
            } else {
                state.pending.push(download);
            }
        }
    }

    /// Confirms the downloads that precede a request.
    pub fn note_request(&self, version: Version) {
        let is_followed = self.0.lock().http2.is_some();
        match version {
            Version::HTTP_2 if is_followed => self.confirm(HTTP2_DELAY),
            Version::HTTP_2 => self.0.lock().has_failed = true,
            _ => self.confirm(Duration::ZERO),
        }
    }

    /// Confirms the remaining downloads, after the [`WatchedStream`] has been dropped.
    pub async fn finish(&self) {
        let stream = self.0.lock().stream.take();
        if let Some(mut stream) = stream
            && stream.wait_for_orderly_close().await
        {
            self.confirm(Duration::ZERO);
        }
    }
}

/// The stream of a connection. If a download awaits the close, the stream appears closed as soon as either side starts
/// to close it, because whatever the server sent from then on would make the client reset the connection.
pub(super) struct WatchedStream {
    stream: Option<Stream>,
    receipts: Arc<Receipts>,
}

impl WatchedStream {
    pub fn new(stream: Stream, receipts: Arc<Receipts>) -> Self {
        Self {
            stream: Some(stream),
            receipts,
        }
    }

    fn hand_over(&mut self) {
        let mut state = self.receipts.0.lock();
        if self.stream.is_some() && state.awaits_close() {
            state.stream = self.stream.take();
        }
    }

    fn write(
        &mut self,
        slices: &[io::IoSlice<'_>],
        write: impl FnOnce(Pin<&mut Stream>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let result = write(Pin::new(self.stream.as_mut().ok_or(io::ErrorKind::NotConnected)?));
        let mut state = self.receipts.0.lock();
        state.is_blocked = result.is_pending();
        match result {
            Poll::Ready(Ok(written)) => state.note_written(slices, written),
            Poll::Ready(Err(_)) => state.has_failed = true,
            Poll::Pending => {}
        }
        result
    }
}

impl Drop for WatchedStream {
    fn drop(&mut self) {
        self.hand_over();
    }
}

impl AsyncRead for WatchedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Some(stream) = &mut self.stream else {
            return Poll::Ready(Ok(()));
        };
        let before = buffer.filled().len();
        let result = std::task::ready!(Pin::new(stream).poll_read(context, buffer));
        match (&result, &buffer.filled()[before..]) {
            (Err(error), _) if error.kind() != io::ErrorKind::UnexpectedEof => self.receipts.0.lock().has_failed = true,
            (_, bytes) => {
                if self.receipts.0.lock().note_read(bytes) {
                    self.hand_over();
                }
            }
        }
        Poll::Ready(result)
    }
}

impl AsyncWrite for WatchedStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.write(&[io::IoSlice::new(bytes)], |stream| stream.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.write(slices, |stream| stream.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.as_ref().is_some_and(Stream::is_write_vectored)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.write(&[], |stream| stream.poll_flush(context).map_ok(|()| 0))
            .map_ok(drop)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.hand_over();
        self.write(&[], |stream| stream.poll_shutdown(context).map_ok(|()| 0))
            .map_ok(drop)
    }
}
