//! Tests with real nodes over TCP on 127.0.0.1. Each node has its own data directory and consensus runtime.

mod addresses;
mod full_disk;
mod losses;
mod members;
mod roles;
mod rotation;
mod serving;

use std::collections::BTreeMap;
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::*;
use crate::transport::Lane;
use crate::{Applied, ApplyContext, Change, CodecError, StoredRow, TokenRedemption};

const TIMEOUT: Duration = Duration::from_secs(60);
const SNAPSHOT_INTERVAL: u64 = 100;
/// Time for a dropped node to close its store. A store that has failed is never closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Key-value state machine. The outcome of a command is the previous value.
#[derive(Default)]
struct Map(BTreeMap<String, String>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Put(String, String);

impl StateMachine for Map {
    type Command = Put;
    type Outcome = Option<String>;
    type View = BTreeMap<String, String>;

    const MAX_FEATURE_LEVEL: u32 = 1;

    fn encode_command(command: &Put) -> Vec<u8> {
        format!("{}={}", command.0, command.1).into_bytes()
    }

    fn decode_command(bytes: &[u8]) -> Result<Put, CodecError> {
        let text = String::from_utf8_lossy(bytes);
        let (key, value) = text.split_once('=').unwrap();
        Ok(Put(key.to_owned(), value.to_owned()))
    }

    fn encode_outcome(outcome: &Option<String>) -> Vec<u8> {
        outcome
            .as_ref()
            .map(|value| format!("+{value}").into_bytes())
            .unwrap_or_default()
    }

    fn decode_outcome(bytes: &[u8]) -> Result<Option<String>, CodecError> {
        Ok(bytes
            .strip_prefix(b"+")
            .map(|value| String::from_utf8_lossy(value).into_owned()))
    }

    fn restore(rows: &mut dyn Iterator<Item = StoredRow<'_>>) -> Result<Self, CodecError> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ok(Self(rows.map(|(key, value)| (text(key), text(value))).collect()))
    }

    fn apply(&mut self, _context: ApplyContext, command: &Put) -> Applied<Option<String>> {
        let outcome = self.0.insert(command.0.clone(), command.1.clone());
        let change = Change {
            key: command.0.clone().into_bytes(),
            value: Some(command.1.as_bytes().into()),
        };
        Applied {
            outcome,
            changes: vec![change],
        }
    }

    /// Treats a token as revoked if its ID in hexadecimal is a key, and otherwise stores the node's name under it.
    fn redeem_join_token(&mut self, context: ApplyContext, redemption: TokenRedemption<'_>) -> Option<Vec<Change>> {
        let put = Put(hex::encode(redemption.token), redemption.node.to_owned());
        (!self.0.contains_key(&put.0)).then(|| self.apply(context, &put).changes)
    }

    fn view(&self, _revision: u64) -> BTreeMap<String, String> {
        self.0.clone()
    }
}

/// Peer service that responds with its node number, the request and the caller's ID. It never responds on the `wait`
/// route.
struct EchoService(u64);

impl PeerService for EchoService {
    fn call<'a>(
        &'a self,
        from: NodeId,
        route: &'a str,
        request: Bytes,
    ) -> Pin<Box<dyn Future<Output = Result<Bytes, PeerServiceError>> + Send + 'a>> {
        Box::pin(async move {
            match route {
                "fail" => return Err("requested failure".into()),
                "wait" => std::future::pending().await,
                _ => {}
            }
            let request = String::from_utf8_lossy(&request).into_owned();
            Ok(Bytes::from(format!("{} heard {route} {request} from {from}", self.0)))
        })
    }

    fn may_wait(&self, route: &str) -> bool {
        route == "wait"
    }
}

/// The data directory and address of a node, which may be running or stopped.
struct Machine {
    folder: PathBuf,
    address: SocketAddr,
    number: u64,
    running: Option<Cluster<Map>>,
}

struct TestCluster {
    folder: tempfile::TempDir,
    machines: Vec<Machine>,
    machines_created: u64,
}

impl Drop for TestCluster {
    /// Keeps the folder until the nodes have closed their stores. If it vanishes during a write, sled waits forever with
    /// a lock that all its databases in this process share, which blocks the other tests.
    fn drop(&mut self) {
        for machine in &mut self.machines {
            machine.running = None;
        }
        let deadline = Instant::now() + CLOSE_TIMEOUT;
        while self.machines.iter().any(Machine::has_open_store) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

/// Returns an unused address that stays free while no node listens on it.
///
/// The ports are below the ephemeral range, and each test process starts at a different offset.
fn free_address() -> SocketAddr {
    static NEXT_OFFSET: AtomicU16 = AtomicU16::new(0);
    let first = (std::process::id() % 300) as u16 * 20;
    let ports = std::iter::repeat_with(|| 20_000 + (first + NEXT_OFFSET.fetch_add(1, Ordering::Relaxed)) % 6_000);
    let addresses = ports.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    let is_free = |address: &SocketAddr| TcpListener::bind(address).is_ok();
    addresses.take(6_000).find(is_free).unwrap()
}

impl Machine {
    async fn start(&mut self) -> Cluster<Map> {
        let options = StartOptions {
            admission: None,
            dir: self.folder.clone(),
            peer_listen: self.address,
            peer_address: Some(self.address.into()),
            heartbeat: Duration::from_millis(100),
            snapshot_interval: SNAPSHOT_INTERVAL,
            passphrase: None,
        };
        // Retry, because the threads of a killed node release its port and files asynchronously.
        let started = Instant::now();
        loop {
            match Cluster::start(options.clone(), Arc::new(EchoService(self.number))).await {
                Ok(cluster) => return self.running.insert(cluster).clone(),
                Err(error) => assert!(started.elapsed() < TIMEOUT, "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn stop(&mut self) {
        self.running.take().unwrap().stop().await;
    }

    /// Simulates `kill -9`, with no leadership transfer and no clean-shutdown marker.
    fn kill(&mut self) {
        drop(self.running.take().unwrap());
    }

    fn has_open_store(&self) -> bool {
        std::fs::File::open(self.folder.join("state/db")).is_ok_and(|file| file.try_lock().is_err())
    }

    fn node(&self) -> &Cluster<Map> {
        self.running.as_ref().unwrap()
    }
}

impl TestCluster {
    /// Starts a single-node cluster.
    async fn single_node() -> Self {
        let mut cluster = Self {
            folder: tempfile::tempdir().unwrap(),
            machines: Vec::new(),
            machines_created: 0,
        };
        let machine = cluster.add_machine();
        let options = InitOptions {
            dir: machine.folder.clone(),
            name: "node-1".into(),
            peer_address: machine.address.into(),
            passphrase: None,
        };
        Cluster::<Map>::init(&options).unwrap();
        cluster.machines[0].start().await;
        cluster
    }

    /// Starts a cluster of three voters.
    async fn three_nodes() -> Self {
        let mut cluster = Self::single_node().await;
        for _ in 0..2 {
            cluster.add_node().await;
        }
        cluster
            .wait_until("three voters with a quorum", |status| {
                status.members.len() == 3 && status.members.values().all(|member| member.voter) && status.quorum
            })
            .await;
        cluster
    }

    fn add_machine(&mut self) -> &mut Machine {
        self.machines_created += 1;
        let number = self.machines_created;
        self.machines.push(Machine {
            folder: self.folder.path().join(format!("node-{number}")),
            address: free_address(),
            number,
            running: None,
        });
        self.machines.last_mut().unwrap()
    }

    /// Joins a new machine to the cluster and starts it.
    async fn add_node(&mut self) {
        let token = self.machines[0]
            .node()
            .create_join_token(Duration::from_secs(60))
            .await
            .unwrap()
            .text;
        let joined = self.join(&token).await.unwrap();
        let machine = self.machines.last_mut().unwrap();
        assert_eq!(joined, NodeId(machine.number));
        assert_eq!(machine.start().await.id(), joined);
    }

    async fn join(&mut self, token: &str) -> Result<NodeId, NodeError> {
        self.join_as(token, false).await
    }

    async fn join_as(&mut self, token: &str, learner: bool) -> Result<NodeId, NodeError> {
        let machine = self.add_machine();
        let options = JoinOptions {
            dir: machine.folder.clone(),
            name: format!("node-{}", machine.number),
            peer_address: machine.address.into(),
            token: token.to_owned(),
            learner,
            passphrase: None,
        };
        Cluster::<Map>::join(&options).await
    }

    fn running(&self) -> impl Iterator<Item = &Cluster<Map>> {
        self.machines.iter().filter_map(|machine| machine.running.as_ref())
    }

    /// Waits until `condition` holds for the status of every running node.
    async fn wait_until(&self, description: &str, condition: impl Fn(&ClusterStatus) -> bool) {
        let started = Instant::now();
        while !self.running().all(|node| condition(&node.status())) {
            let statuses: Vec<_> = self.running().map(Cluster::status).collect();
            assert!(started.elapsed() < 2 * TIMEOUT, "{description}: {statuses:#?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Transfers leadership to `to` until all running nodes follow it. Retries because an election can intervene on a
    /// busy machine.
    async fn make_leader(&self, to: NodeId) {
        let started = Instant::now();
        while !self.running().all(|node| node.status().leader == Some(to)) {
            let node = self.running().next().unwrap();
            let result = node.transfer_leadership(Some(to)).await;
            assert!(
                started.elapsed() < 2 * TIMEOUT,
                "node {to} did not become the leader: {result:?}"
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until `key` has `value` on all running nodes.
    async fn wait_for_value(&self, key: &str, value: &str) {
        self.wait_until(&format!("{key}={value}"), |_| {
            self.running()
                .all(|node| node.view().get(key).is_some_and(|found| found == value))
        })
        .await;
    }

    fn leader_index(&self) -> usize {
        let leader = self.running().find_map(|node| node.status().leader).unwrap();
        leader.0 as usize - 1
    }

    fn follower_index(&self) -> usize {
        let leader = self.leader_index();
        (0..self.machines.len())
            .find(|index| *index != leader && self.machines[*index].running.is_some())
            .unwrap()
    }
}

fn new_request_id() -> RequestId {
    RequestId(crate::identity::random().unwrap())
}

/// Writes a value. Retries a rejection, because a busy machine can delay heartbeats until the quorum seems to be lost.
async fn put(node: &Cluster<Map>, key: &str, value: &str) -> Committed<Option<String>> {
    let started = Instant::now();
    loop {
        let command = Put(key.into(), value.into());
        match node.propose(new_request_id(), command, TIMEOUT).await {
            Ok(committed) => return committed,
            Err(crate::ProposeError::Unavailable { .. }) if started.elapsed() < TIMEOUT => {}
            Err(error) => panic!("{error}: {:?}", node.status()),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
