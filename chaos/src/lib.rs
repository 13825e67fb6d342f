//! Chaos testing: injects faults into a cluster and checks its invariants. Never linked into the product.
//!
//! This crate has the simulation, and what it shares with `argosy-chaos-live`, which runs real nodes. It is optimized in
//! every profile, so only what needs that belongs here.
//!
//! * [`oracle`]: the history of operations and a linearizability checker for registers.
//! * [`invariants`]: one module per invariant.
//! * [`sim`]: the real cluster crate on simulated time, network and disks. One seed determines the entire run.
//!
//! This crate's `README.md` lists the bugs found so far.

pub mod html;
pub mod invariants;
pub mod oracle;
pub mod output;
mod owner_fault;
pub mod sim;
pub mod timeline;
mod verdict;

pub use owner_fault::OwnerFault;
pub use verdict::RunVerdict;
