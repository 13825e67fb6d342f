//! Share links, with which people without an account download files or a folder, or upload into a folder.
//!
//! Links are operational state. They have no history, so uses do not fill it and a rollback cannot restore a revoked link.

use std::collections::BTreeSet;
use std::sync::Arc;

use argosy_state_machine::{Change, CodecError};
use argosy_util::crypto::short_hash;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::{Row, Table};
use crate::catalog::limits::{DEFAULT_MAX_SHARE_LIFETIME, MAX_SHARES, MAX_SHARES_PER_ACCOUNT, PURGE_BATCH_SIZE};
use crate::catalog::{
    Account, AllowedShares, PasswordHash, Sharing, StoragePath, TokenAccess, TokenScope, View, Violation, inherit,
};
use crate::clock::UnixMillis;
use crate::identity::{AccountId, ExternalIdentity, effective_account};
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
    /// Maximum number of downloads or uploads.
    pub max_uses: Option<u32>,
    /// The number of uses so far. Without a maximum, it lags by a moment and omits uses without a quorum.
    pub uses: u32,
    /// When something was first downloaded completely.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub downloaded_at: Option<UnixMillis>,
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

    /// Returns whether the maximum number of uses has been reached.
    pub fn is_used_up(&self) -> bool {
        self.max_uses.is_some_and(|max| self.uses >= max)
    }

    /// Returns the addresses of which the holder must confirm one, if the link is restricted.
    pub fn restricted_to(&self) -> &[String] {
        if self.restricted { &self.recipients } else { &[] }
    }

    /// Returns the link after a download of `file`, or of everything. Returns `None` if that was not the first.
    pub fn after_download(&self, file: Option<&VirtualPath>, at: UnixMillis) -> Option<Self> {
        let mut next = self.clone();
        next.downloaded_at.get_or_insert(at);

        if let ShareTarget::Download(files) = &mut next.target {
            for shared in files {
                if file.is_none_or(|path| *path == shared.path) {
                    shared.downloaded_at.get_or_insert(at);
                }
            }
        }

        (next != *self).then_some(next)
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

    /// Describes the link for its owner and for administrators.
    pub fn summary(&self, view: &View, now: UnixMillis) -> ShareSummary {
        let is_usable =
            |owner: &Account| view.is_account_enabled(owner) && owner.expires_at.is_none_or(|expiry| now < expiry);
        let owner = effective_account(view, &self.account, self.external.as_ref())
            .ok()
            .filter(|owner| is_usable(&owner.spec));
        let until = owner.and_then(|owner| self.valid_until(view, &owner.spec));
        let expires_at = until.unwrap_or(self.expires_at);

        let files = self.target.files().iter().map(|file| SharedFileSummary {
            path: String::from_utf8_lossy(file.path.as_bytes()).into_owned(),
            size: file.version.size,
            downloaded_at: file.downloaded_at,
        });

        ShareSummary {
            id: self.id.to_string(),
            account: self.owner().to_string(),
            recipients: self.recipients.clone(),
            restricted_to: self.restricted_to().to_vec(),
            files: files.collect(),
            downloaded_at: self.downloaded_at,
            kind: self.target.kind().to_owned(),
            path: String::from_utf8_lossy(self.path.as_bytes()).into_owned(),
            state: match until {
                _ if expires_at <= now => "expired",
                _ if self.is_used_up() => "used-up",
                None => "suspended",
                Some(_) => "active",
            }
            .to_owned(),
            has_password: self.password.is_some(),
            created_at: self.created_at.to_rfc3339(),
            expires_at: expires_at.to_rfc3339(),
            uses: self.uses,
            max_uses: self.max_uses,
            max_file_size: self.target.max_file_size(),
        }
    }
}

/// A file that was sent with a link.
#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct SharedFileSummary {
    /// The file as the account sees it.
    pub path: String,
    /// The size in bytes.
    pub size: u64,
    /// When it was first downloaded completely.
    pub downloaded_at: Option<UnixMillis>,
}

/// A share link without its secrets.
#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct ShareSummary {
    /// Identifies the link in lists and events.
    pub id: String,
    /// The account that created the link, or `PROVIDER/NAME`.
    pub account: String,
    /// The e-mail addresses for which the link was created.
    pub recipients: Vec<String>,
    /// If not empty, the link works only for those who confirm one of these e-mail addresses.
    pub restricted_to: Vec<String>,
    /// `download` or `upload`.
    #[schemars(extend("enum" = ["download", "upload"]))]
    pub kind: String,
    /// The file or folder as the account sees it. For several files, the innermost folder that contains them all.
    pub path: String,
    /// The files to which the link is limited. Empty for a link to a folder and for an upload request.
    pub files: Vec<SharedFileSummary>,
    /// When something was first downloaded completely.
    pub downloaded_at: Option<UnixMillis>,
    /// `active`, `expired`, `used-up`, or `suspended` while the account cannot log in or may not share.
    #[schemars(extend("enum" = ["active", "expired", "used-up", "suspended"]))]
    pub state: String,
    /// Whether the link requires a password.
    pub has_password: bool,
    /// Creation time (RFC 3339).
    pub created_at: String,
    /// Expiry time (RFC 3339).
    pub expires_at: String,
    /// The number of downloads or uploads so far. Without a maximum, it lags by a moment and omits uses without a quorum.
    pub uses: u32,
    /// Maximum number of downloads or uploads.
    pub max_uses: Option<u32>,
    /// Maximum size of each uploaded file in bytes.
    pub max_file_size: Option<u64>,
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

/// A change to the share links.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum ShareOp {
    /// Adds a link. The transaction must have a precondition on the owner, which could otherwise have been deleted.
    Create(Box<Share>),
    /// Counts one use of the link with this ID.
    Use(Name),
    /// Adds past uses to links without a maximum. Links that no longer exist are skipped.
    Count(Vec<(Name, u32)>),
    /// Records a first download. A repeated one is rejected as used up, so that only one node tells the owner.
    Downloaded {
        /// The link.
        id: Name,
        /// The file, or `None` for an archive of everything.
        file: Option<VirtualPath>,
        /// When the download ended.
        at: UnixMillis,
    },
    /// Removes the link with this ID.
    Revoke(Name),
}

/// All share links. Cloning is cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Shares {
    by_id: Table<Share, Arc<Share>>,
    by_account: OrdMap<AccountId, OrdSet<Name>>,
    by_expiry: OrdSet<(UnixMillis, Name)>,
}

impl Shares {
    /// Returns all links by ID, including expired ones that have not been removed yet.
    pub fn all(&self) -> &OrdMap<Name, Arc<Share>> {
        &self.by_id
    }

    /// Iterates over the links of `account`, ordered by ID.
    pub fn of_account<'a>(&'a self, account: &AccountId) -> impl Iterator<Item = &'a Arc<Share>> + use<'a> {
        let ids = self.by_account.get(account).into_iter().flatten();
        ids.filter_map(|id| self.by_id.get(id))
    }

    /// Counts the links of the selected accounts.
    pub fn count(&self, is_selected: impl Fn(&AccountId) -> bool) -> usize {
        let selected = self.by_account.iter().filter(|(account, _)| is_selected(account));
        selected.map(|(_, ids)| ids.len()).sum()
    }

    /// Applies `operation` at the time `now`. Creating a link also removes some that have expired.
    pub fn apply(&mut self, operation: &ShareOp, now: UnixMillis, changes: &mut Vec<Change>) -> Result<(), Violation> {
        match operation {
            ShareOp::Create(share) => {
                let expired = self.by_expiry.iter().take_while(|(expiry, _)| *expiry <= now);
                let expired: Vec<Name> = expired.take(PURGE_BATCH_SIZE).map(|(_, id)| id.clone()).collect();
                changes.extend(expired.iter().map(|id| self.remove(id)));

                let own = self.of_account(&share.owner()).filter(|own| now < own.expires_at);
                if own.count() >= MAX_SHARES_PER_ACCOUNT {
                    return Err(Violation::TooManyAccountShares);
                }
                if self.by_id.len() >= MAX_SHARES || self.by_id.contains_key(&share.id) {
                    return Err(Violation::TooManyShares);
                }

                changes.push(self.insert(Share::clone(share)));
            }
            ShareOp::Use(id) => {
                let share = self.by_id.get(id).ok_or(Violation::ShareRevoked)?;
                if share.is_used_up() {
                    return Err(Violation::ShareUsedUp);
                }

                let mut share = Share::clone(share);
                share.uses = share.uses.saturating_add(1);
                changes.push(self.insert(share));
            }
            ShareOp::Count(counts) => {
                for (id, count) in counts {
                    if let Some(mut share) = self.by_id.get(id).map(|share| Share::clone(share)) {
                        share.uses = share.uses.saturating_add(*count);
                        changes.push(self.insert(share));
                    }
                }
            }
            ShareOp::Downloaded { id, file, at } => {
                let share = self.by_id.get(id).ok_or(Violation::ShareRevoked)?;
                let next = share.after_download(file.as_ref(), *at).ok_or(Violation::ShareUsedUp)?;
                changes.push(self.insert(next));
            }
            ShareOp::Revoke(id) if self.by_id.contains_key(id) => changes.push(self.remove(id)),
            ShareOp::Revoke(_) => return Err(Violation::ShareRevoked),
        }

        Ok(())
    }

    /// Removes the links of an account.
    pub fn remove_account(&mut self, account: &AccountId, changes: &mut Vec<Change>) {
        let ids = self.by_account.get(account).cloned().unwrap_or_default();
        changes.extend(ids.iter().map(|id| self.remove(id)));
    }

    /// Removes the links that `is_selected`.
    pub fn remove_selected(&mut self, is_selected: impl Fn(&Share) -> bool, changes: &mut Vec<Change>) {
        let selected = self.by_id.values().filter(|share| is_selected(share));
        let ids = Vec::from_iter(selected.map(|share| share.id.clone()));
        changes.extend(ids.iter().map(|id| self.remove(id)));
    }

    /// Removes the links of all users of an identity provider.
    pub fn remove_provider(&mut self, provider: &Name, changes: &mut Vec<Change>) {
        for owner in self
            .by_account
            .clone()
            .keys()
            .filter(|owner| owner.provider.as_ref() == Some(provider))
        {
            self.remove_account(owner, changes);
        }
    }

    /// Removes all links, because a recovered or restored cluster may lack revocations and uses.
    pub(crate) fn reset(&mut self, changes: &mut Vec<Change>) {
        changes.extend(std::mem::take(self).by_id.keys().map(|id| Share::change(id, None)));
    }

    /// Loads a stored row. Returns `false` if the row is not a link.
    pub(crate) fn restore(&mut self, key: &[u8], row: &[u8]) -> Result<bool, CodecError> {
        Ok(Share::decode(key, row)?.map(|(_, share)| self.insert(share)).is_some())
    }

    fn insert(&mut self, share: Share) -> Change {
        let id = share.id.clone();
        let own = self.by_account.entry(share.owner()).or_default();
        own.insert(id.clone());
        self.by_expiry.insert((share.expires_at, id.clone()));
        self.by_id.put(id, share)
    }

    fn remove(&mut self, id: &Name) -> Change {
        if let Some(share) = self.by_id.get(id) {
            self.by_expiry.remove(&(share.expires_at, id.clone()));
            let own = self.by_account.remove(&share.owner()).unwrap_or_default().without(id);
            if !own.is_empty() {
                self.by_account.insert(share.owner(), own);
            }
        }
        self.by_id.delete(id)
    }
}
