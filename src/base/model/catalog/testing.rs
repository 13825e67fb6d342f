//! Catalog fixtures for the tests of all crates.

use std::sync::Arc;

use argosy_state_machine::{ApplyContext, StateMachine};

use super::{Actor, Catalog, Command, Object, Outcome, Transaction, View, feature_level};
use crate::clock::UnixMillis;
use crate::ids::Name;

/// Creates an object at revision 1.
pub fn object<T>(name: &str, spec: T) -> Arc<Object<T>> {
    Arc::new(Object {
        name: Name::parse(name).unwrap(),
        spec,
        revision: 1,
        id: Default::default(),
        changed_by: "root@test".to_owned(),
        changed_at: UnixMillis(0),
    })
}

/// A catalog without Raft.
#[derive(Debug, Default)]
pub struct LocalCatalog {
    catalog: Catalog,
    revision: u64,
}

impl LocalCatalog {
    /// Returns the current view.
    pub fn view(&self) -> Arc<View> {
        Arc::new(self.catalog.view(self.revision))
    }

    /// Applies a node's transaction, which must not be rejected.
    pub fn apply(&mut self, at: UnixMillis, transaction: Transaction) {
        let node = "test".to_owned();
        let user = None;
        let from = None;
        let actor = Actor::Root { node, user };
        let command = Command {
            actor,
            from,
            at,
            transaction,
        };
        self.revision += 1;
        let context = ApplyContext {
            revision: self.revision,
            feature_level: feature_level::NEWEST,
        };
        assert_eq!(self.catalog.apply(context, &command.encode()).outcome, Outcome::Applied);
    }
}
