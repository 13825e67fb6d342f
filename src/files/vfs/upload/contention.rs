//! Keeps a file that has been handed over from taking a name on which another operation of its sender is at work.
//!
//! A change is authorized for the file that it finds, and reaches the storage later. No storage can make a rename depend on
//! the file, and a bucket cannot tell two files with the same content apart. So both operations first commit an intent, and
//! the later one finds the other and fails.
//!
//! A node that answers knows best which of its intents still run, and what they have done. For any other, the replicated state
//! counts. So a missing node blocks the names on which it was at work, until it returns or is removed.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use argosy_cluster::NodeId;
use argosy_model::catalog::tables::intents::{
    Action, InstanceId, Intent, IntentId, IntentOp, Intents, Origin, PathDigest,
};
use argosy_model::catalog::{ObjectId, OperationalOp, StoragePath};
use argosy_model::clock::UnixMillis;
use argosy_node::NodeHandle;
use argosy_node::peers::PeerRoute;
use argosy_storage::Location;
use argosy_util::error::Message;
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use super::allowance::CLOCK_MARGIN;
use super::handover::RecentUpload;
use crate::commit_queue::CommitQueue;
use crate::context::OpContext;
use crate::events::tracking::stored_at;
use crate::limits::{
    ABANDONED_INTENT_DELAY, ENDED_INTENT_TTL, INTENT_CLEANUP_INTERVAL, INTENT_COMMIT_TIMEOUT, INTENT_QUERY_TIMEOUT,
    RECENT_UPLOAD_QUERY_TIMEOUT,
};
use crate::{Inner, Vfs, VfsError};

/// Asks a node what it knows about the location of an intent.
pub(super) const ROUTE: PeerRoute<Question, Answer> = PeerRoute::new("name-intent");

const COMMIT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// What an account is about to do at a location. That of a rename is its target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Question {
    account: ObjectId,
    location: StoragePath,
    action: Action,
}

/// What a node knows about the location of a question.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Answer {
    instance: InstanceId,
    /// Whether one of its running operations excludes the action.
    has_conflict: bool,
    upload: Option<RecentUpload>,
}

/// The intents of this node's operations.
pub(crate) struct LocalIntents {
    node: NodeId,
    instance: InstanceId,
    /// `None` outside a cluster.
    queue: Option<Arc<CommitQueue>>,
    next_number: AtomicU64,
    running: Mutex<BTreeMap<IntentId, Action>>,
    /// When this node first saw each intent that an earlier instance or a removed node has left.
    abandoned: Mutex<HashMap<IntentId, UnixMillis>>,
}

impl LocalIntents {
    pub fn new(node: NodeId, instance: InstanceId, handle: Option<NodeHandle>) -> Self {
        if let Some(handle) = &handle {
            register_metrics(handle);
        }

        Self {
            node,
            instance,
            queue: handle.map(CommitQueue::new),
            next_number: AtomicU64::new(0),
            running: Mutex::default(),
            abandoned: Mutex::default(),
        }
    }

    /// Returns whether an intent other than those in `own` excludes `question`.
    fn has_conflict(&self, question: &Question, own: &[Arc<IntentGuard>]) -> bool {
        let is_own = |id: &IntentId| own.iter().any(|guard| guard.id == *id);

        self.running.lock().iter().any(|(id, action)| {
            id.origin.account == question.account && action.excludes(&question.action) && !is_own(id)
        })
    }

    /// Returns the intents whose end this node has to commit at the time `now`.
    fn find_leftovers(&self, node: &NodeHandle, now: UnixMillis) -> Vec<IntentId> {
        let view = node.view();
        let intents = &view.operational.intents.running;
        let members = node.status().members;

        let mut abandoned = self.abandoned.lock();
        abandoned.retain(|id, _| intents.contains_key(id));

        let mut leftovers = Vec::new();
        for (id, intent) in intents.iter() {
            let has_ended = if intent.node == self.node && id.origin.instance == self.instance {
                !self.running.lock().contains_key(id)
            } else if intent.node == self.node || !members.contains_key(&intent.node) {
                *abandoned.entry(*id).or_insert(now) + ABANDONED_INTENT_DELAY <= now
            } else {
                false
            };

            leftovers.extend(has_ended.then_some(*id));
        }
        leftovers
    }
}

fn register_metrics(node: &NodeHandle) {
    let view = node.views();

    node.metrics.on_scrape("name_intents", move |samples| {
        samples.gauge(
            "argosy_name_intents",
            "Changes and renames in progress by accounts without `delete`, including those that a failed node has left.",
            &[],
            view().operational.intents.running.len() as f64,
        );
    });
}

impl Vfs {
    /// Ends the intents that a failed commit, a crash or a removed node has left, and expires old ones. Never returns.
    pub async fn clean_up_intents(self) {
        loop {
            sleep(INTENT_CLEANUP_INTERVAL).await;
            self.clean_up_intents_once().await;
        }
    }

    pub(crate) async fn clean_up_intents_once(&self) {
        let Inner { intents, clock, .. } = &*self.inner;
        let Some(queue) = intents.queue.as_ref().filter(|queue| queue.has_quorum()) else {
            return;
        };

        let leftovers = intents.find_leftovers(&queue.node, clock.now());
        let mut operations = Vec::from_iter(leftovers.into_iter().map(IntentOp::End));

        let before = clock.now_lower_bound() - ENDED_INTENT_TTL;
        let ended = queue.node.view().operational.intents.ended.clone();
        if ended.values().any(|end| end.0 < before) && queue.node.is_leader() {
            operations.push(IntentOp::Expire { before });
        }

        // The next round repeats what fails.
        let commit = |operation| queue.commit(OperationalOp::Intent(operation));
        join_all(operations.into_iter().map(commit)).await;
    }
}

impl Inner {
    /// Answers for an operation that already has the intents in `own`.
    pub(super) fn answer(&self, question: &Question, own: &[Arc<IntentGuard>]) -> Answer {
        let has_conflict = self.intents.has_conflict(question, own);

        Answer {
            instance: self.intents.instance,
            has_conflict,
            // An operation remembers its result before it ends, so this is read last.
            upload: self.recent_upload(question.account, &question.location),
        }
    }
}

/// What the answers and the replicated state say about a question.
#[derive(Default)]
struct Findings {
    /// Whether an operation on a node that has answered excludes the action.
    has_conflict: bool,
    /// Whether one on another instance may do so.
    has_unconfirmed_conflict: bool,
    /// What the nodes remember about the location.
    uploads: Vec<RecentUpload>,
    /// Until when the location may have changed without their knowledge.
    unknown_until: Option<UnixMillis>,
}

impl Findings {
    fn new(question: &Question, answers: Vec<Answer>, intents: &Intents, now: UnixMillis) -> Self {
        let is_missing = |instance| answers.iter().all(|answer| answer.instance != instance);
        let path = PathDigest::new(&question.location);

        let mut has_unconfirmed_conflict = false;
        let mut last_change = now - ENDED_INTENT_TTL;

        for (instance, action) in intents.running_for(question.account) {
            if is_missing(instance) && action.affects(&path) {
                has_unconfirmed_conflict |= action.excludes(&question.action);
                last_change = now;
            }
        }
        for (instance, end) in intents.ended_for(question.account) {
            if is_missing(instance) {
                last_change = last_change.max(end);
            }
        }

        Self {
            has_conflict: answers.iter().any(|answer| answer.has_conflict),
            has_unconfirmed_conflict,
            uploads: Vec::from_iter(answers.into_iter().filter_map(|answer| answer.upload)),
            unknown_until: Some(last_change + CLOCK_MARGIN),
        }
    }

    /// An empty file is never outdated, because it has no content to lose, and many clients begin with one.
    fn may_be_outdated(&self, upload: &RecentUpload) -> bool {
        let Some(unknown_until) = self.unknown_until else {
            return false;
        };
        upload.handover.size > 0 && upload.handover.arrived <= unknown_until
    }

    /// Returns whether further answers could let `action` proceed, if it cannot with these.
    fn need_more_answers(&self, action: &Action) -> bool {
        let has_upload = self.uploads.iter().any(|upload| !self.may_be_outdated(upload));
        let lacks_upload = matches!(action, Action::Change(_)) && !has_upload;

        !self.has_conflict && (self.has_unconfirmed_conflict || lacks_upload)
    }

    fn check(&self) -> Result<(), VfsError> {
        if self.has_conflict {
            return Err(conflict_error());
        }

        if self.has_unconfirmed_conflict {
            return Err(VfsError::Busy(Message::hinted(
                "a server that has failed or does not respond may be changing a file of that name",
                "use another name, or try again later",
            )));
        }
        Ok(())
    }
}

fn conflict_error() -> VfsError {
    VfsError::Busy(Message::hinted(
        "another request of this account is changing a file of that name",
        "try again",
    ))
}

/// A running intent, which ends on drop, and what the nodes knew when it began.
pub(crate) struct IntentGuard {
    intents: Arc<LocalIntents>,
    id: IntentId,
    question: Question,
    findings: Findings,
    /// Set once the intent has been proposed. The guard can be dropped on a thread of a storage.
    runtime: Option<Handle>,
}

impl IntentGuard {
    fn new(intents: Arc<LocalIntents>, question: Question) -> Self {
        let origin = Origin {
            account: question.account,
            instance: intents.instance,
        };
        let number = intents.next_number.fetch_add(1, Ordering::Relaxed);

        let id = IntentId { origin, number };
        intents.running.lock().insert(id, question.action.clone());

        Self {
            intents,
            id,
            question,
            findings: Findings::default(),
            runtime: None,
        }
    }

    /// Returns what the nodes remember about the location.
    pub fn uploads(&self) -> &[RecentUpload] {
        &self.findings.uploads
    }

    /// Commits the intent, and waits for an election if necessary.
    async fn commit(&mut self, queue: &Arc<CommitQueue>) -> Result<(), VfsError> {
        let intent = Intent {
            node: self.intents.node,
            action: self.question.action.clone(),
        };
        let begin = OperationalOp::Intent(IntentOp::Begin { id: self.id, intent });

        let deadline = Instant::now() + INTENT_COMMIT_TIMEOUT;
        while queue.has_quorum() && Instant::now() < deadline {
            self.runtime = Some(Handle::current());
            if queue.commit(begin.clone()).await {
                return Ok(());
            }

            sleep(COMMIT_RETRY_DELAY).await;
        }

        Err(VfsError::Busy(Message::hinted(
            "the cluster has no quorum, which this operation needs",
            "try again later",
        )))
    }
}

impl Drop for IntentGuard {
    fn drop(&mut self) {
        self.intents.running.lock().remove(&self.id);

        if let Some(queue) = &self.intents.queue
            && let Some(runtime) = &self.runtime
        {
            let _entered = runtime.enter();
            drop(queue.commit(OperationalOp::Intent(IntentOp::End(self.id))));
        }
    }
}

impl OpContext {
    /// Keeps the account's other operations from moving a handed-over file to `location`, as long as this context lives.
    ///
    /// Fails with [`VfsError::Busy`] if one is doing so, or if that cannot be ruled out.
    pub(crate) async fn declare_change(&mut self, location: &Location) -> Result<(), VfsError> {
        // A handed-over file cannot get such a name.
        if self.is_temporary_name(&location.path) {
            return Ok(());
        }
        let Some(location) = stored_at(location) else {
            return Ok(());
        };

        let action = Action::Change(PathDigest::new(&location));
        self.declare(location, action).await
    }

    /// Keeps the account's other operations from changing an upload at or below `to`, as long as this context lives.
    ///
    /// Fails with [`VfsError::Busy`] if one is doing so, or if that cannot be ruled out.
    pub(super) async fn declare_move(&mut self, from: &Location, to: &Location) -> Result<(), VfsError> {
        let Some(to) = stored_at(to) else {
            return Ok(());
        };
        let from = stored_at(from);

        let action = Action::Move {
            from: PathDigest::new(from.as_ref().unwrap_or(&to)),
            to: PathDigest::new(&to),
        };
        self.declare(to, action).await
    }

    /// Returns the change that this operation has declared at `location`.
    pub(super) fn declared_change(&self, location: &StoragePath) -> Option<&IntentGuard> {
        let is_change = |question: &Question| matches!(question.action, Action::Change(_));

        let mut guards = self.intents.iter().map(Arc::as_ref);
        guards.find(|guard| is_change(&guard.question) && guard.question.location == *location)
    }

    /// Returns whether `upload` may have been handed over or replaced through a node that has not answered.
    pub(super) fn may_be_outdated(&self, location: &Location, upload: &RecentUpload) -> bool {
        let change = stored_at(location).and_then(|location| self.declared_change(&location));
        change.is_some_and(|change| change.findings.may_be_outdated(upload))
    }

    async fn declare(&mut self, location: StoragePath, action: Action) -> Result<(), VfsError> {
        let Some(account) = self.session.object_id(&(self.inner.view)()) else {
            return Ok(());
        };

        let question = Question {
            account,
            location,
            action,
        };
        if self.intents.iter().any(|guard| guard.question == question) {
            return Ok(());
        }

        let intents = &self.inner.intents;
        let mut guard = IntentGuard::new(intents.clone(), question);
        if intents.has_conflict(&guard.question, &self.intents) {
            return Err(conflict_error());
        }

        if let Some(queue) = &intents.queue {
            guard.commit(queue).await?;
            guard.findings = self.investigate(&queue.node, &guard.question).await;
            guard.findings.check()?;
        }

        self.intents.push(Arc::new(guard));
        Ok(())
    }

    /// Asks the other nodes, as far as the outcome depends on them.
    async fn investigate(&self, node: &NodeHandle, question: &Question) -> Findings {
        let evaluate = |mut answers: Vec<Answer>| {
            answers.push(self.inner.answer(question, &self.intents));

            // The view is read last, because an instance that is missing may have ended an intent meanwhile.
            let intents = &node.view().operational.intents;
            Findings::new(question, answers, intents, self.inner.clock.now())
        };

        let mut findings = evaluate(Vec::new());
        if matches!(question.action, Action::Move { .. }) && !findings.has_unconfirmed_conflict {
            return findings;
        }

        for timeout in [RECENT_UPLOAD_QUERY_TIMEOUT, INTENT_QUERY_TIMEOUT] {
            let responses = node.call_others(ROUTE, question, timeout).await;
            let is_complete = responses.iter().all(|response| response.result.is_ok());

            let answers = responses.into_iter().filter_map(|response| response.result.ok());
            findings = evaluate(answers.collect());

            if is_complete || !findings.need_more_answers(&question.action) {
                break;
            }
        }
        findings
    }
}
