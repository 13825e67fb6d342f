//! Records administrator logins and denied requests in the journal.
//!
//! Besides a sign-in, a login is the first request with a token, or through the local socket, from an address in an interval.

use std::collections::HashMap;
use std::net::IpAddr;

use argosy_events::party::{self, Party};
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
    /// One limiter for each party, so that none can hide the denials of another.
    denials: Mutex<HashMap<Option<Party>, LogLimiter>>,
}

#[derive(PartialEq, Eq, Hash)]
struct Client {
    /// Identifies the token or session. Empty for a user of the local socket.
    credential: Vec<u8>,
    actor: String,
    address: Option<IpAddr>,
}

impl Client {
    fn of(caller: &Caller) -> Self {
        Self {
            credential: match &caller.actor {
                Actor::Administrator { secret_hash, .. } => secret_hash.to_vec(),
                Actor::Session(session) => session.id.to_vec(),
                Actor::Root { .. } | Actor::Account { .. } => Vec::new(),
            },
            actor: caller.to_string(),
            address: caller.origin.address(),
        }
    }
}

fn is_recent(at: UnixMillis, now: UnixMillis) -> bool {
    u128::from(now.0.abs_diff(at.0)) < limits::LOGIN_EVENT_INTERVAL.as_millis()
}

impl AccessLog {
    /// Returns whether [`Self::record_use`] would record nothing.
    pub(super) fn has_recent_login(&self, caller: &Caller, now: UnixMillis) -> bool {
        if matches!(caller.actor, Actor::Session(_)) {
            return true;
        }
        self.logins
            .lock()
            .get(&Client::of(caller))
            .is_some_and(|at| is_recent(*at, now))
    }

    /// Records a login, unless the caller has signed in, or has a login from the same address within the interval.
    pub(super) fn record_use(&self, journal: &Journal, caller: &Caller, now: UnixMillis) {
        if !self.has_recent_login(caller, now) {
            self.record_sign_in(journal, caller, caller.credential_type(), now);
        }
    }

    /// Like [`Self::record_use`], for a session that has just been started by `method`.
    pub(crate) fn record_sign_in(&self, journal: &Journal, caller: &Caller, method: &'static str, now: UnixMillis) {
        let client = Client::of(caller);
        let mut logins = self.logins.lock();
        if logins.get(&client).is_some_and(|at| is_recent(*at, now)) {
            return;
        }
        if logins.len() >= limits::MAX_RECENT_LOGINS {
            // This can repeat an event early, but never omits one.
            logins.clear();
        }
        logins.insert(client, now);
        drop(logins);
        let event = Event::AdminLogin {
            requester: caller.requester(),
            method,
            role: caller.rights.role.as_str(),
        };
        party::sync_scope(caller.party(), || journal.record(event));
    }

    /// Records that `caller` was not authorized to make `request`, subject to a rate limit.
    pub(super) fn record_denial(&self, journal: &Journal, caller: &Caller, request: String, reason: String) {
        let mut denials = self.denials.lock();
        if denials.len() >= limits::MAX_RECENT_LOGINS {
            denials.clear();
        }
        denials
            .entry(caller.party())
            .or_default()
            .record(journal, reason, |reason| Event::AdminRequestDenied {
                requester: caller.requester(),
                request,
                reason,
            });
    }
}
