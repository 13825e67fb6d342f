//! Event types and the per-node journal.
//!
//! Other crates record an [`Event`] in the [`Journal`], which writes it to local disk as one line of JSON. Readers get
//! the same type back from [`Record::decode`].

mod attribution;
mod boundary;
mod budget;
mod compressed;
pub mod counters;
pub mod csv;
mod decode;
mod event;
mod file;
pub mod filter;
mod hint;
mod journal;
mod json;
pub mod limits;
pub mod metrics;
pub mod partners;
pub mod party;
pub mod prose;
mod reason;
mod record;
mod request;
mod segments;
mod store;
pub mod summary;
mod timestamp;
pub mod tracking;
mod transfer;
pub mod verify;

pub use argosy_model::events::{Outcome, Severity};
pub use attribution::Attribution;
pub use budget::Allowance;
pub use counters::Counters;
pub use decode::RecordedEvent;
pub use event::{EVENT_NAMES, Event, EventType, PresentedCertificate, SHARE_LINK_METHOD};
pub use file::{ArrivalRoute, FileDetails, FileOperation, FileVerb};
pub use hint::event_name_hint;
pub use journal::{AuditWarning, Journal, JournalError, JournalFailure, Stage};
pub use reason::{EventOutcome, ReasonCode};
pub use record::{ChainHash, Fields, Head, JournalId, Record, RecordError};
pub use request::{AdminRequest, ChangeStep, HandledFile, Requester};
pub use segments::{Contents, Segment, list_segments};
pub use store::{AppendError, JournalExtent, JournalStore, Reader};
pub use transfer::{As2Subject, DeadlineProgress, FileOrigin, SourceAction, StuckMember, TransferredFile};

#[cfg(test)]
mod tests;
