//! Tests of deadlines. Each step runs as if on another node.

use argosy_model::catalog::View;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::*;
use crate::schedule::tests::{MemoryJob, context};
use crate::select::tests::{Fixture, START};

const HOUR: i64 = 3600;

/// The name of each file, and the hour of its arrival.
#[derive(Default)]
struct Files(Mutex<Vec<(&'static str, i64)>>);

#[argosy_util::task::dyn_async]
impl WatchedFolder for Files {
    async fn visit(&self, _: UnixMillis, visit: &mut Visitor<'_>) -> Result<(), StateError> {
        for (name, hour) in self.0.lock().iter() {
            visit(Arrival {
                path: VirtualPath::root().join(name.as_bytes()).unwrap(),
                time: UnixMillis(START + hour * HOUR * 1000),
            });
        }
        Ok(())
    }
}

/// Files that are due every day at 06:00.
pub(super) struct Test {
    spec: ExpectedFile,
    /// Has the clock.
    pub(super) fixture: Fixture,
    pub(super) job: Arc<MemoryJob>,
    files: Arc<Files>,
}

impl Test {
    pub(super) fn new(mut spec: Value) -> Self {
        spec["cron"] = "0 6 * * *".into();
        Self {
            spec: serde_json::from_value(spec).unwrap(),
            fixture: Fixture::new(json!({})),
            job: Arc::default(),
            files: Arc::default(),
        }
    }

    fn with_two_files() -> Self {
        Self::new(json!({"min_files": 2, "window": "5h", "warn_before": "1h"}))
    }

    pub(super) fn add(&self, name: &'static str, hour: i64) {
        self.files.0.lock().push((name, hour));
    }

    pub(super) async fn load(&self) -> Deadline {
        let name = Name::parse("morning").unwrap();
        let context = context(&self.job, &self.fixture);
        Deadline::load(&name, &self.spec, "UTC", self.files.clone(), context)
            .await
            .unwrap()
    }
}

/// Takes over at `hour`, counts the files, and returns the new events.
async fn step(test: &Test, hour: i64) -> Vec<String> {
    test.fixture.at(hour * HOUR);
    test.load().await.recount().await.unwrap();
    let describe = |event| {
        let (verdict, progress) = match event {
            Event::DeadlineMet { progress } => ("met", progress),
            Event::DeadlineWarning { progress } => ("warning", progress),
            Event::DeadlineMissed { progress } => ("missed", progress),
            Event::DeadlineRecovered { progress } => ("recovered", progress),
            _ => panic!("another event"),
        };
        format!(
            "{verdict} {}h {}",
            (progress.due.0 - START) / HOUR / 1000,
            progress.arrived
        )
    };
    test.job.events.lock().drain(..).map(describe).collect()
}

#[tokio::test]
async fn warns_misses_and_recovers_once() {
    let test = Test::with_two_files();
    test.add("before-the-window", 0);
    test.add("a", 2);
    for _ in 0..2 {
        assert!(step(&test, 2).await.is_empty());
    }
    // The count outlasts the file.
    test.files.0.lock().clear();
    assert_eq!(step(&test, 5).await, ["warning 6h 1"]);
    assert!(step(&test, 5).await.is_empty());
    assert_eq!(step(&test, 6).await, ["missed 6h 1"]);
    assert!(step(&test, 7).await.is_empty());
    test.add("b", 8);
    assert_eq!(step(&test, 8).await, ["recovered 6h 2"]);
    assert_eq!(step(&test, 29).await, ["warning 30h 0"]);
}

#[tokio::test]
async fn decides_by_arrival_time_after_an_outage() {
    let test = Test::with_two_files();
    step(&test, 0).await;
    for (name, hour) in [("a", 4), ("b", 5), ("c", 29), ("d", 31)] {
        test.add(name, hour);
    }
    assert_eq!(step(&test, 32).await, ["met 6h 2", "missed 30h 1", "recovered 30h 2"]);
    assert_eq!(step(&test, 24 * 100).await.len(), MAX_OVERDUE);
    assert!(step(&test, 24 * 100).await.is_empty());
}

#[tokio::test]
async fn a_successor_records_a_verdict_that_was_only_committed() {
    let test = Test::with_two_files();
    let deadline = test.load().await;
    *test.job.loses_replies.lock() = true;
    test.fixture.at(6 * HOUR);
    let wakeups = Wakeups::new(Arc::new(Arc::<View>::default), test.fixture.clock.clone());
    assert!(deadline.run(&wakeups).await.is_err() && test.job.events.lock().is_empty());
    *test.job.loses_replies.lock() = false;
    assert_eq!(step(&test, 6).await, ["missed 6h 0"]);
}

#[tokio::test]
async fn a_late_file_does_not_count_for_the_next_day() {
    let test = Test::new(json!({}));
    step(&test, 0).await;
    assert_eq!(step(&test, 6).await, ["missed 6h 0"]);
    test.add("a", 7);
    assert_eq!(step(&test, 7).await, ["recovered 6h 1"]);
    assert_eq!(step(&test, 30).await, ["missed 30h 0"]);
    test.add("b", 53);
    assert_eq!(step(&test, 53).await, ["recovered 30h 1", "met 54h 1"]);
}

#[tokio::test]
async fn due_times_of_a_disabled_partner_get_no_verdict() {
    let test = Test::new(json!({}));
    step(&test, 0).await;
    test.fixture.at(60 * HOUR);
    let enabled_at = UnixMillis(START + 40 * HOUR * 1000);
    test.load().await.skip_until(enabled_at).await.unwrap();
    assert_eq!(step(&test, 60).await, ["missed 54h 0"]);
}
