//! Marker files, by which a sender declares a file or a whole folder complete.
//!
//! A marker speaks only for the files that were there before it. The markers of a folder are listed before its files, so
//! such a file is seen in its final state. A file that is newer than its marker has either followed an *early* marker,
//! as parallel clients send them, or found a *stale* one, which has already been used for another file or version.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::sync::Arc;

use argosy_model::catalog::{NameTemplate, NameValues};
use argosy_model::clock::UnixMillis;
use argosy_util::crypto::short_hash;
use argosy_vfs::FileVersion;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{Scan, Selector, SourceFile, SourceKind};

/// Maximum number of markers that are noted in one folder. The files of the others wait for a later scan.
const MAX_MARKERS: usize = 1 << 20;
/// Maximum number of markers that one scan considers for removal.
pub(super) const MAX_LONE_MARKERS: usize = 5_000;
/// The least time for which a file must stay unchanged after an early marker, in milliseconds.
pub(super) const QUIET_MILLIS: i64 = 30_000;
/// How long an early marker waits for its file, and for the first file of its folder, in milliseconds.
const FILE_MARKER_MILLIS: i64 = 24 * 3_600_000;
const FOLDER_MARKER_MILLIS: i64 = 3_600_000;

/// What keeps a marker from being taken for an early one.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct MarkerUse {
    /// When it first released a file.
    used_at: Option<UnixMillis>,
    /// Whether it has followed a file, or has long had none. Its file may have been withdrawn, so it releases a later one
    /// only if that is known to be complete.
    is_expired: bool,
    /// Whether a file has changed after its use. A successor cannot tell that from the times of a remote server.
    is_stale: bool,
    /// When it was first seen on a remote server, if it has had no file there. A failover must not make it look new.
    first_seen: Option<UnixMillis>,
}

/// The uses by [`Marker::id`]. They are replicated, so that a stale marker never looks early.
pub type UsedMarkers = Arc<Mutex<HashMap<u64, MarkerUse>>>;

/// One version of a marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    /// Identifies the marker, also after its client has set its time.
    pub id: u64,
    /// As in [`SourceFile`].
    pub arrived: UnixMillis,
    pub(super) fingerprint: u64,
}

/// The markers of one folder, by the hashes of their names.
#[derive(Default)]
pub(super) struct FolderMarkers {
    present: HashMap<u64, Marker>,
    /// Those for which no file has been seen.
    pub(super) lone: HashMap<u64, SourceFile>,
}

impl FolderMarkers {
    pub(super) fn insert(&mut self, file: SourceFile, marker: Marker) {
        let hash = short_hash(file.name());
        if self.present.len() < MAX_MARKERS
            && self.present.insert(hash, marker).is_none()
            && self.lone.len() < MAX_LONE_MARKERS
        {
            self.lone.insert(hash, file);
        }
    }

    /// Returns the marker of the file `name`, and notes that it has a file.
    pub(super) fn find(&mut self, rule: &NameTemplate, name: &[u8]) -> Option<Marker> {
        let hash = short_hash(&rule.render(&NameValues::of(name)));
        self.lone.remove(&hash);
        self.present.get(&hash).copied()
    }
}

impl Selector {
    pub(super) fn marker_at(&self, file: &SourceFile) -> Marker {
        Marker {
            id: self.arrival_id(file),
            arrived: file.arrived,
            fingerprint: file.fingerprint(),
        }
    }

    /// Returns when `marker` was first used, unless it has been written again since.
    fn used_at(&self, marker: Marker) -> Option<UnixMillis> {
        let used_at = self.used_markers.lock().get(&marker.id)?.used_at?;
        let is_same =
            self.kind != SourceKind::Own || marker.arrived.0 <= used_at.0 + self.source.linger.signed_millis();
        is_same.then_some(used_at)
    }

    fn is_expired(&self, marker: Marker) -> bool {
        self.used_markers
            .lock()
            .get(&marker.id)
            .is_some_and(|state| state.is_expired)
    }

    /// Notes that the marker `id` is not early. Returns `id` if that is a change, which must be replicated.
    pub(super) fn expire(&self, id: u64) -> Option<u64> {
        let was_expired = std::mem::replace(&mut self.used_markers.lock().entry(id).or_default().is_expired, true);
        (!was_expired).then_some(id)
    }

    /// Returns when any run first saw the marker `id`, which has no file. Adds `id` to `changed` if this one is the first.
    pub(super) fn first_seen(&self, id: u64, by_this_run: UnixMillis, changed: &mut Vec<u64>) -> UnixMillis {
        let mut markers = self.used_markers.lock();
        *markers.entry(id).or_default().first_seen.get_or_insert_with(|| {
            changed.push(id);
            by_this_run
        })
    }

    /// Notes that a file has changed after the marker `id`. Returns `id` if that is a change, which must be replicated.
    pub(super) fn note_stale(&self, id: u64) -> Option<u64> {
        let mut markers = self.used_markers.lock();
        let state = markers.get_mut(&id).filter(|state| state.used_at.is_some())?;
        (!std::mem::replace(&mut state.is_stale, true)).then_some(id)
    }

    /// Notes that a file is started because of `marker`. Returns whether that is a change, which must be replicated.
    pub fn use_marker(&self, marker: Marker) -> bool {
        let is_first = self.used_at(marker).is_none();
        if is_first {
            self.used_markers.lock().entry(marker.id).or_default().used_at = Some(self.clock.now().max(marker.arrived));
        }
        is_first
    }

    /// Returns the milliseconds for which a file must have stayed unchanged, or `None` if its marker is stale.
    ///
    /// `order` compares the file's last change with the marker. `first_seen` is when that version appeared. After the use
    /// of a remote marker, that can also be when a successor first saw an older file.
    pub(super) fn quiet_time(
        &self,
        marker: Marker,
        order: Ordering,
        first_seen: UnixMillis,
        is_announced: bool,
    ) -> Option<i64> {
        let stable_for = self.source.stable_for.signed_millis();
        let was_used = self.used_at(marker).is_some_and(|used_at| used_at < first_seen);
        let is_uncertain = was_used && self.kind != SourceKind::Own;

        match (order, was_used) {
            _ if is_uncertain
                && self
                    .used_markers
                    .lock()
                    .get(&marker.id)
                    .is_some_and(|state| state.is_stale) =>
            {
                None
            }
            (Ordering::Less, _) if is_uncertain => Some(stable_for.max(QUIET_MILLIS)),
            (Ordering::Less, _) => Some(0),
            (Ordering::Greater, _) if self.is_expired(marker) && !is_announced => None,
            (Ordering::Equal, false) => Some(stable_for),
            (Ordering::Equal, true) | (Ordering::Greater, false) => Some(stable_for.max(QUIET_MILLIS)),
            (Ordering::Greater, true) => None,
        }
    }

    /// Returns whether a marker that has no file, and appeared at `first_seen`, will not get one.
    pub(super) fn is_spent(&self, marker: &SourceFile, first_seen: UnixMillis) -> bool {
        let is_per_file = self.marker.as_ref().is_some_and(NameTemplate::uses_name);
        let wait = if is_per_file {
            FILE_MARKER_MILLIS
        } else {
            FOLDER_MARKER_MILLIS
        };
        self.used_at(self.marker_at(marker)).is_some() || first_seen.0 + wait < self.clock.now().0
    }

    /// Removes the markers that `scan` has found spent, and returns the IDs of the used ones that no longer exist.
    ///
    /// A marker that has changed since is left alone. After a failure, the next scan finds the marker again.
    pub async fn remove_spent_markers(&self, scan: &Scan) -> Vec<u64> {
        let mut gone = scan.unseen_markers.clone();
        for marker in &scan.spent_markers {
            let current = self.tree.attributes(&marker.path).await;
            // FTP listings can have coarser times than a lookup, and can be in another time zone.
            if current
                .is_ok_and(|current| self.kind == SourceKind::Coarse || FileVersion::of(&current) == marker.version)
            {
                if let Err(error) = self.tree.remove(&marker.path).await {
                    tracing::warn!(path = %marker.path, %error, "failed to remove a marker; will retry");
                    break;
                }
                gone.push(self.arrival_id(marker));
            }
        }
        gone.retain(|id| self.used_markers.lock().remove(id).is_some());
        gone
    }
}
