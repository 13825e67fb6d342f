//! Fills the queue from arrivals and from scans.

use std::convert::Infallible;
use std::sync::Arc;

use argosy_api::transfers::FileState;
use argosy_delivery::Fault;
use argosy_events::Event;
use argosy_model::catalog::{AfterDelivery, StoragePath, TransferDestination, TransferTrigger};
use argosy_model::path::VirtualPath;
use futures_util::FutureExt;
use futures_util::future::join_all;
use parking_lot::Mutex;

use super::config::Config;
use super::ledger::FileKey;
use super::partners::waiting_reason;
use super::queue::{Dependency, Work};
use super::triggers::Request;
use super::{ARRIVAL_BATCH, TransferRun};
use crate::endpoint::{Destination, Disposal, Obstacle, SourcePath};
use crate::schedule::{RunCause, StateError, Timetable};
use crate::select::{Arrival, Notes, Scan, ScanError, Snapshot, SourceFile, SourceWatch, wait_for_change};

/// Returns the outage that has kept a scan from listing all of the source.
async fn scan_fault(config: &Config, result: &Result<Scan, ScanError>) -> Result<Option<Fault>, StateError> {
    let error = match result {
        Ok(scan) => {
            let problem = scan.problem.as_ref();
            return Ok(problem.map(|problem| Obstacle::untyped(problem).into_fault(problem)));
        }
        Err(error) => error,
    };

    let message = error.to_string();
    let endpoint = config.source_endpoint()?;
    let obstacle = Obstacle::find(endpoint, &error.source).await;
    let obstacle = obstacle.unwrap_or_else(|| Obstacle::untyped(&message));
    Ok(Some(obstacle.into_fault(message)))
}

impl TransferRun {
    pub(super) async fn select_arrivals(&self, config: &Config) -> Infallible {
        let trigger = &config.spec.trigger;
        if config.spec.paused || !trigger.is_continuous() {
            std::future::pending::<()>().await;
        }
        loop {
            let due = self.arrivals.take(&self.node.clock, ARRIVAL_BATCH).await;
            let lookups: Vec<_> = due.iter().map(|arrival| config.selector.arrived(arrival)).collect();
            for arrival in join_all(lookups).await {
                match arrival {
                    Arrival::Ready(file) => {
                        self.status.set_source_missing(false);
                        self.queue
                            .push(FileKey::new(config.source_storage(), &file.path), Work::Deliver(file));
                    }
                    Arrival::NeedsScan => self.request_scan(),
                    Arrival::Ignored => {}
                }
            }
        }
    }

    pub(super) async fn follow_timetable(&self, config: &Config) -> Result<Infallible, StateError> {
        let mut timetable = Timetable::load(&config.spec, config.schedule.clone()).await?;
        self.status.set_next_run(timetable.next_run());
        if config.spec.paused {
            return std::future::pending().await;
        }

        let mut watch = None;
        loop {
            if self.requests.take(Request::Run) {
                self.status.begin_run(self.node.clock.now());
                timetable.request_run().await?;
            }

            let may_scan = config.spec.trigger.is_continuous() || timetable.current_run().is_some();
            if self.advance_batch(config).boxed().await? && may_scan || self.requests.take(Request::Scan) {
                timetable.request_scan();
            }

            // Read the load before taking the request, because a task asks for a follow-up before it ends.
            let load = self.queue.load();
            if self.requests.take(Request::FollowUp) {
                timetable.request_follow_up();
            }

            // A run lasts until its files have no attempts left, but they do not delay the scan for further files.
            let awaits_retries = timetable.current_run().is_some() && load.overflow == 0 && load.retrying > 0;
            let is_idle = load.active == 0 && load.queued == 0 && !awaits_retries;
            if is_idle && let Some(cause) = timetable.idle().await? {
                self.end_run(cause);
            }

            // Only a scan notices that such a file has left, if it has arrived since the watch began.
            if load.retrying > 0 || load.held > 0 || load.unreleased > 0 {
                watch = None;
            }
            timetable.set_watched(watch.is_some());

            self.status.set_next_run(timetable.next_run());
            tokio::select! {
                result = timetable.due() => result?,
                () = self.requests.wait() => continue,
                () = wait_for_change(&mut watch) => continue,
            }

            if timetable.current_run().is_some() && !self.status.is_in_run() {
                self.status.begin_run(self.node.clock.now());
            }

            // Do not scan with an outdated configuration. The next configuration continues the run.
            if !config.spec.trigger.is_continuous() && config.is_outdated(self.node.clock.now()) {
                return std::future::pending().await;
            }

            let snapshot = self.scan(config, &mut timetable).boxed().await?;
            if config.spec.trigger == TransferTrigger::default() {
                watch = self.watch_source(config, snapshot);
            }
        }
    }

    /// Starts to watch the source for a difference from `snapshot`, if there is one and that is possible.
    pub(super) fn watch_source(&self, config: &Config, snapshot: Option<Snapshot>) -> Option<Arc<SourceWatch>> {
        self.node.watcher.watch(config.source_endpoint().ok()?, snapshot?)
    }

    /// Creates the missing source of a partner's route on our side, because those who upload to it may not.
    async fn create_source(&self, config: &Config) -> Result<(), StateError> {
        let source = config.source_endpoint()?;
        // Kept files would count as gone, and be delivered again if their folder came back.
        let is_emptied = config.spec.after != AfterDelivery::Keep && config.dated.is_none();
        // The folders of a partner are moved aside after its deletion.
        let exists = (self.node.views)().transfers.get(&self.name).is_some();

        if config.spec.partner.is_some()
            && is_emptied
            && exists
            && !source.is_remote()
            && let Err(error) = source.caller().create_folder_all(&config.spec.source.path).await
        {
            tracing::warn!(%error, "failed to create the source folder");
        }
        Ok(())
    }

    /// Returns what was listed, if no further scan is needed until that changes.
    async fn scan(&self, config: &Config, timetable: &mut Timetable) -> Result<Option<Snapshot>, StateError> {
        let storage = config.source_storage();
        self.status.set_scanning(true);
        self.status.set_next_run(timetable.next_run());
        self.queue.begin_scan();

        let skipped = Mutex::new(Notes::default());
        let held = Mutex::new(Notes::default());
        let is_known = |file: &SourceFile| {
            let former = self.former_spelling(config, file);
            let file = former.as_ref().unwrap_or(file);

            let key = FileKey::new(storage, &file.path);
            let queue = &self.queue;
            let is_known = queue.see(key, file);
            if is_known && queue.state(key) == Some(FileState::Skipped) {
                skipped.lock().add(&file.path, "was skipped by an administrator");
            }

            // A file that counts as known is not taken, and holds up no other.
            if !is_known
                && self.partners.is_needed()
                && config.selector.watches(&file.path)
                && let Err(fault) = self.partners.check_location(&StoragePath::new(storage, &file.path))
            {
                held.lock().add(&file.path, &waiting_reason(&fault));
                return true;
            }

            is_known
        };

        let mut result = config.selector.scan(&is_known).await;
        if let Ok(scan) = &mut result {
            scan.ignored.extend(skipped.into_inner());
            scan.waiting.extend(held.into_inner());
            self.collect_batch(config, scan).await?;
        }

        if result.as_ref().is_ok_and(|scan| scan.is_source_missing) {
            self.create_source(config).await?;
        }

        let mut fault = scan_fault(config, &result).await?;
        timetable.scanned(result.as_ref());

        if let Ok(scan) = &mut result {
            for aside in &scan.aside_files {
                let Some((path, id)) = self.endpoints.parse_aside(aside) else {
                    scan.ignored.add(aside, "was not set aside by this transfer");
                    continue;
                };

                let key = FileKey::new(storage, &path);
                let queue = &self.queue;
                if !queue.has_record(key) && !queue.is_active(key) {
                    scan.waiting.add(aside, "gets its name back once that is free");
                }
                // Do not sweep a file that waits for a retry, because each sweep would postpone its next attempt.
                if queue.retry_at(key).is_none() {
                    queue.push(key, Work::Sweep(path, id));
                }
            }

            self.queue.end_scan(scan);
            let review = self.review_set_aside(config, config.source_endpoint()?, scan);
            fault = fault.or(review.boxed().await);
        }

        match fault {
            Some(fault) => self.note_outage(config, Dependency::Scan, storage, &fault),
            None => self.note_available(&Dependency::Scan),
        }

        let mut snapshot = None;
        if let Ok(scan) = &mut result {
            if scan.waiting.count == 0 {
                snapshot = scan.snapshot.take();
            }

            self.status.set_scan(scan);
            self.stranded.note_scan(scan);
            let gone = config.selector.remove_spent_markers(scan).await;
            for id in scan.changed_markers.iter().chain(&gone) {
                self.save_marker(*id).await;
            }
        }

        self.status.set_scanning(false);
        Ok(snapshot)
    }

    /// Returns `file` with the server's own bytes in its name, if it was finished so before the storage got a `name_charset`.
    pub(super) fn former_spelling(&self, config: &Config, file: &SourceFile) -> Option<SourceFile> {
        let charset = config.source_charset?;
        let folder = &config.spec.source.path;
        let name = str::from_utf8(file.path.relative_to(folder)?).ok()?;
        if name.is_ascii() {
            return None;
        }

        let former = SourceFile {
            path: VirtualPath::resolve(folder, &charset.encode(name).0).ok()?,
            ..file.clone()
        };
        let key = FileKey::new(config.source_storage(), &former.path);
        let is_finished = matches!(self.queue.state(key), Some(FileState::Kept | FileState::Skipped));
        (is_finished && self.queue.is_recorded(key, &former)).then_some(former)
    }

    fn end_run(&self, cause: RunCause) {
        let summary = self.status.end_run(self.node.clock.now());
        (self.node.record)(Event::TransferRunFinished {
            transfer: self.name.clone(),
            trigger: cause.as_str(),
            files: summary.files,
            bytes: summary.bytes,
            failed: summary.failed,
        });
    }

    /// Returns where this run has written `file`, if it is one of its own outputs. One that cannot be checked is taken once more.
    pub(super) async fn find_own_output(&self, config: &Config, file: &SourceFile) -> Option<StoragePath> {
        let endpoint = config.source_endpoint().ok()?;
        let size = endpoint.capabilities().exact_sizes.then_some(file.version.size);
        for output in self.endpoints.outputs_like(&file.path, size) {
            let Some(target) = config.endpoints.get(&output.storage) else {
                continue;
            };

            let spec = match config.routes.iter().find(|route| route.storage == output.storage) {
                Some(route) => route.spec.clone(),
                None => TransferDestination::new(output.storage.clone().into(), output.path.parent()?),
            };
            let source = SourcePath::new(
                self.endpoints.clone(),
                endpoint.clone(),
                file.path.clone(),
                Disposal::Keep,
            );
            let destination = Destination {
                source: Some(&source),
                ..Destination::new(&self.endpoints, target, &spec)
            };

            let is_available = config
                .routes
                .iter()
                .filter(|route| route.storage == output.storage)
                .all(|route| self.queue.outage(&Dependency::Destination(route.key.clone())).is_none());
            if is_available
                && self.partners.check(&spec).is_ok()
                && destination.has_written_source(&output.path).await == Ok(true)
            {
                return Some(output);
            }
        }

        None
    }
}
