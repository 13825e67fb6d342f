//! Finds out what keeps files from moving, and maintains the table of alerts.
//!
//! `job` reads each source on its own: `transfers`, `probes`, `indexed`, `configuration` and `uploads`. `observations`
//! turns their latest results into symptoms, `assess` turns those into changes, and `limits` bounds the changes.

mod assess;
mod configuration;
mod events;
mod indexed;
mod job;
mod limits;
mod metrics;
mod observations;
mod pauses;
mod probes;
#[cfg(test)]
mod tests;
mod transfers;
mod uploads;

pub use job::AlertJob;
pub use metrics::report_metrics;
pub use transfers::add_route;
