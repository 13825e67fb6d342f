//! One attempt at one source path: its record and its source as the delivery protocol sees them.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use argosy_delivery::{Content, Delivery, Fault, FaultKind, Fenced, Hold, Record, Records, SetAside, Source, Stage};
use argosy_events::TransferredFile;
use argosy_events::tracking::Tracking;
use argosy_model::catalog::{AfterDelivery, StoragePath, View};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_storage::names::UNDELIVERED_FOLDER;
use argosy_vfs::{Endpoint, QuotaHold};
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::sync::{OnceCell, OwnedSemaphorePermit};
use tokio::time::Instant;

use super::TransferRun;
use super::batch::{Batch, Member};
use super::config::{Config, Route};
use super::ledger::{FileDetails, FileKey, FileRow, Resend};
use super::queue::{Dependency, Progress};
use crate::copy;
use crate::endpoint::{Backup, Disposal, Handle, SourcePath, copy_name, encode_version};
use crate::select::SourceFile;
use crate::steps::{self, StepError, StepOutputs};

/// A file to deliver.
#[derive(Clone)]
pub(super) struct OutputFile {
    /// Its path relative to the folder of the source file.
    pub name: Vec<u8>,
    pub content: copy::Content,
}

pub(super) struct Attempt<'a> {
    pub run: &'a TransferRun,
    pub config: &'a Config,
    pub key: FileKey,
    pub file: SourceFile,
    pub info: Mutex<FileDetails>,
    /// The record as it was last committed.
    pub saved: Mutex<Option<Record<Handle>>>,
    /// Whether the file had a record before this attempt, and whether that showed an error.
    pub was_recorded: bool,
    pub has_failed_before: bool,
    pub earlier_attempts: u32,
    pub source: SourcePath,
    /// The batch that the record stands for, while that is open.
    pub batch: Option<Arc<Batch>>,
    /// What happens to the file after its delivery, and after its failure.
    pub disposal: Result<Disposal, Fault>,
    pub rejection: Disposal,
    pub progress: Arc<Progress>,
    /// Whether an outage has been attributed to the steps or to a destination.
    pub has_noted_outage: AtomicBool,
    /// Whether an edit came before the file's turn.
    pub is_interrupted: AtomicBool,
    pub slot: Mutex<Option<OwnedSemaphorePermit>>,
    /// The room for the output that is being delivered.
    pub quota: Mutex<Option<QuotaHold>>,
    /// The result of the transfer's steps.
    pub common_outputs: OnceCell<Result<StepOutputs, Fault>>,
    /// The files to deliver, by the key of the destination.
    pub outputs: Mutex<HashMap<String, Vec<OutputFile>>>,
    /// These never change, and so need no lock.
    pub tracking: Option<Tracking>,
    pub resend: Option<Resend>,
}

pub(super) fn json_length(value: &impl serde::Serialize) -> usize {
    serde_json::to_vec(value).map_or(usize::MAX, |json| json.len())
}

pub(super) fn step_fault(error: StepError) -> Fault {
    let kind = match &error {
        StepError::Source(error) => match error.get_ref().and_then(|error| error.downcast_ref::<Fault>()) {
            Some(fault) => return fault.clone(),
            None => FaultKind::Failed,
        },
        StepError::Rejected(_) => FaultKind::Permanent,
        StepError::Failed(_) => FaultKind::Failed,
        StepError::Unavailable(_) => FaultKind::Outage,
    };
    Fault::new(kind, error)
}

impl<'a> Attempt<'a> {
    pub(super) fn new(
        run: &'a TransferRun,
        config: &'a Config,
        endpoint: Endpoint,
        file: SourceFile,
        info: FileDetails,
        saved: Option<Record<Handle>>,
    ) -> Self {
        let spec = &config.spec;
        let now = run.node.clock.now();
        let is_kept = info.is_batch || info.resend.is_some();
        let disposal = match (spec.after, &spec.rename) {
            _ if is_kept => Ok(Disposal::Keep),
            (AfterDelivery::Keep, _) | (AfterDelivery::Rename, None) => Ok(Disposal::Keep),
            (AfterDelivery::Delete, _) => Ok(Disposal::Delete),
            (AfterDelivery::Archive, _) => config.archive(&run.name, &file, now),
            (AfterDelivery::Rename, Some(template)) => config.rename(template, &file, now),
        };
        let error_folder = if is_kept { None } else { spec.error_destination() };
        let rejection = error_folder.and_then(|folder| config.move_to(&folder, &file, now).ok());
        let rejection = rejection.unwrap_or(Disposal::Keep);
        let action = disposal.clone().unwrap_or(Disposal::Keep);
        let mut source = SourcePath::new(run.endpoints.clone(), endpoint, info.path.clone(), action);
        source.set_rejection(rejection.clone());
        if let Some(sha256) = &info.sha256 {
            let may_be_renamed = saved
                .as_ref()
                .is_some_and(|record| matches!(record.stage, Stage::Delivered | Stage::Rejected));
            source.remember(file.version, sha256.clone(), may_be_renamed);
        }
        source.set_expected(file.version);
        if info.is_announced {
            source.set_announced();
        }
        if let Some(endpoint) = info
            .backup
            .as_ref()
            .and_then(|storage| run.endpoint(&(run.node.views)(), storage))
            && let name = copy_name(&format!("{:016x}", file.fingerprint()), &file.path)
            && let Ok(path) = VirtualPath::parse(format!("/{UNDELIVERED_FOLDER}/{}/{name}", run.name).as_bytes())
        {
            let version = file.version;
            source.set_backup(Backup {
                endpoint,
                path,
                version,
            });
        }
        Self {
            run,
            config,
            key: info.key(),
            tracking: info.tracking.clone(),
            resend: info.resend.clone(),
            source,
            batch: run
                .open_batch()
                .filter(|batch| info.is_batch && batch.path == info.path),
            file,
            info: Mutex::new(info),
            was_recorded: saved.is_some(),
            has_failed_before: saved.as_ref().is_some_and(|record| record.error.is_some()),
            earlier_attempts: saved.as_ref().map_or(0, |record| record.attempts),
            saved: Mutex::new(saved),
            disposal,
            rejection,
            progress: Arc::default(),
            has_noted_outage: AtomicBool::new(false),
            is_interrupted: AtomicBool::new(false),
            slot: Mutex::default(),
            quota: Mutex::default(),
            common_outputs: OnceCell::new(),
            outputs: Mutex::default(),
        }
    }

    /// Returns an attempt at a file in an archive. It has no record until the archive has been delivered.
    pub(super) fn for_member(run: &'a TransferRun, config: &'a Config, endpoint: &Endpoint, member: &Member) -> Self {
        let mut info = FileDetails::new(&endpoint.storage().name, &member.file, member.listed);
        info.tracking = member.tracking.clone();
        info.backup = endpoint.storage().spec.remote().and(config.backup_storage.clone());
        Self::new(run, config, endpoint.clone(), member.file.clone(), info, None)
    }

    pub(super) fn is_batch(&self) -> bool {
        self.info.lock().is_batch
    }

    fn stage(&self) -> Option<Stage> {
        self.saved.lock().as_ref().map(|record| record.stage)
    }

    pub(super) fn delivery(&self) -> Delivery<'_, Self, Self, Self> {
        Delivery {
            records: self,
            source: self,
            destinations: self,
            keep: self.config.spec.after == AfterDelivery::Keep || self.is_batch() || self.resend.is_some(),
            has_error_folder: self.source.can_reject(),
            max_attempts: self.config.spec.retry.max_attempts,
        }
    }

    /// Returns the storage from which the transfer took the file.
    fn source_storage(&self) -> &Name {
        self.resend
            .as_ref()
            .map_or(&self.source.location().0.storage().name, |resend| {
                &resend.source.location.storage
            })
    }

    /// Describes the source file for an event, together with `target` if there is one.
    pub(super) fn describe(&self, target: Option<(&Name, &VirtualPath)>) -> TransferredFile {
        let members = self.batch.iter().flat_map(|batch| &batch.members);
        let is_arrival = !self.is_batch() && self.resend.is_none();
        TransferredFile {
            arrived_at: is_arrival.then_some(self.file.arrived),
            target_storage: target.map(|(storage, _)| storage.clone()),
            target: target.map(|(_, path)| path.clone()),
            sha256: self.source.sha256().map(str::to_owned),
            destinations: self.routes().map(Route::label).collect(),
            resend: self.resend.is_some(),
            members: members
                .filter_map(|member| Some(member.tracking.as_ref()?.id.clone()))
                .collect(),
            ..self.run.describe(
                StoragePath::new(self.source_storage(), &self.file.path),
                self.file.version.size,
                self.tracking.as_ref(),
            )
        }
    }

    /// Fails without a request while `dependency` is in its back-off.
    pub(super) fn check_available(&self, dependency: &Dependency) -> Result<(), Fault> {
        let state = self.run.state.lock();
        let Some(outage) = state
            .queue
            .outages
            .get(dependency)
            .filter(|outage| outage.until > Instant::now())
        else {
            return Ok(());
        };
        self.has_noted_outage.store(true, Ordering::Relaxed);
        Err(Fault::new(FaultKind::Outage, &outage.reason))
    }

    /// Starts the back-off of `dependency` if `result` is an outage.
    pub(super) fn watch<T>(
        &self,
        dependency: Dependency,
        storage: &Name,
        result: Result<T, Fault>,
    ) -> Result<T, Fault> {
        if let Err(Fault {
            kind: FaultKind::Outage,
            message,
        }) = &result
        {
            self.has_noted_outage.store(true, Ordering::Relaxed);
            self.run.note_outage(self.config, dependency, storage, message);
        }
        result
    }

    /// Waits until fewer than `parallel` files are moving, unless this one already is.
    pub(super) async fn take_slot(&self) -> Result<(), Fault> {
        if self.slot.lock().is_some() {
            return Ok(());
        }
        let Ok(slot) = self.config.slots.clone().acquire_owned().await else {
            self.is_interrupted.store(true, Ordering::Relaxed);
            return Err(Fault::new(FaultKind::Outage, "the transfer was changed or paused"));
        };
        *self.slot.lock() = Some(slot);
        self.progress.size.store(self.file.version.size, Ordering::Relaxed);
        self.progress.is_moving.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Describes the file for the steps. `size` is that of its content.
    pub(super) fn step_source<'b>(&'b self, view: &'b View, size: u64) -> steps::SourceFile<'b> {
        steps::SourceFile {
            view,
            transfer: &self.run.name,
            storage: self.source_storage(),
            tracking: self.tracking.as_ref(),
            path: &self.file.path,
            size,
        }
    }

    /// Returns the content of the file under its own name, in a form whose size is known.
    pub(super) async fn own_content(&self) -> Result<copy::Content, Fault> {
        let version = &encode_version(self.file.version);
        let aside = None;
        self.source.content(Content { version, aside })?.repeatable().await
    }

    /// Returns whether the file is still in the source, or has a copy.
    pub(super) async fn is_unchanged(&self) -> Result<bool, Fault> {
        Ok(self.source.version(None).await? == Some(encode_version(self.file.version)))
    }

    async fn run_script(&self, script: &Name) -> Result<(), Fault> {
        self.take_slot().await?;
        let view = (self.run.node.views)();
        let delivered = self.info.lock().delivered.clone();
        let content = self.own_content().await?;
        let source = self.step_source(&view, content.size());
        let chunks = content.stream().map_err(io::Error::other).boxed();
        let result = self
            .run
            .node
            .pipeline
            .run_script(&source, script, &delivered, chunks)
            .await;
        result.map_err(step_fault)
    }

    /// Returns the version of the batch. It lasts while the batch is open and can still be delivered.
    async fn batch_version(&self) -> Result<Option<String>, Fault> {
        let Some(batch) = &self.batch else { return Ok(None) };
        let is_skipped = self
            .saved
            .lock()
            .as_ref()
            .is_some_and(|record| record.hold == Some(Hold::Skipped));
        let needs_members = batch.is_archive && !is_skipped && self.stage().is_none_or(|stage| stage == Stage::Sending);
        if needs_members {
            for member in &batch.members {
                let attempt = Attempt::for_member(self.run, self.config, self.source.location().0, member);
                if !attempt.is_unchanged().await? {
                    return Ok(None);
                }
            }
        }
        Ok(Some(encode_version(self.file.version)))
    }
}

impl Records<Handle> for Attempt<'_> {
    async fn save(&self, record: Option<&Record<Handle>>) -> Result<(), Fenced> {
        // No scan finds the source of a resend, so there is nothing to remember.
        let record = record.filter(|record| record.stage != Stage::Kept || self.resend.is_none());
        let mut file = self.info.lock().clone();
        let stage = record.map(|record| record.stage);
        // Otherwise a new time cannot be distinguished from a new file with the same content.
        let may_be_retimed = self.source.storage().capabilities().file_ids
            || matches!(stage, Some(Stage::Delivered | Stage::Rejected))
            || file.is_announced && stage == Some(Stage::Sending);
        file.sha256 = if may_be_retimed {
            self.source.sha256().map(str::to_owned)
        } else {
            None
        };
        if stage == Some(Stage::Kept) {
            (file.backup, file.sequences) = Default::default();
        }
        if stage == Some(Stage::Delivered) && self.stage() != stage && self.resend.is_none() {
            self.run.note_member_delivered(&file.path).await;
        }
        let row = record.cloned().map(|record| FileRow { file, record });
        let saved = self.run.ledger.save_file(self.key, row.as_ref()).await;
        saved.map_err(|error| Fenced(error.to_string()))?;
        self.run.state.lock().queue.set_record(self.key, row.as_ref());
        *self.saved.lock() = row.map(|row| row.record);
        Ok(())
    }
}

impl Source for Attempt<'_> {
    async fn version(&self, aside: Option<&str>) -> Result<Option<String>, Fault> {
        if self.is_batch() {
            return self.batch_version().boxed().await;
        }
        self.source.version(aside).boxed().await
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
        let is_rejected = self.stage() == Some(Stage::Rejected);
        // A move to another storage is a copy.
        if let Disposal::Archive(endpoint, _) = if is_rejected {
            &self.rejection
        } else {
            self.disposal.as_ref().map_err(Fault::clone)?
        } && endpoint.storage().name != *self.config.source_storage()
        {
            self.take_slot().await?;
        }
        if is_rejected {
            return self.source.reject(aside, version).boxed().await;
        }
        self.source.dispose(aside, version).boxed().await
    }

    async fn after_delivery(&self) -> Result<(), Fault> {
        if self.is_batch() {
            return Ok(());
        }
        let has_run_script = self.info.lock().has_run_script;
        if let Some(script) = self.config.spec.after_script.as_ref()
            && !has_run_script
        {
            match self.run_script(script.name()).boxed().await {
                Err(fault) if fault.kind == FaultKind::Changed => {
                    self.record_failure("the source changed or was removed before `after_script` could run", 0);
                }
                result => result?,
            }
            let mut info = self.info.lock();
            info.has_run_script = true;
            info.delivered = Vec::new();
        }
        self.disposal.as_ref().map_err(Fault::clone)?;
        self.source.after_delivery().boxed().await
    }

    async fn linger(&self) -> bool {
        let linger = self.config.spec.source.linger;
        let arrived = self.info.lock().arrived;
        let remaining = (arrived.0 + linger.signed_millis() - self.run.node.clock.now().0).min(linger.signed_millis());
        let Some(remaining) = u64::try_from(remaining)
            .ok()
            .filter(|remaining| *remaining > 0 && !self.is_batch())
        else {
            return false;
        };
        let until = Instant::now() + Duration::from_millis(remaining);
        self.progress.is_moving.store(false, Ordering::Relaxed);
        *self.slot.lock() = None;
        self.outputs.lock().clear();
        let has_deferred = self.run.state.lock().queue.linger(self.key).unwrap_or_default();
        self.run.wake_dispatcher.notify_one();
        // A new version must not wait, or the next could replace it.
        while tokio::time::timeout_at(until, has_deferred.notified()).await.is_ok()
            && self.is_unchanged().boxed().await != Ok(false)
        {}
        if self.config.spec.after == AfterDelivery::Keep
            && self.is_unchanged().boxed().await == Ok(true)
            && let Some(version) = self.source.retimed_version()
        {
            self.info.lock().listed = SourceFile {
                version,
                ..self.file.clone()
            }
            .fingerprint();
        }
        true
    }
}
