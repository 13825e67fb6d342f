//! Measures how long each node takes to serve writes, reads, the admin API and logins again after a fault has ended.

use std::time::Duration;

use argosy_chaos::invariants::recovery_time;
use argosy_chaos::oracle::Outcome;
use argosy_cluster::sim::SimRng;

use super::cluster::{ACCOUNT, Cluster};
use super::limits::{PROBE_INTERVAL, RESPONSE_TIMEOUT};
use super::workload::clients::Protocol;
use super::workload::files::FileWorkload;
use super::workload::load::LoadContext;

/// The number of the first probe in the history, above those of all other clients.
const FIRST_PROBE_PROCESS: u64 = 1_000;

/// Name of a probe and the time until it succeeded, or `None` if it never did.
pub type RecoveryTime = (String, Option<Duration>);

/// Probes every service of every node until it responds or three times the allowed recovery time has passed.
pub fn measure_recovery(
    cluster: &Cluster,
    load: &LoadContext,
    files: &FileWorkload,
    fault_end: Duration,
) -> Vec<RecoveryTime> {
    let deadline = fault_end + recovery_time::MAX_RECOVERY_TIME * 3;
    let mut results = Vec::new();

    std::thread::scope(|scope| {
        let mut probes = Vec::new();
        for (index, node) in cluster.nodes.iter().enumerate() {
            let probe = move |succeeds: &mut dyn FnMut() -> bool| {
                while load.started.elapsed() < deadline {
                    if succeeds() {
                        return Some(load.started.elapsed().saturating_sub(fault_end));
                    }
                    std::thread::sleep(PROBE_INTERVAL);
                }
                None
            };

            let api = cluster.api(index);
            let ready = move || {
                api.as_ref()
                    .is_ok_and(|api| api.get("/health/ready", RESPONSE_TIMEOUT).is_ok())
            };
            probes.push((format!("{}: writes and reads", node.name), {
                let name = &node.name;
                let process = FIRST_PROBE_PROCESS + index as u64;
                let mut rng = SimRng::new(process);
                scope.spawn(move || {
                    probe(&mut || {
                        load.write_and_read(process, index, &mut rng);
                        has_served(load, name, fault_end)
                    })
                })
            }));

            probes.push((format!("{}: admin API", node.name), {
                scope.spawn(move || probe(&mut || ready()))
            }));

            for protocol in Protocol::ONE_PER_PORT {
                probes.push((format!("{}: {}", node.name, protocol.name()), {
                    // Check that the port is open first. Starting ten clients per second and port in vain would starve
                    // the starting nodes on a small machine.
                    let clients = files.clients();
                    scope.spawn(move || {
                        probe(&mut || {
                            clients.is_open(protocol, index) && clients.log_in(protocol, index, ACCOUNT).is_ok()
                        })
                    })
                }));
            }
        }

        results.extend(
            probes
                .into_iter()
                .map(|(name, probe)| (name, probe.join().ok().flatten())),
        );
    });

    results
}

/// Returns `true` if the node has served both a write and a read that were requested at or after `since`.
fn has_served(load: &LoadContext, node: &str, since: Duration) -> bool {
    let operations = load.history.operations();
    let recent = operations
        .iter()
        .rev()
        .take_while(|operation| operation.completed >= since);
    let mut written = false;
    let mut read = false;
    for operation in recent.filter(|operation| operation.node == node && operation.invoked >= since) {
        written |= matches!(operation.outcome, Outcome::Written { .. });
        read |= matches!(operation.outcome, Outcome::Read(_));
    }
    written && read
}
