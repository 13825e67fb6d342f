//! A minimal state machine that records every operation, which exposes reordering, loss and duplication.

use imbl::Vector;

use crate::{Applied, ApplyContext, Change, CodecError, RestoreError, StateMachine, StoredRow};

/// An append-only list of all applied operations.
#[derive(Debug, Default)]
pub struct Ledger {
    operations: Vector<u64>,
}

/// Maximum number of history rows.
pub const MAX_HISTORY_ROWS: u64 = 50;

/// Returns the key of the history row for a ledger position. History values are stored on disk only.
pub fn history_key(position: u64) -> Vec<u8> {
    [b"h".as_slice(), &position.to_be_bytes()].concat()
}

/// Returns the value of the history row for `operation`.
pub fn history_value(operation: u64) -> Vec<u8> {
    format!("operation {operation} was written down").into_bytes()
}

fn decode_u64(what: &'static str, bytes: &[u8]) -> Result<u64, CodecError> {
    bytes.try_into().map(u64::from_be_bytes).map_err(|_| CodecError {
        item: what,
        reason: format!("expected 8 bytes, got {}", bytes.len()),
    })
}

impl StateMachine for Ledger {
    type Command = u64;
    /// Position of the operation in the ledger.
    type Outcome = u64;
    type View = Vector<u64>;

    const MAX_FEATURE_LEVEL: u32 = 1;

    fn encode_command(command: &u64) -> Vec<u8> {
        command.to_be_bytes().to_vec()
    }

    fn decode_command(bytes: &[u8]) -> Result<u64, CodecError> {
        decode_u64("operation", bytes)
    }

    fn encode_outcome(outcome: &u64) -> Vec<u8> {
        outcome.to_be_bytes().to_vec()
    }

    fn decode_outcome(bytes: &[u8]) -> Result<u64, CodecError> {
        decode_u64("position", bytes)
    }

    fn is_disk_only(key: &[u8]) -> bool {
        key.first() == Some(&b'h')
    }

    fn is_transient(command: &u64) -> bool {
        command % 2 == 1
    }

    fn restore(rows: &mut dyn Iterator<Item = StoredRow<'_>>) -> Result<Self, RestoreError> {
        let operations = rows
            .filter(|(key, _)| !Self::is_disk_only(key))
            .map(|(_, value)| decode_u64("ledger row", value))
            .collect::<Result<_, _>>()?;
        Ok(Self { operations })
    }

    fn apply(&mut self, _context: ApplyContext, command: &u64) -> Applied<u64> {
        let position = self.operations.len() as u64;
        self.operations.push_back(*command);
        Applied {
            outcome: position,
            changes: vec![
                Change {
                    key: position.to_be_bytes().to_vec(),
                    value: Some(command.to_be_bytes().as_slice().into()),
                },
                Change {
                    key: history_key(position),
                    value: Some(history_value(*command).into()),
                },
                Change {
                    key: history_key(position.wrapping_sub(MAX_HISTORY_ROWS)),
                    value: None,
                },
            ],
        }
    }

    fn view(&self, _revision: u64) -> Vector<u64> {
        self.operations.clone()
    }
}
