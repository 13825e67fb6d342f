//! Releases: their artifacts, upgrades between them, and the formats that later ones must keep.

mod upgrade;

use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use crate::support::{address, concurrent_guard, exclusive_guard, process, repository_root, target_dir, temp_dir};

/// Only detects a hang. The scripts have their own limits, with better messages.
const TIMEOUT: Duration = Duration::from_secs(60 * 60);

fn script(name: &str) -> Command {
    let mut command = process::command("/usr/bin/python3");
    command
        .arg("-B")
        .arg(repository_root().join("tests/release").join(name));
    command
}

#[test]
fn reads_what_earlier_releases_wrote_and_keeps_their_interfaces() {
    let _guard = concurrent_guard();
    let folder = temp_dir();
    let address = address::allocate_cluster()[0].to_string();
    let mut command = script("formats.py");
    command
        .args(["check", env!("CARGO_BIN_EXE_argosy"), &address])
        .arg(folder.path());
    process::run_with_timeout(command, b"", TIMEOUT).assert_ok();
}

/// The folder with the artifacts of this version in `current`, and of a successor in `successor`.
static ARTIFACTS: LazyLock<PathBuf> = LazyLock::new(|| {
    let folder = target_dir().join("test-artifacts");
    let mut command = script("artifacts.py");
    command.arg(env!("CARGO_BIN_EXE_argosy")).arg(&folder);
    process::run_with_timeout(command, b"", TIMEOUT).assert_ok();
    folder
});

fn run_with_artifacts(name: &str) {
    let _guard = exclusive_guard();
    let mut command = script(name);
    let folder = temp_dir();
    command
        .arg(&*ARTIFACTS)
        .arg(target_dir().join("test-tools"))
        .arg(folder.path());
    println!(
        "{}",
        process::run_with_timeout(command, b"", TIMEOUT).assert_ok().stdout
    );
}

#[test]
#[ignore = "full: builds a successor, and installs and upgrades the package on machines"]
fn package_is_installed_by_cloud_init_and_upgraded_under_load() {
    run_with_artifacts("package.py");
}

#[test]
#[ignore = "full: builds a successor, and runs Kubernetes"]
fn chart_is_installed_and_upgraded_under_load() {
    run_with_artifacts("chart.py");
}

#[test]
#[ignore = "full: needs Helm"]
fn chart_renders_its_values_and_refuses_others() {
    let _guard = concurrent_guard();
    let folder = temp_dir();
    let mut command = script("chart_values.py");
    command
        .arg(target_dir().join("test-tools/kubernetes/bin/helm"))
        .arg(folder.path());
    process::run_with_timeout(command, b"", TIMEOUT).assert_ok();
}

#[test]
#[ignore = "full: needs actionlint"]
fn workflows_pass_actionlint() {
    let mut command = process::command(target_dir().join("test-tools/actionlint/bin/actionlint"));
    let workflows = std::fs::read_dir(repository_root().join(".github/workflows")).unwrap();
    command.args(workflows.map(|entry| entry.unwrap().path()));
    process::run(command, b"").assert_ok();
}
