//! Describes a link for its owner and for administrators.

use serde::{Deserialize, Serialize};

use super::{EndedShare, FolderProgress, ReceivedFile, Share};
use crate::catalog::{Account, View};
use crate::clock::UnixMillis;
use crate::identity::effective_account;

impl EndedShare {
    /// Describes the link as it was at its end.
    pub fn summary(&self, view: &View) -> ShareSummary {
        let state = if self.is_revoked { "revoked" } else { "expired" };
        ShareSummary {
            state: state.to_owned(),
            expires_at: self.ended_at.to_rfc3339(),
            folder: self.folder,
            ..self.share.summary(view, self.ended_at)
        }
    }
}

impl Share {
    /// Describes the link at the time `now`.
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
            folder: self.folder_progress(),
            received: self
                .activity
                .iter()
                .flat_map(|activity| activity.received.clone())
                .collect(),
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
    /// For a link to a folder, how much of it was downloaded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub folder: Option<FolderProgress>,
    /// For an upload request, the latest 100 files that were uploaded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub received: Vec<ReceivedFile>,
    /// `active`, `expired`, `revoked`, `used-up`, or `suspended` while the account cannot log in or may not share.
    #[schemars(extend("enum" = ["active", "expired", "revoked", "used-up", "suspended"]))]
    pub state: String,
    /// Whether the link requires a password.
    pub has_password: bool,
    /// Creation time (RFC 3339).
    pub created_at: String,
    /// When it expires, or has ended (RFC 3339).
    pub expires_at: String,
    /// The number of downloads or uploads so far. Without a maximum, it lags by a moment and omits uses without a quorum.
    pub uses: u32,
    /// Maximum number of uploads, or of downloads of each file.
    pub max_uses: Option<u32>,
    /// Maximum size of each uploaded file in bytes.
    pub max_file_size: Option<u64>,
}
