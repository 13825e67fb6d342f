//! The load on the storage: SFTP uploads, races for exclusive creation, and two transfers that delete their sources.
//!
//! The other end of both transfers is the storage `partner`, a folder without faults that the harness uses directly.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::Scope;
use std::time::{Duration, Instant};

use argosy_chaos::invariants::Violation;
use argosy_cluster::sim::HarnessError;
use parking_lot::Mutex;
use serde_json::json;

use super::{NODES, wait_until};
use crate::cluster::{ACCOUNT, Cluster};
use crate::limits::{CLIENT_TIMEOUT, HTTP_PORT};
use crate::transfers::create_exclusively;
use crate::workload::clients::Clients;
use crate::workload::files::{SMALL_FILE_CLIENT, content};

/// Minimum time between two uploads through one node, two files to import, or two races. The load is 1.2 MiB/s.
const FILE_INTERVAL: Duration = Duration::from_secs(1);

/// The transfer from the partner to the storage. Also the name of its source folder.
pub const IMPORT: &str = "import";
/// The destination folder of [`IMPORT`].
pub const IMPORTED: &str = "imported";
/// The transfer from the storage to the partner. Also the name of its source folder.
pub const EXPORT: &str = "export";
/// The destination folder of [`EXPORT`].
pub const EXPORTED: &str = "exported";

/// The uploads to one name.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// The numbers of the contents that the file may have had, oldest first. An append adds its number to the file's.
    pub versions: Vec<u64>,
    /// The position in `versions` of the last acknowledged upload, counted from 1, or 0 if there is none.
    pub acknowledged: u64,
    /// The node and time of that upload.
    pub origin: Option<String>,
}

/// Totals since the start of the run.
#[derive(Debug, Clone, Copy, Default)]
pub struct Counts {
    /// Acknowledged SFTP uploads, by node.
    pub acknowledged: [u64; NODES],
    /// Failed SFTP uploads.
    pub failed: u64,
    /// Size of all SFTP uploads and files to import, whether or not they were stored.
    pub offered_bytes: u64,
    /// Races for a name.
    pub races: u64,
    /// Races in which a creation was acknowledged.
    pub races_won: u64,
}

/// Everything that was sent to the cluster.
#[derive(Default)]
pub struct Files {
    /// The files that stay where they were uploaded, by path.
    pub stored: BTreeMap<String, History>,
    /// The files for [`IMPORT`], by name.
    pub imports: BTreeMap<String, History>,
    /// The files for [`EXPORT`], by name.
    pub exports: BTreeMap<String, History>,
    /// The files that may be replaced, with the node that wrote each. Most files never are, so that losses remain visible.
    replaceable: BTreeMap<String, usize>,
}

/// The clients of a run and their results.
pub struct Workload<'a> {
    /// The nodes.
    pub cluster: &'a Cluster,
    /// Clients for the nodes.
    pub clients: Clients,
    /// Root of the storage `partner`.
    pub partner: PathBuf,
    /// The files so far.
    pub files: Mutex<Files>,
    /// Whether to append to files. In a folder, an append that fails may leave a part of its data.
    pub appends: bool,
    counts: Mutex<Counts>,
    violations: Mutex<Vec<Violation>>,
    /// The first failure of the harness itself in a thread of the workload.
    error: Mutex<Option<HarnessError>>,
    next_number: AtomicU64,
    started: Instant,
    /// Receives the result of every upload.
    history: Mutex<File>,
}

impl<'a> Workload<'a> {
    /// Creates the folders, the storage `partner` and the transfers.
    ///
    /// # Errors
    /// Returns the error of the first step that fails.
    pub fn create(cluster: &'a Cluster) -> Result<Self, HarnessError> {
        let addresses = (0..NODES).map(|index| cluster.net.address(index)).collect();
        let clients = Clients::new(addresses, cluster.key_file());

        let partner = cluster.folder.join("partner");
        for folder in [IMPORT, EXPORTED] {
            std::fs::create_dir_all(partner.join(folder)).map_err(HarnessError::new)?;
        }
        cluster.put("/api/v1/storages/partner", &json!({"root": partner, "reserve": 0}))?;

        let batch = format!("-mkdir {EXPORT}\n-mkdir {IMPORTED}\nls {EXPORT}\nls {IMPORTED}\n");
        let created = wait_until("the folders exist", || clients.sftp(0, ACCOUNT, &batch).is_ok());
        created.map_err(|violation| violation.message)?;

        let import = json!({"storage": "partner", "path": format!("/{IMPORT}")});
        let imported = json!({"storage": "files", "path": format!("/{ACCOUNT}/{IMPORTED}")});
        let export = json!({"storage": "files", "path": format!("/{ACCOUNT}/{EXPORT}")});
        let exported = json!({"storage": "partner", "path": format!("/{EXPORTED}")});
        for (name, mut source, mut destination) in [(IMPORT, import, imported), (EXPORT, export, exported)] {
            source["stable_for"] = "0s".into();
            // A second delivery of a file then leaves a second copy.
            destination["overwrite"] = "rename".into();
            let spec = json!({
                "source": source,
                "destinations": [destination],
                "trigger": {"interval": "1s"},
                "retry": {"delay": "100ms", "max_attempts": 1000},
                "after": "delete",
            });
            cluster.put(&format!("/api/v1/transfers/{name}"), &spec)?;
        }

        let history = File::create(cluster.folder.join("workload.log")).map_err(HarnessError::new)?;
        Ok(Self {
            cluster,
            clients,
            partner,
            files: Mutex::default(),
            appends: false,
            counts: Mutex::default(),
            violations: Mutex::default(),
            error: Mutex::default(),
            next_number: AtomicU64::new(1),
            started: Instant::now(),
            history: Mutex::new(history),
        })
    }

    /// Starts the clients, which run until `stop` is set.
    pub fn spawn<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>, stop: &'scope AtomicBool) {
        for node in 0..NODES {
            scope.spawn(move || self.repeat(FILE_INTERVAL, stop, &|round| self.upload(node, round)));
        }
        scope.spawn(|| self.repeat(FILE_INTERVAL, stop, &|round| self.offer_import(round)));
        scope.spawn(|| self.repeat(FILE_INTERVAL, stop, &|round| self.race(round)));
    }

    fn repeat(&self, interval: Duration, stop: &AtomicBool, step: &dyn Fn(usize) -> Result<(), HarnessError>) {
        for round in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
            let started = Instant::now();
            if let Err(error) = step(round) {
                self.error.lock().get_or_insert(error);
            }
            std::thread::sleep(interval.saturating_sub(started.elapsed()));
        }
    }

    /// Returns the number of a new content, which is small in four rounds out of five.
    fn next_content(&self, round: usize) -> u64 {
        if round.is_multiple_of(5) {
            self.next_number.fetch_add(1, Ordering::Relaxed)
        } else {
            self.next_small_content()
        }
    }

    fn next_small_content(&self) -> u64 {
        SMALL_FILE_CLIENT << 32 | self.next_number.fetch_add(1, Ordering::Relaxed)
    }

    /// Uploads, in turn, a new file, one for the export, a new file that may be replaced, and a replacement or an append.
    fn upload(&self, node: usize, round: usize) -> Result<(), HarnessError> {
        let mut number = self.next_content(round + node);
        let mut bytes = content(number);
        let local = self.cluster.folder.join(format!("upload-{node}"));
        let new_name = format!("n{}-{round}", node + 1);
        let step = round % 4;
        let path = match step {
            1 => format!("{EXPORT}/{new_name}"),
            3 => self.take_replaceable(node).unwrap_or(new_name),
            _ => new_name,
        };

        let existing = self.files.lock().stored.get(&path).map(|history| history.versions[0]);
        let variant = (round / 4 + node) % 3;
        let batch = if let Some(existing) = existing
            && variant == 0
            && self.appends
        {
            number += existing;
            bytes = [content(existing), bytes].concat();
            format!("reput {} {path}\n", local.display())
        } else if step == 3 && variant == 1 {
            format!("put {} {path}.part\nrename {path}.part {path}\n", local.display())
        } else {
            format!("put {} {path}\n", local.display())
        };

        std::fs::write(&local, &bytes).map_err(HarnessError::new)?;
        let result = self.clients.sftp(node, ACCOUNT, &batch);
        let origin = self.origin(node);
        self.write_history(&format!("{batch:?}, {} bytes, {origin}: {result:?}", bytes.len()));
        let mut files = self.files.lock();
        if step == 2 && result.is_ok() {
            files.replaceable.insert(path.clone(), node);
        }
        let history = match path.split_once('/') {
            Some((_, name)) => files.exports.entry(name.to_owned()).or_default(),
            None => files.stored.entry(path).or_default(),
        };
        history.versions.push(number);
        let mut counts = self.counts.lock();
        counts.offered_bytes += bytes.len() as u64;
        if result.is_ok() {
            history.acknowledged = history.versions.len() as u64;
            history.origin = Some(origin);
            counts.acknowledged[node] += 1;
        } else {
            counts.failed += 1;
        }
        Ok(())
    }

    /// Returns the path of a file that another node than `node` has written. No path is returned twice.
    fn take_replaceable(&self, node: usize) -> Option<String> {
        let mut files = self.files.lock();
        let (path, _) = files.replaceable.iter().find(|(_, writer)| **writer != node)?;
        let path = path.clone();
        files.replaceable.remove(&path);
        Some(path)
    }

    /// Puts a complete file into the source of the import.
    fn offer_import(&self, round: usize) -> Result<(), HarnessError> {
        let number = self.next_content(round);
        let bytes = content(number);
        let name = format!("partner-{round}");
        let staged = self.cluster.folder.join("offered");
        std::fs::write(&staged, &bytes).map_err(HarnessError::new)?;
        std::fs::rename(&staged, self.partner.join(IMPORT).join(&name)).map_err(HarnessError::new)?;
        let history = History {
            versions: vec![number],
            acknowledged: 1,
            origin: Some(format!("the partner at {:.1?}", self.started.elapsed())),
        };
        self.files.lock().imports.insert(name, history);
        self.counts.lock().offered_bytes += bytes.len() as u64;
        Ok(())
    }

    /// Creates one new name exclusively through two nodes at the same time.
    fn race(&self, round: usize) -> Result<(), HarnessError> {
        let path = format!("race-{round}");
        let nodes = [round % NODES, (round + 1) % NODES];
        let numbers = nodes.map(|_| self.next_small_content());

        let create = |side: usize| {
            let address = (self.cluster.net.address(nodes[side]), HTTP_PORT).into();
            let created = create_exclusively(address, &path, &content(numbers[side]), CLIENT_TIMEOUT);
            matches!(created, Ok(true))
        };

        let created = std::thread::scope(|scope| {
            let other = scope.spawn(|| create(1));
            let own = create(0);
            other.join().map(|other| [own, other])
        });
        let created = created.map_err(|_| "a client panicked")?;

        let origins = nodes.map(|node| self.origin(node));
        self.write_history(&format!("create {path}, {origins:?}: {created:?}"));

        let mut history = History {
            versions: numbers.to_vec(),
            ..History::default()
        };
        if created == [true, true] {
            let message = format!("{path} was created exclusively by both {}", origins.join(" and "));
            self.record(Err(Violation::new("atomic-uploads", message)));
        } else if let Some(winner) = created.iter().position(|is_created| *is_created) {
            history = History {
                versions: vec![numbers[winner]],
                acknowledged: 1,
                origin: Some(origins[winner].clone()),
            };
        }
        self.files.lock().stored.insert(path, history);

        let mut counts = self.counts.lock();
        counts.races += 1;
        counts.races_won += u64::from(created.contains(&true));

        Ok(())
    }

    /// Deletes an acknowledged file through `node`.
    ///
    /// # Errors
    /// Returns a violation if the deletion fails.
    pub fn delete_one(&self, node: usize) -> Result<(), Violation> {
        let mut files = self.files.lock();
        let mut stored = files.stored.iter();
        // Nothing else writes to the name of a race that has ended.
        let found = stored.find(|(path, history)| path.starts_with("race-") && history.acknowledged > 0);
        let path = found.map(|(path, _)| path.clone());
        let path = path.ok_or_else(|| Violation::new("recovery-time", "no file is left to delete"))?;
        files.stored.remove(&path);
        drop(files);
        let deleted = self.clients.sftp(node, ACCOUNT, &format!("rm {path}\n"));
        deleted.map_err(|error| {
            let message = format!("{path} could not be deleted through {}: {error}", self.origin(node));
            Violation::new("recovery-time", message)
        })
    }

    /// Waits until every node accepts uploads and exclusive creation, and both transfers deliver.
    ///
    /// # Errors
    /// Returns a violation on timeout.
    pub fn await_service(&self) -> Result<(), Violation> {
        let before = self.counts();
        for (node, earlier) in before.acknowledged.into_iter().enumerate() {
            // Four uploads are one of each kind.
            let is_served = || self.counts().acknowledged[node] >= earlier + 4;
            wait_until(&format!("n{} accepts uploads", node + 1), is_served)?;
        }
        let is_served = || self.counts().races_won >= before.races_won + NODES as u64;
        wait_until("files can be created exclusively", is_served)?;
        self.await_delivery(IMPORT)?;
        self.await_delivery(EXPORT)
    }

    /// Waits until `transfer` has delivered another file.
    ///
    /// # Errors
    /// Returns a violation on timeout.
    pub fn await_delivery(&self, transfer: &str) -> Result<(), Violation> {
        let delivered = || {
            if transfer == EXPORT {
                return self.list_partner(EXPORTED).len();
            }
            let offered = self.files.lock().imports.len();
            offered.saturating_sub(self.list_partner(IMPORT).len())
        };
        // The count of imports is one too low while a file is being offered.
        let target = delivered() + 2;
        wait_until(&format!("the {transfer} delivers files"), || delivered() >= target)
    }

    /// Returns the names in a folder of the partner.
    pub fn list_partner(&self, folder: &str) -> Vec<String> {
        let entries = std::fs::read_dir(self.partner.join(folder)).into_iter().flatten();
        let names = entries.flatten().map(|entry| entry.file_name());
        names.filter_map(|name| name.into_string().ok()).collect()
    }

    /// Returns the totals so far.
    pub fn counts(&self) -> Counts {
        *self.counts.lock()
    }

    /// Records the violation, if any. The run continues, so that the files are still checked.
    pub fn record(&self, result: Result<(), Violation>) {
        self.violations.lock().extend(result.err());
    }

    /// Returns the violations so far.
    ///
    /// # Errors
    /// Fails if a client could not be run.
    pub fn take_violations(&self) -> Result<Vec<Violation>, HarnessError> {
        match self.error.lock().take() {
            Some(error) => Err(error),
            None => Ok(std::mem::take(&mut self.violations.lock())),
        }
    }

    /// Prints a step of the run with its time.
    pub fn log(&self, step: &str) {
        let line = format!("{:6.1} s: {step}", self.started.elapsed().as_secs_f64());
        println!("  {line}");
        self.write_history(&line);
    }

    fn write_history(&self, line: &str) {
        // The checks do not depend on this file.
        drop(writeln!(self.history.lock(), "{:.3} {line}", jiff::Timestamp::now()));
    }

    fn origin(&self, node: usize) -> String {
        format!("n{} at {:.1?}", node + 1, self.started.elapsed())
    }
}
