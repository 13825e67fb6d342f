//! Tests of an account's changes through three nodes that cannot all reach each other.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use argosy_catalog::Catalog;
use argosy_cluster::NodeId;
use argosy_model::catalog::Operation;
use argosy_model::catalog::tables::intents::Intents;
use argosy_node::ClusterHandle;
use argosy_node::peers::PeerRouter;
use argosy_node::testing::FakeCluster;
use bytes::Bytes;

use super::handover::{Inbox, transfer_hooks};
use crate::context::OpContext;
use crate::limits::{ABANDONED_INTENT_DELAY, ENDED_INTENT_TTL};
use crate::tests::fixture::{User, path, resuming};
use crate::upload::allowance::Purpose;
use crate::{VfsError, VfsHooks};

const NODES: usize = 3;

/// An inbox that `alice` uses through each node.
struct Sites {
    inbox: Inbox,
    clusters: Vec<Arc<FakeCluster>>,
    users: Vec<User>,
}

impl Sites {
    fn new() -> Self {
        let inbox = Inbox::new();
        inbox.grant(&[Operation::Write, Operation::Rename, Operation::MakeFolder]);

        let mut sites = Self {
            inbox,
            clusters: Vec::new(),
            users: Vec::new(),
        };
        let shared = FakeCluster::new(Catalog::default());
        for node in 0..NODES {
            let cluster = shared.for_another_node();
            let member = cluster.members.lock()[&NodeId(2)].clone();
            cluster.members.lock().insert(NodeId(3), member);

            sites.clusters.push(cluster);
            sites.users.push(sites.start(node));
        }

        sites.connect_all();
        sites
    }

    fn start(&self, node: usize) -> User {
        let fixture = &self.inbox.fixture;
        let hooks = VfsHooks {
            node: Some(self.clusters[node].handle(fixture.clock.clone())),
            ..transfer_hooks()
        };
        User::new(fixture, &fixture.numbered_node(node as u64 + 1, hooks), "alice")
    }

    fn restart(&mut self, node: usize) {
        self.users[node] = self.start(node);
        self.connect_all();
    }

    fn intents(&self) -> Intents {
        self.clusters[0].view().operational.intents.clone()
    }

    /// Waits until the intents that have been dropped on nodes with a quorum have ended, and `count` remain.
    async fn wait_for_running(&self, count: usize) {
        let ended = async {
            while self.intents().running.len() != count {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), ended).await.unwrap();
    }

    /// Lets `duration` pass between two cleanups on the nodes.
    async fn pass(&self, duration: Duration) {
        for seconds in [0, duration.as_secs()] {
            self.inbox.wait(seconds);
            for user in &self.users {
                user.vfs.clean_up_intents_once().await;
            }
        }
    }

    fn set_quorum(&self, node: usize, has_quorum: bool) {
        let cluster = &self.clusters[node];
        cluster.quorum.store(has_quorum, Ordering::SeqCst);
        *cluster.leader_contact_age.lock() = if has_quorum { Duration::ZERO } else { Duration::MAX };
    }

    /// Returns the ID that `from` has for `to`. Each fake cluster takes its own node for node 1.
    fn peer_id(from: usize, to: usize) -> NodeId {
        NodeId(1 + ((to + NODES - from) % NODES) as u64)
    }

    fn connect_all(&self) {
        for (from, cluster) in self.clusters.iter().enumerate() {
            self.set_quorum(from, true);
            for (to, user) in self.users.iter().enumerate() {
                let mut router = PeerRouter::default();
                user.vfs.add_route(&mut router);
                cluster.peers.lock().insert(Self::peer_id(from, to), Arc::new(router));
            }
        }
    }

    /// Keeps `from` from reaching `to`. The other direction still works.
    fn cut(&self, from: usize, to: usize) {
        self.clusters[from].peers.lock().remove(&Self::peer_id(from, to));
    }

    fn isolate(&self, node: usize) {
        self.set_quorum(node, false);
        for other in 0..NODES {
            self.cut(node, other);
            self.cut(other, node);
        }
    }

    /// Starts hiding whatever is at `file`, or moving a handed-over file there. It lasts as long as the result.
    async fn begin(&self, node: usize, how: &str, file: &str) -> Result<OpContext, VfsError> {
        let user = &self.users[node];
        let mut context = user.vfs.context(&user.session);

        match how {
            "change" => _ = context.is_withdrawal(&path(file), &path("/hidden.tmp")).await?,
            _ => context.declare_rename(&path("/order"), &path(file)).await?,
        }
        Ok(context)
    }
}

fn is_busy<T>(result: &Result<T, VfsError>) -> bool {
    matches!(result, Err(VfsError::Busy(_)))
}

#[tokio::test]
async fn change_and_move_exclude_each_other_whichever_links_are_cut() {
    let links = [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)];
    let cut = |sites: &Sites, selection: usize| {
        sites.connect_all();
        for (bit, (from, to)) in links.into_iter().enumerate() {
            if selection & (1 << bit) != 0 {
                sites.cut(from, to);
            }
        }
    };

    for [first, second] in [["change", "move"], ["move", "change"]] {
        let sites = Sites::new();
        sites.users[0].upload("/order", b"1").await.unwrap();

        for before in 0..1 << links.len() {
            let file = format!("/{before}");
            cut(&sites, before);
            let _running = sites.begin(0, first, &file).await.unwrap();

            for after in 0..1 << links.len() {
                cut(&sites, after);
                let refused = sites.begin(1, second, &file).await;
                assert!(is_busy(&refused), "{first} {before:06b} {after:06b}");
            }
        }
    }
}

#[tokio::test]
async fn missing_node_blocks_only_the_names_on_which_it_is_at_work() {
    let sites = Sites::new();
    let alice = &sites.users[0];
    alice.upload("/order", b"1").await.unwrap();

    let _stalled = sites.begin(2, "change", "/a").await.unwrap();
    sites.isolate(2);
    assert!(is_busy(&alice.rename("/order", "/a", false).await));

    alice.upload("/b.guid", b"").await.unwrap();
    assert_eq!(sites.users[1].upload("/b.guid", b"2").await, Ok(()));
    assert_eq!(alice.rename("/b.guid", "/b", false).await, Ok(()));
}

#[tokio::test]
async fn stalled_request_keeps_its_name_although_time_passes_and_the_other_nodes_restart() {
    for [first, second] in [["change", "move"], ["move", "change"]] {
        let mut sites = Sites::new();
        let stalled = sites.begin(2, first, "/a").await.unwrap();

        sites.restart(0);
        sites.restart(1);
        sites.isolate(2);
        assert!(is_busy(&sites.begin(0, second, "/a").await), "{first}");

        sites.pass(ENDED_INTENT_TTL * 100).await;
        assert!(is_busy(&sites.begin(0, second, "/a").await), "{first}");

        sites.connect_all();
        sites.pass(ENDED_INTENT_TTL).await;
        assert!(is_busy(&sites.begin(0, second, "/a").await), "{first}");

        // The node's answer is enough, even before its end is committed.
        sites.set_quorum(2, false);
        drop(stalled);
        assert!(sites.begin(0, second, "/a").await.is_ok(), "{first}");
    }
}

#[tokio::test]
async fn name_is_released_a_while_after_its_node_is_restarted_or_removed() {
    for fault in ["restarted", "removed"] {
        let mut sites = Sites::new();
        let _crashed = sites.begin(2, "change", "/a").await.unwrap();

        if fault == "restarted" {
            sites.restart(2);
        } else {
            sites.isolate(2);
            sites.clusters[0].members.lock().remove(&NodeId(3));
        }

        sites.pass(ABANDONED_INTENT_DELAY / 2).await;
        assert!(is_busy(&sites.begin(0, "move", "/a").await), "{fault}");

        sites.pass(ABANDONED_INTENT_DELAY / 2).await;
        assert!(sites.begin(0, "move", "/a").await.is_ok(), "{fault}");
    }
}

#[tokio::test]
async fn nothing_remains_of_an_intent_whose_end_was_not_committed() {
    let sites = Sites::new();
    let running = sites.begin(0, "change", "/a").await.unwrap();

    sites.isolate(0);
    drop(running);
    while sites.clusters[0].proposals.load(Ordering::SeqCst) < 2 {
        tokio::task::yield_now().await;
    }
    assert_eq!(sites.intents().running.len(), 1);

    sites.connect_all();
    sites.pass(ENDED_INTENT_TTL).await;
    assert_eq!(sites.intents().running.len(), 0);
    assert_eq!(sites.intents().ended.len(), 1);

    sites.pass(Duration::from_secs(1)).await;
    assert_eq!(sites.intents(), Intents::default());
}

#[tokio::test]
async fn rename_waits_for_an_election() {
    let sites = Sites::new();
    let alice = &sites.users[0];
    alice.upload("/a.guid", b"1").await.unwrap();

    sites.clusters[0].quorum.store(false, Ordering::SeqCst);
    let election = async {
        while sites.clusters[0].proposals.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        sites.set_quorum(0, true);
    };

    let (renamed, ()) = tokio::join!(alice.rename("/a.guid", "/a", false), election);
    assert_eq!(renamed, Ok(()));
}

#[tokio::test]
async fn upload_is_not_changed_while_a_missing_node_may_be_renaming_it() {
    let sites = Sites::new();
    let alice = &sites.users[0];

    let _stalled = sites.begin(2, "move", "/a").await.unwrap();
    sites.isolate(2);

    sites.inbox.wait(10);
    alice.upload("/order", b"1").await.unwrap();
    assert!(alice.remove("/order").await.is_err());
}

#[tokio::test]
async fn upload_is_not_changed_after_a_missing_node_has_handed_it_over() {
    for fault in ["isolated", "restarted", "never reached", "witness restarted"] {
        let mut sites = Sites::new();
        let alice = sites.users[0].clone();

        alice.upload("/a", b"1").await.unwrap();
        let file = alice.open("/a", &resuming()).await.unwrap();
        file.write_at(1, Bytes::from("2")).await.unwrap();

        if matches!(fault, "never reached" | "witness restarted") {
            sites.cut(0, 2);
            sites.cut(2, 0);
        }

        // In a bucket, an upload with the same content would look like this file.
        sites.inbox.wait(1);
        sites.users[2].rename("/a", "/b", false).await.unwrap();
        std::fs::rename(sites.inbox.fixture.on_disk("b"), sites.inbox.fixture.on_disk("a")).unwrap();

        sites.wait_for_running(0).await;

        match fault {
            "isolated" => sites.isolate(2),
            "restarted" => sites.restart(2),
            "witness restarted" => {
                sites.restart(1);
                sites.isolate(2);
            }
            _ => {}
        }

        assert!(alice.remove("/a").await.is_err(), "{fault}");
        assert!(alice.rename("/a", "/a.tmp", false).await.is_err(), "{fault}");
        assert!(file.commit().await.is_err(), "{fault}");
        assert_eq!(sites.inbox.fixture.read_file("a").unwrap(), b"1", "{fault}");
    }
}

#[tokio::test]
async fn later_upload_can_be_changed_although_a_missing_node_has_used_its_name() {
    let sites = Sites::new();
    let alice = &sites.users[0];

    alice.upload("/a", b"1").await.unwrap();
    sites.users[2].remove("/a").await.unwrap();
    sites.wait_for_running(0).await;
    sites.isolate(2);

    sites.inbox.wait(10);
    alice.upload("/a", b"2").await.unwrap();
    assert_eq!(alice.remove("/a").await, Ok(()));
}

#[tokio::test]
async fn node_without_a_quorum_accepts_uploads_with_a_temporary_name() {
    let sites = Sites::new();
    let alice = &sites.users[0];
    sites.inbox.grant(&[Operation::Write, Operation::Rename]);
    sites.isolate(0);

    alice.upload("/a.tmp", b"1").await.unwrap();
    assert_eq!(alice.upload("/a.tmp", b"2").await, Ok(()));
    assert_eq!(alice.rename("/a.tmp", "/a", false).await, Ok(()));

    alice.upload("/b", b"1").await.unwrap();
    assert!(is_busy(&alice.remove("/b").await));
    assert!(is_busy(&alice.upload("/b", b"1").await));
    assert!(is_busy(&alice.rename("/b", "/c", false).await));
}

#[tokio::test]
async fn folder_does_not_bring_a_file_to_a_name_that_is_being_changed() {
    for folder in ["/orders", "/orders.tmp"] {
        let sites = Sites::new();
        let alice = &sites.users[0];
        for folder in [folder, "/decoys"] {
            alice
                .vfs
                .create_folder(&alice.session, &path(folder), None)
                .await
                .unwrap();
            alice.upload(&format!("{folder}/a"), b"1").await.unwrap();
        }

        let mut changing = alice.vfs.context(&alice.session);
        let allowance = changing.allow(Purpose::Change, &path("/decoys/a")).await;
        assert!(allowance.unwrap().is_some());

        std::fs::remove_dir_all(sites.inbox.fixture.on_disk("decoys")).unwrap();
        let renamed = sites.users[1].rename(folder, "/decoys", false).await;
        assert!(is_busy(&renamed), "{folder}: {renamed:?}");
    }
}
