//! Chaos testing with real processes, clients and networking, which covers what the simulation cannot. Never linked into
//! the product.

mod api;
pub mod bucket;
mod check;
mod cluster;
mod events;
mod faults;
mod http_client;
mod index;
pub mod limits;
mod monitor;
pub mod nemeses;
pub mod people;
pub mod power;
mod records;
mod recovery;
mod report;
mod resource_usage;
mod run;
pub mod storage;
pub mod transfers;
mod workload;

pub use faults::disk::unmount_leftovers;
pub use faults::nemesis::Nemesis;
pub use faults::netns::other_harnesses;
pub use index::RunIndex;
pub use run::{RunOptions, RunResult, run};
