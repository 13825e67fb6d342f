//! Closes sessions that a change, or time, has taken the ground from. A task of its own: what somebody may no longer
//! have is taken away at once, whatever keys and ports wait for.

use std::sync::Arc;

use argosy_model::catalog::{View, ViewSource};
use argosy_model::clock::Clock;
use argosy_session::{CloseReason, Registry};
use tokio::sync::watch;
use tokio::time::Instant;

use super::limits;

/// Judges every live session against each view.
#[derive(Clone)]
pub struct Sessions {
    /// The node's sessions.
    pub registry: Arc<Registry>,
    /// For expiry.
    pub clock: Clock,
    /// This node's name, for services that are off here.
    pub node: String,
}

impl Sessions {
    /// Judges at each new view and on a timer, until `stop` turns true; tells in `judged` up to which revision.
    pub async fn run(
        self,
        view: ViewSource,
        mut revisions: watch::Receiver<u64>,
        judged: watch::Sender<u64>,
        mut stop: watch::Receiver<bool>,
    ) {
        let mut timer = tokio::time::interval(limits::PASS_EVERY);
        timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while !*stop.borrow_and_update() {
            revisions.mark_unchanged();
            let now = view();
            let again_at = Instant::now() + limits::PASS_PAUSE;
            self.pass(&now);
            judged.send_if_modified(|before| std::mem::replace(before, now.revision) != now.revision);
            tokio::select! {
                _ = revisions.changed() => {}
                _ = timer.tick() => {}
                _ = stop.changed() => {}
            }
            tokio::time::sleep_until(again_at).await;
        }
    }

    /// Closes every session for a while after a host key was changed.
    #[cfg(feature = "injected-bugs")]
    fn drop_at_new_keys(&self, view: &View) {
        static SEEN: parking_lot::Mutex<(u64, Option<Instant>)> = parking_lot::Mutex::new((0, None));
        if !argosy_model::injected_bugs::is(argosy_model::injected_bugs::Bug::DropAtNewKeys) {
            return;
        }
        let newest = view.host_keys.iter().map(|(_, key)| key.revision).max().unwrap_or(0);
        let mut seen = SEEN.lock();
        if seen.0 < newest {
            // The first key is no change.
            *seen = (newest, (seen.0 > 0).then(Instant::now));
        }
        let changed = seen.1.is_some_and(|at| at.elapsed().as_secs() < 2);
        for session in self.registry.list().iter().filter(|_| changed) {
            session.close(CloseReason::Administrator);
        }
    }

    /// Judges all sessions once. A grant that was taken away ends nothing here: the Vfs asks at each operation.
    pub fn pass(&self, view: &View) {
        #[cfg(feature = "injected-bugs")]
        if argosy_model::injected_bugs::is(argosy_model::injected_bugs::Bug::ForgetEviction) {
            return;
        }
        #[cfg(feature = "injected-bugs")]
        self.drop_at_new_keys(view);
        let now = self.clock.now();
        let bans = argosy_auth::Bans::of(view);
        for session in self.registry.list() {
            if let Err(reason) = argosy_auth::judge_among(&bans, view, &session, &self.node, now) {
                // A service that was switched off gives its sessions time; `ports` drains them.
                if reason == CloseReason::ServiceOff && view.services.contains_key(&session.service) {
                    continue;
                }
                tracing::info!(session = %session.id, account = %session.account(), %reason, "closing a session");
                session.close(reason);
            }
        }
    }
}
