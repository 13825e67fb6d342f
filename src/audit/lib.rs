//! The search index and verification of the audit log.

mod completeness;
pub mod inventory;
mod search;
pub mod verify;

pub use completeness::{CompletenessSource, EXPIRY_FILE_NAME, MissingEvents, expired_until};
pub use search::{
    AuditIndex, Cursor, Filter, FilterError, FollowCursor, Follower, IndexError, Page, Search, SearchError,
};
