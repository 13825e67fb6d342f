//! Configuration is linearizable on every node (guarantee 2): each operation on a register appears to take effect at a
//! single instant between its request and its response.

use super::{Findings, Violation};
use crate::oracle::{Linearizability, Operation, Register, calls_by_register, check as search};

/// The guarantee that this invariant checks.
pub const GUARANTEE: &str = "configuration is linearizable on every node";

/// Checks each register separately. The history is linearizable if that of every register is.
pub fn check(operations: &[Operation]) -> Findings {
    let mut findings = Findings::default();
    for (key, calls) in calls_by_register(operations) {
        let verdict = search::<Register>(&calls);
        record_result(&mut findings, &key, calls.len(), verdict);
    }
    findings
}

/// Adds the search result for register `key` to the findings. `operations` is the number of operations searched.
fn record_result(findings: &mut Findings, key: &str, operations: usize, verdict: Linearizability) {
    match verdict {
        Linearizability::Linearizable => {}
        Linearizability::Violated { stuck_at, after } => {
            let message = format!("{key}: operation {stuck_at} cannot be linearized after {after:?}");
            let numbers = after.into_iter().chain([stuck_at]).collect();
            findings
                .violations
                .push(Violation::new("linearizable", message).with_operations(numbers));
        }
        // A valid order may or may not exist.
        Linearizability::Inconclusive => {
            let message =
                format!("{key}: the search over {operations} operations exceeded its limit and was abandoned");
            findings.inconclusive.push(Violation::new("linearizable", message));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn abandoned_search_is_inconclusive() {
        let mut findings = Findings::default();
        record_result(&mut findings, "register 1", 3, Linearizability::Linearizable);
        assert_eq!(findings, Findings::default());
        record_result(&mut findings, "register 2", 4, Linearizability::Inconclusive);
        assert!(findings.violations.is_empty(), "{findings:?}");
        assert!(findings.inconclusive[0].message.contains("register 2"), "{findings:?}");
        let stuck_at = 9;
        let after = vec![7, 8];
        record_result(
            &mut findings,
            "register 3",
            5,
            Linearizability::Violated { stuck_at, after },
        );
        assert_eq!(findings.violations[0].operations, [7, 8, 9]);
        assert_eq!(findings.inconclusive.len(), 1, "{findings:?}");
    }
}
