//! The job of an `expected-file`.
//!
//! It counts events, because a file may be gone by its due time. The source of a transfer is also listed, so that the result
//! does not depend on whether the transfer has run.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_audit::{AuditIndex, Search};
use argosy_events::filter::Filter;
use argosy_events::{ArrivalRoute, Event, EventType, FileVerb, HandledFile, Outcome, RecordedEvent};
use argosy_model::catalog::tables::suspensions::Suspension;
use argosy_model::catalog::{
    Calendar, ExpectedFile, Kind, ObjectId, ObjectKey, StoragePath, TemporaryNames, Transfer, View, ViewSource, inherit,
};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_node::NodeHandle;
use argosy_node::jobs::{Job, JobError, Lease};
use argosy_util::task::dyn_async;
use argosy_vfs::Vfs;
use futures_util::future::BoxFuture;
use jiff::tz::TimeZone;
use serde_json::Value;
use tokio::sync::Mutex;

use super::{Arrival, Deadline, REPLICATION_DELAY, Visitor, WatchedFolder};
use crate::schedule::{JobState, ScheduleContext, StateError};
use crate::select::{Readers, Selector, SelectorContext, SourceFile, UsedMarkers};
use crate::wakeups::{Topic, Wakeups};

/// The time before a search is repeated that the index has refused.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The number of events that are read at once, and the maximum number of such pages for one count.
const PAGE_SIZE: usize = 1000;
const MAX_PAGES: usize = 100;

/// The events that show that a file was in the source of a transfer.
const SOURCE_EVENTS: &[EventType] = &[
    EventType::TransferDelivered,
    EventType::TransferCompleted,
    EventType::TransferFailed,
];

const RENAME_EVENTS: &[EventType] = &[
    EventType::File(FileVerb::Renamed),
    EventType::AdminFileRenamed,
    EventType::AdminFileMoved,
];

/// The events that put a file into a folder.
const FOLDER_EVENTS: &[EventType] = &[
    EventType::File(FileVerb::Arrived),
    EventType::File(FileVerb::Moved),
    EventType::AdminFileRenamed,
    EventType::AdminFileMoved,
    EventType::AdminFileUploaded,
    EventType::TransferDelivered,
];

/// Maximum number of listed files that one count looks at.
const MAX_LISTED: usize = 100_000;

/// The kind of job that watches expected files.
#[derive(Clone)]
pub struct ExpectedFileJob {
    /// This node.
    pub node: NodeHandle,
    /// The audit log.
    pub index: Arc<AuditIndex>,
    /// Tells when the configuration or a folder has changed.
    pub wakeups: Arc<Wakeups>,
    /// The storages.
    pub vfs: Vfs,
    /// Thousands of files can be due at once. Their searches take turns, so that they leave the index to others.
    pub search_turn: Arc<Mutex<()>>,
}

/// An `expected-file` with everything that it refers to.
#[derive(PartialEq)]
struct Config {
    spec: ExpectedFile,
    /// The folder of the account, or the source folder of the transfer.
    folder: Option<StoragePath>,
    /// The transfer, with the current dates.
    transfer: Option<Transfer>,
    transfer_id: Option<ObjectId>,
    /// The revisions of its source storage and of the settings.
    revisions: Vec<u64>,
    time_zone: String,
    holidays: Calendar,
    suspension: Option<Suspension>,
    temporary_names: TemporaryNames,
}

impl Config {
    /// Returns whether `include` accepts the file at `path`, which has arrived at `time`.
    fn includes(&self, path: &VirtualPath, time: UnixMillis) -> bool {
        let Ok(zone) = TimeZone::get(&self.time_zone) else {
            return false;
        };
        let Ok(include) = self.spec.include_at(time, &zone) else {
            return false;
        };
        let name = path.file_name().unwrap_or_default();
        include.is_empty() || include.iter().any(|pattern| pattern.matches(name))
    }

    /// Returns whether a file that appears at `location` at `time` counts.
    fn counts(&self, location: &StoragePath, time: UnixMillis) -> bool {
        let Some(folder) = &self.folder else {
            return false;
        };
        let StoragePath { storage, path } = location;

        let is_recursive = self
            .transfer
            .as_ref()
            .map_or(self.spec.recursive, |transfer| transfer.source.recursive);
        let is_inside = if is_recursive {
            path.is_within(&folder.path)
        } else {
            path.parent().as_ref() == Some(&folder.path)
        };
        *storage == folder.storage && is_inside && self.includes(path, time)
    }

    /// Returns the new path of a file that `event` has renamed at `time`, and how it has counted before.
    fn recounted(&self, event: &Event, time: UnixMillis) -> Option<(VirtualPath, Arrival)> {
        let (from, to) = match event {
            Event::FileOperation(operation) => operation.location().zip(operation.target_location())?,
            _ => {
                let file = event.handled_file()?;
                Some(file.location()).zip(file.target_location())?
            }
        };

        let is_temporary = self.temporary_names.contains(from.path.file_name()?);
        if event.outcome() != Outcome::Success || is_temporary || !self.counts(&from, time) {
            return None;
        }

        // An ID has only the second of the upload, and a period excludes its start.
        let uploaded = event.tracking()?.time()? + Duration::from_millis(1);
        let upload = Arrival {
            path: from.path,
            time: uploaded.min(time),
        };
        Some((to.path, upload))
    }

    /// Returns the file that `event`, which was recorded at `time`, has put into the folder of the account, if it counts.
    fn put_into_folder(&self, readers: &Readers, event: &Event, time: UnixMillis) -> Option<Arrival> {
        let location = match event {
            Event::FileOperation(operation) if operation.verb == FileVerb::Arrived => operation.location()?,
            Event::FileOperation(operation) if operation.verb == FileVerb::Moved => operation.target_location()?,
            Event::TransferDelivered { file } => file.target_location()?,
            _ => event.handled_file()?.arrival()?,
        };
        if !self.counts(&location, time) || self.is_left_behind(readers, event, &location.path, time) {
            return None;
        }

        // An upload counts once, however often it is renamed. The outputs of a transfer share their ID.
        let path = match (event, event.tracking_id()) {
            (Event::TransferDelivered { .. }, _) | (_, None) => location.path,
            (_, Some(id)) => VirtualPath::default().join(id.as_bytes()).ok()?,
        };
        Some(Arrival { path, time })
    }

    /// Returns whether the file of `event` would stay at `path`, although transfers take other files from there.
    fn is_left_behind(&self, readers: &Readers, event: &Event, path: &VirtualPath, time: UnixMillis) -> bool {
        // An arrival names the transfers that selected the file then, with the dates and the filters of that time.
        let size = match event {
            Event::FileOperation(operation) if !operation.details.pending.is_empty() => return false,
            Event::TransferDelivered { file } if !file.pending.is_empty() => return false,
            Event::FileOperation(operation) => operation.details.size,
            Event::TransferDelivered { file } => Some(file.size),
            _ => None,
        };
        let file = SourceFile::written_at(path.clone(), size.unwrap_or(u64::MAX), time);

        // A marker is never delivered, but `include` can ask for it.
        let is_expected_marker = !self.spec.include.is_empty() && readers.is_marker(path);
        let is_upload = !matches!(event, Event::TransferDelivered { .. });
        !is_expected_marker && readers.leave_behind(&file, is_upload)
    }

    /// Returns the source file that `event` is about, if the transfer has taken it and it counts.
    fn taken_from_source(&self, RecordedEvent { event, attribution }: &RecordedEvent) -> Option<Arrival> {
        let file = event.transferred_file()?;
        let path = file.path.clone();
        let time = file.arrived_at?;
        // A search ignores case, and also finds earlier transfers of that name.
        let is_own = attribution.object_id == Some(self.transfer_id?);
        (is_own && self.includes(&path, time)).then_some(Arrival { path, time })
    }
}

struct Arrivals {
    config: Arc<Config>,
    index: Arc<AuditIndex>,
    search_turn: Arc<Mutex<()>>,
    views: ViewSource,
    clock: Clock,
    /// Lists the source of the transfer.
    selector: Option<Selector>,
}

#[dyn_async]
impl WatchedFolder for Arrivals {
    async fn visit(&self, since: UnixMillis, visit: &mut Visitor<'_>) -> Result<(), StateError> {
        let config = &self.config;
        let Some(folder) = &config.folder else {
            return Ok(());
        };

        // The listing comes first, because a file that has left before it has an event by then.
        let mut listed = Vec::new();
        if let Some(selector) = &self.selector {
            let mut count = |file: &SourceFile| {
                if file.arrived > since && config.includes(&file.path, file.arrived) && listed.len() < MAX_LISTED {
                    listed.push(Arrival {
                        path: file.path.clone(),
                        time: file.arrived,
                    });
                }
            };
            if let Err(error) = selector.survey(&mut count).await {
                tracing::debug!(%error, "failed to look for the expected files in the source");
            }
        }

        tokio::time::sleep(REPLICATION_DELAY).await;
        self.index.catch_up_since(since).await;

        let path = String::from_utf8_lossy(folder.path.as_bytes());

        let readers = Readers::new(&(self.views)(), folder, &self.clock);

        // A file that was renamed counts under its first name, at the time of its upload, if it has counted then.
        let mut uploads = HashMap::<VirtualPath, Arrival>::new();
        let mut note_rename = |recorded: RecordedEvent, time| {
            if let Some((to, upload)) = config.recounted(&recorded.event, time)
                && !config.is_left_behind(&readers, &recorded.event, &upload.path, time)
            {
                let first = uploads.remove(&upload.path).unwrap_or(upload);
                uploads.insert(to, first);
            }
        };
        self.search(("path", &path), RENAME_EVENTS, since, &mut note_rename)
            .await?;

        if let Some(transfer) = &config.spec.transfer {
            let mut count = |file: Arrival| visit(uploads.get(&file.path).cloned().unwrap_or(file));
            listed.into_iter().for_each(&mut count);

            let mut count_taken = |recorded, _| config.taken_from_source(&recorded).into_iter().for_each(&mut count);
            return self
                .search(("transfer", transfer.as_str()), SOURCE_EVENTS, since, &mut count_taken)
                .await;
        }

        let mut count = |RecordedEvent { event, .. }, time| {
            if let Some(mut file) = config.put_into_folder(&readers, &event, time) {
                let renamed_to = match &event {
                    Event::FileOperation(operation) if operation.details.via == Some(ArrivalRoute::Rename) => {
                        operation.location()
                    }
                    _ => event.handled_file().and_then(HandledFile::target_location),
                };
                if let Some(upload) = renamed_to.and_then(|to| uploads.get(&to.path)) {
                    file.time = upload.time.min(time);
                }
                visit(file);
            }
        };
        self.search(("path", &path), FOLDER_EVENTS, since, &mut count).await
    }
}

impl Arrivals {
    /// Calls `visit` with each event since `since` that meets `condition`, and its time. The oldest comes first.
    async fn search(
        &self,
        condition: (&str, &str),
        types: &[EventType],
        since: UnixMillis,
        visit: &mut (dyn FnMut(RecordedEvent, UnixMillis) + Send),
    ) -> Result<(), StateError> {
        let mut filter = Filter::parse([condition], since, &TimeZone::UTC)?;
        filter.set_types(types);
        filter.since = Some(since);

        let mut search = Search {
            filter,
            oldest_first: true,
            after: None,
            limit: PAGE_SIZE,
        };

        for _ in 0..MAX_PAGES {
            let turn = self.search_turn.lock().await;
            let result = self.index.search(search.clone()).await;
            drop(turn);

            // A busy index must not make files count as missing.
            let Ok(page) = result else {
                tokio::time::sleep(RETRY_DELAY).await;
                self.index.catch_up_since(since).await;
                continue;
            };

            for record in &page.events {
                if let Some((recorded, time)) = record.decode().zip(record.time()) {
                    visit(recorded, time);
                }
            }

            search.after = page.next;
            if search.after.is_none() {
                break;
            }
        }

        Ok(())
    }
}

#[dyn_async]
impl JobState for Lease {
    async fn load(&self, key: &str) -> Result<Option<Value>, StateError> {
        Ok(Lease::load(self, key).await?)
    }

    async fn store(&self, key: &str, value: Value) -> Result<(), StateError> {
        Ok(Lease::store(self, key, &value).await.map(drop)?)
    }
}

impl Config {
    /// Returns the configuration of `name` with the dates of `now`. [`Self::topics`] must cover all that it reads.
    fn load(view: &Arc<View>, name: &Name, now: UnixMillis) -> Option<Self> {
        let spec = view.expected_files.get(name)?.spec.clone();

        let mut config = Self {
            folder: spec.location(view),
            transfer: None,
            transfer_id: None,
            revisions: Vec::new(),
            time_zone: spec.time_zone(view),
            holidays: view.holidays(spec.holidays.as_ref()),
            temporary_names: view.settings().temporary_names,
            suspension: view.suspension(Kind::ExpectedFile, name),
            spec,
        };

        if let Some(object) = config
            .spec
            .transfer
            .as_deref()
            .and_then(|name| view.transfers.get(name))
            && let Ok(transfer) = object.spec.with_time_zone(view).at(now)
        {
            let source = &transfer.source;
            let storage = view.storages.get(source.storage.name());
            config.revisions.extend(storage.map(|storage| storage.revision));
            config
                .revisions
                .extend(view.settings.values().map(|settings| settings.revision));
            config.folder = Some(StoragePath::new(&source.storage, &source.path));
            config.transfer = Some(transfer);
            config.transfer_id = Some(object.id);
        }

        Some(config)
    }

    /// Returns the topics without which the result of [`Self::load`] does not change.
    fn topics(&self, view: &View, name: &Name) -> Vec<Topic> {
        let spec = &self.spec;
        let mut topics = vec![Topic::object(Kind::ExpectedFile, name), Topic::Settings];
        topics.extend(spec.holidays.as_deref().map(|name| Topic::object(Kind::Calendar, name)));
        topics.extend(
            self.folder
                .iter()
                .map(|folder| Topic::object(Kind::Storage, &folder.storage)),
        );

        if let Some(name) = spec.transfer.as_deref() {
            let configured = view.transfers.get(name).map(|object| object.spec.with_time_zone(view));
            let has_dates = configured != self.transfer;
            topics.push(Topic::object(Kind::Transfer, name));
            topics.extend(has_dates.then_some(Topic::QuarterHour));
        }

        if let Some(name) = spec.account.as_deref() {
            topics.push(Topic::object(Kind::Account, name));
            match view
                .accounts
                .get(name)
                .map(|account| inherit::groups(view, &account.spec))
            {
                Some(Ok(groups)) => topics.extend(groups.iter().map(|group| Topic::object(Kind::Group, &group.name))),
                // The groups are too many to be listed.
                Some(Err(_)) => topics.push(Topic::QuarterHour),
                None => {}
            }
        }

        topics
    }

    /// Waits until this is no longer the configuration of `name`.
    async fn wait_for_edit(&self, name: &Name, wakeups: &Wakeups, clock: &Clock) {
        let unedited = wakeups.wait_while(|view| {
            let is_current = Self::load(view, name, clock.now()).as_ref() == Some(self);
            is_current.then(|| self.topics(view, name))
        });
        unedited.await;
    }

    /// Runs `deadline` until this is no longer the configuration of `name`.
    async fn watch(&self, name: &Name, deadline: &Deadline, wakeups: &Wakeups) -> Result<(), StateError> {
        let edit = async {
            self.wait_for_edit(name, wakeups, &deadline.context.clock).await;
            // No commit is in flight while this is held.
            deadline.tracker.lock().await
        };

        tokio::select! {
            _ = edit => Ok(()),
            result = deadline.run(wakeups) => match result? {},
            result = deadline.follow(wakeups, self.folder.as_ref()) => match result? {},
        }
    }
}

impl ExpectedFileJob {
    fn config(&self, name: &Name) -> Option<Arc<Config>> {
        Config::load(&self.node.view(), name, self.node.clock.now()).map(Arc::new)
    }

    /// Returns the means of the job `name` to list the source of `transfer`.
    fn selector(&self, name: &Name, transfer: &Transfer) -> Result<Selector, StateError> {
        let view = self.node.view();
        let storage = view.storages.get(transfer.source.storage.name());
        let storage = storage.ok_or("the source storage does not exist")?;
        let caller = self.vfs.for_job(&format!("{}/{name}", self.kind()), storage);
        let context = SelectorContext {
            clock: self.node.clock.clone(),
            views: self.node.views(),
            arrivals: Arc::default(),
            used_markers: UsedMarkers::default(),
            // The transfer reports a missing folder.
            has_dated_folder: true,
        };
        Ok(Selector::new(transfer, &view, caller, context)?)
    }
}

impl Job for ExpectedFileJob {
    fn kind(&self) -> &'static str {
        Kind::ExpectedFile.as_str()
    }

    fn instances(&self, view: &View) -> Vec<Name> {
        view.expected_files.keys().cloned().collect()
    }

    fn objects(&self, name: &Name, view: &View) -> Vec<ObjectKey> {
        let transfer = view
            .expected_files
            .get(name)
            .and_then(|object| object.spec.transfer.as_deref());
        let transfer = transfer.and_then(|transfer| view.transfers.get(transfer));
        Vec::from_iter(transfer.map(|transfer| ObjectKey::new(Kind::Storage, transfer.spec.source.storage.name())))
    }

    fn run(&self, name: Name, lease: Lease) -> BoxFuture<'static, Result<(), JobError>> {
        let job = self.clone();
        let id = self.node.view().id_of(&ObjectKey::new(Kind::ExpectedFile, &name));
        Box::pin(async move {
            while let Some(config) = job.config(&name) {
                if config.suspension == Some(Suspension::Ongoing) {
                    config.wait_for_edit(&name, &job.wakeups, &job.node.clock).await;
                    continue;
                }

                let journal = job.node.journal.clone();
                let views = job.node.views();
                let own_name = name.clone();
                // A verdict can fall between the disabling of a partner and the next check of the configuration.
                let record = move |event: Event| {
                    let is_alert = matches!(event, Event::DeadlineMissed { .. } | Event::DeadlineWarning { .. });
                    if !is_alert || !views().is_expected_file_suspended(&own_name) {
                        journal.record_for(id, event);
                    }
                };

                let context = ScheduleContext {
                    state: Arc::new(lease.clone()),
                    record: Arc::new(record),
                    clock: job.node.clock.clone(),
                    wakeups: job.wakeups.clone(),
                    holidays: config.holidays.clone(),
                };

                let selector = config.transfer.as_ref().map(|transfer| job.selector(&name, transfer));
                let arrivals = Arc::new(Arrivals {
                    config: config.clone(),
                    index: job.index.clone(),
                    search_turn: job.search_turn.clone(),
                    views: job.node.views(),
                    clock: job.node.clock.clone(),
                    selector: selector.transpose()?,
                });

                let deadline = Deadline::load(&name, &config.spec, &config.time_zone, arrivals, context).await?;
                if let Some(Suspension::Ended(end)) = config.suspension {
                    deadline.skip_until(end).await?;
                }

                config.watch(&name, &deadline, &job.wakeups).await?;
            }
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use argosy_events::{Attribution, TransferredFile};
    use argosy_model::catalog::tables::suspensions::row_key;
    use argosy_model::catalog::testing::object;
    use futures_util::stream::FuturesUnordered;
    use futures_util::{FutureExt, StreamExt};
    use parking_lot::Mutex;
    use serde_json::json;

    use super::*;
    use crate::deadline::tests::Test;
    use crate::wakeups::count_polls;

    #[tokio::test(start_paused = true)]
    async fn idle_expected_file_is_woken_only_by_what_concerns_it() {
        let name = |text: &str| Name::parse(text).unwrap();
        let test = Test::new(json!({}));
        let clock = test.fixture.clock.clone();

        let current = Arc::new(Mutex::new(Arc::<View>::default()));
        let source = current.clone();
        let wakeups = Wakeups::new(Arc::new(move || source.lock().clone()), clock.clone());
        let put = |kind: Kind, object: &str, spec: Value| {
            let key = ObjectKey::new(kind, &name(object));
            let spec = kind.deserialize_spec(&spec).unwrap();
            Arc::make_mut(&mut current.lock()).substitute(&key, Some(spec)).unwrap();
            wakeups.catch_up();
        };
        let add_partner = |partner: &str| {
            let home = json!({"path": "/", "storage": "files", "folder": format!("/{partner}")});
            put(Kind::Account, partner, json!({"home": home}));
            put(
                Kind::ExpectedFile,
                partner,
                json!({"account": partner, "cron": "0 6 * * *"}),
            );
        };
        let upload = |path: &str| {
            let path = VirtualPath::parse(path.as_bytes()).unwrap();
            wakeups.note_movement(&StoragePath::new(&name("files"), &path));
        };

        add_partner("acme");
        let acme = name("acme");
        let config = Config::load(&current.lock(), &acme, clock.now()).unwrap();
        let deadline = test.load().await;
        let (work, polls) = count_polls(config.watch(&acme, &deadline, &wakeups));

        let script = async {
            let pass = |seconds| tokio::time::sleep(Duration::from_secs(seconds));
            pass(5).await;

            polls.store(0, Ordering::Relaxed);
            add_partner("bolt");
            upload("/bolt/a");
            pass(3600).await;
            assert_eq!(polls.load(Ordering::Relaxed), 0);

            test.add("a", 0);
            upload("/acme/a");
            pass(5).await;
            assert!(matches!(test.job.events.lock()[..], [Event::DeadlineMet { .. }]));

            let row = row_key(Kind::ExpectedFile, &acme);
            Arc::make_mut(&mut current.lock())
                .operational
                .suspensions
                .put(row, Suspension::Ongoing);
            wakeups.catch_up();
        };

        // Each of these futures is polled only when it has been woken.
        let work = async { work.await.unwrap() };
        let mut futures = FuturesUnordered::from_iter([work.boxed_local(), script.boxed_local()]);
        let both = async { while futures.next().await.is_some() {} };
        tokio::time::timeout(Duration::from_secs(7200), both).await.unwrap();
    }

    #[test]
    fn file_that_the_route_does_not_take_meets_no_deadline() {
        let storage = Name::parse("files").unwrap();
        let at = |path: &str| StoragePath::new(&storage, &VirtualPath::parse(path.as_bytes()).unwrap());
        let orders = json!({"storage": "files", "path": "/acme/in", "include": ["PO-*"], "marker": "READY"});
        let elsewhere = json!({"storage": "files", "path": "/other", "include": ["PO-*"]});
        let above = json!({"storage": "files", "path": "/acme"});

        for (source, include, path, counts) in [
            (&orders, json!([]), "/acme/in/PO-1.csv", true),
            (&orders, json!([]), "/acme/in/Order.csv", false),
            (&orders, json!([]), "/acme/in/new/PO-1.csv", false),
            (&orders, json!([]), "/acme/in/READY", false),
            (&orders, json!(["READY"]), "/acme/in/READY", true),
            (&elsewhere, json!([]), "/acme/in/Order.csv", true),
            (&above, json!([]), "/acme/in/Order.csv", true),
        ] {
            let transfer = json!({"source": source, "destinations": [{"storage": "files"}], "after": "delete"});
            let transfer = object("route", serde_json::from_value::<Transfer>(transfer).unwrap());
            let mut view = View::default();
            view.transfers.insert(transfer.name.clone(), transfer);

            let spec = json!({"account": "acme", "cron": "0 6 * * *", "recursive": true, "include": include});
            let config = Config {
                spec: serde_json::from_value(spec).unwrap(),
                folder: Some(at("/acme/in")),
                transfer: None,
                transfer_id: None,
                revisions: Vec::new(),
                time_zone: "UTC".to_owned(),
                holidays: Calendar::default(),
                suspension: None,
                temporary_names: TemporaryNames::default(),
            };

            let file = TransferredFile {
                target_storage: Some(storage.clone()),
                target: Some(at(path).path),
                ..TransferredFile::new(storage.clone(), at("/from"), 1)
            };
            let clock = Clock::system();
            let readers = Readers::new(&view, &at("/acme/in"), &clock);
            let arrival = config.put_into_folder(&readers, &Event::TransferDelivered { file }, clock.now());
            assert_eq!(arrival.is_some(), counts, "{path} with {source}");
        }
    }

    #[test]
    fn file_that_the_transfer_has_taken_counts_by_its_arrival() {
        let name = Name::parse("pull").unwrap();
        let id = |revision| ObjectId::new(&ObjectKey::new(Kind::Transfer, &name), revision, UnixMillis(0));
        let spec = json!({"transfer": "pull", "cron": "0 6 * * *", "include": ["{date:%d}.csv"]});
        let config = Config {
            spec: serde_json::from_value(spec).unwrap(),
            folder: None,
            transfer: None,
            transfer_id: Some(id(2)),
            revisions: Vec::new(),
            time_zone: "UTC".to_owned(),
            holidays: Calendar::default(),
            suspension: None,
            temporary_names: TemporaryNames::default(),
        };
        let arrived_at = UnixMillis::from_rfc3339("2027-01-31T23:59:59Z").unwrap();
        for (transfer, path, arrived_at, counts) in [
            (id(2), "/out/31.csv", Some(arrived_at), true),
            (id(2), "/out/01.csv", Some(arrived_at), false),
            // An earlier transfer of the same name.
            (id(1), "/out/31.csv", Some(arrived_at), false),
            // A resend has no arrival.
            (id(2), "/out/31.csv", None, false),
        ] {
            let location = StoragePath::new(&name, &VirtualPath::parse(path.as_bytes()).unwrap());
            let file = TransferredFile {
                arrived_at,
                ..TransferredFile::new(name.clone(), location, 1)
            };
            let event = RecordedEvent {
                event: Event::TransferDelivered { file },
                attribution: Attribution {
                    object_id: Some(transfer),
                    ..Attribution::default()
                },
            };
            let time = config.taken_from_source(&event).map(|file| file.time);
            assert_eq!(time, if counts { arrived_at } else { None }, "{event:?}");
        }
    }
}
