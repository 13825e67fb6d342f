//! Tests of deadlines. Each step runs as if on another node.

use serde_json::json;

use super::*;
use crate::schedule::tests::{MemoryJob, context};
use crate::select::tests::{Fixture, START};

const HOUR: i64 = 3600;

fn fixture() -> (Fixture, Arc<MemoryJob>) {
    let deadline = json!({
        "name": "morning", "cron": "0 6 * * *", "min_files": 2, "include": ["*.csv"], "window": "5h", "warn_before": "1h",
    });
    (Fixture::new(json!({"deadlines": [deadline]})), Arc::default())
}

/// Takes over at `hour`, observes `file` or lists the source, and returns the new events.
async fn step((fixture, job): &(Fixture, Arc<MemoryJob>), hour: i64, file: Option<&SourceFile>) -> Vec<String> {
    fixture.at(hour * HOUR);
    let deadlines = Deadlines::load(
        (&fixture.transfer).into(),
        fixture.selector.clone(),
        context(job, fixture),
    );
    let deadlines = deadlines.await.unwrap();
    match file {
        Some(file) => deadlines.observe(file).await.unwrap(),
        None => drop(deadlines.check().await.unwrap()),
    }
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
    job.events.lock().drain(..).map(describe).collect()
}

#[tokio::test]
async fn warns_misses_and_recovers_once() {
    let test = fixture();
    let source = &test.0;
    source.write("before-the-window.csv", 1, 0);
    source.write("other.txt", 1, 2 * HOUR);
    let removed = source.write("a.csv", 1, 2 * HOUR);
    source.remove("a.csv");
    for _ in 0..2 {
        assert!(step(&test, 2, Some(&removed)).await.is_empty());
    }
    assert_eq!(step(&test, 5, None).await, ["warning 6h 1"]);
    assert!(step(&test, 5, None).await.is_empty());
    assert_eq!(step(&test, 6, None).await, ["missed 6h 1"]);
    assert!(step(&test, 7, None).await.is_empty());
    source.write("b.csv", 1, 8 * HOUR);
    assert_eq!(step(&test, 8, None).await, ["recovered 6h 2"]);
    assert_eq!(step(&test, 29, None).await, ["warning 30h 0"]);
}

#[tokio::test]
async fn decides_by_arrival_time_after_an_outage() {
    let test = fixture();
    step(&test, 0, None).await;
    for (name, hour) in [("a.csv", 4), ("b.csv", 5), ("c.csv", 29)] {
        test.0.write(name, 1, hour * HOUR);
    }
    let late = test.0.write("d.csv", 1, 31 * HOUR);
    assert_eq!(
        step(&test, 32, Some(&late)).await,
        ["met 6h 2", "missed 30h 1", "recovered 30h 2"]
    );
    assert_eq!(step(&test, 24 * 100, None).await.len(), MAX_OVERDUE);
    assert!(step(&test, 24 * 100, None).await.is_empty());
}

#[tokio::test]
async fn a_successor_records_a_verdict_that_was_only_committed() {
    let test = fixture();
    let (source, job) = &test;
    let deadlines = Deadlines::load((&source.transfer).into(), source.selector.clone(), context(job, source));
    let deadlines = deadlines.await.unwrap();
    *job.loses_replies.lock() = true;
    source.at(6 * HOUR);
    assert!(deadlines.run().await.is_err() && job.events.lock().is_empty());
    *job.loses_replies.lock() = false;
    assert_eq!(step(&test, 6, None).await, ["missed 6h 0"]);
}

#[tokio::test]
async fn a_late_file_does_not_count_for_the_next_day() {
    let test = (
        Fixture::new(json!({"deadlines": [{"name": "daily", "cron": "0 6 * * *"}]})),
        Arc::default(),
    );
    step(&test, 0, None).await;
    assert_eq!(step(&test, 6, None).await, ["missed 6h 0"]);
    test.0.write("a.csv", 1, 7 * HOUR);
    assert_eq!(step(&test, 7, None).await, ["recovered 6h 1"]);
    assert_eq!(step(&test, 30, None).await, ["missed 30h 0"]);
    test.0.write("b.csv", 1, 53 * HOUR);
    assert_eq!(step(&test, 53, None).await, ["recovered 30h 1", "met 54h 1"]);
}
