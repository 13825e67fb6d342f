//! The source of an attempt, and when it is deleted.
//!
//! The engine deletes or archives a source file only in [`Source::dispose`], and `Protocol::advance` calls that only if:
//!
//! 1. [`disposal`] is not `Keep` and a commit says that every destination has the file, or [`rejection`] names an error
//!    folder and a commit says that no destination has it;
//! 2. `after_script` has run for a delivered file, and `linger` has passed;
//! 3. the file is [still the same](crate::endpoint::identity). Where the storage can rename, it is checked under a name that
//!    nobody else writes.
//!
//! A file that [may grow](Attempt::may_grow) stays under that name, and `engine::growth` deletes it later.
//!
//! A destination also counts as having the file by its rules `in_doubt: assume-delivered` and `overwrite: skip`. The latter
//! requires the same content if no copy would remain. With `mode: retention` there is no destination to wait for.
//! A doubtful file that an operator skips is [archived](Attempt::discard_source) too.
//! Markers are deleted in `select::marker`, and the copies of downloads in `endpoint::copies`.

use std::time::Duration;

use argosy_delivery::{Content, Fault, FaultKind, Hold, Record, SetAside, Source, Stage};
use argosy_model::catalog::AfterDelivery;
use argosy_model::catalog::archive::ArchiveReason;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_storage::identity::Evidence;
use argosy_storage::names::UNDELIVERED_FOLDER;
use argosy_vfs::{GROWTH_TIME, VfsError};
use futures_util::FutureExt;
use tokio::time::Instant;

use super::{Attempt, Subject, step_fault};
use crate::copy;
use crate::endpoint::identity::Expected;
use crate::endpoint::{CopyPlace, Disposal, Handle, SharedPlace, copy_name, encode_version, fault};
use crate::engine::TransferRun;
use crate::engine::config::Config;
use crate::engine::ledger::{CopyAddress, FileDetails};
use crate::select::SourceFile;
use argosy_model::catalog::TransferMode;

/// Returns what happens to the source after its delivery.
pub(super) fn disposal(
    run: &TransferRun,
    config: &Config,
    subject: &Subject,
    file: &SourceFile,
    details: &FileDetails,
) -> Result<Disposal, Fault> {
    if !matches!(subject, Subject::File) {
        return Ok(Disposal::Keep);
    }
    let now = run.node.clock.now();
    match (config.spec.after, &config.spec.rename) {
        (AfterDelivery::Keep, _) | (AfterDelivery::Rename, None) => Ok(Disposal::Keep),
        (AfterDelivery::Delete, _) => Ok(Disposal::Delete),
        (AfterDelivery::Archive, _) => config.archive(&(run.node.views)(), file, details.tracking.as_ref(), now),
        (AfterDelivery::Rename, Some(template)) => config.rename(template, file, now),
    }
}

/// Returns what happens to the source after its failure. It is never deleted.
pub(super) fn rejection(run: &TransferRun, config: &Config, subject: &Subject, file: &SourceFile) -> Disposal {
    match (subject, config.spec.error_destination()) {
        (Subject::File, Some(folder)) => config
            .move_to(&folder, file, run.node.clock.now())
            .unwrap_or(Disposal::Keep),
        _ => Disposal::Keep,
    }
}

/// Returns what earlier attempts have found out about the file.
pub(super) fn expected(
    config: &Config,
    file: &SourceFile,
    details: &FileDetails,
    earlier: Option<&Record<Handle>>,
) -> Expected {
    let evidence = match earlier.map(|record| record.stage) {
        _ if let Some(time) = config.relocation_of(details) => Evidence::Relocated(time),
        _ if details.sha256.is_none() => Evidence::Unread,
        Some(Stage::Delivered | Stage::Rejected) => Evidence::Read,
        Some(Stage::Sending | Stage::Kept) | None => Evidence::ReadEarlier,
    };
    Expected {
        version: file.version,
        sha256: details.sha256.clone(),
        evidence,
    }
}

/// Returns where the only copy of a remote file may be.
pub(super) fn copy_place(run: &TransferRun, config: &Config, file: &SourceFile, address: &CopyAddress) -> CopyPlace {
    let path = format!(
        "/{UNDELIVERED_FOLDER}/{}/{}",
        run.name,
        copy_name(&address.id, &file.path)
    );
    let shared = address.storage.as_ref().and_then(|storage| {
        Some(SharedPlace {
            endpoint: run.endpoint(&(run.node.views)(), storage)?,
            path: VirtualPath::parse(path.as_bytes()).ok()?,
            is_for_tenant: config.spec.tenant.is_some(),
        })
    });
    CopyPlace {
        id: address.id.clone(),
        version: file.version,
        shared,
        may_exist: true,
    }
}

impl Attempt<'_> {
    /// Returns the content of the file under its own name, in a form whose size is known.
    pub(super) async fn own_content(&self) -> Result<copy::Content, Fault> {
        let version = &encode_version(self.file.version);
        let aside = None;
        self.source.content(Content { version, aside })?.repeatable().await
    }

    /// Returns whether the file is still in the source, or has a copy.
    pub async fn is_unchanged(&self) -> Result<bool, Fault> {
        Ok(self.source.version(None).await? == Some(encode_version(self.file.version)))
    }

    async fn run_script(&self, script: &Name, delivered: &[(Name, VirtualPath)]) -> Result<(), Fault> {
        self.slot.take().await?;
        let view = (self.run.node.views)();
        let content = self.own_content().await?;
        let source = self.step_source(&view, content.size());
        let result = self
            .run
            .node
            .pipeline
            .run_script(&source, script, delivered, &content)
            .await;
        result.map_err(step_fault)
    }

    /// Keeps a copy of a file from a remote server, unless `disposal` brings it to one of our storages anyway.
    async fn archive_pulled(&self, disposal: &Disposal) -> Result<(), Fault> {
        let is_brought = matches!(disposal, Disposal::Archive(archive, _) if !archive.is_remote());
        let is_delivery = self.is_file() && self.config.spec.mode == TransferMode::Deliver;
        if !self.source.endpoint().is_remote() || !is_delivery || is_brought {
            return Ok(());
        }

        let view = (self.run.node.views)();
        let now = self.run.node.clock.now();
        match self
            .config
            .archive_place(&view, &self.file, self.tracking.as_ref(), ArchiveReason::Delivered, now)?
        {
            Some((archive, path)) if archive.storage().spec.archive => {
                self.slot.take().await?;
                self.source
                    .keep_copy(&encode_version(self.file.version), &archive, &path)
                    .await
            }
            _ => Ok(()),
        }
    }

    /// Fails while another program has the file open for writing.
    pub(super) async fn check_unused(&self) -> Result<(), Fault> {
        let endpoint = self.source.endpoint();
        if !self.is_foreign() || self.record.committed().is_some_and(|record| record.has_progress()) {
            return Ok(());
        }

        if endpoint.has_writer(self.source.path()).await {
            return Err(fault(endpoint, VfsError::InUse).await);
        }
        Ok(())
    }

    /// Returns whether the file is on one of our file systems, where another program may have put it.
    pub(super) fn is_foreign(&self) -> bool {
        let endpoint = self.source.endpoint();
        self.is_file() && !self.record.is_announced() && !endpoint.is_remote() && endpoint.capabilities().file_ids
    }

    /// Returns whether only a pause has suggested that another program has finished the file, and that may still continue.
    pub(super) fn may_grow(&self) -> bool {
        let spec = &self.config.spec;
        let storage = self.source.endpoint().capabilities();

        let has_sender = self.tracking.as_ref().is_some_and(|file| file.sender.is_some());
        let is_of_program = self.is_file() && !self.record.is_announced() && !has_sender;
        let is_presumed = spec.source.marker.is_none() && !spec.source.stable_for.0.is_zero();
        let is_recent = self.run.node.clock.now() < self.record.arrived() + GROWTH_TIME;

        let is_observable = storage.atomic_rename && storage.exact_sizes;
        spec.mode == TransferMode::Deliver && is_of_program && is_presumed && is_recent && is_observable
    }

    /// Moves a file that nobody wants delivered to the archive, so that its name is free again. Returns whether it has.
    pub(super) async fn discard_source(&self) -> Result<bool, Fault> {
        let is_emptied = matches!(self.disposal, Ok(Disposal::Delete | Disposal::Archive(..)));
        if !is_emptied || !self.is_unchanged().await? {
            return Ok(false);
        }

        let view = (self.run.node.views)();
        let now = self.run.node.clock.now();
        let tracking = self.tracking.as_ref();
        let place = self
            .config
            .archive_place(&view, &self.file, tracking, ArchiveReason::Refused, now)?;
        let Some((archive, path)) = place else {
            return Ok(false);
        };

        let version = encode_version(self.file.version);
        self.source
            .dispose_as(&Disposal::Archive(archive, path), None, &version)
            .await?;
        Ok(true)
    }

    /// Returns the version of the batch. It lasts while the batch is open and can still be delivered.
    async fn batch_version(&self) -> Result<Option<String>, Fault> {
        let Some(batch) = self.batch() else { return Ok(None) };
        let is_skipped = self
            .record
            .committed()
            .is_some_and(|record| record.hold == Some(Hold::Skipped));
        let needs_members =
            batch.is_archive && !is_skipped && self.record.stage().is_none_or(|stage| stage == Stage::Sending);
        if needs_members {
            for member in &batch.members {
                let attempt = Attempt::for_member(self.run, self.config, self.source.endpoint(), member);
                if !attempt.is_unchanged().await? {
                    return Ok(None);
                }
            }
        }
        Ok(Some(encode_version(self.file.version)))
    }
}

impl Source for Attempt<'_> {
    async fn version(&self, aside: Option<&str>) -> Result<Option<String>, Fault> {
        if self.is_batch() {
            return self.batch_version().boxed().await;
        }
        let version = self.source.version(aside).boxed().await?;

        // Confirm that a missing source is really gone. Its record is about to be dropped, so a file that came back
        // would be delivered again.
        if version.is_none()
            && !matches!(self.disposal, Ok(Disposal::Keep))
            && self.record.committed().is_some_and(|record| record.has_progress())
        {
            self.source.confirm_absence().boxed().await?;
        }

        Ok(version)
    }

    async fn set_aside(&self) -> Result<SetAside, Fault> {
        self.source.set_aside().boxed().await
    }

    async fn list_aside(&self) -> Result<Vec<String>, Fault> {
        self.source.list_aside().boxed().await
    }

    async fn put_back(&self, aside: &str) -> Result<(), Fault> {
        self.source.put_back(aside).boxed().await
    }

    async fn dispose(&self, aside: Option<&str>, version: &str) -> Result<(), Fault> {
        let is_rejected = self.record.stage() == Some(Stage::Rejected);
        let disposal = if is_rejected {
            self.source.rejection()
        } else {
            self.disposal.as_ref().map_err(Fault::clone)?
        };
        // Archiving on another storage copies the content, so it needs a slot.
        if let Disposal::Archive(endpoint, _) = disposal
            && endpoint.storage().name != *self.config.source_storage()
        {
            self.slot.take().await?;
        }
        self.source.dispose_as(disposal, aside, version).boxed().await?;

        if let Some(file) = self.source.watched() {
            self.run.taken.add_set_aside(file.clone());
        }
        Ok(())
    }

    async fn after_delivery(&self) -> Result<(), Fault> {
        if self.is_batch() {
            return Ok(());
        }
        if let Some(script) = self.config.spec.after_script.as_ref()
            && let Some(delivered) = self.record.script_input()
        {
            match self.run_script(script.name(), &delivered).boxed().await {
                Err(fault) if fault.kind == FaultKind::Changed => {
                    self.record_failure("the source changed or was removed before `after_script` could run", 0);
                }
                result => result?,
            }
            self.record.note_script_run();
        }
        let disposal = self.disposal.as_ref().map_err(Fault::clone)?;
        // Every destination has the file, so a copy that fails must not hold it up.
        if let Err(fault) = self.archive_pulled(disposal).boxed().await {
            tracing::warn!(error = %fault.message, path = %self.file.path, "failed to keep a pulled file in the archive");
        }
        self.source.after_delivery().boxed().await
    }

    async fn linger(&self) -> bool {
        let linger = self.config.spec.source.linger;
        let arrived = self.record.arrived();
        let remaining = (arrived.0 + linger.signed_millis() - self.run.node.clock.now().0).min(linger.signed_millis());
        let Some(remaining) = u64::try_from(remaining)
            .ok()
            .filter(|remaining| *remaining > 0 && !self.is_batch())
        else {
            return false;
        };

        let until = Instant::now() + Duration::from_millis(remaining);
        self.slot.release();
        self.outputs.clear();
        let has_deferred = self.run.queue.linger(self.key);

        // Stop lingering when a new version of the file appears. If that version had to wait, the next one could
        // replace it.
        while tokio::time::timeout_at(until, has_deferred.notified()).await.is_ok()
            && self.is_unchanged().boxed().await != Ok(false)
        {}

        if self.config.spec.after == AfterDelivery::Keep
            && self.is_unchanged().boxed().await == Ok(true)
            && let Some(found) = self.source.confirmed()
            && found.version != self.file.version
        {
            let retimed = SourceFile {
                version: found.version,
                ..self.file.clone()
            };
            self.record.set_listed(retimed.fingerprint());
        }

        true
    }
}
