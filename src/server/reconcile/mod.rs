//! Makes the world as the view says. Level-triggered: each pass compares the whole view with the whole world, on a
//! signal and on a timer; it takes no input, and a pass that changes nothing is cheap.
//!
//! A node that jumped over a change by a snapshot enforces it all the same: only the newest view counts.
//! Judging a session is left to `auth`; accepting connections, to `listener`.

pub mod bans;
pub mod expiry;
pub mod host_keys;
pub mod limits;
pub mod ports;
pub mod sessions;
pub mod tls;

use std::collections::BTreeMap;

use argosy_model::catalog::{View, ViewSource};
use tokio::sync::watch;
use tokio::time::Instant;

/// What this node enforces; reported to whoever waits for it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Enforced {
    /// Everything up to this revision was tried.
    pub revision: u64,
    /// What could not be done, by service or key: for instance a port that is taken.
    pub failures: BTreeMap<String, String>,
}

/// Compares and mends until told to stop.
pub struct Reconciler {
    /// Gives the latest view.
    pub view: ViewSource,
    /// Signals a new view.
    pub revisions: watch::Receiver<u64>,
    /// Closes sessions whose reason to exist is gone.
    pub sessions: sessions::Sessions,
    /// Opens sealed host keys.
    pub host_keys: host_keys::HostKeys,
    /// Keeps configurations for TLS.
    pub handshakes: tls::Handshakes,
    /// Opens and closes ports.
    pub ports: ports::Ports,
    /// Tells which bans are kept.
    pub bans: bans::Bans,
    /// Tells which certificates end soon.
    pub expiries: expiry::Expiries,
    /// Where the result is published.
    pub enforced: watch::Sender<Enforced>,
}

impl Reconciler {
    /// Reconciles keys and ports until `stop` turns true, then closes the ports and drains their connections.
    ///
    /// [`sessions::Sessions::run`] runs separately and reports its revision in `sessions_checked`. After a panic this
    /// can be called again: every pass compares the complete view with the ports that are open.
    pub async fn run(&mut self, mut sessions_checked: watch::Receiver<u64>, mut stop: watch::Receiver<bool>) {
        let mut timer = tokio::time::interval(limits::PASS_EVERY);
        timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while !*stop.borrow_and_update() {
            self.revisions.mark_unchanged();
            let view = (self.view)();
            let again_at = Instant::now() + limits::PASS_PAUSE;
            let tried = Enforced {
                revision: view.revision,
                failures: self.pass(&view).await,
            };
            loop {
                publish(&self.enforced, &tried, *sessions_checked.borrow_and_update());
                tokio::select! {
                    // Progress on sessions is published without a new pass.
                    Ok(()) = sessions_checked.changed() => continue,
                    _ = self.revisions.changed() => {}
                    _ = timer.tick() => {}
                    _ = stop.changed() => {}
                }
                break;
            }
            tokio::time::sleep_until(again_at).await;
        }
        let view = (self.view)();
        self.ports.close_all(&view, "the node is stopping").await;
    }

    async fn pass(&mut self, view: &View) -> BTreeMap<String, String> {
        self.bans.pass(view);
        self.expiries.pass(view);
        // Before the keys, which may have to be waited for.
        self.ports.close_off(view).await;
        let (mut failures, of_tls) = tokio::join!(self.host_keys.pass(view), self.handshakes.pass(view));
        failures.extend(of_tls);
        let material = ports::Opened {
            host_keys: self.host_keys.opened(),
            handshakes: &self.handshakes,
        };
        for (what, why) in self.ports.pass(view, &material).await {
            failures.entry(what).or_insert(why);
        }
        failures
    }
}

/// Enforced is what both were done for: sessions judged, doors tried.
fn publish(enforced: &watch::Sender<Enforced>, tried: &Enforced, judged: u64) {
    let now = Enforced {
        revision: tried.revision.min(judged),
        failures: tried.failures.clone(),
    };
    enforced.send_if_modified(|before| {
        let changed = *before != now;
        *before = now;
        changed
    });
}

#[cfg(test)]
mod tests;
