//! Serves the requests of other members.

use std::sync::Arc;

use argosy_cluster::{NodeId, PeerService, PeerServiceError, RejectedJoin};
use argosy_events::{Event, Journal};
use argosy_net::LogLimiter;
use argosy_node::enforcement;
use argosy_node::jobs::scheduler::CAPABILITY;
use argosy_node::peers::PeerRouter;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::sync::{SetOnce, watch};

use crate::components::Components;
use crate::drain::DrainMode;

/// What the cluster calls on this node.
pub struct PeerEndpoint {
    /// The components need a running cluster, so the first requests wait until they have been constructed.
    router: SetOnce<PeerRouter>,
    drain: watch::Receiver<DrainMode>,
    journal: Journal,
    /// Rate limit for journaling rejected joins, because any unauthenticated client can send any number of them.
    join_rejections: LogLimiter,
}

impl PeerEndpoint {
    /// Creates an endpoint that records rejected joins in `journal`.
    pub fn new(drain: watch::Receiver<DrainMode>, journal: Journal) -> Arc<Self> {
        Arc::new(Self {
            router: SetOnce::new(),
            drain,
            journal,
            join_rejections: LogLimiter::default(),
        })
    }

    /// Starts to answer the routes of `router` and those of the components.
    pub fn serve(&self, mut router: PeerRouter, cx: &Components) {
        let reporting = cx.clone();
        enforcement::add_route(&mut router, Arc::new(move || reporting.report()));
        router.add(CAPABILITY, cx, |cx, _, ()| async move { Ok(cx.job_capability()) });
        argosy_alerts::add_route(&mut router, &cx.transfers);
        argosy_auth::lockout::leader::add_route(&mut router, &cx.node);
        argosy_protocol_core::account_sessions::add_routes(&mut router, &cx.node, &cx.registry);
        argosy_session::peers::add_routes(&mut router, &cx.node, &cx.registry);
        argosy_vfs::storages::coordination::add_route(&mut router, &cx.coordinator);
        argosy_encryption::add_route(&mut router, cx.undelivered_dir.clone());
        crate::admission::Gate::add_route(&mut router, cx);
        cx.clocks.add_route(&mut router);
        cx.handlers.add_route(&mut router);
        cx.logins.add_route(&mut router);
        cx.probes.add_route(&mut router);
        cx.replication.add_routes(&mut router);
        cx.tracker.add_route(&mut router);
        cx.transfers.add_route(&mut router, &cx.tracker);
        cx.vfs.add_route(&mut router);
        let _ = self.router.set(router);
    }
}

impl PeerService for PeerEndpoint {
    fn call<'a>(&'a self, from: NodeId, route: &'a str, body: Bytes) -> BoxFuture<'a, Result<Bytes, PeerServiceError>> {
        Box::pin(async move { self.router.wait().await.call(from, route, body).await })
    }

    fn may_wait(&self, route: &str) -> bool {
        self.router.get().is_none_or(|router| router.may_wait(route))
    }

    fn is_drained(&self) -> bool {
        *self.drain.borrow() != DrainMode::Serving
    }

    fn on_join_rejected(&self, RejectedJoin { from, name, reason }: RejectedJoin) {
        let event = |reason| Event::JoinRejected {
            name,
            peer: from,
            reason,
        };
        self.join_rejections.record(&self.journal, reason, event);
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::clock::Clock;
    use argosy_net::limits::MAX_RECORDS_PER_SECOND;

    use super::*;

    #[test]
    fn rejected_joins_do_not_flood_journal() {
        let dir = tempfile::tempdir().unwrap();
        let journal = Journal::open(dir.path(), "n", Clock::system()).unwrap();
        let peers = PeerEndpoint::new(watch::channel(DrainMode::Serving).1, journal.clone());
        for _ in 0..1_000 {
            peers.on_join_rejected(RejectedJoin {
                from: "192.0.2.1:5".parse().unwrap(),
                name: "stranger".to_owned(),
                reason: "no such token".to_owned(),
            });
        }
        journal.flush();
        let file = std::fs::read_dir(dir.path()).unwrap().next().unwrap().unwrap();
        let recorded = std::fs::read_to_string(file.path()).unwrap().lines().count();
        let expected = MAX_RECORDS_PER_SECOND as usize..500;
        assert!(expected.contains(&recorded), "{recorded}");
    }
}
