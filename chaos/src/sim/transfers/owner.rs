//! One run of the transfer on one node: the real delivery protocol over simulated requests.
//!
//! A run acts only through commits and storage requests, so that is where a kill or a pause of its node stops it. A run
//! that has lost its lease does not notice that until a commit fails.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use argosy_cluster::RequestId;
use argosy_cluster::sim::{self, sleep};
use argosy_delivery::{
    Completion, Content, Destinations, Fault, FaultKind, Fenced, Hold, InDoubt, Lineup, Outputs, Probe, Protocol,
    Record, Records, Roster, SetAside, Source, Stage, Step, member_key,
};
use parking_lot::Mutex;

use super::storage::{Destination, Handle, Output, PATHS, Storage};
use super::{Action, MAX_REQUEST_DELAY_MS, Moment, OwnerFault, Removal, Simulation};
use crate::sim::limits::ATTEMPT_TIMEOUT;
use crate::sim::machine::{Put, PutOutcome, Registers};

/// The register whose revision is the fencing token. Each path has the register with its own number.
const LEASE: u64 = PATHS;
/// The key of the destination that is a group.
const GROUP: &str = "group";

/// A run of the transfer.
#[derive(Clone)]
pub struct Run {
    /// The simulation.
    pub simulation: Arc<Simulation>,
    /// Position in the list of runs.
    pub id: usize,
    /// The node.
    pub node: u64,
}

impl Run {
    /// Takes a new fencing token, loads the records and starts a task for each path.
    pub async fn start(self) {
        let token = self.commit(LEASE, None, None).await;
        let records = self.simulation.read_records(self.node).await;
        let (Ok(token), Some(records)) = (token, records) else {
            return self.end();
        };
        for (path, record) in (0..).zip(records) {
            let worker = PathWorker {
                run: self.clone(),
                token,
                path,
                record: Mutex::new(record),
                file: AtomicU64::new(0),
                created: Mutex::default(),
                unconfirmed: Mutex::default(),
            };
            sim::spawn(async move {
                while worker.scan().await.is_ok() {}
                worker.run.end();
            });
        }
    }

    fn end(&self) {
        self.simulation.state.lock().runs[self.id].has_ended = true;
    }

    /// Injects the pending fault if it is meant for this point of the newest run. Returns whether it did.
    fn inject_at(&self, action: Action, moment: Moment) -> bool {
        let cluster = &self.simulation.cluster;
        let mut state = self.simulation.state.lock();
        let is_owner = self.id + 1 == state.runs.len() && !state.runs[self.id].has_ended;
        let pending = state
            .pending
            .take_if(|(_, at, when)| is_owner && (*at, *when) == (action, moment));
        let Some((fault, ..)) = pending else { return false };

        *state.report.faults.entry((action, fault)).or_default() += 1;
        match fault {
            OwnerFault::Kill => {
                state
                    .runs
                    .iter_mut()
                    .for_each(|run| run.has_ended |= run.node == self.node);
                cluster.crash(self.node, state.rng.below(2) == 0);
            }
            OwnerFault::Pause => {
                state.paused = Some(self.node);
                cluster.pause(self.node);
            }
            OwnerFault::Partition => cluster.net.isolate(self.node),
        }

        true
    }

    /// Waits while the node is paused, and forever once the run has ended.
    async fn proceed(&self) {
        while self.simulation.state.lock().paused == Some(self.node) {
            sleep(Duration::from_millis(20)).await;
        }
        if self.simulation.state.lock().runs[self.id].has_ended {
            std::future::pending::<()>().await;
        }
    }

    async fn reach(&self, action: Action, moment: Moment) {
        self.inject_at(action, moment);
        self.proceed().await;
    }

    /// Writes the register `key` if `token` is current, and returns the revision.
    async fn commit(&self, key: u64, token: Option<u64>, record: Option<Record<Handle>>) -> Result<u64, Fenced> {
        let number = {
            let mut state = self.simulation.state.lock();
            state.values.push(record);
            state.values.len() as u64 - 1
        };

        let put = Put {
            number,
            key,
            guard: LEASE,
            expected: token,
            level: 1,
        };

        let cluster = &self.simulation.cluster;
        let request = RequestId(u128::from(number).to_be_bytes());
        let result = cluster
            .propose::<Registers<2>>(self.node, request, &put, ATTEMPT_TIMEOUT)
            .await;
        match result.map(|committed| (committed.outcome, committed.revision)) {
            Ok((PutOutcome::Written, revision)) => Ok(revision),
            Ok((PutOutcome::Stale(_), _)) => {
                self.simulation.state.lock().report.fenced += 1;
                Err(Fenced("another run has taken over".to_owned()))
            }
            Err(error) => Err(Fenced(error.to_string())),
        }
    }

    /// Sends a request to a storage. It may be refused, lost or late, or its reply may be lost.
    async fn request<T: Send + 'static>(
        &self,
        action: Action,
        effect: impl FnOnce(&mut Storage) -> T + Send + 'static,
    ) -> Result<T, Fault> {
        self.reach(action, Moment::Before).await;

        let simulation = self.simulation.clone();
        let is_interrupted = self.inject_at(action, Moment::During);
        let is_calm = simulation.state.lock().is_calm;
        let fate = if is_calm { u64::MAX } else { simulation.random(120) };
        let timeout = || Err(Fault::new(FaultKind::Unknown, "no reply"));

        let result = if is_interrupted || fate == 0 {
            sim::spawn(async move {
                simulation.sleep_between(0, MAX_REQUEST_DELAY_MS).await;
                let mut state = simulation.state.lock();
                state.report.late_requests += 1;
                drop(effect(&mut state.storage));
            });
            timeout()
        } else {
            simulation.sleep_between(1, 8).await;
            match fate {
                1 => Err(Fault::new(FaultKind::Outage, "connection refused")),
                2 => timeout(),
                _ => {
                    let reply = effect(&mut simulation.state.lock().storage);
                    if fate == 3 { timeout() } else { Ok(reply) }
                }
            }
        };

        self.simulation.sleep_between(1, 8).await;
        self.reach(action, Moment::After).await;
        result
    }
}

/// The work of one run on one path of the source.
struct PathWorker {
    run: Run,
    token: u64,
    path: u64,
    /// The record as it was last saved.
    record: Mutex<Option<Record<Handle>>>,
    /// The file whose outputs are being sent.
    file: AtomicU64,
    /// The temporary objects that this run may resume.
    created: Mutex<BTreeSet<Handle>>,
    /// The names of set-aside files whose versions were checked after the last commit.
    unconfirmed: Mutex<BTreeSet<String>>,
}

impl PathWorker {
    /// Lists the path and acts on the listing, which is out of date by then. Also plays the operator.
    async fn scan(&self) -> Result<(), Fenced> {
        let simulation = &self.run.simulation;
        let path = self.path;
        let delivery = Protocol {
            records: self,
            source: self,
            destinations: self,
            keep: simulation.plan.removal == Removal::Keep,
            has_error_folder: false,
            max_attempts: 2,
        };

        simulation.sleep_between(20, 200).await;
        let list = move |storage: &mut Storage| (storage.file(path, None), storage.list_aside(path));
        let (file, names) = self.run.request(Action::Read, list).await.unwrap_or_default();

        for name in names {
            let record = self.record();
            delivery.sweep(&name, record.as_ref()).await?;
        }

        if let Some(record) = self.record() {
            if record.hold.is_some() && simulation.random(3) == 0 {
                // The operator accepts a second publication only if the file is shown as in doubt.
                let is_in_doubt = record.hold == Some(Hold::InDoubt);
                if is_in_doubt && !record.is_in_doubt() && self.is_gone(&record) {
                    delivery.skip(record).await?;
                } else {
                    self.note_doubts(&record, is_in_doubt.into());
                    delivery.retry(record).await?;
                }
            } else {
                delivery.resume(record).await?;
            }
        }

        if let (Some(file), None) = (file, self.record()) {
            delivery.start(&file.to_string()).await?;
        }

        Ok(())
    }

    fn record(&self) -> Option<Record<Handle>> {
        self.record.lock().clone()
    }

    /// Reports a request that is sent before the commit that allows it. The harm that this can do is too rare to wait for.
    fn check_order(&self, action: Action, is_allowed: bool) {
        if !is_allowed {
            let message = format!("{action:?} was requested for path {} before its commit", self.path);
            self.run.simulation.state.lock().storage.report(message);
        }
    }

    /// Returns whether the file of `record` is neither at its path nor set aside.
    fn is_gone(&self, record: &Record<Handle>) -> bool {
        let storage = &self.run.simulation.state.lock().storage;
        let mut files = storage.source.values().chain(storage.aside.values());
        files.all(|file| file.to_string() != record.version)
    }

    fn key_of(&self, destination: Destination) -> String {
        if self.run.simulation.plan.is_group {
            member_key(destination as u64)
        } else {
            format!("{destination:?}")
        }
    }

    fn is_delivered(&self) -> bool {
        self.record().is_some_and(|record| record.stage == Stage::Delivered)
    }

    /// Notes which outputs of `record` are in doubt, and allows `resends` further publications of each.
    fn note_doubts(&self, record: &Record<Handle>, resends: u64) {
        let mut state = self.run.simulation.state.lock();
        for progress in record.destinations.values() {
            if let Some(Step::InDoubt(handle)) = &progress.step {
                let tally = state.storage.tally(handle.output);
                tally.was_in_doubt = true;
                tally.resends += resends;
            }
        }
    }

    async fn read(&self, content: Content<'_>) -> Result<(), Fault> {
        match self.version(content.aside).await {
            Ok(Some(version)) if version == content.version => Ok(()),
            Ok(_) => Err(Fault::new(FaultKind::Changed, "the source has changed")),
            Err(fault) if fault.kind == FaultKind::Unknown => Err(Fault::new(FaultKind::Failed, fault)),
            Err(fault) => Err(fault),
        }
    }
}

fn missing_object() -> Fault {
    Fault::new(FaultKind::Failed, "the temporary object does not exist")
}

impl Records<Handle> for PathWorker {
    async fn save(&self, record: Option<&Record<Handle>>) -> Result<(), Fenced> {
        let action = commit_action(record);
        self.run.reach(action, Moment::Before).await;
        let run = self.run.clone();
        sim::spawn(async move {
            run.simulation.sleep_between(0, 3).await;
            run.inject_at(action, Moment::During);
        });
        let result = self.run.commit(self.path, Some(self.token), record.cloned()).await;
        self.run.reach(action, Moment::After).await;
        result?;
        if let Some(record) = record {
            self.note_doubts(record, 0);
        }
        *self.record.lock() = record.cloned();
        self.unconfirmed.lock().clear();
        Ok(())
    }

    #[cfg(feature = "injected-bugs")]
    fn publishes_before_commit(&self) -> bool {
        self.run.simulation.plan.publishes_before_commit
    }
}

fn commit_action(record: Option<&Record<Handle>>) -> Action {
    let Some(record) = record else {
        return Action::CommitRemoval;
    };
    let mut progress = record.destinations.values();
    if record.stage != Stage::Sending {
        Action::CommitDelivered
    } else if progress.any(|at| matches!(at.step, Some(Step::Prepared(_)))) {
        Action::CommitPrepared
    } else {
        Action::CommitReserved
    }
}

impl Source for PathWorker {
    async fn version(&self, aside: Option<&str>) -> Result<Option<String>, Fault> {
        let path = self.path;
        let aside = aside.map(str::to_owned);
        self.unconfirmed.lock().extend(aside.clone());
        let file = self.run.request(Action::Read, move |storage| storage.file(path, aside));
        Ok(file.await?.map(|file| file.to_string()))
    }

    async fn set_aside(&self) -> Result<SetAside, Fault> {
        if self.run.simulation.plan.removal != Removal::Rename {
            return Ok(SetAside::Unsupported);
        }
        let path = self.path;
        let name = self.run.simulation.random(u64::MAX).to_string();
        let rename = move |storage: &mut Storage| {
            let Some(file) = storage.source.remove(&path) else {
                return SetAside::Missing;
            };
            storage.aside.insert((path, name.clone()), file);
            SetAside::Moved(name)
        };
        self.check_order(Action::SetAside, self.is_delivered());
        self.run.request(Action::SetAside, rename).await
    }

    async fn list_aside(&self) -> Result<Vec<String>, Fault> {
        let path = self.path;
        self.run
            .request(Action::Read, move |storage| storage.list_aside(path))
            .await
    }

    async fn put_back(&self, aside: &str) -> Result<(), Fault> {
        let path = self.path;
        let name = aside.to_owned();
        let rename = move |storage: &mut Storage| {
            if !storage.source.contains_key(&path)
                && let Some(file) = storage.aside.remove(&(path, name))
            {
                storage.source.insert(path, file);
            }
        };
        let is_confirmed = !self.unconfirmed.lock().contains(aside);
        let is_announced = self.record().is_some_and(|record| record.is_put_back);
        self.check_order(Action::PutBack, is_confirmed || is_announced);
        self.run.request(Action::PutBack, rename).await
    }

    async fn dispose(&self, aside: Option<&str>, version: &str) -> Result<(), Fault> {
        let path = self.path;
        let aside = aside.map(str::to_owned);
        let file = version.parse::<u64>().ok();
        // Only a storage without renames checks the version.
        let is_conditional = self.run.simulation.plan.removal == Removal::ConditionalDelete;
        let delete = move |storage: &mut Storage| {
            if let Some(name) = aside {
                storage.aside.remove(&(path, name));
            } else if !is_conditional || storage.file(path, None) == file {
                storage.source.remove(&path);
            }
        };
        self.check_order(Action::Delete, self.is_delivered());
        self.run.request(Action::Delete, delete).await
    }
}

impl Destinations for PathWorker {
    type Handle = Handle;

    fn keys(&self) -> Vec<String> {
        let plan = &self.run.simulation.plan;
        let keys = plan.destinations.iter().map(|destination| self.key_of(*destination));
        keys.chain(plan.is_group.then(|| GROUP.to_owned())).collect()
    }

    fn is_group(&self, key: &str) -> bool {
        key == GROUP
    }

    async fn line_up(&self, key: &str, roster: &mut Roster) -> Result<Lineup, Fault> {
        let members = self.run.simulation.plan.destinations;
        if !roster.is_for(key) {
            roster.group = Some(key.to_owned());
            roster.pending = members.iter().map(|member| *member as u64).collect();
        }

        Ok(Lineup {
            members: roster.pending.iter().copied().collect(),
            max_open: members.len(),
        })
    }

    fn in_doubt(&self, _key: &str) -> InDoubt {
        self.run.simulation.plan.in_doubt
    }

    async fn outputs(&self, _key: &str, content: Content<'_>) -> Result<Outputs, Fault> {
        let file = content.version.parse().unwrap_or_default();
        self.file.store(file, Ordering::Relaxed);
        Ok(Outputs {
            count: self.run.simulation.plan.output_count(file),
            digest: 0,
        })
    }

    /// It changes between attempts, as by an edit of the transfer.
    fn max_parallel(&self, _key: &str) -> u32 {
        1 + u32::try_from(self.run.simulation.random(4)).unwrap_or(0)
    }

    async fn reserve(&self, key: &str, index: u32, previous: Option<&Handle>) -> Result<Option<Handle>, Fault> {
        if let Some(previous) = previous.filter(|previous| self.created.lock().contains(previous)) {
            return Ok(Some(*previous));
        }
        let mut destinations = self.run.simulation.plan.destinations.iter();
        let destination = destinations.find(|destination| self.key_of(**destination) == key);
        let id = self.run.simulation.random(u64::MAX);
        let file = self.file.load(Ordering::Relaxed);
        Ok(destination.map(|&destination| Handle {
            id,
            output: Output {
                file,
                destination,
                index,
            },
        }))
    }

    fn is_direct(&self, handle: &Handle) -> bool {
        handle.output.destination == Destination::Direct
    }

    async fn write(&self, key: &str, _index: u32, content: Content<'_>, handle: &Handle) -> Result<Handle, Fault> {
        let handle = *handle;
        self.read(content).await?;
        if self.is_direct(&handle) {
            return self.publish(key, &handle).await.map(|_| handle);
        }
        if !self.created.lock().contains(&handle) {
            let create = move |storage: &mut Storage| storage.temporary.insert(handle, false);
            self.run.request(Action::Write, create).await?;
            self.created.lock().insert(handle);
        }
        let finish = move |storage: &mut Storage| {
            let object = storage.temporary.get_mut(&handle);
            object.map(|is_complete| *is_complete = true).is_some()
        };
        let exists = self.run.request(Action::Write, finish).await?;
        self.created.lock().remove(&handle);
        exists.then_some(handle).ok_or_else(missing_object)
    }

    async fn publish(&self, _key: &str, handle: &Handle) -> Result<Completion, Fault> {
        let handle = *handle;
        let existed = self
            .run
            .request(Action::Publish, move |storage| storage.publish(handle))
            .await?;
        existed.then_some(Completion::Published).ok_or_else(missing_object)
    }

    async fn probe(&self, key: &str, handle: &Handle) -> Result<Probe, Fault> {
        let handle = *handle;
        let probe = self
            .run
            .request(Action::Probe, move |storage| storage.probe(handle))
            .await?;
        if probe == Probe::Unknown {
            let mut state = self.run.simulation.state.lock();
            let tally = state.storage.tally(handle.output);
            tally.was_in_doubt = true;
            tally.resends += u64::from(self.in_doubt(key) == InDoubt::Resend);
            tally.may_be_missing |= self.in_doubt(key) == InDoubt::AssumeDelivered;
        }
        Ok(probe)
    }

    async fn discard(&self, handle: &Handle) -> Result<(), Fault> {
        let handle = *handle;
        let delete = move |storage: &mut Storage| storage.temporary.remove(&handle);
        let progress = self
            .record()
            .into_iter()
            .flat_map(|record| record.destinations.into_values());
        let is_recorded = progress.filter_map(|at| at.step).any(|step| *step.handle() == handle);
        self.check_order(Action::Discard, !is_recorded);
        self.run.request(Action::Discard, delete).await.map(drop)
    }
}
