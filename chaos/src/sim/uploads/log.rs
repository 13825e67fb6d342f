//! The replicated state of the simulation.
//!
//! Raft orders the numbers of the operations. The state of a node follows from those that it has applied, by the tables of
//! the real state machine.

use std::collections::BTreeMap;

use argosy_delivery::Record;
use argosy_model::catalog::tables::Table;
use argosy_model::catalog::tables::claims::{Claim, ClaimOp};
use argosy_model::catalog::tables::file_records::{FileRecords, RecordChange};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use imbl::OrdMap;

use super::store::Temporary;
use crate::sim::machine::RegistersView;

/// A change of the replicated state.
pub enum Operation {
    /// Changes records together.
    Records(Vec<RecordChange>),
    /// Changes a claim.
    Claim(ClaimOp),
    /// Starts a run of the transfer with this fencing token.
    Lease(u64),
    /// Stores the transfer's record of a path, if `token` is current.
    Delivery {
        token: u64,
        path: VirtualPath,
        record: Option<Record<Temporary>>,
    },
}

/// The state after some operations. Cloning is cheap.
#[derive(Clone, Default)]
pub struct Replica {
    /// The records of uploads.
    pub records: FileRecords,
    /// The claims.
    pub claims: Table<Claim>,
    /// The records of the transfer.
    pub deliveries: OrdMap<VirtualPath, Record<Temporary>>,
    token: u64,
}

impl Replica {
    /// Returns the state after `operation`, or `None` if that is rejected.
    fn after(&self, operation: &Operation, revision: u64, at: UnixMillis) -> Option<Self> {
        let mut next = self.clone();
        match operation {
            Operation::Records(changes) => {
                for change in changes {
                    next.records.apply(change, revision, at, &mut Vec::new()).ok()?;
                }
            }
            Operation::Claim(operation) => next.claims.apply(operation, at, &mut Vec::new()),
            Operation::Lease(token) => next.token = *token,
            Operation::Delivery { token, .. } if *token != self.token => return None,
            Operation::Delivery { path, record, .. } => {
                next.deliveries = self.deliveries.alter(|_| record.clone(), path.clone());
            }
        }
        Some(next)
    }
}

/// Every operation that was proposed, and the state after each one that was committed.
#[derive(Default)]
pub struct Log {
    operations: Vec<Operation>,
    replicas: Vec<Replica>,
    is_applied: BTreeMap<u64, bool>,
}

impl Log {
    /// Returns the number under which `operation` is to be proposed.
    pub fn add(&mut self, operation: Operation) -> u64 {
        self.operations.push(operation);
        self.operations.len() as u64 - 1
    }

    /// Returns the state of the node that has `view`.
    pub fn replica(&mut self, view: &RegistersView) -> Replica {
        while let Some(&(number, revision)) = view.writes.get(self.replicas.len()) {
            let latest = self.latest();
            let operation = usize::try_from(number)
                .ok()
                .and_then(|index| self.operations.get(index));
            // No state is ever restored, so the time matters to no table.
            let next = operation.and_then(|operation| latest.after(operation, revision, UnixMillis(0)));

            self.is_applied.insert(number, next.is_some());
            self.replicas.push(next.unwrap_or(latest));
        }

        let last = view.writes.len().checked_sub(1);
        last.map(|index| self.replicas[index].clone()).unwrap_or_default()
    }

    /// Returns the latest state that any node has seen.
    pub fn latest(&self) -> Replica {
        self.replicas.last().cloned().unwrap_or_default()
    }

    /// Returns whether a committed operation has taken effect.
    pub fn is_applied(&self, number: u64) -> bool {
        self.is_applied.get(&number) == Some(&true)
    }
}
