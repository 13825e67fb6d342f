//! The target of the run's event handler, and the journals that its deliveries are compared with.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use argosy_chaos::invariants::Violation;
use argosy_chaos::invariants::events_delivered::{self, ExpectedEvents, LostTail};
use argosy_chaos::invariants::journal_complete::{self, EventRecord};
use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::cluster::{Cluster, Node};
use super::limits::{DELIVERY_TIMEOUT, FAILED_DELIVERY_PERIOD, MAX_DELIVERY_BYTES, POLL_INTERVAL, TAKEOVER_TIME};

/// A webhook receiver, and the events that it must receive. It stops listening when dropped.
#[derive(Default)]
pub struct EventTarget {
    server: Arc<Server>,
    address: Option<SocketAddr>,
    /// The last sequence number of each journal before the handler was created.
    baseline: Mutex<BTreeMap<String, u64>>,
    destroyed: Mutex<Vec<ExpectedEvents>>,
}

#[derive(Default)]
struct Server {
    accepted: Mutex<Vec<EventRecord>>,
    requests: AtomicU64,
    is_down: AtomicBool,
    is_stopped: AtomicBool,
}

/// The result of comparing the deliveries with the journals.
#[derive(Debug, Default)]
pub struct Deliveries {
    /// Number of events in all journals since the handler was created.
    pub expected: usize,
    /// Number of deliveries of an event that had already been delivered.
    pub duplicates: usize,
    /// What was lost with each destroyed node.
    pub lost_tails: Vec<LostTail>,
}

impl EventTarget {
    /// Starts listening on a free port of `host`.
    ///
    /// # Errors
    /// Fails if the port cannot be opened.
    pub fn listen(host: Ipv4Addr) -> Result<Self, HarnessError> {
        let io_error = |error: std::io::Error| harness_error!("cannot listen for events on {host}: {error}");
        let listener = TcpListener::bind((host, 0)).map_err(io_error)?;
        let mut target = Self::default();
        target.address = Some(listener.local_addr().map_err(io_error)?);
        let server = target.server.clone();
        std::thread::spawn(move || {
            let connections = listener
                .incoming()
                .take_while(|_| !server.is_stopped.load(Ordering::Relaxed));
            for stream in connections.flatten() {
                let server = server.clone();
                std::thread::spawn(move || server.serve(stream));
            }
        });
        Ok(target)
    }

    /// Creates a handler that sends every event to this target.
    ///
    /// # Errors
    /// Fails if the change fails.
    pub fn create_handler(&self, cluster: &Cluster) -> Result<(), HarnessError> {
        let url = format!("http://{}/", self.address.ok_or("the event target is not listening")?);
        let action = json!({"type": "webhook", "url": url, "allow_private_network": true, "batch_size": 200});
        let spec = json!({"action": action, "max_retry_delay": "100ms"});
        cluster.put("/api/v1/event-handlers/harness?wait=enforced", &spec)?;
        // Events from before the creation may still be on their way to the files.
        std::thread::sleep(POLL_INTERVAL);
        let last_records = cluster.nodes.iter().filter_map(|node| own_records(node).pop());
        *self.baseline.lock() = last_records.map(|record| (record.journal, record.sequence)).collect();
        Ok(())
    }

    /// Makes the target refuse every request, or ends that.
    pub fn set_down(&self, is_down: bool) {
        self.server.is_down.store(is_down, Ordering::Relaxed);
    }

    /// Kills `node` and deletes its data directory. Its journal is kept for the comparison.
    ///
    /// # Errors
    /// Fails if the directory cannot be deleted.
    pub fn destroy(&self, node: &Node) -> Result<(), HarnessError> {
        node.kill();
        let killed_at = jiff::Timestamp::now().as_millisecond();
        if !node.data.exists() {
            return Ok(());
        }
        let records = self.records_since_creation(node);
        let stopped = records.last().filter(|record| record.event == "node-stopped");
        let destroyed_at = Some(stopped.map_or(killed_at, |record| record.millis));
        self.destroyed.lock().push(ExpectedEvents { records, destroyed_at });
        std::fs::remove_dir_all(&node.data).map_err(|error| harness_error!("{}: {error}", node.data.display()))
    }

    fn records_since_creation(&self, node: &Node) -> Vec<EventRecord> {
        let mut records = own_records(node);
        let baseline = self.baseline.lock();
        records.retain(|record| baseline.get(&record.journal).is_none_or(|last| record.sequence > *last));
        records
    }

    /// Waits until the events that the journals have now are delivered. `uploads` are the acknowledged uploads, counted
    /// by path. The length of the lost tails is for the caller to check, because it depends on timing.
    pub fn check(&self, cluster: &Cluster, uploads: &BTreeMap<String, u64>) -> (Deliveries, Vec<Violation>) {
        let mut journals = self.destroyed.lock().clone();
        if !journals.is_empty() {
            std::thread::sleep(TAKEOVER_TIME);
        }
        journals.extend(cluster.nodes.iter().map(|node| ExpectedEvents {
            records: self.records_since_creation(node),
            destroyed_at: None,
        }));

        let deadline = Instant::now() + DELIVERY_TIMEOUT;
        loop {
            let accepted = self.server.accepted.lock().clone();
            let mut lost_tails = Vec::new();
            let mut violations = Vec::new();
            for journal in &journals {
                match events_delivered::check(journal, &accepted) {
                    Ok(tail) => lost_tails.extend(tail),
                    Err(violation) => violations.push(violation),
                }
            }

            let is_complete = violations.is_empty() && lost_tails.iter().all(|tail| tail.check().is_none());
            if is_complete || Instant::now() > deadline {
                violations.extend(events_delivered::check_arrivals(&journals, uploads));
                let ids = accepted.iter().map(|event| (&event.journal, event.sequence));
                let deliveries = Deliveries {
                    expected: journals.iter().map(|journal| journal.records.len()).sum(),
                    duplicates: accepted.len() - ids.collect::<std::collections::HashSet<_>>().len(),
                    lost_tails,
                };
                return (deliveries, violations);
            }

            std::thread::sleep(Duration::from_secs(1));
        }
    }
}

impl Drop for EventTarget {
    fn drop(&mut self) {
        self.server.is_stopped.store(true, Ordering::Relaxed);
        // A connection wakes the thread that accepts them.
        drop(
            self.address
                .map(|address| TcpStream::connect_timeout(&address, POLL_INTERVAL)),
        );
    }
}

impl Server {
    /// Answers the requests of one connection until it is closed or sends something else than a batch of events.
    fn serve(&self, stream: TcpStream) -> Option<()> {
        let mut reader = BufReader::new(stream);
        loop {
            let batch: Vec<Value> = serde_json::from_slice(&read_request(&mut reader)?).ok()?;
            let events: Vec<_> = batch.iter().map(EventRecord::from_json).collect::<Option<_>>()?;
            let number = self.requests.fetch_add(1, Ordering::Relaxed);
            let status = if self.is_down.load(Ordering::Relaxed) || number.is_multiple_of(FAILED_DELIVERY_PERIOD) {
                "503 Service Unavailable"
            } else {
                self.accepted.lock().extend(events);
                "200 OK"
            };
            let response = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n");
            reader.get_mut().write_all(response.as_bytes()).ok()?;
        }
    }
}

/// Reads one request and returns its body.
fn read_request(reader: &mut impl BufRead) -> Option<Vec<u8>> {
    let mut request = reader.take(MAX_DELIVERY_BYTES);
    let mut length = 0;
    loop {
        let mut line = String::new();
        request.read_line(&mut line).ok().filter(|read| *read > 0)?;
        match line.trim_end().split_once(": ") {
            Some((name, value)) if name.eq_ignore_ascii_case("content-length") => length = value.parse().ok()?,
            _ if line == "\r\n" => break,
            _ => {}
        }
    }
    let mut body = Vec::new();
    request.take(length).read_to_end(&mut body).ok()?;
    Some(body)
}

/// Checks the journal of `node` and its replicas of other journals.
pub fn check_journals(node: &Node) -> Vec<Violation> {
    let folders = [
        vec![node.data.join("events")],
        sorted_entries(&node.data.join("audit/journals")),
    ]
    .concat();
    let check = |folder: &PathBuf| {
        let name = folder.strip_prefix(&node.data).unwrap_or(folder).display();
        journal_complete::check(&format!("{} in {name}", node.name), &read_journal(folder))
    };
    folders.iter().filter_map(check).collect()
}

fn own_records(node: &Node) -> Vec<EventRecord> {
    let lines = read_journal(&node.data.join("events"));
    lines.into_iter().filter_map(|(record, _)| record).collect()
}

/// Reads a journal in the form that `journal_complete::check` expects.
fn read_journal(folder: &Path) -> Vec<(Option<EventRecord>, bool)> {
    let mut parsed = Vec::new();
    for segment in argosy_events::list_segments(folder).unwrap_or_default() {
        let text = segment.read().unwrap_or_default();
        let mut lines = text.split_inclusive(|byte| *byte == b'\n').peekable();
        while let Some(line) = lines.next() {
            let value = if line.ends_with(b"\n") {
                serde_json::from_slice(line).ok()
            } else {
                None
            };
            parsed.push((value.as_ref().and_then(EventRecord::from_json), lines.peek().is_none()));
        }
    }
    parsed
}

fn sorted_entries(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let mut paths: Vec<_> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}
