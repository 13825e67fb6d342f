//! Type-erased consensus core of a simulated node, so that nodes can run state machines of different releases.
//!
//! See `net` for messaging and `cluster` for the node lifecycle.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::HarnessError;
use super::disk::{MemoryStore, SimDisk};
use super::net::Link;
use super::scoped::ScopedRuntime;
use crate::envelope::ApplyResult;
use crate::raft::{
    Core, CoreConfig, CoreError, FatalLatch, Metrics, NodeRecord, Role, Rpc, SnapshotData, StateParts, on_disk,
};
use crate::{NodeId, StateMachine};

/// Size of the chunks in which a snapshot is received.
const SNAPSHOT_CHUNK_BYTES: usize = 1_000;

type CoreFuture<T> = BoxFuture<'static, Result<T, CoreError>>;

/// Object-safe interface to a running node.
pub(crate) trait SimMember: Send + Sync {
    fn handle(&self, rpc: Rpc, body: Bytes) -> CoreFuture<Bytes>;
    fn install_snapshot(&self, head: Bytes, data: SnapshotData) -> CoreFuture<Bytes>;
    fn propose(&self, envelope: Bytes) -> CoreFuture<ApplyResult>;
    fn read_index(&self) -> CoreFuture<u64>;
    fn wait_applied(&self, index: u64, timeout: Duration) -> BoxFuture<'static, bool>;
    fn bootstrap(&self, record: NodeRecord) -> CoreFuture<()>;
    fn add_learner(&self, node: NodeId, record: NodeRecord) -> CoreFuture<()>;
    fn promote(&self, node: NodeId) -> CoreFuture<()>;
    fn demote(&self, node: NodeId) -> CoreFuture<()>;
    fn remove(&self, node: NodeId) -> CoreFuture<()>;
    fn transfer_leadership(&self, to: NodeId) -> CoreFuture<()>;
    fn snapshot(&self) -> CoreFuture<()>;
    fn metrics(&self) -> Metrics;
    /// Returns whether this node is the leader, and the leader known to it. Cheaper than `metrics`.
    fn leadership(&self) -> (bool, Option<NodeId>);
    fn view(&self) -> Arc<dyn Any + Send + Sync>;
    fn fatal(&self) -> Option<String>;
    #[cfg(test)]
    fn as_any(&self) -> &dyn Any;
}

/// Feature level at which a simulated cluster is bootstrapped.
pub(crate) const INITIAL_FEATURE_LEVEL: u32 = 1;

impl<M: StateMachine> SimMember for Core<ScopedRuntime, M> {
    fn handle(&self, rpc: Rpc, body: Bytes) -> CoreFuture<Bytes> {
        let core = self.clone();
        async move { core.handle(rpc, body).await }.boxed()
    }

    fn install_snapshot(&self, head: Bytes, data: SnapshotData) -> CoreFuture<Bytes> {
        let core = self.clone();
        async move {
            let unavailable = |error: std::io::Error| CoreError::Unavailable {
                reason: error.to_string(),
            };
            let mut sink = core.create_snapshot_sink()?;
            let mut offset = 0;
            while offset < data.len() {
                let chunk = data.read_chunk(offset, SNAPSHOT_CHUNK_BYTES).map_err(unavailable)?;
                sink.write(&chunk).map_err(unavailable)?;
                offset += chunk.len() as u64;
            }
            core.receive_snapshot(head, sink.finish().map_err(unavailable)?).await
        }
        .boxed()
    }

    fn propose(&self, envelope: Bytes) -> CoreFuture<ApplyResult> {
        let core = self.clone();
        async move { core.propose(envelope).await }.boxed()
    }

    fn read_index(&self) -> CoreFuture<u64> {
        let core = self.clone();
        async move { core.read_index().await }.boxed()
    }

    fn wait_applied(&self, index: u64, timeout: Duration) -> BoxFuture<'static, bool> {
        let core = self.clone();
        async move { core.wait_applied(index, timeout).await }.boxed()
    }

    fn bootstrap(&self, record: NodeRecord) -> CoreFuture<()> {
        let core = self.clone();
        async move { core.bootstrap(record, INITIAL_FEATURE_LEVEL, 1).await }.boxed()
    }

    fn add_learner(&self, node: NodeId, record: NodeRecord) -> CoreFuture<()> {
        let core = self.clone();
        async move { core.add_learner(node, record).await }.boxed()
    }

    fn promote(&self, node: NodeId) -> CoreFuture<()> {
        let core = self.clone();
        async move { core.promote(node).await }.boxed()
    }

    fn demote(&self, node: NodeId) -> CoreFuture<()> {
        let core = self.clone();
        async move { core.demote(node).await }.boxed()
    }

    fn remove(&self, node: NodeId) -> CoreFuture<()> {
        let core = self.clone();
        async move { core.remove(node).await }.boxed()
    }

    fn transfer_leadership(&self, to: NodeId) -> CoreFuture<()> {
        let core = self.clone();
        async move { core.transfer_leadership(Some(to)).await }.boxed()
    }

    fn snapshot(&self) -> CoreFuture<()> {
        let core = self.clone();
        async move { core.snapshot().await }.boxed()
    }

    fn metrics(&self) -> Metrics {
        self.metrics()
    }

    fn leadership(&self) -> (bool, Option<NodeId>) {
        let status = self.status();
        (status.role == Role::Leader, status.leader)
    }

    fn view(&self) -> Arc<dyn Any + Send + Sync> {
        self.view()
    }

    fn fatal(&self) -> Option<String> {
        self.fatal().reason()
    }

    #[cfg(test)]
    fn as_any(&self) -> &dyn Any {
        self
    }
}

/// Function that starts a node. There is one per state machine type, so a cluster can mix releases.
pub(super) type StartFn = fn(CoreConfig, Link, SimDisk) -> BoxFuture<'static, Result<Arc<dyn SimMember>, HarnessError>>;

/// Starts a node that runs state machine `M`. See [`StartFn`].
pub(super) fn start<M: StateMachine>(
    config: CoreConfig,
    link: Link,
    disk: SimDisk,
) -> BoxFuture<'static, Result<Arc<dyn SimMember>, HarnessError>> {
    Box::pin(async move {
        let store = MemoryStore::new(on_disk::<M>);
        let state = StateParts {
            recovered: disk.recover(&store, on_disk::<M>).map_err(HarnessError::new)?,
            applied: Arc::new(store),
            snapshots: Arc::new(disk.snapshots),
        };
        let core = Core::<ScopedRuntime, M>::start(config, link, disk.log, state, FatalLatch::default()).await;
        Ok(Arc::new(core.map_err(HarnessError::new)?) as Arc<dyn SimMember>)
    })
}
