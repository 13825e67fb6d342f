//! Tests the oracle against handwritten histories and a brute-force search.

use std::time::Duration;

use proptest::prelude::*;

use super::{
    Action, Call, History, Linearizability, Model, Operation, Outcome, Register, RegisterStep, RegisterValue,
    calls_by_register, check,
};

type Step = RegisterStep;

fn call(number: u64, from: u64, to: impl Into<Option<u64>>, step: Step) -> Call<Step> {
    let to = to.into();
    Call { number, step, from, to }
}

fn write(value: u64, expected: Option<u64>) -> Step {
    Step::Write {
        value,
        expected,
        revision: Some(value * 10),
    }
}

fn unknown_write(value: u64) -> Step {
    Step::Write {
        value,
        expected: None,
        revision: None,
    }
}

fn read(value: u64) -> Step {
    Step::Read((value > 0).then_some(RegisterValue {
        value,
        revision: value * 10,
    }))
}

fn stale(expected: u64, current: u64) -> Step {
    Step::Stale {
        expected,
        current: Some(current),
    }
}

#[track_caller]
fn assert_linearizable(expected: bool, calls: &[Call<Step>]) {
    let verdict = check::<Register>(calls);
    assert_eq!(verdict == Linearizability::Linearizable, expected, "{verdict:?}");
}

#[test]
fn accepts_linearizable_histories() {
    assert_linearizable(true, &[]);
    assert_linearizable(
        true,
        &[
            call(1, 0, 1, read(0)),
            call(2, 2, 3, write(1, None)),
            call(3, 4, 5, read(1)),
        ],
    );
    // A read that overlaps a write may return the old or the new value.
    assert_linearizable(
        true,
        &[
            call(1, 0, 9, write(1, None)),
            call(2, 1, 2, read(0)),
            call(3, 3, 4, read(1)),
        ],
    );
    // A write with an unknown outcome may take effect late, or never.
    assert_linearizable(
        true,
        &[
            call(1, 0, None, unknown_write(1)),
            call(2, 5, 6, read(0)),
            call(3, 7, 8, read(1)),
        ],
    );
    assert_linearizable(
        true,
        &[
            call(1, 0, None, unknown_write(1)),
            call(2, 5, 6, write(2, Some(0))),
            call(3, 7, 8, read(2)),
        ],
    );
    assert_linearizable(
        true,
        &[
            call(1, 0, 1, write(1, Some(0))),
            call(2, 2, 3, stale(5, 10)),
            call(3, 4, 5, write(2, Some(10))),
        ],
    );
}

#[test]
fn rejects_non_linearizable_histories() {
    // A stale read.
    assert_linearizable(false, &[call(1, 0, 1, write(1, None)), call(2, 2, 3, read(0))]);
    // An old value reappears after a newer one was read.
    assert_linearizable(
        false,
        &[
            call(1, 0, 1, write(1, None)),
            call(2, 2, 3, write(2, None)),
            call(3, 4, 5, read(2)),
            call(4, 6, 7, read(1)),
        ],
    );
    // Two conditional writes succeed on the same revision.
    assert_linearizable(
        false,
        &[call(1, 0, 5, write(1, Some(0))), call(2, 0, 5, write(2, Some(0)))],
    );
    // A read returns a value that was never written.
    assert_linearizable(false, &[call(1, 0, 1, read(7))]);
    // A write with an unknown outcome is observed before its invocation.
    assert_linearizable(false, &[call(1, 0, 1, read(1)), call(2, 2, None, unknown_write(1))]);
    // A write is observed and then disappears.
    assert_linearizable(
        false,
        &[
            call(1, 0, None, unknown_write(1)),
            call(2, 2, 3, read(1)),
            call(3, 4, 5, read(0)),
        ],
    );
    assert_linearizable(false, &[call(1, 0, 1, write(1, None)), call(2, 2, 3, stale(10, 10))]);
}

#[test]
fn failed_write_must_not_be_observed() {
    let operation = |number, action, outcome| Operation {
        number,
        process: 1,
        node: "node 1".to_owned(),
        key: "register".to_owned(),
        action,
        invoked: Duration::from_secs(number),
        completed: Duration::from_secs(number + 1),
        outcome,
        tries: 1,
    };
    let failed = Outcome::Failed("no quorum".to_owned());
    let observed = Outcome::Read(Some(RegisterValue { value: 1, revision: 4 }));
    let operations = [
        operation(1, Action::Write { expected: None }, failed),
        operation(3, Action::Read, observed),
    ];
    let calls = calls_by_register(&operations);
    assert!(matches!(
        check::<Register>(&calls["register"]),
        Linearizability::Violated { stuck_at: 3, .. }
    ));
}

/// Tries every order that is consistent with real time.
fn brute_force(calls: &[Call<Step>], linearized: &mut Vec<usize>, state: &<Register as Model>::State) -> bool {
    let remaining: Vec<usize> = (0..calls.len()).filter(|index| !linearized.contains(index)).collect();
    if remaining.iter().all(|index| calls[*index].to.is_none()) {
        return true;
    }
    remaining.iter().any(|index| {
        let can_be_next = remaining
            .iter()
            .all(|other| calls[*other].to.is_none_or(|to| to >= calls[*index].from) || other == index);
        if !can_be_next {
            return false;
        }
        let Some(after) = Register::step(state, &calls[*index].step) else {
            return false;
        };
        linearized.push(*index);
        let found = brute_force(calls, linearized, &after);
        linearized.pop();
        found
    })
}

fn any_call() -> impl Strategy<Value = (u64, Option<u64>, Step)> {
    let step = prop_oneof![
        (0..4_u64).prop_map(read),
        (
            1..4_u64,
            prop_oneof![Just(None), (0..4_u64).prop_map(|value| Some(value * 10))]
        )
            .prop_map(|(value, expected)| write(value, expected)),
        (1..4_u64).prop_map(unknown_write),
        (0..4_u64, 0..4_u64).prop_map(|(expected, current)| stale(expected * 10, current * 10)),
    ];
    (0..12_u64, 1..8_u64, step).prop_map(|(from, duration, step)| {
        let completed = !matches!(step, Step::Write { revision: None, .. });
        (from, completed.then_some(from + duration), step)
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4_000))]
    #[test]
    fn search_agrees_with_brute_force(calls in proptest::collection::vec(any_call(), 0..7)) {
        let calls: Vec<_> = calls
            .into_iter()
            .enumerate()
            .map(|(index, (from, to, step))| call(index as u64 + 1, from, to, step))
            .collect();
        let expected = brute_force(&calls, &mut Vec::new(), &Register::initial_state());
        prop_assert_eq!(check::<Register>(&calls) == Linearizability::Linearizable, expected);
    }
}

#[test]
fn in_flight_write_may_be_observed() {
    let write = Operation {
        number: 1,
        process: 1,
        node: String::new(),
        key: "register 1".to_owned(),
        action: Action::Write { expected: None },
        invoked: Duration::from_millis(1),
        completed: Duration::from_millis(1),
        outcome: Outcome::Unknown("still in flight at the end of the run".to_owned()),
        tries: 0,
    };
    let read = Operation {
        number: 2,
        process: 2,
        action: Action::Read,
        completed: Duration::from_millis(2),
        outcome: Outcome::Read(Some(RegisterValue { value: 1, revision: 7 })),
        ..write.clone()
    };
    let history = History::default();
    history.record_invocation(write.clone());
    history.record_completion(read.clone());
    assert_eq!(history.operations(), std::slice::from_ref(&read));
    assert_eq!(history.operations_with_in_flight(), [read.clone(), write.clone()]);
    let calls = calls_by_register(&history.operations_with_in_flight());
    assert_eq!(check::<Register>(&calls["register 1"]), Linearizability::Linearizable);
    history.record_completion(write.clone());
    assert_eq!(history.operations_with_in_flight(), [read, write]);
}
