//! Knows when a sender is done with a file, and until when it may still change it.
//!
//! A node remembers the latest uploads through it. It tells the transfers whenever the sender's progress changes, and the
//! other nodes ask it about a file when the sender continues through them. Nothing here is replicated: without it, a transfer
//! waits for `stable_for`, and the sender has only its grants.
//!
//! No node withdraws what another one remembers, and in a bucket two files with the same content look alike. So each upload,
//! rename and removal leaves an entry for its location, and the latest entry counts.

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use argosy_events::tracking::{Placement, Tracking};
use argosy_model::catalog::{ObjectId, StoragePath, TransferSource};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_node::peers::{PeerRoute, PeerRouter};
use argosy_storage::{Attributes, FileVersion, Location, NewName};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::allowance::Purpose;
use super::contention;
use crate::context::OpContext;
use crate::events::tracking::stored_at;
use crate::limits::{MAX_HANDOVER_DELAY, MAX_RECENT_UPLOADS, RECENT_UPLOAD_QUERY_TIMEOUT, RECENT_UPLOAD_TTL};
use crate::{FileType, Inner, OPEN_UPLOADS, Vfs};

/// Asks a node for an account's upload at a location.
const ROUTE: PeerRoute<(ObjectId, StoragePath), Option<RecentUpload>> = PeerRoute::new("recent-upload");

/// Receives the storage of a file that has arrived, and again whenever its [`Handover`] changes. It must not block.
pub type ArrivalHook = Box<dyn Fn(&Name, FileArrival) + Send + Sync>;

/// A complete file that has appeared on a storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileArrival {
    /// Its path on the storage.
    pub path: VirtualPath,
    /// `None` if no client is involved, as when a transfer has published the file.
    pub handover: Option<Handover>,
}

impl From<VirtualPath> for FileArrival {
    /// Describes a file that no client is working on.
    fn from(path: VirtualPath) -> Self {
        Self { path, handover: None }
    }
}

/// How far a sender is with its file. Of two values for one path, the greater one is the later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Handover {
    /// When the file got its name. It is compared first, so that using an earlier file has no effect on a later one.
    pub arrived: UnixMillis,
    /// When the sender last used the file.
    pub used: UnixMillis,
    /// Whether the file is there. Otherwise it has been removed, or has got another name.
    pub is_present: bool,
    /// When the sender renamed the file or left.
    pub finished: Option<UnixMillis>,
    /// The size of the file in bytes.
    pub size: u64,
}

impl Handover {
    /// Describes a file that has arrived `now`, and whose sender is still connected.
    pub fn new(size: u64, now: UnixMillis) -> Self {
        Self {
            arrived: now,
            used: now,
            is_present: true,
            finished: None,
            size,
        }
    }

    /// Returns when a transfer with this `source` takes the file.
    pub fn due(&self, source: &TransferSource) -> UnixMillis {
        // The marker says when the sender is done.
        if source.marker.is_some() {
            return self.arrived;
        }

        let quiet = self.used + source.stable_for.0;
        match self.finished {
            Some(finished) => quiet.min(finished + source.linger.0),
            None => quiet,
        }
    }
}

/// How a client has left. A connection that has broken is neither, because its client may come back to finish a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Departure {
    /// It has logged out, which hands its files over.
    Logout,
    /// It has closed a connection of a protocol without a logout. It may have missed the last response, so it can still
    /// repeat an upload until a transfer takes the file.
    Close,
}

/// A file that an account has recently written, renamed or removed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RecentUpload {
    /// `None` if the file is gone, or some of its content may be another sender's.
    version: Option<FileVersion>,
    pub tracking: Option<Tracking>,
    pub handover: Handover,
    /// Whether its name is final, and it is no placeholder.
    pub has_arrived: bool,
    /// Whether the sender has declared it complete.
    pub is_handed_over: bool,
}

impl RecentUpload {
    /// Describes a file that the account has uploaded `at` a time, and that has not arrived yet.
    pub fn new(file: &Attributes, tracking: Option<Tracking>, at: UnixMillis) -> Self {
        Self {
            version: Some(FileVersion::of(file)),
            tracking,
            handover: Handover::new(file.size, at),
            has_arrived: false,
            is_handed_over: false,
        }
    }

    /// Returns whether `file`, which is at `location`, is this upload.
    fn is(&self, location: &Location, file: &Attributes) -> bool {
        self.version.is_some_and(|version| has_version(location, file, version))
    }
}

/// Returns whether `file`, which is at `location`, has the content of `version`.
pub(crate) fn has_version(location: &Location, file: &Attributes, mut version: FileVersion) -> bool {
    // A rename in a bucket changes the time. There, the identity follows from the content.
    if !location.mounted.storage.spec.capabilities().file_ids && version.identity != 0 {
        version.modified = file.modified;
    }
    file.file_type == FileType::File && FileVersion::of(file) == version
}

/// A connection, by its service and its client's address.
type Connection = (Name, SocketAddr);

/// The recent uploads through this node.
#[derive(Default)]
pub(crate) struct RecentUploads(Mutex<Table>);

#[derive(Default)]
struct Table {
    accounts: HashMap<ObjectId, AccountUploads>,
    /// The files of the clients that are still connected, the oldest first.
    connections: HashMap<Connection, VecDeque<(UnixMillis, ObjectId, StoragePath)>>,
    next_sweep: Option<UnixMillis>,
}

#[derive(Default)]
struct AccountUploads {
    by_location: HashMap<StoragePath, (UnixMillis, RecentUpload)>,
    by_age: VecDeque<(UnixMillis, StoragePath)>,
}

impl AccountUploads {
    fn expire(&mut self, now: UnixMillis) {
        while let Some((time, _)) = self.by_age.front()
            && (self.by_age.len() > MAX_RECENT_UPLOADS || *time + RECENT_UPLOAD_TTL <= now)
            && let Some((time, location)) = self.by_age.pop_front()
        {
            if self
                .by_location
                .get(&location)
                .is_some_and(|(latest, _)| *latest == time)
            {
                self.by_location.remove(&location);
            }
        }
    }
}

impl Table {
    fn get(&mut self, account: ObjectId, location: &StoragePath, now: UnixMillis) -> Option<&mut RecentUpload> {
        let uploads = self.accounts.get_mut(&account)?;
        uploads.expire(now);
        uploads.by_location.get_mut(location).map(|(_, upload)| upload)
    }

    fn insert(&mut self, account: ObjectId, location: StoragePath, upload: RecentUpload, now: UnixMillis) {
        if self.next_sweep.is_none_or(|time| time <= now) {
            self.sweep(now);
        }

        let uploads = self.accounts.entry(account).or_default();
        uploads.by_age.push_back((now, location.clone()));
        uploads.by_location.insert(location, (now, upload));
        uploads.expire(now);
    }

    /// Forgets the accounts that are idle, and the connections that have broken.
    fn sweep(&mut self, now: UnixMillis) {
        const INTERVAL: Duration = Duration::from_secs(60);
        self.next_sweep = Some(now + INTERVAL);

        self.accounts.retain(|_, uploads| {
            uploads.expire(now);
            !uploads.by_age.is_empty()
        });
        self.connections.retain(|_, files| {
            files.retain(|(used, ..)| *used + RECENT_UPLOAD_TTL > now);
            !files.is_empty()
        });
    }
}

impl Inner {
    pub(crate) fn announce_arrival(&self, storage: &Name, arrival: FileArrival) {
        if let Some(hook) = self.hooks.arrival_hook.as_ref() {
            hook(storage, arrival);
        }
    }

    fn announce_handover(&self, location: StoragePath, handover: Handover) {
        let arrival = FileArrival {
            path: location.path,
            handover: Some(handover),
        };
        self.announce_arrival(&location.storage, arrival);
    }

    pub(super) fn recent_upload(&self, account: ObjectId, location: &StoragePath) -> Option<RecentUpload> {
        let mut table = self.recent_uploads.0.lock();
        table.get(account, location, self.clock.now()).cloned()
    }
}

impl Vfs {
    /// Answers the other nodes' questions about recent and open uploads.
    pub fn add_route(&self, router: &mut PeerRouter) {
        router.add(ROUTE, self, |vfs, _, (account, location)| async move {
            Ok(vfs.inner.recent_upload(account, &location))
        });
        router.add(contention::ROUTE, self, |vfs, _, question| async move {
            Ok(vfs.inner.answer(&question, &[]))
        });
        router.add(OPEN_UPLOADS, self, |vfs, _, accounts| async move {
            Ok(vfs.inner.open_uploads.list(&accounts))
        });
    }

    /// Returns a handle for a protocol in which a sender never comes back to a file.
    #[must_use]
    pub fn with_immediate_handover(&self) -> Self {
        Self {
            hands_over_at_once: true,
            ..self.clone()
        }
    }

    /// Notes that the client at `peer` has left `service`, and so has finished its files.
    pub fn note_departure(&self, service: &Name, peer: SocketAddr, departure: Departure) {
        let now = self.inner.clock.now();
        let mut table = self.inner.recent_uploads.0.lock();
        let files = table.connections.remove(&(service.clone(), peer)).unwrap_or_default();

        let mut finished = Vec::new();
        for (used, account, location) in files {
            // Another connection may have used the file since.
            if let Some(upload) = table.get(account, &location, now)
                && upload.has_arrived
                && upload.handover.used == used
            {
                upload.handover.finished = Some(now);
                upload.is_handed_over |= departure == Departure::Logout;
                finished.push((location, upload.handover));
            }
        }
        drop(table);

        for (location, handover) in finished {
            self.inner.announce_handover(location, handover);
        }
    }
}

impl OpContext {
    fn account_object(&self) -> Option<ObjectId> {
        self.session.object_id(&(self.inner.view)())
    }

    /// Remembers a file whose content is all the account's own.
    pub(crate) fn remember_upload(&self, location: &Location, upload: RecentUpload) {
        if let Some((account, location)) = self.account_object().zip(stored_at(location))
            && !self.session.is_visitor()
        {
            let mut table = self.inner.recent_uploads.0.lock();
            table.insert(account, location, upload, self.inner.clock.now());
        }
    }

    /// Remembers that the account has changed the time of `upload`, which is now `file`.
    pub(crate) fn remember_time(&self, location: &Location, mut upload: RecentUpload, file: &Attributes) {
        let modified = file.modified;
        upload.version = upload.version.map(|version| FileVersion { modified, ..version });
        self.remember_upload(location, upload);
    }

    /// Notes that a file of `size` bytes has arrived, and tells the transfers. A rename finishes it.
    pub(crate) fn note_arrival(&self, location: StoragePath, size: u64, is_renamed: bool) {
        let now = self.inner.clock.now();
        let account = self.account_object();
        let known = account.and_then(|account| self.inner.recent_upload(account, &location));

        // A browser sends each file in one go, and stays connected for long.
        let is_browser = self.session.web_session().is_some() || self.session.is_visitor();
        let is_finished = is_renamed || is_browser || self.hands_over_at_once;
        let upload = RecentUpload {
            version: known.as_ref().and_then(|known| known.version),
            tracking: self.tracking.clone(),
            handover: Handover {
                finished: is_finished.then_some(now),
                ..Handover::new(size, now)
            },
            has_arrived: true,
            is_handed_over: is_finished || known.is_some_and(|known| known.is_handed_over),
        };

        self.note_progress(location, upload);
    }

    /// Notes that the account works on a file again that it has not handed over, so that the transfers go on waiting.
    pub(crate) fn note_use(&self, location: &Location) -> Option<()> {
        let stored = stored_at(location)?;
        let mut upload = self.inner.recent_upload(self.account_object()?, &stored)?;
        self.changeable_until(location, &upload)?;

        let now = self.inner.clock.now();
        if upload.has_arrived && now < upload.handover.arrived + MAX_HANDOVER_DELAY {
            upload.handover.used = now;
            upload.handover.finished = None;
            self.extend_allowance(location, &upload);
            self.note_progress(stored, upload);
        }
        Some(())
    }

    /// Notes that the file at `location` has been removed or renamed.
    pub(crate) fn note_removal(&self, location: StoragePath) {
        let now = self.inner.clock.now();
        let handover = Handover {
            is_present: false,
            ..Handover::new(0, now)
        };

        if let Some(account) = self.account_object() {
            let removed = RecentUpload {
                version: None,
                tracking: None,
                handover,
                has_arrived: false,
                is_handed_over: false,
            };
            let mut table = self.inner.recent_uploads.0.lock();
            table.insert(account, location.clone(), removed, now);
        }

        self.inner.announce_handover(location, handover);
    }

    fn note_progress(&self, location: StoragePath, upload: RecentUpload) {
        let handover = upload.handover;

        if let Some(account) = self.account_object() {
            let mut table = self.inner.recent_uploads.0.lock();
            table.insert(account, location.clone(), upload, handover.used);

            if handover.finished.is_none() {
                let connection = (self.session.service.clone(), self.peer);
                let files = table.connections.entry(connection).or_default();
                files.drain(..files.len().saturating_sub(MAX_RECENT_UPLOADS - 1));
                files.push_back((handover.used, account, location.clone()));
            }
        }

        self.inner.announce_handover(location, handover);
    }

    /// Returns what the other nodes remember about an account and a location.
    async fn ask_others(&self, question: &(ObjectId, StoragePath)) -> Vec<RecentUpload> {
        // A change must rely on the answers to its declaration, because only those account for a node that is missing.
        if let Some(change) = self.declared_change(&question.1) {
            return change.uploads().to_vec();
        }

        let Some(node) = &self.inner.hooks.node else {
            return Vec::new();
        };

        let responses = node.call_others(ROUTE, question, RECENT_UPLOAD_QUERY_TIMEOUT).await;
        Vec::from_iter(responses.into_iter().filter_map(|response| response.result.ok()?))
    }

    /// Returns whether the account may have removed `upload` from `location`, or handed over a later file there.
    pub(super) async fn is_superseded(&self, location: &Location, upload: &RecentUpload) -> bool {
        let Some(question) = self.account_object().zip(stored_at(location)) else {
            return true;
        };
        if self.may_be_outdated(location, upload) {
            return true;
        }

        let mut known = self.ask_others(&question).await;
        known.extend(self.inner.recent_upload(question.0, &question.1));

        known.iter().any(|other| {
            other.handover.arrived > upload.handover.arrived && (other.is_handed_over || other.version.is_none())
        })
    }

    /// Returns what the nodes remember about `file`, which is or was at `location`, if the account has uploaded it.
    pub(crate) async fn find_upload(
        &self,
        location: &Location,
        file: &Attributes,
        purpose: Purpose,
    ) -> Option<RecentUpload> {
        if self.session.is_visitor() || file.file_type != FileType::File {
            return None;
        }

        let question = (self.account_object()?, stored_at(location)?);
        let mut known = Vec::from_iter(self.inner.recent_upload(question.0, &question.1));

        // Only a change needs the latest state, because the file may have been handed over through another node.
        let is_answered = purpose != Purpose::Change && known.iter().any(|upload| upload.is(location, file));
        if !is_answered {
            known.extend(self.ask_others(&question).await);
        }

        let relevant = known
            .iter()
            .filter(|upload| upload.version.is_none() || upload.is(location, file));
        let mut upload = relevant.max_by_key(|upload| upload.handover)?.clone();
        upload.version?;

        for other in &known {
            if other.tracking == upload.tracking {
                upload.is_handed_over |= other.is_handed_over;
                upload.handover = upload.handover.max(other.handover);
            }
        }

        let is_outdated = purpose == Purpose::Change && self.may_be_outdated(location, &upload);
        (!is_outdated).then_some(upload)
    }

    /// Lets the account's upload at `from` follow a rename, and returns its identity.
    pub(crate) async fn follow_rename(
        &self,
        from: &VirtualPath,
        renamed: &NewName,
        placed: Option<&Placement>,
    ) -> Option<Tracking> {
        // Spare the other nodes the question if the file is known to be old, or another sender's.
        let now = self.inner.clock.now();
        if placed.is_none() && renamed.attributes.as_ref()?.changed + RECENT_UPLOAD_TTL < now {
            return None;
        }
        if placed.is_some_and(|placed| {
            placed.copy.since + RECENT_UPLOAD_TTL < now || placed.tracking.sender_id != self.account_object()
        }) {
            return None;
        }

        let from = self.resolve(self.locate_mounted(from)?).await;
        let file = renamed.attributes.as_ref()?;

        // A final name hands the file over anyway. A temporary one does not take back a file that has been handed over.
        let is_final = self.is_final_name(&renamed.location.path);
        let purpose = if is_final { Purpose::Describe } else { Purpose::Change };
        let mut upload = self.find_upload(&from, file, purpose).await?;
        upload.is_handed_over = self.changeable_until(&from, &upload).is_none();
        upload.has_arrived = false;
        upload.handover.arrived = now;

        let tracking = upload.tracking.clone();
        self.remember_upload(&renamed.location, upload);
        tracking
    }
}
