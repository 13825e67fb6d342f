//! A node with one HTTP service, asked over real connections.

mod archive;
mod at_once;
mod bad_input;
mod copies;
mod files;
mod limits;
mod mixed_proofs;
mod other_account;
mod own;
mod pages;
mod uploads;
mod webdav;
mod webdav_clients;
mod webdav_locks;
mod world;
