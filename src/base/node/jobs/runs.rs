//! What the job of a schedule records about its runs.

use argosy_model::catalog::JobId;
use argosy_model::clock::UnixMillis;
use serde::{Deserialize, Serialize};

use super::{Lease, LeaseError, read_state};
use crate::NodeHandle;

const STATE_KEY: &str = "runs";

/// The runs of a schedule so far.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Runs {
    /// The time of the last attempt.
    pub last: Option<UnixMillis>,
    /// The time from which the current interval counts, if the schedule has intervals.
    pub interval_start: Option<UnixMillis>,
    /// The revision of the last request for a run that has been dealt with.
    pub served: u64,
    /// The revision of the last request.
    #[serde(skip)]
    requested: u64,
}

impl Runs {
    /// Reads the runs of `job`. Works on any node.
    pub async fn read(node: &NodeHandle, job: &JobId) -> Result<Self, LeaseError> {
        let mut runs = read_state::<Self>(node, job, STATE_KEY).await?.unwrap_or_default();
        runs.requested = read_state::<u64>(node, job, JobId::REQUEST_KEY)
            .await?
            .unwrap_or_default();
        Ok(runs)
    }

    /// Returns whether an administrator waits for a run.
    pub fn is_requested(&self) -> bool {
        self.requested > self.served
    }

    /// Records an attempt, which answers the requests that were made before [`read`](Self::read).
    pub async fn finish(mut self, lease: &Lease, at: UnixMillis, error: Option<String>) -> Result<(), LeaseError> {
        // A reader that sees that the request was served must also see its error.
        lease.report(error).await?;
        self.last = Some(at);
        self.served = self.requested;
        lease.store(STATE_KEY, &self).await?;
        Ok(())
    }
}
