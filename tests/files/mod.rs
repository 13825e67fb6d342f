//! Folders, uploads and storage behavior.

mod case;
mod events;
mod folders;
mod journal;
pub mod overwrite;
mod permissions;
mod uploads;
