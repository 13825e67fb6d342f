//! Verification after each power cut: the registers and the history on every node, recent uploads, and the console log.

use std::collections::{BTreeMap, BTreeSet};

use argosy_chaos::invariants::{Findings, Violation, atomic_uploads, linearizable};
use argosy_chaos::oracle::{Action, Outcome};
use argosy_cluster::harness_error;
use argosy_cluster::sim::{HarnessError, SimRng};

use super::cluster::{VmCluster, since_power_on};
use super::limits::{DOWNLOADS_PER_LOGIN, MAX_READ_ATTEMPTS, MAX_VERIFY_ATTEMPTS};
use crate::cluster::ACCOUNT;
use crate::records;
use crate::workload::files::{FileWorkload, verify_content};
use crate::workload::load::LoadContext;

/// Number of times each file has been verified, keyed by node index and file name.
pub type CheckCounts = BTreeMap<(usize, String), u32>;

/// Checks that all acknowledged data is present. With `all`, also rechecks files that were verified earlier.
///
/// # Errors
/// Fails if some data cannot be read even after retries.
pub fn after_cut(
    cluster: &VmCluster,
    load: &LoadContext,
    check_counts: &mut CheckCounts,
    all: bool,
) -> Result<Findings, HarnessError> {
    read_registers(cluster, load)?;

    let mut findings = linearizable::check(&load.history.operations());
    let violations = &mut findings.violations;
    violations.extend(check_histories(load)?);

    for (index, files) in cluster.files.iter().enumerate() {
        let names = select_files(files, index, check_counts, all);
        violations.extend(check_files(files, &cluster.machines[index].name, &names)?);
    }

    for machine in &cluster.machines {
        let output = machine.console_output();
        if let Some(line) = since_power_on(&output)
            .lines()
            .find(|line| line.contains("panicked at"))
        {
            violations.push(Violation::new("no-crash", format!("{} panicked: {line}", machine.name)));
        }
    }

    Ok(findings)
}

/// Reads every register on every node.
fn read_registers(cluster: &VmCluster, load: &LoadContext) -> Result<(), HarnessError> {
    let mut rng = SimRng::new(1);
    for key in load.keys() {
        for (index, machine) in cluster.machines.iter().enumerate() {
            let mut attempts =
                (0..MAX_READ_ATTEMPTS).map(|_| load.execute(9_000 + index as u64, index, &key, Action::Read, &mut rng));
            if !attempts.any(|outcome| matches!(outcome, Outcome::Read(_))) {
                return Err(harness_error!("failed to read {key} from {}", machine.name));
            }
        }
    }
    Ok(())
}

/// Checks the histories that the nodes recorded.
fn check_histories(load: &LoadContext) -> Result<Vec<Violation>, HarnessError> {
    let mut last_error = HarnessError::default();
    for _ in 0..MAX_VERIFY_ATTEMPTS {
        match records::check_histories(load) {
            Ok(violations) => return Ok(violations),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Selects the files to verify. Each file is verified after the first two cuts that follow its upload, and again at the
/// end.
fn select_files(files: &FileWorkload, index: usize, check_counts: &mut CheckCounts, all: bool) -> Vec<String> {
    let attempted: Vec<String> = files.results().names.keys().cloned().collect();
    let mut is_due = |name: &String| {
        let count = check_counts.entry((index, name.clone())).or_default();
        *count += 1;
        all || *count <= 2
    };
    attempted.into_iter().filter(|name| is_due(name)).collect()
}

/// Downloads the given files from a node and checks them.
fn check_files(files: &FileWorkload, node: &str, names: &[String]) -> Result<Vec<Violation>, HarnessError> {
    let folder = files.folder().join(format!("back-{node}"));
    let with_context = |error: std::io::Error| harness_error!("{}: {error}", folder.display());

    let mut stored_files = Vec::new();
    for names in names.chunks(DOWNLOADS_PER_LOGIN) {
        drop(std::fs::remove_dir_all(&folder));
        std::fs::create_dir_all(&folder).map_err(with_context)?;

        // The `-` prefix makes `sftp` continue after a failed command. A broken connection still aborts the batch.
        let gets = names
            .iter()
            .map(|name| format!("-get {name} {}/{name}\n", folder.display()));
        let batch: String = gets.collect();

        let mut last_error = HarnessError::default();
        let downloaded = (0..MAX_VERIFY_ATTEMPTS).any(|_| {
            let result = files.clients().sftp(0, ACCOUNT, &batch);
            result.map_err(|error| last_error = error).is_ok()
        });
        if !downloaded {
            return Err(harness_error!("failed to download files from {node}: {last_error}"));
        }

        let results = files.results();
        let unique: BTreeSet<&String> = names.iter().collect();
        for name in unique {
            let Some(state) = results.names.get(name) else { continue };
            let found = std::fs::read(folder.join(name))
                .ok()
                .map(|bytes| verify_content(&bytes));
            stored_files.push(atomic_uploads::FinalFileState {
                name: format!("{name} at {node}"),
                acknowledged: state.acknowledged,
                origin: state.transfer.map(|transfer| transfer.to_string()),
                attempted: state.attempted,
                found,
            });
        }
    }

    drop(std::fs::remove_dir_all(&folder));
    Ok(atomic_uploads::check(&[], &stored_files))
}
