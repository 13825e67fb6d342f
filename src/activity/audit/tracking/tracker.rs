//! Tells sessions and transfers which file is at a location, so that their events can carry its tracking ID.
//!
//! The index is up to a few seconds behind. So each node remembers the latest movements, and sends its own to the other nodes at
//! once. Nothing waits for that, and nothing is lost with it that the journals do not bring later.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use argosy_cluster::NodeId;
use argosy_events::tracking::{NotIndexed, Placement, TrackedFile, TrackedFiles, Tracker};
use argosy_events::{Event, Stage};
use argosy_model::catalog::{ObjectId, StoragePath};
use argosy_model::clock::UnixMillis;
use argosy_node::NodeHandle;
use argosy_node::peers::{PeerRoute, PeerRouter};
use argosy_util::task::dyn_async;
use parking_lot::Mutex;
use rusqlite::params;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::movement::{Movement, movements};
use super::state::FileRow;
use super::{FileCursor, FileSearch, Viewer, copies, keys_below, location_key};
use crate::AuditIndex;
use crate::search::limits::QUEUE_TIMEOUT;

const ROUTE: PeerRoute<Vec<Movement>, ()> = PeerRoute::new("file-movements");

/// How long a movement is remembered.
const MAX_AGE: Duration = Duration::from_secs(60);

/// Maximum [size](size_of_movement) of the movements that are remembered, and of those that wait for one member.
const MAX_RECENT_BYTES: usize = 16 << 20;
const MAX_UNSENT_BYTES: usize = 256 << 10;

/// Maximum size of the answers of the index that are remembered.
const MAX_FOUND_BYTES: usize = 1 << 20;

/// Timeout of a request, and the pause after one that has failed.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for which movements accumulate after some have been sent.
const REQUEST_INTERVAL: Duration = Duration::from_millis(20);

/// How long, and at what intervals, the index is asked for events that it does not have yet.
const INDEX_TIMEOUT: Duration = Duration::from_secs(5);
const INDEX_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long the list of an account's uploads waits for the latest events of this node.
const OWN_UPLOAD_TIMEOUT: Duration = Duration::from_secs(2);

/// Number of files on a page for an account.
const ACCOUNT_PAGE_SIZE: usize = 50;

/// Estimates the memory for a movement whose location has `key`.
fn size_of_movement(key: &[u8]) -> usize {
    3 * key.len() + 256
}

#[derive(Default)]
struct Recent {
    by_location: BTreeMap<Vec<u8>, (Instant, Movement)>,
    by_age: VecDeque<(Instant, Vec<u8>)>,
    bytes: usize,
}

impl Recent {
    fn expire(&mut self) -> &mut Self {
        while let Some((time, key)) = self
            .by_age
            .pop_front_if(|(time, _)| self.bytes > MAX_RECENT_BYTES || time.elapsed() > MAX_AGE)
        {
            self.bytes -= size_of_movement(&key);
            if self.by_location.get(&key).is_some_and(|(latest, _)| *latest == time) {
                self.by_location.remove(&key);
            }
        }
        self
    }

    fn add(&mut self, movement: Movement, is_own: bool) {
        let new = &movement.placement;
        let key = location_key(&movement.placement.copy.location);
        if let Some((_, Movement { placement: known, .. })) = self.expire().by_location.get(&key) {
            let is_outdated = if movement.is_present {
                !is_own && new.copy.since <= known.copy.since
            } else {
                new.tracking.id != known.tracking.id
            };
            if is_outdated {
                return;
            }
        }
        let now = Instant::now();
        self.bytes += size_of_movement(&key);
        self.by_age.push_back((now, key.clone()));
        self.by_location.insert(key, (now, movement));
    }
}

/// The movements that wait to be sent.
#[derive(Default)]
struct Unsent {
    movements: Vec<Movement>,
    bytes: usize,
}

impl Unsent {
    fn extend(&mut self, movements: &[Movement]) {
        for movement in movements {
            self.bytes += size_of_movement(movement.placement.copy.location.path.as_bytes());
            self.movements
                .extend((self.bytes <= MAX_UNSENT_BYTES).then(|| movement.clone()));
        }
    }
}

/// The answers of one version of the index, so that a popular file does not cost a query for each download.
#[derive(Default)]
struct Found {
    version: u64,
    by_location: HashMap<Vec<u8>, Option<Placement>>,
    bytes: usize,
}

impl Found {
    fn get(&self, version: u64, key: &[u8]) -> Option<Option<Placement>> {
        if version != self.version {
            return None;
        }
        self.by_location.get(key).cloned()
    }

    fn add(&mut self, version: u64, key: Vec<u8>, placement: Option<Placement>) {
        if version != self.version || self.bytes > MAX_FOUND_BYTES {
            *self = Self {
                version,
                ..Self::default()
            };
        }
        self.bytes += size_of_movement(&key);
        self.by_location.insert(key, placement);
    }
}

type MovementHook = Box<dyn Fn(&StoragePath) + Send + Sync>;

/// The [`Tracker`] of a node.
pub struct FileTracker {
    node: NodeHandle,
    index: Arc<AuditIndex>,
    recent: Mutex<Recent>,
    found: Mutex<Found>,
    unsent: Mutex<Unsent>,
    has_unsent: Notify,
    movement_hook: OnceLock<MovementHook>,
    /// Accounts take turns, so that they leave the other searches to administrators.
    account_turn: tokio::sync::Mutex<()>,
}

impl FileTracker {
    /// Creates a tracker. It tells other nodes only while [`run`](Self::run) runs.
    pub fn new(node: NodeHandle, index: Arc<AuditIndex>) -> Arc<Self> {
        Arc::new(Self {
            node,
            index,
            recent: Mutex::default(),
            found: Mutex::default(),
            unsent: Mutex::default(),
            has_unsent: Notify::new(),
            movement_hook: OnceLock::new(),
            account_turn: tokio::sync::Mutex::default(),
        })
    }

    /// Receives the movements of the other members.
    pub fn add_route(self: &Arc<Self>, router: &mut PeerRouter) {
        router.add(ROUTE, self, |tracker, _, movements| async move {
            tracker.learn(movements);
            Ok(())
        });
    }

    /// Remembers movements that another node has observed.
    pub fn learn(&self, movements: Vec<Movement>) {
        for movement in movements {
            self.remember(movement, false);
        }
    }

    /// Calls `hook` with the location of each movement on any node. Only the first call has an effect.
    pub fn on_movement(&self, hook: impl Fn(&StoragePath) + Send + Sync + 'static) {
        let _ = self.movement_hook.set(Box::new(hook));
    }

    fn remember(&self, movement: Movement, is_own: bool) {
        if let Some(hook) = self.movement_hook.get() {
            hook(&movement.placement.copy.location);
        }
        self.recent.lock().add(movement, is_own);
    }

    /// Returns the last movement at `location`, if it is recent.
    pub fn recent(&self, location: &StoragePath) -> Option<Movement> {
        Some(
            self.recent
                .lock()
                .expire()
                .by_location
                .get(&location_key(location))?
                .1
                .clone(),
        )
    }

    /// Returns the last movement at each location below `folder`, if it is recent.
    fn recent_below(&self, folder: &StoragePath) -> Vec<Movement> {
        self.recent
            .lock()
            .expire()
            .by_location
            .range(keys_below(folder))
            .map(|(_, (_, movement))| movement.clone())
            .collect()
    }

    /// Returns the file that the index has at `location`.
    async fn look_up(&self, location: &StoragePath) -> Result<Option<Placement>, NotIndexed> {
        let version = self.index.version();
        let key = location_key(location);
        if let Some(placement) = self.found.lock().get(version, &key) {
            return Ok(placement);
        }

        let query = move |db: &rusqlite::Connection| {
            let placement = copies::at(db, &key)?;
            Ok((key, placement))
        };
        let (key, placement): (_, Option<Placement>) = self.index.look_up(query).await.ok_or(NotIndexed)?;

        self.found.lock().add(version, key, placement.clone());
        Ok(placement)
    }

    /// Sends this node's movements. Each member has one request at a time, so one that is down delays no other.
    pub async fn run(self: Arc<Self>) {
        let mut requests = JoinSet::new();
        let mut busy = BTreeMap::<NodeId, Unsent>::new();

        let send = |member, movements: Vec<Movement>| {
            let node = self.node.clone();
            async move {
                let started = tokio::time::Instant::now();
                if node.call(member, ROUTE, &movements, REQUEST_TIMEOUT).await.is_err() {
                    tokio::time::sleep_until(started + REQUEST_TIMEOUT).await;
                }
                member
            }
        };

        loop {
            let finished = tokio::select! {
                Some(Ok(member)) = requests.join_next() => Some(member),
                () = self.has_unsent.notified() => None,
            };

            let mut ready = Vec::from_iter(finished);
            ready.extend(std::iter::from_fn(|| requests.try_join_next()).flatten());

            let new = std::mem::take(&mut *self.unsent.lock()).movements;
            if !new.is_empty() {
                let members = self.node.status().members.into_keys();
                for member in members.filter(|member| *member != self.node.id()) {
                    ready.extend((!busy.contains_key(&member)).then_some(member));
                    busy.entry(member).or_default().extend(&new);
                }
            }

            for member in ready {
                if let Some(unsent) = busy.remove(&member).filter(|unsent| !unsent.movements.is_empty()) {
                    busy.insert(member, Unsent::default());
                    requests.spawn(send(member, unsent.movements));
                }
            }

            if !new.is_empty() {
                tokio::time::sleep(REQUEST_INTERVAL).await;
            }
        }
    }
}

#[dyn_async]
impl Tracker for FileTracker {
    fn observe(&self, event: &Event) {
        for movement in movements(event, self.node.clock.now()) {
            self.unsent.lock().extend(std::slice::from_ref(&movement));
            self.remember(movement, true);
            self.has_unsent.notify_one();
        }
    }

    async fn find(&self, location: &StoragePath) -> Option<Placement> {
        match self.recent(location) {
            Some(movement) => movement.is_present.then_some(movement.placement),
            None => self.look_up(location).await.ok()?,
        }
    }

    async fn find_since(&self, location: &StoragePath, since: UnixMillis) -> Result<Option<Placement>, NotIndexed> {
        poll_index(|| async {
            if let Some(movement) = self.recent(location) {
                return Ok(movement.is_present.then_some(movement.placement));
            }

            let complete_since = self.index.complete_since();
            let placed = self.look_up(location).await?;
            if placed.is_none() && since < complete_since.max(self.index.complete_since()) {
                return Err(NotIndexed);
            }
            Ok(placed)
        })
        .await
    }

    async fn find_below(&self, folder: &StoragePath, limit: usize) -> Vec<Placement> {
        let keys = keys_below(folder);
        let condition = "is_current AND location >= ? AND location < ? LIMIT ?";
        let indexed = self
            .index
            .look_up(move |db| copies::select(db, condition, params![keys.start, keys.end, limit as u32]))
            .await;
        let indexed = indexed
            .into_iter()
            .flatten()
            .filter(|placement| self.recent(&placement.copy.location).is_none());
        let recent = self
            .recent_below(folder)
            .into_iter()
            .filter(|movement| movement.is_present);
        recent
            .map(|movement| movement.placement)
            .chain(indexed)
            .take(limit)
            .collect()
    }

    async fn sent_by(&self, account: ObjectId, after: Option<&str>) -> Option<TrackedFiles> {
        // The account may be looking for the upload that it has just finished.
        let indexed = async {
            let _ = self.node.journal.wait_until(Stage::Synced).await;
            self.index.wait_until_indexed().await;
        };
        let _ = timeout(OWN_UPLOAD_TIMEOUT, indexed).await;

        let _turn = timeout(QUEUE_TIMEOUT, self.account_turn.lock()).await.ok()?;
        let search = FileSearch {
            after: after.and_then(FileCursor::parse),
            limit: ACCOUNT_PAGE_SIZE,
            ..FileSearch::default()
        };
        self.index.files(Viewer::Sender(account), search).await.ok()
    }

    async fn file(&self, id: &str) -> Result<Option<TrackedFile>, NotIndexed> {
        let _ = self.node.journal.wait_until(Stage::Synced).await;

        // A transfer would take a delivery that is not indexed yet for one that has not happened, and repeat it.
        self.index.check_caught_up().await.or(Err(NotIndexed))?;
        poll_index(|| async { self.index.file(Viewer::Cluster, id).await.or(Err(NotIndexed)) }).await
    }

    async fn sending_partners(&self, ids: Vec<String>) -> Vec<ObjectId> {
        let _ = self.node.journal.wait_until(Stage::Synced).await;

        loop {
            match self.index.sending_partners(ids.clone()).await {
                Err(_) if self.node.view().has_disabled_partner() => tokio::time::sleep(INDEX_POLL_INTERVAL).await,
                result => return result.unwrap_or_default(),
            }
        }
    }

    async fn former_owners(&self, placed: &Placement) -> Result<Vec<ObjectId>, NotIndexed> {
        let _ = self.node.journal.wait_until(Stage::Synced).await;
        let since = placed.tracking.time().unwrap_or(UnixMillis(0));

        poll_index(|| async {
            self.index.check_rebuilt_since(since).map_err(|_| NotIndexed)?;

            let key = location_key(&placed.copy.location);
            let id = placed.tracking.id.clone();
            let row = self.index.read(move |db| match copies::at(db, &key)? {
                Some(indexed) if indexed.tracking.id == id => FileRow::load(db, &id),
                _ => Ok(None),
            });

            let row = row.await.ok().flatten().ok_or(NotIndexed)?;
            Ok(Vec::from_iter(row.former_owners))
        })
        .await
    }
}

/// Repeats `query` until it succeeds, for up to [`INDEX_TIMEOUT`].
async fn poll_index<T, F: Future<Output = Result<T, NotIndexed>>>(query: impl Fn() -> F) -> Result<T, NotIndexed> {
    let started = Instant::now();
    loop {
        let result = query().await;
        if result.is_ok() || started.elapsed() >= INDEX_TIMEOUT {
            return result;
        }
        tokio::time::sleep(INDEX_POLL_INTERVAL).await;
    }
}
