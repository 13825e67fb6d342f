//! The head of a partner's request. Nothing in it is signed.

use std::net::SocketAddr;
use std::sync::Arc;

use argosy_model::catalog::As2Digest;
use argosy_model::catalog::tables::as2_messages::MessageKey;
use argosy_model::clock::UnixMillis;
use argosy_model::ingress::Ingress;
use http::HeaderMap;

use crate::digest::{Digest, NamedDigest};
use crate::mime::Headers;
use crate::receipt::{Statement, bare_id};
use crate::{As2Partner, Refusal, short_hash};

/// Maximum length of a message's ID (RFC 4130, section 5.3.3).
const MAX_ID_BYTES: usize = 998;

/// Returns the `Message-ID`, which is opaque. It is empty if it is missing or too long.
pub(super) fn message_id(headers: &HeaderMap) -> Vec<u8> {
    let id = headers.get("message-id").map(|id| id.as_bytes().trim_ascii());
    let id = id.filter(|id| id.len() <= MAX_ID_BYTES && !bare_id(id).is_empty());
    id.unwrap_or_default().to_vec()
}

/// The head of a request that names a partner.
pub struct Incoming {
    pub(super) partner: Arc<As2Partner>,
    pub(super) headers: Headers,
    pub(super) ingress: Ingress,
    pub(super) peer: SocketAddr,
    pub(super) message_id: Vec<u8>,
    /// Why the client may send receipts, but no files.
    pub(super) forbidden: Option<String>,
    pub(super) is_known_sender: bool,
}

impl Incoming {
    /// Returns the partner.
    pub fn partner(&self) -> &Arc<As2Partner> {
        &self.partner
    }

    /// Accepts only a receipt from this client, for the given reason.
    pub fn forbid_files(&mut self, reason: impl ToString) {
        self.forbidden = Some(reason.to_string());
    }

    /// Returns whether more than a receipt may be accepted from this client.
    pub fn may_send_files(&self) -> bool {
        self.forbidden.is_none()
    }

    /// Notes that the client has logged in as the partner's account.
    pub fn set_logged_in(&mut self) {
        self.is_known_sender = true;
    }

    /// Returns whether the client has logged in, or a new message of the partner has come from its address before.
    pub fn is_known_sender(&self) -> bool {
        self.is_known_sender
    }

    pub(super) fn key(&self) -> MessageKey {
        let id = format!("in-{}", short_hash(&[bare_id(&self.message_id)]));
        (self.partner.name.clone(), id)
    }

    pub(super) fn wants_receipt(&self) -> bool {
        !self.message_id.is_empty() && self.headers.get("disposition-notification-to").is_some()
    }

    /// Returns the URL for an asynchronous receipt.
    pub(super) fn receipt_url(&self) -> Option<&str> {
        let url = self.headers.get("receipt-delivery-option")?;
        (!url.is_empty() && self.wants_receipt()).then_some(url)
    }

    /// Returns the digests that the partner prefers, if it asks for a signed receipt (RFC 4130, section 7.3).
    pub(super) fn requested_digests(&self) -> Option<Vec<NamedDigest>> {
        let options = self.headers.get("disposition-notification-options")?;
        let option = |name: &str| {
            let mut pairs = options.split(';').filter_map(|option| option.split_once('='));
            pairs
                .find(|(key, _)| key.trim().eq_ignore_ascii_case(name))
                .map(|(_, values)| values)
        };
        option("signed-receipt-protocol")?;
        let names = option("signed-receipt-micalg").unwrap_or_default().split(',');
        Some(names.filter_map(NamedDigest::parse).collect())
    }

    pub(super) fn statement(&self, result: Result<String, Refusal>, at: UnixMillis) -> Statement {
        // Anyone can have a refusal signed, and chooses a part of its text.
        let allows_weak = self.partner.spec.allow_weak_algorithms && matches!(result, Ok(_) | Err(Refusal::Storage(_)));
        let digest = self.requested_digests().map(|digests| {
            let usable = digests.into_iter().find(|named| allows_weak || !named.digest.is_weak());
            usable.unwrap_or_else(|| Digest::of(As2Digest::Sha256).into())
        });
        Statement {
            message_id: self.message_id.clone(),
            result,
            digest,
            at,
        }
    }
}
