//! Counts and delays failed AS2 messages like failed logins. A valid message is never delayed.

use std::net::IpAddr;
use std::time::Duration;

use crate::{AuthError, Authenticator};

/// Starts the names under which the failures are counted. No account's name contains a slash.
pub(crate) const LOCKOUT_PREFIX: &str = "AS2/";

impl Authenticator {
    /// Checks that a stranger at `client_ip` may send a message.
    ///
    /// # Errors
    /// Fails if the address may not try passwords either.
    pub fn check_as2_stranger(&self, client_ip: IpAddr) -> Result<(), AuthError> {
        self.check_passwords_accepted(&format!("{LOCKOUT_PREFIX}{client_ip}"), client_ip)
    }

    /// Counts a failed message from a stranger, which can lead to a ban of its address. Returns how long to delay the answer.
    pub async fn record_as2_failure(&self, client_ip: IpAddr) -> Duration {
        let name = format!("{LOCKOUT_PREFIX}{client_ip}");
        let delay = self.delay(&name, client_ip);
        self.throttle.record_failure(&name, client_ip).await;
        delay
    }

    /// Like [`record_as2_failure`](Self::record_as2_failure), for an address of the partner. That is never banned, because an
    /// attacker on the wire can damage the partner's messages.
    pub fn record_as2_partner_failure(&self, client_ip: IpAddr) -> Duration {
        self.throttle.record_delaying_failure(LOCKOUT_PREFIX, client_ip)
    }
}
