//! Metrics derived from events, and from activity that is too frequent for events: bytes and fsyncs.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use argosy_model::ids::Name;
use serde::{Deserialize, Serialize};

use super::metrics::{Counter, CounterVec, HistogramVec, Metrics};
use super::{Event, EventOutcome, ReasonCode};

/// Operations whose duration is that of an upload or download.
const TRANSFERS: [&str; 7] = [
    "file-arrived",
    "upload-stored",
    "file-edited",
    "file-downloaded",
    "upload-aborted",
    "upload-appended",
    "download-aborted",
];

/// Totals over all services, for some period.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic<T = u64> {
    /// Bytes written to files.
    pub bytes_in: T,
    /// Bytes read from files.
    pub bytes_out: T,
    /// Failed logins of accounts and administrators.
    pub failed_logins: T,
    /// Uploads and downloads that did not succeed, and files that a managed transfer gave up on.
    pub failed_files: T,
}

impl Traffic {
    /// Adds the totals of another period or node.
    pub fn add(&mut self, other: Self) {
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.failed_logins += other.failed_logins;
        self.failed_files += other.failed_files;
    }
}

/// Counters and histograms of a node's activity since it started.
#[derive(Debug)]
pub struct Counters {
    logins: CounterVec<4>,
    operations: CounterVec<5>,
    transfer_duration: HistogramVec<1>,
    operation_duration: HistogramVec<1>,
    fsync_duration: HistogramVec<1>,
    connections_rejected: Counter,
    bytes: CounterVec<3>,
    changes: Counter,
    overrides: Counter,
    as2: CounterVec<2>,
    shares: CounterVec<1>,
    journal_failures: Counter,
    events_dropped: Counter,
    pub(crate) throttled: Counter,
    traffic: Traffic<AtomicU64>,
}

impl Default for Counters {
    /// Creates counters that are not exported.
    fn default() -> Self {
        Self::new(&Metrics::default())
    }
}

impl Counters {
    pub(super) fn new(metrics: &Metrics) -> Self {
        let bytes = metrics.counter_vec(
            "argosy_traffic_bytes_total",
            "Bytes of file content received from clients (in) and sent to clients (out).",
            ["direction", "protocol", "service"],
        );
        Self {
            logins: metrics.counter_vec(
                "argosy_logins_total",
                "Login attempts by authentication method and result.",
                ["method", "protocol", "result", "service"],
            ),
            operations: metrics.counter_vec(
                "argosy_operations_total",
                "File and folder operations by outcome. The cause is the reason code of a failure, or none.",
                ["cause", "operation", "outcome", "protocol", "service"],
            ),
            transfer_duration: metrics.histogram_vec(
                "argosy_upload_download_duration_seconds",
                "Duration of uploads and downloads, from open to close.",
                ["operation"],
            ),
            operation_duration: metrics.histogram_vec(
                "argosy_operation_duration_seconds",
                "Duration of file and folder operations other than uploads and downloads.",
                ["operation"],
            ),
            fsync_duration: metrics.histogram_vec(
                "argosy_storage_fsync_duration_seconds",
                "Duration of fsync calls on files and folders in a storage.",
                ["storage"],
            ),
            connections_rejected: metrics.counter(
                "argosy_connections_rejected_total",
                "Connections rejected before login.",
            ),
            bytes,
            traffic: Traffic::default(),
            changes: metrics.counter(
                "argosy_catalog_changes_total",
                "Configuration changes made through this node.",
            ),
            overrides: metrics.counter(
                "argosy_approval_overrides_total",
                "Changes that were made on this node with an emergency override instead of an approval.",
            ),
            as2: metrics.counter_vec(
                "argosy_as2_events_total",
                "AS2 messages and receipts that were received and sent, by whether they were accepted.",
                ["action", "outcome"],
            ),
            shares: metrics.counter_vec(
                "argosy_share_link_events_total",
                "Share links created and revoked, and files downloaded, uploaded or denied through them.",
                ["action"],
            ),
            journal_failures: metrics.counter(
                "argosy_journal_failures_total",
                "Failed writes and syncs of the event journal.",
            ),
            throttled: metrics.counter(
                "argosy_audit_throttled_operations_total",
                "Operations that were delayed or refused because an account, tenant or administrator had used up \
                 its audit budget.",
            ),
            events_dropped: metrics.counter(
                "argosy_journal_dropped_events_total",
                "Events that were lost because the queue of the event journal was full.",
            ),
        }
    }

    /// Returns the traffic since the previous call.
    pub fn take_traffic(&self) -> Traffic {
        let take = |total: &AtomicU64| total.swap(0, Ordering::Relaxed);
        Traffic {
            bytes_in: take(&self.traffic.bytes_in),
            bytes_out: take(&self.traffic.bytes_out),
            failed_logins: take(&self.traffic.failed_logins),
            failed_files: take(&self.traffic.failed_files),
        }
    }

    fn count_failure(&self, event: &Event) {
        let total = match event {
            Event::LoginFailed { .. } | Event::AdminLoginFailed { .. } => &self.traffic.failed_logins,
            Event::TransferFailed { .. } => &self.traffic.failed_files,
            Event::FileOperation(operation)
                if operation.outcome != EventOutcome::Success && TRANSFERS.contains(&operation.verb.name()) =>
            {
                &self.traffic.failed_files
            }
            _ => return,
        };
        total.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count(&self, event: &Event) {
        self.count_failure(event);

        match event {
            Event::LoginAccepted {
                method,
                protocol,
                service,
                ..
            } => self
                .logins
                .with([method, protocol, "accepted", service.as_str()])
                .add(1),
            Event::LoginFailed {
                method,
                protocol,
                service,
                ..
            } => self.logins.with([method, protocol, "failed", service.as_str()]).add(1),
            Event::AdminLoginFailed { method, .. } => self.logins.with([method, "admin", "failed", "admin"]).add(1),
            Event::ConnectionRejected { .. } | Event::ConnectionBanned { .. } => self.connections_rejected.add(1),
            Event::FileOperation(operation) => {
                let name = operation.verb.name();
                let code = operation.outcome.code();
                let cause = if code == ReasonCode::Success {
                    "none"
                } else {
                    code.as_str()
                };
                let outcome = code.outcome().as_str();
                let labels = [cause, name, outcome, operation.protocol, operation.service.as_str()];
                self.operations.with(labels).add(1);

                if operation.details.share.is_some() {
                    if operation.verb == crate::FileVerb::Downloaded {
                        self.shares.with(["downloaded"]).add(1);
                    } else if operation.is_published_upload() {
                        self.shares.with(["uploaded"]).add(1);
                    }
                }

                // An indirect arrival repeats the duration of the operation that caused it.
                if operation.outcome == EventOutcome::Success && !operation.is_indirect_arrival() {
                    let histogram = if TRANSFERS.contains(&name) {
                        &self.transfer_duration
                    } else {
                        &self.operation_duration
                    };
                    histogram.observe([name], Duration::from_micros(operation.duration_us));
                }
            }
            Event::ShareCreated { .. } => self.shares.with(["created"]).add(1),
            Event::ShareRevoked { .. } => self.shares.with(["revoked"]).add(1),
            Event::ShareDenied { .. } => self.shares.with(["denied"]).add(1),
            Event::CatalogChanged { .. } | Event::CredentialChanged { provider: None, .. } => self.changes.add(1),
            Event::ApprovalOverridden { .. } => self.overrides.add(1),
            Event::As2Received { .. } => self.as2.with(["message-received", "success"]).add(1),
            Event::As2Rejected { .. } => self.as2.with(["message-received", "failure"]).add(1),
            Event::As2Sent { outcome, .. } => self.count_as2("message-sent", outcome),
            Event::As2ReceiptReceived { outcome, .. } => self.count_as2("receipt-received", outcome),
            Event::As2ReceiptSent { outcome, .. } => self.count_as2("receipt-sent", outcome),
            _ => {}
        }
    }

    fn count_as2(&self, action: &str, outcome: &EventOutcome) {
        let outcome = if *outcome == EventOutcome::Success {
            "success"
        } else {
            "failure"
        };
        self.as2.with([action, outcome]).add(1);
    }

    /// Records the duration of an fsync on a storage, whether or not it succeeded.
    pub fn fsynced(&self, storage: &Name, elapsed: Duration) {
        self.fsync_duration.observe([storage.as_str()], elapsed);
    }

    /// Counts bytes written to a file. Called during the upload, so that long uploads show up before they finish.
    pub fn received(&self, protocol: &'static str, service: &Name, bytes: u64) {
        self.bytes.with(["in", protocol, service.as_str()]).add(bytes);
        self.traffic.bytes_in.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts bytes of a file sent to a client.
    pub fn sent(&self, protocol: &'static str, service: &Name, bytes: u64) {
        self.bytes.with(["out", protocol, service.as_str()]).add(bytes);
        self.traffic.bytes_out.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn event_dropped(&self) {
        self.events_dropped.add(1);
    }

    pub(super) fn journal_failed(&self) {
        self.journal_failures.add(1);
    }

    /// Returns the current values.
    pub fn counts(&self) -> Counts {
        use std::collections::BTreeMap;

        fn sum_by<const N: usize, K: Ord>(
            counters: &CounterVec<N>,
            key: impl Fn([&'static str; N]) -> K,
        ) -> BTreeMap<K, u64> {
            let mut sums = BTreeMap::new();
            for (labels, count) in counters.values() {
                *sums.entry(key(labels)).or_default() += count;
            }
            sums
        }
        let bytes = sum_by(&self.bytes, |[direction, ..]| direction);
        Counts {
            logins: sum_by(&self.logins, |[method, _, result, _]| (method, result)),
            operations: sum_by(&self.operations, |[_, operation, outcome, ..]| (operation, outcome)),
            transfers: self.transfer_duration.values(),
            durations: self.operation_duration.values(),
            fsyncs: self.fsync_duration.values(),
            connections_rejected: self.connections_rejected.get(),
            bytes_in: bytes.get("in").copied().unwrap_or(0),
            bytes_out: bytes.get("out").copied().unwrap_or(0),
            journal_failures: self.journal_failures.get(),
        }
    }
}

/// A snapshot of a [`Counters`] for tests.
#[derive(Debug)]
pub struct Counts {
    /// Logins by method and result.
    pub logins: std::collections::BTreeMap<(&'static str, &'static str), u64>,
    /// File operations by event name and outcome.
    pub operations: std::collections::BTreeMap<(&'static str, &'static str), u64>,
    /// Count and total seconds of uploads and downloads, by event name.
    pub transfers: std::collections::BTreeMap<[&'static str; 1], (u64, f64)>,
    /// Count and total seconds of other operations, by event name.
    pub durations: std::collections::BTreeMap<[&'static str; 1], (u64, f64)>,
    /// Count and total seconds of fsyncs, by storage.
    pub fsyncs: std::collections::BTreeMap<[&'static str; 1], (u64, f64)>,
    /// Connections rejected before login.
    pub connections_rejected: u64,
    /// Bytes written to files.
    pub bytes_in: u64,
    /// Bytes of files sent to clients.
    pub bytes_out: u64,
    /// Failed writes and syncs of the journal.
    pub journal_failures: u64,
}
