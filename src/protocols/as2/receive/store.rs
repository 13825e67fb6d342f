//! Publishes each file of a message once, whichever nodes get the message and whenever one of them fails.
//!
//! 1. Each file is written as a hidden, resumable upload that leaves a mark when it is published.
//! 2. A commit names these uploads as those of the message's ID. Of concurrent requests, one wins.
//! 3. The uploads are published. One that is gone without a mark is written again, from the request at hand.
//! 4. The receipt is recorded as evidence, the message is committed as stored, and the marks are removed.

use std::sync::Arc;

use argosy_events::tracking::Tracking;
use argosy_model::catalog::tables::as2_messages::{As2Op, Inbound, InboundFile, UploadId};
use argosy_model::path::VirtualPath;
use argosy_session::Session;
use argosy_util::error::{Explain, Message};
use argosy_vfs::limits::MAX_RESUMABLE_TTL;
use argosy_vfs::{NewUpload, ResumableUpload, Vfs, VfsError};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout_at};

use super::answer::Sender;
use super::history::Known;
use super::{Answer, Verified, retry_conflicts};
use crate::blob::CHUNK_BYTES;
use crate::mime::decode_text;
use crate::receipt::bare_id;
use crate::verify::{Attachment, safe_name};
use crate::{As2, COMMIT_TIMEOUT, Error, Refusal, short_hash};

/// Maximum number of names that are tried for a file, and of uploads in one attempt.
const MAX_NAMES: u32 = 8;

/// Tells the partner what it can do something about, and makes it try again otherwise.
fn storage_error(error: VfsError) -> Error {
    match error {
        VfsError::Denied(_)
        | VfsError::Forbidden(_)
        | VfsError::Limit(_)
        | VfsError::QuotaExceeded(_)
        | VfsError::Infected { .. }
        | VfsError::Filtered(_)
        | VfsError::InvalidName(_) => Refusal::Storage(error).into(),
        VfsError::Exists | VfsError::TakenOver => Error::Conflict,
        _ => Error::Unavailable(Message::caused("failed to store the file", &error)),
    }
}

impl As2 {
    /// Stores the files of `message` as uploads of `session`, unless that has been done, and returns the answer.
    pub fn store<'a>(
        self: &'a Arc<Self>,
        message: &'a Verified,
        vfs: &'a Vfs,
        session: &'a Arc<Session>,
    ) -> BoxFuture<'a, Answer> {
        async move {
            let is_replay = self.history(message).is_ok_and(|history| history.is_replay);
            let store = Store {
                as2: self,
                message,
                vfs,
                session,
            };

            match retry_conflicts(|| store.attempt()).await {
                Ok(answer) => answer,
                Err(error) if is_replay => self.fail(&message.request, error).await,
                Err(error) => {
                    // With its bindings, a further request with this message is recognized as a replay.
                    if let Ok(history) = self.history(message)
                        && history.known.is_none()
                        && !history.is_replay
                        && !history.new_bindings.is_empty()
                    {
                        let _ = self.commit_all(history.new_bindings).await;
                    }
                    self.fail_as(Sender::Partner, &message.request, error).await
                }
            }
        }
        .boxed()
    }
}

/// What has become of an upload.
enum Found {
    Complete(Box<ResumableUpload>),
    Published,
    Gone,
}

struct Store<'a> {
    as2: &'a Arc<As2>,
    message: &'a Verified,
    vfs: &'a Vfs,
    session: &'a Arc<Session>,
}

impl Store<'_> {
    async fn attempt(&self) -> Result<Answer, Error> {
        let history = self.as2.history(self.message)?;
        let mut known = match history.known {
            None => self.begin(history.new_bindings).await?,
            Some(known) if known.inbound.is_stored => {
                return self.as2.confirm_again(self.message, known, history.new_bindings).await;
            }
            Some(mut known) => {
                known.inbound.repetitions = 1;
                if !history.new_bindings.is_empty() {
                    self.commit(&mut known, history.new_bindings).await?;
                }
                known
            }
        };

        for index in 0..known.inbound.files.len() {
            match self.publish(&mut known, index).await {
                Err(Error::Refused(refusal)) if index == 0 => {
                    self.forget(&known).await?;
                    return Err(refusal.into());
                }
                // A negative receipt would disown the earlier files, and the partner would send them under a new ID.
                Err(Error::Refused(refusal)) => {
                    return Err(Error::Unavailable(Message::caused(
                        format_args!("only {index} of the files could be stored"),
                        &refusal,
                    )));
                }
                result => result?,
            }
        }

        let last_upload = known.inbound.files.last().and_then(|file| file.upload);
        let answer = self.as2.confirm(self.message, known).await?;
        self.remove_mark(last_upload).await;
        Ok(answer)
    }

    async fn commit(&self, known: &mut Known, bindings: Vec<As2Op>) -> Result<(), Error> {
        known.version = self
            .as2
            .commit_inbound(self.message, Some(known.version), &known.inbound, bindings)
            .await?;
        Ok(())
    }

    /// Writes the uploads of a new message, and commits it.
    async fn begin(&self, bindings: Vec<As2Op>) -> Result<Known, Error> {
        let request = &self.message.request;
        let mut inbound = Inbound {
            received_at: self.as2.node.clock.now(),
            peer: request.peer.ip(),
            ingress: request.ingress,
            account: self.session.account().clone(),
            fingerprint: self.message.payload.fingerprint(),
            files: Vec::new(),
            is_stored: false,
            repetitions: 0,
            receipt_url_hash: request.receipt_url().map(|url| short_hash(&[url.as_bytes()])),
            owed: None,
        };

        if let Err(error) = self.stage_all(&mut inbound.files).await {
            self.discard_all(&inbound.files).await;
            return Err(error);
        }

        let committed = self.as2.commit_inbound(self.message, None, &inbound, bindings).await;
        if let Err(Error::Conflict) = committed {
            self.discard_all(&inbound.files).await;
        }

        Ok(Known {
            version: committed?,
            inbound,
        })
    }

    async fn stage_all(&self, files: &mut Vec<InboundFile>) -> Result<(), Error> {
        let attachments = &self.message.payload.files;
        for attachment in attachments {
            files.push(self.stage(attachment, files).await?);
        }
        // The refusal of a later file must come before the first is published.
        if let [first, _, ..] = &files[..] {
            let sizes = Vec::from_iter(attachments.iter().map(|attachment| attachment.content.len()));
            self.vfs
                .check_quota(self.session, &first.path, &sizes)
                .await
                .map_err(storage_error)?;
        }
        for (file, attachment) in files.iter().zip(attachments).skip(1) {
            if let Some(upload) = file.upload
                && let Found::Complete(upload) = self.find(upload, attachment).await?
            {
                upload.scan().await.map_err(storage_error)?;
            }
        }
        Ok(())
    }

    /// Removes a message of which nothing has been published.
    async fn forget(&self, known: &Known) -> Result<(), Error> {
        for upload in known.inbound.files.iter().filter_map(|file| file.upload) {
            self.discard(upload).await?;
        }
        self.as2
            .commit(&self.message.request.key(), Some(known.version), None)
            .await
            .map(drop)
    }

    async fn find(&self, upload: UploadId, attachment: &Attachment) -> Result<Found, Error> {
        match self.vfs.lock_resumable(self.session, upload.into()).await {
            Ok(Some(locked)) if locked.state().offset == attachment.content.len() => {
                Ok(Found::Complete(Box::new(locked)))
            }
            Ok(Some(truncated)) => {
                truncated.release_aborted().await.map_err(storage_error)?;
                self.discard(upload).await.map(|()| Found::Gone)
            }
            Ok(None) => Err(Error::Conflict),
            Err(VfsError::Exists) => Ok(Found::Published),
            // Also if the upload's folder has been removed or moved.
            Err(VfsError::NotFound | VfsError::Unsupported(_) | VfsError::IsFolder) => {
                self.discard(upload).await.map(|()| Found::Gone)
            }
            Err(error) => Err(storage_error(error)),
        }
    }

    /// Publishes the file with this index, unless that has been done.
    async fn publish(&self, known: &mut Known, index: usize) -> Result<(), Error> {
        let attachment = &self.message.payload.files[index];
        for _ in 0..MAX_NAMES {
            if self.try_publish(known, index).await? {
                return self.record_progress(known, index).await;
            }
            let others = Vec::from_iter(known.inbound.files.iter().skip(index + 1).cloned());
            known.inbound.files[index] = self.stage(attachment, &others).await?;
            let committed = self.commit(known, Vec::new()).await;
            if let Err(Error::Conflict) = committed {
                self.discard_all(&known.inbound.files[index..=index]).await;
            }
            committed?;
        }
        Err(Error::Conflict)
    }

    /// Returns `false` if the upload can never be published.
    async fn try_publish(&self, known: &Known, index: usize) -> Result<bool, Error> {
        let file = &known.inbound.files[index];
        let attachment = &self.message.payload.files[index];
        let Some(upload) = file.upload else { return Ok(true) };

        let tracking = Tracking {
            id: file.tracking_id.clone(),
            sender: Some(self.session.account_id().to_string()),
            sender_id: self.session.object_id(&self.as2.node.view()),
        };

        match self.find(upload, attachment).await? {
            Found::Complete(locked) => {
                locked.set_tracking(tracking);
                match locked.publish().await {
                    Ok(()) => Ok(true),
                    Err(VfsError::Exists | VfsError::IsFolder) => self.discard(upload).await.map(|()| false),
                    Err(error) => Err(storage_error(error)),
                }
            }
            Found::Published => {
                self.wait_for_publisher(known.version).await?;
                if self.vfs.attributes(self.session, &file.path, false).await != Err(VfsError::NotFound) {
                    self.vfs
                        .repeat_arrival(self.session, &file.path, tracking, attachment.content.len());
                }
                Ok(true)
            }
            Found::Gone => Ok(false),
        }
    }

    /// Commits that a file is published, because the rest may take longer than its mark lasts.
    async fn record_progress(&self, known: &mut Known, index: usize) -> Result<(), Error> {
        if index + 1 < known.inbound.files.len()
            && let Some(upload) = known.inbound.files[index].upload.take()
        {
            self.commit(known, Vec::new()).await?;
            self.remove_mark(Some(upload)).await;
        }
        Ok(())
    }

    /// Fails with a conflict if the request that has published a file goes on. Otherwise its node has probably failed.
    async fn wait_for_publisher(&self, version: u64) -> Result<(), Error> {
        let key = self.message.request.key();
        let mut revisions = self.as2.node.revisions();
        let deadline = Instant::now() + COMMIT_TIMEOUT;
        while self.as2.message(&key).is_some_and(|known| known.version == version) {
            if !matches!(timeout_at(deadline, revisions.changed()).await, Ok(Ok(_))) {
                return Ok(());
            }
        }
        Err(Error::Conflict)
    }

    /// Returns the name that the file gets if that is free.
    fn preferred_name(&self, attachment: &Attachment) -> String {
        let from_id = || {
            let id = decode_text(bare_id(&self.message.request.message_id), "");
            safe_name(&id).unwrap_or_else(|| "message".to_owned()) + ".as2"
        };
        let mut name = attachment.name.clone().unwrap_or_else(from_id);
        // Nothing would take a file with a temporary name.
        if self
            .as2
            .node
            .view()
            .settings()
            .temporary_names
            .contains(name.as_bytes())
        {
            name = format!("_{name}.as2");
        }
        if argosy_model::path::windows::ambiguity(name.as_bytes()).is_some() {
            name.insert(0, '_');
        }
        name
    }

    /// Returns a path that no file has and none of `others` will get, so that no file is ever replaced.
    async fn free_path(&self, attachment: &Attachment, others: &[InboundFile]) -> Result<VirtualPath, Error> {
        let folder = &self.message.request.partner.spec.receive.folder;
        let name = self.preferred_name(attachment);
        let (stem, extension) = name.split_at(name.rfind('.').unwrap_or(name.len()));
        for attempt in 0..MAX_NAMES {
            let suffix = match attempt {
                0 => String::new(),
                1..=3 => format!("-{attempt}"),
                _ => format!("-{}", argosy_storage::names::random_bits().map_err(storage_error)?),
            };
            let path = folder.join(format!("{stem}{suffix}{extension}").as_bytes());
            let path = path.map_err(|error| storage_error(VfsError::InvalidName(error.explain())))?;
            let is_chosen = others.iter().any(|other| other.path == path);
            if !is_chosen && self.vfs.attributes(self.session, &path, false).await.is_err() {
                return Ok(path);
            }
        }
        Err(Error::Conflict)
    }

    /// Writes an upload.
    async fn stage(&self, attachment: &Attachment, others: &[InboundFile]) -> Result<InboundFile, Error> {
        let tracking = Tracking::generate(self.as2.node.clock.now(), String::new(), None);
        let tracking = tracking.ok_or_else(|| Error::failed_to("generate a tracking ID"))?;
        let new = NewUpload {
            path: self.free_path(attachment, others).await?,
            length: Some(attachment.content.len()),
            overwrite: false,
            leaves_mark: true,
            metadata: String::new(),
            ttl: MAX_RESUMABLE_TTL,
        };
        let upload = self.create_upload(&new).await?;
        if let Err(error) = self.write(upload, attachment).await {
            let _ = self.discard(upload).await;
            return Err(error);
        }
        Ok(InboundFile {
            tracking_id: tracking.id,
            path: new.path,
            upload: Some(upload),
        })
    }

    async fn create_upload(&self, new: &NewUpload) -> Result<UploadId, Error> {
        let folder = &self.message.request.partner.spec.receive.folder;
        let mut created = self.vfs.create_resumable(self.session, new).await;
        if created == Err(VfsError::NotFound) {
            self.vfs.enter_start_folder(self.session, folder.clone()).await;
            created = self.vfs.create_resumable(self.session, new).await;
        }
        match created {
            Err(VfsError::NotFound) => Err(Error::Unavailable(Message::hinted(
                format!("the folder {folder} does not exist"),
                "create it, or give the account the permission `mkdir`",
            ))),
            created => created.map(UploadId::from).map_err(storage_error),
        }
    }

    async fn write(&self, upload: UploadId, attachment: &Attachment) -> Result<(), Error> {
        let locked = self.vfs.lock_resumable(self.session, upload.into()).await;
        let locked = locked.map_err(storage_error)?.ok_or(Error::Conflict)?;
        let mut written = Ok(());
        for offset in (0..attachment.content.len()).step_by(CHUNK_BYTES) {
            written = locked
                .file()
                .write_at(offset, attachment.content.chunk(offset).await?)
                .await;
            if written.is_err() {
                break;
            }
        }
        let released = locked.release().await;
        written.and(released).map(drop).map_err(storage_error)
    }

    /// Makes sure that `upload` has not been published, and never will be.
    async fn discard(&self, upload: UploadId) -> Result<(), Error> {
        match self.vfs.abort_resumable(self.session, upload.into()).await {
            Ok(true) | Err(VfsError::NotFound) => Ok(()),
            Ok(false) => Err(Error::Conflict),
            Err(error) => Err(storage_error(error)),
        }
    }

    /// Discards uploads that no commit names. One that cannot be removed now expires later.
    async fn discard_all(&self, files: &[InboundFile]) {
        for upload in files.iter().filter_map(|file| file.upload) {
            let _ = self.discard(upload).await;
        }
    }

    /// A mark that cannot be removed now expires later.
    async fn remove_mark(&self, upload: Option<UploadId>) {
        if let Some(upload) = upload {
            let _ = self.vfs.remove_mark(self.session, upload.into()).await;
        }
    }
}
