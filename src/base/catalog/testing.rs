//! A catalog for tests that need no cluster.

use std::sync::Arc;

use argosy_model::catalog::{Actor, Command, Outcome, Transaction, View, feature_level};
use argosy_model::clock::UnixMillis;
use argosy_state_machine::{ApplyContext, StateMachine};

use crate::Catalog;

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
