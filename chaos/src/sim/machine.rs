//! The state machine replicated in simulation: registers and a list of all writes. It exists in two releases, for
//! upgrade tests.

use argosy_cluster::{Applied, ApplyContext, Change, CodecError, RestoreError, StateMachine, StoredRow};
use imbl::{OrdMap, Vector};

use crate::oracle::RegisterValue;

/// Number of disk-only history rows to retain.
pub const HISTORY_ROWS: u64 = 50;

/// A command that writes a register.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Put {
    /// Operation number, which is also the value written.
    pub number: u64,
    /// Register number.
    pub key: u64,
    /// Register that `expected` applies to: `key` for a compare-and-set, or a lease for a fenced write.
    pub guard: u64,
    /// Required current revision, where 0 requires an empty register.
    pub expected: Option<u64>,
    /// Feature level of the command's encoding.
    pub level: u32,
}

/// Outcome of a [`Put`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PutOutcome {
    /// The value was written.
    Written,
    /// The precondition failed. Contains the current revision, or 0 for an empty register.
    Stale(u64),
}

/// A readable snapshot of the state.
#[derive(Debug, Clone, Default)]
pub struct RegistersView {
    /// Content of each register.
    pub registers: OrdMap<u64, RegisterValue>,
    /// Operation number and revision of every write, in order.
    pub writes: Vector<(u64, u64)>,
}

/// The state machine of the release that supports feature levels up to `LEVEL`.
#[derive(Debug, Default)]
pub struct Registers<const LEVEL: u32> {
    state: RegistersView,
}

const REGISTER_PREFIX: u8 = b'k';
const WRITE_PREFIX: u8 = b'w';
const HISTORY_PREFIX: u8 = b'h';

fn decode_numbers<const N: usize>(item: &'static str, bytes: &[u8]) -> Result<[u64; N], CodecError> {
    let length_error = || CodecError {
        item,
        reason: format!("got {} bytes, expected {}", bytes.len(), N * 8),
    };
    let mut decoded = [0; N];
    if bytes.len() != N * 8 {
        return Err(length_error());
    }
    for (number, chunk) in decoded.iter_mut().zip(bytes.as_chunks().0) {
        *number = u64::from_be_bytes(*chunk);
    }
    Ok(decoded)
}

fn encode_numbers(numbers: &[u64]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_be_bytes()).collect()
}

fn row(kind: u8, key: u64, value: &[u64]) -> Change {
    Change {
        key: [&[kind], key.to_be_bytes().as_slice()].concat(),
        value: Some(encode_numbers(value).into()),
    }
}

impl<const LEVEL: u32> StateMachine for Registers<LEVEL> {
    type Command = Put;
    type Outcome = PutOutcome;
    type View = RegistersView;

    const MAX_FEATURE_LEVEL: u32 = LEVEL;

    fn encode_command(put: &Put) -> Vec<u8> {
        let expected = put.expected.unwrap_or(u64::MAX);
        encode_numbers(&[u64::from(put.level), put.number, put.key, put.guard, expected])
    }

    fn decode_command(bytes: &[u8]) -> Result<Put, CodecError> {
        let [level, number, key, guard, expected] = decode_numbers("put", bytes)?;
        if level > u64::from(LEVEL) {
            return Err(CodecError {
                item: "put",
                reason: format!("command requires feature level {level}, but this release supports {LEVEL}"),
            });
        }
        Ok(Put {
            number,
            key,
            guard,
            expected: (expected != u64::MAX).then_some(expected),
            level: u32::try_from(level).unwrap_or(u32::MAX),
        })
    }

    fn encode_outcome(outcome: &PutOutcome) -> Vec<u8> {
        match outcome {
            PutOutcome::Written => encode_numbers(&[u64::MAX]),
            PutOutcome::Stale(current) => encode_numbers(&[*current]),
        }
    }

    fn decode_outcome(bytes: &[u8]) -> Result<PutOutcome, CodecError> {
        let [number] = decode_numbers("put outcome", bytes)?;
        Ok(if number == u64::MAX {
            PutOutcome::Written
        } else {
            PutOutcome::Stale(number)
        })
    }

    fn is_disk_only(key: &[u8]) -> bool {
        key.first() == Some(&HISTORY_PREFIX)
    }

    fn restore(rows: &mut dyn Iterator<Item = StoredRow<'_>>) -> Result<Self, RestoreError> {
        let mut state = RegistersView::default();
        for (key, value) in rows {
            match key.first() {
                Some(&REGISTER_PREFIX) => {
                    let [key] = decode_numbers("register", &key[1..])?;
                    let [value, revision] = decode_numbers("register row", value)?;
                    state.registers.insert(key, RegisterValue { value, revision });
                }
                Some(&WRITE_PREFIX) => {
                    let [number, revision] = decode_numbers("write row", value)?;
                    state.writes.push_back((number, revision));
                }
                _ => {}
            }
        }
        Ok(Self { state })
    }

    fn apply(&mut self, context: ApplyContext, put: &Put) -> Applied<PutOutcome> {
        let current = self
            .state
            .registers
            .get(&put.guard)
            .map_or(0, |content| content.revision);
        if put.expected.is_some_and(|expected| expected != current) {
            return Applied {
                outcome: PutOutcome::Stale(current),
                changes: Vec::new(),
            };
        }

        let revision = context.revision;
        let position = self.state.writes.len() as u64;
        let content = RegisterValue {
            value: put.number,
            revision,
        };
        self.state.registers.insert(put.key, content);
        self.state.writes.push_back((put.number, revision));

        let mut changes = vec![
            row(REGISTER_PREFIX, put.key, &[put.number, revision]),
            row(WRITE_PREFIX, position, &[put.number, revision]),
            row(HISTORY_PREFIX, position, &[put.number]),
            Change {
                key: row(HISTORY_PREFIX, position.wrapping_sub(HISTORY_ROWS), &[]).key,
                value: None,
            },
        ];
        if context.feature_level >= 2 {
            // Behavior of the newer release, enabled once the cluster's feature level is raised.
            changes.push(row(b'n', put.key, &[position, put.key]));
        }

        Applied {
            outcome: PutOutcome::Written,
            changes,
        }
    }

    fn view(&self, _revision: u64) -> RegistersView {
        self.state.clone()
    }
}
