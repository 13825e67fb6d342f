//! Compares a verified message with what the cluster remembers. No I/O.
//!
//! The ID and the names of a message are not signed. So each signature and each wrapped key is bound to the message in
//! which it was first accepted, and is refused in any other.

use argosy_model::catalog::View;
use argosy_model::catalog::tables::as2_messages::{As2Op, As2State, Binding, Inbound, MessageKey};
use argosy_model::ids::Name;

use crate::cms::EnvelopeId;
use crate::verify::Payload;
use crate::{Refusal, short_hash};

/// A message in the replicated state.
pub struct Known {
    pub version: u64,
    pub inbound: Inbound,
}

/// What is remembered of a message that is acceptable.
pub struct History {
    pub known: Option<Known>,
    /// What must be committed together with the message.
    pub new_bindings: Vec<As2Op>,
    /// Whether its signature or its wrapped key has been seen before.
    pub is_replay: bool,
}

fn key_of_envelope(partner: &Name, envelope: &EnvelopeId) -> MessageKey {
    (partner.clone(), format!("by-key-{}", envelope.key))
}

/// Fails if the wrapped key of `envelope` is known from another partner, or with another ciphertext.
pub fn check_envelope(view: &View, partner: &Name, envelope: &EnvelopeId) -> Result<(), Refusal> {
    let messages = &view.operational.as2_messages;
    let key = key_of_envelope(partner, envelope);
    let is_altered = match messages.get(&key).map(|row| &row.state) {
        Some(As2State::Binding(first)) => first.ciphertext.as_ref() != Some(&envelope.content),
        _ => false,
    };
    if is_altered || messages.is_used_by_another_partner(&key) {
        return Err(Refusal::ReusedEnvelope.concealed());
    }
    Ok(())
}

impl History {
    /// Looks up the message `key`, which has `payload`.
    pub fn of(view: &View, key: &MessageKey, payload: &Payload) -> Result<Self, Refusal> {
        let messages = &view.operational.as2_messages;
        let mut history = Self {
            known: None,
            new_bindings: Vec::new(),
            is_replay: false,
        };

        // This comes first, because no other answer may depend on what altered ciphertext has decrypted to.
        if let Some(envelope) = &payload.envelope {
            check_envelope(view, &key.0, envelope)?;
            let binding = Binding {
                message: key.1.clone(),
                ciphertext: Some(envelope.content.clone()),
                signed_at: None,
                is_exclusive: true,
            };
            history.bind(view, key_of_envelope(&key.0, envelope), binding)?;
        }

        // Without a time, only the encryption tells a file that is sent again from a replay, if no copy was ever sent in clear.
        let is_always_encrypted = view
            .as2_settings(&key.0)
            .is_some_and(|settings| settings.receive.require_encryption);
        if let Some(signature) = &payload.signature
            && (signature.signed_at.is_some() || !is_always_encrypted)
        {
            let time = signature.signed_at.map_or(0, |time| time.0).to_be_bytes();
            let signer = signature.signer.metadata().map_or(&[][..], |signer| &signer.spki);
            let id = format!("by-signature-{}", short_hash(&[signer, &time, &signature.hashed]));
            let binding = Binding {
                message: key.1.clone(),
                ciphertext: None,
                signed_at: signature.signed_at,
                is_exclusive: !is_always_encrypted,
            };
            history.bind(view, (key.0.clone(), id), binding)?;
        }

        if let Some(row) = messages.get(key)
            && let As2State::Inbound(inbound) = &row.state
        {
            if inbound.fingerprint != payload.fingerprint() {
                let may_be_altered = payload.envelope.is_some() && payload.signature.is_none();
                return Err(if may_be_altered {
                    Refusal::ReusedId.concealed()
                } else {
                    Refusal::ReusedId
                });
            }

            history.known = Some(Known {
                version: row.version,
                inbound: inbound.clone(),
            });
        } else if let Some(signed_at) = payload.signature.as_ref().and_then(|signature| signature.signed_at)
            && messages.may_have_forgotten(&key.0, signed_at)
        {
            return Err(Refusal::TooOld(signed_at));
        }

        Ok(history)
    }

    fn bind(&mut self, view: &View, key: MessageKey, binding: Binding) -> Result<(), Refusal> {
        let messages = &view.operational.as2_messages;
        if binding.is_exclusive && messages.is_used_by_another_partner(&key) {
            return Err(Refusal::Replayed);
        }
        let row = messages.get(&key);
        if let Some(As2State::Binding(first)) = row.map(|row| &row.state) {
            self.is_replay = true;
            // A message that the storage has refused is not remembered, and may come again under any ID.
            if messages.get(&(key.0.clone(), first.message.clone())).is_some() {
                return if first.message == binding.message {
                    Ok(())
                } else {
                    Err(Refusal::Replayed)
                };
            }
        }
        self.new_bindings.push(As2Op {
            expected: row.map(|row| row.version),
            key,
            state: Some(As2State::Binding(binding)),
        });
        Ok(())
    }
}
