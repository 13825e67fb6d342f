//! Tests that send requests over real connections to a node with one HTTP service.

mod account_api;
mod archive;
mod bad_input;
mod concurrent;
mod copies;
mod external;
mod files;
mod fixture;
mod fuzz;
mod limits;
mod links;
mod mixed_credentials;
mod other_account;
mod pages;
mod quota_usage;
mod uploads;
mod webdav;
mod webdav_clients;
mod webdav_locks;
