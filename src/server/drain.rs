//! The drain state of this node, which an operator sets with `argosy node drain` and `argosy node undrain`.
//!
//! The state is a file in the data directory and is not replicated, so it survives a restart and can be changed without
//! a quorum. The reconciler closes the ports; the cluster and the job scheduler move leadership and leases.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_events::metrics::Metrics;
use argosy_events::{Event, Journal};
use argosy_model::health::{DrainProgress, DrainRequest, Readiness};
use argosy_util::task::blocking;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::limits;
use super::reconcile::EnforcementStatus;
use super::shutdown_delay::ShutdownDelay;

/// Name of the file in the data directory that exists while the node is drained.
pub const MARKER_FILE: &str = "drained";

/// What the operator has requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DrainMode {
    /// The node is not drained.
    Serving,
    /// The node is not ready. It accepts connections until the given time, so that load balancers can notice.
    Drained(Instant),
    /// The node is drained, and must close even its busy connections.
    Forced,
}

/// What the ports and their connections must do at a given time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DrainStage {
    /// The ports are open.
    Accepting,
    /// The ports are closed, and connections close when they are idle.
    ClosingIdle,
    /// The ports are closed, and all connections close now.
    ClosingAll,
}

impl DrainMode {
    /// Returns the current stage.
    pub fn stage(self) -> DrainStage {
        match self {
            Self::Drained(accept_until) if accept_until <= Instant::now() => DrainStage::ClosingIdle,
            Self::Serving | Self::Drained(_) => DrainStage::Accepting,
            Self::Forced => DrainStage::ClosingAll,
        }
    }
}

/// Stores and publishes the [`DrainMode`] of this node.
pub struct NodeDrain {
    data_dir: PathBuf,
    mode: watch::Sender<DrainMode>,
    /// Held during a change, so that the marker file and `mode` agree.
    change_lock: Mutex<()>,
    delay: Arc<ShutdownDelay>,
    enforced: watch::Receiver<EnforcementStatus>,
    journal: Journal,
}

impl NodeDrain {
    /// Loads the state from `data_dir`. A node that starts drained opens no ports.
    pub(super) fn load(
        data_dir: &Path,
        delay: Arc<ShutdownDelay>,
        enforced: watch::Receiver<EnforcementStatus>,
        journal: Journal,
    ) -> Arc<Self> {
        let mut mode = DrainMode::Serving;
        if data_dir.join(MARKER_FILE).exists() {
            tracing::warn!("this node is drained and accepts no clients; run `argosy node undrain` to change that");
            mode = DrainMode::Drained(Instant::now());
        }
        Arc::new(Self {
            data_dir: data_dir.to_owned(),
            mode: watch::Sender::new(mode),
            change_lock: Mutex::default(),
            delay,
            enforced,
            journal,
        })
    }

    /// Subscribes to the mode.
    pub fn subscribe(&self) -> watch::Receiver<DrainMode> {
        self.mode.subscribe()
    }

    /// Returns whether the node is drained.
    pub fn is_drained(&self) -> bool {
        *self.mode.borrow() != DrainMode::Serving
    }

    /// Registers the metric that reports the state.
    pub fn register_metrics(self: &Arc<Self>, metrics: &Metrics) {
        let drain = self.clone();
        metrics.on_scrape("drain", move |samples| {
            samples.gauge(
                "argosy_node_drained",
                "1 if this node is drained.",
                &[],
                drain.is_drained(),
            );
        });
    }

    /// Answers a readiness probe, which reports not ready during a drain or a shutdown.
    pub fn on_probe(&self, mut readiness: Readiness) -> Readiness {
        readiness.reasons.extend(self.not_ready_reason());
        self.delay.on_probe(readiness, Instant::now())
    }

    /// Returns whether the node is neither drained nor about to stop. Unlike a probe, this does not delay a shutdown.
    pub fn wants_clients(&self) -> bool {
        self.not_ready_reason().is_none() && !self.delay.has_started()
    }

    /// Returns a reason while the node is drained, and afterwards until its ports are open again.
    fn not_ready_reason(&self) -> Option<String> {
        if self.is_drained() {
            return Some("the node is drained".to_owned());
        }
        let are_closed = self.enforced.borrow().drained_connections.is_some();
        are_closed.then(|| "its ports are closed".to_owned())
    }

    /// Returns how much longer a drained node accepts connections, or `None` if the node is not drained.
    pub fn remaining_delay(&self) -> Option<Duration> {
        match *self.mode.borrow() {
            DrainMode::Serving => None,
            DrainMode::Drained(accept_until) => Some(accept_until.saturating_duration_since(Instant::now())),
            DrainMode::Forced => Some(Duration::ZERO),
        }
    }

    /// Drains the node without storing that, and waits until it has no connections.
    pub async fn drain_until_restart(&self) {
        self.mode.send_modify(|mode| {
            if *mode == DrainMode::Serving {
                *mode = DrainMode::Drained(Instant::now());
            }
        });
        let mut enforced = self.enforced.clone();
        let _ = enforced
            .wait_for(|enforced| enforced.drained_connections == Some(0))
            .await;
    }

    /// Changes the mode, after making the change durable. Blocks.
    fn change(&self, request: DrainRequest) -> io::Result<()> {
        let _guard = self.change_lock.lock();

        let current = *self.mode.borrow();
        let now = Instant::now();
        let mode = match request {
            DrainRequest::Drain if current == DrainMode::Serving => {
                DrainMode::Drained(now + self.delay.duration(now, limits::MIN_DRAIN_PROBES))
            }
            DrainRequest::Drain | DrainRequest::Query => current,
            DrainRequest::Force => DrainMode::Forced,
            DrainRequest::Undrain => DrainMode::Serving,
        };

        let drained = mode != DrainMode::Serving;
        if drained != (current != DrainMode::Serving) {
            self.store(drained).map_err(|error| {
                let marker = self.data_dir.join(MARKER_FILE);
                io::Error::new(error.kind(), format!("failed to update {}: {error}", marker.display()))
            })?;
            tracing::info!(drained, "drain state changed");
            self.journal.record(if drained {
                Event::NodeDrained
            } else {
                Event::NodeUndrained
            });
        }

        self.mode.send_replace(mode);
        Ok(())
    }

    fn store(&self, drained: bool) -> io::Result<()> {
        let marker = self.data_dir.join(MARKER_FILE);
        if drained {
            File::create(marker)?.sync_all()?;
        } else if marker.exists() {
            std::fs::remove_file(marker)?;
        }
        File::open(&self.data_dir)?.sync_all()
    }

    /// Carries out `request`. Fails if the new state cannot be stored.
    pub async fn handle(self: Arc<Self>, request: DrainRequest) -> io::Result<DrainProgress> {
        if request != DrainRequest::Query {
            let drain = self.clone();
            blocking(move || drain.change(request)).await??;
        }
        let accepting = self.mode.borrow().stage() == DrainStage::Accepting;
        let mut enforced = self.enforced.clone();
        let applied = enforced.wait_for(|enforced| enforced.drained_connections.is_none() == accepting);
        let _ = tokio::time::timeout(limits::DRAIN_APPLY_TIMEOUT, applied).await;
        let connections = self.enforced.borrow().drained_connections;
        Ok(DrainProgress {
            drained: self.is_drained(),
            connections: if accepting { None } else { connections },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drain_is_delayed_once_and_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let start = || {
            let delay = Arc::new(ShutdownDelay::new(Some(Duration::from_secs(600))));
            NodeDrain::load(
                dir.path(),
                delay,
                watch::channel(Default::default()).1,
                Journal::default(),
            )
        };
        let drain = start();
        assert_eq!(drain.not_ready_reason(), None);
        drain.change(DrainRequest::Drain).unwrap();
        let first = *drain.mode.borrow();
        assert!(drain.not_ready_reason().is_some());
        assert_eq!(first.stage(), DrainStage::Accepting);
        drain.change(DrainRequest::Drain).unwrap();
        assert_eq!(*drain.mode.borrow(), first, "a repeated request restarted the delay");

        let drain = start();
        assert_eq!(drain.mode.borrow().stage(), DrainStage::ClosingIdle);
        drain.change(DrainRequest::Undrain).unwrap();
        drain.change(DrainRequest::Undrain).unwrap();
        assert!(!drain.is_drained() && !start().is_drained());

        std::fs::remove_dir(dir.path()).unwrap();
        assert!(drain.change(DrainRequest::Drain).is_err());
        assert!(!drain.is_drained());
    }
}
