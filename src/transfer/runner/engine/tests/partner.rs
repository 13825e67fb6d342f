//! The whole engine against a misbehaving partner: chosen cases, and a simulation in virtual time.
//!
//! The simulation checks that the bytes of every finished file exist somewhere, that nothing incomplete is published and
//! nothing twice, and that every file in the source is accounted for in the status.

use std::collections::BTreeSet;

use argosy_delivery::{Stage, Step};
use tokio::time::sleep;

use super::*;

/// Number of files that the partner writes in one simulation.
const FILES: usize = 14;
/// Ends the content of a finished file.
const END: &str = "end";

/// Returns a fixture that moves files from `from:/in` to `to:/out`.
fn between_servers(from: &Server, to: &Server, mut fields: Value) -> Fixture {
    let source = &mut fields["source"];
    let destination = json!({"storage": "to", "path": "/out"});
    source["storage"] = json!("from");
    source["path"] = json!("/in");
    if source["stable_for"].is_null() {
        source["stable_for"] = "0".into();
    }
    let options = fields
        .as_object_mut()
        .unwrap()
        .remove("destination")
        .unwrap_or(json!({}));
    let settings = fields.as_object_mut().unwrap().remove("server").unwrap_or(json!({}));
    fields["destinations"] = json!([options]);
    fields["destinations"][0]
        .as_object_mut()
        .unwrap()
        .extend(destination.as_object().unwrap().clone());
    Fixture::with_servers(
        fields,
        &[("from", from, settings), ("to", to, json!({}))],
        from.clock.clone(),
    )
}

#[tokio::test]
async fn source_that_is_its_own_destination_is_not_deleted() {
    for overwrite in ["replace", "skip", "rename", "fail"] {
        for (temporary_name, template) in [("{id}.part", "{name}"), ("none", "{name}"), ("{id}.part", "x{name}")] {
            if temporary_name == "none" && overwrite == "fail" {
                continue;
            }
            let server = Server::default();
            server.create("in/a", "1");
            let mut fixture = between_servers(&server, &server, json!({"trigger": {"manual": true}}));
            let destination = json!({"storage": "to", "path": "/in", "overwrite": overwrite, "name": template, "temporary_name": temporary_name});
            fixture.edit(json!({"destinations": [destination]}));
            let (run, _work) = fixture.start();
            assert_eq!(run_once(&run).await.failed, 1, "{destination}");
            assert_eq!(server.read("in"), ["a=1"], "{destination}");
            assert!(
                files(&run, None, None).await.0[0]
                    .error
                    .as_ref()
                    .unwrap()
                    .contains("is the source folder")
            );
        }
    }
}

#[tokio::test]
async fn skipped_source_is_deleted_only_if_the_existing_file_is_the_same() {
    let from = Server::default();
    let to = Server::default();
    for (name, existing) in [("other", "2"), ("same", "1")] {
        from.create(&format!("in/{name}"), "1");
        to.create(&format!("out/{name}"), existing);
    }
    let mut fixture = between_servers(&from, &to, json!({"destination": {"overwrite": "skip"}}));
    let (run, _work) = fixture.start();
    run_once(&run).await;
    assert_eq!(
        [from.read("in"), to.read("out")].concat(),
        ["other=1", "other=2", "same=1"]
    );
    assert_eq!(run.report().failed, 1);
}

#[tokio::test]
async fn pull_avoids_a_refused_name_or_names_the_option() {
    for (refused, is_removed) in [("/.", true), ("/", false)] {
        let from = Server::default();
        let to = Server::default();
        from.disk().refused_names = Some(refused);
        from.create("in/a", "1");
        // Another transfer has set this file aside.
        from.create("in/argosy-aside-0123456789abcdef0123456789abcdef-b", "2");
        let mut fixture = between_servers(&from, &to, json!({"trigger": {"manual": true}}));
        let (run, _work) = fixture.start();
        run_once(&run).await;
        assert_eq!(to.read("out"), ["a=1"]);
        if is_removed {
            assert_eq!(from.read("in"), ["argosy-aside-0123456789abcdef0123456789abcdef-b=2"]);
        } else {
            assert_eq!(
                from.read("in"),
                ["a=1", "argosy-aside-0123456789abcdef0123456789abcdef-b=2"]
            );
            let error = files(&run, None, None).await.0[0].error.clone().unwrap();
            assert!(error.contains("--rename false"), "{error}");
        }
    }
}

/// Returns a server that deletes its file `a` after the download, and a transfer whose second destination is unavailable.
fn pull_from_mailbox(settings: Value) -> (Server, Fixture) {
    let mailbox = Server::default();
    mailbox.disk().deletes_downloads = true;
    mailbox.create("in/a", "1");
    let fields = json!({
        "source": {"storage": "from", "path": "/in", "stable_for": "0"},
        "destinations": [{"storage": "files", "path": "/out"}, {"storage": "other", "path": "/out"}],
    });
    let fixture = Fixture::with_servers(fields, &[("from", &mailbox, settings)], Clock::system());
    (mailbox, fixture)
}

#[tokio::test]
async fn only_copy_of_a_file_survives_a_failover() {
    for case in ["read once", "ordinary", "too large for the node"] {
        let (mailbox, mut fixture) = pull_from_mailbox(json!({"read_once": case == "read once"}));
        let (run, work) = fixture.start();
        if case == "too large for the node" {
            run.endpoints.shrink_disk();
        }
        eventually("the outage of the second destination", || run.report().retrying == 1).await;
        work.abort();
        work.await.unwrap_err();
        fs::remove_dir_all(fixture.path("undelivered")).unwrap();
        fs::create_dir(fixture.path("other")).unwrap();
        let _second = fixture.start();
        eventually("the end of the record", || fixture.records() == 0).await;
        assert_eq!(
            [fixture.read("files/out"), fixture.read("other/out")],
            [["a=1"]; 2],
            "{case}"
        );
        assert_eq!(mailbox.disk().downloads, 1, "{case}");
        assert!(fixture.read("files/.argosy-undelivered/t").is_empty(), "{case}");
    }
}

#[tokio::test]
async fn file_without_room_for_a_copy_is_not_downloaded() {
    for read_once in [true, false] {
        let (mailbox, mut fixture) = pull_from_mailbox(json!({"read_once": read_once}));
        fixture.edit(
            json!({"destinations": [{"storage": "from", "path": "/out"}], "tenant": (!read_once).then_some("acme")}),
        );
        let (run, _work) = fixture.start();
        run.endpoints.shrink_disk();
        eventually("the failure", || run.report().failed == 1).await;
        assert_eq!(mailbox.disk().downloads, 0);
    }
}

#[tokio::test]
async fn large_file_from_an_ordinary_server_leaves_no_copy() {
    for after in ["keep", "delete", "archive", "failure"] {
        let (server, mut fixture) = pull_from_mailbox(json!({}));
        server.disk().deletes_downloads = false;
        fs::create_dir(fixture.path("other")).unwrap();
        match after {
            "failure" => fixture.write("other/out/a", "in the way"),
            _ => fixture.edit(json!({"after": after})),
        }
        let (run, _work) = fixture.start();
        run.endpoints.shrink_disk();
        eventually(after, || {
            fixture.count("transfer-completed") + fixture.count("transfer-failed") == 1
        })
        .await;
        assert_eq!(fixture.read("files/out"), ["a=1"], "{after}");
        assert_eq!(
            server.read("in").is_empty(),
            matches!(after, "delete" | "archive"),
            "{after}"
        );
        assert_eq!(server.disk().downloads, 1, "{after}");
        assert!(fixture.read("files/.argosy-undelivered/t").is_empty(), "{after}");
    }
}

#[tokio::test]
async fn download_outlasts_a_file_that_leaves_between_two_attempts() {
    for case in ["vanished", "during a restart", "in a batch", "replaced"] {
        let (server, mut fixture) = pull_from_mailbox(json!({}));
        server.disk().deletes_downloads = false;
        let zip = (case == "in a batch").then_some("a.zip");
        fixture.write(&format!("other/out/{}", zip.unwrap_or("a")), "in the way");
        fixture.edit(json!({"retry": {"delay": "1h"}, "batch": {"zip": zip}}));
        let (run, work) = fixture.start();
        eventually("the end of the attempt", || run.report().retrying == 1).await;
        server.disk().files.clear();
        if case == "replaced" {
            server.create("in/a", "next");
        }
        fixture.collect("other/out");
        if case == "during a restart" {
            work.abort();
            work.await.unwrap_err();
            drop(run);
            drop(fixture.start());
        } else {
            run.execute(TransferCommand::Run).await.unwrap();
        }
        if case == "replaced" {
            eventually(case, || fixture.count("transfer-failed") > 0).await;
            let names = fs::read_dir(fixture.path("undelivered/t"))
                .unwrap()
                .map(|entry| entry.unwrap().path());
            assert!(
                names
                    .filter_map(|path| fs::read(path).ok())
                    .any(|content| content == b"1")
            );
        } else {
            eventually(case, || fixture.count("transfer-completed") == 1).await;
            assert_eq!(fixture.count("transfer-delivered"), 2, "{case}");
            assert!(fixture.read("undelivered/t").is_empty(), "{case}");
        }
    }
}

#[tokio::test]
async fn large_download_that_is_replaced_at_its_end_is_left_to_an_operator() {
    let (mailbox, mut fixture) = pull_from_mailbox(json!({}));
    let server = mailbox.clone();
    mailbox.disk().on_download = Some(Arc::new(move || drop(server.create("in/a", "next"))));
    fs::create_dir(fixture.path("other")).unwrap();
    let (run, _work) = fixture.start();
    run.endpoints.shrink_disk();
    eventually("the next file", || fixture.count("transfer-completed") == 1).await;
    assert_eq!(fixture.read("other/out"), ["a=next"]);
    assert_eq!(fixture.count("transfer-failed"), 1);
    assert!(fixture.read("files/.argosy-undelivered/t")[0].ends_with("-a=1"));
}

#[tokio::test]
async fn download_whose_source_has_vanished_is_delivered_without_read_once() {
    let (mailbox, mut fixture) = pull_from_mailbox(json!({}));
    let (run, _work) = fixture.start();
    eventually("the outage of the second destination", || run.report().retrying == 1).await;
    assert!(mailbox.read("in").is_empty());
    fs::create_dir(fixture.path("other")).unwrap();
    eventually("the completion", || fixture.count("transfer-completed") == 1).await;
    assert_eq!([fixture.read("files/out"), fixture.read("other/out")], [["a=1"]; 2]);
    assert_eq!(fixture.count("transfer-failed"), 0);
    assert!(fixture.read("undelivered/t").is_empty());
}

/// Returns a transfer whose first run has failed to deliver a file from a mailbox, and to move its copy off the node.
async fn fail_with_copy_on_node() -> Fixture {
    let (_mailbox, mut fixture) = pull_from_mailbox(json!({}));
    fixture.write("files/.argosy-undelivered", "in the way");
    fixture.write("other/out/a", "in the way");
    let (_run, work) = fixture.start();
    eventually("the failure", || fixture.count("transfer-failed") == 1).await;
    work.abort();
    work.await.unwrap_err();
    assert!(fixture.read("undelivered/t")[0].ends_with("-a=1"));
    fs::remove_file(fixture.path("files/.argosy-undelivered")).unwrap();
    fixture.collect("other/out");
    fixture
}

#[tokio::test]
async fn copy_on_the_node_is_delivered_after_a_restart() {
    let mut fixture = fail_with_copy_on_node().await;
    let (run, _work) = fixture.start();
    run_once(&run).await;
    change(&run, FileAction::Retry, "/in/a").await;
    eventually("the completion", || fixture.count("transfer-completed") == 1).await;
    assert_eq!(fixture.read("other/out"), ["a=1"]);
    assert!(fixture.read("undelivered/t").is_empty());
}

#[tokio::test]
async fn successor_reports_a_failed_file_whose_only_copy_it_lacks() {
    let mut fixture = fail_with_copy_on_node().await;
    fs::remove_dir_all(fixture.path("undelivered")).unwrap();
    let _second = fixture.start();
    eventually("the report of the copy", || {
        fixture.events.lock().iter().any(
            |event| matches!(event, Event::TransferFailed { reason, .. } if reason.contains("transfer-undelivered")),
        )
    })
    .await;
}

#[tokio::test]
async fn download_of_a_failed_file_outlasts_its_source() {
    let (server, mut fixture) = pull_from_mailbox(json!({}));
    server.disk().deletes_downloads = false;
    fixture.write("other/out/a", "in the way");
    let (run, _work) = fixture.start();
    eventually("the failure", || fixture.count("transfer-failed") == 1).await;
    server.disk().files.clear();
    run_once(&run).await;
    eventually("the report of its departure", || fixture.count("transfer-failed") == 2).await;
    assert!(fixture.read("undelivered/t")[0].ends_with("-a=1"));
}

#[tokio::test]
async fn skipped_file_keeps_its_only_copy_and_frees_its_name() {
    let (mailbox, mut fixture) = pull_from_mailbox(json!({}));
    fixture.write("other/out/a", "in the way");
    let (run, _work) = fixture.start();
    eventually("the failure", || run.report().failed == 1).await;
    change(&run, FileAction::Skip, "/in/a").await;
    fixture.collect("files/out");
    fixture.collect("other/out");
    mailbox.create("in/a", "next");
    run_once(&run).await;
    assert_eq!(fixture.read("other/out"), ["a=next"]);
    assert!(fixture.read("files/.argosy-undelivered/t")[0].ends_with("-a=1"));
}

#[tokio::test]
async fn interrupted_download_continues_where_it_has_stopped() {
    let from = Server::default();
    let to = Server::default();
    from.create("in/a", "message");
    from.disk().breaks_after = Some(3);
    let mut fixture = between_servers(&from, &to, json!({"retry": {"max_attempts": 1}}));
    let (run, _work) = fixture.start();
    run_once(&run).await;
    assert_eq!(to.read("out"), ["a=message"]);
    assert_eq!(from.disk().downloads, 3);
}

#[tokio::test]
async fn incomplete_download_whose_source_has_vanished_fails_and_names_read_once() {
    for length in [0, 3] {
        let (mailbox, mut fixture) = pull_from_mailbox(json!({}));
        mailbox.create("in/a", "message");
        mailbox.disk().breaks_after = Some(length);
        fs::create_dir(fixture.path("other")).unwrap();
        let _running = fixture.start();
        eventually("the failure", || {
            let events = fixture.events.lock();
            events
                .iter()
                .any(|event| matches!(event, Event::TransferFailed { reason, .. } if reason.contains("`read_once`")))
        })
        .await;
        assert!(fixture.read("files/out").is_empty());
    }
}

#[tokio::test]
async fn download_is_kept_whatever_a_mailbox_does_afterwards() {
    let fields = json!({"trigger": {"manual": true}, "retry": {"max_attempts": 1}, "destination": {"name": "refused"}});
    // The next message has the same name; the file is longer than its size; the deletion comes after our lookup.
    for quirk in ["queue", "size", "late"] {
        let from = Server::default();
        let to = Server::default();
        from.create("in/a", "message");
        let server = from.clone();
        from.disk().on_download = Some(Arc::new(move || match quirk {
            "queue" => drop(server.create("in/a", "next")),
            _ if quirk == "size" => server.disk().files.clear(),
            _ => {}
        }));
        from.disk().missing_bytes = 2 * u64::from(quirk == "size");
        let mut fields = fields.clone();
        fields["server"] = json!({"read_once": quirk == "late"});
        let mut fixture = between_servers(&from, &to, fields);
        let (run, _work) = fixture.start();
        run.requests.add(Request::Run);
        eventually("a failure", || {
            run.report().failed + fixture.count("transfer-failed") as u64 > 0
        })
        .await;
        from.disk().files.clear();
        let has_copy = || {
            fixture
                .read("undelivered/t")
                .iter()
                .any(|file| file.ends_with("-a=message"))
        };
        eventually(quirk, || {
            has_copy() || fixture.read("files/.argosy-undelivered/t").len() == 1
        })
        .await;
    }
}

#[tokio::test]
async fn stale_marker_stays_stale_after_a_failover() {
    let from = Server::default();
    let to = Server::default();
    from.create("in/a", "1");
    // The sender's clock is ahead, and it preserves the marker's time.
    let ahead = Server {
        clock: Clock::fixed(UnixMillis(from.clock.now().0 + 120_000)),
        ..from.clone()
    };
    ahead.create("in/READY", "");
    let fields = json!({"source": {"marker": "READY"}, "after": "keep", "trigger": {"manual": true}});
    let mut fixture = between_servers(&from, &to, fields);
    let (run, work) = fixture.start();
    run_once(&run).await;
    from.create("in/b", "incomplete");
    run_once(&run).await;
    work.abort();
    let (run, _work) = fixture.start();
    run_once(&run).await;
    assert_eq!(to.read("out"), ["a=1"]);
    assert!(run.report().waiting_files[0].reason.contains("needs a new one"));
}

#[tokio::test]
async fn file_that_never_matches_its_listing_fails() {
    let from = Server::default();
    let to = Server::default();
    from.create("in/a", "1");
    from.disk().has_unstable_sizes = true;
    let mut fixture = between_servers(&from, &to, json!({"trigger": {"interval": "10ms"}}));
    let (run, _work) = fixture.start();
    eventually("the failure", || run.report().failed == 1).await;
    let downloads = from.disk().downloads;
    run_once(&run).await;
    assert_eq!((run.report().failed, from.disk().downloads), (1, downloads));
}

#[tokio::test]
async fn forged_aside_file_is_not_given_another_name() {
    let mut fixture = Fixture::new(json!({}));
    let (run, _work) = fixture.start();
    run_once(&run).await;
    let endpoint = run.endpoint(&(fixture.node.views)(), &name("files")).unwrap();
    fixture.edit(json!({"trigger": {"manual": true}}));
    run_once(&run).await;
    fixture.write("files/in/allowed", "1");
    let source = crate::endpoint::SourcePath::new(
        run.endpoints.clone(),
        endpoint,
        path("/in/allowed"),
        crate::endpoint::Disposal::Delete,
    );
    argosy_delivery::Source::set_aside(&source).await.unwrap();
    let aside = fixture.collect("files/in").remove(0).replace("allowed=1", "denied");
    fixture.write(&format!("files/in/{aside}"), "1");
    run_once(&run).await;
    assert_eq!(
        (fixture.read("files/in"), run.report().ignored),
        (vec![format!("{aside}=1")], 1)
    );
}

/// How the partner behaves in one simulation.
#[derive(Debug, Clone, Copy)]
struct Plan {
    seed: u64,
    marker: Option<&'static str>,
    after: &'static str,
    quirk: Quirk,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Quirk {
    None,
    /// The source deletes each file that has been downloaded.
    Mailbox,
    /// The source allows renames but no deletions.
    NoDeletions,
    /// The destination takes each upload away when it is closed.
    Collector,
}

impl Plan {
    fn new(seed: u64) -> Self {
        let number = seed as usize;
        Self {
            seed,
            marker: [None, Some("{name}.done"), Some("READY")][number % 3],
            quirk: [
                Quirk::None,
                Quirk::Mailbox,
                Quirk::None,
                Quirk::NoDeletions,
                Quirk::Collector,
            ][number % 5],
            after: ["delete", "delete", "keep", "rename"][number % 4],
        }
    }
}

/// The sender. It writes one file after the other, under a few names that collide at the destination.
struct Sender {
    server: Server,
    plan: Plan,
    /// The contents that were finished, and that the sender has neither withdrawn nor replaced.
    owed: BTreeSet<String>,
    /// Those of them that have no valid marker.
    unmarked: BTreeSet<String>,
    /// The names whose current marker was written before its file.
    early: BTreeSet<&'static str>,
}

impl Sender {
    fn random(&self, bound: u64) -> u64 {
        self.server.disk().random(bound)
    }

    async fn send(&mut self, number: usize) {
        let names = ["a_1", "a_2", "a_3", "b_1", "b_2", "refused_1"];
        let name = names[self.random(names.len() as u64) as usize];
        let path = format!("in/{name}");
        let marker = self
            .plan
            .marker
            .map(|marker| format!("in/{}", marker.replace("{name}", name)));
        let is_stale = marker
            .as_ref()
            .is_some_and(|marker| self.server.disk().files.contains_key(marker));
        let is_early = self.plan.marker == Some("{name}.done") && !is_stale && self.random(3) == 0;
        if let Some(marker) = marker.as_ref()
            && is_early
        {
            self.server.create(marker, "");
            self.early.insert(name);
        }
        let replaced = self.server.disk().files.get(&path).map(server::File::content);
        self.owed.remove(&replaced.unwrap_or_default());
        let file = self.server.create(&path, &format!("{number}:"));
        sleep(Duration::from_millis(1500)).await;
        self.server.append(&file, "more,");
        // A marker allows pauses beyond `stable_for`, though an early one only up to half a minute.
        let max_pause = match marker {
            None => 4,
            Some(_) if self.early.contains(name) => 25,
            Some(_) => 90,
        };
        sleep(Duration::from_secs(self.random(max_pause))).await;
        self.server.append(&file, END);
        self.owed.insert(file.content());
        let marker = if is_early { None } else { marker };
        match marker {
            Some(_) if self.random(8) == 0 => drop(self.unmarked.insert(file.content())),
            Some(marker) => {
                self.server.create(&marker, "");
                self.early.remove(name);
            }
            None => {}
        }
        if self.random(8) == 0 {
            sleep(Duration::from_millis(self.random(7000))).await;
            let withdrawn = self.server.disk().files.remove(&path);
            self.owed
                .remove(&withdrawn.map(|file| file.content()).unwrap_or_default());
        }
        // A marker is in use before the next file finds it.
        sleep(Duration::from_secs(if self.plan.marker.is_some() {
            40
        } else {
            self.random(4)
        }))
        .await;
    }
}

/// Takes the published files away, as the receiver does.
fn collect(server: &Server) {
    let disk = &mut *server.disk();
    let published = disk.files.extract_if(.., |path, _| !path.contains(".argosy-"));
    disk.collected.extend(published.map(|(_, file)| file.content()));
}

/// The requests that were sent before the commit that allows them. They do harm only if a former owner sends them, which
/// is too rare to wait for.
#[derive(Default)]
struct Order {
    /// The files that have been set aside since the last commit.
    unconfirmed: BTreeSet<String>,
    violations: Vec<String>,
}

fn is_watched(path: &str) -> bool {
    crate::endpoint::watch_of(argosy_storage::names::split(path.as_bytes()).1).is_some()
}

impl Order {
    fn observe(&mut self, rows: &Rows, from: &str, to: Option<&str>) {
        let parse = |(_, row): (_, &String)| serde_json::from_str::<ledger::FileRow>(row).ok();
        let rows: Vec<_> = rows.lock().iter().filter_map(parse).collect();
        let is_allowed = match to {
            // Only a file that is set aside already is watched.
            Some(aside) if is_watched(aside) => from.contains(".argosy-aside-"),
            Some(aside) if aside.contains(".argosy-aside-") => {
                self.unconfirmed.insert(aside.to_owned());
                let row = rows.iter().find(|row| row.file.path == path(&format!("/{from}")));
                row.is_some_and(|row| row.record.stage != Stage::Sending)
            }
            Some(name) => name.ends_with(".sent") || !self.unconfirmed.contains(from),
            None => {
                let steps = rows.iter().flat_map(|row| row.record.destinations.values());
                let mut prepared = steps.filter_map(|progress| match &progress.step {
                    Some(Step::Prepared(handle)) => handle.temporary.as_ref(),
                    _ => None,
                });
                !prepared.any(|name| from.ends_with(name))
            }
        };
        self.violations
            .extend((!is_allowed).then(|| format!("{from} to {to:?}")));
    }
}

async fn simulate(plan: Plan) {
    let clock = Clock::fixed(UnixMillis(0));
    let started = Instant::now();
    let from = Server::new(clock.clone());
    let to = Server::new(clock.clone());
    let ticker = tokio::spawn(async move {
        loop {
            clock.set(UnixMillis(1_800_000_000_000 + started.elapsed().as_millis() as i64));
            sleep(Duration::from_millis(100)).await;
        }
    });
    from.disk().seed = plan.seed;
    to.disk().seed = !plan.seed;
    from.disk().deletes_downloads = plan.quirk == Quirk::Mailbox;
    from.disk().denies_deletion = plan.quirk == Quirk::NoDeletions;
    to.disk().collects_uploads = plan.quirk == Quirk::Collector;
    let fields = json!({
        "source": {"stable_for": "5s", "linger": "5s", "marker": plan.marker, "regex": "([a-z]+)_[0-9]"},
        "destination": {"name": "{1}", "safe_temporary_files": plan.quirk != Quirk::Collector},
        "trigger": {"interval": if plan.marker.is_some() { "4s" } else { "15s" }},
        "retry": {"max_attempts": 3, "delay": "2s"},
        "after": plan.after,
        "rename": (plan.after == "rename").then_some("{name}.sent"),
    });
    let mut fixture = between_servers(&from, &to, fields);
    // The threads of a file system do not follow virtual time.
    for storage in ["files", "other"] {
        Arc::make_mut(&mut fixture.view.lock()).storages.remove(&name(storage));
    }
    let order = Arc::new(Mutex::new(Order::default()));
    for server in [&from, &to] {
        let order = order.clone();
        let rows = fixture.rows.clone();
        server.disk().on_change = Some(Arc::new(move |from, to| order.lock().observe(&rows, from, to)));
    }
    let mut sender = Sender {
        server: from.clone(),
        plan,
        owed: BTreeSet::new(),
        unmarked: BTreeSet::new(),
        early: BTreeSet::new(),
    };
    let sending = tokio::spawn(async move {
        for number in 0..FILES {
            sender.send(number).await;
        }
        sender
    });

    // Without a storage of our own, these two cannot survive every failover.
    let may_crash = !matches!(plan.quirk, Quirk::Mailbox | Quirk::Collector);
    let start = |fixture: &mut Fixture, is_calm: bool| {
        let server = to.clone();
        let order = order.clone();
        fixture.start_with(Box::new(move |_| {
            order.lock().unconfirmed.clear();
            match server.disk().random(24) {
                0 if may_crash && !is_calm => Commit::Fails,
                1 if may_crash && !is_calm => Commit::LosesReply,
                _ => Commit::Succeeds,
            }
        }))
    };
    let (mut run, mut work) = start(&mut fixture, false);
    while !sending.is_finished() {
        sleep(Duration::from_millis(500)).await;
        if to.disk().random(6) == 0 {
            collect(&to);
        }
        if work.is_finished() {
            (run, work) = start(&mut fixture, false);
        }
    }
    if may_crash {
        work.abort();
        (run, work) = start(&mut fixture, true);
    }
    for round in 0..300 {
        sleep(Duration::from_secs(1)).await;
        collect(&to);
        if round % 40 == 20 && round < 200 {
            let action = FileAction::Retry;
            let paths = Vec::new();
            run.execute(TransferCommand::Change {
                action,
                paths,
                actor: None,
            })
            .await
            .unwrap();
        }
    }
    let listings = from.disk().listings;
    assert!(
        listings < 3 * started.elapsed().as_secs(),
        "{plan:?} has {listings} listings"
    );
    check(plan, &sending.await.unwrap(), &to, &run).await;
    // An operator gives up the files whose names are refused, which discards their prepared copies.
    for file in files(&run, Some(FileState::Failed), None).await.0 {
        let action = FileAction::Skip;
        let paths = vec![file.path];
        run.execute(TransferCommand::Change {
            action,
            paths,
            actor: None,
        })
        .await
        .unwrap();
    }
    assert_eq!(order.lock().violations, [""; 0], "{plan:?}");
    work.abort();
    ticker.abort();
}

async fn check(plan: Plan, sender: &Sender, to: &Server, run: &TransferRun) {
    let mut recorded = files(run, None, None).await.0;
    recorded.extend(files(run, Some(FileState::Kept), None).await.0);
    let report = run.report();
    let source = sender.server.read("in");
    let received = to.disk().collected.clone();
    let context = format!("{plan:?}\nsource {source:?}\nreceived {received:?}\n{recorded:?}\n{report:?}");
    for content in &received {
        assert!(content.ends_with(END), "{content} was published incomplete: {context}");
        assert!(
            received.iter().filter(|other| *other == content).count() == 1,
            "{content} was published twice: {context}"
        );
    }
    let noted = report
        .waiting_files
        .iter()
        .chain(&report.ignored_files)
        .map(|file| &file.path);
    let visible: Vec<_> = noted
        .chain(recorded.iter().map(|file| &file.path))
        .map(ToString::to_string)
        .collect();
    let has_held_files = report.failed + report.in_doubt > 0;
    for (name, content) in source
        .iter()
        .filter_map(|file| file.split_once('='))
        .filter(|(_, content)| !content.is_empty())
    {
        // A delivered file cannot get its name back while a newer one has that.
        let is_blocked =
            name.starts_with(".argosy-aside-") && source.iter().any(|file| file.starts_with(&name[name.len() - 3..]));
        assert!(
            is_blocked || is_watched(name) || visible.contains(&format!("/in/{name}")),
            "{name} is stranded silently: {context}"
        );
        let is_excused = has_held_files || sender.unmarked.contains(content) || plan.marker == Some("READY");
        assert!(
            is_excused || received.iter().any(|other| other == content),
            "{name} is not delivered: {context}"
        );
    }
    let prepared = to.read("out");
    for content in &sender.owed {
        let has_it = |file: &String| file.split_once('=').unwrap().1 == content;
        let is_spooled = plan.quirk == Quirk::Mailbox
            && has_held_files
            && run
                .node
                .undelivered_dir
                .join("t")
                .read_dir()
                .unwrap()
                .any(|entry| fs::read_to_string(entry.unwrap().path()).unwrap() == *content);
        assert!(
            received.contains(content) || source.iter().chain(&prepared).any(has_it) || is_spooled,
            "{content} is lost: {context}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn misbehaving_partner_loses_repeats_and_strands_nothing() {
    // Twenty consecutive seeds cover each pair of a quirk, a marker and a treatment of the source.
    for seed in 0..20 {
        simulate(Plan::new(seed)).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "full: simulates for a minute"]
async fn misbehaving_partner_in_every_combination_full_tier() {
    // Sixty consecutive seeds cover every combination.
    let seeds = std::env::var("ARGOSY_TEST_SEEDS").map_or(60, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        simulate(Plan::new(seed)).await;
    }
}
