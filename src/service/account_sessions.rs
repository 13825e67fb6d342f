//! The door to the sessions that an account has on all nodes, for the account itself.
//!
//! The node implements it, and so do tests.

use argosy_model::clock::UnixMillis;
use argosy_model::ids::{Name, SessionId};
use argosy_session::WebSessionId;
use futures_util::future::BoxFuture;

/// A session as its account sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnSession {
    /// Its id.
    pub id: SessionId,
    /// The node's name.
    pub node: String,
    /// What is spoken.
    pub protocol: String,
    /// The client's address, without its port.
    pub from: String,
    /// When it began.
    pub started_at: UnixMillis,
    /// What it was let in by, for people.
    pub credential: String,
    /// The session of a browser that it belongs to: one goes on through every node.
    pub web: Option<WebSessionId>,
}

/// What the nodes answered.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Everywhere {
    /// The sessions, the latest first.
    pub sessions: Vec<OwnSession>,
    /// Names of nodes that did not answer.
    pub silent: Vec<String>,
}

/// The sessions of an account on all nodes.
pub trait OwnSessions: Send + Sync {
    /// Asks every node.
    fn list(&self, account: Name) -> BoxFuture<'_, Everywhere>;
    /// Closes one, if it is the account's; whether any node had it.
    fn close(&self, id: SessionId, account: Name) -> BoxFuture<'_, bool>;
}

/// What one node has by itself: for tests.
#[cfg(any(test, feature = "testing"))]
pub mod testing {
    use std::sync::Arc;

    use argosy_session::{CloseReason, Registry};

    use super::*;

    /// The sessions of one registry.
    pub struct OfOneNode(pub Arc<Registry>);

    impl OwnSessions for OfOneNode {
        fn list(&self, account: Name) -> BoxFuture<'_, Everywhere> {
            let own = self
                .0
                .list()
                .into_iter()
                .filter(|session| *session.account() == account);
            let sessions = own.map(|session| OwnSession {
                id: session.id,
                node: "node-1".to_owned(),
                protocol: session.protocol().to_owned(),
                from: session.peer.ip().to_string(),
                started_at: session.started_at,
                credential: session.principal.credential.shown(),
                web: session.web(),
            });
            let sessions = sessions.collect();
            Box::pin(std::future::ready(Everywhere {
                sessions,
                silent: Vec::new(),
            }))
        }

        fn close(&self, id: SessionId, account: Name) -> BoxFuture<'_, bool> {
            let mut all = self.0.list().into_iter();
            let own = all.find(|session| session.id == id && *session.account() == account);
            let closed = own.map(|session| session.close(CloseReason::Revoked("ended by its account".to_owned())));
            Box::pin(std::future::ready(closed.is_some()))
        }
    }
}
