//! Operational state: the leases of jobs, and the state that jobs keep between runs.
//!
//! A job is background work that must run on one node at a time. Operational state is replicated, but has no history
//! and is not exported. Leases are in the [`View`](crate::catalog::View), because apply checks them. The state of jobs is stored
//! only on disk.

use std::fmt;
use std::sync::Arc;

use argosy_state_machine::{Change, CodecError, NodeId};
use imbl::ordmap::DiffItem;
use serde::{Deserialize, Serialize};

use super::alerts::{Alert, AlertOp};
use super::as2_messages::{As2Messages, As2Op};
use super::checkpoints::{CommittedJournals, JournalOp};
use super::claims::{Claim, ClaimOp};
use super::delivered::{DeliveredChange, DeliveredFiles};
use super::file_records::{FileRecords, RecordChange};
use super::folder_holders::{FolderHolder, HolderOp};
use super::handler_cursors::{HandlerCursors, HandlerOp};
use super::intents::{IntentOp, Intents};
use super::last_applied::LastApplied;
use super::migrations::{EncryptedSince, Migration, MigrationMode, MigrationOp};
use super::moves::{MoveChange, PendingMove};
use super::past_use::PastUse;
use super::quota_usage::{QuotaOp, QuotaUsage};
use super::refused_logins::{LoginOp, RefusedLogin};
use super::removals::{Removal, RemovalDone};
use super::revocations::Revocations;
use super::shares::{ShareOp, Shares};
use super::storage_files::{FilesOp, StorageFiles};
use super::storage_moves::{StorageMoveOp, StorageMoves};
use super::suspensions::Suspension;
use super::totp_usage::{TotpOp, TotpUsage};
use super::{Row, Table};
use crate::catalog::limits::{MAX_JOB_STATE_KEY_BYTES, MAX_JOB_STATE_VALUE_BYTES};
use crate::catalog::{BackupSchedule, Kind, ObjectKey, Rejection, StoragePath, TotpId, Violation, codec};
use crate::clock::UnixMillis;
use crate::ids::Name;

/// Key prefix of the rows that hold the state of jobs. `KIND/NAME/KEY` follows.
pub const STATE_PREFIX: &str = "job-state/";

/// Identifies a job, as `KIND/NAME`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct JobId(pub(super) String);

impl JobId {
    /// The key in a job's state that has the revision of the last [`OperationalOp::RunNow`].
    pub const REQUEST_KEY: &str = "requested";

    /// Returns the ID of the job of this kind that works for the object `name`. `kind` must not contain `/`.
    pub fn new(kind: &str, name: &Name) -> Self {
        Self(format!("{kind}/{name}"))
    }

    /// Returns the ID of the job that ends with the object `key`, if its kind has jobs.
    pub fn of_object(key: &ObjectKey) -> Self {
        match key.kind {
            Kind::BackupSchedule => Self::new(BackupSchedule::JOB_KIND, &key.name),
            kind => Self::new(kind.as_str(), &key.name),
        }
    }

    /// Returns the kind of job.
    pub fn kind(&self) -> &str {
        self.0.split_once('/').map_or(&self.0, |(kind, _)| kind)
    }

    /// Returns `KIND/NAME`.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the key of the row that holds this job's state under `key`.
    pub fn state_row(&self, key: &str) -> Vec<u8> {
        format!("{STATE_PREFIX}{self}/{key}").into_bytes()
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The right of one node to run a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRecord {
    /// The holder, or `None` if no node may run the job.
    pub node: Option<NodeId>,
    /// The fencing token: the log index at which the lease was last assigned.
    pub token: u64,
    /// The time of that assignment.
    pub since: UnixMillis,
    /// Why the job is failing, if it is.
    pub error: Option<String>,
    /// Whether the job's object was deleted. The lease and the state are then removed before a job of this name runs again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_retired: bool,
}

impl Row for LeaseRecord {
    type Key = JobId;
    const PREFIX: &str = "lease/";
}

/// Why and since when no job runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Pause {
    /// A description for the operator.
    pub reason: String,
    /// The time at which the jobs were paused.
    pub since: UnixMillis,
    /// Whether a restore or recovery has paused them. The original cluster may still be running, so this one only reads its
    /// storages, and connects to no partner, gateway or mail server.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restore: bool,
}

impl Row for Pause {
    type Key = ();
    const PREFIX: &str = "jobs-paused";
}

/// The hashes of the latest contents of `ARGOSY_APPLY_FILE` that nodes have tried or applied. The newest is last.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedFiles(pub Arc<Vec<String>>);

impl AppliedFiles {
    const MAX_LENGTH: usize = 100;

    fn add(&mut self, hash: &str) -> Change {
        let hashes = Arc::make_mut(&mut self.0);
        hashes.retain(|known| known != hash);
        hashes.push(hash.to_owned());
        hashes.drain(..hashes.len().saturating_sub(Self::MAX_LENGTH));
        Self::change(&(), Some(self))
    }
}

impl Row for AppliedFiles {
    type Key = ();
    const PREFIX: &str = "applied-files";
}

/// The part of the operational state that is in memory. Cloning is cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OperationalState {
    /// The lease of each job. A job that has state always has an entry.
    pub leases: Table<LeaseRecord>,
    /// What keeps files from moving.
    pub alerts: Table<Alert, Arc<Alert>>,
    /// The progress of event handlers.
    pub handlers: HandlerCursors,
    /// Set while all jobs are paused.
    pub pause: Option<Pause>,
    /// The checkpoints of the audit log.
    pub journals: CommittedJournals,
    /// The codes of second factors that can still be used.
    pub totp: Table<TotpUsage>,
    /// The usage of the folders that have a quota.
    pub quotas: QuotaUsage,
    /// The files of deleted partners.
    pub removals: Table<Removal, Arc<Removal>>,
    /// The folders and partners that accounts and partners have had.
    pub past_use: Table<PastUse>,
    /// The external users to whom templates have given folders.
    pub folder_holders: Table<FolderHolder>,
    /// Whether the files of each storage are backed up or missing.
    pub storage_files: Table<StorageFiles>,
    /// The moves of whole storages.
    pub storage_moves: StorageMoves,
    /// The share links.
    pub shares: Shares,
    /// The claims on keys of object stores.
    pub claims: Table<Claim>,
    /// The uploads that are in flight.
    pub file_records: FileRecords,
    /// What each route has delivered lately.
    pub delivered: DeliveredFiles,
    /// The moves that may have left a file under two names.
    pub moves: Table<PendingMove>,
    /// What members of 0.1.0 are doing to which names.
    pub intents: Intents,
    /// The running or last migration of each encrypted storage.
    pub migrations: Table<Migration>,
    /// The revision since which each storage is encrypted.
    pub encrypted_since: Table<EncryptedSince>,
    /// Until when disabled partners have stopped accounts and expected files.
    pub suspensions: Table<Suspension>,
    /// The recent AS2 messages.
    pub as2_messages: As2Messages,
    /// The credentials that the servers of partners have refused.
    pub refused_logins: Table<RefusedLogin>,
    /// The files that nodes have applied by themselves.
    pub applied_files: AppliedFiles,
    /// What each source has last applied to each object.
    pub last_applied: LastApplied,
    /// The credentials and keys that have left each object.
    pub revocations: Revocations,
}

/// A change to the operational state. Each `token` must be the lease's current one, or the transaction is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum OperationalOp {
    /// Gives the lease to `node` under a new token. `token` is `None` for a job that has no lease yet.
    Assign {
        job: JobId,
        token: Option<u64>,
        node: Option<NodeId>,
    },
    /// Changes nothing, but makes the transaction depend on the lease.
    Check { job: JobId, token: u64 },
    /// Writes or removes one value of the job's state.
    Store {
        job: JobId,
        token: u64,
        key: String,
        value: Option<String>,
    },
    /// Records why the job is failing, or that it works.
    Report {
        job: JobId,
        token: u64,
        error: Option<String>,
    },
    /// Removes the lease of a job that no longer exists, after its state has been removed.
    Remove { job: JobId, token: u64 },
    /// Changes the cursors or dead letters of an event handler.
    Handler { handler: Name, change: HandlerOp },
    /// Stops all jobs until they are resumed.
    Pause { reason: String },
    /// Lets jobs run again.
    Resume,
    /// Revokes all leases and pauses all jobs, because the cluster continues from a state that may be out of date.
    Reset { reason: String, is_restore: bool },
    /// Records a checkpoint or the expiry of a part of a journal.
    Journal { journal: String, change: JournalOp },
    /// Uses a code or replaces the recovery codes of the `totp` object `name`, whose secret must be `id`.
    Totp { name: Name, id: TotpId, change: TotpOp },
    /// Changes the usage or the reservations of a folder that has a quota.
    Quota { folder: StoragePath, change: QuotaOp },
    /// Records that the files of a deleted partner have been moved or deleted.
    RemovalDone(RemovalDone),
    /// Records a backup of the files of a storage, or whether they are missing.
    Files { storage: Name, change: FilesOp },
    /// Changes the move of a storage. It needs feature level 2.
    StorageMove { storage: Name, change: Box<StorageMoveOp> },
    /// Changes which users of an identity provider hold their folders. It needs feature level 2.
    FolderHolder { provider: Name, change: HolderOp },
    /// Creates, uses or revokes a share link.
    Share(ShareOp),
    /// Acquires or releases the claim on a key of an object store.
    Claim(ClaimOp),
    /// Changes the record of an upload. It needs feature level 2.
    FileRecord(Box<RecordChange>),
    /// Changes what a route remembers of its deliveries. It needs feature level 2.
    Delivered(Box<DeliveredChange>),
    /// Begins or ends a move that is a copy and a deletion. It needs feature level 2.
    Move(Box<MoveChange>),
    /// Begins or ends the work of an account on a name. Only members of 0.1.0 propose it.
    Intent(IntentOp),
    /// Starts a migration of an encrypted storage, or records its progress.
    Migration { storage: Name, change: MigrationOp },
    /// Changes nothing, but allows the transaction to delete this destroyed storage key.
    EraseKey(Name),
    /// Changes the state of an AS2 message.
    As2(Box<As2Op>),
    /// Records that the server of a partner has refused a credential, or accepts it again.
    Login(Box<LoginOp>),
    /// Records that a node has tried or applied the file with this hash.
    FileApplied(String),
    /// Asks the job of a schedule for an additional run.
    RunNow(JobId),
    /// Changes the alert `id`.
    Alert { id: String, change: AlertOp },
}

impl OperationalOp {
    /// Returns whether an operator may request this change.
    pub fn is_for_operators(&self) -> bool {
        matches!(
            self,
            Self::Quota {
                change: QuotaOp::Rescan,
                ..
            } | Self::Share(ShareOp::Revoke(_))
        )
    }

    /// Returns whether this change waits for a second administrator while approval is on. All do, except those that
    /// only stop something and daily operations.
    pub fn needs_approval(&self) -> bool {
        match self {
            Self::Pause { .. } | Self::Share(ShareOp::Revoke(_)) | Self::RunNow(_) | Self::Files { .. } => false,
            Self::Handler { change, .. } => !matches!(change, HandlerOp::Retry(_) | HandlerOp::Discard(_)),
            Self::StorageMove { change, .. } => **change != StorageMoveOp::Cancel,
            Self::Quota { change, .. } => !matches!(change, QuotaOp::Rescan),
            // While a storage is being encrypted, it serves plain files, which anyone may have put there.
            Self::Migration { change, .. } => {
                !matches!(change, MigrationOp::Start(MigrationMode::Check | MigrationMode::Rekey))
            }
            // Recovery codes are set only together with their second factor, which waits.
            Self::Totp { change, .. } => !matches!(change, TotpOp::SetRecoveryCodes(_)),
            _ => true,
        }
    }

    /// Returns whether an administrator may request this change. Only nodes may request the others.
    pub fn is_administrative(&self) -> bool {
        match self {
            Self::Files { change, .. } => *change != FilesOp::Expect,
            Self::Handler { change, .. } => !matches!(change, HandlerOp::Advance(_)),
            Self::Migration { change, .. } => matches!(change, MigrationOp::Start(_)),
            Self::StorageMove { change, .. } => matches!(**change, StorageMoveOp::Start { .. } | StorageMoveOp::Cancel),
            Self::FolderHolder { change, .. } => matches!(change, HolderOp::Release { .. }),
            other => matches!(other, Self::Pause { .. } | Self::Resume | Self::RunNow(_)),
        }
    }
}

/// Explains why a cluster that [may be a copy](OperationalState::may_be_copy) refuses something.
pub fn standby_reason() -> argosy_util::error::Message {
    argosy_util::error::Message::hinted(
        "this cluster was restored or recovered, so it changes no file and connects to nobody",
        "to let it take over, run `argosy node job resume`",
    )
}

impl OperationalState {
    /// Returns whether the cluster was restored or recovered, and has not taken over since.
    pub fn may_be_copy(&self) -> bool {
        self.pause.as_ref().is_some_and(|pause| pause.is_restore)
    }

    /// Iterates over the jobs whose lease differs in `next`. The cost is proportional to the number of changes.
    pub fn changed_leases<'a>(&'a self, next: &'a Self) -> impl Iterator<Item = &'a JobId> {
        self.leases.diff(&next.leases).map(|difference| match difference {
            DiffItem::Add(job, _) | DiffItem::Update { new: (job, _), .. } | DiffItem::Remove(job, _) => job,
        })
    }

    /// Applies `operation` at log index `revision`, and appends the changed rows to `changes`.
    pub fn apply(
        &mut self,
        operation: &OperationalOp,
        revision: u64,
        at: UnixMillis,
        changes: &mut Vec<Change>,
    ) -> Result<(), Rejection> {
        let assigned = |node, previous: Option<&LeaseRecord>| LeaseRecord {
            node,
            token: revision,
            since: at,
            error: previous.and_then(|lease| lease.error.clone()),
            is_retired: previous.is_some_and(|lease| lease.is_retired),
        };
        let pause = |reason: &String| Pause {
            reason: reason.clone(),
            since: at,
            is_restore: false,
        };

        match operation {
            OperationalOp::Assign { job, token, node } => {
                let lease = assigned(*node, self.check(job, *token)?);
                changes.push(self.leases.put(job.clone(), lease));
            }
            OperationalOp::Check { job, token } => {
                self.check(job, Some(*token))?;
            }
            OperationalOp::Store { job, token, key, value } => {
                self.check(job, Some(*token))?;
                let size = value.as_ref().map_or(0, String::len);
                if key.len() > MAX_JOB_STATE_KEY_BYTES || size > MAX_JOB_STATE_VALUE_BYTES {
                    return Err(Violation::JobStateTooLarge.into());
                }
                changes.push(Change {
                    key: job.state_row(key),
                    value: value.as_ref().map(|value| value.as_bytes().into()),
                });
            }
            OperationalOp::Report { job, token, error } => {
                let lease = self.check(job, Some(*token))?.map(|lease| LeaseRecord {
                    error: error.clone(),
                    ..lease.clone()
                });
                changes.extend(lease.map(|lease| self.leases.put(job.clone(), lease)));
            }
            OperationalOp::Remove { job, token } => {
                self.check(job, Some(*token))?;
                changes.push(self.leases.delete(job));
            }
            OperationalOp::Handler { handler, change } => self.handlers.apply(handler, change, at, changes),
            OperationalOp::Pause { reason } => {
                let pause = self.pause.clone().unwrap_or_else(|| pause(reason));
                changes.push(self.set_pause(Some(pause)));
                self.storage_moves.end_pauses(revision, changes);
            }
            OperationalOp::Resume => changes.push(self.set_pause(None)),
            OperationalOp::Reset { reason, is_restore } => {
                for (job, lease) in self.leases.clone().iter() {
                    changes.push(self.leases.put(job.clone(), assigned(None, Some(lease))));
                }

                let mut pause = pause(reason);
                pause.is_restore = *is_restore || self.may_be_copy();
                changes.push(self.set_pause(Some(pause)));
                self.journals.reset(changes);
                self.shares.reset(at, changes);
                self.file_records.reset(at, changes);
                self.storage_moves.reset(revision, changes);
                // The files have changed since these began.
                changes.extend(self.moves.clone().keys().map(|id| self.moves.delete(id)));
            }
            OperationalOp::Files { storage, change } => changes.push(self.storage_files.apply(storage, *change, at)),
            OperationalOp::StorageMove { storage, change } => {
                self.storage_moves.apply(storage, change, revision, at, changes)?;
                if matches!(**change, StorageMoveOp::Switch { .. }) {
                    self.file_records.forget_versions(storage, revision, changes);
                }
            }
            OperationalOp::FolderHolder { provider, change } => self.folder_holders.apply(provider, change, changes),
            OperationalOp::Journal { journal, change } => changes.push(self.journals.apply(journal, *change)),
            OperationalOp::Totp { name, id, change } => changes.push(self.totp.apply(name, *id, change)?),
            OperationalOp::Migration { storage, change } => {
                changes.extend(self.migrations.apply(storage, change, revision, at))
            }
            OperationalOp::RunNow(job) => {
                if self.leases.get(job).is_none_or(|lease| lease.is_retired) {
                    return Err(Rejection::LeaseLost { job: job.clone() });
                }
                changes.push(Change {
                    key: job.state_row(JobId::REQUEST_KEY),
                    value: Some(revision.to_string().as_bytes().into()),
                });
            }
            OperationalOp::RemovalDone(done) => changes.extend(self.removals.finish(*done)),
            OperationalOp::EraseKey(_) => {}
            OperationalOp::Alert { id, change } => changes.extend(self.alerts.apply(id, change)),
            OperationalOp::FileApplied(hash) => changes.push(self.applied_files.add(hash)),
            OperationalOp::As2(change) => self.as2_messages.apply(change, revision, at, changes)?,
            OperationalOp::Login(change) => self.refused_logins.apply(change, at, changes),
            OperationalOp::Claim(change) => self.claims.apply(change, at, changes),
            OperationalOp::FileRecord(change) => {
                self.file_records.apply(change, revision, at, changes)?;
                self.intents.clear(changes);
            }
            OperationalOp::Delivered(change) => self.delivered.apply(change, at, changes),
            OperationalOp::Move(change) => changes.extend(self.moves.apply(change)),
            OperationalOp::Intent(change) => self.intents.apply(change, at, changes),
            OperationalOp::Share(change) => self.shares.apply(change, at, changes)?,
            OperationalOp::Quota { folder, change } => changes.extend(self.quotas.apply(folder, change, revision, at)),
        }

        Ok(())
    }

    /// Revokes the lease of a job whose object `revision` deletes, if it has one.
    pub fn retire(&mut self, job: JobId, revision: u64) -> Option<Change> {
        let lease = LeaseRecord {
            node: None,
            token: revision,
            since: self.leases.get(&job)?.since,
            error: None,
            is_retired: true,
        };
        Some(self.leases.put(job, lease))
    }

    /// Loads a stored row. Returns `false` if the row is not part of the operational state.
    pub fn restore(&mut self, key: &[u8], row: &[u8]) -> Result<bool, CodecError> {
        if let Some(((), files)) = AppliedFiles::decode(key, row)? {
            self.applied_files = files;
            return Ok(true);
        }

        if let Some(((), pause)) = Pause::decode(key, row)? {
            self.pause = Some(pause);
            return Ok(true);
        }

        Ok(key.starts_with(STATE_PREFIX.as_bytes())
            || codec::migrate::is_retired(key)
            || self.leases.restore(key, row)?
            || self.alerts.restore(key, row)?
            || self.handlers.restore(key, row)?
            || self.journals.0.restore(key, row)?
            || self.totp.restore(key, row)?
            || self.quotas.folders.restore(key, row)?
            || self.removals.restore(key, row)?
            || self.past_use.restore(key, row)?
            || self.folder_holders.restore(key, row)?
            || self.storage_files.restore(key, row)?
            || self.storage_moves.restore(key, row)?
            || self.migrations.restore(key, row)?
            || self.encrypted_since.restore(key, row)?
            || self.suspensions.restore(key, row)?
            || self.last_applied.restore(key, row)?
            || self.revocations.restore(key, row)?
            || self.claims.restore(key, row)?
            || self.file_records.restore(key, row)?
            || self.delivered.restore(key, row)?
            || self.moves.restore(key, row)?
            || self.intents.restore(key, row)?
            || self.refused_logins.restore(key, row)?
            || self.as2_messages.restore(key, row)?
            || self.shares.restore(key, row)?)
    }

    fn check(&self, job: &JobId, token: Option<u64>) -> Result<Option<&LeaseRecord>, Rejection> {
        let lease = self.leases.get(job);
        if lease.map(|lease| lease.token) != token {
            return Err(Rejection::LeaseLost { job: job.clone() });
        }
        Ok(lease)
    }

    fn set_pause(&mut self, pause: Option<Pause>) -> Change {
        self.pause = pause;
        Pause::change(&(), self.pause.as_ref())
    }
}
