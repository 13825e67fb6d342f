//! Interrupts changes of real object stores whose servers are at distant sites.

use std::time::Duration;

use crate::support::{exclusive_guard, process, repository_root, target_dir};

/// Only detects a hang.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(20 * 60);

fn run_script(script: &str, arguments: &[&str]) {
    let _guard = exclusive_guard();
    let path = repository_root().join("tests/storage/sites").join(script);

    let mut command = process::command("python3");
    command.arg("-B").arg(path).args(arguments);
    command.env("ARGOSY", env!("CARGO_BIN_EXE_argosy"));
    command.env("TEST_TOOLS", target_dir().join("test-tools"));

    let output = process::run_with_timeout(command, b"", SCRIPT_TIMEOUT);
    println!("{}", output.assert_ok().stdout);
}

#[test]
#[ignore = "full: cuts off hundreds of requests to each store"]
fn interrupted_requests_leave_the_old_or_the_new_object() {
    for store in ["garage", "minio-single", "seaweedfs", "azurite"] {
        run_script("interrupted_requests.py", &[store]);
    }
}

#[test]
#[ignore = "full: kills nodes and cuts off sites"]
fn interrupted_changes_leave_the_old_or_the_new_file() {
    run_script("interrupted_changes.py", &[]);
}

#[test]
#[ignore = "full: cuts off sites"]
fn changes_that_reach_one_site_are_neither_lost_nor_repeated() {
    run_script("half_written.py", &[]);
}

#[test]
#[ignore = "full: breaks links between nodes"]
fn partner_cannot_take_back_what_it_has_handed_over() {
    run_script("handover.py", &[]);
}
