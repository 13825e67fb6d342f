//! Writes and reads receipts: message disposition notifications (RFC 4130, section 7; RFC 8098).

use argosy_model::catalog::As2Partner;
use argosy_model::catalog::tables::as2_messages::{As2Verdict, Outbound};
use argosy_model::clock::UnixMillis;
use argosy_util::crypto::sha256;
use argosy_util::text::{excerpt, sanitize};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::algorithms::Identity;
use crate::blob::Spool;
use crate::message::{self, NamedDigest, Unpacked};
use crate::mime::{Entity, Headers};
use crate::{Error, Failure};

/// Maximum size of a receipt.
pub const MAX_RECEIPT_BYTES: usize = 64 * 1024;
/// Maximum length of a partner's explanation, in characters.
const MAX_REASON_CHARS: usize = 300;

/// What a receipt says.
pub struct Statement {
    pub message_id: String,
    /// The value of `Received-Content-MIC`, or why the message was refused.
    pub result: Result<String, (Failure, String)>,
    /// The digest of the signature, if there is to be one.
    pub digest: Option<NamedDigest>,
    pub at: UnixMillis,
}

impl Statement {
    /// Returns the receipt. The same statement and signer always yield the same bytes.
    pub fn to_receipt(&self, partner: &As2Partner, signer: Option<&Identity>) -> Result<Entity, Error> {
        let (text, modifier) = match &self.result {
            Ok(_) => (
                "The message was received, and its file is stored.".to_owned(),
                String::new(),
            ),
            Err((failure, reason)) => (failure.explain(reason), format!("/error: {}", failure.modifier())),
        };
        let recipient = format!("rfc822; {}", partner.local_name);
        let mut fields = Headers::new(&[
            ("Reporting-UA", "Argosy"),
            ("Original-Recipient", &recipient),
            ("Final-Recipient", &recipient),
            ("Original-Message-ID", &self.message_id),
            (
                "Disposition",
                &format!("automatic-action/MDN-sent-automatically; processed{modifier}"),
            ),
        ]);
        fields.0.extend(
            self.result
                .iter()
                .map(|mic| ("Received-Content-MIC".to_owned(), mic.clone())),
        );
        let text = text.replace(|character: char| !(' '..='~').contains(&character), "?") + "\r\n";
        let boundary = message::boundary((fields.to_text() + &text).as_bytes());
        let part = |media_type, body: String| {
            Entity::new(
                Headers::new(&[("Content-Type", media_type), ("Content-Transfer-Encoding", "7bit")]),
                body.into(),
            )
        };
        let parts = [
            &part("text/plain", text),
            &part("message/disposition-notification", fields.to_text()),
        ];
        let report = Entity::multipart(
            "multipart/report; report-type=disposition-notification",
            &boundary,
            parts,
        );
        match signer.zip(self.digest.as_ref()) {
            Some((signer, digest)) => Ok(message::sign(&report, signer, digest, self.at)?.0),
            None => Ok(report),
        }
    }

    /// Returns the ID of the receipt itself.
    pub fn receipt_id(&self) -> String {
        format!(
            "<receipt.{}@argosy>",
            hex::encode(&sha256(format!("{}{}", self.at.0, self.message_id).as_bytes())[..16])
        )
    }
}

/// Returns a receipt in the form in which events keep it.
pub fn evidence(receipt: &Entity) -> Result<String, Error> {
    Ok(STANDARD.encode(receipt.raw.read(0, 2 * MAX_RECEIPT_BYTES)?))
}

/// Returns an ID without its angle brackets, which not every partner keeps.
pub fn bare_id(id: &str) -> &str {
    id.trim().trim_start_matches('<').trim_end_matches('>')
}

/// A partner's receipt.
pub struct Receipt {
    pub message_id: String,
    pub is_signed: bool,
    /// The result of [`evidence`].
    pub evidence: String,
    mic: Option<String>,
    /// The part of `Disposition` after the modes, in lower case.
    disposition: String,
    explanation: String,
}

impl Receipt {
    /// Reads the report that has been unpacked from `original`.
    pub fn parse(original: &Entity, report: &Unpacked, spool: &Spool) -> Result<Self, Error> {
        if !report.is_receipt() || original.body.len() > MAX_RECEIPT_BYTES as u64 {
            return Err(Error::unexpected("it is not a receipt, or is too large"));
        }
        let (mut fields, mut explanation) = (Headers::default(), String::new());
        for part in report.entity.parts()? {
            let body = part.decoded(spool)?.read(0, MAX_RECEIPT_BYTES)?;
            match part.headers.media_type().as_str() {
                "message/disposition-notification" => fields = Headers::parse(body.trim_ascii_start())?.0,
                "text/plain" | "" => explanation = String::from_utf8_lossy(&body).into_owned(),
                _ => {}
            }
        }
        let field = |name| {
            fields
                .get(name)
                .ok_or_else(|| Error::unexpected(format!("the receipt has no `{name}`")))
        };
        let disposition = field("Disposition")?;
        Ok(Self {
            message_id: bare_id(field("Original-Message-ID")?).to_owned(),
            is_signed: report.signature.is_some(),
            evidence: evidence(original)?,
            mic: fields
                .get("Received-Content-MIC")
                .and_then(|value| value.split(',').next())
                .map(|mic| mic.replace(' ', "")),
            disposition: disposition
                .split_once(';')
                .map_or(disposition, |(_, rest)| rest)
                .trim()
                .to_lowercase(),
            explanation: Vec::from_iter(explanation.split_whitespace()).join(" "),
        })
    }

    /// Returns whether the partner has the file. A warning does not change that.
    pub fn is_positive(&self) -> bool {
        let plain = self.disposition.replace(' ', "");
        plain == "processed" || plain.starts_with("processed/warning")
    }

    /// Returns what the receipt means for `message`, or why it does not count. The caller has checked its signature.
    pub fn verdict(&self, message: &Outbound) -> Result<As2Verdict, &'static str> {
        match &self.mic {
            _ if !self.is_positive() => Ok(As2Verdict::Refused(excerpt(
                &sanitize(&format!("{} ({})", self.disposition, self.explanation)).replace("; ", ", "),
                MAX_REASON_CHARS,
            ))),
            Some(mic) if !message.mics.contains(mic) => {
                Err("the receipt states another digest than that of the message")
            }
            // Partners often recognize a repeated message before they compute its digest.
            None if message.needs_mic && !(self.disposition.contains("duplicate") && message.is_repeated) => {
                Err("the receipt states no digest")
            }
            _ => Ok(As2Verdict::Delivered),
        }
    }
}
