//! Folders, uploads and storage behavior.

mod after_download;
mod case;
mod events;
mod folders;
mod journal;
pub mod overwrite;
mod permissions;
mod uploads;
