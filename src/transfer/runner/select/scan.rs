//! One pass over the source: stability, order, and the limit on the number of files.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use argosy_api::transfers::{MAX_NOTED_FILES, NotedFile};
use argosy_model::catalog::FileOrder;
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_vfs::Handover;

use super::marker::QUIET_MILLIS;
use super::walk::{Listed, MAX_DUE_FILES};
use super::{Marker, ScanError, Selector, Snapshot, SourceFile, SourceKind, StrandedFiles};

/// Maximum number of files that a scan returns.
pub(super) const MAX_FILES: usize = if cfg!(test) { 100 } else { 100_000 };
/// Maximum total length of their paths.
const MAX_PATH_BYTES: usize = 16 << 20;
/// Maximum number of files that are compared between scans. Files that the caller knows take at most half.
const MAX_SIGHTINGS: usize = if cfg!(test) { 1_000 } else { 1 << 20 };
/// Interval at which a scan looks for a file that is due, and has not been published yet.
const PUBLICATION_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of files that are named for one reason, so that a common reason does not hide the others.
const MAX_NOTES_PER_REASON: usize = 20;

/// Files that are not taken: their number, and the first of them with the reason.
#[derive(Debug, Clone, Default)]
pub struct Notes {
    /// The number of all such files.
    pub count: u64,
    /// At most [`MAX_NOTED_FILES`] of them.
    pub files: Vec<NotedFile>,
}

impl Notes {
    /// Counts the file at `path`. `reason` continues a sentence about it.
    pub fn add(&mut self, path: &VirtualPath, reason: &str) {
        self.count += 1;
        let same = self.files.iter().filter(|file| file.reason == reason);
        if self.files.len() < MAX_NOTED_FILES && same.count() < MAX_NOTES_PER_REASON {
            let path = path.clone();
            let reason = reason.to_owned();
            self.files.push(NotedFile { path, reason });
        }
    }

    /// Adds the files of `other`, which are named first.
    pub fn extend(&mut self, other: Self) {
        self.count += other.count;
        self.files.splice(..0, other.files);
        self.files.truncate(MAX_NOTED_FILES);
    }
}

/// The result of a scan.
#[derive(Debug, Clone, Default)]
pub struct Scan {
    /// The first of the files that are ready, in order.
    pub files: Vec<SourceFile>,
    /// The number of files that are ready, including those that did not fit into `files`.
    pub pending: u64,
    /// The files that wait for their marker, their stability or their minimum age.
    pub waiting: Notes,
    /// The entries that are not taken as they are, apart from markers that have a file.
    pub ignored: Notes,
    /// Those of `waiting` that lack their marker, or the other files of their batch.
    pub(crate) incomplete: StrandedFiles,
    /// Changes when a file that does not pass the filters appears or leaves.
    pub(crate) mismatch_digest: u64,
    /// Whether more files are ready than `files` holds.
    pub is_truncated: bool,
    /// When another scan can take files that are waiting.
    pub recheck_at: Option<UnixMillis>,
    /// Why a part of the source was not listed.
    pub problem: Option<String>,
    /// Source files that were set aside for removal, by any transfer.
    pub aside_files: Vec<VirtualPath>,
    /// The first of the files that any transfer keeps aside in case they grow, and that have grown or whose time has ended.
    pub due_files: Vec<VirtualPath>,
    /// Whether `due_files` is full.
    pub(crate) has_more_due_files: bool,
    /// When the files that have changed recently will be stable.
    pub(crate) stable_at: Option<UnixMillis>,
    /// Whether another scan is needed once `files` are done.
    pub(crate) needs_follow_up: bool,
    pub(super) spent_markers: Vec<SourceFile>,
    /// The markers about which something has been found out, which must be replicated.
    pub changed_markers: Vec<u64>,
    /// The used markers that were not listed.
    pub(super) unseen_markers: Vec<u64>,
    pub(crate) is_source_missing: bool,
    /// What was listed, if another scan of the same entries would find nothing to do, however much later.
    pub(crate) snapshot: Option<Snapshot>,
}

impl Scan {
    /// Returns whether every file of the source was seen. A missing folder may come back with its files.
    pub fn is_complete(&self) -> bool {
        self.problem.is_none() && !self.is_source_missing
    }
}

#[derive(Clone, Copy)]
struct Sighting {
    fingerprint: u64,
    first_seen: UnixMillis,
    /// The number of the scan that saw it first.
    scan: u32,
    arrived: UnixMillis,
    is_announced: bool,
}

/// The versions that the previous scan saw, as far as their times do not prove that they are stable.
#[derive(Default)]
pub(super) struct Sightings {
    /// Sorted by fingerprint.
    files: Vec<Sighting>,
    /// When that scan started, if `files` lacks none of them. Any other version has arrived since.
    complete_at: Option<UnixMillis>,
    /// The number of that scan.
    scan: u32,
}

impl Sightings {
    /// Returns the sighting of a version whose storage says that it has `arrived` then.
    fn look_up(&self, fingerprint: u64, arrived: UnixMillis, now: UnixMillis) -> Sighting {
        match self.files.binary_search_by_key(&fingerprint, |seen| seen.fingerprint) {
            Ok(index) => self.files[index],
            Err(_) => Sighting {
                fingerprint,
                first_seen: now,
                scan: self.scan + 1,
                arrived: arrived.max(self.complete_at.unwrap_or(arrived)).min(now),
                is_announced: false,
            },
        }
    }
}

/// The position of a file in the configured order.
type Rank = (i64, VirtualPath);

/// The state of a scan in progress.
struct Collector<'a> {
    selector: &'a Selector,
    previous: Arc<Sightings>,
    sightings: Sightings,
    announced: HashSet<u64>,
    unseen_markers: HashSet<u64>,
    ready: BTreeMap<Rank, SourceFile>,
    path_bytes: usize,
    /// No file from this rank on is returned.
    cutoff: Option<Rank>,
    scan: Scan,
}

impl Selector {
    /// Lists the source and returns the files that are ready.
    ///
    /// `is_known` is called for every file, whether or not it passes the filters. The files for which it returns true
    /// take no room in the result, so any number of them cannot keep the others waiting.
    ///
    /// # Errors
    /// Fails if the source folder cannot be listed. A failure in a subfolder is reported in [`Scan::problem`].
    pub async fn scan(&self, is_known: &(dyn Fn(&SourceFile) -> bool + Sync)) -> Result<Scan, ScanError> {
        let previous = self.sightings.lock().clone();
        let announced = std::mem::take(&mut *self.announced.lock());
        let mut collector = Collector {
            selector: self,
            unseen_markers: self.used_markers.lock().keys().copied().collect(),
            previous: previous.clone(),
            sightings: Sightings {
                scan: previous.scan + 1,
                files: Vec::new(),
                complete_at: (self.kind != SourceKind::Own).then(|| self.clock.now()),
            },
            announced,
            ready: BTreeMap::new(),
            path_bytes: 0,
            cutoff: None,
            scan: Scan::default(),
        };

        let mut visit = |listed| match listed {
            Listed::File { file, mismatch, marker } => {
                let is_known = is_known(&file);
                match mismatch.or_else(|| self.attribute_mismatch(&file, self.clock.now())) {
                    None => collector.add(file, marker, is_known),
                    Some(mismatch) => {
                        let scan = &mut collector.scan;
                        scan.ignored.add(&file.path, mismatch.reason());
                        scan.mismatch_digest = scan.mismatch_digest.wrapping_add(file.arrived.0.cast_unsigned());
                    }
                }
            }
            Listed::Marker(file) => collector.add_marker(&file),
            Listed::Other(path, reason) => collector.scan.ignored.add(&path, reason),
        };
        let findings = self.walk(&mut visit).await?;

        let Collector {
            mut sightings,
            ready,
            mut scan,
            unseen_markers,
            ..
        } = collector;
        scan.problem = findings.problem;
        scan.aside_files = findings.aside_files;
        scan.has_more_due_files = findings.due_files.len() == MAX_DUE_FILES;
        scan.due_files = findings.due_files;
        scan.is_source_missing = findings.is_source_missing;

        // A file that was not listed may come first.
        if scan.is_complete() || !self.source.strict_order {
            scan.files = ready.into_values().collect();
        }
        if scan.is_complete() {
            scan.unseen_markers = unseen_markers.into_iter().collect();
        }

        for marker in findings.lone_markers {
            let first_seen = match self.kind {
                SourceKind::Own => marker.arrived,
                _ => {
                    let seen = previous.look_up(marker.fingerprint(), marker.arrived, self.clock.now());
                    self.first_seen(self.arrival_id(&marker), seen.first_seen, &mut scan.changed_markers)
                }
            };
            if self.removes_files && self.is_spent(&marker, first_seen) {
                scan.spent_markers.push(marker);
            } else {
                if first_seen.0 + QUIET_MILLIS <= self.clock.now().0 {
                    scan.changed_markers.extend(self.expire(self.arrival_id(&marker)));
                }
                scan.ignored.add(&marker.path, "is a marker that has no file");
            }
        }

        scan.needs_follow_up = !scan.files.is_empty() && scan.is_truncated;
        scan.recheck_at = scan.recheck_at.into_iter().chain(scan.stable_at).min();

        // Markers expire, and the files of a retention become old enough.
        let depends_on_time = (self.marker.is_some() || self.is_retention) && findings.snapshot.has_entries();
        let has_aside_files = !scan.aside_files.is_empty() || findings.has_watched_files;
        let has_work = scan.pending > 0 || scan.recheck_at.is_some() || has_aside_files;
        if scan.problem.is_none() && !has_work && !depends_on_time {
            scan.snapshot = Some(findings.snapshot);
        }

        if !scan.is_complete() {
            sightings.complete_at = None;
        }
        sightings.files.sort_unstable_by_key(|seen| seen.fingerprint);
        *self.sightings.lock() = Arc::new(sightings);

        Ok(scan)
    }

    /// Calls `visit` for every file that passes the filters and has its marker, even if it is too young to be taken.
    ///
    /// As in a scan, a version on a remote server that the previous call has not seen has arrived since, whatever its time.
    pub(crate) async fn survey(&self, visit: &mut (dyn FnMut(&SourceFile) + Send)) -> Result<(), ScanError> {
        let previous = self.sightings.lock().clone();
        let mut sightings = Sightings {
            complete_at: Some(self.clock.now()),
            ..Sightings::default()
        };

        let mut visit = |listed| {
            let now = self.clock.now();
            if let Listed::File {
                mut file,
                mismatch: None,
                marker,
            } = listed
                && marker.is_some() == self.marker.is_some()
                && self.attribute_mismatch(&file, now).is_none()
            {
                let sighting = previous.look_up(file.fingerprint(), file.arrived, now);
                if self.kind != SourceKind::Own && sightings.files.len() < MAX_SIGHTINGS {
                    sightings.files.push(sighting);
                } else {
                    sightings.complete_at = None;
                }
                file.arrived = sighting.arrived;
                visit(&file);
            }
        };

        let findings = self.walk(&mut visit).await?;
        if findings.problem.is_none() && self.kind != SourceKind::Own {
            sightings.files.sort_unstable_by_key(|seen| seen.fingerprint);
            *self.sightings.lock() = Arc::new(sightings);
        }

        Ok(())
    }
}

impl Collector<'_> {
    fn add(&mut self, mut file: SourceFile, marker: Option<Marker>, is_known: bool) {
        let selector = self.selector;
        let now = self.selector.clock.now();
        let old_enough_at = selector.old_enough_at(&file).filter(|time| *time > now);
        if selector.is_retention && old_enough_at.is_some() {
            return self.scan.ignored.add(&file.path, "is younger than `min_age`");
        }

        let changed = file.arrived;
        let sighting = self.observe(&mut file, is_known, now);

        let mut quiet_time = selector
            .marker
            .is_none()
            .then_some(selector.source.stable_for.signed_millis());
        if let Some(marker) = marker {
            let seen = self.previous.look_up(marker.fingerprint, marker.arrived, now);
            // The times of a remote server are coarse, and clients set them.
            let order = match selector.kind {
                SourceKind::Own => changed.cmp(&marker.arrived),
                _ => (sighting.scan, changed).cmp(&(seen.scan, marker.arrived)),
            };

            // A file with the time of its marker may still grow, unless it has been stable.
            let is_stable = sighting
                .first_seen
                .0
                .saturating_add(selector.source.stable_for.signed_millis())
                <= now.0;
            if order.is_lt() || order.is_eq() && is_stable {
                self.scan.changed_markers.extend(selector.expire(marker.id));
            }

            quiet_time = selector.quiet_time(marker, order, sighting.first_seen, file.is_announced);
            if quiet_time.is_none() && !is_known {
                self.scan.changed_markers.extend(selector.note_stale(marker.id));
            }
            file.marker = Some(Marker {
                arrived: seen.arrived,
                ..marker
            });
        }

        if is_known {
            return;
        }

        let stable_at = quiet_time.map(|quiet| {
            let quiet = if file.is_announced { 0 } else { quiet };
            UnixMillis(
                sighting
                    .first_seen
                    .0
                    .saturating_add(quiet)
                    .max(file.arrived.0 + selector.delay),
            )
        });

        let reason = match stable_at {
            None if marker.is_none() => Some("has no marker"),
            None => Some("has changed after its marker, and needs a new one"),
            Some(_) if selector.is_placeholder(&file) => Some("is empty, and a WebDAV client has locked it"),
            Some(time) if time > now => Some("has changed recently, and may be incomplete"),
            Some(_) => old_enough_at.map(|_| "is younger than `min_age`"),
        };

        // The time of a file in a bucket is that of its publication, which can be that of several uploads.
        let record = selector.record_at(&file.path);
        let time = match &record {
            Some(record) if changed == file.version.modified && record.progress.size == file.version.size => {
                record.progress.named
            }
            _ => file.version.modified,
        };

        let rank = match selector.source.order {
            FileOrder::Oldest => time.0,
            FileOrder::Newest => time.0.saturating_neg(),
            FileOrder::Name => 0,
        };
        let rank = (rank, file.path.clone());

        let mut due = selector.arrivals.waits_until(&file.path, now);
        if due.is_none()
            && let Some(record) = record.filter(|record| record.stage.unpublished().is_some())
        {
            self.scan
                .waiting
                .add(&file.path, "waits until its sender is done with it");
            due = Some(
                Handover::from(record.progress)
                    .due(&selector.source)
                    .max(now + PUBLICATION_INTERVAL),
            );
        }

        if let Some(due) = due {
            // A run waits for the file. A continuous transfer takes it when it is due.
            self.scan.stable_at = self.scan.stable_at.max(Some(due.max(stable_at.unwrap_or(due))));
            if selector.source.strict_order {
                self.cut_off(rank);
            }
            return;
        }

        let Some(reason) = reason else {
            self.scan.pending += 1;
            return self.keep(rank, file);
        };

        self.scan.waiting.add(&file.path, reason);
        if stable_at.is_none() {
            self.scan.incomplete.add(&file, || match marker {
                Some(_) => reason.to_owned(),
                None => selector.describe_missing_marker(&file),
            });
        }
        if file.is_announced && file.arrived.0 + selector.source.linger.signed_millis() > now.0 {
            // Its client may yet set its time, and the next scan would not recognize it.
            selector.announce(&file);
        }

        self.scan.stable_at = self.scan.stable_at.max(stable_at.filter(|time| *time > now));
        // A file that is known to be complete does not wait for those that keep changing.
        let announced_at = if file.is_announced { stable_at } else { None };
        let due_at = old_enough_at.or(announced_at);
        self.scan.recheck_at = self.scan.recheck_at.into_iter().chain(due_at).min();

        if selector.source.strict_order {
            self.cut_off(rank);
        }
    }

    fn add_marker(&mut self, marker: &SourceFile) {
        self.unseen_markers.remove(&self.selector.arrival_id(marker));
        if self.selector.kind != SourceKind::Own {
            self.observe(&mut marker.clone(), false, self.selector.clock.now());
        }
    }

    /// Notes the version for the next scan, and adds to `file` what earlier scans know about it.
    fn observe(&mut self, file: &mut SourceFile, is_known: bool, now: UnixMillis) -> Sighting {
        let selector = self.selector;
        let mut sighting = self.previous.look_up(file.fingerprint(), file.arrived, now);
        sighting.is_announced |= !self.announced.is_empty() && self.announced.contains(&selector.arrival_id(file));
        let mut is_needed = true;
        if selector.kind == SourceKind::Own {
            sighting.first_seen = sighting.first_seen.min(file.arrived);
            // The change time says the rest, unless it is in the future.
            is_needed = !is_known && (sighting.is_announced || sighting.first_seen < file.arrived);
        }
        file.arrived = sighting.arrived;
        file.is_announced = sighting.is_announced;
        if is_needed && self.sightings.files.len() < MAX_SIGHTINGS >> u8::from(is_known) {
            self.sightings.files.push(sighting);
        } else if is_needed {
            self.sightings.complete_at = None;
        }
        sighting
    }

    fn keep(&mut self, rank: Rank, file: SourceFile) {
        if self.cutoff.as_ref().is_some_and(|cutoff| rank >= *cutoff) {
            return;
        }
        let length = file.path.as_bytes().len();
        if self.ready.insert(rank, file).is_none() {
            self.path_bytes += length;
        }
        while (self.ready.len() > MAX_FILES || self.path_bytes > MAX_PATH_BYTES)
            && let Some((last, _)) = self.ready.pop_last()
        {
            self.path_bytes -= last.1.as_bytes().len();
            self.cutoff = Some(last);
            self.scan.is_truncated = true;
        }
    }

    /// Drops the files from `rank` on.
    fn cut_off(&mut self, rank: Rank) {
        if self.cutoff.as_ref().is_none_or(|cutoff| rank < *cutoff) {
            let dropped = self.ready.split_off(&rank).into_keys();
            self.path_bytes -= dropped.map(|(_, path)| path.as_bytes().len()).sum::<usize>();
            self.cutoff = Some(rank);
        }
    }
}
