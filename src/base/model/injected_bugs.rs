//! Bugs that are deliberately injected into file handling, sessions and logins, to prove that the chaos harness detects
//! them. Consensus bugs are in the cluster crate.
//!
//! This module is compiled only with the `injected-bugs` feature, which production builds never enable.

use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The environment variable that selects the bug for this process. The cluster crate reads it too.
const ENV_VAR: &str = "ARGOSY_INJECTED_BUG";

/// A bug that can be injected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// An upload is acknowledged but never published.
    SkipRename,
    /// Writes to the tail of a file are acknowledged but discarded.
    LoseFileTail,
    /// An upload is published as soon as it starts.
    PublishEarly,
    /// A login waits for a leader with a quorum.
    LoginWaitsForLeader,
    /// A session is not closed when its account is disabled.
    ForgetEviction,
    /// A disabled account can still log in. Only its existing sessions are closed.
    AdmitDisabledAccount,
    /// A session leaks open files.
    LeakHandles,
    /// A session leaks memory.
    LeakMemory,
    /// An interrupted upload stays registered as open forever.
    ForgetStaged,
    /// All sessions are closed when a host key changes.
    DropOnHostKeyChange,
    /// A journal line starts before the previous one is complete.
    TornJournal,
    /// The FTPS port opens late after a restart.
    LatePort,
    /// Each event allocates far more disk space than its line needs.
    LeakDisk,
    /// An event handler moves past a batch whether or not its target has accepted it.
    CursorBeforeDelivery,
    /// A node acts on a key of an object store although another one has the claim.
    IgnoreClaim,
}

impl Bug {
    /// All bugs.
    pub const ALL: [Self; 15] = [
        Self::SkipRename,
        Self::LoseFileTail,
        Self::PublishEarly,
        Self::LoginWaitsForLeader,
        Self::ForgetEviction,
        Self::AdmitDisabledAccount,
        Self::LeakHandles,
        Self::LeakMemory,
        Self::ForgetStaged,
        Self::DropOnHostKeyChange,
        Self::TornJournal,
        Self::LatePort,
        Self::LeakDisk,
        Self::CursorBeforeDelivery,
        Self::IgnoreClaim,
    ];

    /// Returns the name that identifies the bug in the environment variable and in tables.
    pub fn name(self) -> &'static str {
        match self {
            Self::SkipRename => "skip-rename",
            Self::LoseFileTail => "lose-file-tail",
            Self::PublishEarly => "publish-early",
            Self::LoginWaitsForLeader => "login-waits-for-leader",
            Self::ForgetEviction => "forget-eviction",
            Self::AdmitDisabledAccount => "admit-disabled-account",
            Self::LeakHandles => "leak-handles",
            Self::LeakMemory => "leak-memory",
            Self::ForgetStaged => "forget-staged",
            Self::DropOnHostKeyChange => "drop-on-host-key-change",
            Self::TornJournal => "torn-journal",
            Self::LatePort => "late-port",
            Self::LeakDisk => "leak-disk",
            Self::CursorBeforeDelivery => "cursor-before-delivery",
            Self::IgnoreClaim => "ignore-claim",
        }
    }
}

static ACTIVE_BUG: LazyLock<Option<Bug>> = LazyLock::new(|| {
    let name = std::env::var(ENV_VAR).ok()?;
    Bug::ALL.into_iter().find(|bug| bug.name() == name)
});

/// Returns whether `bug` is injected into this process.
pub fn is_active(bug: Bug) -> bool {
    *ACTIVE_BUG == Some(bug)
}

/// Delay between node start and the opening of a late port. It is well above the time that a node may take to recover.
const LATE_PORT_DELAY: Duration = Duration::from_secs(8);
/// The start time of this process.
static STARTED_AT: LazyLock<SystemTime> = LazyLock::new(SystemTime::now);

/// Returns whether [`Bug::LatePort`] still keeps closed the port of a service created at `created_ms` (Unix
/// milliseconds).
///
/// A service created after this process started opens immediately, so that cluster setup is not delayed.
pub fn is_port_delayed(created_ms: i64) -> bool {
    let started_ms = STARTED_AT.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let predates_process = u128::try_from(created_ms).is_ok_and(|created| created < started_ms);
    is_active(Bug::LatePort) && predates_process && STARTED_AT.elapsed().is_ok_and(|elapsed| elapsed < LATE_PORT_DELAY)
}

/// The environment does not name a bug to inject.
#[derive(Debug, thiserror::Error)]
pub enum BugNameError {
    /// The variable is not set.
    #[error("this build has injected bugs: select one with {ENV_VAR}")]
    Missing,
    /// The variable names an unknown bug.
    #[error("unknown bug `{0}` in {ENV_VAR}")]
    Unknown(String),
}

/// Returns the name of the selected bug, which is a [`Bug`] or one of `other_bugs`. Call it at process start.
///
/// # Errors
/// Fails if the variable does not name a known bug, so that a misspelled name is not mistaken for an undetected bug.
pub fn selected_name(other_bugs: &[&str]) -> Result<String, BugNameError> {
    let _ = LazyLock::force(&STARTED_AT);
    let name = std::env::var(ENV_VAR).map_err(|_| BugNameError::Missing)?;
    if ACTIVE_BUG.is_some() || other_bugs.contains(&name.as_str()) {
        Ok(name)
    } else {
        Err(BugNameError::Unknown(name))
    }
}
