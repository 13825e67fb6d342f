//! Simulated network with latency, loss, reordering and partitions. Messages use the same encoding as on real sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::unfold;
use futures_util::{FutureExt, StreamExt};
use openraft::AsyncRuntime;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use super::member::SimMember;
use super::rng::SimRng;
use super::scoped::{ScopedRuntime, TaskScope};
use crate::limits::{APPEND_TIMEOUT, MAX_APPENDS_IN_FLIGHT};
use crate::raft::{AppendStream, CallError, CoreError, Peer, PeerTransport, ReplyStream, Rpc, SnapshotData};
use crate::transport::limits::KEEP_ALIVE_TIMEOUT;

/// Timeout for sending a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(2);

/// The network between simulated nodes. Clones share the same network.
#[derive(Clone)]
pub struct SimNetwork(Arc<Mutex<State>>);

struct State {
    rng: SimRng,
    running: BTreeMap<u64, (Arc<dyn SimMember>, TaskScope)>,
    isolated: BTreeSet<u64>,
    cut_links: BTreeSet<(u64, u64)>,
    datacenters: BTreeMap<u64, u64>,
    wan_latency: Duration,
    jitter: Duration,
    loss_percent: u64,
    delay_percent: u64,
}

/// Minimum one-way latency between two nodes.
const BASE_LATENCY: Duration = Duration::from_micros(100);
/// Maximum random latency added on a healthy network.
const DEFAULT_JITTER: Duration = Duration::from_millis(3);
/// Additional latency of a delayed message.
const EXTRA_DELAY: Duration = Duration::from_millis(120);

impl SimNetwork {
    pub(super) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            rng: SimRng::new(seed),
            running: BTreeMap::new(),
            isolated: BTreeSet::new(),
            cut_links: BTreeSet::new(),
            datacenters: BTreeMap::new(),
            wan_latency: Duration::ZERO,
            jitter: DEFAULT_JITTER,
            loss_percent: 0,
            delay_percent: 0,
        })))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    pub(super) fn register(&self, id: u64, member: Arc<dyn SimMember>, scope: TaskScope) {
        self.lock().running.insert(id, (member, scope));
    }

    pub(super) fn unregister(&self, id: u64) -> Option<TaskScope> {
        self.lock().running.remove(&id).map(|(_, scope)| scope)
    }

    /// Returns node `id` and its task scope if it is running.
    pub(super) fn running_node(&self, id: u64) -> Option<(Arc<dyn SimMember>, TaskScope)> {
        self.lock().running.get(&id).cloned()
    }

    /// Returns node `id` if it is running.
    pub(crate) fn member(&self, id: u64) -> Option<Arc<dyn SimMember>> {
        self.running_node(id).map(|(member, _)| member)
    }

    /// Returns the IDs of all running nodes.
    pub fn running(&self) -> Vec<u64> {
        self.lock().running.keys().copied().collect()
    }

    /// Drops all messages to and from node `id`.
    pub fn isolate(&self, id: u64) {
        self.lock().isolated.insert(id);
    }

    /// Drops all messages from `from` to `to`. The opposite direction is unaffected.
    pub fn cut_one_way(&self, from: u64, to: u64) {
        self.lock().cut_links.insert((from, to));
    }

    /// Sets the percentage of messages that are lost.
    pub fn set_loss_percent(&self, percent: u64) {
        self.lock().loss_percent = percent;
    }

    /// Sets the percentage of messages that are delayed, so that later ones overtake them.
    pub fn set_delay_percent(&self, percent: u64) {
        self.lock().delay_percent = percent;
    }

    /// Sets the maximum random latency added to each message.
    pub fn set_jitter(&self, jitter: Duration) {
        self.lock().jitter = jitter;
    }

    /// Assigns node `id` to a datacenter.
    pub fn set_datacenter(&self, id: u64, datacenter: u64) {
        self.lock().datacenters.insert(id, datacenter);
    }

    /// Sets the additional one-way latency between datacenters.
    pub fn set_wan_latency(&self, wan_latency: Duration) {
        self.lock().wan_latency = wan_latency;
    }

    /// Clears all partitions, loss, delays and extra jitter. Datacenters and their latency are unchanged.
    pub fn heal(&self) {
        let mut state = self.lock();
        state.isolated.clear();
        state.cut_links.clear();
        state.loss_percent = 0;
        state.delay_percent = 0;
        state.jitter = DEFAULT_JITTER;
    }

    pub(super) fn link(&self, from: u64) -> Link {
        Link {
            net: self.clone(),
            from,
        }
    }

    /// Returns the latency of one message, or `None` if the message is lost.
    fn sample_latency(&self, from: u64, to: u64) -> Option<Duration> {
        let mut state = self.lock();
        let state = &mut *state;
        let jitter = u64::try_from(state.jitter.as_micros()).unwrap_or(u64::MAX);
        let mut latency = BASE_LATENCY + Duration::from_micros(state.rng.below(jitter));
        if state.datacenters.get(&from) != state.datacenters.get(&to) {
            latency += state.wan_latency;
        }
        let lost = state.rng.below(100) < state.loss_percent;
        if state.delay_percent > 0 && state.rng.below(100) < state.delay_percent {
            latency += EXTRA_DELAY;
        }
        let cut =
            state.isolated.contains(&from) || state.isolated.contains(&to) || state.cut_links.contains(&(from, to));
        (!lost && !cut).then_some(latency)
    }
}

/// One node's transport to its peers.
#[derive(Clone)]
pub(super) struct Link {
    net: SimNetwork,
    from: u64,
}

impl Link {
    /// Simulates one-way delivery. A lost message breaks the connection after the keep-alive timeout.
    async fn hop(&self, from: u64, to: u64) -> Result<(), CallError> {
        match self.net.sample_latency(from, to) {
            Some(latency) => {
                ScopedRuntime::sleep(latency).await;
                Ok(())
            }
            None => {
                ScopedRuntime::sleep(KEEP_ALIVE_TIMEOUT).await;
                Err(CallError::Broken("keep-alive timed out".to_owned()))
            }
        }
    }

    /// Delivers a request to node `to`, runs `work` in that node's scope and delivers the result back.
    pub(super) async fn round_trip<T, W>(&self, to: u64, timeout: Duration, work: W) -> Result<T, CallError>
    where
        T: Send + 'static,
        W: FnOnce(Arc<dyn SimMember>) -> BoxFuture<'static, T> + Send,
    {
        let exchange = async {
            self.hop(self.from, to).await?;
            let Some((member, scope)) = self.net.running_node(to) else {
                return Err(CallError::Unreachable("the node is down".to_owned()));
            };
            let (response_tx, response_rx) = oneshot::channel();
            let handler = work(member);
            drop(scope.spawn(async move { drop(response_tx.send(handler.await)) }));
            let response = response_rx
                .await
                .map_err(|_| CallError::Broken("the node was killed".to_owned()))?;
            self.hop(to, self.from).await?;
            Ok(response)
        };
        let result = ScopedRuntime::timeout(timeout, exchange).await;
        result.unwrap_or_else(|_| Err(CallError::Broken("request timed out".to_owned())))
    }
}

/// Orders an append within its stream. `previous` resolves once the receiver has started to handle the preceding
/// append.
struct AppendOrder {
    previous: Option<oneshot::Receiver<()>>,
    started: oneshot::Sender<()>,
}

impl Link {
    /// Sends one append of a stream.
    ///
    /// Appends are handled in order regardless of their latency. If one is lost, none of the following ones is handled.
    async fn append(self, to: u64, append: Bytes, order: AppendOrder) -> Result<Bytes, CallError> {
        let work = |member: Arc<dyn SimMember>| {
            let task = async move {
                if let Some(previous) = order.previous {
                    let reason = "the previous append was not delivered".to_owned();
                    previous.await.map_err(|_| CoreError::Message { reason })?;
                }
                let mut handler = member.handle(Rpc::Append, append);
                let first_poll = futures_util::poll!(&mut handler);
                // The last append has no successor, so the receiver may be gone.
                let _ = order.started.send(());
                match first_poll {
                    Poll::Ready(reply) => reply,
                    Poll::Pending => handler.await,
                }
            };
            task.boxed()
        };
        self.round_trip(to, APPEND_TIMEOUT, work).await.and_then(map_core_error)
    }
}

fn map_core_error<T>(result: Result<T, CoreError>) -> Result<T, CallError> {
    result.map_err(|error| CallError::Broken(error.to_string()))
}

impl PeerTransport for Link {
    async fn call(&self, peer: &Peer, rpc: Rpc, body: Bytes, timeout: Duration) -> Result<Bytes, CallError> {
        let result = self
            .round_trip(peer.id.0, timeout, |member| member.handle(rpc, body))
            .await;
        result.and_then(map_core_error)
    }

    fn stream_appends(&self, peer: &Peer, appends: AppendStream, _timeout: Duration) -> ReplyStream {
        let link = self.clone();
        let to = peer.id.0;
        let mut last = None;
        let calls = appends.map(move |append| {
            let (started, started_rx) = oneshot::channel();
            let previous = last.replace(started_rx);
            link.clone().append(to, append, AppendOrder { previous, started })
        });
        let until_error = |replies: Option<ReplyStream>| async move {
            let mut replies = replies?;
            let reply = replies.next().await?;
            let is_ok = reply.is_ok();
            Some((reply, is_ok.then_some(replies)))
        };
        let replies = calls.buffered(MAX_APPENDS_IN_FLIGHT).boxed();
        unfold(Some(replies), until_error).boxed()
    }

    async fn send_snapshot(
        &self,
        peer: &Peer,
        head: Bytes,
        data: SnapshotData,
        _timeout: Duration,
    ) -> Result<Bytes, CallError> {
        let result = self
            .round_trip(peer.id.0, SNAPSHOT_TIMEOUT, |member| {
                member.install_snapshot(head, data)
            })
            .await;
        result.and_then(map_core_error)
    }
}
