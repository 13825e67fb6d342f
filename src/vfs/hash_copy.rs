//! Server-side hashing and copying of file contents.
//!
//! The work runs in bounded steps on the storage's pool. Between steps, the session, account and permission are checked
//! again and other jobs can run. The protocols limit the size of a request.

use std::sync::Arc;

use argosy_events::FileVerb;
use argosy_model::path::VirtualPath;
use argosy_session::Session;
use aws_lc_rs::digest;
use rustix::io::Errno;

use super::file::OpenFileInner;
use super::handle::OpenFile;
use super::limits::{BULK_READ_BYTES, BULK_STEP_BYTES};
use super::local::{FaultPoint, fstat, map_errno};
use super::{Chunk, OpenOptions, Vfs, VfsError};

/// Largest possible file offset. The kernel rejects a read whose range extends beyond it, even if the file is much
/// shorter.
const MAX_FILE_OFFSET: u64 = i64::MAX as u64;

/// A hash algorithm. MD5 and SHA-1 are offered for clients that compare files; they are not secure against an attacker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "self-explanatory")]
pub enum HashAlgorithm {
    Md5,
    Sha1,
    Sha256,
    Sha384,
    Sha512,
}

/// A byte range to hash and the algorithm to use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashRequest {
    /// The hash algorithm.
    pub hash: HashAlgorithm,
    /// Offset of the first byte.
    pub start: u64,
    /// Number of bytes, clamped to the end of the file. `None` hashes up to the end.
    pub length: Option<u64>,
    /// Produces one hash per block of this many bytes (at least 1; the last block may be shorter). `None` produces a
    /// single hash.
    pub block_size: Option<u64>,
    /// Maximum total size of the hashes in bytes. Exceeding it fails with [`VfsError::Limit`].
    pub max_output_bytes: usize,
}

impl Vfs {
    /// Hashes the file at `path`, like [`OpenFile::hashes`]. Requires the read permission.
    pub async fn hashes(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
        request: HashRequest,
    ) -> Result<Vec<u8>, VfsError> {
        let context = self.context(session);
        let options = OpenOptions {
            read: true,
            ..OpenOptions::default()
        };
        let opened = Self::open_file(&context, path, &options).await;
        let result = match opened {
            Ok(file) => {
                let hashes = file.hashes(request).await;
                file.inner()?.close_unrecorded();
                hashes
            }
            Err(error) => Err(error),
        };
        context.record_result(FileVerb::Hashed, path, None, result)
    }

    /// Returns the user ID and group ID that own new files.
    pub fn owner(&self) -> (u32, u32) {
        (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw())
    }
}

impl OpenFile {
    /// Returns the concatenated hashes. The file must be open for reading.
    ///
    /// An empty range yields one hash without a block size, and no hash with one.
    pub async fn hashes(&self, request: HashRequest) -> Result<Vec<u8>, VfsError> {
        let file = self.inner()?;
        file.check_read(request.start, 0)?;
        Self::prepare_read(file).await?;
        let end = request.length.map_or(MAX_FILE_OFFSET, |length| {
            request.start.saturating_add(length).min(MAX_FILE_OFFSET)
        });
        let mut job = HashJob {
            request,
            offset: request.start,
            end,
            digest_context: DigestContext::new(request.hash),
            block_end: request
                .block_size
                .map(|block_size| request.start.saturating_add(block_size.max(1))),
            has_pending: request.block_size.is_none(),
            output: Vec::new(),
            finished: false,
        };
        while !job.finished {
            job = Self::run_bulk(file, move |file| job.step(file)).await?;
        }
        Ok(job.output)
    }

    /// Copies `length` bytes (`None`: up to the end) from offset `source_offset` of this file to `target_offset` of
    /// `to`, and returns the number of bytes copied.
    ///
    /// This file must be open for reading and `to` for writing. Overlapping ranges in the same file fail with
    /// [`VfsError::Unsupported`]. If `to` was opened for appending, the data goes to its end. The kernel performs the
    /// copy where possible. Rate limits do not apply, because no data crosses the network.
    ///
    /// After a failure, the data already copied remains, but an incomplete upload is not published.
    pub async fn copy_to(
        &self,
        source_offset: u64,
        length: Option<u64>,
        to: &Self,
        target_offset: u64,
    ) -> Result<u64, VfsError> {
        let (source, target) = (self.inner()?.clone(), to.inner()?.clone());
        source.check_read(source_offset, 0)?;
        target.check_write(target_offset, 0)?;
        Self::prepare_read(&source).await?;
        // A copy is never staged as a rewrite, because applying it would repeat the work outside the bulk threads.
        Self::run(&target, move |target| target.start_edit_at(target_offset)).await?;
        // In append mode the offset is ignored and may be out of range, so do not compute with it.
        let target_offset = if target.append { 0 } else { target_offset };
        let length = checked_copy_length(&source, &target, source_offset, length, target_offset).await?;
        let length = length.min(MAX_FILE_OFFSET - source_offset);
        let copied = Self::copy_steps(&source, &target, source_offset, length, target_offset).await;
        copied.inspect_err(|error| target.mark_incomplete(error))
    }

    /// Copies one bounded step at a time until `length` bytes are copied or the source ends.
    async fn copy_steps(
        source: &Arc<OpenFileInner>,
        target: &Arc<OpenFileInner>,
        source_offset: u64,
        length: u64,
        target_offset: u64,
    ) -> Result<u64, VfsError> {
        let mut copied = 0;
        let _ = target.io_state.copied_from.set(source.mounted.path.clone());
        // The data of a kernel copy would bypass the upload's hash.
        let mut use_kernel_copy = source.mounted.storage.name == target.mounted.storage.name
            && !target.append
            && target.upload_hash().is_none();
        while copied < length {
            source.check_read(source_offset + copied, 0)?;
            target.check_write(target_offset.saturating_add(copied), 0)?;
            let step = (length - copied).min(BULK_STEP_BYTES);
            let (read_offset, write_offset) = (source_offset + copied, target_offset + copied);
            let step_copied = if use_kernel_copy {
                let source = source.clone();
                let copy = move |target: &OpenFileInner| target.copy_from(&source, read_offset, write_offset, step);
                let result = Self::run_bulk(target, copy).await?;
                let Some(step_copied) = result else {
                    use_kernel_copy = false;
                    continue;
                };
                step_copied
            } else {
                Self::copy_buffered(source, target, read_offset, write_offset, step).await?
            };
            if step_copied == 0 {
                break;
            }
            copied += step_copied;
        }
        Ok(copied)
    }

    /// Copies one step through a buffer when the kernel cannot copy. The read and the write each run on their own
    /// storage's pool.
    async fn copy_buffered(
        source: &Arc<OpenFileInner>,
        target: &Arc<OpenFileInner>,
        source_offset: u64,
        target_offset: u64,
        step: u64,
    ) -> Result<u64, VfsError> {
        let length = usize::try_from(step).map_or(BULK_READ_BYTES, |step| step.min(BULK_READ_BYTES));
        let chunk = source.context.inner.buffers.take(length);
        let chunk = Self::run(source, move |source| source.read_rest(source_offset, chunk, 0)).await?;
        let copied = chunk.len() as u64;
        if copied > 0 {
            target.check_write(target_offset, chunk.len())?;
            Self::run(target, move |target| target.write(target_offset, chunk.as_ref())).await?;
        }
        Ok(copied)
    }
}

/// Returns the number of bytes to copy, or fails if the ranges overlap in the same file.
async fn checked_copy_length(
    source: &Arc<OpenFileInner>,
    target: &Arc<OpenFileInner>,
    source_offset: u64,
    length: Option<u64>,
    target_offset: u64,
) -> Result<u64, VfsError> {
    let stat =
        |file: &OpenFileInner| fstat(file.read_fd()).map_err(|errno| map_errno("reading the file's metadata", errno));
    let (source_metadata, target_metadata) =
        tokio::try_join!(OpenFile::run(source, stat), OpenFile::run(target, stat))?;
    let available = source_metadata.attributes.size.saturating_sub(source_offset);
    let same_file = source_metadata.identity == target_metadata.identity;
    // Data appended to the source during the copy is included, unless source and target are the same file.
    let length = match length {
        Some(length) if !same_file => length,
        None if !same_file => u64::MAX - source_offset.max(target_offset),
        requested => requested.map_or(available, |requested| requested.min(available)),
    };
    let target_offset = if target.append {
        target_metadata.attributes.size
    } else {
        target_offset
    };
    if same_file
        && source_offset < target_offset.saturating_add(length)
        && target_offset < source_offset.saturating_add(length)
    {
        return Err(VfsError::Unsupported(
            "cannot copy between overlapping ranges of the same file".to_owned(),
        ));
    }
    Ok(length)
}

/// State of a hash request in progress.
struct HashJob {
    request: HashRequest,
    offset: u64,
    end: u64,
    digest_context: DigestContext,
    block_end: Option<u64>,
    /// Whether a hash remains to be emitted, because the current block has data or there is no block size.
    has_pending: bool,
    output: Vec<u8>,
    finished: bool,
}

impl HashJob {
    /// Hashes at most [`BULK_STEP_BYTES`]. Runs on the pool.
    fn step(mut self, file: &OpenFileInner) -> Result<Self, VfsError> {
        file.check_read(self.offset, 0)?;
        let mut chunk: Option<Chunk> = None;
        let stop = self.offset.saturating_add(BULK_STEP_BYTES).min(self.end);
        while self.offset < stop {
            let length = self.block_end.map_or(stop, |block_end| block_end.min(stop)) - self.offset;
            let length = usize::try_from(length).map_or(BULK_READ_BYTES, |length| length.min(BULK_READ_BYTES));
            let buffer = match chunk.take() {
                Some(used) if used.len() == length => used,
                _ => file.context.inner.buffers.take(length),
            };
            let read = file.read_rest(self.offset, buffer, 0)?;
            if read.is_empty() {
                self.end = self.offset;
                break;
            }
            self.digest_context.update(read.as_ref());
            self.has_pending = true;
            self.offset += read.len() as u64;
            if Some(self.offset) == self.block_end {
                self.finish_block()?;
            }
            chunk = Some(read);
        }
        if self.offset >= self.end {
            if self.has_pending {
                self.finish_block()?;
            }
            self.finished = true;
        }
        Ok(self)
    }

    fn finish_block(&mut self) -> Result<(), VfsError> {
        let digest_context = std::mem::replace(&mut self.digest_context, DigestContext::new(self.request.hash));
        digest_context.finish(&mut self.output);
        self.has_pending = false;
        self.block_end = self
            .request
            .block_size
            .map(|block_size| self.offset.saturating_add(block_size.max(1)));
        if self.output.len() > self.request.max_output_bytes {
            return Err(VfsError::Limit(format!(
                "the hashes exceed {} bytes; request a larger block size or a smaller range",
                self.request.max_output_bytes
            )));
        }
        Ok(())
    }
}

/// An incremental hash computation.
pub struct IncrementalHash(DigestContext);

enum DigestContext {
    Md5(Box<md5::Context>),
    Sha(digest::Context),
}

impl IncrementalHash {
    /// Starts a new hash.
    pub fn new(hash: HashAlgorithm) -> Self {
        Self(DigestContext::new(hash))
    }

    /// Adds `bytes` to the hash.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Appends the digest to `out`.
    pub fn finish(self, out: &mut Vec<u8>) {
        self.0.finish(out);
    }
}

impl DigestContext {
    fn new(hash: HashAlgorithm) -> Self {
        let algorithm = match hash {
            HashAlgorithm::Md5 => return Self::Md5(Box::new(md5::Context::new())),
            HashAlgorithm::Sha1 => &digest::SHA1_FOR_LEGACY_USE_ONLY,
            HashAlgorithm::Sha256 => &digest::SHA256,
            HashAlgorithm::Sha384 => &digest::SHA384,
            HashAlgorithm::Sha512 => &digest::SHA512,
        };
        Self::Sha(digest::Context::new(algorithm))
    }

    fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::Md5(context) => context.consume(bytes),
            Self::Sha(context) => context.update(bytes),
        }
    }

    fn finish(self, out: &mut Vec<u8>) {
        match self {
            Self::Md5(context) => out.extend_from_slice(&context.finalize().0),
            Self::Sha(context) => out.extend_from_slice(context.finish().as_ref()),
        }
    }
}

impl OpenFileInner {
    /// Copies at most `step` bytes from `source` with `copy_file_range`. Returns `None` if the kernel cannot do that.
    /// Runs on the pool.
    fn copy_from(
        &self,
        source: &Self,
        source_offset: u64,
        target_offset: u64,
        step: u64,
    ) -> Result<Option<u64>, VfsError> {
        let step = self.clamp_to_size_limit(target_offset, step);
        if step == 0 && source.attributes()?.size > source_offset {
            self.check_size(target_offset.saturating_add(1))?;
        }
        self.write_with(step, || {
            let faults = &self.context.inner.faults;
            faults.check(FaultPoint::Write)?;
            if faults.errno(FaultPoint::CopyRange).is_some() {
                return Ok((target_offset..target_offset, None));
            }
            let (mut read_offset, mut write_offset) = (source_offset, target_offset);
            let step = usize::try_from(step).unwrap_or(usize::MAX);
            loop {
                let copied = rustix::fs::copy_file_range(
                    source.read_fd(),
                    Some(&mut read_offset),
                    self.write_fd(),
                    Some(&mut write_offset),
                    step,
                );
                match copied {
                    Ok(copied) => return Ok((target_offset..target_offset + copied as u64, Some(copied as u64))),
                    Err(Errno::INTR) => {}
                    Err(Errno::XDEV | Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP | Errno::PERM | Errno::BADF) => {
                        return Ok((target_offset..target_offset, None));
                    }
                    Err(errno) => return Err(map_errno("copying within the storage", errno)),
                }
            }
        })
    }
}
