//! File transfer workload. Clients upload self-describing files, download them through a random node and protocol, and
//! compare the content.

use std::collections::{BTreeMap, VecDeque};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use argosy_chaos::timeline::format_seconds;
use argosy_cluster::harness_error;
use argosy_cluster::sim::{HarnessError, SimRng};
use parking_lot::{Mutex, MutexGuard};

use super::clients::{Clients, Protocol};
use super::load::LoadContext;
use crate::cluster::{ACCOUNT, Cluster};
use crate::limits::{
    MAX_FILE_BYTES, MAX_MULTIPART_FILE_BYTES, MAX_POLLED_FILES, MAX_RECORDED_ERRORS, MAX_SMALL_FILE_BYTES,
};

/// Number of the client whose files are large enough for multipart uploads. It runs only on a bucket.
pub const MULTIPART_CLIENT: u64 = 99_999;
/// The client whose files are small.
pub const SMALL_FILE_CLIENT: u64 = 99;

/// A login attempt and its outcome.
#[derive(Debug, Clone)]
pub struct LoginAttempt {
    /// Index of the node.
    pub node: usize,
    /// Start time, relative to the start of the run.
    pub at: Duration,
    /// Error message, if the login failed.
    pub error: Option<String>,
}

/// Protocol, node, start time and end time of one transfer.
#[derive(Debug, Clone, Copy)]
pub struct TransferRecord {
    way: Protocol,
    node: usize,
    from: Duration,
    to: Duration,
}

impl TransferRecord {
    /// Runs `transfer` and records its start and end times.
    fn timed<T>(load: &LoadContext, protocol: Protocol, node: usize, transfer: impl FnOnce() -> T) -> (Self, T) {
        let from = load.started.elapsed();
        let result = transfer();
        let to = load.started.elapsed();
        (
            Self {
                way: protocol,
                node,
                from,
                to,
            },
            result,
        )
    }
}

impl std::fmt::Display for TransferRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let protocol = self.way.name();
        let node = self.node + 1;
        write!(
            f,
            "{protocol} at n{node}, {} to {}",
            format_seconds(self.from),
            format_seconds(self.to)
        )
    }
}

/// Counts of transfer outcomes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TransferCounts {
    /// Number of acknowledged uploads.
    pub acknowledged: u64,
    /// Number of failed uploads.
    pub failed: u64,
    /// Number of downloads with the expected content.
    pub verified: u64,
    /// Number of failed downloads of a file whose upload had just been acknowledged.
    pub failed_downloads: u64,
}

/// Upload state of one file name.
#[derive(Debug, Clone, Default)]
pub struct UploadState {
    /// Number of the last acknowledged content, or 0 if there is none.
    pub acknowledged: u64,
    /// Number of acknowledged uploads.
    pub uploads: u64,
    /// The transfer that uploaded that content, if recorded.
    pub transfer: Option<TransferRecord>,
    /// Number of the last content whose upload was attempted.
    pub attempted: u64,
}

/// Observations of the file workload.
#[derive(Debug, Default)]
pub struct FileResults {
    /// State of every file name for which an upload was attempted.
    pub names: BTreeMap<String, UploadState>,
    /// Names of the most recent upload attempts, newest first.
    newest: VecDeque<String>,
    /// Counts of transfer outcomes.
    pub transfers: TransferCounts,
    /// Client error messages of the first few failed transfers.
    pub errors: Vec<String>,
    /// Login attempts, in order of completion.
    pub logins: Vec<LoginAttempt>,
    /// Descriptions of incomplete or corrupt files.
    pub torn: Vec<String>,
}

impl FileResults {
    /// Records the start of an upload of content `number` to `name`.
    pub fn record_upload_start(&mut self, name: &str, number: u64) {
        self.names.entry(name.to_owned()).or_default().attempted = number;
        self.newest.retain(|other| other != name);
        self.newest.push_front(name.to_owned());
        self.newest.truncate(MAX_POLLED_FILES);
    }

    /// Records the result of an upload of content `number` to `name`.
    pub fn record_upload(
        &mut self,
        name: &str,
        number: u64,
        record: TransferRecord,
        result: &Result<(), HarnessError>,
    ) {
        match result {
            Ok(()) => {
                self.transfers.acknowledged += 1;
                let name = self.names.entry(name.to_owned()).or_default();
                name.acknowledged = number;
                name.transfer = Some(record);
                name.uploads += 1;
            }
            Err(error) => {
                self.transfers.failed += 1;
                self.record_error(format!("{name}, upload via {record}: {error}"));
            }
        }
    }

    /// Records a failed download of an acknowledged file.
    pub fn record_failed_download(&mut self, name: &str, record: TransferRecord, error: &str) {
        self.transfers.failed_downloads += 1;
        self.record_error(format!("{name}, download via {record}: {error}"));
    }

    fn record_error(&mut self, message: String) {
        if self.errors.len() < MAX_RECORDED_ERRORS {
            self.errors.push(message);
        }
    }
}

/// The file workload of a run. Clones share the same results.
#[derive(Clone)]
pub struct FileWorkload {
    results: Arc<Mutex<FileResults>>,
    clients: Clients,
    folder: PathBuf,
}

/// Generates content `number`: a header with the number and the length, then pseudo-random bytes seeded by the number.
pub fn content(number: u64) -> Vec<u8> {
    let mut rng = SimRng::new(number);
    let max_bytes = match number >> 32 {
        MULTIPART_CLIENT => MAX_MULTIPART_FILE_BYTES,
        SMALL_FILE_CLIENT => MAX_SMALL_FILE_BYTES,
        _ => MAX_FILE_BYTES,
    };
    let length = usize::try_from(32 + rng.below(max_bytes)).unwrap_or(32);
    let mut bytes = format!("{number:015} {length:015}\n").into_bytes();
    while bytes.len() < length {
        bytes.extend_from_slice(&rng.next_u64().to_be_bytes());
    }
    bytes.truncate(length);
    bytes
}

/// Checks that `bytes` are a complete generated content, and returns its number.
///
/// # Errors
/// Returns a description of the mismatch.
pub fn verify_content(bytes: &[u8]) -> Result<u64, HarnessError> {
    let header = bytes.get(..15).and_then(|header| std::str::from_utf8(header).ok());
    let number = header.and_then(|header| header.parse().ok());
    let number: u64 = number.ok_or_else(|| harness_error!("{} bytes without a valid header", bytes.len()))?;
    let expected = content(number);
    if expected == bytes {
        Ok(number)
    } else {
        let first_difference = expected.iter().zip(bytes).position(|(left, right)| left != right);
        Err(harness_error!(
            "content {number} has {} bytes (expected {}), first difference at {first_difference:?}",
            bytes.len(),
            expected.len()
        ))
    }
}

impl FileWorkload {
    /// Creates a workload for the nodes at `addresses`. `folder` stores local copies, and `key` is the private key for
    /// SSH logins.
    pub fn new(addresses: Vec<Ipv4Addr>, folder: PathBuf, key: PathBuf) -> Self {
        Self {
            results: Arc::default(),
            clients: Clients::new(addresses, key),
            folder,
        }
    }

    /// Returns the directory for local copies.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Locks and returns the results so far.
    pub fn results(&self) -> MutexGuard<'_, FileResults> {
        self.results.lock()
    }

    /// Returns the protocol clients.
    pub fn clients(&self) -> &Clients {
        &self.clients
    }

    /// Runs one client until the load stops. Each round uploads to a random node, downloads from a random node and
    /// compares.
    pub fn run_transfers(&self, load: &LoadContext, process: u64, seed: u64) {
        let mut rng = SimRng::new(seed ^ (process << 40));
        let nodes = self.clients.node_count() as u64;
        let upload_path = self.folder.join(format!("up-{process}"));
        let download_path = self.folder.join(format!("down-{process}"));

        for count in 1_u64.. {
            if !load.needs_clients() {
                return;
            }

            let number = (process << 32) | count;
            // Every third upload overwrites the same file.
            let name = match count % 3 {
                0 => format!("again-{process}"),
                _ => format!("file-{process}-{count}"),
            };
            if std::fs::write(&upload_path, content(number)).is_err() {
                continue;
            }

            let node = usize::try_from(rng.below(nodes)).unwrap_or(0);
            self.results().record_upload_start(&name, number);
            let protocol = Protocol::random(&mut rng);
            let (upload, upload_result) = TransferRecord::timed(load, protocol, node, || {
                self.clients.put(protocol, node, ACCOUNT, &upload_path, &name)
            });
            self.results().record_upload(&name, number, upload, &upload_result);

            let node = usize::try_from(rng.below(nodes)).unwrap_or(0);
            let protocol = Protocol::random(&mut rng);
            let (download, download_result) = TransferRecord::timed(load, protocol, node, || {
                self.clients.get(protocol, node, ACCOUNT, &name, &download_path)
            });

            match download_result {
                // After a failed upload, the stored content is unknown.
                _ if upload_result.is_err() => {}
                Ok(()) => self.compare(
                    &download_path,
                    &format!("{name}, upload via {upload}, download via {download}"),
                    number,
                ),
                Err(error) => self
                    .results()
                    .record_failed_download(&name, download, &error.to_string()),
            }

            drop(std::fs::remove_file(&download_path));
            std::thread::sleep(Duration::from_millis(50 + rng.below(200)));
        }
    }

    fn compare(&self, copy: &Path, name: &str, number: u64) {
        let bytes = std::fs::read(copy).unwrap_or_default();
        let mut results = self.results();
        match verify_content(&bytes) {
            Ok(found) if found == number => results.transfers.verified += 1,
            Ok(found) => results
                .torn
                .push(format!("{name}: read content {found} after uploading content {number}")),
            Err(error) => results.torn.push(format!("{name}: {error}")),
        }
    }

    /// Logs in to each node in turn until the load stops.
    pub fn run_logins(&self, load: &LoadContext) {
        for attempt in 0.. {
            if !load.needs_clients() {
                return;
            }
            let node = attempt % self.clients.node_count();
            let protocol = attempt / self.clients.node_count();
            let protocol = Protocol::ALL[protocol % Protocol::ALL.len()];
            let at = load.started.elapsed();
            let error = self.clients.log_in(protocol, node, ACCOUNT).err();
            let error = error.map(|error| format!("{}: {error}", protocol.name()));
            self.results().logins.push(LoginAttempt { node, at, error });
            std::thread::sleep(Duration::from_millis(150));
        }
    }

    /// Reads recently uploaded files directly from the storage while the clients run, and records any that are
    /// incomplete.
    pub fn watch_storage(&self, load: &LoadContext, cluster: &Cluster) {
        // Reading from a bucket takes much more CPU time.
        let interval = Duration::from_millis(if cluster.bucket.is_some() { 1_000 } else { 100 });
        while load.needs_clients() {
            let names = self.results().newest.clone();
            for name in &names {
                // A missing file is not a partial file.
                let Some(bytes) = cluster.read_stored(name) else {
                    continue;
                };
                if let Err(error) = verify_content(&bytes) {
                    let at = format_seconds(load.started.elapsed());
                    let message = format!("{name} in the storage at {at}: {error}");
                    self.results().torn.push(message);
                }
            }
            std::thread::sleep(interval);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tracks_most_recently_attempted_names() {
        let mut results = FileResults::default();
        for number in 1..=200 {
            let name = match number % 3 {
                0 => "again-1".to_owned(),
                _ => format!("file-1-{number}"),
            };
            results.record_upload_start(&name, number);
        }
        let newest: Vec<&str> = results.newest.iter().map(String::as_str).collect();
        assert_eq!(newest[..3], ["file-1-200", "file-1-199", "again-1"]);
        assert_eq!(newest.len(), MAX_POLLED_FILES);
        assert_eq!(results.names["again-1"].attempted, 198);
    }

    #[test]
    fn failed_download_counts_as_failed_transfer() {
        let record = |protocol, node| TransferRecord {
            way: protocol,
            node,
            from: Duration::from_secs(1),
            to: Duration::from_secs(2),
        };
        let mut results = FileResults::default();
        results.record_upload("a", 1, record(Protocol::Sftp, 0), &Ok(()));
        results.record_failed_download("a", record(Protocol::Ftp, 1), "550");
        results.record_upload("b", 2, record(Protocol::Scp, 2), &Err(harness_error!("refused")));
        let expected = TransferCounts {
            acknowledged: 1,
            failed: 1,
            verified: 0,
            failed_downloads: 1,
        };
        assert_eq!(results.transfers, expected);
        let expected_errors = [
            "a, download via FTP at n2, 1.00 s to 2.00 s: 550",
            "b, upload via SCP at n3, 1.00 s to 2.00 s: refused",
        ];
        assert_eq!(results.errors, expected_errors);
        let transfer = results.names["a"].transfer.map(|record| record.to_string());
        assert_eq!(transfer.as_deref(), Some("SFTP at n1, 1.00 s to 2.00 s"));
    }
}
