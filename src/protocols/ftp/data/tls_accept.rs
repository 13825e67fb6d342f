//! Accepts TLS on data connections and verifies that a connection belongs to the session's client.
//!
//! The handshake starts as soon as a peer connects, because some clients wait for it before they send the transfer
//! command.

use std::future::pending;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::DataPeer;
use argosy_util::crypto::sha256;
use futures_util::stream::{FuturesUnordered, StreamExt};
use rustls::ProtocolVersion;
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::passive::{DataSocket, PortLease, is_same_ip};
use super::stream::{BufferedSocket, DataStream, SendPolicy, TransferProgress};
use super::tls_resumption::{self, SessionTag};
use super::{DataTls, buffered_socket};
use crate::limits::{
    DATA_CANDIDATE_WAIT, DATA_CONNECT_TIMEOUT, DATA_HANDSHAKE_TIMEOUT, MAX_DATA_CANDIDATES, MAX_TLS_BUFFER_BYTES,
};
use crate::wire::Reply;

type HandshakeFuture = Pin<Box<dyn Future<Output = Result<DataStream, Reply>> + Send>>;

/// The connections to a passive port that compete to become the TLS data connection.
///
/// When only TLS can identify the client, the first connection that passes verification is used. Other peers receive no
/// data and do not block the client.
pub struct TlsCandidates {
    lease: PortLease,
    data_tls: DataTls,
    /// Progress counters shared by all candidates.
    pub progress: Arc<TransferProgress>,
    /// New candidates are accepted until this time.
    accept_deadline: Instant,
    handshakes: FuturesUnordered<HandshakeFuture>,
    /// The client's connection, or the reply for a rejected candidate.
    result: Option<Result<DataStream, Reply>>,
    /// Set to `true` once a transfer is waiting for the connection.
    transfer_waiting: watch::Sender<bool>,
}

impl TlsCandidates {
    /// Creates an empty set of candidates for the leased port.
    pub fn new(lease: PortLease, data_tls: DataTls) -> Self {
        Self {
            lease,
            data_tls,
            progress: Arc::default(),
            accept_deadline: Instant::now() + DATA_CONNECT_TIMEOUT,
            handshakes: FuturesUnordered::new(),
            result: None,
            transfer_waiting: watch::Sender::new(false),
        }
    }

    /// Returns the passive port.
    pub fn port(&self) -> u16 {
        self.lease.port
    }

    /// Waits until at least one peer has connected. Returns `None` if the port was closed.
    pub async fn wait_for_first(&mut self) -> Option<()> {
        if self.handshakes.is_empty() && self.result.is_none() {
            let data_socket = self.lease.accept().await?;
            self.start_handshake(data_socket);
        }
        Some(())
    }

    fn start_handshake(&self, data_socket: DataSocket) {
        let mut receiver = self.transfer_waiting.subscribe();
        let transfer_waiting = async move {
            let _ = receiver.wait_for(|waiting| *waiting).await;
        };
        let handshake = accept_and_verify(
            data_socket,
            self.data_tls.clone(),
            self.progress.clone(),
            transfer_waiting,
        );
        self.handshakes.push(Box::pin(handshake));
    }

    /// Waits until a new candidate connects or a handshake finishes. Never completes if neither can happen or the
    /// client's connection has been found.
    ///
    /// This method is cancel safe.
    pub async fn advance(&mut self) {
        if matches!(self.result, Some(Ok(_))) {
            return pending().await;
        }
        let can_accept = self.handshakes.len() < MAX_DATA_CANDIDATES && Instant::now() < self.accept_deadline;
        tokio::select! {
            Some(result) = self.handshakes.next() => {
                // Keep a 522 (verification failed after a complete handshake). It is more useful to the client than
                // some other peer's handshake failure.
                let has_verification_error = matches!(&self.result, Some(Err(previous)) if previous.code == 522);
                if result.is_ok() || !has_verification_error {
                    self.result = Some(result);
                }
            }
            Some(data_socket) = self.lease.accept(), if can_accept => self.start_handshake(data_socket),
            else => pending().await,
        }
    }

    /// Signals that a transfer is waiting, and returns the client's connection.
    ///
    /// # Errors
    /// Returns the reply to send if no candidate passes verification.
    pub async fn take_verified(&mut self) -> Result<DataStream, Reply> {
        self.transfer_waiting.send_replace(true);
        self.accept_deadline = Instant::now() + DATA_CONNECT_TIMEOUT;
        let wait = match self.data_tls.peer_policy {
            DataPeer::Resumed => DATA_CANDIDATE_WAIT,
            // These policies admit only one connection, so no other candidate can arrive.
            DataPeer::SameAddress | DataPeer::SameNetwork => Duration::ZERO,
        };
        while !matches!(self.result, Some(Ok(_))) {
            tokio::select! {
                () = self.advance() => {}
                () = sleep(wait), if self.handshakes.is_empty() => break,
            }
        }
        let no_connection = || Err(Reply::new(425, "Failed to establish the data connection."));
        self.result.take().unwrap_or_else(no_connection)
    }
}

/// Performs the TLS handshake on one connection and verifies that the peer is the session's client.
///
/// The handshake timeout starts when `transfer_waiting` completes, because a client may delay its handshake until then.
pub(super) async fn accept_and_verify(
    data_socket: DataSocket,
    data_tls: DataTls,
    progress: Arc<TransferProgress>,
    transfer_waiting: impl Future<Output = ()>,
) -> Result<DataStream, Reply> {
    let failed = |reason: &dyn std::fmt::Display| {
        Reply::new(425, format!("TLS negotiation failed on the data connection: {reason}."))
    };
    let tag = tls_resumption::generate_tag().ok_or_else(|| failed(&"random number generator failure"))?;

    // Resumption is not required if the certificate alone suffices to log in: a peer that holds its key gains nothing
    // that it could not get by logging in.
    let is_certificate_login = data_tls
        .certificate_login_ip
        .is_some_and(|login_ip| is_same_ip(login_ip, data_socket.client));
    let timed_out = async {
        transfer_waiting.await;
        sleep(DATA_HANDSHAKE_TIMEOUT).await;
    };

    let stream = tokio::select! {
        biased;
        result = accept_tls(buffered_socket(data_socket, progress, true), &data_tls, &tag) => {
            result.map_err(|error| failed(&error))?
        }
        () = timed_out => return Err(failed(&"handshake timed out")),
    };
    let stream = DataStream::secured(stream, data_tls.config.clone());

    let fingerprint = stream.client_chain().first().map(|certificate| sha256(certificate));
    if data_tls.client_fingerprint.is_some() && data_tls.client_fingerprint != fingerprint {
        let text = "The data connection must use the same client certificate as the control connection.";
        return Err(Reply::new(522, text));
    }

    if data_tls.peer_policy == DataPeer::Resumed {
        // The TLS configuration resumes only this control connection's sessions, so any resumed session is the
        // client's.
        if !stream.is_resumed() && !is_certificate_login {
            let text = "The data connection must resume the TLS session of the control connection.";
            return Err(Reply::new(522, text));
        }
        data_tls.session_tags.trust(tag);
    }

    Ok(stream)
}

/// Performs the TLS handshake, withholding TLS 1.3 session tickets until the transfer direction is known.
///
/// For an upload, the tickets are sent at shutdown. A client that only writes never reads them, and closing a socket
/// with unread data makes its kernel reset the connection and discard upload data that is still in flight.
async fn accept_tls(
    mut socket: BufferedSocket,
    data_tls: &DataTls,
    tag: &SessionTag,
) -> io::Result<TlsStream<BufferedSocket>> {
    socket.send_policy = SendPolicy::BeforeRead;
    let accepting = TlsAcceptor::from(data_tls.config.clone()).accept_with(socket, |connection| {
        connection.set_resumption_data(tag);
        connection.set_buffer_limit(Some(MAX_TLS_BUFFER_BYTES));
    });

    let mut stream = match accepting.into_fallible().await {
        Ok(stream) => stream,
        Err((error, mut socket)) => {
            // Shutting down also sends the buffered TLS alert.
            let _ = socket.shutdown().await;
            return Err(error);
        }
    };

    let (socket, tls) = stream.get_mut();
    socket.send_policy = match tls.protocol_version() {
        Some(ProtocolVersion::TLSv1_3) => SendPolicy::OnShutdown,
        // Before TLS 1.3 the server sends the final handshake message, and the client waits for it.
        _ => SendPolicy::Immediate,
    };

    socket.flush().await?;
    Ok(stream)
}
