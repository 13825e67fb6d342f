use std::io::Cursor;

use argosy_model::clock::UnixMillis;

use super::FindingKind::{Changed, CutOff, Damaged, Removed, Reordered, Rewritten};
use super::files::{FolderError, MANIFEST_NAME, Manifest, ManifestEntry, verify_folders};
use super::*;
use crate::Record;

/// The sequence numbers and bodies of records.
type Bodies = Vec<(u64, String)>;

fn journal() -> JournalId {
    "n1-0123456789ab".parse().unwrap()
}

fn lost(first: u64) -> String {
    format!(r#"{{"event":"events-lost","first_skipped":{first},"last_skipped":19,"outcome":"error","reason":""}}"#)
}

/// Returns the records 1 to 10, and 20, which declares 11 to 19 as lost, and 21.
fn bodies() -> Bodies {
    let body = |sequence| (sequence, format!(r#"{{"path":"/file-{sequence}"}}"#));
    (1..=10).map(body).chain([(20, lost(11)), body(21)]).collect()
}

fn chain(bodies: &Bodies) -> Vec<Record> {
    let mut records: Vec<Record> = Vec::new();
    for (sequence, body) in bodies {
        let previous = records.last().map(Record::head).unwrap_or_default();
        records.push(Record::chained(&journal(), *sequence, previous, body.as_bytes()));
    }
    records
}

/// Returns the lines of a journal whose hashes were recomputed after `change`.
fn rehashed(change: impl FnOnce(&mut Bodies)) -> Vec<String> {
    let mut bodies = bodies();
    change(&mut bodies);
    chain(&bodies)
        .iter()
        .map(|record| format!("{}\n", record.line()))
        .collect()
}

fn edited(change: impl FnOnce(&mut Vec<String>)) -> Vec<String> {
    let mut lines = intact();
    change(&mut lines);
    lines
}

fn intact() -> Vec<String> {
    rehashed(|_| {})
}

fn checkpoints() -> Vec<Head> {
    let records = chain(&bodies());
    vec![records[2].head(), records[7].head()]
}

fn verify(copies: &[Vec<String>], expired: u64) -> Report {
    let copy = |(index, lines): (usize, &Vec<String>)| JournalCopy {
        location: index.to_string(),
        contents: Box::new(Cursor::new(lines.concat())),
        expired,
        end: 21,
    };
    let mut report = Report::default();
    report.verify(
        &journal(),
        copies.iter().enumerate().map(copy).collect(),
        &checkpoints(),
    );
    report
}

fn ranges(report: &Report) -> Vec<(FindingKind, u64, u64)> {
    let findings = report.findings.iter();
    findings
        .map(|finding| (finding.kind, finding.first, finding.last))
        .collect()
}

#[test]
fn declared_gap_is_not_a_finding() {
    let report = verify(&[intact(), intact()], 0);
    assert_eq!((ranges(&report), report.records), (vec![], 12));
    assert_eq!(report.gaps.len(), 1);
    assert_eq!((report.gaps[0].first, report.gaps[0].last), (11, 19));
}

#[test]
fn single_copy_is_checked_against_chain_and_checkpoints() {
    let forge = |bodies: &mut Bodies| bodies[4].1 = r#"{"path":"/other"}"#.to_owned();
    let cases = [
        (
            edited(|lines| lines[4] = lines[4].replace("file", "fake")),
            vec![(Changed, 5, 5)],
        ),
        (
            edited(|lines| lines[4] = rehashed(forge).remove(4)),
            vec![(Changed, 5, 5)],
        ),
        (rehashed(forge), vec![(Rewritten, 4, 8)]),
        (edited(|lines| drop(lines.drain(4..6))), vec![(Removed, 5, 6)]),
        (edited(|lines| drop(lines.drain(..2))), vec![(Removed, 1, 2)]),
        (edited(|lines| drop(lines.remove(9))), vec![(Removed, 10, 10)]),
        (edited(|lines| drop(lines.remove(10))), vec![(Removed, 11, 20)]),
        (
            rehashed(|bodies| drop(bodies.remove(4))),
            vec![(Removed, 5, 5), (Rewritten, 4, 8)],
        ),
        (edited(|lines| lines.swap(4, 5)), vec![(Reordered, 5, 5)]),
        (
            edited(|lines| lines.insert(5, lines[4].clone())),
            vec![(Reordered, 5, 5)],
        ),
        (edited(|lines| lines.truncate(6)), vec![(CutOff, 7, 21)]),
        (edited(|lines| lines[11].truncate(30)), vec![(CutOff, 21, 21)]),
        (edited(|lines| lines.push("{\"id\":\"n1-01".to_owned())), vec![]),
        (
            edited(|lines| lines.insert(5, "\u{0}\n".to_owned())),
            vec![(Damaged, 5, 5)],
        ),
        (Vec::new(), vec![(CutOff, 1, 21)]),
    ];
    for (case, (lines, expected)) in cases.into_iter().enumerate() {
        assert_eq!(ranges(&verify(&[lines], 0)), expected, "case {case}");
    }
}

#[test]
fn other_copies_identify_records_despite_recomputed_hashes() {
    let change_two = rehashed(|bodies| {
        bodies[4].1 = r#"{"path":"/a"}"#.to_owned();
        bodies[8].1 = r#"{"path":"/b"}"#.to_owned();
    });
    let hide_as_lost = rehashed(|bodies| {
        bodies[10].1 = lost(10);
        bodies.remove(9);
    });
    for (lines, expected) in [
        (change_two.clone(), [(Changed, 5, 5), (Changed, 9, 9)]),
        (hide_as_lost, [(Removed, 10, 10), (Changed, 20, 20)]),
    ] {
        let report = verify(&[intact(), lines, intact()], 0);
        assert_eq!(ranges(&report), expected);
        assert!(report.findings.iter().all(|finding| finding.location == "1"));
    }
    // The checkpoint exposes a majority that was changed.
    let report = verify(&[intact(), change_two.clone(), change_two], 0);
    let rewritten = report.findings.iter().filter(|finding| finding.kind == Rewritten);
    assert_eq!(
        rewritten.map(|finding| &finding.location).collect::<Vec<_>>(),
        ["1", "2"]
    );
}

#[test]
fn only_expired_records_may_be_absent() {
    let without = |count| edited(|lines| drop(lines.drain(..count)));
    assert_eq!(ranges(&verify(&[without(4), without(2), intact()], 4)), []);
    assert_eq!(ranges(&verify(&[without(6)], 4)), [(Removed, 5, 6)]);
    assert_eq!(ranges(&verify(&[without(10)], 19)), []);
    let resumed_after_expiry = edited(|lines| drop(lines.drain(1..4)));
    assert_eq!(ranges(&verify(&[resumed_after_expiry], 4)), []);
}

#[test]
fn folder_is_checked_against_its_manifest() {
    let folder = tempfile::tempdir().unwrap();
    let verify = || verify_folders(&[folder.path().to_owned()], None);
    assert!(matches!(verify(), Err(FolderError::Empty(_))));

    let dir = folder.path().join("journals").join(journal().as_str());
    std::fs::create_dir_all(&dir).unwrap();
    std::fs::write(dir.join("events-5.jsonl"), intact()[4..9].concat()).unwrap();
    let report = verify().unwrap();
    assert_eq!((ranges(&report), report.unchecked.len()), (vec![], 1));

    let entry = ManifestEntry {
        expired: 2,
        head: chain(&bodies())[11].head(),
        ..ManifestEntry::default()
    };
    let manifest = Manifest {
        node: "n1".to_owned(),
        time: UnixMillis(0),
        journals: [(journal(), entry)].into(),
    };
    std::fs::write(
        folder.path().join(MANIFEST_NAME),
        serde_json::to_vec(&manifest).unwrap(),
    )
    .unwrap();
    assert_eq!(ranges(&verify().unwrap()), [(Removed, 3, 4), (CutOff, 10, 21)]);
    std::fs::remove_dir_all(dir).unwrap();
    assert_eq!(ranges(&verify().unwrap()), [(CutOff, 3, 21)]);
}
