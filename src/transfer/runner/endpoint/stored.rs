//! Reads one version of a file on a storage. A remote file is downloaded completely before any of it is delivered.

use std::sync::Arc;

use argosy_delivery::{Fault, FaultKind};
use argosy_model::path::VirtualPath;
use argosy_storage::PrefixHash;
use argosy_storage::identity::{Evidence, Verdict, compare};
use argosy_util::error::Message;
use argosy_vfs::{Endpoint, FileVersion, FileWriter, VfsError};
use futures_util::stream;
use tempfile::NamedTempFile;

use super::copies::{Download, SourceCopies};
use super::identity::{Identity, Presence, find};
use super::{EndpointContext, OrFault, fault};
use crate::copy::{Content, CopyError};

/// One version of a file on a storage.
pub(crate) struct StoredFile {
    pub(crate) run: Arc<EndpointContext>,
    pub(crate) endpoint: Endpoint,
    pub(crate) path: VirtualPath,
    pub(crate) version: FileVersion,
    pub(super) identity: Arc<Identity>,
    pub(super) copies: Arc<SourceCopies>,
}

fn changed() -> Fault {
    Fault::new(FaultKind::Changed, "the source was changed or removed")
}

fn too_large() -> Fault {
    let message = Message::hinted(
        "the file does not fit on the node's disk, and was not downloaded",
        "free some space in its data directory",
    );
    Fault::new(FaultKind::Failed, message)
}

impl StoredFile {
    pub(super) fn is_read_once(&self) -> bool {
        !self.endpoint.capabilities().repeatable_reads
    }

    /// Notes that the storage has accepted a request to read the file.
    pub(crate) fn note_opened(&self) {
        self.copies.set_opened(self.endpoint.is_remote());
    }

    /// Returns whether a read that was interrupted can continue where it has stopped.
    pub(crate) fn can_continue(&self) -> bool {
        !self.is_read_once() && self.endpoint.capabilities().exact_sizes
    }

    async fn check_version(&self) -> Result<(), Fault> {
        let endpoint = &self.endpoint;
        let found = find(endpoint, &self.path, self.version).or_fault(endpoint).await?;
        match found.map(|found| compare(self.version, Evidence::Unread, found, endpoint.capabilities())) {
            Some(Verdict::Same) => Ok(()),
            _ => Err(changed()),
        }
    }

    /// Returns the fault for a failed read, which a change of the file may have caused.
    pub(crate) async fn explain(&self, error: VfsError) -> Fault {
        // A file that is still being written is expected to change.
        if error == VfsError::InUse {
            return fault(&self.endpoint, error).await;
        }

        match self.check_version().await {
            Err(changed) if changed.kind == FaultKind::Changed && !self.is_read_once() => changed,
            _ => fault(&self.endpoint, error).await,
        }
    }

    /// Checks that the content with this hash, which has just been read to its end, is that of the version.
    pub(crate) async fn finish_read(&self, sha256: String) -> Result<(), Fault> {
        match self.presence_after_read(sha256).await? {
            Presence::Same => Ok(()),
            Presence::Different(_) | Presence::Missing => Err(changed()),
        }
    }

    /// Lets the storage copy the file to `writer`, which writes to the same storage. Returns the SHA-256 if it has.
    pub(crate) async fn copy_within(
        &self,
        content: &Content,
        writer: &mut dyn FileWriter,
    ) -> Result<Option<String>, CopyError> {
        match self.endpoint.copy_within(&self.path, self.version, writer).await {
            Ok(true) => {}
            // A read finds out whether the file is still the same.
            Ok(false) | Err(VfsError::NotFound) => return Ok(None),
            Err(error) => return Err(CopyError::Write(error)),
        }

        if let Some(sha256) = self.endpoint.recorded_hash(&self.path, self.version) {
            // A bucket copies only the version that it was asked for.
            if self.endpoint.capabilities().conditional_changes && self.identity.sha256().is_none() {
                self.identity.note_read(self.version, sha256.clone());
            }
            self.finish_read(sha256.clone()).await.map_err(CopyError::Read)?;
            return Ok(Some(sha256));
        }

        let mut reader = content.open(PrefixHash::default()).await.map_err(CopyError::Read)?;
        while reader.next_or_continue().await.map_err(CopyError::Read)?.is_some() {}
        Ok(Some(reader.sha256()))
    }

    async fn presence_after_read(&self, sha256: String) -> Result<Presence, Fault> {
        if self.is_read_once() {
            self.identity.note_read(self.version, sha256);
            return Ok(Presence::Missing);
        }
        let check = self
            .identity
            .check_read(&self.endpoint, &self.path, self.version, sha256);
        check.or_fault(&self.endpoint).await
    }

    /// Returns a copy of `content`, which is this file, unless the file can be read where it is.
    pub(crate) async fn local_copy(&self, content: &Content) -> Result<Option<Content>, Fault> {
        if let Some(copy) = self.copies.content() {
            return Ok(Some(copy));
        }
        let copy = match self.copies.only_copy().await? {
            Some(copy) if copy.version == self.version => copy.content,
            _ if self.endpoint.is_remote() => self.download(content).await?,
            _ => return Ok(None),
        };
        self.copies.set_content(copy.clone());
        Ok(Some(copy))
    }

    /// Downloads the file, and keeps that copy if it is the only one.
    async fn download(&self, content: &Content) -> Result<Content, Fault> {
        let downloads = &self.run.downloads;
        if self.is_read_once() {
            self.check_version().await?;
        }

        let tenant = self.run.tenant.lock().clone();
        if let Some(tenant) = tenant {
            tenant.admit_download(self.version.size).await?;
        }

        let (handle, file) = downloads.create().await?;
        let Some(_space) = downloads
            .reserve(&handle, self.version.size, self.run.reserved_disk_bytes())
            .await
        else {
            return self.download_to_shared_storage(content).await;
        };

        let cipher = self.run.new_cipher().await?;
        let is_encrypted = cipher.is_some();
        let mut reader = content.open_download().await?;
        let copy = match reader.spool(handle, &downloads.folder, cipher).await {
            Ok(copy) => copy,
            Err(fault) => {
                drop(reader);
                if fault.kind == FaultKind::Changed || self.is_read_once() {
                    self.salvage(file, is_encrypted).await;
                }
                return Err(fault);
            }
        };

        let download = Download {
            file,
            is_encrypted,
            version: self.version,
            content: copy.clone(),
        };

        match self.presence_after_read(reader.sha256()).await {
            Ok(Presence::Same) => self.copies.set_download(download),
            Ok(Presence::Missing) => self.copies.keep(download).await,
            Ok(Presence::Different(_)) => {
                self.salvage(download.file, is_encrypted).await;
                return Err(changed());
            }
            // A later lookup may find that the file is gone.
            Err(fault) => {
                self.copies.set_download(download);
                return Err(fault);
            }
        }

        Ok(copy)
    }

    /// Downloads a file that does not fit on the node's disk. Once it is checked, the copy counts as the only one.
    async fn download_to_shared_storage(&self, content: &Content) -> Result<Content, Fault> {
        let _turn = self.run.downloads.large_download.lock().await;
        // A failure of that storage must not use up the only read, and an unknown size could fill it.
        if !self.can_continue() || !self.copies.has_shared_space(self.version.size).await {
            return Err(too_large());
        }
        self.check_version().await?;
        let mut reader = content.open_download().await?;
        let chunks = stream::try_unfold(&mut reader, |reader| async move {
            let data = reader.next_or_continue().await.map_err(CopyError::Read)?;
            Ok(data.map(|data| (data, reader)))
        });
        let unchecked = self.copies.store_unchecked(Box::pin(chunks)).await?;
        let accepted = match self.presence_after_read(reader.sha256()).await {
            Ok(Presence::Same | Presence::Missing) => self.copies.accept(&unchecked).await,
            Ok(Presence::Different(_)) => Err(changed()),
            // This counts as an attempt, because each leaves a copy.
            Err(fault) => Err(Fault::new(FaultKind::Failed, fault)),
        };
        accepted.inspect_err(|_| self.copies.report_salvaged(unchecked.describe(), self.version.size))?;
        let copy = self.copies.only_copy().await?;
        Ok(copy.ok_or_else(changed)?.content)
    }

    /// Leaves a download to an operator if it cannot be trusted, and yet may be all that remains of the file.
    async fn salvage(&self, file: NamedTempFile, is_encrypted: bool) {
        let mut size = file.as_file().metadata().map_or(0, |metadata| metadata.len());
        if is_encrypted {
            size = argosy_storage::encrypted::plain_size(size);
        }
        let may_be_complete = size == self.version.size || !self.endpoint.capabilities().exact_sizes;
        if size > 0 && (may_be_complete || self.is_read_once() || self.endpoint.version(&self.path).await == Ok(None)) {
            self.copies.salvage(file, size).await;
        }
    }
}
