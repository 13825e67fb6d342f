//! Folders, uploads and storage behavior.

mod case;
mod folders;
mod overwrite;
mod permissions;
mod uploads;
