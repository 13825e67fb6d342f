//! Markers, batches, routing, names and the fate of the source, each with a failover at every commit.

use super::*;

/// The SHA-256 of `1`.
const HASH: &str = "6b86b273ff34fce19d6b804eff5a3f5747ada4eaa22f1d49c01e52ddb7875b4b";

/// Delivers `sources`, which all contain `1`, once for each commit that can fail. Passes the fixture to `check`, with what a
/// consumer has collected from each of `/out` and `/copy`.
async fn with_every_failover(fields: Value, sources: &[&str], check: impl Fn(&Fixture, [Vec<String>; 2])) {
    for failing in 1.. {
        let mut fixture = Fixture::new(fields.clone());
        fixture.edit(json!({"trigger": {"manual": true}}));
        sources
            .iter()
            .for_each(|name| fixture.write(&format!("files/in/{name}"), "1"));
        let mut commits = 0;
        let failure = [Commit::Fails, Commit::LosesReply][failing % 2];
        let (first, work) = fixture.start_with(Box::new(move |_| {
            commits += 1;
            if commits == failing / 2 + 1 {
                failure
            } else {
                Commit::Succeeds
            }
        }));
        first.requests.add(Request::Run);
        eventually("the end of the first run", || {
            work.is_finished() || first.report().last_run.is_some()
        })
        .await;
        let has_failed = work.is_finished();
        work.abort();
        let folders = ["files/out", "files/copy"];
        let mut collected = folders.map(|folder| fixture.collect(folder));
        let (run, _work) = fixture.start();
        run_once(&run).await;
        for (files, folder) in collected.iter_mut().zip(folders) {
            files.extend(fixture.collect(folder));
            files.sort();
        }
        check(&fixture, collected);
        if !has_failed {
            return;
        }
    }
}

fn out(options: Value) -> Value {
    let mut destination = json!({"storage": "files", "path": "/out"});
    destination
        .as_object_mut()
        .unwrap()
        .extend(options.as_object().unwrap().clone());
    destination
}

#[tokio::test]
async fn each_file_is_followed_by_its_marker_and_renamed() {
    let destination = out(json!({"name": "{sender}-{name}", "marker": "{name}.sha256", "marker_content": "sha256"}));
    let fields = json!({"destinations": [destination], "after": "rename", "rename": "{stem}_sent.txt"});
    with_every_failover(fields, &["a.txt", "a_sent.txt"], |fixture, [out, _]| {
        assert_eq!(
            out,
            [
                format!("alice-a.txt.sha256={HASH}  alice-a.txt\n"),
                "alice-a.txt=1".to_owned()
            ]
        );
        assert_eq!(fixture.read("files/in"), ["a-1_sent.txt=1", "a_sent.txt=1"]);
    })
    .await;
}

#[tokio::test]
async fn batch_is_delivered_whole_and_followed_by_its_checksums() {
    let destination = out(json!({"marker": "SUMS", "marker_content": "sha256"}));
    let fields = json!({"destinations": [destination], "batch": {"names": ["a", "b*"]}});
    with_every_failover(fields, &["a", "b"], |fixture, [out, _]| {
        assert_eq!(out, [&format!("SUMS={HASH}  a\n{HASH}  b\n"), "a=1", "b=1"]);
        assert_eq!(fixture.read("files/in"), [""; 0]);
    })
    .await;
}

#[tokio::test]
async fn archive_of_a_batch_is_delivered_once() {
    for after in ["delete", "keep"] {
        let destinations = json!([out(json!({"steps": [{"type": "unzip"}], "marker": "READY"}))]);
        let fields = json!({"destinations": destinations, "batch": {"min_files": 2, "zip": "all.zip"}, "after": after});
        with_every_failover(fields, &["a", "b"], |fixture, [out, _]| {
            assert_eq!(out, ["READY=", "a=1", "b=1"]);
            assert_eq!(fixture.read("files/in").len(), if after == "keep" { 2 } else { 0 });
        })
        .await;
    }
}

#[tokio::test]
async fn entries_of_an_archive_are_delivered_once_side_by_side() {
    let names = ["a", "b", "c", "d", "e"];
    let destinations = json!([out(json!({"steps": [{"type": "unzip"}]}))]);
    let fields = json!({"destinations": destinations, "batch": {"min_files": 5, "zip": "all.zip"}});
    with_every_failover(fields, &names, |_, [out, _]| {
        assert_eq!(out, names.map(|name| format!("{name}=1")));
    })
    .await;
}

#[tokio::test]
async fn entries_of_an_archive_share_their_commits() {
    const ENTRIES: usize = 1200;
    let names = Vec::from_iter((0..ENTRIES).map(|number| number.to_string()));
    let entries = names.iter().map(|name| {
        let entry = argosy_steps::archive::NewEntry {
            name: name.as_bytes(),
            size: 1,
            modified: jiff::Timestamp::now(),
            level: 0,
        };
        Ok((entry, &b"1"[..]))
    });

    let mut fixture = Fixture::new(json!({"steps": [{"type": "unzip"}]}));
    fixture.write("files/in/all.zip", "");
    let mut archive = fs::File::create(fixture.path("files/in/all.zip")).unwrap();
    argosy_steps::archive::write_archive(entries, &mut archive, None).unwrap();
    drop(archive);

    let commits = Arc::new(Mutex::new(0));
    let counter = commits.clone();
    let (_run, _work) = fixture.start_with(Box::new(move |_| {
        *counter.lock() += 1;
        Commit::Succeeds
    }));

    eventually("the delivery", || fixture.count("transfer-completed") == 1).await;
    assert_eq!(fixture.read("files/out").len(), ENTRIES);
    assert!(*commits.lock() < ENTRIES, "each entry has two changes");
}

#[tokio::test]
async fn batch_waits_visibly_for_its_files_and_its_marker_for_a_failed_one() {
    let mut fixture =
        Fixture::new(json!({"destinations": [out(json!({"marker": "READY"}))], "batch": {"names": ["a", "b"]}}));
    fixture.write("files/in/a", "1");
    fixture.write("files/out/b", "old");
    let (run, _work) = fixture.start();
    run_once(&run).await;
    assert_eq!(
        run.report().waiting_files[0].reason,
        "waits for a file that matches `b`"
    );
    fixture.write("files/in/b", "2");
    assert_eq!(run_once(&run).await.failed, 1);
    assert_eq!(fixture.collect("files/out"), ["a=1", "b=old"]);
    change(&run, FileAction::Retry, "/in/b").await;
    eventually("the rest", || fixture.read("files/out") == ["READY=", "b=2"]).await;
    eventually("the end of the batch", || {
        !fixture
            .rows
            .lock()
            .keys()
            .any(|key| key.starts_with("batch") || key.starts_with("file/"))
    })
    .await;
}

#[tokio::test]
async fn incomplete_batch_gets_its_marker_only_with_the_missing_file() {
    let destination = out(json!({"marker": "SUMS", "marker_content": "sha256"}));
    let mut fixture = Fixture::new(json!({
        "destinations": [destination], "batch": {"names": ["a", "b"]}, "error_folder": {"path": "/errors"},
        "trigger": {"manual": true},
    }));
    ["in/a", "in/b", "out/b"]
        .iter()
        .for_each(|file| fixture.write(&format!("files/{file}"), "1"));
    let (run, work) = fixture.start();
    run_once(&run).await;
    assert_eq!(fixture.collect("files/out"), ["a=1", "b=1"]);
    assert_eq!(run.report().waiting_files[0].path, path("/in/a"));
    work.abort();
    fs::rename(fixture.path("files/errors/b"), fixture.path("files/in/b")).unwrap();
    let (run, _work) = fixture.start();
    run_once(&run).await;
    assert_eq!(
        fixture.read("files/out"),
        [format!("SUMS={HASH}  a\n{HASH}  b\n"), "b=1".to_owned()]
    );
}

#[tokio::test]
async fn destinations_have_their_own_filters_steps_and_sequences() {
    let steps = json!([{"type": "convert", "to": "utf-16be"}]);
    let destinations = json!([
        out(json!({"include": ["*.csv"], "name": "{seq:3}"})),
        out(json!({"path": "/copy", "include": ["b*"], "steps": steps})),
    ]);
    with_every_failover(
        json!({"destinations": destinations}),
        &["a.csv", "b.csv", "c"],
        |fixture, [out, copy]| {
            // A failover can leave a gap, but no number is used twice.
            assert!(
                out.len() == 2 && out[0] != out[1] && out.iter().all(|file| file.starts_with("00")),
                "{out:?}"
            );
            assert_eq!([copy, fixture.read("files/in")].concat(), ["b.csv=\u{0}1", "c=1"]);
        },
    )
    .await;
}

#[tokio::test]
async fn failed_file_moves_to_the_error_folder_unless_a_destination_has_it() {
    let unzip = json!([{"type": "unzip"}]);
    let destinations = json!([
        out(json!({"include": ["a"]})),
        out(json!({"path": "/copy", "steps": unzip}))
    ]);
    let fields = json!({"destinations": destinations, "error_folder": {"path": "/errors"}});
    with_every_failover(fields, &["a", "b"], |fixture, [out, _]| {
        assert_eq!(
            [out, fixture.read("files/in"), fixture.read("files/errors")],
            [["a=1"], ["a=1"], ["b=1"]]
        );
    })
    .await;
}

#[tokio::test]
async fn dates_select_files_and_change_at_midnight() {
    let clock = Clock::fixed(UnixMillis::from_rfc3339("2127-01-31T23:00:00Z").unwrap());
    let source =
        json!({"storage": "files", "path": "/in/{date:%m}", "include": ["{date-1d:%d}.csv"], "stable_for": "0"});
    let destination = out(json!({"path": "/out/{date:%Y}", "preserve_time": true}));
    let fields = json!({"source": source, "destinations": [destination], "trigger": {"manual": true}});
    let mut fixture = Fixture::with_servers(fields, &[], clock.clone());
    ["01/30.csv", "01/31.csv", "02/31.csv"]
        .into_iter()
        .for_each(|file| fixture.write(&format!("files/in/{file}"), file));
    fs::File::open(fixture.path("files/in/01/30.csv"))
        .unwrap()
        .set_modified(std::time::UNIX_EPOCH + Duration::from_secs(7))
        .unwrap();
    let (run, _work) = fixture.start();
    run_once(&run).await;
    let time = fs::metadata(fixture.path("files/out/2127/30.csv"))
        .unwrap()
        .modified()
        .unwrap();
    assert_eq!(time, std::time::UNIX_EPOCH + Duration::from_secs(7));
    clock.set(UnixMillis(clock.now().0 + 3_600_000));
    run_once(&run).await;
    assert_eq!(fixture.read("files/out/2127"), ["30.csv=01/30.csv", "31.csv=02/31.csv"]);
}

#[tokio::test]
async fn delivered_file_lingers_without_delaying_its_next_version() {
    let source = json!({"storage": "files", "path": "/in", "stable_for": "1h", "linger": "1h"});
    let mut fixture = Fixture::new(json!({"source": source}));
    let (run, _work) = fixture.start();
    for content in ["1", "22"] {
        fixture.write("files/in/a", content);
        run.announce(vec![path("/in/a").into()]);
        eventually("the delivery", || fixture.read("files/out").len() == 1).await;
        eventually("the wait", || run.queue.load().working == 0).await;
        assert_eq!(fixture.collect("files/out"), fixture.read("files/in"));
    }
}
