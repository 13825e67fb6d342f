use super::*;
use crate::slots::LeaderError;
use crate::{NewSession, Registered, testing};

/// Three nodes in one process.
struct Cluster {
    nodes: Vec<Arc<Registry>>,
    /// Which one leads, if any does.
    leader: Mutex<Option<usize>>,
}

struct Member(Arc<Cluster>, usize);

impl Leader for Member {
    fn node(&self) -> u64 {
        self.1 as u64
    }

    fn give(&self, wish: SlotRequest) -> BoxFuture<'static, Result<bool, LeaderError>> {
        let (cluster, node) = (self.0.clone(), self.node());
        Box::pin(async move {
            // On the way there others may be asked for too.
            tokio::task::yield_now().await;
            let leader = *cluster.leader.lock();
            let leader = &cluster.nodes[leader.ok_or(LeaderError::NoLeader)?];
            let given = leader.places().give(node, &wish, Instant::now());
            tokio::task::yield_now().await;
            Ok(given)
        })
    }
}

fn cluster() -> Arc<Cluster> {
    let nodes = (0..3).map(|_| Arc::new(Registry::default()));
    let cluster = Arc::new(Cluster {
        nodes: nodes.collect(),
        leader: Mutex::new(Some(0)),
    });
    for (at, node) in cluster.nodes.iter().enumerate() {
        node.places().led(Arc::new(Member(cluster.clone(), at)));
    }
    cluster
}

impl Cluster {
    /// Signs in as `alice` at a node; `None`: she has no place left. What `shared` is, a client's sessions have in common.
    async fn begin(&self, at: usize, id: u128, max: u32, shared: Option<u128>) -> Option<Registered> {
        let new = NewSession {
            account_max: Some(max),
            ..testing::new()
        };
        let registered = self.nodes[at].register(SessionId(id), new).ok()?;
        if let Some(place) = shared {
            registered.session().shares(place);
        }
        let is_given = self.nodes[at].take_place(registered.session(), max).await;
        is_given.then(|| {
            registered.session().held();
            registered
        })
    }

    /// Has a node tell the others.
    fn tell(&self, from: usize, all: bool) {
        let news = self.nodes[from].news(all);
        for (_, node) in self.nodes.iter().enumerate().filter(|(at, _)| *at != from) {
            node.places().learn(from as u64, &news, Instant::now());
        }
    }
}

#[tokio::test]
async fn logins_that_arrive_together_on_all_nodes_get_as_many_places_as_there_are() {
    for max in 1..=8 {
        let cluster = cluster();
        let logins = (0..9).map(|id| cluster.begin(id % 3, id as u128, max, None));
        let begun = futures_util::future::join_all(logins).await;
        assert_eq!(begun.iter().flatten().count(), max as usize);
    }
}

#[tokio::test]
async fn a_session_that_ends_frees_its_place_for_logins_on_any_node() {
    let cluster = cluster();
    let mut held = cluster.begin(1, 1, 1, None).await;
    for (id, at) in [(2, 2), (3, 0), (4, 1), (5, 2)] {
        assert!(held.is_some());
        assert!(cluster.begin(at, 100 + id, 1, None).await.is_none(), "node {at}");
        drop(held.take());
        for from in 0..3 {
            cluster.tell(from, false);
        }
        held = cluster.begin(at, id, 1, None).await;
    }
    assert!(held.is_some());
}

#[tokio::test]
async fn a_client_whose_requests_come_through_all_nodes_takes_one_place() {
    let cluster = cluster();
    let browser = Some(7);
    let first = cluster.begin(0, 1, 1, browser).await;
    let second = cluster.begin(1, 2, 1, browser).await;
    assert!(first.is_some() && second.is_some());
    assert!(cluster.begin(2, 3, 1, None).await.is_none());
    drop(first);
    cluster.tell(0, false);
    assert!(cluster.begin(2, 4, 1, None).await.is_none(), "the other one goes on");
}

#[tokio::test]
async fn who_leads_next_knows_what_is_held_and_without_a_leader_each_node_goes_by_what_it_was_told() {
    for next in [Some(2), None] {
        let cluster = cluster();
        let held = cluster.begin(1, 1, 1, None).await;
        assert!(held.is_some());
        cluster.tell(1, false);
        *cluster.leader.lock() = next;
        for at in [0, 2] {
            assert!(cluster.begin(at, 2, 1, None).await.is_none(), "{next:?}, node {at}");
        }
        drop(held);
        cluster.tell(1, false);
        assert!(cluster.begin(2, 3, 1, None).await.is_some(), "{next:?}");
    }
}

#[tokio::test]
async fn a_node_that_hears_nobody_counts_for_itself() {
    let cluster = cluster();
    *cluster.leader.lock() = None;
    for at in 0..3 {
        let held = cluster.begin(at, 1, 1, None).await;
        assert!(held.is_some(), "node {at}");
        assert!(cluster.begin(at, 2, 1, None).await.is_none(), "node {at}");
    }
}

#[tokio::test]
async fn a_session_from_before_the_limit_counts_as_soon_as_it_is_judged_by_it() {
    let cluster = cluster();
    let early = cluster.nodes[1].register(SessionId(1), testing::new()).unwrap();
    early.session().held();
    cluster.tell(1, true);
    let one = cluster.begin(0, 2, 1, None).await;
    assert!(one.is_some());
    drop(one);
    cluster.tell(0, false);
    early.session().counts(true);
    cluster.tell(1, true);
    assert!(cluster.begin(0, 3, 1, None).await.is_none());
}

#[tokio::test]
async fn a_session_that_is_judged_while_it_waits_for_its_place_has_none() {
    let cluster = cluster();
    let held = cluster.begin(1, 1, 1, None).await;
    let new = NewSession {
        account_max: Some(1),
        ..testing::new()
    };
    let waiting = cluster.nodes[2].register(SessionId(2), new).unwrap();
    // As by the reconciler, for which any change is a reason.
    waiting.session().counts(true);
    waiting.session().held();
    cluster.tell(2, true);
    assert!(held.is_some() && !cluster.nodes[2].take_place(waiting.session(), 1).await);
}

#[tokio::test]
async fn who_leaves_a_node_and_comes_back_to_it_at_once_finds_its_place_free() {
    for leader in [Some(1), None] {
        let cluster = cluster();
        *cluster.leader.lock() = leader;
        for id in 0..10 {
            assert!(cluster.begin(1, id, 1, None).await.is_some(), "{leader:?}, login {id}");
        }
    }
}

#[tokio::test]
async fn what_a_node_says_last_before_it_stops_frees_all_that_it_held() {
    let cluster = cluster();
    let held = [cluster.begin(1, 1, 2, None).await, cluster.begin(1, 2, 2, None).await];
    cluster.tell(1, true);
    assert!(held.iter().all(Option::is_some) && cluster.nodes[1].holds_places());
    drop(held);
    assert!(!cluster.nodes[1].holds_places());
    cluster.tell(1, false);
    let next = [cluster.begin(2, 3, 2, None).await, cluster.begin(2, 4, 2, None).await];
    assert!(next.iter().all(Option::is_some));
}

#[test]
fn a_place_is_free_once_its_node_is_silent_or_gives_it_back_and_no_late_message_takes_it_again() {
    let start = Instant::now();
    let place = |id| Place {
        account: Name::parse("alice").unwrap(),
        id,
    };
    // Node 2 says a word, by its number, of place 1.
    let tell = |places: &Places, number, is_held, at| {
        let place = place(1);
        places.learn(2, &[SlotUpdate { place, is_held, number }], at);
    };
    let give = |places: &Places, node, number, id, at| {
        let place = place(id);
        places.give(node, &SlotRequest { place, max: 1, number }, at)
    };
    let later = start + KEPT - Duration::from_millis(1);

    let places = Places::default();
    tell(&places, 0, true, start);
    assert!(!give(&places, 1, 0, 9, later), "it may have missed a message or two");
    tell(&places, 1, true, later);
    assert!(!give(&places, 1, 0, 9, start + KEPT), "it was told of again");
    assert!(give(&places, 1, 0, 9, later + KEPT), "its node was killed");

    let places = Places::default();
    tell(&places, 2, false, start);
    tell(&places, 1, true, start);
    assert!(give(&places, 2, 0, 1, start), "the question of a client that has left");
    assert!(give(&places, 1, 0, 9, start), "what was given back stays so");

    let places = Places::default();
    assert!(give(&places, 2, 2, 1, start), "a client that has left and is back");
    tell(&places, 1, false, start);
    assert!(
        !give(&places, 1, 0, 9, start),
        "what it held before was given back late"
    );
}
