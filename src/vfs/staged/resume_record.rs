//! The record of an upload in steps: a small file beside its staged bytes, so that every node finds it and one at a
//! time goes on.
//!
//! What is done with the upload is left to `steps`; the bytes themselves to `partial`.

use std::collections::HashSet;
use std::os::fd::OwnedFd;
use std::time::Duration;

use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use rustix::fs::{AtFlags, FlockOperation, Mode, OFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::partial::names_in;
use super::{Target, map_errno, random_bits, state_at, state_of};
use crate::limits::{ATTEMPTS_MAX, RECORD_BYTES_MAX, STAGED_MAX, STEPS_KEPT_MAX, UNFINISHED_KEPT};
use crate::{VfsError, local};

const PREFIX: &str = "upload-";
/// What is written before it gets its name.
pub(super) const UNFINISHED: &str = ".upload-";

/// What is known of an upload in steps besides its bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    /// The virtual path's bytes.
    pub(crate) path: Vec<u8>,
    /// All bytes that it will have; `None`: not said yet.
    pub(crate) length: Option<u64>,
    /// A file that has the name at the end is replaced.
    pub(crate) overwrite: bool,
    /// The client's own words about it.
    pub(crate) note: String,
    /// How long it is kept after its last change, in seconds.
    pub(crate) keep_seconds: u64,
    /// The bytes from here on were not compared with their checksum: they do not count.
    pub(crate) unchecked_from: Option<u64>,
}

impl Record {
    pub(crate) fn new(path: &VirtualPath, length: Option<u64>, keep: Duration) -> Self {
        Self {
            path: path.as_bytes().to_vec(),
            length,
            overwrite: false,
            note: String::new(),
            keep_seconds: keep.as_secs(),
            unchecked_from: None,
        }
    }

    /// Where it goes.
    pub(crate) fn path(&self) -> Result<VirtualPath, VfsError> {
        VirtualPath::parse(&self.path).map_err(|error| VfsError::InvalidName(error.to_string()))
    }

    /// When it expires, if its bytes were changed last at `changed`.
    pub(crate) fn expires_at(&self, changed: UnixMillis) -> UnixMillis {
        end_of(changed, Duration::from_secs(self.keep_seconds))
    }
}

/// When an upload expires that was changed last at `changed`.
fn end_of(changed: UnixMillis, keep: Duration) -> UnixMillis {
    let keep = i64::try_from(keep.as_millis()).unwrap_or(i64::MAX);
    UnixMillis(changed.0.saturating_add(keep))
}

/// The form in which a record is stored. It is never changed: a new shape is a new version with a conversion, written
/// only once every node can read it.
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
}

/// What every version has, whatever else is in it.
#[derive(Deserialize)]
struct Versioned {
    version: u32,
}

impl Record {
    fn to_bytes(&self) -> Result<Vec<u8>, VfsError> {
        let stored = RecordV1 {
            version: 1,
            path: self.path.clone(),
            length: self.length,
            overwrite: self.overwrite,
            note: self.note.clone(),
            keep_seconds: self.keep_seconds,
            unchecked_from: self.unchecked_from,
        };
        serde_json::to_vec(&stored).map_err(|error| VfsError::Io(error.to_string()))
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, VfsError> {
        let unreadable =
            |error: serde_json::Error| VfsError::Io(format!("the record of an upload cannot be read: {error}"));
        let Versioned { version } = serde_json::from_slice(bytes).map_err(unreadable)?;
        if version != 1 {
            return Err(VfsError::Unsupported(format!(
                "this upload was begun by a newer release (record version {version}): go on with it on an upgraded node"
            )));
        }
        let stored: RecordV1 = serde_json::from_slice(bytes).map_err(unreadable)?;
        Ok(Self {
            path: stored.path,
            length: stored.length,
            overwrite: stored.overwrite,
            note: stored.note,
            keep_seconds: stored.keep_seconds,
            unchecked_from: stored.unchecked_from,
        })
    }
}

/// A record that nobody else has while it lives.
pub(crate) struct Locked {
    pub(crate) file: OwnedFd,
    pub(crate) record: Record,
}

/// What a look for a record comes to.
pub(crate) enum Looked {
    /// There is none.
    Missing,
    /// Somebody goes on with the upload at this moment.
    Busy,
    /// It is ours for now.
    Ours(Locked),
    /// So is this one, but it cannot be read, for this reason: it is damaged, or of a newer release.
    Unreadable(OwnedFd, VfsError),
}

fn name_of(id: u128) -> String {
    format!("{PREFIX}{id:032x}")
}

/// The ids of the uploads in an account's staging folder.
pub(crate) fn ids_in(folder: &OwnedFd) -> Result<Vec<u128>, VfsError> {
    let ids = behind(folder, PREFIX)?;
    Ok(ids.iter().filter_map(|id| u128::from_str_radix(id, 16).ok()).collect())
}

/// What follows `prefix` in the names that begin with it.
fn behind(folder: &OwnedFd, prefix: &str) -> Result<Vec<String>, VfsError> {
    let mut found = Vec::new();
    let entries = local::entries(folder).map_err(|errno| map_errno("reading the staging folder", errno))?;
    for entry in entries.take(STAGED_MAX) {
        let entry = entry.map_err(|errno| map_errno("reading the staging folder", errno))?;
        let name = entry.file_name().to_str().ok();
        found.extend(name.and_then(|name| name.strip_prefix(prefix)).map(str::to_owned));
    }
    Ok(found)
}

/// Whether there is a record of this upload.
pub(crate) fn is_there(folder: &OwnedFd, id: u128) -> bool {
    state_at(folder, name_of(id).as_bytes()).is_ok()
}

/// Locks a record and reads it. The lock ends with the descriptor, so with a killed process too.
pub(crate) fn lock(folder: &OwnedFd, id: u128) -> Result<Looked, VfsError> {
    let name = name_of(id);
    let flags = OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    for _ in 0..ATTEMPTS_MAX {
        let file = match rustix::fs::openat(folder, &name, flags, Mode::empty()) {
            Ok(file) => file,
            Err(Errno::NOENT) => return Ok(Looked::Missing),
            Err(errno) => return Err(map_errno("opening the upload's record", errno)),
        };
        match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(Errno::WOULDBLOCK) => return Ok(Looked::Busy),
            Err(errno) => return Err(map_errno("locking the upload's record", errno)),
        }
        // Another may have been put in its place before it was locked.
        let same = state_of(&file)
            .and_then(|ours| state_at(folder, name.as_bytes()).map(|there| there.identity == ours.identity));
        if same == Ok(true) {
            return Ok(match read(&file) {
                Ok(record) => Looked::Ours(Locked { file, record }),
                Err(why) => Looked::Unreadable(file, why),
            });
        }
    }
    Ok(Looked::Busy)
}

fn read(file: &OwnedFd) -> Result<Record, VfsError> {
    let mut bytes = vec![0; RECORD_BYTES_MAX];
    let mut done = 0;
    while done < bytes.len() {
        match rustix::io::pread(file, &mut bytes[done..], done as u64) {
            Ok(0) => break,
            Ok(read) => done += read,
            Err(Errno::INTR) => {}
            Err(errno) => return Err(map_errno("reading the upload's record", errno)),
        }
    }
    Record::from_bytes(&bytes[..done])
}

/// Puts a record in the place of the one that was there, whole or not at all, and locked from the beginning; it is on
/// stable storage when this answers.
pub(crate) fn write(folder: &OwnedFd, id: u128, record: &Record) -> Result<OwnedFd, VfsError> {
    let failed = |errno| map_errno("writing the upload's record", errno);
    let text = record.to_bytes()?;
    if text.len() > RECORD_BYTES_MAX {
        return Err(VfsError::Limit("what was said of the upload is too long".to_owned()));
    }
    let unfinished = format!("{UNFINISHED}{id:032x}-{:08x}", random_bits()?);
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = rustix::fs::openat(folder, &unfinished, flags, Mode::from_raw_mode(0o600)).map_err(failed)?;
    let put = || {
        rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive).map_err(failed)?;
        let mut done = 0;
        while done < text.len() {
            match rustix::io::pwrite(&file, &text[done..], done as u64) {
                Ok(written) => done += written,
                Err(Errno::INTR) => {}
                Err(errno) => return Err(failed(errno)),
            }
        }
        rustix::fs::fsync(&file).map_err(failed)?;
        rustix::fs::renameat(folder, &unfinished, folder, name_of(id)).map_err(failed)?;
        sync(folder)
    };
    match put() {
        Ok(()) => Ok(file),
        Err(error) => {
            let _ = rustix::fs::unlinkat(folder, &unfinished, AtFlags::empty());
            Err(error)
        }
    }
}

/// The names in an account's staging folder are on stable storage when this answers.
pub(crate) fn sync(folder: &OwnedFd) -> Result<(), VfsError> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    rustix::fs::openat(folder, ".", flags, Mode::empty())
        .and_then(rustix::fs::fsync)
        .map_err(|errno| map_errno("syncing the staging folder", errno))
}

/// The record goes.
pub(crate) fn forget(folder: &OwnedFd, id: u128) {
    let _ = rustix::fs::unlinkat(folder, name_of(id), AtFlags::empty());
}

/// The staged bytes of an upload and then its record go.
pub(crate) fn remove(folder: &OwnedFd, id: u128) -> Result<(), VfsError> {
    let target = Target::of_upload(id);
    for name in names_in(folder, |name| name.target == target)? {
        match rustix::fs::unlinkat(folder, name.to_bytes(), AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(errno) => return Err(map_errno("removing the upload", errno)),
        }
    }
    forget(folder, id);
    Ok(())
}

/// Removes the uploads of an account on `storage` that have expired, and records whose writer was killed; how many, and
/// the targets of those that have time left.
pub(super) fn expire(folder: &OwnedFd, storage: &Name, now: UnixMillis) -> Result<(u64, HashSet<Target>), VfsError> {
    let mut removed = forget_unfinished(folder, now)?;
    let mut promised = HashSet::new();
    for id in ids_in(folder)? {
        // The lock is held until the upload is gone.
        let (file, keep, unreadable) = match lock(folder, id) {
            Ok(Looked::Ours(Locked { file, record })) => (file, Duration::from_secs(record.keep_seconds), None),
            // Whatever it says: none is kept for longer.
            Ok(Looked::Unreadable(file, why)) => (file, STEPS_KEPT_MAX, Some(why)),
            // Nobody can go on with it.
            Ok(Looked::Missing) => continue,
            Ok(Looked::Busy) | Err(_) => {
                promised.insert(Target::of_upload(id));
                continue;
            }
        };
        if !has_expired(folder, id, &file, |changed| end_of(changed, keep) <= now) {
            promised.insert(Target::of_upload(id));
            continue;
        }
        remove(folder, id)?;
        removed += 1;
        // One of a newer release is whole, and ends as any other.
        if let Some(error @ VfsError::Io(_)) = unreadable {
            let upload = format!("{id:032x}");
            tracing::warn!(%storage, upload, %error, "an upload with a damaged record has expired and was removed");
        }
    }
    Ok((removed, promised))
}

/// Whether an upload, whose record is locked, has surely `ended` by its last change: one that cannot be looked at has
/// not.
fn has_expired(folder: &OwnedFd, id: u128, record: &OwnedFd, ended: impl Fn(UnixMillis) -> bool) -> bool {
    // Most have time left by their record alone, and then their bytes need not be looked for.
    state_of(record).is_ok_and(|state| ended(state.attributes.modified)) && changed(folder, id, record).is_ok_and(ended)
}

fn forget_unfinished(folder: &OwnedFd, now: UnixMillis) -> Result<u64, VfsError> {
    let mut removed = 0;
    for rest in behind(folder, UNFINISHED)? {
        let name = format!("{UNFINISHED}{rest}");
        let old = |changed: UnixMillis| u128::from(now.0.abs_diff(changed.0)) >= UNFINISHED_KEPT.as_millis();
        if state_at(folder, name.as_bytes()).is_ok_and(|seen| seen.changed <= now && old(seen.changed)) {
            removed += u64::from(rustix::fs::unlinkat(folder, &name, AtFlags::empty()).is_ok());
        }
    }
    Ok(removed)
}

/// What the clock shows by which the files of a staging folder are dated: that of the file server, where there is one.
pub(crate) fn now_on(folder: &OwnedFd) -> Result<UnixMillis, VfsError> {
    let failed = |errno| map_errno("asking for the storage's time", errno);
    // What a killed node leaves of it is cleaned as a record is that was not finished.
    let name = format!("{UNFINISHED}now-{:08x}", random_bits()?);
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = rustix::fs::openat(folder, &name, flags, Mode::from_raw_mode(0o600)).map_err(failed)?;
    let made = state_of(&file);
    let _ = rustix::fs::unlinkat(folder, &name, AtFlags::empty());
    made.map(|state| state.changed).map_err(failed)
}

/// When an upload was changed last: its bytes, or what is known of it. Its record is locked, so that nobody goes on with
/// it meanwhile: bytes that were looked for before may have another name by now.
pub(crate) fn changed(folder: &OwnedFd, id: u128, record: &OwnedFd) -> Result<UnixMillis, VfsError> {
    let failed = |errno| map_errno("looking at the upload", errno);
    let mut changed = state_of(record).map_err(failed)?.attributes.modified;
    let target = Target::of_upload(id);
    for name in names_in(folder, |name| name.target == target)? {
        match state_at(folder, &name.to_bytes()) {
            Ok(state) => changed = changed.max(state.changed),
            // Its node has started again, and puts in order what it had left open.
            Err(Errno::NOENT) => {
                return Err(VfsError::Busy(
                    "the upload is put in order at this moment; try again".to_owned(),
                ));
            }
            Err(errno) => return Err(failed(errno)),
        }
    }
    Ok(changed)
}

#[cfg(test)]
mod tests {
    use argosy_model::clock::Clock;

    use super::*;

    /// As the first release writes it. Never changed: a later one reads it, and writes it as long as this one may read.
    const FROZEN: &str = r#"{"version":1,"path":[47,97,255],"length":12,"overwrite":true,"note":"a \"b\"","keep_seconds":3600,"unchecked_from":null}"#;

    #[test]
    fn a_record_of_the_first_release_is_read_and_written_as_it_was() {
        let record = Record {
            path: b"/a\xff".to_vec(),
            length: Some(12),
            overwrite: true,
            note: "a \"b\"".to_owned(),
            keep_seconds: 3600,
            unchecked_from: None,
        };
        assert_eq!(Record::from_bytes(FROZEN.as_bytes()), Ok(record.clone()));
        assert_eq!(record.to_bytes().unwrap(), FROZEN.as_bytes());
    }

    #[test]
    fn a_record_of_a_later_release_is_told_from_a_broken_one() {
        let later = br#"{"version":2,"sent_by":"carrier pigeon"}"#;
        assert!(matches!(Record::from_bytes(later), Err(VfsError::Unsupported(_))));
        for broken in [&b""[..], b"{}", &FROZEN.as_bytes()[..40], br#"{"version":1}"#] {
            assert!(matches!(Record::from_bytes(broken), Err(VfsError::Io(_))), "{broken:?}");
        }
    }

    #[test]
    fn a_damaged_record_is_told_once_in_the_log_and_one_of_a_later_release_never() {
        let place = tempfile::tempdir().unwrap();
        let log = place.path().join("log");
        std::fs::write(place.path().join(name_of(1)), &FROZEN.as_bytes()[..40]).unwrap();
        std::fs::write(place.path().join(name_of(2)), br#"{"version":2}"#).unwrap();
        let folder = OwnedFd::from(std::fs::File::open(place.path()).unwrap());
        let (disk, now) = (Name::parse("disk").unwrap(), Clock::system().now());
        let to_log = tracing_subscriber::fmt().with_writer(std::fs::File::create(&log).unwrap());
        let to_log = tracing::Dispatch::new(to_log.finish());
        // Beside a single one, a test on another thread that comes to the line first would switch it off here too.
        let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::default());
        tracing::dispatcher::with_default(&to_log, || {
            for (hours, gone) in [(1, 0), (23, 0), (25, 2), (26, 0)] {
                let (removed, promised) = expire(&folder, &disk, UnixMillis(now.0 + hours * 3_600_000)).unwrap();
                let left = if hours < 24 { 2 } else { 0 };
                assert_eq!((removed, promised.len()), (gone, left), "after {hours} hours");
            }
        });
        let text = std::fs::read_to_string(log).unwrap();
        assert_eq!(text.lines().count(), 1, "{text}");
        assert!(text.contains(&format!("{:032x}", 1)), "{text}");
    }
}
