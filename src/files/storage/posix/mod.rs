//! The backend for storages on a local disk or a shared file system.
//!
//! - If a path goes through a symbolic link, the resolved path is authorized too.
//! - A new or truncated file is staged in the hidden folder `.argosy-staging` at the storage root and published on
//!   commit. A storage must therefore be a single file system.
//! - Writing to an existing file without truncating it is a *rewrite*. It is staged until it turns out to be either a
//!   replacement, which is published like any upload, or an edit, which is made in place.
//! - A staged upload becomes a *partial upload* when its session releases it or after `UPLOAD_IDLE_MILLIS`
//!   without a write. The account can see a partial upload, remove it, or resume it by opening it for writing without
//!   truncation.
//! - Resuming takes an upload over from its current writer, on any node, by renaming the staged file with a higher
//!   generation. The old writer checks the name before each write and can publish or delete only through that name, so
//!   it gets [`StorageError::TakenOver`]. If another node may still be writing, the upload resumes in a copy, so that an
//!   in-flight write on that node cannot reach the published file. An upload that was released and retained resumes in
//!   the same file.
//! - A read-only handle never publishes. If several handles write to one upload, each commit publishes the current
//!   content.
//! - Blocking work runs on a per-storage thread pool. Only work that is served from memory runs on the caller's thread:
//!   reads from the page cache, and cached lookups and opens for reading on local file systems.
//!
//! `backend` and `handle` implement the interface. They call the operations (`open`, `file`, `path_ops` and so on),
//! which use `staged`, which uses `resolve`, `pool` and the system calls in `sys`.

mod archive;
mod backend;
mod case;
mod fast_path;
mod file;
mod handle;
mod listing;
mod open;
mod path_ops;
mod pool;
mod probe;
mod properties;
mod rename_link;
mod resolve;
mod resumable;
mod roots;
mod staged;
mod sync;
mod sys;
pub mod testing;
mod transfer;
mod write_queue;

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use argosy_model::catalog::{Object, PosixStorage, Storage, View};
use argosy_model::ids::Name;
use parking_lot::RwLock;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use self::case::CaseSensitivity;
pub use self::case::may_be_alias;
use self::pool::{Pool, Pools};
use self::resolve::OpContext;
use self::roots::Roots;
use self::staged::registry::UploadRegistry;
use self::sys::{DataDirs, FsKind, Root};
pub use self::sys::{FaultPoint, Faults};
use crate::{Backend, Environment, Observation, Request, StorageError};

/// The state that the POSIX storages of a node share. Open uploads and thread pools outlive changes to a storage's
/// settings, and several storages may have the same root.
pub struct Posix {
    env: Environment,
    pools: Pools,
    uploads: UploadRegistry,
    folder_syncs: sync::FolderSyncs,
    case_sensitivity: CaseSensitivity,
    data_dirs: DataDirs,
    roots: Roots,
    /// The roots that the probe has found on a network file system. There, `fstatfs` is a request to every server.
    network_roots: RwLock<HashSet<String>>,
    faults: Faults,
}

impl Posix {
    /// Creates the state of one node.
    pub fn new(env: Environment, faults: Faults) -> Arc<Self> {
        Arc::new(Self {
            env,
            pools: Pools::default(),
            uploads: UploadRegistry::default(),
            folder_syncs: sync::FolderSyncs::default(),
            case_sensitivity: CaseSensitivity::default(),
            data_dirs: DataDirs::default(),
            roots: Roots::default(),
            network_roots: RwLock::default(),
            faults,
        })
    }

    /// Returns the backend of a storage of the type `posix`.
    pub fn backend(self: &Arc<Self>, storage: Arc<Object<Storage>>) -> Arc<dyn Backend> {
        Arc::new(backend::PosixBackend {
            posix: self.clone(),
            storage,
        })
    }

    /// Sets the data directories of `node`, given with symbolic links resolved. A storage that contains one of them, or
    /// is inside one, is unhealthy and cannot be used.
    pub fn set_data_dirs(&self, node: u64, dirs: Vec<PathBuf>) {
        self.data_dirs.set(node, dirs);
    }

    /// Makes every operation verify that the folder at the root is the storage, as the probes have found it. What they
    /// find is kept in `file`.
    ///
    /// # Errors
    /// Fails if `file` exists and cannot be read.
    pub fn verify_roots(&self, file: PathBuf) -> std::io::Result<()> {
        self.roots.enable(file)
    }

    /// Fails if the folder at the root of `storage` is known not to be the storage. Does not block.
    pub fn check_not_refused(&self, storage: &Object<Storage>) -> Result<(), StorageError> {
        match storage.spec.posix() {
            Some(posix) => Ok(self.roots.check_not_refused(&posix.root)?),
            None => Ok(()),
        }
    }

    /// Forgets the folders that no storage of `view` has any more. Blocks while it writes a file.
    pub fn forget_unused_roots(&self, view: &View) {
        self.roots.forget_unused(view);
    }

    fn context(self: &Arc<Self>, request: &Request) -> OpContext {
        OpContext {
            posix: self.clone(),
            caller: request.caller.clone(),
        }
    }

    fn pool(&self, storage: &Object<Storage>) -> Pool {
        self.pools.get(storage, Instant::now)
    }

    fn observe(&self, storage: &Name, observation: Observation<'_>) {
        self.env.monitor.observe(storage, observation);
    }

    fn is_on_network(&self, storage: &Object<Storage>) -> bool {
        self.network_roots.read().contains(&storage.settings().root)
    }

    /// Opens the root of a storage, unless another folder has taken its place.
    fn open_verified_root(&self, storage: &Object<Storage>) -> Result<Root, StorageError> {
        let path = &storage.settings().root;
        let root = Root::open(path, &self.data_dirs)?;
        self.roots.admit(&root, path)?;
        Ok(root)
    }

    /// Like [`open_verified_root`](Self::open_verified_root), and reports whether the root is there.
    fn open_root(&self, storage: &Object<Storage>) -> Result<Root, StorageError> {
        let opened = self.open_verified_root(storage);
        let observation = opened
            .as_ref()
            .map_or_else(Observation::Unreachable, |_| Observation::Reachable);
        self.observe(&storage.name, observation);
        let mut root = opened?;
        root.fs_kind = self.is_on_network(storage).then_some(FsKind::Other);
        Ok(root)
    }
}

/// Access to the settings that only a POSIX storage has.
trait PosixSettings {
    /// For another type of storage, the root is empty and cannot be opened.
    fn settings(&self) -> &PosixStorage;
}

impl PosixSettings for Object<Storage> {
    fn settings(&self) -> &PosixStorage {
        static NONE: LazyLock<PosixStorage> = LazyLock::new(PosixStorage::default);
        self.spec.posix().unwrap_or_else(|| &NONE)
    }
}

/// Returns the user ID and group ID that own new files.
pub fn file_owner() -> (u32, u32) {
    (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw())
}

/// Raises the process's soft limit on file descriptors to the hard limit, and returns the result, if it is finite.
///
/// The usual soft limit of 1,024 exists only for programs that cannot handle higher descriptor numbers.
pub fn raise_descriptor_limit() -> Option<u64> {
    /// macOS reports no hard limit, but may refuse a soft limit above its `OPEN_MAX`.
    const WITHOUT_HARD_LIMIT: u64 = 10_240;

    let limit = getrlimit(Resource::Nofile);
    let highest = limit.maximum.unwrap_or(WITHOUT_HARD_LIMIT);
    let raised = Rlimit {
        current: limit.current.map(|current| current.max(highest)),
        maximum: limit.maximum,
    };
    match setrlimit(Resource::Nofile, raised) {
        Ok(()) => raised.current,
        Err(_) => limit.current,
    }
}
