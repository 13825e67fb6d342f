//! Claims on the keys of object stores that have no conditional writes. Only the holder of a claim may change its key.

use std::time::Duration;

use argosy_state_machine::Change;
use serde::{Deserialize, Serialize};

use super::{Row, Table};
use crate::clock::UnixMillis;

/// Maximum number of claims. Further ones are not granted until some are released.
const MAX_CLAIMS: usize = 10_000;
/// A claim that was never released is removed after this long.
const MAX_CLAIM_AGE: Duration = Duration::from_secs(600);

/// The exclusive right to change one object. The key of its row is a hash of the bucket and the object's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// A random number that identifies the operation.
    pub holder: u64,
    /// When the claim ends, in cluster time.
    pub until: UnixMillis,
    /// When it was last granted, in cluster time.
    pub since: UnixMillis,
}

impl Row for Claim {
    type Key = String;
    const PREFIX: &str = "claim/";
}

/// A change to a claim. It is never rejected, so that many can share a transaction; the table shows its result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum ClaimOp {
    /// Grants or extends a claim, unless that of another holder lasts beyond `now`.
    Acquire {
        key: String,
        holder: u64,
        now: UnixMillis,
        until: UnixMillis,
    },
    /// Ends the claim, if `holder` has it.
    Release { key: String, holder: u64 },
}

impl Table<Claim> {
    /// Applies `operation` at the cluster time `at`, and appends the changed rows to `changes`.
    pub fn apply(&mut self, operation: &ClaimOp, at: UnixMillis, changes: &mut Vec<Change>) {
        match *operation {
            ClaimOp::Acquire {
                ref key,
                holder,
                now,
                until,
            } => {
                for (key, _) in self
                    .clone()
                    .iter()
                    .filter(|(_, claim)| claim.since + MAX_CLAIM_AGE < at)
                {
                    changes.push(self.delete(key));
                }

                let until = match self.get(key) {
                    Some(claim) if claim.holder == holder => until.max(claim.until),
                    Some(claim) if now < claim.until => return,
                    None if self.len() >= MAX_CLAIMS => return,
                    _ => until,
                };

                changes.push(self.put(
                    key.clone(),
                    Claim {
                        holder,
                        until,
                        since: at,
                    },
                ));
            }
            ClaimOp::Release { ref key, holder } => {
                if self.get(key).is_some_and(|claim| claim.holder == holder) {
                    changes.push(self.delete(key));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_one_holder_until_it_is_released_or_expires() {
        let acquire = |holder, now, until| ClaimOp::Acquire {
            key: "k".to_owned(),
            holder,
            now: UnixMillis(now),
            until: UnixMillis(until),
        };
        let release = |holder| ClaimOp::Release {
            key: "k".to_owned(),
            holder,
        };
        let mut table = Table::<Claim>::default();
        for (operation, at, expected) in [
            (acquire(1, 0, 10), 0, Some((1, 10))),
            (acquire(2, 9, 19), 0, Some((1, 10))),
            (acquire(1, 5, 15), 0, Some((1, 15))),
            (acquire(1, 0, 10), 0, Some((1, 15))),
            (acquire(2, 15, 25), 0, Some((2, 25))),
            (release(1), 0, Some((2, 25))),
            (acquire(3, 0, 10), 600_001, Some((3, 10))),
            (release(3), 0, None),
        ] {
            table.apply(&operation, UnixMillis(at), &mut Vec::new());
            assert_eq!(
                table.get("k").map(|claim| (claim.holder, claim.until.0)),
                expected,
                "{operation:?}"
            );
        }
    }
}
