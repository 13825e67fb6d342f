//! The fields that the API adds to the `certificate` resource.

use argosy_crypto::certificates::limits::MAX_PKCS12_BASE64_BYTES;
use argosy_model::clock::UnixMillis;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Plaintext;

/// The additional fields of a request.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Input {
    /// The certificate and its issuers in PEM format, in any order. It may also contain the private key.
    #[schemars(extend("x-verbatim" = true))]
    pub chain: Option<String>,
    /// The private key in PEM format.
    #[schemars(extend("x-multiline" = true))]
    pub private_key: Option<Plaintext>,
    /// A PKCS#12 file in base64.
    #[schemars(length(max = MAX_PKCS12_BASE64_BYTES), extend("x-multiline" = true))]
    pub pkcs12: Option<Plaintext>,
    /// The password of the PKCS#12 file.
    pub pkcs12_password: Option<Plaintext>,
    /// The type of key to generate: `ecdsa-p256` (the default), `ecdsa-p384`, `ed25519`, `rsa-3072` or `rsa-4096`.
    pub algorithm: Option<String>,
}

/// The additional fields of a response.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Output {
    /// Whether there is a chain that services can present.
    pub issued: bool,
    /// The certificate chain in PEM format, leaf first.
    pub chain: Option<String>,
    /// The pending certificate signing request in PEM format.
    pub csr: Option<String>,
    /// The type of the key.
    pub algorithm: Option<String>,
    /// The subject of the leaf certificate.
    pub subject: Option<String>,
    /// The issuer of the leaf certificate.
    pub issuer: Option<String>,
    /// The serial number of the leaf certificate, in hexadecimal.
    pub serial: Option<String>,
    /// Subject alternative names.
    pub names: Vec<String>,
    /// When the leaf certificate becomes valid.
    pub not_before: Option<UnixMillis>,
    /// The earliest expiry time in the chain.
    pub not_after: Option<UnixMillis>,
    /// The SHA-256 of the leaf certificate.
    pub fingerprint: Option<String>,
    /// When the certificate will be renewed automatically.
    pub renews_at: Option<UnixMillis>,
    /// Whether a first or a requested certificate has yet to be obtained.
    pub renewal_pending: bool,
    /// The rotation in progress.
    #[serde(flatten)]
    pub rotation: crate::rotation::RotationFields,
}

/// The DNS name in an AS2 certificate if no other is known. Partners compare the whole certificate, and ignore its names.
pub const AS2_HOST: &str = "as2.invalid";

/// Returns the spec of a new certificate for AS2. It is not renewed automatically, because partners must install each one.
pub fn for_as2(host: &str) -> serde_json::Value {
    serde_json::json!({ "algorithm": "rsa-3072", "self_signed": { "names": [host], "valid_for": "1095d", "auto_renew": false } })
}
