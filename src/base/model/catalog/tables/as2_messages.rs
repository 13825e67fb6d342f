//! What the cluster remembers about AS2 messages, so that any node recognizes a repeated one and accepts a receipt.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use argosy_state_machine::{Change, CodecError};
use argosy_util::address::client_network;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::{Row, Table};
use crate::catalog::Violation;
use crate::catalog::limits::PURGE_BATCH_SIZE;
use crate::clock::UnixMillis;
use crate::ids::Name;
use crate::ingress::{Ingress, PerIngress};
use crate::path::VirtualPath;

/// An older signature is refused.
pub const MAX_SIGNATURE_AGE: Duration = Duration::from_secs(7 * 24 * 3600);
/// How far a partner's clock may be ahead. This covers a wrong time zone.
pub const MAX_CLOCK_LEAD: Duration = Duration::from_secs(24 * 3600);
/// How long a message is remembered after its last change, which is as long as its signature can be accepted.
const RETENTION: Duration = MAX_SIGNATURE_AGE.saturating_add(MAX_CLOCK_LEAD);
/// Maximum number of rows for one partner, of which a message has up to three. The oldest are forgotten first, and
/// bindings before their message, because their keys sort first.
const MAX_PER_PARTNER: usize = 150_000;
/// Maximum number of a tenant's deleted partners that are remembered by name.
const MAX_DELETED_PER_TENANT: usize = 100;
/// Maximum number of a partner's addresses that are remembered.
const MAX_ADDRESSES: usize = 16;
/// The time of an address is written again when it is this old.
const ADDRESS_REFRESH: Duration = Duration::from_secs(3600);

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
    /// The row stands for a signature or a wrapped key.
    Binding(Binding),
}

/// The only message in which a signature or a wrapped key is accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Binding {
    /// The second part of its key.
    pub message: String,
    /// For a wrapped key, the hash of what it decrypts.
    pub ciphertext: Option<String>,
    /// For a signature, the time that it states.
    pub signed_at: Option<UnixMillis>,
    /// Whether no other partner may have a row with the same ID.
    pub is_exclusive: bool,
}

/// The latest time of a signature from the deleted partners of a tenant whose names are no longer remembered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct DeletedSenders(UnixMillis);

impl Row for DeletedSenders {
    type Key = Name;
    const PREFIX: &str = "as2-deleted-senders/";
}

/// Returns the part of a partner's name that names its tenant, if it has one.
fn tenant_prefix(partner: &Name) -> Option<&str> {
    partner.as_str().split_once('.').map(|(prefix, _)| prefix)
}

/// What outlasts the messages that a partner has sent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Sender {
    /// The latest time of a signature that has been forgotten.
    forgotten_until: Option<UnixMillis>,
    /// The addresses, or IPv6 networks, from which new messages were stored, and roughly when that was last.
    addresses: PerIngress<Vec<(IpAddr, UnixMillis)>>,
}

impl Sender {
    /// An address that is in use is never displaced, because an attacker can relay messages from many.
    fn record_address(&mut self, ingress: Ingress, address: IpAddr, at: UnixMillis) {
        let addresses = &mut self.addresses[ingress];
        let network = client_network(address).addr();
        if let Some((_, seen_at)) = addresses.iter_mut().find(|(known, _)| *known == network) {
            if *seen_at + ADDRESS_REFRESH < at {
                *seen_at = at;
            }
            return;
        }
        if addresses.len() == MAX_ADDRESSES {
            addresses.retain(|(_, seen_at)| at < *seen_at + RETENTION);
        }
        if addresses.len() < MAX_ADDRESSES {
            addresses.push((network, at));
        }
    }
}

impl Row for Sender {
    type Key = Name;
    const PREFIX: &str = "as2-sender/";
}

/// A message whose files are stored, or about to be published.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inbound {
    /// The time that its receipts state.
    pub received_at: UnixMillis,
    /// The address of its first request.
    pub peer: IpAddr,
    /// How that request reached the node.
    pub ingress: Ingress,
    /// The account as which its files are uploaded.
    pub account: Name,
    /// A hash of the names and contents of its files.
    pub fingerprint: String,
    /// Its files in order. Only the first is kept once they are stored.
    pub files: Vec<InboundFile>,
    /// Whether all files have been published, and the receipt has been recorded.
    pub is_stored: bool,
    /// The number of repetitions that have been recorded.
    pub repetitions: u32,
    /// A hash of the URL that its first request has named for the receipt.
    pub receipt_url_hash: Option<String>,
    /// The asynchronous receipt that is still to be sent.
    pub owed: Option<Box<OwedReceipt>>,
}

impl Inbound {
    /// Sets [`is_stored`](Self::is_stored), and drops what is no longer needed.
    pub fn mark_stored(&mut self) {
        self.is_stored = true;
        self.files.truncate(1);
        for file in &mut self.files {
            file.upload = None;
        }
    }
}

/// One file of a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InboundFile {
    /// Its tracking ID.
    pub tracking_id: String,
    /// Its path as the account sees it.
    pub path: VirtualPath,
    /// The hidden upload with its content, until that is known to be published.
    pub upload: Option<UploadId>,
}

/// The ID of a resumable upload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadId(#[serde(with = "hex")] [u8; 16]);

impl From<u128> for UploadId {
    fn from(id: u128) -> Self {
        Self(id.to_be_bytes())
    }
}

impl From<UploadId> for u128 {
    fn from(id: UploadId) -> Self {
        Self::from_be_bytes(id.0)
    }
}

/// A positive receipt that is sent in a request of its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwedReceipt {
    /// Where it is sent.
    pub url: String,
    /// When the partner has asked for it.
    pub since: UnixMillis,
    /// The message's ID, which need not be text.
    #[serde(with = "hex")]
    pub message_id: Vec<u8>,
    /// The value of `Received-Content-MIC`.
    pub mic: String,
    /// The name of the digest of its signature, if it is to be signed.
    pub digest: Option<String>,
}

/// A message that is being sent, or has been.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outbound {
    /// Whether the partner has refused an earlier request. It may then know the ID without having the file.
    pub was_refused: bool,
    /// The number of requests that the partner may have processed.
    pub sends: u32,
    /// Whether the partner may have processed a request before the latest one.
    pub is_repeated: bool,
    /// The digests that a receipt may state, in base64.
    pub mics: Vec<String>,
    /// Whether the latest request was signed.
    pub is_signed: bool,
    /// Whether it has asked for a signed receipt.
    pub asked_for_signature: bool,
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
    /// Whether an invalid receipt has arrived, so that only an operator may have the message sent again.
    pub is_held: bool,
    /// That receipt as a MIME entity in base64, unless it is large. Other settings may accept it.
    pub invalid_receipt: Option<String>,
    /// What the partner has answered.
    pub verdict: Option<As2Verdict>,
    /// Whether that is from a receipt with a valid signature.
    #[serde(default)]
    pub is_verdict_signed: bool,
}

impl Outbound {
    /// Returns whether `verdict` takes the place of the present one.
    ///
    /// An attacker can have a damaged copy refused, so a confirmation overrules a refusal. Nothing unsigned overrules
    /// what is signed.
    pub fn is_overruled_by(&self, verdict: &As2Verdict, is_signed: bool) -> bool {
        match self.verdict {
            None => true,
            Some(As2Verdict::Delivered) => false,
            Some(As2Verdict::Refused(_)) if is_signed != self.is_verdict_signed => is_signed,
            Some(As2Verdict::Refused(_)) => *verdict == As2Verdict::Delivered,
        }
    }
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
    senders: Table<Sender>,
    deleted_senders: Table<DeletedSenders>,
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

    /// Returns whether a message of `partner` is remembered.
    pub fn has_any_of(&self, partner: &Name) -> bool {
        self.by_age.get(partner).is_some_and(|rows| !rows.is_empty())
    }

    /// Returns whether another partner than that of `key` has a row with the same ID.
    pub fn is_used_by_another_partner(&self, key: &MessageKey) -> bool {
        let mut others = self.by_age.keys().filter(|partner| **partner != key.0);
        others.any(|partner| self.get(&(partner.clone(), key.1.clone())).is_some())
    }

    /// Returns whether a new message of `partner` has been stored from `address`.
    pub fn has_sent_from(&self, partner: &Name, ingress: Ingress, address: IpAddr) -> bool {
        let network = client_network(address).addr();
        self.senders
            .get(partner)
            .is_some_and(|sender| sender.addresses[ingress].iter().any(|(known, _)| *known == network))
    }

    /// Returns whether a signature of this time may have been accepted from `partner`, and is no longer remembered.
    pub fn may_have_forgotten(&self, partner: &Name, signed_at: UnixMillis) -> bool {
        let deleted = tenant_prefix(partner).and_then(|tenant| self.deleted_senders.get(tenant));
        deleted.is_some_and(|latest| latest.0 >= signed_at)
            || self
                .senders
                .get(partner)
                .is_some_and(|sender| sender.forgotten_until >= Some(signed_at))
    }

    /// Applies `operation`, and forgets some old messages of the same partner.
    pub fn apply(
        &mut self,
        operation: &As2Op,
        revision: u64,
        at: UnixMillis,
        changes: &mut Vec<Change>,
    ) -> Result<(), Violation> {
        let key = &operation.key;
        let partner = &key.0;

        if self.get(key).map(|message| message.version) != operation.expected {
            return Err(Violation::As2MessageChanged);
        }
        if let Some(As2State::Binding(binding)) = &operation.state
            && binding.is_exclusive
            && self.is_used_by_another_partner(key)
        {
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

        let known = self.senders.get(partner).cloned().unwrap_or_default();
        let mut sender = known.clone();
        if let Some(As2State::Inbound(inbound)) = &operation.state
            && inbound.is_stored
        {
            sender.record_address(inbound.ingress, inbound.peer, inbound.received_at);
        }

        let own = self.by_age.get(partner).cloned().unwrap_or_default();
        for (index, (time, id)) in own.iter().enumerate().take(PURGE_BATCH_SIZE) {
            // An owed receipt waits for as long as its partner is disabled.
            let old = (partner.clone(), id.clone());
            let is_expired = *time + RETENTION < at && !self.owed.contains(&old);
            if own.len() - index > MAX_PER_PARTNER || is_expired {
                changes.push(self.forget(&old, &mut sender));
            }
        }

        if sender != known {
            changes.push(self.senders.put(partner.clone(), sender));
        }

        Ok(())
    }

    /// If the selected partners have more than `max` rows together, forgets the oldest of the one that has most.
    pub fn trim(&mut self, max: usize, is_selected: impl Fn(&Name) -> bool, changes: &mut Vec<Change>) {
        if self.all.len() <= max {
            return;
        }
        let by_age = self.by_age.clone();
        let selected = Vec::from_iter(by_age.iter().filter(|(partner, _)| is_selected(partner)));
        let total: usize = selected.iter().map(|(_, rows)| rows.len()).sum();
        let Some((partner, rows)) = selected.into_iter().max_by_key(|(_, rows)| rows.len()) else {
            return;
        };
        let known = self.senders.get(partner).cloned().unwrap_or_default();
        let mut sender = known.clone();
        for (_, id) in rows.iter().take(total.saturating_sub(max).min(PURGE_BATCH_SIZE)) {
            changes.push(self.forget(&(partner.clone(), id.clone()), &mut sender));
        }
        if sender != known {
            changes.push(self.senders.put(partner.clone(), sender));
        }
    }

    fn forget(&mut self, key: &MessageKey, sender: &mut Sender) -> Change {
        if let Some(As2State::Binding(binding)) = self.get(key).map(|message| &message.state) {
            sender.forgotten_until = sender.forgotten_until.max(binding.signed_at);
        }
        self.set(key, None)
    }

    /// Forgets the messages of a partner that has been deleted. A new partner of that name still refuses their replay.
    pub fn remove_partner(&mut self, partner: &Name, at: UnixMillis, changes: &mut Vec<Change>) {
        let mut sender = self.senders.get(partner).cloned().unwrap_or_default();
        sender.addresses = PerIngress::default();
        for (_, id) in self.by_age.remove(partner).unwrap_or_default() {
            changes.push(self.forget(&(partner.clone(), id), &mut sender));
        }
        let is_needed = |sender: &Sender| {
            sender.addresses != PerIngress::default() || sender.forgotten_until >= Some(at - RETENTION)
        };
        for (name, other) in self.senders.clone().iter() {
            if !is_needed(if name == partner { &sender } else { other }) {
                changes.push(self.senders.delete(name));
            }
        }
        if is_needed(&sender) {
            changes.push(self.senders.put(partner.clone(), sender));
        }
    }

    /// Merges the oldest rows of the deleted partners of `tenant` into one that applies to all its partners.
    pub fn merge_deleted(&mut self, tenant: &Name, exists: impl Fn(&Name) -> bool, changes: &mut Vec<Change>) {
        let mut deleted = Vec::new();
        for (name, sender) in self.senders.iter() {
            if tenant_prefix(name) == Some(tenant.as_str()) && !exists(name) {
                deleted.push((sender.forgotten_until, name.clone()));
            }
        }
        deleted.sort();
        for (until, name) in deleted.into_iter().rev().skip(MAX_DELETED_PER_TENANT) {
            changes.push(self.senders.delete(&name));
            let known = self.deleted_senders.get(tenant).map(|latest| latest.0);
            if let Some(latest) = until.max(known) {
                changes.push(self.deleted_senders.put(tenant.clone(), DeletedSenders(latest)));
            }
        }
    }

    /// Loads a stored row. Returns `false` if it belongs to another table.
    pub(crate) fn restore(&mut self, key: &[u8], row: &[u8]) -> Result<bool, CodecError> {
        if self.senders.restore(key, row)? || self.deleted_senders.restore(key, row)? {
            return Ok(true);
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsigned_verdict_never_overrules_a_signed_one() {
        let delivered = As2Verdict::Delivered;
        let refused = As2Verdict::Refused(String::new());
        for (known, is_verdict_signed, new, is_signed, expected) in [
            (&refused, true, &delivered, false, false),
            (&refused, true, &delivered, true, true),
            (&refused, false, &delivered, false, true),
            (&refused, false, &refused, true, true),
            (&refused, true, &refused, true, false),
            (&delivered, true, &refused, true, false),
        ] {
            let message = Outbound {
                verdict: Some(known.clone()),
                is_verdict_signed,
                ..Outbound::default()
            };
            assert_eq!(message.is_overruled_by(new, is_signed), expected, "{message:?}");
        }
    }

    #[test]
    fn deleted_partners_of_a_tenant_are_bounded_and_still_refuse_replays() {
        let name = |text: &str| Name::parse(text).unwrap();
        let mut messages = As2Messages::default();
        for number in 0..150 {
            let sender = Sender {
                forgotten_until: Some(UnixMillis(number)),
                ..Sender::default()
            };
            let mut changes = vec![messages.senders.put(name(&format!("unit.p{number}")), sender)];
            messages.merge_deleted(&name("unit"), |_| false, &mut changes);
        }
        assert_eq!(messages.senders.len(), MAX_DELETED_PER_TENANT);
        assert!(messages.may_have_forgotten(&name("unit.p49"), UnixMillis(49)));
        assert!(!messages.may_have_forgotten(&name("unit.p49"), UnixMillis(50)));
        assert!(!messages.may_have_forgotten(&name("other.p49"), UnixMillis(49)));
    }
}
