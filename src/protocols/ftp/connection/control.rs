//! I/O on the control connection: reading input, writing replies and upgrading to TLS.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use argosy_net::{HandshakeError, Stream, is_untrusted_proxy_header};
use argosy_util::error::Message;
use rustix::net::RecvFlags;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::limits::{CONTROL_READ_BYTES, CONTROL_SHUTDOWN_TIMEOUT, MAX_URGENT_READS, REPLY_TIMEOUT};
use crate::wire::{LineFramer, Reply};

/// A failure to use or secure the control connection.
#[derive(Debug, thiserror::Error)]
pub(super) enum ControlError {
    #[error("connection closed")]
    Closed,
    #[error("connection failed: {0}")]
    Io(#[source] std::io::Error),
    #[error("timed out sending a reply")]
    ReplyTimeout,
    #[error("{0}")]
    Handshake(Message),
    #[error(transparent)]
    Config(#[from] argosy_net::tls::TlsConfigError),
    #[error(transparent)]
    Resumption(#[from] rustls::Error),
    #[error(transparent)]
    ClientCertificate(#[from] argosy_auth::AuthError),
}

/// The byte stream of a control connection.
pub(super) struct ControlStream {
    /// `None` during the TLS handshake, and after a failed handshake or write.
    stream: Option<Stream>,
    /// The remaining socket after a failed handshake.
    failed_handshake: Option<HandshakeError>,
    pub(super) framer: LineFramer,
    /// An untrusted peer sent a PROXY header, and the listener has already recorded the rejection.
    pub(super) rejection_recorded: bool,
}

impl ControlStream {
    pub(super) fn new(stream: Stream) -> Self {
        // Clients send the last byte of ABOR as TCP urgent data. It must stay in the normal stream.
        if let Err(error) = rustix::net::sockopt::set_socket_oobinline(stream.socket().tcp(), true) {
            tracing::debug!(%error, "failed to set SO_OOBINLINE; urgent data on the control connection will be lost");
        }
        Self {
            stream: Some(stream),
            failed_handshake: None,
            framer: LineFramer::default(),
            rejection_recorded: false,
        }
    }

    pub(super) fn stream(&self) -> Option<&Stream> {
        self.stream.as_ref()
    }

    /// Reads input into the framer. Returns 0 if the client has closed the connection.
    pub(super) async fn read(&mut self) -> io::Result<usize> {
        let Some(stream) = &mut self.stream else { return Ok(0) };
        let mut buffer = [0; CONTROL_READ_BYTES];
        let read = stream.read(&mut buffer).await;
        self.rejection_recorded |= read.as_ref().is_err_and(is_untrusted_proxy_header);
        let read = read?;
        self.framer.push(&buffer[..read]);
        if (1..buffer.len()).contains(&read)
            && stream.tls().is_none()
            && let Some(socket) = stream.socket().direct()
        {
            // A read stops before an urgent byte, and tokio treats a short read as having drained the socket. Without
            // these extra reads, the rest of ABOR would not be seen until more data arrives.
            for _ in 0..MAX_URGENT_READS {
                match rustix::net::recv(socket, &mut buffer[..], RecvFlags::DONTWAIT) {
                    Ok((more @ 1.., _)) => self.framer.push(&buffer[..more]),
                    _ => break,
                }
            }
        }
        Ok(read)
    }

    /// Returns whether input or EOF is pending.
    pub(super) fn has_pending_input(&self) -> bool {
        self.stream
            .as_ref()
            .is_some_and(|stream| stream.socket().has_pending_input())
    }

    /// Sends a reply.
    ///
    /// # Errors
    /// Fails if the connection is closed or broken, or if the client does not read the reply in time.
    pub(super) async fn send_reply(&mut self, reply: &Reply) -> Result<(), ControlError> {
        let Some(stream) = &mut self.stream else {
            return Err(ControlError::Closed);
        };
        let bytes = reply.to_bytes();
        let write = async {
            stream.write_all(&bytes).await?;
            stream.flush().await
        };
        let error = match timeout(REPLY_TIMEOUT, write).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => ControlError::Io(error),
            Err(_) => ControlError::ReplyTimeout,
        };
        // The reply may have been written partially, and the client would read the next one as its continuation.
        self.stream = None;
        Err(error)
    }

    /// Upgrades the connection to TLS, discarding any unprocessed plaintext input.
    ///
    /// # Errors
    /// Fails if the handshake fails or takes longer than `deadline`.
    pub(super) async fn upgrade_to_tls(
        &mut self,
        config: Arc<rustls::ServerConfig>,
        deadline: Duration,
        session_tag: &[u8],
    ) -> Result<(), ControlError> {
        self.framer.clear();

        let stream = self.stream.take().ok_or(ControlError::Closed)?;
        match stream
            .accept_tls_with_resumption_data(config, deadline, session_tag)
            .await
        {
            Ok(stream) => {
                self.stream = Some(stream);
                Ok(())
            }
            Err(failed_handshake) => {
                self.rejection_recorded = is_untrusted_proxy_header(&failed_handshake.error);
                let error =
                    ControlError::Handshake(Message::new(argosy_util::connection::describe(&failed_handshake.error)));
                self.failed_handshake = Some(failed_handshake);
                Err(error)
            }
        }
    }

    /// After a failed handshake, gives the client time to read the TLS alert before closing.
    pub(super) async fn close_after_failed_handshake(&mut self) {
        if let Some(failed_handshake) = self.failed_handshake.take() {
            failed_handshake.close().await;
        }
    }

    /// Shuts down the connection gracefully.
    pub(super) async fn close(&mut self) {
        if let Some(stream) = &mut self.stream {
            let _ = timeout(CONTROL_SHUTDOWN_TIMEOUT, stream.shutdown()).await;
        }
    }
}
