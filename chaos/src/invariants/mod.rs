//! What is judged: one file per invariant, each naming the promise that it guards.
//!
//! How what they judge is gathered is left to the levels.

pub mod acknowledged;
pub mod applied_once;
pub mod atomic_uploads;
pub mod convergence;
pub mod journal_complete;
pub mod leader_stability;
pub mod linearizable;
pub mod login_availability;
pub mod no_crash;
pub mod no_false_failure;
pub mod no_leaks;
pub mod one_leader;
pub mod recovery_time;
pub mod revoked;
pub mod stale_leader;
pub mod transfers_survive;

/// An invariant that does not hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broken {
    /// Which: the name of its file, with dashes.
    pub invariant: &'static str,
    /// What was seen.
    pub what: String,
    /// The operations that show it.
    pub operations: Vec<u64>,
}

impl Broken {
    /// Without operations.
    pub fn new(invariant: &'static str, what: impl ToString) -> Self {
        Self {
            invariant,
            what: what.to_string(),
            operations: Vec::new(),
        }
    }

    /// With the operations that show it.
    pub fn with(mut self, operations: Vec<u64>) -> Self {
        self.operations = operations;
        self
    }
}

impl std::fmt::Display for Broken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.invariant, self.what)
    }
}

/// What an invariant says of a run: what does not hold, and what it could not judge.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Judged {
    /// What does not hold.
    pub broken: Vec<Broken>,
    /// What may hold or not, and why nobody knows.
    pub doubtful: Vec<Broken>,
}

/// Every invariant and its promise.
pub const ALL: &[(&str, &str)] = &[
    ("acknowledged", acknowledged::PROMISE),
    ("applied-once", applied_once::PROMISE),
    ("back-again", recovery_time::PROMISE),
    ("back-at-level", no_leaks::PROMISE),
    ("goes-on", no_crash::PROMISE),
    ("linearizable", linearizable::PROMISE),
    ("logins-go-on", login_availability::PROMISE),
    ("never-called-failed", no_false_failure::PROMISE),
    ("no-needless-election", leader_stability::PROMISE),
    ("one-leader", one_leader::PROMISE),
    ("recorded", journal_complete::PROMISE),
    ("revoked", revoked::PROMISE),
    ("same-state", convergence::PROMISE),
    ("undisturbed", transfers_survive::PROMISE),
    ("whole-files", atomic_uploads::PROMISE),
    ("woken-leader", stale_leader::PROMISE),
];
