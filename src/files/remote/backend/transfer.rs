//! The operations of transfers. A temporary object is a file next to its target.
//!
//! They ask the server for nothing that the caller does not need, because each request costs a round trip.

use std::sync::Arc;

use argosy_model::clock::UnixMillis;
use argosy_model::health::Unavailability;
use argosy_storage::{
    ByteStream, FileVersion, FileWriter, MAX_LISTED_TEMPORARIES, MountedPath, Move, Request, Restriction, StorageError,
    TemporaryState, TransferBackend,
};
use argosy_util::error::Message;
use argosy_util::task::dyn_async;
use bytes::Bytes;
use futures_util::{StreamExt, stream};

use super::RemoteBackend;
use super::listing::Entries;
use super::server::{Connection, Server, attributes, is_valid, parent, sibling};
use crate::client::{Audience, RemoteError, WriteMode, Writer};
use crate::sftp::MAX_UNACKNOWLEDGED_BYTES;

/// How much of an interrupted file is sent again. A server may have executed the last writes in any order.
const RESENT_BYTES: u64 = MAX_UNACKNOWLEDGED_BYTES as u64 + 256 * 1024;

/// Converts an error with the server's own words.
fn reported(error: RemoteError) -> StorageError {
    error.explain_to(Audience::Operator, None)
}

struct Upload {
    server: Arc<Server>,
    path: Vec<u8>,
    writer: Box<dyn Writer>,
    connection: Connection,
    is_direct: bool,
    resumed_size: u64,
    size: u64,
    modified: Option<UnixMillis>,
}

#[dyn_async]
impl FileWriter for Upload {
    fn resumed_size(&self) -> u64 {
        self.resumed_size
    }

    fn announce(&mut self, key: &str, size: u64) {
        self.writer.announce(key, size);
    }

    fn set_modified(&mut self, time: UnixMillis) {
        self.modified = Some(time);
    }

    async fn write(&mut self, data: Bytes) -> Result<(), StorageError> {
        self.size += data.len() as u64;
        let written = self.writer.write(data).await;
        written.map_err(|error| self.server.upload_error(error, Audience::Operator, self.is_direct))
    }

    async fn finish(self: Box<Self>, verify: bool) -> Result<(), StorageError> {
        let upload = *self;
        if let Err(error) = upload.writer.finish().await {
            return Err(upload.server.upload_error(error, Audience::Operator, upload.is_direct));
        }
        drop(upload.connection);

        let times = upload.modified.map(|time| (time, time));
        upload.server.try_set_times(&upload.path, times).await;

        if !verify {
            return Ok(());
        }
        match upload.server.lookup(&upload.path).await? {
            Some(stored)
                if upload.server.settings.ignore_sizes || stored.size.is_none_or(|size| size == upload.size) =>
            {
                Ok(())
            }
            // The partner may have collected the file already, and listings may omit names that begin with a dot.
            None if upload.is_direct || !upload.server.settings.stat => Ok(()),
            None => Err(StorageError::NotFound),
            Some(stored) => Err(StorageError::Io(Message::hinted(
                format!(
                    "the remote server reports {} bytes for a file of {} bytes",
                    stored.size.unwrap_or(0),
                    upload.size
                ),
                Restriction::WrongSizes.hint(),
            ))),
        }
    }

    async fn abort(self: Box<Self>) -> bool {
        let upload = *self;
        drop((upload.writer, upload.connection));
        // An HTTP request that is not completed leaves the old file.
        upload.server.is_http || upload.server.remove(&upload.path).await.is_ok()
    }
}

impl RemoteBackend {
    fn temporary_path(&self, request: &Request, name: &str) -> Result<Vec<u8>, StorageError> {
        if is_valid(name.as_bytes()) {
            Ok(sibling(&self.server.path(&request.mounted)?, name.as_bytes()))
        } else {
            Err(StorageError::InvalidName("the temporary name is invalid".into()))
        }
    }

    async fn download(&self, path: &[u8], offset: u64) -> Result<ByteStream, RemoteError> {
        let (reader, connection) = self.server.read(path, offset).await?;
        let chunks = stream::try_unfold((reader, connection), |mut state| async move {
            let data = state.0.next().await?;
            Ok::<_, StorageError>(data.map(|data| (data, state)))
        });
        Ok(chunks.boxed())
    }

    async fn upload(&self, path: &[u8], mode: WriteMode, is_direct: bool) -> Result<Box<dyn FileWriter>, StorageError> {
        let server = self.server.clone();
        // WebDAV would report a missing folder only after the data.
        if server.is_http && !server.is_plain_http && server.lookup(parent(path)).await?.is_none() {
            return Err(StorageError::NotFound);
        }

        let connection = server.connect().await.map_err(reported)?;
        let size = if let WriteMode::Resume(size) = mode { size } else { 0 };
        let opened = connection.write(path, mode).await;
        let writer = match opened {
            Ok(writer) => writer,
            Err(error) => {
                drop(connection);
                return Err(match mode {
                    WriteMode::New => server.advise_exclusive(error, path, Audience::Operator, None).await,
                    WriteMode::Replace if !is_direct => {
                        error.explain_to(Audience::Operator, Some(Restriction::TemporaryNames))
                    }
                    WriteMode::Replace | WriteMode::Resume(_) => reported(error),
                });
            }
        };

        Ok(Box::new(Upload {
            writer,
            server,
            path: path.to_vec(),
            connection,
            is_direct,
            resumed_size: size,
            size,
            modified: None,
        }))
    }
}

#[dyn_async]
impl TransferBackend for RemoteBackend {
    fn end_backoff(&self) {
        self.server.pool.end_backoff();
    }

    async fn check_available(&self) -> Result<(), Unavailability> {
        self.server.run_repeatable(b"", |client, _| client.ping()).await?;
        Ok(())
    }

    async fn read_file(&self, request: &Request, offset: u64) -> Result<ByteStream, StorageError> {
        let path = self.server.path(&request.mounted)?;
        self.download(&path, offset).await.map_err(reported)
    }

    async fn move_file(&self, request: &Request, to: &MountedPath, how: Move) -> Result<(), StorageError> {
        let from = self.server.path(&request.mounted)?;
        let to = self.server.path(to)?;
        if how.is_unused {
            let renamed = self.server.connect().await?.rename(&from, &to, true).await;
            return renamed.map_err(|error| error.explain_to(Audience::Operator, Some(Restriction::NoRename)));
        }
        self.server.rename(&from, &to, false, Audience::Operator, None).await
    }

    async fn remove_file(&self, request: &Request, expected: Option<FileVersion>) -> Result<bool, StorageError> {
        if let Some(expected) = expected
            && expected != FileVersion::of(&attributes(&self.server.existing(&request.mounted).await?))
        {
            return Ok(false);
        }
        let path = self.server.path(&request.mounted)?;
        self.server.remove(&path).await.map(|()| true).map_err(reported)
    }

    async fn begin_temporary(
        &self,
        request: &Request,
        name: &str,
        resume: bool,
    ) -> Result<Box<dyn FileWriter>, StorageError> {
        let path = self.temporary_path(request, name)?;
        let mut mode = WriteMode::Replace;
        if resume {
            let size = self.server.lookup(&path).await?.and_then(|found| found.size);
            mode = WriteMode::Resume(size.ok_or(StorageError::NotFound)?.saturating_sub(RESENT_BYTES));
        }
        self.upload(&path, mode, false).await
    }

    async fn begin_direct(&self, request: &Request, replace: bool) -> Result<Box<dyn FileWriter>, StorageError> {
        let mode = if replace { WriteMode::Replace } else { WriteMode::New };
        let path = self.server.path(&request.mounted)?;
        let _name = self.server.lock_name(&path).await;
        self.upload(&path, mode, true).await
    }

    async fn read_temporary(&self, request: &Request, name: &str) -> Result<Option<ByteStream>, StorageError> {
        if self.server.settings.read_once {
            return Ok(None);
        }
        let opened = self.download(&self.temporary_path(request, name)?, 0).await.map(Some);
        opened.map_err(|error| error.explain_to(Audience::Operator, Some(Restriction::NoReadBack)))
    }

    async fn temporary_state(&self, request: &Request, name: &str) -> Result<TemporaryState, StorageError> {
        let path = self.temporary_path(request, name)?;
        if self.server.lookup(&path).await?.is_some() {
            return Ok(TemporaryState::Present);
        }
        if self.server.settings.stat {
            return Ok(TemporaryState::Missing);
        }
        // Listings may omit names that begin with a dot.
        match self.download(&path, 0).await {
            Ok(_) => Ok(TemporaryState::Present),
            Err(RemoteError::NotFound) => Ok(TemporaryState::Missing),
            Err(error) => Err(error.into()),
        }
    }

    async fn publish_temporary(&self, request: &Request, name: &str, replace: bool) -> Result<(), StorageError> {
        let path = self.temporary_path(request, name)?;
        let target = self.server.path(&request.mounted)?;
        self.server
            .rename(&path, &target, replace, Audience::Operator, Some(Restriction::NoRename))
            .await
    }

    async fn discard_temporary(&self, request: &Request, name: &str) -> Result<(), StorageError> {
        Ok(self.server.remove(&self.temporary_path(request, name)?).await?)
    }

    async fn list_temporaries(&self, request: &Request, part: &str) -> Result<Vec<String>, StorageError> {
        let mut names = Vec::new();
        let mut entries = match Entries::open(&self.server, &self.server.path(&request.mounted)?).await {
            Err(RemoteError::Unsupported(_) | RemoteError::Denied(_)) => return Ok(names),
            entries => entries?,
        };
        while let Some(batch) = entries.next().await? {
            let found = batch.iter().filter_map(|entry| str::from_utf8(&entry.name).ok());
            let found = found.filter(|name| name.contains(part)).map(str::to_owned);
            names.extend(found.take(MAX_LISTED_TEMPORARIES - names.len()));
        }
        Ok(names)
    }
}
