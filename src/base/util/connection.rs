//! Describes why a connection failed, where the libraries would show their internal names.

use std::error::Error;
use std::io;

use rustls::{CertificateError, InvalidMessage};

use crate::error::root_cause;

/// Returns the TLS error among the causes of `error`.
pub fn tls_cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    if let Some(tls) = error.downcast_ref() {
        return Some(tls);
    }
    match error.downcast_ref::<io::Error>() {
        // The source of an I/O error skips the error that it wraps.
        Some(wrapper) => tls_cause(wrapper.get_ref()?),
        None => tls_cause(error.source()?),
    }
}

/// A server's certificate that was rejected, but could be pinned.
#[derive(Debug, thiserror::Error)]
#[error("{} (its SHA-256 fingerprint is {fingerprint})", describe_distrust(.cause))]
pub struct UntrustedCertificate {
    /// SHA-256 of the certificate in hexadecimal.
    pub fingerprint: String,
    /// Why no CA verifies it. `None` if other certificates are pinned.
    pub cause: Option<CertificateError>,
}

fn describe_distrust(cause: &Option<CertificateError>) -> String {
    match cause {
        Some(cause) => describe_certificate(cause),
        None => "not pinned".to_owned(),
    }
}

/// Returns the certificate whose rejection has caused `error`, if it could be pinned.
pub fn untrusted_certificate<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a UntrustedCertificate> {
    match tls_cause(error)? {
        rustls::Error::InvalidCertificate(CertificateError::Other(other)) => other.0.downcast_ref(),
        _ => None,
    }
}

/// Returns whether a TLS handshake has failed because the peer's certificate was rejected.
pub fn is_untrusted(error: &(dyn Error + 'static)) -> bool {
    matches!(tls_cause(error), Some(rustls::Error::InvalidCertificate(_)))
}

/// Returns whether the peer has answered a TLS handshake in another protocol.
pub fn is_not_tls(error: &(dyn Error + 'static)) -> bool {
    tls_cause(error) == Some(&InvalidMessage::InvalidContentType.into())
}

/// Describes the innermost cause of the failure of a connection.
pub fn describe(error: &(dyn Error + 'static)) -> String {
    if let Some(tls) = tls_cause(error) {
        return describe_tls(tls);
    }
    let cause = root_cause(error);
    match cause.downcast_ref().map(io::Error::kind) {
        Some(io::ErrorKind::UnexpectedEof) => "the peer closed the connection".to_owned(),
        _ => cause.to_string(),
    }
}

/// Gives `error` the message of [`describe`], and keeps its kind and its cause.
pub fn described(error: io::Error) -> io::Error {
    #[derive(Debug, thiserror::Error)]
    #[error("{}", describe(.0))]
    struct Described(#[source] io::Error);

    io::Error::new(error.kind(), Described(error))
}

fn describe_tls(error: &rustls::Error) -> String {
    use rustls::Error::*;
    match error {
        InvalidCertificate(error) => format!("invalid peer certificate: {}", describe_certificate(error)),
        _ if is_not_tls(error) => "the peer does not use TLS".to_owned(),
        InvalidMessage(_) => "the peer sent a malformed TLS message".to_owned(),
        InappropriateMessage { .. } | InappropriateHandshakeMessage { .. } => {
            "the peer sent an unexpected TLS message".to_owned()
        }
        AlertReceived(alert) => format!("the peer sent the TLS alert \"{}\"", words(alert)),
        PeerIncompatible(reason) => format!("the peer is incompatible: {}", words(reason)),
        PeerMisbehaved(reason) => format!("the peer violates the TLS protocol: {}", words(reason)),
        other => other.to_string(),
    }
}

fn describe_certificate(error: &CertificateError) -> String {
    use CertificateError::*;
    match error {
        // rustls has sentences for these, with the times or names.
        ExpiredContext { .. } | NotValidYetContext { .. } | NotValidForNameContext { .. } => error.to_string(),
        Other(other) if other.0.is::<UntrustedCertificate>() => other.0.to_string(),
        Other(other) => words(&other.0),
        _ => words(error),
    }
}

/// Spells the name of a variant in words, without its fields. rustls has hundreds of reasons that have no other text.
pub fn words(variant: &dyn std::fmt::Debug) -> String {
    let mut text = String::new();
    let mut previous = 'A';
    for character in format!("{variant:?}").chars().take_while(char::is_ascii_alphanumeric) {
        if character.is_ascii_uppercase() && !previous.is_ascii_uppercase() {
            text.push(' ');
        }
        text.push(character.to_ascii_lowercase());
        previous = character;
    }
    text
}

#[cfg(test)]
mod tests {
    use rustls::{AlertDescription, PeerIncompatible};

    use super::*;

    #[test]
    fn failures_are_described_in_words() {
        let tls = |error: rustls::Error| io::Error::other(io::Error::new(io::ErrorKind::InvalidData, error));
        for (error, expected) in [
            (
                io::Error::new(io::ErrorKind::UnexpectedEof, "early eof"),
                "the peer closed the connection",
            ),
            (io::Error::other("no route"), "no route"),
            (
                tls(CertificateError::UnknownIssuer.into()),
                "invalid peer certificate: unknown issuer",
            ),
            (
                tls(InvalidMessage::InvalidContentType.into()),
                "the peer does not use TLS",
            ),
            (
                tls(rustls::Error::AlertReceived(AlertDescription::UnknownCA)),
                "the peer sent the TLS alert \"unknown ca\"",
            ),
            (
                tls(PeerIncompatible::NoCipherSuitesInCommon.into()),
                "the peer is incompatible: no cipher suites in common",
            ),
        ] {
            let cause = tls_cause(&error).cloned();
            let error = described(error);
            assert_eq!(error.to_string(), expected);
            assert_eq!(describe(&error), expected);
            assert_eq!(tls_cause(&error), cause.as_ref());
        }
    }
}
