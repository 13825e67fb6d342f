//! The `certificate` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::fields::base64_bytes;
use crate::catalog::{KindMetadata, Resource, Secret};
use crate::clock::UnixMillis;
use crate::x509::{self, CertificateMetadata};

/// A TLS certificate with its key, a signing request, or both during a renewal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Certificate {
    /// The chain that services present. `None` until the first request has been signed.
    #[schemars(skip)]
    pub issued: Option<IssuedCertificate>,
    /// The pending signing request.
    #[schemars(skip)]
    pub requested: Option<SigningRequest>,
    /// When the key was generated or imported.
    #[schemars(extend("readOnly" = true))]
    pub created_at: UnixMillis,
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
The key is generated and encrypted in the cluster, and is never shown. For a certificate that a CA signs, use `import`,
or `request` and then `chain`.

Example:
  argosy certificate create main --self-signed --name ftp.example.org --name 192.0.2.7 --days 90",
        ..KindMetadata::new("certificate", "certificates", "Manage TLS server certificates")
    };
}

impl Certificate {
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
