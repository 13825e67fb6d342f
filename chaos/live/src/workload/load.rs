//! Admin API workload. Each client reads and writes small objects through random nodes and records the outcomes.
//!
//! A *register* is written repeatedly. A *marker* is written once and has its operation number in its name. Markers are
//! often sent a second time with the same request ID through a random node, like a retry after a lost response. The
//! nodes' histories, which `records` reads, then show whether the write was applied exactly once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use argosy_chaos::oracle::{Action, History, Operation, Outcome, RegisterPool, RegisterValue};
use argosy_cluster::sim::SimRng;
use serde_json::{Value, json};

use crate::api::{AdminClient, ApiResponse, RequestError};
use crate::limits::{
    BURST_RESPONSE_TIMEOUT, MAX_BURST_DURATION, MAX_WRITE_ATTEMPTS, OPERATIONS_PER_KEY, RESPONSE_TIMEOUT,
};
use crate::records::{marker_name, register_name};

/// State shared by all workload threads.
#[derive(Clone)]
pub struct LoadContext {
    /// History of all operations.
    pub history: History,
    /// Start time of the run.
    pub started: Instant,
    /// Set to stop the load.
    pub stop: Arc<AtomicBool>,
    /// Set while a node starts after the last fault. The clients then finish, and the monitors continue.
    pub yields_to_start: Arc<AtomicBool>,
    /// Admin API client for each node.
    pub apis: Arc<Vec<AdminClient>>,
    /// Time that a client waits for one response.
    pub timeout: Duration,
    registers: RegisterPool,
}

/// A write request, which is identical on every retry.
struct WriteRequest {
    path: String,
    headers: Vec<(&'static str, String)>,
    body: Value,
}

impl WriteRequest {
    fn new(number: u64, key: &str, expected: Option<u64>) -> Self {
        let id = format!("{:032x}", (0xc4a05_u128 << 64) | u128::from(number));
        let mut headers = vec![("idempotency-key", id)];
        match expected {
            None => {}
            Some(0) => headers.push(("if-none-match", "*".to_owned())),
            Some(revision) => headers.push(("if-match", format!("\"{revision}\""))),
        }
        Self {
            path: format!("/api/v1/groups/{key}"),
            headers,
            body: json!({"spec": {"description": number.to_string()}}),
        }
    }

    fn send(&self, api: &AdminClient, timeout: Duration) -> Result<ApiResponse, RequestError> {
        let headers: Vec<_> = self
            .headers
            .iter()
            .map(|(name, value)| (*name, value.as_str()))
            .collect();
        api.request("PUT", &self.path, &headers, Some(&self.body), timeout)
    }
}

impl LoadContext {
    /// Creates a context for the nodes behind `apis`.
    pub fn new(apis: Vec<AdminClient>) -> Self {
        Self {
            history: History::default(),
            started: Instant::now(),
            stop: Arc::default(),
            yields_to_start: Arc::default(),
            apis: Arc::new(apis),
            timeout: RESPONSE_TIMEOUT,
            registers: RegisterPool::new(OPERATIONS_PER_KEY),
        }
    }

    /// Returns `true` if the clients should start further requests.
    pub fn needs_clients(&self) -> bool {
        !self.is_stopped() && !self.yields_to_start.load(Ordering::Relaxed)
    }

    /// Returns `true` if the load should stop.
    pub fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Returns the names of all registers used so far.
    pub fn keys(&self) -> Vec<String> {
        self.registers.used().into_iter().map(register_name).collect()
    }

    fn random_node(&self, rng: &mut SimRng) -> usize {
        usize::try_from(rng.below(self.apis.len() as u64)).unwrap_or(0)
    }

    /// Runs one admin API client until the load stops.
    pub fn run_admin_client(&self, process: u64, seed: u64) {
        let mut rng = SimRng::new(seed ^ (process << 32));
        while self.needs_clients() {
            let selected = self.registers.pick(&mut rng);
            let action = match rng.below(12) {
                0..4 => Some(Action::Read),
                4..7 => Some(Action::Write { expected: None }),
                7..10 => Some(Action::Write {
                    expected: Some(selected.last_revision),
                }),
                _ => None,
            };

            let node = self.random_node(&mut rng);
            match action {
                None => self.write_marker(process, node, &mut rng),
                Some(action) => {
                    let key = register_name(selected.register);
                    match self.execute(process, node, &key, action, &mut rng) {
                        Outcome::Read(Some(RegisterValue { revision, .. })) | Outcome::Written { revision } => {
                            self.registers.observe(selected.register, revision);
                        }
                        _ => {}
                    }
                }
            }

            std::thread::sleep(Duration::from_millis(10 + rng.below(60)));
        }
    }

    /// Sends one write and one read to `node`.
    pub fn write_and_read(&self, process: u64, node: usize, rng: &mut SimRng) {
        self.write_marker(process, node, rng);
        let key = register_name(self.registers.pick(rng).register);
        self.execute(process, node, &key, Action::Read, rng);
    }

    /// Writes a marker, an object that is never written again.
    fn write_marker(&self, process: u64, node: usize, rng: &mut SimRng) {
        let number = self.history.next_number();
        let key = marker_name(number);
        let outcome = self.execute_numbered(number, (process, node), &key, Action::Write { expected: None }, rng);
        if matches!(outcome, Outcome::Written { .. }) && rng.below(2) == 0 {
            // The outcome is already known. The effect of this duplicate is checked in the nodes' histories.
            drop(WriteRequest::new(number, &key, None).send(&self.apis[self.random_node(rng)], self.timeout));
        }
    }

    /// Writes markers in quick succession until `fault_injected` is set, without retrying rejected requests.
    ///
    /// This keeps changes in flight when the fault hits, and exposes any change that is reported as failed although it
    /// was applied.
    pub fn run_write_burst(&self, process: u64, seed: u64, fault_injected: &AtomicBool) {
        let mut rng = SimRng::new(seed ^ (process << 32));
        let deadline = Instant::now() + MAX_BURST_DURATION;

        while !fault_injected.load(Ordering::Relaxed) && Instant::now() < deadline {
            let number = self.history.next_number();
            let node = self.random_node(&mut rng);
            let key = marker_name(number);

            let invoked = self.started.elapsed();
            let result = WriteRequest::new(number, &key, None).send(&self.apis[node], BURST_RESPONSE_TIMEOUT);
            let outcome = match result {
                Ok(response) => match response.status {
                    200..300 => Outcome::Written {
                        revision: response.body["revision"].as_u64().unwrap_or(0),
                    },
                    504 => Outcome::Unknown(format!("504 {}", response.body["detail"])),
                    status => Outcome::Failed(format!("{status} {}", response.body["detail"])),
                },
                Err(RequestError::NotSent(reason)) => Outcome::Failed(reason),
                Err(RequestError::NoResponse(reason)) => Outcome::Unknown(reason),
            };

            self.history.record_completion(Operation {
                number,
                process,
                node: format!("n{}", node + 1),
                key,
                action: Action::Write { expected: None },
                invoked,
                completed: self.started.elapsed(),
                outcome,
                tries: 1,
            });

            std::thread::sleep(Duration::from_millis(2));
        }
    }

    /// Executes and records one operation.
    pub fn execute(&self, process: u64, node: usize, key: &str, action: Action, rng: &mut SimRng) -> Outcome {
        self.execute_numbered(self.history.next_number(), (process, node), key, action, rng)
    }

    fn execute_numbered(
        &self,
        number: u64,
        (process, node): (u64, usize),
        key: &str,
        action: Action,
        rng: &mut SimRng,
    ) -> Outcome {
        let invoked = self.started.elapsed();
        let (node, outcome, tries) = match action {
            Action::Read => (node, self.read(node, key), 1),
            Action::Write { expected } => self.write(node, &WriteRequest::new(number, key, expected), rng),
        };

        self.history.record_completion(Operation {
            number,
            process,
            node: format!("n{}", node + 1),
            key: key.to_owned(),
            action,
            invoked,
            completed: self.started.elapsed(),
            outcome: outcome.clone(),
            tries,
        });

        outcome
    }

    fn read(&self, node: usize, key: &str) -> Outcome {
        let path = format!("/api/v1/groups/{key}");
        let response = match self.apis[node].request("GET", &path, &[], None, self.timeout) {
            Ok(response) => response,
            Err(error) => return Outcome::Failed(error.to_string()),
        };
        match response.status {
            404 => Outcome::Read(None),
            200 => match parse_register(&response) {
                Some(value) => Outcome::Read(Some(value)),
                None => Outcome::Failed(format!("unexpected response: {}", response.body)),
            },
            status => Outcome::Failed(format!("{status} {}", response.body["type"])),
        }
    }

    /// Retries with the same request ID until the outcome is known. After an attempt with an unknown outcome, a later
    /// retryable error does not prove that the write failed.
    fn write(&self, node: usize, request: &WriteRequest, rng: &mut SimRng) -> (usize, Outcome, u32) {
        let mut unknown = None;
        let mut last_error = String::new();
        let mut via = node;

        for tries in 1..=MAX_WRITE_ATTEMPTS {
            match request.send(&self.apis[via], self.timeout) {
                Ok(response) => match response.status {
                    200..300 => {
                        let revision = response.body["revision"].as_u64().unwrap_or(0);
                        return (via, Outcome::Written { revision }, tries);
                    }
                    412 => return (via, Outcome::Stale { current: None }, tries),
                    // A permanent rejection. Whatever earlier attempts returned, the write must not have been applied.
                    422 => return (via, Outcome::Failed(format!("422 {}", response.body)), tries),
                    503 => last_error = format!("503 {}", response.body["detail"]),
                    504 => drop(unknown.get_or_insert(format!("504 {}", response.body["detail"]))),
                    status => last_error = format!("{status} {}", response.body),
                },
                Err(RequestError::NotSent(reason)) => last_error = reason,
                Err(RequestError::NoResponse(reason)) => drop(unknown.get_or_insert(reason)),
            }

            std::thread::sleep(Duration::from_millis(50 + rng.below(150)));
            via = self.random_node(rng);
            if self.is_stopped() {
                break;
            }
        }

        let outcome = match unknown {
            Some(reason) => Outcome::Unknown(reason),
            None => Outcome::Failed(last_error),
        };
        (via, outcome, MAX_WRITE_ATTEMPTS)
    }
}

fn parse_register(response: &ApiResponse) -> Option<RegisterValue> {
    Some(RegisterValue {
        value: response.body["spec"]["description"].as_str()?.parse().ok()?,
        revision: response.body["revision"].as_u64()?,
    })
}
