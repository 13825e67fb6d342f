use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use argosy_model::units::ByteSize;

use super::*;
use crate::actions::testing::{HOSTILE_NAME, failed_login, local_context};

fn logins(count: usize) -> Vec<Record> {
    (0..count).map(|_| failed_login(HOSTILE_NAME, &[])).collect()
}

fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).unwrap();
    let mut names: Vec<_> = entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

#[tokio::test]
async fn rotation_keeps_the_newest_events_in_order_and_within_the_limits() {
    let data = tempfile::tempdir().unwrap();
    let folder = data.path().join("output/test");
    let events = logins(40);
    for (max_files, batch) in [(5, &events[..25]), (3, &events[25..])] {
        let spec = FileAction {
            max_file_size: ByteSize(2048),
            max_files,
            ..FileAction::default()
        };
        build(&spec, &local_context(data.path())).deliver(batch).await.unwrap();
        assert_eq!(names(&folder).len(), max_files as usize);
    }
    let files = ["events.2.jsonl", "events.1.jsonl", "events.jsonl"].map(|name| fs::read(folder.join(name)).unwrap());
    assert!(files.iter().all(|file| (1..=2048).contains(&file.len())));
    assert!(
        events
            .iter()
            .flat_map(json_line)
            .collect::<Vec<_>>()
            .ends_with(&files.concat())
    );
}

#[tokio::test]
async fn every_csv_file_has_one_header_and_no_formula() {
    let data = tempfile::tempdir().unwrap();
    let spec = FileAction {
        format: FileFormat::Csv,
        max_file_size: ByteSize(2048),
        ..FileAction::default()
    };
    let mut action = build(&spec, &local_context(data.path()));
    let mut events = logins(3);
    events.push(failed_login(HOSTILE_NAME, &[("path", "/x".repeat(2000).into())]));
    for batch in events.chunks(2) {
        action.deliver(batch).await.unwrap();
    }
    for (name, events) in [("events.1.csv", &events[..3]), ("events.csv", &events[3..])] {
        let text = fs::read_to_string(data.path().join("output/test").join(name)).unwrap();
        let lines: Vec<_> = text.lines().collect();
        assert_eq!((lines[0], lines.len()), (csv::header().as_str(), 1 + events.len()));
        for (line, event) in lines[1..].iter().zip(events) {
            assert!(line.contains(event.id()), "{line}");
            assert!(
                line.contains(r#","'=1+1,""';-- \u0000\�|��9 <0>1 suser=root 😀","#),
                "{line}"
            );
        }
    }
}

#[tokio::test]
async fn nothing_is_appended_to_an_incomplete_line() {
    let data = tempfile::tempdir().unwrap();
    let folder = data.path().join("output/test");
    let events = logins(1);
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join("events.jsonl"), "{\"id\":").unwrap();
    let mut action = build(&FileAction::default(), &local_context(data.path()));
    action.deliver(&events).await.unwrap();
    assert_eq!(fs::read(folder.join("events.jsonl")).unwrap(), json_line(&events[0]));
}

#[tokio::test]
async fn links_lead_neither_out_of_the_output_directory_nor_into_the_data_directory() {
    for (link, target) in [
        ("output/test/events.jsonl", "cluster/node.key"),
        ("output/test", "cluster"),
        ("output", "cluster"),
        ("output", ""),
    ] {
        let data = tempfile::tempdir().unwrap();
        let link = data.path().join(link);
        let cluster = data.path().join("cluster");
        fs::create_dir_all(link.parent().unwrap()).unwrap();
        fs::create_dir(&cluster).unwrap();
        fs::write(cluster.join("node.key"), "key\n").unwrap();
        symlink(data.path().join(target), &link).unwrap();
        let mut action = build(&FileAction::default(), &local_context(data.path()));
        let result = action.deliver(&logins(1)).await;
        assert!(
            matches!(result, Err(ActionError::Temporary { .. })),
            "{link:?}: {result:?}"
        );
        assert_eq!(names(data.path()), ["cluster", "output"]);
        assert_eq!(names(&cluster), ["node.key"]);
        assert_eq!(fs::read(cluster.join("node.key")).unwrap(), b"key\n");
    }
}

#[tokio::test]
async fn write_that_hangs_times_out_and_starts_no_second_thread() {
    let writer = Arc::default();
    let short = Duration::from_millis(20);
    let (release, released) = std::sync::mpsc::channel::<()>();
    let hung = write_blocking(&writer, short, move || released.recv().map_err(io::Error::other)).await;
    let retried = write_blocking(&writer, short, || Ok(())).await;
    assert_eq!(
        [hung, retried].map(|result| result.unwrap_err().kind()),
        [io::ErrorKind::TimedOut; 2]
    );
    drop(release);
    write_blocking(&writer, TIMEOUT, || Ok(())).await.unwrap();
}
