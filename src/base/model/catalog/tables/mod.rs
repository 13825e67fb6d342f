//! Replicated state that is not an object: it has no revision or history, and is not exported.
//!
//! To add a table, implement [`Row`] for its values, put a [`Table`] in [`operational::OperationalState`], and load it
//! in that type's `restore`.

pub mod alerts;
pub mod as2_messages;
pub mod change_requests;
pub mod checkpoints;
pub mod claims;
pub mod delivered;
pub mod ephemeral;
pub mod file_records;
pub mod folder_holders;
pub mod handler_cursors;
pub mod intents;
pub mod last_applied;
pub mod migrations;
pub mod moves;
pub mod operational;
pub mod past_use;
pub mod quota_usage;
pub mod refused_logins;
pub mod removals;
pub mod revocations;
pub mod shares;
pub mod storage_files;
pub mod storage_moves;
pub mod suspensions;
mod table;
pub mod totp_usage;

use serde::{Deserialize, Serialize};
pub use table::{Row, RowKey, Table};

use crate::ids::Name;

/// The day on which an account was last used on any node, in days since 1970-01-01 UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastUse(pub u32);

impl Row for LastUse {
    type Key = Name;
    const PREFIX: &str = "last-used/";
}
