//! Test fixture with a temporary storage, a mutable view, nodes and sessions.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use argosy_events::Journal;
use argosy_model::catalog::archive::{ARCHIVE_FOLDER, ArchiveEntry, ArchiveReason};
use argosy_model::catalog::testing::object;
use argosy_model::catalog::{
    Account, AllowList, Grant, GrantScope, Mount, Operation, Operations, Storage, StoragePath, View,
};
use argosy_model::clock::Clock;
use argosy_model::ids::{Name, SessionId};
use argosy_model::path::VirtualPath;
use argosy_session::{Credential, NewSession, Principal, Registry, Session, testing};
use argosy_storage::names::STAGING_FOLDER;
use argosy_storage::posix::testing::Pool;
use argosy_storage::posix::{FaultPoint, Faults};
use bytes::Bytes;
use parking_lot::Mutex;
use rustix::io::Errno;
use tempfile::TempDir;

use crate::{Attributes, Listing, OpenFile, OpenOptions, Vfs, VfsError, VfsHooks};

/// A simulated cluster with the storage `disk` in a temporary folder and the accounts `alice` and `bob`.
pub(super) struct Fixture {
    pub(super) folder: TempDir,
    view: Arc<Mutex<Arc<View>>>,
    pub(super) clock: Clock,
    registry: Arc<Registry>,
    next_session: Mutex<u128>,
}

pub(super) fn path(text: &str) -> VirtualPath {
    VirtualPath::parse(text.as_bytes()).unwrap()
}

pub(super) fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

pub(super) fn mount(virtual_path: &str, folder: &str, grants: Option<Vec<Grant>>) -> Mount {
    Mount {
        path: path(virtual_path),
        storage: name("disk").into(),
        folder: path(folder),
        scanner: None,
        after_download: Default::default(),
        grants: grants.unwrap_or_else(|| Vec::from_iter((virtual_path == "/").then(Grant::full_access))),
        quota: Default::default(),
    }
}

pub(super) fn grant(virtual_path: &str, allow: &[Operation]) -> Grant {
    Grant {
        scope: GrantScope::Below(path(virtual_path)),
        allow: allow.iter().copied().collect(),
        deny: Operations::NONE,
    }
}

pub(super) fn account(home: &str) -> Account {
    Account {
        enabled: true,
        expires_at: None,
        password: None,
        keys: Vec::new(),
        home: Some(mount("/", home, None)),
        mounts: Vec::new(),
        allowed_networks: AllowList::Any,
        max_sessions: None,
        ..Account::default()
    }
}

impl Fixture {
    pub(super) fn new() -> Self {
        Self::in_folder(tempfile::tempdir().unwrap())
    }

    /// Returns a fixture on tmpfs, for tests that need many. Freeing the blocks of a folder can take long on a disk.
    pub(super) fn in_memory() -> Self {
        Self::in_folder(tempfile::tempdir_in("/dev/shm").unwrap())
    }

    pub(super) fn in_folder(folder: TempDir) -> Self {
        // No test can observe whether data has reached the disk. Calls to fsync are still counted and can fail.
        Faults::skip_fsync();
        let fixture = Self {
            folder,
            view: Arc::default(),
            // The clock is fixed so that an upload becomes idle only when a test advances it, not when the machine is
            // slow.
            clock: Clock::fixed(Clock::system().now()),
            registry: Arc::default(),
            next_session: Mutex::new(1),
        };
        let storage = Storage::in_folder(fixture.root());
        fixture.update_view(|view| {
            view.storages.insert(name("disk"), object("disk", storage));
        });
        fixture.set_account("alice", account("/alice"));
        fixture.set_account("bob", account("/bob"));
        fixture
    }

    pub(super) fn root(&self) -> &Path {
        self.folder.path()
    }

    /// Modifies the view and increments its revision.
    pub(super) fn update_view(&self, change: impl FnOnce(&mut View)) {
        let mut current = self.view.lock();
        let mut view = View::clone(&current);
        view.revision += 1;
        change(&mut view);
        *current = Arc::new(view);
    }

    pub(super) fn set_account(&self, account_name: &str, spec: Account) {
        self.update_view(|view| {
            view.accounts.insert(name(account_name), object(account_name, spec));
        });
    }

    pub(super) fn update_storage(&self, change: impl FnOnce(&mut Storage)) {
        self.update_view(|view| {
            let mut spec = view.storages.get("disk").unwrap().spec.clone();
            change(&mut spec);
            view.storages.insert(name("disk"), object("disk", spec));
        });
    }

    /// Adds a storage located at `root`.
    pub(super) fn add_storage(&self, storage_name: &str, root: &Path) {
        self.update_view(|view| {
            let mut spec = view.storages.get("disk").unwrap().spec.clone();
            spec.posix_mut().root = root.display().to_string();
            view.storages.insert(name(storage_name), object(storage_name, spec));
        });
    }

    /// Resets `alice` to an account with these grants on her home.
    pub(super) fn set_grants(&self, grants: Vec<Grant>) {
        let mut spec = account("/alice");
        spec.home = Some(mount("/", "/alice", Some(grants)));
        self.set_account("alice", spec);
    }

    /// Resets `alice` to an account that may also create links in her home.
    pub(super) fn allow_links(&self) {
        self.set_grants(vec![grant("/", &Operation::ALL)]);
    }

    pub(super) fn node(&self, id: u64) -> Vfs {
        self.node_with_faults(id, Faults::default())
    }

    pub(super) fn node_with_faults(&self, id: u64, faults: Faults) -> Vfs {
        self.node_with(id, Journal::default(), faults)
    }

    /// Returns a node that records events in `journal`.
    pub(super) fn node_with_journal(&self, journal: Journal) -> Vfs {
        self.node_with(1, journal, Faults::default())
    }

    pub(super) fn node_with(&self, id: u64, journal: Journal, faults: Faults) -> Vfs {
        let view = self.view.clone();
        let source = Arc::new(move || view.lock().clone());
        Vfs::with_faults(source, self.clock.clone(), journal, id, VfsHooks::default(), faults)
    }

    pub(super) fn node_with_hooks(&self, hooks: VfsHooks) -> Vfs {
        self.numbered_node(1, hooks)
    }

    pub(super) fn numbered_node(&self, id: u64, hooks: VfsHooks) -> Vfs {
        let view = self.view.clone();
        let source = Arc::new(move || view.lock().clone());
        Vfs::new(source, self.clock.clone(), Journal::default(), id, hooks)
    }

    /// Returns a node on which `point` fails with `errno`.
    pub(super) fn node_failing(&self, point: FaultPoint, errno: Errno) -> Vfs {
        self.node_with_faults(
            1,
            Faults::from_hook(move |fault_point| (fault_point == point).then_some(errno)),
        )
    }

    pub(super) fn session(&self, account: &str) -> Arc<Session> {
        self.session_with_credential(account, Credential::Password { hash_digest: [0; 32] })
    }

    pub(super) fn session_with_credential(&self, account: &str, credential: Credential) -> Arc<Session> {
        self.session_of(Principal::local(name(account), credential))
    }

    pub(super) fn session_of(&self, principal: Principal) -> Arc<Session> {
        let mut next = self.next_session.lock();
        *next += 1;
        let new = NewSession {
            principal,
            ..testing::new()
        };
        self.registry.register(SessionId(*next), new).unwrap().session().clone()
    }

    /// Returns the disk location of a path in `alice`'s home.
    pub(super) fn on_disk(&self, rel: &str) -> PathBuf {
        self.root().join("alice").join(rel)
    }

    /// Writes a file in `alice`'s home, bypassing the VFS.
    pub(super) fn write_file(&self, rel: &str, content: &[u8]) {
        let path = self.on_disk(rel);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }

    /// Reads a file in `alice`'s home, bypassing the VFS. Returns `None` if it does not exist.
    pub(super) fn read_file(&self, rel: &str) -> Option<Vec<u8>> {
        std::fs::read(self.on_disk(rel)).ok()
    }

    /// Returns why each file in the archive is there, and what it holds as stored. They are sorted by that.
    pub(super) fn archived(&self) -> Vec<(ArchiveReason, Vec<u8>)> {
        let mut folders = vec![self.root().join(ARCHIVE_FOLDER)];
        let mut files = Vec::new();

        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder).into_iter().flatten() {
                let file = entry.unwrap().path();
                if file.is_dir() {
                    folders.push(file);
                    continue;
                }

                let relative = file.strip_prefix(self.root()).unwrap().to_str().unwrap();
                let location = StoragePath::new(&name("disk"), &path(relative));
                let entry = ArchiveEntry::parse(&View::default(), &location).unwrap();
                files.push((entry.reason, std::fs::read(file).unwrap()));
            }
        }
        files.sort_by(|a, b| a.1.cmp(&b.1));
        files
    }

    /// Returns the staged files of all accounts.
    pub(super) fn staged_files(&self) -> Vec<PathBuf> {
        let staging = self.root().join(String::from_utf8(STAGING_FOLDER.to_vec()).unwrap());
        let Ok(accounts) = std::fs::read_dir(staging) else {
            return Vec::new();
        };
        accounts
            .flat_map(|account| std::fs::read_dir(account.unwrap().path()).into_iter().flatten())
            .map(|file| file.unwrap().path())
            .collect()
    }
}

/// A session on a node, with shorthands for VFS operations.
#[derive(Clone)]
pub(super) struct User {
    pub(super) vfs: Vfs,
    pub(super) session: Arc<Session>,
}

/// Returns options that create or truncate a file.
pub(super) fn writing() -> OpenOptions {
    OpenOptions {
        write: true,
        create: true,
        truncate: true,
        ..OpenOptions::default()
    }
}

/// Returns options that write without truncating, and create the file if it is missing.
pub(super) fn resuming() -> OpenOptions {
    OpenOptions {
        truncate: false,
        ..writing()
    }
}

/// Returns read-only options.
pub(super) fn reading() -> OpenOptions {
    OpenOptions {
        read: true,
        ..OpenOptions::default()
    }
}

impl User {
    pub(super) fn new(fixture: &Fixture, vfs: &Vfs, account: &str) -> Self {
        Self {
            vfs: vfs.with_resume(),
            session: fixture.session(account),
        }
    }

    /// Returns a session of `alice` on a new instance of node 1.
    pub(super) fn alice(fixture: &Fixture) -> Self {
        Self::new(fixture, &fixture.node(1), "alice")
    }

    pub(super) async fn open(&self, virtual_path: &str, options: &OpenOptions) -> Result<OpenFile, VfsError> {
        self.vfs.open(&self.session, &path(virtual_path), options).await
    }

    /// Starts an upload and writes `content`.
    pub(super) async fn start_upload(&self, virtual_path: &str, content: &[u8]) -> OpenFile {
        let file = self.open(virtual_path, &writing()).await.unwrap();
        file.write_at(0, Bytes::copy_from_slice(content)).await.unwrap();
        file
    }

    pub(super) async fn upload(&self, virtual_path: &str, content: &[u8]) -> Result<(), VfsError> {
        let file = self.open(virtual_path, &writing()).await?;
        file.write_at(0, Bytes::copy_from_slice(content)).await?;
        file.commit().await
    }

    pub(super) async fn download(&self, virtual_path: &str) -> Result<Vec<u8>, VfsError> {
        let file = self.open(virtual_path, &reading()).await?;
        let mut content = Vec::new();
        loop {
            let chunk = file.read_at(content.len() as u64, 32 * 1024).await?;
            if chunk.is_empty() {
                file.commit().await?;
                return Ok(content);
            }
            content.extend_from_slice(&chunk);
        }
    }

    pub(super) async fn lstat(&self, virtual_path: &str) -> Result<Attributes, VfsError> {
        self.vfs.attributes(&self.session, &path(virtual_path), false).await
    }

    /// Returns the number of bytes that are stored.
    pub(super) async fn size(&self, virtual_path: &str) -> Result<u64, VfsError> {
        let vfs = self.vfs.with_resume();
        let found = vfs.attributes(&self.session, &path(virtual_path), false).await?;
        Ok(self.stored_size(&path(virtual_path), &found).await)
    }

    /// Returns the size of what was `seen` at `path`. A partial upload is reported as shorter than it is.
    async fn stored_size(&self, path: &argosy_model::path::VirtualPath, seen: &Attributes) -> u64 {
        if seen.file_type != crate::FileType::Partial {
            return seen.size;
        }
        let context = self.vfs.context(&self.session);
        let mounted = argosy_storage::Policy::locate(&context, path).unwrap().unwrap();
        context.stat_stored(mounted).await.unwrap().size
    }

    pub(super) async fn remove(&self, virtual_path: &str) -> Result<(), VfsError> {
        self.vfs.remove(&self.session, &path(virtual_path)).await
    }

    pub(super) async fn rename(&self, from: &str, to: &str, overwrite: bool) -> Result<(), VfsError> {
        self.vfs.rename(&self.session, &path(from), &path(to), overwrite).await
    }

    pub(super) async fn create_folder(&self, virtual_path: &str) -> Result<(), VfsError> {
        self.vfs.create_folder(&self.session, &path(virtual_path), None).await
    }

    pub(super) async fn list(&self, virtual_path: &str) -> Result<Listing, VfsError> {
        self.vfs.list(&self.session, &path(virtual_path)).await
    }

    /// Returns the sorted names and sizes of a folder's entries.
    pub(super) async fn names(&self, virtual_path: &str) -> Vec<(String, u64)> {
        let mut listing = self.list(virtual_path).await.unwrap();
        let mut names = Vec::new();
        loop {
            let entries = listing.next(3).await.unwrap();
            if entries.is_empty() {
                names.sort();
                return names;
            }
            for entry in entries {
                names.push((
                    String::from_utf8_lossy(&entry.name).into_owned(),
                    self.stored_size(&path(virtual_path).join(&entry.name).unwrap(), &entry.attributes)
                        .await,
                ));
            }
        }
    }

    /// Drops a file without committing it and waits for its cleanup.
    pub(super) async fn interrupt(&self, file: OpenFile) {
        drop(file);
        self.settle().await;
    }

    fn pool(&self) -> Pool {
        let view = (self.vfs.inner.view)();
        argosy_storage::posix::testing::pool(&self.vfs.inner.posix, view.storages.get(&name("disk")).unwrap())
    }

    /// Occupies every pool thread until the caller waits on the returned barrier. Storage operations block until then.
    pub(super) fn block_pool(&self) -> Arc<std::sync::Barrier> {
        use crate::limits::MAX_POOL_THREADS;
        let barrier = Arc::new(std::sync::Barrier::new(MAX_POOL_THREADS + 1));
        for _ in 0..MAX_POOL_THREADS {
            let barrier = barrier.clone();
            let job = move || {
                barrier.wait();
                Ok(())
            };
            drop(self.pool().start(job));
        }
        barrier
    }

    /// Waits until all jobs previously submitted to the pool have finished.
    pub(super) async fn settle(&self) {
        use crate::limits::MAX_POOL_THREADS;
        // Each job occupies one thread until all of them are running. By then, every earlier job has finished.
        let barrier = Arc::new(std::sync::Barrier::new(MAX_POOL_THREADS));
        let jobs: Vec<_> = (0..MAX_POOL_THREADS)
            .map(|_| {
                let pool = self.pool();
                let barrier = barrier.clone();
                tokio::spawn(async move {
                    pool.run(move || {
                        barrier.wait();
                        Ok(())
                    })
                    .await
                })
            })
            .collect();
        for job in jobs {
            job.await.unwrap().unwrap();
        }
        // Let the tasks that were waiting for those jobs record their events.
        tokio::task::yield_now().await;
    }
}
