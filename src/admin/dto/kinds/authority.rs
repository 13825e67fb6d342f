//! Parses and verifies the keys, certificates and CRLs of a certificate authority.

use argosy_auth::parse_public_key;
use argosy_model::catalog::limits::AUTHORITY_KEYS_MAX;
use argosy_model::catalog::{Authority, AuthorityKind};
use argosy_model::clock::UnixMillis;
use argosy_model::x509::{Certificate, Facts, KeyKind, RevocationFacts, RevocationList, is_signed_by};
use argosy_net::tls;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::certificates::limits::REVOCATIONS_BYTES_MAX;
use crate::certificates::{chain, pem, strong};
use crate::dto::{Extension, Request};
use crate::problem::Problem;

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(in crate::dto) struct Pem {
    /// TLS: the CA's certificates in PEM format; several during a key rotation.
    #[schemars(length(max = AUTHORITY_KEYS_MAX), extend("x-verbatim" = true, "x-flag" = false))]
    certificates: Vec<String>,
    /// TLS: certificate revocation lists in PEM format or as DER in base64, at most one per issuer.
    #[schemars(length(max = AUTHORITY_KEYS_MAX), extend("x-verbatim" = true, "x-flag" = false))]
    crls: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
pub(in crate::dto) struct Output {
    #[serde(flatten)]
    pem: Pem,
    /// A summary of each certificate.
    certificate_facts: Vec<CertificateSummary>,
    /// A summary of each CRL.
    revocation_facts: Vec<CrlSummary>,
}

#[derive(Serialize, JsonSchema)]
struct CertificateSummary {
    subject: String,
    fingerprint: String,
    not_after: UnixMillis,
}

#[derive(Serialize, JsonSchema)]
struct CrlSummary {
    issuer: String,
    number: Option<String>,
    this_update: UnixMillis,
    next_update: Option<UnixMillis>,
    /// The number of revoked certificates.
    revoked: usize,
}

impl Extension for Authority {
    type Input = Pem;
    type Output = Output;

    fn build(input: Pem, request: &mut Request<'_>) -> Result<Self, Problem> {
        let mut authority: Self = request.parse()?;
        if authority.kind == AuthorityKind::TlsClient {
            let current = request.context.view.authorities.get(&request.key.name);
            let current = current.map(|object| &object.spec);
            authority.certificates = parse_certificates(&input.certificates, current, request)?;
            authority.crls = parse_crls(&input.crls, &authority, current, request)?;
            return Ok(authority);
        }
        for (field, values) in [("certificates", &input.certificates), ("crls", &input.crls)] {
            if !values.is_empty() {
                return Err(request.invalid(field, "is not for the kind `ssh-user`"));
            }
        }
        if authority.keys.is_empty() {
            return Err(request.invalid(
                "keys",
                "is empty; give the CA's public key, one line as in a `.pub` file",
            ));
        }
        for (index, key) in authority.keys.iter_mut().enumerate() {
            let invalid = |error| request.invalid(&format!("keys[{index}]"), format!("is not acceptable: {error}"));
            *key = parse_public_key(key).map_err(invalid)?.0;
        }
        Ok(authority)
    }

    fn output(&self) -> Output {
        let certificate = |facts: &Facts| CertificateSummary {
            subject: facts.subject.clone(),
            fingerprint: hex::encode(facts.fingerprint),
            not_after: facts.not_after,
        };
        let crl = |facts: &RevocationFacts| CrlSummary {
            issuer: facts.issuer.clone(),
            number: facts.number.as_ref().map(hex::encode),
            this_update: facts.this_update,
            next_update: facts.next_update,
            revoked: facts.serials.len(),
        };
        let (certificates, crls) = (self.certificates.iter(), self.crls.iter());
        Output {
            certificate_facts: certificates
                .clone()
                .filter_map(Certificate::facts)
                .map(certificate)
                .collect(),
            revocation_facts: crls.clone().filter_map(RevocationList::facts).map(crl).collect(),
            pem: Pem {
                certificates: certificates.map(|one| pem::write("CERTIFICATE", one.der())).collect(),
                crls: crls.map(|crl| pem::write("X509 CRL", crl.der())).collect(),
            },
        }
    }
}

fn parse_certificates(
    texts: &[String],
    current: Option<&Authority>,
    request: &Request<'_>,
) -> Result<Vec<Certificate>, Problem> {
    let mut certificates = Vec::new();
    for (index, text) in texts.iter().enumerate() {
        let field = format!("certificates[{index}]");
        for certificate in pem::certificates(text).map_err(|error| request.invalid(&field, error))? {
            if !current.is_some_and(|current| current.certificates.contains(&certificate)) {
                check_ca(&certificate, &field, request)?;
            }
            if !certificates.contains(&certificate) {
                certificates.push(certificate);
            }
        }
    }
    let reason = match certificates.len() {
        0 => "is empty; give the authority's certificate in PEM form".to_owned(),
        1..=AUTHORITY_KEYS_MAX => return Ok(certificates),
        count => format!("has {count} certificates, over the limit of {AUTHORITY_KEYS_MAX}"),
    };
    Err(request.invalid("certificates", reason))
}

/// Checks that a certificate is a CA's, has a strong key, and is valid now unless expired ones are accepted.
fn check_ca(certificate: &Certificate, field: &str, request: &Request<'_>) -> Result<(), Problem> {
    let invalid = |reason: String| request.invalid(field, reason);
    let facts = certificate
        .facts()
        .ok_or_else(|| invalid("cannot be read".to_owned()))?;
    let subject = &facts.subject;
    if !facts.is_ca {
        return Err(invalid(format!(
            "is not a CA certificate ({subject}): it may not sign others"
        )));
    }
    if let Some(now) = request.context.valid_at {
        chain::in_force(facts, now).map_err(|error| invalid(format!("cannot be trusted: {subject} {error}")))?;
    }
    if let kind @ KeyKind::Rsa(_) = KeyKind::of(&facts.spki) {
        strong(kind).map_err(|error| invalid(format!("cannot be trusted: its key {error}")))?;
    }
    // A certificate that rustls rejects would break every handshake of the service.
    tls::takes_authority(certificate).map_err(|error| request.invalid(field, error))
}

fn parse_crls(
    texts: &[String],
    authority: &Authority,
    current: Option<&Authority>,
    request: &Request<'_>,
) -> Result<Vec<RevocationList>, Problem> {
    let fresh_at = request.context.valid_at.filter(|_| !authority.allow_stale_crl);
    let mut crls: Vec<RevocationList> = Vec::new();
    for (index, text) in texts.iter().enumerate() {
        let field = format!("crls[{index}]");
        let crl = pem::revocation_list(text).map_err(|error| request.invalid(&field, error))?;
        check_crl(&crl, &authority.certificates, current, fresh_at).map_err(|error| request.invalid(&field, error))?;
        let mut earlier = crls.iter().filter_map(RevocationList::facts);
        if let Some(facts) = crl
            .facts()
            .filter(|facts| earlier.any(|other| other.issuer_der == facts.issuer_der))
        {
            let reason = format!(
                "has two lists of {}; give only the newest, or use one authority per key if each key has its own list",
                facts.issuer
            );
            return Err(request.invalid("crls", reason));
        }
        crls.push(crl);
    }
    let bytes: usize = crls.iter().map(|crl| crl.der().len()).sum();
    if bytes > REVOCATIONS_BYTES_MAX {
        let reason = format!("has {bytes} bytes in all, over the limit of {REVOCATIONS_BYTES_MAX}");
        return Err(request.invalid("crls", reason));
    }
    Ok(crls)
}

/// Why a CRL is rejected. The message is a clause that follows the name of the CRL.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum CrlError {
    #[error("cannot be read")]
    Unreadable,
    #[error("is of {issuer}, which is none of the authority's certificates")]
    UnknownIssuer { issuer: String },
    #[error("is not signed by {issuer}, which it names as its issuer")]
    BadSignature { issuer: String },
    #[error(
        "is older than the current one (issued at {}, the current one at {}); it would take revocations back",
        issued.to_rfc3339(),
        current.to_rfc3339()
    )]
    Older { issued: UnixMillis, current: UnixMillis },
    #[error("is stale: a newer one was due at {}; fetch that, or set `allow_stale_crl`", due.to_rfc3339())]
    Stale { due: UnixMillis },
    #[error(transparent)]
    Unusable(Box<dyn std::error::Error + Send + Sync>),
}

/// Checks that a CRL is signed by one of `certificates`, is no older than the issuer's CRL in `current`, and is not
/// stale at `fresh_at`.
pub fn check_crl(
    crl: &RevocationList,
    certificates: &[Certificate],
    current: Option<&Authority>,
    fresh_at: Option<UnixMillis>,
) -> Result<(), CrlError> {
    let facts = crl.facts().ok_or(CrlError::Unreadable)?;
    let issuer = facts.issuer.clone();
    let signers = certificates.iter().filter_map(Certificate::facts);
    let mut signers = signers
        .filter(|signer| signer.subject_der == facts.issuer_der)
        .peekable();
    if signers.peek().is_none() {
        return Err(CrlError::UnknownIssuer { issuer });
    }
    if !signers.any(|signer| is_signed_by(crl.der(), &signer.spki).is_ok()) {
        return Err(CrlError::BadSignature { issuer });
    }
    let stored = current.map_or(&[][..], |current| &current.crls);
    if stored.contains(crl) {
        return Ok(());
    }
    let mut stored = stored.iter().filter_map(RevocationList::facts);
    if let Some(stored) = stored.find(|stored| stored.issuer_der == facts.issuer_der)
        && stored.is_newer_than(facts)
    {
        let (issued, current) = (facts.this_update, stored.this_update);
        return Err(CrlError::Older { issued, current });
    }
    if let Some(due) = facts.next_update.filter(|due| fresh_at.is_some_and(|now| *due < now)) {
        return Err(CrlError::Stale { due });
    }
    tls::takes_list(certificates, crl).map_err(|error| CrlError::Unusable(error.into()))
}
