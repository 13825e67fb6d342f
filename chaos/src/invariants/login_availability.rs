//! Logins stay available (guarantees 4 and 5): a running node accepts logins with or without a quorum.

use std::time::Duration;

use super::Violation;

/// The guarantee that this invariant checks.
pub const GUARANTEE: &str = "logins succeed without a quorum";

/// One login attempt.
pub struct LoginAttempt {
    /// Node name.
    pub node: String,
    /// Start of the attempt, relative to the start of the run.
    pub at: Duration,
    /// Error message, if the attempt failed.
    pub error: Option<String>,
}

/// Period in which a node is not expected to serve clients.
#[derive(Debug, Clone)]
pub struct Downtime {
    /// Node name.
    pub node: String,
    /// Start of the period.
    pub from: Duration,
    /// End of the period, including the node's startup time.
    pub to: Duration,
}

/// Reports every login that failed outside its node's downtime.
pub fn check(attempts: &[LoginAttempt], downtimes: &[Downtime]) -> Vec<Violation> {
    let excused = |attempt: &LoginAttempt| {
        let mut node_downtimes = downtimes.iter().filter(|downtime| downtime.node == attempt.node);
        node_downtimes.any(|downtime| attempt.at <= downtime.to && attempt.at + Duration::from_secs(8) >= downtime.from)
    };
    let unexcused = attempts.iter().filter(|attempt| !excused(attempt));
    unexcused
        .filter_map(|attempt| {
            let reason = attempt.error.as_ref()?;
            let at = attempt.at.as_secs_f64();
            Some(Violation::new(
                "login-availability",
                format!("{} at {at:.1} s: {reason}", attempt.node),
            ))
        })
        .collect()
}
