//! Recognizes a failed attempt that is repeated, as by a scheduled job with an outdated password.
//!
//! A repetition tells an attacker nothing new, so it is not counted. It is not hashed either, because no ban would
//! limit that work.

use std::net::IpAddr;

use argosy_util::address::client_network;
use aws_lc_rs::digest;
use serde::{Deserialize, Serialize};

use super::{AuthMethod, FailureReport, Throttle};

/// A digest of the address, user name and password of an attempt, and of the account's salted hash. It is only held in
/// memory.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AttemptId([u8; 32]);

impl AttemptId {
    fn new(parts: &[&[u8]]) -> Self {
        let mut context = digest::Context::new(&digest::SHA256);
        for part in parts {
            context.update(&(part.len() as u64).to_le_bytes());
            context.update(part);
        }
        let mut id = [0; 32];
        id.copy_from_slice(context.finish().as_ref());
        Self(id)
    }
}

impl std::fmt::Debug for AttemptId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("AttemptId").finish_non_exhaustive()
    }
}

impl Throttle {
    /// Returns the ID of an attempt. `hash` is the account's stored hash, or empty if there is none.
    pub(crate) fn attempt_id(&self, username: &str, hash: &str, password: &str, client_ip: IpAddr) -> AttemptId {
        let address = client_network(client_ip).addr().to_string();
        let id = AttemptId::new(&[address.as_str(), username, hash, password].map(str::as_bytes));
        // Guesses made while the account is banned must count again afterwards. Otherwise an attacker could make many
        // during the ban and repeat them for free.
        if self.earlier_match(id).is_none() && self.lockout(username, client_ip, AuthMethod::Password).is_some() {
            return AttemptId::new(&[id.0.as_slice()]);
        }
        id
    }

    /// If this attempt has failed on this node before, returns whether its password matched the hash.
    pub(crate) fn earlier_match(&self, id: AttemptId) -> Option<bool> {
        self.failed_attempts.lock().get(&id).copied()
    }

    /// Records a failed login, unless the same attempt has already been counted on any node. `matches` tells whether
    /// the password was correct.
    pub(crate) async fn record_failure_once(&self, id: AttemptId, matches: bool, username: &str, client_ip: IpAddr) {
        let is_repeated = self.earlier_match(id).is_some();
        self.failed_attempts.lock().insert(id, matches);
        if is_repeated || self.is_allowlisted(&(self.views)().settings(), client_ip) {
            return;
        }
        let report = FailureReport {
            ingress: self.ingress,
            started_at: self.started_at,
            address: None,
            account: None,
            outside: None,
            settled: 0,
            prefixes: Vec::new(),
            login_succeeded: false,
            attempt: Some(id),
        };
        if !self.report(report).await.is_some_and(|totals| totals.is_repeated) {
            self.record_failure(username, client_ip).await;
        }
    }
}
