//! A transfer on real nodes whose owner is killed, paused and isolated, while a consumer removes each file as it appears.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use argosy_chaos::OwnerFault;
use argosy_chaos::invariants::{Violation, exactly_once};
use argosy_cluster::harness_error;
use argosy_cluster::sim::{HarnessError, SimRng};
use argosy_storage::testing::Bucket;
use base64::prelude::{BASE64_STANDARD, Engine};
use parking_lot::Mutex;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde_json::json;

use super::bucket::Store;
use super::cluster::{ACCOUNT, Cluster, ClusterOptions};
use super::faults::links;
use super::faults::nemesis::{self, ActiveFault, Nemesis};
use super::limits::{HTTP_PORT, RESPONSE_TIMEOUT};
use super::run::{StopOnDrop, median_and_max};
use super::workload::clients::PASSWORD;

/// Name of the transfer.
const TRANSFER: &str = "dispatch";
/// Number of nodes.
const NODES: usize = 3;
/// Number of names that the producer uses. It writes a new file whenever one of them is free.
const NAMES: u64 = 64;
/// The same in a bucket, where each file takes longer.
const BUCKET_NAMES: u64 = 12;
/// Time allowed for an upload. A node that exceeds it gets none for twice as long.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(2);
/// Time allowed for the transfer to make progress. It is far above the target, so that a busy machine meets it.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);

/// Results of a run.
#[derive(Debug, Default)]
pub struct Report {
    files: u64,
    /// Number of faults that hit between the publication of a file and the removal of its source.
    interruptions: usize,
    /// The times from each fault to the first file that another node delivered.
    takeovers: BTreeMap<OwnerFault, Vec<Duration>>,
    /// Invariant violations.
    pub violations: Vec<Violation>,
}

impl std::fmt::Display for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let files = self.files;
        let interruptions = self.interruptions;
        write!(
            f,
            "{files} files; {interruptions} faults left a published file at the source"
        )?;
        for (fault, times) in &self.takeovers {
            let mut times = times.clone();
            times.sort_unstable();
            let [median, max] = median_and_max(&times).map(|time| time.as_secs_f64());
            let count = times.len();
            write!(
                f,
                "\n  {fault:?}, {count} times: work resumed after {median:.1} s (median), {max:.1} s (max)"
            )?;
        }
        Ok(())
    }
}

/// The producer and the consumer, which use the storage directly. Only the producer for a bucket uses the nodes.
#[derive(Default)]
struct Workload {
    /// The account's home: a folder, or a prefix in `bucket`.
    root: PathBuf,
    bucket: Option<Bucket>,
    /// The files whose upload was not acknowledged.
    unacknowledged: Mutex<BTreeSet<usize>>,
    /// How often the consumer has received each file, by its number.
    receipts: Mutex<Vec<u64>>,
    violations: Mutex<Vec<Violation>>,
    is_draining: AtomicBool,
}

fn content(number: usize) -> String {
    format!("{number}\n").repeat(1_000 + number % 1_000)
}

/// Uploads a file unless its name is taken. Returns whether that was acknowledged.
pub(super) fn create_exclusively(
    node: SocketAddr,
    path: &str,
    content: &[u8],
    timeout: Duration,
) -> std::io::Result<bool> {
    let mut stream = TcpStream::connect_timeout(&node, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    let login = BASE64_STANDARD.encode(format!("{ACCOUNT}:{PASSWORD}"));
    let length = content.len();
    let request = format!(
        "PUT /api/files/v1/tree/{path} HTTP/1.1\r\nhost: {node}\r\nauthorization: Basic {login}\r\n\
         if-none-match: *\r\ncontent-length: {length}\r\n\r\n"
    );
    stream.write_all(&[request.as_bytes(), content].concat())?;
    let mut status = [0; 12];
    stream.read_exact(&mut status)?;
    Ok(status == *b"HTTP/1.1 201")
}

impl Workload {
    /// Returns the number of the file at `path`, if it is complete.
    fn identify(&self, path: &Path) -> Option<usize> {
        let text = match &self.bucket {
            Some(bucket) => String::from_utf8(bucket.request("GET", path.to_str()?, &[], b"").ok()?.1).ok()?,
            None => std::fs::read_to_string(path).ok()?,
        };
        let number = text.lines().next()?.parse().ok()?;
        (text == content(number)).then_some(number)
    }

    /// Lets all nodes compete for each free name, each with another file. If two succeed, one file is never delivered.
    fn produce_through(&self, cluster: &Cluster, stop: &AtomicBool) {
        let mut usable_at = [Instant::now(); NODES];
        let is_running = |_: &u64| !stop.load(Ordering::Relaxed) && !self.is_draining.load(Ordering::Relaxed);
        for name in (0..BUCKET_NAMES).cycle().take_while(is_running) {
            std::thread::sleep(Duration::from_millis(5));
            if self.identify(&self.root.join(format!("inbox/{name}.txt"))).is_some() {
                continue;
            }

            std::thread::scope(|scope| {
                for (node, usable_at) in usable_at
                    .iter_mut()
                    .enumerate()
                    .filter(|(_, at)| **at <= Instant::now())
                {
                    let number = self.receipts.lock().len();
                    self.receipts.lock().push(0);
                    scope.spawn(move || {
                        let address = (cluster.net.address(node), HTTP_PORT).into();
                        let path = format!("inbox/{name}.txt");
                        let created = create_exclusively(address, &path, content(number).as_bytes(), UPLOAD_TIMEOUT);
                        // A file that arrives while the source is being drained may be left there.
                        if !matches!(created, Ok(true)) || self.is_draining.load(Ordering::Relaxed) {
                            self.unacknowledged.lock().insert(number);
                        }
                        if created.is_err() {
                            *usable_at = Instant::now() + 2 * UPLOAD_TIMEOUT;
                        }
                    });
                }
            });
        }
    }

    fn list(&self, folder: &str) -> Vec<PathBuf> {
        if let Some(bucket) = &self.bucket {
            let keys = bucket.keys(&format!("{ACCOUNT}/{folder}/")).into_iter();
            return keys.filter(|key| !key.ends_with('/')).map(PathBuf::from).collect();
        }
        let entries = std::fs::read_dir(self.root.join(folder))
            .into_iter()
            .flatten()
            .flatten();
        entries
            .map(|entry| entry.path())
            .filter(|path| path.is_file())
            .collect()
    }

    fn produce(&self) -> std::io::Result<()> {
        let staged = self.root.join("produced");
        for name in 0..NAMES {
            let path = self.root.join(format!("inbox/{name}.txt"));
            if !path.exists() {
                let mut receipts = self.receipts.lock();
                std::fs::write(&staged, content(receipts.len()))?;
                // A node may put a file back at any moment, and replacing it would lose it.
                match renameat_with(CWD, &staged, CWD, &path, RenameFlags::NOREPLACE) {
                    Ok(()) => receipts.push(0),
                    Err(rustix::io::Errno::EXIST) => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(())
    }

    fn consume(&self) -> std::io::Result<()> {
        let taken = self.root.join("consumed");
        for path in self.list("outbox") {
            let number = if let Some(bucket) = &self.bucket {
                let number = self.identify(&path);
                bucket.delete(&path.to_string_lossy());
                number
            } else {
                std::fs::rename(&path, &taken)?;
                self.identify(&taken)
            };
            let mut receipts = self.receipts.lock();
            match number.and_then(|number| receipts.get_mut(number)) {
                Some(count) => *count += 1,
                None => {
                    let message = format!("{} was published with the wrong content", path.display());
                    self.violations.lock().push(Violation::new(exactly_once::NAME, message));
                }
            }
        }
        Ok(())
    }

    fn run(&self, stop: &AtomicBool) -> std::io::Result<()> {
        while !stop.load(Ordering::Relaxed) {
            self.consume()?;
            if self.bucket.is_none() && !self.is_draining.load(Ordering::Relaxed) {
                self.produce()?;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        self.consume()
    }

    /// Waits until the consumer has received `count` more files.
    fn await_receipts(&self, count: u64) -> Result<(), Violation> {
        let received = || self.receipts.lock().iter().sum::<u64>();
        let start = received();
        (1..=count).try_for_each(|step| wait_for("files are delivered", || (received() >= start + step).then_some(())))
    }

    fn has_published_source(&self) -> bool {
        let mut numbers = self.list("inbox").into_iter().filter_map(|path| self.identify(&path));
        numbers.any(|number| self.receipts.lock().get(number).is_some_and(|count| *count > 0))
    }
}

fn wait_for<T>(description: &str, condition: impl Fn() -> Option<T>) -> Result<T, Violation> {
    let deadline = Instant::now() + PROGRESS_TIMEOUT;
    while Instant::now() < deadline {
        if let Some(value) = condition() {
            return Ok(value);
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    Err(Violation::new(
        "recovery-time",
        format!("timed out waiting until {description}"),
    ))
}

/// Returns the node that holds the lease of `transfer`, as node `via` sees it.
pub(super) fn owner(cluster: &Cluster, transfer: &str, via: usize) -> Option<usize> {
    // Each request costs the node a TLS handshake.
    std::thread::sleep(Duration::from_millis(50));
    let response = cluster.api(via).ok()?.get("/api/v1/jobs", RESPONSE_TIMEOUT).ok()?;
    let mut jobs = response["jobs"].as_array()?.iter();
    let job = jobs.find(|job| job["name"].as_str().is_some_and(|name| name.ends_with(transfer)))?;
    cluster.nodes.iter().position(|node| job["node"] == node.name)
}

/// Kills, pauses or isolates the node `index`.
pub(super) fn inject(cluster: &Cluster, kind: OwnerFault, index: usize) -> Result<ActiveFault, HarnessError> {
    match kind {
        OwnerFault::Kill => Ok(nemesis::kill(cluster, vec![index])),
        OwnerFault::Pause => Ok(nemesis::pause(cluster, index)),
        OwnerFault::Partition => {
            let mut fault = ActiveFault::default();
            links::partition_leader(Nemesis::PartitionLeader, cluster, index, &mut fault)?;
            Ok(fault)
        }
    }
}

/// Why the faults ended early.
enum Abort {
    Violation(Violation),
    Harness(HarnessError),
}

impl From<Violation> for Abort {
    fn from(violation: Violation) -> Self {
        Self::Violation(violation)
    }
}

/// Injects each fault while files are being delivered, and ends it once another node has resumed the work.
fn inject_faults(cluster: &Cluster, workload: &Workload, count: usize, report: &mut Report) -> Result<(), Abort> {
    let mut rng = SimRng::new(1);
    let names = workload.bucket.as_ref().map_or(NAMES, |_| BUCKET_NAMES);

    for (round, kind) in OwnerFault::ALL.into_iter().cycle().take(count).enumerate() {
        workload.await_receipts(names)?;
        let index = wait_for("the transfer has an owner", || owner(cluster, TRANSFER, 0))?;

        // A takeover is slowest if an election must come first.
        let is_leader = round % 2 == 1;
        let leader = if is_leader { index } else { (index + 1) % NODES };
        if cluster.leader() != Some(leader) {
            let path = format!("/api/v1/nodes/{}/transfer-leader", cluster.nodes[leader].name);
            cluster.change(leader, "POST", &path, None).map_err(Abort::Harness)?;
        }

        workload.await_receipts(1 + rng.below(names))?;
        let started = Instant::now();
        let mut fault = inject(cluster, kind, index).map_err(Abort::Harness)?;

        std::thread::sleep(Duration::from_secs(1));
        report.interruptions += usize::from(workload.has_published_source());

        let successor = || owner(cluster, TRANSFER, (index + 1) % NODES).filter(|successor| *successor != index);
        let successor = wait_for("another node owns the transfer", successor)?;
        workload.await_receipts(1)?;
        let elapsed = started.elapsed();
        report.takeovers.entry(kind).or_default().push(elapsed);

        let [from, to] = [index, successor].map(|index| &cluster.nodes[index].name);
        let role = if is_leader { "leader" } else { "follower" };
        println!(
            "  {kind:?} {role} {from}: {to} resumed the work after {:.1} s",
            elapsed.as_secs_f64()
        );

        // The former owner continues either during the recovery or after its names have been used again.
        workload.await_receipts(rng.below(2) * 2 * names)?;
        fault
            .revert(cluster, &mut rng, &mut report.violations)
            .map_err(Abort::Harness)?;
        cluster
            .wait_ready(index)
            .map_err(|error| Violation::new("recovery-time", error))?;
    }

    workload.is_draining.store(true, Ordering::Relaxed);
    // The producer may be in the middle of a round.
    std::thread::sleep(Duration::from_secs(1));
    wait_for("the source is empty", || {
        workload.list("inbox").is_empty().then_some(())
    })?;

    report
        .violations
        .extend(ActiveFault::default().unexpected_exits(cluster));
    Ok(())
}

/// Starts a cluster of `program` in `folder`, and injects `faults` faults into the owner of a transfer.
///
/// # Errors
/// Fails if the run cannot be completed, or if it proves nothing because too few faults interrupted a delivery.
pub fn run(program: &Path, folder: &Path, faults: usize, bucket: Option<Store>) -> Result<Report, HarnessError> {
    let cluster = Cluster::start(&ClusterOptions {
        program,
        folder,
        nodes: NODES,
        learners: 0,
        round_trip: Duration::ZERO,
        loopback: false,
        disks: false,
        clocks: false,
        bucket,
    })?;

    let mut workload = Workload::default();
    if let Some(storage) = &cluster.bucket {
        workload.root = ACCOUNT.into();
        workload.bucket = Some(storage.bucket.clone());
        storage.bucket.put(&format!("{ACCOUNT}/inbox/"), b"");
        storage.inject_faults(1);
    } else {
        workload.root = folder.join("files").join(ACCOUNT);
        std::fs::create_dir_all(workload.root.join("inbox")).map_err(HarnessError::new)?;
    }

    // On Garage, a delivery that a fault interrupts is in doubt if it is collected directly from the bucket. Each such file
    // must in fact have been delivered, because nothing else writes to the destination.
    let is_garage = bucket == Some(Store::Garage);
    let in_doubt = if is_garage { "assume-delivered" } else { "hold" };

    let outbox = format!("/{ACCOUNT}/outbox");
    let spec = json!({
        "source": {"storage": "files", "path": format!("/{ACCOUNT}/inbox"), "stable_for": "0s"},
        "trigger": {"interval": "100ms"},
        "destinations": [{"storage": "files", "path": outbox, "overwrite": "rename", "in_doubt": in_doubt}],
        "after": "delete",
    });
    cluster.put(&format!("/api/v1/transfers/{TRANSFER}"), &spec)?;

    let mut report = Report::default();
    let stop = AtomicBool::new(false);
    let (injected, worked) = std::thread::scope(|scope| {
        let stop_guard = StopOnDrop(&stop);
        let thread = scope.spawn(|| workload.run(&stop));
        if bucket.is_some() {
            scope.spawn(|| workload.produce_through(&cluster, &stop));
        }
        let injected = inject_faults(&cluster, &workload, faults, &mut report);
        drop(stop_guard);
        (injected, thread.join())
    });

    let worked = worked.map_err(|_| harness_error!("the workload panicked"))?;
    worked.map_err(|error| harness_error!("the workload failed: {error}"))?;

    // After an abort, files may still be waiting at the source.
    let is_drained = injected.is_ok();
    let unacknowledged = workload.unacknowledged.into_inner();
    match injected {
        Ok(()) => {}
        Err(Abort::Violation(violation)) => report.violations.push(violation),
        Err(Abort::Harness(error)) => return Err(error),
    }

    report.violations.append(&mut workload.violations.into_inner());
    for (number, count) in workload.receipts.into_inner().into_iter().enumerate() {
        let allowed = u64::from(is_drained && !unacknowledged.contains(&number))..=1;
        report.files += count.min(1);
        report
            .violations
            .extend(exactly_once::check(format!("file {number}"), count, allowed));
    }

    if report.violations.is_empty() && report.interruptions < faults.div_ceil(4) {
        return Err(harness_error!("too few faults interrupted a delivery: {report}"));
    }

    Ok(report)
}
