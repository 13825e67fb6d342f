//! Alerts: what keeps files from moving, since when, and whether a person must act.
//!
//! One job writes this table. The health of partners, the overview, the metrics and the mail all read it, so they agree
//! on every node and after a failover.

use std::sync::Arc;

use argosy_state_machine::Change;
use argosy_util::crypto::short_hash;
use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Row, Table};
use crate::catalog::{ObjectId, ObjectKey, StoragePath, View};
use crate::clock::UnixMillis;
use crate::ids::Name;

/// The kind of the job that maintains the alerts. Its name is that of the settings.
pub const JOB_KIND: &str = "alerts";

/// Why files do not move. The most urgent cause comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// A server refuses our credential.
    LoginRefused,
    /// The host key or the certificate of a server is not trusted.
    Untrusted,
    /// A server does not respond.
    Unreachable,
    /// A storage or a quota has no room.
    Full,
    /// A transfer or a storage cannot work for another reason.
    Blocked,
    /// It is unknown whether a destination has a file.
    InDoubt,
    /// Attempts to deliver a file have failed.
    Failed,
    /// A file has a key that is the identifier of no partner.
    UnknownKey,
    /// Every destination has a file, but it could not be removed from its source.
    NotRemoved,
    /// Expected files are overdue.
    Late,
    /// The configuration does not let a partner exchange files.
    Misconfigured,
    /// A scanner has rejected an upload.
    Infected,
    /// An upload or an AS2 message was refused.
    Refused,
    /// A partner has deleted a file without downloading it.
    Unread,
    /// A storage ran out of space, so the archive gave up files early.
    Evicted,
    /// A file is in the source of a transfer, but no transfer takes it.
    Unmatched,
    /// A file lacks its marker, or the other files of its batch.
    Incomplete,
    /// An upload was interrupted.
    Interrupted,
    /// An upload still has its temporary name.
    TemporaryName,
    /// A partner's last attempt to log in has failed.
    LoginFailed,
    /// A file waits until an administrator releases it.
    Held,
    /// Files wait for a pause that has no end time.
    Paused,
    /// Files wait for a transfer that runs only on request.
    Manual,
    /// A partner has not downloaded a file.
    Uncollected,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

impl Cause {
    /// Returns whether the cause affects every file that needs a storage, a server or a step.
    pub fn is_outage(self) -> bool {
        self <= Self::Blocked
    }

    /// Returns whether files wait on a route until a person acts. Dismissing the alert does not make that well.
    pub fn strands_files(self) -> bool {
        matches!(self, Self::Held | Self::InDoubt | Self::Paused | Self::Manual)
    }

    /// Returns the cause that identifies an alert. An outage stays the same one when its error changes.
    pub fn family(self) -> Self {
        if self.is_outage() { Self::Blocked } else { self }
    }

    /// Returns the heading of a group of alerts that have this cause.
    pub fn heading(self) -> &'static str {
        match self {
            Self::LoginRefused => "Servers that refuse our login",
            Self::Untrusted => "Servers that are not trusted",
            Self::Unreachable => "Servers that do not respond",
            Self::Full => "No room for files",
            Self::Blocked => "Blocked transfers",
            Self::InDoubt => "Files that may not have arrived",
            Self::Failed => "Files that could not be delivered",
            Self::UnknownKey => "Files for an unknown partner",
            Self::NotRemoved => "Files that could not be removed from their source",
            Self::Late => "Late files",
            Self::Misconfigured => "Partners that cannot exchange files",
            Self::Infected => "Infected uploads",
            Self::Refused => "Refused uploads",
            Self::Unread => "Files that were deleted unread",
            Self::Evicted => "Archives that had to give way",
            Self::Unmatched => "Files that no transfer takes",
            Self::Incomplete => "Files that wait for other files",
            Self::Interrupted => "Interrupted uploads",
            Self::TemporaryName => "Uploads that kept a temporary name",
            Self::LoginFailed => "Partners that cannot log in",
            Self::Held => "Files that wait to be released",
            Self::Paused => "Files that wait for a pause to end",
            Self::Manual => "Files that wait for a manual run",
            Self::Uncollected => "Files that were not collected",
            Self::Unknown => "Other alerts",
        }
    }
}

impl std::fmt::Display for Cause {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

/// Whether an alert needs a person. The most urgent state comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AlertState {
    /// A person must act.
    Open,
    /// A sender or a retry may still end it.
    Waiting,
    /// An administrator has dismissed it. It opens again if a further file is affected.
    Dismissed,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

impl std::fmt::Display for AlertState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

/// A file that an alert is about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AlertFile {
    /// Where it is, or where it was to be stored.
    pub location: StoragePath,
    /// Its tracking ID, if it has one.
    pub id: Option<String>,
    /// With the cause `unknown-key`, that key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

impl AlertFile {
    /// Describes a file without a key.
    pub fn new(location: StoragePath, id: Option<String>) -> Self {
        Self {
            location,
            id,
            key: None,
        }
    }
}

/// One cause at one object, for one partner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// What is wrong.
    pub cause: Cause,
    /// The storage, transfer, account, expected file or partner at which it is wrong.
    pub subject: ObjectKey,
    /// The ID of that object.
    pub subject_id: ObjectId,
    /// The partner whose files or server it concerns.
    pub partner: Option<Name>,
    /// Some of the transfers that have reported it.
    pub transfers: Vec<Name>,
    /// When it began.
    pub since: UnixMillis,
    /// When the last of its files was affected.
    pub latest: UnixMillis,
    /// When it opens, unless it has ended by then.
    pub opens_at: Option<UnixMillis>,
    /// Whether it has opened. It stays open until it ends.
    pub has_opened: bool,
    /// What was affected up to this time has been dismissed.
    pub dismissed_until: Option<UnixMillis>,
    /// The error, which can name our hosts and folders.
    pub detail: Message,
    /// The next attempt, if that is not soon.
    pub retry_at: Option<UnixMillis>,
    /// The number of files that are known to be affected.
    pub count: u64,
    /// The latest of them.
    pub files: Vec<AlertFile>,
}

impl Row for Alert {
    /// The result of [`Alert::id_of`].
    type Key = String;
    const PREFIX: &str = "alert/";
}

impl Alert {
    /// Returns the ID of an alert, which has 16 hexadecimal digits.
    pub fn id_of(cause: Cause, subject: ObjectId, partner: Option<&Name>) -> String {
        let partner = partner.map_or("", Name::as_str);
        let key = format!("{}/{subject}/{partner}", cause.family());
        format!("{:016x}", short_hash(key.as_bytes()))
    }

    /// Returns whether it needs a person.
    pub fn state(&self) -> AlertState {
        if self.dismissed_until >= Some(self.latest) {
            AlertState::Dismissed
        } else if self.has_opened {
            AlertState::Open
        } else {
            AlertState::Waiting
        }
    }
}

/// A change to one alert.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum AlertOp {
    /// Creates or replaces it. A dismissal is kept.
    Put(Box<Alert>),
    /// Ends it.
    End,
    /// Dismisses what it is known to affect.
    Dismiss,
}

impl Table<Alert, Arc<Alert>> {
    /// Applies `operation` to the alert `id`, and returns the changed row.
    pub fn apply(&mut self, id: &str, operation: &AlertOp) -> Option<Change> {
        let known = self.get(id).cloned();

        let alert = match operation {
            AlertOp::End => return Some(self.delete(&id.to_owned())),
            AlertOp::Put(alert) => Alert {
                dismissed_until: known.and_then(|known| known.dismissed_until),
                ..Alert::clone(alert)
            },
            AlertOp::Dismiss => {
                let known = known?;
                Alert {
                    dismissed_until: Some(known.latest),
                    ..Alert::clone(&known)
                }
            }
        };

        Some(self.put(id.to_owned(), alert))
    }
}

impl View {
    /// Iterates over the alerts about the objects of this view, with their IDs. Dismissed ones are among them.
    ///
    /// The view of a tenant also has objects that are only shared with it. Their alerts are not for the tenant to see.
    pub fn alerts(&self) -> impl Iterator<Item = (&str, &Alert)> {
        let all = self.operational.alerts.iter();
        let all = all.map(|(id, alert)| (id.as_str(), alert.as_ref()));
        all.filter(|(_, alert)| self.id_of(&alert.subject) == Some(alert.subject_id))
    }
}
