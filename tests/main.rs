//! System tests: real processes and real clients, driven through the command line, the admin API and the service ports.
//!
//! `tests/run` runs those that `tests/parts` lists under `main`, as an ordinary user. `tests/run --part integration` runs the
//! others as root. Mark a test that is slow or needs a GUI or FUSE with `#[ignore = "full: <reason>"]`; only the full tier runs it.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests fail by panicking"
)]

mod admin;
mod auth;
mod browser;
mod cli;
mod cluster;
mod conformance;
mod console;
mod deployment;
mod files;
mod ftp;
mod gateway;
mod identity;
mod interop;
mod notifications;
mod packaging;
mod partners;
mod release;
mod serial;
mod ssh;
mod storage;
mod support;
mod targets;
mod tidy;
mod tls;
mod transfers;
mod web;
