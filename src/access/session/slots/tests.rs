use super::*;
use crate::slots::LeaderError;
use crate::{NewSession, RegisteredSession, testing};

/// Three nodes in one process.
struct Cluster {
    nodes: Vec<Arc<Registry>>,
    /// The index of the leader, if there is one.
    leader: Mutex<Option<usize>>,
}

struct Member(std::sync::Weak<Cluster>, usize);

impl LeaderClient for Member {
    fn node_id(&self) -> u64 {
        self.1 as u64
    }

    fn request_slot(&self, request: SlotRequest) -> BoxFuture<'static, Result<bool, LeaderError>> {
        let cluster = self.0.upgrade().unwrap();
        let node = self.node_id();
        Box::pin(async move {
            // Simulate latency, so that concurrent requests interleave.
            tokio::task::yield_now().await;
            let leader = *cluster.leader.lock();
            let leader = &cluster.nodes[leader.ok_or(LeaderError::NoLeader)?];
            let granted = leader.slots().try_grant(node, &request, Instant::now());
            tokio::task::yield_now().await;
            Ok(granted)
        })
    }
}

fn cluster() -> Arc<Cluster> {
    Arc::new_cyclic(|cluster| {
        let nodes = (0..3).map(|index| Arc::new(Registry::new(Arc::new(Member(cluster.clone(), index)), 0)));
        Cluster {
            nodes: nodes.collect(),
            leader: Mutex::new(Some(0)),
        }
    })
}

impl Cluster {
    /// Logs in as `alice` on a node, or returns `None` if she has no free slot. `shared_slot` is the slot ID that one
    /// client's sessions share.
    async fn login(&self, index: usize, id: u128, max: u32, shared_slot: Option<u128>) -> Option<RegisteredSession> {
        let new = NewSession {
            max_account_sessions: Some(max),
            ..testing::new()
        };
        let registered = self.nodes[index].register(SessionId(id), new).ok()?;
        if let Some(slot) = shared_slot {
            registered.session().share_slot(slot);
        }
        let granted = self.nodes[index].acquire_slot(registered.session(), max).await;
        granted.then(|| {
            registered.session().mark_validated();
            registered
        })
    }

    /// Delivers the updates of node `from` to the other nodes.
    fn broadcast(&self, from: usize, include_all: bool) {
        let updates = self.nodes[from].take_slot_updates(include_all);
        for (_, node) in self.nodes.iter().enumerate().filter(|(index, _)| *index != from) {
            node.slots().apply_updates(from as u64, &updates, Instant::now());
        }
    }
}

#[tokio::test]
async fn concurrent_logins_on_all_nodes_respect_limit() {
    for max in 1..=8 {
        let cluster = cluster();
        let logins = (0..9).map(|id| cluster.login(id % 3, id as u128, max, None));
        let sessions = futures_util::future::join_all(logins).await;
        assert_eq!(sessions.iter().flatten().count(), max as usize);
    }
}

#[tokio::test]
async fn ended_session_frees_slot_on_all_nodes() {
    let cluster = cluster();
    let mut session = cluster.login(1, 1, 1, None).await;
    for (id, index) in [(2, 2), (3, 0), (4, 1), (5, 2)] {
        assert!(session.is_some());
        assert!(cluster.login(index, 100 + id, 1, None).await.is_none(), "node {index}");
        drop(session.take());
        for from in 0..3 {
            cluster.broadcast(from, false);
        }
        session = cluster.login(index, id, 1, None).await;
    }
    assert!(session.is_some());
}

#[tokio::test]
async fn client_on_several_nodes_uses_one_slot() {
    let cluster = cluster();
    let browser = Some(7);
    let first = cluster.login(0, 1, 1, browser).await;
    let second = cluster.login(1, 2, 1, browser).await;
    assert!(first.is_some() && second.is_some());
    assert!(cluster.login(2, 3, 1, None).await.is_none());
    drop(first);
    cluster.broadcast(0, false);
    assert!(
        cluster.login(2, 4, 1, None).await.is_none(),
        "the slot was freed while another session still shares it"
    );
}

#[tokio::test]
async fn limit_survives_leader_change_and_leader_loss() {
    for next in [Some(2), None] {
        let cluster = cluster();
        let session = cluster.login(1, 1, 1, None).await;
        assert!(session.is_some());
        cluster.broadcast(1, false);
        *cluster.leader.lock() = next;
        for index in [0, 2] {
            assert!(
                cluster.login(index, 2, 1, None).await.is_none(),
                "{next:?}, node {index}"
            );
        }
        drop(session);
        cluster.broadcast(1, false);
        assert!(cluster.login(2, 3, 1, None).await.is_some(), "{next:?}");
    }
}

#[tokio::test]
async fn isolated_node_counts_its_own_sessions() {
    let cluster = cluster();
    *cluster.leader.lock() = None;
    for index in 0..3 {
        let session = cluster.login(index, 1, 1, None).await;
        assert!(session.is_some(), "node {index}");
        assert!(cluster.login(index, 2, 1, None).await.is_none(), "node {index}");
    }
}

#[tokio::test]
async fn existing_session_counts_once_revalidated_with_new_limit() {
    let cluster = cluster();
    let existing = cluster.nodes[1].register(SessionId(1), testing::new()).unwrap();
    existing.session().mark_validated();
    cluster.broadcast(1, true);
    let session = cluster.login(0, 2, 1, None).await;
    assert!(session.is_some());
    drop(session);
    cluster.broadcast(0, false);
    existing.session().set_uses_slot(true);
    cluster.broadcast(1, true);
    assert!(cluster.login(0, 3, 1, None).await.is_none());
}

#[tokio::test]
async fn revalidation_does_not_grant_slot_to_waiting_session() {
    let cluster = cluster();
    let session = cluster.login(1, 1, 1, None).await;
    let new = NewSession {
        max_account_sessions: Some(1),
        ..testing::new()
    };
    let waiting = cluster.nodes[2].register(SessionId(2), new).unwrap();
    // Mimic the reconciler, which revalidates sessions after any change.
    waiting.session().set_uses_slot(true);
    waiting.session().mark_validated();
    cluster.broadcast(2, true);
    assert!(session.is_some() && !cluster.nodes[2].acquire_slot(waiting.session(), 1).await);
}

#[tokio::test]
async fn immediate_reconnect_finds_slot_free() {
    for leader in [Some(1), None] {
        let cluster = cluster();
        *cluster.leader.lock() = leader;
        for id in 0..10 {
            assert!(cluster.login(1, id, 1, None).await.is_some(), "{leader:?}, login {id}");
        }
    }
}

#[tokio::test]
async fn final_broadcast_releases_all_slots() {
    let cluster = cluster();
    let sessions = [cluster.login(1, 1, 2, None).await, cluster.login(1, 2, 2, None).await];
    cluster.broadcast(1, true);
    assert!(sessions.iter().all(Option::is_some) && cluster.nodes[1].holds_slots());
    drop(sessions);
    assert!(!cluster.nodes[1].holds_slots());
    cluster.broadcast(1, false);
    let next = [cluster.login(2, 3, 2, None).await, cluster.login(2, 4, 2, None).await];
    assert!(next.iter().all(Option::is_some));
}

#[test]
fn slots_expire_and_ignore_reordered_messages() {
    let start = Instant::now();
    let slot = |id| SessionSlot {
        account: "alice".parse().unwrap(),
        id,
    };
    // Applies an update for slot 1 from node 2.
    let update = |table: &SlotTable, number, is_held, now| {
        let slot = slot(1);
        table.apply_updates(2, &[SlotUpdate { slot, is_held, number }], now);
    };
    let grant = |table: &SlotTable, node, number, id, now| {
        let slot = slot(id);
        table.try_grant(node, &SlotRequest { slot, max: 1, number }, now)
    };
    let later = start + SLOT_TTL - Duration::from_millis(1);

    let table = SlotTable::default();
    update(&table, 0, true, start);
    assert!(!grant(&table, 1, 0, 9, later), "the slot expired before its TTL");
    update(&table, 1, true, later);
    assert!(
        !grant(&table, 1, 0, 9, start + SLOT_TTL),
        "the update did not extend the TTL"
    );
    assert!(
        grant(&table, 1, 0, 9, later + SLOT_TTL),
        "the slot of a silent node did not expire"
    );

    let table = SlotTable::default();
    update(&table, 2, false, start);
    update(&table, 1, true, start);
    assert!(
        grant(&table, 2, 0, 1, start),
        "the delayed request of a disconnected client was denied"
    );
    assert!(
        grant(&table, 1, 0, 9, start),
        "a stale message took the released slot again"
    );

    let table = SlotTable::default();
    assert!(
        grant(&table, 2, 2, 1, start),
        "the request of a reconnected client was denied"
    );
    update(&table, 1, false, start);
    assert!(
        !grant(&table, 1, 0, 9, start),
        "a delayed release freed the reacquired slot"
    );
}
