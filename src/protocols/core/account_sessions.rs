//! Lets an account list and close its own sessions across the cluster.
//!
//! [`NodeHandle`] implements [`AccountSessions`]; tests use a single-node implementation.

use std::sync::Arc;
use std::time::Duration;

use argosy_model::clock::UnixMillis;
use argosy_model::identity::AccountId;
use argosy_model::ids::SessionId;
use argosy_node::NodeHandle;
use argosy_node::peers::{PeerRoute, PeerRouter};
use argosy_session::{CloseReason, Registry, WebSessionId};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

/// Timeout for asking another node to list or close an account's sessions.
const ACCOUNT_SESSIONS_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of sessions that one node lists.
const MAX_LISTED_SESSIONS: usize = 10_000;
/// Lists the sessions of an account on one member.
const LIST: PeerRoute<AccountId, Vec<AccountSession>> = PeerRoute::new("own-sessions");
/// Closes a session if it belongs to the account, and returns whether it did.
const CLOSE: PeerRoute<(SessionId, AccountId), bool> = PeerRoute::new("close-own-session");

/// A session as it is displayed to its account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountSession {
    /// The session ID.
    pub id: SessionId,
    /// The name of the node that serves the session.
    pub node: String,
    /// The protocol name.
    pub protocol: String,
    /// The client's IP address.
    pub from: String,
    /// The start time.
    pub started_at: UnixMillis,
    /// A human-readable description of the credential used to log in.
    pub credential: String,
    /// The web session that this session belongs to, if any. A web session can span several nodes.
    pub web: Option<WebSessionId>,
}

/// The combined responses of all nodes to a request for an account's sessions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccountSessionList {
    /// The sessions, newest first.
    pub sessions: Vec<AccountSession>,
    /// The names of the nodes that did not respond.
    pub unresponsive_nodes: Vec<String>,
}

/// Cluster-wide access to the sessions of an account.
pub trait AccountSessions: Send + Sync {
    /// Queries every node for the sessions of `account`.
    fn list(&self, account: AccountId) -> BoxFuture<'_, AccountSessionList>;
    /// Closes the session `id` if it belongs to `account`. Returns `true` if a node had such a session.
    fn close(&self, id: SessionId, account: AccountId) -> BoxFuture<'_, bool>;
}

impl AccountSessions for NodeHandle {
    fn list(&self, account: AccountId) -> BoxFuture<'_, AccountSessionList> {
        Box::pin(async move {
            let mut list = AccountSessionList::default();
            for response in self.call_all(LIST, &account, ACCOUNT_SESSIONS_TIMEOUT).await {
                match response.result {
                    Ok(sessions) => list.sessions.extend(sessions),
                    Err(error) => {
                        tracing::debug!(node = response.member.name, %error, "failed to list an account's sessions");
                        list.unresponsive_nodes.push(response.member.name);
                    }
                }
            }
            list.unresponsive_nodes.sort();
            list.sessions
                .sort_by_key(|session| std::cmp::Reverse(session.started_at));
            list
        })
    }

    fn close(&self, id: SessionId, account: AccountId) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let responses = self.call_all(CLOSE, &(id, account), ACCOUNT_SESSIONS_TIMEOUT).await;
            responses.iter().any(|response| matches!(response.result, Ok(true)))
        })
    }
}

/// Lets other members list and close the sessions in `registry` on behalf of their accounts.
pub fn add_routes(router: &mut PeerRouter, node: &NodeHandle, registry: &Arc<Registry>) {
    let state = (node.name.clone(), registry.clone());
    router.add(LIST, &state, |(node, registry), _, account| async move {
        Ok(list_local(&node, &registry, &account))
    });
    router.add(CLOSE, registry, |registry, _, (id, account)| async move {
        Ok(close_local(&registry, id, &account))
    });
}

fn list_local(node: &str, registry: &Registry, account: &AccountId) -> Vec<AccountSession> {
    let all = registry.list().into_iter();
    let matching = all.filter(|session| session.account_id() == account);
    let sessions = matching.take(MAX_LISTED_SESSIONS).map(|session| AccountSession {
        id: session.id,
        node: node.to_owned(),
        protocol: session.protocol().to_owned(),
        from: session.peer.ip().to_string(),
        started_at: session.started_at,
        credential: session.principal.credential.describe(),
        web: session.web_session(),
    });
    sessions.collect()
}

fn close_local(registry: &Registry, id: SessionId, account: &AccountId) -> bool {
    let mut all = registry.list().into_iter();
    let matching = all.find(|session| session.id == id && session.account_id() == account);
    let reason = CloseReason::Revoked("ended by its account".to_owned());
    matching.map(|session| session.close(reason)).is_some()
}

/// A single-node implementation for tests.
pub mod testing {
    use super::*;

    /// Lists and closes the sessions of one registry.
    pub struct LocalSessions(pub Arc<Registry>);

    impl AccountSessions for LocalSessions {
        fn list(&self, account: AccountId) -> BoxFuture<'_, AccountSessionList> {
            let sessions = list_local("node-1", &self.0, &account);
            Box::pin(std::future::ready(AccountSessionList {
                sessions,
                unresponsive_nodes: Vec::new(),
            }))
        }

        fn close(&self, id: SessionId, account: AccountId) -> BoxFuture<'_, bool> {
            Box::pin(std::future::ready(close_local(&self.0, id, &account)))
        }
    }
}
