//! Deterministic simulation of the consensus core, with virtual time and fault injection.
//!
//! Used by this crate's tests and by the chaos harness. A [`SimCluster`] provides nodes, a network and disks. The caller
//! supplies the workload, the faults and the checks. The seed determines the entire run.
//!
//! Raft is instantiated only where a node is added, so this module adds little to the build of the product.

mod client;
mod clock;
mod cluster;
mod disk;
mod member;
mod net;
mod rng;
mod scoped;
mod watch;

#[cfg(test)]
mod divergence;
#[cfg(test)]
mod ledger;
#[cfg(test)]
mod run;
#[cfg(test)]
mod scenarios;
#[cfg(test)]
mod tests;

use std::time::Duration;

use openraft::AsyncRuntime;

pub use client::SimNodeStatus;
pub use cluster::{SimCluster, SimConfig};
pub use disk::SimDisk;
#[cfg(test)]
pub(crate) use disk::{MemoryStore, MemoryValues};
#[cfg(test)]
pub use ledger::Ledger;
pub use net::SimNetwork;
pub use rng::SimRng;
use scoped::{ScopedRuntime, panics};

/// A failed step of a test harness. The message goes into the report of the run.
#[derive(Debug, Clone, Default, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct HarnessError(String);

impl HarnessError {
    /// Creates an error from a message or from another error.
    pub fn new(message: impl std::fmt::Display) -> Self {
        Self(message.to_string())
    }

    /// Returns whether the message contains `text`. Use it for the output of external programs.
    pub fn contains(&self, text: &str) -> bool {
        self.0.contains(text)
    }
}

impl From<String> for HarnessError {
    fn from(message: String) -> Self {
        Self(message)
    }
}

impl From<&str> for HarnessError {
    fn from(message: &str) -> Self {
        Self::new(message)
    }
}

/// Creates a [`HarnessError`](crate::sim::HarnessError) from format arguments.
#[macro_export]
macro_rules! harness_error {
    ($($argument:tt)*) => {
        $crate::sim::HarnessError::from(format!($($argument)*))
    };
}

/// Runs `work` to completion in simulated time.
///
/// # Errors
/// Returns an error if `work` fails or any task panics.
pub fn run<T>(seed: u64, work: impl Future<Output = Result<T, HarnessError>>) -> Result<T, HarnessError> {
    let mut runtime = ScopedRuntime::with_seed(seed);
    let result = runtime.block_on(work);
    match panics().first() {
        Some(panic) => Err(crate::harness_error!("a task panicked: {panic}")),
        None => result,
    }
}

/// Returns the simulated time elapsed since the start of the run.
pub fn now() -> Duration {
    clock::true_time()
}

/// Sleeps for `duration` of simulated time.
pub async fn sleep(duration: Duration) {
    ScopedRuntime::sleep(duration).await;
}

/// Spawns a detached task that does not belong to any node.
pub fn spawn(work: impl Future<Output = ()> + Send + 'static) {
    drop(ScopedRuntime::spawn(work));
}
