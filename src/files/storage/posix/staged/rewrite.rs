//! Rewrites, which are writes to an existing file that was opened without truncating it.
//!
//! [`Rewrite`] decides when one becomes a replacement. Until then it is staged and *undecided*:
//!
//! - It becomes an *edit* if the client first writes elsewhere, or if it closes, syncs or otherwise uses the file. The
//!   staged changes are then applied to the original, and later ones are made in place.
//! - A size takes effect at once, as an edit, unless the client [may be replacing](OpenOptions::may_replace) the file.
//! - If it is interrupted while undecided, the original is unchanged.
//!
//! Writing past the original's end does not make a replacement. Other connections may be writing later ranges into the
//! original, and a rename would discard their data.

use std::num::NonZeroU64;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use argosy_model::catalog::Operation;
use argosy_util::error::Message;
use parking_lot::Mutex;
use rustix::fs::{AtFlags, OFlags};

use super::takeover::Copier;
use super::{Stage, StagedUpload, State, fstat, map_errno};
use crate::limits::MAX_REWRITE_GAP_BYTES;
use crate::posix::PosixSettings;
use crate::posix::archive::{KeptOnce, is_removed};
use crate::posix::resolve::{OpContext, ResolvedPath};
use crate::posix::sys::{self, FaultPoint, Root, check_reserve};
use crate::{AttributeChange, Attributes, FileState, FileType, Observation, OpenOptions, Rewrite, StorageError};

/// Additional state of an upload that started as a rewrite.
pub(super) struct OpenRewrite {
    /// The existing file, open for writing.
    opened: OwnedFd,
    /// The file that has replaced it while changes were deferred.
    successor: OnceLock<OwnedFd>,
    may_replace: bool,
    early_size: Mutex<Option<EarlySize>>,
    progress: Mutex<Rewrite>,
    /// Set once the rewrite is known not to be a replacement.
    is_edit: AtomicBool,
    /// The mode and the times that have not been applied to the original.
    deferred: Mutex<AttributeChange>,
    original_kept: KeptOnce,
}

/// A size that the client has set before it has written that much.
struct EarlySize {
    size: u64,
    /// The original at that time.
    original: Attributes,
}

impl OpenRewrite {
    /// Fails if the staged size would cut off data that may have been written since the client set it.
    pub(super) fn check_early_size(&self) -> Result<(), StorageError> {
        let early = self.early_size.lock();
        let Some(early) = &*early else { return Ok(()) };
        let current = read_attributes(self.original())?;
        let is_changed = current.size != early.original.size || current.modified != early.original.modified;
        if is_changed && current.size > early.size {
            return Err(StorageError::changed_since_resize());
        }
        Ok(())
    }

    fn is_shrinking(&self) -> bool {
        let early = self.early_size.lock();
        early.as_ref().is_some_and(|early| early.size < early.original.size)
    }

    fn record_early_size(&self, size: u64) -> Result<(), StorageError> {
        self.check_early_size()?;
        let original = read_attributes(self.original())?;
        *self.early_size.lock() = Some(EarlySize { size, original });
        Ok(())
    }

    /// Returns the file that an edit changes.
    fn original(&self) -> &OwnedFd {
        self.successor.get().unwrap_or(&self.opened)
    }

    /// Switches to the file at the target if the original has been replaced. Its writes have been acknowledged, because
    /// they could have been a replacement too.
    fn follow_replacement(&self, context: &OpContext, state: &State) -> Result<(), StorageError> {
        if !is_removed(&read_attributes(self.original())?) {
            return Ok(());
        }
        // Do not follow the replacement on an encrypted storage, where a migration may have replaced the original with
        // an encrypted file.
        let current = context.caller.policy.locate(&state.location.path)?;
        if current.is_none_or(|current| current.storage.spec.encryption.enabled) {
            return Err(StorageError::deleted_while_open());
        }
        let root = Root::open(
            &state.location.mounted.storage.settings().root,
            &context.posix.data_dirs,
        )?;
        let flags = OFlags::RDWR | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY;
        let is_file = |found: Attributes| found.file_type == FileType::File && !found.is_reservation();
        let file = root.open_at(&state.rel, flags, 0).ok();
        let file = file.filter(|file| read_attributes(file).is_ok_and(is_file));
        file.and_then(|file| self.successor.set(file).ok())
            .ok_or_else(StorageError::deleted_while_open)
    }

    /// Returns all attribute changes that have not been applied to the original.
    fn deferred_change(&self) -> AttributeChange {
        let size = self.progress.lock().declared_size();
        AttributeChange {
            size,
            ..self.deferred.lock().clone()
        }
    }
}

impl StagedUpload {
    /// Starts a rewrite of `original`, which is the open file at `resolved` and has the given attributes.
    pub(crate) fn create_rewrite(
        context: &OpContext,
        resolved: ResolvedPath,
        original: OwnedFd,
        attributes: &Attributes,
        options: &OpenOptions,
    ) -> Result<Arc<Self>, StorageError> {
        let rewrite = OpenRewrite {
            opened: original,
            successor: OnceLock::new(),
            may_replace: options.may_replace(),
            early_size: Mutex::default(),
            progress: Mutex::default(),
            is_edit: AtomicBool::new(false),
            deferred: Mutex::default(),
            original_kept: KeptOnce::default(),
        };
        Self::create_with(context, resolved, attributes.mode, false, Some(rewrite))
    }

    fn undecided(&self) -> Option<&OpenRewrite> {
        self.rewrite.as_ref().filter(|rewrite| {
            !rewrite.is_edit.load(Ordering::SeqCst) && rewrite.progress.lock().state() != FileState::Staged
        })
    }

    fn edit(&self) -> Option<&OpenRewrite> {
        let is_edit = |rewrite: &&OpenRewrite| rewrite.is_edit.load(Ordering::SeqCst);
        self.rewrite.as_ref().filter(is_edit)
    }

    /// Returns whether this is an undecided rewrite.
    pub(crate) fn is_undecided(&self) -> bool {
        self.undecided().is_some()
    }

    /// Returns whether this is a rewrite that has become an edit.
    pub(crate) fn is_edit(&self) -> bool {
        self.edit().is_some()
    }

    /// Returns whether the original is in the archive, if this started as a rewrite.
    pub(crate) fn original_kept(&self) -> Option<&KeptOnce> {
        Some(&self.rewrite.as_ref()?.original_kept)
    }

    /// Returns the existing files that are open because this started as a rewrite.
    pub(crate) fn originals(&self) -> impl Iterator<Item = &OwnedFd> {
        let rewrite = self.rewrite.iter();
        rewrite.flat_map(|rewrite| std::iter::once(&rewrite.opened).chain(rewrite.successor.get()))
    }

    /// Returns whether this is an undecided rewrite with changes that the original does not have.
    pub(crate) fn has_deferred_changes(&self) -> bool {
        self.undecided()
            .is_some_and(|rewrite| rewrite.progress.lock().state() != FileState::Untouched)
    }

    fn contiguous_len(&self) -> u64 {
        self.written_ranges().contiguous_len()
    }

    /// Returns the file to read from. A rewrite's deferred changes must be [applied](Self::apply_rewrite) first.
    pub(crate) fn read_fd(&self) -> &OwnedFd {
        self.undecided()
            .map_or_else(|| self.write_fd(), |rewrite| rewrite.original())
    }

    /// Returns the file to write to.
    pub(crate) fn write_fd(&self) -> &OwnedFd {
        self.edit().map_or(&*self.file, |rewrite| rewrite.original())
    }

    /// Makes an undecided rewrite an edit, unless a write at `offset` can be part of a replacement.
    pub(crate) fn prepare_write(&self, context: &OpContext, offset: u64) -> Result<(), StorageError> {
        if !self.is_undecided() || offset == 0 {
            return Ok(());
        }
        let can_stage = {
            let ranges = self.written_ranges();
            let prefix = ranges.contiguous_len();
            prefix > 0 && offset <= prefix.saturating_add(MAX_REWRITE_GAP_BYTES) && !ranges.is_full()
        };
        if can_stage { Ok(()) } else { self.apply_rewrite(context) }
    }

    /// Records a write to the staged file, which may complete a replacement whose size was set in advance. The caller
    /// holds the state lock.
    pub(crate) fn record_write(&self, start: u64, end: u64) {
        self.written_ranges().insert(start, end);
        if let Some(rewrite) = self.undecided()
            && let length @ 1.. = self.contiguous_len()
        {
            rewrite.progress.lock().record_write(length);
        }
    }

    /// Returns the attributes that the original would have with the deferred changes, or `None` unless this is an
    /// undecided rewrite. `staged` holds the attributes of the staged file.
    pub(super) fn rewrite_attributes(&self, staged: &Attributes) -> Result<Option<Attributes>, StorageError> {
        let Some(rewrite) = self.undecided() else {
            return Ok(None);
        };
        let mut attributes = read_attributes(rewrite.original())?;
        if self.has_deferred_changes() {
            let deferred = rewrite.deferred_change();
            attributes.size = deferred.size.unwrap_or(attributes.size).max(staged.size);
            attributes.mode = deferred.mode.map_or(attributes.mode, |_| staged.mode);
            attributes.accessed = staged.accessed;
            attributes.modified = staged.modified;
            attributes.version_tag = staged.version_tag;
        }
        Ok(Some(attributes))
    }

    /// Changes attributes of an undecided rewrite. Returns `false` if this is no longer one, possibly because of
    /// `change`. The caller then makes the change as for any upload or edit.
    pub(crate) fn set_rewrite_attributes(
        &self,
        context: &OpContext,
        change: &AttributeChange,
    ) -> Result<bool, StorageError> {
        let mut state = self.write();
        let Some(rewrite) = self.undecided() else {
            return Ok(false);
        };
        self.check_changeable(&state)?;

        if change.size.is_some()
            && !rewrite.may_replace
            && context.caller.authorize_attributes(&state.location, change).is_ok()
        {
            return self.apply_locked(context, &mut state).map(|()| false);
        }

        // The new progress is stored only once the change has succeeded. The state lock keeps writes out until then.
        let mut progress = *rewrite.progress.lock();
        let is_resized = progress.declared_size().is_some();
        if let Some(size) = change.size {
            progress.record_size(size, self.contiguous_len());
            if progress.state() == FileState::Staged {
                if size == 0 {
                    // A failure to follow the replacement is ignored, because a file that was deleted has nothing to
                    // lose.
                    let _ = rewrite.follow_replacement(context, &state);
                    rewrite.record_early_size(size)?;
                }
                self.resize(size)?;
                *rewrite.progress.lock() = progress;
                return Ok(false);
            }
        }

        context.caller.authorize_attributes(&state.location, change)?;
        if change.size.is_none() && !self.has_deferred_changes() {
            return sys::set_attributes(rewrite.original(), change).map(|()| true);
        }

        // Only one size can be deferred, and it takes effect before the staged data.
        if change.size.is_some() && (is_resized || self.written_ranges().has_gaps()) {
            return self.apply_locked(context, &mut state).map(|()| false);
        }
        if let Some(size) = change.size {
            rewrite.follow_replacement(context, &state)?;
            rewrite.record_early_size(size)?;
        }

        let owner = change.owner;
        let mode = change.mode;
        let times = change.times;
        let nothing = AttributeChange::default;
        // The owner is only compared, never changed.
        sys::set_attributes(rewrite.original(), &AttributeChange { owner, ..nothing() })?;
        sys::set_attributes(
            &*self.file,
            &AttributeChange {
                mode,
                times,
                ..nothing()
            },
        )?;

        self.mark_changed();
        state.mode_set |= mode.is_some();
        *rewrite.progress.lock() = progress;
        let mut deferred = rewrite.deferred.lock();
        deferred.mode = mode.or(deferred.mode);
        deferred.times = times.or(deferred.times);

        Ok(true)
    }

    /// Makes an undecided rewrite an edit, and does nothing to any other upload. Runs on the pool.
    pub(crate) fn apply_rewrite(&self, context: &OpContext) -> Result<(), StorageError> {
        if !self.is_undecided() {
            return Ok(());
        }
        self.apply_locked(context, &mut self.write())
    }

    /// Decides a rewrite that is being sealed or committed. Fails if its changes are not confined to the staged file.
    pub(super) fn seal_rewrite(&self, context: &OpContext, state: &mut State) -> Result<(), StorageError> {
        if self.has_deferred_changes() || self.is_edit() {
            return Err(not_inspectable());
        }
        self.apply_locked(context, state)
    }

    fn apply_locked(&self, context: &OpContext, state: &mut State) -> Result<(), StorageError> {
        let Some(rewrite) = self.undecided() else {
            return Ok(());
        };
        state.stage.check()?;

        // After a failed write, `scp` sets the size to what was acknowledged. That must not reach the original.
        let failure = self.error.lock().clone();
        let result = match failure {
            Some(error) => Err(error),
            None if self.has_deferred_changes() => self.copy_to_original(context, state, rewrite),
            None => Ok(()),
        };

        if let Err(error) = result {
            if error.is_storage_failure() {
                let posix = &context.posix;
                posix.observe(&self.storage, Observation::WriteFailed(&error));
            }
            state.stage = Stage::Failed(error.clone());
            return Err(error);
        }

        rewrite.is_edit.store(true, Ordering::SeqCst);
        state.stage = Stage::Applied;

        // A file that cannot be removed now is cleaned up after the next start. If the name is gone, another session
        // has taken the file over. Otherwise free its space, because the handle may stay open for a long time.
        if rustix::fs::unlinkat(&self.folder, state.name.to_bytes(), AtFlags::empty()).is_ok() {
            let _ = rustix::fs::ftruncate(&*self.file, 0);
        }

        context.posix.uploads.remove(self, state);
        Ok(())
    }

    /// Applies the deferred changes. Everything is checked beforehand, because stopping halfway would leave the
    /// original with only some of them.
    fn copy_to_original(&self, context: &OpContext, state: &State, rewrite: &OpenRewrite) -> Result<(), StorageError> {
        context.caller.reauthorize(Operation::Overwrite, &state.location)?;
        self.check_not_taken_over(state)?;
        rewrite.follow_replacement(context, state)?;
        let original = rewrite.original();
        let storage = &state.location.mounted.storage;
        let staged = read_attributes(&self.file)?;
        let current_size = read_attributes(original)?.size;
        let growth = staged.size.saturating_sub(current_size);
        check_reserve(original, storage.settings().reserve.0.saturating_add(growth))?;
        context.posix.faults.check(FaultPoint::Write)?;

        let deferred = rewrite.deferred_change();
        let ranges = self.written_ranges().to_vec();
        let cut = if rewrite.is_shrinking() { deferred.size } else { None };
        for range in ranges.iter().cloned().chain(cut.map(|size| size..u64::MAX)) {
            rewrite
                .original_kept
                .ensure(context, &state.location, original, range)?;
        }

        // A size that was to extend the file must not cut off what other connections have written since.
        if let Some(size) = deferred.size
            && (rewrite.is_shrinking() || size > current_size)
        {
            rewrite.check_early_size()?;
            rustix::fs::ftruncate(original, size).map_err(|errno| map_errno("changing the size", errno))?;
            context.sync_resized_file(storage, original)?;
        }
        let pool = context.posix.pool(storage);
        let mut copier = Copier::default();
        for mut range in ranges {
            while !range.is_empty() {
                let Some(copied) = NonZeroU64::new(copier.step(context, (&*self.file, original), &range)?) else {
                    return Err(StorageError::Io(
                        "the staged file is shorter than the data written".into(),
                    ));
                };
                // Starts writeback, as for any other write.
                sys::os::start_writeback(original, range.start, Some(copied));
                range.start += copied.get();
                pool.record_progress();
            }
        }
        let change = AttributeChange {
            mode: deferred.mode,
            times: deferred.times.map(|_| (staged.accessed, staged.modified)),
            ..AttributeChange::default()
        };
        sys::set_attributes(original, &change)
    }
}

/// Returns the error for sealing a file that is changed in place.
pub(crate) fn not_inspectable() -> StorageError {
    StorageError::Unsupported(Message::hinted(
        "the file was opened before its folder required scanning",
        "open it again",
    ))
}

fn read_attributes(file: &OwnedFd) -> Result<Attributes, StorageError> {
    fstat(file)
        .map(|metadata| metadata.attributes)
        .map_err(|errno| map_errno("reading the file's metadata", errno))
}
