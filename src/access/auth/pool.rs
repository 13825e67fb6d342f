//! A dedicated thread pool for password hashing, with a bounded queue that serves client addresses round-robin.
//!
//! The hash functions are in `password`.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use argosy_model::catalog::PasswordHash;
use argosy_model::ingress::{Ingress, PerIngress};
use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;
use zeroize::Zeroizing;

use super::limits::{MAX_QUEUED_JOBS, MAX_QUEUED_JOBS_PER_ADDRESS, VERIFY_THREADS};
use super::lockout::backoff::FailureKey;
use super::password;
use crate::password::PasswordHashError;

/// The result of a password verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum VerifyResult {
    Match,
    Mismatch,
    /// The queue is full.
    Busy,
}

struct Job {
    password: Zeroizing<Vec<u8>>,
    work: Work,
}

enum Work {
    /// Compares the password with a stored hash.
    Verify { hash: String, reply: oneshot::Sender<bool> },
    /// Hashes a password, by default with a random salt.
    Hash {
        salt: Option<Vec<u8>>,
        reply: oneshot::Sender<Result<PasswordHash, PasswordHashError>>,
    },
}

/// Pending jobs, grouped by the same address key as failed logins and served round-robin.
#[derive(Default)]
struct Queue {
    waiting: HashMap<FailureKey, VecDeque<Job>>,
    rotation: VecDeque<FailureKey>,
    count: usize,
}

impl Queue {
    fn push(&mut self, client_ip: IpAddr, job: Job) -> bool {
        let key = FailureKey::address(client_ip);
        let queued = self.waiting.get(&key).map_or(0, VecDeque::len);
        if self.count >= MAX_QUEUED_JOBS || queued >= MAX_QUEUED_JOBS_PER_ADDRESS {
            return false;
        }
        if queued == 0 {
            self.rotation.push_back(key.clone());
        }
        self.waiting.entry(key).or_default().push_back(job);
        self.count += 1;
        true
    }

    fn pop(&mut self) -> Option<Job> {
        let key = self.rotation.pop_front()?;
        let jobs = self.waiting.get_mut(&key)?;
        let job = jobs.pop_front();
        if jobs.is_empty() {
            self.waiting.remove(&key);
        } else {
            self.rotation.push_back(key);
        }
        self.count = self.count.saturating_sub(1);
        job
    }
}

/// The queues of direct clients and of gateways, which take turns.
#[derive(Default)]
struct Queues {
    by_ingress: PerIngress<Queue>,
    last_served: Ingress,
    closed: bool,
}

impl Queues {
    fn push(&mut self, ingress: Ingress, client_ip: IpAddr, job: Job) -> bool {
        self.by_ingress[ingress].push(client_ip, job)
    }

    fn pop(&mut self) -> Option<Job> {
        let other = match self.last_served {
            Ingress::Direct => Ingress::Gateway,
            Ingress::Gateway => Ingress::Direct,
        };
        if self.by_ingress[other].count > 0 {
            self.last_served = other;
        }
        self.by_ingress[self.last_served].pop()
    }
}

#[derive(Default)]
struct Shared {
    queue: Mutex<Queues>,
    job_available: Condvar,
}

/// The hashing thread pool. Dropping it stops the threads.
pub(super) struct HashPool {
    shared: Arc<Shared>,
}

impl HashPool {
    pub(super) fn start() -> std::io::Result<Self> {
        let shared = Arc::new(Shared::default());
        for number in 0..VERIFY_THREADS {
            let shared = shared.clone();
            std::thread::Builder::new()
                .name(format!("password-{number}"))
                .spawn(move || worker_loop(&shared, run_job))?;
        }
        Ok(Self { shared })
    }

    /// Verifies `password` against `hash` on a pool thread.
    pub(super) async fn verify(
        &self,
        ingress: Ingress,
        client_ip: IpAddr,
        password: Zeroizing<Vec<u8>>,
        hash: String,
    ) -> VerifyResult {
        let (reply, receiver) = oneshot::channel();
        if !self.submit(ingress, client_ip, password, Work::Verify { hash, reply }) {
            return VerifyResult::Busy;
        }
        match receiver.await {
            Ok(true) => VerifyResult::Match,
            Ok(false) => VerifyResult::Mismatch,
            Err(_) => VerifyResult::Busy,
        }
    }

    /// Hashes a new password on a pool thread. Returns `None` if the queue is full.
    pub(super) async fn hash(
        &self,
        ingress: Ingress,
        client_ip: IpAddr,
        password: Zeroizing<Vec<u8>>,
    ) -> Option<Result<PasswordHash, PasswordHashError>> {
        self.hash_with_salt(ingress, client_ip, password, None).await
    }

    /// Like [`hash`](Self::hash), but uses `salt` if it is given.
    pub(super) async fn hash_with_salt(
        &self,
        ingress: Ingress,
        client_ip: IpAddr,
        password: Zeroizing<Vec<u8>>,
        salt: Option<Vec<u8>>,
    ) -> Option<Result<PasswordHash, PasswordHashError>> {
        let (reply, receiver) = oneshot::channel();
        if !self.submit(ingress, client_ip, password, Work::Hash { salt, reply }) {
            return None;
        }
        receiver.await.ok()
    }

    fn submit(&self, ingress: Ingress, client_ip: IpAddr, password: Zeroizing<Vec<u8>>, work: Work) -> bool {
        let mut queue = self.shared.queue.lock();
        let accepted = queue.push(ingress, client_ip, Job { password, work });
        drop(queue);
        if accepted {
            self.shared.job_available.notify_one();
        }
        accepted
    }
}

impl Drop for HashPool {
    fn drop(&mut self) {
        self.shared.queue.lock().closed = true;
        self.shared.job_available.notify_all();
    }
}

/// Calls `run` for each queued job until the pool is dropped.
fn worker_loop(shared: &Shared, run: impl Fn(Job)) {
    loop {
        let job = {
            let mut queue = shared.queue.lock();
            loop {
                if queue.closed {
                    return;
                }
                match queue.pop() {
                    Some(job) => break job,
                    None => shared.job_available.wait(&mut queue),
                }
            }
        };
        // A panic drops the reply channel, which notifies the caller. The thread continues with the next job.
        if catch_unwind(AssertUnwindSafe(|| run(job))).is_err() {
            tracing::error!("password hashing panicked; the request was rejected");
        }
    }
}

fn run_job(job: Job) {
    // A closed reply channel means that the client disconnected, so the job is skipped.
    match job.work {
        Work::Verify { hash, reply } if !reply.is_closed() => {
            let _ = reply.send(password::matches(&job.password, &hash));
        }
        Work::Hash { salt, reply } if !reply.is_closed() => {
            let text = std::str::from_utf8(&job.password).map_err(|_| PasswordHashError::NotUtf8);
            let _ = reply.send(text.and_then(|text| match &salt {
                Some(salt) => password::hash_with_salt(text, salt),
                None => password::hash_password(text),
            }));
        }
        Work::Verify { .. } | Work::Hash { .. } => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(name: &str) -> Job {
        Job {
            password: Zeroizing::new(Vec::new()),
            work: Work::Verify {
                hash: name.to_owned(),
                reply: oneshot::channel().0,
            },
        }
    }

    fn name_of(job: Job) -> String {
        match job.work {
            Work::Verify { hash, .. } => hash,
            Work::Hash { .. } => String::new(),
        }
    }

    #[test]
    fn serves_addresses_round_robin() {
        let flood: IpAddr = [10, 0, 0, 1].into();
        let other: IpAddr = [10, 0, 0, 2].into();
        let mut queue = Queue::default();
        for name in ["a1", "a2", "a3"] {
            assert!(queue.push(flood, job(name)));
        }
        assert!(queue.push(other, job("b1")));
        let order: Vec<String> = std::iter::from_fn(|| queue.pop()).map(name_of).collect();
        assert_eq!(order, ["a1", "b1", "a2", "a3"]);
        assert_eq!(queue.count, 0);
        assert!(queue.waiting.is_empty());
    }

    #[test]
    fn worker_survives_panicking_job() {
        let shared = Shared::default();
        for name in ["panics", "next"] {
            assert!(
                shared
                    .queue
                    .lock()
                    .push(Ingress::Direct, [10, 0, 0, 1].into(), job(name))
            );
        }
        let started = Mutex::new(Vec::new());
        worker_loop(&shared, |job| {
            let name = name_of(job);
            started.lock().push(name.clone());
            assert_ne!(name, "panics");
            shared.queue.lock().closed = true;
        });
        assert_eq!(*started.lock(), ["panics", "next"]);
    }

    #[test]
    fn ipv6_network_shares_per_address_limit() {
        let mut queue = Queue::default();
        let accepted = (0..MAX_QUEUED_JOBS as u128).filter(|host| {
            let address = std::net::Ipv6Addr::from((0x2001_0db8_u128 << 96) | host);
            queue.push(address.into(), job("x"))
        });
        assert_eq!(accepted.count(), MAX_QUEUED_JOBS_PER_ADDRESS);
    }

    #[test]
    fn enforces_per_address_and_total_limits() {
        let mut queue = Queue::default();
        let flood: IpAddr = [10, 0, 0, 1].into();
        let mut accepted = 0;
        for _ in 0..MAX_QUEUED_JOBS {
            accepted += usize::from(queue.push(flood, job("x")));
        }
        assert_eq!(accepted, MAX_QUEUED_JOBS_PER_ADDRESS);
        for number in 0..MAX_QUEUED_JOBS {
            queue.push([10, 1, (number / 256) as u8, (number % 256) as u8].into(), job("x"));
        }
        assert_eq!(queue.count, MAX_QUEUED_JOBS);
    }

    #[test]
    fn gateways_neither_fill_the_queue_of_direct_clients_nor_get_ahead_of_them() {
        let mut queues = Queues::default();
        for number in 0..MAX_QUEUED_JOBS {
            assert!(queues.push(Ingress::Gateway, [10, 0, 0, number as u8].into(), job("relayed")));
        }
        assert!(queues.push(Ingress::Direct, [10, 0, 0, 1].into(), job("direct")));
        let order: Vec<String> = std::iter::from_fn(|| queues.pop()).map(name_of).take(4).collect();
        assert_eq!(order, ["relayed", "direct", "relayed", "relayed"]);
    }
}
