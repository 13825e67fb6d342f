//! The history of client operations, with their timing, target node and outcome.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

/// The content of a register as read by a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RegisterValue {
    /// Number of the operation that wrote it, so every write has a unique value.
    pub value: u64,
    /// Revision of the write.
    pub revision: u64,
}

/// The request of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// A linearizable read.
    Read,
    /// A write whose value is the operation's number.
    Write {
        /// Required current revision, where 0 requires an empty register. `None` makes the write unconditional.
        expected: Option<u64>,
    },
}

/// The final outcome of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The read returned this content, or `None` for an empty register.
    Read(Option<RegisterValue>),
    /// The write succeeded.
    Written {
        /// Revision of the write.
        revision: u64,
    },
    /// A conditional write failed because the current revision differs from the expected one.
    Stale {
        /// The current revision (0 for an empty register), or `None` if the response does not include it.
        current: Option<u64>,
    },
    /// The operation failed and changed nothing.
    Failed(String),
    /// The operation may or may not have taken effect.
    Unknown(String),
}

/// One client operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// Unique number within the run, starting at 1. A write also uses it as its value.
    pub number: u64,
    /// ID of the client. Each client issues one operation at a time.
    pub process: u64,
    /// Node that received the last attempt.
    pub node: String,
    /// Name of the register.
    pub key: String,
    /// The request.
    pub action: Action,
    /// Invocation time, relative to the start of the run.
    pub invoked: Duration,
    /// Completion time, relative to the start of the run.
    pub completed: Duration,
    /// The final outcome.
    pub outcome: Outcome,
    /// Number of attempts, all with the same request ID.
    pub tries: u32,
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let from = self.invoked.as_secs_f64();
        let to = self.completed.as_secs_f64();
        let action = &self.action;
        let outcome = &self.outcome;
        write!(
            f,
            "  {from:9.4} s to {to:9.4} s: {} {} by {} at {}, {} tries: {action:?}: {outcome:?}",
            self.number, self.key, self.process, self.node, self.tries
        )
    }
}

/// The writes that a node has applied by the end of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AppliedWrites {
    /// Name of the node.
    pub node: String,
    /// Operation number and revision of every applied write, in order.
    pub writes: Vec<(u64, u64)>,
}

/// All operations of a run. Clones share the same history.
#[derive(Debug, Clone, Default)]
pub struct History(Arc<Mutex<HistoryInner>>);

#[derive(Debug, Default)]
struct HistoryInner {
    last_number: u64,
    operations: Vec<Operation>,
    /// Operations that have been invoked but have not completed.
    in_flight: BTreeMap<u64, Operation>,
}

impl History {
    fn lock(&self) -> MutexGuard<'_, HistoryInner> {
        self.0.lock()
    }

    /// Allocates the next operation number.
    pub fn next_number(&self) -> u64 {
        let mut inner = self.lock();
        inner.last_number += 1;
        inner.last_number
    }

    /// Records the invocation of an operation. Its outcome is unknown until it completes.
    pub fn record_invocation(&self, operation: Operation) {
        self.lock().in_flight.insert(operation.number, operation);
    }

    /// Records a completed operation.
    pub fn record_completion(&self, operation: Operation) {
        let mut inner = self.lock();
        inner.in_flight.remove(&operation.number);
        inner.operations.push(operation);
    }

    /// Returns all completed and in-flight operations. Another client may already have observed the effect of an
    /// in-flight operation.
    pub fn operations_with_in_flight(&self) -> Vec<Operation> {
        let inner = self.lock();
        inner
            .operations
            .iter()
            .chain(inner.in_flight.values())
            .cloned()
            .collect()
    }

    /// Returns all completed operations.
    pub fn operations(&self) -> Vec<Operation> {
        self.lock().operations.clone()
    }

    /// Returns the number of acknowledged writes.
    pub fn acknowledged(&self) -> usize {
        let inner = self.lock();
        let operations = inner.operations.iter();
        operations
            .filter(|operation| matches!(operation.outcome, Outcome::Written { .. }))
            .count()
    }
}
