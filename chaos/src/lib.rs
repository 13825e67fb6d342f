//! Chaos testing: injects faults into a cluster and checks its invariants. Never linked into the product.
//!
//! The two test levels, [`sim`] and [`live`], share one oracle, one list of faults and one set of invariants.
//!
//! * [`oracle`]: the history of operations and a linearizability checker for registers.
//! * [`invariants`]: one module per invariant.
//! * [`nemeses`]: the list of faults.
//! * [`sim`]: the real cluster crate on simulated time, network and disks. One seed determines the entire run.
//! * [`live`]: the real binary with real clients, one process and network namespace per node, and external faults.
//!
//! This crate's `README.md` lists the bugs found so far.

mod html;
pub mod invariants;
pub mod live;
pub mod nemeses;
pub mod oracle;
pub mod sim;
mod timeline;
mod verdict;

pub use verdict::RunVerdict;
