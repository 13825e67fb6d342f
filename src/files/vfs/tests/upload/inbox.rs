//! A folder from which a transfer takes the uploads of accounts that can only write.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use argosy_catalog::Catalog;
use argosy_events::tracking::PendingTransfer;
use argosy_model::catalog::testing::object;
use argosy_model::catalog::{AfterDelivery, Kind, Object, ObjectId, ObjectKey, Operation, Transfer};
use argosy_node::testing::FakeCluster;
use futures_util::TryStreamExt;
use parking_lot::Mutex;
use serde_json::json;

use crate::tests::fixture::{Fixture, User, account, grant, mount, name, path};
use crate::{Departure, Endpoint, Handover, VfsHooks};

/// `alice` and `bob` can only write, to the same folder. A transfer with the default times takes its files, except `*.log`.
pub(in crate::tests) struct Inbox {
    pub fixture: Fixture,
    /// The cluster as node 1 sees it.
    pub cluster: Arc<FakeCluster>,
    pub alice: User,
    pub bob: User,
    pub announced: Arc<Mutex<Vec<Handover>>>,
}

fn hooks(fixture: &Fixture, cluster: &Arc<FakeCluster>) -> VfsHooks {
    VfsHooks {
        node: Some(cluster.handle(fixture.clock.clone())),
        pending_transfers: Some(|_, location, _, _| {
            let is_ignored = [".log", ".tmp"]
                .iter()
                .any(|end| location.path.to_string().ends_with(end));
            let route = PendingTransfer {
                transfer: name("route"),
                destinations: Vec::new(),
            };
            Vec::from_iter((!is_ignored).then_some(route))
        }),
        ..VfsHooks::default()
    }
}

impl Inbox {
    /// Returns an inbox that its transfer empties.
    pub fn new() -> Self {
        Self::with_transfer(AfterDelivery::Delete)
    }

    pub fn with_transfer(after: AfterDelivery) -> Self {
        let fixture = Fixture::in_memory();
        for sender in ["alice", "bob"] {
            let mut spec = account("/alice");
            spec.home = Some(mount("/", "/alice", Some(vec![grant("/", &[Operation::Write])])));
            let mut account = Object::clone(&object(sender, spec));
            account.id = ObjectId::new(&ObjectKey::new(Kind::Account, &account.name), 1, fixture.clock.now());
            fixture.update_view(|view| {
                view.accounts.insert(name(sender), Arc::new(account));
            });
        }

        let transfer = json!({"source": {"storage": "disk", "path": "/alice", "recursive": true}, "after": after});
        let transfer: Transfer = serde_json::from_value(transfer).unwrap();
        fixture.update_view(|view| {
            view.transfers.insert(name("route"), object("route", transfer));
        });

        let cluster = FakeCluster::new(Catalog::default());
        let announced = Arc::new(Mutex::new(Vec::new()));
        let log = announced.clone();
        let node = fixture.node_with_hooks(VfsHooks {
            arrival_hook: Some(Box::new(move |_, arrival| log.lock().extend(arrival.handover))),
            ..hooks(&fixture, &cluster)
        });

        Self {
            alice: User::new(&fixture, &node, "alice"),
            bob: User::new(&fixture, &node, "bob"),
            fixture,
            cluster,
            announced,
        }
    }

    /// Returns a session of `account` on a new instance of node 2, which always has a quorum.
    pub fn other_node(&self, account: &str) -> User {
        let hooks = hooks(&self.fixture, &self.cluster.for_another_node());
        User::new(&self.fixture, &self.fixture.numbered_node(2, hooks), account)
    }

    /// Returns a session of `account` in a cluster that has none of this one's records.
    pub fn after_restore(&self, account: &str) -> User {
        let hooks = hooks(&self.fixture, &FakeCluster::new(Catalog::default()));
        User::new(&self.fixture, &self.fixture.numbered_node(1, hooks), account)
    }

    pub fn set_quorum(&self, has_quorum: bool) {
        self.cluster.quorum.store(has_quorum, Ordering::SeqCst);
        *self.cluster.leader_contact_age.lock() = if has_quorum { Duration::ZERO } else { Duration::MAX };
    }

    pub fn grant_rename(&self) {
        self.grant(&[Operation::Write, Operation::Rename]);
    }

    pub fn grant(&self, operations: &[Operation]) {
        self.fixture.update_view(|view| {
            let mut account = Object::clone(&view.accounts.get("alice").unwrap());
            account.spec.home.as_mut().unwrap().grants = vec![grant("/", operations)];
            view.accounts.insert(name("alice"), Arc::new(account));
        });
    }

    /// Lets time pass, and node 1 take the steps that are due.
    pub async fn wait(&self, seconds: u64) {
        let clock = &self.fixture.clock;
        clock.set(clock.now() + Duration::from_secs(seconds));
        self.alice.vfs.follow_records_once().await;
    }

    pub async fn leave(&self, departure: Departure) {
        let session = &self.alice.session;
        if let Some(task) = self.alice.vfs.note_departure(&session.service, session.peer, departure) {
            task.await.unwrap();
        }
    }

    /// Returns a job's access to the storage.
    pub fn endpoint(&self) -> Endpoint {
        let view = (self.alice.vfs.inner.view)();
        self.alice.vfs.endpoint("test", view.storages.get("disk").unwrap())
    }

    /// Returns what a job reads at a path of the inbox.
    pub async fn content(&self, file: &str) -> Option<Vec<u8>> {
        let chunks = self.endpoint().read(&path(&format!("/alice{file}")), 0).await.ok()?;
        Some(chunks.try_collect::<Vec<_>>().await.unwrap().concat())
    }

    /// Returns the sorted names that other programs see in the inbox.
    pub fn stored_names(&self) -> Vec<String> {
        let entries = std::fs::read_dir(self.fixture.on_disk("")).unwrap();
        let mut names = Vec::from_iter(entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()));
        names.sort();
        names
    }
}
