//! Bugs that are planted on purpose in files, sessions and logins, so that the chaos harness can show that it would
//! find them. Those of consensus are in the cluster crate.
//!
//! Compiled with the feature `injected-bugs` alone, which the product never has.

use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The variable that names the one bug of this process.
pub use argosy_cluster::injected_bugs::VARIABLE;

/// A bug to be planted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// An upload is answered and not put under its name.
    SkipRename,
    /// A write is answered and the end of the file is not written.
    LoseTheEnd,
    /// An upload is put under its name with its first bytes.
    PublishEarly,
    /// A login waits for a leader with a quorum.
    LoginAsksTheLeader,
    /// A session is not closed when its account is disabled.
    ForgetEviction,
    /// A disabled account may sign in; only what was open before is closed.
    LetDisabledIn,
    /// A session leaves open files behind.
    LeakHandles,
    /// A session leaves memory behind.
    LeakMemory,
    /// An interrupted upload counts as open for ever.
    ForgetStaged,
    /// Every session is closed when a host key is changed.
    DropAtNewKeys,
    /// A line of the journal begins before the one before it has ended.
    TornJournal,
    /// After a restart the port for FTPS opens late.
    LatePort,
    /// Each event takes far more room on the disk than its line has.
    LeakDisk,
}

impl Bug {
    /// Every bug.
    pub const ALL: [Self; 13] = [
        Self::SkipRename,
        Self::LoseTheEnd,
        Self::PublishEarly,
        Self::LoginAsksTheLeader,
        Self::ForgetEviction,
        Self::LetDisabledIn,
        Self::LeakHandles,
        Self::LeakMemory,
        Self::ForgetStaged,
        Self::DropAtNewKeys,
        Self::TornJournal,
        Self::LatePort,
        Self::LeakDisk,
    ];

    /// The word for it in the variable and in tables.
    pub fn name(self) -> &'static str {
        match self {
            Self::SkipRename => "skip-rename",
            Self::LoseTheEnd => "lose-the-end",
            Self::PublishEarly => "publish-early",
            Self::LoginAsksTheLeader => "login-asks-the-leader",
            Self::ForgetEviction => "forget-eviction",
            Self::LetDisabledIn => "let-disabled-in",
            Self::LeakHandles => "leak-handles",
            Self::LeakMemory => "leak-memory",
            Self::ForgetStaged => "forget-staged",
            Self::DropAtNewKeys => "drop-at-new-keys",
            Self::TornJournal => "torn-journal",
            Self::LatePort => "late-port",
            Self::LeakDisk => "leak-disk",
        }
    }
}

static PLANTED: LazyLock<Option<Bug>> = LazyLock::new(|| {
    let name = std::env::var(VARIABLE).ok()?;
    Bug::ALL.into_iter().find(|bug| bug.name() == name)
});

/// Whether this bug is planted.
pub fn is(bug: Bug) -> bool {
    *PLANTED == Some(bug)
}

/// How long after the start of its node a late port opens: clearly longer than a node may take to serve again.
const LATE: Duration = Duration::from_secs(8);
/// When this process began.
static BEGUN: LazyLock<SystemTime> = LazyLock::new(SystemTime::now);

/// Whether the port of a service that was made then, in milliseconds since 1970, stays closed for now. One that is
/// younger than this process opens at once: a cluster is made as quickly as ever.
pub fn is_late(made_ms: i64) -> bool {
    let begun = BEGUN.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let older = u128::try_from(made_ms).is_ok_and(|made| made < begun);
    is(Bug::LatePort) && older && BEGUN.elapsed().is_ok_and(|since| since < LATE)
}

/// The environment does not name a bug to inject.
#[derive(Debug, thiserror::Error)]
pub enum BugNameError {
    /// The variable is not set.
    #[error("this build has bugs: name one in {VARIABLE}")]
    Missing,
    /// The variable names an unknown bug.
    #[error("{VARIABLE} names `{0}`, and there is no such bug")]
    Unknown(String),
}

/// The bug that the variable names, here or in the cluster crate. To be asked as the process begins.
///
/// # Errors
/// It names none: a misspelt name must not pass for a bug that nobody finds.
pub fn named() -> Result<String, BugNameError> {
    let _ = LazyLock::force(&BEGUN);
    let name = std::env::var(VARIABLE).map_err(|_| BugNameError::Missing)?;
    let here = Bug::ALL.iter().map(|bug| bug.name());
    let cluster = argosy_cluster::injected_bugs::Bug::ALL.iter().map(|bug| bug.name());
    match here.chain(cluster).any(|known| known == name) {
        true => Ok(name),
        false => Err(BugNameError::Unknown(name)),
    }
}
