//! Commits checkpoints of the journals, compresses their closed files, and deletes records according to the retention
//! settings.
//!
//! An expiry is committed before a file is deleted, so verification can tell it from a deletion by hand.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_events::verify::files::MANIFEST_NAME;
use argosy_events::verify::heads;
use argosy_events::{AuditWarning, Event, JournalExtent, JournalId, JournalStore, Segment};
use argosy_model::catalog::OperationalOp;
use argosy_model::catalog::limits::MAX_OPERATIONAL_OPS;
use argosy_model::catalog::tables::checkpoints::{Checkpoint, CommittedJournals, JournalOp};
use argosy_model::clock::UnixMillis;
use argosy_model::units::TimeSpan;

use super::replication::{DiskSpace, Replication, on_disk};
use crate::forecast::{self, Forecast};
use crate::{EXPIRY_FILE_NAME, expired_until};

/// Interval at which the limits are checked.
const RETENTION_INTERVAL: Duration = Duration::from_secs(10);
/// Number of these intervals between checkpoints.
const INTERVALS_PER_CHECKPOINT: u64 = 3;
/// Number of these intervals after which the [`RetentionClock`] is stored.
const INTERVALS_PER_CLOCK_UPDATE: u64 = 60;
/// Number of these intervals between forecasts.
const INTERVALS_PER_FORECAST: u64 = 30;
/// Time before compression is tried again after a failure. An attempt can briefly fill a disk that is nearly full.
const COMPRESSION_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Name of the file in the audit directory that stores the [`RetentionClock`].
const CLOCK_FILE_NAME: &str = "retention-time";
/// Timeout for committing checkpoints or expiries.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);

/// The time by which records age. It follows cluster time at no more than twice the real speed, also across restarts,
/// so a clock that is set ahead expires only as much too early as it stays wrong.
struct RetentionClock {
    time: Option<UnixMillis>,
    read_at: Instant,
}

impl RetentionClock {
    /// Returns the time. `now` is a lower bound of cluster time, or 0 if that is unknown.
    fn advance(&mut self, now: UnixMillis, at: Instant) -> Option<UnixMillis> {
        if now.0 > 0 {
            let max_step = TimeSpan(at.duration_since(self.read_at) * 2).signed_millis();
            let limit = self
                .time
                .map_or(now, |time| UnixMillis(time.0.saturating_add(max_step)));
            self.time = Some(now.min(limit));
            self.read_at = at;
        }
        self.time
    }
}

/// The records of a journal that are to be deleted.
#[derive(Debug, PartialEq, Eq)]
struct Expiry {
    through: u64,
    limit: &'static str,
    /// The time of the newest record.
    time: UnixMillis,
}

/// The worker.
pub struct Retention {
    /// The copies of the journals.
    pub replication: Arc<Replication>,
}

impl Retention {
    /// Runs until it is dropped. The node must have a configuration by now.
    pub async fn run(self) {
        tokio::join!(self.enforce(), self.compress());
    }

    /// Compresses closed files, one at a time, so that a node that stops waits for at most one.
    async fn compress(&self) {
        let mut is_failing = false;

        loop {
            let mut has_progressed = false;
            let mut failure = None;
            for JournalExtent { id, .. } in self.replication.store.journals() {
                match on_disk(&self.replication, move |this| this.store.compress_next(&id)).await {
                    Ok(is_compressed) => has_progressed |= is_compressed,
                    Err(error) => failure = Some(error),
                }
            }

            if let Some(error) = &failure
                && !is_failing
            {
                tracing::warn!(%error, "failed to compress a file of the audit log; retrying");
            }
            is_failing = failure.is_some();

            if !has_progressed {
                let pause = if is_failing {
                    COMPRESSION_RETRY_INTERVAL
                } else {
                    RETENTION_INTERVAL
                };
                tokio::time::sleep(pause).await;
            }
        }
    }

    /// Commits checkpoints, applies the limits and updates the forecast.
    async fn enforce(&self) {
        let stored = on_disk(&self.replication, |this| {
            std::fs::read(this.audit_dir.join(CLOCK_FILE_NAME))
        })
        .await;
        let mut clock = RetentionClock {
            time: stored.ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()),
            read_at: Instant::now(),
        };

        let mut in_manifest = None;
        let mut is_failing = false;

        for round in 0..=u64::MAX {
            let journal = &self.replication.node.journal;
            journal.set_account_budget(self.replication.node.view().audit_settings().account_budget());
            journal.summarize_failures();

            let now = clock.advance(self.replication.node.clock.now_lower_bound(), Instant::now());
            let mut result = self.expire(now).await;
            if round % INTERVALS_PER_CHECKPOINT == 1 {
                result = result.and(self.checkpoint().await);
            }

            let committed = Some(self.committed());
            if committed != in_manifest {
                let written = self.write_manifest().await;
                in_manifest = if written.is_ok() { committed } else { None };
                result = result.and(written);
            }

            if let Some(now) = now
                && round.is_multiple_of(INTERVALS_PER_CLOCK_UPDATE)
            {
                let store = move |this: &Replication| write_json(&this.audit_dir.join(CLOCK_FILE_NAME), &now);
                result = result.and(on_disk(&self.replication, store).await);
            }

            if round.is_multiple_of(INTERVALS_PER_FORECAST) {
                result = result.and(on_disk(&self.replication, update_forecast).await);
            }

            if let (Err(error), false) = (&result, is_failing) {
                tracing::warn!(%error, "failed to checkpoint the audit log or to apply its retention; retrying");
            }
            is_failing = result.is_err();

            tokio::time::sleep(RETENTION_INTERVAL).await;
        }
    }

    fn committed(&self) -> CommittedJournals {
        self.replication.node.view().operational.journals.clone()
    }

    /// Checks this node's journal against its last checkpoint. On the leader, also commits the heads that have changed.
    async fn checkpoint(&self) -> io::Result<()> {
        let committed = self.committed();
        let node = self.replication.node.name.clone();
        let is_leader = self.replication.node.is_leader();

        let operations = on_disk(&self.replication, move |this| {
            let mut operations = Vec::new();
            for JournalExtent { id, head, .. } in this.store.journals() {
                let state = committed.get(&id);
                let is_local = id == this.store.local();
                let is_due = is_leader && head.sequence > state.end();
                let mut is_wrong = false;

                if let Some(last) = heads(&state).pop()
                    && (is_due || is_local)
                {
                    is_wrong = head.sequence < last.sequence || this.contradicts(&id, last)?;
                }

                if is_local {
                    let reason =
                        is_wrong.then(|| format!("it does not match the checkpoint of record {}", state.end()));
                    this.set_conflict(&id, &node, reason);
                }

                // A leader whose data directory was rolled back must not make its own version the reference.
                if is_due && !is_wrong && !(is_local && this.has_conflict(&id)) {
                    let sequence = head.sequence;
                    let hash = head.hash.0;
                    let time = this.node.clock.now();
                    operations.push((
                        id.to_string(),
                        JournalOp::Checkpoint(Checkpoint { sequence, hash, time }),
                    ));
                }
            }

            Ok(operations)
        });

        self.commit(operations.await?).await
    }

    async fn expire(&self, now: Option<UnixMillis>) -> io::Result<()> {
        let settings = self.replication.node.view().audit_settings();
        let committed = self.committed();

        let ago = |age: TimeSpan| now.map_or(UnixMillis(i64::MIN), |now| now - age.0);
        let protected_from = settings
            .min_age
            .non_zero()
            .map_or(UnixMillis(i64::MAX), |_| ago(settings.min_age));
        let cutoff = ago(settings.max_age);

        let known = committed.clone();
        let mut expiries = on_disk(&self.replication, move |this| {
            // It is repeated in the next round, and a full disk must not prevent the expiry.
            let _ = note_expiry_before_joining(this, &known);
            let journals = this.store.journals().iter().map(|journal| journal.bytes).sum();
            let index = size_of_files(&this.audit_dir, |_| true)?;
            let excess = excess_bytes(journals, index, settings.max_size.0, &this.disk_space()?);
            plan(&this.store, |id| this.is_active(id), cutoff, protected_from, excess)
        })
        .await?;

        // The checkpoints of a journal that no longer exists expire too.
        for (id, state) in committed.0.iter() {
            if let (Ok(id), Some(last)) = (id.parse(), state.checkpoints.last())
                && last.time < cutoff
                && self.replication.store.extent(&id).is_none()
                && !self.replication.is_active(&id)
            {
                let through = last.sequence;
                let limit = "max_age";
                let time = last.time;
                expiries.insert(id, Expiry { through, limit, time });
            }
        }

        let expiries: Vec<_> = expiries.into_iter().take(MAX_OPERATIONAL_OPS).collect();
        if expiries.is_empty() {
            return Ok(());
        }

        let new = expiries
            .iter()
            .filter(|(id, expiry)| expiry.through > committed.get(id).expired);
        let operations = new.map(|(id, expiry)| (id.to_string(), JournalOp::Expire(expiry.through)));
        self.commit(operations.collect()).await?;

        // Deleting frees the space for the manifest, so a failure must not prevent it.
        let written = self.write_manifest().await;

        let deleted = on_disk(&self.replication, move |this| {
            let newest = expiries.iter().map(|(_, expiry)| expiry.time).max();
            let noted = note_expiry(this, newest);
            for (id, Expiry { through, limit, time }) in expiries {
                if this.store.extent(&id).is_some_and(|copy| copy.head.sequence <= through) {
                    this.store.remove_replica(&id)?
                } else {
                    this.store.expire(&id, through)?
                }

                if limit == "max_size" {
                    this.early_expiries.add(1);
                    let text = format!(
                        "events up to {} were deleted before `audit.max_age`; raise `audit.max_size` or free disk \
                         space",
                        time.to_rfc3339()
                    );
                    this.node.journal.set_warning(AuditWarning::EarlyExpiry, Some(text));
                }

                let journal = id.to_string();
                this.node.journal.record(Event::AuditExpired {
                    journal,
                    through,
                    limit,
                });
            }

            noted.or_else(|_| note_expiry(this, newest))
        });

        deleted.await.and(written)
    }

    async fn commit(&self, operations: Vec<(String, JournalOp)>) -> io::Result<()> {
        if operations.is_empty() {
            return Ok(());
        }
        let operations = operations.into_iter().take(MAX_OPERATIONAL_OPS);
        let operations = operations.map(|(journal, change)| OperationalOp::Journal { journal, change });
        let committed = self
            .replication
            .node
            .commit_operations(operations.collect(), COMMIT_TIMEOUT);
        committed.await.map(drop).map_err(io::Error::other)
    }

    /// Writes the manifest, with which the data directory can be verified while the node is stopped.
    async fn write_manifest(&self) -> io::Result<()> {
        let committed = self.committed();
        let node = self.replication.node.name.clone();
        on_disk(&self.replication, move |this| {
            let manifest = this.inventory().manifest(&node, this.node.clock.now(), &committed);
            write_json(&this.audit_dir.join(MANIFEST_NAME), &manifest)
        })
        .await
    }
}

/// Stores the time of the newest expired event, so that searches can report it.
fn note_expiry(this: &Replication, time: Option<UnixMillis>) -> io::Result<()> {
    if time > expired_until(&this.audit_dir) {
        write_json(&this.audit_dir.join(EXPIRY_FILE_NAME), &time)
    } else {
        Ok(())
    }
}

/// Estimates that time on a node that has never received the expired events, from the first ones that it has.
fn note_expiry_before_joining(this: &Replication, committed: &CommittedJournals) -> io::Result<()> {
    if expired_until(&this.audit_dir).is_some() {
        return Ok(());
    }
    let mut newest = None;
    for JournalExtent { id, first, .. } in this.store.journals() {
        if first > 1 && committed.get(&id).expired > 0 {
            let records = this.store.reader(&id, 0).read(1, 1)?;
            newest = newest.max(records.first().and_then(|record| record.time()));
        }
    }
    note_expiry(this, newest)
}

fn update_forecast(this: &Replication) -> io::Result<()> {
    // SQLite's write-ahead log does not grow with the history.
    let index = size_of_files(&this.audit_dir, |name| !name.ends_with("-wal"))?;
    let journals: u64 = this.store.journals().iter().map(|journal| journal.bytes).sum();
    let disk_limit = disk_limit(journals + index, &this.disk_space()?);

    let daily_bytes = forecast::daily_bytes(&this.store, index, this.node.clock.now())?;
    *this.forecast.lock() = daily_bytes.map(|daily_bytes| Forecast {
        daily_bytes,
        disk_limit,
    });
    Ok(())
}

/// Returns the size that the disk allows an audit log that now has `used` bytes.
fn disk_limit(used: u64, disk: &DiskSpace) -> u64 {
    // Other files that fill the disk must not displace the whole audit log.
    (used + disk.free).saturating_sub(disk.headroom).max(disk.total / 10)
}

/// Returns how many bytes of journals must be deleted, assuming that the index shrinks in proportion.
fn excess_bytes(journals: u64, index: u64, max_size: u64, disk: &DiskSpace) -> u64 {
    let limit = max_size.min(disk_limit(journals + index, disk));
    let share = u128::from(limit) * u128::from(journals) / u128::from(journals + index).max(1);
    // The index shrinks with a delay, during which its size must not cause more and more deletions. The lower
    // bound leaves room for an index that is twice as large as the compressed journals.
    journals.saturating_sub(u64::try_from(share).unwrap_or(limit).max(limit / 3))
}

/// The oldest file of a journal that may be deleted.
struct Candidate {
    /// The time of its newest record.
    time: UnixMillis,
    through: u64,
}

/// Chooses files to delete, oldest first: all before `cutoff`, and then more until they add up to `excess` bytes.
/// Files with records from `protected_from` on are retained.
fn plan(
    store: &JournalStore,
    is_active: impl Fn(&JournalId) -> bool,
    cutoff: UnixMillis,
    protected_from: UnixMillis,
    mut excess: u64,
) -> io::Result<BTreeMap<JournalId, Expiry>> {
    let candidate = |journal: &JournalExtent, segments: &[Segment]| -> io::Result<Option<Candidate>> {
        let head = journal.head.sequence;
        let (first, through) = match segments {
            [oldest, next, ..] if next.first <= head => (oldest.first, next.first.saturating_sub(1)),
            [oldest, ..] if oldest.first <= head && !is_active(&journal.id) => (oldest.first, head),
            _ => return Ok(None),
        };

        // Both ends count, because the writer's clock may have been set back in between.
        let mut time = UnixMillis(i64::MIN);
        for sequence in [first, through] {
            let records = store.reader(&journal.id, sequence.saturating_sub(1)).read(1, 1)?;
            time = time.max(records.first().and_then(|record| record.time()).unwrap_or(cutoff));
        }
        Ok(Some(Candidate { time, through }))
    };

    let mut queue = BTreeMap::new();
    for journal in store.journals() {
        let segments = store.segments(&journal.id)?;
        if let Some(Candidate { time, through }) = candidate(&journal, &segments)? {
            queue.insert((time, journal.id.clone()), (through, journal, segments));
        }
    }

    let mut expiries = BTreeMap::new();
    while let Some(((time, id), (through, journal, mut segments))) = queue.pop_first()
        && (time < cutoff || (excess > 0 && time < protected_from))
    {
        let limit = if time < cutoff { "max_age" } else { "max_size" };
        expiries.insert(id.clone(), Expiry { through, limit, time });
        excess = excess.saturating_sub(segments.remove(0).bytes);
        if let Some(Candidate { time, through }) = candidate(&journal, &segments)? {
            queue.insert((time, id), (through, journal, segments));
        }
    }

    Ok(expiries)
}

/// Returns the size of the files directly in `dir` whose names satisfy `is_counted`.
fn size_of_files(dir: &Path, is_counted: fn(&str) -> bool) -> io::Result<u64> {
    let entries = std::fs::read_dir(dir)?.flatten();
    let counted = entries.filter(|entry| is_counted(&entry.file_name().to_string_lossy()));
    let files = counted.filter_map(|entry| entry.metadata().ok());
    Ok(files.filter(std::fs::Metadata::is_file).map(|file| file.len()).sum())
}

/// Replaces a file atomically.
fn write_json(path: &Path, value: &impl serde::Serialize) -> io::Result<()> {
    let temporary = path.with_extension("new");
    let mut file = std::fs::File::create(&temporary)?;
    file.write_all(&serde_json::to_vec(value)?)?;
    file.sync_all()?;
    std::fs::rename(temporary, path)
}

#[cfg(test)]
mod tests {
    use argosy_events::{Head, Journal, Record};
    use argosy_model::clock::Clock;

    use super::*;

    const DAY: i64 = 86_400_000;

    #[test]
    fn clock_that_jumps_ahead_is_followed_slowly() {
        let start = Instant::now();
        let mut clock = RetentionClock {
            time: Some(UnixMillis(10 * DAY)),
            read_at: start,
        };
        for (elapsed, now, expected) in [(0, 0, 10), (0, 400, 10), (1, 401, 12), (2, 402, 14), (3, 13, 13)] {
            let at = start + Duration::from_secs(elapsed * 86_400);
            assert_eq!(
                clock.advance(UnixMillis(now * DAY), at),
                Some(UnixMillis(expected * DAY))
            );
        }
    }

    #[test]
    fn size_is_limited_by_setting_and_disk() {
        for (journals, index, max_size, free, expected) in [
            (300, 100, 400, 500, 0),
            (600, 200, 400, 100, 300),
            (130, 700, 400, 100, 0),
            (160, 240, 300, 500, 40),
            (400, 0, 9_000, 20, 30),
            (100, 0, 9_000, 0, 0),
        ] {
            let total = 1_000;
            let headroom = 50;
            let disk = DiskSpace { total, free, headroom };
            assert_eq!(excess_bytes(journals, index, max_size, &disk), expected, "{journals}");
        }
    }

    #[test]
    fn oldest_files_of_all_journals_expire_first() {
        let dir = tempfile::tempdir().unwrap();
        let journal = Journal::open(&dir.path().join("events"), "n", Clock::system()).unwrap();
        let store = JournalStore::open(&journal, &dir.path().join("replicas")).unwrap();
        for (node, days) in [("active", [1, 5, 9]), ("former", [3, 7, 11])] {
            let id = format!("{node}-0123456789ab").parse().unwrap();
            let mut head = Head::default();
            for (sequence, day) in (1..).zip(days) {
                let body = format!(r#"{{"time":"{}"}}"#, UnixMillis(day * DAY).to_rfc3339());
                let record = Record::chained(&id, sequence, head, body.as_bytes());
                head = record.head();
                store.append_replica(&id, &[record]).unwrap();
            }
        }
        let plan = |cutoff_day: i64, protected_day: i64, excess| {
            let cutoff = UnixMillis(cutoff_day * DAY);
            let protected_from = UnixMillis(protected_day * DAY);
            let expiries = plan(&store, |id| id.node() != "former", cutoff, protected_from, excess).unwrap();
            let describe =
                |(id, expiry): (&JournalId, &Expiry)| format!("{} {} {}", id.node(), expiry.through, expiry.limit);
            expiries.iter().map(describe).collect::<Vec<_>>().join(", ")
        };
        assert_eq!(plan(1, 99, 0), "");
        assert_eq!(plan(6, 99, 0), "active 2 max_age, former 1 max_age");
        assert_eq!(plan(0, 99, 1), "active 1 max_size");
        assert_eq!(plan(2, 99, 400), "active 1 max_age, former 1 max_size");
        assert_eq!(plan(99, 99, 0), "active 2 max_age, former 3 max_age");
        assert_eq!(plan(0, 2, u64::MAX), "active 1 max_size");
    }
}
