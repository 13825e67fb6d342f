//! Breaks the routes of default partners, and follows each alert to its end. `alerts.py` has the cases.

use std::time::Duration;

use crate::support::client::python_path;
use crate::support::{address, concurrent_guard, process, repository_root, temp_dir};

/// Only detects a hang. The script has its own limits, with better messages.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(20 * 60);

#[test]
#[ignore = "full: tries every combination"]
fn broken_route_has_one_alert_that_its_remedy_ends() {
    let _guard = concurrent_guard();
    let folder = temp_dir();
    let addresses = address::allocate_cluster();

    let mut command = process::command(python_path());
    command
        .arg("-B")
        .arg(repository_root().join("tests/partners/alerts.py"));
    command.arg(env!("CARGO_BIN_EXE_argosy")).arg(folder.path());
    command.arg("--address").arg(addresses[0].to_string());

    process::run_with_timeout(command, b"", SCRIPT_TIMEOUT).assert_ok();
}
