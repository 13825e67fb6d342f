//! Real clients against partners with the default settings, over a slow link that is cut. `matrix.py` has the cases.

use std::time::Duration;

use crate::support::client::python_path;
use crate::support::{address, concurrent_guard, exclusive_guard, process, repository_root, target_dir, temp_dir};

/// Only detects a hang. The script has its own limits, with better messages.
const MATRIX_TIMEOUT: Duration = Duration::from_secs(20 * 60);

/// Runs the rows that match one of the patterns in `rows`.
fn run_matrix(storage: &str, rows: &[&str]) {
    let folder = temp_dir();
    let addresses = address::allocate_cluster();

    let mut command = process::command(python_path());
    command.arg("-B").arg(repository_root().join("tests/interop/matrix.py"));
    command.arg(env!("CARGO_BIN_EXE_argosy"));
    command.arg("--tools").arg(target_dir().join("test-tools"));
    command.arg("--folder").arg(folder.path());
    command.arg("--address").arg(addresses[0].to_string());
    command.args(["--storages", storage, "--rows"]).args(rows);

    process::run_with_timeout(command, b"", MATRIX_TIMEOUT).assert_ok();
}

#[test]
fn popular_clients_deliver_each_file_once() {
    let _guard = concurrent_guard();
    let rows = [
        "openssh-sftp",
        "curl-ftps",
        "paramiko-sftp",
        "data-factory-sftp",
        "windows-drive-webdav",
    ];
    run_matrix("folder", &rows);
}

#[test]
#[ignore = "full: runs every client, and needs Java"]
fn all_clients_deliver_each_file_once_on_a_folder() {
    let _guard = exclusive_guard();
    run_matrix("folder", &["*"]);
}

#[test]
#[ignore = "full: runs every client, and needs Java"]
fn all_clients_deliver_each_file_once_on_a_bucket() {
    let _guard = exclusive_guard();
    run_matrix("bucket", &["*"]);
}
