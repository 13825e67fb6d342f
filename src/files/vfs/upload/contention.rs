//! Keeps a file that has been handed over from taking a name on which another operation of its sender is at work.
//!
//! A change is authorized for the file that it finds, and reaches the storage later. No storage can make a rename depend on
//! the file, and a bucket cannot tell two files with the same content apart. So both operations first register the name on
//! their node, and then declare it to all nodes. At least one of them finds the other, and fails.
//!
//! A node that does not answer may still be at work. So a declaration needs a majority of the voters, which record it, and
//! every later majority includes one of those. A missing answer then blocks only the names that its node has declared.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::{ObjectId, StoragePath};
use argosy_model::clock::UnixMillis;
use argosy_node::peers::PeerRoute;
use argosy_storage::Location;
use argosy_util::error::Message;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::allowance::CLOCK_MARGIN;
use super::handover::RecentUpload;
use crate::context::OpContext;
use crate::events::tracking::stored_at;
use crate::limits::{
    DECLARATION_TIMEOUT, DECLARATION_TTL, MAX_DECLARED_DURATION, MAX_RECENT_UPLOADS, RECENT_UPLOAD_QUERY_TIMEOUT,
};
use crate::{Inner, VfsError};

/// Declares an intent to a node.
pub(super) const ROUTE: PeerRoute<Declaration, Answer> = PeerRoute::new("name-intent");

/// Identifies one run of a node. A node that has been restarted cannot answer for its earlier run.
type InstanceId = u32;

/// What an operation is about to do at a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Action {
    /// Change or remove what is there, because it has not been handed over.
    Change,
    /// Move a file or folder there that may have been handed over.
    MoveIn,
    /// Move it away, which makes room for another file.
    MoveOut,
}

impl Action {
    fn excludes(self, other: Self) -> bool {
        matches!(
            (self, other),
            (Self::Change, Self::MoveIn) | (Self::MoveIn, Self::Change)
        )
    }
}

/// An action of an account at a location.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Intent {
    account: ObjectId,
    location: StoragePath,
    action: Action,
}

impl Intent {
    fn overlaps(&self, location: &StoragePath) -> bool {
        self.location.is_within(location) || location.is_within(&self.location)
    }

    fn excludes(&self, other: &Self) -> bool {
        self.account == other.account && self.action.excludes(other.action) && self.overlaps(&other.location)
    }
}

/// What a node sends before it acts on an intent.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Declaration {
    instance: InstanceId,
    intent: Intent,
    /// The source of a rename.
    source: Option<StoragePath>,
}

/// A declaration that a node has received.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Record {
    instance: InstanceId,
    action: Action,
    at: UnixMillis,
}

/// The latest of some records for each instance and action.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct LatestRecords(Vec<Record>);

impl LatestRecords {
    fn insert(&mut self, record: Record) {
        let mut records = self.0.iter_mut();
        match records.find(|other| other.instance == record.instance && other.action == record.action) {
            Some(other) => other.at = other.at.max(record.at),
            None => self.0.push(record),
        }
    }
}

/// What a node knows about the location of an intent.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Answer {
    instance: InstanceId,
    /// Whether one of its running operations excludes the intent.
    has_conflict: bool,
    /// What other nodes have declared there.
    records: LatestRecords,
    upload: Option<RecentUpload>,
}

/// What other nodes have declared for one account.
#[derive(Default)]
struct AccountRecords {
    by_age: VecDeque<(StoragePath, Record)>,
    /// The records that have exceeded the limit. They count for every location.
    evicted: LatestRecords,
}

impl AccountRecords {
    fn push(&mut self, location: StoragePath, record: Record) {
        self.by_age.push_back((location, record));

        if self.by_age.len() > MAX_RECENT_UPLOADS
            && let Some((_, oldest)) = self.by_age.pop_front()
        {
            self.evicted.insert(oldest);
        }
    }

    fn find(&self, intent: &Intent) -> LatestRecords {
        let mut found = self.evicted.clone();

        for (location, record) in &self.by_age {
            // Any action can outdate the upload for which a change is authorized.
            let is_relevant = intent.action == Action::Change || intent.action.excludes(record.action);
            if is_relevant && intent.overlaps(location) {
                found.insert(*record);
            }
        }
        found
    }

    /// Returns whether any record remains.
    fn expire(&mut self, now: UnixMillis) -> bool {
        let is_current = |record: &Record| now < record.at + DECLARATION_TTL;
        self.by_age.retain(|(_, record)| is_current(record));
        self.evicted.0.retain(is_current);

        !self.by_age.is_empty()
    }
}

/// The intents of this node's operations, and the declarations of the other nodes.
pub(crate) struct Intents {
    instance: InstanceId,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    running: Vec<Arc<Intent>>,
    declared: HashMap<ObjectId, AccountRecords>,
    next_sweep: Option<UnixMillis>,
}

impl Intents {
    pub fn new(instance: InstanceId) -> Self {
        Self {
            instance,
            table: Mutex::default(),
        }
    }

    fn record(&self, declaration: &Declaration, now: UnixMillis) {
        const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
        let mut table = self.table.lock();

        if table.next_sweep.is_none_or(|time| time <= now) {
            table.next_sweep = Some(now + SWEEP_INTERVAL);
            table.declared.retain(|_, records| records.expire(now));
        }

        let intent = &declaration.intent;
        let record = |action| Record {
            instance: declaration.instance,
            action,
            at: now,
        };

        let records = table.declared.entry(intent.account).or_default();
        records.push(intent.location.clone(), record(intent.action));
        if let Some(source) = &declaration.source {
            records.push(source.clone(), record(Action::MoveOut));
        }
    }
}

impl Inner {
    /// Records the declaration of another node, and answers it.
    pub(super) fn receive_declaration(&self, declaration: &Declaration) -> Answer {
        self.intents.record(declaration, self.clock.now());
        self.answer(&declaration.intent, &[])
    }

    /// Answers for an operation that already has the intents in `own`.
    fn answer(&self, intent: &Intent, own: &[Arc<IntentGuard>]) -> Answer {
        let is_own = |other: &Arc<Intent>| own.iter().any(|guard| Arc::ptr_eq(&guard.intent, other));

        let table = self.intents.table.lock();
        let mut running = table.running.iter();
        let has_conflict = running.any(|other| other.excludes(intent) && !is_own(other));
        let records = table.declared.get(&intent.account).map(|records| records.find(intent));
        drop(table);

        Answer {
            instance: self.intents.instance,
            has_conflict,
            records: records.unwrap_or_default(),
            // An operation remembers its result before it ends, so this is read last.
            upload: self.recent_upload(intent.account, &intent.location),
        }
    }
}

/// The answers to one declaration.
struct Answers {
    own: Answer,
    others: Vec<Answer>,
    has_majority: bool,
    is_complete: bool,
}

impl Answers {
    fn all(&self) -> impl Iterator<Item = &Answer> {
        std::iter::once(&self.own).chain(&self.others)
    }

    /// Returns what has been declared by the instances that have not answered.
    fn unanswered(&self) -> impl Iterator<Item = &Record> {
        let records = self.all().flat_map(|answer| &answer.records.0);
        records.filter(|record| self.all().all(|answer| answer.instance != record.instance))
    }

    /// Returns whether waiting longer for the missing answers would change nothing.
    fn are_sufficient(&self) -> bool {
        self.is_complete || (self.has_majority && self.unanswered().next().is_none())
    }

    fn check(&self, action: Action, now: UnixMillis) -> Result<(), VfsError> {
        let busy = |reason, hint| Err(VfsError::Busy(Message::hinted(reason, hint)));

        if self.all().any(|answer| answer.has_conflict) {
            return busy(
                "another request of this account is changing a file of that name",
                "try again",
            );
        }

        if !self.has_majority {
            return busy(
                "the cluster has no quorum, which this operation needs",
                "try again later",
            );
        }

        let may_be_running = |record: &Record| now < record.at + MAX_DECLARED_DURATION;
        let mut unanswered = self.unanswered();
        if unanswered.any(|record| record.action.excludes(action) && may_be_running(record)) {
            return busy(
                "a server that does not respond may be changing a file of that name",
                "use another name, or try again in a few minutes",
            );
        }
        Ok(())
    }

    /// Returns until when the location may have changed without the knowledge of those that have answered.
    fn unknown_until(&self, now: UnixMillis) -> Option<UnixMillis> {
        let declared = self.unanswered().map(|record| record.at + CLOCK_MARGIN).max();
        let expired = (!self.is_complete).then(|| now - DECLARATION_TTL);
        declared.max(expired)
    }
}

/// A running intent, which ends on drop, and what the other nodes knew when it began.
pub(crate) struct IntentGuard {
    intents: Arc<Intents>,
    intent: Arc<Intent>,
    uploads: Vec<RecentUpload>,
    unknown_until: Option<UnixMillis>,
}

impl IntentGuard {
    fn new(intents: Arc<Intents>, intent: Intent) -> Self {
        let intent = Arc::new(intent);
        intents.table.lock().running.push(intent.clone());

        Self {
            intents,
            intent,
            uploads: Vec::new(),
            unknown_until: None,
        }
    }

    /// Returns what the other nodes remember about the location.
    pub fn uploads(&self) -> &[RecentUpload] {
        &self.uploads
    }
}

impl Drop for IntentGuard {
    fn drop(&mut self) {
        let running = &mut self.intents.table.lock().running;
        running.retain(|other| !Arc::ptr_eq(other, &self.intent));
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
        self.declare(Action::Change, location, None).await
    }

    /// Keeps the account's other operations from changing an upload at or below `to`, as long as this context lives.
    ///
    /// Fails with [`VfsError::Busy`] if one is doing so, or if that cannot be ruled out.
    pub(super) async fn declare_move(&mut self, from: &Location, to: &Location) -> Result<(), VfsError> {
        self.declare(Action::MoveIn, to, stored_at(from)).await
    }

    /// Returns the change that this operation has declared at `location`.
    pub(super) fn declared_change(&self, location: &StoragePath) -> Option<&IntentGuard> {
        let mut guards = self.intents.iter().map(Arc::as_ref);
        guards.find(|guard| guard.intent.action == Action::Change && guard.intent.location == *location)
    }

    /// Returns whether `upload` may have been handed over or replaced through a node that has not answered.
    ///
    /// That does not matter for an empty file, which has no content to lose, and with which many clients begin.
    pub(super) fn may_be_outdated(&self, location: &Location, upload: &RecentUpload) -> bool {
        let change = stored_at(location).and_then(|location| self.declared_change(&location));
        let unknown_until = change.and_then(|change| change.unknown_until);

        upload.handover.size > 0 && unknown_until.is_some_and(|until| upload.handover.arrived <= until)
    }

    async fn declare(
        &mut self,
        action: Action,
        location: &Location,
        source: Option<StoragePath>,
    ) -> Result<(), VfsError> {
        let account = self.session.object_id(&(self.inner.view)());
        let Some((account, location)) = account.zip(stored_at(location)) else {
            return Ok(());
        };

        let intent = Intent {
            account,
            location,
            action,
        };
        if self.intents.iter().any(|guard| *guard.intent == intent) {
            return Ok(());
        }

        let mut guard = IntentGuard::new(self.inner.intents.clone(), intent.clone());
        let declaration = Declaration {
            instance: self.inner.intents.instance,
            intent,
            source,
        };

        let mut answers = self.collect_answers(&declaration, RECENT_UPLOAD_QUERY_TIMEOUT).await;
        if !answers.are_sufficient() {
            answers = self.collect_answers(&declaration, DECLARATION_TIMEOUT).await;
        }

        let now = self.inner.clock.now();
        answers.check(action, now)?;

        guard.unknown_until = answers.unknown_until(now);
        guard.uploads = Vec::from_iter(answers.others.into_iter().filter_map(|answer| answer.upload));
        self.intents.push(Arc::new(guard));
        Ok(())
    }

    async fn collect_answers(&self, declaration: &Declaration, timeout: Duration) -> Answers {
        let mut answers = Answers {
            own: self.inner.answer(&declaration.intent, &self.intents),
            others: Vec::new(),
            has_majority: true,
            is_complete: true,
        };
        let Some(node) = &self.inner.hooks.node else {
            return answers;
        };

        let mut missing_voters = 0;
        for response in node.call_others(ROUTE, declaration, timeout).await {
            match response.result {
                Ok(answer) => answers.others.push(answer),
                Err(_) => {
                    answers.is_complete = false;
                    missing_voters += usize::from(response.member.voter);
                }
            }
        }

        let voters = node.status().members.values().filter(|member| member.voter).count();
        answers.has_majority = 2 * missing_voters < voters;
        answers
    }
}
