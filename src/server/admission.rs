//! Closes the ports of a node that should not serve, because clients that rely on DNS try another only after a refusal.

use std::sync::Arc;

use argosy_node::peers::{PeerRoute, PeerRouter};
use argosy_vfs::storages::statement::Statement;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::components::Components;
use crate::drain::DrainStage;
use crate::limits;

/// Asks a member whether it can serve clients.
const CAN_SERVE: PeerRoute<(), bool> = PeerRoute::new("can-serve");

/// Whether the ports of this node are open, as far as its faults are concerned.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Admission {
    /// They are.
    #[default]
    Open,
    /// The node has a fault of its own. Its connections close when they are idle.
    Unfit,
    /// The other nodes have changed the configuration, so its sessions may have been revoked.
    Outdated,
}

impl Admission {
    /// Returns what the ports and their connections must do.
    pub fn stage(self) -> DrainStage {
        match self {
            Self::Open => DrainStage::Accepting,
            Self::Unfit => DrainStage::ClosingIdle,
            Self::Outdated => DrainStage::ClosingAll,
        }
    }

    /// Returns why the node is not ready.
    pub fn reason(self) -> Option<&'static str> {
        match self {
            Self::Open => None,
            Self::Unfit => Some("its ports are closed until it has been without a fault for 10 seconds"),
            Self::Outdated => Some("it has no leader, and the other nodes have changed the configuration since"),
        }
    }
}

/// Decides the [`Admission`] of this node. Clones share it.
#[derive(Clone, Default)]
pub struct Gate {
    admission: watch::Sender<Admission>,
    /// What the storages have said. It stays true when they no longer respond.
    latest: Arc<Mutex<Option<Statement>>>,
}

impl Gate {
    /// Returns the current decision.
    pub fn admission(&self) -> Admission {
        *self.admission.borrow()
    }

    /// Subscribes to the decisions.
    pub fn subscribe(&self) -> watch::Receiver<Admission> {
        self.admission.subscribe()
    }

    /// Answers the other members.
    pub fn add_route(router: &mut PeerRouter, cx: &Components) {
        router.add(CAN_SERVE, cx, |cx, _, ()| async move {
            Ok(cx.drain.wants_clients() && cx.readiness().reasons.is_empty())
        });
    }

    /// Reads the probes of the other nodes if this one has no leader. Must run before the first port opens.
    pub async fn read_probes(&self, cx: &Components) {
        if cx.node.confirmed_leader().is_none()
            && let Some(found) = Statement::latest(&cx.node, &cx.vfs).await
            && found.outdates(&cx.node.view())
        {
            *self.latest.lock() = Some(found);
            self.set(Admission::Outdated);
        }
    }

    /// Decides for ever.
    pub async fn run(self, cx: Components) {
        let reading = async {
            let mut leaderless_rounds = 0;
            loop {
                sleep(limits::PROBE_READING_INTERVAL).await;
                leaderless_rounds = if cx.node.confirmed_leader().is_some() {
                    0
                } else {
                    leaderless_rounds + 1
                };

                // After an election or a pause of its machine, a node catches up without ending any session.
                if leaderless_rounds > limits::LEADERLESS_GRACE_ROUNDS {
                    self.read_probes(&cx).await;
                }
            }
        };
        tokio::join!(reading, self.decide(&cx));
    }

    async fn decide(&self, cx: &Components) {
        let mut fault = Debounced::default();
        loop {
            let is_unfit = fault.update(has_own_fault(cx).await, Instant::now());

            let latest = *self.latest.lock();
            self.set(match latest {
                Some(latest) if latest.outdates(&cx.node.view()) => Admission::Outdated,
                _ if is_unfit => Admission::Unfit,
                _ => Admission::Open,
            });
            sleep(limits::ADMISSION_INTERVAL).await;
        }
    }

    fn set(&self, admission: Admission) {
        if self.admission() == admission {
            return;
        }

        self.admission.send_replace(admission);
        match admission.reason() {
            Some(reason) => tracing::warn!(reason, "this node accepts no clients"),
            None => tracing::info!("this node accepts clients again"),
        }
    }
}

/// Returns whether this node has a fault, and a client is better off at another.
async fn has_own_fault(cx: &Components) -> bool {
    if cx.faults().is_empty() {
        return false;
    }

    let responses = cx.node.call_all(CAN_SERVE, &(), limits::CAN_SERVE_TIMEOUT).await;
    let others = Vec::from_iter(responses.iter().filter(|response| response.id != cx.node.id()));

    // A node that reaches no other cannot ask, and they cannot do worse.
    let is_cut_off = !others.is_empty() && !cx.node.status().quorum && others.iter().all(|other| other.result.is_err());
    is_cut_off || others.iter().any(|other| matches!(other.result, Ok(true)))
}

/// A condition that counts only once it has lasted, and ends only once it has been absent for as long.
#[derive(Default)]
struct Debounced {
    value: bool,
    differs_since: Option<Instant>,
}

impl Debounced {
    fn update(&mut self, observed: bool, now: Instant) -> bool {
        if observed == self.value {
            self.differs_since = None;
        } else if now >= *self.differs_since.get_or_insert(now) + limits::ADMISSION_DELAY {
            *self = Self {
                value: observed,
                differs_since: None,
            };
        }
        self.value
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_a_lasting_fault_closes_the_ports_and_only_its_lasting_end_opens_them() {
        // Each character is five seconds.
        let observed = "..xx.xx.xxx..x....";
        let expected = "..........xxxxxx..";

        let start = Instant::now();
        let mut fault = Debounced::default();
        let decided = observed.chars().zip(0..).map(|(observed, step)| {
            let is_closed = fault.update(observed == 'x', start + Duration::from_secs(5 * step));
            if is_closed { 'x' } else { '.' }
        });
        assert_eq!(String::from_iter(decided), expected);
    }
}
