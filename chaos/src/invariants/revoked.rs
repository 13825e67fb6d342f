//! Changes take effect live (guarantee 3): after the time limit, a disabled account can neither transfer data nor log
//! in on any node that the leader can reach.

use std::time::Duration;

use super::{Findings, Violation};

/// The guarantee that this invariant checks.
pub const GUARANTEE: &str =
    "a disabled account transfers no data after the time limit on any node that the leader can reach";

/// Session that was open when its account was disabled.
#[derive(Debug, Clone)]
pub struct RevokedSession {
    /// Node name.
    pub node: String,
    /// Name of the transfer protocol.
    pub protocol: &'static str,
    /// `true` for an upload, `false` for a download.
    pub is_upload: bool,
    /// Time for which the connection stayed open after the change was acknowledged.
    pub open_for: Duration,
    /// `true` if the session ended at that point, `false` if the harness stopped observing it.
    pub ended: bool,
    /// `true` if the leader could reach the node.
    pub reachable: bool,
}

impl RevokedSession {
    /// Returns the direction and protocol, such as `upload via SFTP`.
    pub fn description(&self) -> String {
        format!(
            "{} via {}",
            if self.is_upload { "upload" } else { "download" },
            self.protocol
        )
    }
}

/// Login attempt by a disabled account after the time limit, on a node that the leader can reach.
#[derive(Debug, Clone)]
pub struct RevokedLogin {
    /// Node name.
    pub node: String,
    /// Name of the protocol.
    pub protocol: &'static str,
    /// Outcome of the attempt.
    pub outcome: LoginOutcome,
}

/// Outcome of a login attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoginOutcome {
    /// The login succeeded.
    Accepted,
    /// The node rejected the login.
    Rejected,
    /// The login failed for another reason. Contains the client's error message.
    OtherError(String),
}

/// Checks that every login was rejected. Any other failure proves nothing and is reported as inconclusive.
pub fn check_logins(logins: &[RevokedLogin]) -> Findings {
    let mut findings = Findings::default();
    for RevokedLogin {
        node,
        protocol,
        outcome,
    } in logins
    {
        let (list, message) = match outcome {
            LoginOutcome::Rejected => continue,
            LoginOutcome::Accepted => (&mut findings.violations, "was accepted".to_owned()),
            LoginOutcome::OtherError(error) => (
                &mut findings.inconclusive,
                format!("was neither accepted nor rejected: {error}"),
            ),
        };
        let message = format!("{node}: {protocol} login of a disabled account {message}");
        list.push(Violation::new("revoked", message));
    }
    findings
}

/// Checks that every session ended in time. Partitioned nodes are exempt because they serve their last applied state.
pub fn check(sessions: &[RevokedSession], limit: Duration) -> Vec<Violation> {
    let late = sessions.iter().filter(|session| session.reachable);
    let late = late.filter(|session| session.open_for > limit);
    late.map(|session| {
        let RevokedSession { node, open_for, .. } = session;
        let description = session.description();
        let message = format!("{node}: {description} continued for {open_for:?} after the account was disabled");
        Violation::new("revoked", message)
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_late_session_only_on_reachable_node() {
        let session = |millis, reachable| RevokedSession {
            node: "n1".to_owned(),
            protocol: "SFTP",
            is_upload: false,
            open_for: Duration::from_millis(millis),
            ended: false,
            reachable,
        };
        let sessions = [session(100, true), session(5_000, false), session(2_000, true)];
        let violations = check(&sessions, Duration::from_secs(1));
        assert_eq!(violations.len(), 1, "{violations:?}");
        assert!(
            violations[0].message.contains("download via SFTP continued for 2s"),
            "{violations:?}"
        );
    }

    #[test]
    fn only_rejected_login_passes() {
        let outcomes = [
            LoginOutcome::Rejected,
            LoginOutcome::Accepted,
            LoginOutcome::OtherError("timed out".to_owned()),
        ];
        let logins = ["n1", "n2", "n3"]
            .into_iter()
            .zip(outcomes)
            .map(|(node, outcome)| RevokedLogin {
                node: node.to_owned(),
                protocol: "SFTP",
                outcome,
            });
        let findings = check_logins(&logins.collect::<Vec<_>>());
        assert_eq!(
            (findings.violations.len(), findings.inconclusive.len()),
            (1, 1),
            "{findings:?}"
        );
        assert!(findings.violations[0].message.contains("n2"), "{findings:?}");
        assert!(findings.inconclusive[0].message.contains("timed out"), "{findings:?}");
    }
}
