//! Takes the steps of the records. Unlike on a real node, every process takes every step, whichever node's it is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use argosy_cluster::sim::{self, now};
use argosy_model::catalog::tables::file_records::Stage;
use argosy_records::{Known, Table};
use parking_lot::Mutex;

use super::process::Process;
use super::sender::place_of;
use super::storage::ARCHIVE_DELAY;
use super::store::{Store, content_path, in_inbox};

/// How long a file is not used before it is handed over.
const QUIET_TIME: Duration = Duration::from_secs(3);
/// How long a record without content lasts. Content that turns up is adopted well before that.
const MAX_RECORD_AGE: Duration = Duration::from_secs(100);

/// The keys for which a task is running.
pub struct Tasks<K>(Arc<Mutex<BTreeSet<K>>>);

impl<K: Ord + Clone + Send + 'static> Tasks<K> {
    /// Creates an empty set.
    pub fn new() -> Self {
        Self(Arc::default())
    }

    /// Runs `task`, unless one is running for `key`.
    pub fn start(&self, key: K, task: impl Future<Output = ()> + Send + 'static) {
        let running = self.0.clone();
        if running.lock().insert(key.clone()) {
            sim::spawn(async move {
                task.await;
                running.lock().remove(&key);
            });
        }
    }
}

impl Process {
    /// Takes the steps that are due.
    pub async fn follow_records(self) {
        let tasks = Tasks::new();
        loop {
            self.idle(100, 1_500).await;

            let records = self.applied();
            for known in records.rows().keys().filter_map(|id| Known::get(&records, id)) {
                tasks.start(known.id.clone(), self.clone().step(known));
            }
        }
    }

    async fn step(self, known: Known) {
        let has_waited = |duration| known.record.progress.used + duration <= self.time();
        let protocol = self.protocol();

        let is_due = match known.record.stage {
            Stage::Open { .. } => has_waited(QUIET_TIME) && matches!(protocol.hand_over(&known).await, Ok(true)),
            Stage::Published { .. } | Stage::Missing => {
                if has_waited(MAX_RECORD_AGE) {
                    self.propose(vec![known.change_to(None)]).await;
                }
                false
            }
            Stage::HandedOver { .. } | Stage::Withdrawn { .. } | Stage::Unacknowledged { .. } => true,
        };
        if is_due {
            let _ = protocol.settle(&known.id).await;
        }
    }

    /// Lists the inbox, and adopts the content that has been there for long.
    pub async fn adopt_strays(self) {
        let mut seen = BTreeMap::new();
        loop {
            self.idle(1_000, 3_000).await;

            let files = self.request(|store: &mut Store| store.inbox()).await;
            for (path, upload) in files.unwrap_or_default() {
                if path == content_path(upload)
                    && *seen.entry(upload).or_insert_with(now) + ARCHIVE_DELAY <= now()
                    && let Some(place) = place_of(&in_inbox("stray"))
                {
                    let guess = self.new_record(place, self.time());
                    let _ = self.protocol().adopt(&upload.to_string(), &path, guess).await;
                }
            }
        }
    }
}
