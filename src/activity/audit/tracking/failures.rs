//! The uploads and logins that have failed, and that their sender has not repeated with success.
//!
//! A row exists only while the other tables show no such success. That is checked when a failure is indexed and when a
//! success is, so the same rows remain in either order, up to [`MAX_ROWS`]. A success alone adds no row.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use argosy_events::tracking::{LocationRole, Placement};
use argosy_events::{Attribution, Event, EventOutcome, FileOperation, FileVerb, Outcome, ReasonCode, RecordedEvent};
use argosy_model::catalog::{Kind, ObjectId, ObjectKey, StoragePath};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_util::address::client_network;
use rusqlite::{Connection, params};
use serde::{Deserialize, Serialize};

use super::codec::{Hex, encode, select};
use super::latest::{self, Topic};
use super::names::{FinalName, is_auxiliary};
use super::state::{FileRow, name_of};
use super::{copies, location_hash, location_key};
use crate::IndexError;
use crate::search::keys_at;
use crate::search::terms::Terms;

/// Maximum number of rows of one kind for one account or partner. The latest are kept.
const MAX_ROWS: usize = 100;
/// Maximum number of searches for the repetition of one upload.
const MAX_SEARCHES: usize = 4;
/// Maximum number of files that one of them examines.
const MAX_CANDIDATES: u32 = 50;

/// What has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FailureKind {
    /// An upload was refused.
    Upload,
    /// A rename was refused.
    Rename,
    /// An upload ended before it was complete.
    Interruption,
    /// A scanner has found a threat. No success ends this.
    Infection,
    /// A login was refused.
    Login,
    /// An AS2 request in the name of a partner was refused.
    As2Message,
}

/// The failed attempts to send one file, or to log in from one address. It describes the last of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// What has failed.
    pub kind: FailureKind,
    /// The account, the AS2 partner, or the storage for an external user.
    pub subject: ObjectKey,
    /// The ID of the account or partner.
    pub subject_id: Option<ObjectId>,
    /// When the first attempt failed.
    pub since: UnixMillis,
    /// When the last attempt failed.
    pub time: UnixMillis,
    /// Why it failed.
    pub reason: String,
    /// The name that the file was to get. For a login, the client's network.
    pub name: String,
    /// Where the file was to be stored.
    pub location: Option<StoragePath>,
    /// Where it was before a rename.
    pub source: Option<StoragePath>,
    /// Its tracking ID.
    pub file: Option<String>,
    /// The number of bytes that were received.
    pub bytes: u64,
    /// Whether any file has arrived from the account since.
    pub has_later_arrival: bool,
    /// False for a login that anyone who knows the name of the account could have attempted.
    pub is_attributed: bool,
    /// A success counts from this time on, because a broken connection can be noticed after the repetition.
    started: UnixMillis,
    /// Whether the cause would have affected any file.
    is_general: bool,
    /// The folder to which a repetition must go. `None` if it is unknown, or may have been the cause.
    folder: Option<StoragePath>,
    /// The key of the event on this node.
    event: i64,
}

/// Identifies a row among those of its subject.
type RowKey = (FailureKind, String);

/// Returns whether a login is refused with `code` only after its credential has been accepted.
fn follows_credential(code: ReasonCode) -> bool {
    matches!(
        code,
        ReasonCode::CredentialExpired
            | ReasonCode::PasswordChangeRequired
            | ReasonCode::SecondFactorRequired
            | ReasonCode::WrongCode
            | ReasonCode::CodeReused
            | ReasonCode::AccountExpired
            | ReasonCode::AccountInactive
            | ReasonCode::NetworkNotAllowed
            | ReasonCode::OutsideHours
            | ReasonCode::ServiceNotAllowed
    )
}

/// Returns whether an upload that is refused with `code` would have been refused under any name and with any content.
fn is_general(code: ReasonCode) -> bool {
    matches!(
        code,
        ReasonCode::Quota
            | ReasonCode::NotScanned
            | ReasonCode::Busy
            | ReasonCode::Stale
            | ReasonCode::JournalFailed
            | ReasonCode::StorageFull
            | ReasonCode::StorageDenied
            | ReasonCode::StorageError
    )
}

/// Returns what it means that `operation` has failed with `code`, or `None` if it may be harmless or has another event.
fn classify(operation: &FileOperation, code: ReasonCode) -> Option<FailureKind> {
    match (operation.verb, code) {
        (FileVerb::Infected, _) => Some(FailureKind::Infection),
        (_, ReasonCode::Infected) => None,
        // The holder of a share link is not the partner, and `as2-rejected` follows for a message.
        _ if operation.details.share.is_some() || operation.protocol == "as2" => None,
        // Only an upload has a tracking ID before its file is open.
        (FileVerb::OpenFailed, _) if operation.details.tracking.is_some() => Some(FailureKind::Upload),
        // A client that creates the folder and tries again ends this failure.
        (FileVerb::OpenFailed, ReasonCode::NotFound) if operation.details.via.is_some() => Some(FailureKind::Upload),
        (FileVerb::UploadAborted, ReasonCode::Interrupted | ReasonCode::Conflict | ReasonCode::NotFound) => {
            // Clients open a file to test their access, but in FTP, no data means that its connection has failed.
            let is_attempt = operation.bytes > 0 || matches!(operation.protocol, "ftp" | "ftps");
            is_attempt.then_some(FailureKind::Interruption)
        }
        (FileVerb::UploadAborted, _) => Some(FailureKind::Upload),
        // A client repeats a rename whose response it has missed.
        (FileVerb::Renamed, ReasonCode::NotFound) => None,
        (FileVerb::Renamed, _) => Some(FailureKind::Rename),
        _ => None,
    }
}

fn folder_of(location: &StoragePath) -> Option<StoragePath> {
    Some(StoragePath::new(&location.storage, &location.path.parent()?))
}

impl Failure {
    /// Returns the failure that an event reports. Except for an infection, it must be that of a partner.
    fn of(RecordedEvent { event, attribution }: &RecordedEvent, time: UnixMillis, key: i64) -> Option<Self> {
        let new = |kind: FailureKind, subject: ObjectKey, reason: &str| Self {
            kind,
            subject,
            subject_id: attribution.account_id,
            since: time,
            time,
            reason: reason.to_owned(),
            name: String::new(),
            location: None,
            source: None,
            file: None,
            bytes: 0,
            has_later_arrival: false,
            is_attributed: true,
            started: time,
            is_general: false,
            folder: None,
            event: key,
        };

        match event {
            Event::FileOperation(operation) => {
                let EventOutcome::Failed(code, reason) = &operation.outcome else {
                    return None;
                };
                let kind = classify(operation, *code)?;
                let subject = match attribution.account_id {
                    Some(_) => ObjectKey::new(Kind::Account, &operation.account),
                    None => ObjectKey::new(Kind::Storage, operation.details.storage.as_ref()?),
                };

                let failure = new(kind, subject, reason).with_file(operation);
                let is_wanted = attribution.partner_id.is_some() && !is_auxiliary(&failure.name);
                (is_wanted || kind == FailureKind::Infection).then_some(failure)
            }
            // Clients ask for the methods and leave, and open more sessions than they may have.
            Event::LoginFailed { code, .. } if code.outcome() != Outcome::Denied || *code == ReasonCode::Limit => None,
            Event::LoginFailed {
                account,
                peer,
                code,
                reason,
                ..
            } if attribution.partner_id.is_some() => {
                let subject = ObjectKey::new(Kind::Account, &Name::parse(account).ok()?);
                Some(Self {
                    name: client_network(peer.ip()).to_string(),
                    is_attributed: follows_credential(*code),
                    ..new(FailureKind::Login, subject, reason)
                })
            }
            Event::As2Rejected {
                partner: Some(partner),
                reason,
                ..
            } => Some(Self {
                subject_id: Some(attribution.partner_id?),
                ..new(FailureKind::As2Message, ObjectKey::new(Kind::Partner, partner), reason)
            }),
            _ => None,
        }
    }

    fn with_file(mut self, operation: &FileOperation) -> Self {
        self.name = name_of(operation.target.as_ref().unwrap_or(&operation.path));
        self.file = operation.details.tracking.as_ref().map(|tracking| tracking.id.clone());
        self.bytes = operation.bytes;

        if self.kind == FailureKind::Rename {
            self.source = operation.location();
            self.location = operation.target_location();
        } else {
            self.location = operation.location();
        }
        if self.kind == FailureKind::Interruption {
            self.started = self.time - Duration::from_micros(operation.duration_us);
        }

        if !matches!(operation.outcome.code(), ReasonCode::Permission | ReasonCode::NotFound) {
            self.folder = self.location.as_ref().and_then(folder_of);
        }

        // Nothing tells which file a random name was for.
        self.is_general = is_general(operation.outcome.code()) || FinalName::of(&self.name).as_str().is_empty();
        self
    }

    fn key(&self) -> RowKey {
        let name = match self.kind {
            FailureKind::Upload | FailureKind::Interruption => FinalName::of(&self.name).as_str().to_owned(),
            _ => self.name.clone(),
        };

        match self.location.as_ref().and_then(folder_of) {
            Some(folder) => (self.kind, format!("{folder}/{name}")),
            None => (self.kind, name),
        }
    }

    /// Returns whether the file `id` was uploaded or moved to a folder in which it can be a repetition.
    fn shares_folder_with(&self, db: &Connection, id: &str) -> Result<bool, IndexError> {
        if self.folder.is_none() {
            return Ok(true);
        }

        let placements = copies::select(db, "file = ?", [Hex::new(id)])?;
        let mut copies = placements.iter().map(|placed| &placed.copy);
        Ok(copies.any(|copy| copy.role == LocationRole::Uploaded && folder_of(&copy.location) == self.folder))
    }

    /// Combines two failures that have the same key.
    fn merge(self, other: Self) -> Self {
        let since = self.since.min(other.since);
        let started = self.started.max(other.started);
        let is_attributed = self.is_attributed || other.is_attributed;

        let rank = |failure: &Self| {
            (
                failure.time,
                failure.name.clone(),
                failure.reason.clone(),
                failure.file.clone(),
            )
        };
        Self {
            since,
            started,
            is_attributed,
            ..std::cmp::max_by_key(self, other, rank)
        }
    }

    /// Returns when the file was last sent with success by `account`, unless that was before all attempts.
    fn find_repetition(&self, db: &Connection, account: ObjectId) -> Result<Option<UnixMillis>, IndexError> {
        let mut times = Vec::new();

        // The file itself may have got any name by now, also from an administrator.
        if let Some(id) = &self.file {
            let row = FileRow::load(db, id)?.unwrap_or_default();
            times.extend(row.accepted().map(|accepted| accepted.time));
        }

        // It is stored now, even if its name is temporary.
        if let Some(location) = &self.location {
            let condition = "hash = ? AND placed > 0 ORDER BY placed DESC, file LIMIT 1";
            let hash = location_hash(&location_key(location));
            for Placement { tracking, copy, .. } in copies::select(db, condition, [hash])? {
                let is_own = tracking.sender_id == Some(account) && copy.role == LocationRole::Uploaded;
                if is_own && copy.size > 0 && copy.since >= self.time {
                    times.push(copy.since);
                }
            }
        }

        let wanted = FinalName::of(&self.name);
        let first_key = keys_at(self.since.min(self.started).0).0;
        for prefix in wanted.prefixes().take(MAX_SEARCHES) {
            let query = Terms::of(|terms| {
                terms.add("viewer", account.to_string().as_bytes());
                terms.add_ngrams(prefix);
            });
            let sql = "SELECT id FROM file_terms CROSS JOIN files ON key = file_terms.rowid
                       WHERE file_terms.rowid >= ? AND file_terms MATCH ? ORDER BY file_terms.rowid DESC LIMIT ?";
            let mut statement = db.prepare_cached(sql)?;
            let ids = statement.query_map(params![first_key, query, MAX_CANDIDATES], |row| row.get::<_, Hex>(0))?;

            for id in ids {
                let id = id?.to_string();
                let row = FileRow::load(db, &id)?.unwrap_or_default();
                let Some(accepted) = row.accepted() else { continue };

                let mut names = accepted.names.iter();
                let has_name = names.any(|name| wanted.is_repeated_by(&FinalName::of(name)));
                if accepted.sender_id == account && has_name && self.shares_folder_with(db, &id)? {
                    times.push(accepted.time);
                }
            }
        }

        Ok(times.into_iter().max())
    }
}

/// What the events of one transaction say about one subject.
#[derive(Default)]
struct Activity {
    failures: Vec<Failure>,
    /// The names under which its files were stored.
    names: BTreeSet<String>,
    /// The tracking IDs of its files that have arrived.
    files: BTreeSet<String>,
}

/// The changes of one transaction, by the ID of their subject.
#[derive(Default)]
pub(super) struct Changes(BTreeMap<String, Activity>);

impl Changes {
    /// Adds the event that has `key` in `events`.
    pub fn add_event(&mut self, recorded: &RecordedEvent, time: UnixMillis, key: i64) {
        if let Some(failure) = Failure::of(recorded, time, key) {
            let ObjectKey { kind, name } = &failure.subject;
            let id = failure.subject_id.map(|id| id.to_string());
            let subject = id.unwrap_or_else(|| format!("{kind}/{name}"));
            self.0.entry(subject).or_default().failures.push(failure);
        } else {
            self.add_success(&recorded.event, &recorded.attribution);
        }
    }

    fn add_success(&mut self, event: &Event, attribution: &Attribution) -> Option<()> {
        let partner = attribution.partner_id?;
        match event {
            Event::FileOperation(operation) if matches!(operation.verb, FileVerb::Arrived | FileVerb::UploadStored) => {
                self.of(attribution.account_id?).names.insert(name_of(&operation.path));
            }
            Event::LoginAccepted { .. } => {
                self.of(attribution.account_id?);
            }
            Event::As2Received { .. } => {
                self.of(partner);
            }
            _ => {}
        }
        Some(())
    }

    /// Adds a file whose row has changed.
    pub fn add_file(&mut self, id: &str, row: &FileRow) {
        if !row.partners.is_empty()
            && let Some(accepted) = row.accepted()
        {
            let activity = self.of(accepted.sender_id);
            activity.names.extend(accepted.names.into_iter().map(str::to_owned));
            activity.files.insert(id.to_owned());
        }
    }

    /// Has the rows of `subject` checked.
    fn of(&mut self, subject: ObjectId) -> &mut Activity {
        self.0.entry(subject.to_string()).or_default()
    }

    /// Writes the rows. The other tables must have been written.
    pub fn write(self, db: &Connection) -> Result<(), IndexError> {
        for (subject, activity) in self.0 {
            let stored: Vec<Failure> = select(db, "SELECT body FROM failures WHERE subject = ?", [&subject])?;
            if stored.is_empty() && activity.failures.is_empty() {
                continue;
            }

            let mut before = BTreeMap::from_iter(stored.into_iter().map(|failure| (failure.key(), failure)));
            let last_login = latest::time_of(db, Topic::Login, &subject)?;
            let mut remaining = settle(db, &subject, before.clone(), activity, last_login)?;

            // A stranger's attempts displace none of the account's own.
            remaining.sort_by_key(|failure| (failure.kind, !failure.is_attributed, Reverse(failure.time)));
            let groups = remaining.chunk_by(|left, right| left.kind == right.kind);

            for failure in groups.flat_map(|group| group.iter().take(MAX_ROWS)) {
                let key = failure.key();
                let is_shown = failure.is_attributed || last_login.is_none();
                let is_unchanged = before.remove(&key).as_ref() == Some(failure);
                if !is_unchanged || !failure.is_attributed {
                    db.prepare_cached(
                        "INSERT INTO failures VALUES (?1, ?2, ?3, ?4, ?5, ?6)
                         ON CONFLICT DO UPDATE SET event = ?4, is_shown = ?5, body = ?6",
                    )?
                    .execute(params![
                        subject,
                        key.0 as u8,
                        key.1,
                        failure.event,
                        is_shown,
                        encode(failure)?
                    ])?;
                }
            }

            for (kind, name) in before.into_keys() {
                db.prepare_cached("DELETE FROM failures WHERE subject = ? AND kind = ? AND name = ?")?
                    .execute(params![subject, kind as u8, name])?;
            }
        }

        Ok(())
    }
}

/// Adds the failures of `activity` to `rows`, and returns those that no success has followed.
fn settle(
    db: &Connection,
    subject: &str,
    mut rows: BTreeMap<RowKey, Failure>,
    activity: Activity,
    last_login: Option<UnixMillis>,
) -> Result<Vec<Failure>, IndexError> {
    let mut added = BTreeSet::new();
    for mut failure in activity.failures {
        let key = failure.key();
        if let Some(known) = rows.remove(&key) {
            failure = known.merge(failure);
        }
        added.insert(key.clone());
        rows.insert(key, failure);
    }

    let last_arrival = latest::time_of(db, Topic::Arrival, subject)?;
    let names = Vec::from_iter(activity.names.iter().map(|name| FinalName::of(name)));
    let may_be_repeated = |failure: &Failure| {
        let wanted = FinalName::of(&failure.name);
        let has_arrived = failure.file.as_ref().is_some_and(|id| activity.files.contains(id));
        has_arrived || names.iter().any(|name| wanted.is_repeated_by(name))
    };

    let mut remaining = Vec::new();
    for (key, mut failure) in rows {
        let success = match failure.kind {
            FailureKind::Infection => None,
            FailureKind::As2Message => latest::time_of(db, Topic::As2Message, subject)?,
            FailureKind::Login => {
                let address = format!("{subject}/{}", failure.name);
                failure.is_attributed |= latest::time_of(db, Topic::LoginAddress, &address)?.is_some();
                last_login
            }
            FailureKind::Upload | FailureKind::Rename | FailureKind::Interruption => {
                failure.has_later_arrival = last_arrival > Some(failure.time);
                let repetition = match failure.subject_id {
                    Some(account) if added.contains(&key) || may_be_repeated(&failure) => {
                        failure.find_repetition(db, account)?
                    }
                    _ => None,
                };
                if failure.is_general {
                    repetition.max(last_arrival)
                } else {
                    repetition
                }
            }
        };

        if success >= Some(failure.started) {
            continue;
        }
        if success >= Some(failure.since) {
            failure.since = failure.time;
        }
        remaining.push(failure);
    }

    Ok(remaining)
}

/// Returns the failures from `since` on, grouped by their subject.
pub(super) fn list(db: &Connection, since: UnixMillis) -> Result<Vec<Failure>, IndexError> {
    let sql = "SELECT body FROM failures WHERE event >= ? AND is_shown";
    let mut failures: Vec<Failure> = select(db, sql, [keys_at(since.0).0])?;
    failures.sort_by_cached_key(|failure| (failure.subject.clone(), failure.subject_id, failure.key()));
    Ok(failures)
}
