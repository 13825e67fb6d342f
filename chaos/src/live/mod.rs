//! Real processes, real clients, a real network: what simulation cannot show.

mod api;
mod check;
mod cluster;
mod faults;
mod http_client;
mod index;
pub mod limits;
mod monitor;
pub mod power;
mod records;
mod recovery;
mod report;
mod resource_usage;
mod run;
mod workload;

pub use faults::disk::sweep;
pub use faults::nemesis::Nemesis;
pub use faults::netns::other_harnesses;
pub use index::Index;
pub use run::{Asked, Verdict, run};
