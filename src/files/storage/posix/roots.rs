//! Makes sure that the folder at a storage's root is the storage, and not what a missing mount leaves there.
//!
//! Once a probe has found that the nodes share a root, it writes a *generation* to the staging folder, and each node
//! records that number in its data directory. A folder without it, or with a lower one, is refused from then on, also
//! after a restart. An administrator accepts another folder by creating [`ACCEPT_FILE`] in it, which starts a higher
//! generation.
//!
//! An operation compares only the device and inode number of the root with those that were last verified.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Instant;

use argosy_model::catalog::{Object, Storage, View};
use argosy_model::clock::UnixMillis;
use argosy_util::error::{Explain, Message, explained};
use parking_lot::{Condvar, Mutex};
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::PosixSettings;
use super::sys::{self, Faults, Root, RootIdentity, map_errno};
use crate::limits::FIRST_PROBE_TIMEOUT;
use crate::names::{STAGING_FOLDER, random_bits};
use crate::{Sharing, StorageError};

/// The file in the staging folder that holds the generation as a decimal number.
const GENERATION_FILE: &str = "generation";
const MAX_GENERATION_BYTES: u64 = 32;
/// The file in the root with which an administrator declares that the folder is the storage.
const ACCEPT_FILE: &str = ".argosy-accept";

/// Why the folder at a root may not be used.
#[explained]
#[derive(Debug, thiserror::Error)]
pub(super) enum RootError {
    #[error("`{root}` is not the folder that this storage has used")]
    #[hint(
        "mount its file system; only if this folder is meant to replace the storage, make the \
         node's user its owner and run `touch {root}/{ACCEPT_FILE}`"
    )]
    Replaced { root: String },
    #[error("the node's user may not write to `{root}`, so the folder cannot be accepted")]
    #[hint("make that user its owner")]
    NotOwned { root: String },
    #[error("the other nodes have another folder at `{root}`")]
    #[hint("mount the same file system on every node")]
    NotShared { root: String },
    #[error("the first probe of the storage has not finished")]
    NotProbed,
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl From<RootError> for StorageError {
    fn from(error: RootError) -> Self {
        match error {
            RootError::Storage(error) => error,
            refusal => Self::Io(refusal.explain()),
        }
    }
}

/// What this node knows about the roots of its storages. Every folder is admitted until [`enable`](Self::enable) is called.
#[derive(Default)]
pub(super) struct Roots {
    /// The file that keeps the generations across restarts.
    file: OnceLock<PathBuf>,
    /// Held while `file` is written.
    saving: Mutex<()>,
    by_path: Mutex<BTreeMap<String, RootState>>,
    probed: Condvar,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct RootState {
    /// The highest generation that this node has seen in the storage.
    generation: Option<u64>,
    /// The inode number of a root without a generation. Device numbers can change when the machine restarts.
    #[serde(default)]
    inode: Option<u64>,
    /// The revision of the storage that was last probed.
    revision: u64,
    /// The folder that was last found to be the storage.
    #[serde(skip)]
    verified: Option<RootIdentity>,
    /// What the latest probe has concluded.
    #[serde(skip)]
    sharing: Option<Sharing>,
}

impl RootState {
    fn can_decide(&self) -> bool {
        self.generation.is_some() || self.inode.is_some() || self.sharing.is_some()
    }
}

impl Roots {
    /// Starts to verify roots, and loads the generations from `file` if it exists.
    pub(super) fn enable(&self, file: PathBuf) -> io::Result<()> {
        match fs::read(&file) {
            Ok(json) => *self.by_path.lock() = serde_json::from_slice(&json)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        self.file.get_or_init(|| file);
        Ok(())
    }

    /// Returns whether `root` is known to be the storage. Does not block.
    pub(super) fn is_verified(&self, root: &Root, path: &str) -> bool {
        if self.file.get().is_none() {
            return true;
        }
        let Ok(identity) = root.identity() else { return false };
        let by_path = self.by_path.lock();
        by_path
            .get(path)
            .is_some_and(|state| state.verified == Some(identity) && state.sharing != Some(Sharing::Separate))
    }

    /// Fails if a probe or an operation has refused the folder at `path`, and none has admitted one since. Does not block.
    pub(super) fn check_not_refused(&self, path: &str) -> Result<(), RootError> {
        match self.by_path.lock().get(path) {
            Some(state) if state.sharing == Some(Sharing::Separate) => {
                Err(RootError::NotShared { root: path.to_owned() })
            }
            Some(state) if state.generation.is_some() && state.verified.is_none() => {
                Err(RootError::Replaced { root: path.to_owned() })
            }
            _ => Ok(()),
        }
    }

    /// Fails unless an operation may use `root`. For a new storage, waits for its first probe.
    pub(super) fn admit(&self, root: &Root, path: &str) -> Result<(), RootError> {
        if self.is_verified(root, path) {
            return Ok(());
        }
        let state = self.wait_for_state(path)?;
        self.verify(root, path, &state)?;
        if state.sharing == Some(Sharing::Separate) {
            return Err(RootError::NotShared { root: path.to_owned() });
        }
        self.set_verified(path, Some(root.identity()?));
        Ok(())
    }

    fn wait_for_state(&self, path: &str) -> Result<RootState, RootError> {
        let deadline = Instant::now() + FIRST_PROBE_TIMEOUT;
        let mut by_path = self.by_path.lock();
        loop {
            if let Some(state) = by_path.get(path).filter(|state| state.can_decide()) {
                return Ok(state.clone());
            }
            if self.probed.wait_until(&mut by_path, deadline).timed_out() {
                return Err(RootError::NotProbed);
            }
        }
    }

    fn state(&self, path: &str) -> RootState {
        self.by_path.lock().get(path).cloned().unwrap_or_default()
    }

    fn set_verified(&self, path: &str, identity: Option<RootIdentity>) {
        if let Some(state) = self.by_path.lock().get_mut(path) {
            state.verified = identity;
        }
    }

    fn verify(&self, root: &Root, path: &str, state: &RootState) -> Result<(), RootError> {
        let is_replaced = match (state.generation, state.verified) {
            (Some(expected), _) => read_generation(root)?.is_none_or(|found| found < expected),
            // A storage that has always been read-only has no generation, but what a missing mount leaves is empty.
            (None, Some(verified)) if state.sharing != Some(Sharing::Separate) => {
                verified != root.identity()? && is_empty(root)?
            }
            (None, None) if state.inode.is_some() => state.inode != Some(root.identity()?.inode) && is_empty(root)?,
            (None, _) => false,
        };
        if !is_replaced {
            return Ok(());
        }
        if state.generation.is_some() {
            self.set_verified(path, None);
        }
        Err(RootError::Replaced { root: path.to_owned() })
    }

    /// Fails if `root` is not the folder that the storage has used, unless an administrator has accepted it.
    pub(super) fn check(&self, root: &Root, storage: &Object<Storage>) -> Result<(), RootError> {
        let path = &storage.settings().root;
        let state = self.state(path);

        // The folder is still the same, so a program that cleans up old files has removed the generation.
        if let Some(generation) = state.generation
            && state.verified == Some(root.identity()?)
            && read_generation(root)?.is_none()
        {
            if !storage.spec.read_only {
                let _ = write_generation(root, generation, Existing::Keep);
            }
            return Ok(());
        }

        let result = self.verify(root, path, &state);
        let (Err(RootError::Replaced { .. }), Some(previous)) = (&result, state.generation) else {
            return result;
        };

        let folder = root.open_folder(b"")?;
        let Ok(accept_file) = sys::stat_uncached(&folder, ACCEPT_FILE.as_bytes()) else {
            return result;
        };

        if storage.spec.read_only {
            self.by_path.lock().remove(path);
            self.save();
            return Ok(());
        }

        // Nodes that find the file at the same time write the same number.
        let generation = generation_at(accept_file.ctime).max(previous.saturating_add(1));
        match write_generation(root, generation, Existing::Replace) {
            Err(StorageError::StorageDenied(_)) => return Err(RootError::NotOwned { root: path.clone() }),
            written => written?,
        }

        let _ = rustix::fs::unlinkat(&folder, ACCEPT_FILE, AtFlags::empty());
        tracing::info!(storage = %storage.name, root = path, "accepted another folder as the storage");
        Ok(())
    }

    /// Records the result of a probe of `root`, which has passed [`check`](Self::check).
    pub(super) fn conclude(&self, root: &Root, storage: &Object<Storage>, sharing: Sharing, now: UnixMillis) {
        let path = &storage.settings().root;
        let generation = match sharing {
            Sharing::Shared if !storage.spec.read_only => find_or_start_generation(root, now),
            _ => None,
        };
        let identity = root.identity().ok();

        let mut by_path = self.by_path.lock();
        let state = by_path.entry(path.clone()).or_default();
        let mut is_changed = generation > state.generation;
        if let Some(identity) = identity
            && storage.spec.read_only
        {
            is_changed |= state.inode.replace(identity.inode) != Some(identity.inode);
        }
        state.generation = state.generation.max(generation);
        state.revision = state.revision.max(storage.revision);

        // A probe that could not compare the nodes does not overrule one that could.
        if sharing != Sharing::Unknown || state.sharing.is_none() || storage.spec.read_only {
            state.sharing = Some(sharing);
        }
        drop(by_path);

        self.set_verified(path, identity);
        self.probed.notify_all();
        if is_changed {
            self.save();
        }
    }

    /// Forgets the roots that no storage of `view` has.
    pub(super) fn forget_unused(&self, view: &View) {
        let folders = view.storages.values().filter_map(|storage| storage.spec.posix());
        let used: BTreeSet<&str> = folders.map(|posix| posix.root.as_str()).collect();
        let mut by_path = self.by_path.lock();
        let count = by_path.len();
        // A node that has just started can have an older view.
        by_path.retain(|path, state| view.revision <= state.revision || used.contains(path.as_str()));
        let has_changed = by_path.len() < count;
        drop(by_path);
        if has_changed {
            self.save();
        }
    }

    fn save(&self) {
        let Some(file) = self.file.get() else { return };
        let _saving = self.saving.lock();
        let states = self.by_path.lock().clone();
        if let Err(error) = write_durably(file, &states) {
            tracing::warn!(file = %file.display(), %error, "failed to record the generations of the storages");
        }
    }
}

fn write_durably(file: &Path, states: &BTreeMap<String, RootState>) -> io::Result<()> {
    let temporary = file.with_extension("new");
    let mut output = fs::File::create(&temporary)?;
    output.write_all(&serde_json::to_vec(states)?)?;
    output.sync_all()?;
    fs::rename(&temporary, file)?;
    file.parent()
        .map_or(Ok(()), |folder| fs::File::open(folder)?.sync_all())
}

fn generation_at(time: UnixMillis) -> u64 {
    time.0.max(0).unsigned_abs()
}

fn is_empty(root: &Root) -> Result<bool, StorageError> {
    let entries = sys::read_dir(&root.open_folder(b"")?).map_err(|errno| map_errno("reading the root", errno))?;
    let mut entries = entries.map_while(Result::ok);
    Ok(entries.all(|entry| matches!(entry.file_name().to_bytes(), b"." | b"..")))
}

/// Returns the generation in the storage, after writing one if there is none. The next probe repeats a failed attempt.
fn find_or_start_generation(root: &Root, now: UnixMillis) -> Option<u64> {
    if let Some(generation) = read_generation(root).ok()? {
        return Some(generation);
    }
    // Another node may be faster.
    let _ = write_generation(root, generation_at(now), Existing::Keep);
    read_generation(root).ok()?
}

fn read_generation(root: &Root) -> Result<Option<u64>, StorageError> {
    let open = || {
        // NFS may have cached that the folder or the file does not exist.
        sys::stat_uncached(&root.fd, STAGING_FOLDER)?;
        let staging = root.open_at(STAGING_FOLDER, sys::REFERENCE | OFlags::DIRECTORY, 0)?;
        sys::stat_uncached(&staging, GENERATION_FILE.as_bytes())?;
        open_in(&staging, GENERATION_FILE, OFlags::RDONLY)
    };
    let file = match open() {
        Ok(file) => file,
        Err(Errno::NOENT) => return Ok(None),
        Err(errno) => return Err(map_errno("opening the generation of the storage", errno)),
    };
    let mut text = String::new();
    file.take(MAX_GENERATION_BYTES)
        .read_to_string(&mut text)
        .map_err(|error| StorageError::Io(Message::caused("reading the generation of the storage", &error)))?;
    Ok(text.trim().parse().ok())
}

/// What happens to a generation that the storage already has.
enum Existing {
    Keep,
    Replace,
}

fn write_generation(root: &Root, generation: u64, existing: Existing) -> Result<(), StorageError> {
    let failed = |errno| map_errno("writing the generation of the storage", errno);
    root.create_folder_all(STAGING_FOLDER, 0o700, |folder| sync_folder(folder).map_err(failed))?;
    let staging = root.open_folder(STAGING_FOLDER)?;
    // The cleanup removes a file with the name of a marker that is left behind.
    let temporary = super::probe::marker_name(random_bits()?.into());
    let write = || {
        let mut file = open_in(&staging, &temporary, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)?;
        writeln!(file, "{generation}").map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))?;
        sys::fsync(&file)?;
        let from = (&staging, temporary.as_bytes());
        let to = (&staging, GENERATION_FILE.as_bytes());
        match existing {
            Existing::Keep => sys::rename_no_replace(from, to, &Faults::default())?,
            Existing::Replace => rustix::fs::renameat(from.0, from.1, to.0, to.1)?,
        }
        sync_folder(&staging)
    };
    write().map_err(|errno| {
        let _ = rustix::fs::unlinkat(&staging, &temporary, AtFlags::empty());
        failed(errno)
    })
}

fn open_in(folder: &OwnedFd, name: &str, flags: OFlags) -> Result<fs::File, Errno> {
    let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::openat(folder, name, flags, Mode::from_raw_mode(0o600)).map(fs::File::from)
}

fn sync_folder(folder: &OwnedFd) -> Result<(), Errno> {
    match sys::fsync(open_in(folder, ".", OFlags::RDONLY | OFlags::DIRECTORY)?) {
        // Some network file systems cannot sync a folder.
        Err(Errno::INVAL | Errno::NOTSUP) => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use argosy_model::catalog::testing::object;

    use super::*;
    use crate::posix::sys::DataDirs;

    /// A node whose storage has its root at a symbolic link, which stands for a mount point.
    struct Fixture {
        folder: tempfile::TempDir,
        storage: Object<Storage>,
        roots: Roots,
    }

    impl Fixture {
        fn new() -> Self {
            let folder = tempfile::tempdir().unwrap();
            let storage = object("files", Storage::in_folder(folder.path().join("root")));
            let mut fixture = Self {
                folder,
                storage: Object::clone(&storage),
                roots: Roots::default(),
            };
            fixture.restart();
            fixture
        }

        fn restart(&mut self) {
            self.roots = Roots::default();
            self.roots.enable(self.folder.path().join("roots.json")).unwrap();
        }

        fn mount(&self, name: &str) -> PathBuf {
            let target = self.folder.path().join(name);
            fs::create_dir_all(&target).unwrap();
            let _ = fs::remove_file(self.path());
            symlink(&target, self.path()).unwrap();
            target
        }

        fn path(&self) -> &str {
            &self.storage.settings().root
        }

        fn root(&self) -> Root {
            Root::open(self.path(), &DataDirs::default()).unwrap()
        }

        fn probe(&self, sharing: Sharing) -> Result<(), RootError> {
            self.roots.check(&self.root(), &self.storage)?;
            self.roots.conclude(&self.root(), &self.storage, sharing, UnixMillis(5));
            Ok(())
        }

        fn admit(&self) -> Result<(), RootError> {
            self.roots.admit(&self.root(), self.path())
        }
    }

    #[test]
    fn folder_under_a_mount_is_refused_before_any_probe_and_after_a_restart() {
        let mut node = Fixture::new();
        node.mount("volume");
        node.probe(Sharing::Shared).unwrap();
        node.admit().unwrap();

        let empty = node.mount("empty");
        assert!(!node.roots.is_verified(&node.root(), node.path()));
        assert!(matches!(node.admit(), Err(RootError::Replaced { .. })));
        assert!(node.roots.check_not_refused(node.path()).is_err());
        node.restart();
        assert!(matches!(node.admit(), Err(RootError::Replaced { .. })));
        assert!(matches!(node.probe(Sharing::Shared), Err(RootError::Replaced { .. })));
        assert_eq!(fs::read_dir(empty).unwrap().count(), 0);

        node.mount("volume");
        node.admit().unwrap();
    }

    #[test]
    fn generation_that_was_cleaned_up_is_written_again() {
        let mut node = Fixture::new();
        let volume = node.mount("volume");
        node.probe(Sharing::Shared).unwrap();
        fs::remove_dir_all(volume.join(".argosy-staging")).unwrap();
        node.probe(Sharing::Shared).unwrap();
        node.restart();
        node.admit().unwrap();
    }

    #[test]
    fn accepted_folder_replaces_the_earlier_one() {
        let node = Fixture::new();
        node.mount("empty");
        node.probe(Sharing::Shared).unwrap();

        let accept_file = node.mount("volume").join(ACCEPT_FILE);
        fs::write(&accept_file, "").unwrap();
        node.probe(Sharing::Shared).unwrap();
        node.admit().unwrap();
        assert!(!accept_file.exists());

        node.mount("empty");
        assert!(matches!(node.admit(), Err(RootError::Replaced { .. })));
    }

    #[test]
    fn separate_folder_is_refused_until_a_probe_finds_it_shared() {
        let node = Fixture::new();
        let own = node.mount("own");
        for sharing in [Sharing::Separate, Sharing::Unknown] {
            node.probe(sharing).unwrap();
            assert!(matches!(node.admit(), Err(RootError::NotShared { .. })));
        }
        assert_eq!(fs::read_dir(own).unwrap().count(), 0);

        node.mount("volume");
        node.probe(Sharing::Shared).unwrap();
        node.admit().unwrap();
    }

    #[test]
    fn read_only_storage_is_refused_if_an_empty_folder_takes_its_place() {
        let mut node = Fixture::new();
        node.storage.spec.read_only = true;
        let file = node.mount("volume").join("file");
        node.probe(Sharing::Unknown).unwrap();
        node.admit().unwrap();
        fs::write(file, "").unwrap();

        node.mount("empty");
        assert!(matches!(node.admit(), Err(RootError::Replaced { .. })));
        node.restart();
        assert!(matches!(node.admit(), Err(RootError::Replaced { .. })));
        assert!(matches!(node.probe(Sharing::Unknown), Err(RootError::Replaced { .. })));
        node.mount("volume");
        node.admit().unwrap();
    }

    #[test]
    fn generation_is_forgotten_with_its_storage_but_not_for_an_older_view() {
        let mut node = Fixture::new();
        node.mount("volume");
        node.probe(Sharing::Shared).unwrap();
        node.mount("empty");
        for (revision, is_kept) in [(node.storage.revision - 1, true), (node.storage.revision + 1, false)] {
            let view = View {
                revision,
                ..View::default()
            };
            node.roots.forget_unused(&view);
            node.restart();
            assert_eq!(node.probe(Sharing::Shared).is_err(), is_kept);
        }
    }
}
