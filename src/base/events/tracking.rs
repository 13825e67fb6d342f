//! The tracking IDs that events carry, and the state of a file that follows from its events.

use argosy_model::catalog::tables::change_requests::ADMINISTRATOR_SENDER;
use argosy_model::catalog::{Kind, ObjectId, StoragePath, TenantSet, View};
use argosy_model::clock::UnixMillis;
use argosy_model::health::Explanation;
use argosy_model::ids::Name;
use argosy_util::crypto::{random, sha256};
use argosy_util::task::dyn_async;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Event;
use crate::partners::RelatedPartner;

/// What every event about a file says about its identity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tracking {
    /// 20 hexadecimal digits. They start with the time, so that the IDs of recent files are close together in the index.
    #[serde(rename = "tracking_id")]
    pub id: String,
    /// The account that uploaded the file, `PROVIDER/NAME` for an external user, or `administrator:NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sender: Option<String>,
    /// The ID of that account or user, which a later one of the same name does not have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sender_id: Option<ObjectId>,
}

impl Tracking {
    /// Identifies a new file from `sender`. Returns `None` if the system has no random numbers.
    pub fn generate(now: UnixMillis, sender: String, sender_id: Option<ObjectId>) -> Option<Self> {
        Some(Self {
            sender: Some(sender),
            sender_id,
            ..Self::derive(now, &random::<8>().ok()?)
        })
    }

    /// Identifies a new file that the administrator `name` uploads.
    pub fn for_administrator(now: UnixMillis, name: &str) -> Option<Self> {
        Self::generate(now, format!("{ADMINISTRATOR_SENDER}{name}"), None)
    }

    /// Returns the administrator who has uploaded the file. An account that imitates the name has a `sender_id`.
    pub fn administrator(&self) -> Option<&str> {
        if self.sender_id.is_some() {
            return None;
        }
        self.sender.as_deref()?.strip_prefix(ADMINISTRATOR_SENDER)
    }

    /// Identifies a file without a sender, in the same way on every node.
    pub fn derive(arrived: UnixMillis, identity: &[u8]) -> Self {
        let id = format!(
            "{:08x}{}",
            (arrived.0 / 1000) as u32,
            hex::encode(&sha256(identity)[..6])
        );
        Self {
            id,
            sender: None,
            sender_id: None,
        }
    }

    /// Returns the start of the second in which the file got its ID.
    pub fn time(&self) -> Option<UnixMillis> {
        Self::time_of(&self.id)
    }

    /// Like [`time`](Self::time), for the tracking ID `id`.
    pub fn time_of(id: &str) -> Option<UnixMillis> {
        let seconds = u32::from_str_radix(id.get(..8)?, 16).ok()?;
        Some(UnixMillis(i64::from(seconds) * 1000))
    }

    /// Returns whether both were derived from the same identity, at any time.
    pub fn is_derived_like(&self, other: &Self) -> bool {
        self.id.get(8..) == other.id.get(8..)
    }

    /// Returns the partners that have sent the file or what it was made from, however many transfers lie in between.
    /// Enabled ones may be missing.
    pub async fn sending_partners(&self, tracker: &dyn Tracker, view: &View) -> Vec<ObjectId> {
        // Avoid the index for a file from one of our accounts, unless a disabled partner's AS2 messages arrive there.
        if let Some(account) = self.sender.as_deref().and_then(|name| view.account(name))
            && self.sender_id.is_none_or(|id| id == account.id)
            && !view.partners.suspended().any(|partner| {
                let as2 = partner.spec.as2.as_ref();
                as2.is_some_and(|as2| as2.receive.account.as_deref() == Some(&account.name))
            })
        {
            let partner = view.partner_of(Kind::Account, account.name.as_str());
            return Vec::from_iter(partner.map(|partner| partner.id));
        }

        tracker.sending_partners(vec![self.id.clone()]).await
    }
}

/// A transfer whose source selects a file that has just appeared.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingTransfer {
    /// The transfer.
    pub transfer: Name,
    /// The destinations that are to get the file.
    pub destinations: Vec<String>,
}

/// Why a file is at a location.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LocationRole {
    /// An account uploaded or moved it there.
    Uploaded,
    /// A transfer found it there.
    Found,
    /// A transfer delivered it there.
    Delivered,
    /// It was moved there after its delivery, its failure or its download.
    Archived,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// A copy of a tracked file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FileCopy {
    /// Where it is.
    pub location: StoragePath,
    /// Why it is there.
    pub role: LocationRole,
    /// Its size in bytes.
    pub size: u64,
    /// When it got there.
    pub since: UnixMillis,
}

/// The file that is at a location.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The file.
    pub tracking: Tracking,
    /// Its copy there.
    pub copy: FileCopy,
    /// Where it was before, if it was renamed or moved there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renamed_from: Option<StoragePath>,
}

/// The index cannot answer yet, for example because it is being rebuilt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotIndexed;

/// Knows which file is where. A lookup that fails finds nothing, because no file operation may depend on tracking.
#[dyn_async]
pub trait Tracker: Send + Sync {
    /// Learns from an event that this node records. Does not block.
    fn observe(&self, event: &Event);

    /// Returns the file at `location`.
    async fn find(&self, location: &StoragePath) -> Option<Placement>;

    /// Like [`find`](Self::find), for a decision that depends on who has sent the file. `None` means that no file has been
    /// recorded there since `since`.
    ///
    /// # Errors
    /// Fails if the index does not have the events of that period within a few seconds.
    async fn find_since(&self, location: &StoragePath, since: UnixMillis) -> Result<Option<Placement>, NotIndexed>;

    /// Returns up to `limit` of the files below `folder`.
    async fn find_below(&self, folder: &StoragePath, limit: usize) -> Vec<Placement>;

    /// Returns a page of the files that this account has sent, or `None` if they cannot be listed at the moment.
    async fn sent_by(&self, account: ObjectId, after: Option<&str>) -> Option<TrackedFiles>;

    /// Returns the file `id`, with everything that this node has recorded so far.
    ///
    /// # Errors
    /// Fails while the index is being rebuilt. A decision that depends on the file must then wait.
    async fn file(&self, id: &str) -> Result<Option<TrackedFile>, NotIndexed>;

    /// Returns the partners that have sent the files `ids`, or the files from which these archives and markers were made.
    /// While a partner is disabled, it waits until the index can tell.
    async fn sending_partners(&self, ids: Vec<String>) -> Vec<ObjectId>;

    /// Returns the partners out of whose folders an administrator has moved the file that is now `placed`.
    ///
    /// # Errors
    /// Fails if the index does not have the file's events within a few seconds.
    async fn former_owners(&self, placed: &Placement) -> Result<Vec<ObjectId>, NotIndexed>;
}

/// The state of a file, or of its delivery to one destination. The most urgent comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TrackingState {
    /// The upload was refused.
    Rejected,
    /// It is unknown whether the destination has the file.
    InDoubt,
    /// A transfer has given up.
    Failed,
    /// A transfer has yet to deliver it.
    Waiting,
    /// The destination has it.
    Delivered,
    /// It was downloaded completely.
    Collected,
    /// It was not sent, because the destination had a file of that name or an administrator skipped it.
    Skipped,
    /// It is stored, and no transfer selects it.
    Arrived,
    /// It was deleted or replaced without having been delivered or collected.
    Deleted,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

impl TrackingState {
    /// All states, in the order in which a file usually reaches them.
    pub const ALL: [Self; 9] = [
        Self::Arrived,
        Self::Rejected,
        Self::Waiting,
        Self::Delivered,
        Self::Failed,
        Self::InDoubt,
        Self::Skipped,
        Self::Collected,
        Self::Deleted,
    ];

    /// Returns whether a transfer waits for an operator.
    pub fn is_held(self) -> bool {
        matches!(self, Self::InDoubt | Self::Failed)
    }
}

impl std::fmt::Display for TrackingState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

/// A file, from its arrival on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrackedFile {
    /// The tracking ID.
    pub id: String,
    /// The last name that its sender gave it.
    pub name: String,
    /// The account that uploaded it; null if a transfer found it.
    pub sender: Option<String>,
    /// The ID of that account. It is known only within a node.
    #[serde(skip)]
    pub sender_id: Option<ObjectId>,
    /// The tenants whose accounts or transfers have handled it.
    #[serde(default, skip_serializing_if = "TenantSet::is_empty")]
    pub tenants: TenantSet,
    /// The partners from and to which it goes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub partners: Vec<Name>,
    /// The one among them that has sent it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_partner: Option<Name>,
    /// The storage on which it arrived.
    pub storage: Option<Name>,
    /// The size in bytes. For a rejected file, the bytes that were received.
    pub size: u64,
    /// The SHA-256 in hexadecimal, once a transfer has read the file or if `audit.hash_files` is on.
    pub sha256: Option<String>,
    /// When it arrived.
    pub arrived_at: UnixMillis,
    /// The most urgent state among its deliveries, if it has any.
    pub state: TrackingState,
    /// Why it has that state, if something went wrong.
    pub reason: Option<String>,
    /// Why it waits or needs a person, and what can be done. Only the admin API sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub explanation: Option<Explanation>,
    /// Up to 1,100 of its copies, the latest first. Changes made outside Argosy are not known.
    pub copies: Vec<FileCopy>,
    /// The state for each destination.
    pub deliveries: Vec<Delivery>,
    /// Up to 1,100 of the accounts that have downloaded all of it.
    pub downloads: Vec<Download>,
    /// The administrators who have renamed or moved it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub renamed_by: Vec<String>,
    /// The administrator who has last asked to send it again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resent_by: Option<String>,
}

/// Which way a file goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Direction {
    /// It comes from a partner.
    #[serde(rename = "in")]
    Inbound,
    /// It goes to a partner.
    #[serde(rename = "out")]
    Outbound,
}

impl std::fmt::Display for Direction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

impl TrackedFile {
    /// Returns `None` if it concerns no partner. A file from one partner to another is inbound.
    pub fn direction(&self) -> Option<Direction> {
        match self.from_partner {
            Some(_) => Some(Direction::Inbound),
            None => (!self.partners.is_empty()).then_some(Direction::Outbound),
        }
    }

    /// Returns what events say about the file's identity.
    pub fn tracking(&self) -> Tracking {
        Tracking {
            id: self.id.clone(),
            sender: self.sender.clone(),
            sender_id: self.sender_id,
        }
    }

    /// Iterates over the downloads of the copy at `location`. They stay with a copy that an administrator renames in its
    /// folder, or moves to the same folder on another storage.
    pub fn downloads_at(&self, location: &StoragePath) -> impl Iterator<Item = &Download> {
        let has_followed = move |earlier: &StoragePath| {
            !self.renamed_by.is_empty()
                && earlier.path.parent() == location.path.parent()
                && self.copies.iter().all(|copy| copy.location != *earlier)
        };
        let downloads = self.downloads.iter();
        downloads.filter(move |download| download.location == *location || has_followed(&download.location))
    }

    /// Returns when the last destination first got the file, if every destination has it.
    pub fn delivered_at(&self) -> Option<UnixMillis> {
        let needed = self
            .deliveries
            .iter()
            .filter(|delivery| delivery.state != TrackingState::Skipped || delivery.delivered_at.is_some());
        needed
            .map(|delivery| delivery.delivered_at)
            .collect::<Option<Vec<_>>>()?
            .into_iter()
            .max()
    }
}

/// The delivery of a file to one destination of a transfer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Delivery {
    /// The transfer.
    pub transfer: Name,
    /// The destination as `STORAGE:PATH`, followed by its name template if it has one. One partner of a group is
    /// `partner-group:GROUP/PARTNER`.
    pub destination: String,
    /// That partner of a group, or the one that the file's key has named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recipient: Option<Name>,
    /// The partner that had the destination or else the transfer at that time. It is known only within a node.
    #[serde(skip)]
    pub partner: Option<RelatedPartner>,
    /// The state.
    pub state: TrackingState,
    /// Why the last attempt failed, or why the file was skipped.
    pub reason: Option<String>,
    /// Whether it waits until an administrator releases it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_release: bool,
    /// Why it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<argosy_model::hold::HoldReason>,
    /// The tracking ID of the file whose content it has, if it was held as a repeat.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub original: Option<String>,
    /// When the state last changed.
    pub changed_at: UnixMillis,
    /// When the destination first got the file.
    pub delivered_at: Option<UnixMillis>,
    /// When an administrator last had it sent again.
    pub resent_at: Option<UnixMillis>,
    /// When that resend was given up. The state and its time are then those of the first delivery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resend_given_up_at: Option<UnixMillis>,
    /// The last file that was published there.
    pub target: Option<StoragePath>,
    /// What the transfer took from its source. It differs from what arrived if an earlier transfer has steps.
    pub source: DeliverySource,
}

/// A file in the source of a transfer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct DeliverySource {
    /// Where it was.
    pub location: StoragePath,
    /// The size in bytes.
    pub size: u64,
    /// The SHA-256 in hexadecimal, if it is known.
    pub sha256: Option<String>,
}

/// The last complete download of a copy by an account.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Download {
    /// The account, or the owner of the share link.
    pub account: String,
    /// The copy.
    pub location: StoragePath,
    /// When the download ended.
    pub time: UnixMillis,
    /// The partner of the account at that time. It is known only within a node.
    #[serde(skip)]
    pub partner: Option<RelatedPartner>,
}

/// One page of files, the newest first.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct TrackedFiles {
    /// The files.
    pub files: Vec<TrackedFile>,
    /// Why files may be missing or out of date, such as a node whose latest events are not here.
    pub gaps: Vec<String>,
    /// The value of `after` for the next page, if there may be one.
    pub next: Option<String>,
}
