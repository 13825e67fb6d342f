//! The stored encoding of commands, outcomes and rows.
//!
//! Every value is a format version byte followed by JSON with field names. A spec omits the fields that have their
//! default value. The proposer encodes each spec once, and apply copies those bytes into the object's row and its
//! history, so nodes of different releases store identical bytes and compute the same state hash.
//!
//! Object rows are the exception to "JSON": they start with a fixed binary header, because all of them are in memory.

pub(crate) mod migrate;

use std::net::IpAddr;
use std::ops::Deref;
use std::sync::Arc;

use argosy_state_machine::CodecError;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::history::Record;
use super::{Account, Command, Justification, Kind, Object, ObjectId, ObjectKey, Spec, Transaction};
use crate::clock::UnixMillis;
use crate::ids::Name;
use crate::schema;

/// The format version that this build writes.
const VERSION: u8 = 1;

fn error(subject: &'static str, reason: impl ToString) -> CodecError {
    let reason = reason.to_string();
    CodecError { item: subject, reason }
}

/// Encodes a value as the version byte followed by JSON.
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = vec![VERSION];
    // Writing plain data to a vector cannot fail, and truncated output would be rejected by the decoder.
    let _ = serde_json::to_writer(&mut bytes, value);
    bytes
}

/// Reverses [`encode`].
pub fn decode<'a, T: Deserialize<'a>>(subject: &'static str, bytes: &'a [u8]) -> Result<T, CodecError> {
    serde_json::from_slice(strip_version(subject, bytes)?).map_err(|cause| error(subject, cause))
}

fn strip_version<'a>(subject: &'static str, bytes: &'a [u8]) -> Result<&'a [u8], CodecError> {
    match bytes.split_first() {
        Some((&VERSION, rest)) => Ok(rest),
        Some((version, _)) => {
            let reason = format!(
                "format version {version} was written by a newer release; this build reads up to {VERSION}: upgrade \
                 this node"
            );
            Err(error(subject, reason))
        }
        None => Err(error(subject, "the value is empty")),
    }
}

/// Encodes a spec without the fields that have their default value.
pub fn encode_spec(spec: &Spec) -> Box<RawValue> {
    let mut value = spec.to_value();
    schema::omit_defaults(spec.kind().schema(), &mut value);
    // Lists of operation names would otherwise make up most of an account.
    schema::pack_bitmasks(spec.kind().schema(), &mut value);
    serde_json::value::to_raw_value(&value).unwrap_or_default()
}

fn decode_spec(kind: Kind, json: &[u8]) -> Result<Spec, CodecError> {
    let failed = |cause: serde_json::Error| error(kind.as_str(), cause);
    // Accounts are decoded whenever they are used, so they skip the intermediate value.
    if kind == Kind::Account {
        return serde_json::from_slice(json).map(Spec::Account).map_err(failed);
    }
    let mut value = serde_json::from_slice(json).map_err(failed)?;
    migrate::spec(kind, &mut value);
    kind.deserialize_spec(&value)
        .map_err(|cause| error(kind.as_str(), cause))
}

/// Returns the feature level that the cluster must have reached before `transaction` is proposed, because a node stops
/// at a command that it cannot decode.
pub fn feature_level(transaction: &Transaction) -> u32 {
    let spec_level = |spec: &Spec| schema::feature_level(spec.kind().schema(), spec.to_value());
    let fields = transaction.puts.iter().map(|(_, spec)| spec_level(spec));
    let put_kinds = transaction.puts.iter().map(|(_, spec)| spec.kind());
    let expected = transaction.expected.iter().map(|(key, _)| key);
    let other_kinds = transaction.deletes.iter().chain(expected).map(|key| key.kind);
    let kinds = put_kinds.chain(other_kinds).map(|kind| kind.metadata().since);
    let operations = transaction.operational.iter().map(|operation| match operation {
        super::OperationalOp::StorageMove { .. } | super::OperationalOp::FolderHolder { .. } => 2,
        _ => 0,
    });
    fields.chain(kinds).chain(operations).max().unwrap_or_default()
}

/// A command together with the proposer's encoding of each spec that it puts.
#[derive(Debug, Clone)]
pub struct EncodedCommand {
    command: Command,
    /// One entry per put, in the same order.
    specs: Vec<Box<RawValue>>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredCommand<'a, C> {
    command: C,
    #[serde(borrow, default, skip_serializing_if = "Vec::is_empty")]
    puts: Vec<StoredPut<'a>>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredPut<'a> {
    kind: Kind,
    name: Name,
    #[serde(borrow)]
    spec: &'a RawValue,
}

impl Command {
    /// Encodes the specs, so that the command can be proposed.
    pub fn encode(self) -> EncodedCommand {
        let specs = self
            .transaction
            .puts
            .iter()
            .map(|(_, spec)| encode_spec(spec))
            .collect();
        EncodedCommand { command: self, specs }
    }
}

impl EncodedCommand {
    /// Iterates over the puts, each with its encoded spec.
    pub fn puts(&self) -> impl Iterator<Item = (&Name, &Spec, &RawValue)> {
        let puts = self.transaction.puts.iter().zip(&self.specs);
        puts.map(|((name, spec), encoded)| (name, spec, &**encoded))
    }

    /// Returns the same changes as a command of the administrator who gave `approval`.
    pub fn on_behalf_of(mut self, approval: &Command) -> Self {
        self.command.actor = approval.actor.clone();
        self.command.from = approval.from;
        self.command.at = approval.at;
        self
    }

    /// Encodes the command for the log.
    pub fn to_bytes(&self) -> Vec<u8> {
        let puts = self.puts().map(|(name, spec, encoded)| StoredPut {
            kind: spec.kind(),
            name: name.clone(),
            spec: encoded,
        });
        encode(&StoredCommand {
            command: &self.command,
            puts: puts.collect(),
        })
    }

    /// Decodes the output of [`Self::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        let StoredCommand::<Command> { mut command, puts } = decode("command", bytes)?;
        let mut specs = Vec::with_capacity(puts.len());
        for put in puts {
            let spec = decode_spec(put.kind, put.spec.get().as_bytes())?;
            command.transaction.puts.push((put.name, spec));
            specs.push(put.spec.to_owned());
        }
        Ok(Self { command, specs })
    }
}

impl Deref for EncodedCommand {
    type Target = Command;

    fn deref(&self) -> &Command {
        &self.command
    }
}

/// The start of an object row, in postcard. The JSON of the spec follows it.
#[derive(Serialize, Deserialize)]
struct RowHeader<'a> {
    /// First, so that [`row_name`] can read it cheaply.
    name: &'a str,
    id: ObjectId,
    revision: u64,
    changed_by: &'a str,
    changed_at: UnixMillis,
}

/// Returns the row key of an object: `KIND/NAME`.
pub fn row_key(key: &ObjectKey) -> Vec<u8> {
    format!("{}/{}", key.kind, key.name).into_bytes()
}

/// Reverses [`row_key`].
pub fn parse_row_key(bytes: &[u8]) -> Result<ObjectKey, CodecError> {
    let text = String::from_utf8_lossy(bytes);
    let key = text.split_once('/').and_then(|(kind, name)| {
        let kind = Kind::parse(kind)?;
        let name = Name::parse(name).ok()?;
        Some(ObjectKey { kind, name })
    });
    key.ok_or_else(|| error("object row key", format!("`{text}` is not known to this build")))
}

/// Builds the row of `object` from its already encoded spec.
pub fn encode_row<T>(object: &Object<T>, spec: &RawValue) -> Arc<[u8]> {
    let header = RowHeader {
        name: object.name.as_str(),
        id: object.id,
        revision: object.revision,
        changed_by: &object.changed_by,
        changed_at: object.changed_at,
    };
    let mut row = vec![VERSION];
    // Writing plain data to a vector cannot fail.
    let _ = postcard::to_extend(&header, &mut row);
    row.extend_from_slice(spec.get().as_bytes());
    row.into()
}

fn split_row(row: &[u8]) -> Result<(RowHeader<'_>, &[u8]), CodecError> {
    postcard::take_from_bytes(strip_version("object row", row)?).map_err(|cause| error("object row", cause))
}

/// Decodes the row of an object of this kind.
pub fn decode_row(kind: Kind, row: &[u8]) -> Result<Object<Spec>, CodecError> {
    let (header, spec) = split_row(row)?;
    Ok(Object {
        name: Name::parse(header.name).map_err(|cause| error("object row", cause))?,
        spec: decode_spec(kind, spec)?,
        id: header.id,
        revision: header.revision,
        changed_by: header.changed_by.to_owned(),
        changed_at: header.changed_at,
    })
}

/// Decodes the row of an account.
pub(super) fn decode_account(row: &[u8]) -> Result<Object<Account>, CodecError> {
    decode_row(Kind::Account, row)?.try_map_spec(|spec| match spec {
        Spec::Account(account) => Ok(account),
        other => Err(error("account", format!("found a {}", other.kind()))),
    })
}

/// Returns the object's name without decoding the rest of the row.
pub(super) fn row_name(row: &[u8]) -> Option<&[u8]> {
    postcard::take_from_bytes(row.get(1..)?).ok().map(|(name, _)| name)
}

/// Returns the object's ID without decoding its spec.
pub(super) fn row_id(row: &[u8]) -> Option<ObjectId> {
    split_row(row).ok().map(|(header, _)| header.id)
}

/// Returns the encoded list of groups in an account's row, without decoding the other fields.
pub(super) fn memberships(row: &[u8]) -> Option<Option<&str>> {
    #[derive(Deserialize)]
    struct Memberships<'a> {
        #[serde(borrow)]
        groups: Option<&'a RawValue>,
    }
    let Memberships { groups } = serde_json::from_slice(split_row(row).ok()?.1).ok()?;
    Some(groups.map(RawValue::get))
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredRecord<'a> {
    revision: u64,
    actor: String,
    from: Option<IpAddr>,
    at: UnixMillis,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    justification: Option<Justification>,
    key: ObjectKey,
    #[serde(borrow)]
    before: Option<StoredVersion<'a>>,
    #[serde(borrow)]
    after: Option<StoredVersion<'a>>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredVersion<'a> {
    id: ObjectId,
    revision: u64,
    changed_by: String,
    changed_at: UnixMillis,
    #[serde(borrow)]
    spec: &'a RawValue,
}

impl<'a> StoredVersion<'a> {
    fn from_row(row: &'a [u8]) -> Option<Self> {
        let (header, spec) = split_row(row).ok()?;
        Some(Self {
            id: header.id,
            revision: header.revision,
            changed_by: header.changed_by.to_owned(),
            changed_at: header.changed_at,
            spec: serde_json::from_slice(spec).ok()?,
        })
    }
}

/// Encodes a history row. The specs are copied from the object's rows `before` and `after` the change.
pub fn encode_record(record: &Record, before: Option<&[u8]>, after: Option<&[u8]>) -> Vec<u8> {
    encode(&StoredRecord {
        revision: record.revision,
        actor: record.actor.clone(),
        from: record.from,
        at: record.at,
        justification: Some(record.justification.clone()).filter(|given| *given != Justification::default()),
        key: record.key.clone(),
        before: before.and_then(StoredVersion::from_row),
        after: after.and_then(StoredVersion::from_row),
    })
}

/// Decodes a history row.
pub fn decode_record(bytes: &[u8]) -> Result<Record, CodecError> {
    let stored: StoredRecord<'_> = decode("history row", bytes)?;
    let object = |version: StoredVersion<'_>| -> Result<_, CodecError> {
        Ok(Object {
            name: stored.key.name.clone(),
            spec: decode_spec(stored.key.kind, version.spec.get().as_bytes())?,
            id: version.id,
            revision: version.revision,
            changed_by: version.changed_by,
            changed_at: version.changed_at,
        })
    };
    Ok(Record {
        before: stored.before.map(object).transpose()?,
        after: stored.after.map(object).transpose()?,
        revision: stored.revision,
        actor: stored.actor,
        from: stored.from,
        at: stored.at,
        justification: stored.justification.unwrap_or_default(),
        key: stored.key,
    })
}

/// Returns the number of bytes that `value` adds to the replicated state.
pub fn encoded_len(value: &impl Serialize) -> usize {
    encode(value).len()
}

#[cfg(test)]
mod tests;
