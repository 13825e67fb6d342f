//! Injects the run's fault repeatedly, then measures how long each node takes to recover.
//!
//! `nemesis` implements the faults and `check` runs the final checks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use argosy_chaos::invariants::login_availability::Downtime;
use argosy_chaos::invariants::{Violation, leader_stability, recovery_time, revoked};
use argosy_chaos::oracle::{Operation, Outcome};
use argosy_cluster::harness_error;
use argosy_cluster::sim::{HarnessError, SimRng};

use super::links;
use super::nemesis::{self, ActiveFault};
use crate::cluster::Cluster;
use crate::limits::BURST_WRITERS;
use crate::recovery::{self, RecoveryTime};
use crate::run::RunOptions;
use crate::workload::files::FileWorkload;
use crate::workload::load::LoadContext;
use crate::workload::revoke::RevocationTarget;

/// Record of one injected fault.
#[derive(Debug, Clone, Default)]
pub struct FaultRecord {
    /// Start time, relative to the start of the run.
    pub from: Duration,
    /// Time at which the fault had been reverted.
    pub to: Duration,
    /// Indexes of the affected nodes.
    pub nodes: Vec<usize>,
    /// Periods in which nodes were not expected to serve clients.
    pub downtimes: Vec<Downtime>,
    /// Longest time without an acknowledged write between the start of this fault and the next.
    pub write_gap: Duration,
    /// Number of packets or chunks that hit the link fault, or `None` for other kinds of fault.
    pub link_hits: Option<u64>,
}

/// Results of the fault loop.
#[derive(Default)]
pub struct FaultLoopResult {
    /// All injected faults.
    pub records: Vec<FaultRecord>,
    /// Recovery times after the last fault.
    pub recovery_times: Vec<RecoveryTime>,
    /// Violations detected during the faults.
    pub violations: Vec<Violation>,
    /// Sessions of the account that was disabled during a partition.
    pub sessions: Vec<revoked::RevokedSession>,
    /// Error that aborted the fault loop, if any.
    pub not_run: Option<String>,
}

/// Cluster and workloads that the fault loop acts on.
pub struct FaultLoop<'a> {
    /// Options of the run.
    pub options: &'a RunOptions,
    /// Cluster under test.
    pub cluster: &'a Cluster,
    /// Shared workload state and the history of admin API operations.
    pub load: &'a LoadContext,
    /// File transfer workload.
    pub files: &'a FileWorkload,
}

impl FaultLoop<'_> {
    /// Injects all faults of the run, stopping at the first one that cannot be injected or reverted.
    pub fn run(&self) -> FaultLoopResult {
        let mut result = FaultLoopResult::default();
        let not_run = self.inject_all(&mut result).err().map(|error| error.to_string());
        FaultLoopResult { not_run, ..result }
    }

    fn inject_all(&self, result: &mut FaultLoopResult) -> Result<(), HarnessError> {
        let mut rng = SimRng::new(self.options.seed);
        let term = self.options.nemesis.spares_leader().then(|| self.cluster.term());
        std::thread::sleep(Duration::from_secs(3));

        while self.load.started.elapsed() < self.options.duration {
            let duration = Duration::from_millis(2_000 + rng.below(3_000));
            let mut record = self.inject_once(&mut rng, duration, result)?;
            std::thread::sleep(Duration::from_secs(6));
            record.write_gap = longest_write_gap(&self.load.history.operations(), record.from, self.now());

            if self.options.nemesis.loses_one_node() {
                result
                    .violations
                    .extend(recovery_time::check_gap(record.from, record.write_gap));
            }
            result.records.push(record);
        }

        if self.options.nemesis.loses_one_node() {
            let gaps: Vec<Duration> = result.records.iter().map(|record| record.write_gap).collect();
            result.violations.extend(recovery_time::check_median_gap(&gaps));
        }

        let record = self.inject_once(&mut rng, Duration::from_secs(2), result)?;
        if let Some(term) = term {
            // Check the entire run as well, since most of it is spent between faults.
            let violations = leader_stability::check("the whole run", term, self.cluster.term());
            result.violations.extend(violations);
        }

        // The clients share the processors with the nodes, and would starve one that is starting.
        let has_starting_node = !record.downtimes.is_empty() && !self.options.nemesis.pauses_nodes();
        self.load.yields_to_start.store(has_starting_node, Ordering::Relaxed);
        result.recovery_times = recovery::measure_recovery(self.cluster, self.load, self.files, record.to);
        result.records.push(record);
        check_link_hits(&result.records)
    }

    fn now(&self) -> Duration {
        self.load.started.elapsed()
    }

    /// Injects one fault and reverts it after `duration`.
    fn inject_once(
        &self,
        rng: &mut SimRng,
        duration: Duration,
        result: &mut FaultLoopResult,
    ) -> Result<FaultRecord, HarnessError> {
        let nemesis = self.options.nemesis;
        let with_time = |error: HarnessError| harness_error!("at {:.1} s: {error}", self.now().as_secs_f64());

        // No node may exit between faults. Check now, because the next fault would hide it.
        result
            .violations
            .extend(ActiveFault::default().unexpected_exits(self.cluster));
        let revoked_account = self.start_revocation_test(result);

        let term = nemesis.spares_leader().then(|| self.cluster.term());
        let injected = self.start_write_burst(result.records.len() as u64);
        let from = self.now();
        let mut fault = ActiveFault::default();
        let outcome = nemesis::inject(nemesis, self.cluster, rng, &mut fault);
        injected.store(true, Ordering::Relaxed);

        if let Err(error) = outcome {
            let error = with_time(error);
            // Revert the part that was injected, and report the injection error rather than any error from reverting.
            drop(fault.revert(self.cluster, rng, &mut result.violations));
            return Err(error);
        }

        let injected_at = self.now();
        match revoked_account {
            Some(revoked_account) => self.disable_during_partition(revoked_account, &fault, result),
            None => std::thread::sleep(duration),
        }

        if let Some(term) = term {
            let name = nemesis.name();
            let after = self.cluster.term();
            result.violations.extend(leader_stability::check(&name, term, after));
            let gap = longest_write_gap(&self.load.history.operations(), from, self.now());
            result
                .violations
                .extend(leader_stability::check_gap(&name, gap, nemesis.round_trip()));
        }

        let reverted = fault.revert(self.cluster, rng, &mut result.violations);
        reverted.map_err(with_time)?;

        let record = FaultRecord {
            from,
            to: self.now(),
            downtimes: self.downtimes(&fault, from, injected_at),
            nodes: fault.affected,
            write_gap: Duration::ZERO,
            link_hits: fault.link_hits,
        };
        self.print_fault(&record);
        Ok(record)
    }

    /// Starts transfers for an account that will be disabled during the fault. Applies only to the first partition of a
    /// run.
    fn start_revocation_test(&self, result: &mut FaultLoopResult) -> Option<RevocationTarget> {
        if !self.options.nemesis.is_partition() || !result.records.is_empty() {
            return None;
        }
        let started = RevocationTarget::start(self.cluster, self.files, "isolated");
        let record_failure = |error| result.violations.push(Violation::new("login-availability", error));
        started.map_err(record_failure).ok()
    }

    /// Starts a burst of writes so that changes are in flight when the fault is injected. Setting the returned flag
    /// stops it.
    fn start_write_burst(&self, round: u64) -> Arc<AtomicBool> {
        let injected = Arc::new(AtomicBool::new(false));
        for writer in 0..BURST_WRITERS {
            let load = self.load.clone();
            let injected = injected.clone();
            let seed = self.options.seed ^ (round << 16);
            std::thread::spawn(move || load.run_write_burst(200 + writer, seed, &injected));
        }
        injected
    }

    /// Disables the account through the leader while the leader cannot reach all nodes.
    fn disable_during_partition(
        &self,
        revoked_account: RevocationTarget,
        fault: &ActiveFault,
        result: &mut FaultLoopResult,
    ) {
        let candidates = links::nodes_with_majority(&fault.partitioned, self.cluster.nodes.len());
        let leader = self.cluster.leader_among(&candidates);
        let sessions = leader.ok_or(harness_error!("there is no leader")).and_then(|leader| {
            let is_reachable = |index| links::can_reach(&fault.partitioned, leader, index);
            revoked_account.disable(self.cluster, leader, is_reachable)
        });
        match sessions {
            Ok(sessions) => result.sessions.extend(sessions),
            Err(error) => {
                let message = format!("failed to disable an account during a partition: {error}");
                result.violations.push(Violation::new("recovery-time", message));
            }
        }
    }

    fn downtimes(&self, fault: &ActiveFault, from: Duration, injected_at: Duration) -> Vec<Downtime> {
        let downtime = |index: &usize, to| Downtime {
            node: self.cluster.nodes[*index].name.clone(),
            from,
            to,
        };
        let to = self.now() + recovery_time::limit_at(self.options.nemesis.round_trip());
        let until_recovered = fault.down.iter().map(|index| downtime(index, to));

        // The workload changes the configuration, so a node that is cut off stops serving after 4 seconds at the earliest. The
        // check also excuses the logins of the 8 seconds before a downtime.
        let cut_off = if fault.partitioned.is_empty() {
            [].iter()
        } else {
            fault.affected.iter()
        };
        let outdated = cut_off.map(|index| Downtime {
            from: from + Duration::from_secs(3 + 8),
            ..downtime(index, to)
        });

        until_recovered
            .chain(outdated)
            .chain(fault.restarted.iter().map(|index| downtime(index, injected_at)))
            .collect()
    }

    fn print_fault(&self, record: &FaultRecord) {
        let names = record
            .nodes
            .iter()
            .map(|index| self.cluster.nodes[*index].name.as_str());
        println!(
            "  {:6.1} s to {:6.1} s: {} {}",
            record.from.as_secs_f64(),
            record.to.as_secs_f64(),
            self.options.nemesis.name(),
            names.collect::<Vec<_>>().join(" ")
        );
    }
}

/// Fails if no traffic hit a link fault. That can happen by chance in one fault, but in an entire run it means that the
/// faults had no effect.
fn check_link_hits(records: &[FaultRecord]) -> Result<(), HarnessError> {
    match records.iter().filter_map(|record| record.link_hits).max() {
        Some(0) => Err(harness_error!(
            "no traffic between the nodes was affected by the link faults"
        )),
        _ => Ok(()),
    }
}

fn longest_write_gap(operations: &[Operation], from: Duration, to: Duration) -> Duration {
    let written = operations
        .iter()
        .filter(|operation| matches!(operation.outcome, Outcome::Written { .. }));
    let mut times: Vec<Duration> = written
        .map(|operation| operation.completed)
        .filter(|time| *time >= from && *time <= to)
        .collect();
    times.extend([from, to]);
    times.sort_unstable();
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_faults_need_at_least_one_hit() {
        let passes = |link_hits: &[Option<u64>]| {
            let records = link_hits.iter().map(|link_hits| FaultRecord {
                link_hits: *link_hits,
                ..FaultRecord::default()
            });
            check_link_hits(&records.collect::<Vec<_>>()).is_ok()
        };
        assert!(passes(&[Some(0), Some(3), Some(0)]));
        assert!(!passes(&[Some(0), Some(0)]));
        assert!(passes(&[None, None]), "faults that do not affect links need no hits");
    }
}
