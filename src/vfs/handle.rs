//! The handle of an open file that protocols hold: judges on the caller's thread, works on the storage's pool.
//!
//! What is done on the disk is left to `file`.

use std::future::{Future, ready};
use std::sync::Arc;

use argosy_events::FileVerb;
use bytes::Bytes;
use futures_util::future::Either;

use super::audit::in_event;
use super::file::OpenFileInner;
use super::handle_authz::CachedPermission;
use super::rate_limit::Direction;
use super::write_queue::Writes;
use super::{AttributeChange, Attributes, Chunk, Condition, VfsError, fast_path};

/// An open file. Dropping it without [`commit`](Self::commit) interrupts an upload: nothing is published; a download
/// of which something is missing is recorded as aborted.
pub struct OpenFile {
    /// `None` only while it is being dropped.
    core: Option<Arc<OpenFileInner>>,
}

impl OpenFile {
    pub(super) fn new(core: OpenFileInner) -> Self {
        Self {
            core: Some(Arc::new(core)),
        }
    }

    pub(super) fn core(&self) -> Result<&Arc<OpenFileInner>, VfsError> {
        self.core.as_ref().ok_or(VfsError::NotFound)
    }

    /// What stands behind it, for one who ends it otherwise; the core's last hold must end on the pool.
    pub(super) fn into_core(mut self) -> Option<Arc<OpenFileInner>> {
        self.core.take()
    }

    pub(super) async fn run<T: Send + 'static>(
        core: &Arc<OpenFileInner>,
        job: impl FnOnce(&OpenFileInner) -> Result<T, VfsError> + Send + 'static,
    ) -> Result<T, VfsError> {
        let pool = core.asker.inner.pool(&core.place.storage);
        let core = core.clone();
        pool.run(move || job(&core)).await
    }

    /// The same for a step through the content, which takes long.
    pub(super) async fn run_content<T: Send + 'static>(
        core: &Arc<OpenFileInner>,
        step: impl FnOnce(&OpenFileInner) -> Result<T, VfsError> + Send + 'static,
    ) -> Result<T, VfsError> {
        let pool = core.asker.inner.pool(&core.place.storage);
        let core = core.clone();
        pool.run_content(move || step(&core)).await
    }

    /// Reads at most `length` bytes at `offset`; fewer only at the end; empty: the end. Many may run at a time.
    /// `length` is at most [`limits::READ_BYTES_MAX`](super::limits::READ_BYTES_MAX).
    pub async fn read_at(&self, offset: u64, length: usize) -> Result<Bytes, VfsError> {
        self.read_chunk(offset, length).await.map(Bytes::from)
    }

    /// As [`read_at`](Self::read_at), with room before the bytes for a protocol's own header.
    pub async fn read_chunk(&self, offset: u64, length: usize) -> Result<Chunk, VfsError> {
        let core = self.core()?;
        core.check_read(offset, length)?;
        let paid = core.pace(Direction::Down, length as u64).await?;
        let mut chunk = core.asker.inner.buffers.take(length);
        let (done, complete) = core.read_cached(offset, chunk.room());
        if complete {
            chunk.truncate(done);
        } else {
            chunk = Self::run(core, move |core| core.read_rest(offset, chunk, done)).await?;
        }
        paid.refund((length - chunk.len()) as u64);
        core.count_read(chunk.len());
        Ok(chunk)
    }

    /// All of `length` bytes at `offset`, if memory holds them and no rate keeps them back. `None`: nothing was done, and
    /// [`read_at`](Self::read_at) gives them or says why not.
    pub fn read_now(&self, offset: u64, length: usize) -> Option<Bytes> {
        let core = self.core.as_ref()?;
        core.check_read(offset, length).ok()?;
        if !core.reads.as_ref().is_some_and(CachedPermission::is_free) {
            return None;
        }
        let mut chunk = core.asker.inner.buffers.take(length);
        if core.read_cached(offset, chunk.room()) != (length, true) {
            return None;
        }
        core.count_read(length);
        Some(chunk.into())
    }

    /// Writes all of `chunk` at `offset` (at the end, if opened to append). Many may wait at a time, at most
    /// [`limits::WRITES_WAITING_MAX`](super::limits::WRITES_WAITING_MAX); they are done in the order of their first
    /// poll. `chunk` is at most [`limits::WRITE_BYTES_MAX`](super::limits::WRITE_BYTES_MAX). A write whose caller goes
    /// away is done all the same.
    pub async fn write_at(&self, offset: u64, chunk: Bytes) -> Result<(), VfsError> {
        let core = self.core()?;
        let checked = core.check_write(offset, chunk.len());
        checked.inspect_err(|error| core.lacks(error))?;
        let paid = core.pace(Direction::Up, chunk.len() as u64).await;
        paid.inspect_err(|error| core.lacks(error))?;
        let written = Writes::write(core, offset, chunk).await;
        written.inspect_err(|error| core.lacks(error))
    }

    /// The client says how many bytes it will send: refuses at once what the limits or the room left would refuse
    /// later. Nothing is reserved.
    pub async fn announce(&self, bytes: u64) -> Result<(), VfsError> {
        let core = self.core()?;
        core.check_write(0, 0)?;
        Self::run(core, move |core| core.check_announced(bytes)).await
    }

    /// Has the upload published only where `holds` says so of what has its name at that moment; else its end is refused
    /// as [`VfsError::Exists`]. The first that is given stays.
    pub fn set_precondition(&self, holds: Condition) -> Result<(), VfsError> {
        let staged = self.core()?.staged.as_ref();
        let staged = staged.ok_or_else(|| VfsError::Unsupported("only a new file can have a condition".to_owned()))?;
        let _ = staged.condition.set(holds);
        Ok(())
    }

    /// An upload goes on at `size` bytes, which it has: what lies beyond came before it was interrupted, and is no part
    /// of it. An existing file that is written in place keeps that.
    pub async fn resume_at(&self, size: u64) -> Result<(), VfsError> {
        Self::run(self.core()?, move |core| match &core.staged {
            Some(staged) => staged.cut(size),
            None => Ok(()),
        })
        .await
    }

    /// Attributes of the open file.
    pub async fn attributes(&self) -> Result<Attributes, VfsError> {
        let core = self.core()?;
        core.asker.session.check().map_err(VfsError::Revoked)?;
        if core.answers_from_memory() {
            return core.attributes();
        }
        Self::run(core, OpenFileInner::attributes).await
    }

    /// Attributes as they were when an existing file was opened; of any other, now.
    pub async fn found(&self) -> Result<Attributes, VfsError> {
        match &self.core()?.found {
            Some(found) => Ok(found.clone()),
            None => self.attributes().await,
        }
    }

    /// The client asked for so many bytes of the file: once they are read, the download is whole though the file is
    /// dropped. The first that is given stays.
    pub fn is_asked_for(&self, bytes: u64) {
        if let Some(core) = &self.core {
            let _ = core.counts.wanted.set(bytes);
        }
    }

    /// The file was only looked at, and no event will tell of its end: it is no download.
    pub fn end_unread(&self) {
        if let Some(core) = &self.core {
            core.end_unrecorded();
        }
    }

    /// Changes attributes of the open file.
    pub async fn set_attributes(&self, change: &AttributeChange) -> Result<(), VfsError> {
        let core = self.core()?;
        let asker = core.asker.anew();
        let tell = in_event(FileVerb::AttributesSet, &core.place.path, None);
        // A cut may give back much memory.
        if core.in_memory() && change.size.is_none() {
            return tell(&asker, core.set_attributes(change));
        }
        let (change, there, tell_there) = (change.clone(), asker.clone(), tell.clone());
        let job = move |core: &OpenFileInner| Ok(tell_there(&there, core.set_attributes(&change)));
        let told = Self::run(core, job).await;
        told.unwrap_or_else(|error| tell(&asker, Err(error)))
    }

    /// Puts what was written so far on stable storage, as fsync(2).
    pub async fn sync(&self) -> Result<(), VfsError> {
        let core = self.core()?;
        core.asker.session.check().map_err(VfsError::Revoked)?;
        Self::run(core, OpenFileInner::sync).await
    }

    /// Ends the use of the file. For an upload: fsync, rename, fsync the folder; once this answers, the file is
    /// whole, under its name, on stable storage. The call begins it: dropping the future does not stop it.
    pub fn commit(self) -> impl Future<Output = Result<(), VfsError>> + Send + 'static {
        let ending = self.publish();
        async move { ending.await.map(|_| ()) }
    }

    /// As [`commit`](Self::commit), and tells the attributes of the very file that an upload has published: by now its
    /// name may be another's. `None`: it was no upload.
    pub fn publish(mut self) -> impl Future<Output = Result<Option<Attributes>, VfsError>> + Send + 'static {
        let ending = match self.core.take() {
            None => Either::Left(ready(Err(VfsError::NotFound))),
            Some(core) if fast_path::ends_at_once(&core) => Either::Left(ready(core.commit())),
            Some(core) => {
                let pool = core.asker.inner.pool(&core.place.storage);
                let takes_turns = core
                    .staged
                    .as_ref()
                    .is_some_and(|staged| staged.condition.get().is_some());
                // The core's last hold must end on the pool even when nobody waits for the answer.
                let job = move || core.commit();
                Either::Right(match takes_turns {
                    true => Either::Left(pool.start_turn(job)),
                    false => Either::Right(pool.start(job)),
                })
            }
        };
        drop(self);
        ending
    }

    /// Bytes read and written through this handle.
    pub fn moved(&self) -> (u64, u64) {
        self.core.as_ref().map_or((0, 0), |core| core.moved())
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        if let Some(core) = self.core.take() {
            if fast_path::drops_at_once(&core) {
                return;
            }
            let pool = core.asker.inner.pool(&core.place.storage);
            pool.submit(move || drop(core));
        }
    }
}
