//! Decides whether a load balancer should send clients to this node.
//!
//! Only local state is considered. After a loss of quorum, the surviving nodes must stay in rotation as long as they
//! can serve clients.

use argosy_events::Journal;
use argosy_model::catalog::{AuditFailurePolicy, View};

use crate::reconcile::EnforcementStatus;

/// Returns why the services of `node` cannot serve clients, or an empty list if one can.
pub fn service_faults(view: &View, enforced: &EnforcementStatus, node: &str) -> Vec<String> {
    let mut reasons = Vec::new();
    if enforced.revision == 0 {
        reasons.push("waiting for the initial configuration".to_owned());
    }

    let services = view.services.iter();
    let services = services.filter(|(_, service)| service.spec.is_enabled_on(node));
    let mut failed = services.map(|(name, _)| enforced.failures.contains_key(&format!("service/{name}")));
    let first_failed = failed.next();
    if first_failed.is_none() && enforced.revision > 0 {
        reasons.push("no service is enabled on this node".to_owned());
    }

    // Report failures only if every service has failed. Otherwise one service whose port is in use on every node would
    // take all nodes out of rotation.
    if first_failed == Some(true) && failed.all(|failed| failed) {
        let failures = enforced.failures.iter();
        reasons.extend(failures.map(|(object, reason)| format!("{object}: {reason}")));
    }

    reasons
}

/// Returns whether services exist, but all are disabled on `node`.
pub fn is_vote_only(view: &View, node: &str) -> bool {
    !view.services.is_empty() && !view.services.values().any(|service| service.spec.is_enabled_on(node))
}

/// Describes the failure of the journal, if it has one.
pub fn journal_problem(journal: &Journal) -> Option<String> {
    let failure = journal.failure()?;
    Some(format!(
        "the event journal cannot be written: {failure}; check the disk of `events` in the data directory"
    ))
}

/// Returns the failure of the journal if it makes the node refuse file operations.
pub fn journal_refusal(view: &View, journal: &Journal) -> Option<String> {
    let refuses = view.audit_settings().on_failure == AuditFailurePolicy::Refuse;
    if !refuses {
        return None;
    }
    journal_problem(journal)
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::Service;
    use argosy_model::catalog::testing::object;

    use super::*;

    #[test]
    fn not_ready_if_all_services_are_off() {
        let mut view = View::default();
        let mut enforced = EnforcementStatus::default();
        assert!(!is_vote_only(&view, "node-1"), "the node has no configuration yet");
        enforced.revision = 1;
        let mut service = Service::sftp(22, Vec::new());
        service.enabled = false;
        let service = object("sftp", service);
        view.services.insert(service.name.clone(), service);
        let reasons = service_faults(&view, &enforced, "node-1");
        assert_eq!(reasons, ["no service is enabled on this node"]);
        assert!(is_vote_only(&view, "node-1"));
        let enabled = object("other", Service::sftp(23, Vec::new()));
        view.services.insert(enabled.name.clone(), enabled);
        assert!(!is_vote_only(&view, "node-1"));
    }

    #[test]
    fn ready_while_any_login_is_possible() {
        let check = |revision: u64, failed: &[&str], expected: &[&str]| {
            let mut view = View::default();
            for name in ["one", "two"] {
                let service = object(name, Service::sftp(22, Vec::new()));
                view.services.insert(service.name.clone(), service);
            }
            let failure = |name: &&str| (format!("service/{name}"), "taken".to_owned());
            let enforced = EnforcementStatus {
                revision,
                failures: failed.iter().map(failure).collect(),
                ..EnforcementStatus::default()
            };
            let found = service_faults(&view, &enforced, "node-1");
            assert_eq!(found.len(), expected.len(), "{found:?}");
            for (reason, expected) in found.iter().zip(expected) {
                assert!(reason.contains(expected), "{reason}");
            }
        };
        check(1, &[], &[]);
        check(0, &[], &["waiting for the initial configuration"]);
        check(1, &["one"], &[]);
        check(1, &["one", "two"], &["service/one: taken", "service/two: taken"]);
    }
}
