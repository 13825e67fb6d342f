//! The Ansible collection, and a cluster that it operates on machines under systemd-nspawn.

use std::time::Duration;

use crate::support::{exclusive_guard, process, repository_root, target_dir, temp_dir};

/// Only detects a hang. The scenario has its own limits, with better messages.
const SCENARIO_TIMEOUT: Duration = Duration::from_secs(60 * 60);
const LINT_TIMEOUT: Duration = Duration::from_secs(10 * 60);

fn python(script: &str) -> std::process::Command {
    let mut command = process::command("/usr/bin/python3");
    command
        .arg("-B")
        .arg(repository_root().join("tests/deployment").join(script));
    command
}

#[test]
fn playbooks_plan_only_safe_changes() {
    process::run(python("plans.py"), b"").assert_ok();
}

#[test]
#[ignore = "full: needs root and nftables"]
fn firewall_admits_only_what_it_lists() {
    process::run(python("firewall.py"), b"").assert_ok();
}

#[test]
#[ignore = "full: backs up and restores four storages with restic, and needs FUSE"]
fn file_backup_restores_every_file() {
    let _guard = exclusive_guard();
    let folder = temp_dir();
    let mut command = python("file_backup.py");
    command.arg(env!("CARGO_BIN_EXE_argosy"));
    command.arg(target_dir().join("test-tools")).arg(folder.path());
    process::run_with_timeout(command, b"", SCENARIO_TIMEOUT).assert_ok();
}

#[test]
#[ignore = "full: needs ansible-lint"]
fn collection_passes_ansible_lint() {
    let folder = temp_dir();
    let tools = target_dir().join("test-tools/ansible/bin");
    // ansible-lint creates a cache in the collection, so it gets a copy.
    let script = r#"cp -r "$1" collection && export PATH="$2:$PATH" HOME="$PWD" && cd collection &&
        ansible-galaxy collection install --offline . && ansible-lint --offline --nocolor"#;
    let mut command = process::command("sh");
    command
        .args(["-c", script, "sh"])
        .arg(repository_root().join("ansible"))
        .arg(tools);
    command.current_dir(folder.path()).env("LC_ALL", "C.UTF-8");
    process::run_with_timeout(command, b"", LINT_TIMEOUT).assert_ok();
}

#[test]
#[ignore = "full: installs, upgrades, recovers and restores a cluster of machines"]
fn ansible_operates_a_cluster_under_load() {
    run_scenario("scenario.py");
}

#[test]
#[ignore = "full: installs the example on three machines, adds load balancers, and restores it on new machines"]
fn example_passes_the_doctor_and_is_restored_with_its_files() {
    run_scenario("example.py");
}

#[test]
#[ignore = "full: installs Garage on three distant machines, and destroys two of them"]
fn files_survive_the_loss_of_a_datacenter() {
    run_scenario("datacenters.py");
}

#[test]
#[ignore = "full: moves the folder of one machine to Garage on three"]
fn pilot_grows_to_three_sites() {
    run_scenario("grow.py");
}

#[test]
#[ignore = "full: fills the disks of three Garage nodes, and needs Prometheus"]
fn runbooks_bring_a_full_garage_back() {
    run_scenario("full_disks.py");
}

#[test]
#[ignore = "full: installs a cluster and two gateways on machines"]
fn ansible_puts_gateways_in_front_of_a_cluster() {
    run_scenario("gateways.py");
}

fn run_scenario(script: &str) {
    let _guard = exclusive_guard();
    let mut folder = temp_dir();
    let mut command = python(script);
    command.args(["--program", env!("CARGO_BIN_EXE_argosy")]);
    command.arg("--tools").arg(target_dir().join("test-tools"));
    command.arg("--folder").arg(folder.path());
    let output = process::run_with_timeout(command, b"", SCENARIO_TIMEOUT);
    // Keeps the logs of a failure.
    folder.disable_cleanup(!output.status.success());
    println!("{}", output.assert_ok().stdout);
}
