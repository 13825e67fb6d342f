//! TLS settings for connections to other servers.

use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::{FieldError, Secret};
use crate::x509::{Certificate, bundle, parse_fingerprint};

/// How a server is verified, and which certificate is presented to it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ClientTls {
    /// CA certificates (PEM, DER or PKCS #7) that verify the server, instead of those of the operating system.
    #[schemars(length(max = 65_536), extend("x-verbatim" = true, "x-file" = true, "x-certificates" = true, "x-flag" = "ca-file"))]
    pub ca_certificates: Option<String>,
    /// The SHA-256 fingerprints of the certificates that the server may present. If there are any, no other is accepted,
    /// and the issuer, name and expiry are not checked.
    #[schemars(length(max = 16), inner(length(max = 128)))]
    pub pinned_certificates: Vec<String>,
    /// The client certificate for mutual TLS (PEM, DER or PKCS #7), followed by its intermediate certificates.
    #[schemars(length(max = 65_536), extend("x-verbatim" = true, "x-file" = true, "x-certificates" = true))]
    pub client_certificate: Option<String>,
    /// The unencrypted private key of the client certificate in PEM format.
    #[schemars(extend("x-multiline" = true))]
    pub client_key: Option<Secret>,
}

impl ClientTls {
    /// Checks that the certificates can be parsed, and that a client certificate has a key.
    pub fn validate(&self) -> Result<(), FieldError> {
        self.authorities()?;
        self.pins()?;
        match (self.client_chain()?.is_empty(), &self.client_key) {
            (false, None) => Err(FieldError::new(
                "client_key",
                Message::hinted("is missing", "the client certificate needs its key"),
            )),
            (true, Some(_)) => Err(FieldError::new(
                "client_certificate",
                Message::hinted("is missing", "the key needs its certificate"),
            )),
            _ => Ok(()),
        }
    }

    /// Returns the CAs to trust. Empty if those of the operating system apply.
    pub fn authorities(&self) -> Result<Vec<Certificate>, FieldError> {
        parse_pem("ca_certificates", self.ca_certificates.as_deref())
    }

    /// Returns the pinned fingerprints. Empty if CAs verify the server.
    pub fn pins(&self) -> Result<Vec<[u8; 32]>, FieldError> {
        let mut pins = Vec::new();
        for (index, text) in self.pinned_certificates.iter().enumerate() {
            let Some(pin) = parse_fingerprint(text) else {
                let reason = Message::hinted(
                    "must be a SHA-256 fingerprint in hexadecimal",
                    "`openssl x509 -noout -fingerprint -sha256` prints it after the `=`",
                );
                return Err(FieldError::new(format_args!("pinned_certificates[{index}]"), reason));
            };
            pins.push(pin);
        }
        Ok(pins)
    }

    /// Returns the client's certificate chain, leaf first. Empty if there is none.
    pub fn client_chain(&self) -> Result<Vec<Certificate>, FieldError> {
        parse_pem("client_certificate", self.client_certificate.as_deref())
    }
}

/// How a server that needs no client certificate is verified.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TlsTrust {
    /// CA certificates (PEM, DER or PKCS #7) that verify the server, instead of those of the operating system.
    #[schemars(length(max = 65_536), extend("x-verbatim" = true, "x-file" = true, "x-certificates" = true, "x-flag" = "ca-file"))]
    pub ca_certificates: Option<String>,
}

impl TlsTrust {
    /// Checks that the certificates can be parsed.
    pub fn validate(&self) -> Result<(), FieldError> {
        self.authorities().map(drop)
    }

    /// Returns the CAs to trust. Empty if those of the operating system apply.
    pub fn authorities(&self) -> Result<Vec<Certificate>, FieldError> {
        parse_pem("ca_certificates", self.ca_certificates.as_deref())
    }
}

/// Parses the certificates in the `text` of `field`. There are none only without a text.
pub(crate) fn parse_pem(field: &str, text: Option<&str>) -> Result<Vec<Certificate>, FieldError> {
    let Some(text) = text else { return Ok(Vec::new()) };
    if text.contains("PRIVATE KEY-----") {
        let reason = Message::hinted(
            "contains a private key, which every viewer could read",
            "remove it, and give the key of a client certificate as `client_key`",
        );
        return Err(FieldError::new(field, reason));
    }
    let parsed = bundle::from_text(text)
        .into_iter()
        .flatten()
        .map(|der| Certificate::parse(&der).ok());
    parsed
        .collect::<Option<Vec<_>>>()
        .filter(|certificates| !certificates.is_empty())
        .ok_or_else(|| FieldError::new(field, "must be one or more certificates in PEM, DER or PKCS #7 format"))
}
