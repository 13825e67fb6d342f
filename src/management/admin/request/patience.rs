//! Keeps a request waiting while the cluster is healthy but busy, so that a large change makes no other one fail.
//!
//! Entries are replicated and applied in order, so a request can take as long as the change before it. Without a quorum,
//! it still fails at its first deadline.

use std::time::Duration;

use argosy_cluster::{Committed, ProposeError, ReadError};
use argosy_model::catalog::Outcome;
use argosy_node::Proposal;
use tokio::time::Instant;

use crate::{AdminApi, limits};

/// The attempts of one read or proposal.
struct Attempts {
    first: Instant,
    latest: Instant,
    timeout: Duration,
}

impl Attempts {
    fn start(timeout: Duration) -> Self {
        let now = Instant::now();
        Self {
            first: now,
            latest: now,
            timeout,
        }
    }

    /// Returns whether the attempt that has just failed ran out of time although this node has a leader with a quorum.
    fn may_repeat(&mut self, api: &AdminApi) -> bool {
        let has_timed_out = self.latest.elapsed() >= self.timeout;
        self.latest = Instant::now();

        let status = api.node.status();
        let is_healthy = status.quorum && status.health.not_ready.is_none();
        has_timed_out && is_healthy && self.first.elapsed() < limits::BUSY_DEADLINE
    }
}

/// Waits until this node has applied every change that was committed before the call.
pub async fn linearize(api: &AdminApi, timeout: Duration) -> Result<(), ReadError> {
    let mut attempts = Attempts::start(timeout);
    loop {
        let result = api.node.linearize(timeout).await;
        if result.is_ok() || !attempts.may_repeat(api) {
            return result.map(drop);
        }
    }
}

/// Submits `proposal`, which takes effect at most once.
pub async fn submit(api: &AdminApi, proposal: &Proposal<'_>) -> Result<Committed<Outcome>, ProposeError> {
    let mut attempts = Attempts::start(limits::PROPOSE_DEADLINE);
    let mut result = proposal.submit(limits::PROPOSE_DEADLINE).await;

    while result.is_err() && attempts.may_repeat(api) {
        let next = proposal.submit(limits::PROPOSE_DEADLINE).await;

        // An earlier attempt may still be committed, although this one was not appended.
        let is_unknown = matches!(result, Err(ProposeError::OutcomeUnknown { .. }));
        if !(is_unknown && matches!(next, Err(ProposeError::Unavailable { .. }))) {
            result = next;
        }
    }

    result
}
