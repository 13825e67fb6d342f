//! The process metrics that Prometheus client libraries export under standard names.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use argosy_events::metrics::Metrics;
use argosy_model::clock::Clock;
use argosy_model::health::{DiskSpace, NodeResources};
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::watch;

/// Time between two samples for the status.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// Registers the metrics. Those that come from `/proc` are omitted if it is not mounted.
pub fn register(metrics: &Metrics) {
    let started_at = Clock::system().now();
    metrics.on_scrape("process", move |samples| {
        samples.gauge(
            "process_start_time_seconds",
            "Start time of the node, as Unix time.",
            &[],
            started_at.0 as f64 / 1e3,
        );

        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        samples.counter(
            "process_cpu_seconds_total",
            "User and system CPU time.",
            &[],
            cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9,
        );

        if let Some(limit) = getrlimit(Resource::Nofile).current {
            samples.gauge("process_max_fds", "Limit on open file descriptors.", &[], limit as f64);
        }
        if let Some(count) = open_descriptors() {
            samples.gauge("process_open_fds", "Open file descriptors.", &[], count as f64);
        }

        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let field = |name| field(&status, name).map(|value| value as f64);
        if let Some(kib) = field("VmRSS:") {
            samples.gauge("process_resident_memory_bytes", "Resident memory.", &[], kib * 1024.0);
        }
        if let Some(kib) = field("VmSize:") {
            samples.gauge("process_virtual_memory_bytes", "Virtual memory.", &[], kib * 1024.0);
        }
        if let Some(count) = field("Threads:") {
            samples.gauge("process_threads", "Operating system threads.", &[], count);
        }
    });
}

/// Reads a number from a file of `/proc` that has one named value in each line.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines()
        .find_map(|line| line.strip_prefix(name))?
        .split_whitespace()
        .next()?
        .parse()
        .ok()
}

/// Reads a size from such a file. 0 if it is missing.
pub(crate) fn proc_bytes(file: &str, name: &str) -> u64 {
    field(&std::fs::read_to_string(file).unwrap_or_default(), name).unwrap_or_default() * 1024
}

/// Keeps `resources` up to date for ever.
pub async fn sample(data_dir: PathBuf, resources: watch::Sender<NodeResources>) {
    let started = Instant::now();
    loop {
        let data_dir = data_dir.clone();
        let resources = resources.clone();
        let _ = argosy_util::task::blocking(move || {
            let disk = rustix::fs::statvfs(data_dir).map(|disk| DiskSpace {
                free: disk.f_bavail.saturating_mul(disk.f_frsize),
                total: disk.f_blocks.saturating_mul(disk.f_frsize),
            });
            resources.send_replace(NodeResources {
                uptime_seconds: started.elapsed().as_secs(),
                memory: proc_bytes("/proc/self/status", "VmRSS:"),
                total_memory: proc_bytes("/proc/meminfo", "MemTotal:"),
                disk: disk.unwrap_or_default(),
            });
        })
        .await;
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
}

fn open_descriptors() -> Option<u64> {
    const FOLDER: &str = "/proc/self/fd";
    // Since Linux 6.2, the folder's size is the number of descriptors, which saves listing them.
    match std::fs::metadata(FOLDER).ok()?.len() {
        0 => Some(std::fs::read_dir(FOLDER).ok()?.count() as u64),
        count => Some(count),
    }
}
