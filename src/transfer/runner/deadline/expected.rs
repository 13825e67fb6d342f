//! The job of an `expected-file`. It counts events instead of listing the folder, because a file may be gone by its due time.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use argosy_audit::tracking::FileTracker;
use argosy_audit::{AuditIndex, Search};
use argosy_events::Record;
use argosy_events::filter::Filter;
use argosy_model::catalog::{Calendar, ExpectedFile, Kind, StoragePath, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_node::NodeHandle;
use argosy_node::jobs::{Job, JobError, Lease};
use argosy_vfs::FileVersion;
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use jiff::tz::TimeZone;
use serde_json::Value;

use super::{DeadlineSet, Deadlines, WatchedFolder};
use crate::schedule::{JobState, ScheduleContext, StateError};
use crate::select::SourceFile;

/// Interval at which the configuration and the folder are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The time that an event takes to reach this node.
const REPLICATION_DELAY: Duration = Duration::from_secs(1);

/// The number of events that are read at once, and the maximum number of such pages for one count.
const PAGE_SIZE: usize = 1000;
const MAX_PAGES: usize = 100;

/// The kind of job that watches expected files.
#[derive(Clone)]
pub struct ExpectedFileJob {
    /// This node.
    pub node: NodeHandle,
    /// The audit log.
    pub index: Arc<AuditIndex>,
    /// Tells when a folder has changed.
    pub tracker: Arc<FileTracker>,
}

/// An `expected-file` with everything that it refers to.
#[derive(Clone, PartialEq)]
struct Config {
    spec: ExpectedFile,
    folder: Option<StoragePath>,
    time_zone: String,
    holidays: Calendar,
}

struct Arrivals {
    config: Config,
    index: Arc<AuditIndex>,
}

impl Arrivals {
    /// Returns the file that an event has put into `folder`, if it counts.
    fn file(&self, record: &Record, folder: &StoragePath) -> Option<SourceFile> {
        let event = Value::Object(record.to_json());
        let time = record.time()?;
        let spec = &self.config.spec;
        let [storage, path] = match event["event"].as_str()? {
            "file-arrived" => ["storage", "storage_path"],
            "file-moved" => ["target_storage", "target_storage_path"],
            _ => ["target_storage", "target"],
        };
        let path = VirtualPath::parse(event[path].as_str()?.as_bytes()).ok()?;
        let is_inside = if spec.recursive {
            path.is_within(&folder.path)
        } else {
            path.parent()? == folder.path
        };
        let include = spec
            .include_at(time, &TimeZone::get(&self.config.time_zone).ok()?)
            .ok()?;
        let name = path.file_name()?;
        let counts = event[storage] == folder.storage.as_str()
            && is_inside
            && (include.is_empty() || include.iter().any(|pattern| pattern.matches(name)));
        // An upload counts once, however often it is renamed. The outputs of a transfer share their ID.
        let path = match event["tracking_id"].as_str() {
            Some(id) if event["transfer"].is_null() => VirtualPath::default().join(id.as_bytes()).ok()?,
            _ => path,
        };
        counts.then(|| {
            SourceFile::with_version(
                path,
                FileVersion {
                    size: 0,
                    modified: time,
                    identity: 0,
                },
                time,
            )
        })
    }
}

#[async_trait]
impl WatchedFolder for Arrivals {
    async fn visit(
        &self,
        since: UnixMillis,
        visit: &mut (dyn for<'a> FnMut(&'a SourceFile) + Send),
    ) -> Result<(), StateError> {
        let Some(folder) = &self.config.folder else {
            return Ok(());
        };
        tokio::time::sleep(REPLICATION_DELAY).await;
        self.index.catch_up().await;
        let path = String::from_utf8_lossy(folder.path.as_bytes());
        let mut filter = Filter::parse(
            [("type", "file-arrived,file-moved,transfer-delivered"), ("path", &path)],
            since,
            &TimeZone::UTC,
        )?;
        filter.since = Some(since);
        let mut search = Search {
            filter,
            oldest_first: true,
            after: None,
            limit: PAGE_SIZE,
        };
        for _ in 0..MAX_PAGES {
            // A busy index must not make files count as missing.
            let Ok(page) = self.index.search(search.clone()).await else {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            };
            page.events
                .iter()
                .filter_map(|record| self.file(record, folder))
                .for_each(|file| visit(&file));
            search.after = page.next;
            if search.after.is_none() {
                break;
            }
        }
        Ok(())
    }
}

#[async_trait]
impl JobState for Lease {
    async fn load(&self, key: &str) -> Result<Option<Value>, StateError> {
        Ok(Lease::load(self, key).await?)
    }

    async fn store(&self, key: &str, value: Value) -> Result<(), StateError> {
        Ok(Lease::store(self, key, &value).await.map(drop)?)
    }
}

impl ExpectedFileJob {
    fn config(&self, name: &Name) -> Option<Config> {
        let view = self.node.view();
        let spec = view.expected_files.get(name)?.spec.clone();
        Some(Config {
            folder: spec.location(&view),
            time_zone: spec.time_zone(&view),
            holidays: view.holidays(spec.holidays.as_ref()),
            spec,
        })
    }

    /// Counts again whenever the folder has changed while files are missing.
    async fn follow(&self, deadlines: &Deadlines, folder: Option<&StoragePath>) -> Result<Infallible, StateError> {
        let mut counted = None;
        loop {
            let started = tokio::time::Instant::now();
            if deadlines
                .status()
                .iter()
                .any(|status| status.missed.is_some() || status.arrived < status.expected)
            {
                let movements = folder.into_iter().flat_map(|folder| self.tracker.recent_below(folder));
                let changed = movements.map(|movement| movement.placement.copy.since).max();
                if counted.replace(changed) != Some(changed) {
                    let mut trackers = deadlines.trackers.lock().await;
                    deadlines.survey(&mut trackers).await;
                    deadlines.update(&mut trackers, None).await?;
                }
            }
            // A folder with many events is counted less often, so that it leaves time for other searches.
            tokio::time::sleep(
                POLL_INTERVAL
                    + started
                        .elapsed()
                        .saturating_sub(REPLICATION_DELAY)
                        .min(6 * POLL_INTERVAL)
                        * 9,
            )
            .await;
        }
    }
}

impl Job for ExpectedFileJob {
    fn kind(&self) -> &'static str {
        Kind::ExpectedFile.as_str()
    }

    fn instances(&self, view: &View) -> Vec<Name> {
        view.expected_files.keys().cloned().collect()
    }

    fn run(&self, name: Name, lease: Lease) -> BoxFuture<'static, Result<(), JobError>> {
        let job = self.clone();
        Box::pin(async move {
            while let Some(config) = job.config(&name) {
                let journal = job.node.journal.clone();
                let context = ScheduleContext {
                    transfer: name.clone(),
                    state: Arc::new(lease.clone()),
                    record: Arc::new(move |event| journal.record(event)),
                    clock: job.node.clock.clone(),
                    holidays: config.holidays.clone(),
                };
                let set = DeadlineSet {
                    deadlines: &[config.spec.deadline(&name)],
                    time_zone: &config.time_zone,
                    account: Some(config.spec.account.name().clone()),
                };
                let deadlines = Deadlines::load(
                    set,
                    Arc::new(Arrivals {
                        config: config.clone(),
                        index: job.index.clone(),
                    }),
                    context,
                )
                .await?;
                let edit = async {
                    while job.config(&name).as_ref() == Some(&config) {
                        tokio::time::sleep(POLL_INTERVAL).await;
                    }
                    // No commit is in flight while this is held.
                    deadlines.trackers.lock().await
                };
                tokio::select! {
                    _ = edit => {}
                    result = deadlines.run() => match result? {},
                    result = job.follow(&deadlines, config.folder.as_ref()) => match result? {},
                }
            }
            Ok(())
        })
    }
}
