//! Deterministic simulation of the consensus core: nodes on virtual time, with faults.
//!
//! For this crate's own tests, and, behind the feature `sim`, for the chaos harness. A [`World`] has nodes, a network
//! and disks; what is written, which faults come and what is judged is left to its user. One seed derives a whole run.

mod client;
mod clock;
mod disk;
mod member;
mod net;
mod rng;
mod scoped;
mod world;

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
use openraft_rt_sim::SimInstant;

pub use client::Sight;
pub use disk::Disk;
#[cfg(test)]
pub(crate) use disk::{MemoryStore, MemoryValues};
#[cfg(test)]
pub use ledger::Ledger;
pub use net::Net;
pub use rng::Dice;
use scoped::{Scoped, panics};
pub use world::{Setup, World};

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

/// Runs `work` on simulated time to its end.
///
/// # Errors
/// What `work` says, or that one of its tasks panicked.
pub fn run<T>(seed: u64, work: impl Future<Output = Result<T, HarnessError>>) -> Result<T, HarnessError> {
    let mut runtime = Scoped::with_seed(seed);
    let done = runtime.block_on(work);
    match panics().first() {
        Some(panic) => Err(crate::harness_error!("a task panicked: {panic}")),
        None => done,
    }
}

/// The simulated time since the start of the run.
pub fn now() -> Duration {
    SimInstant::try_now().map_or(Duration::ZERO, SimInstant::elapsed_since_start)
}

/// Waits on simulated time.
pub async fn sleep(duration: Duration) {
    Scoped::sleep(duration).await;
}

/// Starts a task that belongs to no node.
pub fn spawn(work: impl Future<Output = ()> + Send + 'static) {
    drop(Scoped::spawn(work));
}
