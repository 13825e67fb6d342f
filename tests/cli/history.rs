//! Tests of the `history`, `export` and `apply --dry-run` commands against real nodes.

use serde_json::Value;

use crate::support::process::{self, CommandOutput};
use crate::support::{Account, Cluster, Login, shared_cluster};

#[track_caller]
fn run(cluster: &Cluster, args: &[&str]) -> CommandOutput {
    cluster.cli(0, args, b"")
}

/// Runs a command with `--output json` and parses its output.
#[track_caller]
fn run_json(cluster: &Cluster, args: &[&str]) -> Value {
    let result = run(cluster, &[args, &["--output", "json"]].concat()).assert_ok();
    serde_json::from_str(&result.stdout)
        .unwrap_or_else(|error| panic!("`{}`: {error}\n{}", result.command_line, result.stdout))
}

/// Runs a command that makes a change and returns the resulting revision.
#[track_caller]
fn run_for_revision(cluster: &Cluster, args: &[&str]) -> String {
    run_json(cluster, args)["revision"].to_string()
}

#[test]
#[ignore = "full: slow"]
fn rollback_reverts_change_but_not_credentials() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let name = account.name.as_str();
    let before = run_for_revision(&shared, &["account", "set", name, "--allowed-network", "127.0.0.0/8"]);
    let changed = run_for_revision(
        &shared,
        &[
            "account",
            "set",
            name,
            "--allowed-network",
            "192.0.2.0/24",
            "--max-sessions",
            "3",
        ],
    );
    let secret = "a secret that history omits".to_owned();
    shared
        .cli(
            1,
            &["account", "password", name, "--password-stdin"],
            format!("{secret}\n").as_bytes(),
        )
        .assert_ok();
    run(&shared, &["account", "disable", name, "--wait"]).assert_ok();

    let entries = run_json(&shared, &["history", "--kind", "account", "--name", name]);
    let actions: Vec<_> = entries
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| entry["action"].as_str().unwrap())
        .collect();
    assert_eq!(actions, ["update", "update", "update", "update", "create"]);
    let table = run(&shared, &["history", "--name", name, "--limit", "2"])
        .assert_ok()
        .stdout;
    assert_eq!(table.lines().count(), 3, "{table}");
    assert!(table.contains("root@n1"), "{table}");
    assert!(table.ends_with("  password\n"), "{table}");
    let details = run(&shared, &["history", &changed]).assert_ok().stdout;
    assert!(
        details.contains("+ 192.0.2.0/24") && details.contains("max_sessions"),
        "{details}"
    );
    let diff = run(&shared, &["history", "diff", "account", name, &before])
        .assert_ok()
        .stdout;
    assert!(
        diff.contains("enabled") && diff.contains("yes -> no") && diff.contains("password"),
        "{diff}"
    );
    assert!(!diff.contains(&secret) && !diff.contains("argon2"), "{diff}");
    let between = run(&shared, &["history", "diff", "account", name, &before, &changed])
        .assert_ok()
        .stdout;
    assert!(!between.contains("enabled"), "{between}");

    let object = format!("account/{name}");
    let plan = run(
        &shared,
        &["history", "rollback", &before, "--object", &object, "--dry-run"],
    )
    .assert_ok()
    .stdout;
    assert!(plan.contains("- 192.0.2.0/24") && !plan.contains("yes -> no"), "{plan}");
    assert_eq!(run_json(&shared, &["account", "show", name])["spec"]["max_sessions"], 3);
    let unconfirmed = run(&shared, &["history", "rollback", &before, "--object", &object]).assert_failed();
    assert_eq!(unconfirmed.status.code(), Some(2), "{}", unconfirmed.stderr);
    assert!(unconfirmed.stderr.contains("--yes"), "{}", unconfirmed.stderr);
    let on_terminal = |input: &str, expected: &str| {
        let node = shared.nodes[0].data_dir.display().to_string();
        let argosy = env!("CARGO_BIN_EXE_argosy");
        let command = [
            argosy, "history", "rollback", &before, "--object", &object, "--data", &node,
        ];
        let steps = serde_json::json!([["- 192.0.2.0/24", null], ["Proceed? [y/N] ", input], [expected, null]]);
        let arguments = serde_json::json!({"command": command, "steps": steps}).to_string();
        process::run(crate::support::client::python_command("terminal.py", &arguments), b"").assert_ok();
    };
    on_terminal("n", "nothing was changed");
    on_terminal("", "nothing was changed");
    assert_eq!(run_json(&shared, &["account", "show", name])["spec"]["max_sessions"], 3);
    on_terminal("y", "`: enabled");
    run(
        &shared,
        &["history", "rollback", &changed, "--object", &object, "--yes", "--wait"],
    )
    .assert_ok();
    assert_eq!(run_json(&shared, &["account", "show", name])["spec"]["max_sessions"], 3);
    let result = run(
        &shared,
        &["history", "rollback", &before, "--object", &object, "--yes", "--wait"],
    )
    .assert_ok();
    assert!(result.stdout.contains("`: enabled"), "{}", result.stdout);
    assert!(!result.combined().contains("Dry run"), "{}", result.combined());
    let current = run_json(&shared, &["account", "show", name]);
    assert_eq!(current["spec"]["max_sessions"], Value::Null);
    assert_eq!(current["spec"]["enabled"], false);
    run(
        &shared,
        &[
            "history", "rollback", &before, "--object", &object, "--revive", &object, "--yes", "--wait",
        ],
    )
    .assert_ok();
    assert!(Login::new(&shared, &account, 2).with_password().succeeds());

    let missing = run(&shared, &["history", "99999999"]).assert_failed();
    assert!(missing.stderr.contains("does not exist yet"), "{}", missing.stderr);
    run(&shared, &["history", "rollback", &before, "--object", "robot/x"]).assert_failed();
}

#[test]
fn dry_run_previews_apply_and_then_reports_no_changes() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let name = account.name.as_str();
    let file = shared.path(&format!("{name}-export.yaml"));
    let path = file.display().to_string();
    run(&shared, &["export", "--file", &path]).assert_ok();
    use std::os::unix::fs::PermissionsExt;
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let text = std::fs::read_to_string(&file).unwrap();
    assert!(
        text.contains(name) && !text.contains("argon2") && !text.contains("PRIVATE KEY"),
        "{text}"
    );
    let manifest = shared.path(&format!("{name}-change.yaml"));
    let change = format!(
        "objects:\n- {{kind: group, name: {name}-group, spec: {{description: new}}}}\n\
         - {{kind: account, name: {name}, spec: {{groups: [{name}-group], home: {{storage: files, folder: /{name}}}}}}}\n"
    );
    std::fs::write(&manifest, change).unwrap();
    let manifest = manifest.display().to_string();
    let plan = run(&shared, &["apply", "-f", &manifest, "--force-conflicts", "--dry-run"])
        .assert_ok()
        .stdout;
    assert!(plan.contains(&format!("group `{name}-group` created")), "{plan}");
    assert!(plan.contains(&format!("+ {name}-group")), "{plan}");
    run(&shared, &["group", "show", &format!("{name}-group")]).assert_failed();
    run(&shared, &["apply", "-f", &manifest, "--force-conflicts", "--wait"]).assert_ok();
    let second_plan = run(&shared, &["apply", "-f", &manifest, "--dry-run"])
        .assert_ok()
        .stdout;
    assert_eq!(second_plan, "No changes.\n");
    let bad = manifest.replace("-change", "-bad");
    std::fs::write(&bad, "kind: account\nname: x\nspec: {groups: [nobody-of-this-name]}\n").unwrap();
    run(&shared, &["apply", "-f", &bad, "--dry-run"]).assert_failed();
}

#[test]
#[ignore = "full: slow"]
fn list_filters_and_openapi_output_work() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let name = account.name.as_str();
    run(&shared, &["account", "disable", name]).assert_ok();
    let names = |args: &[&str]| {
        let listed = run_json(&shared, args);
        let names = listed
            .as_array()
            .unwrap()
            .iter()
            .map(|object| object["name"].as_str().unwrap().to_owned());
        names.collect::<Vec<_>>()
    };
    assert_eq!(names(&["account", "list", "--name", name]), [name]);
    assert!(names(&["account", "list", "--where", "enabled=false", "--local"]).contains(&name.to_owned()));
    assert!(names(&["account", "list", "--name", name, "--where", "enabled=true"]).is_empty());
    let unknown_field = run(&shared, &["account", "list", "--where", "colour=red"]).assert_failed();
    assert!(unknown_field.stderr.contains("enabled"), "{}", unknown_field.stderr);

    let mut generate = crate::support::cluster::argosy();
    generate.args(["generate", "openapi", "--data", "/nonexistent"]);
    let printed = crate::support::process::run(generate, b"").assert_ok().stdout;
    let printed: serde_json::Value = serde_json::from_str(&printed).unwrap();
    assert!(printed == shared.api(0).get("/api/v1/openapi.json").json());
}
