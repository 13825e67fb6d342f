//! Tests how transfers handle the failures of files and of a partner's server.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, symlink};

use argosy_remote::testing::sftp::Sshd;
use serde_json::{Value, json};

use super::{Fixture, TIMEOUT, await_file, await_names, names, put_object, search, sftp_storage};
use crate::support::account::random_bytes;
use crate::support::{Cluster, Login, concurrent_guard, eventually};

/// Creates a transfer to the login folder of `server`, on which any failure that counts as an attempt is final.
fn push_to<'a>(cluster: &'a Cluster, server: &Sshd) -> Fixture<'a> {
    put_object(cluster, "storages/partner", &sftp_storage(server));
    let mut fixture = Fixture::new(cluster);
    let retry = json!({"max_attempts": 1, "delay": "100ms"});
    fixture.put(json!({"destinations": {"storage": "partner", "path": "/"}, "retry": retry}));
    fixture.await_owner(0, None);
    fixture
}

#[test]
fn failed_files_can_be_listed_retried_and_skipped() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let mut fixture = Fixture::new(&cluster);
    let inbox = format!("/{}/in", fixture.name);
    let out = fixture.path("out");
    for name in ["retried", "skipped"] {
        fs::write(out.join(name), "old").unwrap();
    }
    fixture.put(json!({"retry": {"max_attempts": 2, "delay": "100ms"}, "source": {"stable_for": "0s"}}));
    fixture.upload(
        0,
        &[("in/retried", b"1"), ("in/skipped", b"2"), ("in/unaffected", b"3")],
    );
    fixture.await_status(0, |status| status["failed"] == 2 && status["completed"] == 1);
    assert_eq!(fixture.await_events("transfer-failed", 2)[0]["attempts"], 2);
    assert_eq!(fs::read(out.join("retried")).unwrap(), b"old");
    fixture.await_status(0, |status| status["alerts"][0]["state"] == "open");
    let health = cluster.cli(0, &["status"], b"").combined();
    assert!(health.contains(&fixture.name), "{health}");

    cluster.nodes[0].stop();
    cluster.nodes[0].start();
    cluster.wait_ready(0);
    fixture.await_status(0, |status| status["failed"] == 2);
    let run = fixture.cli(0, "run --wait");
    assert_eq!(run.status.code(), Some(6), "{}", run.combined());
    assert!(fixture.cli(0, "run --dry-run").stdout.contains("holds 2 files"));
    let status = fixture.await_status(0, |status| status["failed_files"][1].is_object());
    assert!(
        status["failed_files"][0]["error"].as_str().unwrap().contains("exists"),
        "{status}"
    );
    let skipped = eventually("the failure is listed", TIMEOUT, || {
        let output = fixture.cli(0, "file list --state failed --name skipped -o json");
        let list: Value = serde_json::from_str(&output.assert_ok().stdout).unwrap();
        list["files"][0]["id"]
            .as_str()
            .map(str::to_owned)
            .ok_or(list.to_string())
    });

    for name in ["retried", "skipped"] {
        fs::remove_file(out.join(name)).unwrap();
    }
    fixture.cli(0, &format!("file retry {inbox}/unknown")).assert_failed();
    fixture.cli(0, &format!("file skip {skipped}")).assert_ok();
    fixture.cli(0, "file retry --all").assert_ok();
    await_file(&out.join("retried"), b"1");
    fixture.cli(0, "run --wait").assert_ok();
    fixture.await_status(0, |status| status["failed"] == 0);
    await_names(&fixture.path("in"), &["skipped"]);
    assert_eq!(names(&out), ["retried", "unaffected"]);

    // Validation cannot see that a link leads back to the source.
    symlink("in", fixture.path("link")).unwrap();
    fixture.put(json!({"destinations": {"path": format!("/{}/link", fixture.name), "name": "again-{name}"}}));
    fixture.upload(0, &[("in/looping", b"4")]);
    fixture.await_status(0, |status| status["failed"] == 1 || status["state"] == "blocked");
    assert_eq!(names(&fixture.path("in")), ["looping", "skipped"]);
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: waits for reconnections"]
fn outage_and_changed_host_key_cost_no_attempts() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let server = Sshd::start();
    let fixture = push_to(&cluster, &server);
    // The server exits at once with this configuration.
    server.configure("NoSuchOption yes", &[]);
    server.disconnect();
    fixture.upload(0, &[("in/a", b"a"), ("in/b", b"b")]);
    fixture.await_status(0, |status| status["state"] == "blocked");
    let connections = server.connections();
    eventually("further connections", TIMEOUT, || {
        (server.connections() >= connections + 2)
            .then_some(())
            .ok_or_else(String::new)
    });
    server.configure("", &[]);
    await_names(&server.home(), &["a", "b"]);
    fixture.await_events("transfer-recovered", 1);
    assert_eq!(fixture.await_events("transfer-blocked", 1).len(), 1);
    await_names(&fixture.path("in"), &[]);

    server.replace_host_keys();
    server.disconnect();
    let logins = server.log().matches("Accepted").count();
    fixture.upload(0, &[("in/secret", b"secret")]);
    fixture.await_status(0, |status| {
        status["error"].as_str().is_some_and(|error| error.contains("host key"))
    });
    assert_eq!(server.log().matches("Accepted").count(), logins);
    assert_eq!(names(&server.home()), ["a", "b"]);
    assert_eq!(names(&fixture.path("in")), ["secret"]);
    put_object(&cluster, "storages/partner", &sftp_storage(&server));
    await_names(&server.home(), &["a", "b", "secret"]);
    fixture.await_events("transfer-completed", 3);
    assert_eq!(
        search(&cluster, "--type transfer-failed --type transfer-in-doubt"),
        [] as [Value; 0]
    );
    cluster.assert_no_panics();
}

/// Returns the names of the nodes that run the transfer and the job that maintains the alerts.
fn job_nodes(fixture: &Fixture<'_>, observer: usize) -> [Value; 2] {
    let list = fixture.cluster.api(observer).get("/api/v1/jobs").json();
    let jobs = list["jobs"].as_array().cloned().unwrap_or_default();

    [format!("transfer/{}", fixture.name), "alerts/cluster".to_owned()].map(|name| {
        let job = jobs.iter().find(|job| job["name"] == name);
        job.map_or(Value::Null, |job| job["node"].clone())
    })
}

#[test]
#[ignore = "full: waits for a failover"]
fn outage_keeps_its_alert_when_its_node_dies() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let server = Sshd::start();
    let alerts = |node: usize| cluster.api(node).get("/api/v1/alerts").assert_ok().json()["alerts"].clone();
    let await_event = |event: &str| {
        eventually(event, TIMEOUT, || {
            let found = search(&cluster, &format!("--type {event}")).pop();
            found.ok_or_else(|| alerts(0).to_string())
        })
    };

    // This leaves all jobs to the first node.
    for node in [1, 2] {
        cluster.cli(node, &["node", "drain"], b"").assert_ok();
    }
    let fixture = push_to(&cluster, &server);

    // The server exits at once with this configuration.
    server.configure("NoSuchOption yes", &[]);
    server.disconnect();
    fixture.upload(0, &[("in/a", b"a")]);
    let opened = await_event("alert-opened");
    let since = alerts(0)[0]["explanation"]["since"].clone();
    assert!(since.is_string(), "{}", alerts(0));

    for node in [1, 2] {
        fixture.await_status(node, |status| status["state"] == "blocked");
    }
    let first = cluster.nodes[0].name.as_str();
    assert_eq!(job_nodes(&fixture, 0), [first, first]);

    for node in [1, 2] {
        cluster.cli(node, &["node", "undrain"], b"").assert_ok();
    }
    cluster.nodes[0].kill();

    let assert_unchanged = || {
        let found = alerts(1);
        assert_eq!(found.as_array().map(Vec::len), Some(1), "{found}");
        assert_eq!(found[0]["id"], opened["alert"], "{found}");
        assert_eq!(found[0]["state"], "open", "{found}");
        assert_eq!(found[0]["explanation"]["since"], since, "{found}");

        let status = cluster.api(1).get(&format!("{}/status", fixture.api_path()));
        let status = status.assert_ok().json();
        assert_eq!(status["state"], "blocked", "{status}");
        found[0].clone()
    };

    eventually("both jobs move", TIMEOUT, || {
        assert_unchanged();
        let nodes = job_nodes(&fixture, 1);
        let have_moved = nodes.iter().all(|node| node.is_string() && *node != first);
        have_moved.then_some(()).ok_or_else(|| format!("{nodes:?}"))
    });

    // The alert counts this file only after the new run has reported it to the new job.
    cluster.wait_ready(1);
    fixture.upload(1, &[("in/b", b"b")]);
    eventually("the alert counts both files", TIMEOUT, || {
        let alert = assert_unchanged();
        (alert["count"] == 2).then_some(()).ok_or_else(|| alert.to_string())
    });

    cluster.nodes[0].start();
    cluster.wait_ready(0);
    server.configure("", &[]);
    await_names(&server.home(), &["a", "b"]);
    await_event("alert-ended");

    let events = search(&cluster, "--type alert-opened --type alert-ended");
    let types = Vec::from_iter(events.iter().filter_map(|event| event["event"].as_str()));
    assert_eq!(types, ["alert-opened", "alert-ended"], "{events:?}");
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: copies slowly"]
fn interrupted_push_resumes() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let server = Sshd::start();
    let mut fixture = push_to(&cluster, &server);
    fixture.put(json!({"bandwidth": "4MiB", "retry": {"max_attempts": 5}}));
    let mut content = random_bytes(3, 48 << 20);
    fixture.upload(0, &[("in/large", &content)]);
    let temporary = eventually("half of the file", TIMEOUT, || {
        let mut paths = names(&server.home()).into_iter().map(|name| server.home().join(name));
        paths
            .find(|path| path.metadata().is_ok_and(|file| file.len() > 24 << 20))
            .ok_or_else(String::new)
    });
    assert!(!temporary.ends_with("large"), "an incomplete file has the final name");
    // The altered byte reaches the final file only if the beginning is not sent again.
    content[0] ^= 1;
    File::options()
        .write(true)
        .open(temporary)
        .unwrap()
        .write_all_at(&content[..1], 0)
        .unwrap();
    server.disconnect();
    await_names(&server.home(), &["large"]);
    assert!(
        fs::read(server.home().join("large")).unwrap() == content,
        "the copy did not resume"
    );
    cluster.assert_no_panics();
}

/// Kills and pauses the node that runs a transfer within the storage `files`, while it is delivering.
pub fn assert_delivers_exactly_once(cluster: &Cluster) {
    let mut fixture = Fixture::new(cluster);
    // A second delivery would get another name.
    fixture
        .put(json!({"destinations": {"overwrite": "rename"}, "bandwidth": "256KiB", "source": {"stable_for": "1s"}}));
    let sftp = |node, line: &str| {
        Login::new(cluster, &fixture.account, node)
            .sftp(line)
            .assert_ok()
            .stdout
    };
    let count = |node, folder: &str| {
        let listing = sftp(node, &format!("ls -1a {folder}"));
        listing
            .lines()
            .filter(|line| line.starts_with(folder) && !line.ends_with('.'))
            .count()
    };
    sftp(0, "-mkdir in\n-mkdir out");
    let files: Vec<_> = (0..90)
        .map(|number| {
            (
                format!("in/{number}"),
                random_bytes(number, number as usize % 3 * 50_000),
            )
        })
        .collect();
    let files: Vec<_> = files
        .iter()
        .map(|(path, content)| (path.as_str(), content.as_slice()))
        .collect();
    for (round, batch) in files.chunks(30).enumerate() {
        let owner = fixture.await_owner(0, None);
        let node = &cluster.nodes[owner];
        let other = (owner + 1) % 3;
        let is_pause = round == 1;
        fixture.upload(other, batch);
        let await_count = |folder, wanted: std::ops::Range<usize>| {
            eventually(&format!("{wanted:?} files in {folder}"), 3 * TIMEOUT, || {
                let found = count(other, folder);
                wanted.contains(&found).then_some(()).ok_or_else(|| found.to_string())
            });
        };
        await_count("out", round * batch.len() + 1..usize::MAX);
        if is_pause {
            node.pause()
        } else {
            node.kill()
        }
        fixture.await_owner(other, Some(owner));
        if is_pause {
            node.resume()
        } else {
            node.start()
        }
        cluster.wait_ready(owner);
        await_count("in", 0..1);
    }
    fixture.await_status(0, |status| status["state"] == "idle" && status["failed"] == 0);
    assert_eq!(count(0, "out"), files.len());
    for (path, content) in files {
        let delivered = fixture.account.read_file(&path.replace("in/", "out/"));
        assert!(delivered.as_deref() == Some(content), "{path}");
    }
    cluster.assert_no_panics();
}
