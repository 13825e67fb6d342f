//! The search index and verification of the audit log.

mod completeness;
pub mod inventory;
mod search;
pub mod verify;

pub use completeness::{CompletenessSource, MissingEvents};
pub use search::{
    AuditIndex, Cursor, Filter, FilterError, FollowCursor, Follower, IndexError, Page, Search, SearchError,
};
