//! The search index and verification of the audit log.

mod completeness;

pub use completeness::{CompletenessSource, MissingEvents};
