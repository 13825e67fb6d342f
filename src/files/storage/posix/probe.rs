//! The accesses of a health probe to a POSIX storage.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::sync::Arc;

use argosy_model::catalog::{Object, Storage};
use argosy_model::clock::UnixMillis;
use argosy_util::error::{Explain, Message};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rustix::fs::{AtFlags, OFlags};
use rustix::io::Errno;
use tokio::sync::{Semaphore, oneshot};

use super::roots::RootError;
use super::sys::{self, FaultPoint, FsKind, Root, RootIdentity, map_errno};
use super::{Posix, PosixSettings};
use crate::limits::{ABANDONED_MARKER_MILLIS, MAX_MARKERS, MAX_PROBE_THREADS};
use crate::names::{STAGING_FOLDER, join, random_bits};
use crate::{ProbeError, ProbeTarget, Sharing, StorageError};

/// The start of a marker's name. Markers are files in the staging folder, which clients cannot reach.
const MARKER_PREFIX: &str = "probe-";

pub(super) fn target(posix: Arc<Posix>, storage: Arc<Object<Storage>>) -> Arc<dyn ProbeTarget> {
    Arc::new(PosixTarget {
        posix,
        storage,
        threads: Arc::new(Semaphore::new(MAX_PROBE_THREADS)),
        marked: Arc::default(),
    })
}

struct PosixTarget {
    posix: Arc<Posix>,
    storage: Arc<Object<Storage>>,
    threads: Arc<Semaphore>,
    /// The folder in which the latest marker was created.
    marked: Arc<Mutex<Option<RootIdentity>>>,
}

impl PosixTarget {
    /// Opens the root and runs `job` on a new thread, unless another folder has taken the root's place. On the storage's
    /// pool, a queue of transfers would look like a failure.
    fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Root) -> Result<T, ProbeError> + Send + 'static,
    ) -> BoxFuture<'_, Result<T, ProbeError>> {
        Box::pin(async move {
            let permit = self
                .threads
                .clone()
                .acquire_owned()
                .await
                .map_err(|error| unreachable(error.to_string()))?;
            let posix = self.posix.clone();
            let storage = self.storage.clone();
            let (sender, result) = oneshot::channel();
            let work = move || {
                let root = open_root(&posix, &storage);
                let _ = sender.send(root.and_then(|root| job(&root)));
                drop(permit);
            };
            let thread = std::thread::Builder::new().name("storage-probe".to_owned());
            thread.spawn(work).map_err(unreachable)?;
            result.await.map_err(|error| unreachable(error.to_string()))?
        })
    }
}

fn open_root(posix: &Posix, storage: &Object<Storage>) -> Result<Root, ProbeError> {
    let root = Root::open(&storage.settings().root, &posix.data_dirs).map_err(unreachable)?;
    match posix.roots.check(&root, storage) {
        Ok(()) => Ok(root),
        Err(error @ (RootError::Replaced { .. } | RootError::NotOwned { .. })) => {
            Err(ProbeError::Replaced(error.explain()))
        }
        Err(error) => Err(unreachable(error)),
    }
}

impl ProbeTarget for PosixTarget {
    fn check(&self) -> BoxFuture<'_, Result<(), ProbeError>> {
        let reserve = if self.storage.spec.read_only {
            0
        } else {
            self.storage.settings().reserve.0
        };
        let posix = self.posix.clone();
        let path = self.storage.settings().root.clone();
        self.run(move |root| {
            let failed = |error| match error {
                StorageError::Full => ProbeError::Full,
                error => ProbeError::Unreachable(Message::caused("failed to read the storage root", &error)),
            };
            let folder = root.open_folder(b"").map_err(failed)?;
            sys::stat_uncached(&folder, b".").map_err(|errno| failed(map_errno("reading its metadata", errno)))?;
            match sys::detect_fs_kind(&folder) {
                Some(FsKind::Other) => posix.network_roots.write().insert(path),
                _ => posix.network_roots.write().remove(&path),
            };
            sys::check_reserve(&folder, reserve).map_err(failed)
        })
    }

    fn markers(&self, max_bytes: usize) -> BoxFuture<'_, Result<BTreeMap<String, String>, ProbeError>> {
        self.run(move |root| match read_markers(root, max_bytes) {
            Err(Errno::NOENT) => Ok(BTreeMap::new()),
            read => read.map_err(|errno| unreachable(errno.to_string())),
        })
    }

    fn create_marker(&self, content: String) -> BoxFuture<'_, Result<u64, ProbeError>> {
        let faults = self.posix.faults.clone();
        let marked = self.marked.clone();
        self.run(move |root| {
            *marked.lock() = root.identity().ok();
            let created = faults
                .check(FaultPoint::Write)
                .and_then(|()| write_marker(root, &content));
            created.map_err(unwritable)
        })
    }

    fn has_marker(&self, marker: u64) -> BoxFuture<'_, Result<bool, ProbeError>> {
        self.run(move |root| {
            let open = |rel: &[u8]| root.open_at(rel, sys::REFERENCE | OFlags::DIRECTORY, 0);
            // NFS may have cached that the staging folder does not exist.
            let found = open(b"")
                .and_then(|top| sys::stat_uncached(top, STAGING_FOLDER))
                .and_then(|_| open(STAGING_FOLDER))
                .and_then(|staging| sys::stat_uncached(staging, marker_name(marker).as_bytes()));
            match found {
                Ok(_) => Ok(true),
                Err(Errno::NOENT) => Ok(false),
                Err(errno) => Err(unreachable(errno.to_string())),
            }
        })
    }

    fn remove_marker(&self, marker: u64) -> BoxFuture<'_, Result<(), ProbeError>> {
        self.run(move |root| {
            let staging = root.open_folder(STAGING_FOLDER).map_err(unwritable)?;
            match rustix::fs::unlinkat(&staging, marker_name(marker), AtFlags::empty()) {
                // A cleanup whose clock is ahead of the file system's takes every marker for abandoned.
                Ok(()) | Err(Errno::NOENT) => Ok(()),
                Err(errno) => Err(unwritable(map_errno("removing the probe file", errno))),
            }
        })
    }

    fn conclude(&self, sharing: Sharing) -> BoxFuture<'_, ()> {
        let posix = self.posix.clone();
        let storage = self.storage.clone();
        let marked = *self.marked.lock();
        let concluded = self.run(move |root| {
            // The other nodes were asked about the folder that got the marker.
            if sharing == Sharing::Unknown || root.identity().ok() == marked {
                posix.roots.conclude(root, &storage, sharing, posix.env.clock.now());
            }
            Ok(())
        });
        // The next probe reports a root that has gone in the meantime.
        concluded.map(drop).boxed()
    }
}

pub(super) fn marker_name(marker: u64) -> String {
    format!("{MARKER_PREFIX}{marker:016x}")
}

fn read_markers(root: &Root, max_bytes: usize) -> rustix::io::Result<BTreeMap<String, String>> {
    let staging = root.open_at(STAGING_FOLDER, sys::REFERENCE | OFlags::DIRECTORY, 0)?;
    // NFS may have cached the listing.
    sys::stat_uncached(&staging, b".")?;

    let mut markers = BTreeMap::new();
    for entry in sys::read_dir(&staging)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if !name.starts_with(MARKER_PREFIX) || markers.len() == MAX_MARKERS {
            continue;
        }

        // Its node may have replaced it just now.
        let mut content = String::new();
        if let Ok(file) = root.open_at(
            &join(STAGING_FOLDER, name.as_bytes()),
            OFlags::RDONLY | OFlags::NONBLOCK,
            0,
        ) {
            let _ = std::fs::File::from(file)
                .take(max_bytes as u64)
                .read_to_string(&mut content);
        }
        markers.insert(name, content);
    }
    Ok(markers)
}

fn write_marker(root: &Root, content: &str) -> Result<u64, StorageError> {
    let marker = u64::from(random_bits()?) << 32 | u64::from(random_bits()?);
    let staging = match root.open_folder(STAGING_FOLDER) {
        Err(StorageError::NotFound) => {
            root.create_folder_all(STAGING_FOLDER, 0o700, |_| Ok(()))?;
            root.open_folder(STAGING_FOLDER)?
        }
        opened => opened?,
    };
    let name = marker_name(marker);
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
    let file = root
        .open_at(&join(STAGING_FOLDER, name.as_bytes()), flags, 0o600)
        .map_err(|errno| map_errno("creating a probe file", errno))?;
    // Not synced: that could wait behind large uploads for longer than a probe may take.
    let written = std::fs::File::from(file).write_all(content.as_bytes());
    if let Err(error) = written {
        let _ = rustix::fs::unlinkat(&staging, &name, AtFlags::empty());
        let errno = Errno::from_io_error(&error).unwrap_or(Errno::IO);
        return Err(map_errno("writing a probe file", errno));
    }
    Ok(marker)
}

/// Removes the entry `name` of the staging folder if it is a marker that an interrupted probe left behind.
pub(super) fn remove_if_abandoned(staging: &OwnedFd, name: &[u8], now: UnixMillis) {
    if name.starts_with(MARKER_PREFIX.as_bytes())
        && sys::stat_at(staging, name).is_ok_and(|stat| now.0.saturating_sub(stat.ctime.0) >= ABANDONED_MARKER_MILLIS)
    {
        let _ = rustix::fs::unlinkat(staging, name, AtFlags::empty());
    }
}

fn unreachable(error: impl Explain) -> ProbeError {
    ProbeError::Unreachable(error.explain())
}

fn unwritable(error: StorageError) -> ProbeError {
    match error {
        StorageError::Full => ProbeError::Full,
        error => ProbeError::Unwritable(Message::caused("failed to write to the storage", &error)),
    }
}
