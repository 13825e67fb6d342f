//! The search index and verification of the audit log.

mod completeness;
mod search;

pub use completeness::{CompletenessSource, MissingEvents};
pub use search::{AuditIndex, Cursor, Filter, FilterError, FollowCursor, Follower, IndexError, Page, Search, SearchError};
