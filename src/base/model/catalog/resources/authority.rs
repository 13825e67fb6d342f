//! The `authority` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::limits::{MAX_AUTHORITY_KEYS, MAX_REVOKED, MAX_TEXT_BYTES};
use crate::catalog::{FieldError, HttpUrl, KindMetadata, Resource};
use crate::clock::UnixMillis;
use crate::x509::{Certificate, RevocationList};

/// A trusted certificate authority (CA) for SSH user certificates or TLS client certificates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Authority {
    /// The type of certificate that the CA signs.
    #[serde(rename = "type")]
    pub kind: AuthorityKind,
    /// SSH: the CA's public keys as `algorithm base64`; several during a key rotation.
    #[schemars(length(max = MAX_AUTHORITY_KEYS), extend("x-verbatim" = true))]
    pub keys: Vec<String>,
    /// SSH: serial numbers of revoked certificates.
    #[schemars(length(max = MAX_REVOKED))]
    pub revoked_serials: Vec<u64>,
    /// SSH: key IDs of revoked certificates.
    #[schemars(length(max = MAX_REVOKED), inner(length(min = 1, max = MAX_TEXT_BYTES)))]
    pub revoked_ids: Vec<String>,
    /// SSH: fingerprints (`SHA256:...`) of revoked keys.
    #[schemars(length(max = MAX_REVOKED), inner(length(max = MAX_TEXT_BYTES)))]
    pub revoked_keys: Vec<String>,
    /// TLS: the CA's certificates; several during a key rotation.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(skip)]
    pub certificates: Vec<Certificate>,
    /// TLS: certificate revocation lists (CRLs), at most one per issuer.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(skip)]
    pub crls: Vec<RevocationList>,
    /// TLS: accept client certificates even when a CRL is past its next update time.
    pub allow_stale_crl: bool,
    /// TLS: an `http://` or `https://` URL from which the CRL is fetched every hour. CRLs are signed, so plain HTTP is safe.
    #[schemars(length(max = MAX_TEXT_BYTES), extend("pattern" = "^https?://"))]
    pub crl_url: Option<HttpUrl>,
}

/// The type of certificate that a CA signs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AuthorityKind {
    /// OpenSSH user certificates.
    #[default]
    SshUser,
    /// TLS client certificates.
    TlsClient,
}

impl AuthorityKind {
    /// Returns the name used in the API and in messages.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::SshUser => "ssh-user",
            Self::TlsClient => "tls-client",
        }
    }
}

impl Resource for Authority {
    const METADATA: KindMetadata = KindMetadata {
        command: "certificate authority",
        is_credential: true,
        columns: &[
            ("NAME", "name"),
            ("TYPE", "spec.type"),
            ("KEYS", "keys"),
            ("CERTIFICATES", "spec.certificate_summaries"),
            ("CRLS", "spec.crl_summaries"),
            ("REVOKED", "revoked"),
        ],
        example: "\
Examples:
  argosy certificate authority create staff --key-file user_ca.pub
  argosy service set sftp --user-authority staff

  argosy certificate authority create partners --type tls-client --certificate-file ca.pem --crl-file ca.crl
  argosy service set ftps --client-certificates required --tls-authority partners",
        ..KindMetadata::new("authority", "authorities", "Manage trusted certificate authorities")
    };

    fn validate(&mut self) -> Result<(), FieldError> {
        let inapplicable: &[(&str, bool)] = match self.kind {
            AuthorityKind::SshUser => &[
                ("allow_stale_crl", self.allow_stale_crl),
                ("crl_url", self.crl_url.is_some()),
            ],
            AuthorityKind::TlsClient => &[
                ("keys", !self.keys.is_empty()),
                ("revoked_serials", !self.revoked_serials.is_empty()),
                ("revoked_ids", !self.revoked_ids.is_empty()),
                ("revoked_keys", !self.revoked_keys.is_empty()),
            ],
        };
        if let Some((field, _)) = inapplicable.iter().find(|(_, is_set)| *is_set) {
            let reason = format!("does not apply to the type `{}`", self.kind.as_str());
            return Err(FieldError::new(field, reason));
        }
        if let Some(index) = self.revoked_keys.iter().position(|key| !key.starts_with("SHA256:")) {
            let reason = "must be a fingerprint such as `SHA256:...`";
            return Err(FieldError::new(format!("revoked_keys[{index}]"), reason));
        }
        Ok(())
    }
}

impl Authority {
    /// Creates a CA for OpenSSH user certificates.
    pub fn ssh_user(keys: Vec<String>) -> Self {
        Self {
            keys,
            ..Self::default()
        }
    }

    /// Creates a CA for TLS client certificates.
    pub fn tls_client(certificates: Vec<Certificate>, crls: Vec<RevocationList>) -> Self {
        Self {
            kind: AuthorityKind::TlsClient,
            certificates,
            crls,
            ..Self::default()
        }
    }

    /// Returns the issuer (in DER) and next update time of each CRL, unless stale CRLs are allowed.
    pub fn crl_deadlines(&self) -> impl Iterator<Item = (&[u8], UnixMillis)> {
        let strict = (!self.allow_stale_crl).then_some(&self.crls);
        let metadata = strict.into_iter().flatten().filter_map(RevocationList::metadata);
        metadata.filter_map(|crl| Some((crl.issuer_der.as_slice(), crl.next_update?)))
    }
}
