//! The replicated state, and the pure function that applies a log entry to it to produce new rows and a result.
//!
//! This module uses no disk, clock, task or channel. The `machine` module publishes, stores and responds.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use openraft::entry::EntryPayload;

use super::applied_store::{OnDiskPredicate, in_memory_value};
use super::cluster;
use super::rows::{self, RequestRowV1, SettingsRowV1};
use crate::envelope::wire::{Framed, StateHeaderV1};
use crate::envelope::{AppCommand, ApplyResult, Blob, Envelope};
use crate::injected_bugs::{self, Bug};
use crate::limits::{MAX_REQUEST_IDS, MAX_TRANSIENT_REQUEST_IDS, MIN_ROWS_TO_PACK};
use crate::raft::convert;
use crate::raft::types::{LogEntry, LogId, StoredMembership};
use crate::{ApplyContext, CodecError, StateMachine, StoredRow, TokenRedemption, interlaced};

/// All application and cluster rows, with stubs in place of disk-only values. Clones share structure.
pub type Rows = imbl::OrdMap<Arc<[u8]>, Arc<[u8]>>;

/// A write or deletion of one row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowChange {
    /// Row key, including its prefix.
    pub key: Arc<[u8]>,
    /// New value, or `None` if the row was deleted.
    pub value: Option<Arc<[u8]>>,
}

/// The application state machine with its rows and log position.
pub struct Replica<M> {
    machine: M,
    rows: Rows,
    hash: u128,
    last: Option<LogId>,
    membership: StoredMembership,
    /// Maps each request ID to the revision of its row.
    requests: BTreeMap<[u8; 16], u64>,
    /// The revisions of the transient commands among them.
    transient: BTreeSet<u64>,
    max_request_ids: u64,
    max_transient_request_ids: usize,
}

impl<M: StateMachine> Replica<M> {
    /// Rebuilds the state from stored rows. Empty rows and a default header create a new state.
    ///
    /// Fails if the feature level of the state is newer than this build, which would apply entries differently from the
    /// other nodes.
    pub fn restore(head: &StateHeaderV1, rows: Rows) -> Result<Self, CodecError> {
        let settings: SettingsRowV1 = rows::get(&rows, &rows::settings_key())?.unwrap_or_default();
        cluster::check_level(settings.feature_level, M::MAX_FEATURE_LEVEL)?;

        let (last, membership) = convert::head_from_wire(head)?;
        let rows = match rows.len() {
            MIN_ROWS_TO_PACK.. => interlaced(rows).collect(),
            _ => rows,
        };
        let hash = hash_of(&rows, on_disk::<M>);

        let machine = {
            let empty: Arc<[u8]> = Arc::default();
            let mut machine_rows = shared_range(&rows, rows::MACHINE).map(|(key, value)| match &key[1..] {
                key if M::is_disk_only(key) => (key, &empty),
                key => (key, value),
            });
            M::restore(&mut machine_rows)?
        };

        let mut requests = BTreeMap::new();
        let mut transient = BTreeSet::new();
        for request in rows::requests(&rows) {
            let (revision, row) = request?;
            requests.insert(row.request, revision);
            transient.extend(row.is_transient.then_some(revision));
        }

        Ok(Self {
            machine,
            rows,
            hash,
            last,
            membership,
            requests,
            transient,
            max_request_ids: MAX_REQUEST_IDS,
            max_transient_request_ids: MAX_TRANSIENT_REQUEST_IDS,
        })
    }

    /// Applies one entry and appends the changed rows to `changes`.
    ///
    /// After an error, such as an unknown command, the state is unusable and the node must stop.
    pub fn apply(&mut self, entry: &LogEntry, changes: &mut Vec<RowChange>) -> Result<ApplyResult, CodecError> {
        let index = entry.log_id.index;
        let result = match &entry.payload {
            EntryPayload::Blank => ApplyResult::Nothing,
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                ApplyResult::Nothing
            }
            EntryPayload::Normal(Blob(bytes)) => match Envelope::decode(bytes)? {
                Envelope::App(command) => self.apply_app(index, &command, changes)?,
                Envelope::Cluster(command) => {
                    let mut writer = RowWriter { replica: self, changes };
                    cluster::apply(&mut writer, index, &command, M::MAX_FEATURE_LEVEL)?
                }
                Envelope::Blank | Envelope::Membership(_) => ApplyResult::Nothing,
            },
        };
        self.last = Some(entry.log_id);
        Ok(result)
    }

    fn apply_app(
        &mut self,
        revision: u64,
        app: &AppCommand,
        changes: &mut Vec<RowChange>,
    ) -> Result<ApplyResult, CodecError> {
        let previous_revision = self.requests.get(&app.request.0).copied();
        if let Some(applied_at) = previous_revision
            && !injected_bugs::is_active(Bug::RetryAppliedTwice)
            && let Some(previous) = rows::get::<RequestRowV1>(&self.rows, &rows::request_key(applied_at))?
        {
            return Ok(if previous.body_hash == app.body_hash {
                ApplyResult::App {
                    revision: applied_at,
                    outcome: previous.outcome,
                }
            } else {
                ApplyResult::Reused
            });
        }

        let command = M::decode_command(&app.command)?;
        let context = ApplyContext {
            revision,
            feature_level: self.settings()?.feature_level,
        };
        let applied = self.machine.apply(context, &command);
        let outcome = Blob(M::encode_outcome(&applied.outcome).into());

        for change in applied.changes {
            if injected_bugs::is_active_every(Bug::ApplyDiverges, 61) {
                continue;
            }
            self.put(rows::machine_key(&change.key), change.value, changes);
        }

        let row = RequestRowV1 {
            request: app.request.0,
            body_hash: app.body_hash,
            outcome: outcome.clone(),
            is_transient: M::is_transient(&command),
        };
        self.put(rows::request_key(revision), Some((&*row.encode()).into()), changes);
        self.requests.insert(app.request.0, revision);
        self.transient.extend(row.is_transient.then_some(revision));
        self.evict_old_requests(changes)?;

        Ok(ApplyResult::App { revision, outcome })
    }

    /// Evicts the oldest request IDs, in log order, until their numbers are within the limits.
    fn evict_old_requests(&mut self, changes: &mut Vec<RowChange>) -> Result<(), CodecError> {
        while let Some(oldest) = self.request_to_evict() {
            let key = rows::request_key(oldest);
            if let Some(row) = rows::get::<RequestRowV1>(&self.rows, &key)? {
                self.requests.remove(&row.request);
            }
            self.transient.remove(&oldest);
            self.put(key, None, changes);
        }
        Ok(())
    }

    fn request_to_evict(&self) -> Option<u64> {
        if self.transient.len() > self.max_transient_request_ids {
            self.transient.first().copied()
        } else if self.requests.len() as u64 > self.max_request_ids {
            rows::request_revisions(&self.rows).next()
        } else {
            None
        }
    }

    fn settings(&self) -> Result<SettingsRowV1, CodecError> {
        Ok(rows::get(&self.rows, &rows::settings_key())?.unwrap_or_default())
    }

    fn put(&mut self, key: Vec<u8>, value: Option<Arc<[u8]>>, changes: &mut Vec<RowChange>) {
        let key: Arc<[u8]> = key.into();
        let memory_value = value.as_ref().map(|value| {
            if on_disk::<M>(&key) {
                in_memory_value(on_disk::<M>, &key, value)
            } else {
                value.clone()
            }
        });
        if let Some(memory_value) = &memory_value {
            self.hash = self
                .hash
                .wrapping_add(hash_contribution(&key, memory_value, on_disk::<M>));
        }
        let previous = match memory_value {
            Some(memory_value) => self.rows.insert(key.clone(), memory_value),
            None => self.rows.remove(&*key),
        };
        if let Some(previous) = previous {
            self.hash = self.hash.wrapping_sub(hash_contribution(&key, &previous, on_disk::<M>));
        }
        changes.push(RowChange { key, value });
    }

    /// Returns access to the cluster's rows, which appends the changed rows to `changes`.
    pub(in crate::raft) fn writer<'a>(&'a mut self, changes: &'a mut Vec<RowChange>) -> RowWriter<'a, M> {
        RowWriter { replica: self, changes }
    }

    /// Returns the state header: log position, membership, row count and state hash.
    pub fn head(&self) -> StateHeaderV1 {
        StateHeaderV1 {
            rows: self.rows.len() as u64,
            state_hash: self.hash.to_be_bytes(),
            ..convert::head_to_wire(&self.last, &self.membership)
        }
    }

    /// Returns the state hash.
    pub fn hash(&self) -> [u8; 16] {
        self.hash.to_be_bytes()
    }

    /// Returns all rows. This is cheap because clones share structure.
    pub fn rows(&self) -> Rows {
        self.rows.clone()
    }

    /// Returns the last applied log ID and the membership at that point.
    pub fn position(&self) -> (Option<LogId>, StoredMembership) {
        (self.last, self.membership.clone())
    }

    /// Returns the last applied index, or 0 if no entry has been applied.
    pub fn revision(&self) -> u64 {
        self.last.map_or(0, |id| id.index)
    }

    /// Returns `true` if the entry at `index` has been applied.
    pub fn contains(&self, index: u64) -> bool {
        self.last.is_some_and(|last| index <= last.index)
    }

    /// Returns a view of the application state machine.
    pub fn view(&self) -> M::View {
        self.machine.view(self.revision())
    }

    #[cfg(test)]
    pub fn with_max_request_ids(mut self, max: u64) -> Self {
        self.max_request_ids = max;
        self
    }
}

/// Returns the result of applying `app` to a copy of `rows` at `revision`, without any side effect.
#[cfg(feature = "injected-bugs")]
pub(in crate::raft) fn dry_run<M: StateMachine>(rows: Rows, revision: u64, app: &AppCommand) -> Option<ApplyResult> {
    let mut copy = Replica::<M>::restore(&StateHeaderV1::default(), rows).ok()?;
    copy.apply_app(revision, app, &mut Vec::new()).ok()
}

/// Row access for cluster commands.
pub(in crate::raft) struct RowWriter<'a, M> {
    replica: &'a mut Replica<M>,
    changes: &'a mut Vec<RowChange>,
}

impl<M: StateMachine> RowWriter<'_, M> {
    pub(in crate::raft) fn rows(&self) -> &Rows {
        &self.replica.rows
    }

    pub(in crate::raft) fn settings(&self) -> Result<SettingsRowV1, CodecError> {
        self.replica.settings()
    }

    pub(in crate::raft) fn put<T: Framed>(&mut self, key: Vec<u8>, row: &T) {
        self.put_raw(key, (&*row.encode()).into());
    }

    pub(in crate::raft) fn put_raw(&mut self, key: Vec<u8>, value: Arc<[u8]>) {
        self.replica.put(key, Some(value), self.changes);
    }

    pub(in crate::raft) fn remove(&mut self, key: Vec<u8>) {
        self.replica.put(key, None, self.changes);
    }

    /// Lets the state machine redeem a join token and writes its rows. Returns `false` if it has revoked the token.
    pub(in crate::raft) fn redeem_join_token(
        &mut self,
        context: ApplyContext,
        redemption: TokenRedemption<'_>,
    ) -> bool {
        let Some(changes) = self.replica.machine.redeem_join_token(context, redemption) else {
            return false;
        };
        for change in changes {
            self.replica
                .put(rows::machine_key(&change.key), change.value, self.changes);
        }
        true
    }
}

/// Returns the rows whose key starts with `prefix`, in key order.
pub(in crate::raft) fn range(rows: &Rows, prefix: u8) -> impl Iterator<Item = (&[u8], &[u8])> {
    shared_range(rows, prefix).map(|(key, value)| (key, &**value))
}

fn shared_range(rows: &Rows, prefix: u8) -> impl Iterator<Item = StoredRow<'_>> {
    let from = [prefix];
    let to = [prefix + 1];
    let bounds: (Bound<&[u8]>, Bound<&[u8]>) = (Bound::Included(&from), Bound::Excluded(&to));
    rows.range::<_, [u8]>(bounds).map(|(key, value)| (&**key, value))
}

/// Returns one row's contribution to the state hash. The state hash is the sum over all rows, so each change can update
/// it incrementally.
pub fn row_hash(key: &[u8], value: &[u8]) -> u128 {
    let mut context = Context::new(&SHA256);
    context.update(&(key.len() as u64).to_be_bytes());
    context.update(key);
    context.update(value);
    let digest = context.finish();
    let mut half = [0; 16];
    half.copy_from_slice(&digest.as_ref()[..16]);
    u128::from_be_bytes(half)
}

/// Computes the state hash of all rows.
pub fn hash_of(rows: &Rows, on_disk: OnDiskPredicate) -> u128 {
    rows.iter().fold(0, |sum, (key, value)| {
        sum.wrapping_add(hash_contribution(key, value, on_disk))
    })
}

/// Returns a row's contribution to the state hash, given its in-memory value or stub.
fn hash_contribution(key: &[u8], memory_value: &[u8], on_disk: OnDiskPredicate) -> u128 {
    match <[u8; 16]>::try_from(memory_value) {
        Ok(stub) if on_disk(key) => u128::from_be_bytes(stub),
        _ => row_hash(key, memory_value),
    }
}

/// Returns `true` if the value for this stored key is kept on disk only.
pub fn on_disk<M: StateMachine>(key: &[u8]) -> bool {
    key.first() == Some(&rows::MACHINE) && M::is_disk_only(&key[1..])
}

#[cfg(test)]
mod tests;
