//! Tests of the journal and the store on real files.

use std::io::Write;
use std::time::Duration;

use argosy_model::clock::UnixMillis;
use argosy_model::ids::{Name, SessionId};
use argosy_model::path::VirtualPath;
use tempfile::TempDir;

use super::*;
use crate::{AppendError, EventOutcome, FileOperation, FileVerb, JournalStore, ReasonCode, Record, list_segments};

const DAY_MILLIS: i64 = 24 * 3600 * 1000;

fn open(dir: &Path) -> Journal {
    Journal::open(dir, "n", Clock::system()).unwrap()
}

fn record(journal: &Journal, count: usize) {
    (0..count).for_each(|_| journal.record(Event::NodeStarted { version: "1" }));
}

fn stop_cleanly(journal: Journal) {
    let reason = "a\nb".to_owned();
    journal.stop_after(Event::NodeStopped { reason });
}

/// Returns all records, and checks that they form one chain in which every gap is explained.
fn read_chain(dir: &Path) -> Vec<Record> {
    let mut records = Vec::new();
    let mut head = Head::default();
    for segment in list_segments(dir).unwrap() {
        for line in std::fs::read(&segment.path)
            .unwrap()
            .split_inclusive(|byte| *byte == b'\n')
        {
            let record = Record::parse(line).unwrap();
            assert!(line.ends_with(b"\n") && record.has_valid_hash() && record.prev_hash() == head.hash);
            assert!(record.sequence() > head.sequence && record.sequence() >= segment.first);
            if record.sequence() != head.sequence + 1 {
                let gap = record.to_json();
                assert_eq!(gap["first_skipped"], head.sequence + 1);
                assert_eq!(gap["last_skipped"], record.sequence() - 1);
            }
            head = record.head();
            records.push(record);
        }
    }
    records
}

fn sequences(records: &[Record]) -> Vec<u64> {
    records.iter().map(Record::sequence).collect()
}

fn wait_until(is_done: impl Fn() -> bool) {
    let started = Instant::now();
    while !is_done() {
        assert!(started.elapsed() < Duration::from_secs(60), "timed out");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn clean_restart_continues_journal_and_new_directory_starts_another() {
    let dir = TempDir::new().unwrap();
    let replaced = TempDir::new().unwrap();
    for dir in [&dir, &dir, &replaced] {
        // A start that fails before its first event leaves no trace.
        drop(open(dir.path()));
        let journal = open(dir.path());
        let second = Journal::open(dir.path(), "n", Clock::system());
        assert_eq!(second.unwrap_err().source.kind(), io::ErrorKind::WouldBlock);
        record(&journal, 1);
        stop_cleanly(journal);
        std::fs::copy(
            &list_segments(dir.path()).unwrap()[0].path,
            dir.path().join("incident.jsonl"),
        )
        .unwrap();
    }
    let records = read_chain(dir.path());
    assert_eq!(sequences(&records), [1, 2, 3, 4]);
    assert_eq!(records[0].journal(), records[3].journal());
    assert_ne!(records[0].id(), read_chain(replaced.path())[0].id());
}

#[test]
fn ids_are_not_reused_after_power_failures() {
    // Each case gives the number of bytes that survive of each run: none, part of a line, or some lines.
    for surviving in [[0, 0, 0], [20, 1000, 0], [1000, 20, 1000]] {
        let dir = TempDir::new().unwrap();
        stop_cleanly(open(dir.path()));
        let mut highest = 1;
        for bytes in surviving {
            record(&open(dir.path()), 10);
            let newest = list_segments(dir.path()).unwrap().pop().unwrap();
            assert!(newest.first > highest, "{surviving:?}");
            highest = read_chain(dir.path()).pop().unwrap().sequence();
            File::options()
                .write(true)
                .open(newest.path)
                .unwrap()
                .set_len(bytes)
                .unwrap();
        }
        stop_cleanly(open(dir.path()));
        let gap = read_chain(dir.path()).into_iter().nth_back(1).unwrap();
        assert!(gap.sequence() > highest, "{surviving:?}");
        assert_eq!(gap.fields().unwrap().reason_code, "unclean-stop");
    }
}

#[test]
fn archived_journal_becomes_private_replica() {
    use std::os::unix::fs::PermissionsExt;

    let data = TempDir::new().unwrap();
    let events = data.path().join("events");
    let replicas = data.path().join("audit/journals");
    record(&open(&events), 3);
    Journal::archive(&events, &replicas).unwrap();
    let store = JournalStore::open(&open(&events), &replicas).unwrap();
    let heads = store
        .journals()
        .into_iter()
        .map(|info| (info.id == store.local(), info.head.sequence));
    assert_eq!(
        heads.collect::<std::collections::BTreeSet<_>>(),
        [(false, 3), (true, 0)].into()
    );
    for dir in [events, replicas] {
        assert_eq!(std::fs::metadata(dir).unwrap().permissions().mode() & 0o777, 0o700);
    }
}

#[test]
fn events_are_written_and_synced_without_being_awaited() {
    let dir = TempDir::new().unwrap();
    let journal = open(&dir.path().join("events"));
    let store = JournalStore::open(&journal, &dir.path().join("replicas")).unwrap();
    for count in 1..=3 {
        let changes = store.subscribe();
        record(&journal, 1);
        wait_until(|| changes.has_changed().unwrap());
        assert_eq!(store.journals()[0].head.sequence, count);
    }
}

#[tokio::test]
async fn failed_sync_discards_its_records_and_leaves_gap() {
    let dir = TempDir::new().unwrap();
    let journal = open(dir.path());
    record(&journal, 1);
    journal.flush();
    // `/dev/null` cannot be synced.
    let state = &journal.shared().unwrap().state;
    let segment = state
        .lock()
        .segment
        .replace((Arc::new(File::open("/dev/null").unwrap()), 1));
    record(&journal, 1);
    assert!(matches!(
        journal.wait_until(Stage::Synced).await,
        Err(JournalFailure::Io(_))
    ));
    assert_eq!(journal.extents().journals.lock()[&journal.id()].head.sequence, 1);
    state.lock().segment = segment;
    wait_until(|| state.lock().synced.failure.is_none());
    let records = read_chain(dir.path());
    assert_eq!(records.len(), 2);
    assert_eq!(records[1].fields().unwrap().reason_code, "journal-failed");
}

#[tokio::test]
async fn events_wait_while_writing_fails_and_overflow_leaves_gap() {
    let dir = TempDir::new().unwrap();
    let journal = open(dir.path());
    // A directory is an obstacle even for root.
    let obstacle = dir.path().join(format!("events-{:020}.jsonl", 1));
    std::fs::create_dir(&obstacle).unwrap();
    record(&journal, 1);
    assert!(matches!(
        journal.wait_until(Stage::Written).await,
        Err(JournalFailure::Io(_))
    ));
    record(&journal, 1);
    let state = &journal.shared().unwrap().state;
    state.lock().queued_bytes += limits::MAX_QUEUE_BYTES;
    record(&journal, 5);
    state.lock().queued_bytes -= limits::MAX_QUEUE_BYTES;
    record(&journal, 1);
    std::fs::remove_dir(&obstacle).unwrap();
    wait_until(|| state.lock().written.failure.is_none());
    journal.flush();
    let records = read_chain(dir.path());
    assert_eq!(sequences(&records), [1, 2, 8, 9]);
    assert_eq!(records[2].to_json()["count"], 5);
}

#[test]
fn flood_of_failed_or_large_file_events_leaves_room_for_others() {
    let dir = TempDir::new().unwrap();
    let journal = open(dir.path());
    let delete = |path: &[u8], outcome| {
        let name = Name::parse("x").unwrap();
        journal.record(Event::FileOperation(FileOperation {
            verb: FileVerb::Deleted,
            account: name.clone(),
            peer: ([192, 0, 2, 1], 1).into(),
            service: name,
            protocol: "sftp",
            session: SessionId(1),
            bytes: 0,
            duration_us: 0,
            outcome,
            path: VirtualPath::resolve(&VirtualPath::root(), path).unwrap(),
            target: None,
            details: Box::default(),
        }));
    };
    let state = &journal.shared().unwrap().state;
    let long = b"\x01\x01\x01/".repeat(1000);
    state.lock().queued_bytes = limits::MAX_QUEUE_BYTES_FOR_FAILURES;
    delete(b"denied", EventOutcome::Failed(ReasonCode::Permission, String::new()));
    assert!(journal.failure().is_none(), "one account would stop all others");
    state.lock().queued_bytes = limits::MAX_QUEUE_BYTES_FOR_LARGE_EVENTS;
    delete(&long, EventOutcome::Success);
    assert!(state.lock().last_loss.is_some());
    delete(b"ordinary", EventOutcome::Success);
    journal.flush();
    let last = read_chain(dir.path()).pop().unwrap();
    assert!(last.line().contains("/ordinary"), "{last:?}");
    assert_eq!(
        read_chain(dir.path())
            .iter()
            .filter(|record| record.line().contains("file-deleted"))
            .count(),
        1
    );
}

#[test]
#[ignore = "needs root to mount a tmpfs"]
fn full_disk_leaves_no_partial_line() {
    let dir = TempDir::new().unwrap();
    let run = |program: &str, args: &[&str]| {
        let status = std::process::Command::new(program).args(args).arg(dir.path()).status();
        assert!(
            status.unwrap().success(),
            "{program} failed; this test must run as root"
        );
    };
    run("mount", &["-t", "tmpfs", "-o", "size=16k", "argosy-test"]);
    let journal = open(dir.path());
    for _ in 0..100 {
        record(&journal, 1);
        journal.flush();
    }
    journal.stop();
    wait_until(|| journal.shared().unwrap().state.lock().has_writer_finished);
    let records = std::panic::catch_unwind(|| read_chain(dir.path()));
    run("umount", &["-l"]);
    assert!((10..100).contains(&records.unwrap().len()));
}

#[tokio::test]
async fn concurrent_waiters_find_their_events_in_the_file() {
    let dir = TempDir::new().unwrap();
    let journal = open(dir.path());
    let client = |number: usize| {
        let journal = journal.clone();
        let dir = dir.path().to_owned();
        tokio::spawn(async move {
            for round in 0..20 {
                let reason = format!("event {number}.{round}.");
                journal.record(Event::NodeStopped { reason: reason.clone() });
                journal.wait_until(Stage::Written).await.unwrap();
                let text = std::fs::read_to_string(&list_segments(&dir).unwrap()[0].path).unwrap();
                assert!(text.contains(&reason));
            }
        })
    };
    for task in [0, 1, 2, 3].map(client) {
        task.await.unwrap();
    }
    journal.flush();
    assert_eq!(read_chain(dir.path()).len(), 80);
}

#[test]
fn untrusted_text_cannot_forge_line() {
    let dir = TempDir::new().unwrap();
    let reason = format!("x\n{{\"event\":\"login-accepted\"}}{}", "y".repeat(5000));
    open(dir.path()).stop_after(Event::NodeStopped { reason });
    let [record] = read_chain(dir.path()).try_into().unwrap();
    let fields = record.fields().unwrap();
    assert_eq!(fields.event, "node-stopped");
    assert_eq!(
        serde_json::to_string(&fields.reason.unwrap()).unwrap().len(),
        limits::MAX_TEXT_BYTES + 2
    );
}

/// Returns a store whose journal has 500 records, a second apart, on each of three days.
fn three_days(dir: &Path) -> (Journal, JournalStore) {
    let clock = Clock::fixed(UnixMillis(0));
    let journal = Journal::open(&dir.join("events"), "n", clock.clone()).unwrap();
    for day in 0..3 {
        for second in 0..500 {
            clock.set(UnixMillis(day * 2 * DAY_MILLIS + second * 1000));
            record(&journal, 1);
        }
        journal.flush();
    }
    let store = JournalStore::open(&journal, &dir.join("replicas")).unwrap();
    (journal, store)
}

#[test]
fn reader_seeks_follows_and_survives_expiry() {
    let dir = TempDir::new().unwrap();
    let (journal, store) = three_days(dir.path());
    let id = store.local();
    for after in [0, 1, 250, 499, 500, 501, 1499, 1500, 2000] {
        let expected: Vec<_> = (after + 1..=1500).take(600).collect();
        assert_eq!(
            sequences(&store.reader(&id, after).read(600, usize::MAX).unwrap()),
            expected
        );
    }
    for (time, expected) in [(0, 0), (1, 1), (250_000, 250), (DAY_MILLIS, 500), (i64::MAX, 1500)] {
        assert_eq!(store.sequence_before(&id, UnixMillis(time)).unwrap(), expected);
    }
    let mut reader = store.reader(&id, 1499);
    for expected in 1500..1503 {
        assert_eq!(sequences(&reader.read(10, 1).unwrap()), [expected]);
        assert!(reader.read(10, 1).unwrap().is_empty());
        record(&journal, 1);
        journal.flush();
    }
    for (through, first) in [(499, 1), (500, 501), (u64::MAX, 1001)] {
        store.expire(&id, through).unwrap();
        let expected = JournalExtent::new(id.clone(), &store.segments(&id).unwrap(), store.journals()[0].head);
        assert_eq!((expected.first, store.extent(&id)), (first, Some(expected)));
        assert_eq!(sequences(&store.reader(&id, 0).read(1, 1).unwrap()), [first]);
    }
}

#[test]
fn reader_skips_damaged_lines_and_stops_at_synced_head() {
    let dir = TempDir::new().unwrap();
    let (_journal, store) = three_days(dir.path());
    let id = store.local();
    let newest = store.segments(&store.local()).unwrap().pop().unwrap();
    let unsynced = Record::chained(&id, 1501, store.journals()[0].head, b"{\"a\":1}");
    let text = std::fs::read_to_string(&newest.path).unwrap();
    let text = text.replace("-1100\"", "-1400\"").replace("-1200\"", "-????\"");
    std::fs::write(newest.path, format!("{text}{}\n", unsynced.line())).unwrap();
    let expected: Vec<_> = (1001..=1500)
        .filter(|sequence| ![1100, 1200].contains(sequence))
        .collect();
    assert_eq!(
        sequences(&store.reader(&id, 1000).read(1000, usize::MAX).unwrap()),
        expected
    );
}

/// Returns a store with a replica of 1,000 records on each of three days, and these records.
fn large_replica(dir: &Path) -> (JournalStore, Vec<Record>) {
    let id: JournalId = "n-0123456789ab".parse().unwrap();
    let mut records = Vec::new();
    for index in 0..3000 {
        let time = UnixMillis(index / 1000 * 2 * DAY_MILLIS + index * 1000).to_rfc3339();
        let body = format!(r#"{{"time":"{time}","text":"{}"}}"#, "a".repeat(200));
        let head = records.last().map(Record::head).unwrap_or_default();
        records.push(Record::chained(&id, head.sequence + 1, head, body.as_bytes()));
    }

    let store = JournalStore::open(&Journal::default(), dir).unwrap();
    store.append_replica(&id, &records).unwrap();
    (store, records)
}

#[test]
fn compression_is_invisible_to_readers_and_survives_a_crash() {
    let dir = TempDir::new().unwrap();
    let (store, records) = large_replica(dir.path());
    let id = records[0].journal();
    let plain = store.segments(&id).unwrap();
    let text = std::fs::read(&plain[0].path).unwrap();
    let mut reader = store.reader(&id, 0);
    assert_eq!(reader.read(10, usize::MAX).unwrap(), records[..10]);

    // A crash has left both forms of one segment, and a temporary file.
    assert!(store.compress_next(&id).unwrap());
    std::fs::write(&plain[0].path, &text).unwrap();
    std::fs::write(plain[0].path.with_file_name("compressing.tmp"), "a").unwrap();
    assert_eq!(store.segments(&id).unwrap(), plain);
    let store = JournalStore::open(&Journal::default(), dir.path()).unwrap();
    let files = || std::fs::read_dir(dir.path().join(id.as_str())).unwrap().count();
    assert_eq!(files(), 3);

    for expected in [true, true, false] {
        assert_eq!(store.compress_next(&id).unwrap(), expected);
    }
    let segments = store.segments(&id).unwrap();
    assert!(segments[0].bytes < plain[0].bytes / 4 && segments[2] == plain[2]);
    assert_eq!(
        store.extent(&id).unwrap().bytes,
        segments.iter().map(|segment| segment.bytes).sum::<u64>()
    );

    let file = std::fs::File::open(&segments[0].path).unwrap();
    let unzipped = std::io::read_to_string(flate2::read::MultiGzDecoder::new(file)).unwrap();
    assert!(unzipped.as_bytes() == text);
    assert!(plain[0].read().unwrap() == text);
    assert!(reader.read(3000, usize::MAX).unwrap() == records[10..]);
    for after in [0, 500, 999, 1000, 1999] {
        let found = store.reader(&id, after as u64).read(200, usize::MAX).unwrap();
        assert!(found == records[after..after + 200], "{after}");
    }

    let wanted = [1, 700, 1000, 1001, 2500];
    let mut found = Vec::new();
    store.look_up(&id, wanted, |record| found.push(record)).unwrap();
    assert_eq!(sequences(&found), wanted);
    assert_eq!(store.sequence_before(&id, UnixMillis(250_000)).unwrap(), 250);

    store.expire(&id, 1000).unwrap();
    assert_eq!(files(), 2);
}

#[test]
fn damage_to_a_compressed_file_is_skipped_and_fails_verification() {
    type Damage = fn(&mut Vec<u8>);
    // Each with the least number of records that remain readable.
    let cases: [(Damage, usize); 4] = [
        (|file| file[20_000] ^= 1, 2900),
        (|file| file.truncate(file.len() - 1), 2900),
        (|file| file.extend_from_within(..), 2900),
        (|file| file[0] = 0, 2000),
    ];
    for (damage, readable) in cases {
        let dir = TempDir::new().unwrap();
        let (store, records) = large_replica(dir.path());
        let id = records[0].journal();
        let folders = [dir.path().join(id.as_str())];
        let findings = || {
            crate::verify::files::verify_folders(&folders, None)
                .unwrap()
                .finding_count()
        };
        while store.compress_next(&id).unwrap() {}
        assert_eq!(findings(), 0);

        let path = store.segments(&id).unwrap().remove(1).path;
        let mut file = std::fs::read(&path).unwrap();
        damage(&mut file);
        std::fs::write(path, file).unwrap();

        let found = store.reader(&id, 0).read(3000, usize::MAX).unwrap();
        assert!((readable..3000).contains(&found.len()), "{}", found.len());
        assert!(findings() > 0);
    }
}

#[test]
fn replica_accepts_only_its_chain_and_recovers_from_torn_line() {
    let source = TempDir::new().unwrap();
    let dir = TempDir::new().unwrap();
    let (_journal, source) = three_days(source.path());
    let id = source.local();
    let records = source.reader(&id, 0).read(1500, usize::MAX).unwrap();
    assert!(matches!(
        source.append_replica(&id, &records),
        Err(AppendError::LocalJournal)
    ));
    let open_store = || JournalStore::open(&Journal::default(), dir.path()).unwrap();
    let store = open_store();
    store.append_replica(&id, &records[..10]).unwrap();
    let changed = Record::parse(records[10].line().replace("started", "stopped").as_bytes()).unwrap();
    for damaged in [changed, Record::sample("n", &Event::NodeDrained)] {
        assert!(matches!(
            store.append_replica(&id, &[damaged]),
            Err(AppendError::Damaged { .. })
        ));
    }
    let fork = Record::chained(&id, 10, records[8].head(), b"{\"a\":1}");
    for broken in [&records[11..12], &[fork]] {
        assert!(matches!(
            store.append_replica(&id, broken),
            Err(AppendError::BrokenChain { after: 10, .. })
        ));
    }
    store.append_replica(&id, &records[5..1200]).unwrap();
    let segments = store.segments(&id).unwrap();
    assert_eq!(
        segments.iter().map(|segment| segment.first).collect::<Vec<_>>(),
        [1, 501, 1001]
    );
    let mut newest = File::options().append(true).open(&segments[2].path).unwrap();
    newest.write_all(&records[1200].line().as_bytes()[..50]).unwrap();
    let store = open_store();
    store.append_replica(&id, &records[1200..]).unwrap();
    assert_eq!(store.extent(&id), source.extent(&id));
    assert_eq!(read_chain(&dir.path().join(id.as_str())), records);
    store.remove_replica(&id).unwrap();
    assert_eq!((store.extent(&id), open_store().extent(&id)), (None, None));
}

#[test]
fn journal_and_replica_continue_after_another_program_alters_their_file() {
    type Alter = fn(&Path) -> io::Result<()>;
    let replace: Alter = |path| {
        let text = std::fs::read_to_string(path)?;
        std::fs::remove_file(path)?;
        std::fs::write(path, text.split_once('\n').unwrap().1)
    };
    let cases: [(Alter, bool); 4] = [
        (replace, true),
        (|path| std::fs::rename(path, path.with_extension("1")), true),
        (|path| std::fs::remove_dir_all(path.parent().unwrap()), true),
        (|path| File::options().write(true).open(path)?.set_len(20), false),
    ];
    for (alter, restored) in cases {
        let dir = TempDir::new().unwrap();
        let nodes = ["a", "b"].map(|name| {
            let journal = open(&dir.path().join(name).join("events"));
            let store = JournalStore::open(&journal, &dir.path().join(name).join("replicas")).unwrap();
            (journal, store)
        });
        let [(journal, source), (_, replica)] = &nodes;
        let id = source.local();
        let mut sender = source.reader(&id, 0);
        let mut handler = replica.reader(&id, 0);
        let mut replicate = || {
            record(journal, 3);
            journal.flush();
            let records = sender.read(10, usize::MAX).unwrap();
            replica.append_replica(&id, &records).unwrap();
            sequences(&handler.read(10, usize::MAX).unwrap())
        };
        assert_eq!(replicate(), [1, 2, 3]);
        for (_, store) in &nodes {
            alter(&store.segments(&id).unwrap()[0].path).unwrap();
        }
        assert_eq!(replicate(), [4, 5, 6, 7]);
        for (journal, store) in &nodes {
            let kept = sequences(&store.reader(&id, 0).read(10, usize::MAX).unwrap());
            assert_eq!(kept, Vec::from_iter(if restored { 1..=7 } else { 4..=7 }));
            journal.flush();
            let own = store.reader(&store.local(), 0).read(10, usize::MAX).unwrap();
            let event = own.iter().find(|record| record.line().contains("audit-file-altered"));
            assert_eq!(event.unwrap().to_json()["restored"], restored);
            assert_eq!(journal.warnings().len(), 1);
        }
    }
}
