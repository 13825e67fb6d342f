//! System tests: real processes and real clients, driven through the command line, the admin API and the service ports.
//!
//! `tests/run` installs the clients and runs these tests as root. Mark a test that is slow or needs a GUI or FUSE with
//! `#[ignore = "full: <reason>"]`; only `tests/run --full` runs it.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access_matrix;
mod admin_api;
mod admin_changes;
mod admin_events;
mod admin_history;
mod admin_port;
mod admin_roles;
mod ageing;
mod alone;
mod bad_packets;
mod bans;
mod bootstrap;
mod browser;
mod case;
mod certificates;
mod clients;
mod command_line;
mod conformance;
mod crowds;
mod demo;
mod disk;
mod extensions;
mod file_api;
mod folders;
mod frozen;
mod ftp;
mod handshake;
mod happenings;
mod history;
mod live;
mod logins;
mod node_key;
mod observed;
mod openapi;
mod other_clients;
mod own_account;
mod profiles;
mod proofs;
mod renewals;
mod restrictions;
mod revoke;
mod rig;
mod scp;
mod scp_records;
mod secrets;
mod services;
mod ssh_settings;
mod tidy;
mod tls_ahead;
mod tls_live;
mod tus;
mod uploads;
mod webdav;
