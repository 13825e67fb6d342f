//! The verdict of a run, shared by all test levels.

/// Overall result of checking the invariants of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunVerdict {
    /// Every invariant was checked and holds.
    Passed,
    /// No invariant was violated, but some checks were inconclusive.
    Inconclusive,
    /// The run could not be completed. No invariant was violated up to that point.
    NotRun,
    /// At least one invariant was violated.
    Violated,
}

impl RunVerdict {
    /// All verdicts, from best to worst.
    pub const ALL: [Self; 4] = [Self::Passed, Self::Inconclusive, Self::NotRun, Self::Violated];

    /// Returns the verdict of a completed run, given its violations and inconclusive checks.
    pub fn from_findings<T>(violations: &[T], inconclusive: &[T]) -> Self {
        match (violations.is_empty(), inconclusive.is_empty()) {
            (false, _) => Self::Violated,
            (true, false) => Self::Inconclusive,
            (true, true) => Self::Passed,
        }
    }

    /// Returns the label used in reports.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Inconclusive => "inconclusive",
            Self::NotRun => "not checked",
            Self::Violated => "violated",
        }
    }

    /// Returns the CSS class that colours the verdict in reports.
    pub fn css_class(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Inconclusive | Self::NotRun => "inconclusive",
            Self::Violated => "violated",
        }
    }
}
