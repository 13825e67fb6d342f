//! Records administrator logins and denied requests in the journal.
//!
//! The API has no sessions, so a login is the first request with a credential from an address in an interval.

use std::collections::HashMap;
use std::net::IpAddr;

use argosy_events::{Event, Journal};
use argosy_model::catalog::Actor;
use argosy_model::clock::UnixMillis;
use argosy_net::LogLimiter;
use parking_lot::Mutex;

use super::authn::Caller;
use crate::limits;

/// The state that limits the rate of events about authenticated callers.
#[derive(Default)]
pub struct AccessLog {
    /// The time of the last login event for each client.
    logins: Mutex<HashMap<Client, UnixMillis>>,
    denials: LogLimiter,
}

#[derive(PartialEq, Eq, Hash)]
struct Client {
    /// Identifies the token. `None` for a user of the local socket.
    secret_hash: Option<[u8; 32]>,
    actor: String,
    address: Option<IpAddr>,
}

impl AccessLog {
    /// Records a login, unless one was recorded for the same credential and address within the interval.
    pub(super) fn record_use(&self, journal: &Journal, caller: &Caller, now: UnixMillis) {
        let client = Client {
            secret_hash: match caller.actor {
                Actor::Administrator { secret_hash, .. } => Some(secret_hash),
                Actor::Root { .. } | Actor::Account { .. } => None,
            },
            actor: caller.to_string(),
            address: caller.origin.address(),
        };
        let is_recent = |at: &UnixMillis| u128::from(now.0.abs_diff(at.0)) < limits::LOGIN_EVENT_INTERVAL.as_millis();
        let mut logins = self.logins.lock();
        if logins.get(&client).is_some_and(is_recent) {
            return;
        }
        if logins.len() >= limits::MAX_RECENT_LOGINS {
            // This can repeat an event early, but never omits one.
            logins.clear();
        }
        logins.insert(client, now);
        drop(logins);
        journal.record(Event::AdminLogin {
            requester: caller.requester(),
            role: caller.role.as_str(),
        });
    }

    /// Records that `caller` was not authorized to make `request`, subject to a rate limit.
    pub(super) fn record_denial(&self, journal: &Journal, caller: &Caller, request: String, reason: String) {
        self.denials
            .record(journal, reason, |reason| Event::AdminRequestDenied {
                requester: caller.requester(),
                request,
                reason,
            });
    }
}
