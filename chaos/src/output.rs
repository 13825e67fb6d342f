//! The exit code and the printed findings, which are the same for simulated and live runs.

use argosy_cluster::sim::HarnessError;

use crate::RunVerdict;
use crate::invariants::Violation;

/// Maximum number of violations printed per invariant. The report lists all of them.
const MAX_PRINTED_PER_INVARIANT: usize = 3;

/// Help text that explains the exit codes.
pub const EXIT_CODES: &str = "\
Exit code: 1 if an invariant was violated, otherwise 2 if a run could not be completed, otherwise 0. Inconclusive
checks (for example on a busy machine) also exit with 0; only the output and the report distinguish them from a pass.";

/// Overall result, in order of increasing severity: a violation takes precedence over runs that could not be completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OverallResult {
    /// No invariant was violated.
    Passed,
    /// A run could not be completed.
    NotRun,
    /// An invariant was violated.
    Violated,
}

impl OverallResult {
    /// Returns the result that one run contributes.
    pub fn from_run(outcome: &Result<RunVerdict, HarnessError>) -> Self {
        match outcome {
            Ok(RunVerdict::Passed | RunVerdict::Inconclusive) => Self::Passed,
            Ok(RunVerdict::Violated) => Self::Violated,
            Ok(RunVerdict::NotRun) | Err(_) => Self::NotRun,
        }
    }

    /// Returns the exit code that [`EXIT_CODES`] describes.
    pub fn exit_code(self) -> u8 {
        match self {
            Self::Passed => 0,
            Self::Violated => 1,
            Self::NotRun => 2,
        }
    }
}

/// Returns the first few violations of each invariant. One bug can violate several invariants, each many times.
fn first_per_invariant(violations: &[Violation]) -> Vec<&Violation> {
    let mut selected: Vec<&Violation> = Vec::new();
    for violation in violations {
        let same = selected.iter().filter(|other| other.invariant == violation.invariant);
        if same.count() < MAX_PRINTED_PER_INVARIANT {
            selected.push(violation);
        }
    }
    selected
}

/// Prints the violations and the inconclusive checks.
pub fn print_findings(violations: &[Violation], inconclusive: &[Violation]) {
    for violation in first_per_invariant(violations) {
        println!("  VIOLATED {violation}");
    }
    for finding in first_per_invariant(inconclusive) {
        println!("  INCONCLUSIVE {finding}");
    }
}

#[cfg(test)]
mod tests {
    use argosy_cluster::harness_error;

    use super::*;

    #[test]
    fn violation_takes_precedence_in_exit_code() {
        let exit_code = |outcome: &[Result<RunVerdict, HarnessError>]| {
            outcome
                .iter()
                .map(OverallResult::from_run)
                .max()
                .map(OverallResult::exit_code)
        };
        let not_started = || Err(harness_error!("no strace"));
        for (outcome, code) in [
            (vec![Ok(RunVerdict::Passed), Ok(RunVerdict::Passed)], 0),
            (vec![Ok(RunVerdict::Passed), Ok(RunVerdict::Inconclusive)], 0),
            (vec![Ok(RunVerdict::Passed), Ok(RunVerdict::NotRun)], 2),
            (vec![not_started(), Ok(RunVerdict::Passed)], 2),
            (vec![Ok(RunVerdict::Violated), not_started(), Ok(RunVerdict::Passed)], 1),
        ] {
            assert_eq!(exit_code(&outcome), Some(code), "{outcome:?}");
        }
    }
}
