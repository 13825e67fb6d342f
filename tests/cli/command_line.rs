//! Administration through the CLI, both locally and remotely with a token.

use std::os::unix::fs::PermissionsExt;

use serde_json::{Value, json};

use crate::support::cluster::{ADMIN_PORT, argosy};
use crate::support::process::{self, CommandOutput};
use crate::support::{Account, Cluster, Login, account, client, shared_cluster};

/// Runs the CLI as a remote client, with `--server`, `--ca` and the token in the environment.
fn run_remote(cluster: &Cluster, index: usize, args: &[&str], input: &[u8]) -> CommandOutput {
    let node = &cluster.nodes[index];
    let mut command = argosy();
    command.args(args);
    command
        .arg("--server")
        .arg(format!("https://{}", node.socket_addr(ADMIN_PORT)));
    command.arg("--ca").arg(node.data_dir.join("cluster/ca.crt"));
    command.env("ARGOSY_TOKEN", &cluster.token);
    process::run(command, input)
}

/// Runs the CLI remotely against node 1, and locally on any other node.
fn run_local_or_remote(cluster: &Cluster, index: usize, args: &[&str], input: &[u8]) -> CommandOutput {
    if index == 1 {
        run_remote(cluster, index, args, input)
    } else {
        cluster.cli(index, args, input)
    }
}

#[test]
fn manages_full_account_lifecycle() {
    let shared = shared_cluster();
    let mut account = Account::new(&shared);
    let name = account.name.clone();
    let folder = format!("/{name}");
    let run = |index: usize, args: &[&str], input: &str| run_local_or_remote(&shared, index, args, input.as_bytes());
    let create = [
        "account",
        "create",
        &name,
        "--home-storage",
        "files",
        "--home-folder",
        &folder,
        "--password-stdin",
        "--wait",
    ];
    run(0, &create, &format!("{}\n", account.password)).assert_ok();
    assert!(Login::new(&shared, &account, 2).with_password().succeeds());
    assert!(!Login::new(&shared, &account, 2).succeeds());
    let file = account::test_key(0).with_extension("pub").display().to_string();
    run(1, &["account", "key", "add", &name, "--file", &file, "--wait"], "").assert_ok();
    assert!(Login::new(&shared, &account, 0).succeeds());
    run(2, &["account", "disable", &name, "--wait"], "").assert_ok();
    assert!(!Login::new(&shared, &account, 0).succeeds());
    run(0, &["account", "enable", &name, "--wait"], "").assert_ok();
    assert!(Login::new(&shared, &account, 1).succeeds());
    run(
        1,
        &["account", "password", &name, "--password-stdin", "--wait"],
        "changed by stdin\n",
    )
    .assert_ok();
    assert!(!Login::new(&shared, &account, 0).with_password().succeeds());
    account.password = "changed by stdin".to_owned();
    assert!(Login::new(&shared, &account, 0).with_password().succeeds());
    let object: Value = serde_json::from_str(
        &run(1, &["account", "show", &name, "--output", "json"], "")
            .assert_ok()
            .stdout,
    )
    .unwrap();
    let fingerprint = object.pointer("/spec/keys/0/fingerprint").and_then(Value::as_str);
    let fingerprint = fingerprint
        .unwrap_or_else(|| panic!("no fingerprint in {object}"))
        .to_owned();
    run(0, &["account", "key", "remove", &name, &fingerprint, "--wait"], "").assert_ok();
    assert!(!Login::new(&shared, &account, 2).succeeds());
    let by_password = Login::new(&shared, &account, 1).with_password();
    let can_upload = |file: &str| {
        by_password.sftp(&format!("put /etc/hostname /{file}"));
        account.home.join(file).exists()
    };
    assert!(can_upload("before"));
    run(
        2,
        &[
            "account",
            "grant",
            "add",
            &name,
            "--path",
            "/",
            "--allow",
            "read,list",
            "--wait",
        ],
        "",
    )
    .assert_ok();
    assert!(by_password.succeeds());
    assert!(!can_upload("after"), "an upload succeeded with a read-only grant");
    run(1, &["account", "delete", &name, "--wait"], "").assert_ok();
    assert!(!Login::new(&shared, &account, 1).with_password().succeeds());
    run(1, &["export", "account", &name], "").assert_failed();
}

#[test]
fn delete_prompts_on_a_terminal() {
    let shared = shared_cluster();
    let data = shared.nodes[0].data_dir.display().to_string();
    let on_terminal = |arguments: &[&str], steps: serde_json::Value| {
        let command = [
            &[env!("CARGO_BIN_EXE_argosy"), "--data", &data, "account", "delete"],
            arguments,
        ]
        .concat();
        let arguments = json!({"command": command, "steps": steps}).to_string();
        process::run(client::python_command("terminal.py", &arguments), b"").assert_ok();
    };
    let first = Account::create(&shared);
    let second = Account::create(&shared);
    let question = format!("Delete account `{}`? [y/N] ", first.name);
    on_terminal(&[&first.name], json!([[question, ""], ["nothing was changed", null]]));
    on_terminal(&[&first.name], json!([[question, "y"], ["deleted", null]]));
    on_terminal(&[&second.name, "-y"], json!([["deleted", null]]));
}

#[test]
fn password_prompt_asks_twice_without_echo() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    let old = account.password.clone();
    let new = "typed on a terminal";
    let data = shared.nodes[0].data_dir.display().to_string();
    let on_terminal = |confirmation: &str, expected: &str| {
        let argosy = env!("CARGO_BIN_EXE_argosy");
        let command = [argosy, "account", "password", &account.name, "--wait", "--data", &data];
        let steps = json!([
            ["New password for ", new],
            ["Confirm password: ", confirmation],
            [expected, null]
        ]);
        let arguments = json!({"command": command, "steps": steps, "secrets": [new, confirmation]}).to_string();
        process::run(client::python_command("terminal.py", &arguments), b"").assert_ok();
    };
    on_terminal("something else", "nothing was changed");
    assert!(Login::new(&shared, &account, 1).with_password().succeeds());
    on_terminal(new, "password changed");
    account.password = new.to_owned();
    assert!(Login::new(&shared, &account, 2).with_password().succeeds());
    account.password = old;
    assert!(!Login::new(&shared, &account, 1).with_password().succeeds());
}

#[test]
fn key_and_grant_changes_are_idempotent_by_request_id() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let name = account.name.as_str();
    let revision = || {
        let object = shared
            .api(0)
            .get(&format!("/api/v1/accounts/{name}"))
            .assert_ok()
            .json();
        object["revision"].as_u64().unwrap()
    };
    let file = account::test_key(1).with_extension("pub").display().to_string();
    for args in [
        &["key", "add", name, "--file", &file][..],
        &["grant", "add", name, "--path", "/in", "--allow", "read"],
        &["grant", "remove", name, "--path", "/in"],
    ] {
        // The request ID has the format that the CLI prints when an outcome is unknown.
        let id = format!("{:016x}{:016x}", 0x5eed, revision());
        let args = [&["account"][..], args, &["--request-id", &id]].concat();
        let first = shared.cli(0, &args, b"").assert_ok();
        let revision_after_first = revision();
        let second = shared.cli(0, &args, b"").assert_ok();
        assert_eq!(second.stdout, first.stdout);
        assert_eq!(revision(), revision_after_first, "{args:?}");
    }
}

#[test]
fn apply_accepts_valid_file_and_rejects_invalid_input() {
    let shared = shared_cluster();
    let account = Account::new(&shared);
    let file = shared.path(&format!("{}.yaml", account.name));
    let text = format!(
        "objects:\n- kind: account\n  name: {0}\n  spec:\n    password: {1:?}\n    home: {{storage: files, folder: /{0}, grants: [{{allow: [all], deny: [links]}}]}}\n",
        account.name, account.password
    );
    std::fs::write(&file, &text).unwrap();
    let path = file.display().to_string();
    run_local_or_remote(&shared, 1, &["apply", "-f", &path, "--wait"], b"").assert_ok();
    assert!(Login::new(&shared, &account, 2).with_password().succeeds());
    run_local_or_remote(
        &shared,
        0,
        &["apply", "-f", "-"],
        text.replace("home", "hoome").as_bytes(),
    )
    .assert_failed();
    run_local_or_remote(&shared, 0, &["apply", "-f", "/nonexistent"], b"").assert_failed();
}

#[test]
fn export_writes_private_file_and_leaves_others_untouched() {
    let shared = shared_cluster();
    let folder = tempfile::tempdir().unwrap();
    let unrelated = folder.path().join("catalog.yaml.new");
    std::fs::write(&unrelated, "unrelated content").unwrap();
    let mut command = argosy();
    command.args([
        "export",
        "--with-credentials",
        "--unencrypted",
        "--file",
        "catalog.yaml",
    ]);
    command.arg("--data").arg(&shared.nodes[0].data_dir);
    command.current_dir(folder.path());
    process::run(command, b"").assert_ok();
    let file = folder.path().join("catalog.yaml");
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(std::fs::read_to_string(&file).unwrap().contains("PRIVATE KEY"));
    assert_eq!(std::fs::read_to_string(&unrelated).unwrap(), "unrelated content");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 2);
}

#[test]
fn status_nodes_and_sessions_are_listed_on_every_node() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let mut idle = Login::new(&shared, &account, 2).spawn_python("idle.py", serde_json::json!({}));
    idle.expect("started");
    for index in [0, 1, 2] {
        for args in [&["status"][..], &["node", "list"]] {
            let out = run_local_or_remote(&shared, index, args, b"").assert_ok().stdout;
            for name in ["n1", "n2", "n3"] {
                assert!(
                    out.contains(name),
                    "the output of {args:?} on node {index} lacks {name}:\n{out}"
                );
            }
        }
        let out = run_local_or_remote(&shared, index, &["session", "list"], b"")
            .assert_ok()
            .stdout;
        assert!(out.contains(&account.name), "{out}");
        let status = run_local_or_remote(&shared, index, &["status", "--output", "json"], b"");
        // Another test may have broken a service or a storage of the shared cluster on purpose.
        assert!(matches!(status.status.code(), Some(0 | 7)), "{}", status.combined());
        let json: Value = serde_json::from_str(&status.stdout).unwrap();
        assert!(json.is_object(), "{json}");
    }
    let session = account.sessions(&shared, 0).remove(0);
    run_local_or_remote(&shared, 1, &["session", "close", session["id"].as_str().unwrap()], b"").assert_ok();
    idle.expect_within("ended", crate::support::limits::LINE);
    crate::support::eventually("the session is closed", crate::support::limits::LINE, || {
        let result = run_local_or_remote(&shared, 0, &["session", "close", session["id"].as_str().unwrap()], b"");
        if result.status.success() {
            Err(result.stdout)
        } else {
            Ok(())
        }
    });
}

#[test]
fn errors_go_to_stderr_with_nonzero_exit_code() {
    let shared = shared_cluster();
    let mut wrong_token = argosy();
    let node = &shared.nodes[0];
    wrong_token
        .args(["export", "account", "--server"])
        .arg(format!("https://{}", node.socket_addr(ADMIN_PORT)));
    wrong_token
        .arg("--ca")
        .arg(node.data_dir.join("cluster/ca.crt"))
        .env("ARGOSY_TOKEN", "argosy_wrong");
    let mut other_ca = argosy();
    other_ca
        .args(["export", "account", "--server"])
        .arg(format!("https://{}", node.socket_addr(ADMIN_PORT)));
    other_ca
        .arg("--ca")
        .arg(crate::support::repository_root().join("Cargo.toml"))
        .env("ARGOSY_TOKEN", &shared.token);
    let run_local = |args: &[&str]| shared.cli(0, args, b"");
    for result in [
        process::run(wrong_token, b""),
        process::run(other_ca, b""),
        run_local(&["account", "disable", "nobody-of-this-name"]),
        run_local(&["account", "create", "two\nlines"]),
        run_local(&["account", "create", ".."]),
        run_local(&["account", "key", "add", "nobody", "--file", "/etc/shadow-of-nothing"]),
        run_local(&["service", "set", "sftp", "--port", "0"]),
        run_local(&["service", "set", "sftp", "--port", "70000"]),
        run_local(&["export", "nothing"]),
        run_local(&["no-such-command"]),
        run_local(&["node", "remove", "n9"]),
    ] {
        let result = result.assert_failed();
        assert!(
            result.stderr.trim().len() > 10,
            "the error of `{}` is too short: `{}`",
            result.command_line,
            result.stderr
        );
        assert!(!result.combined().contains("panicked"), "{}", result.combined());
        assert!(
            result.stdout.is_empty(),
            "`{}` wrote its error to stdout: {}",
            result.command_line,
            result.stdout
        );
    }
}

#[test]
fn admin_api_works_with_curl_and_cluster_ca() {
    let shared = shared_cluster();
    for node in &shared.nodes {
        let mut command = process::command("curl");
        command
            .args(["-sS", "--fail", "--max-time", "20", "--cacert"])
            .arg(node.data_dir.join("cluster/ca.crt"));
        command.arg("-H").arg(format!("Authorization: Bearer {}", shared.token));
        command.arg(format!("https://{}/api/v1/status", node.socket_addr(ADMIN_PORT)));
        let json: Value = serde_json::from_str(&process::run(command, b"").assert_ok().stdout).unwrap();
        assert_eq!(json["node"]["name"], node.name.as_str());
        let mut metrics = process::command("curl");
        metrics
            .args(["-sS", "--fail", "--max-time", "20", "--cacert"])
            .arg(node.data_dir.join("cluster/ca.crt"));
        metrics.arg(format!("https://{}/metrics", node.socket_addr(ADMIN_PORT)));
        let text = process::run(metrics, b"").assert_ok().stdout;
        for name in [
            "argosy_raft_term",
            "argosy_sessions",
            "# HELP argosy_",
            "# TYPE argosy_",
        ] {
            assert!(text.contains(name), "`{name}` is missing from the metrics:\n{text}");
        }
    }
}

#[test]
#[ignore = "full: slow"]
fn batched_apply_keeps_batches_before_rejected_one() {
    let shared = shared_cluster();
    let object =
        |number: usize, fields: Value| json!({"kind": "account", "name": format!("part-{number}"), "spec": fields});
    let write_manifest = |name: &str, objects: Vec<Value>| {
        let path = shared.path(name);
        std::fs::write(&path, json!({ "objects": objects }).to_string()).unwrap();
        path.display().to_string()
    };
    let apply =
        |file: &str, extra_args: &[&str]| shared.cli(1, &[&["apply", "-f", file][..], extra_args].concat(), b"");
    let revision = || {
        shared.api(0).get("/api/v1/storages").assert_ok().json()["revision"]
            .as_u64()
            .unwrap()
    };
    let valid = write_manifest(
        "parts.json",
        (0..1_201).map(|number| object(number, json!({}))).collect(),
    );
    let initial_revision = revision();
    let result = apply(&valid, &["--batched", "--wait"]).assert_ok();
    for message in ["500 objects applied", "201 objects applied"] {
        assert!(result.combined().contains(message), "{}", result.combined());
    }
    assert!(revision() >= initial_revision + 3, "expected three revisions");
    for number in [0, 499, 500, 1_200] {
        shared
            .api(2)
            .get(&format!("/api/v1/accounts/part-{number}"))
            .assert_ok();
    }
    // The CLI lists all objects although the API paginates them.
    let list = ["account", "list", "--name", "part-*", "--output", "json"];
    let listed: Vec<Value> = serde_json::from_str(&shared.cli(1, &list, b"").assert_ok().stdout).unwrap();
    assert_eq!(listed.len(), 1_201);
    // The third batch is rejected. The first two remain applied, and the error gives the reason.
    let mut objects: Vec<Value> = (0..1_201)
        .map(|number| object(number, json!({"max_sessions": 7})))
        .collect();
    objects[1_100] = object(1_100, json!({"groups": ["no-such-group"]}));
    let partly_invalid = write_manifest("parts.json", objects);
    let rejected = apply(&partly_invalid, &["--batched"]).assert_failed();
    assert_eq!(rejected.status.code(), Some(1), "{}", rejected.stderr);
    assert!(rejected.stderr.contains("no-such-group"), "{}", rejected.stderr);
    let max_sessions = |number: usize| {
        let object = shared
            .api(0)
            .get(&format!("/api/v1/accounts/part-{number}"))
            .assert_ok()
            .json();
        object["spec"]["max_sessions"].clone()
    };
    assert_eq!((max_sessions(0), max_sessions(999)), (json!(7), json!(7)));
    assert_eq!((max_sessions(1_000), max_sessions(1_200)), (Value::Null, Value::Null));
    // An expected revision applies to a single change only, so the CLI rejects it before sending anything.
    let expected = shared.path("expected.json");
    let document = json!({
        "objects": (0..501).map(|number| object(number, json!({}))).collect::<Vec<_>>(),
        "expected": [{"kind": "account", "name": "part-0", "revision": 1}],
    });
    std::fs::write(&expected, document.to_string()).unwrap();
    let rejected = apply(&expected.display().to_string(), &["--batched"]).assert_failed();
    assert!(rejected.stderr.contains("--batched"), "{}", rejected.stderr);
    assert_eq!(max_sessions(0), json!(7));
    let deletes: Vec<_> = (0..1_201)
        .map(|number| json!({"kind": "account", "name": format!("part-{number}")}))
        .collect();
    let path = shared.path("deletes.json");
    std::fs::write(&path, json!({ "deletes": deletes }).to_string()).unwrap();
    apply(&path.display().to_string(), &["--batched"]).assert_ok();
    shared
        .api(2)
        .get("/api/v1/accounts/part-1200?min_revision=1")
        .assert_problem(&[404]);
}
