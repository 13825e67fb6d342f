//! Lets the nodes take turns at a partner's server that allows one session for each user.
//!
//! Such a server often refuses a second login as if its password were wrong. So a node that is refused asks all nodes
//! whether they have a session with that credential. Those that do close it as soon as it is idle.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::NodeHandle;
use crate::logins::CredentialId;
use crate::peers::{PeerRoute, PeerRouter};

const ROUTE: PeerRoute<CredentialId, OpenSessions> = PeerRoute::new("end-sessions");
/// Time allowed for the response of a member.
const TIMEOUT: Duration = Duration::from_secs(1);

/// What a request to end sessions has found.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OpenSessions {
    /// There were none.
    #[default]
    None,
    /// All were idle, and are closed now.
    Closed,
    /// At least one is in use.
    InUse,
}

/// The connections of one storage.
pub trait SessionHolder: Send + Sync {
    /// Closes the idle sessions now, and the others when they become idle.
    fn end_sessions(&self) -> OpenSessions;
}

/// The holders of sessions on a node, by credential. Clones share them.
#[derive(Clone)]
pub struct Sessions {
    node: NodeHandle,
    holders: Arc<Mutex<Holders>>,
}

type Holders = HashMap<CredentialId, Vec<Weak<dyn SessionHolder>>>;

impl Sessions {
    pub(crate) fn new(node: NodeHandle) -> Self {
        let holders = Arc::default();
        Self { node, holders }
    }

    pub(crate) fn add_route(&self, router: &mut PeerRouter) {
        router.add(ROUTE, self, |sessions, _, credential| async move {
            Ok(sessions.end_own(&credential))
        });
    }

    /// Notes that `holder` logs in with `credential`, for as long as it exists.
    pub fn register(&self, credential: CredentialId, holder: Weak<dyn SessionHolder>) {
        let mut all = self.holders.lock();
        if all.len() == all.capacity() {
            all.retain(|_, holders| holders.iter().any(|holder| holder.strong_count() > 0));
        }

        let holders = all.entry(credential).or_default();
        holders.retain(|known| known.strong_count() > 0 && !known.ptr_eq(&holder));
        holders.push(holder);
    }

    /// Ends the sessions with `credential` on all members that respond.
    pub async fn end(&self, credential: &CredentialId) -> OpenSessions {
        let own = self.end_own(credential);
        let others = self.node.call_others(ROUTE, credential, TIMEOUT).await;
        others
            .into_iter()
            .filter_map(|member| member.result.ok())
            .fold(own, Ord::max)
    }

    fn end_own(&self, credential: &CredentialId) -> OpenSessions {
        let holders = self.holders.lock().get(credential).cloned().unwrap_or_default();
        let found = holders
            .iter()
            .filter_map(Weak::upgrade)
            .map(|holder| holder.end_sessions());
        found.max().unwrap_or_default()
    }
}
