//! Transfers to every partner of a group.

use std::sync::atomic::{AtomicUsize, Ordering};

use argosy_model::catalog::{ObjectId, Partner};
use argosy_util::crypto::short_hash;

use super::*;

fn fields() -> Value {
    json!({"destinations": [{"partner_group": "all"}]})
}

/// Adds or replaces a partner of the group, which has the folder of its name on `storage`.
fn set_partner(fixture: &Fixture, partner: &str, storage: &str, paused: bool) {
    let folder = json!({"storage": storage, "path": format!("/{partner}")});
    let spec = json!({"partner_groups": ["all"], "folders": [folder], "outgoing_folder": folder, "paused": paused});
    let spec: Partner = serde_json::from_value(spec).unwrap();

    let mut view = View::clone(&fixture.view.lock());
    view.revision += 1;
    let partner = Object {
        id: ObjectId::parse(&format!("1-{:x}", short_hash(partner.as_bytes()))).unwrap(),
        revision: view.revision,
        ..Object::clone(&object(partner, spec))
    };
    view.partners.insert(partner.name.clone(), Arc::new(partner));

    *fixture.view.lock() = Arc::new(view);
    fixture.revision.send_modify(|revision| *revision += 1);
}

/// Returns a transfer with the file `a`, and the folders of its `count` partners.
fn with_partners(count: usize) -> (Fixture, Vec<String>) {
    let fixture = Fixture::new(fields());
    fixture.write("files/in/a", "1");

    let partners = (0..count).map(|number| format!("p{number}"));
    let folders = partners.map(|partner| {
        set_partner(&fixture, &partner, "files", false);
        format!("files/{partner}")
    });
    let folders = folders.collect();
    (fixture, folders)
}

#[tokio::test]
async fn copies_share_their_commits() {
    let (mut fixture, folders) = with_partners(100);
    let commits = Arc::new(AtomicUsize::new(0));
    let counter = commits.clone();
    let (_run, _work) = fixture.start_with(Box::new(move |_| {
        counter.fetch_add(1, Ordering::Relaxed);
        Commit::Succeeds
    }));

    eventually("the delivery", || fixture.count("transfer-completed") == 1).await;
    assert!(folders.iter().all(|folder| fixture.read(folder) == ["a=1"]));
    assert!(commits.load(Ordering::Relaxed) < 200, "each copy has two changes");
}

#[tokio::test]
async fn each_partner_gets_one_copy_whichever_commit_fails() {
    // Forty partners need two rounds, each with a reservation and a preparation.
    for (failing, failure) in (1..=6).flat_map(|number| [(number, Commit::Fails), (number, Commit::LosesReply)]) {
        let (mut fixture, folders) = with_partners(40);
        let mut commits = 0;
        let (_, first) = fixture.start_with(Box::new(move |_| {
            commits += 1;
            if commits == failing { failure } else { Commit::Succeeds }
        }));
        first.await.unwrap().unwrap_err();
        let before = Vec::from_iter(folders.iter().map(|folder| fixture.collect(folder)));

        let (run, _second) = fixture.start();
        run_once(&run).await;
        for (folder, before) in folders.iter().zip(before) {
            assert_eq!(
                [before, fixture.read(folder)].concat(),
                ["a=1"],
                "{folder}, commit {failing}"
            );
        }
        assert_eq!((fixture.read("files/in"), fixture.records()), (vec![], 0));
    }
}

#[tokio::test]
async fn doubt_failure_and_pause_of_some_partners_delay_no_other() {
    let server = Server::default();
    server.disk().collects_uploads = true;
    let mut fixture = Fixture::with_servers(fields(), &[("server", &server, json!({}))], Clock::system());

    set_partner(&fixture, "a-doubtful", "server", false);
    set_partner(&fixture, "b-failing", "files", false);
    set_partner(&fixture, "c-paused", "files", true);
    set_partner(&fixture, "d-well", "files", false);
    fixture.write("files/b-failing/a", "taken");
    fixture.write("files/in/a", "1");

    let (run, work) = fixture.start();
    eventually("the hold", || fixture.count("transfer-failed") == 1).await;
    assert_eq!(run.report().in_doubt, 1);
    assert_eq!(fixture.collect("files/d-well"), ["a=1"]);

    let Some(Event::TransferFailed { file, .. }) = fixture.events.lock().last().cloned() else {
        panic!("{:?}", fixture.events.lock());
    };
    let [failing, paused] = &file.stuck[..] else {
        panic!("{file:?}")
    };
    assert!(failing.reason.contains("exists") && !failing.waits, "{failing:?}");
    assert!(
        paused.reason.contains("`c-paused` is paused") && paused.waits,
        "{paused:?}"
    );

    // A successor knows who waits.
    work.abort();
    let (run, _work) = fixture.start();
    run_once(&run).await;
    set_partner(&fixture, "c-paused", "files", false);
    eventually("the hold after the pause", || fixture.count("transfer-failed") == 2).await;
    assert_eq!(fixture.collect("files/c-paused"), ["a=1"]);
    assert_eq!((run.report().in_doubt, server.disk().collected.len()), (1, 1));

    server.disk().collects_uploads = false;
    fixture.collect("files/b-failing");
    change(&run, FileAction::Retry, "/in/a").await;
    eventually("the delivery", || fixture.count("transfer-completed") == 1).await;
    assert_eq!(
        [server.read("a-doubtful"), fixture.read("files/b-failing")],
        [["a=1"], ["a=1"]]
    );
    assert!(fixture.read("files/c-paused").is_empty() && fixture.read("files/d-well").is_empty());
}

#[tokio::test]
async fn outage_of_one_partners_storage_delays_no_other() {
    let (mut fixture, folders) = with_partners(2);
    fixture.edit(json!({"retry": {"max_attempts": 1, "delay": "1h"}}));
    set_partner(&fixture, "absent", "other", false);

    let (run, _work) = fixture.start();
    eventually("the first attempt", || run.report().retrying == 1).await;
    fixture.write("files/in/b", "2");
    run.announce(vec![path("/in/b").into()]);
    let has_both = |folder: &String| fixture.read(folder) == ["a=1", "b=2"];
    eventually("the other partners", || folders.iter().all(has_both)).await;
    assert!(run.report().error.is_some());

    fs::create_dir(fixture.path("other")).unwrap();
    run_once(&run).await;
    assert_eq!(fixture.read("other/absent"), ["a=1", "b=2"]);
    assert_eq!(run.report().error, None);
}

#[tokio::test]
async fn partners_that_cannot_be_written_to_leave_room_for_the_others() {
    let (mut fixture, folders) = with_partners(120);
    let (blocked, free) = folders.split_at(100);
    for folder in blocked {
        fixture.write(&format!("{folder}/a"), "taken");
    }

    let (run, _work) = fixture.start();
    eventually("the hold", || run.report().failed == 1).await;
    assert!(free.iter().all(|folder| fixture.read(folder) == ["a=1"]));
}

#[tokio::test]
async fn record_of_sequential_copies_is_continued() {
    let (mut fixture, folders) = with_partners(1);
    let is_prepared = |changes: &Changes| {
        changes
            .iter()
            .flat_map(|change| &change.1)
            .any(|row| row.contains("prepared"))
    };
    let (_, first) = fixture.start_with(Box::new(move |changes| {
        if is_prepared(changes) {
            Commit::LosesReply
        } else {
            Commit::Succeeds
        }
    }));
    first.await.unwrap().unwrap_err();

    // The earlier form of that record, in which the first of two partners has the file.
    set_partner(&fixture, "served", "files", false);
    let served = short_hash(
        (fixture.node.views)()
            .partners
            .get("served")
            .unwrap()
            .id
            .to_string()
            .as_bytes(),
    ) >> 16;
    for (_, stored) in fixture
        .rows
        .lock()
        .iter_mut()
        .filter(|(key, _)| key.starts_with("file/"))
    {
        let mut row: Value = serde_json::from_str(stored).unwrap();
        let roster = row["record"].as_object_mut().unwrap().remove("roster").unwrap();
        let group = roster["group"].as_str().unwrap();
        let member = roster["pending"][0].as_u64().unwrap();

        let copies = &row["record"]["destinations"];
        let outputs = json!({"count": 2, "digest": copies[group]["outputs"]["digest"]});
        let step = &copies[argosy_delivery::member_key(member)]["step"];
        row["record"]["destinations"] = json!({group: {"outputs": outputs, "done": 1, "step": step}});
        row["file"]["recipient"] = json!(["p0", {"storage": "files", "path": "/p0"}]);
        row["file"]["group"] =
            json!({"route": group, "count": 2, "pending": [member], "served": [served], "current": [member, "p0"]});
        *stored = row.to_string();
    }

    // Only the prepared copy can be published.
    fs::remove_file(fixture.path("files/in/a")).unwrap();
    let (run, _second) = fixture.start();
    run_once(&run).await;
    assert_eq!(fixture.read(&folders[0]), ["a=1"]);
    assert_eq!(
        (fixture.read("files/served"), fixture.count("transfer-failed")),
        (vec![], 0)
    );
}
