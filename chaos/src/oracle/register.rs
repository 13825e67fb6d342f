//! Model of a versioned register with read, write and compare-and-set on the revision.

use std::collections::BTreeMap;

use super::history::{Action, Operation, Outcome, RegisterValue};
use super::linear::{Call, Model};

/// The sequential model of one register.
pub struct Register;

/// An operation on a register, together with its response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RegisterStep {
    /// A read that returned this content.
    Read(Option<RegisterValue>),
    /// A write that took effect.
    Write {
        /// The value written.
        value: u64,
        /// Required current revision, where 0 requires an empty register.
        expected: Option<u64>,
        /// The resulting revision, if known.
        revision: Option<u64>,
    },
    /// A conditional write that failed because of a revision mismatch.
    Stale {
        /// The expected revision.
        expected: u64,
        /// The current revision, if known. 0 means that the register was empty.
        current: Option<u64>,
    },
}

/// Content of a register: the value, and the revision if any client has observed it.
type Content = Option<(u64, Option<u64>)>;

impl Model for Register {
    type State = Content;
    type Step = RegisterStep;

    fn initial_state() -> Content {
        None
    }

    fn step(state: &Content, step: &RegisterStep) -> Option<Content> {
        match (step, state) {
            (RegisterStep::Read(None), None) => Some(None),
            (RegisterStep::Read(Some(observed)), Some((value, revision))) => {
                let same = observed.value == *value && revision.is_none_or(|revision| revision == observed.revision);
                same.then_some(Some((*value, Some(observed.revision))))
            }
            (RegisterStep::Read(_), _) => None,
            (
                RegisterStep::Write {
                    value,
                    expected,
                    revision,
                },
                before,
            ) => {
                let precondition_met = expected.is_none_or(|expected| has_revision(before, expected));
                let previous_revision = before.and_then(|(_, before)| before).unwrap_or(0);
                let is_newer = revision.is_none_or(|revision| revision > previous_revision);
                (precondition_met && is_newer).then_some(Some((*value, *revision)))
            }
            (RegisterStep::Stale { expected, .. }, before) if has_revision(before, *expected) => None,
            (RegisterStep::Stale { current: None, .. }, before) => Some(*before),
            (RegisterStep::Stale { current: Some(0), .. }, before) => before.is_none().then_some(None),
            (
                RegisterStep::Stale {
                    current: Some(current), ..
                },
                Some((value, revision)),
            ) => {
                let same = revision.is_none_or(|revision| revision == *current);
                same.then_some(Some((*value, Some(*current))))
            }
            (RegisterStep::Stale { .. }, None) => None,
        }
    }
}

/// Returns `true` if the register is at revision `expected`. A revision that no client has observed cannot match,
/// because no client could expect it.
fn has_revision(content: &Content, expected: u64) -> bool {
    match content {
        None => expected == 0,
        Some((_, revision)) => *revision == Some(expected),
    }
}

/// Groups operations into calls by register. Failed operations had no effect and are omitted, so reading a value from a
/// failed write is a violation.
pub fn calls_by_register(operations: &[Operation]) -> BTreeMap<String, Vec<Call<RegisterStep>>> {
    let mut observed_revisions: BTreeMap<u64, u64> = BTreeMap::new();
    for operation in operations {
        if let Outcome::Read(Some(observed)) = &operation.outcome {
            observed_revisions.insert(observed.value, observed.revision);
        }
    }

    let mut calls: BTreeMap<String, Vec<Call<RegisterStep>>> = BTreeMap::new();
    for operation in operations {
        let (step, completed) = match (&operation.action, &operation.outcome) {
            (Action::Read, Outcome::Read(observed)) => (RegisterStep::Read(*observed), true),
            (Action::Write { expected }, Outcome::Written { revision }) => {
                (write(operation.number, *expected, Some(*revision)), true)
            }
            (
                Action::Write {
                    expected: Some(expected),
                },
                Outcome::Stale { current },
            ) => {
                let expected = *expected;
                let current = *current;
                (RegisterStep::Stale { expected, current }, true)
            }
            (Action::Write { expected }, Outcome::Unknown(_)) => {
                let revision = observed_revisions.get(&operation.number).copied();
                (write(operation.number, *expected, revision), false)
            }
            _ => continue,
        };

        let nanos = |time: std::time::Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        calls.entry(operation.key.clone()).or_default().push(Call {
            number: operation.number,
            step,
            from: nanos(operation.invoked),
            to: completed.then(|| nanos(operation.completed)),
        });
    }

    calls
}

fn write(value: u64, expected: Option<u64>, revision: Option<u64>) -> RegisterStep {
    RegisterStep::Write {
        value,
        expected,
        revision,
    }
}
