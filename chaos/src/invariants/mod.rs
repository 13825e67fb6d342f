//! The invariants, one module each. A module names the guarantee that it checks; the test levels collect the data.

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

/// Violation of an invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// Name of the invariant, as listed in [`ALL`].
    pub invariant: &'static str,
    /// Description of what was observed.
    pub message: String,
    /// Numbers of the operations involved.
    pub operations: Vec<u64>,
}

impl Violation {
    /// Creates a violation that refers to no operations.
    pub fn new(invariant: &'static str, message: impl ToString) -> Self {
        Self {
            invariant,
            message: message.to_string(),
            operations: Vec::new(),
        }
    }

    /// Attaches the numbers of the operations involved.
    pub fn with_operations(mut self, operations: Vec<u64>) -> Self {
        self.operations = operations;
        self
    }
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.invariant, self.message)
    }
}

/// Result of checking a run: the violations and the inconclusive checks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// Confirmed violations.
    pub violations: Vec<Violation>,
    /// Checks that could not be decided, each with the reason.
    pub inconclusive: Vec<Violation>,
}

/// Name and guarantee of every invariant.
pub const ALL: &[(&str, &str)] = &[
    ("acknowledged", acknowledged::GUARANTEE),
    ("applied-once", applied_once::GUARANTEE),
    ("back-again", recovery_time::GUARANTEE),
    ("back-at-level", no_leaks::GUARANTEE),
    ("goes-on", no_crash::GUARANTEE),
    ("linearizable", linearizable::GUARANTEE),
    ("logins-go-on", login_availability::GUARANTEE),
    ("never-called-failed", no_false_failure::GUARANTEE),
    ("no-needless-election", leader_stability::GUARANTEE),
    ("one-leader", one_leader::GUARANTEE),
    ("recorded", journal_complete::GUARANTEE),
    ("revoked", revoked::GUARANTEE),
    ("same-state", convergence::GUARANTEE),
    ("undisturbed", transfers_survive::GUARANTEE),
    ("whole-files", atomic_uploads::GUARANTEE),
    ("woken-leader", stale_leader::GUARANTEE),
];
