//! Linearizability checker: the Wing and Gong search with Lowe's memoization. A [`Model`] defines the semantics of the
//! operations.

use std::collections::HashSet;
use std::hash::Hash;

/// Maximum number of search steps before the check is abandoned.
const MAX_STEPS: u64 = 20_000_000;
/// Approximate maximum size of the memoization set, in bytes, before the check is abandoned. Simulation uses two
/// threads by default, so the total is 1 GiB.
const MAX_VISITED_BYTES: usize = 512 * 1024 * 1024;

/// The sequential specification of an object.
pub trait Model {
    /// State of the object.
    type State: Clone + Eq + Hash;
    /// A request together with its response.
    type Step;

    /// Returns the initial state.
    fn initial_state() -> Self::State;
    /// Returns the state after `step`, or `None` if the response is impossible in `state`.
    fn step(state: &Self::State, step: &Self::Step) -> Option<Self::State>;
}

/// One operation on one object.
#[derive(Debug, Clone)]
pub struct Call<S> {
    /// Operation number, for reporting.
    pub number: u64,
    /// The request and its response.
    pub step: S,
    /// Invocation time.
    pub from: u64,
    /// Completion time. `None` means that there was no response, so the operation may take effect at any later time, or
    /// never.
    pub to: Option<u64>,
}

/// Result of a linearizability check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Linearizability {
    /// A valid sequential order exists.
    Linearizable,
    /// No valid sequential order exists.
    Violated {
        /// The operation that could not be appended to the longest valid order found.
        stuck_at: u64,
        /// The last operations of that order.
        after: Vec<u64>,
    },
    /// The search exceeded its step or memory limit.
    Inconclusive,
}

const HEAD: usize = 0;

/// Call and return events in time order, as a doubly linked list from which operations can be removed and restored.
struct Events {
    /// Index of the call that each event belongs to. The list head belongs to none.
    call: Vec<usize>,
    is_return: Vec<bool>,
    /// Index of each call's return event.
    return_event: Vec<Option<usize>>,
    next: Vec<usize>,
    prev: Vec<usize>,
}

impl Events {
    fn new<S>(calls: &[Call<S>]) -> Self {
        let mut order: Vec<(u64, bool, usize)> = Vec::new();
        for (index, call) in calls.iter().enumerate() {
            order.push((call.from, false, index));
            order.extend(call.to.map(|to| (to, true, index)));
        }

        // At equal times, calls sort before returns, so the operations overlap.
        order.sort_unstable();

        let count = order.len() + 1;
        let mut events = Self {
            call: vec![0; count],
            is_return: vec![false; count],
            return_event: vec![None; calls.len()],
            next: (0..count).map(|index| (index + 1) % count).collect(),
            prev: (0..count).map(|index| (index + count - 1) % count).collect(),
        };

        for (index, (_, is_return, call)) in order.into_iter().enumerate() {
            events.call[index + 1] = call;
            events.is_return[index + 1] = is_return;
            if is_return {
                events.return_event[call] = Some(index + 1);
            }
        }

        events
    }

    fn unlink(&mut self, index: usize) {
        let prev = self.prev[index];
        let next = self.next[index];
        self.next[prev] = next;
        self.prev[next] = prev;
    }

    fn link(&mut self, index: usize) {
        let prev = self.prev[index];
        let next = self.next[index];
        self.next[prev] = index;
        self.prev[next] = index;
    }

    /// Removes the call event at `index` and its return event.
    fn lift(&mut self, index: usize) {
        self.unlink(index);
        if let Some(return_event) = self.return_event[self.call[index]] {
            self.unlink(return_event);
        }
    }

    /// Undoes [`lift`](Self::lift). Must be called in reverse order of removal.
    fn unlift(&mut self, index: usize) {
        if let Some(return_event) = self.return_event[self.call[index]] {
            self.link(return_event);
        }
        self.link(index);
    }
}

/// Checks whether `calls` are linearizable with respect to model `M`.
pub fn check<M: Model>(calls: &[Call<M::Step>]) -> Linearizability {
    search::<M>(calls, MAX_VISITED_BYTES)
}

fn search<M: Model>(calls: &[Call<M::Step>], max_visited_bytes: usize) -> Linearizability {
    let mut events = Events::new(calls);
    let mut remaining = calls.iter().filter(|call| call.to.is_some()).count();
    let mut linearized = vec![0_u64; calls.len().div_ceil(64)];
    let mut visited: HashSet<(Vec<u64>, M::State)> = HashSet::new();
    // A growing hash set allocates up to twice the capacity that it needs.
    let max_visited = max_visited_bytes / (2 * size_of::<(Vec<u64>, M::State)>() + size_of_val(linearized.as_slice()));
    let mut path: Vec<(usize, M::State)> = Vec::new();
    let mut best: (usize, u64, Vec<u64>) = (0, 0, Vec::new());
    let mut state = M::initial_state();
    let mut cursor = events.next[HEAD];

    for _ in 0..MAX_STEPS {
        if remaining == 0 {
            return Linearizability::Linearizable;
        }
        if visited.len() > max_visited {
            break;
        }

        let call = events.call[cursor];
        if cursor != HEAD && !events.is_return[cursor] {
            if let Some(next_state) = M::step(&state, &calls[call].step) {
                linearized[call / 64] |= 1 << (call % 64);
                if visited.insert((linearized.clone(), next_state.clone())) {
                    path.push((cursor, std::mem::replace(&mut state, next_state)));
                    remaining -= usize::from(events.return_event[call].is_some());
                    events.lift(cursor);
                    cursor = events.next[HEAD];
                    continue;
                }
                linearized[call / 64] &= !(1 << (call % 64));
            }

            cursor = events.next[cursor];
            continue;
        }

        // Reached the return of a call that is not linearized yet, so an earlier choice was wrong. Backtrack.
        if path.len() >= best.0 {
            let numbers = path.iter().map(|(index, _)| calls[events.call[*index]].number);
            let mut numbers: Vec<u64> = numbers.collect();
            numbers.drain(..numbers.len().saturating_sub(8));
            best = (path.len(), calls[call].number, numbers);
        }

        let Some((last, previous_state)) = path.pop() else {
            return Linearizability::Violated {
                stuck_at: best.1,
                after: best.2,
            };
        };

        let call = events.call[last];
        state = previous_state;
        linearized[call / 64] &= !(1 << (call % 64));
        remaining += usize::from(events.return_event[call].is_some());
        events.unlift(last);
        cursor = events.next[last];
    }

    Linearizability::Inconclusive
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::{Register, RegisterStep, RegisterValue};

    #[test]
    fn search_is_inconclusive_at_memory_limit() {
        // Any subset of the writes may have taken effect in any order, but none of them explains the read.
        let write = |number| Call {
            number,
            step: RegisterStep::Write {
                value: number,
                expected: None,
                revision: None,
            },
            from: 0,
            to: None,
        };
        let read = Call {
            number: 99,
            step: RegisterStep::Read(Some(RegisterValue { value: 99, revision: 1 })),
            from: 1,
            to: Some(2),
        };
        let calls: Vec<_> = (1..=10).map(write).chain([read]).collect();
        let result = search::<Register>(&calls, MAX_VISITED_BYTES);
        assert!(
            matches!(result, Linearizability::Violated { stuck_at: 99, .. }),
            "{result:?}"
        );
        assert_eq!(search::<Register>(&calls, 64 * 1024), Linearizability::Inconclusive);
    }
}
