//! VFS tests on real folders, with several nodes sharing one storage and sessions of several accounts.
//!
//! Each row of the upload table in the design has a test named after it.

mod access;
mod archive;
mod attributes;
mod edits;
mod events;
mod fixture;
mod folders;
mod hash_copy;
mod reads;
mod storages;
mod system;
mod upload;
