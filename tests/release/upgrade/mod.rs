//! The upgrade from the real program of the previous release, which `tests/run --part upgrade` builds from the history.

use std::path::{Path, PathBuf};

use super::TIMEOUT;
use crate::cli::tutorial::follow_tutorial;
use crate::support::{concurrent_guard, process, repository_root, target_dir, temp_dir};

const PROGRAM: &str = env!("CARGO_BIN_EXE_argosy");

/// Returns the path of `argosy` or `source` of the previous release.
fn previous(name: &str) -> PathBuf {
    target_dir().join("test-tools/previous-release").join(name)
}

#[test]
#[ignore = "full: needs the previous release"]
fn cluster_keeps_everything_while_partners_upload() {
    let _guard = concurrent_guard();
    let folder = temp_dir();
    // The network namespace frees the ports, and the PID namespace ends the servers when the script ends.
    let mut command = process::command("unshare");
    command.args(["--net", "--pid", "--mount-proc", "--kill-child"]);
    command.arg(target_dir().join("test-venv/bin/python")).arg("-B");
    command.arg(repository_root().join("tests/release/upgrade/scenario.py"));
    command.arg(previous("argosy")).arg(PROGRAM);
    command.arg(target_dir().join("test-tools")).arg(folder.path());
    let output = process::run_with_timeout(command, b"", TIMEOUT).assert_ok();
    println!("{}", output.stdout);
}

#[test]
#[ignore = "full: needs the previous release"]
fn previous_tutorial_works_with_this_program() {
    follow_tutorial(&previous("source"), &[("argosy", Path::new(PROGRAM))]);
}

#[test]
#[ignore = "full: needs the previous release"]
fn previous_tutorial_works_with_the_previous_command_line_on_these_nodes() {
    let chooser = repository_root().join("tests/release/upgrade/old-cli-new-nodes");
    let programs = [
        ("argosy", chooser.as_path()),
        ("argosy-old", &previous("argosy")),
        ("argosy-new", Path::new(PROGRAM)),
    ];
    follow_tutorial(&previous("source"), &programs);
}
