//! One run against a real cluster: applies load, injects a fault repeatedly, lets the cluster recover and checks the
//! invariants.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use argosy_chaos::RunVerdict;
use argosy_chaos::invariants::{Violation, no_leaks, revoked};
use argosy_chaos::oracle::{Operation, Outcome};
use argosy_cluster::sim::HarnessError;
use parking_lot::Mutex;

use super::check::CheckContext;
use super::cluster::{Cluster, ClusterOptions};
use super::events::Deliveries;
use super::faults::fault_loop::{self, FaultLoopResult, FaultRecord};
use super::faults::nemesis::Nemesis;
use super::limits::{ADMIN_CLIENTS, DISTANT_ADMIN_CLIENTS, MAX_REVOCATION_DELAY};
use super::monitor::{self, HostLoad, NodeObservations};
use super::recovery::RecoveryTime;
use super::workload::files::{FileWorkload, MULTIPART_CLIENT, TransferCounts};
use super::workload::load::LoadContext;
use super::workload::revoke::{self, RevocationTarget};
use super::{report, resource_usage};

/// Account that is disabled after the faults have ended.
const REVOKED_ACCOUNT: &str = "leaver";
/// Invariants that depend on timing and are inconclusive on a busy host.
const TIMING_INVARIANTS: [&str; 4] = ["recovery-time", "login-availability", "revoked", "leader-stability"];

/// Options of a live run.
#[derive(Debug, Clone)]
pub struct RunOptions {
    /// Fault to inject.
    pub nemesis: Nemesis,
    /// Seed for the random choices. The timing of a real cluster still varies between runs.
    pub seed: u64,
    /// Duration of the load and the faults.
    pub duration: Duration,
    /// Number of voters.
    pub nodes: usize,
    /// Use loopback addresses behind proxies even if network namespaces are available.
    pub loopback: bool,
    /// Use a bucket as the storage.
    pub bucket: Option<super::bucket::Store>,
    /// Encrypt the storage.
    pub encrypted: bool,
    /// Path of the binary under test.
    pub program: PathBuf,
    /// Working directory, which also receives the report.
    pub folder: PathBuf,
}

/// Results of a live run.
#[derive(Debug, Default)]
pub struct RunResult {
    /// All admin API operations.
    pub operations: Vec<Operation>,
    /// All injected faults.
    pub faults: Vec<FaultRecord>,
    /// Time and node index of each leader change.
    pub leaders: Vec<(Duration, usize)>,
    /// File transfer counters.
    pub files: TransferCounts,
    /// Numbers of successful and failed logins.
    pub logins: (u64, u64),
    /// Deliveries of the event handler.
    pub deliveries: Deliveries,
    /// Sessions of disabled accounts.
    pub sessions: Vec<revoked::RevokedSession>,
    /// Recovery time of each service on each node after the last fault.
    pub recovery_times: Vec<RecoveryTime>,
    /// Resource usage of each node before and after the load.
    pub resource_usage: Vec<(String, no_leaks::ResourceUsage, no_leaks::ResourceUsage)>,
    /// Invariant violations.
    pub violations: Vec<Violation>,
    /// Checks that could not be decided, each with the reason.
    pub inconclusive: Vec<Violation>,
    /// Reason why the run could not be completed or proves nothing, if any.
    pub not_run: Option<String>,
    /// CPU contention on the host.
    pub host_load: HostLoad,
    /// Actual duration of the run.
    pub duration: Duration,
}

impl RunResult {
    /// Reclassifies timing violations as inconclusive if the host was busy, and records nodes that were stopped
    /// externally.
    fn account_for_interference(&mut self, observations: &NodeObservations) {
        if !self.host_load.is_quiet() {
            let all = std::mem::take(&mut self.violations).into_iter();
            let (timed, violations): (Vec<_>, Vec<_>) =
                all.partition(|violation| TIMING_INVARIANTS.contains(&violation.invariant));
            self.violations = violations;
            self.inconclusive.extend(timed.into_iter().map(|violation| Violation {
                message: format!("{}, on a busy machine", violation.message),
                ..violation
            }));
        }
        for (node, at) in &observations.stopped {
            let at = at.as_secs_f64();
            let message = format!("{node} was stopped at {at:.1} s by a signal from outside the harness");
            self.inconclusive.push(Violation::new("no-crash", message));
        }
    }

    /// Returns the overall verdict.
    pub fn verdict(&self) -> RunVerdict {
        match RunVerdict::from_findings(&self.violations, &self.inconclusive) {
            RunVerdict::Violated => RunVerdict::Violated,
            _ if self.not_run.is_some() => RunVerdict::NotRun,
            verdict => verdict,
        }
    }

    /// Returns the longest time without an acknowledged write for each fault, sorted. It is not measured for the last
    /// fault.
    pub fn write_gaps(&self) -> Vec<Duration> {
        let gaps = self.faults.iter().map(|fault| fault.write_gap);
        let mut gaps: Vec<Duration> = gaps.filter(|gap| !gap.is_zero()).collect();
        gaps.sort_unstable();
        gaps
    }

    fn count(&self, predicate: fn(&Outcome) -> bool) -> u64 {
        self.operations
            .iter()
            .filter(|operation| predicate(&operation.outcome))
            .count() as u64
    }

    /// Returns the number of acknowledged writes.
    pub fn acknowledged(&self) -> u64 {
        self.count(|outcome| matches!(outcome, Outcome::Written { .. }))
    }

    /// Returns the number of violations that mean acknowledged data was lost or corrupt.
    pub fn lost(&self) -> u64 {
        let lost = |violation: &&Violation| ["acknowledged", "atomic-uploads"].contains(&violation.invariant);
        self.violations.iter().filter(lost).count() as u64
    }

    /// Returns a one-line summary.
    pub fn summary(&self) -> String {
        let [median, max] = median_and_max(&self.write_gaps()).map(|gap| gap.as_secs_f64());
        let tails: String = self
            .deliveries
            .lost_tails
            .iter()
            .map(|tail| format!("; {tail}"))
            .collect();
        format!(
            "  {} operations, {} writes acknowledged, {} unknown, {} rejected; {} uploads acknowledged, {} failed, {} not \
            read back; {} logins, {} failed; {} events, {} delivered again{tails}; {} faults, write gap {median:.2} s \
            median, {max:.2} s max; longest host stall {:.2} s, other processes used up to {} % CPU; \
            {} violations, {} inconclusive",
            self.operations.len(),
            self.acknowledged(),
            self.count(|outcome| matches!(outcome, Outcome::Unknown(_))),
            self.count(|outcome| matches!(outcome, Outcome::Failed(_))),
            self.files.acknowledged,
            self.files.failed,
            self.files.failed_downloads,
            self.logins.0,
            self.logins.1,
            self.deliveries.expected,
            self.deliveries.duplicates,
            self.faults.len(),
            self.host_load.longest_stall.as_secs_f64(),
            self.host_load.other_cpu_percent,
            self.violations.len(),
            self.inconclusive.len(),
        )
    }
}

/// Returns the median and the maximum of a sorted list of durations.
pub fn median_and_max(sorted: &[Duration]) -> [Duration; 2] {
    let at = |index: usize| sorted.get(index).copied().unwrap_or_default();
    [at(sorted.len() / 2), at(sorted.len().saturating_sub(1))]
}

/// Executes a run and writes its report.
///
/// # Errors
/// Fails if the run cannot be started or the report cannot be written. Violations and errors that abort the run later
/// are part of the result.
pub fn run(options: &RunOptions) -> Result<RunResult, HarnessError> {
    let mut cluster = Cluster::start(&ClusterOptions {
        program: &options.program,
        folder: &options.folder,
        nodes: options.nodes,
        learners: options.nemesis.learners(),
        round_trip: options.nemesis.round_trip(),
        loopback: options.loopback || options.nemesis.needs_proxies(),
        disks: options.nemesis.needs_disks(),
        clocks: options.nemesis.needs_clocks(),
        bucket: options.bucket,
    })?;

    if options.encrypted {
        cluster.encrypt()?;
    }

    let apis = (0..cluster.nodes.len())
        .map(|index| cluster.api(index))
        .collect::<Result<_, _>>()?;
    let addresses = (0..cluster.nodes.len())
        .map(|index| cluster.net.address(index))
        .collect();
    let files = FileWorkload::new(addresses, options.folder.clone(), cluster.key_file());
    let mut load = LoadContext::new(apis);
    load.timeout += options.nemesis.round_trip() * 4;

    let baseline = resource_usage::measure_nodes(&cluster);
    let mut result = RunResult::default();
    let (faults, mut observations) = run_under_load(options, &cluster, (&load, &files), &mut result);
    result.faults = faults.records;
    result.recovery_times = faults.recovery_times;
    result.violations.extend(faults.violations);
    result.sessions = faults.sessions;
    result.not_run = faults.not_run;

    let context = CheckContext {
        options,
        cluster: &cluster,
        load: &load,
        files: &files,
        baseline: &baseline,
    };

    if result.not_run.is_none() {
        context.settle(&mut result);
        check_revocation(&context, &mut result);
    }

    result
        .violations
        .extend(revoked::check(&result.sessions, MAX_REVOCATION_DELAY));
    context.check_invariants(&mut result);

    result.violations.append(&mut observations.violations);
    result.leaders.append(&mut observations.leader_changes);
    result.account_for_interference(&observations);

    // System calls did fail on the storage threads, but only a failed upload proves that one of them hit an upload.
    if options.nemesis == Nemesis::EioFiles && result.files.failed == 0 && result.not_run.is_none() {
        result.not_run = Some("no upload was affected by a failed system call".to_owned());
    }

    result.duration = load.started.elapsed();
    report::write(options, &result)?;
    Ok(result)
}

/// Disables an account after the faults have ended and all nodes are reachable, then tries to log in again after the
/// time limit. The host load is measured during this phase too.
fn check_revocation(context: &CheckContext<'_>, result: &mut RunResult) {
    let stop = AtomicBool::new(false);
    let host_load = Mutex::new(std::mem::take(&mut result.host_load));

    let outcome: Result<_, HarnessError> = std::thread::scope(|scope| {
        let _stop_guard = StopOnDrop(&stop);
        scope.spawn(|| monitor::monitor_host(context.cluster, &stop, &host_load));
        let revoked_account = RevocationTarget::start(context.cluster, context.files, REVOKED_ACCOUNT)?;
        let sessions = revoked_account.disable(context.cluster, 0, |_| true)?;
        std::thread::sleep(MAX_REVOCATION_DELAY);
        Ok((
            sessions,
            revoke::try_relogin(context.cluster, context.files, REVOKED_ACCOUNT),
        ))
    });
    result.host_load = host_load.into_inner();

    match outcome {
        Ok((sessions, logins)) => {
            result.sessions.extend(sessions);
            let findings = revoked::check_logins(&logins);
            result.violations.extend(findings.violations);
            result.inconclusive.extend(findings.inconclusive);
        }
        Err(error) => result.violations.push(Violation::new(
            "recovery-time",
            format!("failed to disable an account after the faults: {error}"),
        )),
    }
}

/// Sets the stop flag when dropped, including on panic. Otherwise the scope would wait for its threads forever.
pub(super) struct StopOnDrop<'a>(pub(super) &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs the workloads, the monitors and the fault loop until the last fault has ended.
fn run_under_load(
    options: &RunOptions,
    cluster: &Cluster,
    (load, files): (&LoadContext, &FileWorkload),
    result: &mut RunResult,
) -> (FaultLoopResult, NodeObservations) {
    let observations = Mutex::new(NodeObservations::default());
    let host_load = Mutex::new(HostLoad::default());

    let faults = std::thread::scope(|scope| {
        let _stop_guard = StopOnDrop(&load.stop);

        let is_lan = options.nemesis.round_trip().is_zero();
        let clients = if is_lan { ADMIN_CLIENTS } else { DISTANT_ADMIN_CLIENTS };
        for process in 0..clients {
            scope.spawn(move || load.run_admin_client(process, options.seed));
        }
        for process in 1..=2 {
            scope.spawn(move || files.run_transfers(load, process, options.seed));
        }

        if let Some(bucket) = &cluster.bucket {
            scope.spawn(move || files.run_transfers(load, MULTIPART_CLIENT, options.seed));
            if !options.nemesis.spares_transfers() {
                bucket.inject_faults(options.seed);
            }
        }

        scope.spawn(|| files.run_logins(load));
        scope.spawn(|| files.watch_storage(load, cluster));
        scope.spawn(|| monitor::monitor_nodes(cluster, load, options.nemesis.pauses_nodes(), &observations));
        scope.spawn(|| monitor::monitor_host(cluster, &load.stop, &host_load));

        let fault_loop = fault_loop::FaultLoop {
            options,
            cluster,
            load,
            files,
        };
        fault_loop.run()
    });

    if let Some(bucket) = &cluster.bucket {
        bucket.heal();
    }
    result.host_load = host_load.into_inner();
    (faults, observations.into_inner())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::MAX_HOST_STALL;

    #[test]
    fn busy_host_preserves_earlier_inconclusive_checks() {
        let violation = |invariant| Violation::new(invariant, "late".to_owned());
        let mut result = RunResult {
            violations: vec![violation("revoked"), violation("atomic-uploads")],
            inconclusive: vec![violation("linearizable")],
            ..RunResult::default()
        };
        result.host_load.longest_stall = MAX_HOST_STALL * 2;
        result.account_for_interference(&NodeObservations::default());
        assert_eq!(result.violations, [violation("atomic-uploads")]);
        let messages: Vec<String> = result.inconclusive.iter().map(Violation::to_string).collect();
        assert_eq!(messages, ["linearizable: late", "revoked: late, on a busy machine"]);
    }
}
