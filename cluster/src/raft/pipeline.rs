//! Pipelined replication: sends appends to a member before it has acknowledged the earlier ones.
//!
//! Only a few appends are in flight at a time. Entries that arrive in the meantime are batched, which is cheaper for
//! both sides than sending them one by one. The transport transfers the bytes, and openraft decides what to send and
//! acts on the responses.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use openraft::AsyncRuntime;
use openraft::errors::{NetworkError, RPCError};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Semaphore, oneshot};

use super::convert;
use super::network::{AppendStream, CallError, ReplyStream, rpc_error};
use super::types::{LogId, TypeConfig};
use crate::envelope::wire::{AppendReplyV1, Framed};
use crate::limits::MAX_APPENDS_IN_FLIGHT;

/// Stream of append results in the form that openraft expects.
pub(super) type AppendResults<'s, RT> = BoxStream<'s, Result<AppendResult<TypeConfig<RT>>, RPCError<TypeConfig<RT>>>>;

/// Appends that were sent but not yet acknowledged. Dropping this value ends the request stream.
pub(super) struct InFlightAppends {
    shared: Arc<Shared>,
    _cancel_on_drop: oneshot::Sender<()>,
}

struct Shared {
    /// The previous and the last log ID of each append in flight.
    ranges: Mutex<VecDeque<(Option<LogId>, Option<LogId>)>>,
    /// Permits for further appends in flight.
    permits: Semaphore,
}

impl Shared {
    fn ranges(&self) -> MutexGuard<'_, VecDeque<(Option<LogId>, Option<LogId>)>> {
        self.ranges.lock()
    }
}

/// Returns a stream of encoded requests. Each request is taken from `input` only once a permit is available.
///
/// Entries before `applied`, the member's last known applied index, are omitted. A new leader sends them only to find
/// the end of the member's log, and commits nothing until they have arrived, which takes long over a distance.
pub(super) fn encode_requests<RT, S>(input: S, applied: u64) -> (AppendStream, InFlightAppends)
where
    RT: AsyncRuntime,
    S: Stream<Item = AppendEntriesRequest<TypeConfig<RT>>> + Send + Unpin + 'static,
{
    let shared = Arc::new(Shared {
        ranges: Mutex::default(),
        permits: Semaphore::new(MAX_APPENDS_IN_FLIGHT),
    });
    let (cancel_on_drop, cancelled) = oneshot::channel();

    let next = move |(mut input, shared): (S, Arc<Shared>)| async move {
        shared.permits.acquire().await.ok()?.forget();
        let mut request = input.next().await?;
        let last = request.last_log_id();
        let mut previous = request.prev_log_id;

        let omitted = request.entries.partition_point(|entry| entry.log_id.index < applied);
        if let Some(entry) = request.entries.drain(..omitted).next_back() {
            // The member checks this ID as usual, so a wrong `applied` is safe. A conflict then says nothing about the
            // position that openraft asked for.
            request.prev_log_id = Some(entry.log_id);
            previous = None;
        }

        shared.ranges().push_back((previous, last));
        Some((convert::append_to_wire(&request).encode(), (input, shared)))
    };

    let appends = futures_util::stream::unfold((input, shared.clone()), next).take_until(cancelled);
    let in_flight = InFlightAppends {
        shared,
        _cancel_on_drop: cancel_on_drop,
    };
    (Box::pin(appends), in_flight)
}

/// Ends `replies` with an error when a reply takes longer than `timeout`.
pub(super) fn with_timeout<RT: AsyncRuntime>(replies: ReplyStream, timeout: Duration) -> ReplyStream {
    let next = move |replies: Option<ReplyStream>| async move {
        let mut replies = replies?;
        let Ok(reply) = RT::timeout(timeout, replies.next()).await else {
            let error = CallError::Broken("timed out waiting for a reply".to_owned());
            return Some((Err(error), None));
        };
        Some((reply?, Some(replies)))
    };
    Box::pin(futures_util::stream::unfold(Some(replies), next))
}

/// Converts replies to append results. The stream ends after the first reply that is not a full success.
pub(super) fn decode_replies<'s, RT: AsyncRuntime>(
    replies: ReplyStream,
    in_flight: InFlightAppends,
) -> AppendResults<'s, RT> {
    let next = |state: Option<(ReplyStream, InFlightAppends)>| async move {
        let (mut replies, in_flight) = state?;
        let reply = replies.next().await?;
        let range = in_flight.shared.ranges().pop_front();
        in_flight.shared.permits.add_permits(1);
        let (result, should_continue) = decode_reply(reply, range);
        Some((result, should_continue.then_some((replies, in_flight))))
    };
    Box::pin(futures_util::stream::unfold(Some((replies, in_flight)), next))
}

/// Converts the reply to an append with the given previous and last log ID, and tells whether more appends may follow.
#[expect(clippy::type_complexity, reason = "the nested result type is required by openraft")]
pub(super) fn decode_reply<RT: AsyncRuntime>(
    reply: Result<Bytes, CallError>,
    range: Option<(Option<LogId>, Option<LogId>)>,
) -> (Result<AppendResult<TypeConfig<RT>>, RPCError<TypeConfig<RT>>>, bool) {
    let protocol_error = |reason: &str| RPCError::Network(NetworkError::new(&CallError::Broken(reason.to_owned())));

    let reply = match reply.map(|reply| AppendReplyV1::decode(&reply)) {
        Err(error) => return (Err(rpc_error(error)), false),
        Ok(Err(error)) => return (Err(RPCError::Network(NetworkError::new(&error))), false),
        Ok(Ok(reply)) => reply,
    };

    let Some((previous, last)) = range else {
        return (
            Err(protocol_error("received a reply without a matching request")),
            false,
        );
    };

    match (reply, previous) {
        (AppendReplyV1::Success, _) => (Ok(Ok(last)), true),
        (AppendReplyV1::Partial(upto), _) => {
            let upto = upto.as_ref().map(convert::log_id_from_wire);
            (Ok(Ok(upto)), upto == last)
        }
        (AppendReplyV1::Conflict, Some(log_id)) => (Ok(Err(AppendError::Conflict { log_id, hint: None })), false),
        (AppendReplyV1::Conflict, None) => (
            Err(protocol_error("conflict at the start of the log or in omitted entries")),
            false,
        ),
        (AppendReplyV1::HigherVote(vote), _) => {
            (Ok(Err(AppendError::HigherVote(convert::vote_from_wire(&vote)))), false)
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftEntry;
    use openraft_rt_tokio::TokioRuntime;

    use super::*;
    use crate::envelope::wire::AppendV1;
    use crate::raft::types::{LeaderId, LogEntry, RaftVote};

    #[tokio::test(start_paused = true)]
    async fn reply_that_times_out_ends_stream() {
        let replies = futures_util::stream::iter([Ok(Bytes::new())]).chain(futures_util::stream::pending());
        let replies = with_timeout::<TokioRuntime>(replies.boxed(), Duration::from_secs(1));
        let results: Vec<_> = replies.collect().await;
        assert!(matches!(results[..], [Ok(_), Err(CallError::Broken(_))]));
    }

    #[tokio::test]
    async fn omits_entries_that_member_has_applied() {
        let id = |index| LogId::new(LeaderId { term: 1, node_id: 1 }, index);
        for (applied, sent, reply, expected) in [
            (0, 10, AppendReplyV1::Success, "matches 19"),
            (0, 10, AppendReplyV1::Conflict, "conflict"),
            (15, 5, AppendReplyV1::Success, "matches 19"),
            (15, 5, AppendReplyV1::Conflict, "retry"),
            (99, 0, AppendReplyV1::Success, "matches 19"),
        ] {
            let request = AppendEntriesRequest::<TypeConfig<TokioRuntime>> {
                vote: RaftVote::new(1, 1),
                prev_log_id: Some(id(9)),
                entries: (10..20)
                    .map(|index| LogEntry::new(id(index), openraft::EntryPayload::Blank))
                    .collect(),
                leader_commit: None,
            };
            let (mut appends, in_flight) = encode_requests(futures_util::stream::iter([request]), applied);
            let append = AppendV1::decode(&appends.next().await.unwrap()).unwrap();
            assert_eq!(append.entries.len() as u64, sent);
            assert_eq!(append.previous.unwrap().index, 19 - sent);
            let replies = futures_util::stream::iter([Ok(reply.encode())]).boxed();
            let outcome = match decode_replies::<TokioRuntime>(replies, in_flight).next().await.unwrap() {
                Ok(Ok(matching)) => format!("matches {}", matching.unwrap().index),
                Ok(Err(_)) => "conflict".to_owned(),
                Err(_) => "retry".to_owned(),
            };
            assert_eq!(outcome, expected, "applied {applied}");
        }
    }
}
