//! Delivery, recovery and the removal of the source.

use argosy_util::error::Message;

use crate::parts::{destination_of, parts_of};
use crate::{
    Completion, Content, Destinations, Fault, FaultKind, Fenced, Hold, InDoubt, Outputs, Probe, Progress, Record,
    Records, Roster, SetAside, Source, Stage, Step, member_of,
};

/// Maximum number of times that one attempt looks for a source that others keep moving or replacing.
const MAX_REMOVAL_ROUNDS: usize = 4;
/// Maximum number of characters of an error in a record.
const MAX_ERROR_CHARS: usize = 500;

const IN_DOUBT: &str = "it is not known whether the destination received the file";
const GONE_IN_DOUBT: &str = "it is not known whether the destination received the file, and it cannot be sent again, \
                             because it was replaced or removed in the source; skip it";

/// The state in which an attempt has left a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The file was delivered and removed from the source. There is no record.
    Removed,
    /// The file was delivered and stays at the source.
    Kept,
    /// The file has failed and was moved to the error folder. There is no record.
    Rejected {
        /// Why it failed.
        error: String,
    },
    /// This version is no longer at the source. There is no record.
    Gone {
        /// Whether some outputs were delivered, and the others now never will be.
        incomplete: bool,
    },
    /// The record must be resumed later.
    Retry {
        /// Why this attempt failed.
        fault: Fault,
        /// The number of attempts that the file has used.
        attempts: u32,
    },
    /// The record waits for an operator.
    Held(Hold),
}

/// Why the work on a destination or on the source stopped.
pub(crate) enum Stop {
    Fenced(Fenced),
    Fault(Fault),
    InDoubt,
    /// An output that was in doubt cannot be sent again, because the version is gone.
    GoneInDoubt,
}

impl Stop {
    /// Returns a number that is lowest for the stop that decides about the file.
    ///
    /// A file is held only when no destination is merely waiting, and given up only when nothing else is open.
    pub(crate) fn rank(&self) -> u8 {
        match self {
            Self::Fenced(_) => 0,
            Self::InDoubt | Self::GoneInDoubt => 3,
            Self::Fault(fault) => match fault.kind {
                FaultKind::Outage => 1,
                FaultKind::Failed | FaultKind::Unknown | FaultKind::Vanished => 2,
                FaultKind::Permanent => 4,
                FaultKind::Changed => 5,
            },
        }
    }
}

impl From<Fenced> for Stop {
    fn from(fenced: Fenced) -> Self {
        Self::Fenced(fenced)
    }
}

impl From<Fault> for Stop {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

/// Where a version of the source is.
enum Location {
    Path,
    Aside(String),
    Gone,
}

/// Notes the `outputs` for the destination `key`. Fails if a delivery that `has_begun` had others.
pub(crate) fn adopt_outputs<H>(
    record: &mut Record<H>,
    key: &str,
    outputs: Outputs,
    has_begun: bool,
) -> Result<(), Fault> {
    let progress = record.destinations.entry(key.to_owned());
    let progress = progress.or_insert_with(|| Progress::new(outputs.clone()));

    if has_begun && progress.outputs != outputs {
        let message = Message::hinted(
            "the steps now yield other files than those that were partly delivered",
            "undo the change to the steps and retry, or skip the file",
        );
        return Err(Fault::new(FaultKind::Permanent, message));
    }

    progress.outputs = outputs;
    Ok(())
}

/// The protocol for one source path.
///
/// A run must make one call at a time for a path, pass the record as it was last saved, and end after [`Fenced`]. Every
/// call may be cancelled at any point if the run ends with it.
pub struct Protocol<'a, R, S, D> {
    /// The record of the path.
    pub records: &'a R,
    /// The path.
    pub source: &'a S,
    /// Its destinations.
    pub destinations: &'a D,
    /// Whether the source stays after the delivery.
    pub keep: bool,
    /// Whether a file that has failed is [disposed of](Source::dispose) instead of held, if no destination has it.
    pub has_error_folder: bool,
    /// The number of failed attempts after which the file is held.
    pub max_attempts: u32,
}

impl<R: Records<D::Handle>, S: Source, D: Destinations> Protocol<'_, R, S, D> {
    /// Delivers `version` of a path that has no record. The version may come from an outdated listing.
    pub async fn start(&self, version: &str) -> Result<Outcome, Fenced> {
        self.attempt(Record::new(version)).await
    }

    /// Continues from a record of this run or an earlier one. A record that is kept or held is only checked, and is
    /// dropped if its version has left the source.
    pub async fn resume(&self, mut record: Record<D::Handle>) -> Result<Outcome, Fenced> {
        let unchanged = match (record.hold, record.stage) {
            (Some(hold), _) => Outcome::Held(hold),
            (None, Stage::Kept) => Outcome::Kept,
            (None, _) => return self.attempt(record).await,
        };
        if record.has_open_outcome() || !matches!(self.locate(&record).await, Ok(Location::Gone)) {
            return Ok(unchanged);
        }
        self.forget(&mut record).await?;
        Ok(Outcome::Gone { incomplete: false })
    }

    /// Gives a file new attempts at an operator's request. Outputs that are in doubt are sent again only if the file is
    /// held for that reason, because otherwise the operator has not been warned of the risk.
    pub async fn retry(&self, mut record: Record<D::Handle>) -> Result<Outcome, Fenced> {
        record.release();
        self.save(&mut record).await?;
        self.resume(record).await
    }

    /// Gives a file up at an operator's request. It stays at the source, and is remembered until it leaves.
    pub async fn skip(&self, mut record: Record<D::Handle>) -> Result<Outcome, Fenced> {
        record.hold = Some(Hold::Skipped);
        record.abandon(|_, _| true);
        for progress in record.destinations.values_mut() {
            progress.was_in_doubt = false;
        }

        self.hold(&mut record).await?;
        self.resume(record).await
    }

    /// Puts back a file that a scan has found under the name `aside`, unless `record` is responsible for it. A failure is
    /// left to the next scan.
    pub async fn sweep(&self, aside: &str, record: Option<&Record<D::Handle>>) -> Result<(), Fenced> {
        let Ok(Some(version)) = self.source.version(Some(aside)).await else {
            return Ok(());
        };
        let is_needed = |record: &Record<_>| {
            record.version == version && record.has_progress() && !(record.is_put_back && record.hold.is_some())
        };
        if !record.is_some_and(is_needed) {
            self.records.save(record).await?;
            let _ = self.source.put_back(aside).await;
        }
        Ok(())
    }

    async fn attempt(&self, mut record: Record<D::Handle>) -> Result<Outcome, Fenced> {
        loop {
            let saved = record.clone();
            let fault = match self.advance(&mut record).await {
                Ok(outcome) => return Ok(outcome),
                Err(Stop::Fenced(fenced)) => return Err(fenced),
                Err(Stop::InDoubt) => return self.hold_in_doubt(record, IN_DOUBT).await,
                Err(Stop::GoneInDoubt) => return self.hold_in_doubt(record, GONE_IN_DOUBT).await,
                Err(Stop::Fault(fault)) => fault,
            };

            record.error = Some(fault.to_string().chars().take(MAX_ERROR_CHARS).collect());
            record.has_met_outage = fault.kind == FaultKind::Outage;
            record.attempts = record.attempts.saturating_add((fault.kind != FaultKind::Outage).into());
            let attempts = record.attempts;

            if fault.kind == FaultKind::Outage || fault.kind != FaultKind::Permanent && attempts < self.max_attempts {
                // An unchanged record is not saved, so that a long outage does not fill the log with identical records.
                if record != saved {
                    self.save(&mut record).await?;
                }
                return Ok(Outcome::Retry { fault, attempts });
            }

            if record.is_in_doubt() {
                return self.hold_in_doubt(record, IN_DOUBT).await;
            }

            // After a request with an unknown outcome, a prepared object may still be published.
            let may_be_delivered = fault.kind == FaultKind::Unknown || record.roster.waiting.is_some();
            if !self.has_error_folder || !record.is_undelivered() || may_be_delivered {
                record.hold = Some(Hold::Failed);
                record.abandon(|_, step| matches!(step, Step::Reserved(_)));
                self.hold(&mut record).await?;
                return Ok(Outcome::Held(Hold::Failed));
            }

            record.stage = Stage::Rejected;
            record.attempts = 0;
            record.abandon(|_, _| true);
            self.save(&mut record).await?;
        }
    }

    async fn hold_in_doubt(&self, mut record: Record<D::Handle>, reason: &str) -> Result<Outcome, Fenced> {
        record.hold = Some(Hold::InDoubt);
        record.error = Some(reason.to_owned());
        record.abandon(|_, step| matches!(step, Step::Reserved(_)));

        self.hold(&mut record).await?;
        Ok(Outcome::Held(Hold::InDoubt))
    }

    /// Commits a record that is held. A file that could not be removed gets its name back, so that it is not hidden.
    async fn hold(&self, record: &mut Record<D::Handle>) -> Result<(), Fenced> {
        record.is_put_back |= record.stage != Stage::Sending;
        self.save(record).await?;
        if record.is_put_back
            && let Ok(Location::Aside(name)) = self.locate(record).await
        {
            // A failure to put the file back is ignored, because a later sweep tries again.
            let _ = self.source.put_back(&name).await;
        }
        Ok(())
    }

    async fn advance(&self, record: &mut Record<D::Handle>) -> Result<Outcome, Stop> {
        if record.stage == Stage::Rejected {
            self.source.linger().await;
            self.remove_source(record, false).await?;
            self.forget(record).await?;
            let error = record.error.take().unwrap_or_default();
            return Ok(Outcome::Rejected { error });
        }

        let was_sending = record.stage == Stage::Sending;
        if was_sending {
            if !self.send(record).await? {
                // Without the record, nothing would ask an operator about the doubt.
                if record.was_in_doubt() {
                    return Err(Stop::GoneInDoubt);
                }

                let incomplete = record.has_progress();
                self.forget(record).await?;
                return Ok(Outcome::Gone { incomplete });
            }

            record.stage = Stage::Delivered;
            record.attempts = 0;
            record.error = None;
            record.has_met_outage = false;
            record.destinations.clear();
            record.roster = Roster::default();
            self.save(record).await?;
        }

        self.source.after_delivery().await?;
        let has_lingered = self.source.linger().await;

        if self.keep {
            record.stage = Stage::Kept;
            record.error = None;
            self.save(record).await?;
            return Ok(Outcome::Kept);
        }

        self.remove_source(record, was_sending && !has_lingered).await?;
        self.forget(record).await?;
        Ok(Outcome::Removed)
    }

    /// Delivers to every destination. Returns `false` if that is impossible because the version is gone.
    async fn send(&self, record: &mut Record<D::Handle>) -> Result<bool, Stop> {
        let keys = self.destinations.keys();
        record.abandon(|entry, _| !keys.iter().any(|key| key == destination_of(entry)));
        let changed = match self.send_from(record, &keys, None).await {
            Err(Stop::Fault(fault)) if fault.kind == FaultKind::Changed => fault,
            other => return other.map(|()| true),
        };
        if !record.has_progress() {
            // If the file was set aside, a sweep puts it back and it starts afresh.
            let version = self.source.version(None).await?;
            return if version.as_ref() == Some(&record.version) {
                Err(changed.into())
            } else {
                Ok(false)
            };
        }
        match self.locate(record).await? {
            Location::Path => Err(changed.into()),
            Location::Aside(name) => self.send_from(record, &keys, Some(&name)).await.map(|()| true),
            Location::Gone => Ok(false),
        }
    }

    /// Tries every destination, so that one that fails does not hold up the others, and returns the stop that matters most.
    async fn send_from(
        &self,
        record: &mut Record<D::Handle>,
        keys: &[String],
        aside: Option<&str>,
    ) -> Result<(), Stop> {
        let version = record.version.clone();
        let content = Content {
            version: &version,
            aside,
        };

        let mut stops = Vec::new();
        for key in keys {
            if member_of(key).is_some() {
                continue;
            }

            let sent = if self.destinations.is_group(key) {
                Box::pin(self.send_to_group(record, key, content)).await
            } else {
                self.send_to(record, key, content).await
            };

            match sent {
                Ok(()) => {}
                Err(Stop::Fenced(fenced)) => return Err(fenced.into()),
                Err(stop) => stops.push(stop),
            }
        }

        stops.into_iter().min_by_key(Stop::rank).map_or(Ok(()), Err)
    }

    async fn send_to(&self, record: &mut Record<D::Handle>, key: &str, content: Content<'_>) -> Result<(), Stop> {
        self.recover(record, key).await?;
        if parts_of(record, key).next().is_some() {
            Box::pin(self.recover_parts(record, key)).await?;
        }
        if record.destinations.get(key).is_some_and(Progress::is_complete) {
            return Ok(());
        }

        let outputs = self.destinations.outputs(key, content).await?;
        let done = record.destinations.get(key).map_or(0, |at| at.done);
        let count = outputs.count;
        let has_parts = parts_of(record, key).any(|(_, at)| at.is_complete() || at.was_in_doubt);
        adopt_outputs(record, key, outputs, done > 0 || has_parts)?;

        let width = if count > 2 {
            self.destinations.max_parallel(key)
        } else {
            1
        };
        while let Some(at) = record.destinations.get(key).filter(|at| !at.is_complete()) {
            let index = at.done;
            let is_begun = at.step.is_some() || at.was_in_doubt;
            let is_last = index + 1 == count;

            if !is_begun && !is_last && (width > 1 || has_parts) {
                Box::pin(self.send_parts(record, key, count - 1, width.max(1), content)).await?;
            } else {
                self.complete_next(record, key, index, content).await?;
            }
        }
        Ok(())
    }

    /// Finishes the output that an earlier attempt may have published.
    pub(crate) async fn recover(&self, record: &mut Record<D::Handle>, key: &str) -> Result<(), Stop> {
        match record.step(key) {
            Some(Step::Prepared(handle)) => match self.destinations.probe(key, &handle).await? {
                Probe::Unpublished => self.publish(record, key, &handle).await,
                probe => self.settle(record, key, &handle, probe).await,
            },
            Some(Step::Direct(handle) | Step::InDoubt(handle)) => {
                let probe = self.destinations.probe(key, &handle).await?;
                self.settle(record, key, &handle, probe).await
            }
            Some(Step::Reserved(_)) | None => Ok(()),
        }
    }

    /// Sends output number `index`, and fails unless it is then complete.
    pub(crate) async fn complete_next(
        &self,
        record: &mut Record<D::Handle>,
        key: &str,
        index: u32,
        content: Content<'_>,
    ) -> Result<(), Stop> {
        self.send_output(record, key, index, content).await?;
        if record.destinations.get(key).is_some_and(|at| at.done == index) {
            return Err(Fault::new(FaultKind::Failed, "the file is in doubt and will be sent again").into());
        }
        Ok(())
    }

    async fn send_output(
        &self,
        record: &mut Record<D::Handle>,
        key: &str,
        index: u32,
        content: Content<'_>,
    ) -> Result<(), Stop> {
        let previous = record.step(key);
        let reserved = self
            .destinations
            .reserve(key, index, previous.as_ref().map(Step::handle))
            .await?;
        record.abandon(|at, step| at == key && Some(step.handle()) != reserved.as_ref());

        let Some(handle) = reserved else {
            record.complete_output(key);
            return Ok(());
        };

        if self.destinations.is_direct(&handle) {
            return self.send_direct(record, key, index, content, handle).await;
        }

        record.set_step(key, Some(Step::Reserved(handle.clone())));
        self.save(record).await?;

        let handle = match self.destinations.write(key, index, content, &handle).await {
            Err(fault) if fault.kind == FaultKind::Vanished => {
                record.set_step(key, Some(Step::Prepared(handle.clone())));
                let probe = self.destinations.probe(key, &handle).await?;
                return self.settle(record, key, &handle, probe).await;
            }
            written => written?,
        };

        record.set_step(key, Some(Step::Prepared(handle.clone())));
        #[cfg(feature = "injected-bugs")]
        if self.records.publishes_before_commit() {
            return self.publish(record, key, &handle).await;
        }

        self.save(record).await?;
        self.publish(record, key, &handle).await
    }

    /// Writes under the final name. Only the run that commits [`Step::Direct`] writes, and only once.
    async fn send_direct(
        &self,
        record: &mut Record<D::Handle>,
        key: &str,
        index: u32,
        content: Content<'_>,
        handle: D::Handle,
    ) -> Result<(), Stop> {
        record.set_step(key, Some(Step::Direct(handle.clone())));
        self.save(record).await?;
        match self.destinations.write(key, index, content, &handle).await {
            Ok(written) => self.settle(record, key, &written, Probe::Published).await,
            Err(fault) if fault.kind == FaultKind::Unknown => {
                let probe = self.destinations.probe(key, &handle).await?;
                self.settle(record, key, &handle, probe).await
            }
            Err(fault) => {
                record.set_step(key, None);
                self.save(record).await?;
                Err(fault.into())
            }
        }
    }

    /// Publishes a prepared object. After a failure it stays prepared, because an earlier request may still publish it.
    async fn publish(&self, record: &mut Record<D::Handle>, key: &str, handle: &D::Handle) -> Result<(), Stop> {
        match self.destinations.publish(key, handle).await {
            Ok(completion) => {
                self.complete(record, key, handle, completion).await;
                Ok(())
            }
            Err(fault) => match self.destinations.probe(key, handle).await? {
                Probe::Unpublished if fault.kind == FaultKind::Changed => {
                    Err(Fault::new(FaultKind::Failed, fault).into())
                }
                Probe::Unpublished => Err(fault.into()),
                probe => self.settle(record, key, handle, probe).await,
            },
        }
    }

    /// Decides about an output that can no longer be published.
    async fn settle(
        &self,
        record: &mut Record<D::Handle>,
        key: &str,
        handle: &D::Handle,
        probe: Probe,
    ) -> Result<(), Stop> {
        match (probe, self.destinations.in_doubt(key)) {
            (Probe::Published, _) => self.complete(record, key, handle, Completion::Published).await,
            (Probe::Aborted, _) => {
                record.abandon(|at, _| at == key);
                return Err(Fault::new(
                    FaultKind::Failed,
                    "the storage has aborted the upload, because its target was changed",
                )
                .into());
            }
            (_, InDoubt::AssumeDelivered) => self.complete(record, key, handle, Completion::Assumed).await,
            (_, InDoubt::Resend) => record.abandon(|at, _| at == key),
            (_, InDoubt::Hold) => {
                record.set_step(key, Some(Step::InDoubt(handle.clone())));
                return Err(Stop::InDoubt);
            }
        }

        Ok(())
    }

    /// Counts an output as complete. The next commit records that; until then a successor finds it out by a probe.
    async fn complete(&self, record: &mut Record<D::Handle>, key: &str, handle: &D::Handle, completion: Completion) {
        self.destinations.completed(key, handle, completion).await;
        record.abandon(|at, _| at == key && completion == Completion::Skipped);
        record.complete_output(key);
    }

    /// Removes the delivered version and no other. `was_just_read` saves a request where the version is hardly in question.
    async fn remove_source(&self, record: &mut Record<D::Handle>, was_just_read: bool) -> Result<(), Stop> {
        let version = record.version.clone();
        for round in 0..MAX_REMOVAL_ROUNDS {
            let location = if round == 0 && was_just_read {
                Location::Path
            } else {
                self.locate(record).await?
            };

            let name = match location {
                Location::Gone => return Ok(()),
                Location::Aside(name) => name,
                Location::Path => match self.source.set_aside().await? {
                    SetAside::Missing => continue,
                    SetAside::Unsupported => {
                        if self.source.version(None).await?.as_ref() == Some(&version) {
                            self.source.dispose(None, &version).await?;
                        }
                        return Ok(());
                    }
                    SetAside::Moved(name) => match self.source.version(Some(&name)).await? {
                        Some(found) if found == version => name,
                        Some(_) => {
                            // The file that was moved aside is another version, which a successor may have delivered
                            // already. Saving the record first ensures that only the current owner puts it back.
                            self.save(record).await?;
                            self.source.put_back(&name).await?;
                            continue;
                        }
                        None => continue,
                    },
                },
            };

            self.source.dispose(Some(&name), &version).await?;
            if !record.is_put_back {
                return Ok(());
            }
        }

        let message = "failed to remove the source, because it keeps changing";
        Err(Fault::new(FaultKind::Failed, message).into())
    }

    /// Looks at the path first, because a version with progress moves from there to another name. It comes back only if
    /// the record says so.
    async fn locate(&self, record: &Record<D::Handle>) -> Result<Location, Fault> {
        let version = Some(record.version.clone());
        if self.source.version(None).await? == version {
            return Ok(Location::Path);
        }
        for name in self.source.list_aside().await? {
            if self.source.version(Some(&name)).await? == version {
                return Ok(Location::Aside(name));
            }
        }
        if record.is_put_back && self.source.version(None).await? == version {
            return Ok(Location::Path);
        }
        Ok(Location::Gone)
    }

    /// Commits the record, and then discards the temporary objects that it no longer needs.
    pub(crate) async fn save(&self, record: &mut Record<D::Handle>) -> Result<(), Fenced> {
        self.records.save(Some(record)).await?;
        self.discard_garbage(record).await;
        Ok(())
    }

    async fn forget(&self, record: &mut Record<D::Handle>) -> Result<(), Fenced> {
        self.records.save(None).await?;
        record.abandon(|_, _| true);
        self.discard_garbage(record).await;
        Ok(())
    }

    async fn discard_garbage(&self, record: &mut Record<D::Handle>) {
        for handle in std::mem::take(&mut record.garbage) {
            let result = self.destinations.discard(&handle).await;
            if result.is_err_and(|fault| fault.kind == FaultKind::Outage) {
                record.garbage.push(handle);
            }
        }
    }
}
