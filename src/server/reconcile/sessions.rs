//! Closes sessions that are no longer authorized because of a change or an expiry.
//!
//! Runs as a separate task, so that revocation is immediate even while the reconciler waits for keys or ports.

use std::sync::Arc;

use argosy_model::catalog::{View, ViewSource};
use argosy_model::clock::Clock;
use argosy_session::{CloseReason, Registry};
use tokio::sync::watch;
use tokio::time::Instant;

use super::limits;

/// Revalidates every open session against each new view.
#[derive(Clone)]
pub struct SessionReconciler {
    /// The sessions of this node.
    pub registry: Arc<Registry>,
    /// Clock for expiry checks.
    pub clock: Clock,
    /// Name of this node, used to detect services that are disabled on it.
    pub node: String,
}

impl SessionReconciler {
    /// Revalidates the sessions on each new view and on a timer, until `stop` is set. Publishes the last revision
    /// checked in `checked`.
    pub async fn run(
        self,
        view: ViewSource,
        mut revisions: watch::Receiver<u64>,
        checked: watch::Sender<u64>,
        mut stop: watch::Receiver<bool>,
    ) {
        let mut timer = tokio::time::interval(limits::PASS_INTERVAL);
        timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while !*stop.borrow_and_update() {
            revisions.mark_unchanged();
            let latest = view();
            let next_pass_at = Instant::now() + limits::MIN_PASS_INTERVAL;
            self.pass(&latest);
            checked.send_if_modified(|current| std::mem::replace(current, latest.revision) != latest.revision);
            tokio::select! {
                _ = revisions.changed() => {}
                _ = timer.tick() => {}
                _ = stop.changed() => {}
            }
            tokio::time::sleep_until(next_pass_at).await;
        }
    }

    /// Injected bug: closes every session for two seconds after a host key changes.
    #[cfg(feature = "injected-bugs")]
    fn drop_sessions_on_key_change(&self, view: &View) {
        static LAST_CHANGE: parking_lot::Mutex<(u64, Option<Instant>)> = parking_lot::Mutex::new((0, None));
        if !argosy_model::injected_bugs::is_active(argosy_model::injected_bugs::Bug::DropOnHostKeyChange) {
            return;
        }
        let newest = view.host_keys.iter().map(|(_, key)| key.revision).max().unwrap_or(0);
        let mut last_change = LAST_CHANGE.lock();
        if last_change.0 < newest {
            // The first key does not count as a change.
            *last_change = (newest, (last_change.0 > 0).then(Instant::now));
        }
        let changed = last_change.1.is_some_and(|at| at.elapsed().as_secs() < 2);
        if changed {
            for session in self.registry.list().iter() {
                session.close(CloseReason::Administrator);
            }
        }
    }

    /// Revalidates all sessions once. A revoked grant does not close a session, because the VFS checks grants on every
    /// operation.
    pub fn pass(&self, view: &View) {
        #[cfg(feature = "injected-bugs")]
        if argosy_model::injected_bugs::is_active(argosy_model::injected_bugs::Bug::ForgetEviction) {
            return;
        }
        #[cfg(feature = "injected-bugs")]
        self.drop_sessions_on_key_change(view);
        let now = self.clock.now();
        let bans = argosy_auth::BanIndex::new(view);
        for session in self.registry.list() {
            if let Err(reason) = argosy_auth::revalidate_with_bans(&bans, view, &session, &self.node, now) {
                // Sessions of a disabled service get its drain time; `ports` drains them.
                if reason == CloseReason::ServiceDisabled && view.services.contains_key(&session.service) {
                    continue;
                }
                tracing::info!(session = %session.id, account = %session.account_id(), %reason, "closing session");
                session.close(reason);
            }
        }
    }
}
