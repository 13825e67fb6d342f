//! The job that switches host keys, certificates and OpenPGP keys to their prepared keys on the chosen date.
//!
//! The switch is a change of the catalog, so all nodes follow it whatever their clocks say. Like every change by a node it
//! needs no approval: the key and the date have been approved.

use argosy_events::Event;
use argosy_model::catalog::{ObjectMap, Rotatable, Transaction, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_node::jobs::{Job, JobError, Lease};
use futures_util::future::BoxFuture;

use super::limits::RENEWAL_CHECK_INTERVAL;

/// The kind of job that switches keys. One job handles all of them.
#[derive(Clone)]
pub struct KeyRotation {
    /// This node.
    pub node: NodeHandle,
}

/// This stays true after a switch, so that the job is not stopped before it has recorded the event.
fn is_rotating<T: Rotatable>(objects: &ObjectMap<T>) -> bool {
    objects.values().any(|object| object.spec.rotation().other().is_some())
}

/// Returns the switches that are due, each with its event.
fn due<T: Rotatable>(objects: &ObjectMap<T>, now: UnixMillis) -> Vec<(Transaction, Event)> {
    let mut switches = Vec::new();
    for object in objects.values() {
        let rotation = object.spec.rotation();
        if rotation.next.is_some() && rotation.switch_at.is_some_and(|time| time <= now) {
            let mut spec = object.spec.clone();
            spec.switch();
            let event = Event::KeySwitched {
                kind: T::KIND.as_str(),
                name: object.name.clone(),
                fingerprint: spec.fingerprint(),
            };
            switches.push((
                Transaction::update(object.name.clone(), object.revision, spec.into()),
                event,
            ));
        }
    }
    switches
}

impl Job for KeyRotation {
    fn kind(&self) -> &'static str {
        "rotation"
    }

    fn instances(&self, view: &View) -> Vec<Name> {
        if is_rotating(&view.host_keys) || is_rotating(&view.certificates) || is_rotating(&view.pgp_keys) {
            Vec::from_iter(Name::parse("keys"))
        } else {
            Vec::new()
        }
    }

    fn run(&self, _name: Name, lease: Lease) -> BoxFuture<'static, Result<(), JobError>> {
        Box::pin(self.clone().follow(lease))
    }
}

impl KeyRotation {
    async fn follow(self, lease: Lease) -> Result<(), JobError> {
        loop {
            let view = self.node.view();
            let now = self.node.clock.now();
            let mut switches = due(&view.host_keys, now);
            switches.extend(due(&view.certificates, now));
            switches.extend(due(&view.pgp_keys, now));
            drop(view);
            // A key that cannot be switched must not delay the others.
            let mut failure = None;
            for (transaction, event) in switches {
                match lease.commit(transaction).await {
                    Ok(_) => {
                        self.node.journal.record(event);
                    }
                    Err(error) => failure = Some(error),
                }
            }
            if let Some(error) = failure {
                return Err(error.into());
            }
            tokio::time::sleep(RENEWAL_CHECK_INTERVAL).await;
        }
    }
}
