//! Replication, retention and search of the audit log, and the state of the files that follows from it.

mod completeness;
pub mod forecast;
pub mod inventory;
pub mod replication;
pub mod retention;
mod search;
pub mod tracking;

use argosy_api::audit::MissingEvents;
pub use completeness::{CompletenessSource, EXPIRY_FILE_NAME, expired_until};
pub use search::{AuditIndex, Cursor, FollowCursor, Follower, IndexError, Page, Search, SearchError};
