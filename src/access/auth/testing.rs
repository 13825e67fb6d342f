//! An authenticator for tests that have no cluster.

use std::sync::Arc;

use argosy_events::ReasonCode;
use argosy_events::metrics::Metrics;
use argosy_model::catalog::ViewSource;
use argosy_model::clock::Clock;
use argosy_node::NodeHandle;
use argosy_node::testing::FakeCluster;
use argosy_session::slots::LeaderError;
use futures_util::future::BoxFuture;

use crate::AuthenticatorDeps;
use crate::lockout::throttle::{FailureReport, FailureReporter, FailureTotals, LeaderStatus};
use crate::provider::{ProviderError, ProviderMonitor, Providers};
use crate::reason::Reason;

/// The reporter for a standalone node, which never has a leader.
#[derive(Debug)]
pub struct Standalone;

impl FailureReporter for Standalone {
    fn leader_status(&self) -> LeaderStatus {
        LeaderStatus {
            has_leader: false,
            voters: 1,
        }
    }

    fn report(&self, _report: FailureReport) -> BoxFuture<'static, Result<FailureTotals, LeaderError>> {
        Box::pin(async { Err(LeaderError::NoLeader) })
    }
}

impl AuthenticatorDeps {
    /// Counts failed logins on `node` only, and reaches no identity provider or SMTP server.
    pub fn standalone(node: NodeHandle) -> Self {
        Self {
            providers: Providers::new(
                Arc::new(|_| Box::pin(async { Err(ProviderError::Unsupported) })),
                ProviderMonitor::new(&Metrics::default(), drop),
            ),
            mailer: Box::new(|_| Box::pin(async { Err(Reason::new(ReasonCode::NotFound, "there is no SMTP server")) })),
            leader: Arc::new(Standalone),
            account_writer: Arc::new(node.clone()),
            node,
        }
    }

    /// Like [`standalone`](Self::standalone), on a node that has `views` and no quorum.
    pub fn with_views(views: ViewSource, clock: Clock) -> Self {
        Self::standalone(FakeCluster::with_views(views).handle(clock))
    }
}
