//! Byte strings of any size: concatenations of small pieces in memory and of ranges of encrypted temporary files.

use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use argosy_storage::spool::{SPACE_CHECK_BYTES, SpoolKey, check_space};
use argosy_util::task::blocking;
use bytes::Bytes;

/// The size of one read or write. Less than this is not written to a file.
pub(crate) const CHUNK_BYTES: usize = 256 * 1024;

/// A file without a name.
struct SpoolFile {
    file: File,
    key: SpoolKey,
}

#[derive(Clone)]
enum Segment {
    Memory(Bytes),
    File(Arc<SpoolFile>, Range<u64>),
}

impl Segment {
    fn len(&self) -> u64 {
        match self {
            Self::Memory(bytes) => bytes.len() as u64,
            Self::File(_, range) => range.end - range.start,
        }
    }
}

/// Immutable bytes. Clones and slices are cheap, and reading blocks.
#[derive(Clone, Default)]
pub struct Blob(Vec<Segment>);

impl<T: Into<Bytes>> From<T> for Blob {
    fn from(bytes: T) -> Self {
        Self(vec![Segment::Memory(bytes.into())])
    }
}

impl Blob {
    pub(crate) fn len(&self) -> u64 {
        self.0.iter().map(Segment::len).sum()
    }

    pub(crate) fn concat(parts: impl IntoIterator<Item = Self>) -> Self {
        Self(parts.into_iter().flat_map(|part| part.0).collect())
    }

    /// Returns as much of `range` as exists.
    pub(crate) fn slice(&self, range: Range<u64>) -> Self {
        let mut segments = Vec::new();
        let mut offset = 0;
        for segment in &self.0 {
            let [start, end] = [range.start, range.end].map(|at| at.saturating_sub(offset).min(segment.len()));
            offset += segment.len();
            segments.extend((start < end).then(|| match segment {
                Segment::Memory(bytes) => Segment::Memory(bytes.slice(start as usize..end as usize)),
                Segment::File(file, within) => Segment::File(file.clone(), within.start + start..within.start + end),
            }));
        }
        Self(segments)
    }

    /// Returns everything from `start` on.
    pub(crate) fn tail(&self, start: u64) -> Self {
        self.slice(start..u64::MAX)
    }

    /// Reads `length` bytes at `offset`, or fewer at the end.
    pub(crate) fn read(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        let mut pieces = Vec::new();
        for segment in self.slice(offset..offset.saturating_add(length as u64)).0 {
            pieces.push(match segment {
                Segment::Memory(bytes) => bytes,
                Segment::File(spool, range) => {
                    let mut stored = vec![0; (range.end - range.start) as usize];
                    spool.file.read_exact_at(&mut stored, range.start)?;
                    spool.key.apply(range.start, &stored)?
                }
            });
        }
        Ok(if pieces.len() == 1 {
            pieces.remove(0)
        } else {
            pieces.concat().into()
        })
    }

    /// Iterates over pieces of [`CHUNK_BYTES`]. Only the last one is shorter.
    pub(crate) fn chunks(&self) -> impl Iterator<Item = io::Result<Bytes>> {
        (0..self.len())
            .step_by(CHUNK_BYTES)
            .map(|offset| self.read(offset, CHUNK_BYTES))
    }

    /// Reads the chunk at `offset` without blocking.
    pub(crate) async fn chunk(&self, offset: u64) -> io::Result<Bytes> {
        let part = self.slice(offset..offset + CHUNK_BYTES as u64);
        blocking(move || part.read(0, CHUNK_BYTES)).await?
    }
}

/// Where the files of blobs are created, and how large one may become.
#[derive(Clone)]
pub(crate) struct Spool {
    pub folder: Arc<Path>,
    pub limit: u64,
}

impl Spool {
    pub fn writer(&self) -> BlobWriter {
        BlobWriter {
            spool: self.clone(),
            buffer: Vec::new(),
            file: None,
            written: 0,
        }
    }
}

/// Builds a [`Blob`]. Beyond the limit it fails with an error that holds a [`Refusal`](crate::Refusal).
pub(crate) struct BlobWriter {
    spool: Spool,
    buffer: Vec<u8>,
    file: Option<SpoolFile>,
    written: u64,
}

impl BlobWriter {
    fn buffer(&mut self, data: &[u8]) -> io::Result<()> {
        if self.written + (self.buffer.len() + data.len()) as u64 > self.spool.limit {
            return Err(io::Error::other(crate::Refusal::TooLarge(self.spool.limit)));
        }
        self.buffer.extend_from_slice(data);
        Ok(())
    }

    /// Appends `data` without blocking.
    pub async fn push(mut self, data: &[u8]) -> io::Result<Self> {
        self.buffer(data)?;
        if self.buffer.len() < CHUNK_BYTES {
            return Ok(self);
        }
        blocking(move || self.flush().map(|()| self)).await?
    }

    pub fn finish(self) -> Blob {
        let stored = self.file.map(|file| Segment::File(Arc::new(file), 0..self.written));
        Blob(
            stored
                .into_iter()
                .chain([Segment::Memory(self.buffer.into())])
                .collect(),
        )
    }
}

impl Write for BlobWriter {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.buffer(data)?;
        if self.buffer.len() >= CHUNK_BYTES {
            self.flush()?;
        }
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let spool = match &mut self.file {
            Some(spool) => spool,
            none => none.insert(SpoolFile {
                file: tempfile::tempfile_in(&self.spool.folder)?,
                key: SpoolKey::generate()?,
            }),
        };
        if self.written % SPACE_CHECK_BYTES < self.buffer.len() as u64 {
            check_space(&spool.file, 0)?;
        }
        spool
            .file
            .write_all_at(&spool.key.apply(self.written, &self.buffer)?, self.written)?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}
