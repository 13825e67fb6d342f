//! Whether a balancer should send clients to this node.
//!
//! It asks only this node: a balancer must not take out the survivors of a lost quorum, as long as they serve anything.

use std::time::Duration;

use argosy_model::catalog::View;

use crate::server::reconcile::Enforced;

/// What speaks against the node named `node`, where a leader was confirmed `age` ago; nothing: it is ready.
pub fn reasons(view: &View, enforced: &Enforced, node: &str, age: impl FnOnce() -> Duration) -> Vec<String> {
    let mut reasons = Vec::new();
    if enforced.revision == 0 {
        reasons.push("nothing is enforced yet: the node waits for its first state".to_owned());
    }
    // It refuses every login: the others may not.
    reasons.extend(view.stale(age));
    let here = view.services.iter();
    let here = here.filter(|(_, service)| service.spec.is_enabled_on(node));
    let mut failed = here.map(|(name, _)| enforced.failures.contains_key(&format!("service/{name}")));
    // One whose port is taken on every node must not have a balancer take all of them out.
    if failed.next() == Some(true) && failed.all(|failed| failed) {
        let failures = enforced.failures.iter();
        reasons.extend(failures.map(|(what, why)| format!("{what}: {why}")));
    }
    reasons
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::testing::object;
    use argosy_model::catalog::{Service, Settings};
    use argosy_model::units::TimeSpan;

    use super::*;

    #[test]
    fn a_node_is_ready_as_long_as_it_lets_anybody_in() {
        let check = |staleness_max: Option<u64>, revision: u64, failed: &[&str], expected: &[&str]| {
            let mut view = View::default();
            for name in ["one", "two"] {
                let service = object(name, Service::sftp(22, Vec::new()));
                view.services.insert(service.name.clone(), service);
            }
            let settings = Settings {
                max_staleness: staleness_max.map(TimeSpan::secs),
                ..Settings::default()
            };
            let settings = object("cluster", settings);
            view.settings.insert(settings.name.clone(), settings);
            let failure = |name: &&str| (format!("service/{name}"), "taken".to_owned());
            let enforced = Enforced {
                revision,
                failures: failed.iter().map(failure).collect(),
            };
            let told = reasons(&view, &enforced, "node-1", || Duration::from_secs(61));
            assert_eq!(told.len(), expected.len(), "{told:?}");
            for (told, expected) in told.iter().zip(expected) {
                assert!(told.contains(expected), "{told}");
            }
        };
        check(None, 1, &[], &[]);
        check(None, 0, &[], &["waits for its first state"]);
        check(None, 1, &["one"], &[]);
        check(None, 1, &["one", "two"], &["service/one: taken", "service/two: taken"]);
        // Cut off for longer than it may serve, it turns everybody away.
        check(Some(61), 1, &[], &[]);
        check(Some(60), 1, &[], &["no confirmed leader for 61 s"]);
    }
}
