//! VFS tests on real folders, with several nodes sharing one storage and sessions of several accounts.
//!
//! Each row of the upload table in the design has a test named after it.

mod attributes;
mod audit;
mod case;
mod conditions;
mod disk;
mod edits;
mod encryption;
mod external;
mod file_events;
mod fixture;
mod handles;
mod hash_copy;
mod inspection;
mod latest_listing;
mod links;
mod listing;
mod mixed;
mod moved;
mod names;
mod permissions;
mod probe;
mod reads;
mod removal;
mod renamed;
mod restricted;
mod resumable;
mod resume;
mod rewrite;
mod system;
mod takeover;
mod trees;
mod uploads;
