//! Tests invalid SSH handshakes and unsupported SSH features. Each gets an error or a disconnect, without affecting
//! other clients.

use serde_json::json;

use crate::support::{Account, Login, process, shared_cluster};

#[test]
#[ignore = "full: tries every combination"]
fn garbage_in_handshake_closes_only_that_connection() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    Login::new(&shared, &account, 0)
        .python("handshake.py", json!({}))
        .assert_ok();
    assert!(Login::new(&shared, &account, 0).succeeds());
    shared.assert_no_panics();
}

#[test]
fn shell_exec_and_forwarding_are_rejected() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let login = Login::new(&shared, &account, 1);
    login.python("unsupported_requests.py", json!({})).assert_ok();
    for args in [
        &["id"][..],
        &["-T"],
        &["-N", "-o", "ExitOnForwardFailure=yes", "-R", "0:127.0.0.1:22"],
    ] {
        let mut command = login.openssh("ssh");
        let (flags, remote_command) = if args[0].starts_with('-') {
            (args, &[][..])
        } else {
            (&[][..], args)
        };
        command.args(flags).arg(login.destination()).args(remote_command);
        let output = process::run_with_timeout(command, b"", std::time::Duration::from_secs(20)).assert_failed();
        assert!(
            !output.stdout.contains("uid="),
            "a command was executed: {}",
            output.stdout
        );
    }
    shared.assert_no_panics();
}
