//! What is done to a real cluster, and how it is ended.
//!
//! When, and what is judged, is left to `fault_loop`; changes that an administrator makes are in `changes`, faults of links
//! in `links`, failing system calls in `syscall_faults`.

use std::process::Child;
use std::time::{Duration, Instant};

use argosy_cluster::harness_error;
use argosy_cluster::sim::{Dice, HarnessError};
use rustix::process::Signal;

use super::changes::{self, HostKeys};
use super::disk::Disk;
use super::{clocks, links, syscall_faults};
use crate::invariants::Broken;
use crate::live::cluster::{Cluster, Node};
use crate::live::limits::{ENDS_MAX, PROBE_EVERY};

/// A fault of a real cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Nemesis {
    /// SIGKILL for the leader.
    KillLeader,
    /// SIGKILL for some node.
    KillNode,
    /// SIGKILL for as many as a majority outlives, the leader among them.
    KillMinority,
    /// SIGKILL for all.
    KillAll,
    /// SIGSTOP for the leader.
    PauseLeader,
    /// SIGSTOP for some node.
    PauseNode,
    /// The leader alone.
    PartitionLeader,
    /// A majority, and a minority with the leader.
    PartitionHalves,
    /// Each node reaches its neighbours only.
    PartitionRing,
    /// The leader is not heard; it hears.
    PartitionOneWay,
    /// Packets are lost everywhere.
    Loss,
    /// Few bytes a second between any two nodes.
    SlowLinks,
    /// All that nodes say to one another comes late, as from a far datacenter.
    LateLinks,
    /// Each node is stopped and started, one after the other.
    RollingRestart,
    /// The leader's next fsyncs fail.
    FailedFsync,
    /// Some node's writes to its log fail, or it starts and cannot read its log.
    Eio,
    /// Writes or fsyncs of users' files fail on every node.
    EioFiles,
    /// The storage stands still for all nodes.
    StalledStorage,
    /// Some node's data folder, or the storage, is full to the last block.
    FullDisk,
    /// Some node's clock jumps by an hour.
    ClockJump,
    /// A member is removed for good, and another joins in its place.
    Membership,
    /// Host keys and their certificates are exchanged, with both keys shown for a while.
    Certificate,
    /// Nothing: what the load does by itself.
    Nothing,
}

impl Nemesis {
    /// All of them.
    pub const ALL: [Self; 23] = [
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
        Self::LateLinks,
        Self::RollingRestart,
        Self::FailedFsync,
        Self::Eio,
        Self::EioFiles,
        Self::StalledStorage,
        Self::FullDisk,
        Self::ClockJump,
        Self::Membership,
        Self::Certificate,
        Self::Nothing,
    ];

    /// The word for it in commands.
    pub fn name(self) -> String {
        let value = clap::ValueEnum::to_possible_value(&self);
        value.map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// How many seeds a long run gives it: most where the leader is lost.
    pub fn seeds(self) -> u64 {
        match self {
            Self::KillLeader | Self::PauseLeader | Self::PartitionLeader => 10,
            _ => 3,
        }
    }

    /// How many nodes a long run gives it: five where three show nothing but what another nemesis does.
    pub fn nodes(self) -> usize {
        match self {
            Self::KillMinority | Self::PartitionHalves => 5,
            _ => 3,
        }
    }

    /// Whether it needs every folder on a file system of its own.
    pub fn needs_disks(self) -> bool {
        matches!(self, Self::FullDisk | Self::StalledStorage)
    }

    /// Whether it needs clocks that can be set wrong.
    pub fn needs_clocks(self) -> bool {
        self == Self::ClockJump
    }

    /// Whether only the harness's own proxies can do it: the kernel's packet filter holds nothing back.
    pub fn needs_proxies(self) -> bool {
        self == Self::LateLinks
    }

    /// Whether some nodes do not reach others while it lasts.
    pub fn parts(self) -> bool {
        matches!(
            self,
            Self::PartitionLeader | Self::PartitionHalves | Self::PartitionRing | Self::PartitionOneWay
        )
    }

    /// Whether the leader leads on, and changes go on.
    pub fn spares_the_leader(self) -> bool {
        matches!(
            self,
            Self::LateLinks | Self::EioFiles | Self::StalledStorage | Self::Certificate | Self::Nothing
        )
    }

    /// Whether one node is lost, and all others are well.
    pub fn loses_a_node(self) -> bool {
        matches!(self, Self::KillLeader | Self::KillNode)
    }

    /// Whether it stops processes.
    pub fn pauses(self) -> bool {
        matches!(self, Self::PauseLeader | Self::PauseNode)
    }

    /// Whether no transfer may notice it.
    pub fn is_unnoticed(self) -> bool {
        matches!(self, Self::Certificate | Self::Nothing)
    }
}

/// A fault that goes on.
#[derive(Default)]
pub struct Begun {
    /// Whom it struck.
    pub struck: Vec<usize>,
    /// Nodes that cannot serve while it lasts.
    pub down: Vec<usize>,
    /// Nodes that could not serve while it began, and serve by now.
    pub restarted: Vec<usize>,
    /// Pairs of nodes that do not reach one another.
    pub apart: Vec<(usize, usize)>,
    /// Nodes that may end by themselves of it.
    pub may_end: Vec<usize>,
    /// Those of them that must: what they acknowledged from now on could be lost.
    pub must_end: Vec<usize>,
    /// What nodes did not do as it began, though nothing kept them from it.
    pub broken: Vec<Broken>,
    /// How it is ended, the last first.
    pub undo: Vec<Undo>,
    /// How much of what nodes said met the trouble of their links, once these work again.
    pub met: Option<u64>,
}

/// What is to be done at the end, besides starting what was killed.
pub enum Undo {
    /// Links work again.
    Links,
    /// System calls work again.
    Tracer(Child),
    /// A node starts anew to be as before.
    Restart(usize),
    /// A node's clock is right again, at once.
    Clock(usize),
    /// A disk, by its place in the cluster's list, has room.
    Room(usize),
    /// A disk answers again.
    Thaw(usize),
    /// A removed node is replaced.
    Join(usize),
    /// The old host keys are forgotten.
    Keys(HostKeys),
}

/// Begins it. Whatever comes of that, `begun` is to be ended.
///
/// # Errors
/// What the system said.
pub fn begin(nemesis: Nemesis, cluster: &Cluster, dice: &mut Dice, begun: &mut Begun) -> Result<(), HarnessError> {
    let count = cluster.nodes.len();
    let any = usize::try_from(dice.below(count as u64)).unwrap_or(0);
    let leader = || cluster.leader().unwrap_or(any);
    match nemesis {
        Nemesis::KillLeader => *begun = kill(cluster, vec![leader()]),
        Nemesis::KillNode => *begun = kill(cluster, vec![any]),
        Nemesis::KillMinority => *begun = kill(cluster, links::minority(count, leader())),
        Nemesis::KillAll => *begun = kill(cluster, (0..count).collect()),
        Nemesis::PauseLeader => *begun = pause(cluster, leader()),
        Nemesis::PauseNode => *begun = pause(cluster, any),
        Nemesis::PartitionLeader | Nemesis::PartitionHalves | Nemesis::PartitionOneWay => {
            links::begin_at_leader(nemesis, cluster, leader(), begun)?;
        }
        Nemesis::PartitionRing | Nemesis::Loss | Nemesis::SlowLinks | Nemesis::LateLinks => {
            links::begin(nemesis, cluster, dice, begun)?;
        }
        Nemesis::RollingRestart => rolling_restart(cluster, begun)?,
        Nemesis::FailedFsync => syscall_faults::failed_fsync(cluster, leader(), begun)?,
        Nemesis::Eio => syscall_faults::eio(cluster, any, dice, begun)?,
        Nemesis::EioFiles => syscall_faults::eio_files(cluster, dice, begun)?,
        Nemesis::StalledStorage => stalled_storage(cluster, begun)?,
        Nemesis::FullDisk => full_disk(cluster, any, dice, begun)?,
        Nemesis::ClockJump => clock_jump(cluster, any, dice, begun)?,
        Nemesis::Membership => *begun = membership(cluster, any, dice).unwrap_or_else(refused),
        Nemesis::Certificate => *begun = certificate(cluster, any, dice).unwrap_or_else(refused),
        Nemesis::Nothing => {}
    }
    Ok(())
}

/// What a node does not do, though it has all that it needs, is no fault of the harness.
fn not_done(error: impl ToString) -> Broken {
    Broken::new("back-again", error)
}

/// A fault that nodes did not let begin.
fn refused(error: HarnessError) -> Begun {
    Begun {
        broken: vec![not_done(error)],
        ..Begun::default()
    }
}

fn kill(cluster: &Cluster, nodes: Vec<usize>) -> Begun {
    nodes.iter().for_each(|at| cluster.nodes[*at].kill());
    Begun {
        struck: nodes.clone(),
        down: nodes,
        ..Begun::default()
    }
}

fn pause(cluster: &Cluster, at: usize) -> Begun {
    cluster.nodes[at].signal(Signal::STOP);
    Begun {
        struck: vec![at],
        down: vec![at],
        ..Begun::default()
    }
}

fn rolling_restart(cluster: &Cluster, begun: &mut Begun) -> Result<(), HarnessError> {
    for (at, node) in cluster.nodes.iter().enumerate() {
        begun.struck.push(at);
        begun.down.push(at);
        begun.broken.extend(node.stop().err().map(not_done));
        cluster.spawn(at, &[])?;
        begun.broken.extend(cluster.wait_ready(at).err().map(not_done));
        std::thread::sleep(Duration::from_millis(500));
    }
    Ok(())
}

/// A node's clock jumps by an hour: in the running process, or while it does not run. It serves, by the others' time; its
/// journal has that clock.
fn clock_jump(cluster: &Cluster, at: usize, dice: &mut Dice, begun: &mut Begun) -> Result<(), HarnessError> {
    let jump = if dice.below(2) == 0 { 3_600 } else { -3_600 };
    let restarts = dice.below(2) == 0;
    let (node, clocks) = (&cluster.nodes[at], cluster.clocks.as_ref());
    let clocks = clocks.ok_or("the nodes have no clocks of their own")?;
    begun.struck = vec![at];
    begun.undo = vec![Undo::Clock(at)];
    if restarts {
        node.kill();
    }
    clocks.set(&node.name, jump)?;
    if restarts {
        cluster.spawn(at, &[])?;
        begun.restarted = vec![at];
        begun.broken.extend(cluster.wait_ready(at).err().map(not_done));
    }
    if begun.broken.is_empty() {
        clocks::wait_seen(&node.data, jump)?;
    }
    Ok(())
}

/// The first disk is the storage's. What writes there waits; nothing else does.
fn stalled_storage(cluster: &Cluster, begun: &mut Begun) -> Result<(), HarnessError> {
    let storage = cluster.disks.first().ok_or("the storage has no disk of its own")?;
    begun.undo = vec![Undo::Thaw(0)];
    storage.freeze()
}

/// The first disk is the storage's. A node on a full disk serves; now and then it is also started there.
fn full_disk(cluster: &Cluster, any: usize, dice: &mut Dice, begun: &mut Begun) -> Result<(), HarnessError> {
    let storage = dice.below(3) == 0;
    let disk = if storage { 0 } else { any + 1 };
    let full = cluster.disks.get(disk).ok_or("the nodes have no disks of their own")?;
    begun.undo = vec![Undo::Room(disk)];
    full.fill()?;
    if !storage {
        begun.struck = vec![any];
        if dice.below(2) == 0 {
            begun.down = vec![any];
            cluster.nodes[any].kill();
            cluster.spawn(any, &[])?;
        }
    }
    Ok(())
}

/// Which node lives on this disk and does not see that it is full, if one does not. One that has ended sees nothing any
/// more, and is told as such.
fn unseen(cluster: &Cluster, disk: usize) -> Option<String> {
    let full = cluster.disks.get(disk)?;
    let lives_there = |at: usize| disk == 0 || disk == at + 1;
    let mut nodes = cluster.nodes.iter().enumerate().filter(|(at, _)| lives_there(*at));
    let sees = |node: &Node| node.has_ended() || node.pid().is_none_or(|pid| full.is_filled_for(pid));
    let (_, node) = nodes.find(|(_, node)| !sees(node))?;
    Some(format!("{} did not see the full disk", node.name))
}

fn membership(cluster: &Cluster, any: usize, dice: &mut Dice) -> Result<Begun, HarnessError> {
    let through = other_than(cluster, any, dice);
    changes::remove(cluster, any, through)?;
    Ok(Begun {
        struck: vec![any],
        down: vec![any],
        may_end: vec![any],
        undo: vec![Undo::Join(any)],
        ..Begun::default()
    })
}

fn certificate(cluster: &Cluster, any: usize, dice: &mut Dice) -> Result<Begun, HarnessError> {
    let keys = HostKeys::show_new(cluster, any, dice)?;
    Ok(Begun {
        undo: vec![Undo::Keys(keys)],
        ..Begun::default()
    })
}

fn other_than(cluster: &Cluster, at: usize, dice: &mut Dice) -> usize {
    let count = cluster.nodes.len();
    let step = 1 + usize::try_from(dice.below(count.saturating_sub(1) as u64)).unwrap_or(0);
    (at + step) % count
}

impl Begun {
    /// Ends it: every node runs again, every link works. `broken` gets what nodes did not do though they could, those
    /// that ended by themselves and may not, and those that must and did not. Each step is tried, whatever came of the
    /// others.
    ///
    /// # Errors
    /// What the system said first.
    pub fn end(&mut self, cluster: &Cluster, dice: &mut Dice, broken: &mut Vec<Broken>) -> Result<(), HarnessError> {
        broken.append(&mut self.broken);
        broken.extend(self.ended(cluster));
        broken.extend(self.going_on(cluster));
        let disk = |at: usize| {
            cluster
                .disks
                .get(at)
                .ok_or_else(|| harness_error!("there is no such disk"))
        };
        let mut done: Vec<Result<(), HarnessError>> = Vec::new();
        for undo in self.undo.drain(..).rev() {
            done.push(match undo {
                Undo::Links => cluster.net.heal().map(|met| self.met = Some(met)),
                Undo::Tracer(tracer) => {
                    syscall_faults::release(tracer);
                    Ok(())
                }
                Undo::Restart(at) => {
                    cluster.nodes[at].kill();
                    Ok(())
                }
                Undo::Clock(at) => {
                    let clocks = cluster.clocks.as_ref();
                    clocks.map_or(Ok(()), |clocks| clocks.set(&cluster.nodes[at].name, 0))
                }
                Undo::Room(at) => {
                    let unseen = unseen(cluster, at);
                    disk(at)
                        .and_then(Disk::free)
                        .and(unseen.map_or(Ok(()), |message| Err(message.into())))
                }
                Undo::Thaw(at) => disk(at).and_then(Disk::thaw),
                Undo::Join(at) => {
                    let joined = changes::join_anew(cluster, at, other_than(cluster, at, dice));
                    broken.extend(joined.err().map(not_done));
                    Ok(())
                }
                Undo::Keys(keys) => {
                    broken.extend(keys.forget_old(cluster).err().map(not_done));
                    Ok(())
                }
            });
        }
        for (at, node) in cluster.nodes.iter().enumerate() {
            node.signal(Signal::CONT);
            if node.pid().is_none() || node.has_ended() {
                node.kill();
                done.push(cluster.spawn(at, &[]));
            }
        }
        done.into_iter().collect()
    }

    /// The nodes that ended by themselves and may not.
    pub fn ended(&self, cluster: &Cluster) -> Vec<Broken> {
        let nodes = cluster.nodes.iter().enumerate();
        let ended = nodes.filter(|(at, node)| node.has_ended() && !self.may_end.contains(at));
        ended.map(|(_, node)| ended_by_itself(node)).collect()
    }

    fn going_on(&self, cluster: &Cluster) -> Vec<Broken> {
        let until = Instant::now() + ENDS_MAX;
        let goes_on = |node: &&Node| {
            while !node.has_ended() && Instant::now() < until {
                std::thread::sleep(PROBE_EVERY);
            }
            !node.has_ended()
        };
        let nodes = self.must_end.iter().map(|at| &cluster.nodes[*at]);
        let told = |node: &Node| format!("{} goes on, and could not sync its log", node.name);
        nodes
            .filter(goes_on)
            .map(|node| Broken::new("acknowledged", told(node)))
            .collect()
    }
}

fn ended_by_itself(node: &Node) -> Broken {
    let said = std::fs::read_to_string(&node.log).unwrap_or_default();
    let last = said.lines().last().unwrap_or_default();
    let status = node.status().map(|status| status.to_string()).unwrap_or_default();
    let what = format!("{} ended by itself ({status}): {last}", node.name);
    Broken::new("goes-on", what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_nemesis_has_its_own_name_and_is_in_the_list() {
        let names: std::collections::BTreeSet<String> = Nemesis::ALL.iter().map(|one| one.name()).collect();
        assert_eq!(names.len(), Nemesis::ALL.len());
        assert_eq!(<Nemesis as clap::ValueEnum>::value_variants().len(), Nemesis::ALL.len());
    }

    #[test]
    fn each_step_of_the_end_is_tried_whatever_came_of_the_others_and_the_first_error_is_told() {
        let mut begun = Begun {
            undo: vec![Undo::Links, Undo::Thaw(1), Undo::Room(2)],
            ..Begun::default()
        };
        let ended = begun.end(&Cluster::default(), &mut Dice::new(1), &mut Vec::new());
        assert_eq!(ended, Err(harness_error!("there is no such disk")));
        assert_eq!(begun.met, Some(0), "the links work again");
    }

    #[test]
    fn what_began_in_part_only_is_known_to_its_end() {
        let mut cluster = Cluster::default();
        cluster.nodes.push(Node::default());
        // Writes that fail, and reads.
        for seed in 0..8 {
            let mut begun = Begun::default();
            assert!(begin(Nemesis::Eio, &cluster, &mut Dice::new(seed), &mut begun).is_err());
            assert!(matches!(begun.undo[..], [Undo::Restart(0)]), "seed {seed}");
        }
    }
}
