//! Probes every storage from this node: is it reachable, writable, and the same storage that the other nodes use?
//!
//! Each storage has a task that writes a marker, asks the other members whether they see it, and removes its previous one.
//! After a failure, the task also asks whether the storage is healthy elsewhere, which decides this node's readiness.
//! Read-only and remote storages get no marker. A backend refuses every operation while its storage is not shared.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_cluster::NodeId;
use argosy_events::metrics::Samples;
use argosy_model::catalog::tables::alerts::Cause;
use argosy_model::catalog::{Object, Storage, View};
use argosy_model::clock::UnixMillis;
use argosy_model::health::{StorageReport, StorageState};
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_node::peers::{PeerRoute, PeerRouter};
use argosy_storage::Sharing;
use argosy_util::error::{Message, explained};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use super::statement::Statement;
use crate::limits;
use crate::{ProbeError, ProbeTarget, Vfs};

/// Route on which members ask each other about a storage. The response is `null` if the member cannot tell.
const ROUTE: PeerRoute<Request, Option<bool>> = PeerRoute::new("storage-probe").waiting();

#[derive(Serialize, Deserialize)]
struct Request {
    storage: Name,
    root: String,
    question: Question,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Question {
    /// Does this marker exist?
    HasMarker(u64),
    /// Did the storage pass a probe that started within this time? The sender passes the age of its own failure. An
    /// older probe could predate a fault that all nodes share, and all of them would then leave the rotation.
    PassedWithin(Duration),
    /// Does the storage pass a new probe? This ends the pause after a failure to connect.
    PassesRetry,
}

/// Makes every member try a remote storage again, because it has passed a test.
///
/// A test of settings that are not saved says nothing about the saved ones, and has no effect.
pub async fn retry_after_test(node: &NodeHandle, tested: &Object<Storage>) {
    let is_saved = node
        .view()
        .storages
        .get(&tested.name)
        .is_some_and(|saved| saved.spec == tested.spec);
    if !is_saved || !tested.spec.is_remote() || node.view().is_partner_disabled(tested.spec.partner.as_ref()) {
        return;
    }
    let request = Request {
        storage: tested.name.clone(),
        root: tested.spec.location().to_string(),
        question: Question::PassesRetry,
    };
    node.call_all(ROUTE, &request, limits::STORAGE_QUERY_TIMEOUT).await;
}

/// The results of this node's probes. Clones share them.
#[derive(Clone, Default)]
pub struct StorageProbes(watch::Sender<Storages>);

#[derive(Default)]
struct Storages {
    /// The revision of the view that `entries` reflects.
    revision: u64,
    entries: BTreeMap<Name, Entry>,
    /// The storages of disabled partners and the servers of paused ones, which have no entry.
    disabled: Vec<Name>,
}

#[derive(Clone)]
struct Entry {
    storage: Arc<Object<Storage>>,
    target: Arc<dyn ProbeTarget>,
    /// Starts the next probe early.
    wake: Arc<Notify>,
    /// May be of an earlier revision of the storage, with the same root.
    result: Option<ProbeResult>,
    /// While the storage has failed here, a member on which it has passed a probe since.
    healthy_peer: Option<String>,
}

#[derive(Clone)]
struct ProbeResult {
    revision: u64,
    started_at: Instant,
    state: StorageState,
    reason: Option<String>,
    cause: Option<Cause>,
    retry_at: Option<UnixMillis>,
    /// When the current series of failed probes was detected.
    failed_since: Option<Instant>,
    /// Whether each member saw this node's marker when it last answered.
    sightings: BTreeMap<NodeId, bool>,
    /// The marker that this node has left in the storage.
    marker: Option<u64>,
}

impl StorageProbes {
    /// Probes the storages of the latest view for ever.
    pub async fn run(self, node: NodeHandle, vfs: Vfs) {
        let mut revisions = node.revisions();
        let queries = Arc::new(Semaphore::new(limits::MAX_CONCURRENT_STORAGE_QUERIES));
        let mut tasks = JoinSet::new();
        let mut running: BTreeMap<Name, (u64, AbortHandle)> = BTreeMap::new();
        let mut storage_count = 0;
        let mut was_copy = false;

        loop {
            revisions.mark_unchanged();
            let view = node.view();
            let now = node.clock.now();

            let is_copy = view.operational.may_be_copy();
            let has_same_role = std::mem::replace(&mut was_copy, is_copy) == is_copy;

            running.retain(|name, (revision, task)| {
                let is_current = has_same_role
                    && view
                        .storages
                        .get(name)
                        .is_some_and(|new| new.revision == *revision && !view.is_storage_stopped(new, now));
                if !is_current {
                    task.abort();
                }
                is_current
            });

            let added = self.update(&view, &vfs, now, |name| running.contains_key(name));
            if !added.is_empty() || running.len() != storage_count {
                vfs.forget_unused_roots(view.clone()).await;
            }
            storage_count = running.len() + added.len();

            for entry in added {
                let storage = entry.storage.clone();
                let prober = Prober {
                    probes: self.clone(),
                    node: node.clone(),
                    vfs: vfs.clone(),
                    queries: queries.clone(),
                    entry,
                };
                running.insert(storage.name.clone(), (storage.revision, tasks.spawn(prober.run())));
            }

            // The end of a pause is no change of the view.
            let has_pause = view.has_paused_partner(now);
            tokio::select! {
                () = sleep(limits::STORAGE_RETRY_INTERVAL), if has_pause => {}
                changed = self.wait_for_change(&node, &mut revisions, view) => if changed.is_err() { return },
                Some(Err(error)) = tasks.join_next() => if error.is_panic() {
                    std::panic::resume_unwind(error.into_panic());
                },
            }
        }
    }

    /// Waits until the storages or the partners differ from those of `probed`. Until then, the entries stay current.
    async fn wait_for_change(
        &self,
        node: &NodeHandle,
        revisions: &mut watch::Receiver<u64>,
        mut probed: Arc<View>,
    ) -> Result<(), watch::error::RecvError> {
        loop {
            revisions.changed().await?;
            let view = node.view();
            let has_taken_over = view.operational.may_be_copy() != probed.operational.may_be_copy();
            if has_taken_over || !view.storages.ptr_eq(&probed.storages) || !view.partners.ptr_eq(&probed.partners) {
                return Ok(());
            }

            self.0.send_modify(|storages| storages.revision = view.revision);
            probed = view;
        }
    }

    /// Brings the entries in line with `view`, and returns those that need a new task.
    fn update(&self, view: &View, vfs: &Vfs, now: UnixMillis, is_running: impl Fn(&Name) -> bool) -> Vec<Entry> {
        let mut added = Vec::new();
        self.0.send_modify(
            |Storages {
                 revision,
                 entries,
                 disabled,
             }| {
                disabled.clear();
                *revision = view.revision;
                entries.retain(|name, _| view.storages.contains_key(name));
                for storage in view.storages.values().filter(|storage| !is_running(&storage.name)) {
                    let old = entries.remove(&storage.name);
                    if view.is_storage_stopped(storage, now) {
                        disabled.push(storage.name.clone());
                        continue;
                    }

                    let old = old.filter(|old| old.storage.spec.location() == storage.spec.location());
                    let entry = Entry {
                        storage: storage.clone(),
                        target: vfs.probe_target(storage),
                        wake: Arc::default(),
                        healthy_peer: old.as_ref().and_then(|old| old.healthy_peer.clone()),
                        result: old.and_then(|old| old.result),
                    };
                    entries.insert(storage.name.clone(), entry.clone());
                    added.push(entry);
                }
            },
        );

        added
    }

    /// Answers the questions of other members.
    pub fn add_route(&self, router: &mut PeerRouter) {
        router.add(ROUTE, self, |probes, _, request| async move {
            let answer = timeout(limits::STORAGE_ANSWER_TIMEOUT, probes.answer(&request)).await;
            Ok(answer.ok().flatten())
        });
    }

    async fn answer(&self, request: &Request) -> Option<bool> {
        let received_at = Instant::now();
        // The sender may have applied a new storage just before this node.
        let entry = self.wait_for_entry(request, |_| true).await?;
        let age = match request.question {
            Question::HasMarker(marker) => return entry.target.has_marker(marker).await.ok(),
            Question::PassedWithin(age) if entry.target.confirm_within(age) => age,
            // The probe of a remote server repeats an earlier result. The sender will ask again.
            Question::PassedWithin(_) => {
                entry.wake.notify_one();
                return None;
            }
            Question::PassesRetry => {
                entry.target.end_backoff();
                Duration::ZERO
            }
        };
        let is_recent = |entry: &Entry| {
            let result = entry.result.as_ref();
            result.is_some_and(|result| received_at.saturating_duration_since(result.started_at) <= age)
        };
        if !is_recent(&entry) {
            entry.wake.notify_one();
        }
        let result = self.wait_for_entry(request, is_recent).await?.result?;
        Some(!result.state.is_failure())
    }

    async fn wait_for_entry(&self, request: &Request, condition: impl Fn(&Entry) -> bool) -> Option<Entry> {
        let matches = |entry: &Entry| entry.storage.spec.location().to_string() == request.root && condition(entry);
        let mut storages = self.0.subscribe();
        let found = storages.wait_for(|storages| storages.entries.get(&request.storage).is_some_and(&matches));
        found.await.ok()?.entries.get(&request.storage).cloned()
    }

    /// Returns the revision of the view that is being probed, and the state of each of its storages.
    pub fn reports(&self) -> (u64, BTreeMap<Name, StorageReport>) {
        let storages = self.0.borrow();
        let reports = storages.entries.iter().map(|(name, entry)| {
            let current = entry
                .result
                .iter()
                .find(|result| result.revision == entry.storage.revision);
            let report = StorageReport {
                state: current.map_or(StorageState::Pending, |result| result.state),
                reason: current.and_then(|result| result.reason.clone()),
                cause: current.and_then(|result| result.cause),
                retry_at: current.and_then(|result| result.retry_at),
                object_store: entry.target.object_store(),
            };
            (name.clone(), report)
        });
        let disabled = storages.disabled.iter().map(|name| {
            let report = StorageReport {
                state: StorageState::Disabled,
                reason: Some("its partner is disabled or paused, or the cluster has not taken over".to_owned()),
                cause: None,
                retry_at: None,
                object_store: None,
            };
            (name.clone(), report)
        });
        (storages.revision, reports.chain(disabled).collect())
    }

    /// Returns what the latest probe found wrong with a storage.
    pub fn problem(&self, storage: &Name) -> Option<String> {
        self.0.borrow().entries.get(storage)?.result.as_ref()?.reason.clone()
    }

    /// Returns a reason for each required storage that is in use, has failed here and is healthy on another node.
    pub fn not_ready_reasons(&self, view: &View) -> Vec<String> {
        let storages = self.0.borrow();
        let required = storages.entries.iter().filter(|(_, entry)| entry.storage.spec.required);
        let reasons = required.filter_map(|(name, entry)| {
            let result = entry.result.as_ref()?;
            let state = result.state.as_str();
            let peer = entry.healthy_peer.as_ref()?;
            view.uses_storage(name)
                .then(|| format!("storage/{name}: {state} on this node, but healthy on {peer}"))
        });
        reasons.collect()
    }

    /// Returns whether required storages are in use, and each of them has failed its latest probe.
    pub fn have_all_required_failed(&self, view: &View) -> bool {
        let failed = self.failed();
        let required = view.storages.values().filter(|storage| storage.spec.required);
        let mut used = required.filter(|storage| view.uses_storage(&storage.name)).peekable();
        used.peek().is_some() && used.all(|storage| failed.contains(&storage.name))
    }

    /// Returns the storages for which jobs should leave this node.
    ///
    /// The nodes notice the failure of a remote server minutes apart, so it counts only once another node has reached
    /// the server since.
    pub fn unusable(&self) -> Vec<Name> {
        let mut failed = self.failed();

        let storages = self.0.borrow();
        failed.retain(|name| {
            let entry = storages.entries.get(name);
            entry.is_some_and(|entry| !entry.storage.spec.is_remote() || entry.healthy_peer.is_some())
        });
        failed
    }

    /// Returns the storages that have failed their latest probe.
    fn failed(&self) -> Vec<Name> {
        let storages = self.0.borrow();
        let has_failed = |entry: &&Entry| entry.result.as_ref().is_some_and(|result| result.state.is_failure());
        let failed = storages.entries.values().filter(has_failed);
        failed.map(|entry| entry.storage.name.clone()).collect()
    }

    /// Reports the result of the latest probe of each storage.
    pub fn report_metrics(&self, samples: &mut Samples) {
        use StorageState::{ClockSkew, Full, NotShared, Unreachable, Unwritable};
        for (name, entry) in &self.0.borrow().entries {
            samples.gauge(
                "argosy_storage_partner",
                "1 if the storage is on a remote server and is not `required`.",
                &[("storage", name.as_str())],
                entry.storage.spec.is_remote() && !entry.storage.spec.required,
            );

            if let Some(store) = entry.target.object_store() {
                samples.gauge(
                    "argosy_storage_failed_over",
                    "1 if the node uses another endpoint of an object storage than the one that it prefers.",
                    &[("storage", name.as_str())],
                    store.failed_over,
                );
                if let Some(free) = store.free_space {
                    samples.gauge(
                        "argosy_object_store_free_bytes",
                        "Free space on the fullest disk of the Garage cluster that holds a storage.",
                        &[("storage", name.as_str())],
                        free.0 as f64,
                    );
                }
            }

            for cause in [Unreachable, Unwritable, NotShared, ClockSkew, Full] {
                samples.gauge(
                    "argosy_storage_probe_failed",
                    "1 if the latest probe found the storage in the state unreachable, unwritable, not-shared, \
                     clock-skew or full.",
                    &[("cause", cause.as_str()), ("storage", name.as_str())],
                    entry.result.as_ref().is_some_and(|result| result.state == cause),
                );
            }
        }
    }
}

/// Why a storage did not pass a probe.
#[explained]
#[derive(Debug, thiserror::Error)]
enum Fault {
    #[error(transparent)]
    Access(#[from] ProbeError),
    #[error("a file written by this node is not visible on {nodes}")]
    #[hint(
        "mount the same file system at the storage's root on every node, or make its endpoint \
         lead to the same bucket"
    )]
    NotShared { nodes: String },
}

impl Fault {
    fn state(&self) -> StorageState {
        match self {
            Self::Access(ProbeError::Unreachable(_) | ProbeError::Server(_)) => StorageState::Unreachable,
            Self::Access(ProbeError::Unwritable(_) | ProbeError::UploadsRefused(_)) => StorageState::Unwritable,
            Self::Access(ProbeError::Full | ProbeError::BelowReserve(_)) => StorageState::Full,
            Self::Access(ProbeError::ClockSkew(_)) => StorageState::ClockSkew,
            Self::Access(ProbeError::Replaced(_)) | Self::NotShared { .. } => StorageState::NotShared,
        }
    }

    fn cause(&self) -> Cause {
        match self {
            Self::Access(ProbeError::Server(unavailability)) => unavailability.cause,
            Self::Access(ProbeError::Unreachable(_)) => Cause::Unreachable,
            Self::Access(ProbeError::Full | ProbeError::BelowReserve(_)) => Cause::Full,
            _ => Cause::Blocked,
        }
    }

    fn retry_at(&self) -> Option<UnixMillis> {
        match self {
            Self::Access(ProbeError::Server(unavailability)) => unavailability.retry_at,
            _ => None,
        }
    }
}

/// The result of one round of a probe.
struct Finding {
    fault: Option<Fault>,
    sharing: Sharing,
}

impl Finding {
    fn without_marker(error: Option<ProbeError>) -> Self {
        Self {
            fault: error.map(Fault::Access),
            sharing: Sharing::Unknown,
        }
    }
}

/// The task that probes one revision of one storage.
struct Prober {
    probes: StorageProbes,
    node: NodeHandle,
    vfs: Vfs,
    queries: Arc<Semaphore>,
    entry: Entry,
}

impl Prober {
    async fn run(self) {
        // Two loops, because a probe of a storage that hangs takes long.
        let (failure, failures) = watch::channel(None);
        tokio::join!(self.probe_repeatedly(failure), self.track_healthy_peer(failures));
    }

    async fn probe_repeatedly(&self, failure: watch::Sender<Option<Instant>>) {
        let mut previous = self.entry.result.clone();
        let mut failed_over = false;

        loop {
            let result = self.probe(previous).await;

            if let Some(store) = self
                .entry
                .target
                .object_store()
                .filter(|store| store.failed_over != failed_over && result.failed_since.is_none())
            {
                let storage = &self.entry.storage.name;
                let endpoint = store.endpoint;
                failed_over = store.failed_over;
                if failed_over {
                    tracing::warn!(%storage, using = endpoint, "the preferred endpoint has failed");
                } else {
                    tracing::info!(%storage, endpoint, "using the preferred endpoint again");
                }
            }

            self.vfs
                .record_probe(&self.entry.storage.name, result.reason.as_deref());
            self.modify_entry(|entry| {
                entry.result = Some(result.clone());
                entry.healthy_peer.take_if(|_| result.failed_since.is_none());
            });
            failure.send_replace(result.failed_since);

            tokio::select! {
                () = self.wait_until_due(result.failed_since) => {}
                () = self.entry.wake.notified() => {}
            }
            previous = Some(result);
        }
    }

    async fn wait_until_due(&self, failed_since: Option<Instant>) {
        if let Some(since) = failed_since {
            return sleep(self.retry_interval(since)).await;
        }

        sleep(limits::STORAGE_PROBE_INTERVAL).await;
        let storages = self.node.view().storages.len();
        self.entry.target.wait_while_idle(storages).await;
    }

    fn retry_interval(&self, failed_since: Instant) -> Duration {
        let spec = &self.entry.storage.spec;
        if spec.required || !spec.is_remote() {
            return limits::STORAGE_RETRY_INTERVAL;
        }

        let longest = limits::SERVER_RETRY_INTERVAL_PER_STORAGE * self.node.view().storages.len() as u32;
        let interval = longest.min(failed_since.elapsed() / 10);
        interval.max(limits::STORAGE_RETRY_INTERVAL)
    }

    async fn track_healthy_peer(&self, mut failures: watch::Receiver<Option<Instant>>) {
        loop {
            let failure = failures.wait_for(Option::is_some).await.map(|since| *since);
            let Ok(Some(since)) = failure else { return };
            let peer = self.find_healthy_peer(since).await;
            if *failures.borrow() == Some(since) {
                self.modify_entry(|entry| entry.healthy_peer = peer);
            }
            sleep(self.retry_interval(since)).await;
        }
    }

    /// Changes the published entry, unless it belongs to a later revision by now.
    fn modify_entry(&self, modify: impl FnOnce(&mut Entry)) {
        self.probes.0.send_modify(|storages| {
            let entry = storages.entries.get_mut(&self.entry.storage.name);
            if let Some(entry) = entry.filter(|entry| entry.storage.revision == self.entry.storage.revision) {
                modify(entry);
            }
        });
    }

    async fn probe(&self, previous: Option<ProbeResult>) -> ProbeResult {
        let started_at = Instant::now();
        let mut marker = previous.as_ref().and_then(|previous| previous.marker);
        let (mut sightings, failed_since) = previous
            .map(|previous| (previous.sightings, previous.failed_since))
            .unwrap_or_default();
        let mut finding = self.check(&mut sightings, &mut marker).await;

        // Confirm a new mismatch, in case the file system takes a moment to show a change to other nodes.
        if failed_since.is_none() && finding.sharing == Sharing::Separate {
            sleep(limits::STORAGE_RETRY_INTERVAL).await;
            finding = self.check(&mut sightings, &mut marker).await;
        }

        let Finding { fault, sharing } = finding;
        let state = fault.as_ref().map_or(StorageState::Healthy, Fault::state);
        // A storage that has not responded would only make this wait as well.
        if state != StorageState::Unreachable {
            let _ = timeout(limits::STORAGE_ACCESS_TIMEOUT, self.entry.target.conclude(sharing)).await;
        }

        ProbeResult {
            revision: self.entry.storage.revision,
            started_at,
            state,
            reason: fault.as_ref().map(Fault::to_string),
            cause: fault.as_ref().map(Fault::cause),
            retry_at: fault.as_ref().and_then(Fault::retry_at),
            failed_since: state.is_failure().then(|| failed_since.unwrap_or_else(Instant::now)),
            sightings,
            marker,
        }
    }

    async fn check(&self, sightings: &mut BTreeMap<NodeId, bool>, left: &mut Option<u64>) -> Finding {
        let target = &self.entry.target;
        let spec = &self.entry.storage.spec;
        let error = with_timeout(target.check()).await.err();
        let is_missing = matches!(error, Some(ProbeError::Unreachable(_) | ProbeError::Replaced(_)));
        if spec.read_only || spec.is_remote() || is_missing || self.node.view().operational.may_be_copy() {
            return Finding::without_marker(error);
        }

        // Even without a key there is content, so that a full disk is noticed.
        let content = Statement::sealed(&self.node).unwrap_or_else(|| "none".to_owned());
        let marker = match with_timeout(target.create_marker(content)).await {
            Ok(marker) => marker,
            // A full disk explains why nothing can be written.
            Err(unwritable) => return Finding::without_marker(error.or(Some(unwritable))),
        };

        sightings.extend(self.ask_peers(Question::HasMarker(marker)).await);
        let removed = match left.replace(marker) {
            Some(previous) => with_timeout(target.remove_marker(previous)).await,
            None => Ok(()),
        };

        match self.count_votes(sightings) {
            Ok(sharing) => Finding {
                fault: error.or(removed.err()).map(Fault::Access),
                sharing,
            },
            Err(fault) => Finding {
                fault: Some(fault),
                sharing: Sharing::Separate,
            },
        }
    }

    fn count_votes(&self, sightings: &mut BTreeMap<NodeId, bool>) -> Result<Sharing, Fault> {
        let members = self.node.status().members;
        sightings.retain(|node, _| members.contains_key(node));
        let voters = members.iter().filter(|(_, member)| member.voter);
        let voter_count = voters.clone().count();
        let votes = voters.filter_map(|(node, member)| {
            let is_own = *node == self.node.id();
            Some((member.name.as_str(), is_own || *sightings.get(node)?))
        });
        check_shared(votes, voter_count)
    }

    async fn find_healthy_peer(&self, failed_since: Instant) -> Option<String> {
        let answers = self.ask_peers(Question::PassedWithin(failed_since.elapsed())).await;
        let (node, _) = answers.into_iter().find(|(_, passed)| *passed)?;
        self.node.status().members.remove(&node).map(|member| member.name)
    }

    /// Returns the answers of the other members. Those that are unreachable or cannot tell are left out.
    async fn ask_peers(&self, question: Question) -> Vec<(NodeId, bool)> {
        let _permit = self.queries.acquire().await;
        let request = Request {
            storage: self.entry.storage.name.clone(),
            root: self.entry.storage.spec.location().to_string(),
            question,
        };
        let answers = self
            .node
            .call_others(ROUTE, &request, limits::STORAGE_QUERY_TIMEOUT)
            .await;
        answers
            .into_iter()
            .filter_map(|answer| Some((answer.id, answer.result.ok()??)))
            .collect()
    }
}

/// Decides whether this node has the cluster's storage, given the name of each voter and whether it sees this node's
/// files. More voters must see them than not; in a tie, neither side is known to be right.
fn check_shared<'a>(votes: impl Iterator<Item = (&'a str, bool)>, voter_count: usize) -> Result<Sharing, Fault> {
    let (same, other): (Vec<_>, Vec<_>) = votes.partition(|(_, sees)| *sees);
    if 2 * same.len() > voter_count {
        return Ok(Sharing::Shared);
    }
    if other.is_empty() || same.len() > other.len() {
        return Ok(Sharing::Unconfirmed);
    }
    let names: Vec<_> = other.into_iter().map(|(name, _)| name).collect();
    Err(Fault::NotShared {
        nodes: names.join(", "),
    })
}

async fn with_timeout<T>(access: impl Future<Output = Result<T, ProbeError>>) -> Result<T, ProbeError> {
    let limit = limits::STORAGE_ACCESS_TIMEOUT;
    timeout(limit, access).await.unwrap_or_else(|_| {
        let reason = format!("the storage did not respond within {} s", limit.as_secs());
        Err(ProbeError::Unreachable(Message::new(reason)))
    })
}

#[cfg(test)]
mod tests {
    use argosy_events::Journal;
    use argosy_model::catalog::testing::object;
    use argosy_model::clock::Clock;
    use futures_util::FutureExt;

    use super::*;
    use crate::VfsHooks;

    #[test]
    fn storage_is_shared_if_most_voters_see_it() {
        use Sharing::{Separate, Shared, Unconfirmed};
        for (votes, voter_count, expected) in [
            (&[][..], 3, Unconfirmed),
            (&[true], 1, Shared),
            (&[true], 3, Unconfirmed),
            (&[true, true, false], 3, Shared),
            (&[true, false], 3, Separate),
            (&[true, false, false], 3, Separate),
            (&[true, true, false, false], 4, Separate),
            // A learner has no vote of its own.
            (&[false], 1, Separate),
        ] {
            let result = check_shared(votes.iter().map(|sees| ("n", *sees)), voter_count);
            assert_eq!(result.unwrap_or(Separate), expected, "{votes:?} of {voter_count}");
        }
    }

    #[tokio::test]
    async fn probe_that_predates_a_peers_failure_does_not_count_as_healthy() {
        let storage = object("files", Storage::default());
        let mut view = View::default();
        view.storages.insert(storage.name.clone(), storage.clone());
        let vfs = Vfs::new(
            Arc::new(Arc::<View>::default),
            Clock::system(),
            Journal::default(),
            1,
            VfsHooks::default(),
        );
        let probes = StorageProbes::default();
        let entry = probes.update(&view, &vfs, UnixMillis(0), |_| false).remove(0);
        let finish = |state, started_at| {
            let result = ProbeResult {
                marker: None,
                revision: storage.revision,
                started_at,
                state,
                reason: None,
                cause: None,
                retry_at: None,
                failed_since: None,
                sightings: BTreeMap::new(),
            };
            probes.0.send_modify(|storages| {
                storages.entries.get_mut(&storage.name).unwrap().result = Some(result);
            });
        };
        let request = Request {
            storage: storage.name.clone(),
            root: storage.spec.location().to_string(),
            question: Question::PassedWithin(Duration::from_secs(1)),
        };
        for (state, passed) in [
            (StorageState::Unreachable, false),
            (StorageState::Full, true),
            (StorageState::Healthy, true),
        ] {
            finish(StorageState::Healthy, Instant::now() - Duration::from_secs(2));
            let mut answer = std::pin::pin!(probes.answer(&request));
            assert_eq!(answer.as_mut().now_or_never(), None);
            assert!(entry.wake.notified().now_or_never().is_some(), "no probe was requested");
            finish(state, Instant::now());
            assert_eq!(answer.await, Some(passed), "{state:?}");
        }
    }

    #[tokio::test]
    async fn jobs_leave_for_a_remote_server_only_if_another_node_has_reached_it() {
        let own = object("files", Storage::default());
        let remote = serde_json::json!({"type": "sftp", "host": "bank", "username": "us"});
        let remote = object("files", serde_json::from_value::<Storage>(remote).unwrap());
        let vfs = Vfs::new(
            Arc::new(Arc::<View>::default),
            Clock::system(),
            Journal::default(),
            1,
            VfsHooks::default(),
        );

        for (storage, healthy_peer, is_unusable) in
            [(&own, None, true), (&remote, None, false), (&remote, Some("n2"), true)]
        {
            let result = ProbeResult {
                marker: None,
                revision: storage.revision,
                started_at: Instant::now(),
                state: StorageState::Unreachable,
                reason: None,
                cause: None,
                retry_at: None,
                failed_since: None,
                sightings: BTreeMap::new(),
            };
            let entry = Entry {
                storage: storage.clone(),
                target: vfs.probe_target(&own),
                wake: Arc::default(),
                result: Some(result),
                healthy_peer: healthy_peer.map(str::to_owned),
            };

            let probes = StorageProbes::default();
            probes.0.send_modify(|storages| {
                storages.entries.insert(storage.name.clone(), entry);
            });
            assert_eq!(probes.unusable().len(), usize::from(is_unusable), "{healthy_peer:?}");
        }
    }
}
