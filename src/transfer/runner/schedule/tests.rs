//! Tests of the timetable, with a clock that the test sets.

use std::collections::BTreeMap;

use argosy_model::path::VirtualPath;
use argosy_storage::StorageError;
use futures_util::FutureExt;
use parking_lot::Mutex;
use serde_json::json;

use super::*;
use crate::select::tests::{Fixture, START};

/// The state and the events of a job, which outlast its runs.
#[derive(Default)]
pub(crate) struct MemoryJob {
    values: Mutex<BTreeMap<String, Value>>,
    pub(crate) events: Mutex<Vec<Event>>,
    /// Whether commits take effect but report a failure.
    pub(crate) loses_replies: Mutex<bool>,
}

#[dyn_async]
impl JobState for MemoryJob {
    async fn load(&self, key: &str) -> Result<Option<Value>, StateError> {
        Ok(self.values.lock().get(key).cloned())
    }

    async fn store(&self, key: &str, value: Value) -> Result<(), StateError> {
        self.values.lock().insert(key.to_owned(), value);
        if *self.loses_replies.lock() {
            Err("the outcome is unknown".into())
        } else {
            Ok(())
        }
    }
}

pub(crate) fn context(job: &Arc<MemoryJob>, fixture: &Fixture) -> ScheduleContext {
    let wakeups = Wakeups::new(Arc::new(Arc::default), fixture.clock.clone());
    tokio::spawn(wakeups.clone().run(tokio::sync::watch::channel(0).1));

    let recorder = job.clone();
    ScheduleContext {
        wakeups,
        state: job.clone(),
        record: Arc::new(move |event| recorder.events.lock().push(event)),
        clock: fixture.clock.clone(),
        holidays: Calendar::default(),
    }
}

async fn load(job: &Arc<MemoryJob>, fixture: &Fixture) -> Timetable {
    Timetable::load(&fixture.transfer, context(job, fixture)).await.unwrap()
}

/// Scans if that is due `seconds` after the start, and returns the number of files that are ready.
async fn scan_at(timetable: &mut Timetable, fixture: &Fixture, seconds: i64) -> Option<usize> {
    fixture.at(seconds);
    timetable.due().now_or_never()?.unwrap();
    let scan = fixture.scan().await;
    timetable.scanned(Ok(&scan));
    Some(scan.files.len())
}

#[tokio::test]
async fn polls_rechecks_and_backs_off() {
    let fixture = Fixture::new(json!({}));
    let job = Arc::default();
    let mut timetable = load(&job, &fixture).await;
    fixture.write("a", 1, 0);
    for (seconds, expected) in [(0, Some(0)), (4, None), (5, Some(1)), (34, None), (35, Some(1))] {
        assert_eq!(scan_at(&mut timetable, &fixture, seconds).await, expected, "{seconds}");
    }
    let error = ScanError {
        folder: VirtualPath::root(),
        source: StorageError::file_system_denied(),
    };
    let attempts = (65..73).filter(|seconds| {
        fixture.at(*seconds);
        timetable
            .due()
            .now_or_never()
            .map(|_| timetable.scanned(Err(&error)))
            .is_some()
    });
    assert_eq!(attempts.collect::<Vec<_>>(), [65, 66, 68, 72]);
}

#[tokio::test]
async fn a_run_survives_a_failover_waits_once_and_drains_its_backlog() {
    let fixture = Fixture::new(json!({"trigger": {"cron": "0 * * * *"}}));
    let job = Arc::default();
    let mut timetable = load(&job, &fixture).await;
    fixture.write("growing", 1, 3599);
    assert_eq!(scan_at(&mut timetable, &fixture, 3599).await, None);
    assert_eq!(scan_at(&mut timetable, &fixture, 3600).await, Some(0));

    let mut timetable = load(&job, &fixture).await;
    assert_eq!(scan_at(&mut timetable, &fixture, 3601).await, Some(0));
    assert_eq!(timetable.idle().await.unwrap(), None);
    fixture.write("growing", 2, 3604);
    for index in 0..101 {
        fixture.write(&format!("{index:03}"), 1, 0);
    }
    assert_eq!(scan_at(&mut timetable, &fixture, 3604).await, Some(100));
    (0..100).for_each(|index| fixture.remove(&format!("{index:03}")));
    assert_eq!(timetable.idle().await.unwrap(), None);
    assert_eq!(scan_at(&mut timetable, &fixture, 3605).await, Some(1));
    assert_eq!(timetable.idle().await.unwrap(), Some(RunCause::Cron));

    let mut timetable = load(&job, &fixture).await;
    assert_eq!(scan_at(&mut timetable, &fixture, 7199).await, None);
    timetable.request_run().await.unwrap();
    assert_eq!(scan_at(&mut timetable, &fixture, 7199).await, Some(2));
    assert_eq!(timetable.idle().await.unwrap(), Some(RunCause::Manual));
}

#[tokio::test]
async fn missed_runs_happen_once() {
    let fixture = Fixture::new(json!({"trigger": {"cron": "0 * * * *"}}));
    let job = Arc::default();
    load(&job, &fixture).await;
    fixture.at(12_000);
    let mut timetable = load(&job, &fixture).await;
    assert!(scan_at(&mut timetable, &fixture, 12_000).await.is_some());
    assert_eq!(scan_at(&mut timetable, &fixture, 12_001).await, None);
    assert_eq!(timetable.next_run(), Some(UnixMillis(START + 14_400_000)));
}

#[tokio::test]
async fn markers_are_looked_for_after_their_files_despite_a_scan_in_between() {
    let fixture = Fixture::new(json!({"source": {"marker": "READY"}}));
    let job = Arc::default();
    let mut timetable = load(&job, &fixture).await;
    fixture.write("a", 1, -1);
    fixture.write("READY", 0, 0);
    assert_eq!(scan_at(&mut timetable, &fixture, 0).await, Some(1));
    timetable.scanned(Ok(&fixture.selector.scan(&|_| true).await.unwrap()));
    fixture.remove("a");
    timetable.request_follow_up();
    timetable.idle().await.unwrap();
    assert_eq!(scan_at(&mut timetable, &fixture, 1).await, Some(0));
}
