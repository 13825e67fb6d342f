//! Test support: clusters of real processes, accounts, clients and polling.
//!
//! Expectations about the product belong in the tests, not here.

pub mod account;
pub mod address;
pub mod administrator;
pub mod background;
pub mod browser;
pub mod bucket;
pub mod client;
pub mod cluster;
pub mod gnupg;
pub mod http;
pub mod ldap;
pub mod limits;
pub mod login_probe;
pub mod oidc;
pub mod process;
pub mod service;
pub mod tls;
pub mod tmpfs;
pub mod tree;

use std::path::{Path, PathBuf};
use std::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::{Duration, Instant};

pub use account::Account;
pub use administrator::Administrator;
pub use client::Login;
pub use cluster::{Cluster, shared_cluster};
pub use http::{AdminClient, ApiResponse};
pub use service::Service;

/// Polls `probe` until it returns `Ok`.
///
/// Many probes start a program, so the pause grows with the wait. A waiting test then leaves the processor to the others.
///
/// # Panics
/// Panics with `description` and the last error if `timeout` elapses first.
#[track_caller]
pub fn eventually<T>(description: &str, timeout: Duration, mut probe: impl FnMut() -> Result<T, String>) -> T {
    let start = Instant::now();
    loop {
        match probe() {
            Ok(value) => return value,
            Err(error) if start.elapsed() > timeout => {
                panic!("timed out after {timeout:?} waiting for: {description}; last error: {error}")
            }
            Err(_) => {
                std::thread::sleep((start.elapsed() / 10).clamp(limits::POLL_INTERVAL, limits::MAX_POLL_INTERVAL))
            }
        }
    }
}

/// Returns the admin API path of the collection that contains objects of `kind`.
pub fn collection_path(kind: &str) -> String {
    match kind {
        "authority" => "/api/v1/authorities".to_owned(),
        "totp" => "/api/v1/totp-enrollments".to_owned(),
        "settings" => "/api/v1/settings".to_owned(),
        _ => format!("/api/v1/{kind}s"),
    }
}

/// Returns the root of the repository.
pub fn repository_root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns Cargo's target directory, which also contains the installed Python clients.
pub fn target_dir() -> PathBuf {
    match std::env::var_os("CARGO_TARGET_DIR") {
        Some(folder) => PathBuf::from(folder),
        None => repository_root().join("target"),
    }
}

/// Creates a temporary directory under the target directory. `/tmp` may be a tmpfs, where fsync has no effect.
pub fn temp_dir() -> tempfile::TempDir {
    let parent = target_dir().join("test-data");
    std::fs::create_dir_all(&parent).unwrap();
    tempfile::Builder::new().prefix("t").tempdir_in(parent).unwrap()
}

static TEST_LOCK: RwLock<()> = RwLock::new(());

/// Returns the guard that an ordinary test holds. Such tests run concurrently with each other.
pub fn concurrent_guard() -> RwLockReadGuard<'static, ()> {
    TEST_LOCK.read().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// Returns a guard that excludes all other guarded tests, for a test that measures time or loads the machine.
pub fn exclusive_guard() -> RwLockWriteGuard<'static, ()> {
    TEST_LOCK.write().unwrap_or_else(std::sync::PoisonError::into_inner)
}
