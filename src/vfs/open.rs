//! Opens and creates files, and determines which permissions that requires.
//!
//! A new or truncated file is staged, and a partial upload is resumed. An existing file is read or appended to in place,
//! and any other write access to it starts a rewrite.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use argosy_events::FileVerb;
use argosy_model::catalog::Operation;
use argosy_model::path::VirtualPath;
use argosy_session::Session;
use rustix::fs::OFlags;

use super::fast_path::READ_FLAGS;
use super::file::{IoState, OpenFileInner};
use super::handle_authz::CachedPermission;
use super::handle_limits::OpenSlot;
use super::limits::{MAX_ATTEMPTS, UPLOAD_DESCRIPTORS};
use super::local::{self, FsKind, Metadata, check_reserve, fstat, map_errno};
use super::path_ops::{apply_own_rewrite, check_not_mount_resolved, own_upload};
use super::resolve::{MountedPath, OpContext, ResolvedPath};
use super::staged::{ResumableState, StagedUpload, partial, takeover};
use super::write_queue::WriteQueue;
use super::{Attributes, FileType, OpenFile, OpenOptions, Vfs, VfsError};

/// Default mode of a new file.
pub(super) const FILE_MODE: u32 = 0o644;

impl Vfs {
    /// Opens `path` for reading. Returns `None` for a folder without recording a failed open, for callers that accept
    /// both files and folders.
    pub async fn open_unless_folder(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
    ) -> Result<Option<OpenFile>, VfsError> {
        let context = self.context(session);
        let options = OpenOptions {
            read: true,
            ..OpenOptions::default()
        };
        let error = match Self::open_file(&context, path, &options).await {
            Ok(file) => return Ok(Some(file)),
            Err(error) => error,
        };
        let attributes = self.attributes(session, path, true).await;
        if attributes.is_ok_and(|attributes| attributes.file_type == FileType::Folder) {
            return Ok(None);
        }
        context.record(FileVerb::OpenFailed, path, None, Some(&error));
        Err(error)
    }
}

/// Opens a file on its storage's pool. If a large partial upload must be copied first, copies it in bulk jobs and
/// retries.
pub(super) async fn open_on_pool(
    context: &OpContext,
    mounted: &MountedPath,
    options: &OpenOptions,
    mut slot: OpenSlot,
) -> Result<OpenFile, VfsError> {
    let mut attempts = 1;
    loop {
        let (job_path, options) = (mounted.clone(), options.clone());
        // Create the handle inside the job, so that the file is closed on the pool even if the caller has gone away.
        let job = move |context: &OpContext| open(context, job_path, &options, slot).map(OpenFile::new);
        let opened = context.run(mounted, job).await;
        if attempts == MAX_ATTEMPTS || !matches!(opened, Err(VfsError::Busy(_))) {
            return opened;
        }
        attempts += 1;
        takeover::copy_in_slices(context, mounted, None).await?;
        slot = context.inner.handle_limiter.acquire(&context.session)?;
    }
}

/// Resolves a path and opens it according to `options`. Runs on the pool.
fn open(
    context: &OpContext,
    mounted: MountedPath,
    options: &OpenOptions,
    slot: OpenSlot,
) -> Result<OpenFileInner, VfsError> {
    let resolved = context.resolve(mounted, !(options.create && options.exclusive))?;
    open_at(context, resolved, options, slot)
}

/// Opens or creates the file at a resolved path. Runs on the pool, or inline if it cannot block.
pub(super) fn open_at(
    context: &OpContext,
    resolved: ResolvedPath,
    options: &OpenOptions,
    slot: OpenSlot,
) -> Result<OpenFileInner, VfsError> {
    let storage = resolved.mounted.storage.clone();
    let opened = open_resolved(context, resolved, options, slot);
    opened.inspect_err(|error| {
        // Report a full disk here too. Once uploads can no longer start, no write would detect it.
        if *error == VfsError::Full {
            context
                .inner
                .health
                .record_failure(&storage.name, error, &context.inner.journal);
        }
    })
}

fn open_resolved(
    context: &OpContext,
    resolved: ResolvedPath,
    options: &OpenOptions,
    slot: OpenSlot,
) -> Result<OpenFileInner, VfsError> {
    if !options.write && (options.create || options.truncate || options.append || options.exclusive) {
        return Err(VfsError::Unsupported(
            "creating or truncating a file requires write access".to_owned(),
        ));
    }
    if !options.write && !options.read {
        return Err(VfsError::Unsupported(
            "a file must be opened for reading, writing or both".to_owned(),
        ));
    }
    if resolved.path != resolved.mounted.path {
        context.authorize_open(options.operation(), &resolved.path)?;
    }
    if options.write {
        // A file would be hidden in listings by the virtual folder that leads to a mount.
        check_not_mount_resolved(context, &resolved, VfsError::IsFolder)?;
    }
    let exclusive = options.create && options.exclusive;
    let opener = Opener {
        context,
        options,
        slot,
        fs_kind: resolved.root.fs_kind,
    };
    // A failed write that a rewrite has already reported must not make this open fail too.
    let has_failed = own_upload(context, &resolved).is_some_and(|staged| staged.error.lock().is_some());
    apply_own_rewrite(context, &resolved).or_else(|error| if has_failed { Ok(()) } else { Err(error) })?;
    if let Some(staged) = own_upload(context, &resolved) {
        if exclusive {
            return Err(VfsError::Exists);
        }
        if !options.truncate {
            let permissions = opener.authorize_upload(&resolved)?;
            // An upload that has just lost its last writer is resumed like any interrupted one.
            if !options.write || staged.try_add_writer() {
                return Ok(opener.finish_staged(staged, permissions));
            }
        }
    }
    let kind = resolved.stat.as_ref().map(|stat| stat.metadata.attributes.file_type);
    match kind {
        Some(FileType::Folder) => Err(VfsError::IsFolder),
        Some(_) if exclusive => Err(VfsError::Exists),
        Some(FileType::Link) => Err(VfsError::NotFound),
        Some(FileType::Other) => Err(VfsError::Unsupported("not a regular file or folder".to_owned())),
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
    slot: OpenSlot,
) -> Result<Option<OpenFileInner>, VfsError> {
    let options = &OpenOptions {
        write: true,
        ..OpenOptions::default()
    };
    let opener = Opener {
        context,
        options,
        slot,
        fs_kind: None,
    };
    let permissions = opener.authorize_upload(&resolved)?;
    check_reserve_at(&resolved)?;
    let staged = partial::take_over_resumable(context, resolved, resumable)?;
    Ok(staged.map(|staged| opener.finish_staged(staged, permissions)))
}

struct Opener<'a> {
    context: &'a OpContext,
    options: &'a OpenOptions,
    slot: OpenSlot,
    /// Kind of file system, if already known.
    fs_kind: Option<FsKind>,
}

impl Opener<'_> {
    /// Authorizes the requested access and returns the read and write permissions.
    fn authorize(
        &self,
        resolved: &ResolvedPath,
        write_operation: Operation,
    ) -> Result<(Option<CachedPermission>, Option<CachedPermission>), VfsError> {
        self.context.check_file_filters_resolved(resolved)?;
        let check_if = |needed: bool, operation: Operation| {
            needed
                .then(|| {
                    self.context
                        .authorize_resolved(operation, resolved)
                        .map(|()| CachedPermission::new(operation))
                })
                .transpose()
        };
        // Many libraries request read access for every upload. An account that may only write can still upload with
        // them, and only its reads fail.
        let is_upload = self.options.write && (self.options.truncate || resolved.stat.is_none());
        let read_permission = match check_if(self.options.read, Operation::Read) {
            Err(VfsError::Denied(_) | VfsError::OutOfTokenScope(_)) if is_upload => None,
            result => result?,
        };
        Ok((read_permission, check_if(self.options.write, write_operation)?))
    }

    /// Authorizes access to an existing upload, which may have been started with either `Write` or `Overwrite`.
    fn authorize_upload(
        &self,
        resolved: &ResolvedPath,
    ) -> Result<(Option<CachedPermission>, Option<CachedPermission>), VfsError> {
        self.authorize(resolved, Operation::Write)
            .or_else(|error| self.authorize(resolved, Operation::Overwrite).map_err(|_| error))
    }

    /// Opens an existing file without truncating it. Appending is rejected if an interrupted upload was about to
    /// replace the file.
    fn open_existing(mut self, mut resolved: ResolvedPath) -> Result<OpenFileInner, VfsError> {
        let write_operation = if self.options.append {
            Operation::Append
        } else {
            Operation::Overwrite
        };
        let (reads, writes) = self.authorize(&resolved, write_operation)?;
        let is_open = resolved.is_open;
        let (fd, metadata) = match resolved.stat.take_if(|_| is_open) {
            Some(stat) => (stat.fd, stat.metadata),
            None => self.reopen(&resolved)?,
        };
        let context = self.context;
        let mut hidden_partial = None;
        if self.options.write {
            check_reserve(&fd, resolved.mounted.storage.spec.reserve.0)?;
            hidden_partial = partial::hidden_by(context, &resolved, &metadata)?;
        }
        if let Some(hidden) = hidden_partial.take_if(|_| self.options.append) {
            hidden.check_first_write(metadata.attributes.size)?;
        }
        // Handles of one client must see each other's writes in order, which rules out staging them.
        let is_shared = self.slot.set_file(context.holder(), metadata.identity);
        let (mounted, path) = (resolved.mounted.clone(), resolved.path.clone());
        let mut file = if self.options.write && !self.options.append && !is_shared {
            let staged = StagedUpload::create_rewrite(context, resolved, fd, &metadata.attributes)?;
            self.finish(mounted, path, staged.file.clone(), (reads, writes), Some(staged))
        } else {
            self.finish(mounted, path, Arc::new(fd), (reads, writes), None)
        };
        file.hidden_partial = hidden_partial;
        file.download_hash = (file.write_permission.is_none() && context.inner.hashes_files()).then(Box::default);
        file.replaced_size = metadata.attributes.size;
        file.attributes_at_open = Some(metadata.attributes);
        // Prime the permission cache while `Access` is at hand, so that the first read or write need not rebuild it. A
        // denial is reported by that first call.
        if let Ok(access) = context.access() {
            for permission in [&file.read_permission, &file.write_permission].into_iter().flatten() {
                let _ = file.check_permission_in(&access, permission);
            }
        }
        Ok(file)
    }

    /// Opens a file with the requested access mode after it has been looked up.
    fn reopen(&self, resolved: &ResolvedPath) -> Result<(OwnedFd, Metadata), VfsError> {
        let mut flags = match (self.options.read, self.options.write) {
            (true, true) => READ_FLAGS | OFlags::RDWR,
            (false, true) => READ_FLAGS | OFlags::WRONLY,
            _ => READ_FLAGS,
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
            return Err(VfsError::Unsupported("no longer a regular file".to_owned()));
        }
        Ok((fd, metadata))
    }

    /// Truncates an existing file by staging a replacement. Other sessions see the old file until the commit.
    fn open_truncated(self, resolved: ResolvedPath) -> Result<OpenFileInner, VfsError> {
        let permissions = self.authorize(&resolved, Operation::Overwrite)?;
        let Attributes { mode, size, .. } = resolved.stat()?.metadata.attributes;
        let mut file = self.create_staged(resolved, mode, false, permissions)?;
        file.replaced_size = size;
        Ok(file)
    }

    /// Opens a name that has no published file, by resuming a partial upload or staging a new one.
    fn open_missing(self, resolved: ResolvedPath, exclusive: bool) -> Result<OpenFileInner, VfsError> {
        let options = self.options;
        if !options.write {
            // A stat finds a partial upload, so report it as unreadable rather than missing.
            return Err(match partial::visible_at(self.context, &resolved)? {
                Some(_) => VfsError::Denied(Operation::Read),
                None => VfsError::NotFound,
            });
        }
        let permissions = self.authorize(&resolved, Operation::Write)?;
        let resolved = if options.truncate || exclusive {
            resolved
        } else {
            check_reserve_at(&resolved)?;
            match partial::take_over(self.context, resolved)? {
                Ok(staged) => return Ok(self.finish_staged(staged, permissions)),
                Err(resolved) => resolved,
            }
        };
        if !options.create {
            return Err(VfsError::NotFound);
        }
        if resolved.name().is_empty() {
            return Err(VfsError::IsFolder);
        }
        self.create_staged(resolved, options.mode.unwrap_or(FILE_MODE), exclusive, permissions)
    }

    /// Starts a new staged upload.
    fn create_staged(
        self,
        resolved: ResolvedPath,
        mode: u32,
        exclusive: bool,
        permissions: (Option<CachedPermission>, Option<CachedPermission>),
    ) -> Result<OpenFileInner, VfsError> {
        check_reserve_at(&resolved)?;
        let staged = StagedUpload::create(self.context, resolved, mode, exclusive)?;
        Ok(self.finish_staged(staged, permissions))
    }

    fn finish_staged(
        mut self,
        staged: Arc<StagedUpload>,
        permissions: (Option<CachedPermission>, Option<CachedPermission>),
    ) -> OpenFileInner {
        self.slot.set_file(self.context.holder(), staged.identity);
        let (mounted, path) = {
            let state = staged.read();
            (state.mounted.clone(), state.path.clone())
        };
        let fd = staged.file.clone();
        self.finish(mounted, path, fd, permissions, Some(staged))
    }

    fn finish(
        mut self,
        mounted: MountedPath,
        path: argosy_model::path::VirtualPath,
        fd: Arc<OwnedFd>,
        (reads, writes): (Option<CachedPermission>, Option<CachedPermission>),
        staged: Option<Arc<StagedUpload>>,
    ) -> OpenFileInner {
        // Query the file system now, while blocking is allowed. The result is needed later on threads that must not
        // block.
        let fs_kind = self.fs_kind.or_else(|| local::detect_fs_kind(&*fd));
        if staged.is_some() {
            self.slot.add_descriptors(UPLOAD_DESCRIPTORS);
        }
        OpenFileInner {
            context: self.context.without_cache(),
            mounted,
            path,
            fd,
            attributes_at_open: None,
            read_permission: reads,
            write_permission: writes,
            append: self.options.append,
            staged,
            replaced_size: 0,
            hidden_partial: None,
            download_hash: None,
            fs_kind,
            io_state: IoState::default(),
            write_queue: WriteQueue::default(),
            _slot: self.slot,
        }
    }
}

fn check_reserve_at(resolved: &ResolvedPath) -> Result<(), VfsError> {
    let reserve = resolved.mounted.storage.spec.reserve.0;
    if reserve == 0 {
        return Ok(());
    }
    check_reserve(&resolved.root.open_folder(b"")?, reserve)
}
