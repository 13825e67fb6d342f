//! Makes the operations on a storage wait while its move switches.
//!
//! In a pause every operation waits, except while the job *drains* the gate: then only new uploads do, so that the open ones
//! can end. A node that is cut off does not learn of the pause. So during a move, a node changes files only while it hears
//! from a leader, and the job waits for longer than that before it leaves a node out.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::tables::storage_moves::MovePhase;
use argosy_model::catalog::{Object, ObjectId, Storage, View};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_storage::Policy;
use argosy_util::error::Message;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::context::OpContext;
use crate::{Inner, VfsError};

/// A change starts only this soon after contact with a leader.
const MAX_SILENCE_AT_START: Duration = Duration::from_secs(5);
/// A change that ends later than this after such contact is not acknowledged.
const MAX_SILENCE_AT_END: Duration = Duration::from_secs(12);
/// A node that nobody has reached for this long changes no more files.
pub(super) const FENCING_TIME: Duration = Duration::from_secs(15);
/// How long an operation waits before it fails.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(120);
/// How long an upload counts as open after its end. Its record, or its next request, follows in that time.
const LINGER_TIME: Duration = Duration::from_millis(750);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What an operation does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Work {
    /// It changes nothing.
    Read,
    /// It changes files, and ends soon.
    Change,
    /// It opens a file for writing, which can stay open for any time.
    Upload,
}

/// What the job asks of a gate, in the pause that began at the revision `pause`. A later order is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Order {
    pub pause: u64,
    pub step: Step,
}

/// A step of a pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Step {
    /// Let everything but new uploads go on.
    Drain,
    /// Let nothing start, as soon as no upload is open.
    Seal,
}

/// The gates of a node's storages.
#[derive(Default)]
pub(crate) struct Gates(Mutex<HashMap<ObjectId, Arc<Gate>>>);

impl Gates {
    /// Returns the gate of `storage`, which is the same for all of its versions.
    pub fn of(&self, storage: &Object<Storage>) -> Arc<Gate> {
        let mut gates = self.0.lock();
        if let Some(gate) = gates.get(&storage.id) {
            return gate.clone();
        }

        gates.retain(|_, gate| Arc::strong_count(gate) > 1);
        let gate = Arc::new(Gate {
            storage: storage.name.clone(),
            state: Mutex::default(),
        });
        gates.insert(storage.id, gate.clone());
        gate
    }
}

/// The gate of one storage on this node.
pub(crate) struct Gate {
    storage: Name,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The latest order that has been carried out.
    order: Option<Order>,
    changes: usize,
    last_change_end: Option<Instant>,
    uploads: BTreeMap<u64, OpenUpload>,
    next_upload: u64,
    last_upload_end: Option<Instant>,
}

/// A file that is open for writing.
#[derive(Clone)]
pub(super) struct OpenUpload {
    pub path: VirtualPath,
    pub since: Instant,
}

/// What is running on a storage.
pub(super) struct Activity {
    /// The oldest comes first.
    pub uploads: Vec<OpenUpload>,
    /// Whether no upload is open, or has been a moment ago.
    pub is_drained: bool,
    /// If the gate is sealed and no change is running, the time since the last one.
    pub quiet_for: Option<Duration>,
}

impl Gate {
    /// Waits until `work` may start. Returns the view that admits it, and the pass of a change or an upload.
    pub async fn enter(self: &Arc<Self>, vfs: &Inner, work: Work) -> Result<(Arc<View>, Option<Pass>), VfsError> {
        let mut deadline = None;
        loop {
            if let Some(entered) = self.try_enter(vfs, work) {
                return Ok(entered);
            }
            if Instant::now() >= *deadline.get_or_insert_with(|| Instant::now() + MAX_WAIT) {
                return Err(VfsError::Busy(Message::hinted(
                    "the storage is being moved",
                    "try again",
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn try_enter(self: &Arc<Self>, vfs: &Inner, work: Work) -> Option<(Arc<View>, Option<Pass>)> {
        // The view is read under the lock, so that a seal either counts this operation or stops it.
        let mut state = self.state.lock();
        let view = (vfs.view)();

        if let Some(running) = view.operational.storage_moves.of(&self.storage) {
            let drain = Order {
                pause: running.phase_revision,
                step: Step::Drain,
            };
            let may_finish = state.order == Some(drain) && work != Work::Upload;
            let must_wait = running.phase == MovePhase::Pausing && !may_finish;
            if must_wait || work != Work::Read && vfs.leader_silence() > MAX_SILENCE_AT_START {
                return None;
            }
        }
        if work == Work::Read {
            return Some((view, None));
        }

        state.changes += 1;
        let pass = Pass {
            gate: self.clone(),
            upload: None,
        };
        Some((view, Some(pass)))
    }

    /// Fails if a change that has just been made to `storage` may have missed the switch.
    pub fn confirm(&self, vfs: &Inner, storage: &Object<Storage>) -> Result<(), VfsError> {
        let view = (vfs.view)();
        let moves = &view.operational.storage_moves;
        let may_be_left_out = moves.of(&self.storage).is_some() && vfs.leader_silence() > MAX_SILENCE_AT_END;

        if may_be_left_out || moves.has_moved_since(&self.storage, storage.revision) {
            return Err(VfsError::Io(Message::hinted(
                "this node was cut off while the storage was being moved, so the change may be lost",
                "try again",
            )));
        }
        Ok(())
    }

    /// Carries out `order` if it can, and returns what is running.
    pub(super) fn activity(&self, order: Option<Order>) -> Activity {
        let mut state = self.state.lock();
        let lingers = state.last_upload_end.is_some_and(|end| end.elapsed() < LINGER_TIME);
        let is_drained = state.uploads.is_empty() && !lingers;
        if is_drained || order.is_some_and(|order| order.step == Step::Drain) {
            state.order = state.order.max(order);
        }

        let is_sealed = order.is_some_and(|order| order.step == Step::Seal) && state.order == order;
        let since_change = state.last_change_end.map_or(Duration::MAX, |end| end.elapsed());

        Activity {
            uploads: Vec::from_iter(state.uploads.values().cloned()),
            is_drained,
            quiet_for: (is_sealed && is_drained && state.changes == 0).then_some(since_change),
        }
    }
}

/// Counts a running change or an open upload, until it is dropped.
pub(crate) struct Pass {
    gate: Arc<Gate>,
    upload: Option<u64>,
}

impl Pass {
    /// Counts the upload that this change has opened instead of the change.
    pub(super) fn into_upload(mut self, path: VirtualPath) -> Self {
        let mut state = self.gate.state.lock();
        let key = state.next_upload;
        let since = Instant::now();

        state.next_upload += 1;
        state.changes -= 1;
        state.uploads.insert(key, OpenUpload { path, since });
        drop(state);

        self.upload = Some(key);
        self
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        let mut state = self.gate.state.lock();
        state.last_change_end = Some(Instant::now());
        match self.upload {
            None => state.changes -= 1,
            Some(key) => {
                state.uploads.remove(&key);
                state.last_upload_end = Some(Instant::now());
            }
        }
    }
}

impl OpContext {
    /// Waits for a pause of the storage of `path` to end, so that `work` is planned for the location at which it is done.
    pub(crate) async fn await_move(&self, path: &VirtualPath, work: Work) -> Result<(), VfsError> {
        let is_any_running = (self.inner.view)().operational.storage_moves.running().next().is_some();
        if is_any_running && let Ok(Some(mounted)) = self.locate(path) {
            self.inner.gates.of(&mounted.storage).enter(&self.inner, work).await?;
        }
        Ok(())
    }
}

impl Inner {
    fn leader_silence(&self) -> Duration {
        let age = self.hooks.leader_contact_age.as_ref();
        age.map_or(Duration::ZERO, |age| age())
    }
}
