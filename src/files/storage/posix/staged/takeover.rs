//! Takes over another node's staged file by copying it, so that late writes through the previous holder's descriptor
//! have no effect.
//!
//! A large file is copied in time slices. Between slices, the copy is a retained staged file whose name identifies its
//! source. If the client disconnects before the copy is complete, the next attempt to resume the upload continues the
//! copy, on any node.

use std::ops::Range;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use argosy_util::crypto::short_hash;
use argosy_util::error::Message;
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;

use super::gaps::first_gap;
use super::partial::{self, names_in, open_writable};
use super::resume_record::{self, LockOutcome};
use super::{MODE_MASK, StagedName, Target, fstat, map_errno, rename_in, staged_name_nonce, staging_folder, target_of};
use crate::limits::{
    COPY_BUFFER_BYTES, COPY_POLL_INTERVAL, COPY_STEP_BYTES, COPY_TIME_SLICE, MAX_INLINE_COPY_BYTES, UPLOAD_IDLE_MILLIS,
};
use crate::posix::PosixSettings;
use crate::posix::resolve::OpContext;
use crate::posix::sys::{self, FaultPoint, Metadata, check_reserve};
use crate::{AttributeChange, MountedPath, Observation, StorageError};

/// State of a large copy between time slices.
struct CopyState {
    /// The source file.
    source: StagedName,
    /// The destination file.
    name: StagedName,
    /// Final length in bytes.
    length: u64,
}

/// Outcome of one time slice.
enum SliceOutcome {
    /// No more copying is needed.
    Done,
    /// The copy is incomplete.
    Incomplete(CopyState),
    /// Another task is copying the file and has copied this many bytes.
    CopyingElsewhere(u64),
}

/// Copies `source` to a new file named `new_name`, and returns that file and its size.
///
/// # Errors
/// Returns [`StorageError::TakenOver`] if another session took the upload over first, and [`StorageError::Busy`] if the file is
/// too large to copy inline. In that case, call [`copy_in_slices`] first.
pub(super) fn copy_inline(
    context: &OpContext,
    mounted: &MountedPath,
    folder: &OwnedFd,
    (source, new_name): (&StagedName, &StagedName),
) -> Result<(OwnedFd, u64), StorageError> {
    let old = open_old(folder, source)?.ok_or(StorageError::TakenOver)?;
    let length = first_gap(&old, source, read_metadata(&old)?.attributes.size);

    if length > MAX_INLINE_COPY_BYTES {
        return Err(StorageError::Busy(Message::hinted(
            format!(
                "another node may still be writing to this upload, and its {length} bytes have not been \
                 copied yet"
            ),
            "try again",
        )));
    }

    let temp_name = StagedName::new(
        Target::TRANSIENT,
        b"",
        context.posix.env.node,
        staged_name_nonce(context.posix.env.instance_id)?,
    );
    let new = create(folder, &temp_name)?;

    let copied = copy(context, mounted, (&old, &new), length, || true)
        .and_then(|_| read_metadata(&new))
        .inspect_err(|_| remove(folder, &temp_name))?;
    finish(folder, (source, &temp_name, new_name), (&old, &new))?;
    Ok((new, copied.attributes.size))
}

/// Copies a large upload that another node may still be writing into a retained file, which any session can resume.
///
/// The upload is the resumable upload with the ID `upload` if given, or else the upload to `mounted`. Each time slice
/// waits for one of the pool's bulk threads.
pub(crate) async fn copy_in_slices(
    context: &OpContext,
    mounted: &MountedPath,
    upload: Option<u128>,
) -> Result<(), StorageError> {
    let pool = context.posix.pool(&mounted.storage);
    let idle_timeout = Duration::from_millis(UPLOAD_IDLE_MILLIS.unsigned_abs());
    let mut copy_state = None;
    // Bytes copied by another task, and the time of the last progress.
    let mut progress = (0, Instant::now());

    loop {
        let wait_for_others = progress.1.elapsed() < idle_timeout;

        let context = context.clone();
        let mounted = mounted.clone();
        let previous = copy_state.take();
        let job = move || run_slice(&context, &mounted, upload, previous, wait_for_others);
        let outcome = pool.run_bulk(job).await?;

        match outcome {
            SliceOutcome::Done => return Ok(()),
            SliceOutcome::Incomplete(next) => {
                copy_state = Some(next);
                progress.1 = Instant::now();
            }
            SliceOutcome::CopyingElsewhere(bytes) => {
                if bytes != progress.0 {
                    progress = (bytes, Instant::now());
                }
                tokio::time::sleep(COPY_POLL_INTERVAL).await;
            }
        }
    }
}

/// Removes copies whose source no longer exists, and returns their number.
pub(super) fn clean(folder: &OwnedFd) -> Result<u64, StorageError> {
    let mut copies = names_in(folder, |name| name.retained && name.target == Target::COPY)?;
    if copies.is_empty() {
        return Ok(0);
    }
    let live_prefixes: Vec<String> = names_in(folder, |name| !name.retained)?
        .iter()
        .map(copy_prefix)
        .collect();
    copies.retain(|copy| {
        !live_prefixes
            .iter()
            .any(|prefix| copy.target_name.starts_with(prefix.as_bytes()))
    });
    for copy in &copies {
        remove(folder, copy);
    }
    Ok(copies.len() as u64)
}

/// Runs one time slice of a large copy. `previous` is the state left by the preceding slice, if any. `wait_for_others`
/// selects whether to wait for a copy that another task is making.
fn run_slice(
    context: &OpContext,
    mounted: &MountedPath,
    upload: Option<u128>,
    previous: Option<CopyState>,
    wait_for_others: bool,
) -> Result<SliceOutcome, StorageError> {
    context.caller.policy.check_active()?;
    let Some(folder) = staging_folder(&context.open_root(mounted)?, &context.caller.owner)? else {
        return Ok(SliceOutcome::Done);
    };

    let next = match previous {
        Some(copy_state) => SliceOutcome::Incomplete(copy_state),
        None => find_or_create_copy(context, mounted, (&folder, upload), wait_for_others)?,
    };
    let outcome = match next {
        SliceOutcome::Incomplete(copy_state) => continue_copy(context, mounted, &folder, copy_state),
        other => return Ok(other),
    };

    outcome.inspect_err(|error| {
        if *error == StorageError::Full {
            let posix = &context.posix;
            posix.observe(&mounted.storage.name, Observation::WriteFailed(error));
        }
    })
}

/// Returns the longest existing copy to continue or wait for, or creates a new one.
fn find_or_create_copy(
    context: &OpContext,
    mounted: &MountedPath,
    (folder, upload): (&OwnedFd, Option<u128>),
    wait_for_others: bool,
) -> Result<SliceOutcome, StorageError> {
    let target = match upload {
        Some(id) => Target::resumable(id),
        None => target_of(&context.resolve(mounted.clone(), true)?),
    };

    let source = partial::newest(folder, target)?.map(|found| found.name);
    let is_elsewhere =
        |name: &StagedName| !name.retained && context.posix.uploads.by_file(&mounted.storage.name, name).is_none();
    let Some(source) = source.filter(is_elsewhere) else {
        return Ok(SliceOutcome::Done);
    };

    let Some(old) = open_old(folder, &source)? else {
        return Ok(SliceOutcome::Done);
    };
    let metadata = read_metadata(&old)?;
    let length = first_gap(&old, &source, metadata.attributes.size);
    if length <= MAX_INLINE_COPY_BYTES {
        return Ok(SliceOutcome::Done);
    }

    // The name includes the ctime, because a copy made before the holder changed the source may have different content.
    let prefix = format!("{}{:016x}", copy_prefix(&source), metadata.ctime.0);
    let copies = names_in(folder, |name| {
        name.target == Target::COPY && name.target_name == prefix.as_bytes()
    })?;
    let copies = partial::stat_all(folder, copies).into_iter();

    // Do not wait for a copy that has been idle for a while. Its node may be down, and its file becomes retained only
    // when that node restarts.
    let now = context.posix.env.clock.now();
    let longest = copies
        .filter(|copy| copy.name.retained || (wait_for_others && !copy.is_visible(now)))
        .max_by_key(|copy| copy.metadata.attributes.size);
    // A request that holds the record lock is continuing the resumable upload, possibly without having needed a copy.
    let is_free = |id| matches!(resume_record::lock(folder, id), Ok(LockOutcome::Acquired(_)));

    let name = match longest {
        Some(copy) if !copy.name.retained => return Ok(SliceOutcome::CopyingElsewhere(copy.metadata.attributes.size)),
        _ if upload.is_some_and(|id| !is_free(id)) => return Ok(SliceOutcome::Done),
        Some(copy) => copy.name,
        None => {
            let nonce = staged_name_nonce(context.posix.env.instance_id)?;
            let name = StagedName {
                retained: true,
                ..StagedName::new(Target::COPY, prefix.as_bytes(), context.posix.env.node, nonce)
            };
            create(folder, &name)?;
            name
        }
    };

    Ok(SliceOutcome::Incomplete(CopyState { source, name, length }))
}

/// Copies for one time slice.
///
/// A task claims the copy by renaming it from its retained name, and only that task writes to it. The copy is synced
/// before it gets a retained name again.
fn continue_copy(
    context: &OpContext,
    mounted: &MountedPath,
    folder: &OwnedFd,
    copy_state: CopyState,
) -> Result<SliceOutcome, StorageError> {
    let CopyState { source, name, length } = copy_state;
    let Some(old) = open_old(folder, &source)? else {
        remove(folder, &name);
        return Ok(SliceOutcome::Done);
    };

    let node = context.posix.env.node;
    let nonce = staged_name_nonce(context.posix.env.instance_id)?;
    let claimed = StagedName {
        retained: false,
        node,
        nonce,
        ..name.clone()
    };
    match rename_in(folder, &name, &claimed) {
        Err(StorageError::TakenOver) => return Ok(SliceOutcome::CopyingElsewhere(0)),
        renamed => renamed?,
    }

    let deadline = Instant::now() + COPY_TIME_SLICE;
    let copied = open_writable(folder, &claimed)
        .map_err(|errno| map_errno("opening the copy of the partial upload", errno))
        .and_then(|new| {
            let should_continue = || Instant::now() < deadline && context.caller.policy.check_active().is_ok();
            let is_complete = copy(context, mounted, (&old, &new), length, should_continue)?;
            sys::fsync(&new).map_err(|errno| map_errno("syncing the copy of the partial upload", errno))?;
            Ok((new, is_complete))
        });
    let (new, is_complete) = copied.inspect_err(|_| remove(folder, &claimed))?;

    let as_retained = |name: StagedName| StagedName { retained: true, ..name };
    if !is_complete {
        let name = as_retained(claimed.clone());
        rename_in(folder, &claimed, &name)?;
        return Ok(SliceOutcome::Incomplete(CopyState { source, name, length }));
    }

    let new_name = as_retained(source.taken_over(node, nonce));
    match finish(folder, (&source, &claimed, &new_name), (&old, &new)) {
        Ok(()) | Err(StorageError::TakenOver) => Ok(SliceOutcome::Done),
        Err(error) => Err(error),
    }
}

/// Gives a complete copy the old file's mode and times, and renames it to `new_name`.
///
/// The old name is removed last. Its holder then finds it gone, and a holder that has already checked the name modifies
/// only the old file. Returns [`StorageError::TakenOver`] if another session took the upload over first.
fn finish(
    folder: &OwnedFd,
    (source, copied, new_name): (&StagedName, &StagedName, &StagedName),
    (old, new): (&OwnedFd, &OwnedFd),
) -> Result<(), StorageError> {
    copy_attributes(old, new)
        .and_then(|()| rename_in(folder, copied, new_name))
        .inspect_err(|_| remove(folder, copied))?;
    match rustix::fs::unlinkat(folder, source.to_bytes(), AtFlags::empty()) {
        Ok(()) => Ok(()),
        Err(errno) => {
            remove(folder, new_name);
            match errno {
                Errno::NOENT => Err(StorageError::TakenOver),
                errno => Err(map_errno("removing the old partial upload", errno)),
            }
        }
    }
}

/// Copies the mode and times.
fn copy_attributes(old: &OwnedFd, new: &OwnedFd) -> Result<(), StorageError> {
    let attributes = read_metadata(old)?.attributes;
    let change = AttributeChange {
        mode: Some(attributes.mode & MODE_MASK),
        times: Some((attributes.accessed, attributes.modified)),
        ..AttributeChange::default()
    };
    sys::set_attributes(new, &change)
}

/// Extends `new` with data from `old` until it is `length` bytes long, or until `should_continue` returns false between
/// two steps. Returns whether the copy is complete.
fn copy(
    context: &OpContext,
    mounted: &MountedPath,
    (old, new): (&OwnedFd, &OwnedFd),
    length: u64,
    should_continue: impl Fn() -> bool,
) -> Result<bool, StorageError> {
    let start = read_metadata(new)?.attributes.size;
    let mut done = start;
    let mut copier = Copier::default();
    while done < length {
        if done > start && !should_continue() {
            return Ok(false);
        }
        // Stop once the free space falls below the storage's reserve.
        check_reserve(new, mounted.storage.settings().reserve.0)?;
        match copier.step(context, (old, new), &(done..length))? {
            // The previous holder has truncated the file in the meantime.
            0 => break,
            copied => done += copied,
        }
    }
    Ok(true)
}

/// Copies a staged file incrementally, through a buffer if the kernel cannot do it.
#[derive(Default)]
pub(crate) struct Copier {
    kernel_copy_failed: bool,
    buffer: Vec<u8>,
}

impl Copier {
    /// Copies at most [`COPY_STEP_BYTES`] from the start of `range` in `old` to the same offset in `new`. Returns the
    /// number of bytes, which is 0 at the end of `old`.
    pub(crate) fn step(
        &mut self,
        context: &OpContext,
        (old, new): (&OwnedFd, &OwnedFd),
        range: &Range<u64>,
    ) -> Result<u64, StorageError> {
        let step = usize::try_from(range.end - range.start).map_or(COPY_STEP_BYTES, |rest| rest.min(COPY_STEP_BYTES));
        while !self.kernel_copy_failed {
            match kernel_copy(context, (old, new), range.start, step) {
                Ok(0) | Err(Errno::XDEV | Errno::INVAL | Errno::NOSYS | Errno::NOTSUP | Errno::PERM) => {
                    self.kernel_copy_failed = true;
                }
                Ok(copied) => return Ok(copied as u64),
                Err(Errno::INTR) => {}
                Err(errno) => return Err(map_errno("copying the partial upload", errno)),
            }
        }
        self.buffer.resize(step.min(COPY_BUFFER_BYTES), 0);
        let read = rustix::io::retry_on_intr(|| rustix::io::pread(old, &mut self.buffer[..], range.start))
            .map_err(|errno| map_errno("reading the partial upload", errno))?;
        write_all(new, range.start, &self.buffer[..read])?;
        Ok(read as u64)
    }
}

fn kernel_copy(
    context: &OpContext,
    (old, new): (&OwnedFd, &OwnedFd),
    offset: u64,
    step: usize,
) -> Result<usize, Errno> {
    if let Some(errno) = context.posix.faults.errno(FaultPoint::CopyRange) {
        return Err(errno);
    }
    sys::os::copy_range(old, offset, new, offset, step)
}

fn write_all(file: &OwnedFd, offset: u64, bytes: &[u8]) -> Result<(), StorageError> {
    let mut done = 0;
    while done < bytes.len() {
        match rustix::io::pwrite(file, &bytes[done..], offset + done as u64) {
            Ok(0) => {
                return Err(StorageError::Io(
                    "copying the partial upload: write returned zero bytes".into(),
                ));
            }
            Ok(written) => done += written,
            Err(Errno::INTR) => {}
            Err(errno) => return Err(map_errno("writing the partial upload", errno)),
        }
    }
    Ok(())
}

/// Returns the prefix that identifies `source` in the names of its copies.
fn copy_prefix(source: &StagedName) -> String {
    format!("{:016x}", short_hash(&source.to_bytes()))
}

/// Opens the source for reading. Returns `None` if it no longer exists.
fn open_old(folder: &OwnedFd, name: &StagedName) -> Result<Option<OwnedFd>, StorageError> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match rustix::fs::openat(folder, name.to_bytes(), flags, Mode::empty()) {
        Ok(old) => Ok(Some(old)),
        Err(Errno::NOENT) => Ok(None),
        Err(errno) => Err(map_errno("opening the partial upload", errno)),
    }
}

fn create(folder: &OwnedFd, name: &StagedName) -> Result<OwnedFd, StorageError> {
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::openat(folder, name.to_bytes(), flags, Mode::from_raw_mode(0o600))
        .map_err(|errno| map_errno("creating a copy of the partial upload", errno))
}

fn remove(folder: &OwnedFd, name: &StagedName) {
    let _ = rustix::fs::unlinkat(folder, name.to_bytes(), AtFlags::empty());
}

fn read_metadata(file: &OwnedFd) -> Result<Metadata, StorageError> {
    fstat(file).map_err(|errno| map_errno("reading the partial upload's metadata", errno))
}
