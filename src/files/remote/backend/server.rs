//! Paths, lookups and renames on the server.
//!
//! No function waits for a connection while it holds one, so operations cannot block each other.

use std::hash::{DefaultHasher, Hasher};
use std::ops::Deref;
use std::sync::Arc;

use argosy_model::catalog::RemoteSettings;
use argosy_model::clock::UnixMillis;
use argosy_model::path::{MAX_COMPONENT_BYTES, fold_case, windows};
use argosy_storage::names::{join, random_bits, split};
use argosy_storage::{ASIDE_PREFIX, Attributes, Environment, FileType, MountedPath, Restriction, StorageError};
use argosy_util::error::Explain;
use futures_util::future::BoxFuture;

use super::listing::Entries;
use crate::client::{Audience, Client, Reader, RemoteAttributes, RemoteError};
use crate::pool::{Lease, Pool};

/// The beginning of every temporary name.
const TEMPORARY_PREFIX: &str = ".argosy-";
/// The end of every temporary name.
const TEMPORARY_SUFFIX: &str = ".tmp";
/// Number of locks among which the names are divided.
pub(super) const NAME_LOCKS: usize = 256;

/// What the backend and its open files share.
pub(super) struct Server {
    pub(super) settings: RemoteSettings,
    /// Whether an upload is one HTTP request, which cannot be continued.
    pub(super) is_http: bool,
    /// Whether the server has no operations on folders, and may not support ranges.
    pub(super) is_plain_http: bool,
    /// Whether only a listing shows that a name is free.
    pub(super) is_ftp: bool,
    pub(super) environment: Environment,
    pub(super) pool: Arc<Pool>,
    /// Has one more reference for each connection that is in use or awaited.
    pub(super) demand: Arc<()>,
    /// See [`lock_name`](Self::lock_name).
    pub(super) names: Vec<tokio::sync::Mutex<()>>,
}

/// A connection in use.
pub(super) struct Connection {
    lease: Lease,
    _demand: Arc<()>,
}

impl Deref for Connection {
    type Target = dyn Client;

    fn deref(&self) -> &Self::Target {
        &*self.lease
    }
}

/// Returns whether `name` may be that of an unfinished upload, also on a server that ignores case.
pub(super) fn is_temporary(name: &[u8]) -> bool {
    let has = |name: &[u8], part: &str| name.windows(part.len()).any(|window| window == part.as_bytes());
    name.starts_with(b".") && !name.starts_with(ASIDE_PREFIX.as_bytes()) && {
        let name = fold_case(name);
        name.starts_with(TEMPORARY_PREFIX.as_bytes()) && has(&name, TEMPORARY_SUFFIX)
    }
}

/// Returns whether `name` can only mean an entry of its folder. Other names that are ambiguous on Windows are
/// valid, so that existing files on other servers can be read and removed.
pub(super) fn is_valid(name: &[u8]) -> bool {
    name.len() <= MAX_COMPONENT_BYTES
        && !name.contains(&0)
        && windows::components(name).count() == 1
        && !windows::trim_end(name).is_empty()
}

/// Returns the path of `name` in the folder that contains `path`.
pub(super) fn sibling(path: &[u8], name: &[u8]) -> Vec<u8> {
    [&path[..path.len() - split(path).1.len()], name].concat()
}

/// Returns a new temporary name next to `path`.
pub(super) fn temporary_path(path: &[u8]) -> Result<Vec<u8>, StorageError> {
    let high = random_bits()?;
    let middle = random_bits()?;
    let low = random_bits()?;
    let name = format!("{TEMPORARY_PREFIX}{high:08x}{middle:08x}{low:08x}{TEMPORARY_SUFFIX}");
    Ok(sibling(path, name.as_bytes()))
}

/// Returns a new name next to `path`, for the file there while it is replaced in steps.
///
/// After a failure it can hold the only copy, so it is listed and never cleaned up, unlike the name of an unfinished upload.
fn replaced_path(path: &[u8]) -> Result<Vec<u8>, StorageError> {
    let name = format!(
        "{TEMPORARY_PREFIX}replaced-{:08x}{:08x}",
        random_bits()?,
        random_bits()?
    );
    Ok(sibling(path, name.as_bytes()))
}

/// Returns the path of `rel` below `folder`, which may be the root or the login folder.
pub(super) fn child(folder: &[u8], rel: &[u8]) -> Vec<u8> {
    match folder {
        b"" | b"." if rel.is_empty() => b".".to_vec(),
        b"." => rel.to_vec(),
        b"/" => [folder, rel].concat(),
        _ => join(folder, rel),
    }
}

pub(super) fn parent(path: &[u8]) -> &[u8] {
    match split(path).0 {
        b"" if path.starts_with(b"/") => b"/",
        b"" => b".",
        folder => folder,
    }
}

/// Fills in what the server has not reported.
pub(super) fn attributes(remote: &RemoteAttributes) -> Attributes {
    let modified = remote.modified.unwrap_or(UnixMillis(0));
    let default_mode = if remote.file_type == FileType::Folder {
        0o755
    } else {
        0o644
    };
    Attributes {
        file_type: remote.file_type,
        mode: remote.mode.map_or(default_mode, |mode| mode & 0o777),
        ..Attributes::file(remote.size.unwrap_or(0).min(i64::MAX as u64), modified)
    }
}

/// Fails unless the entry is a regular file.
pub(super) fn check_file(entry: &RemoteAttributes) -> Result<(), StorageError> {
    match entry.file_type {
        FileType::File => Ok(()),
        FileType::Folder => Err(StorageError::IsFolder),
        FileType::Link | FileType::Partial | FileType::Other => {
            Err(StorageError::unsupported("opening links and special files"))
        }
    }
}

impl Server {
    pub(super) async fn connect(&self) -> Result<Connection, RemoteError> {
        let _demand = self.demand.clone();
        let lease = self.pool.get().await?;
        Ok(Connection { lease, _demand })
    }

    /// See [`Pool::run_repeatable`].
    pub(super) async fn run_repeatable<T, F>(&self, path: &[u8], operation: F) -> Result<(T, Connection), RemoteError>
    where
        F: for<'a> Fn(&'a dyn Client, &'a [u8]) -> BoxFuture<'a, Result<T, RemoteError>>,
    {
        let _demand = self.demand.clone();
        let (value, lease) = self.pool.run_repeatable(path, operation).await?;
        Ok((value, Connection { lease, _demand }))
    }

    /// Starts a download at `offset`.
    pub(super) async fn read(&self, path: &[u8], offset: u64) -> Result<(Box<dyn Reader>, Connection), RemoteError> {
        if !self.settings.read_once {
            return self
                .run_repeatable(path, move |client, path| client.read(path, offset))
                .await;
        }
        let connection = self.connect().await?;
        let reader = connection.read(path, offset).await?;
        Ok((reader, connection))
    }

    /// Keeps others on this node from taking the name `path`. Many servers replace the target of a rename, so the check
    /// that it is free and the rename must not be interleaved. Must be called before a connection is taken.
    pub(super) async fn lock_name(&self, path: &[u8]) -> tokio::sync::MutexGuard<'_, ()> {
        let mut hasher = DefaultHasher::new();
        hasher.write(&fold_case(path));
        self.names[hasher.finish() as usize % NAME_LOCKS].lock().await
    }

    /// Returns whether an operation is waiting for a connection.
    pub(super) fn is_contended(&self) -> bool {
        Arc::strong_count(&self.demand) - 1 > self.pool.capacity()
    }

    /// Returns the server's path for a caller's path.
    pub(super) fn path(&self, mounted: &MountedPath) -> Result<Vec<u8>, StorageError> {
        let rel = mounted.rel();
        let mut names = rel.split(|byte| *byte == b'/').filter(|name| !name.is_empty());
        // At the beginning of a path, these can mean a home folder and a drive.
        let is_absolute =
            self.settings.root.is_empty() && !self.is_http && (rel.starts_with(b"~") || windows::has_drive(&rel));
        if is_absolute || names.any(|name| !is_valid(name) || is_temporary(name)) {
            let reason = "this name is reserved, or could have a special meaning on the remote server";
            return Err(StorageError::InvalidName(reason.into()));
        }
        Ok(child(self.settings.root.as_bytes(), &rel))
    }

    /// Returns what is at `path`, or `None` if the server has stated that nothing is.
    pub(super) async fn lookup(&self, path: &[u8]) -> Result<Option<RemoteAttributes>, StorageError> {
        let mut found = Err(RemoteError::Unsupported("stat"));
        if self.settings.stat {
            let stat = self.run_repeatable(path, |client, path| client.stat(path));
            found = stat.await.map(|(found, _)| found);
        }

        let mut suspected = if self.is_ftp {
            Restriction::NoListing
        } else {
            Restriction::NoStat
        };
        if let Err(RemoteError::Unsupported(_)) = found {
            suspected = Restriction::NoListing;
            found = self.find_in_listing(path).await;
        }

        match found {
            Err(RemoteError::NotFound) => Ok(None),
            Ok(found) if self.settings.ignore_times => Ok(Some(RemoteAttributes {
                modified: None,
                ..found
            })),
            Ok(found) => Ok(Some(found)),
            Err(error) => Err(error.with_advice((!self.is_plain_http).then_some(suspected))),
        }
    }

    /// Like [`RemoteError::with_advice`], for a request that first checks that `path` is free. The caller must not hold
    /// a connection.
    pub(super) async fn advise_exclusive(
        &self,
        error: RemoteError,
        path: &[u8],
        audience: Audience,
        suspected: Option<Restriction>,
    ) -> StorageError {
        if self.is_ftp && error.is_refusal() && self.lookup(path).await.is_err() {
            return error.explain_to(audience, Some(Restriction::NoListing));
        }
        error.explain_to(audience, suspected)
    }

    /// Converts the failure of an upload that has begun. Only an HTTP server refuses a name that late.
    pub(super) fn upload_error(&self, error: RemoteError, audience: Audience, is_direct: bool) -> StorageError {
        let may_be_name = self.is_http && !is_direct && !matches!(error, RemoteError::Unsupported(_));
        match error {
            // An HTTP server has then stored nothing, which a transfer must be able to tell from an interruption.
            RemoteError::LoginRefused(_) if self.is_http => StorageError::Busy(error.explain()),
            error => error.explain_to(audience, may_be_name.then_some(Restriction::TemporaryNames)),
        }
    }

    async fn find_in_listing(&self, path: &[u8]) -> Result<RemoteAttributes, RemoteError> {
        let mut entries = Entries::open(self, parent(path)).await?;
        let mut found = None;
        // Abandoning a listing can cost the connection.
        while let Some(batch) = entries.next().await? {
            found = found.or(batch.into_iter().find(|entry| entry.name == split(path).1));
        }
        found.map(|entry| entry.attributes).ok_or(RemoteError::NotFound)
    }

    /// Returns what is at a caller's path. The folder of a mount always counts as existing.
    pub(super) async fn existing(&self, mounted: &MountedPath) -> Result<RemoteAttributes, StorageError> {
        let path = self.path(mounted)?;
        if mounted.path_in_mount().is_empty() {
            return Ok(RemoteAttributes {
                file_type: FileType::Folder,
                size: None,
                modified: Some(self.environment.clock.now()),
                mode: None,
            });
        }
        self.lookup(&path).await?.ok_or(StorageError::NotFound)
    }

    /// Fails unless the folder that would contain a path exists. Creates it if it is the folder of the mount.
    pub(super) async fn prepare_parent(&self, mounted: &MountedPath) -> Result<(), StorageError> {
        if self.is_plain_http || !mounted.rel().contains(&b'/') {
            return Ok(());
        }
        match self.lookup(parent(&self.path(mounted)?)).await? {
            Some(entry) if entry.file_type == FileType::File => return Err(StorageError::NotFolder),
            Some(_) => return Ok(()),
            None if mounted.path_in_mount().contains(&b'/') => return Err(StorageError::NotFound),
            None => {}
        }
        let mut folder = self.settings.root.as_bytes().to_vec();
        for name in mounted.folder.as_bytes()[1..].split(|byte| *byte == b'/') {
            folder = child(&folder, name);
            match self.create_folder(&folder).await {
                Ok(()) | Err(RemoteError::Exists) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Creates a folder. Few servers have a distinct error for one that exists.
    pub(super) async fn create_folder(&self, path: &[u8]) -> Result<(), RemoteError> {
        let result = self.connect().await?.create_folder(path).await;
        if matches!(result, Err(RemoteError::Failed(_) | RemoteError::Denied(_)))
            && matches!(self.lookup(path).await, Ok(Some(_)))
        {
            return Err(RemoteError::Exists);
        }
        result
    }

    pub(super) async fn remove(&self, path: &[u8]) -> Result<(), RemoteError> {
        self.connect().await?.remove(path).await
    }

    /// Renames an entry. If the server cannot replace a file in one step, the old one is moved aside first.
    /// A refusal gets the advice for `suspected`.
    pub(super) async fn rename(
        &self,
        from: &[u8],
        to: &[u8],
        replace: bool,
        audience: Audience,
        suspected: Option<Restriction>,
    ) -> Result<(), StorageError> {
        let _name = self.lock_name(to).await;
        if !replace {
            self.check_free(to).await?;
        }

        match self.rename_once(from, to, replace).await {
            Err(RemoteError::Unsupported(_) | RemoteError::Exists) if replace => {}
            // Without `stat`, the client cannot tell that the name is taken.
            Err(RemoteError::Failed(_)) if replace && !self.settings.stat && self.lookup(to).await?.is_some() => {}
            Err(error) if !replace => return Err(self.advise_exclusive(error, to, audience, suspected).await),
            result => return result.map_err(|error| error.explain_to(audience, suspected)),
        }

        // Otherwise a file that has been published already would lose its name for a moment.
        if self.settings.stat && self.lookup(from).await?.is_none() {
            return Err(StorageError::NotFound);
        }
        // A folder may have taken the name since the caller's lookup, and would stay hidden.
        let current = self.lookup(to).await?;
        if current.is_some_and(|entry| entry.file_type == FileType::Folder) {
            return Err(StorageError::IsFolder);
        }

        let old = replaced_path(to)?;
        self.rename_once(to, &old, false)
            .await
            .map_err(|error| error.explain_to(audience, suspected))?;
        let result = self.rename_once(from, to, false).await;

        let cleanup = match result {
            Ok(()) => self.remove(&old).await,
            Err(_) => self.rename_once(&old, to, false).await,
        };
        if let Err(error) = cleanup {
            let path = String::from_utf8_lossy(&old);
            tracing::warn!(?path, %error, "the previous version of a file remains on the remote server");
        }

        result.map_err(|error| error.explain_to(audience, None))
    }

    /// Fails if `path` exists and the client would not notice. Without `stat`, it leaves that check to the server.
    pub(super) async fn check_free(&self, path: &[u8]) -> Result<(), StorageError> {
        if self.settings.stat {
            return Ok(());
        }
        let entries = Entries::open(self, parent(path)).await;
        let mut entries = entries.map_err(|error| error.with_advice(Some(Restriction::NoListing)))?;
        // The server may ignore case.
        let name = fold_case(split(path).1);
        let mut is_taken = false;
        while let Some(batch) = entries.next().await? {
            is_taken |= batch.iter().any(|entry| fold_case(&entry.name) == name);
        }
        if is_taken { Err(StorageError::Exists) } else { Ok(()) }
    }

    async fn rename_once(&self, from: &[u8], to: &[u8], replace: bool) -> Result<(), RemoteError> {
        self.connect().await?.rename(from, to, replace).await
    }

    /// Sets the times if the server allows it. Many clients set them after each upload and would report a failure.
    pub(super) async fn try_set_times(&self, path: &[u8], times: Option<(UnixMillis, UnixMillis)>) {
        let Some((accessed, modified)) = times else {
            return;
        };
        let set = self.run_repeatable(path, move |client, path| client.set_times(path, accessed, modified));
        if let Err(error) = set.await {
            tracing::debug!(%error, "the remote server did not set the times of a file");
        }
    }
}
