//! Keeps a file that has been handed over from taking a name on which another operation of its sender is at work.
//!
//! A change is authorized for the file that it finds, and reaches the storage later. No storage can make a rename depend on
//! the file, and a bucket cannot tell two files with the same content apart. So both operations first register the name on
//! their node, and then ask all nodes. At least one of them finds the other, and fails.

use std::collections::HashMap;
use std::sync::Arc;

use argosy_model::catalog::{ObjectId, StoragePath};
use argosy_node::peers::PeerRoute;
use argosy_storage::Location;
use argosy_util::error::Message;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::VfsError;
use crate::context::OpContext;
use crate::events::tracking::stored_at;
use crate::limits::RECENT_UPLOAD_QUERY_TIMEOUT;

/// Asks a node whether one of its operations has an intent.
pub(super) const ROUTE: PeerRoute<Intent, bool> = PeerRoute::new("name-intent");

/// What an operation is about to do at a name. Operations with different actions exclude each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Action {
    /// Change or remove what is there, because it has not been handed over.
    Change,
    /// Move a file there that may have been handed over.
    MoveIn,
}

/// An action of an account at a location.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Intent {
    account: ObjectId,
    location: StoragePath,
    action: Action,
}

impl Intent {
    fn opposite(&self) -> Self {
        let action = match self.action {
            Action::Change => Action::MoveIn,
            Action::MoveIn => Action::Change,
        };
        Self { action, ..self.clone() }
    }
}

/// The number of running operations on this node that have each intent.
#[derive(Default)]
pub(crate) struct Intents(Mutex<HashMap<Intent, usize>>);

impl Intents {
    pub fn count(&self, intent: &Intent) -> usize {
        self.0.lock().get(intent).copied().unwrap_or(0)
    }
}

/// An entry of [`Intents`], which is removed on drop.
pub(crate) struct IntentGuard {
    intents: Arc<Intents>,
    intent: Intent,
}

impl IntentGuard {
    fn new(intents: Arc<Intents>, intent: Intent) -> Self {
        *intents.0.lock().entry(intent.clone()).or_default() += 1;
        Self { intents, intent }
    }
}

impl Drop for IntentGuard {
    fn drop(&mut self) {
        let mut all = self.intents.0.lock();
        match all.get_mut(&self.intent) {
            Some(operations) if *operations > 1 => *operations -= 1,
            _ => {
                all.remove(&self.intent);
            }
        }
    }
}

impl OpContext {
    /// Keeps the account's other operations from taking the opposite action at `location`, as long as this context lives.
    ///
    /// Fails with [`VfsError::Busy`] if one is doing so already.
    pub(crate) async fn declare(&mut self, action: Action, location: &Location) -> Result<(), VfsError> {
        let account = self.session.object_id(&(self.inner.view)());
        let Some((account, location)) = account.zip(stored_at(location)) else {
            return Ok(());
        };

        let intent = Intent {
            account,
            location,
            action,
        };
        if self.has_declared(&intent) {
            return Ok(());
        }

        let opposite = intent.opposite();
        let guard = IntentGuard::new(self.inner.intents.clone(), intent);

        if self.is_declared_by_others(&opposite).await {
            return Err(VfsError::Busy(Message::hinted(
                "another request of this account is changing a file of that name",
                "try again",
            )));
        }

        self.intents.push(Arc::new(guard));
        Ok(())
    }

    fn has_declared(&self, intent: &Intent) -> bool {
        self.intents.iter().any(|guard| guard.intent == *intent)
    }

    async fn is_declared_by_others(&self, intent: &Intent) -> bool {
        if self.inner.intents.count(intent) > usize::from(self.has_declared(intent)) {
            return true;
        }

        let Some(node) = &self.inner.hooks.node else {
            return false;
        };

        let responses = node.call_others(ROUTE, intent, RECENT_UPLOAD_QUERY_TIMEOUT).await;
        responses.iter().any(|response| matches!(response.result, Ok(true)))
    }
}
