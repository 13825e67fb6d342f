//! Shared state of a running node, and its startup and shutdown.
//!
//! The sibling modules implement the node's operations.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use argosy_util::error::Message;
use openraft_rt_tokio::TokioRuntime;
use parking_lot::Mutex;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use super::forward_batch::ForwardQueues;
use super::join::check_peer_address;
use super::leader_contact::LeaderContact;
use super::orphans::OrphanTracker;
use super::raft_transport::RaftTransport;
use super::read_rounds::ReadRounds;
use super::serve::{AppDispatcher, RpcServer};
use super::{InitOptions, PeerService, StartOptions, keys, limits, membership};
use crate::error::NodeError;
use crate::identity::{
    CertificateAuthority, ClusterId, Identity, KeyStore, KnownPeer, NodeKey, SealingKey, SecretsV1, check_empty,
    check_node_name, fingerprint, new_data_key, random, sign_csr,
};
use crate::raft::log::LogStats;
use crate::raft::{Core, CoreConfig, DiskReserve, FatalLatch, NodeRecord, Role, on_disk};
use crate::transport::{Client, Peer, PeerListener, PeerTable, TlsCredentials, listen};
use crate::{NodeId, PeerAddress, StateMachine, store};

/// Marker file that exists from `init` until the first start has bootstrapped the cluster. A node with an empty log
/// bootstraps only if it exists, so that a lost log cannot create a second cluster.
const BOOTSTRAP_MARKER_FILE: &str = "bootstrapping";

/// The Raft core on the production runtime.
pub(super) type NodeCore<M> = Core<TokioRuntime, M>;

/// State shared by all tasks of a node.
pub(super) struct Node<M: StateMachine> {
    pub(super) id: NodeId,
    /// The identity at startup. [`certificates`](Self::certificates) returns the current certificates.
    pub(super) identity: Identity,
    /// The certificate and key that this node presents to its peers.
    pub(super) credentials: TlsCredentials,
    /// Held while the node key or the CA is being replaced.
    pub(super) credentials_lock: Mutex<()>,
    /// Held during a rotation of this node's key.
    pub(super) key_rotation_slot: Semaphore,
    pub(super) key_store: Arc<KeyStore>,
    pub(super) core: NodeCore<M>,
    pub(super) client: Arc<Client>,
    pub(super) app: AppDispatcher,
    /// Peers that this node accepts connections from and connects to.
    pub(super) peers: watch::Sender<Arc<PeerTable>>,
    /// The applied revision, as a tokio watch channel.
    pub(super) revisions: watch::Sender<u64>,
    /// Upper bound of the election timeout.
    pub(super) max_election_timeout: Duration,
    /// Held during a membership change.
    pub(super) membership_lock: tokio::sync::Mutex<()>,
    /// Held while the new address of a member is being checked and recorded.
    pub(super) announcement_slot: Semaphore,
    /// That member and its address, which meanwhile overrides the one in the membership.
    pub(super) announced: Mutex<Option<(NodeId, PeerAddress)>>,
    /// Held while a join request is being handled.
    pub(super) admission_slot: Semaphore,
    /// Set if empty nodes may join with a bootstrap secret.
    pub(super) admission: Option<crate::Admission>,
    /// Held while such a node is given a token.
    pub(super) bootstrap_slot: Semaphore,
    /// Held during the linearizable read that confirms that a join token does not exist.
    pub(super) token_lookup_lock: tokio::sync::Mutex<()>,
    /// Nodes whose admission or removal is incomplete. Tracked only on the leader.
    pub(super) orphans: Mutex<OrphanTracker>,
    /// ID of the last data key that too few voters stored, and the nodes that it was offered to.
    pub(super) pending_key: Mutex<Option<(u32, Vec<NodeId>)>>,
    /// Set if the node must stop because it was removed.
    pub(super) removed: AtomicBool,
    /// Set if the node is stopping or about to stop, and must not be chosen as the next leader.
    pub(super) stopping: AtomicBool,
    /// Proposals being forwarded to the leader.
    pub(super) forwards: Mutex<ForwardQueues>,
    /// The requests that concurrent linearizable reads share.
    pub(super) read_rounds: ReadRounds,
    /// Limits the number of concurrent backups.
    pub(super) backup_slots: Arc<Semaphore>,
    /// The peer that reports having started a new epoch without this node.
    pub(super) superseded_by: Mutex<Option<NodeId>>,
    /// Handle to the Raft runtime.
    pub(super) runtime: Handle,
    log_stats: LogStats,
    /// Members reported by peers while this node has no contact with a leader.
    learned_peers: Mutex<Vec<KnownPeer>>,
    /// Set while this node is the leader and has recently heard from a quorum.
    leads_with_quorum: Arc<AtomicBool>,
    /// Time of the last message from a leader with a quorum.
    last_leader_message: Mutex<Option<Instant>>,
    /// Time of the last contact with such a leader, persisted across restarts.
    pub(super) leader_contact: LeaderContact,
}

/// A started node, which terminates when the last handle is dropped.
pub(super) struct RunningNode<M: StateMachine> {
    pub(super) node: Arc<Node<M>>,
    resources: Mutex<Option<NodeResources>>,
}

/// Resources that are shut down when the node stops.
struct NodeResources {
    listener: PeerListener,
    runtime: ConsensusRuntime,
}

/// The Raft runtime. Dropping a `Runtime` inside another runtime panics, so this wrapper shuts it down in the
/// background.
struct ConsensusRuntime(Option<Runtime>);

impl Drop for ConsensusRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// See [`Cluster::init`](crate::Cluster::init).
pub(super) fn init(options: &InitOptions) -> Result<(), NodeError> {
    check_node_name(&options.name)?;
    check_peer_address(&options.peer_address)?;
    check_empty(&options.dir)?;
    let cluster = ClusterId(random()?);
    let node = NodeId(1);
    let ca = CertificateAuthority::generate(cluster)?;
    let key = NodeKey::generate()?;
    let (data_key_id, data_key) = new_data_key(0)?;
    let identity = Identity {
        cluster,
        node,
        name: options.name.clone(),
        peer_address: options.peer_address.clone(),
        peers: Vec::new(),
        certificate: sign_csr(&ca, cluster, node, &key.create_csr()?)?,
        ca_certificate: ca.certificate().clone(),
    };
    let ca_key = ca.to_pkcs8();
    let secrets = SecretsV1::new(&key.to_pkcs8(), Some(&ca_key), Some((data_key_id, &data_key)));
    let seal = options.passphrase.as_ref().map(SealingKey::new).transpose()?;
    identity.create(&options.dir, &secrets, seal.as_ref(), Some(BOOTSTRAP_MARKER_FILE))
}

impl<M: StateMachine> RunningNode<M> {
    /// See [`Cluster::start`](crate::Cluster::start).
    pub(super) async fn start(options: StartOptions, service: Arc<dyn PeerService>) -> Result<Self, NodeError> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(limits::CONSENSUS_THREADS)
            .thread_name("argosy-raft")
            .enable_all()
            .build()
            .map(|runtime| ConsensusRuntime(Some(runtime)))
            .map_err(|e| NodeError::new(format!("failed to start the Raft runtime: {e}")))?;
        let app = AppDispatcher::new(service, Handle::current());
        let handle = runtime.handle()?;
        let task = handle.spawn(Self::assemble(options, app));
        let started = task
            .await
            .map_err(|e| NodeError::new(format!("node startup was aborted: {e}")))?;
        let (node, listener) = started?;
        Ok(Self {
            node,
            resources: Mutex::new(Some(NodeResources { listener, runtime })),
        })
    }

    /// Builds the node and spawns its tasks. Runs on the Raft runtime.
    async fn assemble(options: StartOptions, app: AppDispatcher) -> Result<(Arc<Node<M>>, PeerListener), NodeError> {
        Identity::load(&options.dir)?;

        let dir = options.dir.clone();
        let passphrase = options.passphrase.clone();
        let key_store = keys::run_blocking(move || KeyStore::open(&dir, passphrase.as_ref())).await?;
        if options.passphrase.is_some() && !key_store.is_sealed() {
            tracing::warn!("a passphrase was given, but node.key is not sealed; run `argosy node key seal` to seal it");
        }
        let key_store = Arc::new(key_store);

        // Opening the key store may have updated the certificates.
        let mut identity = Identity::load(&options.dir)?;
        if let Some(address) = &options.peer_address {
            check_peer_address(address)?;
            identity.peer_address = address.clone();
        }

        let credentials = TlsCredentials::new(
            identity.cluster,
            identity.certificate.clone(),
            identity.ca_certificate.clone(),
            key_store.node_key(),
        )?
        .with_bootstrap_key(options.admission.as_ref().map(|admission| admission.key.clone()));
        let (peers, table) = watch::channel(Arc::new(peer_table(&identity.peers)));
        let client = Arc::new(Client::new(&credentials, table.clone())?);
        let leads_with_quorum = Arc::new(AtomicBool::new(false));
        let fatal = FatalLatch::default();

        let dir = options.dir.clone();
        let store_fatal = fatal.clone();
        let storage = keys::run_blocking(move || store::open(&dir, on_disk::<M>, &store_fatal)).await?;
        let log_stats = storage.log.stats();
        let disk_reserve = storage.reserve;

        let config = CoreConfig {
            node: identity.node,
            heartbeat: options.heartbeat,
            snapshot_interval: options.snapshot_interval,
            trailing_logs: options.snapshot_interval.min(limits::MAX_ENTRIES_BEHIND_SNAPSHOT),
            state_check_interval: limits::STATE_CHECK_INTERVAL,
        };
        let max_election_timeout = config.max_election_timeout();
        let transport = RaftTransport::new(client.clone(), leads_with_quorum.clone());
        let core = NodeCore::<M>::start(config, transport, storage.log, storage.state, fatal).await;
        let core = core.map_err(|e| NodeError::new(format!("failed to start Raft: {e}")))?;

        let node = Arc::new(Node {
            id: identity.node,
            credentials: credentials.clone(),
            credentials_lock: Mutex::new(()),
            key_rotation_slot: Semaphore::new(1),
            key_store,
            client,
            app,
            peers,
            revisions: watch::Sender::new(core.applied()),
            core,
            max_election_timeout,
            membership_lock: tokio::sync::Mutex::new(()),
            announcement_slot: Semaphore::new(1),
            announced: Mutex::default(),
            admission_slot: Semaphore::new(1),
            admission: options.admission.clone(),
            bootstrap_slot: Semaphore::new(1),
            token_lookup_lock: tokio::sync::Mutex::new(()),
            orphans: Mutex::default(),
            pending_key: Mutex::default(),
            removed: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            forwards: Mutex::default(),
            read_rounds: ReadRounds::default(),
            backup_slots: Arc::new(Semaphore::new(limits::MAX_CONCURRENT_BACKUPS)),
            superseded_by: Mutex::default(),
            runtime: Handle::current(),
            log_stats,
            learned_peers: Mutex::default(),
            leads_with_quorum,
            last_leader_message: Mutex::default(),
            leader_contact: LeaderContact::open(&options.dir),
            identity,
        });
        node.refresh_peers();

        let rpc_server = Arc::new(RpcServer(node.clone()));
        let listener = listen(options.peer_listen, &credentials, table, rpc_server).await?;
        node.bootstrap_if_needed(&options.dir).await?;

        node.spawn_critical("revision publisher", relay_revisions(node.clone()));
        node.spawn_critical("peer table refresh", peer_refresh_loop(node.clone()));
        node.spawn_critical("epoch check", super::recovery::epoch_check_loop(node.clone()));
        node.spawn_critical("key pull", keys::key_pull_loop(node.clone()));
        node.spawn_critical("rotation", super::cluster_ca::rotation_loop(node.clone()));
        node.spawn_critical("membership reconciler", membership::reconcile_loop(node.clone()));
        node.spawn_critical("disk monitor", disk_monitor_loop(node.clone(), disk_reserve));
        if options.peer_address.is_some() {
            node.spawn_critical("address announcement", super::address::announcement_loop(node.clone()));
        }

        tracing::info!(
            node = %node.id,
            cluster = %node.identity.cluster,
            name = node.identity.name,
            address = %listener.address(),
            "cluster node started"
        );
        Ok((node, listener))
    }

    /// See [`Cluster::stop`](crate::Cluster::stop).
    pub(super) async fn stop(&self) {
        let Some(resources) = self.resources.lock().take() else {
            return;
        };
        membership::step_down(&self.node, limits::LEADER_TRANSFER_TIMEOUT).await;
        resources.listener.close().await;
        if tokio::time::timeout(limits::STOP_TIMEOUT, self.node.core.stop())
            .await
            .is_err()
        {
            tracing::warn!("timed out stopping Raft; unsaved state will be rebuilt on the next start");
        }
        // Wait for the runtime's threads on a blocking thread, so that all files and locks are released on return.
        let mut runtime = resources.runtime;
        let shutdown = move || {
            if let Some(runtime) = runtime.0.take() {
                runtime.shutdown_timeout(limits::STOP_TIMEOUT);
            }
        };
        let _ = tokio::task::spawn_blocking(shutdown).await;
        self.node.key_store.release();
    }
}

impl ConsensusRuntime {
    fn handle(&self) -> Result<Handle, NodeError> {
        let runtime = self
            .0
            .as_ref()
            .ok_or_else(|| NodeError::new("the Raft runtime has shut down"))?;
        Ok(runtime.handle().clone())
    }
}

impl<M: StateMachine> Node<M> {
    /// Spawns a task that must run for the node's lifetime. If it returns or panics, the node stops, because a partly
    /// working node would still appear healthy.
    pub(super) fn spawn_critical(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let fatal = self.core.fatal().clone();
        tokio::spawn(async move {
            let result = tokio::spawn(task).await;
            // Cancellation is not a failure: it means that the runtime is shutting down.
            if result.as_ref().is_ok() || result.is_err_and(|error| error.is_panic()) {
                fatal.raise(format!(
                    "background task \"{name}\" terminated unexpectedly; this is a bug, so report the panic \
                         in the system log and restart the node"
                ));
            }
        });
    }

    /// Bootstraps the cluster if this is the first start of its first node.
    async fn bootstrap_if_needed(&self, dir: &Path) -> Result<(), NodeError> {
        let marker: PathBuf = dir.join(BOOTSTRAP_MARKER_FILE);
        if !marker.exists() {
            return Ok(());
        }
        let data_key = self.key_store.ring().ids().first().copied().unwrap_or_default();
        let record = NodeRecord {
            name: self.identity.name.clone(),
            peer_address: self.identity.peer_address.clone(),
            fingerprint: fingerprint(&self.identity.certificate),
            next_fingerprint: None,
        };
        let bootstrap = self.core.bootstrap(record, M::MAX_FEATURE_LEVEL, data_key);
        bootstrap.await.map_err(|e| {
            NodeError::new(Message::hinted(
                format!("failed to bootstrap the cluster: {e}"),
                "restart the node",
            ))
        })?;
        std::fs::remove_file(&marker)
            .and_then(|()| std::fs::File::open(dir)?.sync_all())
            .map_err(|e| NodeError::new(format!("failed to remove {}: {e}", marker.display())))
    }

    /// Updates the peer table from the membership.
    pub(super) fn refresh_peers(&self) {
        // Lock first, so that the later of two concurrent refreshes sees the newer membership.
        let mut learned_peers = self.learned_peers.lock();

        let metrics = self.core.metrics();
        let mut table: PeerTable = metrics
            .members
            .iter()
            .map(|(id, record)| (*id, to_peer(record)))
            .collect();
        let is_member = table.contains_key(&self.id);
        let rows = self.core.cluster_rows();

        if !is_member {
            let was_admitted = rows.node_name(self.id.0).is_some() || rows.was_removed(self.id);
            // The membership does not include this node yet, so use the members from the join response.
            for (id, peer) in peer_table(&self.identity.peers) {
                // The log before this node's admission may contain keys that have been rotated since.
                if (!was_admitted || !table.contains_key(&id)) && !rows.was_removed(id) {
                    table.insert(id, peer);
                }
            }
        }

        if is_member && metrics.quorum {
            learned_peers.clear();
        }
        for (id, peer) in peer_table(&learned_peers) {
            // A peer that was offline during a removal still reports the removed node.
            if !rows.was_removed(id) {
                table.entry(id).or_insert(peer);
            }
        }

        let announced = self.announced.lock().clone();
        if let Some((id, address)) = announced
            && let Some(peer) = table.get_mut(&id)
        {
            peer.address = address;
        }

        table.remove(&self.id);
        self.peers.send_if_modified(|current| {
            let changed = **current != table;
            if changed {
                *current = Arc::new(table);
            }
            changed
        });

        let is_confirmed_leader = metrics.role == Role::Leader && metrics.quorum;
        self.leads_with_quorum.store(is_confirmed_leader, Ordering::Relaxed);
        if is_confirmed_leader {
            self.leader_contact.record();
        }
    }

    /// Records the members that a peer reported. They are treated as peers while this node has no contact with a
    /// leader, because one of them may be the leader.
    pub(super) fn learn_members(&self, members: &[KnownPeer]) {
        *self.learned_peers.lock() = members.to_vec();
        self.refresh_peers();
    }

    /// Returns the current members, for reporting to other nodes.
    pub(super) fn known_peers(&self) -> Vec<KnownPeer> {
        let metrics = self.core.metrics();
        let known = metrics.members.iter().map(|(id, record)| KnownPeer {
            node: *id,
            address: record.peer_address.clone(),
            fingerprint: record.fingerprint,
            next_fingerprint: record.next_fingerprint,
        });
        known.collect()
    }

    /// Records a message from a leader with a quorum.
    pub(super) fn record_leader_contact(&self) {
        *self.last_leader_message.lock() = Some(Instant::now());
        self.leader_contact.record();
    }

    /// Returns `true` if a leader with a quorum sent a message within the last election timeout.
    pub(super) fn has_recent_leader_contact(&self) -> bool {
        let last_message = *self.last_leader_message.lock();
        last_message.is_some_and(|last_message| last_message.elapsed() < self.max_election_timeout)
    }

    /// Returns `true` if this node is neither the leader nor in contact with one.
    pub(super) fn is_leaderless(&self) -> bool {
        let metrics = self.core.metrics();
        metrics.role != Role::Leader && !metrics.quorum
    }

    /// Returns the number of log fsyncs and their total duration in seconds.
    pub(super) fn log_fsyncs(&self) -> (u64, f64) {
        self.log_stats.fsyncs()
    }
}

pub(super) fn to_peer(record: &NodeRecord) -> Peer {
    Peer {
        address: record.peer_address.clone(),
        fingerprint: record.fingerprint,
        next_fingerprint: record.next_fingerprint,
    }
}

fn peer_table(known: &[KnownPeer]) -> PeerTable {
    let peer = |known: &KnownPeer| Peer {
        address: known.address.clone(),
        fingerprint: known.fingerprint,
        next_fingerprint: known.next_fingerprint,
    };
    known.iter().map(|known| (known.node, peer(known))).collect()
}

/// Relays each published revision to the tokio watch channel.
async fn relay_revisions<M: StateMachine>(node: Arc<Node<M>>) {
    let mut latest = node.core.applied();
    loop {
        node.revisions.send_replace(latest);
        let previous = latest;
        latest = node.core.revision().wait_for(|revision| revision != previous).await;
    }
}

/// Periodically checks the free disk space and persists the time of the last leader contact.
async fn disk_monitor_loop<M: StateMachine>(node: Arc<Node<M>>, reserve: Arc<DiskReserve>) {
    let mut checks = 0_u64;
    loop {
        let task_reserve = reserve.clone();
        let task_node = node.clone();
        let save_due = checks.is_multiple_of(limits::DISK_CHECKS_PER_CONTACT_SAVE);
        let task = tokio::task::spawn_blocking(move || {
            if save_due && let Err(error) = task_node.leader_contact.save() {
                tracing::warn!(%error, "failed to save the time of the last leader contact");
            }
            task_reserve.check_space()
        });

        match task.await {
            Ok(Ok(low)) => node.core.set_low_space(low),
            Ok(Err(error)) => tracing::warn!(%error, "failed to check the free disk space"),
            Err(error) => match error.try_into_panic() {
                // Propagate the panic, which stops the node.
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => tracing::debug!("the runtime is shutting down"),
            },
        }

        checks += 1;
        tokio::time::sleep(limits::DISK_CHECK_INTERVAL).await;
    }
}

/// Periodically refreshes the state derived from Raft: the peer table and the quorum flag sent to followers.
async fn peer_refresh_loop<M: StateMachine>(node: Arc<Node<M>>) {
    loop {
        node.refresh_peers();
        tokio::time::sleep(limits::PEER_REFRESH_INTERVAL).await;
    }
}
