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
