//! The limits that all services share.

use std::time::Duration;

/// Number of failed logins after which a connection is closed.
pub const MAX_LOGIN_ATTEMPTS: u32 = 6;

/// The timeouts that a service does not configure. Nodes use the default values.
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// Time allowed for logging in.
    pub login: Duration,
    /// Time without progress after which the body of an HTTP request or response is aborted.
    pub body_idle: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            login: Duration::from_secs(60),
            body_idle: Duration::from_secs(120),
        }
    }
}
