//! The operations of transfers. A temporary object is a file in the staging folder.

use std::fs;
use std::num::NonZeroU64;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use argosy_model::clock::UnixMillis;
use argosy_model::health::Unavailability;
use argosy_util::error::Explain;
use argosy_util::task::dyn_async;
use bytes::Bytes;
use rustix::fs::{AtFlags, Mode, OFlags, RenameFlags};
use rustix::io::Errno;

use super::PosixSettings;
use super::backend::PosixBackend;
use super::open::FILE_MODE;
use super::resolve::OpContext;
use super::sys::{self, FaultPoint, check_reserve, map_errno, rename_no_replace, stat_uncached};
use crate::limits::STRICT_WRITEBACK_BYTES;
use crate::names::{STAGING_FOLDER, join};
use crate::transfer::{MAX_LISTED_TEMPORARIES, TEMPORARY_FOLDER, stream_chunks, stream_file};
use crate::{
    Backend, ByteStream, FileVersion, FileWriter, MountedPath, Move, Request, StorageError, TemporaryState,
    TransferBackend,
};

/// Size of every write but the last.
const WRITE_BYTES: usize = 1024 * 1024;
/// A file is synced each time its size has doubled, and at least at this interval.
const MAX_CHECKPOINT_INTERVAL: u64 = 64 * WRITE_BYTES as u64;

/// Returns how much of a file of `size` bytes was synced before the rest was written. After a failure, only that
/// part can be trusted.
fn checkpoint(size: u64) -> u64 {
    match size.saturating_sub(1) {
        last if last >= MAX_CHECKPOINT_INTERVAL => last - last % MAX_CHECKPOINT_INTERVAL,
        last if last >= WRITE_BYTES as u64 => 1 << last.ilog2(),
        _ => 0,
    }
}

fn io_error(action: &str, error: &std::io::Error) -> StorageError {
    map_errno(action, Errno::from_io_error(error).unwrap_or(Errno::IO))
}

fn folder_path() -> Vec<u8> {
    join(STAGING_FOLDER, TEMPORARY_FOLDER.as_bytes())
}

fn open_folder(context: &OpContext, mounted: &MountedPath) -> Result<OwnedFd, StorageError> {
    context.open_root(mounted)?.open_folder(&folder_path())
}

fn open_in(folder: &OwnedFd, name: &str, flags: OFlags) -> Result<fs::File, StorageError> {
    let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let opened = rustix::fs::openat(folder, name, flags, super::sys::to_mode(FILE_MODE));
    opened
        .map(fs::File::from)
        .map_err(|errno| map_errno("opening the temporary file", errno))
}

/// Renames without replacing. Unlike [`rename_no_replace`], it never links, because a file that has both names for a
/// moment could be published twice.
fn rename_once(from: (&OwnedFd, &[u8]), to: (&OwnedFd, &[u8])) -> rustix::io::Result<()> {
    match rustix::fs::renameat_with(from.0, from.1, to.0, to.1, RenameFlags::NOREPLACE) {
        Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => match stat_uncached(to.0, to.1) {
            Ok(_) => Err(Errno::EXIST),
            Err(Errno::NOENT) => rustix::fs::renameat(from.0, from.1, to.0, to.1),
            Err(errno) => Err(errno),
        },
        result => result,
    }
}

/// An open temporary file. Its methods run on the pool.
struct TemporaryFile {
    mounted: MountedPath,
    folder: OwnedFd,
    file: fs::File,
}

impl TemporaryFile {
    /// Returns the file and the offset at which it continues.
    fn open(context: &OpContext, mounted: MountedPath, name: &str, resume: bool) -> Result<(Self, u64), StorageError> {
        let folder = match open_folder(context, &mounted) {
            Err(StorageError::NotFound) => {
                let sync = |folder: &OwnedFd| context.sync_folder(&mounted.storage, folder);
                let root = context.open_root(&mounted)?;
                root.create_folder_all(&folder_path(), 0o700, sync)?;
                root.open_folder(&folder_path())?
            }
            folder => folder?,
        };
        check_reserve(&folder, mounted.storage.settings().reserve.0)?;
        let (file, offset) = if resume {
            let file = open_in(&folder, name, OFlags::WRONLY)?;
            let offset = file.metadata().map(|metadata| checkpoint(metadata.len()));
            let offset = offset.and_then(|offset| file.set_len(offset).map(|()| offset));
            (file, offset.map_err(|error| io_error("resuming the file", &error))?)
        } else {
            (
                open_in(&folder, name, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)?,
                0,
            )
        };
        Ok((Self { mounted, folder, file }, offset))
    }

    /// Makes the file a clone of this `version` of `source`. Returns `false` if the file system cannot do that.
    fn share_blocks(
        &self,
        context: &OpContext,
        source: MountedPath,
        version: FileVersion,
    ) -> Result<bool, StorageError> {
        context.posix.faults.check(FaultPoint::Write)?;
        let source = context.resolve(source, false)?;
        if FileVersion::of(&source.stat()?.metadata.attributes) != version {
            return Err(StorageError::NotFound);
        }

        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let opened = rustix::fs::openat(source.parent_fd()?, source.name(), flags, Mode::empty());
        let is_cloned = opened
            .and_then(|source| sys::os::clone_file(&source, &self.file))
            .is_ok();

        // A clone that has failed may be there in part, and the source may have grown meanwhile.
        let size = if is_cloned { version.size } else { 0 };
        let resized = self.file.set_len(size);
        resized.map_err(|error| io_error("cloning the file", &error))?;
        Ok(is_cloned)
    }

    fn write(&self, context: &OpContext, offset: u64, data: &[u8], is_last: bool) -> Result<(), StorageError> {
        let storage = &self.mounted.storage;
        let end = offset + data.len() as u64;
        context.posix.faults.check(FaultPoint::Write)?;
        let written = self.file.write_all_at(data, offset);
        written.map_err(|error| io_error("writing the file", &error))?;
        if is_last || checkpoint(end + 1) == end {
            context.posix.sync_file(&storage.name, &self.file)?;
        } else if end.is_multiple_of(STRICT_WRITEBACK_BYTES) {
            // Starts writeback, so that the disk does not idle until the next checkpoint.
            let start = end.saturating_sub(STRICT_WRITEBACK_BYTES);
            super::sys::os::start_writeback(&self.file, start, NonZeroU64::new(end - start));
        }
        if is_last {
            // Sync the folder after the last write. Otherwise the file could be gone after a power failure, and count
            // as published.
            context.sync_folder(storage, &self.folder)
        } else {
            check_reserve(&self.folder, storage.settings().reserve.0)
        }
    }
}

struct Writer {
    context: OpContext,
    file: Arc<TemporaryFile>,
    resumed_size: u64,
    /// The offset of `buffer`.
    offset: u64,
    buffer: Vec<u8>,
    modified: Option<UnixMillis>,
}

impl Writer {
    async fn flush(&mut self, is_last: bool) -> Result<(), StorageError> {
        let file = self.file.clone();
        let offset = self.offset;
        let buffer = std::mem::take(&mut self.buffer);
        self.offset += buffer.len() as u64;
        let write = move |context: &OpContext| file.write(context, offset, &buffer, is_last).map(|()| buffer);
        self.buffer = self.context.run(&self.file.mounted, write).await?;
        self.buffer.clear();
        Ok(())
    }
}

#[dyn_async]
impl FileWriter for Writer {
    fn resumed_size(&self) -> u64 {
        self.resumed_size
    }

    fn set_modified(&mut self, time: UnixMillis) {
        self.modified = Some(time);
    }

    async fn write(&mut self, mut data: Bytes) -> Result<(), StorageError> {
        while !data.is_empty() {
            let length = data.len().min(WRITE_BYTES - self.buffer.len());
            self.buffer.extend_from_slice(&data.split_to(length));
            if self.buffer.len() == WRITE_BYTES {
                self.flush(false).await?;
            }
        }
        Ok(())
    }

    async fn copy_from(&mut self, source: &MountedPath, version: FileVersion) -> Result<bool, StorageError> {
        // Asking takes as long as writing a small file.
        if version.size < WRITE_BYTES as u64 {
            return Ok(false);
        }

        let file = self.file.clone();
        let source = source.clone();
        let clone = move |context: &OpContext| file.share_blocks(context, source, version);
        let is_cloned = self.context.run(&self.file.mounted, clone).await?;
        if is_cloned {
            self.offset = version.size;
        }
        Ok(is_cloned)
    }

    async fn finish(mut self: Box<Self>, _verify: bool) -> Result<(), StorageError> {
        if let Some(time) = self.modified {
            self.flush(false).await?;
            let file = self.file.clone();
            let set = move |_: &OpContext| {
                let since_epoch = std::time::Duration::from_millis(time.0.max(0).unsigned_abs());
                let set = file.file.set_modified(std::time::UNIX_EPOCH + since_epoch);
                set.map_err(|error| io_error("setting the time", &error))
            };
            self.context.run(&self.file.mounted, set).await?;
        }
        self.flush(true).await
    }
}

#[dyn_async]
impl TransferBackend for PosixBackend {
    async fn check_available(&self) -> Result<(), Unavailability> {
        let posix = self.posix.clone();
        let storage = self.storage.clone();
        let open = move || posix.open_root(&storage).map(drop);
        Ok(self.posix.pool(&self.storage).run(open).await?)
    }

    async fn read_file(&self, request: &Request, offset: u64) -> Result<ByteStream, StorageError> {
        Ok(stream_file(self.open_for_reading(request).await?, offset))
    }

    async fn move_file(&self, request: &Request, to: &MountedPath, how: Move) -> Result<(), StorageError> {
        let to = to.clone();
        self.run(request, move |context, from| {
            let from = context.resolve(from, false)?.closed();
            let to = context.resolve(to, false)?.closed();
            let source = (from.parent_fd()?, from.name());
            let target = (to.parent_fd()?, to.name());
            let renamed = if how.is_unused {
                let kept = context.keep_replaced_at(&to)?;
                rustix::fs::renameat(source.0, source.1, target.0, target.1).inspect(|()| kept.confirm())
            } else {
                rename_no_replace(source, target, &context.posix.faults)
            };
            renamed.map_err(|errno| map_errno("renaming", errno))?;
            if from.parent() != to.parent() {
                context.sync_parent(&to)?;
            }
            context.sync_parent(&from)
        })
        .await
    }

    async fn remove_file(&self, request: &Request, expected: Option<FileVersion>) -> Result<bool, StorageError> {
        self.run(request, move |context, mounted| {
            let resolved = context.resolve(mounted, false)?.closed();
            let current = FileVersion::of(&resolved.stat()?.metadata.attributes);
            if expected.is_some_and(|expected| expected != current) {
                return Ok(false);
            }
            context
                .unlink(&resolved)?
                .map_err(|errno| map_errno("removing the file", errno))?;
            context.sync_parent(&resolved).map(|()| true)
        })
        .await
    }

    async fn begin_temporary(
        &self,
        request: &Request,
        name: &str,
        resume: bool,
    ) -> Result<Box<dyn FileWriter>, StorageError> {
        let name = name.to_owned();
        let open = move |context: &OpContext, mounted| TemporaryFile::open(context, mounted, &name, resume);
        let (file, offset) = self.run(request, open).await?;
        Ok(Box::new(Writer {
            context: self.posix.context(request),
            file: Arc::new(file),
            resumed_size: offset,
            offset,
            buffer: Vec::new(),
            modified: None,
        }))
    }

    async fn read_temporary(&self, request: &Request, name: &str) -> Result<Option<ByteStream>, StorageError> {
        let name = name.to_owned();
        let open = move |context: &OpContext, mounted| open_in(&open_folder(context, &mounted)?, &name, OFlags::RDONLY);
        let file = Arc::new(self.run(request, open).await?);
        let pool = self.posix.pool(&self.storage);
        Ok(Some(stream_chunks(0, move |offset, length| {
            let file = file.clone();
            let pool = pool.clone();
            let read = move || {
                let size = file.metadata()?.len();
                let mut data = vec![0; size.saturating_sub(offset).min(length as u64) as usize];
                file.read_exact_at(&mut data, offset).map(|()| Bytes::from(data))
            };
            let job = move || read().map_err(|error| io_error("reading the temporary file", &error));
            async move { pool.run(job).await }
        })))
    }

    async fn temporary_state(&self, request: &Request, name: &str) -> Result<TemporaryState, StorageError> {
        let name = name.to_owned();
        self.run(request, move |context, mounted| {
            let folder = match open_folder(context, &mounted) {
                // This is not the file system on which the object was written, or someone has removed the folder.
                Err(StorageError::NotFound) => return Ok(TemporaryState::Missing),
                folder => folder?,
            };
            match stat_uncached(&folder, name.as_bytes()) {
                Ok(_) => Ok(TemporaryState::Present),
                Err(Errno::NOENT) => {
                    // Sync the target's folder, because the process that published the file may have ended before it
                    // made that durable.
                    match context.resolve(mounted, false).and_then(|to| context.sync_parent(&to)) {
                        Err(error) if error.is_storage_failure() => Err(error),
                        _ => Ok(TemporaryState::Consumed),
                    }
                }
                Err(errno) => Err(map_errno("looking up the temporary file", errno)),
            }
        })
        .await
    }

    async fn publish_temporary(&self, request: &Request, name: &str, replace: bool) -> Result<(), StorageError> {
        let name = name.to_owned();
        self.run(request, move |context, mounted| {
            let folder = open_folder(context, &mounted)?;
            let to = context.resolve(mounted, false)?.closed();
            let renamed = if replace {
                let kept = context.keep_replaced_at(&to)?;
                rustix::fs::renameat(&folder, &name, to.parent_fd()?, to.name()).inspect(|()| kept.confirm())
            } else {
                rename_once((&folder, name.as_bytes()), (to.parent_fd()?, to.name()))
            };
            renamed.map_err(|errno| map_errno("publishing the file", errno))?;
            // Report a failed sync as `Io`, because any other error would say that nothing was published.
            let synced = context.sync_parent(&to);
            synced.map_err(|error| StorageError::Io(error.explain()))
        })
        .await
    }

    async fn discard_temporary(&self, request: &Request, name: &str) -> Result<(), StorageError> {
        let name = name.to_owned();
        self.run(request, move |context, mounted| {
            rustix::fs::unlinkat(open_folder(context, &mounted)?, name, AtFlags::empty())
                .map_err(|errno| map_errno("removing the temporary file", errno))
        })
        .await
    }

    async fn list_temporaries(&self, request: &Request, part: &str) -> Result<Vec<String>, StorageError> {
        let part = part.to_owned();
        self.run(request, move |context, mounted| {
            let entries = sys::read_dir(&open_folder(context, &mounted)?);
            let entries = entries.map_err(|errno| map_errno("reading the staging folder", errno))?;
            let names = entries.map_while(Result::ok);
            let names = names.filter_map(|entry| entry.file_name().to_str().ok().map(str::to_owned));
            let names = names.filter(|name| name.contains(&part) && name != "." && name != "..");
            Ok(names.take(MAX_LISTED_TEMPORARIES).collect())
        })
        .await
    }
}
