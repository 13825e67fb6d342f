//! Serves reads at any offset from a sequential download.

use std::collections::VecDeque;
use std::sync::Arc;

use argosy_storage::{
    AttributeChange, Attributes, Caller, Chunk, File, FileState, OpenResult, Restriction, StorageError,
};
use argosy_util::task::dyn_async;
use bytes::Bytes;

use super::change_published;
use super::server::{Connection, Server};
use super::task::{Task, Transfer};
use crate::client::{Reader, RemoteAttributes};

/// How far reads can overtake each other without restarting the download.
const WINDOW_BYTES: u64 = 2 * 1024 * 1024;
/// Smaller pieces of a download are copied and joined, because each can keep a much larger buffer alive.
const SMALL_PIECE_BYTES: usize = 4096;

/// Reads one version of a file.
pub(super) struct Source {
    server: Arc<Server>,
    path: Vec<u8>,
    version: RemoteAttributes,
    size: u64,
    stream: Option<(Box<dyn Reader>, Connection)>,
    was_opened: bool,
    /// Whether the server has confirmed that the file ends at `size`.
    has_ended: bool,
    /// The data from `start` to `end`, where the stream continues.
    window: VecDeque<Bytes>,
    start: u64,
    end: u64,
    /// The offset after the latest read.
    position: u64,
    failure: Option<StorageError>,
}

fn changed() -> StorageError {
    StorageError::Io("the file has changed during the download, or the remote server reported a wrong size".into())
}

impl Source {
    /// Sends no request, because opening a file can use up its only download.
    pub(super) fn new(server: Arc<Server>, path: Vec<u8>, version: RemoteAttributes) -> Result<Self, StorageError> {
        let unknown = || StorageError::unsupported("reading a file whose size the remote server does not report");
        Ok(Self {
            size: version.size.ok_or_else(unknown)?,
            server,
            path,
            version,
            stream: None,
            was_opened: false,
            has_ended: false,
            window: VecDeque::new(),
            start: 0,
            end: 0,
            position: 0,
            failure: None,
        })
    }

    /// Reads `length` bytes at `offset`, or fewer at the end of the file.
    pub(super) async fn read(&mut self, offset: u64, length: usize) -> Result<Chunk, StorageError> {
        self.failure.clone().map_or(Ok(()), Err)?;

        let end = self.size.min(offset.saturating_add(length as u64));
        if offset >= end && (self.size > 0 || offset > 0) {
            return Ok(self.server.environment.buffers.take(0));
        }

        if offset < self.start || offset > self.end + WINDOW_BYTES {
            if self.server.settings.read_once {
                return Err(StorageError::unsupported(
                    "reading a file other than once from start to end",
                ));
            }
            self.stream = None;
            self.window = VecDeque::new();
            self.start = offset;
            self.end = offset;
            self.has_ended = false;
        }

        self.discard_before(offset.saturating_sub(WINDOW_BYTES));
        // The last byte is returned only once the server has confirmed that it is the last.
        while self.end < end || end == self.size && !self.has_ended {
            if let Err(error) = self.receive().await {
                return Err(self.failure.insert(error).clone());
            }
        }

        self.position = end;
        let mut chunk = self.server.environment.buffers.take((end - offset) as usize);
        let mut piece_end = self.end;
        for piece in self.window.iter().rev() {
            let piece_start = piece_end - piece.len() as u64;
            let from = piece_start.max(offset);
            let to = piece_end.min(end);
            if from < to {
                chunk.as_mut_slice()[(from - offset) as usize..(to - offset) as usize]
                    .copy_from_slice(&piece[(from - piece_start) as usize..(to - piece_start) as usize]);
            }
            if piece_start <= offset {
                break;
            }
            piece_end = piece_start;
        }

        Ok(chunk)
    }

    async fn receive(&mut self) -> Result<(), StorageError> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => {
                if std::mem::replace(&mut self.was_opened, true) {
                    let Some(current) = self.server.lookup(&self.path).await? else {
                        return Err(StorageError::Io(
                            Restriction::ReadOnce.message("the file was removed during the download"),
                        ));
                    };
                    if current.size != self.version.size {
                        return Err(changed());
                    }
                    if current.modified != self.version.modified {
                        return Err(StorageError::Io(
                            Restriction::WrongTimes.message("the file has changed during the download"),
                        ));
                    }
                }
                self.server.read(&self.path, self.end).await?
            }
        };

        match stream.0.next().await? {
            Some(data) if !data.is_empty() && data.len() as u64 <= self.size - self.end => {
                self.end += data.len() as u64;
                self.keep(data);
                self.stream = Some(stream);
            }
            None if self.end == self.size => self.has_ended = true,
            _ => return Err(changed()),
        }

        Ok(())
    }

    fn keep(&mut self, data: Bytes) {
        match self.window.back_mut() {
            _ if data.len() >= SMALL_PIECE_BYTES => self.window.push_back(data),
            Some(last) if last.len() < SMALL_PIECE_BYTES => *last = Bytes::from([&last[..], &data[..]].concat()),
            _ => self.window.push_back(Bytes::copy_from_slice(&data)),
        }
    }

    fn discard_before(&mut self, offset: u64) {
        while let Some(next) = self.window.front().map(|piece| self.start + piece.len() as u64)
            && next <= offset
        {
            self.window.pop_front();
            self.start = next;
        }
    }
}

#[dyn_async]
impl Transfer for Source {
    async fn pause(&mut self) {
        if self.stream.is_some() && self.end == self.size {
            // A download cannot be restarted at the end of the file on every server.
            self.failure = self.receive().await.err();
        } else if !self.server.settings.read_once && !self.server.is_plain_http {
            self.stream = None;
        }
    }

    fn shrink(&mut self) {
        if !self.server.settings.read_once {
            self.discard_before(self.position);
        }
    }
}

/// A published file that is open for reading.
pub(super) struct Download {
    pub(super) server: Arc<Server>,
    pub(super) opened: OpenResult,
    pub(super) attributes: Attributes,
    pub(super) caller: Caller,
    pub(super) task: Task<Source>,
}

#[dyn_async]
impl File for Download {
    fn open_result(&self) -> &OpenResult {
        &self.opened
    }

    fn state(&self) -> FileState {
        FileState::InPlace
    }

    async fn attributes(&self) -> Result<Attributes, StorageError> {
        Ok(self.attributes.clone())
    }

    async fn read_at(&self, offset: u64, length: usize) -> Result<Chunk, StorageError> {
        self.task.run(move |source| Box::pin(source.read(offset, length))).await
    }

    async fn set_attributes(&self, change: &AttributeChange) -> Result<(), StorageError> {
        change_published(&self.server, &self.caller, &self.opened.location, change).await
    }
}
