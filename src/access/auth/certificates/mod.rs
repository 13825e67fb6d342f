//! Validation of OpenSSH user certificates, at login and for the lifetime of the session.
//!
//! russh has already verified that the client holds the certified key and that the CA signed the certificate. The
//! catalog defines which CAs a service trusts and which certificates are revoked.
//!
//! A certificate without principals is rejected, because it would be valid for any account. The critical option
//! `source-address` is enforced. `force-command` is rejected: the server runs no commands, and ignoring the option
//! would grant more than the CA intended. All other critical options are rejected, as PROTOCOL.certkeys requires for
//! unknown options. Extensions are ignored, because they only permit features that the server does not offer.

use std::net::IpAddr;

use argosy_crypto::keys::{self, SshKeyError};
use argosy_model::catalog::{Account, Authority, AuthorityKind, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_session::CertifiedKey;
use argosy_util::error::explained;
use ipnet::IpNet;
use russh::keys::ssh_key::certificate::CertType;
use russh::keys::{Algorithm, Certificate, HashAlg, PublicKey};

use super::AuthError;
use super::limits::{MAX_CERTIFICATE_PRINCIPALS, MAX_CERTIFICATE_TEXT_BYTES, MAX_LOGGED_PRINCIPALS};

/// An unacceptable signature on an OpenSSH certificate. The message follows a field name.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum SshSignatureError {
    #[error("is signed with {0}, which is too weak")]
    #[hint("use Ed25519, ECDSA, or RSA with SHA-2")]
    WeakAlgorithm(Algorithm),
    #[error("is signed by a weak CA key: {0}")]
    WeakAuthority(#[source] SshKeyError),
    #[error("is not signed by the CA key that it contains")]
    Invalid,
}

/// Extracts the fields needed to validate a session. Rejects certificates that cannot be valid for any account or
/// service.
pub(super) fn parse(certificate: &Certificate) -> Result<CertifiedKey, AuthError> {
    if certificate.cert_type() != CertType::User {
        return Err(AuthError::HostCertificate);
    }
    verify_ca_signature(certificate).map_err(AuthError::CertificateSignature)?;

    let key = PublicKey::new(certificate.public_key().clone(), "");
    keys::validate(&key, false).map_err(AuthError::CertificateKey)?;

    let principals = certificate.valid_principals();
    if principals.is_empty() {
        return Err(AuthError::NoPrincipal);
    }
    let too_long = |text: &str| text.len() > MAX_CERTIFICATE_TEXT_BYTES;
    if principals.len() > MAX_CERTIFICATE_PRINCIPALS
        || principals.iter().any(|principal| too_long(principal))
        || too_long(certificate.key_id())
    {
        return Err(AuthError::CertificateTooLarge);
    }

    Ok(CertifiedKey {
        authority_key: keys::validate(&PublicKey::new(certificate.signature_key().clone(), ""), false)?,
        serial: certificate.serial(),
        key_id: certificate.key_id().to_owned(),
        fingerprint: key.fingerprint(HashAlg::Sha256).to_string(),
        principals: principals.to_vec(),
        // A start time that is out of range is never reached.
        valid_after: timestamp_from_seconds(certificate.valid_after()).unwrap_or(UnixMillis(i64::MAX)),
        valid_before: timestamp_from_seconds(certificate.valid_before()),
        allowed_networks: parse_critical_options(certificate)?,
    })
}

/// Verifies the CA's signature, and rejects weak signature algorithms and weak CA keys.
pub(super) fn verify_ca_signature(certificate: &Certificate) -> Result<(), SshSignatureError> {
    let algorithm = certificate.signature().algorithm();
    let weak = matches!(
        algorithm,
        Algorithm::Dsa | Algorithm::Other(_) | Algorithm::Rsa { hash: None }
    );
    if weak {
        return Err(SshSignatureError::WeakAlgorithm(algorithm));
    }
    keys::validate(&PublicKey::new(certificate.signature_key().clone(), ""), false)
        .map_err(SshSignatureError::WeakAuthority)?;
    certificate.verify_signature().map_err(|_| SshSignatureError::Invalid)
}

/// Converts a certificate timestamp in seconds. Returns `None` if it is out of range, which is how the format encodes
/// "forever".
pub(super) fn timestamp_from_seconds(seconds: u64) -> Option<UnixMillis> {
    let millis = seconds.checked_mul(1000)?;
    i64::try_from(millis).ok().map(UnixMillis)
}

/// Returns the networks of the `source-address` option, if present. Rejects all other critical options.
fn parse_critical_options(certificate: &Certificate) -> Result<Option<Vec<IpNet>>, AuthError> {
    let mut sources = None;
    for (option, value) in certificate.critical_options().iter() {
        match option.as_str() {
            "source-address" => {
                let network = |text: &str| {
                    let text = text.trim();
                    text.parse::<IpNet>()
                        .or_else(|_| text.parse::<IpAddr>().map(IpNet::from))
                        .ok()
                };
                let networks: Option<Vec<IpNet>> = value.split(',').map(network).collect();

                sources = Some(networks.ok_or(AuthError::InvalidSourceAddress)?);
            }
            "force-command" => {
                return Err(AuthError::ForcedCommand);
            }
            other => {
                let sanitized = super::sanitize_for_log(other);
                return Err(AuthError::UnknownCriticalOption(sanitized));
            }
        }
    }
    Ok(sources)
}

/// Checks that the certificate authenticates the account on `service`, from `client_ip` at `now`.
///
/// Succeeds if the service no longer exists; the caller must check for that separately.
pub(super) fn validate(
    view: &View,
    service: &Name,
    account: (&Name, &Account),
    certified: &CertifiedKey,
    (client_ip, now): (IpAddr, UnixMillis),
) -> Result<(), AuthError> {
    let Some(service) = view.services.get(service) else {
        return Ok(());
    };

    let trusted = service.spec.user_authorities.iter();
    let mut signers = trusted
        .filter_map(|name| view.authorities.get(name.name()).map(|object| &object.spec))
        .filter(|authority| {
            authority.kind == AuthorityKind::SshUser && authority.keys.contains(&certified.authority_key)
        })
        .peekable();
    if signers.peek().is_none() {
        return Err(AuthError::UntrustedAuthority);
    }

    for authority in signers {
        check_not_revoked(authority, certified)?;
    }

    if now < certified.valid_after {
        return Err(AuthError::CertificateNotYetValid);
    }
    if certified.valid_before.is_some_and(|expires_at| expires_at <= now) {
        return Err(AuthError::CertificateExpired);
    }

    let (name, account) = account;
    let mut accepted = account.principals_of(name);
    if !accepted.any(|principal| certified.principals.contains(&principal)) {
        return Err(AuthError::WrongPrincipal(principal_mismatch_message(
            name, account, certified,
        )));
    }

    let client_ip = client_ip.to_canonical();
    let inside = |networks: &Vec<IpNet>| networks.iter().any(|network| network.contains(&client_ip));
    if !certified.allowed_networks.as_ref().is_none_or(inside) {
        return Err(AuthError::CertificateNetwork(client_ip));
    }

    Ok(())
}

/// Builds the error message for a certificate that lists none of the account's principals.
fn principal_mismatch_message(name: &Name, account: &Account, certified: &CertifiedKey) -> String {
    let principals = certified.principals.iter().take(MAX_LOGGED_PRINCIPALS);
    let principals: Vec<_> = principals.map(|principal| super::sanitize_for_log(principal)).collect();
    let alternative = match account.principals_of(name).next() {
        Some(expected) => format!(", or issue a certificate for `{expected}`"),
        None => String::new(),
    };
    format!(
        "the certificate is for other principals ({}); add one of them to the account's `principals`{alternative}",
        principals.join(", ")
    )
}

fn check_not_revoked(authority: &Authority, certified: &CertifiedKey) -> Result<(), AuthError> {
    let attribute = if authority.revoked_serials.contains(&certified.serial) {
        "serial number"
    } else if authority.revoked_ids.contains(&certified.key_id) {
        "key ID"
    } else if authority.revoked_keys.contains(&certified.fingerprint) {
        "key"
    } else {
        return Ok(());
    };
    Err(AuthError::SshCertificateRevoked(attribute))
}

#[cfg(test)]
mod tests;
