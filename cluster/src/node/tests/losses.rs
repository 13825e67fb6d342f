//! Nodes that are killed, cut off or away for long.

use futures_util::future::join_all;

use super::*;
use crate::node::find_leader::Search;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_go_on_when_the_leader_is_killed_and_it_catches_up() {
    let mut place = Place::of_three().await;
    put(place.machines[0].node(), "a", "1").await;
    let mut tries = 0;
    let (leader, survivor) = loop {
        let (leader, survivor) = (place.leader(), place.follower());
        place.machines[leader].kill();
        let started = Instant::now();
        put(place.machines[survivor].node(), "a", "2").await;
        let took = started.elapsed();
        if took < Duration::from_secs(3) {
            break (leader, survivor);
        }
        // Once is enough: a busy machine may hold up any of them.
        tries += 1;
        assert!(tries < 5, "{took:?}");
        place.machines[leader].start().await;
        place.until("all are back", |status| status.quorum).await;
    };
    for n in 0..50 {
        put(place.machines[survivor].node(), &format!("k{n}"), "v").await;
    }
    place.machines[leader].start().await;
    place.until_value("k49", "v").await;
    place
        .until("one cluster", |status| status.quorum && status.members.len() == 3)
        .await;
    put(place.machines[leader].node(), "a", "3").await;
    place.until_value("a", "3").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_quorum_writes_are_refused_quickly_and_reads_answer() {
    let mut place = Place::of_three().await;
    put(place.machines[0].node(), "a", "1").await;
    place.until_value("a", "1").await;
    let (leader, follower) = (place.leader(), place.follower());
    let third = 3 - leader - follower;
    place.machines[leader].kill();
    place.machines[third].kill();
    let node = place.machines[follower].node();
    // Until the dead leader's connection is seen to be closed, a proposal may have reached it: unknown, not refused.
    let dead = NodeId(leader as u64 + 1);
    while !node.node().client.is_down(dead, Lane::Peer) {
        let _ = node.call(dead, "x", Bytes::new(), Duration::from_millis(20)).await;
    }
    // The quickest counts: a busy machine may hold up any of them.
    let mut quickest = Duration::MAX;
    for _ in 0..20 {
        let started = Instant::now();
        let refused = node.propose(request(), Put("a".into(), "2".into()), SOON).await;
        quickest = quickest.min(started.elapsed());
        assert!(matches!(refused, Err(ProposeError::Unavailable { .. })), "{refused:?}");
        if quickest < Duration::from_secs(1) {
            break;
        }
    }
    assert!(quickest < Duration::from_secs(1), "{quickest:?}");
    assert_eq!(node.view().get("a").unwrap(), "1");
    assert!(node.linearize(SOON).await.is_err());
    place.until("the quorum is gone", |status| !status.quorum).await;
    // One comes back: two of three are a quorum again.
    place.machines[leader].start().await;
    place.until("a quorum of two", |status| status.quorum).await;
    put(place.machines[follower].node(), "a", "3").await;
    place.until_value("a", "3").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quorum_is_seen_while_connections_for_proposals_are_still_being_made() {
    let place = Place::of_three().await;
    let (leader, follower) = (place.leader(), place.follower());
    let node = place.machines[follower].node().node().clone();
    let others = (0..3).filter(|at| *at != follower).map(|at| NodeId(at as u64 + 1));
    let _held = join_all(others.map(|other| node.client.hold(other, Lane::Peer))).await;
    let mut search = Search {
        hint: None,
        avoid: Some(NodeId(leader as u64 + 1)),
    };
    let until = tokio::time::Instant::now() + SOON;
    while let Err(reason) = node.find_leader(&mut search, until).await {
        assert!(tokio::time::Instant::now() < until, "{reason}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_alone_refuses_before_it_appends() {
    let mut place = Place::of_three().await;
    let leader = place.leader();
    for at in (0..3).filter(|at| *at != leader) {
        place.machines[at].kill();
    }
    let node = place.machines[leader].node();
    // Long before one election timeout has passed.
    while node.node().check_quorum_here().is_ok() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let last = node.status().last_log;
    // As above.
    let mut quickest = Duration::MAX;
    for _ in 0..20 {
        let started = Instant::now();
        let refused = node.propose(request(), Put("a".into(), "2".into()), SOON).await;
        assert!(matches!(refused, Err(ProposeError::Unavailable { .. })), "{refused:?}");
        assert_eq!(node.status().last_log, last);
        assert!(node.linearize(SOON).await.is_err());
        quickest = quickest.min(started.elapsed());
        if quickest < Duration::from_secs(1) {
            break;
        }
    }
    assert!(quickest < Duration::from_secs(1), "{quickest:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_away_for_long_catches_up_by_a_snapshot() {
    let mut place = Place::of_three().await;
    let follower = place.follower();
    place.machines[follower].stop().await;
    let leader = place.leader();
    for n in 0..SNAPSHOT_EVERY * 4 {
        put(place.machines[leader].node(), &format!("k{}", n % 50), &n.to_string()).await;
    }
    place.machines[follower].start().await;
    place.until_value("k49", &(SNAPSHOT_EVERY * 4 - 1).to_string()).await;
    place
        .until("one state", |status| {
            status.quorum && status.applied >= SNAPSHOT_EVERY * 4
        })
        .await;
    let hashes: Vec<_> = place.running().map(|node| node.status().state_hash).collect();
    assert!(hashes.windows(2).all(|two| two[0] == two[1]), "{hashes:?}");
    // And a machine that joins now begins with one.
    place.grow().await;
    place.until_value("k49", &(SNAPSHOT_EVERY * 4 - 1).to_string()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_machine_joins_though_the_disk_has_damaged_the_snapshot_for_it() {
    let mut place = Place::founded().await;
    for n in 0..SNAPSHOT_EVERY * 3 + 50 {
        put(place.machines[0].node(), &format!("k{}", n % 50), &n.to_string()).await;
    }
    let snapshots = std::fs::read_dir(place.machines[0].folder.join("snapshots")).unwrap();
    let newest = snapshots.map(|file| file.unwrap().path()).max().unwrap();
    let mut bytes = std::fs::read(&newest).unwrap();
    bytes[30] ^= 1;
    std::fs::write(&newest, bytes).unwrap();
    place.grow().await;
    place.until_value("k49", &(SNAPSHOT_EVERY * 3 + 49).to_string()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_commands_reach_a_node_that_was_away() {
    let mut place = Place::of_three().await;
    let follower = place.follower();
    place.machines[follower].kill();
    let leader = place.leader();
    let large = "x".repeat(2 * 1024 * 1024);
    for n in 0..6 {
        put(place.machines[leader].node(), &format!("k{n}"), &large).await;
    }
    place.machines[follower].start().await;
    place.until_value("k5", &large).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_missed_who_is_a_member_now_finds_the_leader() {
    let mut place = Place::of_three().await;
    // Node 4 joins and leads while node 3 is away; node 3 has never heard of it.
    place.machines[2].stop().await;
    place.grow().await;
    place
        .until("four voters", |status| {
            status.members.values().filter(|member| member.voter).count() == 4
        })
        .await;
    place.led_by(NodeId(4)).await;
    put(place.machines[0].node(), "a", "1").await;
    place.machines[2].start().await;
    place.until_value("a", "1").await;
    place.led_by(NodeId(4)).await;
    place.until("node 4 leads all", |status| status.quorum).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_asks_a_node_that_was_off_while_all_others_were_replaced_is_told_what_to_do() {
    let mut place = Place::of_three().await;
    place.machines[2].stop().await;
    for _ in 0..2 {
        place.grow().await;
    }
    place
        .until("five voters", |status| {
            status.members.values().filter(|member| member.voter).count() == 5
        })
        .await;
    let asking = place.machines[3].node().clone();
    for gone in [0, 1] {
        let id = NodeId(place.machines[gone].number);
        asking.remove_node(id).await.unwrap();
        place.machines[gone].kill();
    }
    place.machines[2].start().await;
    let started = Instant::now();
    loop {
        match asking.call(NodeId(3), "x", Bytes::new(), SOON).await {
            Err(PeerError::Unreachable(why)) if why.contains("join it anew") => break,
            other => assert!(started.elapsed() < SOON, "{other:?}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_part_of_the_node_that_panics_stops_the_node() {
    let place = Place::founded().await;
    let node = place.machines[0].node();
    node.node().keep("is tested", async { panic!("as planned") });
    let reason = node.failed().await;
    assert!(reason.contains("is tested has ended by a fault"), "{reason}");
}
