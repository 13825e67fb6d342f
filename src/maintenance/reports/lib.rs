//! Reports, their schedules, reminders and notifications. All of them read only the replicated state and the audit log.

mod access;
pub mod alerts;
pub mod credentials;
pub mod deadlines;
mod notifications;
mod reminders;
mod report;
mod schedule;
mod summary;
#[cfg(test)]
mod tests;

pub use notifications::NotificationJob;
pub use reminders::Reminders;
pub use report::{ReportError, ReportRequest, produce};
pub use schedule::{FileWriter, ReportJob, mail_report};
