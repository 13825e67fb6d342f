//! `argosy apply` together with other changes to the same objects.

use serde_json::json;

use crate::support::{Account, Login, shared_cluster, temp_dir};

#[test]
#[ignore = "full: slow"]
fn applying_a_file_again_keeps_a_revocation() {
    let shared = shared_cluster();
    let account = Account::new(&shared);
    let name = account.name.as_str();
    let path = shared.path(&format!("{name}.json")).display().to_string();
    let write = |max_sessions: u32| {
        let mut spec = account.spec.clone();
        spec["password"] = json!(account.password);
        spec["max_sessions"] = json!(max_sessions);
        let text = json!({"kind": "account", "name": name, "spec": spec}).to_string();
        std::fs::write(&path, &text).unwrap();
        text
    };
    let apply = |flags: &[&str]| shared.cli(0, &[&["apply", "-f", path.as_str()][..], flags].concat(), b"");
    let first = write(5);
    apply(&[]).assert_ok();
    let revoke = ["account", "set", name, "--enabled", "false", "--max-sessions", "6"];
    shared.cli(1, &revoke, b"").assert_ok();
    let again = shared.cli(2, &["apply", "-f", "-"], first.as_bytes()).assert_ok();
    assert!(again.stderr.contains("`enabled`, `max_sessions`"), "{}", again.stderr);

    write(7);
    let refused = apply(&[]).assert_failed();
    assert_eq!(refused.status.code(), Some(3));
    for part in ["last applied 5, now 6, in the file 7", "--force-conflicts"] {
        assert!(refused.stderr.contains(part), "{}", refused.stderr);
    }
    let plan = apply(&["--force-conflicts", "--dry-run"]).assert_ok().stdout;
    assert!(plan.contains("max_sessions  6 -> 7"), "{plan}");
    apply(&["--force-conflicts", "--wait"]).assert_ok();
    assert!(!Login::new(&shared, &account, 2).with_password().succeeds());
    let object = format!("account/{name}");
    let refused = apply(&["--overwrite"]).assert_failed();
    assert!(
        refused.stderr.contains(&format!("--revive {object}")),
        "{}",
        refused.stderr
    );
    apply(&["--overwrite", "--revive", &object, "--wait"]).assert_ok();
    assert!(Login::new(&shared, &account, 2).with_password().succeeds());

    // Another file of the same name is not a version of the first.
    let folder = temp_dir();
    let other = folder.path().join(format!("{name}.json")).display().to_string();
    let mut revocation: serde_json::Value = serde_json::from_str(&write(7)).unwrap();
    revocation["spec"]["enabled"] = json!(false);
    std::fs::write(&other, revocation.to_string()).unwrap();
    let force = ["apply", "-f", &other, "--force-conflicts", "--wait"];
    shared.cli(0, &force, b"").assert_ok();
    apply(&["--wait"]).assert_ok();
    assert!(!Login::new(&shared, &account, 2).with_password().succeeds());

    shared.cli(0, &["account", "delete", name, "--yes"], b"").assert_ok();
    let with_folders = format!(r#"{{"objects": [{}], "folders": {{"{name}": ["/in"]}}}}"#, write(7));
    std::fs::write(&path, with_folders).unwrap();
    assert!(apply(&[]).assert_ok().stderr.contains("stays deleted"));
}
