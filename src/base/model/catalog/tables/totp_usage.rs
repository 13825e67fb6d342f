//! Which one-time codes and recovery codes of each enrollment can still be used.
//!
//! This is operational state, which is created and removed with the `totp` object. It has no history, so a rollback
//! cannot make a code valid again.

use argosy_state_machine::Change;
use serde::{Deserialize, Serialize};

use super::{Row, Table};
use crate::catalog::{TotpId, Violation};
use crate::ids::Name;

/// The SHA-256 of a recovery code, which has 80 random bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryCodeHash(#[serde(with = "hex")] pub [u8; 32]);

/// The state of one enrollment. Its key is the name of the `totp` object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TotpUsage {
    /// The secret to which this state belongs.
    pub id: TotpId,
    /// The time step of the last accepted code. Only later ones are accepted.
    pub last_step: u64,
    /// The unused recovery codes.
    pub recovery_codes: Vec<RecoveryCodeHash>,
}

impl Row for TotpUsage {
    type Key = Name;
    const PREFIX: &str = "totp-usage/";
}

/// A change to the state of one enrollment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum TotpOp {
    /// Uses the code of this time step.
    UseStep(u64),
    /// Uses a recovery code.
    UseRecoveryCode(RecoveryCodeHash),
    /// Replaces all recovery codes.
    SetRecoveryCodes(Vec<RecoveryCodeHash>),
}

impl Table<TotpUsage> {
    /// Resets the state if the object `name` has a new secret, and removes it if the object was deleted.
    pub fn follow(&mut self, name: &Name, id: Option<TotpId>, changes: &mut Vec<Change>) {
        if self.get(name).map(|usage| usage.id) != id {
            changes.push(match id {
                Some(id) => self.put(
                    name.clone(),
                    TotpUsage {
                        id,
                        ..TotpUsage::default()
                    },
                ),
                None => self.delete(name),
            });
        }
    }

    /// Applies `operation` to the enrollment `name`, which must still have the secret `id`.
    pub(crate) fn apply(&mut self, name: &Name, id: TotpId, operation: &TotpOp) -> Result<Change, Violation> {
        let usage = self.get(name).filter(|usage| usage.id == id);
        let mut usage = usage.cloned().ok_or(Violation::TotpReplaced)?;
        match operation {
            TotpOp::UseStep(step) if *step > usage.last_step => usage.last_step = *step,
            TotpOp::UseRecoveryCode(hash) if usage.recovery_codes.contains(hash) => {
                usage.recovery_codes.retain(|unused| unused != hash);
            }
            TotpOp::UseStep(_) | TotpOp::UseRecoveryCode(_) => return Err(Violation::TotpCodeUsed),
            TotpOp::SetRecoveryCodes(hashes) => usage.recovery_codes.clone_from(hashes),
        }
        Ok(self.put(name.clone(), usage))
    }
}
