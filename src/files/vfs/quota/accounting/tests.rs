//! Three nodes that share a simulated log and clock.

use argosy_model::catalog::Quota;
use argosy_model::catalog::tables::quota_usage::{QuotaOp, ScanNeed};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_model::units::ByteSize;
use futures_util::FutureExt;

use super::*;

const STEP: Duration = Duration::from_millis(5);
const STEPS_PER_SECOND: u32 = 200;

struct Node {
    accounting: Arc<QuotaAccounting>,
    /// Lags behind the log by a few steps.
    view: Arc<Mutex<Arc<View>>>,
    is_connected: bool,
    /// The report in flight, and whether it is in the log.
    sending: Option<(UsageReport, bool)>,
}

struct Simulation {
    log: View,
    clock: Clock,
    nodes: Vec<Node>,
    targets: Targets,
    steps: u32,
}

fn folder() -> StoragePath {
    StoragePath {
        storage: Name::parse("files").unwrap(),
        path: VirtualPath::parse(b"/alice").unwrap(),
    }
}

impl Simulation {
    fn start(bytes: u64, files: u64) -> Self {
        let clock = Clock::fixed(UnixMillis(0));
        let node = |_| {
            let view = Arc::new(Mutex::new(Arc::new(View::default())));
            let source = view.clone();
            let accounting = QuotaAccounting::new(Arc::new(move || source.lock().clone()), clock.clone());
            accounting.set_cluster(3, true);
            Node {
                accounting,
                view,
                is_connected: true,
                sending: None,
            }
        };
        let limit = Quota {
            size: Some(ByteSize(bytes)),
            files: Some(files),
        };
        let label = QuotaLabel {
            is_handed_over: false,
            tenant: None,
            limit,
            account: None,
        };
        let mut simulation = Self {
            nodes: (0..3).map(node).collect(),
            log: View::default(),
            clock,
            targets: [(folder(), label.clone())].into(),
            steps: 0,
        };
        simulation.apply(&QuotaOp::Track(label));
        simulation.scan(Amount::ZERO);
        simulation.wait(1);
        simulation
    }

    fn apply(&mut self, operation: &QuotaOp) {
        self.log.revision += 1;
        (self.log.operational.quotas).apply(&folder(), operation, self.log.revision, self.clock.now());
    }

    /// Advances the clock, and each connected node's report by one stage.
    fn step(&mut self) {
        self.steps += 1;
        self.clock.set(UnixMillis((STEP * self.steps).as_millis() as i64));
        for index in 0..3 {
            let node = &mut self.nodes[index];
            if !node.is_connected {
                continue;
            }
            let phase = self.steps + index as u32;
            let is_stale = node.view.lock().revision != self.log.revision;
            if is_stale && (phase.is_multiple_of(3) || matches!(node.sending, Some((_, true)))) {
                *node.view.lock() = Arc::new(self.log.clone());
            }
            match node.sending.take() {
                Some((_, true)) => node.accounting.acknowledge([&folder()].into_iter()),
                Some((report, false)) => {
                    node.sending = Some((report.clone(), true));
                    self.apply(&QuotaOp::Report(report));
                }
                None if phase.is_multiple_of(STEPS_PER_SECOND)
                    || node.accounting.report_due().now_or_never().is_some() =>
                {
                    node.sending = node
                        .accounting
                        .take_reports(false)
                        .pop()
                        .map(|(_, report)| (report, false));
                }
                None => {}
            }
        }
    }

    fn wait(&mut self, seconds: u32) {
        (0..seconds * STEPS_PER_SECOND).for_each(|_| self.step());
    }

    fn scan(&mut self, found: Amount) {
        let used_before = self.usage().used;
        let started_revision = self.log.revision;
        self.apply(&QuotaOp::Scanned {
            found,
            used_before,
            started_revision,
        });
    }

    fn usage(&self) -> Arc<FolderUsage> {
        self.log.operational.quotas.folders[&folder()].clone()
    }

    fn set_connected(&mut self, index: usize, is_connected: bool) {
        self.nodes[index].is_connected = is_connected;
        self.nodes[index].accounting.set_cluster(3, is_connected);
    }

    fn hold(&mut self, index: usize, size: u64) -> Result<Charge, Refusal> {
        let charge = self.nodes[index].accounting.charge(self.targets.clone());
        let started = self.steps;
        while !charge.try_hold(Amount::file(size), STEP * (self.steps - started))? {
            self.step();
        }
        Ok(charge)
    }

    fn upload(&mut self, index: usize, size: u64) -> Result<(), Refusal> {
        self.hold(index, size)?.settle(&self.targets, Some(Amount::file(size)));
        Ok(())
    }

    /// Runs one writer for each entry of `nodes`, which uploads files until one is refused. Returns their numbers.
    fn fill(&mut self, nodes: &[usize], size: u64) -> Vec<i64> {
        let start = |index: &usize| Some((self.nodes[*index].accounting.charge(self.targets.clone()), self.steps));
        let mut writers: Vec<_> = nodes.iter().map(start).collect();
        let mut counts = vec![0; nodes.len()];
        while writers.iter().any(Option::is_some) {
            for (writer, count) in writers.iter_mut().zip(&mut counts) {
                let Some((charge, started)) = writer else { continue };
                if *charge.held.lock() != Amount::ZERO {
                    charge.settle(&self.targets, Some(Amount::file(size)));
                    *count += 1;
                    *started = self.steps;
                } else if charge
                    .try_hold(Amount::file(size), STEP * (self.steps - *started))
                    .is_err()
                {
                    *writer = None;
                }
            }
            self.step();
        }
        counts
    }
}

#[test]
fn three_nodes_fill_a_quota_exactly_and_report_in_batches() {
    for (bytes, files) in [(300_000, 9999), (1 << 40, 3000)] {
        let mut simulation = Simulation::start(bytes, files);
        let counts = simulation.fill(&[0, 1, 2].repeat(4), 100);
        // The nodes can each claim a part of the last bytes, and so refuse each other. A later upload gets them.
        let count: i64 = counts.iter().sum();
        assert!((2998..=3000).contains(&count), "{counts:?}");
        assert_eq!(simulation.fill(&[1], 100), [3000 - count]);
        simulation.wait(5);
        let usage = simulation.usage();
        let writes = simulation.log.revision;
        assert_eq!((usage.used.bytes, usage.used.files), (300_000, 3000));
        assert!(usage.reservations.is_empty() && writes < 150, "{writes} {usage:?}");
        simulation.wait(100);
        assert_eq!(simulation.log.revision, writes, "an idle cluster writes nothing");
        assert!(simulation.nodes[0].accounting.state.lock().folders.is_empty());
    }
}

#[test]
fn one_node_can_use_all_that_remains_and_what_another_has_freed() {
    let mut simulation = Simulation::start(1000, 10);
    simulation.upload(0, 100).unwrap();
    simulation.upload(1, 900).unwrap();
    let refusal = simulation.upload(2, 1).unwrap_err();
    assert!(refusal.is_first && !refusal.is_files, "{refusal:?}");
    assert!(!simulation.upload(2, 1).unwrap_err().is_first);
    simulation.wait(5);
    let deleted = Amount::ZERO - Amount::file(900);
    simulation.nodes[0]
        .accounting
        .record(&simulation.targets, Some(deleted));
    (0..6).for_each(|_| simulation.step());
    simulation.upload(2, 900).unwrap();
}

#[test]
fn without_a_quorum_each_node_uses_its_share_and_catches_up() {
    let mut simulation = Simulation::start(1000, 1000);
    simulation.upload(0, 100).unwrap();
    simulation.wait(5);
    (0..3).for_each(|index| simulation.set_connected(index, false));
    assert_eq!(simulation.fill(&[0, 1, 2], 10), [30; 3]);
    simulation.wait(100);
    assert!(simulation.upload(1, 10).is_err(), "time grants no second share");
    (0..3).for_each(|index| simulation.set_connected(index, true));
    simulation.wait(2);
    assert_eq!(simulation.usage().used, Amount { bytes: 1000, files: 91 });
}

#[test]
fn an_isolated_node_exceeds_the_limit_by_at_most_its_share() {
    let mut simulation = Simulation::start(900, 1000);
    simulation.set_connected(2, false);
    assert_eq!(simulation.fill(&[0, 2], 10), [90, 30]);
    simulation.set_connected(2, true);
    simulation.wait(2);
    assert_eq!(simulation.usage().used.bytes, 1200);
    assert!(simulation.upload(1, 1).is_err());
}

#[test]
fn only_the_reservation_of_a_dead_node_is_reclaimed() {
    let mut simulation = Simulation::start(1000, 10);
    let _stalled = simulation.hold(0, 800).unwrap();
    simulation.wait(100);
    assert!(simulation.upload(1, 300).is_err());
    simulation.set_connected(0, false);
    simulation.wait(31);
    simulation.upload(1, 1000).unwrap();
    assert_eq!(simulation.usage().scan, ScanNeed::Now);
}

#[test]
fn a_scan_that_overlaps_an_unreported_change_is_repeated() {
    let mut simulation = Simulation::start(1000, 10);
    simulation.upload(0, 100).unwrap();
    simulation.scan(Amount::file(100));
    simulation.wait(5);
    assert_eq!(simulation.usage().scan, ScanNeed::WhenIdle);
    simulation.scan(Amount::file(100));
    let usage = simulation.usage();
    assert_eq!((usage.used, usage.scan), (Amount::file(100), ScanNeed::Periodic));
}

#[test]
fn operations_that_may_have_raced_cause_a_scan() {
    // The second operation's node and path, and whether it may have concerned the same file as the first.
    for (node, path, has_raced) in [
        (0, "/alice/other", false),
        (0, "/alice/folder/file", true),
        (0, "/alice/folder", true),
        (1, "/alice/folder/file", true),
    ] {
        let mut simulation = Simulation::start(1000, 10);
        let start = |(index, path): (usize, &str)| {
            let path = StoragePath {
                path: VirtualPath::parse(path.as_bytes()).unwrap(),
                ..folder()
            };
            simulation.nodes[index]
                .accounting
                .check_races(simulation.targets.clone(), vec![path])
        };
        for check in [(0, "/alice/folder/file"), (node, path)].map(start) {
            check.finish();
        }
        simulation.wait(3);
        assert_eq!(simulation.usage().scan == ScanNeed::Now, has_raced, "{node} {path}");
    }
}
