//! Deliberate bugs that verify that the chaos harness detects real ones.
//!
//! Production builds never enable the `injected-bugs` feature. Without it, [`is_active`] is a constant `false` and the
//! bugs compile to nothing.

/// A bug that can be injected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(not(feature = "injected-bugs"), allow(dead_code))]
pub enum Bug {
    /// The log acknowledges a write before the fsync.
    AckBeforeFsync,
    /// A vote is granted without being persisted.
    ForgetVote,
    /// The leader serves a linearizable read without confirming its leadership with a quorum.
    ReadWithoutQuorum,
    /// A retried request is applied again.
    RetryAppliedTwice,
    /// A proposal whose outcome is unknown is reported as rejected.
    UnknownReportedAsFailed,
    /// Applying a command produces different rows on some nodes.
    ApplyDiverges,
    /// A node never votes for another node.
    NeverVotesForOthers,
    /// Raft log writes block while the file storage is stalled.
    LogWaitsForStorage,
    /// A deposed leader drops most messages from its successor and keeps acknowledging proposals without a quorum.
    StaleLeaderAcks,
    /// A node stops when it receives a vote request.
    StopsOnElection,
    /// A node grants every vote request, even if it has already voted, and drops most messages from a newer leader.
    VotesTwice,
    /// A follower periodically starts an election although it is in contact with its leader.
    SpuriousElection,
}

#[cfg(feature = "injected-bugs")]
impl Bug {
    /// All injectable bugs.
    pub const ALL: [Self; 12] = [
        Self::AckBeforeFsync,
        Self::ForgetVote,
        Self::ReadWithoutQuorum,
        Self::RetryAppliedTwice,
        Self::UnknownReportedAsFailed,
        Self::ApplyDiverges,
        Self::NeverVotesForOthers,
        Self::LogWaitsForStorage,
        Self::StaleLeaderAcks,
        Self::StopsOnElection,
        Self::VotesTwice,
        Self::SpuriousElection,
    ];

    /// Returns the name used on the command line and in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::AckBeforeFsync => "ack-before-fsync",
            Self::ForgetVote => "forget-vote",
            Self::ReadWithoutQuorum => "read-without-quorum",
            Self::RetryAppliedTwice => "retry-applied-twice",
            Self::UnknownReportedAsFailed => "unknown-reported-as-failed",
            Self::ApplyDiverges => "apply-diverges",
            Self::NeverVotesForOthers => "never-votes-for-others",
            Self::LogWaitsForStorage => "log-waits-for-storage",
            Self::StaleLeaderAcks => "stale-leader-acks",
            Self::StopsOnElection => "stops-on-election",
            Self::VotesTwice => "votes-twice",
            Self::SpuriousElection => "spurious-election",
        }
    }
}

#[cfg(feature = "injected-bugs")]
mod switch {
    use std::cell::Cell;
    use std::sync::LazyLock;

    use super::Bug;

    /// Environment variable that injects a bug into the whole process.
    pub const ENV_VAR: &str = "ARGOSY_INJECTED_BUG";

    thread_local! {
        static THREAD_BUG: Cell<Option<Bug>> = const { Cell::new(None) };
        static CALL_COUNT: Cell<u64> = const { Cell::new(0) };
    }
    static PROCESS_BUG: LazyLock<Option<Bug>> = LazyLock::new(|| {
        let name = std::env::var(ENV_VAR).ok()?;
        Bug::ALL.into_iter().find(|bug| bug.name() == name)
    });

    /// Injects `bug` into all code that runs on this thread from now on. `None` removes it.
    pub fn inject(bug: Option<Bug>) {
        THREAD_BUG.set(bug);
        CALL_COUNT.set(0);
    }

    /// Returns `true` if `bug` is injected.
    pub fn is_active(bug: Bug) -> bool {
        THREAD_BUG.get() == Some(bug) || *PROCESS_BUG == Some(bug)
    }

    /// Returns `true` on every `period`-th call if `bug` is injected.
    pub fn is_active_every(bug: Bug, period: u64) -> bool {
        is_active(bug) && {
            CALL_COUNT.set(CALL_COUNT.get() + 1);
            CALL_COUNT.get().is_multiple_of(period)
        }
    }
}

#[cfg(feature = "injected-bugs")]
pub use switch::{ENV_VAR, inject, is_active, is_active_every};

/// Always returns `false`: bug injection is compiled out.
#[cfg(not(feature = "injected-bugs"))]
pub(crate) const fn is_active(_bug: Bug) -> bool {
    false
}

/// Always returns `false`: bug injection is compiled out.
#[cfg(not(feature = "injected-bugs"))]
pub(crate) const fn is_active_every(_bug: Bug, _period: u64) -> bool {
    false
}
