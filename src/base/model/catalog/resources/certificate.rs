//! The `certificate` resource.

use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::fields::base64_bytes;
use crate::catalog::limits::{MAX_CERTIFICATE_NAMES, MAX_RENEWAL_MARGIN_MILLIS};
use crate::catalog::{FieldError, HttpUrl, KindMetadata, Partner, Ref, Resource, Rotation, Secret};
use crate::clock::UnixMillis;
use crate::ids::Name;
use crate::units::TimeSpan;
use crate::x509::{self, CertificateMetadata};

/// A TLS certificate with its key, a signing request, or both during a renewal.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Certificate {
    /// The partner that it belongs to.
    #[serde(default)]
    pub partner: Option<Ref<Partner>>,
    /// The chain that services present. `None` until the first request has been signed.
    #[schemars(skip)]
    pub issued: Option<IssuedCertificate>,
    /// The pending signing request.
    #[schemars(skip)]
    pub requested: Option<SigningRequest>,
    /// When the key was generated or imported.
    #[schemars(extend("readOnly" = true))]
    #[default(UnixMillis(0))]
    pub created_at: UnixMillis,
    /// Generate a key and a self-signed certificate. Both are kept while the subject and validity stay the same.
    #[schemars(extend("x-label" = "Generate a self-signed certificate"))]
    pub self_signed: Option<SelfSigned>,
    /// Generate a key, and obtain and renew the certificate with ACME.
    #[schemars(title = "ACME", extend("x-flag-prefix" = "acme"))]
    #[schemars(extend("x-label" = "Get it from Let's Encrypt or another ACME CA"))]
    pub acme: Option<Acme>,
    /// The URL and key of the ACME account, once it has been registered.
    #[schemars(skip)]
    pub acme_account: Option<Secret>,
    /// The key for which a new certificate is needed now, however long the current one is valid.
    #[schemars(skip)]
    pub pending_key: Option<CertificateKey>,
    /// The prepared or the old key during a rotation.
    #[serde(default, skip_serializing_if = "Rotation::is_unused")]
    #[schemars(skip)]
    pub rotation: Rotation<Certificate>,
}

/// The subject of a certificate or signing request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CertificateSubject {
    /// The DNS names and IP addresses by which clients reach the service. The first label of a DNS name may be `*`.
    #[schemars(length(min = 1, max = MAX_CERTIFICATE_NAMES))]
    pub names: Vec<String>,
    /// Common name (`CN`). The default is the first of `names` that is short enough.
    #[schemars(length(min = 1, max = 64))]
    pub common_name: Option<String>,
    /// Organization (`O`).
    #[schemars(length(min = 1, max = 64))]
    pub organization: Option<String>,
    /// Organizational unit (`OU`).
    #[schemars(length(min = 1, max = 64))]
    pub organizational_unit: Option<String>,
    /// City or locality (`L`).
    #[schemars(length(min = 1, max = 128))]
    pub locality: Option<String>,
    /// State or province (`ST`).
    #[schemars(length(min = 1, max = 128))]
    pub state: Option<String>,
    /// Two-letter country code (`C`).
    pub country: Option<String>,
}

impl CertificateSubject {
    /// Returns a subject that has only these names.
    pub fn with_names(names: Vec<String>) -> Self {
        Self {
            names,
            ..Self::default()
        }
    }
}

/// How a self-signed certificate is issued.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SelfSigned {
    /// The DNS names and IP addresses by which clients reach the service. The first label of a DNS name may be `*`.
    #[schemars(length(min = 1, max = MAX_CERTIFICATE_NAMES))]
    pub names: Vec<String>,
    /// Common name (`CN`). The default is the first of `names` that is short enough.
    #[schemars(length(min = 1, max = 64))]
    pub common_name: Option<String>,
    /// Organization (`O`).
    #[schemars(length(min = 1, max = 64))]
    pub organization: Option<String>,
    /// The validity period, which is rounded up to whole days.
    #[serde(default = "one_year")]
    #[schemars(extend("x-min" = "1d", "x-max" = "3650d"))]
    pub valid_for: TimeSpan,
    /// Renew a self-signed certificate before it expires. The key stays the same, but the fingerprint changes.
    #[serde(default = "crate::catalog::resource::enabled")]
    pub auto_renew: bool,
}

fn one_year() -> TimeSpan {
    TimeSpan::days(365)
}

impl SelfSigned {
    /// Returns the subject, which is also the issuer.
    pub fn subject(&self) -> CertificateSubject {
        CertificateSubject {
            common_name: self.common_name.clone(),
            organization: self.organization.clone(),
            ..CertificateSubject::with_names(self.names.clone())
        }
    }

    /// Returns the validity period in days.
    pub fn days(&self) -> u32 {
        u32::try_from(self.valid_for.0.as_secs().div_ceil(24 * 3600)).unwrap_or(u32::MAX)
    }
}

/// How a certificate is obtained from an ACME CA (RFC 8555).
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["names", "agree_to_terms"]))]
pub struct Acme {
    /// The DNS names by which clients and the CA reach the cluster. Wildcards are not supported.
    #[schemars(length(min = 1, max = MAX_CERTIFICATE_NAMES), extend("x-flag" = false))]
    pub names: Vec<String>,
    /// Agreement to the CA's terms of service. Must be true.
    #[schemars(extend("x-flag" = false))]
    pub agree_to_terms: bool,
    /// The URL of the CA's ACME directory.
    #[default(HttpUrl::from_static("https://acme-v02.api.letsencrypt.org/directory"))]
    #[schemars(length(max = 2048), extend("x-endpoint" = true))]
    pub directory: HttpUrl,
    /// E-mail addresses at which the CA can reach you.
    #[schemars(length(max = 10), inner(email))]
    pub contacts: Vec<String>,
    /// How the CA validates the names. The default depends on which services exist.
    pub challenge: Option<AcmeChallenge>,
    /// CA certificates in PEM format that verify the directory's server, instead of those of the operating system.
    #[schemars(length(max = 65_536), extend("x-verbatim" = true, "x-flag" = false))]
    pub ca_certificates: Option<String>,
    /// The key ID for external account binding, which some CAs require.
    #[schemars(length(min = 1, max = 256), extend("x-label" = "External account key ID"))]
    pub eab_key_id: Option<String>,
    /// The HMAC key for external account binding, in base64url.
    #[schemars(extend("x-label" = "External account key"))]
    pub eab_key: Option<Secret>,
}

/// How an ACME CA validates a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum AcmeChallenge {
    /// A request to port 80, which an `http` service answers.
    #[serde(rename = "http-01")]
    Http01,
    /// A TLS handshake on port 443, which an `https` service answers.
    #[serde(rename = "tls-alpn-01")]
    TlsAlpn01,
}

/// A certificate chain with its key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IssuedCertificate {
    /// The leaf certificate first, each signed by the next. Never empty.
    pub chain: Vec<x509::Certificate>,
    /// The key of the leaf certificate.
    pub key: CertificateKey,
}

/// A certificate signing request with its key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SigningRequest {
    /// The request (PKCS#10) in DER.
    #[serde(with = "base64_bytes")]
    pub request: Vec<u8>,
    /// The key that the request is for.
    pub key: CertificateKey,
}

/// A key pair.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CertificateKey {
    /// SubjectPublicKeyInfo in DER.
    #[serde(with = "base64_bytes")]
    pub public: Vec<u8>,
    /// The private key in PEM format.
    pub private: Secret,
}

impl Resource for Certificate {
    const METADATA: KindMetadata = KindMetadata {
        allows_partner: true,
        is_credential: true,
        columns: &[
            ("NAME", "name"),
            ("NAMES", "spec.names"),
            ("ALGORITHM", "spec.algorithm"),
            ("ISSUER", "spec.issuer"),
            ("NOT AFTER", "spec.not_after"),
            ("DAYS LEFT", "days_left"),
        ],
        example: "\
The key is generated and encrypted in the cluster, and is never shown. The certificate is renewed before it expires.
For a CA without ACME, use `import`, or `request` and then `chain`.

Examples:
  argosy certificate create main --acme --name files.example.org --acme-contact it@example.org --agree-to-terms
  argosy certificate create main --self-signed --name ftp.example.org --name 192.0.2.7 --valid-for 90d",
        ..KindMetadata::new(
            "certificate",
            "certificates",
            "Manage TLS certificates and trusted authorities",
        )
    };

    fn partner(&self) -> Option<&Name> {
        self.partner.as_deref()
    }

    fn validate(&mut self) -> Result<(), FieldError> {
        let Some(acme) = &mut self.acme else { return Ok(()) };
        acme.names.iter_mut().for_each(|name| name.make_ascii_lowercase());

        let is_label = |label: &str| {
            (1..=63).contains(&label.len()) && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        let is_name = |name: &String| {
            name.len() <= 253 && name.split('.').all(is_label) && name.parse::<std::net::IpAddr>().is_err()
        };
        if let Some(index) = acme.names.iter().position(|name| !is_name(name)) {
            let reason = Message::hinted(
                "must be a DNS name in ASCII",
                "wildcards and IP addresses are not supported with ACME",
            );
            return Err(FieldError::new(format!("acme.names[{index}]"), reason));
        }

        let (field, reason) = if !acme.agree_to_terms {
            (
                "acme.agree_to_terms",
                Message::hinted("must be true", "read the CA's terms of service first"),
            )
        } else if !acme.directory.starts_with("https://") {
            ("acme.directory", Message::new("must be an `https://` URL"))
        } else if acme.eab_key_id.is_some() != acme.eab_key.is_some() {
            ("acme.eab_key_id", Message::new("and `eab_key` must be given together"))
        } else {
            return Ok(());
        };

        Err(FieldError::new(field, reason))
    }
}

impl Certificate {
    /// Returns when the certificate is renewed automatically, if it is: when a third of its validity period remains,
    /// but no earlier than [`MAX_RENEWAL_MARGIN_MILLIS`] before it expires.
    pub fn renews_at(&self) -> Option<UnixMillis> {
        let is_automatic = self.acme.is_some() || self.self_signed.as_ref().is_some_and(|settings| settings.auto_renew);
        let leaf = self.metadata()?;
        if !is_automatic {
            return None;
        }
        let margin = (leaf.not_after.0.saturating_sub(leaf.not_before.0) / 3).min(MAX_RENEWAL_MARGIN_MILLIS);
        Some(UnixMillis(leaf.not_after.0.saturating_sub(margin)))
    }

    /// Returns the key that the next renewal is for.
    pub fn next_key(&self) -> Option<&CertificateKey> {
        self.pending_key
            .as_ref()
            .or(self.issued.as_ref().map(|issued| &issued.key))
    }

    /// Returns the metadata of the leaf certificate, if one has been issued.
    pub fn metadata(&self) -> Option<&CertificateMetadata> {
        self.issued.as_ref()?.chain.first()?.metadata()
    }

    /// Returns the earliest expiry time in the chain.
    pub fn not_after(&self) -> Option<UnixMillis> {
        let chain = &self.issued.as_ref()?.chain;
        chain
            .iter()
            .filter_map(|certificate| Some(certificate.metadata()?.not_after))
            .min()
    }
}
