//! Log replication over one long-lived bidirectional stream per member, carrying appends and their replies.
//!
//! `raft` encodes the appends, and `transport` manages the connections. Each request starts with a byte that indicates
//! whether the leader has heard from a quorum within one election timeout.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::stream::{FuturesOrdered, unfold};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, timeout};

use super::lifecycle::Node;
use super::limits;
use super::raft_transport::{APPENDS, raft_error};
use crate::limits::APPEND_TIMEOUT;
use crate::raft::{AppendStream, CallError, CoreError, ReplyStream, Rpc};
use crate::transport::{Client, IncomingMessages, Lane, OutgoingMessages};
use crate::{NodeId, StateMachine};

/// Send times of the appends that are awaiting a reply.
#[derive(Clone, Default)]
struct InFlight(Arc<Mutex<VecDeque<Instant>>>);

impl InFlight {
    fn lock(&self) -> MutexGuard<'_, VecDeque<Instant>> {
        self.0.lock()
    }
}

/// Streams `appends` to `node` and returns the replies. See
/// [`PeerTransport::stream_appends`](crate::raft::PeerTransport).
pub(super) fn send_appends(
    client: Arc<Client>,
    node: NodeId,
    (appends, leads_with_quorum): (AppendStream, impl Fn() -> bool + Send + 'static),
    connect_timeout: Duration,
) -> ReplyStream {
    let in_flight = InFlight::default();
    let sent = in_flight.clone();
    let messages = appends.map(move |append| {
        sent.lock().push_back(Instant::now());
        let mut message = BytesMut::with_capacity(1 + append.len());
        message.put_u8(u8::from(leads_with_quorum()));
        message.put_slice(&append);
        message.freeze()
    });

    // The append stream applies the backoff for a recently unreachable member, so wait for its first item before
    // connecting.
    let connect = async move {
        let mut messages = messages.boxed();
        let first = messages.next().await?;
        let messages = futures_util::stream::iter([first]).chain(messages);
        let lane = (node, Lane::Consensus);
        let connected = client
            .open_duplex(lane, APPENDS, messages, connect_timeout, APPEND_TIMEOUT)
            .await;
        Some(connected.map_err(raft_error))
    };

    let replies = futures_util::stream::once(connect).flat_map(move |connected| match connected {
        None => futures_util::stream::empty().boxed(),
        Some(Err(error)) => futures_util::stream::iter([Err(error)]).boxed(),
        Some(Ok(messages)) => read_replies(messages, in_flight.clone()),
    });
    replies.boxed()
}

/// Yields the replies as they arrive. Fails the stream if an append times out.
fn read_replies(messages: IncomingMessages, in_flight: InFlight) -> ReplyStream {
    let next = |state: Option<(IncomingMessages, InFlight)>| async move {
        let (mut messages, in_flight) = state?;
        loop {
            let reason = match timeout(limits::APPEND_CHECK_INTERVAL, messages.next()).await {
                Ok(Ok(Some(reply))) => {
                    in_flight.lock().pop_front();
                    return Some((Ok(reply), Some((messages, in_flight))));
                }
                Ok(Ok(None)) if in_flight.lock().is_empty() => return None,
                Ok(Ok(None)) => "the replication stream was closed".to_owned(),
                Ok(Err(reason)) => reason.to_string(),
                Err(_) => {
                    let oldest = in_flight.lock().front().copied();
                    if oldest.is_none_or(|since| since.elapsed() < APPEND_TIMEOUT) {
                        continue;
                    }
                    "timed out waiting for a reply".to_owned()
                }
            };
            return Some((Err(CallError::Broken(reason)), None));
        }
    };

    unfold(Some((messages, in_flight)), next).boxed()
}

/// Handles a leader's appends and replies in order. Several appends are processed concurrently so that they can share
/// waits such as an fsync.
pub(super) fn serve_appends<M: StateMachine>(node: Arc<Node<M>>, messages: IncomingMessages) -> OutgoingMessages {
    let receiver = AppendReceiver {
        node,
        messages,
        pending: FuturesOrdered::new(),
        closed: false,
    };
    unfold(Some(receiver), |receiver| async move {
        let mut receiver = receiver?;
        let reply = receiver.next().await?;
        Some((reply, Some(receiver)))
    })
    .boxed()
}

struct AppendReceiver<M: StateMachine> {
    node: Arc<Node<M>>,
    messages: IncomingMessages,
    pending: FuturesOrdered<futures_util::future::BoxFuture<'static, Result<Bytes, CoreError>>>,
    closed: bool,
}

impl<M: StateMachine> AppendReceiver<M> {
    /// Returns the next reply, or `None` to close the stream.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            let has_capacity = !self.closed && self.pending.len() < limits::MAX_CONCURRENT_APPENDS;
            tokio::select! {
                Some(reply) = self.pending.next() => {
                    return reply
                        .inspect_err(|error| tracing::debug!(%error, "failed to handle an append"))
                        .ok();
                }
                message = self.messages.next(), if has_capacity => match message {
                    Ok(Some(message)) => self.accept(message),
                    Ok(None) => self.closed = true,
                    Err(error) => {
                        tracing::debug!(%error, "replication stream from the leader failed");
                        return None;
                    }
                },
                else => return None,
            }
        }
    }

    fn accept(&mut self, mut message: Bytes) {
        let leads_with_quorum = message.first() == Some(&1);
        message.advance(message.len().min(1));
        if leads_with_quorum {
            self.node.record_leader_contact();
        }
        let node = self.node.clone();
        self.pending
            .push_back(Box::pin(async move { node.core.handle(Rpc::Append, message).await }));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::sync::{mpsc, watch};

    use super::*;
    use crate::identity::{CertificateAuthority, ClusterId, NodeKey, sign_csr};
    use crate::transport::{PeerTable, TlsCredentials};

    /// Otherwise an unreachable member would be retried in a tight loop, bypassing the backoff in the append stream.
    #[tokio::test]
    async fn does_not_connect_before_first_append() {
        let cluster = ClusterId([4; 16]);
        let ca = CertificateAuthority::generate(cluster).unwrap();
        let key = NodeKey::generate().unwrap();
        let certificate = sign_csr(&ca, cluster, NodeId(1), &key.create_csr().unwrap()).unwrap();
        let key = key.to_pkcs8().to_vec().into();
        let credentials = TlsCredentials::new(cluster, certificate, ca.certificate().clone(), key).unwrap();
        let (_peers, table) = watch::channel(Arc::new(PeerTable::new()));
        let client = Arc::new(Client::new(&credentials, table).unwrap());
        let (sender, receiver) = mpsc::channel::<Bytes>(1);
        let appends = unfold(receiver, |mut receiver| async move {
            Some((receiver.recv().await?, receiver))
        })
        .boxed();
        let mut replies = send_appends(client, NodeId(2), (appends, || false), Duration::from_secs(60));
        assert!(replies.next().now_or_never().is_none());
        sender.send(Bytes::from_static(b"entries")).await.unwrap();
        assert!(matches!(replies.next().await, Some(Err(CallError::Unreachable(_)))));
        assert!(replies.next().await.is_none());
    }
}
