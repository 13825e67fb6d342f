//! Tests of the Vfs over real folders: two nodes share one storage, sessions of several accounts.
//!
//! Each row of the design's upload table has a test here that says it in its name.

mod attributes;
mod audit;
mod case;
mod conditions;
mod disk;
mod fixture;
mod handles;
mod hash_copy;
mod links;
mod listing;
mod mixed;
mod moved;
mod names;
mod permissions;
mod reads;
mod renamed;
mod restricted;
mod resumable;
mod resume;
mod staged_dir;
mod takeover;
mod uploads;
