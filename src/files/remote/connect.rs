//! Connections to a server, with the steps and errors of a remote storage.

use std::sync::Arc;
use std::time::Duration;

use argosy_net::dial::{self, DialError, Dialer, Stream};
use argosy_util::connection;
use argosy_util::crypto::sha256;
use argosy_util::error::{Explain, Message};
use rustls::ClientConfig;
use tokio_rustls::client::TlsStream;

use crate::client::{Observer, RemoteError, Step, printable};

impl From<DialError> for RemoteError {
    fn from(error: DialError) -> Self {
        match error {
            DialError::ProxyLogin => Self::LoginRefused(error.explain()),
            DialError::TooLong | DialError::NotAllowed(_) => Self::Settings(error.explain()),
            _ => Self::Unreachable(error.explain()),
        }
    }
}

/// Performs a TLS handshake on `stream` and verifies the certificate of `host`.
pub async fn start_tls<S: Stream>(
    dialer: &Dialer,
    stream: S,
    config: Arc<ClientConfig>,
    host: &str,
    observer: &Observer,
) -> Result<TlsStream<S>, RemoteError> {
    let handshake = async {
        let result = dial::start_tls(&config.into(), host, stream).await;
        result.map_err(|error| tls_error(error, observer))
    };
    let stream = within(dialer.timeout, "the TLS handshake", handshake).await?;
    report_handshake(stream.get_ref().1, observer);
    Ok(stream)
}

pub(crate) fn report_handshake(session: &rustls::ClientConnection, observer: &Observer) {
    if let (Some(version), Some([certificate, ..])) = (session.protocol_version(), session.peer_certificates()) {
        observer(Step::Tls {
            version: format!("{version:?}"),
            fingerprint: hex::encode(sha256(certificate)),
        });
    }
}

/// Converts the failure of a handshake, and reports a certificate that could be pinned.
pub(crate) fn tls_error(error: std::io::Error, observer: &Observer) -> RemoteError {
    let message = printable(error.to_string().as_bytes());
    if let Some(certificate) = connection::untrusted_certificate(&error) {
        observer(Step::UntrustedCertificate {
            fingerprint: certificate.fingerprint.clone(),
        });
        let pin = "verify the fingerprint with the server's operator and add it to `tls.pinned_certificates`";
        let hint = match certificate.cause {
            Some(_) => format!("check the host name, set `tls.ca_certificates` for a private CA, or {pin}"),
            None => pin.to_owned(),
        };
        return RemoteError::Untrusted(Message::hinted(message, hint));
    }

    match connection::tls_cause(&error) {
        Some(rustls::Error::InvalidCertificate(_)) => RemoteError::Untrusted(Message::new(message)),
        Some(_) => RemoteError::Protocol(Message::new(format!("the TLS handshake failed: {message}"))),
        None if error.kind() == std::io::ErrorKind::InvalidInput => RemoteError::Settings(Message::new(message)),
        None => error.into(),
    }
}

/// Returns an observer that ignores all steps.
pub fn unobserved() -> Observer {
    Arc::new(|_| {})
}

/// Limits `work` to `timeout`. `awaited` completes the message "timed out waiting for ...".
pub async fn within<T>(
    timeout: Duration,
    awaited: &str,
    work: impl Future<Output = Result<T, RemoteError>>,
) -> Result<T, RemoteError> {
    let result = tokio::time::timeout(timeout, work).await;
    result.map_err(|_| {
        RemoteError::Unreachable(Message::new(format!(
            "timed out after {timeout:?} waiting for {awaited}"
        )))
    })?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refused_proxy_login_delays_further_logins() {
        assert!(matches!(DialError::ProxyLogin.into(), RemoteError::LoginRefused(_)));
        assert!(matches!(
            DialError::ProxyProtocol("HTTP").into(),
            RemoteError::Unreachable(_)
        ));
    }
}
