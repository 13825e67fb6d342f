//! Answers the validation requests of an ACME CA: HTTP-01 (RFC 8555, section 8.3) and TLS-ALPN-01 (RFC 8737).
//!
//! While a challenge is pending, the listener looks at the first bytes of each connection before it admits the client.
//! A validation request is answered and its connection closed, so it never reaches the service, and is not subject to
//! its allowed networks, redirects or client certificates. Any other connection continues with the bytes already read.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rustls::server::Acceptor;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls_pki_types::PrivatePkcs8KeyDer;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::oneshot;
use tokio_rustls::server::StartHandshake;

use crate::limits::{ACME_REQUEST_TIMEOUT, MAX_ACME_INSPECTIONS, MAX_ACME_REQUEST_BYTES};

const HTTP_PREFIX: &[u8] = b"GET /.well-known/acme-challenge/";
const ALPN_PROTOCOL: &[u8] = b"acme-tls/1";
/// The first byte of a TLS handshake record.
const TLS_HANDSHAKE: u8 = 22;

/// The running inspections, oldest first. Dropping a sender ends its inspection.
static INSPECTIONS: Mutex<VecDeque<oneshot::Sender<()>>> = Mutex::new(VecDeque::new());

/// Registers an inspection, and returns a future that resolves when it must end.
///
/// At the limit, the oldest one ends. A CA sends its request at once, so idle connections cannot prevent a validation.
fn start_inspection() -> oneshot::Receiver<()> {
    let (sender, evicted) = oneshot::channel();
    let mut inspections = INSPECTIONS.lock();
    inspections.retain(|inspection| !inspection.is_closed());
    if inspections.len() >= MAX_ACME_INSPECTIONS {
        inspections.pop_front();
    }
    inspections.push_back(sender);
    evicted
}

/// A challenge that a CA is about to validate. It contains no secret.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Challenge {
    /// The DNS name to be validated, in lower case.
    pub name: String,
    /// The challenge's token, a dot, and the thumbprint of the account key.
    pub key_authorization: String,
}

/// A callback that returns the pending challenges. Called on every accept.
pub type ChallengeSource = Arc<dyn Fn() -> BoxFuture<'static, Vec<Challenge>> + Send + Sync>;

/// Answers the connection if it validates one of `challenges`, and returns whether it does.
///
/// `buffered` holds the bytes that have been read from `socket`, and grows.
pub(super) async fn answer<S>(socket: &mut S, buffered: &mut Vec<u8>, challenges: &[Challenge]) -> bool
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    if challenges.is_empty() {
        return false;
    }
    let mut evicted = start_inspection();
    let request = tokio::select! {
        request = tokio::time::timeout(ACME_REQUEST_TIMEOUT, read_request(socket, buffered, challenges)) => request,
        _ = &mut evicted => return false,
    };
    let Ok(Some((challenge, hello))) = request else {
        return false;
    };
    let result = tokio::select! {
        result = tokio::time::timeout(ACME_REQUEST_TIMEOUT, respond(socket, challenge, hello)) => result,
        _ = evicted => return true,
    };
    tracing::debug!(name = %challenge.name, ?result, "answered an ACME challenge");
    true
}

/// Reads a validation request. Returns its challenge and, for TLS-ALPN-01, the ClientHello.
async fn read_request<'c>(
    socket: &mut (impl AsyncRead + Unpin),
    buffered: &mut Vec<u8>,
    challenges: &'c [Challenge],
) -> Option<(&'c Challenge, Option<rustls::server::Accepted>)> {
    let mut acceptor = Acceptor::default();
    let mut parsed = 0;

    loop {
        if buffered.first() == Some(&TLS_HANDSHAKE) {
            while parsed < buffered.len() {
                parsed += acceptor
                    .read_tls(&mut &buffered[parsed..])
                    .ok()
                    .filter(|read| *read > 0)?;
                let Some(accepted) = acceptor.accept().ok()? else {
                    continue;
                };

                let hello = accepted.client_hello();
                let name = hello.server_name()?.to_ascii_lowercase();
                let is_validation = hello.alpn()?.eq([ALPN_PROTOCOL]);
                let challenge = challenges
                    .iter()
                    .find(|challenge| is_validation && challenge.name == name)?;
                return Some((challenge, Some(accepted)));
            }
        } else if let Some(rest) = buffered.strip_prefix(HTTP_PREFIX) {
            if rest.ends_with(b"\r\n\r\n") {
                let token = rest.split(|byte| *byte == b' ').next();
                let has_token =
                    |challenge: &&Challenge| challenge.key_authorization.split('.').next().map(str::as_bytes) == token;
                return Some((challenges.iter().find(has_token)?, None));
            }
        } else if !HTTP_PREFIX.starts_with(buffered) {
            return None;
        }

        let room = MAX_ACME_REQUEST_BYTES.saturating_sub(buffered.len());
        buffered.reserve(room);
        (&mut *socket)
            .take(room as u64)
            .read_buf(buffered)
            .await
            .ok()
            .filter(|read| *read > 0)?;
    }
}

async fn respond(
    socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
    challenge: &Challenge,
    hello: Option<rustls::server::Accepted>,
) -> io::Result<()> {
    if let Some(hello) = hello {
        let config = Arc::new(tls_config(challenge).map_err(io::Error::other)?);
        let mut stream = StartHandshake::from_parts(hello, socket).into_stream(config).await?;
        return stream.shutdown().await;
    }
    let body = &challenge.key_authorization;
    let response = format!(
        "HTTP/1.1 200 OK\r\ncontent-type: application/octet-stream\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
        body.len()
    );
    socket.write_all(response.as_bytes()).await?;
    socket.shutdown().await
}

/// Builds a configuration that presents a new validation certificate for `challenge`.
fn tls_config(challenge: &Challenge) -> Result<rustls::ServerConfig, Box<dyn std::error::Error + Send + Sync>> {
    let digest = argosy_util::crypto::sha256(challenge.key_authorization.as_bytes());
    let mut params = rcgen::CertificateParams::new([challenge.name.clone()])?;
    params.custom_extensions = vec![rcgen::CustomExtension::new_acme_identifier(&digest)];
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let chain = vec![params.self_signed(&key)?.der().clone()];
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let key = provider
        .key_provider
        .load_private_key(PrivatePkcs8KeyDer::from(key.serialize_der()).into())?;
    // `with_single_cert` would reject the critical extension.
    let mut config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key))));
    config.alpn_protocols = vec![ALPN_PROTOCOL.to_vec()];
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client_hello(name: &'static str, protocols: &[&[u8]]) -> Vec<u8> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut config = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(rustls::RootCertStore::empty())
            .with_no_client_auth();
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        let mut client = rustls::ClientConnection::new(Arc::new(config), name.try_into().unwrap()).unwrap();
        let mut bytes = Vec::new();
        client.write_tls(&mut bytes).unwrap();
        bytes
    }

    #[tokio::test]
    async fn idle_connections_do_not_prevent_validation() {
        let challenges = [Challenge {
            name: "files.example.org".to_owned(),
            key_authorization: "token.thumbprint".to_owned(),
        }];
        let mut idle: Vec<_> = (0..MAX_ACME_INSPECTIONS).map(|_| start_inspection()).collect();
        let (mut ca, mut socket) = tokio::io::duplex(1024);
        let request = [HTTP_PREFIX, b"token HTTP/1.1\r\n\r\n"].concat();
        ca.write_all(&request).await.unwrap();
        assert!(answer(&mut socket, &mut Vec::new(), &challenges).await);
        assert_eq!(idle[0].try_recv(), Err(oneshot::error::TryRecvError::Closed));
        assert_eq!(idle[1].try_recv(), Err(oneshot::error::TryRecvError::Empty));
    }

    #[tokio::test]
    async fn recognizes_only_pending_challenges_and_keeps_other_bytes() {
        let challenges = [Challenge {
            name: "files.example.org".to_owned(),
            key_authorization: "token.thumbprint".to_owned(),
        }];
        let get = |path: &str| format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n").into_bytes();
        let too_long = format!(
            "/.well-known/acme-challenge/token {}",
            "x".repeat(MAX_ACME_REQUEST_BYTES)
        );
        for (case, (bytes, expected)) in [
            (get("/.well-known/acme-challenge/token"), true),
            (get("/.well-known/acme-challenge/tok"), false),
            (get("/.well-known/acme-challenge/"), false),
            (get(&too_long), false),
            (get("/"), false),
            (Vec::new(), false),
            (client_hello("files.example.org", &[ALPN_PROTOCOL]), true),
            (client_hello("other.example.org", &[ALPN_PROTOCOL]), false),
            (client_hello("files.example.org", &[b"h2", ALPN_PROTOCOL]), false),
            (client_hello("files.example.org", &[]), false),
            (vec![TLS_HANDSHAKE; 100], false),
        ]
        .into_iter()
        .enumerate()
        {
            let (first, mut rest) = bytes.split_at(bytes.len().min(3));
            let mut buffered = first.to_vec();
            let is_validation = read_request(&mut rest, &mut buffered, &challenges).await.is_some();
            assert_eq!(is_validation, expected, "case {case}");
            assert_eq!([&buffered[..], rest].concat(), bytes, "case {case}");
        }
    }
}
