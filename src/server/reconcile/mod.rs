//! Reconciles this node's sessions, keys and ports with the latest view.
//!
//! Reconciliation is level-triggered: each pass compares the complete view with the actual state. Passes run after a
//! change and on a timer, and a pass that changes nothing is cheap. Because only the latest view matters, a node also
//! enforces changes that it skipped by installing a snapshot.

pub mod bans;
pub mod host_keys;
pub mod limits;
pub mod ports;
pub mod sessions;
pub mod tls;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use argosy_certificates::expiry::ExpiryMonitor;
use argosy_model::catalog::{View, ViewSource};
use argosy_model::ids::Name;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::admission::Admission;
use crate::drain::DrainMode;

/// The enforcement status of this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EnforcementStatus {
    /// Highest revision that the node has tried to enforce.
    pub revision: u64,
    /// Error messages by service or key, for example for a port that is in use.
    pub failures: BTreeMap<String, String>,
    /// The address of each open port, by service.
    pub listening: BTreeMap<Name, SocketAddr>,
    /// The number of remaining client connections, if a drain or a fault has closed the ports.
    pub drained_connections: Option<usize>,
}

/// Brings the node in line with the latest view until it is stopped.
pub struct Reconciler {
    /// Source of the latest view.
    pub view: ViewSource,
    /// Notified when there is a new view.
    pub revisions: watch::Receiver<u64>,
    /// Closes sessions that are no longer authorized.
    pub sessions: sessions::SessionReconciler,
    /// Unseals host keys.
    pub host_keys: host_keys::HostKeyCache,
    /// Maintains the TLS configuration of each service.
    pub tls_configs: tls::TlsConfigCache,
    /// Opens and closes ports.
    pub ports: ports::PortReconciler,
    /// Whether the node is drained.
    pub drain: watch::Receiver<DrainMode>,
    /// Whether a fault keeps the node from serving.
    pub admission: watch::Receiver<Admission>,
    /// Journals the start and end of bans.
    pub bans: bans::BanTracker,
    /// Warns about expiring certificates.
    pub expiries: ExpiryMonitor,
    /// Publishes the result of each pass.
    pub enforced: watch::Sender<EnforcementStatus>,
}

impl Reconciler {
    /// Reconciles keys and ports until `stop` turns true, then closes the ports and drains their connections.
    ///
    /// [`sessions::SessionReconciler::run`] runs separately and reports its revision in `sessions_checked`. After a panic this
    /// can be called again: every pass compares the complete view with the ports that are open.
    pub async fn run(&mut self, mut sessions_checked: watch::Receiver<u64>, mut stop: watch::Receiver<bool>) {
        let mut timer = tokio::time::interval(limits::PASS_INTERVAL);
        timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

        while !*stop.borrow_and_update() {
            self.revisions.mark_unchanged();
            let view = (self.view)();
            let next_pass_at = Instant::now() + limits::MIN_PASS_INTERVAL;

            let attempted = EnforcementStatus {
                revision: view.revision,
                failures: self.pass(&view).await,
                listening: self.ports.listening(),
                drained_connections: self.ports.drained_connections(),
            };

            loop {
                publish(&self.enforced, &attempted, *sessions_checked.borrow_and_update());
                tokio::select! {
                    // Progress on sessions is published without a new pass.
                    Ok(()) = sessions_checked.changed() => continue,
                    _ = self.revisions.changed() => {}
                    Ok(()) = self.drain.changed() => {}
                    Ok(()) = self.admission.changed() => {}
                    _ = timer.tick() => {}
                    _ = stop.changed() => {}
                }
                break;
            }

            tokio::time::sleep_until(next_pass_at).await;
        }

        let view = (self.view)();
        self.ports.close_all(&view, "the node is stopping").await;
    }

    async fn pass(&mut self, view: &View) -> BTreeMap<String, String> {
        self.bans.pass(view);
        self.expiries.pass(view);
        // Close ports first, because unsealing keys may block.
        let stage = self.drain.borrow_and_update().stage();
        let stage = stage.max(self.admission.borrow_and_update().stage());
        self.ports.apply_drain(stage).await;
        self.ports.close_disabled(view).await;
        let (mut failures, tls_failures) = tokio::join!(self.host_keys.pass(view), self.tls_configs.pass(view));
        failures.extend(tls_failures);
        let keys = ports::LoadedKeys {
            host_keys: self.host_keys.loaded(),
            tls_configs: &self.tls_configs,
        };
        for (object, reason) in self.ports.pass(view, &keys).await {
            failures.entry(object).or_insert(reason);
        }
        failures
    }
}

/// Publishes the highest revision for which both the sessions have been checked and the ports have been reconciled.
fn publish(enforced: &watch::Sender<EnforcementStatus>, attempted: &EnforcementStatus, sessions_revision: u64) {
    let status = EnforcementStatus {
        revision: attempted.revision.min(sessions_revision),
        ..attempted.clone()
    };
    enforced.send_if_modified(|current| {
        let changed = *current != status;
        *current = status;
        changed
    });
}

#[cfg(test)]
mod tests;
