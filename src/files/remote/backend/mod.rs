//! The operations of [`Backend`] on a server of any protocol.

mod download;
mod listing;
mod server;
mod task;
#[cfg(test)]
mod tests;
mod transfer;
mod upload;

use std::sync::{Arc, Weak};
use std::time::Duration;

use argosy_model::catalog::{Operation, RemoteSettings, StorageBackend};
use argosy_model::path::{VirtualPath, fold_case};
use argosy_storage::{
    AttributeChange, Attributes, Backend, Caller, Capabilities, ClientId, Entry, Environment, File, FileType, Folder,
    Location, MountedPath, NewName, OpenOptions, OpenResult, ProbeTarget, Request, StorageError, WritableFile,
};
use argosy_util::task::dyn_async;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::download::{Download, Source};
use self::listing::{Entries, RemoteFolder};
use self::server::{NAME_LOCKS, Server, attributes, check_file, child, is_temporary};
use self::task::Task;
use self::upload::{Opened, Upload};
use crate::client::{Audience, RemoteError};
use crate::pool::Pool;

/// How long a rename waits for the client to close the file. sshfs closes it shortly after the program has.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval at which it checks.
const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Age in milliseconds at which a temporary file no longer prevents the removal of its folder.
const ABANDONED_MILLIS: i64 = 24 * 3_600_000;
/// Maximum number of such files that are removed with a folder.
const MAX_ABANDONED_FILES: usize = 1000;

/// A folder on an SFTP, FTP, SMB, WebDAV or HTTP server.
pub struct RemoteBackend {
    server: Arc<Server>,
    probe: Arc<dyn ProbeTarget>,
    /// The open uploads, oldest first.
    uploads: Mutex<Vec<(ClientId, Weak<Upload>)>>,
}

impl RemoteBackend {
    /// Creates the backend of a storage of type `kind`, whose connections come from `pool`. Sends no request.
    pub fn new(
        kind: &StorageBackend,
        settings: &RemoteSettings,
        pool: Arc<Pool>,
        probe: Arc<dyn ProbeTarget>,
        environment: Environment,
    ) -> Self {
        let is_plain_http = matches!(kind, StorageBackend::Http(_));
        let server = Server {
            settings: RemoteSettings {
                root: match kind {
                    // A share has no login folder, so no name at the start of a path has a special meaning.
                    StorageBackend::Smb(_) => format!("/{}", settings.root),
                    _ => settings.root.clone(),
                },
                rename: settings.rename && !is_plain_http,
                ignore_sizes: settings.ignore_sizes || matches!(kind, StorageBackend::Ftp(ftp) if ftp.ascii),
                ..settings.clone()
            },
            is_http: is_plain_http || matches!(kind, StorageBackend::Webdav(_)),
            is_plain_http,
            is_ftp: matches!(kind, StorageBackend::Ftp(_)),
            environment,
            pool,
            demand: Arc::default(),
            names: (0..NAME_LOCKS).map(|_| tokio::sync::Mutex::default()).collect(),
        };

        Self {
            server: Arc::new(server),
            probe,
            uploads: Mutex::default(),
        }
    }

    /// Returns the uploads that the caller's client sees at or below its path, newest first.
    fn own_uploads(&self, request: &Request) -> Vec<(VirtualPath, Arc<Upload>, Attributes)> {
        let uploads = self.uploads.lock();
        let own = uploads
            .iter()
            .rev()
            .filter(|(client, _)| request.caller.client == Some(*client));
        own.filter_map(|(_, upload)| {
            let upload = upload.upgrade()?;
            let path = upload.open_result().location.path.clone();
            let attributes = upload.visible()?;
            path.is_within(&request.mounted.path)
                .then_some((path, upload, attributes))
        })
        .collect()
    }

    fn own_upload(&self, request: &Request) -> Option<(Arc<Upload>, Attributes)> {
        let mut uploads = self.own_uploads(request).into_iter();
        uploads.find_map(|(path, upload, attributes)| (path == request.mounted.path).then_some((upload, attributes)))
    }

    /// Fails if the client has an upload at the path or below it that it does not close shortly.
    async fn check_closed(&self, request: &Request) -> Result<(), StorageError> {
        let deadline = Instant::now() + CLOSE_TIMEOUT;
        while !self.own_uploads(request).is_empty() {
            if Instant::now() >= deadline {
                return Err(StorageError::unsupported(
                    "opening or renaming a file before its upload is closed",
                ));
            }
            tokio::time::sleep(CLOSE_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Ends the client's own upload at the path. Returns whether there was one.
    async fn discard_own_upload(&self, request: &Request) -> bool {
        let Some((upload, _)) = self.own_upload(request) else {
            return false;
        };
        upload.fail(&StorageError::Unsupported(
            "the file was removed before it was closed".into(),
        ));
        upload.release(false).await;
        true
    }

    async fn open_download(&self, request: &Request, options: &OpenOptions) -> Result<Download, StorageError> {
        let server = self.server.clone();
        let location = Location::from(request.mounted.clone());
        let found = server.existing(&request.mounted).await?;
        check_file(&found)?;
        let granted = request.caller.authorize_open(&location, options, true)?;
        let mut source = Source::new(server.clone(), server.path(&request.mounted)?, found)?;
        // Few callers read an empty file, so they would not notice that the size is wrong.
        if found.size == Some(0) && !server.settings.read_once {
            source.read(0, 1).await?;
        }
        Ok(Download {
            opened: OpenResult::new(location, granted, Some(attributes(&found))),
            attributes: attributes(&found),
            caller: request.caller.clone(),
            task: Task::start(server.clone(), source),
            server,
        })
    }

    /// Removes a folder that contains nothing but abandoned temporary files.
    async fn remove_empty(&self, path: &[u8]) -> Result<(), StorageError> {
        let server = &self.server;
        let result = server.connect().await?.remove_folder(path).await;
        // Few servers have a distinct error for a folder that is not empty.
        let Err(error @ (RemoteError::Failed(_) | RemoteError::Denied(_) | RemoteError::Exists)) = result else {
            return Ok(result?);
        };

        let limit = server.environment.clock.now().0 - ABANDONED_MILLIS;
        let mut entries = Entries::open(server, path).await?;
        let mut abandoned = Vec::new();
        while let Some(batch) = entries.next().await? {
            for entry in batch {
                let is_old = entry.attributes.modified.is_some_and(|time| time.0 < limit);
                if !is_old || !is_temporary(&entry.name) || abandoned.len() == MAX_ABANDONED_FILES {
                    return Err(StorageError::NotEmpty);
                }
                abandoned.push(child(path, &entry.name));
            }
        }

        if abandoned.is_empty() {
            return Err(error.into());
        }

        for file in abandoned {
            server.remove(&file).await?;
        }
        Ok(server.connect().await?.remove_folder(path).await?)
    }
}

/// Changes the attributes of a published entry. A mode is accepted and ignored.
async fn change_published(
    server: &Server,
    caller: &Caller,
    location: &Location,
    change: &AttributeChange,
) -> Result<(), StorageError> {
    caller.authorize_attributes(location, &AttributeChange::default())?;
    let path = server.path(&location.mounted)?;
    change.check_keeps_size(server.existing(&location.mounted).await?.size)?;
    change.check_keeps_owner()?;
    server.try_set_times(&path, change.times).await;
    Ok(())
}

#[dyn_async]
impl Backend for RemoteBackend {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            changes_without_quorum: true,
            ..Capabilities::default()
        }
    }

    async fn stat(&self, request: &Request, _follow: bool) -> Result<Attributes, StorageError> {
        match self.own_upload(request) {
            Some((_, attributes)) => Ok(attributes),
            None => Ok(attributes(&self.server.existing(&request.mounted).await?)),
        }
    }

    async fn list(&self, request: &Request) -> Result<Box<dyn Folder>, StorageError> {
        request.authorize(Operation::List)?;

        let server = &self.server;
        let mounted = &request.mounted;
        let path = server.path(mounted)?;

        let own = self
            .own_uploads(request)
            .into_iter()
            .filter_map(|(path, _, attributes)| {
                let name = Bytes::copy_from_slice(path.file_name()?);
                (path.parent()? == mounted.path).then_some(Entry { name, attributes })
            });
        let own: Vec<_> = own.collect();

        let mut folder = RemoteFolder::new(own.clone());
        let Err(error) = folder.open(server, &path).await else {
            return Ok(Box::new(folder));
        };

        if mounted.rel().is_empty() {
            let missing = || StorageError::Io("the folder `root` does not exist on the remote server".into());
            return Err(if error == StorageError::NotFound {
                missing()
            } else {
                error
            });
        }

        match server.lookup(&path).await {
            Ok(None) if mounted.path_in_mount().is_empty() => Ok(Box::new(RemoteFolder::new(own))),
            Ok(None) => Err(StorageError::NotFound),
            Ok(Some(entry)) if entry.file_type == FileType::File => Err(StorageError::NotFolder),
            _ => Err(error),
        }
    }

    async fn open_for_reading(&self, request: &Request) -> Result<Arc<dyn File>, StorageError> {
        if self.own_upload(request).is_some() {
            self.check_closed(request).await?;
        }
        Ok(Arc::new(self.open_download(request, &OpenOptions::reading()).await?))
    }

    async fn open_for_writing(
        &self,
        request: &Request,
        options: &OpenOptions,
    ) -> Result<Arc<dyn WritableFile>, StorageError> {
        if self.own_upload(request).is_some() {
            if options.create && options.exclusive {
                return Err(StorageError::Exists);
            }
            self.check_closed(request).await?;
        }
        let upload = match Upload::open(&self.server, request, options).await? {
            Opened::Upload(upload) => upload,
            Opened::Existing(file) => return Ok(file),
        };
        let mut uploads = self.uploads.lock();
        uploads.retain(|(_, upload)| upload.strong_count() > 0);
        uploads.extend(request.caller.client.map(|client| (client, Arc::downgrade(&upload))));
        Ok(upload)
    }

    async fn set_attributes(
        &self,
        request: &Request,
        change: &AttributeChange,
        _follow: bool,
    ) -> Result<(), StorageError> {
        let Some((upload, _)) = self.own_upload(request) else {
            return change_published(&self.server, &request.caller, &request.mounted.clone().into(), change).await;
        };
        request.authorize_upload_attributes(change)?;
        upload.set_attributes(change).await
    }

    async fn create_folder(&self, request: &Request, _mode: Option<u32>) -> Result<(), StorageError> {
        request.authorize(Operation::MakeFolder)?;
        let path = self.server.path(&request.mounted)?;
        self.server.prepare_parent(&request.mounted).await?;
        Ok(self.server.create_folder(&path).await?)
    }

    async fn remove_folder(&self, request: &Request) -> Result<(), StorageError> {
        request.authorize(Operation::RemoveFolder)?;
        if self.server.existing(&request.mounted).await?.file_type != FileType::Folder {
            return Err(StorageError::NotFolder);
        }
        self.remove_empty(&self.server.path(&request.mounted)?).await
    }

    async fn remove(&self, request: &Request) -> Result<Option<u64>, StorageError> {
        request.authorize(Operation::Delete)?;
        let had_upload = self.discard_own_upload(request).await;
        let found = match self.server.existing(&request.mounted).await {
            Err(StorageError::NotFound) if had_upload => return Ok(None),
            found => found?,
        };
        if found.file_type == FileType::Folder {
            return Err(StorageError::IsFolder);
        }
        self.server.remove(&self.server.path(&request.mounted)?).await?;
        Ok(Some(found.size.unwrap_or(0)))
    }

    async fn remove_upload(&self, request: &Request) -> Result<(), StorageError> {
        request.authorize(Operation::Write)?;
        let is_removed = self.discard_own_upload(request).await;
        is_removed.then_some(()).ok_or(StorageError::NotFound)
    }

    async fn rename(&self, request: &Request, to: &MountedPath, overwrite: bool) -> Result<NewName, StorageError> {
        let server = &self.server;
        let from = &request.mounted;
        let caller = &request.caller;

        if from.storage.name != to.storage.name {
            return Err(StorageError::CrossesStorages);
        }
        if !server.settings.rename {
            return Err(StorageError::unsupported("renaming"));
        }

        let from_path = server.path(from)?;
        let to_path = server.path(to)?;
        self.check_closed(request).await?;

        let source = attributes(&server.existing(from).await?);
        let location = Location::from(to.clone());
        caller.authorize_rename(source.file_type, &from.clone().into(), &location)?;

        // If only the case changes, a lookup would find the source, which must not be removed as the target.
        let is_respelled =
            from.storage.spec.ignores_case() && from_path != to_path && fold_case(&from_path) == fold_case(&to_path);
        let target = if is_respelled {
            None
        } else {
            server.lookup(&to_path).await?
        };
        let target = target.as_ref().map(attributes);
        let renamed = request.authorize_rename_target(source, location, target.as_ref(), overwrite)?;

        match target {
            _ if renamed.attributes.is_none() => return Ok(renamed),
            // WebDAV would replace a folder with all that it contains.
            Some(target) if target.file_type == FileType::Folder => self.remove_empty(&to_path).await?,
            Some(_) => {}
            None => server.prepare_parent(to).await?,
        }

        server
            .rename(
                &from_path,
                &to_path,
                renamed.replaced_size.is_some(),
                Audience::Client,
                None,
            )
            .await?;
        Ok(renamed)
    }

    fn probe(&self) -> Arc<dyn ProbeTarget> {
        self.probe.clone()
    }
}
