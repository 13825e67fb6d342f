//! Replication, retention and search of the audit log.

mod completeness;
pub mod inventory;
pub mod replication;
pub mod retention;
mod search;

use argosy_api::audit::MissingEvents;
pub use completeness::{CompletenessSource, EXPIRY_FILE_NAME, expired_until};
pub use search::{AuditIndex, Cursor, FollowCursor, Follower, IndexError, Page, Search, SearchError};
