//! The process metrics that Prometheus client libraries export under standard names.

use argosy_events::metrics::Metrics;
use argosy_model::clock::Clock;
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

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
        let field = |name: &str| {
            let value = status.lines().find_map(|line| line.strip_prefix(name))?;
            value.split_whitespace().next()?.parse::<f64>().ok()
        };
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

fn open_descriptors() -> Option<u64> {
    const FOLDER: &str = "/proc/self/fd";
    // Since Linux 6.2, the folder's size is the number of descriptors, which saves listing them.
    match std::fs::metadata(FOLDER).ok()?.len() {
        0 => Some(std::fs::read_dir(FOLDER).ok()?.count() as u64),
        count => Some(count),
    }
}
