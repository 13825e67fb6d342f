//! What the cluster remembers about AS2 messages, so that any node recognizes a repeated one and accepts a receipt.

use std::sync::Arc;
use std::time::Duration;

use argosy_state_machine::{Change, CodecError};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::{Row, Table};
use crate::catalog::Violation;
use crate::catalog::limits::PURGE_BATCH_SIZE;
use crate::clock::UnixMillis;
use crate::ids::Name;
use crate::path::VirtualPath;

/// How long a message is remembered after its last change.
const RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);
/// Maximum number of rows for one partner, of which a message has one or two. The oldest are forgotten first.
const MAX_PER_PARTNER: usize = 100_000;

/// The name of a partner, and what identifies one of its messages.
pub type MessageKey = (Name, String);

/// A message that was received or sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct As2Message {
    /// The revision of the last change.
    pub version: u64,
    /// The time of the last change.
    pub changed_at: UnixMillis,
    /// How far it has come.
    pub state: As2State,
}

impl Row for As2Message {
    type Key = MessageKey;
    const PREFIX: &str = "as2-message/";
}

/// The state of a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum As2State {
    /// The partner has sent it.
    Inbound(Inbound),
    /// We send it.
    Outbound(Outbound),
    /// The row stands for a signature, which was first seen in the message with this key.
    Signature(String),
}

/// A message whose file is stored, or about to be published.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inbound {
    /// The time that its receipts state.
    pub received_at: UnixMillis,
    /// The SHA-256 of the file in hexadecimal.
    pub sha256: String,
    /// The tracking ID of the file.
    pub tracking_id: String,
    /// The file as the account sees it.
    pub path: VirtualPath,
    /// The hidden upload with the complete file, until it is known to be published. Publishing consumes it.
    pub upload: Option<HiddenUpload>,
    /// The asynchronous receipt that is still to be sent.
    pub owed: Option<Box<OwedReceipt>>,
}

/// A resumable upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HiddenUpload {
    /// Its ID.
    #[serde(with = "hex")]
    pub id: [u8; 16],
    /// The revisions of the partner and of its account. With other ones, a missing upload proves nothing.
    pub revisions: [u64; 2],
}

/// A positive receipt that is sent in a request of its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwedReceipt {
    /// Where it is sent.
    pub url: String,
    /// When the partner has asked for it.
    pub since: UnixMillis,
    /// The message's ID.
    pub message_id: String,
    /// The value of `Received-Content-MIC`.
    pub mic: String,
    /// The name of the digest of its signature, if it is to be signed.
    pub digest: Option<String>,
}

/// A message that is being sent, or has been.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outbound {
    /// Part of the message's ID. It grows after a negative receipt, because the partner may remember the refused ID.
    pub generation: u32,
    /// The number of requests that the partner may have processed.
    pub sends: u32,
    /// Whether the partner may have processed a request before the latest one.
    pub is_repeated: bool,
    /// The digests that a receipt may state, in base64.
    pub mics: Vec<String>,
    /// Whether a receipt must state one of them.
    pub needs_mic: bool,
    /// Whether a receipt must be signed.
    pub needs_signature: bool,
    /// The size of the file in bytes.
    pub size: u64,
    /// The SHA-256 of the file in hexadecimal.
    pub sha256: String,
    /// The tracking ID of the file.
    pub tracking_id: Option<String>,
    /// It is not sent again before this time.
    pub waits_until: Option<UnixMillis>,
    /// Why the last request has yielded no valid receipt.
    pub problem: Option<String>,
    /// What the partner has answered.
    pub verdict: Option<As2Verdict>,
}

/// The end of a message that we have sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum As2Verdict {
    /// The partner has it.
    Delivered,
    /// The partner has refused it, for this reason.
    Refused(String),
}

/// Replaces or removes the state of a message, unless it has changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct As2Op {
    /// The message.
    pub key: MessageKey,
    /// The version that it must have, or `None` if it must be unknown.
    pub expected: Option<u64>,
    /// Its new state.
    pub state: Option<As2State>,
}

/// The recent messages of all partners. Cloning is cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct As2Messages {
    all: Table<As2Message, Arc<As2Message>>,
    by_age: OrdMap<Name, OrdSet<(UnixMillis, String)>>,
    owed: OrdSet<MessageKey>,
}

impl As2Messages {
    /// Returns a message.
    pub fn get(&self, key: &MessageKey) -> Option<&Arc<As2Message>> {
        self.all.get(key)
    }

    /// Returns the messages that have an [`OwedReceipt`].
    pub fn owed(&self) -> &OrdSet<MessageKey> {
        &self.owed
    }

    /// Applies `operation`, and forgets some old messages of the same partner.
    pub(crate) fn apply(
        &mut self,
        operation: &As2Op,
        revision: u64,
        at: UnixMillis,
        changes: &mut Vec<Change>,
    ) -> Result<(), Violation> {
        let (key, partner) = (&operation.key, &operation.key.0);
        if self.get(key).map(|message| message.version) != operation.expected {
            return Err(Violation::As2MessageChanged);
        }
        changes.push(self.set(
            key,
            operation.state.clone().map(|state| As2Message {
                version: revision,
                changed_at: at,
                state,
            }),
        ));
        let own = self.by_age.get(partner).cloned().unwrap_or_default();
        for (index, (time, id)) in own.iter().enumerate().take(PURGE_BATCH_SIZE) {
            if own.len() - index > MAX_PER_PARTNER || *time + RETENTION < at {
                changes.push(self.set(&(partner.clone(), id.clone()), None));
            }
        }
        Ok(())
    }

    /// Forgets the messages of a partner that has been deleted.
    pub(crate) fn remove_partner(&mut self, partner: &Name, changes: &mut Vec<Change>) {
        let own = self.by_age.remove(partner).unwrap_or_default();
        changes.extend(own.into_iter().map(|(_, id)| self.set(&(partner.clone(), id), None)));
    }

    /// Loads a stored row. Returns `false` if it belongs to another table.
    pub(crate) fn restore(&mut self, key: &[u8], row: &[u8]) -> Result<bool, CodecError> {
        Ok(As2Message::decode(key, row)?
            .map(|(key, message)| self.set(&key, Some(message)))
            .is_some())
    }

    fn set(&mut self, key: &MessageKey, message: Option<As2Message>) -> Change {
        let mut own = self.by_age.remove(&key.0).unwrap_or_default();
        if let Some(old) = self.all.get(key) {
            own.remove(&(old.changed_at, key.1.clone()));
            self.owed.remove(key);
        }
        own.extend(message.iter().map(|message| (message.changed_at, key.1.clone())));
        self.by_age.extend((!own.is_empty()).then(|| (key.0.clone(), own)));
        let Some(message) = message else {
            return self.all.delete(key);
        };
        if matches!(&message.state, As2State::Inbound(inbound) if inbound.owed.is_some()) {
            self.owed.insert(key.clone());
        }
        self.all.put(key.clone(), message)
    }
}
