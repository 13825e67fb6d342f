//! An open file: reading and writing. Everything runs on the storage's pool but a read from the page cache and a
//! write to a file system that is nothing but memory.
//!
//! Opening is left to `open`, how the use ends to `close`, how an upload is published to `staged`.

mod close;

use std::io::IoSliceMut;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use argosy_model::catalog::{Durability, Operation};
use argosy_model::path::VirtualPath;
use parking_lot::{Mutex, MutexGuard};
use rustix::io::{Errno, ReadWriteFlags};

use super::handle_authz::CachedPermission;
use super::handle_limits::OpenSlot;
use super::limits::{READ_BYTES_MAX, READ_INLINE_BYTES_MAX, ROOM_CHECK_BYTES, WRITE_BYTES_MAX};
use super::local::{FaultPoint, FsKind, check_reserve, is_storage_failure, map_errno, state_of};
use super::path_ops::{rights_for, set_in_place};
use super::resolve::{MountedPath, OpContext, too_large};
use super::staged::{Stage, Staged};
use super::write_queue::Writes;
use super::{AttributeChange, Attributes, Chunk, VfsError};

/// What stands behind an [`OpenFile`](super::OpenFile).
pub(super) struct OpenFileInner {
    pub(super) asker: OpContext,
    pub(super) place: MountedPath,
    /// Behind links.
    pub(super) path: VirtualPath,
    pub(super) fd: Arc<OwnedFd>,
    /// What was found when it was opened in place.
    pub(super) found: Option<Attributes>,
    pub(super) reads: Option<CachedPermission>,
    pub(super) writes: Option<CachedPermission>,
    pub(super) append: bool,
    pub(super) staged: Option<Arc<Staged>>,
    /// Bytes of the file that the upload replaces, as it was found.
    pub(super) replaces: u64,
    /// On what sort of file system it lies; `None`: it cannot be told.
    pub(super) lies: Option<FsKind>,
    pub(super) counts: Counts,
    pub(super) queued: Writes,
    pub(super) _slot: OpenSlot,
}

/// What changes while a file is open.
#[derive(Default)]
pub(super) struct Counts {
    read: AtomicU64,
    /// Bytes that make a whole download; unset: all that were found.
    pub(super) wanted: OnceLock<u64>,
    written: AtomicU64,
    /// It was cut or grown in place.
    resized: AtomicBool,
    /// Bytes written at the last look at the room left.
    room_checked: AtomicU64,
    /// The end was reached in order.
    ended: AtomicBool,
    /// The kernel cannot read this file without perhaps waiting.
    waits: AtomicBool,
    /// A write in place has failed; the end says so. Those of an upload are noted with it.
    failed: Mutex<Option<VfsError>>,
}

impl OpenFileInner {
    /// Whether an acknowledged end means that the disk has it.
    pub(super) fn is_strict(&self) -> bool {
        self.place.storage.spec.durability == Durability::Strict
    }

    /// Whether the file lies on a file system that is nothing but memory.
    pub(super) fn in_memory(&self) -> bool {
        self.lies == Some(FsKind::InMemory)
    }

    /// Whether the file lies on a file system of this machine's own.
    pub(super) fn answers_from_memory(&self) -> bool {
        matches!(self.lies, Some(FsKind::InMemory | FsKind::OnOwnDisk))
    }

    /// Whether neither this upload nor what it replaces has more than `bytes`.
    pub(super) fn frees_at_most(&self, bytes: u64) -> bool {
        self.replaces <= bytes && self.counts.written.load(Ordering::Relaxed) <= bytes
    }

    /// Reads what memory holds, on the caller's thread. `true`: the end was reached or all was there.
    pub(super) fn read_cached(&self, offset: u64, buffer: &mut [u8]) -> (usize, bool) {
        let mut done = 0;
        if buffer.len() > READ_INLINE_BYTES_MAX {
            return (0, false);
        }
        while done < buffer.len() {
            let flags = if self.in_memory() {
                ReadWriteFlags::empty()
            } else if self.counts.waits.load(Ordering::Relaxed) {
                return (done, false);
            } else {
                ReadWriteFlags::NOWAIT
            };
            let rest = &mut [IoSliceMut::new(&mut buffer[done..])];
            match rustix::io::preadv2(&*self.fd, rest, offset + done as u64, flags) {
                Ok(0) => return (done, true),
                Ok(read) => done += read,
                Err(Errno::INTR) => {}
                Err(Errno::OPNOTSUPP | Errno::NOSYS) => {
                    self.counts.waits.store(true, Ordering::Relaxed);
                    return (done, false);
                }
                Err(_) => return (done, false),
            }
        }
        (done, true)
    }

    /// Reads the rest, waiting for the disk; runs on the pool.
    pub(super) fn read_rest(&self, offset: u64, mut chunk: Chunk, mut done: usize) -> Result<Chunk, VfsError> {
        while done < chunk.len() {
            let read = match self.asker.inner.faults.errno(FaultPoint::Read) {
                Some(errno) => Err(errno),
                None => rustix::io::pread(&*self.fd, &mut chunk.room()[done..], offset + done as u64),
            };
            match read {
                Ok(0) => break,
                Ok(read) => done += read,
                Err(Errno::INTR) => {}
                Err(errno) => {
                    let error = map_errno("reading the file", errno);
                    // On NFS a file that another node replaces ends so for who reads it: the storage is sound.
                    if errno != Errno::STALE {
                        let inner = &self.asker.inner;
                        inner.health.unread(&self.place.storage.name, &error, &inner.journal);
                        self.fail(&error);
                    }
                    return Err(error);
                }
            }
        }
        chunk.truncate(done);
        Ok(chunk)
    }

    /// Whether a read makes sense: its range, its length.
    pub(super) fn check_read(&self, offset: u64, length: usize) -> Result<(), VfsError> {
        self.judge(self.reads.as_ref())?;
        if length > READ_BYTES_MAX {
            return Err(VfsError::Limit(format!("a read is at most {READ_BYTES_MAX} bytes")));
        }
        if offset
            .checked_add(length as u64)
            .is_none_or(|end| end > i64::MAX as u64)
        {
            return Err(VfsError::Unsupported("the offset lies beyond any file".to_owned()));
        }
        Ok(())
    }

    /// Counts bytes that go to the client.
    pub(super) fn count_read(&self, bytes: usize) {
        self.counts.read.fetch_add(bytes as u64, Ordering::Relaxed);
        self.asker.session.bytes_out.fetch_add(bytes as u64, Ordering::Relaxed);
        self.asker.inner.journal.tally().sent(bytes as u64);
    }

    fn failed(&self) -> MutexGuard<'_, Option<VfsError>> {
        let failed = match &self.staged {
            Some(staged) => &staged.failed,
            None => &self.counts.failed,
        };
        failed.lock()
    }

    /// A write was refused or failed: an upload that lacks its bytes is not published, though the next may succeed.
    pub(super) fn lacks(&self, error: &VfsError) {
        if self.staged.is_some() && self.writes.is_some() {
            self.failed().get_or_insert_with(|| error.clone());
        }
    }

    /// Whether a write makes sense: its right, its range, its length.
    pub(super) fn check_write(&self, offset: u64, length: usize) -> Result<(), VfsError> {
        let judged = self.judge(self.writes.as_ref());
        judged.inspect_err(|error| self.lacks(error))?;
        if length > WRITE_BYTES_MAX {
            return Err(VfsError::Limit(format!("a write is at most {WRITE_BYTES_MAX} bytes")));
        }
        if !self.append
            && offset
                .checked_add(length as u64)
                .is_none_or(|end| end > i64::MAX as u64)
        {
            return Err(VfsError::Limit("the offset lies beyond any file".to_owned()));
        }
        if self.append {
            return Ok(());
        }
        self.check_size(offset.saturating_add(length as u64))
    }

    /// Refuses an upload that would become larger than the limits let it; then it is not published either.
    pub(super) fn check_size(&self, size: u64) -> Result<(), VfsError> {
        let Some(max) = self.writes.as_ref().and_then(CachedPermission::max_upload_size) else {
            return Ok(());
        };
        if size <= max {
            return Ok(());
        }
        Err(self.failed().get_or_insert(too_large(max)).clone())
    }

    /// Refuses an upload of `bytes` bytes that the limits do not let in or for which there is no room now; runs on the
    /// pool.
    pub(super) fn check_announced(&self, bytes: u64) -> Result<(), VfsError> {
        self.check_size(bytes)?;
        check_reserve(&self.fd, self.place.storage.spec.reserve.0.saturating_add(bytes))
    }

    /// How many of `more` bytes at `offset` the limit still has room for.
    pub(super) fn within_size(&self, offset: u64, more: u64) -> u64 {
        let max = self.writes.as_ref().and_then(CachedPermission::max_upload_size);
        max.map_or(more, |max| more.min(max.saturating_sub(offset)))
    }

    /// [`Self::check_size`] for the file as it is and `more` bytes at its end; runs on the pool.
    fn check_end(&self, more: u64) -> Result<(), VfsError> {
        if self
            .writes
            .as_ref()
            .and_then(CachedPermission::max_upload_size)
            .is_none()
        {
            return Ok(());
        }
        let size = self.attributes()?.size;
        self.check_size(size.saturating_add(more))
    }

    /// Writes one chunk; runs on the pool, or where it cannot wait.
    pub(super) fn write(&self, offset: u64, chunk: &[u8]) -> Result<(), VfsError> {
        self.change_content(chunk.len() as u64, || {
            let appended = self.staged.as_ref().filter(|_| self.append);
            let _appending = appended.map(|staged| staged.appending.lock());
            // In place the kernel finds the end by itself, and yet takes no offset that no file has.
            let offset = if self.append { self.attributes()?.size } else { offset };
            self.write_all(offset, chunk)?;
            Ok((offset..offset + chunk.len() as u64, ()))
        })
    }

    /// Does what changes the content of the file by at most `bytes` more; `change` tells which bytes it has written.
    /// Runs on the pool.
    pub(super) fn change_content<T>(
        &self,
        bytes: u64,
        change: impl FnOnce() -> Result<(Range<u64>, T), VfsError>,
    ) -> Result<T, VfsError> {
        if self.counts.ended.load(Ordering::SeqCst) {
            return Err(VfsError::Unsupported(
                "the file was closed before this write".to_owned(),
            ));
        }
        if let Some(error) = self.failed().clone() {
            return Err(error);
        }
        let result = self.check_room(bytes).and_then(|()| match &self.staged {
            // The upload cannot be published, moved or taken over by this node while the content changes.
            Some(staged) => {
                let state = staged.read();
                staged.check_ours(&state)?;
                state.may_change(&self.asker, Operation::Overwrite)?;
                let changed = change();
                staged.changed();
                let (written, result) = changed?;
                if state.stage == Stage::Active {
                    staged.pieces().wrote(written.start, written.end);
                }
                Ok((written, result))
            }
            None => change(),
        });
        match result {
            Ok((written, result)) => {
                let bytes = written.end - written.start;
                self.counts.written.fetch_add(bytes, Ordering::Relaxed);
                self.asker.session.bytes_in.fetch_add(bytes, Ordering::Relaxed);
                self.asker.inner.journal.tally().received(bytes);
                self.queued.begin_to_store(self, written.end);
                Ok(result)
            }
            Err(error) => {
                if is_storage_failure(&error) {
                    self.note_failure(&error);
                }
                self.lacks(&error);
                Err(error)
            }
        }
    }

    fn write_all(&self, offset: u64, chunk: &[u8]) -> Result<(), VfsError> {
        self.asker.inner.faults.check(FaultPoint::Write)?;
        #[cfg(feature = "injected-bugs")]
        if argosy_model::injected_bugs::is(argosy_model::injected_bugs::Bug::LoseTheEnd) && offset >= 256 * 1024 {
            return Ok(());
        }
        let mut done = 0;
        while done < chunk.len() {
            match rustix::io::pwrite(&*self.fd, &chunk[done..], offset + done as u64) {
                Ok(0) => return Err(VfsError::Io("writing the file: the storage took no byte".to_owned())),
                Ok(written) => done += written,
                Err(Errno::INTR) => {}
                Err(errno) => return Err(map_errno("writing the file", errno)),
            }
        }
        Ok(())
    }

    /// Refuses more bytes once the storage has less room than it must keep.
    fn check_room(&self, more: u64) -> Result<(), VfsError> {
        if self.append {
            self.check_end(more)?;
        }
        let reserve = self.place.storage.spec.reserve.0;
        let written = self.counts.written.load(Ordering::Relaxed) + more;
        let checked = self.counts.room_checked.load(Ordering::Relaxed);
        if reserve == 0 || written < checked.saturating_add(ROOM_CHECK_BYTES) {
            return Ok(());
        }
        self.counts.room_checked.store(written, Ordering::Relaxed);
        check_reserve(&self.fd, reserve)
    }

    /// A failure of the storage ends this upload and marks the storage.
    fn note_failure(&self, error: &VfsError) {
        let inner = &self.asker.inner;
        inner.health.failed(&self.place.storage.name, error, &inner.journal);
        self.fail(error);
    }

    /// What may have lost bytes is not ended in order.
    fn fail(&self, error: &VfsError) {
        if self.writes.is_none() {
            return;
        }
        if let Some(staged) = &self.staged {
            staged.fail(error);
        }
        self.failed().get_or_insert_with(|| error.clone());
    }

    /// Bytes read and written so far.
    pub(super) fn moved(&self) -> (u64, u64) {
        let counts = &self.counts;
        (
            counts.read.load(Ordering::Relaxed),
            counts.written.load(Ordering::Relaxed),
        )
    }

    /// statx of the open file; runs on the pool.
    pub(super) fn attributes(&self) -> Result<Attributes, VfsError> {
        state_of(&*self.fd)
            .map(|state| state.attributes)
            .map_err(|errno| map_errno("looking at the file", errno))
    }

    /// Changes attributes; runs on the pool, or where it cannot wait. On an upload of the session's own the right to write
    /// is enough.
    pub(super) fn set_attributes(&self, change: &AttributeChange) -> Result<(), VfsError> {
        if let Some(size) = change.size {
            self.asker.may_hold(size)?;
        }
        match &self.staged {
            Some(staged) if self.writes.is_some() => {
                self.own_right(staged, change)?;
                staged.set_attributes(change)
            }
            Some(_) => Err(VfsError::Unsupported("the file was not opened for writing".to_owned())),
            None => {
                // Else another mount's grants would decide on a file that was taken away.
                let access = self.asker.access()?;
                self.place.check_mounted(&access, Operation::SetAttributes)?;
                for right in rights_for(change) {
                    self.asker.authorize(right, &self.place.path)?;
                    self.asker.authorize(right, &self.path)?;
                }
                self.counts.resized.fetch_or(change.size.is_some(), Ordering::Relaxed);
                set_in_place(&self.fd, change, self.writes.is_some())
            }
        }
    }

    /// The right to write where the upload is still staged, what any finished file takes where it is published.
    fn own_right(&self, staged: &Staged, change: &AttributeChange) -> Result<(), VfsError> {
        self.judge(self.writes.as_ref())?;
        let state = staged.read();
        rights_for(change).try_for_each(|right| state.may_change(&self.asker, right))
    }

    /// fsync, asked for by the client; runs on the pool.
    pub(super) fn sync(&self) -> Result<(), VfsError> {
        if let Some(error) = self.failed().clone() {
            return Err(error);
        }
        let changes = self.staged.as_ref().map(|staged| staged.changes());
        let inner = &self.asker.inner;
        let synced = inner
            .sync_file(&self.place.storage.name, &*self.fd)
            .map_err(|error| VfsError::Io(error.to_string()));
        match (&synced, &self.staged, changes) {
            (Err(error), ..) => self.note_failure(error),
            (Ok(()), Some(staged), Some(changes)) => staged.synced(changes),
            _ => {}
        }
        synced
    }
}
