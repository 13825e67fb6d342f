//! OpenSSH user certificates: whether one lets an account in, at login and for as long as its session lasts.
//!
//! russh has verified that the peer holds the certified key and that the authority signed. Which authorities a service
//! trusts, and what of theirs is revoked, is the catalog's.
//!
//! A certificate without principals would be anybody's: refused. Of the critical options `source-address` is kept;
//! `force-command` is refused: there is no command to force, and to ignore it would widen what the authority allowed.
//! Every other one is refused too, as the format demands of options that are not known (PROTOCOL.certkeys). Extensions
//! permit what is not offered here.

use std::net::IpAddr;

use argosy_model::catalog::{Account, Authority, AuthorityKind, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_session::CertifiedKey;
use ipnet::IpNet;
use russh::keys::ssh_key::certificate::CertType;
use russh::keys::{Algorithm, Certificate, HashAlg, PublicKey};

use super::AuthError;
use super::keys::{self, SshKeyError};
use super::limits::{CERTIFICATE_PRINCIPALS_MAX, CERTIFICATE_TEXT_BYTES_MAX, PRINCIPALS_TOLD_MAX};

/// An unacceptable signature on an OpenSSH certificate. The message follows a field name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum SshSignatureError {
    #[error("is signed with {0}, which is too weak; sign with Ed25519, ECDSA or RSA and SHA-2")]
    WeakAlgorithm(Algorithm),
    #[error("is signed by a weak authority: {0}")]
    WeakAuthority(#[source] SshKeyError),
    #[error("is not signed by the authority that it names")]
    Invalid,
}

/// Takes what a session is judged by out of a certificate, or says why it lets nobody in anywhere.
pub(super) fn read(certificate: &Certificate) -> Result<CertifiedKey, AuthError> {
    if certificate.cert_type() != CertType::User {
        return Err(AuthError::HostCertificate);
    }
    signed_well(certificate).map_err(AuthError::CertificateSignature)?;
    let key = PublicKey::new(certificate.public_key().clone(), "");
    keys::admit(&key, false).map_err(AuthError::CertificateKey)?;
    let principals = certificate.valid_principals();
    if principals.is_empty() {
        return Err(AuthError::NoPrincipal);
    }
    let too_long = |text: &str| text.len() > CERTIFICATE_TEXT_BYTES_MAX;
    if principals.len() > CERTIFICATE_PRINCIPALS_MAX
        || principals.iter().any(|principal| too_long(principal))
        || too_long(certificate.key_id())
    {
        return Err(AuthError::CertificateTooLarge);
    }
    Ok(CertifiedKey {
        authority_key: keys::admit(&PublicKey::new(certificate.signature_key().clone(), ""), false)?,
        serial: certificate.serial(),
        key_id: certificate.key_id().to_owned(),
        fingerprint: key.fingerprint(HashAlg::Sha256).to_string(),
        principals: principals.to_vec(),
        // What begins beyond all time never begins.
        valid_after: moment(certificate.valid_after()).unwrap_or(UnixMillis(i64::MAX)),
        valid_before: moment(certificate.valid_before()),
        sources: sources(certificate)?,
    })
}

/// Refuses a signature of the authority that is weak, or by a weak key, or wrong. A clause: `is signed ...`.
pub(super) fn signed_well(certificate: &Certificate) -> Result<(), SshSignatureError> {
    let algorithm = certificate.signature().algorithm();
    let weak = matches!(
        algorithm,
        Algorithm::Dsa | Algorithm::Other(_) | Algorithm::Rsa { hash: None }
    );
    if weak {
        return Err(SshSignatureError::WeakAlgorithm(algorithm));
    }
    keys::admit(&PublicKey::new(certificate.signature_key().clone(), ""), false)
        .map_err(SshSignatureError::WeakAuthority)?;
    certificate.verify_signature().map_err(|_| SshSignatureError::Invalid)
}

/// Seconds of a certificate as a moment; `None`: beyond all time, which the format uses for "without end".
pub(super) fn moment(seconds: u64) -> Option<UnixMillis> {
    let millis = seconds.checked_mul(1000)?;
    i64::try_from(millis).ok().map(UnixMillis)
}

/// The critical options, all of which must be understood.
fn sources(certificate: &Certificate) -> Result<Option<Vec<IpNet>>, AuthError> {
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
                let shown = super::shown_claim(other);
                return Err(AuthError::UnknownCriticalOption(shown));
            }
        }
    }
    Ok(sources)
}

/// Whether the certificate lets the account in through `service` from `from` at `now`. A service that is gone is no
/// reason here: whoever asks finds that out by itself.
pub(super) fn holds(
    view: &View,
    service: &Name,
    account: (&Name, &Account),
    certified: &CertifiedKey,
    (from, now): (IpAddr, UnixMillis),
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
        not_revoked(authority, certified)?;
    }
    if now < certified.valid_after {
        return Err(AuthError::CertificateNotYetValid);
    }
    if certified.valid_before.is_some_and(|end| end <= now) {
        return Err(AuthError::CertificateExpired);
    }
    let (name, account) = account;
    let admits = |principal: &String| {
        if account.principals.is_empty() {
            principal == name.as_str()
        } else {
            account.principals.contains(principal)
        }
    };
    if !certified.principals.iter().any(admits) {
        return Err(AuthError::WrongPrincipal(for_others(name, account, certified)));
    }
    let from = from.to_canonical();
    let inside = |networks: &Vec<IpNet>| networks.iter().any(|network| network.contains(&from));
    if !certified.sources.as_ref().is_none_or(inside) {
        return Err(AuthError::CertificateNetwork(from));
    }
    Ok(())
}

/// For whom the certificate is, and what would make it fit.
fn for_others(name: &Name, account: &Account, certified: &CertifiedKey) -> String {
    let principals = certified.principals.iter().take(PRINCIPALS_TOLD_MAX);
    let principals: Vec<_> = principals.map(|principal| super::shown_claim(principal)).collect();
    let own = account.principals.first().map_or(name.as_str(), String::as_str);
    format!(
        "the certificate is for other principals ({}); add one of them to the account's `principals`, or sign one for \
         `{own}`",
        principals.join(", ")
    )
}

fn not_revoked(authority: &Authority, certified: &CertifiedKey) -> Result<(), AuthError> {
    let what = if authority.revoked_serials.contains(&certified.serial) {
        "serial number"
    } else if authority.revoked_ids.contains(&certified.key_id) {
        "id"
    } else if authority.revoked_keys.contains(&certified.fingerprint) {
        "key"
    } else {
        return Ok(());
    };
    Err(AuthError::SshCertificateRevoked(what))
}

#[cfg(test)]
mod tests;
