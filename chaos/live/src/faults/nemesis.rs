//! Injects and reverts the faults of a real cluster.
//!
//! `fault_loop` schedules the faults. Administrative changes are in `changes`, link faults in `links`, and failing
//! system calls in `syscall_faults`.

use std::process::Child;
use std::time::{Duration, Instant};

use argosy_chaos::invariants::Violation;
use argosy_cluster::harness_error;
use argosy_cluster::sim::{HarnessError, SimRng};
use rustix::process::Signal;

use super::changes::{self, HostKeyRotation};
use super::disk::Disk;
use super::{clocks, links, syscall_faults};
use crate::cluster::{Cluster, Node};
use crate::limits::{DISTANT_ROUND_TRIP, EXIT_TIMEOUT, OUTAGE_BEFORE_DESTRUCTION, PROBE_INTERVAL};

/// Fault that can be injected into a real cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Nemesis {
    /// Send SIGKILL to the leader.
    KillLeader,
    /// Send SIGKILL to a random node.
    KillNode,
    /// Send SIGKILL to the largest possible minority, including the leader.
    KillMinority,
    /// Send SIGKILL to all nodes.
    KillAll,
    /// Send SIGSTOP to the leader.
    PauseLeader,
    /// Send SIGSTOP to a random node.
    PauseNode,
    /// Isolate the leader.
    PartitionLeader,
    /// Split the cluster into a majority and a minority that includes the leader.
    PartitionHalves,
    /// Let each node reach only its neighbours.
    PartitionRing,
    /// Drop the leader's outgoing traffic but not its incoming traffic.
    PartitionOneWay,
    /// Drop random packets on all links.
    Loss,
    /// Limit the bandwidth of all links.
    SlowLinks,
    /// Add latency to all links, as between distant datacenters.
    LinkLatency,
    /// Run the load without any fault, at a round trip of 250 ms from the first join on.
    Distant,
    /// Send SIGKILL to the leader, at a round trip of 250 ms from the first join on.
    DistantKillLeader,
    /// Restart the nodes one at a time.
    RollingRestart,
    /// Fail the leader's fsync calls.
    FailedFsync,
    /// Fail a random node's log writes, or restart it and fail its log reads.
    Eio,
    /// Fail writes or fsync calls of user files on every node.
    EioFiles,
    /// Freeze the storage for all nodes.
    StalledStorage,
    /// Fill the storage or a random node's data directory to the last block.
    FullDisk,
    /// Shift a random node's clock by an hour.
    ClockJump,
    /// Remove a member permanently and join a replacement.
    Membership,
    /// Send SIGKILL to a random node and delete its data while the event target is down, then replace the node.
    DestroyNode,
    /// Promote a learner, demote a random voter, then send SIGKILL to that node and to another one.
    Learners,
    /// Rotate host keys and certificates, offering the old and new keys together for a while.
    Certificate,
    /// Run the load without any fault.
    NoFault,
}

impl Nemesis {
    /// All faults.
    pub const ALL: [Self; 27] = [
        Self::KillLeader,
        Self::KillNode,
        Self::KillMinority,
        Self::KillAll,
        Self::PauseLeader,
        Self::PauseNode,
        Self::PartitionLeader,
        Self::PartitionHalves,
        Self::PartitionRing,
        Self::PartitionOneWay,
        Self::Loss,
        Self::SlowLinks,
        Self::LinkLatency,
        Self::Distant,
        Self::DistantKillLeader,
        Self::RollingRestart,
        Self::FailedFsync,
        Self::Eio,
        Self::EioFiles,
        Self::StalledStorage,
        Self::FullDisk,
        Self::ClockJump,
        Self::Membership,
        Self::DestroyNode,
        Self::Learners,
        Self::Certificate,
        Self::NoFault,
    ];

    /// Returns the name used on the command line.
    pub fn name(self) -> String {
        let value = clap::ValueEnum::to_possible_value(&self);
        value.map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// Returns the number of seeds used with `--all`. Faults that take out the leader get more.
    pub fn default_seeds(self) -> u64 {
        match self {
            Self::KillLeader | Self::PauseLeader | Self::PartitionLeader => 10,
            _ => 3,
        }
    }

    /// Returns the cluster size used with `--all`: five if the fault would duplicate another one on three nodes.
    pub fn default_nodes(self) -> usize {
        match self {
            Self::KillMinority | Self::PartitionHalves => 5,
            _ => 3,
        }
    }

    /// Returns the number of learners that join after the voters.
    pub fn learners(self) -> usize {
        usize::from(self == Self::Learners)
    }

    /// Returns the round trip between any two nodes throughout the run.
    pub fn round_trip(self) -> Duration {
        match self {
            Self::Distant | Self::DistantKillLeader => DISTANT_ROUND_TRIP,
            _ => Duration::ZERO,
        }
    }

    /// Returns `true` if the storage and each data directory need a dedicated file system.
    pub fn needs_disks(self) -> bool {
        matches!(self, Self::FullDisk | Self::StalledStorage)
    }

    /// Returns `true` if the fault is one of the storage's file system, so that it does not apply to a bucket.
    pub fn needs_posix_storage(self) -> bool {
        self.needs_disks() || self == Self::EioFiles
    }

    /// Returns `true` if the nodes need fake clocks.
    pub fn needs_clocks(self) -> bool {
        self == Self::ClockJump
    }

    /// Returns `true` if the fault needs the harness's proxies, because the kernel's packet filter cannot delay
    /// packets.
    pub fn needs_proxies(self) -> bool {
        self == Self::LinkLatency || !self.round_trip().is_zero()
    }

    /// Returns `true` if the fault is a network partition.
    pub fn is_partition(self) -> bool {
        matches!(
            self,
            Self::PartitionLeader | Self::PartitionHalves | Self::PartitionRing | Self::PartitionOneWay
        )
    }

    /// Returns `true` if the leader must stay in office and writes must continue during the fault.
    pub fn spares_leader(self) -> bool {
        matches!(
            self,
            Self::LinkLatency
                | Self::Distant
                | Self::EioFiles
                | Self::StalledStorage
                | Self::Certificate
                | Self::NoFault
        )
    }

    /// Returns `true` if at most one voter on a LAN is lost and all others stay healthy.
    pub fn loses_one_node(self) -> bool {
        matches!(self, Self::KillLeader | Self::KillNode | Self::Learners)
    }

    /// Returns `true` if the fault may keep a node from writing its journal, so that events are lost.
    pub fn breaks_journal(self) -> bool {
        matches!(self, Self::FailedFsync | Self::Eio | Self::FullDisk)
    }

    /// Returns `true` if the fault pauses processes.
    pub fn pauses_nodes(self) -> bool {
        matches!(self, Self::PauseLeader | Self::PauseNode)
    }

    /// Returns `true` if no transfer may fail during the fault.
    pub fn spares_transfers(self) -> bool {
        matches!(self, Self::Distant | Self::Certificate | Self::NoFault)
    }
}

/// State of a fault that has been injected and not yet reverted.
#[derive(Default)]
pub struct ActiveFault {
    /// Indexes of the affected nodes.
    pub affected: Vec<usize>,
    /// Nodes that cannot serve clients while the fault is active.
    pub down: Vec<usize>,
    /// Nodes that were down during the injection and are serving again.
    pub restarted: Vec<usize>,
    /// Pairs of nodes that cannot reach each other.
    pub partitioned: Vec<(usize, usize)>,
    /// Nodes that are allowed to exit because of the fault.
    pub may_exit: Vec<usize>,
    /// Nodes that must exit, because anything they acknowledged from now on could be lost.
    pub must_exit: Vec<usize>,
    /// Violations during the injection: operations that a node should have completed but did not.
    pub violations: Vec<Violation>,
    /// Steps that revert the fault, executed in reverse order.
    pub undo: Vec<UndoStep>,
    /// Number of packets or chunks that hit the link fault. Set when the links are restored.
    pub link_hits: Option<u64>,
}

/// Step that reverts a fault. Killed nodes are restarted without one.
pub enum UndoStep {
    /// Restores all links.
    HealLinks,
    /// Detaches strace, so that system calls succeed again.
    DetachTracer(Child),
    /// Restarts a node to return it to a clean state.
    Restart(usize),
    /// Resets a node's clock offset in a single jump.
    ResetClock(usize),
    /// Frees the space on the disk with this index in the cluster's list.
    FreeSpace(usize),
    /// Unfreezes a disk.
    Thaw(usize),
    /// Joins a replacement for a removed node.
    Join(usize),
    /// Deletes the old host keys.
    FinishKeyRotation(HostKeyRotation),
}

/// Injects a fault. The caller must revert `fault` afterwards, even if this fails.
///
/// # Errors
/// Fails if the harness cannot inject the fault.
pub fn inject(
    nemesis: Nemesis,
    cluster: &Cluster,
    rng: &mut SimRng,
    fault: &mut ActiveFault,
) -> Result<(), HarnessError> {
    let count = cluster.nodes.len();
    let random_node = usize::try_from(rng.below(count as u64)).unwrap_or(0);
    let leader = || cluster.leader().unwrap_or(random_node);

    match nemesis {
        Nemesis::KillLeader | Nemesis::DistantKillLeader => *fault = kill(cluster, vec![leader()]),
        Nemesis::KillNode => *fault = kill(cluster, vec![random_node]),
        Nemesis::KillMinority => *fault = kill(cluster, links::minority(count, leader())),
        Nemesis::KillAll => *fault = kill(cluster, (0..count).collect()),
        Nemesis::PauseLeader => *fault = pause(cluster, leader()),
        Nemesis::PauseNode => *fault = pause(cluster, random_node),
        Nemesis::PartitionLeader | Nemesis::PartitionHalves | Nemesis::PartitionOneWay => {
            links::partition_leader(nemesis, cluster, leader(), fault)?;
        }
        Nemesis::PartitionRing | Nemesis::Loss | Nemesis::SlowLinks | Nemesis::LinkLatency => {
            links::degrade_links(nemesis, cluster, rng, fault)?;
        }
        Nemesis::RollingRestart => rolling_restart(cluster, fault)?,
        Nemesis::FailedFsync => syscall_faults::failed_fsync(cluster, leader(), fault)?,
        Nemesis::Eio => syscall_faults::eio(cluster, random_node, rng, fault)?,
        Nemesis::EioFiles => syscall_faults::eio_files(cluster, rng, fault)?,
        Nemesis::StalledStorage => stalled_storage(cluster, fault)?,
        Nemesis::FullDisk => full_disk(cluster, random_node, rng, fault)?,
        Nemesis::ClockJump => clock_jump(cluster, random_node, rng, fault)?,
        Nemesis::Membership => *fault = remove_member(cluster, random_node, rng).unwrap_or_else(failed_injection),
        Nemesis::DestroyNode => *fault = destroy_node(cluster, random_node, rng)?,
        Nemesis::Certificate => *fault = rotate_keys(cluster, random_node, rng).unwrap_or_else(failed_injection),
        Nemesis::Learners => *fault = swap_roles_and_kill(cluster, rng).unwrap_or_else(failed_injection),
        Nemesis::Distant | Nemesis::NoFault => {}
    }

    Ok(())
}

/// Reports an operation that a node should have completed as a violation rather than a harness error.
fn availability_violation(error: impl ToString) -> Violation {
    Violation::new("recovery-time", error)
}

/// Returns the state of a fault that could not be injected because the cluster failed a request.
fn failed_injection(error: HarnessError) -> ActiveFault {
    ActiveFault {
        violations: vec![availability_violation(error)],
        ..ActiveFault::default()
    }
}

/// Sends SIGKILL to `nodes`.
pub fn kill(cluster: &Cluster, nodes: Vec<usize>) -> ActiveFault {
    nodes.iter().for_each(|index| cluster.nodes[*index].kill());
    ActiveFault {
        affected: nodes.clone(),
        down: nodes,
        ..ActiveFault::default()
    }
}

/// Sends SIGSTOP to a node.
pub fn pause(cluster: &Cluster, index: usize) -> ActiveFault {
    cluster.nodes[index].signal(Signal::STOP);
    ActiveFault {
        affected: vec![index],
        down: vec![index],
        ..ActiveFault::default()
    }
}

fn rolling_restart(cluster: &Cluster, fault: &mut ActiveFault) -> Result<(), HarnessError> {
    for (index, node) in cluster.nodes.iter().enumerate() {
        fault.affected.push(index);
        fault.down.push(index);
        fault.violations.extend(node.stop().err().map(availability_violation));
        cluster.spawn(index, &[])?;
        fault
            .violations
            .extend(cluster.wait_ready(index).err().map(availability_violation));
        std::thread::sleep(Duration::from_millis(500));
    }
    Ok(())
}

/// Shifts a node's clock by an hour, either while it runs or across a restart. The node must keep serving by the other
/// nodes' time, while its journal shows the shifted clock.
fn clock_jump(cluster: &Cluster, index: usize, rng: &mut SimRng, fault: &mut ActiveFault) -> Result<(), HarnessError> {
    let jump = if rng.below(2) == 0 { 3_600 } else { -3_600 };
    let restarts = rng.below(2) == 0;
    let node = &cluster.nodes[index];
    let clocks = cluster.clocks.as_ref();
    let clocks = clocks.ok_or("the cluster was started without fake clocks")?;
    fault.affected = vec![index];
    fault.undo = vec![UndoStep::ResetClock(index)];
    if restarts {
        node.kill();
    }
    clocks.set_offset(&node.name, jump)?;
    if restarts {
        cluster.spawn(index, &[])?;
        fault.restarted = vec![index];
        fault
            .violations
            .extend(cluster.wait_ready(index).err().map(availability_violation));
    }
    if fault.violations.is_empty() {
        clocks::wait_for_offset(&node.data, jump)?;
    }
    Ok(())
}

/// Freezes the first disk, which is the storage's. Only writers to the storage may block.
fn stalled_storage(cluster: &Cluster, fault: &mut ActiveFault) -> Result<(), HarnessError> {
    let storage = cluster.disks.first().ok_or("the storage has no dedicated disk")?;
    fault.undo = vec![UndoStep::Thaw(0)];
    storage.freeze()
}

/// Fills the storage's disk (the first one) or a node's disk. A node must keep serving on a full disk, and is sometimes
/// restarted on it.
fn full_disk(
    cluster: &Cluster,
    random_node: usize,
    rng: &mut SimRng,
    fault: &mut ActiveFault,
) -> Result<(), HarnessError> {
    let storage = rng.below(3) == 0;
    let disk = if storage { 0 } else { random_node + 1 };
    let full = cluster.disks.get(disk).ok_or("the nodes have no dedicated disks")?;
    fault.undo = vec![UndoStep::FreeSpace(disk)];
    full.fill()?;
    if !storage {
        fault.affected = vec![random_node];
        if rng.below(2) == 0 {
            fault.down = vec![random_node];
            cluster.nodes[random_node].kill();
            cluster.spawn(random_node, &[])?;
        }
    }
    Ok(())
}

/// Returns an error message if a node that uses `disk` does not see it as full. Nodes that have exited are skipped;
/// they are reported separately.
fn full_disk_not_visible(cluster: &Cluster, disk: usize) -> Option<String> {
    let full = cluster.disks.get(disk)?;
    let uses_disk = |index: usize| disk == 0 || disk == index + 1;
    let mut nodes = cluster.nodes.iter().enumerate().filter(|(index, _)| uses_disk(*index));
    let sees_full_disk = |node: &Node| node.has_exited() || node.pid().is_none_or(|pid| full.is_filled_for(pid));
    let (_, node) = nodes.find(|(_, node)| !sees_full_disk(node))?;
    Some(format!("{} did not see the full disk", node.name))
}

fn remove_member(cluster: &Cluster, random_node: usize, rng: &mut SimRng) -> Result<ActiveFault, HarnessError> {
    let via = random_other_node(cluster, random_node, rng);
    changes::remove(cluster, random_node, via)?;
    Ok(ActiveFault {
        affected: vec![random_node],
        down: vec![random_node],
        may_exit: vec![random_node],
        undo: vec![UndoStep::Join(random_node)],
        ..ActiveFault::default()
    })
}

/// Destroys a node that has undelivered events, and removes it from the cluster.
fn destroy_node(cluster: &Cluster, index: usize, rng: &mut SimRng) -> Result<ActiveFault, HarnessError> {
    cluster.events.set_down(true);
    std::thread::sleep(OUTAGE_BEFORE_DESTRUCTION);
    let destroyed = cluster.events.destroy(&cluster.nodes[index]);
    cluster.events.set_down(false);
    destroyed?;
    Ok(remove_member(cluster, index, rng).unwrap_or_else(failed_injection))
}

/// Kills a new learner and a voter. The other voters have a quorum only if the learner does not count.
fn swap_roles_and_kill(cluster: &Cluster, rng: &mut SimRng) -> Result<ActiveFault, HarnessError> {
    let promoted = changes::find_learner(cluster)?;
    let demoted = random_other_node(cluster, promoted, rng);
    changes::change_role(cluster, promoted, "promote")?;
    changes::change_role(cluster, demoted, "demote")?;
    Ok(kill(cluster, vec![demoted, random_other_node(cluster, demoted, rng)]))
}

fn rotate_keys(cluster: &Cluster, random_node: usize, rng: &mut SimRng) -> Result<ActiveFault, HarnessError> {
    let rotation = HostKeyRotation::start(cluster, random_node, rng)?;
    Ok(ActiveFault {
        undo: vec![UndoStep::FinishKeyRotation(rotation)],
        ..ActiveFault::default()
    })
}

fn random_other_node(cluster: &Cluster, index: usize, rng: &mut SimRng) -> usize {
    let count = cluster.nodes.len();
    let step = 1 + usize::try_from(rng.below(count.saturating_sub(1) as u64)).unwrap_or(0);
    (index + step) % count
}

impl ActiveFault {
    /// Reverts the fault, so that every node is running and every link works. Attempts every step even if an earlier
    /// one fails.
    ///
    /// Appends to `violations` the operations that nodes failed to complete, unexpected exits, and required exits that
    /// did not happen.
    ///
    /// # Errors
    /// Returns the first error of the harness itself.
    pub fn revert(
        &mut self,
        cluster: &Cluster,
        rng: &mut SimRng,
        violations: &mut Vec<Violation>,
    ) -> Result<(), HarnessError> {
        violations.append(&mut self.violations);
        violations.extend(self.unexpected_exits(cluster));
        violations.extend(self.missing_exits(cluster));

        let disk = |index: usize| cluster.disks.get(index).ok_or_else(|| harness_error!("no such disk"));
        let mut results: Vec<Result<(), HarnessError>> = Vec::new();
        for undo in self.undo.drain(..).rev() {
            results.push(match undo {
                UndoStep::HealLinks => cluster.net.heal().map(|link_hits| self.link_hits = Some(link_hits)),
                UndoStep::DetachTracer(tracer) => {
                    syscall_faults::detach(tracer);
                    Ok(())
                }
                UndoStep::Restart(index) => {
                    cluster.nodes[index].kill();
                    Ok(())
                }
                UndoStep::ResetClock(index) => {
                    let clocks = cluster.clocks.as_ref();
                    clocks.map_or(Ok(()), |clocks| clocks.set_offset(&cluster.nodes[index].name, 0))
                }
                UndoStep::FreeSpace(index) => {
                    let not_visible = full_disk_not_visible(cluster, index);
                    disk(index)
                        .and_then(Disk::free)
                        .and(not_visible.map_or(Ok(()), |message| Err(message.into())))
                }
                UndoStep::Thaw(index) => disk(index).and_then(Disk::thaw),
                UndoStep::Join(index) => {
                    let joined = changes::join_replacement(cluster, index, random_other_node(cluster, index, rng));
                    violations.extend(joined.err().map(availability_violation));
                    Ok(())
                }
                UndoStep::FinishKeyRotation(rotation) => {
                    violations.extend(rotation.finish(cluster).err().map(availability_violation));
                    Ok(())
                }
            });
        }

        for (index, node) in cluster.nodes.iter().enumerate() {
            node.signal(Signal::CONT);
            if node.pid().is_none() || node.has_exited() {
                node.kill();
                results.push(cluster.spawn(index, &[]));
            }
        }

        results.into_iter().collect()
    }

    /// Returns a violation for each node that exited although the fault does not allow it.
    pub fn unexpected_exits(&self, cluster: &Cluster) -> Vec<Violation> {
        let nodes = cluster.nodes.iter().enumerate();
        let exited = nodes.filter(|(index, node)| node.has_exited() && !self.may_exit.contains(index));
        exited.map(|(_, node)| exit_violation(node)).collect()
    }

    fn missing_exits(&self, cluster: &Cluster) -> Vec<Violation> {
        let deadline = Instant::now() + EXIT_TIMEOUT;
        let still_running = |node: &&Node| {
            while !node.has_exited() && Instant::now() < deadline {
                std::thread::sleep(PROBE_INTERVAL);
            }
            !node.has_exited()
        };
        let nodes = self.must_exit.iter().map(|index| &cluster.nodes[*index]);
        let message = |node: &Node| format!("{} is still running after failing to sync its log", node.name);
        nodes
            .filter(still_running)
            .map(|node| Violation::new("acknowledged", message(node)))
            .collect()
    }
}

fn exit_violation(node: &Node) -> Violation {
    let log = std::fs::read_to_string(&node.log).unwrap_or_default();
    let last_line = log.lines().last().unwrap_or_default();
    let status = node.exit_status().map(|status| status.to_string()).unwrap_or_default();
    let message = format!("{} exited unexpectedly ({status}): {last_line}", node.name);
    Violation::new("no-crash", message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_nemesis_is_listed_with_unique_name() {
        let names: std::collections::BTreeSet<String> = Nemesis::ALL.iter().map(|nemesis| nemesis.name()).collect();
        assert_eq!(names.len(), Nemesis::ALL.len());
        assert_eq!(<Nemesis as clap::ValueEnum>::value_variants().len(), Nemesis::ALL.len());
    }

    #[test]
    fn revert_attempts_every_step_and_returns_first_error() {
        let mut fault = ActiveFault {
            undo: vec![UndoStep::HealLinks, UndoStep::Thaw(1), UndoStep::FreeSpace(2)],
            ..ActiveFault::default()
        };
        let result = fault.revert(&Cluster::default(), &mut SimRng::new(1), &mut Vec::new());
        assert_eq!(result, Err(harness_error!("no such disk")));
        assert_eq!(fault.link_hits, Some(0), "the links were not restored");
    }

    #[test]
    fn partial_injection_records_undo_steps() {
        let mut cluster = Cluster::default();
        cluster.nodes.push(Node::default());
        // These seeds cover both failing writes and failing reads.
        for seed in 0..8 {
            let mut fault = ActiveFault::default();
            assert!(inject(Nemesis::Eio, &cluster, &mut SimRng::new(seed), &mut fault).is_err());
            assert!(matches!(fault.undo[..], [UndoStep::Restart(0)]), "seed {seed}");
        }
    }
}
