//! One attempt at one source path. It gives the delivery protocol its record, its source and its destinations.
//!
//! The protocol calls them through shared references, one at a time except for outputs that go side by side. Each part keeps what
//! it changes to itself.

mod as2;
mod destinations;
mod doubt;
mod group;
mod mail;
mod outcome;
mod partners;
mod predecessor;
mod recipient;
mod record;
mod release;
mod repeats;
mod slot;
mod source;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use argosy_delivery::{Fault, FaultKind, Hold, Protocol, Record};
use argosy_events::TransferredFile;
use argosy_events::tracking::Tracking;
use argosy_model::catalog::{StoragePath, View};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_vfs::{Endpoint, GROWTH_TIME};
use parking_lot::Mutex;

use self::destinations::OutputFiles;
use self::group::Members;
use self::partners::PartnerWaits;
use self::recipient::Recipient;
use self::record::FileRecord;
use self::release::ReleaseCheck;
use self::repeats::Repeats;
use self::slot::Slot;
use super::TransferRun;
use super::batch::{Batch, Member};
use super::config::{Config, Route};
use super::ledger::{FileDetails, FileKey, Resend};
use super::queue::Dependency;
use crate::endpoint::{Disposal, Handle, SourcePath};
use crate::select::SourceFile;
use crate::steps::{self, StepError};

/// What a record stands for.
enum Subject {
    /// A file in the source.
    File,
    /// A remaining copy of a file that is sent again.
    Resend(Resend),
    /// The archive and the markers of a batch, which is `None` once it has been closed.
    Batch(Option<Arc<Batch>>),
}

pub(super) struct Attempt<'a> {
    run: &'a TransferRun,
    config: &'a Config,
    key: FileKey,
    subject: Subject,
    pub file: SourceFile,
    tracking: Option<Tracking>,
    /// As in [`FileDetails`].
    served: Vec<u64>,
    /// What happens to the source after its delivery.
    disposal: Result<Disposal, Fault>,
    pub record: FileRecord,
    pub source: SourcePath,
    outputs: OutputFiles,
    slot: Slot,
    /// Whether an outage has been attributed to the steps or to a destination.
    has_noted_outage: AtomicBool,
    /// The last failure of the steps or at a destination. The protocol reports an outage of another destination instead.
    failure: Mutex<Option<String>>,
    partner_waits: PartnerWaits,
    recipient: OnceLock<Box<Recipient>>,
    members: Members,
    release_check: ReleaseCheck,
    repeats: Repeats<'a>,
}

fn step_fault(error: StepError) -> Fault {
    let kind = match &error {
        StepError::Source(fault) => return fault.clone(),
        StepError::Rejected(_) => FaultKind::Permanent,
        StepError::Failed(_) => FaultKind::Failed,
        StepError::Unavailable(_) => FaultKind::Outage,
    };
    Fault::new(kind, error)
}

impl<'a> Attempt<'a> {
    /// Returns an attempt that continues from the record `earlier`, if the file has one.
    pub(super) fn new(
        run: &'a TransferRun,
        config: &'a Config,
        endpoint: Endpoint,
        file: SourceFile,
        mut details: FileDetails,
        earlier: Option<Record<Handle>>,
    ) -> Self {
        if earlier.is_none() {
            details.relocated_at = config.relocated_at;
        }
        let subject = match details.resend.clone() {
            Some(resend) => Subject::Resend(resend),
            None if details.is_batch => Subject::Batch(run.batches.open().filter(|batch| batch.path == details.path)),
            None => Subject::File,
        };

        let disposal = source::disposal(run, config, &subject, &file, &details);
        let action = disposal.clone().unwrap_or(Disposal::Keep);
        let mut source = SourcePath::new(run.endpoints.clone(), endpoint, details.path.clone(), action);
        source.set_rejection(source::rejection(run, config, &subject, &file));
        source.set_expected(
            source::expected(config, &file, &details, earlier.as_ref()),
            details.is_announced,
        );

        if let Some(address) = &details.copy {
            let mut place = source::copy_place(run, config, &file, address);
            // Do not look for the copy of a skipped file, because that copy belongs to the operator.
            place.may_exist = earlier
                .as_ref()
                .is_some_and(|record| record.hold != Some(Hold::Skipped));
            source.set_copy_place(place);
        }

        let mut attempt = Self {
            run,
            config,
            key: details.key(),
            subject,
            tracking: details.tracking.clone(),
            served: details.served.clone(),
            disposal,
            record: FileRecord::new(details, earlier),
            source,
            outputs: OutputFiles::default(),
            slot: Slot::new(config.slots.clone(), config.tenant.clone(), file.version.size),
            file,
            has_noted_outage: AtomicBool::new(false),
            failure: Mutex::new(None),
            partner_waits: PartnerWaits::default(),
            release_check: ReleaseCheck::default(),
            repeats: Repeats::new(run),
            recipient: OnceLock::new(),
            members: Members::default(),
        };
        if attempt.may_grow() {
            attempt.source.set_watch_end(run.node.clock.now() + GROWTH_TIME);
        }
        attempt.restore_recipient();
        attempt.restore_members();
        attempt
    }

    /// Returns an attempt at a file in an archive. It has no record until the archive has been delivered.
    pub(super) fn for_member(run: &'a TransferRun, config: &'a Config, endpoint: &Endpoint, member: &Member) -> Self {
        let mut details = FileDetails::new(&endpoint.storage().name, &member.file, member.listed);
        details.tracking = member.tracking.clone();
        details.copy = member.copy.clone();
        let mut attempt = Self::new(run, config, endpoint.clone(), member.file.clone(), details, None);
        // Tell the source where the member's copy would be, because an earlier attempt at the archive may have made it.
        if let Some(address) = &member.copy {
            attempt
                .source
                .set_copy_place(source::copy_place(run, config, &member.file, address));
        }
        attempt
    }

    /// Returns whether the record is that of a file in the source.
    fn is_file(&self) -> bool {
        matches!(self.subject, Subject::File)
    }

    fn is_batch(&self) -> bool {
        matches!(self.subject, Subject::Batch(_))
    }

    fn batch(&self) -> Option<&Batch> {
        match &self.subject {
            Subject::Batch(batch) => batch.as_deref(),
            _ => None,
        }
    }

    fn resend(&self) -> Option<&Resend> {
        match &self.subject {
            Subject::Resend(resend) => Some(resend),
            _ => None,
        }
    }

    pub(super) fn protocol(&self) -> Protocol<'_, Self, Self, Self> {
        Protocol {
            records: self,
            source: self,
            destinations: self,
            keep: matches!(self.disposal, Ok(Disposal::Keep)),
            has_error_folder: self.source.can_reject(),
            max_attempts: self.config.spec.retry.max_attempts,
        }
    }

    /// Returns the storage from which the transfer took the file.
    fn source_storage(&self) -> &Name {
        self.resend().map_or(&self.source.endpoint().storage().name, |resend| {
            &resend.source.location.storage
        })
    }

    /// Describes the source file for an event, together with `target` if there is one.
    fn describe(&self, target: Option<(&Name, &VirtualPath)>) -> TransferredFile {
        self.describe_for(
            self.routes().flat_map(|route| self.open_labels(route)).collect(),
            target,
        )
    }

    /// Describes the delivery of the file to `target` at `route`.
    fn describe_delivery(&self, route: &Route, target: (&Name, &VirtualPath)) -> TransferredFile {
        self.describe_at(route, route.spec.mail.is_none().then_some(target))
    }

    /// Describes the file for an event that is only about `route`.
    fn describe_at(&self, route: &Route, target: Option<(&Name, &VirtualPath)>) -> TransferredFile {
        let mut labels = Vec::from_iter(self.routes().map(Route::label));
        let mut label = route.label();
        if let Some(member) = self.member_label(route) {
            // The group as a whole waits until the file is complete, which a resend never reports.
            labels.retain(|other| self.resend().is_none() || *other != label);
            labels.push(member.clone());
            label = member;
        }

        TransferredFile {
            destination: Some(label),
            ..self.describe_for(labels, target)
        }
    }

    fn describe_for(&self, destinations: Vec<String>, target: Option<(&Name, &VirtualPath)>) -> TransferredFile {
        let members = self.batch().into_iter().flat_map(|batch| &batch.members);
        TransferredFile {
            arrived_at: self.is_file().then_some(self.file.arrived),
            target_storage: target.map(|(storage, _)| storage.clone()),
            target: target.map(|(_, path)| path.clone()),
            sha256: self.source.sha256(),
            destinations,
            recipient: self.keyed_recipient().map(|recipient| recipient.partner.clone()),
            resend: self.resend().is_some(),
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

    /// Fails without a request while `dependency` is in its back-off, or its partner is disabled.
    fn check_available(&self, dependency: &Dependency) -> Result<(), Fault> {
        self.check_partners(dependency)?;
        let Some(fault) = self.run.queue.outage(dependency) else {
            return Ok(());
        };
        self.has_noted_outage.store(true, Ordering::Relaxed);
        Err(fault)
    }

    /// Keeps an outage that concerns only this file from being attributed to the source.
    fn note_own_outage(&self) {
        self.has_noted_outage.store(true, Ordering::Relaxed);
    }

    fn check_partners(&self, dependency: &Dependency) -> Result<(), Fault> {
        let checked = self.run.check_partners(self.config, dependency);
        checked.inspect_err(|_| self.has_noted_outage.store(true, Ordering::Relaxed))
    }

    /// Starts the back-off of `dependency` if `result` is an outage.
    fn watch<T>(&self, dependency: Dependency, storage: &Name, result: Result<T, Fault>) -> Result<T, Fault> {
        let result = result.map_err(|fault| self.limit_to_file(&dependency, fault));
        if let Err(fault) = &result
            && fault.kind == FaultKind::Outage
        {
            self.has_noted_outage.store(true, Ordering::Relaxed);
            if self.concerns_other_files(&dependency, fault) {
                self.run.note_outage(self.config, dependency, storage, fault);
            }
        } else if let Err(fault) = &result
            && matches!(fault.kind, FaultKind::Failed | FaultKind::Permanent)
        {
            *self.failure.lock() = Some(fault.to_string());
        }
        result
    }

    /// Describes the file for the steps. `size` is that of its content.
    fn step_source<'b>(&'b self, view: &'b View, size: u64) -> steps::StepInput<'b> {
        steps::StepInput {
            view,
            transfer: &self.run.name,
            storage: self.source_storage(),
            tracking: self.tracking.as_ref(),
            path: &self.file.path,
            size,
        }
    }
}
