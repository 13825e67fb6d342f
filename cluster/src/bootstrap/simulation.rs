//! Runs the bootstrap protocol under seeded schedules: any order of starts and messages, lost messages, partitions, crashes,
//! lost disks, and machines that still run after they were replaced. Raft is reduced to its quorum rule.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;

use super::protocol::{Applicant, BallotV1, Decision, ReplyV1, RequestV1};
use crate::sim::SimRng;
use crate::{NodeId, PeerAddress};

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Down,
    Empty,
    /// The node has decided, and its port is closed.
    Creating,
    Running,
}

struct Machine {
    slot: usize,
    ballot: BallotV1,
    stage: Stage,
    /// The index of the cluster whose data is on the disk.
    cluster: Option<usize>,
}

struct World {
    random: SimRng,
    /// Every machine there has been. Its index is also its node ID.
    machines: Vec<Machine>,
    /// The machine that each address leads to.
    named: Vec<usize>,
    /// The voters of each cluster.
    clusters: Vec<BTreeSet<usize>>,
    /// The founder of each cluster and the machines that voted for it.
    founders: Vec<BTreeSet<usize>>,
    isolated: Option<usize>,
    is_lossy: bool,
}

fn address(slot: usize) -> PeerAddress {
    format!("node-{slot}:7400").parse().unwrap()
}

impl World {
    fn applicant(&self, machine: usize) -> Applicant {
        let slot = self.machines[machine].slot;
        Applicant {
            name: format!("node-{slot}"),
            address: address(slot),
            peers: (0..self.named.len()).map(address).collect(),
        }
    }

    fn add_machine(&mut self, slot: usize) {
        let disk = (self.machines.len() as u128).to_be_bytes();
        self.named[slot] = self.machines.len();
        self.machines.push(Machine {
            slot,
            ballot: BallotV1 { disk, founder: None },
            stage: Stage::Down,
            cluster: None,
        });
    }

    fn reaches(&self, from: usize, to: usize) -> bool {
        let slot = self.machines[from].slot;
        let other = self.machines[to].slot;
        from == to || (self.named[other] == to && ![Some(slot), Some(other)].contains(&self.isolated))
    }

    fn has_quorum(&self, member: usize) -> bool {
        let voters = &self.clusters[self.machines[member].cluster.unwrap()];
        let is_up = |voter: &&usize| self.machines[**voter].stage == Stage::Running && self.reaches(member, **voter);
        2 * voters.iter().filter(is_up).count() > voters.len()
    }

    fn deliver(&mut self, from: usize, peer: &PeerAddress, request: &RequestV1) -> Option<ReplyV1> {
        let to = self.named[(0..).find(|slot| address(*slot) == *peer)?];
        if !self.reaches(from, to) || (self.is_lossy && self.random.below(10) == 0) {
            return None;
        }

        let applicant = self.applicant(to);
        let slot = self.machines[from].slot;
        match (self.machines[to].stage, self.machines[to].cluster, request) {
            (Stage::Empty, ..) => Some(applicant.answer(&mut self.machines[to].ballot, request)),
            (Stage::Running, Some(cluster), RequestV1::Query { .. }) => Some(ReplyV1::Member {
                cluster: [cluster as u8; 16],
                former: (self.clusters[cluster].iter())
                    .find(|voter| self.machines[**voter].slot == slot)
                    .map(|voter| NodeId(*voter as u64)),
            }),
            (Stage::Running, Some(cluster), RequestV1::Admit { former }) if self.has_quorum(to) => {
                if let Some(former) = former.map(|id| id.0 as usize) {
                    if self.machines[former].stage == Stage::Running && self.reaches(to, former) {
                        return None;
                    }
                    self.clusters[cluster].remove(&former);
                }
                Some(ReplyV1::Token(to.to_string()))
            }
            _ => None,
        }
    }

    fn create(&mut self, machine: usize, decision: Decision) {
        let cluster = match decision {
            Decision::Init => {
                self.check_init(machine);
                self.clusters.push(BTreeSet::new());
                Some(self.clusters.len() - 1)
            }
            Decision::Join(token) => {
                let member: usize = token.parse().unwrap();
                let is_up = self.machines[member].stage == Stage::Running && self.reaches(machine, member);
                if is_up && self.has_quorum(member) {
                    self.machines[member].cluster
                } else {
                    None
                }
            }
        };
        if let Some(cluster) = cluster {
            self.clusters[cluster].insert(machine);
        }
        self.machines[machine].cluster = cluster;
        self.machines[machine].stage = if cluster.is_some() { Stage::Running } else { Stage::Down };
    }

    /// Only machines that know nothing of any other cluster may create one, and that takes a new disk at every address.
    fn check_init(&mut self, founder: usize) {
        let disk = self.machines[founder].ballot.disk;
        let has_voted = |machine: &usize| self.machines[*machine].ballot.founder == Some(disk);
        let disks = BTreeSet::from_iter((0..self.machines.len()).filter(has_voted).chain([founder]));
        let slots = BTreeSet::from_iter(disks.iter().map(|machine| self.machines[*machine].slot));
        assert_eq!(slots.len(), self.named.len(), "a peer was outvoted");
        assert!(
            self.founders.iter().all(|other| other.is_disjoint(&disks)),
            "two clusters"
        );
        self.founders.push(disks);
    }
}

async fn pause(world: &RefCell<World>) {
    let mut turns = world.borrow_mut().random.below(4);
    let count_down = |_: &mut Context<'_>| match turns.checked_sub(1) {
        Some(left) => {
            turns = left;
            Poll::Pending
        }
        None => Poll::Ready(()),
    };
    std::future::poll_fn(count_down).await;
}

async fn run_node(world: Rc<RefCell<World>>, machine: usize) {
    let world = &*world;
    let applicant = world.borrow().applicant(machine);
    let disk = world.borrow().machines[machine].ballot.disk;

    let ask = |peer: PeerAddress, request: RequestV1| async move {
        pause(world).await;
        let reply = world.borrow_mut().deliver(machine, &peer, &request);
        pause(world).await;
        let world = &mut *world.borrow_mut();
        let reply = reply.ok_or_else(String::new)?;
        if world.is_lossy && world.random.below(10) == 0 {
            return Err(String::new());
        }
        Ok(reply)
    };

    let decision = loop {
        if let Ok(decision) = applicant.decide(disk, ask).await {
            break decision;
        }
        pause(world).await;
    };

    world.borrow_mut().machines[machine].stage = Stage::Creating;
    pause(world).await;
    world.borrow_mut().create(machine, decision);
}

struct Simulation {
    world: Rc<RefCell<World>>,
    /// The process on each machine, while it looks for a cluster.
    processes: Vec<Option<LocalBoxFuture<'static, ()>>>,
    is_gone: BTreeSet<usize>,
}

impl Simulation {
    fn new(seed: u64, nodes: usize) -> Self {
        let mut world = World {
            random: SimRng::new(seed),
            machines: Vec::new(),
            named: vec![0; nodes],
            clusters: Vec::new(),
            founders: Vec::new(),
            isolated: None,
            is_lossy: false,
        };
        (0..nodes).for_each(|slot| world.add_machine(slot));
        Self {
            world: Rc::new(world.into()),
            processes: (0..nodes).map(|_| None).collect(),
            is_gone: BTreeSet::new(),
        }
    }

    fn below(&self, bound: usize) -> usize {
        self.world.borrow_mut().random.below(bound as u64) as usize
    }

    fn crash(&mut self, machine: usize) {
        self.processes[machine] = None;
        self.world.borrow_mut().machines[machine].stage = Stage::Down;
    }

    /// Gives the address `slot` to a new machine. The old one keeps running if `survives`.
    fn replace(&mut self, slot: usize, survives: bool) {
        let old = self.world.borrow().named[slot];
        if !survives {
            self.crash(old);
            self.is_gone.insert(old);
        }
        self.world.borrow_mut().add_machine(slot);
        self.processes.push(None);
    }

    /// Starts a random machine, or lets it continue.
    fn step(&mut self) {
        let machine = self.below(self.processes.len());
        let (stage, cluster) = {
            let machine = &self.world.borrow().machines[machine];
            (machine.stage, machine.cluster)
        };
        if stage == Stage::Down && !self.is_gone.contains(&machine) {
            self.world.borrow_mut().machines[machine].stage = cluster.map_or(Stage::Empty, |_| Stage::Running);
            self.processes[machine] = cluster
                .is_none()
                .then(|| run_node(self.world.clone(), machine).boxed_local());
        } else if let Some(process) = &mut self.processes[machine]
            && process.poll_unpin(&mut Context::from_waker(Waker::noop())).is_ready()
        {
            self.processes[machine] = None;
        }
    }

    fn run_with_faults(&mut self, loses_disks: bool) {
        let nodes = self.world.borrow().named.len();
        let rarity = 10 << self.below(5);
        self.world.borrow_mut().is_lossy = true;
        for _ in 0..600 {
            let slot = self.below(nodes);
            match self.below(rarity) {
                0 => self.crash(self.below(self.processes.len())),
                1 => self.world.borrow_mut().isolated = (slot % 2 == self.processes.len() % 2).then_some(slot),
                2 => self.world.borrow_mut().isolated = None,
                3 if loses_disks => self.replace(slot, self.below(2) == 0),
                _ => self.step(),
            }
        }
    }

    /// Runs without faults, and returns the cluster of the machine at each address.
    fn settle(&mut self) -> Vec<Option<usize>> {
        self.world.borrow_mut().is_lossy = false;
        (0..1_000).for_each(|_| self.step());
        let world = self.world.borrow();
        world
            .named
            .iter()
            .map(|machine| world.machines[*machine].cluster)
            .collect()
    }

    fn isolate(&mut self, slot: Option<usize>) {
        self.world.borrow_mut().isolated = slot;
    }
}

#[test]
fn empty_nodes_form_one_cluster_and_a_lost_node_rejoins_it() {
    for seed in 0..300 {
        let nodes = [1, 3, 5][seed as usize % 3];
        let mut simulation = Simulation::new(seed, nodes);
        simulation.run_with_faults(false);
        simulation.isolate(None);
        assert_eq!(simulation.settle(), vec![Some(0); nodes], "seed {seed}");
        if nodes > 1 {
            for slot in 0..nodes {
                simulation.replace(slot, false);
                simulation.run_with_faults(false);
                simulation.isolate(None);
                assert_eq!(simulation.settle(), vec![Some(0); nodes], "seed {seed}");
                assert_eq!(simulation.world.borrow().clusters[0].len(), nodes, "seed {seed}");
            }
        }
    }
}

#[test]
fn empty_majority_waits_for_an_operator() {
    for seed in 0..300 {
        let mut simulation = Simulation::new(seed, 3);
        let survivor = seed as usize % 3;
        assert_eq!(simulation.settle(), [Some(0); 3]);
        (0..3)
            .filter(|slot| *slot != survivor)
            .for_each(|slot| simulation.replace(slot, false));
        simulation.run_with_faults(false);
        for isolated in [Some(survivor), None] {
            simulation.isolate(isolated);
            assert_eq!(simulation.settle().iter().flatten().count(), 1, "seed {seed}");
        }
        // This is what a recovery does.
        simulation.world.borrow_mut().clusters[0] = BTreeSet::from([survivor]);
        assert_eq!(simulation.settle(), [Some(0); 3], "seed {seed}");
    }
}

#[test]
fn no_disk_helps_to_create_two_clusters() {
    create_clusters_with_faults(400);
}

#[test]
#[ignore = "full: simulates for a minute"]
fn no_disk_helps_to_create_two_clusters_full_tier() {
    create_clusters_with_faults(3_000);
}

fn create_clusters_with_faults(seeds: u64) {
    let mut with_cluster = 0;
    for seed in 0..seeds {
        let mut simulation = Simulation::new(seed, 3);
        simulation.run_with_faults(true);
        simulation.isolate(None);
        simulation.settle();
        with_cluster += u64::from(!simulation.world.borrow().clusters.is_empty());
    }
    assert!(with_cluster > seeds / 2, "only {with_cluster} runs created a cluster");
}
