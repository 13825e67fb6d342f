//! Faults for simulated runs. Each fault is injected, lasts for a while, and ends when the whole cluster is healed.

use std::time::Duration;

use argosy_cluster::sim::HarnessError;
use argosy_cluster::sim::{SimCluster, SimRng, now, sleep};

use super::limits::{MEMBERSHIP_TIMEOUT, SYNC_LATENCY};
use super::machine::Registers;

/// A kind of fault, including its target where relevant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// The leader loses power.
    LeaderLosesPower,
    /// The leader's process is killed.
    LeaderKilled,
    /// A random node loses power.
    NodeLosesPower,
    /// All nodes lose power.
    AllLosePower,
    /// The leader is paused and later resumed.
    LeaderPaused,
    /// A random node is paused and later resumed.
    NodePaused,
    /// The leader is isolated from all other nodes.
    LeaderIsolated,
    /// A random node is isolated from all other nodes.
    NodeIsolated,
    /// Messages from the leader are dropped, but it still receives messages.
    LeaderOutboundBlocked,
    /// Messages to the leader are dropped, but it can still send messages.
    LeaderInboundBlocked,
    /// The cluster is partitioned into a majority and a minority that contains the leader.
    PartitionHalves,
    /// Each node can reach only its neighbours in a ring.
    PartitionRing,
    /// Random messages are dropped.
    Loss,
    /// Random messages are delayed, so that they arrive out of order.
    Reorder,
    /// Message latency increases.
    Delay,
    /// A random node's disk syncs slowly.
    SlowDisk,
    /// The leader's disk stalls.
    StalledDisk,
    /// The storage stalls on all nodes.
    StalledStorage,
    /// Clocks run at different rates.
    ClockSkew,
    /// Leadership is transferred to a random node.
    LeadershipTransfer,
    /// A node is removed and a new one joins.
    NodeReplacement,
    /// A follower is demoted, and a random learner is promoted in its place.
    RoleChange,
    /// All nodes take snapshots under load.
    Snapshots,
}

impl Fault {
    /// All faults.
    pub const ALL: [Self; 23] = [
        Self::LeaderLosesPower,
        Self::LeaderKilled,
        Self::NodeLosesPower,
        Self::AllLosePower,
        Self::LeaderPaused,
        Self::NodePaused,
        Self::LeaderIsolated,
        Self::NodeIsolated,
        Self::LeaderOutboundBlocked,
        Self::LeaderInboundBlocked,
        Self::PartitionHalves,
        Self::PartitionRing,
        Self::Loss,
        Self::Reorder,
        Self::Delay,
        Self::SlowDisk,
        Self::StalledDisk,
        Self::StalledStorage,
        Self::ClockSkew,
        Self::LeadershipTransfer,
        Self::NodeReplacement,
        Self::RoleChange,
        Self::Snapshots,
    ];

    /// Returns `true` if this fault alone must not cause a leader change.
    pub fn preserves_leader(self) -> bool {
        matches!(self, Self::StalledStorage | Self::Snapshots)
    }

    /// Returns the variant name in kebab case.
    pub fn name(self) -> String {
        let name = format!("{self:?}");
        let mut kebab = String::new();
        for (index, letter) in name.chars().enumerate() {
            if letter.is_uppercase() && index > 0 {
                kebab.push('-');
            }
            kebab.push(letter.to_ascii_lowercase());
        }
        kebab
    }
}

/// Injects a fault.
pub async fn inject(fault: Fault, cluster: &SimCluster, rng: &mut SimRng, next_id: &mut u64) {
    let all = cluster.ids();
    let random_node = rng.pick(&all).copied().unwrap_or(1);
    let leader = cluster.leader().unwrap_or(random_node);
    let others: Vec<u64> = all.iter().copied().filter(|id| *id != leader).collect();

    match fault {
        Fault::LeaderLosesPower => cluster.crash(leader, true),
        Fault::LeaderKilled => cluster.crash(leader, false),
        Fault::NodeLosesPower => cluster.crash(random_node, true),
        Fault::AllLosePower => all.iter().for_each(|id| cluster.crash(*id, true)),
        Fault::LeaderPaused => cluster.pause(leader),
        Fault::NodePaused => cluster.pause(random_node),
        Fault::LeaderIsolated => cluster.net.isolate(leader),
        Fault::NodeIsolated => cluster.net.isolate(random_node),
        Fault::LeaderOutboundBlocked => others.iter().for_each(|id| cluster.net.cut_one_way(leader, *id)),
        Fault::LeaderInboundBlocked => others.iter().for_each(|id| cluster.net.cut_one_way(*id, leader)),
        Fault::PartitionHalves => {
            let followers = others.iter().take(all.len().div_ceil(2).saturating_sub(2));
            let minority: Vec<u64> = followers.copied().chain([leader]).collect();
            cut_links(cluster, |from, to| minority.contains(&from) != minority.contains(&to));
        }
        Fault::PartitionRing => {
            let position = |id| all.iter().position(|node| *node == id).unwrap_or(0);
            let count = all.len();
            cut_links(cluster, |from, to| {
                let distance = position(from).abs_diff(position(to));
                // A ring of three nodes is fully connected, so cut one link instead.
                if count > 3 {
                    distance != 1 && distance != count - 1
                } else {
                    distance == 2
                }
            });
        }
        Fault::Loss => cluster.net.set_loss_percent(5 + rng.below(30)),
        Fault::Reorder => cluster.net.set_delay_percent(10 + rng.below(40)),
        Fault::Delay => cluster.net.set_jitter(Duration::from_millis(20 + rng.below(200))),
        Fault::SlowDisk => with_disk(cluster, random_node, |disk| {
            disk.set_sync_latency(Duration::from_millis(50 + 250 * (random_node % 2)));
        }),
        Fault::StalledDisk => with_disk(cluster, leader, |disk| disk.set_stalled(true)),
        Fault::StalledStorage => {
            for id in all {
                with_disk(cluster, id, |disk| disk.set_storage_stalled(true));
                drop(cluster.snapshot(id).await);
            }
        }
        Fault::ClockSkew => all
            .iter()
            .for_each(|id| cluster.set_clock_rate(*id, 850 + rng.below(300))),
        Fault::LeadershipTransfer => drop(cluster.transfer_leadership(leader, random_node).await),
        Fault::NodeReplacement => {
            let removed = rng.pick(&others).copied().unwrap_or(random_node);
            *next_id += 1;
            replace(cluster, leader, removed, *next_id).await;
        }
        Fault::RoleChange => swap_roles(cluster, leader, rng).await,
        Fault::Snapshots => {
            for id in all {
                drop(cluster.snapshot(id).await);
            }
        }
    }
}

fn with_disk(cluster: &SimCluster, id: u64, change: impl Fn(&argosy_cluster::sim::SimDisk)) {
    if let Some(disk) = cluster.disk(id) {
        change(&disk);
    }
}

fn cut_links(cluster: &SimCluster, should_cut: impl Fn(u64, u64) -> bool) {
    for from in cluster.ids() {
        for to in cluster.ids() {
            if should_cut(from, to) {
                cluster.net.cut_one_way(from, to);
            }
        }
    }
}

/// Clears all faults and restarts stopped nodes.
///
/// # Errors
/// Fails if a node does not start.
pub async fn heal(cluster: &SimCluster) -> Result<(), HarnessError> {
    cluster.net.heal();
    for id in cluster.ids() {
        cluster.resume(id);
        cluster.set_clock_rate(id, 1_000);
        with_disk(cluster, id, |disk| {
            disk.set_stalled(false);
            disk.set_storage_stalled(false);
            disk.set_sync_latency(SYNC_LATENCY);
        });
        if !cluster.is_up(id) {
            cluster.start(id).await?;
        }
    }
    Ok(())
}

/// Demotes a follower and promotes a learner, which may be the same node.
async fn swap_roles(cluster: &SimCluster, leader: u64, rng: &mut SimRng) {
    let Some(status) = cluster.status(leader) else { return };
    let followers: Vec<u64> = status.voters.iter().copied().filter(|id| *id != leader).collect();
    let Some(demoted) = rng.pick(&followers).copied() else {
        return;
    };
    let result = cluster.demote(leader, demoted).await;
    sleep(Duration::from_millis(rng.below(1_000))).await;
    let mut learners = status.members;
    // If the demotion may have failed, promoting another node could add a voter.
    learners.retain(|id| *id == demoted || (result.is_ok() && !status.voters.contains(id)));
    finish_joining(cluster, rng.pick(&learners).copied().unwrap_or(demoted), true).await;
}

/// Permanently removes a member, and adds a node with a new ID and the same role.
async fn replace(cluster: &SimCluster, leader: u64, removed: u64, new_id: u64) {
    let is_voter = cluster
        .status(leader)
        .is_none_or(|status| status.voters.contains(&removed));
    let deadline = now() + MEMBERSHIP_TIMEOUT;
    let mut via = leader;
    while cluster.remove(via, removed).await.is_err() && now() < deadline {
        sleep(Duration::from_millis(100)).await;
        via = cluster.leaders().last().copied().unwrap_or(via);
    }
    let is_removed = cluster
        .status(via)
        .is_some_and(|status| !status.members.contains(&removed));
    if !is_removed {
        return;
    }
    cluster.destroy_node(removed);
    cluster.add_node::<Registers<2>>(new_id);
    drop(cluster.start(new_id).await);
    finish_joining(cluster, new_id, is_voter).await;
}

/// Makes a node a voter or a learner, resuming from whichever step of joining it has reached.
pub async fn finish_joining(cluster: &SimCluster, new_id: u64, is_voter: bool) {
    let deadline = now() + MEMBERSHIP_TIMEOUT;
    while now() < deadline {
        if let Some(via) = cluster.leaders().last().copied()
            && let Some(status) = cluster.status(via)
        {
            if status.voters.contains(&new_id) || (!is_voter && status.members.contains(&new_id)) {
                return;
            }
            if !status.members.contains(&new_id) {
                drop(cluster.add_learner(via, new_id).await);
            } else {
                drop(cluster.promote(via, new_id).await);
            }
        }
        sleep(Duration::from_millis(100)).await;
    }
}
