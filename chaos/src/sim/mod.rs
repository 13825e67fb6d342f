//! Deterministic simulation of the real cluster crate. One seed determines a whole run, so every failure can be
//! replayed.

mod clients;
mod faults;
pub mod limits;
mod machine;
mod report;
mod run;
mod search;
pub mod transfers;
pub mod uploads;

pub use faults::Fault;
pub use report::{RunTrace, page};
pub use run::{Plan, Report, Scenario, run};
pub use search::{SearchConfig, SearchResult, search};
