//! Operations on transfers beyond those of every kind. Paths are relative to the roots of their storages.

use std::collections::BTreeMap;
use std::time::Duration;

use argosy_model::catalog::tables::change_requests::Person;
use argosy_model::catalog::{ObjectKey, PartnerKey, Pause, StoragePath};
use argosy_model::clock::UnixMillis;
use argosy_model::hold::HoldReason;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::error::{Message, explained};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::alerts::{Alert, AlertFile, Cause};
use crate::files::DueTime;
use crate::options::{DryRun, Paging, Revision};

operations! {
    /// Get the state of all transfers.
    ListTransferStatus: GET "/api/v1/transfer-status", Viewer + Tenants {} -> TransferStatuses;
    /// Get the state of a transfer; the lists of files are empty for a viewer.
    GetTransferStatus: GET "/api/v1/transfers/{name}/status", Viewer + Tenants { Path name: Name } -> TransferStatus;
    /// Start a run of a transfer.
    RunTransfer: POST "/api/v1/transfers/{name}/run", Operator + Tenants { Path name: Name, Query dry_run: DryRun } -> Run;
    /// Pause a transfer, until a time or until it is resumed.
    PauseTransfer: POST "/api/v1/transfers/{name}/pause", Operator + Tenants {
        Path name: Name, OptionalBody end: PauseEnd,
    } -> Revision;
    /// Resume a transfer.
    ResumeTransfer: POST "/api/v1/transfers/{name}/resume", Operator + Tenants { Path name: Name } -> Revision;
    /// List the files that a transfer has a record of.
    ListTransferFiles: GET "/api/v1/transfers/{name}/files", Auditor + Tenants {
        Path name: Name, Query filter: FileFilter, Query page: Paging,
    } -> FilePage;
    /// Send files again that have failed or are in doubt.
    RetryFiles: POST "/api/v1/transfers/{name}/files/retry", Operator + Tenants {
        Path name: Name, Body selection: FileSelection,
    } -> ChangedFiles;
    /// Release files that a transfer holds because of `require_release`.
    ///
    /// The caller must not be their sender. `all` leaves out such files, and those that are held after the request.
    ReleaseFiles: POST "/api/v1/transfers/{name}/files/release", Operator + Tenants {
        Path name: Name, Body selection: FileSelection,
    } -> ChangedFiles;
    /// Give up files that have failed, are in doubt or are held.
    SkipFiles: POST "/api/v1/transfers/{name}/files/skip", Operator + Tenants {
        Path name: Name, Body selection: FileSelection,
    } -> ChangedFiles;
    /// Forget kept or skipped files, so that they are delivered again.
    ForgetFiles: POST "/api/v1/transfers/{name}/files/forget", Owner + Tenants {
        Path name: Name, Body selection: FileSelection,
    } -> ChangedFiles;
    /// Find the partner to which a `partner_key` would deliver a sample file. Nothing is stored.
    TestPartnerKey: POST "/api/v1/partner-key-tests", Operator + Tenants { Body sample: KeySample } -> KeyMatch;
}

/// A file, and where a transfer would look for its key.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KeySample {
    /// The destination's `partner_key`.
    pub key: PartnerKey,
    /// The source's `regex`.
    pub regex: Option<String>,
    /// The tenant of the transfer.
    pub tenant: Option<Name>,
    /// The name of the file.
    pub name: String,
    /// Its content.
    pub content: String,
}

/// Where a sample file would go.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct KeyMatch {
    /// The partner that it names.
    pub partner: Name,
    /// The folder in which the route to that partner begins.
    pub folder: StoragePath,
}

/// The end of a pause.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PauseEnd {
    /// The time at which it ends. Without one, it lasts until an administrator ends it.
    pub until: Option<UnixMillis>,
}

impl From<Pause> for PauseEnd {
    fn from(pause: Pause) -> Self {
        Self { until: pause.until() }
    }
}

/// The state of all transfers.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TransferStatuses {
    /// The transfers, ordered by name.
    pub transfers: Vec<TransferStatus>,
}

/// The state of a transfer in the cluster.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TransferStatus {
    /// The name of the transfer.
    pub name: Name,
    /// The summary.
    pub state: TransferState,
    /// Its own pause, or that of a partner for which it waits as a whole.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<PauseEnd>,
    /// The node that holds its lease.
    pub node: Option<String>,
    /// Why the transfer cannot work at the moment, such as the outage of a storage.
    pub error: Option<String>,
    /// What the audit log says about its deliveries; null while that cannot be read.
    pub history: Option<TransferHistory>,
    /// For each `expected-file` that names it, the next due time, and the previous one if its files are overdue.
    #[serde(default)]
    pub expected_files: Vec<DueTime>,
    /// Its open and waiting alerts, and those of the servers that it uses. The most urgent comes first.
    #[serde(default)]
    pub alerts: Vec<Alert>,
    /// Missing while no node reports on the transfer.
    #[serde(flatten)]
    pub report: Option<TransferReport>,
}

/// The deliveries of a transfer on all nodes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct TransferHistory {
    /// When it last delivered a file.
    pub last_delivery: Option<UnixMillis>,
    /// Today's deliveries. A file counts once for each destination.
    pub delivered_today: u64,
    /// The number of times that it has given up on a file today.
    pub failed_today: u64,
}

/// The summary of the state of a transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TransferState {
    /// There is nothing to deliver.
    Idle,
    /// The source has files that are not delivered.
    Waiting,
    /// It is scanning or delivering.
    Running,
    /// It cannot work; see `error` and `alerts`.
    Blocked,
    /// It is paused, all jobs are, or its partner is paused or disabled.
    Paused,
    /// Its node is loading it.
    Starting,
    /// No node holds its lease.
    Unassigned,
    /// Its node did not respond.
    Unreachable,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// The response to a request for a run.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum Run {
    /// The run will start.
    Started {
        /// The time of the request. The run has ended once `last_run` started at this time or later.
        requested_at: UnixMillis,
    },
    /// The result of a dry run.
    Plan(TransferPlan),
}

/// Selects recorded files.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FileFilter {
    /// Only files in this state. By default, all but `kept` and `skipped` ones.
    pub state: Option<FileState>,
}

/// Selects recorded files, with either `paths` or `all`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FileSelection {
    /// Paths in the source storage: strings, or lists of bytes if they are not UTF-8.
    #[schemars(with = "Vec<Value>")]
    pub paths: Vec<VirtualPath>,
    /// Select all files, except those in doubt. Held files are included only in a release.
    pub all: bool,
    /// For a release: the SHA-256 of each file as it was listed. If any is given, no other content is released.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = MAX_FILES))]
    pub sha256: Vec<String>,
    /// For a release: the tracking ID of each file. If any is given, no later file at the same path is released.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = MAX_FILES))]
    pub ids: Vec<String>,
}

/// Time that the API waits for the reply to a [`TransferCommand`].
pub const COMMAND_TIMEOUT: Duration = Duration::from_secs(25);
/// Maximum number of files in one request or reply.
pub const MAX_FILES: usize = 1000;
/// Maximum length of [`TransferReport::active`].
pub const MAX_ACTIVE_FILES: usize = 32;
/// Maximum length of [`TransferReport::waiting_files`] and of [`TransferReport::ignored_files`].
pub const MAX_NOTED_FILES: usize = 50;

/// A request to the node that runs a transfer.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TransferCommand {
    /// Starts a run, whatever the trigger, and replies at once with [`TransferReply::Started`].
    Run,
    /// Ends every back-off without starting a run, and replies with [`TransferReply::Started`].
    Continue,
    /// Changes nothing, and replies with [`TransferReply::Plan`].
    DryRun,
    /// Lists recorded files, and replies with [`TransferReply::Files`].
    List {
        /// Only files in this state. By default, all but those that are [`FileState::Kept`] or [`FileState::Skipped`].
        state: Option<FileState>,
        /// Only files after this one, which is the `next` of the previous page.
        after: Option<String>,
        /// The most files to list; at most [`MAX_FILES`].
        limit: usize,
    },
    /// Sends a file again, and replies with [`TransferReply::Resending`].
    Resend {
        /// The tracking ID.
        id: String,
        /// Only to this destination.
        destination: Option<String>,
        /// The administrator who asks for it. Release 0.1.0 does not say.
        actor: Option<String>,
    },
    /// Changes recorded files, and replies with [`TransferReply::Changed`].
    Change {
        /// What to do.
        action: FileAction,
        /// The source files. If empty, all files to which [`FileAction::applies_to_all`] applies.
        paths: Vec<VirtualPath>,
        /// The administrator who asks for it. Release 0.1.0 does not say.
        actor: Option<String>,
    },
    /// Releases held files, and replies with [`TransferReply::Changed`]. `Change` releases none.
    Release(Box<ReleaseRequest>),
}

/// An administrator's request to release held files.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReleaseRequest {
    /// The source files. If empty, all that are held and that `person` has not sent.
    pub paths: Vec<VirtualPath>,
    /// As in [`FileSelection`].
    pub sha256: Vec<String>,
    /// As in [`FileSelection`].
    pub ids: Vec<String>,
    /// The administrator's name, for events.
    pub actor: String,
    /// Who that is.
    pub person: Person,
}

/// The result of an action on the files of a transfer.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
pub struct ChangedFiles {
    /// The number of files that have been changed.
    pub count: u64,
    /// The number of files with which the transfer continues after this response. `changing` in its status counts them down.
    #[serde(default)]
    pub remaining: u64,
}

impl ChangedFiles {
    /// Adds the result of another request.
    pub fn add(&mut self, other: Self) {
        self.count += other.count;
        self.remaining += other.remaining;
    }

    /// Returns a clause about the remaining files, which is empty if there are none.
    pub fn describe_remaining(&self) -> String {
        match self.remaining {
            0 => String::new(),
            remaining => format!("; {remaining} more follow, as the status of the transfer shows"),
        }
    }
}

impl TransferReply {
    /// Returns the result of an action on files.
    pub fn changed_files(&self) -> Option<ChangedFiles> {
        match *self {
            Self::Changed(count) => Some(ChangedFiles { count, remaining: 0 }),
            Self::Changing(changed) => Some(changed),
            _ => None,
        }
    }
}

/// The result of a [`TransferCommand`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TransferReply {
    /// The time of the request. The run has ended once [`TransferReport::last_run`] started at this time or later.
    Started(UnixMillis),
    /// What a run would do.
    Plan(TransferPlan),
    /// One page of files.
    Files(FilePage),
    /// The number of files that were changed.
    Changed(u64),
    /// The same, for an action that continues.
    Changing(ChangedFiles),
    /// The destinations that will get the file.
    Resending(Vec<String>),
}

/// The reason why a [`TransferCommand`] failed.
#[explained]
#[derive(Debug, Clone, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
pub enum TransferError {
    /// This node does not run the transfer, or is still loading it. The API tries again.
    #[error("no node runs the transfer at the moment")]
    #[hint("retry, or see `argosy node job list`")]
    NotRunning,
    /// The action does not apply to this file, and no file was changed.
    #[error("the transfer has no {files} file `{0}`, so nothing was changed", files = .1.describe_files())]
    #[hint("use the full path that `argosy transfer status` shows")]
    UnknownFile(VirtualPath, FileAction),
    /// The administrator may be the sender of this file, and no file was released.
    #[error("you may be the sender of `{0}`, so nothing was released")]
    #[hint("ask another administrator to release it")]
    OwnFile(VirtualPath),
    /// This file is not the one that was shown, and no file was released.
    #[error("`{0}` has changed since it was listed, so nothing was released")]
    #[hint("examine the file that is held now")]
    Replaced(VirtualPath),
    /// An action on many files has this number left, and another one was refused.
    #[error("an earlier action has {0} files left, so nothing was changed")]
    #[hint("repeat this when `argosy transfer status` no longer shows `Changing`")]
    Busy(u64),
    /// The file cannot be sent again, for this reason.
    #[error(transparent)]
    CannotResend(Message),
    /// There was no result within [`COMMAND_TIMEOUT`].
    #[error("the request did not finish within {COMMAND_TIMEOUT:?}")]
    #[hint("see `argosy transfer status` for its effect")]
    TimedOut,
    /// A storage or the cluster failed, for this reason.
    #[error("{0}")]
    Failed(String),
}

/// What an operator can do with a recorded file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FileAction {
    /// Sends the file now, with new attempts, to the destinations that are not known to have it.
    Retry,
    /// Gives the file up. It stays in the source, and is ignored until it changes.
    Skip,
    /// Drops the record, so that the file is delivered again to every destination.
    Forget,
    /// Lets a held file be delivered. It needs [`TransferCommand::Release`].
    Release,
}

impl FileAction {
    /// Returns the name in routes and events.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Retry => "retry",
            Self::Skip => "skip",
            Self::Forget => "forget",
            Self::Release => "release",
        }
    }

    fn describe_files(self) -> &'static str {
        match self {
            Self::Retry => "failed, retrying or in-doubt",
            Self::Skip => "held, failed, retrying or in-doubt",
            Self::Release => "held",
            Self::Forget => "kept or skipped",
        }
    }

    /// Returns whether the action applies to a file in `state` that a request names.
    pub fn applies_to(self, state: FileState) -> bool {
        match self {
            Self::Retry => matches!(state, FileState::Retrying | FileState::Failed | FileState::InDoubt),
            Self::Skip => Self::Retry.applies_to(state) || state == FileState::Held,
            Self::Release => state == FileState::Held,
            Self::Forget => matches!(state, FileState::Kept | FileState::Skipped),
        }
    }

    /// Returns whether a request for all files includes one in `state`. A file in doubt must be named, because the
    /// partner may get it twice or never. So must a held file that is given up, because nothing is wrong with it.
    pub fn applies_to_all(self, state: FileState) -> bool {
        let must_be_named = state == FileState::InDoubt || state == FileState::Held && self == Self::Skip;
        self.applies_to(state) && !must_be_named
    }
}

/// The state of a file that a transfer has a record of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FileState {
    /// The file is being delivered.
    Active,
    /// An attempt has failed, and another will follow.
    Retrying,
    /// All attempts have failed.
    Failed,
    /// It is unknown whether a destination has the file.
    InDoubt,
    /// The file waits until an administrator releases it.
    Held,
    /// An operator gave the file up.
    Skipped,
    /// The file was delivered, and is still in the source.
    Kept,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// A file that a transfer has a record of.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RecordedFile {
    /// The path in the source storage.
    pub path: VirtualPath,
    /// The size in bytes.
    pub size: u64,
    /// The state.
    pub state: FileState,
    /// The number of failed attempts.
    pub attempts: u32,
    /// The time of the next attempt.
    pub retry_at: Option<UnixMillis>,
    /// Why the last attempt failed, or why the file is in doubt.
    pub error: Option<String>,
    /// Set while the file waits to be released.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<HeldFile>,
}

/// The details of a file that waits to be released.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct HeldFile {
    /// The SHA-256 of the content in hexadecimal.
    pub sha256: String,
    /// When the transfer began to hold it.
    pub since: UnixMillis,
    /// Why it does.
    #[serde(default)]
    pub reason: HoldReason,
    /// The tracking ID of the file that it repeats.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub original: Option<String>,
    /// Its tracking ID.
    pub tracking_id: Option<String>,
    /// Who has uploaded it, if that is known.
    pub sender: Option<String>,
    /// The administrator who has asked to send it again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resent_by: Option<String>,
    /// Whether the caller may be that sender, so that another administrator must release it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_own: bool,
}

/// One page of recorded files.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct FilePage {
    /// The files.
    pub files: Vec<RecordedFile>,
    /// The value of `after` for the next page, if there is one.
    pub next: Option<String>,
}

/// What a run would do.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct TransferPlan {
    /// The first 1,000 files that it would take, in order.
    pub files: Vec<PlannedFile>,
    /// The number of all files that it would take.
    pub total: u64,
    /// The number of further files that are not yet stable or old enough, or lack their marker.
    pub waiting: u64,
    /// The number of files that are held as failed or in doubt, which a run does not take.
    pub held: u64,
    /// Why files may be missing, such as a source folder that does not exist.
    pub note: Option<String>,
}

/// A file that a run would take.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct PlannedFile {
    /// The path in the source storage.
    pub path: VirtualPath,
    /// The size in bytes.
    pub size: u64,
    /// `STORAGE:PATH` for each destination, or why no name can be formed. Steps can change the names.
    pub targets: Vec<String>,
}

/// The state of a transfer on the node that runs it.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct TransferReport {
    /// Whether the transfer is scanning its source or delivering files.
    pub busy: bool,
    /// Why the transfer cannot work at the moment, as reported between nodes. The API moves it to
    /// [`TransferStatus::error`].
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub error: Option<String>,
    /// Why the source cannot be listed at the moment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_error: Option<String>,
    /// The destinations that are unavailable at the moment, such as `bank:/in`, each with the reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub destination_errors: BTreeMap<String, String>,
    /// Says so if the last scan found no source folder and counted it as empty.
    pub note: Option<String>,
    /// The number of files that are ready and not yet delivered, including the active ones.
    pub pending: u64,
    /// The number of files that the last scan found not to be ready.
    pub waiting: u64,
    /// Up to 50 of them.
    pub waiting_files: Vec<NotedFile>,
    /// The number of entries in the source that the last scan ignored.
    pub ignored: u64,
    /// Up to 50 of them.
    pub ignored_files: Vec<NotedFile>,
    /// The number of files that wait for another attempt.
    pub retrying: u64,
    /// The number of files whose attempts have all failed.
    pub failed: u64,
    /// The number of files that are held because it is unknown whether they were delivered.
    pub in_doubt: u64,
    /// The number of files that wait until an administrator releases them.
    #[serde(default)]
    pub held: u64,
    /// The number of files that an administrator's action on many has yet to reach.
    #[serde(default)]
    pub changing: u64,
    /// The number of files that were completed since this node took the transfer over.
    pub completed: u64,
    /// The size of those files in bytes.
    pub completed_bytes: u64,
    /// Up to 32 of the files that are being copied.
    pub active: Vec<ActiveFile>,
    /// The next time of `trigger.cron`.
    pub next_run: Option<UnixMillis>,
    /// The latest manual or scheduled run that has ended on this node.
    pub last_run: Option<RunSummary>,
}

impl TransferReport {
    /// Returns whether the source has a selected file that is not delivered.
    pub fn has_unfinished_files(&self) -> bool {
        self.pending + self.waiting + self.failed + self.in_doubt + self.held > 0
    }
}

/// Maximum number of files of one cause in a [`TransferTrouble`].
pub const MAX_TROUBLED_FILES: usize = 200;

/// What keeps the files of a transfer from moving, as its node tells the job that maintains the alerts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferTrouble {
    /// Whether this run has listed its source. Until then, it knows nothing about files that it does not take.
    pub has_scanned: bool,
    /// What it cannot use.
    pub outages: Vec<Outage>,
    /// The latest files of each cause.
    pub files: Vec<TroubledFile>,
    /// The number of further files of each cause.
    pub omitted: Vec<(Cause, u64)>,
}

/// Something that a transfer needs and cannot use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// One for which [`Cause::is_outage`] holds.
    pub cause: Cause,
    /// The remote or partner's storage, or the AS2 partner, if all its users are affected. Otherwise the transfer.
    pub subject: ObjectKey,
    /// The error.
    pub detail: Message,
    /// The end of a pause that protects the login from being locked.
    pub retry_at: Option<UnixMillis>,
    /// The number of files that wait for it.
    pub waiting: u64,
}

/// A file that a transfer has not delivered, and will not deliver at once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TroubledFile {
    /// `Failed`, `InDoubt`, `Unmatched`, `Incomplete`, `TemporaryName` or `Held`.
    pub cause: Cause,
    /// The file in the source.
    pub file: AlertFile,
    /// When it got into its present state. This is the same in every run.
    pub since: UnixMillis,
    /// The error, or a clause about the file such as ``does not match the filter `PO-*` ``.
    pub detail: Message,
    /// Whether a further attempt will follow.
    pub is_retried: bool,
}

/// A file in the source that is not taken.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct NotedFile {
    /// The path in the source storage.
    pub path: VirtualPath,
    /// Why, as the rest of a sentence about the file, such as `has no marker`.
    pub reason: String,
}

/// A file that is being copied.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ActiveFile {
    /// The path in the source storage.
    pub path: VirtualPath,
    /// The size in bytes.
    pub size: u64,
    /// The bytes copied so far.
    pub copied: u64,
    /// The time at which the attempt began.
    pub started_at: UnixMillis,
}

/// A run that has ended.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RunSummary {
    /// The time at which it began.
    pub started_at: UnixMillis,
    /// The time at which it ended.
    pub finished_at: UnixMillis,
    /// The number of files that were completed.
    pub files: u64,
    /// The size of those files in bytes.
    pub bytes: u64,
    /// The number of files that failed or are in doubt.
    pub failed: u64,
}

display_as_serialized!(TransferState, FileState);
