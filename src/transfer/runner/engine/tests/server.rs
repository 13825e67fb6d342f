//! A partner's server in memory. Each request takes a few milliseconds, and a rename replaces its target.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::Storage;
use argosy_model::clock::{Clock, UnixMillis};
use argosy_remote::backend::RemoteBackend;
use argosy_remote::client::{
    Client, Connector, Listing, Observer, Reader, RemoteAttributes, RemoteEntry, RemoteError, WriteMode, Writer,
};
use argosy_remote::pool::Pool;
use argosy_remote::probe::Probe;
use argosy_storage::names::split;
use argosy_storage::{Backend, Environment, FileType};
use argosy_util::task::dyn_async;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

/// A file. Its open writers follow it through renames.
#[derive(Clone, Default)]
pub struct File(Arc<Mutex<(String, i64)>>);

impl File {
    pub fn content(&self) -> String {
        self.0.lock().0.clone()
    }
}

/// Receives the path of a file that is removed or renamed, and its new path.
pub type ChangeHook = Arc<dyn Fn(&str, Option<&str>) + Send + Sync>;

/// The files by path, and how the server misbehaves. Every folder exists.
#[derive(Default)]
pub struct Disk {
    pub files: BTreeMap<String, File>,
    /// The contents that the server has removed as soon as they were uploaded.
    pub collected: Vec<String>,
    pub downloads: usize,
    pub listings: u64,
    pub deletes_downloads: bool,
    /// Each download fails after this many bytes, and is then treated as ended.
    pub breaks_after: Option<usize>,
    /// Is called at the end of each download.
    pub on_download: Option<Arc<dyn Fn() + Send + Sync>>,
    pub on_change: Option<ChangeHook>,
    /// How much too small the reported sizes are.
    pub missing_bytes: u64,
    pub collects_uploads: bool,
    pub denies_deletion: bool,
    /// Each attempt to connect fails with this.
    pub connect_error: Option<RemoteError>,
    /// No file can be renamed to a name that contains this.
    pub refused_names: Option<&'static str>,
    /// Lookups report one byte more than listings.
    pub has_unstable_sizes: bool,
    /// The state of the random numbers.
    pub seed: u64,
}

impl Disk {
    pub fn random(&mut self, bound: u64) -> u64 {
        self.seed = self
            .seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.seed >> 33) % bound
    }
}

/// Clones share the files.
#[derive(Clone, Default)]
pub struct Server {
    pub disk: Arc<Mutex<Disk>>,
    pub clock: Clock,
}

impl Server {
    pub fn new(clock: Clock) -> Self {
        Self {
            clock,
            ..Self::default()
        }
    }

    pub fn disk(&self) -> MutexGuard<'_, Disk> {
        self.disk.lock()
    }

    pub fn backend(&self, storage: &Storage, environment: Environment) -> Arc<dyn Backend> {
        let pool = Pool::new(Arc::new(self.clone()), 8, Duration::from_secs(30), Arc::new(|_| {}));
        let probe = Arc::new(Probe::new(pool.clone(), None, false));
        Arc::new(RemoteBackend::new(
            &storage.backend,
            storage.remote().unwrap(),
            pool,
            probe,
            environment,
        ))
    }

    /// Creates or replaces a file.
    pub fn create(&self, path: &str, content: &str) -> File {
        let file = File::default();
        self.append(&file, content);
        self.disk().files.insert(path.to_owned(), file.clone());
        file
    }

    /// Times have a resolution of one second, as in SFTP.
    pub fn append(&self, file: &File, content: &str) {
        let mut file = file.0.lock();
        *file = (file.0.clone() + content, self.clock.now().0 / 1000 * 1000);
    }

    /// Returns `NAME=CONTENT` for each file in a folder.
    pub fn read(&self, folder: &str) -> Vec<String> {
        let describe = |(path, file): (&String, &File)| {
            Some(format!(
                "{}={}",
                path.strip_prefix(folder)?.strip_prefix('/')?,
                file.content()
            ))
        };
        self.disk().files.iter().filter_map(describe).collect()
    }

    fn report_change(&self, from: &[u8], to: Option<&[u8]>) {
        let hook = self.disk().on_change.clone();
        hook.inspect(|hook| hook(&text(from), to.map(text).as_deref()));
    }

    async fn wait(&self) {
        let millis = 1 + self.disk().random(8);
        tokio::time::sleep(Duration::from_millis(millis)).await;
    }

    async fn find(&self, path: &[u8]) -> Result<File, RemoteError> {
        self.wait().await;
        self.disk().files.get(&text(path)).cloned().ok_or(RemoteError::NotFound)
    }
}

fn text(path: &[u8]) -> String {
    String::from_utf8(path.to_vec()).unwrap()
}

fn attributes(file: &File, missing_bytes: u64) -> RemoteAttributes {
    let (content, time) = &*file.0.lock();
    RemoteAttributes {
        file_type: FileType::File,
        size: Some(content.len() as u64 - missing_bytes),
        modified: Some(UnixMillis(*time)),
        mode: None,
    }
}

#[dyn_async]
impl Connector for Server {
    async fn connect(&self, _: &Observer) -> Result<Box<dyn Client>, RemoteError> {
        if let Some(error) = self.disk().connect_error.clone() {
            return Err(error);
        }
        Ok(Box::new(self.clone()))
    }
}

#[dyn_async]
impl Client for Server {
    fn is_usable(&self) -> bool {
        true
    }

    async fn ping(&self) -> Result<(), RemoteError> {
        Ok(())
    }

    async fn stat(&self, path: &[u8]) -> Result<RemoteAttributes, RemoteError> {
        let file = self.find(path).await?;
        let found = attributes(&file, self.disk().missing_bytes);
        let size = found.size.map(|size| size + u64::from(self.disk().has_unstable_sizes));
        Ok(RemoteAttributes { size, ..found })
    }

    async fn list(&self, folder: &[u8]) -> Result<Box<dyn Listing>, RemoteError> {
        self.wait().await;
        self.disk().listings += 1;
        let missing_bytes = self.disk().missing_bytes;
        let entry = |(path, file): (&String, &File)| {
            let (parent, name) = split(path.as_bytes());
            (parent == folder).then(|| RemoteEntry {
                name: Bytes::copy_from_slice(name),
                attributes: attributes(file, missing_bytes),
            })
        };
        Ok(Box::new(Entries(self.disk().files.iter().filter_map(entry).collect())))
    }

    async fn read(&self, path: &[u8], offset: u64) -> Result<Box<dyn Reader>, RemoteError> {
        let file = self.find(path).await?;
        self.disk().downloads += 1;
        Ok(Box::new(Open {
            server: self.clone(),
            path: text(path),
            file,
            offset: offset as usize,
            start: offset as usize,
        }))
    }

    async fn write(&self, path: &[u8], mode: WriteMode) -> Result<Box<dyn Writer>, RemoteError> {
        if mode == WriteMode::New && self.find(path).await.is_ok() {
            return Err(RemoteError::Exists);
        }
        self.wait().await;
        let file = self.create(&text(path), "");
        Ok(Box::new(Open {
            server: self.clone(),
            path: text(path),
            file,
            offset: 0,
            start: 0,
        }))
    }

    /// Like the FTP client, this looks first and then sends a request that would replace a file.
    async fn rename(&self, from: &[u8], to: &[u8], replace: bool) -> Result<(), RemoteError> {
        if !replace && self.find(to).await.is_ok() {
            return Err(RemoteError::Exists);
        }
        self.wait().await;
        let is_refused = self.disk().refused_names.is_some_and(|part| text(to).contains(part));
        if is_refused || text(to).contains("refused") && !text(to).contains("aside") {
            return Err(RemoteError::Failed("this name is not allowed".to_owned()));
        }
        self.report_change(from, Some(to));
        let files = &mut self.disk().files;
        let file = files.remove(&text(from)).ok_or(RemoteError::NotFound)?;
        files.insert(text(to), file);
        Ok(())
    }

    async fn remove(&self, path: &[u8]) -> Result<(), RemoteError> {
        self.wait().await;
        if self.disk().denies_deletion {
            return Err(RemoteError::Denied("no deletions".to_owned()));
        }
        self.report_change(path, None);
        self.disk()
            .files
            .remove(&text(path))
            .map(drop)
            .ok_or(RemoteError::NotFound)
    }

    async fn create_folder(&self, _: &[u8]) -> Result<(), RemoteError> {
        Err(RemoteError::Exists)
    }

    async fn remove_folder(&self, _: &[u8]) -> Result<(), RemoteError> {
        Err(RemoteError::Unsupported("removing folders"))
    }

    async fn set_times(&self, _: &[u8], _: UnixMillis, _: UnixMillis) -> Result<(), RemoteError> {
        Err(RemoteError::Unsupported("setting times"))
    }
}

struct Entries(Vec<RemoteEntry>);

#[dyn_async]
impl Listing for Entries {
    async fn next(&mut self) -> Result<Vec<RemoteEntry>, RemoteError> {
        Ok(std::mem::take(&mut self.0))
    }
}

struct Open {
    server: Server,
    path: String,
    file: File,
    offset: usize,
    start: usize,
}

#[dyn_async]
impl Reader for Open {
    async fn next(&mut self) -> Result<Option<Bytes>, RemoteError> {
        self.server.wait().await;
        let mut data = Bytes::from(self.file.content().split_off(self.offset));
        let has_more = !data.is_empty();
        let limit = self.server.disk().breaks_after;
        if let Some(limit) = limit {
            data.truncate(self.start + limit - self.offset);
        }
        self.offset += data.len();
        let on_download = self.server.disk().on_download.take_if(|_| data.is_empty());
        on_download.inspect(|hook| hook());
        let mut disk = self.server.disk();
        if data.is_empty() && disk.deletes_downloads {
            disk.files.retain(|_, file| !Arc::ptr_eq(&file.0, &self.file.0));
        }
        if data.is_empty() && has_more {
            return Err(RemoteError::NotFound);
        }
        Ok(Some(data).filter(|data| !data.is_empty()))
    }
}

#[dyn_async]
impl Writer for Open {
    async fn write(&mut self, data: Bytes) -> Result<(), RemoteError> {
        self.server.wait().await;
        self.server.append(&self.file, &text(&data));
        Ok(())
    }

    async fn finish(self: Box<Self>) -> Result<(), RemoteError> {
        self.server.wait().await;
        let mut disk = self.server.disk();
        if disk.collects_uploads {
            disk.files.remove(&self.path);
            disk.collected.push(self.file.content());
        }
        Ok(())
    }
}
