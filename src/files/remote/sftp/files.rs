//! Open files and folders, with pipelined requests.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_util::task::dyn_async;
use bytes::Bytes;

use super::FSYNC;
use super::login::closed;
use super::session::{Pending, Session};
use super::wire::{Reply, Request, kind, violation};
use crate::client::{Listing, Reader, RemoteEntry, RemoteError, Writer};

/// Read-ahead at the start of a download. It equals the channel window of OpenSSH's client.
const INITIAL_READ_AHEAD_BYTES: u64 = 2 << 20;
/// Maximum read-ahead, which allows 320 MiB/s at a round trip of 50 ms.
const MAX_READ_AHEAD_BYTES: u64 = 16 << 20;
/// Maximum amount of written data that the server has not acknowledged.
pub const MAX_UNACKNOWLEDGED_BYTES: usize = 8 << 20;
/// Maximum number of reads or writes in flight.
const MAX_IN_FLIGHT: usize = 512;
/// A short read reduces the size of later reads, but not below this.
const MIN_READ_BYTES: u32 = 4096;
/// Maximum number of READDIR requests in flight.
const MAX_LISTING_REQUESTS: usize = 16;
/// Maximum number of consecutive NAME replies without an entry.
const MAX_EMPTY_BATCHES: usize = 64;
/// Maximum length of a handle. The draft allows 256 bytes.
const MAX_HANDLE_BYTES: usize = 1024;

/// A handle on the server.
pub struct OpenHandle {
    session: Arc<Session>,
    handle: Bytes,
    is_closed: bool,
    /// CLOSE tells the server that a transfer is complete. Where that has an effect, an incomplete transfer ends the
    /// connection instead.
    close_completes: bool,
    /// How long the server took to return the handle.
    open_latency: Duration,
}

impl OpenHandle {
    pub async fn open(session: &Arc<Session>, request: Request, close_completes: bool) -> Result<Self, RemoteError> {
        let sent_at = Instant::now();
        let handle = session.call(request).await?.string();
        let handle = handle.ok().filter(|handle| handle.len() <= MAX_HANDLE_BYTES);
        Ok(Self {
            session: session.clone(),
            handle: handle.ok_or_else(|| session.fail(violation("an invalid handle")))?,
            is_closed: false,
            close_completes,
            open_latency: sent_at.elapsed(),
        })
    }

    fn close(&mut self) -> Pending {
        self.is_closed = true;
        self.session.send(Request::new(kind::CLOSE, &self.handle))
    }

    async fn wait(&self, pending: &mut Pending) -> Reply {
        self.session.wait(pending).await.map_err(|error| match error {
            // OpenSSH also reports a bad file descriptor in this way.
            RemoteError::NotFound => RemoteError::Failed("the open file is no longer available".to_owned()),
            error => error,
        })
    }
}

impl Drop for OpenHandle {
    fn drop(&mut self) {
        if !self.is_closed && self.close_completes {
            self.session.fail(closed());
        } else if !self.is_closed {
            self.close();
        }
    }
}

/// A listing. The number of requests in flight grows with each reply.
pub struct SftpListing {
    folder: OpenHandle,
    in_flight: VecDeque<Pending>,
    depth: usize,
    at_end: bool,
    failure: Option<RemoteError>,
}

impl SftpListing {
    pub fn new(folder: OpenHandle) -> Self {
        Self {
            folder,
            in_flight: VecDeque::new(),
            depth: 2,
            at_end: false,
            failure: None,
        }
    }

    async fn next_batch(&mut self) -> Result<Vec<RemoteEntry>, RemoteError> {
        for _ in 0..MAX_EMPTY_BATCHES + MAX_LISTING_REQUESTS {
            while !self.at_end && self.in_flight.len() < self.depth {
                let request = Request::new(kind::READDIR, &self.folder.handle);
                self.in_flight.push_back(self.folder.session.send(request));
            }

            // Replies after the end are read too, in case the server has executed the requests in another order.
            let Some(pending) = self.in_flight.front_mut() else {
                return Ok(Vec::new());
            };
            let reply = self.folder.wait(pending).await;
            self.in_flight.pop_front();

            match reply {
                Ok(Some(mut fields)) => {
                    let entries = fields.entries()?;
                    if !entries.is_empty() {
                        self.depth = (self.depth + 1).min(MAX_LISTING_REQUESTS);
                        return Ok(entries);
                    }
                }
                Ok(None) => self.at_end = true,
                Err(RemoteError::Failed(_)) if self.at_end => {}
                Err(error) => return Err(error),
            }
        }

        Err(violation("a listing that makes no progress"))
    }
}

#[dyn_async]
impl Listing for SftpListing {
    async fn next(&mut self) -> Result<Vec<RemoteEntry>, RemoteError> {
        self.failure.clone().map_or(Ok(()), Err)?;
        let batch = self.next_batch().await;
        batch.inspect_err(|error| self.failure = Some(error.clone()))
    }
}

/// Sizes the read-ahead to twice the bandwidth-delay product.
///
/// Any more would queue up on the server. OpenSSH copies its whole queue whenever that grows, which takes seconds for 16 MiB.
struct ReadAhead {
    bytes: u64,
    /// The shortest latency of any request.
    round_trip: Duration,
}

impl ReadAhead {
    fn new(round_trip: Duration) -> Self {
        Self {
            bytes: INITIAL_READ_AHEAD_BYTES,
            round_trip,
        }
    }

    /// Records that the caller has taken `bytes` during the `latency` of one read.
    fn record(&mut self, bytes: u64, latency: Duration) {
        self.round_trip = self.round_trip.min(latency);
        let per_round_trip = bytes as f64 * self.round_trip.div_duration_f64(latency);
        self.bytes = (2 * per_round_trip as u64).clamp(self.bytes, MAX_READ_AHEAD_BYTES);
    }
}

/// A download.
pub struct SftpReader {
    file: OpenHandle,
    in_flight: VecDeque<Read>,
    /// The offset of the next byte for the caller.
    position: u64,
    /// The offset of the next request.
    requested: u64,
    /// Where the file is expected to end. It only shapes the requests: the server's EOF decides.
    expected_size: Option<u64>,
    read_bytes: u32,
    read_ahead: ReadAhead,
    max_in_flight: usize,
    failure: Option<RemoteError>,
}

struct Read {
    length: u32,
    pending: Pending,
    sent_at: Instant,
    /// The position of the caller at that time.
    position: u64,
}

impl SftpReader {
    /// Starts at `offset`. With `sequential`, each request is sent only after the reply to the previous one.
    pub fn new(file: OpenHandle, offset: u64, expected_size: Option<u64>, read_bytes: u32, sequential: bool) -> Self {
        Self {
            read_ahead: ReadAhead::new(file.open_latency),
            file,
            in_flight: VecDeque::new(),
            position: offset,
            requested: offset,
            expected_size,
            read_bytes,
            max_in_flight: if sequential { 1 } else { MAX_IN_FLIGHT },
            failure: None,
        }
    }

    fn request(&self, offset: u64, length: u32) -> Read {
        let pending = self.file.session.send(Request::read(&self.file.handle, offset, length));
        Read {
            length,
            pending,
            sent_at: Instant::now(),
            position: self.position,
        }
    }

    /// Requests up to the expected end and once beyond it, so that a small file and its EOF take one round trip.
    fn fill_pipeline(&mut self) {
        self.expected_size = self.expected_size.filter(|size| *size >= self.position);
        while self.in_flight.len() < self.max_in_flight && self.requested - self.position < self.read_ahead.bytes {
            let length = match self.expected_size.map(|size| size.checked_sub(self.requested)) {
                Some(None) => break,
                Some(Some(remaining @ 1..)) => remaining.min(self.read_bytes.into()) as u32,
                _ => self.read_bytes,
            };
            self.in_flight.push_back(self.request(self.requested, length));
            self.requested += u64::from(length);
        }
    }

    async fn next_chunk(&mut self) -> Result<Option<Bytes>, RemoteError> {
        if self.file.is_closed {
            return Ok(None);
        }
        if self.position > i64::MAX as u64 {
            return Err(RemoteError::Unsupported("such a large offset"));
        }

        self.fill_pipeline();
        let read = self.in_flight.front_mut().ok_or_else(closed)?;
        let length = read.length;
        let reply = self.file.wait(&mut read.pending).await;
        let read = self.in_flight.pop_front().ok_or_else(closed)?;

        let Some(mut fields) = reply? else {
            self.in_flight.clear();
            let mut close = self.file.close();
            if self.file.close_completes {
                // The data is complete, and an error could not be followed by another download.
                let _ = self.file.wait(&mut close).await;
            }
            return Ok(None);
        };

        let data = fields.string()?;
        let received = data.len() as u32;
        if !(1..=length).contains(&received) {
            let what = format!("{received} bytes for a read of {length}");
            return Err(self.file.session.fail(violation(what)));
        }

        self.position += u64::from(received);
        self.read_ahead
            .record(self.position - read.position, read.sent_at.elapsed());
        if received < length {
            self.read_bytes = self.read_bytes.min(received.max(MIN_READ_BYTES));
            self.in_flight
                .push_front(self.request(self.position, length - received));
        }

        Ok(Some(data))
    }
}

#[dyn_async]
impl Reader for SftpReader {
    async fn next(&mut self) -> Result<Option<Bytes>, RemoteError> {
        self.failure.clone().map_or(Ok(()), Err)?;
        let chunk = self.next_chunk().await;
        chunk.inspect_err(|error| self.failure = Some(error.clone()))
    }
}

/// An upload.
pub struct SftpWriter {
    file: OpenHandle,
    /// The unacknowledged writes, each with its length.
    in_flight: VecDeque<(usize, Pending)>,
    unacknowledged: usize,
    offset: u64,
    write_bytes: usize,
    fsync: bool,
}

impl SftpWriter {
    pub fn new(file: OpenHandle, offset: u64, write_bytes: u32, fsync: bool) -> Self {
        let write_bytes = write_bytes as usize;
        Self {
            file,
            in_flight: VecDeque::new(),
            unacknowledged: 0,
            offset,
            write_bytes,
            fsync,
        }
    }

    /// Waits for the oldest write. A failure ends the session, so that no later call can succeed.
    async fn acknowledge(&mut self) -> Result<(), RemoteError> {
        let Some((length, pending)) = self.in_flight.front_mut() else {
            return Ok(());
        };
        let reply = self.file.wait(pending).await;
        self.unacknowledged -= *length;
        self.in_flight.pop_front();
        reply.map(drop).map_err(|error| self.file.session.fail(error))
    }
}

#[dyn_async]
impl Writer for SftpWriter {
    async fn write(&mut self, mut data: Bytes) -> Result<(), RemoteError> {
        while !data.is_empty() {
            while self.unacknowledged >= MAX_UNACKNOWLEDGED_BYTES || self.in_flight.len() >= MAX_IN_FLIGHT {
                let session = self.file.session.clone();
                session.fail_if_cancelled(self.acknowledge()).await?;
            }
            let length = data.len().min(self.write_bytes);
            let request = Request::write(&self.file.handle, self.offset, data.split_to(length));
            self.in_flight.push_back((length, self.file.session.send(request)));
            self.unacknowledged += length;
            self.offset = self.offset.saturating_add(length as u64);
        }
        Ok(())
    }

    async fn finish(mut self: Box<Self>) -> Result<(), RemoteError> {
        // The requests on one file are executed in order (section 6.1), so these need no round trips of their own.
        let session = self.file.session.clone();
        let request = Request::new(kind::EXTENDED, FSYNC).string(&self.file.handle);
        let fsync = self.fsync.then(|| session.send(request));
        let mut close = self.file.close();
        let confirm = async {
            while !self.in_flight.is_empty() {
                self.acknowledge().await?;
            }
            if let Some(mut fsync) = fsync {
                match self.file.wait(&mut fsync).await {
                    Ok(_) | Err(RemoteError::Unsupported(_) | RemoteError::Denied(_)) => {}
                    Err(error) => return Err(error),
                }
            }
            self.file.wait(&mut close).await.map(drop)
        };
        session.fail_if_cancelled(confirm).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_ahead_grows_only_while_the_round_trip_limits_the_rate() {
        // The latency of OPEN and the round trip in milliseconds, the rate in MiB/s, and the read-ahead in MiB.
        for (open, round_trip, rate, expected) in [
            (0, 0, 400, 2),
            (1, 1, 400, 2),
            (50, 50, 1, 2),
            (50, 50, 65, 6),
            (900, 50, 65, 6),
            (50, 50, 400, 16),
        ] {
            let mut ahead = ReadAhead::new(Duration::from_millis(open));
            for _ in 0..10 {
                let transmission = Duration::from_secs(ahead.bytes) / (rate * 1024 * 1024);
                ahead.record(ahead.bytes, transmission.max(Duration::from_millis(round_trip)));
            }
            assert_eq!(ahead.bytes >> 20, expected, "{round_trip} ms, {rate} MiB/s");
        }
    }
}
