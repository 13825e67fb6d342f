//! Final phase of a run: waits for the nodes to converge and passes the collected data to the invariants.

use std::time::{Duration, Instant};

use argosy_chaos::oracle::Action;
use argosy_cluster::sim::SimRng;

use super::cluster::Cluster;
use super::limits::{BASELINE_TIMEOUT, CONVERGENCE_TIMEOUT, POLL_INTERVAL};
use super::run::{RunOptions, RunResult};
use super::workload::files::{FileResults, FileWorkload, TransferCounts, verify_content};
use super::workload::load::LoadContext;
use super::{events, records, resource_usage};
use argosy_chaos::invariants::{
    Violation, atomic_uploads, linearizable, login_availability, no_leaks, recovery_time, stale_leader,
    transfers_survive,
};

/// Inputs of the final checks.
pub struct CheckContext<'a> {
    /// Options of the run.
    pub options: &'a RunOptions,
    /// The cluster, after all faults have ended.
    pub cluster: &'a Cluster,
    /// Shared workload state and the history of admin API operations.
    pub load: &'a LoadContext,
    /// File transfer workload and its results.
    pub files: &'a FileWorkload,
    /// Resource usage of each node before the load.
    pub baseline: &'a [no_leaks::ResourceUsage],
}

impl CheckContext<'_> {
    /// Waits for all nodes to converge, then reads every register once more on each node and checks the nodes'
    /// histories.
    pub fn settle(&self, result: &mut RunResult) {
        let deadline = Instant::now() + CONVERGENCE_TIMEOUT;
        loop {
            let states: Vec<_> = (0..self.cluster.nodes.len())
                .map(|index| {
                    let status = self.cluster.status(index)?;
                    Some((status["applied"].clone(), status["state_hash"].clone()))
                })
                .collect();
            if states.iter().all(|state| state.is_some() && *state == states[0]) {
                break;
            }
            if Instant::now() > deadline {
                let message = format!("the nodes did not converge: {states:?}");
                result.violations.push(Violation::new("convergence", message));
                break;
            }
            std::thread::sleep(Duration::from_millis(100));
        }

        let load = self.load;
        let keys = self.load.keys();
        std::thread::scope(|scope| {
            for index in 0..self.cluster.nodes.len() {
                let keys = &keys;
                scope.spawn(move || {
                    let mut rng = SimRng::new(1);
                    for key in keys {
                        load.execute(100 + index as u64, index, key, Action::Read, &mut rng);
                    }
                });
            }
        });

        match records::check_histories(self.load) {
            Ok(violations) => result.violations.extend(violations),
            Err(error) => result.violations.push(Violation::new("recovery-time", error)),
        }
    }

    /// Checks all invariants. If a fault could not be injected or reverted, checks only those that must hold
    /// regardless.
    pub fn check_invariants(&self, result: &mut RunResult) {
        result.operations = self.load.history.operations();
        let registers = linearizable::check(&result.operations);
        result.violations.extend(registers.violations);
        result.inconclusive.extend(registers.inconclusive);
        result.violations.extend(stale_leader::check(&result.operations));

        let observed = self.files.results();
        self.check_files(&observed, result);

        if result.not_run.is_none() {
            let limit = recovery_time::limit_at(self.options.nemesis.round_trip());
            result
                .violations
                .extend(recovery_time::check(&result.recovery_times, limit));
            self.check_logins(&observed, result);
            self.check_deliveries(&observed, result);
            self.check_resource_usage(result);
            if self.options.nemesis.spares_transfers() {
                let TransferCounts {
                    failed,
                    failed_downloads,
                    ..
                } = result.files;
                result
                    .violations
                    .extend(transfers_survive::check(failed, failed_downloads, &observed.errors));
            }
        }

        for node in &self.cluster.nodes {
            let log = std::fs::read_to_string(&node.log).unwrap_or_default();
            if let Some(line) = log.lines().find(|line| line.contains("panicked at")) {
                let message = format!("{} panicked: {line}", node.name);
                result.violations.push(Violation::new("no-crash", message));
            }
            result.violations.extend(events::check_journals(node));
        }
    }

    fn check_files(&self, observed: &FileResults, result: &mut RunResult) {
        result.files = observed.transfers;
        let files: Vec<_> = observed
            .names
            .iter()
            .map(|(name, uploads)| atomic_uploads::FinalFileState {
                name: name.clone(),
                acknowledged: uploads.acknowledged,
                origin: uploads.transfer.map(|transfer| transfer.to_string()),
                attempted: uploads.attempted,
                found: self.cluster.read_stored(name).map(|bytes| verify_content(&bytes)),
            })
            .collect();
        result.violations.extend(atomic_uploads::check(&observed.torn, &files));
    }

    fn check_deliveries(&self, observed: &FileResults, result: &mut RunResult) {
        let uploads = if self.options.nemesis.breaks_journal() {
            Default::default()
        } else {
            observed
                .names
                .iter()
                .map(|(name, state)| (format!("/{name}"), state.uploads))
                .collect()
        };
        let (deliveries, violations) = self.cluster.events.check(self.cluster, &uploads);
        result.violations.extend(violations);
        for mut violation in deliveries.lost_tails.iter().filter_map(|tail| tail.check()) {
            if result.host_load.is_quiet() {
                result.violations.push(violation);
            } else {
                violation.message.push_str(", on a busy machine");
                result.inconclusive.push(violation);
            }
        }
        result.deliveries = deliveries;
    }

    fn check_logins(&self, observed: &FileResults, result: &mut RunResult) {
        let succeeded = observed.logins.iter().filter(|login| login.error.is_none()).count();
        result.logins = (succeeded as u64, (observed.logins.len() - succeeded) as u64);
        let name = |index: usize| format!("n{}", index + 1);
        let attempts: Vec<_> = observed
            .logins
            .iter()
            .map(|login| login_availability::LoginAttempt {
                node: name(login.node),
                at: login.at,
                error: login.error.clone(),
            })
            .collect();
        let downtimes: Vec<_> = result.faults.iter().flat_map(|fault| fault.downtimes.clone()).collect();
        result
            .violations
            .extend(login_availability::check(&attempts, &downtimes));
    }

    /// Checks for resource leaks after all clients have disconnected.
    fn check_resource_usage(&self, result: &mut RunResult) {
        // Every uploading session of the disabled account left a partial upload behind.
        let interrupted = result.sessions.iter().filter(|session| session.is_upload).count();
        let failed = result.files.failed + interrupted as u64;
        let operations = result.operations.len() as u64 + result.logins.0 * 2 + result.files.acknowledged * 4;
        let deadline = Instant::now() + BASELINE_TIMEOUT;
        let (usage, violations) = loop {
            let names = self.cluster.nodes.iter().map(|node| node.name.clone());
            let usage: Vec<_> = names
                .zip(self.baseline.iter().cloned())
                .zip(resource_usage::measure_nodes(self.cluster))
                .map(|((node, before), after)| (node, before, after))
                .collect();
            let violations = no_leaks::check(&usage, operations);
            if violations.is_empty() || Instant::now() > deadline {
                break (usage, violations);
            }
            std::thread::sleep(POLL_INTERVAL);
        };
        result.violations.extend(violations);
        let staged = resource_usage::measure_staged(self.cluster, failed);
        result.violations.extend(no_leaks::check_storage(staged));
        result.resource_usage = usage;
    }
}
