//! The file API, tus and WebDAV.

pub(super) mod file_api;
mod tus;
mod webdav;
