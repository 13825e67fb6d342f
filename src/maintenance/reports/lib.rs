//! Reports, their schedules, and reminders. All of them read only the configuration and the index of the audit log.

mod credentials;
pub mod deadlines;
mod reminders;
mod report;
mod schedule;
#[cfg(test)]
mod tests;

pub use reminders::Reminders;
pub use report::{ReportRequest, produce};
pub use schedule::{FileWriter, ReportJob};
