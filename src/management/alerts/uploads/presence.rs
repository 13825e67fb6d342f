//! Checks that the files of findings exist, because the index knows nothing of changes outside Argosy.

use std::collections::BTreeMap;
use std::time::Duration;

use argosy_model::catalog::tables::alerts::{Cause, JOB_KIND};
use argosy_model::catalog::{StoragePath, View};
use argosy_model::clock::UnixMillis;
use argosy_vfs::Vfs;
use futures_util::future::join_all;

use super::round::{Finding, Round};

/// Age below which a file is not looked up, and the least time between two lookups. Most files are renamed by then.
const MIN_INTERVAL: Duration = Duration::from_secs(5);
/// The time between two lookups grows with the age of the file up to this.
const MAX_INTERVAL: Duration = Duration::from_secs(600);
/// The ratio of the age of a file to that time.
const AGE_PER_INTERVAL: u32 = 20;
/// Maximum number of lookups in one round.
const MAX_LOOKUPS: usize = 32;
/// Time that a round waits for them.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// A location, and when the file was put there.
type FileKey = (StoragePath, UnixMillis);

#[derive(Clone, Copy)]
struct Lookup {
    /// `None` until the storage has answered.
    exists: Option<bool>,
    next_at: UnixMillis,
}

/// What the storages have said about the files of the current findings.
pub(super) struct Presence {
    vfs: Vfs,
    lookups: BTreeMap<FileKey, Lookup>,
}

/// Returns the file of a finding that ends when the file is gone.
fn file_of(finding: &Finding<'_>) -> Option<FileKey> {
    match finding.symptom.cause {
        Cause::TemporaryName | Cause::Uncollected | Cause::Unmatched => {
            Some((finding.symptom.file.as_ref()?.location.clone(), finding.time))
        }
        Cause::Unread => Some((finding.archived_at.clone()?, finding.time)),
        _ => None,
    }
}

impl Presence {
    pub fn new(vfs: Vfs) -> Self {
        Self {
            vfs,
            lookups: BTreeMap::new(),
        }
    }

    /// Removes the findings whose files are gone. A file that has not been seen yet keeps an alert, but raises none.
    pub async fn remove_missing(&mut self, round: &Round<'_>, findings: &mut Vec<Finding<'_>>) {
        let mut lookups = BTreeMap::new();
        for key in findings.iter().filter_map(file_of) {
            let first = Lookup {
                exists: None,
                next_at: key.1 + MIN_INTERVAL.min(round.delay()),
            };
            let lookup = self.lookups.get(&key).copied().unwrap_or(first);
            lookups.insert(key, lookup);
        }

        let mut due = Vec::from_iter(lookups.iter_mut().filter(|(_, lookup)| lookup.next_at <= round.now));
        due.sort_by_key(|(_, lookup)| lookup.next_at);
        due.truncate(MAX_LOOKUPS);

        let mut tasks = Vec::new();
        for (key, lookup) in due {
            tasks.push(self.look_up(round, key, lookup));
        }
        join_all(tasks).await;

        findings.retain(|finding| {
            let Some(key) = file_of(finding) else { return true };
            let is_in_alert = finding.alert.is_some_and(|alert| finding.time <= alert.latest);
            lookups
                .get(&key)
                .and_then(|lookup| lookup.exists)
                .unwrap_or(is_in_alert)
        });
        self.lookups = lookups;
    }

    async fn look_up(&self, round: &Round<'_>, key: &FileKey, lookup: &mut Lookup) {
        let (location, placed_at) = key;
        lookup.exists = self.exists(round.view, location).await.or(lookup.exists);

        let age = Duration::from_millis(u64::try_from(round.now.0 - placed_at.0).unwrap_or_default());
        lookup.next_at = round.now + (age / AGE_PER_INTERVAL).clamp(MIN_INTERVAL, MAX_INTERVAL);
    }

    /// Returns whether a file is at `location`, or `None` if its storage does not tell.
    async fn exists(&self, view: &View, location: &StoragePath) -> Option<bool> {
        let Some(storage) = view.storages.get(&location.storage) else {
            return Some(false);
        };

        let endpoint = self.vfs.endpoint(JOB_KIND, storage);
        let answer = tokio::time::timeout(LOOKUP_TIMEOUT, endpoint.version(&location.path)).await;
        let version = answer.ok()?.ok()?;
        Some(version.is_some())
    }
}
