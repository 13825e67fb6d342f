//! Converts between openraft's types and the versioned wire and storage types.
//!
//! Every field is mapped explicitly, so openraft's types are never serialized directly.

use openraft::AsyncRuntime;
use openraft::entry::{EntryPayload, RaftEntry};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};

use super::types::{LeaderId, LogEntry, LogId, Membership, NodeRecord, RaftVote, StoredMembership, TypeConfig};
use crate::CodecError;
use crate::envelope::wire::{
    AppendReplyV1, AppendV1, EntryV1, StateHeaderV1, TransferReplyV1, TransferV1, VoteReplyV1, VoteRequestV1,
};
use crate::envelope::{Blob, Envelope, LogIdV1, MembershipV1, NodeV1, VoteV1};

pub fn log_id_to_wire(id: &LogId) -> LogIdV1 {
    LogIdV1 {
        term: id.leader_id.term,
        node: id.leader_id.node_id,
        index: id.index,
    }
}

pub fn log_id_from_wire(id: &LogIdV1) -> LogId {
    LogId {
        leader_id: LeaderId {
            term: id.term,
            node_id: id.node,
        },
        index: id.index,
    }
}

fn opt_log_id_to_wire(id: &Option<LogId>) -> Option<LogIdV1> {
    id.as_ref().map(log_id_to_wire)
}

fn opt_log_id_from_wire(id: &Option<LogIdV1>) -> Option<LogId> {
    id.as_ref().map(log_id_from_wire)
}

pub fn vote_to_wire(vote: &RaftVote) -> VoteV1 {
    VoteV1 {
        term: vote.leader_id.term,
        node: vote.leader_id.node_id,
        committed: vote.committed,
    }
}

pub fn vote_from_wire(vote: &VoteV1) -> RaftVote {
    RaftVote {
        leader_id: LeaderId {
            term: vote.term,
            node_id: vote.node,
        },
        committed: vote.committed,
    }
}

pub fn membership_to_wire(membership: &Membership) -> MembershipV1 {
    MembershipV1 {
        voters: membership.get_joint_config().clone(),
        nodes: membership
            .nodes()
            .map(|(id, node)| {
                (
                    *id,
                    NodeV1 {
                        name: node.name.clone(),
                        peer_address: node.peer_address.to_string(),
                        fingerprint: node.fingerprint,
                        next_fingerprint: node.next_fingerprint,
                    },
                )
            })
            .collect(),
    }
}

/// Converts a stored membership. Accepts an empty one (the node has no membership yet) and rejects an invalid peer
/// address.
pub fn membership_from_wire(stored: &MembershipV1) -> Result<Membership, CodecError> {
    if stored.voters.is_empty() && stored.nodes.is_empty() {
        return Ok(Membership::default());
    }

    let invalid = |reason: String| CodecError {
        item: "membership",
        reason,
    };

    let mut nodes = std::collections::BTreeMap::new();
    for (id, node) in &stored.nodes {
        let peer_address = node
            .peer_address
            .parse()
            .map_err(|error| invalid(format!("address {:?} of node {id}: {error}", node.peer_address)))?;
        nodes.insert(
            *id,
            NodeRecord {
                name: node.name.clone(),
                peer_address,
                fingerprint: node.fingerprint,
                next_fingerprint: node.next_fingerprint,
            },
        );
    }

    Membership::new(stored.voters.clone(), nodes).map_err(|error| invalid(error.to_string()))
}

/// Returns the encoded envelope of an entry. A command payload is already an envelope.
pub fn payload_to_wire(payload: &EntryPayload<Blob, Membership>) -> Blob {
    match payload {
        EntryPayload::Blank => Blob(Envelope::Blank.encode()),
        EntryPayload::Membership(membership) => Blob(Envelope::Membership(membership_to_wire(membership)).encode()),
        EntryPayload::Normal(command) => command.clone(),
    }
}

/// Builds a log entry from an envelope. Decodes only the envelopes that Raft itself must interpret.
pub fn entry_from_wire(log_id: &LogIdV1, envelope: Blob) -> Result<LogEntry, CodecError> {
    let payload = match Envelope::decode_for_raft(&envelope.0)? {
        Some(Envelope::Membership(membership)) => EntryPayload::Membership(membership_from_wire(&membership)?),
        Some(_) => EntryPayload::Blank,
        None => EntryPayload::Normal(envelope),
    };
    Ok(LogEntry::new(log_id_from_wire(log_id), payload))
}

pub fn append_to_wire<RT: AsyncRuntime>(request: &AppendEntriesRequest<TypeConfig<RT>>) -> AppendV1 {
    AppendV1 {
        vote: vote_to_wire(&request.vote),
        previous: opt_log_id_to_wire(&request.prev_log_id),
        entries: request
            .entries
            .iter()
            .map(|entry| EntryV1 {
                log_id: log_id_to_wire(&entry.log_id),
                envelope: payload_to_wire(&entry.payload),
            })
            .collect(),
        committed: opt_log_id_to_wire(&request.leader_commit),
    }
}

pub fn append_from_wire<RT: AsyncRuntime>(
    stored: AppendV1,
) -> Result<AppendEntriesRequest<TypeConfig<RT>>, CodecError> {
    let entries = stored
        .entries
        .into_iter()
        .map(|entry| entry_from_wire(&entry.log_id, entry.envelope));
    Ok(AppendEntriesRequest {
        vote: vote_from_wire(&stored.vote),
        prev_log_id: opt_log_id_from_wire(&stored.previous),
        entries: entries.collect::<Result<_, _>>()?,
        leader_commit: opt_log_id_from_wire(&stored.committed),
    })
}

/// Converts the result of an append that ends with the entry `last`.
pub fn append_reply_to_wire<RT: AsyncRuntime>(
    result: &AppendResult<TypeConfig<RT>>,
    last: Option<LogId>,
) -> AppendReplyV1 {
    match result {
        Ok(accepted) if *accepted == last => AppendReplyV1::Success,
        Ok(accepted) => AppendReplyV1::Partial(opt_log_id_to_wire(accepted)),
        // Without the hint, the leader finds the end of the common log by binary search.
        Err(AppendError::Conflict { log_id: _, hint: _ }) => AppendReplyV1::Conflict,
        Err(AppendError::HigherVote(vote)) => AppendReplyV1::HigherVote(vote_to_wire(vote)),
    }
}

pub fn vote_request_to_wire<RT: AsyncRuntime>(request: &VoteRequest<TypeConfig<RT>>) -> VoteRequestV1 {
    VoteRequestV1 {
        vote: vote_to_wire(&request.vote),
        last: opt_log_id_to_wire(&request.last_log_id),
        transfer_from: request.leadership_transfer_from.as_ref().map(vote_to_wire),
    }
}

pub fn vote_request_from_wire<RT: AsyncRuntime>(stored: &VoteRequestV1) -> VoteRequest<TypeConfig<RT>> {
    let mut request = VoteRequest::new(vote_from_wire(&stored.vote), opt_log_id_from_wire(&stored.last));
    request.leadership_transfer_from = stored.transfer_from.as_ref().map(vote_from_wire);
    request
}

pub fn vote_reply_to_wire<RT: AsyncRuntime>(reply: &VoteResponse<TypeConfig<RT>>) -> VoteReplyV1 {
    VoteReplyV1 {
        vote: vote_to_wire(&reply.vote),
        granted: reply.vote_granted,
        last: opt_log_id_to_wire(&reply.last_log_id),
    }
}

pub fn vote_reply_from_wire<RT: AsyncRuntime>(stored: &VoteReplyV1) -> VoteResponse<TypeConfig<RT>> {
    VoteResponse {
        vote: vote_from_wire(&stored.vote),
        vote_granted: stored.granted,
        last_log_id: opt_log_id_from_wire(&stored.last),
    }
}

pub fn transfer_to_wire<RT: AsyncRuntime>(request: &TransferLeaderRequest<TypeConfig<RT>>) -> TransferV1 {
    TransferV1 {
        from: vote_to_wire(request.from_leader()),
        to: *request.to_node_id(),
        last: request.last_log_id().map(log_id_to_wire),
    }
}

pub fn transfer_from_wire<RT: AsyncRuntime>(stored: &TransferV1) -> TransferLeaderRequest<TypeConfig<RT>> {
    TransferLeaderRequest::new(
        vote_from_wire(&stored.from),
        stored.to,
        opt_log_id_from_wire(&stored.last),
    )
}

pub fn transfer_reply_to_wire<RT: AsyncRuntime>(reply: &TransferLeaderResponse<TypeConfig<RT>>) -> TransferReplyV1 {
    match reply {
        Ok(()) => TransferReplyV1::Accepted,
        Err(TransferLeaderError::VoteChanged { expected, actual }) => TransferReplyV1::VoteChanged {
            expected: vote_to_wire(expected),
            actual: vote_to_wire(actual),
        },
        Err(TransferLeaderError::LogNotFlushed { expected, actual }) => TransferReplyV1::LogNotFlushed {
            expected: opt_log_id_to_wire(expected),
            actual: opt_log_id_to_wire(actual),
        },
    }
}

pub fn transfer_reply_from_wire<RT: AsyncRuntime>(stored: &TransferReplyV1) -> TransferLeaderResponse<TypeConfig<RT>> {
    match stored {
        TransferReplyV1::Accepted => Ok(()),
        TransferReplyV1::VoteChanged { expected, actual } => Err(TransferLeaderError::VoteChanged {
            expected: vote_from_wire(expected),
            actual: vote_from_wire(actual),
        }),
        TransferReplyV1::LogNotFlushed { expected, actual } => Err(TransferLeaderError::LogNotFlushed {
            expected: opt_log_id_from_wire(expected),
            actual: opt_log_id_from_wire(actual),
        }),
    }
}

/// Builds the header of a stored state. The caller fills in the row count and the state hash.
pub fn head_to_wire(last: &Option<LogId>, membership: &StoredMembership) -> StateHeaderV1 {
    StateHeaderV1 {
        last: opt_log_id_to_wire(last),
        membership_at: opt_log_id_to_wire(membership.log_id()),
        membership: membership_to_wire(membership.membership()),
        ..StateHeaderV1::default()
    }
}

pub fn head_from_wire(head: &StateHeaderV1) -> Result<(Option<LogId>, StoredMembership), CodecError> {
    let membership = membership_from_wire(&head.membership)?;
    Ok((
        opt_log_id_from_wire(&head.last),
        StoredMembership::new(opt_log_id_from_wire(&head.membership_at), membership),
    ))
}
