//! Forwards proposals to the leader, batching those that arrive while earlier messages are in flight.
//!
//! `forward` handles retries and deadlines and interprets the replies.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::MutexGuard;
use tokio::sync::oneshot;

use super::forward::Attempt;
use super::lifecycle::Node;
use super::messages::{ForwardBatchV1, ForwardRepliesV1, ForwardReplyV1};
use super::{limits, serve};
use crate::envelope::Blob;
use crate::envelope::wire::Framed;
use crate::transport::{CallError, Lane, NOT_A_MEMBER, REMOVED, SUPERSEDED, StatusError};
use crate::{NodeId, StateMachine};

/// Proposals being forwarded, by leader.
pub(super) type ForwardQueues = BTreeMap<NodeId, ForwardQueue>;

/// Proposals queued for one leader.
#[derive(Default)]
pub(super) struct ForwardQueue {
    waiting: VecDeque<QueuedProposal>,
    /// Number of messages in flight.
    in_flight: usize,
}

struct QueuedProposal {
    envelope: Bytes,
    done: oneshot::Sender<Attempt>,
}

impl ForwardQueue {
    /// Takes the proposals for the next message.
    fn next_batch(&mut self) -> Vec<QueuedProposal> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some(forward) = self.waiting.front() {
            bytes += forward.envelope.len();
            if batch.len() >= limits::MAX_FORWARD_BATCH || (bytes > limits::MAX_FORWARD_BYTES && !batch.is_empty()) {
                break;
            }
            let Some(forward) = self.waiting.pop_front() else { break };
            // Skip proposals whose caller is no longer waiting.
            if !forward.done.is_closed() {
                batch.push(forward);
            }
        }
        batch
    }
}

impl<M: StateMachine> Node<M> {
    /// Sends a proposal to the leader and reports the result through `done`. The queue is bounded by the number of
    /// callers, because each waits for its own proposal.
    pub(super) fn forward(self: &Arc<Self>, leader: NodeId, envelope: Bytes, done: oneshot::Sender<Attempt>) {
        let mut forwards = self.forwards();
        let queue = forwards.entry(leader).or_default();
        queue.waiting.push_back(QueuedProposal { envelope, done });
        if queue.in_flight >= limits::MAX_FORWARDS_IN_FLIGHT {
            return;
        }
        queue.in_flight += 1;
        let first = queue.next_batch();
        drop(forwards);
        let sender = BatchSender {
            node: self.clone(),
            leader,
        };
        self.runtime.spawn(sender.run(first));
    }

    fn forwards(&self) -> MutexGuard<'_, ForwardQueues> {
        self.forwards.lock()
    }

    /// Proposes the commands that another member forwarded and returns the replies in the same order.
    pub(super) async fn propose_forwarded(&self, body: &Bytes) -> Result<ForwardRepliesV1, StatusError> {
        let forwards = ForwardBatchV1::decode(body).map_err(|e| StatusError::new(400, e.to_string()))?;
        if forwards.0.len() > limits::MAX_FORWARD_BATCH {
            return Err(StatusError::new(413, "too many proposals in one message"));
        }
        for envelope in &forwards.0 {
            serve::check_forwarded(&envelope.0)?;
        }
        let proposed = forwards
            .0
            .into_iter()
            .map(|envelope| self.propose_as_leader(envelope.0));
        Ok(ForwardRepliesV1(join_all(proposed).await))
    }
}

/// Task that sends batches until the queue is empty.
struct BatchSender<M: StateMachine> {
    node: Arc<Node<M>>,
    leader: NodeId,
}

impl<M: StateMachine> BatchSender<M> {
    async fn run(self, mut batch: Vec<QueuedProposal>) {
        loop {
            self.send(batch).await;
            let mut forwards = self.node.forwards();
            let Some(queue) = forwards.get_mut(&self.leader) else {
                return;
            };
            batch = queue.next_batch();
            if batch.is_empty() {
                queue.in_flight -= 1;
                if queue.in_flight == 0 {
                    forwards.remove(&self.leader);
                }
                return;
            }
        }
    }

    async fn send(&self, batch: Vec<QueuedProposal>) {
        let envelopes = batch.iter().map(|forward| Blob(forward.envelope.clone())).collect();
        let message = ForwardBatchV1(envelopes).encode();
        let call = self.node.client.call(
            self.leader,
            Lane::Peer,
            serve::PROPOSE,
            message,
            limits::FORWARD_TIMEOUT,
        );

        let unknown = |reason: String| Attempt::Replied(ForwardReplyV1::Unknown(reason));
        match call.await.map(|response| ForwardRepliesV1::decode(&response)) {
            Ok(Ok(replies)) if replies.0.len() == batch.len() => {
                for (forward, reply) in batch.into_iter().zip(replies.0) {
                    drop(forward.done.send(Attempt::Replied(reply)));
                }
            }
            Ok(Ok(_)) => complete_all(batch, || {
                unknown("the number of replies does not match the number of proposals".into())
            }),
            Ok(Err(error)) => complete_all(batch, || unknown(error.to_string())),
            Err(CallError::NotSent(reason)) => complete_all(batch, || Attempt::NotSent(reason.clone())),
            Err(CallError::Rejected {
                status: NOT_A_MEMBER | REMOVED | SUPERSEDED,
                message,
            }) => complete_all(batch, || Attempt::NotSent(message.to_string())),
            Err(error) => {
                let reason = format!("node {}: {error}", self.leader);
                complete_all(batch, || unknown(reason.clone()));
            }
        }
    }
}

fn complete_all(batch: Vec<QueuedProposal>, attempt: impl Fn() -> Attempt) {
    for forward in batch {
        drop(forward.done.send(attempt()));
    }
}
