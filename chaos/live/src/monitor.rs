//! Monitors the state of every node and the load on the host during a run.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use argosy_chaos::invariants::{Violation, convergence, one_leader};
use parking_lot::Mutex;

use super::cluster::{Cluster, Node};
use super::limits::{CPU_WINDOW_SECONDS, MAX_HOST_STALL, MAX_OTHER_CPU_PERCENT, POLL_INTERVAL};
use super::workload::load::LoadContext;

/// Observations of the nodes during a run.
#[derive(Default)]
pub struct NodeObservations {
    leaders: one_leader::ObservedLeaders,
    states: convergence::StateHashes,
    /// Time and node index of each leader change.
    pub leader_changes: Vec<(Duration, usize)>,
    /// Nodes that were stopped by a signal from outside the harness, and when that was first observed.
    pub stopped: BTreeMap<String, Duration>,
    /// Violations detected while polling.
    pub violations: Vec<Violation>,
}

/// CPU contention on the host during a run.
#[derive(Debug, Clone, Default)]
pub struct HostLoad {
    /// Longest time for which the harness was runnable but not scheduled.
    pub longest_stall: Duration,
    /// Peak percentage of the CPUs that other processes used over a few seconds.
    pub other_cpu_percent: u64,
    samples: VecDeque<CpuTicks>,
}

/// Cumulative CPU time, in kernel clock ticks.
#[derive(Debug, Clone, Copy, Default)]
struct CpuTicks {
    total: u64,
    busy: u64,
    ours: u64,
}

impl HostLoad {
    /// Returns `true` if the host was idle enough to check timing invariants.
    pub fn is_quiet(&self) -> bool {
        self.longest_stall <= MAX_HOST_STALL && self.other_cpu_percent <= MAX_OTHER_CPU_PERCENT
    }

    fn sample(&mut self, now: CpuTicks) {
        self.samples.push_back(now);
        if self.samples.len() <= CPU_WINDOW_SECONDS {
            return;
        }
        let Some(oldest) = self.samples.pop_front() else { return };
        let busy = now.busy.saturating_sub(oldest.busy);
        let others = busy.saturating_sub(now.ours.saturating_sub(oldest.ours));
        let total = now.total.saturating_sub(oldest.total).max(1);
        self.other_cpu_percent = self.other_cpu_percent.max(others * 100 / total);
    }
}

/// Measures stalls and CPU contention on the host until `stop` is set.
pub fn monitor_host(cluster: &Cluster, stop: &AtomicBool, host_load: &Mutex<HostLoad>) {
    let mut last_sample = Instant::now();
    while !stop.load(Ordering::Relaxed) {
        let start = Instant::now();
        std::thread::sleep(Duration::from_millis(10));
        let mut host_load = host_load.lock();
        host_load.longest_stall = start.elapsed().max(host_load.longest_stall);
        if last_sample.elapsed() >= Duration::from_secs(1) {
            last_sample = Instant::now();
            host_load.sample(read_cpu_ticks(cluster));
        }
    }
}

fn read_cpu_ticks(cluster: &Cluster) -> CpuTicks {
    let text = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let first = text.lines().next().unwrap_or_default().split_whitespace().skip(1);
    // Fields: user, nice, system, idle, iowait, irq, softirq, steal. Guest time is already included in user.
    let numbers: Vec<u64> = first.take(8).filter_map(|field| field.parse().ok()).collect();
    let total: u64 = numbers.iter().sum();
    let idle: u64 = numbers.iter().skip(3).take(2).sum();
    let pids = cluster.nodes.iter().filter_map(Node::pid).map(|pid| pid.to_string());
    let stats = pids.chain(["self".to_owned()]).map(|pid| {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        process_ticks(&stat)
    });
    CpuTicks {
        total,
        busy: total - idle,
        ours: stats.sum(),
    }
}

/// Returns the CPU time of a process and its reaped children, given the contents of `/proc/PID/stat`.
fn process_ticks(stat: &str) -> u64 {
    // The command name may contain any character. It is followed by the state, ten other fields, and then utime, stime,
    // cutime and cstime.
    let after_name = stat.rsplit_once(')').map_or("", |(_, after_name)| after_name);
    let fields = after_name.split_whitespace().skip(11).take(4);
    fields.filter_map(|field| field.parse::<u64>().ok()).sum()
}

/// Polls every node until the load ends. `pauses` is `true` if the run itself pauses nodes.
pub fn monitor_nodes(cluster: &Cluster, load: &LoadContext, pauses: bool, observations: &Mutex<NodeObservations>) {
    while !load.is_stopped() {
        observations.lock().leaders.start_round();
        for (index, node) in cluster.nodes.iter().enumerate() {
            if !pauses && node.is_stopped() {
                let mut observations = observations.lock();
                observations
                    .stopped
                    .entry(node.name.clone())
                    .or_insert(load.started.elapsed());
            }

            let Some(status) = cluster.status(index) else { continue };
            let mut observations = observations.lock();
            let observations = &mut *observations;

            if status["role"] == "leader" {
                let term = status["term"].as_u64().unwrap_or(0);
                if term > observations.leaders.latest_term() {
                    observations.leader_changes.push((load.started.elapsed(), index));
                }
                // A replacement node reuses the old node's name but has a new ID.
                let id = status["node"]["id"].as_u64().unwrap_or(index as u64 + 1);
                observations.violations.extend(observations.leaders.observe(term, id));
            }

            let hash = status["state_hash"]
                .as_str()
                .and_then(|text| u128::from_str_radix(text, 16).ok());
            if let (Some(applied), Some(hash)) = (status["applied"].as_u64(), hash) {
                observations
                    .violations
                    .extend(observations.states.observe(&node.name, applied, hash));
            }
        }

        std::thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_ticks_of_process_and_children() {
        let stat = "12 (a) b) S 1 12 12 0 -1 4194560 100 200 0 0 7 5 30 1 20 0 9 0 1 2 3";
        assert_eq!(process_ticks(stat), 43);
        assert_eq!(process_ticks(""), 0);
    }

    #[test]
    fn measures_other_cpu_usage_over_window() {
        let mut host_load = HostLoad::default();
        for second in 0..=CPU_WINDOW_SECONDS as u64 {
            host_load.sample(CpuTicks {
                total: second * 200,
                busy: second * 150,
                ours: second * 50,
            });
        }
        assert_eq!(host_load.other_cpu_percent, 50);
        assert!(!host_load.is_quiet());
    }
}
