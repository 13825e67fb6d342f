//! The control for keys and certificates. `assets/drop_zone.js` turns files into its text, so a private key is never sent back.

use argosy_crypto::certificates::pem;
use argosy_crypto::keys::{line_algorithm, line_fingerprint, parse_user_key};
use argosy_model::clock::UnixMillis;
use argosy_model::x509::Certificate;

use crate::html::ValueExt;
use crate::prelude::*;

/// A labeled field that takes files or pasted text.
#[derive(Default, Template)]
#[template(path = "resources/drop_zone.html")]
pub struct DropZone {
    label: String,
    name: String,
    /// A key of `ZONES` in the script.
    accepts: String,
    hint: String,
    text: String,
    summaries: Vec<KeySummary>,
    /// Why the API has refused the value.
    pub error: String,
    /// Whether the value stays in the browser when the form is drawn again.
    pub is_secret: bool,
    /// Whether there is a secret that is kept unless it is replaced.
    pub is_stored: bool,
}

/// Returns an empty drop zone whose ID is its name.
pub fn field(label: &str, name: &str, accepts: &str, hint: &str) -> DropZone {
    DropZone {
        label: label.to_owned(),
        name: name.to_owned(),
        accepts: accepts.to_owned(),
        hint: hint.to_owned(),
        ..DropZone::default()
    }
}

impl DropZone {
    /// Sets the value, which is shown as text only if it cannot be read.
    pub fn with_text(mut self, text: &str) -> Self {
        self.summaries = summarize(text);
        self.text = text.to_owned();
        self
    }

    fn is_filled(&self) -> bool {
        self.is_stored || !self.summaries.is_empty()
    }
}

/// What identifies a key, a certificate or a revocation list.
#[derive(Template)]
#[template(path = "resources/key_summary.html")]
pub struct KeySummary {
    subject: String,
    fingerprint: String,
    expires_at: Option<UnixMillis>,
}

impl KeySummary {
    fn of_certificate(certificate: &Certificate) -> Option<Self> {
        let metadata = certificate.metadata()?;
        Some(Self {
            subject: metadata.subject.clone(),
            fingerprint: hex::encode(metadata.fingerprint),
            expires_at: Some(metadata.not_after),
        })
    }

    fn expiry_date(&self) -> Option<String> {
        Some(self.expires_at?.to_timestamp().strftime("%-d %b %Y").to_string())
    }

    fn is_expired(&self) -> bool {
        self.expires_at
            .is_some_and(|time| time.to_timestamp() < jiff::Timestamp::now())
    }
}

/// Describes the certificates, the revocation list or the SSH public key in `text`. Returns nothing for other text.
pub fn summarize(text: &str) -> Vec<KeySummary> {
    if let Ok(certificates) = pem::parse_certificates(text) {
        return certificates.iter().filter_map(KeySummary::of_certificate).collect();
    }

    if let Ok((key, _)) = parse_user_key(text, true) {
        return vec![KeySummary {
            subject: line_algorithm(&key),
            fingerprint: line_fingerprint(&key),
            expires_at: None,
        }];
    }

    if let Ok(list) = pem::parse_crl(text)
        && let Some(metadata) = list.metadata()
    {
        return vec![KeySummary {
            subject: format!("{} revoked by {}", metadata.serials.len(), metadata.issuer),
            fingerprint: String::new(),
            expires_at: metadata.next_update,
        }];
    }

    let algorithm = text.split(' ').next().unwrap_or_default();
    Vec::from_iter(algorithm.strip_suffix("-cert-v01@openssh.com").map(|name| KeySummary {
        subject: format!("Certificate for {name}"),
        fingerprint: String::new(),
        expires_at: None,
    }))
}

/// The public part of an object that is a key or a certificate.
pub struct StoredKey {
    /// What identifies it.
    pub summary: KeySummary,
    /// The content of the file to download.
    pub text: String,
    /// The extension of that file.
    pub extension: &'static str,
}

impl StoredKey {
    /// Returns `None` for other kinds, and for a certificate that has not been issued.
    pub fn of(kind: Kind, spec: &Value) -> Option<Self> {
        let [subject, expiry, content, extension] = match kind {
            Kind::Certificate => ["subject", "not_after", "chain", "pem"],
            Kind::HostKey => ["algorithm", "expires_at", "public_key", "pub"],
            Kind::PgpKey => ["user_id", "expires_at", "public_key", "asc"],
            _ => return None,
        };
        Some(Self {
            text: spec[content].as_str()?.to_owned(),
            summary: KeySummary {
                subject: spec.text(subject),
                fingerprint: spec.text("fingerprint"),
                expires_at: UnixMillis::from_rfc3339(&spec.text(expiry)).ok(),
            },
            extension,
        })
    }
}

/// The text of a drop zone for a certificate with its key, as the fields of the API.
#[derive(Default)]
pub struct CertificateFiles {
    /// The certificates in PEM format.
    pub chain: Option<String>,
    /// The private key in PEM format.
    pub private_key: Option<String>,
    /// A PKCS #12 file in base64.
    pub pkcs12: Option<String>,
}

impl CertificateFiles {
    /// Sorts the PEM sections of `text`. Text without any is taken for PKCS #12.
    pub fn split(text: &str) -> Self {
        const BEGIN: &str = "-----BEGIN ";
        let mut files = Self::default();
        if !text.contains(BEGIN) && !text.trim().is_empty() {
            files.pkcs12 = Some(text.to_owned());
        }
        for section in text.split(BEGIN).skip(1) {
            let part = if pem::has_private_key(section) {
                &mut files.private_key
            } else {
                &mut files.chain
            };
            part.get_or_insert_default().extend([BEGIN, section]);
        }
        files
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readable_values_are_summarized() {
        let certificate = include_str!("../../../base/crypto/certificates/fixtures/c.pem");
        let key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIB9dG4kjRhQTtWTVzd2t27+t0DEHBPW7iOD23TUiYLio";
        for (text, expected) in [
            (certificate, "ftp.example.org"),
            (certificate, "20 Nov 2036"),
            (key, "SHA256:"),
        ] {
            let html = field("Key", "key", "certificate", "").with_text(text).to_string();
            assert!(html.contains(expected) && html.contains("Download"), "{html}");
        }
        assert!(summarize("").is_empty() && summarize("not a key").is_empty());
    }
}
