//! Writes and reads receipts: message disposition notifications (RFC 4130, section 7; RFC 8098).

use argosy_model::catalog::tables::as2_messages::{As2Verdict, Outbound};
use argosy_model::catalog::{As2Receipt, As2Sending, As2Settings};
use argosy_model::clock::UnixMillis;
use argosy_model::expansion::ExpansionLimit;
use argosy_util::text::{excerpt, sanitize};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::blob::{CHUNK_BYTES, Spool};
use crate::cms::{self, Container, EnvelopeCheck, Trust};
use crate::digest::NamedDigest;
use crate::keys::Identity;
use crate::mime::{Entity, Headers, decode_text};
use crate::verify::SignedEntity;
use crate::{Error, Refusal, pack, short_hash};

/// Maximum size of a receipt.
pub const MAX_RECEIPT_BYTES: usize = 64 * 1024;
/// Maximum length of a partner's explanation, in characters.
const MAX_REASON_CHARS: usize = 300;

/// What a receipt says.
pub struct Statement {
    /// As the message has it.
    pub message_id: Vec<u8>,
    /// The value of `Received-Content-MIC`, or why the message was refused.
    pub result: Result<String, Refusal>,
    /// The digest of the signature, if there is to be one.
    pub digest: Option<NamedDigest>,
    pub at: UnixMillis,
}

impl Statement {
    /// Returns the receipt. The same statement and signer always yield the same bytes.
    pub fn to_receipt(&self, partner: &As2Settings, signer: Option<&Identity>) -> Result<Entity, Error> {
        let recipient = format!("rfc822; {}", partner.local_name);
        let sender = Headers::new(&[
            ("Reporting-UA", "Argosy"),
            ("Original-Recipient", &recipient),
            ("Final-Recipient", &recipient),
        ]);

        let processed = "automatic-action/MDN-sent-automatically; processed";
        let outcome = match &self.result {
            Ok(mic) => Headers::new(&[("Disposition", processed), ("Received-Content-MIC", mic)]),
            Err(refusal) => Headers::new(&[("Disposition", &format!("{processed}/error: {}", refusal.modifier()))]),
        };
        let id = [b"Original-Message-ID: ", &self.message_id[..], b"\r\n"].concat();
        let fields = [sender.to_text().into_bytes(), id, outcome.to_text().into_bytes()].concat();

        let text = match &self.result {
            Ok(_) => "The message was received, and its content is stored.".to_owned(),
            Err(refusal) => refusal.text_for_sender(),
        };
        let text = text.replace(|character: char| !(' '..='~').contains(&character), "?") + "\r\n";

        let boundary = pack::boundary(&[&fields, text.as_bytes()].concat());
        let part = |media_type, body: Vec<u8>| {
            let encoding = if body.is_ascii() { "7bit" } else { "8bit" };
            let headers = Headers::new(&[("Content-Type", media_type), ("Content-Transfer-Encoding", encoding)]);
            Entity::new(headers, body.into())
        };

        let parts = [
            &part("text/plain", text.into()),
            &part("message/disposition-notification", fields),
        ];
        let report = Entity::multipart(
            "multipart/report; report-type=disposition-notification",
            &boundary,
            parts,
        );

        match signer.zip(self.digest.as_ref()) {
            Some((signer, digest)) => Ok(pack::sign(&report, signer, digest, self.at)?.0),
            None => Ok(report),
        }
    }

    /// Returns the ID of the receipt itself.
    pub fn receipt_id(&self) -> String {
        format!(
            "<receipt.{}@argosy>",
            short_hash(&[&self.at.0.to_be_bytes(), &self.message_id])
        )
    }
}

/// Returns a receipt in the form in which events keep it.
pub fn evidence(receipt: &Entity) -> Result<String, Error> {
    Ok(STANDARD.encode(receipt.raw.read(0, 2 * MAX_RECEIPT_BYTES)?))
}

/// Reverses [`evidence`].
pub fn from_evidence(evidence: &str) -> Option<Entity> {
    Entity::parse(STANDARD.decode(evidence).ok()?.into()).ok()
}

/// Returns an ID without its angle brackets, which not every partner keeps.
pub fn bare_id(id: &[u8]) -> &[u8] {
    let id = id.trim_ascii();
    let id = id.strip_prefix(b"<").unwrap_or(id);
    id.strip_suffix(b">").unwrap_or(id)
}

/// Returns whether `entity` is declared to be a receipt, within a signature or without one.
pub fn is_receipt(entity: &Entity) -> bool {
    if entity.body.len() > MAX_RECEIPT_BYTES as u64 {
        return false;
    }
    let mut media_type = entity.headers.media_type();
    if media_type == "multipart/signed"
        && let Ok(content) = SignedEntity::parse(entity).and_then(|signed| Entity::parse(signed.unverified_content()))
    {
        media_type = content.headers.media_type();
    }
    matches!(
        media_type.as_str(),
        "multipart/report" | "message/disposition-notification"
    )
}

/// Returns whether `entity` may have a receipt within encryption or compression.
pub fn may_wrap_receipt(entity: &Entity) -> bool {
    let media_type = entity.headers.media_type();
    let has_layer = matches!(media_type.as_str(), "application/pkcs7-mime" | "multipart/signed");
    has_layer && entity.body.len() <= MAX_RECEIPT_BYTES as u64
}

/// Returns the content of `entity` if that is compressed, and otherwise `entity`.
fn without_compression(entity: Entity, spool: &Spool) -> Result<Entity, Error> {
    if entity.headers.media_type() != "application/pkcs7-mime" {
        return Ok(entity);
    }
    let input = entity.decoded_cms(spool)?;
    match cms::container(&input)? {
        Container::Compressed => Entity::parse(cms::decompress(&input, ExpansionLimit::DEFAULT, spool)?),
        Container::Encrypted => Ok(entity),
    }
}

/// Removes the encryption and the compression around a receipt, which RFC 4130 does not foresee but some partners apply.
pub struct Unwrapper {
    /// These decrypt.
    pub identities: Vec<Identity>,
    pub trust: Trust,
    pub spool: Spool,
}

impl Unwrapper {
    /// Returns the receipt within `entity`, or `None` if there is none. Fails only if this node does.
    pub fn read(&self, entity: &Entity, check_envelope: EnvelopeCheck<'_>) -> Result<Option<Receipt>, Error> {
        let content = match self.remove_layers(entity, check_envelope) {
            Err(Error::Refused(_)) => return Ok(None),
            result => result?,
        };
        let receipt = Receipt::read(&content, &self.trust, &self.spool)?;
        // Other decrypted content must not become evidence.
        Ok((receipt.report.is_some() || is_receipt(&content)).then_some(receipt))
    }

    fn remove_layers(&self, entity: &Entity, check_envelope: EnvelopeCheck<'_>) -> Result<Entity, Error> {
        let mut content = entity.clone();
        if entity.headers.media_type() == "application/pkcs7-mime" {
            let input = entity.decoded_cms(&self.spool)?;
            if let Container::Encrypted = cms::container(&input)? {
                let decrypted = cms::decrypt(&input, &self.identities, &self.trust, check_envelope, &self.spool)?;
                if let Some(problem) = decrypted.problem {
                    return Err(problem.into());
                }
                content = Entity::parse(decrypted.content)?;
            }
        }
        without_compression(content, &self.spool)
    }
}

/// Returns the ID that follows `Original-Message-ID` anywhere in `entity`, whose structure may be invalid.
pub fn find_original_id(entity: &Entity) -> Option<String> {
    let body = entity.body.read(0, CHUNK_BYTES).ok()?;
    let compact = Vec::from_iter(body.iter().copied().filter(|byte| !byte.is_ascii_whitespace()));
    let decoded = STANDARD.decode(compact);
    let text = decode_text(decoded.as_deref().unwrap_or(&body), "").to_ascii_lowercase();
    let (_, rest) = text.split_once("original-message-id:")?;
    let id = rest.split_whitespace().next()?;
    Some(decode_text(bare_id(id.as_bytes()), ""))
}

/// The fields of a receipt that could be read.
struct Report {
    message_id: Option<String>,
    mic: Option<String>,
    /// The part of `Disposition` after the modes, in lower case.
    disposition: String,
    explanation: String,
}

impl Report {
    fn parse(report: &Entity, spool: &Spool) -> Option<Self> {
        let parts = match report.headers.media_type().as_str() {
            "multipart/report" => report.parts().ok()?,
            _ => vec![report.clone()],
        };

        let mut fields = Headers::default();
        let mut explanation = String::new();
        for part in parts {
            let body = part.decoded(spool).ok()?.read(0, MAX_RECEIPT_BYTES).ok()?;
            match part.headers.media_type().as_str() {
                "message/disposition-notification" => fields = Headers::parse(body.trim_ascii_start()).headers,
                "text/plain" | "" => explanation = decode_text(&body, ""),
                _ => {}
            }
        }

        let disposition = fields.get("Disposition")?;
        let disposition = disposition.split_once(';').map_or(disposition, |(_, rest)| rest);
        let mic = fields
            .get("Received-Content-MIC")
            .and_then(|value| value.split(',').next());
        Some(Self {
            message_id: fields
                .get("Original-Message-ID")
                .map(|id| decode_text(bare_id(id.as_bytes()), "")),
            mic: mic.map(|mic| mic.replace(' ', "")).filter(|mic| !mic.is_empty()),
            disposition: disposition.trim().to_lowercase(),
            explanation: Vec::from_iter(explanation.split_whitespace()).join(" "),
        })
    }

    /// Returns whether the partner has the file, or `None` if the disposition is unknown. A warning changes nothing.
    fn is_positive(&self) -> Option<bool> {
        let mut words = self.disposition.split(['/', ':', ',']).map(str::trim);
        match (words.next()?, words.next()) {
            ("processed", None | Some("warning")) => Some(true),
            ("failed", _) | ("processed", Some("error" | "failure")) => Some(false),
            _ => None,
        }
    }

    fn reports_duplicate(&self) -> bool {
        self.disposition.contains("duplicate")
    }

    fn reason(&self) -> String {
        let text = sanitize(&format!("{} ({})", self.disposition, self.explanation));
        excerpt(&text.replace("; ", ", "), MAX_REASON_CHARS)
    }
}

/// How a receipt has arrived.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Channel {
    /// In the response to our request.
    Response,
    /// In a request, which anyone can send.
    Request,
}

/// What claims to be a partner's receipt.
pub struct Receipt {
    /// The ID of the message that it is for, without angle brackets.
    pub message_id: Option<String>,
    /// Why it does not count as signed.
    pub signature: Result<(), Refusal>,
    /// The result of [`evidence`].
    pub evidence: String,
    report: Option<Report>,
}

impl Receipt {
    /// Reads as much of `entity` as possible. Fails only if this node does.
    pub fn read(entity: &Entity, trust: &Trust, spool: &Spool) -> Result<Self, Error> {
        if entity.body.len() > MAX_RECEIPT_BYTES as u64 {
            return Ok(Self {
                message_id: find_original_id(entity),
                signature: Err(Refusal::UnreadableReceipt),
                evidence: String::new(),
                report: None,
            });
        }

        let mut content = entity.raw.clone();
        let mut signature = Err(Refusal::UnsignedReceipt);
        if entity.headers.media_type() == "multipart/signed"
            && let Ok(signed) = SignedEntity::parse(entity)
        {
            content = signed.unverified_content();
            // Signed attributes are not required, because those of another signature cannot pass for a report.
            signature = match signed.verify(trust, spool) {
                Ok((verified, _)) => {
                    content = verified;
                    Ok(())
                }
                Err(Error::Refused(refusal @ (Refusal::Weak(_) | Refusal::WrongSigner | Refusal::SignerNotValid))) => {
                    Err(refusal)
                }
                Err(Error::Refused(refusal)) => Err(Refusal::ReceiptSignature(Box::new(refusal))),
                Err(error) => return Err(error),
            };
        }

        let report = Entity::parse(content)
            .and_then(|report| without_compression(report, spool))
            .ok()
            .and_then(|report| Report::parse(&report, spool));
        let message_id = match &report {
            Some(report) => report.message_id.clone(),
            None => find_original_id(entity),
        };

        Ok(Self {
            message_id,
            signature,
            evidence: evidence(entity)?,
            report,
        })
    }

    /// Returns what the receipt means for `message`, whose ID is `id`, or why it leaves that in doubt.
    pub fn verdict(
        &self,
        id: &str,
        message: &Outbound,
        settings: &As2Sending,
        channel: Channel,
    ) -> Result<As2Verdict, Refusal> {
        let report = self.report.as_ref().ok_or(Refusal::UnreadableReceipt)?;
        let is_positive = report.is_positive().ok_or(Refusal::UnreadableReceipt)?;
        if report.message_id.as_deref() != Some(id) {
            return Err(Refusal::UnknownMessage);
        }

        let needs_signature = message.asked_for_signature && settings.receipt == As2Receipt::Signed;
        // A partner that cannot identify us cannot sign its refusal either.
        if needs_signature && (is_positive || channel == Channel::Request) {
            self.signature.clone()?;
        }

        // Neither says what has become of the earlier request, which an attacker may also have made with a copy.
        let is_ambiguous = if is_positive {
            message.was_refused && report.reports_duplicate()
        } else {
            message.is_repeated || report.reports_duplicate()
        };
        if is_ambiguous {
            return Err(Refusal::RepetitionRefused {
                reason: report.reason(),
            });
        }

        if !is_positive {
            return Ok(As2Verdict::Refused(report.reason()));
        }

        let is_digest_valid = match &report.mic {
            Some(mic) => message.mics.contains(mic),
            None => !(needs_signature && message.is_signed),
        };
        if settings.verify_digest && !is_digest_valid {
            return Err(Refusal::ReceiptDigest);
        }

        Ok(As2Verdict::Delivered)
    }
}
