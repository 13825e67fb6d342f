//! Share links, with which people without an account download files or a folder, or upload into a folder.
//!
//! Links are operational state. They have no history, so uses do not fill it and a rollback cannot restore a revoked link.

mod activity;
mod summary;
mod table;

use std::collections::BTreeSet;

use argosy_util::crypto::short_hash;
use serde::{Deserialize, Serialize};

pub use self::activity::{FolderProgress, ReceivedFile, ShareActivity};
pub use self::summary::{ShareSummary, SharedFileSummary};
pub use self::table::{EndedShare, ShareOp, Shares};
use super::Row;
use crate::catalog::limits::DEFAULT_MAX_SHARE_LIFETIME;
use crate::catalog::{
    Account, AllowedShares, PasswordHash, Sharing, StoragePath, TokenAccess, TokenScope, View, inherit,
};
use crate::clock::UnixMillis;
use crate::identity::{AccountId, ExternalIdentity};
use crate::ids::Name;
use crate::path::VirtualPath;
use crate::units::TimeSpan;

/// What the holder of a link can do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum ShareTarget {
    /// Download one version of each of these files.
    Download(Vec<SharedFile>),
    /// List and download a folder, as far as [`Share::contents`] allows.
    Folder,
    /// Create new files in a folder.
    Upload {
        /// Maximum size of each file in bytes.
        max_file_size: u64,
    },
}

impl ShareTarget {
    /// Returns `download` or `upload`.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Download(_) | Self::Folder => "download",
            Self::Upload { .. } => "upload",
        }
    }

    /// Returns the files of a link to files, and nothing for other links.
    pub fn files(&self) -> &[SharedFile] {
        match self {
            Self::Download(files) => files,
            Self::Folder | Self::Upload { .. } => &[],
        }
    }

    /// Returns the maximum size of each uploaded file in bytes.
    pub fn max_file_size(&self) -> Option<u64> {
        match self {
            Self::Download(_) | Self::Folder => None,
            Self::Upload { max_file_size } => Some(*max_file_size),
        }
    }
}

/// One of the files of a link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SharedFile {
    /// The file as the owner sees it.
    pub path: VirtualPath,
    /// The version that was sent.
    pub version: SharedVersion,
    /// When it was first downloaded completely.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub downloaded_at: Option<UnixMillis>,
}

/// The attributes that distinguish a shared file from whatever has its name later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SharedVersion {
    /// The storage's version tag.
    pub tag: u64,
    /// The size in bytes.
    pub size: u64,
    /// The time of the last content change.
    pub modified: UnixMillis,
}

/// The files and subfolders that a folder had when it was sent. Each has a short hash, so that a row stays small.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FolderContents {
    files: BTreeSet<u32>,
    folders: BTreeSet<u32>,
}

/// What tells a file in [`FolderContents`] from a later one of its name. Every storage lists these.
#[derive(Debug, Clone, Copy)]
pub struct ListedVersion {
    /// The size in bytes.
    pub size: u64,
    /// The time of the last content change.
    pub modified: UnixMillis,
    /// The storage's version tag. Only its upper half counts, which changes when the file is replaced.
    pub tag: u64,
}

impl FolderContents {
    /// Maximum number of files and subfolders.
    pub const MAX_ENTRIES: usize = 10_000;

    /// Adds a file, or without a `version` a folder.
    pub fn insert(&mut self, path: &VirtualPath, version: Option<ListedVersion>) {
        let hashes = if version.is_some() {
            &mut self.files
        } else {
            &mut self.folders
        };
        hashes.insert(Self::hash(path, version));
    }

    /// Returns whether [`insert`](Self::insert) was called with the same arguments.
    pub fn contains(&self, path: &VirtualPath, version: Option<ListedVersion>) -> bool {
        let hashes = if version.is_some() { &self.files } else { &self.folders };
        hashes.contains(&Self::hash(path, version))
    }

    /// Returns the number of files.
    pub fn file_count(&self) -> usize {
        self.files.len()
    }

    fn hash(path: &VirtualPath, version: Option<ListedVersion>) -> u32 {
        // A bucket has milliseconds in its listings, but not in its other responses.
        let version =
            version.map(|version| format!("{}/{}/{}", version.size, version.modified.0 / 1000, version.tag >> 32));
        short_hash(&[version.unwrap_or_default().as_bytes(), b":", path.as_bytes()].concat()) as u32
    }
}

/// A download link or an upload request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Share {
    /// Identifies the link in lists and events. It is the result of [`Share::id_of`], and grants nothing.
    pub id: Name,
    /// SHA-256 of the token in the URL, which has 192 random bits.
    #[serde(with = "hex")]
    pub token_hash: [u8; 32],
    /// The account or external user that created the link.
    pub account: Name,
    /// What the identity provider said about an external user at that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external: Option<ExternalIdentity>,
    /// The owner's message. May be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The e-mail addresses for which the link was created.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recipients: Vec<String>,
    /// Whether the holder must confirm one of those addresses with a code.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restricted: bool,
    /// The file or folder as the account sees it. For several files, the innermost folder that contains them all.
    pub path: VirtualPath,
    /// Where `path` led when the link was created.
    pub location: StoragePath,
    /// What the holder can do.
    pub target: ShareTarget,
    /// What a link to a folder covers. Without this, it covers whatever is there when it is used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contents: Option<FolderContents>,
    /// The password that the holder must enter.
    pub password: Option<PasswordHash>,
    /// Creation time.
    pub created_at: UnixMillis,
    /// The link is rejected from this time on.
    pub expires_at: UnixMillis,
    /// Maximum number of uploads, or of downloads of each file.
    pub max_uses: Option<u32>,
    /// The number of uses so far. Without a maximum, it lags by a moment and omits uses without a quorum.
    pub uses: u32,
    /// When something was first downloaded completely.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub downloaded_at: Option<UnixMillis>,
    /// What has happened to each file. Unset if the link was created while a node ran 0.1.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub activity: Option<ShareActivity>,
}

impl Row for Share {
    type Key = Name;
    const PREFIX: &str = "share/";
}

impl Share {
    /// Returns the ID of the link whose token has this hash.
    pub fn id_of(token_hash: &[u8; 32]) -> Option<Name> {
        Name::parse(&hex::encode(&token_hash[..8])).ok()
    }

    /// Returns who created the link.
    pub fn owner(&self) -> AccountId {
        self.external
            .as_ref()
            .map_or_else(|| self.account.clone().into(), ExternalIdentity::id)
    }

    /// Names the owner to the holder: `anna (anna@example.org) at Example Corp`.
    pub fn sender(&self, view: &View, owner: &Account) -> String {
        let email = owner.email.as_ref().filter(|email| **email != self.account.as_str());
        let email = email.map(|email| format!(" ({email})")).unwrap_or_default();
        view.settings().introduce(&format!("{}{email}", self.account))
    }

    /// Returns the addresses of which the holder must confirm one, if the link is restricted.
    pub fn restricted_to(&self) -> &[String] {
        if self.restricted { &self.recipients } else { &[] }
    }

    /// Returns the limits that apply in addition to the owner's own permissions and to the list of files.
    pub(crate) fn scope(&self) -> TokenScope {
        let access = match self.target {
            ShareTarget::Download(_) | ShareTarget::Folder => TokenAccess::Read,
            ShareTarget::Upload { .. } => TokenAccess::Upload,
        };
        let folder = self.path.clone();
        TokenScope { access, folder }
    }

    /// Returns when the link expires under the current policy of its `owner`, or `None` if that does not allow it.
    pub fn valid_until(&self, view: &View, owner: &Account) -> Option<UnixMillis> {
        let policy = SharePolicy::of(view, owner);
        let latest = self.created_at.0.saturating_add(policy.max_lifetime.signed_millis());
        policy
            .allows(&self.target)
            .then(|| self.expires_at.min(UnixMillis(latest)))
    }
}

/// The effective [`Sharing`] settings of an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SharePolicy {
    /// Whether download links are allowed.
    pub downloads: bool,
    /// Whether upload requests are allowed.
    pub uploads: bool,
    /// Maximum lifetime of a link.
    pub max_lifetime: TimeSpan,
}

impl SharePolicy {
    /// Takes each setting from `account` or else from the first of its groups that has it.
    pub fn of(view: &View, account: &Account) -> Self {
        let groups = inherit::groups(view, account).unwrap_or_default();
        let inherited = groups.iter().map(|group| &*group.spec.sharing);
        let sources: Vec<&Sharing> = std::iter::once(&*account.sharing).chain(inherited).collect();
        let allow = sources.iter().find_map(|sharing| sharing.allow);
        let max_lifetime = sources.iter().find_map(|sharing| sharing.max_lifetime);
        Self {
            downloads: matches!(allow, Some(AllowedShares::Downloads | AllowedShares::All)),
            uploads: matches!(allow, Some(AllowedShares::Uploads | AllowedShares::All)),
            max_lifetime: max_lifetime.unwrap_or(DEFAULT_MAX_SHARE_LIFETIME),
        }
    }

    /// Returns whether links of this kind are allowed.
    pub fn allows(&self, target: &ShareTarget) -> bool {
        match target {
            ShareTarget::Download(_) | ShareTarget::Folder => self.downloads,
            ShareTarget::Upload { .. } => self.uploads,
        }
    }
}
