//! Reads what an event says about a file.

use argosy_events::tracking::{FileCopy, LocationRole, PendingTransfer, Placement, Tracking};
use argosy_model::catalog::StoragePath;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use serde::{Deserialize, Serialize};

/// A copy that has appeared or gone.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Movement {
    /// The copy.
    pub placement: Placement,
    /// Whether it is there now.
    pub is_present: bool,
}

/// The fields of the events of sessions and transfers.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct FileEvent {
    pub event: String,
    pub outcome: String,
    pub reason: Option<String>,
    pub tracking_id: Option<String>,
    pub sender: Option<String>,
    pub tenant: Option<Name>,
    account: Option<String>,
    provider: Option<String>,
    pub transfer: Option<Name>,
    pub storage: Option<Name>,
    pub path: Option<String>,
    path_hex: Option<String>,
    storage_path: Option<String>,
    storage_path_hex: Option<String>,
    target_storage: Option<Name>,
    target: Option<String>,
    target_hex: Option<String>,
    target_storage_path: Option<String>,
    target_storage_path_hex: Option<String>,
    pub size: Option<u64>,
    pub bytes: u64,
    pub sha256: Option<String>,
    pub via: String,
    pub action: String,
    pub destination: Option<String>,
    pub destinations: Vec<String>,
    pub members: Vec<String>,
    pub pending: Vec<PendingTransfer>,
    pub partial: bool,
    pub marker: bool,
    pub resend: bool,
    pub copied: bool,
    after_download: bool,
}

fn locate(storage: &Option<Name>, text: &Option<String>, hex: &Option<String>) -> Option<StoragePath> {
    let bytes = hex.as_ref().and_then(|hex| hex::decode(hex).ok());
    let path = VirtualPath::parse(bytes.as_deref().unwrap_or(text.as_ref()?.as_bytes())).ok()?;
    Some(StoragePath {
        storage: storage.clone()?,
        path,
    })
}

impl FileEvent {
    /// Returns the account in the form of `sender`.
    pub fn account(&self) -> Option<String> {
        let name = self.account.clone()?;
        Some(match &self.provider {
            Some(provider) => format!("{provider}/{name}"),
            None => name,
        })
    }

    /// Returns where the file is. In the events of sessions, `path` is what the account sees.
    pub fn location(&self) -> Option<StoragePath> {
        locate(&self.storage, &self.storage_path, &self.storage_path_hex).or_else(|| {
            self.transfer
                .as_ref()
                .and(locate(&self.storage, &self.path, &self.path_hex))
        })
    }

    /// Returns where it was moved or delivered to.
    pub fn target(&self) -> Option<StoragePath> {
        match self.transfer {
            Some(_) => locate(&self.target_storage, &self.target, &self.target_hex),
            None => locate(
                &self.target_storage,
                &self.target_storage_path,
                &self.target_storage_path_hex,
            ),
        }
    }

    pub fn is_complete_download(&self) -> bool {
        self.event == "file-downloaded" && self.outcome == "success" && self.size.is_some_and(|size| self.bytes >= size)
    }

    /// Returns the copies that the event removes and creates.
    pub fn movements(&self, time: UnixMillis) -> Vec<Movement> {
        use LocationRole::{Archived, Delivered, Found, Uploaded};

        let (Some(id), Some(size)) = (&self.tracking_id, self.size) else {
            return Vec::new();
        };
        let (from, to, role) = match self.event.as_str() {
            "transfer-failed" if self.target.is_some() => (self.location(), self.target(), Archived),
            _ if self.outcome != "success" => return Vec::new(),
            "file-uploaded" => (None, self.location(), Uploaded),
            "file-arrived" if matches!(self.via.as_str(), "edit" | "link") => (None, self.location(), Uploaded),
            "file-found" => (None, self.location(), Found),
            "renamed" if self.after_download => (self.location(), self.target(), Archived),
            "renamed" | "file-moved" | "file-deleted" => (self.location(), self.target(), Uploaded),
            "transfer-delivered" if !self.marker => (None, self.target(), Delivered),
            "transfer-completed" if self.action != "kept" => (self.location(), self.target(), Archived),
            _ => return Vec::new(),
        };
        let movement = |location: Option<StoragePath>, is_present| {
            let copy = FileCopy {
                location: location?,
                role,
                size,
                since: time,
            };
            let tracking = Tracking {
                id: id.clone(),
                sender: self.sender.clone(),
            };
            Some(Movement {
                placement: Placement { tracking, copy },
                is_present,
            })
        };
        movement(from, false).into_iter().chain(movement(to, true)).collect()
    }
}
