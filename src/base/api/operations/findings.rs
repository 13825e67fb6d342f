//! What a review finds in a change. `docs/reference/findings.md` lists the conditions of each code.

use argosy_model::catalog::ObjectKey;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Open;

/// An effect of a change that its fields do not show.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ReviewFinding")]
pub struct Finding {
    /// The type of the effect.
    pub code: FindingCode,
    /// How serious it is. This follows from the code.
    pub severity: Severity,
    /// The objects that cause it, followed by those that it affects. Up to 100.
    #[serde(default)]
    pub objects: Vec<Open<ObjectKey>>,
    /// A full sentence. Its wording can change between releases.
    pub text: String,
}

/// How serious a finding is, the most serious first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "FindingSeverity")]
pub enum Severity {
    /// A rollback cannot undo it.
    Irreversible,
    /// Something stops working or loses a protection.
    Breaking,
    /// Something will not work, or will do more than it seems to.
    Warning,
    /// Nothing is wrong.
    Notice,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// The type of a finding, the most serious first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FindingCode {
    /// The files of a partner or account are deleted.
    FilesDeleted,
    /// A storage key is destroyed.
    KeyDestroyed,
    /// An existing storage is encrypted.
    EncryptionEnabled,
    /// Events are deleted from the audit log.
    EventsDeleted,
    /// A user loses a login, a credential or a permission.
    AccessLost,
    /// Clients or partners cannot connect as they did.
    ConnectionLost,
    /// A transfer, a storage or a schedule stops, or fails where it did not.
    WorkStops,
    /// Files no longer get to where they went.
    FilesNotRouted,
    /// Files or backups are removed that were kept.
    FilesRemoved,
    /// Files or connections are no longer encrypted, signed, verified or scanned.
    ProtectionLost,
    /// A recipient is no longer notified, or something is no longer reported.
    NotificationLost,
    /// An allow list or a denial no longer applies.
    RestrictionLifted,
    /// A home or mount reaches the files of others.
    OthersFilesReached,
    /// The permissions of a folder allow nothing, or more than they seem to.
    UnexpectedPermissions,
    /// Security relies on a further server or person.
    TrustExtended,
    /// Two transfers may take the same files.
    CompetingTransfers,
    /// An object is valid, but cannot do its work.
    NotWorking,
    /// A quota does not cover all of a partner's folders.
    QuotaGap,
    /// Large uploads are not scanned.
    ScanLimit,
    /// A new storage is encrypted.
    EncryptedStorage,
    /// A folder that an object gets already has files.
    FilesPresent,
    /// Files that have waited for a disabled partner move on.
    FilesReleased,
    /// Something could not be examined.
    NotChecked,
    /// A user may do more than before.
    WiderAccess,
    /// The files of a partner or account are moved aside, or back.
    FilesMoved,
    /// The files of a deleted partner or account stay where they are.
    FilesStay,
    /// Something works differently, and nothing breaks.
    OtherEffect,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

impl FindingCode {
    /// Returns the severity of the findings with this code.
    pub fn severity(self) -> Severity {
        match self {
            Self::FilesDeleted | Self::KeyDestroyed | Self::EncryptionEnabled | Self::EventsDeleted => {
                Severity::Irreversible
            }
            Self::AccessLost
            | Self::ConnectionLost
            | Self::WorkStops
            | Self::FilesNotRouted
            | Self::FilesRemoved
            | Self::ProtectionLost
            | Self::NotificationLost => Severity::Breaking,
            Self::RestrictionLifted
            | Self::OthersFilesReached
            | Self::UnexpectedPermissions
            | Self::TrustExtended
            | Self::CompetingTransfers
            | Self::NotWorking
            | Self::QuotaGap
            | Self::ScanLimit
            | Self::EncryptedStorage
            | Self::FilesPresent
            | Self::FilesReleased
            | Self::NotChecked
            | Self::Unknown => Severity::Warning,
            Self::WiderAccess | Self::FilesMoved | Self::FilesStay | Self::OtherEffect => Severity::Notice,
        }
    }
}
