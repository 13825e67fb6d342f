//! The lines of a journal, their IDs and the hash chain.
//!
//! A line is `{"id":"JOURNAL-SEQUENCE",...,"prev_hash":"HEX","hash":"HEX"}`. `hash` is the SHA-256 of the bytes before
//! `,"hash":`, and `prev_hash` is the `hash` of the previous line, or zeros in the first line of a journal.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use argosy_model::catalog::{ObjectId, TenantIds};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_util::crypto::{random, sha256};
use serde::{Deserialize, Serialize};

use crate::partners::RelatedPartner;
use crate::timestamp::TimestampFormatter;
use crate::{Event, RecordedEvent, json};

const ID_KEY: &str = "{\"id\":\"";
const PREV_HASH_KEY: &str = ",\"prev_hash\":\"";
const HASH_KEY: &str = ",\"hash\":\"";
const HASH_DIGITS: usize = 64;
/// Length of the end of a line that the hash does not cover.
const UNHASHED_BYTES: usize = HASH_KEY.len() + HASH_DIGITS + "\"}".len();
/// The typical number of bytes that the ID and the hashes add to an event.
pub(crate) const ENVELOPE_BYTES: usize = 192;
const RANDOM_DIGITS: usize = 12;
const MAX_NODE_NAME_BYTES: usize = 63;

/// Text that is not a journal ID or a record.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum RecordError {
    #[error("a journal ID is a node name, a hyphen and 12 hexadecimal digits")]
    JournalId,
    #[error("the line does not start with a valid `id`")]
    Id,
    #[error("the line does not end with `prev_hash` and `hash`")]
    Hashes,
    #[error("the line is not a single line of UTF-8")]
    Encoding,
    #[error("the line is not a valid event: {0}")]
    Json(#[from] serde_json::Error),
}

/// The ID of a journal: the name of its node, a hyphen and 12 random hexadecimal digits. It is a safe file name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct JournalId(Arc<str>);

impl JournalId {
    /// Chooses the ID of a new journal.
    pub(crate) fn generate(node: &str) -> std::io::Result<Self> {
        let random = random::<{ RANDOM_DIGITS / 2 }>().map_err(std::io::Error::other)?;
        let id = format!("{node}-{}", hex::encode(random));
        id.parse().map_err(std::io::Error::other)
    }

    /// Returns the ID of a journal that is not written anywhere.
    pub(crate) fn placeholder() -> Self {
        Self("none-000000000000".into())
    }

    /// Returns the name of the node that writes or wrote the journal.
    pub fn node(&self) -> &str {
        &self.0[..self.0.len() - RANDOM_DIGITS - 1]
    }

    /// Returns the ID as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    fn is_valid(text: &str) -> bool {
        text.rsplit_once('-').is_some_and(|(node, random)| {
            node.starts_with(|first: char| first.is_ascii_alphanumeric())
                && node.len() <= MAX_NODE_NAME_BYTES
                && node
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
                && random.len() == RANDOM_DIGITS
                && random.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
        })
    }
}

impl FromStr for JournalId {
    type Err = RecordError;

    fn from_str(text: &str) -> Result<Self, RecordError> {
        Self::is_valid(text)
            .then(|| Self(text.into()))
            .ok_or(RecordError::JournalId)
    }
}

impl TryFrom<String> for JournalId {
    type Error = RecordError;

    fn try_from(text: String) -> Result<Self, RecordError> {
        text.parse()
    }
}

impl From<JournalId> for String {
    fn from(id: JournalId) -> Self {
        id.as_str().to_owned()
    }
}

impl fmt::Display for JournalId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// The SHA-256 of a record. The default, all zeros, precedes the first record of a journal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ChainHash(#[serde(with = "hex::serde")] pub [u8; 32]);

impl ChainHash {
    fn of(bytes: &[u8]) -> Self {
        Self(sha256(bytes))
    }
}

impl fmt::Display for ChainHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// The last record of a journal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The record's sequence number, or 0 if the journal is empty.
    pub sequence: u64,
    /// The record's hash.
    pub hash: ChainHash,
}

/// Appends to `out` the line that follows `previous`, with its newline. `body` is a JSON object from [`json::render`].
pub(crate) fn append_line(out: &mut Vec<u8>, journal: &JournalId, sequence: u64, previous: Head, body: &[u8]) -> Head {
    let start = out.len();
    out.extend_from_slice(format!("{ID_KEY}{journal}-{sequence}\",").as_bytes());
    out.extend_from_slice(&body[1..body.len() - 1]);
    out.extend_from_slice(format!("{PREV_HASH_KEY}{}\"", previous.hash).as_bytes());
    let hash = ChainHash::of(&out[start..]);
    out.extend_from_slice(format!("{HASH_KEY}{hash}\"}}\n").as_bytes());
    Head { sequence, hash }
}

/// One line of a journal. Clones share the text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    line: Arc<str>,
    /// Offsets in `line` of the ends of the journal's ID and of the record's ID.
    journal_end: usize,
    id_end: usize,
    head: Head,
    prev_hash: ChainHash,
}

impl Record {
    /// Reads the ID and the hashes of a line, with or without its newline. Checks neither the hash nor the JSON.
    pub fn parse(line: &[u8]) -> Result<Self, RecordError> {
        let line = std::str::from_utf8(line.strip_suffix(b"\n").unwrap_or(line)).map_err(|_| RecordError::Encoding)?;
        if line.contains('\n') {
            return Err(RecordError::Encoding);
        }
        let (id, journal, sequence) = parse_id(line).ok_or(RecordError::Id)?;
        let (prev_hash, hash) = parse_hashes(line).ok_or(RecordError::Hashes)?;
        Ok(Self {
            line: line.into(),
            journal_end: ID_KEY.len() + journal.len(),
            id_end: ID_KEY.len() + id.len(),
            head: Head { sequence, hash },
            prev_hash,
        })
    }

    /// Creates a valid record with a unique ID that belongs to no journal.
    pub fn sample(node: &str, event: &Event) -> Self {
        let journal = JournalId::generate(node).unwrap_or_else(|_| JournalId::placeholder());
        let time = TimestampFormatter::default().format(Clock::system().now());
        let body = json::render(node, &time, None, event).unwrap_or_else(|_| b"{\"event\":null}".to_vec());
        Self::chained(&journal, 1, Head::default(), &body)
    }

    /// Creates the record that follows `previous`. `body` is a JSON object with all fields but the ID and the hashes.
    pub fn chained(journal: &JournalId, sequence: u64, previous: Head, body: &[u8]) -> Self {
        let mut line = Vec::new();
        let head = append_line(&mut line, journal, sequence, previous, body);
        line.pop();
        let journal_end = ID_KEY.len() + journal.as_str().len();
        Self {
            line: String::from_utf8_lossy(&line).into(),
            journal_end,
            id_end: journal_end + 1 + sequence.to_string().len(),
            head,
            prev_hash: previous.hash,
        }
    }

    /// Returns the event's ID, `JOURNAL-SEQUENCE`.
    pub fn id(&self) -> &str {
        &self.line[ID_KEY.len()..self.id_end]
    }

    /// Returns the journal that the record belongs to.
    pub fn journal(&self) -> JournalId {
        JournalId(self.line[ID_KEY.len()..self.journal_end].into())
    }

    /// Returns the sequence number. Numbers increase within a journal, and skip where events were lost.
    pub fn sequence(&self) -> u64 {
        self.head.sequence
    }

    /// Returns the line without its newline.
    pub fn line(&self) -> &str {
        &self.line
    }

    /// Returns the hash of the previous record, as this record states it.
    pub fn prev_hash(&self) -> ChainHash {
        self.prev_hash
    }

    /// Returns the hash that the record states.
    pub fn hash(&self) -> ChainHash {
        self.head.hash
    }

    /// Returns the head of a journal that ends with this record.
    pub fn head(&self) -> Head {
        self.head
    }

    /// Checks the stated hash against the record's content.
    pub fn has_valid_hash(&self) -> bool {
        ChainHash::of(&self.line.as_bytes()[..self.line.len() - UNHASHED_BYTES]) == self.head.hash
    }

    /// Returns the time of the event, without parsing the other fields.
    pub fn time(&self) -> Option<UnixMillis> {
        let (_, rest) = self.line.split_once("\"time\":\"")?;
        UnixMillis::from_rfc3339(rest.split_once('"')?.0).ok()
    }

    /// Returns the event, unless it is damaged or only a later release knows it.
    pub fn decode(&self) -> Option<RecordedEvent> {
        RecordedEvent::decode(&self.line)
    }

    /// Returns all fields, or none if the line is not valid JSON. This is for code that treats all events alike.
    pub fn to_json(&self) -> serde_json::Map<String, serde_json::Value> {
        serde_json::from_str(&self.line).unwrap_or_default()
    }

    /// Returns the fields that have the same name in every event.
    pub fn fields(&self) -> Result<Fields<'_>, RecordError> {
        Ok(serde_json::from_str(&self.line)?)
    }
}

/// Returns the record's ID, the journal's ID and the sequence number.
fn parse_id(line: &str) -> Option<(&str, &str, u64)> {
    let (id, _) = line.strip_prefix(ID_KEY)?.split_once('"')?;
    let (journal, sequence) = id.rsplit_once('-')?;
    JournalId::is_valid(journal).then_some((id, journal, sequence.parse().ok()?))
}

/// Returns `prev_hash` and `hash`.
fn parse_hashes(line: &str) -> Option<(ChainHash, ChainHash)> {
    fn strip_hash<'a>(text: &'a str, key: &str) -> Option<(&'a str, ChainHash)> {
        let text = text.strip_suffix('"')?;
        let (rest, digits) = text.split_at_checked(text.len().checked_sub(HASH_DIGITS)?)?;
        let mut hash = ChainHash::default();
        hex::decode_to_slice(digits, &mut hash.0).ok()?;
        Some((rest.strip_suffix(key)?, hash))
    }
    let (rest, hash) = strip_hash(line.strip_suffix('}')?, HASH_KEY)?;
    Some((strip_hash(rest, PREV_HASH_KEY)?.1, hash))
}

/// The fields that have the same name and meaning in every event that has them.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
#[allow(missing_docs, reason = "fields carry the names used in the journal")]
pub struct Fields<'a> {
    #[serde(borrow)]
    pub id: Cow<'a, str>,
    #[serde(borrow)]
    pub time: Cow<'a, str>,
    #[serde(borrow)]
    pub node: Cow<'a, str>,
    pub number: u32,
    #[serde(borrow)]
    pub event: Cow<'a, str>,
    #[serde(borrow)]
    pub severity: Cow<'a, str>,
    #[serde(borrow)]
    pub outcome: Cow<'a, str>,
    #[serde(borrow)]
    pub reason_code: Cow<'a, str>,
    pub tenant: Option<Cow<'a, str>>,
    pub tenant_id: Option<ObjectId>,
    pub partner: Option<Cow<'a, str>>,
    pub partner_id: Option<ObjectId>,
    pub related_partners: Vec<RelatedPartner>,
    pub account_id: Option<ObjectId>,
    pub reason: Option<Cow<'a, str>>,
    pub peer: Option<Cow<'a, str>>,
    pub account: Option<Cow<'a, str>>,
    pub provider: Option<Cow<'a, str>>,
    pub groups: Vec<Cow<'a, str>>,
    pub actor: Option<Cow<'a, str>>,
    pub protocol: Option<Cow<'a, str>>,
    pub service: Option<Cow<'a, str>>,
    pub session: Option<Cow<'a, str>>,
    pub path: Option<Cow<'a, str>>,
    pub target: Option<Cow<'a, str>>,
    pub transfer: Option<Cow<'a, str>>,
    pub storage: Option<Cow<'a, str>>,
    pub storage_path: Option<Cow<'a, str>>,
    pub target_storage_path: Option<Cow<'a, str>>,
    pub size: Option<u64>,
    pub bytes: Option<u64>,
    pub sha256: Option<Cow<'a, str>>,
    pub tracking_id: Option<Cow<'a, str>>,
    pub members: Vec<Cow<'a, str>>,
}

impl Fields<'_> {
    /// Returns the IDs and names of the partners that the event concerns. One may occur twice.
    pub fn partners(&self) -> Vec<(ObjectId, &str)> {
        let related = self
            .related_partners
            .iter()
            .map(|partner| (partner.id, partner.name.as_str()));
        related.chain(self.partner_id.zip(self.partner.as_deref())).collect()
    }

    /// Returns whether the event belongs to one of `tenants`. `None` stands for the whole cluster.
    pub fn is_in(&self, tenants: Option<&TenantIds>) -> bool {
        tenants.is_none_or(|tenants| self.tenant_id.as_ref().is_some_and(|tenant| tenants.contains(tenant)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_changed_byte_is_detected() {
        let reason = "a\n\",\"time\":\"é".to_owned();
        let record = Record::sample("node-1", &Event::NodeStopped { reason: reason.clone() });
        assert_eq!(Record::parse(record.line().as_bytes()).unwrap(), record);
        assert!(record.has_valid_hash() && record.time().is_some());
        assert_eq!(record.journal().node(), "node-1");
        let fields = record.fields().unwrap();
        assert_eq!((&*fields.id, fields.reason.as_deref()), (record.id(), Some(&*reason)));
        for index in 0..record.line().len() {
            let mut line = record.line().as_bytes().to_vec();
            assert!(Record::parse(&line[..index]).is_err(), "cut at {index}");
            line[index] ^= 1;
            assert!(
                !Record::parse(&line).is_ok_and(|changed| changed.has_valid_hash()),
                "{index}"
            );
        }
    }

    #[test]
    fn journal_id_is_safe_file_name() {
        assert_eq!("a.b-c-0123456789ab".parse::<JournalId>().unwrap().node(), "a.b-c");
        for text in [
            "",
            "-0123456789ab",
            "..-0123456789ab",
            "a/b-0123456789ab",
            "a-0123456789AB",
            "a-1",
        ] {
            assert!(serde_json::from_value::<JournalId>(text.into()).is_err(), "{text}");
        }
    }
}
