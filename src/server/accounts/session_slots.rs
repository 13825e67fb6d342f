//! Carries the places of accounts that have a `max_sessions` of their own: a login's question to the leader, and what each
//! node tells all others.
//!
//! Counting is left to `session::places`. Before all nodes know these questions each counts for itself.

use std::sync::Arc;

use argosy_admin::peers;
use argosy_cluster::{Cluster, NodeId, PeerServiceError};
use argosy_model::catalog::Catalog;
use argosy_session::Registry;
use argosy_session::slots::{ASKED_MAX, Leader, LeaderError, SlotRequest, SlotUpdate, TOLD_EVERY};
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};

use super::bans::BanCoordinator;

/// The route by which a node asks the leader for a place.
pub const GIVE: &str = "give-place";
/// The route by which a node tells another what its sessions hold.
pub const TELL: &str = "tell-places";

/// The leader, as the registry knows it.
pub struct PlacesLeader(pub Cluster<Catalog>);

impl Leader for PlacesLeader {
    fn node(&self) -> u64 {
        self.0.id().0
    }

    fn give(&self, wish: SlotRequest) -> BoxFuture<'static, Result<bool, LeaderError>> {
        Box::pin(ask(self.0.clone(), wish))
    }
}

async fn ask(cluster: Cluster<Catalog>, wish: SlotRequest) -> Result<bool, LeaderError> {
    let status = cluster.status();

    let leader = status.leader.filter(|_| status.quorum).ok_or(LeaderError::NoLeader)?;
    let answer = cluster
        .call(
            leader,
            GIVE,
            peers::encode(&wish).map_err(LeaderError::request)?,
            ASKED_MAX,
        )
        .await;
    let answer = answer.map_err(LeaderError::request)?;
    peers::decode(GIVE, &answer).map_err(LeaderError::request)
}

/// Answers the node `from` on one of the two routes.
pub fn answer(
    desk: &BanCoordinator,
    registry: &Registry,
    from: NodeId,
    route: &str,
    request: &[u8],
) -> Result<Bytes, PeerServiceError> {
    let (places, now) = (registry.places(), Instant::now());
    if route == GIVE {
        desk.leading()?;
        let wish: SlotRequest = peers::decode(route, request)?;
        return Ok(peers::encode(&places.give(from.0, &wish, now))?);
    }
    let news: Vec<SlotUpdate> = peers::decode(route, request)?;
    places.learn(from.0, &news, now);
    Ok(peers::encode(&())?)
}

/// Tells the other nodes what the sessions of this one hold, until `stop` turns true, none of them holds a place any more,
/// and that was told too.
pub async fn tell(cluster: Cluster<Catalog>, registry: Arc<Registry>, mut stop: watch::Receiver<bool>) {
    let mut timer = tokio::time::interval(TOLD_EVERY);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut ends = false;
    while !ends {
        let all = tokio::select! {
            () = registry.places().changed() => false,
            _ = timer.tick() => true,
            _ = stop.wait_for(|stop| *stop), if !registry.holds_places() => {
                ends = true;
                false
            }
        };
        let news = registry.news(all);
        if news.is_empty() {
            continue;
        }
        let Ok(news) = peers::encode(&news) else {
            continue;
        };
        let own = cluster.id();
        let others = cluster.status().members.into_keys().filter(|id| *id != own);
        let calls = others.map(|id| {
            let (cluster, news) = (cluster.clone(), news.clone());
            async move { cluster.call(id, TELL, news, TOLD_EVERY).await }
        });
        let calls = join_all(calls.collect::<Vec<_>>());
        let stops = *stop.borrow();
        if stops {
            // Nothing is told later: clients that go on elsewhere find their places free.
            calls.await;
        } else {
            // Nobody waits for a node that does not answer; whoever missed something is told all a moment later.
            tokio::spawn(calls);
        }
    }
}
