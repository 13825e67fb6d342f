//! On-disk record of a resumable upload.
//!
//! The record is a small file next to the staged data, so every node can find it. Locking it ensures that only one
//! request continues the upload at a time.
//!
//! A mark is set in the record just before the data is renamed to its target, and the upload counts as published once the data is
//! gone. Whatever else removes the data must therefore [`forget`] the record first, or leave marked data alone.

use std::collections::HashSet;
use std::os::fd::OwnedFd;
use std::time::Duration;

use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::error::{Explain, Message};
use rustix::fs::{AtFlags, FlockOperation, Mode, OFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::partial::names_in;
use super::{Target, fstat, map_errno, random_bits, stat_at};
use crate::StorageError;
use crate::limits::{MAX_ATTEMPTS, MAX_RECORD_BYTES, MAX_RESUMABLE_TTL, MAX_STAGED_FILES, UNFINISHED_RECORD_TTL};
use crate::posix::sys;
use crate::types::Mark;

const RECORD_PREFIX: &str = "upload-";
/// Name prefix of a record that is still being written and has not been renamed to its final name.
pub(super) const UNFINISHED_PREFIX: &str = ".upload-";

/// Metadata of a resumable upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ResumeRecord {
    /// The virtual path of the target.
    pub(crate) path: Vec<u8>,
    /// Total length in bytes, or `None` if the client has not declared it yet.
    pub(crate) length: Option<u64>,
    /// Whether publishing replaces an existing file.
    pub(crate) overwrite: bool,
    /// Opaque metadata supplied by the client.
    pub(crate) metadata: String,
    /// Time to live after the last change, in seconds.
    pub(crate) ttl_seconds: u64,
    /// Offset from which the data has not been verified against its checksum and does not count as received.
    pub(crate) unchecked_from: Option<u64>,
    pub(crate) mark: Mark,
}

impl ResumeRecord {
    pub(crate) fn new(path: &VirtualPath, length: Option<u64>, ttl: Duration) -> Self {
        Self {
            path: path.as_bytes().to_vec(),
            length,
            overwrite: false,
            metadata: String::new(),
            ttl_seconds: ttl.as_secs(),
            mark: Mark::Unwanted,
            unchecked_from: None,
        }
    }

    /// Parses the target path.
    pub(crate) fn path(&self) -> Result<VirtualPath, StorageError> {
        VirtualPath::parse(&self.path).map_err(|error| StorageError::InvalidName(error.explain()))
    }

    /// Returns the expiry time, given the time of the last change.
    pub(crate) fn expires_at(&self, last_change: UnixMillis) -> UnixMillis {
        last_change + Duration::from_secs(self.ttl_seconds)
    }
}

/// Storage format of a record, version 1.
///
/// Never change it. A new format needs a new version and a conversion, and may be written only once every node can read
/// it.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RecordV1 {
    version: u32,
    path: Vec<u8>,
    length: Option<u64>,
    overwrite: bool,
    note: String,
    keep_seconds: u64,
    unchecked_from: Option<u64>,
    #[serde(default, skip_serializing_if = "Mark::is_unwanted")]
    mark: Mark,
}

/// The part that all record versions have in common.
#[derive(Deserialize)]
struct Versioned {
    version: u32,
}

impl ResumeRecord {
    fn to_bytes(&self) -> Result<Vec<u8>, StorageError> {
        let stored = RecordV1 {
            version: 1,
            path: self.path.clone(),
            length: self.length,
            overwrite: self.overwrite,
            note: self.metadata.clone(),
            keep_seconds: self.ttl_seconds,
            unchecked_from: self.unchecked_from,
            mark: self.mark,
        };
        serde_json::to_vec(&stored).map_err(|error| StorageError::Io(Message::new(error.to_string())))
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, StorageError> {
        let unreadable = |error: serde_json::Error| {
            StorageError::Io(Message::new(format!("failed to parse the upload record: {error}")))
        };
        let Versioned { version } = serde_json::from_slice(bytes).map_err(unreadable)?;
        if version != 1 {
            return Err(StorageError::Unsupported(Message::hinted(
                format!("this upload was started by a newer release (record version {version})"),
                "resume it on an upgraded node",
            )));
        }
        let stored: RecordV1 = serde_json::from_slice(bytes).map_err(unreadable)?;
        Ok(Self {
            path: stored.path,
            length: stored.length,
            overwrite: stored.overwrite,
            metadata: stored.note,
            ttl_seconds: stored.keep_seconds,
            unchecked_from: stored.unchecked_from,
            mark: stored.mark,
        })
    }
}

/// A record that is exclusively locked until this value is dropped.
pub(crate) struct LockedRecord {
    pub(crate) file: OwnedFd,
    pub(crate) record: ResumeRecord,
}

impl LockedRecord {
    /// Changes the mark durably, unless the upload wants none.
    pub(crate) fn set_mark(&mut self, folder: &OwnedFd, id: u128, mark: Mark) -> Result<(), StorageError> {
        if self.record.mark.is_unwanted() {
            return Ok(());
        }
        self.record.mark = mark;
        self.file = write(folder, id, &self.record)?;
        Ok(())
    }
}

/// Outcome of trying to lock a record.
pub(crate) enum LockOutcome {
    /// The record does not exist.
    Missing,
    /// Another request is continuing the upload.
    Busy,
    /// The record was locked and read.
    Acquired(LockedRecord),
    /// The record was locked but cannot be read, for example because it is corrupt or from a newer release.
    Unreadable(OwnedFd, StorageError),
}

fn file_name(id: u128) -> String {
    format!("{RECORD_PREFIX}{id:032x}")
}

/// Returns the IDs of the resumable uploads in an account's staging folder.
pub(crate) fn ids_in(folder: &OwnedFd) -> Result<Vec<u128>, StorageError> {
    let ids = names_after_prefix(folder, RECORD_PREFIX)?;
    Ok(ids.iter().filter_map(|id| u128::from_str_radix(id, 16).ok()).collect())
}

/// Returns the file names that start with `prefix`, with the prefix removed.
fn names_after_prefix(folder: &OwnedFd, prefix: &str) -> Result<Vec<String>, StorageError> {
    let mut suffixes = Vec::new();
    let entries = sys::read_dir(folder).map_err(|errno| map_errno("reading the staging folder", errno))?;
    for entry in entries.take(MAX_STAGED_FILES) {
        let entry = entry.map_err(|errno| map_errno("reading the staging folder", errno))?;
        let name = entry.file_name().to_str().ok();
        suffixes.extend(name.and_then(|name| name.strip_prefix(prefix)).map(str::to_owned));
    }
    Ok(suffixes)
}

/// Returns whether the upload has a record.
pub(crate) fn exists(folder: &OwnedFd, id: u128) -> bool {
    stat_at(folder, file_name(id).as_bytes()).is_ok()
}

/// Locks and reads a record. The lock is released when the descriptor is closed, even if the process is killed.
pub(crate) fn lock(folder: &OwnedFd, id: u128) -> Result<LockOutcome, StorageError> {
    let name = file_name(id);
    let flags = OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC;

    for _ in 0..MAX_ATTEMPTS {
        let file = match rustix::fs::openat(folder, &name, flags, Mode::empty()) {
            Ok(file) => file,
            Err(Errno::NOENT) => return Ok(LockOutcome::Missing),
            Err(errno) => return Err(map_errno("opening the upload record", errno)),
        };

        match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(Errno::WOULDBLOCK) => return Ok(LockOutcome::Busy),
            Err(errno) => return Err(map_errno("locking the upload record", errno)),
        }

        // The record may have been replaced between opening and locking it.
        let is_current = fstat(&file)
            .and_then(|opened| stat_at(folder, name.as_bytes()).map(|current| current.identity == opened.identity));
        if is_current == Ok(true) {
            return Ok(match read(&file) {
                Ok(record) => LockOutcome::Acquired(LockedRecord { file, record }),
                Err(error) => LockOutcome::Unreadable(file, error),
            });
        }
    }

    Ok(LockOutcome::Busy)
}

fn read(file: &OwnedFd) -> Result<ResumeRecord, StorageError> {
    let mut bytes = vec![0; MAX_RECORD_BYTES];
    let mut done = 0;
    while done < bytes.len() {
        match rustix::io::pread(file, &mut bytes[done..], done as u64) {
            Ok(0) => break,
            Ok(read) => done += read,
            Err(Errno::INTR) => {}
            Err(errno) => return Err(map_errno("reading the upload record", errno)),
        }
    }
    ResumeRecord::from_bytes(&bytes[..done])
}

/// Writes a record, atomically replacing any existing one, and syncs it to stable storage.
///
/// The returned file is locked before it becomes visible under its final name.
pub(crate) fn write(folder: &OwnedFd, id: u128, record: &ResumeRecord) -> Result<OwnedFd, StorageError> {
    let map_error = |errno| map_errno("writing the upload record", errno);

    let bytes = record.to_bytes()?;
    if bytes.len() > MAX_RECORD_BYTES {
        return Err(StorageError::Limit("the upload metadata is too long".into()));
    }

    let unfinished = format!("{UNFINISHED_PREFIX}{id:032x}-{:08x}", random_bits()?);
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = rustix::fs::openat(folder, &unfinished, flags, Mode::from_raw_mode(0o600)).map_err(map_error)?;

    let write_and_rename = || {
        rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive).map_err(map_error)?;

        let mut done = 0;
        while done < bytes.len() {
            match rustix::io::pwrite(&file, &bytes[done..], done as u64) {
                Ok(written) => done += written,
                Err(Errno::INTR) => {}
                Err(errno) => return Err(map_error(errno)),
            }
        }

        sys::fsync(&file).map_err(map_error)?;
        rustix::fs::renameat(folder, &unfinished, folder, file_name(id)).map_err(map_error)?;
        sync(folder)
    };

    match write_and_rename() {
        Ok(()) => Ok(file),
        Err(error) => {
            let _ = rustix::fs::unlinkat(folder, &unfinished, AtFlags::empty());
            Err(error)
        }
    }
}

/// Syncs a folder's entries to stable storage.
pub(crate) fn sync(folder: &OwnedFd) -> Result<(), StorageError> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    rustix::fs::openat(folder, ".", flags, Mode::empty())
        .and_then(sys::fsync)
        .map_err(|errno| map_errno("syncing the staging folder", errno))
}

/// Removes only the record, ignoring errors.
pub(crate) fn remove_record(folder: &OwnedFd, id: u128) {
    let _ = rustix::fs::unlinkat(folder, file_name(id), AtFlags::empty());
}

/// Durably removes the record of the staged data for `target`, if there is one.
pub(crate) fn forget(folder: &OwnedFd, target: Target) -> Result<(), StorageError> {
    if !target.is_resumable() {
        return Ok(());
    }
    let Some(id) = ids_in(folder)?.into_iter().find(|id| Target::resumable(*id) == target) else {
        return Ok(());
    };
    match rustix::fs::unlinkat(folder, file_name(id), AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => sync(folder),
        Err(errno) => Err(map_errno("removing the upload record", errno)),
    }
}

/// Removes an upload's staged data and then its record.
pub(crate) fn remove(folder: &OwnedFd, id: u128) -> Result<(), StorageError> {
    let target = Target::resumable(id);
    for name in names_in(folder, |name| name.target == target)? {
        match rustix::fs::unlinkat(folder, name.to_bytes(), AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(errno) => return Err(map_errno("removing the upload", errno)),
        }
    }
    remove_record(folder, id);
    Ok(())
}

/// Returns whether the staged data for `target` belongs to a record whose mark is set, or to one that cannot be examined.
pub(super) fn may_be_marked(folder: &OwnedFd, target: Target) -> bool {
    if !target.is_resumable() {
        return false;
    }
    let Ok(ids) = ids_in(folder) else { return true };
    let mut own = ids.into_iter().filter(|id| Target::resumable(*id) == target);
    own.any(|id| match lock(folder, id) {
        Ok(LockOutcome::Acquired(locked)) => locked.record.mark == Mark::Set,
        Ok(LockOutcome::Missing | LockOutcome::Unreadable(..)) => false,
        Ok(LockOutcome::Busy) | Err(_) => true,
    })
}

/// Removes an account's expired uploads on `storage`, and unfinished records left by a crash.
///
/// Returns the number removed and the targets of the uploads that have not expired.
pub(super) fn expire(
    folder: &OwnedFd,
    storage: &Name,
    now: UnixMillis,
) -> Result<(u64, HashSet<Target>), StorageError> {
    let mut removed = remove_unfinished(folder, now)?;
    let mut unexpired = HashSet::new();

    for id in ids_in(folder)? {
        // Hold the lock until the upload has been removed.
        let (file, ttl, unreadable) = match lock(folder, id) {
            Ok(LockOutcome::Acquired(LockedRecord { file, record })) => {
                (file, Duration::from_secs(record.ttl_seconds), None)
            }
            // The TTL is unknown, but it cannot exceed the maximum.
            Ok(LockOutcome::Unreadable(file, error)) => (file, MAX_RESUMABLE_TTL, Some(error)),
            // Without a record, the upload cannot be resumed.
            Ok(LockOutcome::Missing) => continue,
            Ok(LockOutcome::Busy) | Err(_) => {
                unexpired.insert(Target::resumable(id));
                continue;
            }
        };

        if !has_expired(folder, id, &file, |last_change| last_change + ttl <= now) {
            unexpired.insert(Target::resumable(id));
            continue;
        }

        remove(folder, id)?;
        removed += 1;
        // A record from a newer release is not corrupt, so it expires without a warning.
        if let Some(error @ StorageError::Io(_)) = unreadable {
            let upload = format!("{id:032x}");
            tracing::warn!(%storage, upload, %error, "removed an expired upload with a corrupt record");
        }
    }

    Ok((removed, unexpired))
}

/// Returns whether `is_expired` holds for the time of the upload's last change, or `false` if that time cannot be
/// determined. The record must be locked.
fn has_expired(folder: &OwnedFd, id: u128, record: &OwnedFd, is_expired: impl Fn(UnixMillis) -> bool) -> bool {
    // For most uploads the record's mtime shows that time is left, which saves searching for the staged data.
    fstat(record).is_ok_and(|metadata| is_expired(metadata.attributes.modified))
        && last_change(folder, id, record).is_ok_and(is_expired)
}

fn remove_unfinished(folder: &OwnedFd, now: UnixMillis) -> Result<u64, StorageError> {
    let mut removed = 0;
    for suffix in names_after_prefix(folder, UNFINISHED_PREFIX)? {
        let name = format!("{UNFINISHED_PREFIX}{suffix}");
        let is_old =
            |last_change: UnixMillis| u128::from(now.0.abs_diff(last_change.0)) >= UNFINISHED_RECORD_TTL.as_millis();
        if stat_at(folder, name.as_bytes()).is_ok_and(|metadata| metadata.ctime <= now && is_old(metadata.ctime)) {
            removed += u64::from(rustix::fs::unlinkat(folder, &name, AtFlags::empty()).is_ok());
        }
    }
    Ok(removed)
}

/// Returns the current time on the clock that stamps the files in a staging folder. On a network file system, this is
/// the file server's clock.
pub(crate) fn storage_time(folder: &OwnedFd) -> Result<UnixMillis, StorageError> {
    let map_error = |errno| map_errno("reading the storage's clock", errno);
    // With this prefix, a probe file left by a crash is cleaned up like an unfinished record.
    let name = format!("{UNFINISHED_PREFIX}now-{:08x}", random_bits()?);
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = rustix::fs::openat(folder, &name, flags, Mode::from_raw_mode(0o600)).map_err(map_error)?;
    let probe = fstat(&file);
    let _ = rustix::fs::unlinkat(folder, &name, AtFlags::empty());
    probe.map(|metadata| metadata.ctime).map_err(map_error)
}

/// Returns the time of the last change to an upload's data or record.
///
/// The record must be locked. Otherwise another request could resume the upload and rename its staged file during the
/// search.
pub(crate) fn last_change(folder: &OwnedFd, id: u128, record: &OwnedFd) -> Result<UnixMillis, StorageError> {
    let map_error = |errno| map_errno("reading the upload's metadata", errno);
    let mut latest = fstat(record).map_err(map_error)?.attributes.modified;
    let target = Target::resumable(id);
    for name in names_in(folder, |name| name.target == target)? {
        match stat_at(folder, &name.to_bytes()) {
            Ok(metadata) => latest = latest.max(metadata.ctime),
            // The upload's node has restarted and is recovering the files that it left open.
            Err(Errno::NOENT) => {
                return Err(StorageError::Busy(Message::hinted(
                    "the upload is being recovered",
                    "try again",
                )));
            }
            Err(errno) => return Err(map_error(errno)),
        }
    }
    Ok(latest)
}

#[cfg(test)]
mod tests {
    use argosy_model::clock::Clock;

    use super::*;

    /// A record as the first release writes it. Never change it. Later releases must read this format, and must write
    /// it for as long as the first release may read it.
    const V1_RECORD: &str = r#"{"version":1,"path":[47,97,255],"length":12,"overwrite":true,"note":"a \"b\"","keep_seconds":3600,"unchecked_from":null}"#;

    #[test]
    fn v1_record_format_is_stable() {
        let record = ResumeRecord {
            path: b"/a\xff".to_vec(),
            length: Some(12),
            overwrite: true,
            metadata: "a \"b\"".to_owned(),
            ttl_seconds: 3600,
            mark: Mark::Unwanted,
            unchecked_from: None,
        };
        assert_eq!(ResumeRecord::from_bytes(V1_RECORD.as_bytes()), Ok(record.clone()));
        assert_eq!(record.to_bytes().unwrap(), V1_RECORD.as_bytes());
    }

    #[test]
    fn distinguishes_newer_record_from_corrupt_one() {
        let newer = br#"{"version":2,"sent_by":"carrier pigeon"}"#;
        assert!(matches!(
            ResumeRecord::from_bytes(newer),
            Err(StorageError::Unsupported(_))
        ));
        for corrupt in [&b""[..], b"{}", &V1_RECORD.as_bytes()[..40], br#"{"version":1}"#] {
            assert!(
                matches!(ResumeRecord::from_bytes(corrupt), Err(StorageError::Io(_))),
                "{corrupt:?}"
            );
        }
    }

    #[test]
    fn expiry_logs_corrupt_record_once_and_newer_record_never() {
        let temp_dir = tempfile::tempdir().unwrap();
        let log = temp_dir.path().join("log");
        std::fs::write(temp_dir.path().join(file_name(1)), &V1_RECORD.as_bytes()[..40]).unwrap();
        std::fs::write(temp_dir.path().join(file_name(2)), br#"{"version":2}"#).unwrap();
        let folder = OwnedFd::from(std::fs::File::open(temp_dir.path()).unwrap());
        let disk = Name::parse("disk").unwrap();
        let now = Clock::system().now();
        let to_log = tracing_subscriber::fmt().with_writer(std::fs::File::create(&log).unwrap());
        let to_log = tracing::Dispatch::new(to_log.finish());
        // With only one dispatcher, a test on another thread that reaches the callsite first would disable it here too.
        let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::default());
        tracing::dispatcher::with_default(&to_log, || {
            for (hours, expected_removed) in [(1, 0), (23, 0), (25, 2), (26, 0)] {
                let (removed, unexpired) = expire(&folder, &disk, UnixMillis(now.0 + hours * 3_600_000)).unwrap();
                let left = if hours < 24 { 2 } else { 0 };
                assert_eq!(
                    (removed, unexpired.len()),
                    (expected_removed, left),
                    "after {hours} hours"
                );
            }
        });
        let bytes = std::fs::read_to_string(log).unwrap();
        assert_eq!(bytes.lines().count(), 1, "{bytes}");
        assert!(bytes.contains(&format!("{:032x}", 1)), "{bytes}");
    }
}
