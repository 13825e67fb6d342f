//! Injected Raft bugs that replace a response or send a request that a correct node would not send.
//!
//! Bugs that skip a step are injected at that step instead.

use bytes::Bytes;
use openraft::AsyncRuntime;
use openraft::type_config::TypeConfigExt;

use super::state::replica::dry_run;
use super::types::TypeConfig;
use super::{Core, CoreError, Role, Rpc};
use crate::StateMachine;
use crate::envelope::wire::{AppendV1, Framed, VoteReplyV1, VoteRequestV1};
use crate::envelope::{ApplyResult, Envelope};
use crate::injected_bugs::{self, Bug};

/// Bugs stay inactive up to this applied index, while the cluster is still being set up.
const MIN_APPLIED: u64 = 40;
/// Number of appends between spurious elections. Under load, this gives one every few seconds.
const APPENDS_PER_ELECTION: u64 = 200;

impl<RT: AsyncRuntime, M: StateMachine> Core<RT, M> {
    /// Returns the response of an injected bug to a peer RPC, or `None` if the RPC should be handled normally.
    pub(super) fn injected_response(&self, rpc: Rpc, body: &Bytes) -> Option<Result<Bytes, CoreError>> {
        let drop_request = || Some(Err(CoreError::Message { reason: String::new() }));
        let is_vote_request = matches!(rpc, Rpc::Vote | Rpc::PreVote);

        if self.applied() <= MIN_APPLIED {
            return None;
        }

        if is_vote_request && injected_bugs::is_active(Bug::NeverVotesForOthers) {
            return drop_request();
        }

        if is_vote_request && injected_bugs::is_active(Bug::StopsOnElection) {
            self.fatal().raise("another node requested a vote".to_owned());
            return drop_request();
        }

        if is_vote_request && injected_bugs::is_active(Bug::VotesTwice) {
            let request = VoteRequestV1::decode(body).ok()?;
            let vote = request.vote;
            let last = None;
            let reply = VoteReplyV1 {
                vote,
                granted: true,
                last,
            };
            return Some(Ok(reply.encode()));
        }

        // Drop most appends from a newer leader, so that other candidates have time to be elected too.
        let has_newer_term = || AppendV1::decode(body).is_ok_and(|append| append.vote.term > self.metrics().term);
        if rpc == Rpc::Append && injected_bugs::is_active(Bug::VotesTwice) && has_newer_term() {
            return (!injected_bugs::is_active_every(Bug::VotesTwice, 20))
                .then(drop_request)
                .flatten();
        }

        if rpc == Rpc::Append && injected_bugs::is_active_every(Bug::SpuriousElection, APPENDS_PER_ELECTION) {
            let raft = self.inner.raft.clone();
            // Skip the pre-vote, which is what prevents a correct node from disrupting the leader.
            drop(TypeConfig::<RT>::spawn(async move {
                drop(raft.trigger().elect(false).await);
            }));
        }

        let is_leader = || self.status().role == Role::Leader;
        if (is_vote_request || rpc == Rpc::Append) && injected_bugs::is_active(Bug::StaleLeaderAcks) && is_leader() {
            return (!injected_bugs::is_active_every(Bug::StaleLeaderAcks, 10))
                .then(drop_request)
                .flatten();
        }

        None
    }

    /// Returns a result that was never committed, if this node is a leader without a quorum and the bug is enabled.
    pub(super) fn result_without_quorum(&self, envelope: &Bytes) -> Option<ApplyResult> {
        let metrics = self.metrics();
        let is_stale_leader = metrics.role == Role::Leader && !metrics.quorum && metrics.applied > MIN_APPLIED;
        if !injected_bugs::is_active(Bug::StaleLeaderAcks) || !is_stale_leader {
            return None;
        }
        let Ok(Envelope::App(command)) = Envelope::decode(envelope) else {
            return None;
        };
        dry_run::<M>(self.rows(), metrics.last_log + 1, &command)
    }
}
