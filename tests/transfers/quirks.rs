//! Pulls from and pushes to servers with the quirks in the table of `tests/clients/quirks/serve.py`.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{TIMEOUT, await_file, await_names, merge};
use crate::support::client::python_path;
use crate::support::process::{self, Process};
use crate::support::{Cluster, concurrent_guard, eventually};

/// The options that a server's responses do not reveal.
const UNDETECTABLE: [&str; 3] = ["ascii", "max_connections", "name_charset"];

#[derive(Deserialize)]
struct Quirk {
    name: String,
    r#type: String,
    port: u16,
    host_key: Option<String>,
    certificate: Option<String>,
    options: Map<String, Value>,
}

/// Creates the storage of `quirk`, and checks that its test names the options that it needs and passes with them.
fn create_storage(cluster: &Cluster, quirk: &Quirk) -> String {
    let mut spec = json!({"type": quirk.r#type, "host": "127.0.0.1", "port": quirk.port, "username": "partner", "password": "secret"});
    let trust = match (&quirk.host_key, &quirk.certificate) {
        (Some(key), _) => json!({"host_keys": [key]}),
        (_, Some(pin)) => json!({"security": "implicit", "tls": {"pinned_certificates": [pin]}}),
        _ => json!({"security": "none"}),
    };
    merge(&mut spec, trust);
    let test = |spec: &Value| {
        cluster
            .api(0)
            .put(&format!("/api/v1/storages/{}", quirk.name), spec)
            .assert_ok();
        cluster.cli(0, &["storage", "test", &quirk.name, "--write"], b"")
    };
    for (option, value) in quirk
        .options
        .iter()
        .filter(|(option, _)| !UNDETECTABLE.contains(&option.as_str()))
    {
        let output = test(&spec).combined();
        assert!(
            output.contains(&format!("--{} {value}", option.replace('_', "-"))),
            "{}: {output}",
            quirk.name
        );
    }
    merge(&mut spec, quirk.options.clone().into());
    test(&spec).assert_ok().stdout
}

fn start_servers(cluster: &Cluster) -> (Process, Vec<Quirk>) {
    let mut command = process::command(python_path());
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients/quirks/serve.py");
    command.arg("-B").arg(script).arg(cluster.path("servers"));

    let (servers, output) = Process::start_with_pipe("quirks", command, &cluster.path("servers.log"));
    let line = BufReader::new(output).lines().next().unwrap().unwrap();
    (servers, serde_json::from_str(&line).unwrap())
}

#[test]
#[ignore = "full: slow client test"]
fn odd_servers_work_as_source_and_as_destination() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let (_servers, quirks) = start_servers(&cluster);
    assert!(quirks.len() >= 30);
    check_transfers(&cluster, &quirks);
}

#[test]
#[ignore = "full: slow client test"]
fn nodes_take_turns_at_a_server_that_allows_one_session() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let (_servers, mut quirks) = start_servers(&cluster);
    quirks.retain(|quirk| quirk.name.ends_with("one-session"));

    for quirk in &quirks {
        let report = create_storage(&cluster, quirk);
        assert!(report.contains("allows only one session"), "{report}");
    }
    check_transfers(&cluster, &quirks);
    assert_eq!(super::search(&cluster, "--type storage-unhealthy"), [] as [Value; 0]);
}

/// Pulls from each server, pushes to it, and then replaces a file there.
fn check_transfers(cluster: &Cluster, quirks: &[Quirk]) {
    let large = "0123456789\n".repeat(10_000);
    let files = [
        ("a.csv", "a,b\n1,2\n"),
        ("empty", ""),
        ("large", &large),
        ("with space ä.txt", "text\n"),
    ];

    for quirk in quirks {
        let name = &quirk.name;
        let server = cluster.path(&format!("servers/{}", quirk.name));
        fs::create_dir(server.join("in")).unwrap();
        for folder in [server.join("out"), cluster.path(&format!("files/{name}/push"))] {
            fs::create_dir_all(&folder).unwrap();
            files
                .iter()
                .for_each(|(file, content)| fs::write(folder.join(file), content).unwrap());
        }
        create_storage(cluster, quirk);
        let own = |folder: &str| json!({"storage": "files", "path": format!("/{name}/{folder}")});
        let remote = |path: &str| json!({"storage": name, "path": path});
        for (direction, mut source, destination) in [
            ("pull", remote("/out"), own("pull")),
            ("push", own("push"), remote("/in/new")),
        ] {
            merge(&mut source, json!({"stable_for": "0s", "linger": "0s"}));
            let spec = json!({"source": source, "destinations": [destination], "after": "delete"});
            cluster
                .api(0)
                .put(&format!("/api/v1/transfers/{name}-{direction}"), &spec)
                .assert_ok();
        }
    }
    for Quirk { name, .. } in quirks {
        let own = cluster.path(&format!("files/{name}"));
        let server = cluster.path(&format!("servers/{name}"));
        for (direction, source, destination) in [
            ("pull", server.join("out"), own.join("pull")),
            ("push", own.join("push"), server.join("in/new")),
        ] {
            let transfer = format!("/api/v1/transfers/{name}-{direction}");
            eventually(&format!("the end of {transfer}"), TIMEOUT, || {
                let status = cluster.api(0).get(&format!("{transfer}/status")).json();
                let is_done = status["state"] == "idle" && status["completed"] == files.len();
                is_done
                    .then_some(())
                    .ok_or_else(|| format!("{status} {}", cluster.api(0).get(&format!("{transfer}/files")).json()))
            });
            await_names(&source, &[]);
            await_names(&destination, &files.map(|(file, _)| file));
            files
                .iter()
                .for_each(|(file, content)| await_file(&destination.join(file), content.as_bytes()));
            // Some servers refuse to list a folder once it is empty.
            let plan = cluster
                .api(0)
                .request("POST", &format!("{transfer}/run?dry_run=true"), &[], b"");
            assert_eq!(plan.unwrap().assert_ok().json()["note"], Value::Null, "{transfer}");
        }
    }

    for Quirk { name, .. } in quirks {
        let replace = [
            "transfer",
            "set",
            &format!("{name}-push"),
            "--overwrite",
            "replace",
            "--wait",
        ];
        cluster.cli(0, &replace, b"").assert_ok();
        fs::write(cluster.path("next"), "second day\n").unwrap();
        fs::rename(cluster.path("next"), cluster.path(&format!("files/{name}/push/a.csv"))).unwrap();
    }
    for Quirk { name, .. } in quirks {
        let destination = cluster.path(&format!("servers/{name}/in/new"));
        await_file(&destination.join("a.csv"), b"second day\n");
        await_names(&destination, &files.map(|(file, _)| file));
    }

    assert_eq!(
        super::search(cluster, "--type transfer-retrying --type transfer-blocked"),
        [] as [Value; 0]
    );
    cluster.assert_no_panics();
}
