//! The fields that the API adds to the `authority` resource.

use argosy_model::catalog::limits::MAX_AUTHORITY_KEYS;
use argosy_model::clock::UnixMillis;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The certificates and CRLs in PEM format.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Pem {
    /// TLS: the CA's certificates in PEM format; several during a key rotation.
    #[schemars(length(max = MAX_AUTHORITY_KEYS), extend("x-verbatim" = true, "x-flag" = false))]
    pub certificates: Vec<String>,
    /// TLS: certificate revocation lists in PEM format or as DER in base64, at most one per issuer.
    #[schemars(length(max = MAX_AUTHORITY_KEYS), extend("x-verbatim" = true, "x-flag" = false))]
    pub crls: Vec<String>,
}

/// The additional fields of a response.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Output {
    /// The fields that a request also has.
    #[serde(flatten)]
    pub pem: Pem,
    /// A summary of each certificate.
    pub certificate_summaries: Vec<CertificateSummary>,
    /// A summary of each CRL.
    pub crl_summaries: Vec<CrlSummary>,
}

/// A summary of a CA certificate.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct CertificateSummary {
    /// The certificate's subject.
    pub subject: String,
    /// The certificate's SHA-256 fingerprint.
    pub fingerprint: String,
    /// When the certificate expires.
    pub not_after: UnixMillis,
}

/// A summary of a certificate revocation list.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct CrlSummary {
    /// The CA that issued the list.
    pub issuer: String,
    /// The CRL number, if the list has one.
    pub number: Option<String>,
    /// When the list was issued.
    pub this_update: UnixMillis,
    /// When the next list is due.
    pub next_update: Option<UnixMillis>,
    /// The number of revoked certificates.
    pub revoked: usize,
}
