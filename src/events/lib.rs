//! Event types and the per-node journal.
//!
//! Other crates record an [`Event`] in the [`Journal`], which writes it to local disk as one line of JSON.

pub mod counters;
mod event;
mod file;
mod journal;
mod json;
pub mod limits;
pub mod metrics;
mod reason;
mod request;
mod segments;
mod timestamp;

pub use argosy_model::events::{Outcome, Severity};
pub use counters::Counters;
pub use event::{EVENT_NAMES, Event};
pub use file::{FileOperation, FileVerb};
pub use journal::{Journal, JournalError};
pub use reason::{EventOutcome, ReasonCode};
pub use request::{AdminRequest, Requester};

#[cfg(test)]
mod tests;
