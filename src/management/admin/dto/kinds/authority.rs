//! Parses and verifies the keys, certificates and CRLs of a certificate authority.

use argosy_api::Problem;
use argosy_api::kinds::authority::{CertificateSummary, CrlSummary, Output, Pem};
use argosy_crypto::certificates::limits::MAX_TOTAL_CRL_BYTES;
use argosy_crypto::certificates::{chain, check_key_strength, pem};
use argosy_crypto::keys::parse_public_key;
use argosy_model::catalog::limits::MAX_AUTHORITY_KEYS;
use argosy_model::catalog::{Authority, AuthorityKind};
use argosy_model::x509::{Certificate, CertificateMetadata, CrlMetadata, KeyKind, RevocationList};
use argosy_net::tls;
use argosy_net::tls::crl::check_crl;
use argosy_util::error::Message;

use crate::dto::{Extension, Request};

impl Extension for Authority {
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
                return Err(request.invalid(field, "is not allowed for the type `ssh-user`"));
            }
        }

        if authority.keys.is_empty() {
            return Err(request.invalid(
                "keys",
                Message::hinted("is empty", "give the CA's public key, one line as in a `.pub` file"),
            ));
        }

        for (index, key) in authority.keys.iter_mut().enumerate() {
            let invalid =
                |error| request.invalid(&format!("keys[{index}]"), Message::caused("is not acceptable", &error));
            *key = parse_public_key(key).map_err(invalid)?.0;
        }

        Ok(authority)
    }

    fn output(&self) -> Output {
        let certificate = |metadata: &CertificateMetadata| CertificateSummary {
            subject: metadata.subject.clone(),
            fingerprint: hex::encode(metadata.fingerprint),
            not_after: metadata.not_after,
        };
        let crl = |metadata: &CrlMetadata| CrlSummary {
            issuer: metadata.issuer.clone(),
            number: metadata.number.as_ref().map(hex::encode),
            this_update: metadata.this_update,
            next_update: metadata.next_update,
            revoked: metadata.serials.len(),
        };

        let certificates = self.certificates.iter();
        let crls = self.crls.iter();
        Output {
            certificate_summaries: certificates
                .clone()
                .filter_map(Certificate::metadata)
                .map(certificate)
                .collect(),
            crl_summaries: crls.clone().filter_map(RevocationList::metadata).map(crl).collect(),
            pem: Pem {
                certificates: certificates
                    .map(|certificate| pem::encode("CERTIFICATE", certificate.der()))
                    .collect(),
                crls: crls.map(|crl| pem::encode("X509 CRL", crl.der())).collect(),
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
        for certificate in pem::parse_certificates(text).map_err(|error| request.invalid(&field, error))? {
            if !current.is_some_and(|current| current.certificates.contains(&certificate)) {
                check_ca(&certificate, &field, request)?;
            }
            if !certificates.contains(&certificate) {
                certificates.push(certificate);
            }
        }
    }

    let reason = match certificates.len() {
        0 => Message::hinted("is empty", "provide the CA certificate in PEM format"),
        1..=MAX_AUTHORITY_KEYS => return Ok(certificates),
        count => Message::new(format!(
            "has {count} certificates, over the limit of {MAX_AUTHORITY_KEYS}"
        )),
    };
    Err(request.invalid("certificates", reason))
}

/// Checks that a certificate is a CA's, has a strong key, and is valid now unless expired ones are accepted.
fn check_ca(certificate: &Certificate, field: &str, request: &Request<'_>) -> Result<(), Problem> {
    let invalid = |reason: String| request.invalid(field, reason);
    let metadata = certificate
        .metadata()
        .ok_or_else(|| invalid("cannot be read".to_owned()))?;
    let subject = &metadata.subject;
    if !metadata.is_ca {
        return Err(invalid(format!(
            "is not a CA certificate ({subject}), so it cannot sign other certificates"
        )));
    }
    if let Some(now) = request.context.valid_at {
        chain::check_validity(metadata, now)
            .map_err(|error| invalid(format!("cannot be trusted: {subject} {error}")))?;
    }
    if let kind @ KeyKind::Rsa(_) = KeyKind::from_spki(&metadata.spki) {
        check_key_strength(kind)
            .map_err(|error| request.invalid(field, Message::about("cannot be trusted: its key", &error)))?;
    }
    // A certificate that rustls rejects would break every handshake of the service.
    tls::check_ca_certificate(certificate).map_err(|error| request.invalid(field, error))
}

fn parse_crls(
    texts: &[String],
    authority: &Authority,
    current: Option<&Authority>,
    request: &Request<'_>,
) -> Result<Vec<RevocationList>, Problem> {
    let fresh_at = if authority.allow_stale_crl {
        None
    } else {
        request.context.valid_at
    };

    let mut crls: Vec<RevocationList> = Vec::new();
    for (index, text) in texts.iter().enumerate() {
        let field = format!("crls[{index}]");
        let crl = pem::parse_crl(text).map_err(|error| request.invalid(&field, error))?;
        check_crl(&crl, &authority.certificates, current, fresh_at).map_err(|error| request.invalid(&field, error))?;

        let mut earlier = crls.iter().filter_map(RevocationList::metadata);
        if let Some(metadata) = crl
            .metadata()
            .filter(|metadata| earlier.any(|other| other.issuer_der == metadata.issuer_der))
        {
            let reason = Message::hinted(
                format!("has two CRLs from {}", metadata.issuer),
                "provide only the newest, or use one authority per key if each key has its own CRL",
            );
            return Err(request.invalid("crls", reason));
        }

        crls.push(crl);
    }

    let bytes: usize = crls.iter().map(|crl| crl.der().len()).sum();
    if bytes > MAX_TOTAL_CRL_BYTES {
        let reason = format!("has {bytes} bytes in total, over the limit of {MAX_TOTAL_CRL_BYTES}");
        return Err(request.invalid("crls", reason));
    }

    Ok(crls)
}
