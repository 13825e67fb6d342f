//! Folders, uploads and storage behavior.

mod case;
mod folders;
mod uploads;
