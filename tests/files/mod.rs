//! Folders, uploads and storage behavior.

mod case;
mod folders;
mod permissions;
mod uploads;
