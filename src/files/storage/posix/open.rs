//! Opens and creates files, and determines which permissions that requires.
//!
//! A new or truncated file is staged, and a partial upload is resumed. An existing file is read or appended to in place,
//! and any other write access to it starts a rewrite.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use argosy_model::catalog::Operation;
use rustix::fs::OFlags;

use super::PosixSettings;
use super::fast_path::{READ_FLAGS, try_resolve};
use super::file::{HandleCount, IoState, PosixFile};
use super::handle::PosixHandle;
use super::path_ops::{apply_own_rewrite, own_upload};
use super::resolve::{OpContext, ResolvedPath};
use super::staged::{ResumableState, StagedUpload, partial, takeover};
use super::sys::{self, FsKind, Metadata, StatHandle, check_reserve, fstat, map_errno};
use super::write_queue::WriteQueue;
use crate::limits::{MAX_ATTEMPTS, UPLOAD_DESCRIPTORS};
use crate::{FileType, Granted, Location, MountedPath, Observation, OpenOptions, OpenResult, StorageError};

/// Default mode of a new file.
pub(super) const FILE_MODE: u32 = 0o644;

/// Opens a file, inline if that cannot block and otherwise on the pool. If a large partial upload must be copied first,
/// copies it in bulk jobs and retries.
pub(super) async fn open(
    context: &OpContext,
    mounted: &MountedPath,
    options: &OpenOptions,
) -> Result<Arc<PosixHandle>, StorageError> {
    if options.is_read_only()
        && let Some(resolved) = try_resolve(context, mounted, true)
    {
        return open_at(context, resolved, options).map(PosixHandle::wrap);
    }

    let mut attempts = 1;
    loop {
        let job_path = mounted.clone();
        let options = options.clone();
        // Create the handle inside the job, so that the file is closed on the pool even if the caller has gone away.
        let job = move |context: &OpContext| {
            let resolved = context.resolve(job_path, !(options.create && options.exclusive))?;
            open_at(context, resolved, &options).map(PosixHandle::wrap)
        };
        let opened = context.run(mounted, job).await;

        if attempts == MAX_ATTEMPTS || !matches!(opened, Err(StorageError::Busy(_))) {
            return opened;
        }
        attempts += 1;
        takeover::copy_in_slices(context, mounted, None).await?;
    }
}

/// Opens or creates the file at a resolved path. Runs on the pool, or inline if it cannot block.
fn open_at(context: &OpContext, resolved: ResolvedPath, options: &OpenOptions) -> Result<PosixFile, StorageError> {
    let storage = resolved.mounted.storage.clone();
    let opened = open_resolved(context, resolved, options);
    opened.inspect_err(|error| {
        // Report a full disk here too. Once uploads can no longer start, no write would detect it.
        if *error == StorageError::Full {
            context.posix.observe(&storage.name, Observation::WriteFailed(error));
        }
    })
}

fn open_resolved(
    context: &OpContext,
    resolved: ResolvedPath,
    options: &OpenOptions,
) -> Result<PosixFile, StorageError> {
    if resolved.path != resolved.mounted.path {
        context.caller.authorize_lookup(options.operation(), &resolved.path)?;
    }
    if options.write {
        // Refuse to write at a name that leads to a mount, because that virtual folder would hide the file in listings.
        context.caller.check_not_mount(&resolved, StorageError::IsFolder)?;
    }

    let exclusive = options.create && options.exclusive;
    let opener = Opener::new(context, options, &resolved);

    // A failed write that a rewrite has already reported must not make this open fail too.
    let has_failed = own_upload(context, &resolved).is_some_and(|staged| staged.error.lock().is_some());
    apply_own_rewrite(context, &resolved).or_else(|error| if has_failed { Ok(()) } else { Err(error) })?;

    if let Some(staged) = own_upload(context, &resolved) {
        if exclusive {
            return Err(StorageError::Exists);
        }
        if !options.truncate {
            let granted = opener.authorize_upload(&resolved)?;
            // An upload that has just lost its last writer is resumed like any interrupted one.
            if !options.write || staged.try_add_writer() {
                return Ok(opener.finish_staged(staged, granted));
            }
        }
    }

    let kind = resolved.stat.as_ref().map(|stat| stat.metadata.attributes.file_type);
    match kind {
        Some(FileType::Folder) => Err(StorageError::IsFolder),
        Some(_) if exclusive => Err(StorageError::Exists),
        Some(FileType::Link) => Err(StorageError::NotFound),
        Some(FileType::Partial | FileType::Other) => {
            Err(StorageError::Unsupported("not a regular file or folder".into()))
        }
        Some(FileType::File) if options.truncate => opener.open_truncated(resolved),
        Some(FileType::File) => opener.open_existing(resolved),
        None => opener.open_missing(resolved, exclusive),
    }
}

/// Reopens a resumable upload. Returns `None` if its staged file no longer exists. Runs on the pool.
pub(super) fn open_resumable(
    context: &OpContext,
    resolved: ResolvedPath,
    resumable: ResumableState,
) -> Result<Option<PosixFile>, StorageError> {
    let options = &OpenOptions {
        write: true,
        ..OpenOptions::default()
    };
    let opener = Opener::new(context, options, &resolved);
    let granted = opener.authorize_upload(&resolved)?;
    check_reserve_at(&resolved)?;
    let staged = partial::take_over_resumable(context, resolved, resumable)?;
    Ok(staged.map(|staged| opener.finish_staged(staged, granted)))
}

struct Opener<'a> {
    context: &'a OpContext,
    options: &'a OpenOptions,
    /// Kind of file system, if already known.
    fs_kind: Option<FsKind>,
    /// Size of the published file at the path.
    existing_size: Option<u64>,
}

impl<'a> Opener<'a> {
    fn new(context: &'a OpContext, options: &'a OpenOptions, resolved: &ResolvedPath) -> Self {
        let existing = resolved.stat.as_ref().map(|stat| &stat.metadata.attributes);
        Self {
            context,
            options,
            fs_kind: resolved.root.fs_kind,
            existing_size: existing
                .filter(|existing| existing.file_type == FileType::File)
                .map(|file| file.size),
        }
    }

    fn authorize(&self, resolved: &ResolvedPath) -> Result<Granted, StorageError> {
        self.context
            .caller
            .authorize_open(resolved, self.options, resolved.stat.is_some())
    }

    fn authorize_upload(&self, resolved: &ResolvedPath) -> Result<Granted, StorageError> {
        self.context
            .caller
            .authorize_reopen(resolved, self.options, resolved.stat.is_some())
    }

    /// Opens an existing file without truncating it. Appending is rejected if an interrupted upload was about to
    /// replace the file.
    fn open_existing(self, mut resolved: ResolvedPath) -> Result<PosixFile, StorageError> {
        let granted = self.authorize(&resolved)?;

        let is_open = resolved.is_open;
        let (fd, metadata) = match resolved.stat.take_if(|_| is_open) {
            Some(StatHandle { fd: Some(fd), metadata }) => (fd, metadata),
            _ => self.reopen(&resolved)?,
        };

        let context = self.context;
        let mut hidden_partial = None;
        if self.options.write {
            check_reserve(&fd, resolved.mounted.storage.settings().reserve.0)?;
            hidden_partial = partial::hidden_by(context, &resolved, &metadata)?;
        }
        if let Some(hidden) = hidden_partial.take_if(|_| self.options.append) {
            hidden.check_first_write(metadata.attributes.size)?;
        }

        // Handles of one client must see each other's writes in order, which rules out staging them.
        let (count, is_shared) = HandleCount::new(context, metadata.identity);
        let location = resolved.location.clone();
        let mut file = if self.options.write && !self.options.append && !self.options.inspect && !is_shared {
            let staged = StagedUpload::create_rewrite(context, resolved, fd, &metadata.attributes, self.options)?;
            self.finish(location, (staged.file.clone(), count), granted, Some(staged))
        } else {
            self.finish(location, (Arc::new(fd), count), granted, None)
        };

        file.info.hidden_upload = hidden_partial;
        file.info.attributes = Some(metadata.attributes);
        Ok(file)
    }

    /// Opens a file with the requested access mode after it has been looked up.
    fn reopen(&self, resolved: &ResolvedPath) -> Result<(OwnedFd, Metadata), StorageError> {
        // The archive needs a copy of what a write destroys.
        let mut flags = if self.options.write {
            READ_FLAGS | OFlags::RDWR
        } else {
            READ_FLAGS
        };
        if self.options.append {
            flags |= OFlags::APPEND;
        }
        let fd = resolved
            .root
            .open_at(&resolved.rel, flags, 0)
            .map_err(|errno| map_errno("opening the file", errno))?;
        let metadata = fstat(&fd).map_err(|errno| map_errno("reading the file's metadata", errno))?;
        if metadata.attributes.file_type != FileType::File {
            return Err(StorageError::Unsupported("no longer a regular file".into()));
        }
        Ok((fd, metadata))
    }

    /// Truncates an existing file by staging a replacement. Other sessions see the old file until the commit.
    fn open_truncated(self, resolved: ResolvedPath) -> Result<PosixFile, StorageError> {
        let granted = self.authorize(&resolved)?;
        let mode = resolved.stat()?.metadata.attributes.mode;
        self.create_staged(resolved, mode, false, granted)
    }

    /// Opens a name that has no published file, by resuming a partial upload or staging a new one.
    fn open_missing(self, resolved: ResolvedPath, exclusive: bool) -> Result<PosixFile, StorageError> {
        let options = self.options;
        if !options.write {
            // A stat finds a partial upload, so report it as unreadable rather than missing.
            return Err(match partial::visible_at(self.context, &resolved)? {
                Some(_) => StorageError::Denied(Operation::Read),
                None => StorageError::NotFound,
            });
        }

        let granted = self.authorize(&resolved)?;
        let resolved = if options.truncate || exclusive {
            resolved
        } else {
            check_reserve_at(&resolved)?;
            match partial::take_over(self.context, resolved)? {
                Ok(staged) => return Ok(self.finish_staged(staged, granted)),
                Err(resolved) => resolved,
            }
        };

        if !options.create {
            return Err(StorageError::NotFound);
        }
        if resolved.name().is_empty() {
            return Err(StorageError::IsFolder);
        }

        self.create_staged(resolved, options.mode.unwrap_or(FILE_MODE), exclusive, granted)
    }

    /// Starts a new staged upload.
    fn create_staged(
        self,
        resolved: ResolvedPath,
        mode: u32,
        exclusive: bool,
        granted: Granted,
    ) -> Result<PosixFile, StorageError> {
        check_reserve_at(&resolved)?;
        let staged = StagedUpload::create(self.context, resolved, mode, exclusive)?;
        Ok(self.finish_staged(staged, granted))
    }

    fn finish_staged(self, staged: Arc<StagedUpload>, granted: Granted) -> PosixFile {
        let (count, _) = HandleCount::new(self.context, staged.identity);
        let location = staged.read().location.clone();
        self.finish(location, (staged.file.clone(), count), granted, Some(staged))
    }

    fn finish(
        self,
        location: Location,
        (fd, count): (Arc<OwnedFd>, HandleCount),
        granted: Granted,
        staged: Option<Arc<StagedUpload>>,
    ) -> PosixFile {
        // Query the file system now, while blocking is allowed. The result is needed later on threads that must not
        // block.
        let fs_kind = self.fs_kind.or_else(|| sys::detect_fs_kind(&*fd));
        PosixFile {
            context: self.context.clone(),
            info: OpenResult {
                location,
                granted,
                attributes: None,
                existing_size: self.existing_size,
                resumed_size: staged
                    .as_ref()
                    .map_or(0, |staged| staged.written_ranges().contiguous_len()),
                is_resumed: staged.as_ref().is_some_and(|staged| staged.read().name.generation > 1),
                hidden_upload: None,
                id: Some(count.identity),
                extra_descriptors: if staged.is_some() { UPLOAD_DESCRIPTORS } else { 0 },
            },
            fd,
            append: self.options.append,
            staged,
            fs_kind,
            io_state: IoState::default(),
            write_queue: WriteQueue::default(),
            _count: count,
        }
    }
}

fn check_reserve_at(resolved: &ResolvedPath) -> Result<(), StorageError> {
    check_reserve(&resolved.root.fd, resolved.mounted.storage.settings().reserve.0)
}
