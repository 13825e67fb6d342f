//! The bytes of the control connection: read into lines, replies written, TLS put round it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use argosy_net::{Stream, Unsecured, is_strangers_header};
use rustix::io::Errno;
use rustix::net::RecvFlags;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::ftp::limits::{CONTROL_READ_BYTES, GOODBYE, REPLY_MAX, URGENT_READS_MAX};
use crate::ftp::wire::{Framer, Reply};

/// A failure to use or secure the control connection.
#[derive(Debug, thiserror::Error)]
pub(super) enum ControlError {
    #[error("the connection is gone")]
    Closed,
    #[error("the connection broke: {0}")]
    Io(#[source] std::io::Error),
    #[error("the client took no reply")]
    ReplyTimeout,
    #[error("{0}")]
    Handshake(String),
    #[error(transparent)]
    Config(#[from] argosy_net::tls::TlsConfigError),
    #[error(transparent)]
    Resumption(#[from] rustls::Error),
    #[error(transparent)]
    ClientCertificate(#[from] argosy_auth::AuthError),
}

/// A control connection's bytes.
pub(super) struct Control {
    /// `None` while TLS begins, and once that or a reply failed.
    stream: Option<Stream>,
    /// What is left of it once that failed.
    unsecured: Option<Unsecured>,
    pub(super) framer: Framer,
    /// It ended for a stranger's PROXY header, and the listener has told of it.
    pub(super) is_told: bool,
}

impl Control {
    pub(super) fn new(stream: Stream) -> Self {
        // Clients send the last byte of ABOR as urgent: it must stay where it is.
        if let Err(error) = rustix::net::sockopt::set_socket_oobinline(stream.socket(), true) {
            tracing::debug!(%error, "urgent bytes of a control connection are lost");
        }
        Self {
            stream: Some(stream),
            unsecured: None,
            framer: Framer::default(),
            is_told: false,
        }
    }

    pub(super) fn stream(&self) -> Option<&Stream> {
        self.stream.as_ref()
    }

    /// Takes in what comes; 0: the client has closed.
    pub(super) async fn read(&mut self) -> io::Result<usize> {
        let Some(stream) = &mut self.stream else { return Ok(0) };
        let mut piece = [0; CONTROL_READ_BYTES];
        let read = stream.read(&mut piece).await;
        self.is_told |= read.as_ref().is_err_and(is_strangers_header);
        let read = read?;
        self.framer.put(&piece[..read]);
        if (1..piece.len()).contains(&read) && stream.tls().is_none() {
            // A read ends before an urgent byte, and the runtime takes a short read for the last one: the rest, with
            // which ABOR comes, would wait for whatever follows it.
            let socket = stream.socket();
            for _ in 0..URGENT_READS_MAX {
                match rustix::net::recv(socket, &mut piece[..], RecvFlags::DONTWAIT) {
                    Ok((more @ 1.., _)) => self.framer.put(&piece[..more]),
                    _ => break,
                }
            }
        }
        Ok(read)
    }

    /// Whether something of the client is here, its end too: the runtime may not have heard of it yet.
    pub(super) fn has_more(&self) -> bool {
        let Some(stream) = &self.stream else { return false };
        let flags = RecvFlags::DONTWAIT | RecvFlags::PEEK;
        !matches!(
            rustix::net::recv(stream.socket(), &mut [0][..], flags),
            Err(Errno::AGAIN)
        )
    }

    /// Sends a reply.
    ///
    /// # Errors
    /// The client is gone or takes nothing; why, for the journal.
    pub(super) async fn say(&mut self, reply: &Reply) -> Result<(), ControlError> {
        let Some(stream) = &mut self.stream else {
            return Err(ControlError::Closed);
        };
        let bytes = reply.to_bytes();
        let saying = async {
            stream.write_all(&bytes).await?;
            stream.flush().await
        };
        let reason = match timeout(REPLY_MAX, saying).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => ControlError::Io(error),
            Err(_) => ControlError::ReplyTimeout,
        };
        // Perhaps a part of the reply is out: the next one would be read as its rest.
        self.stream = None;
        Err(reason)
    }

    /// Puts TLS round it. What came in clear and was not looked at is forgotten.
    ///
    /// # Errors
    /// The handshake failed, or took longer than `deadline`; why, for the journal.
    pub(super) async fn secure(
        &mut self,
        config: Arc<rustls::ServerConfig>,
        deadline: Duration,
        mark: &[u8],
    ) -> Result<(), ControlError> {
        self.framer.clear();
        let stream = self.stream.take().ok_or(ControlError::Closed)?;
        match stream.secure_marked(config, deadline, mark).await {
            Ok(stream) => {
                self.stream = Some(stream);
                Ok(())
            }
            Err(unsecured) => {
                self.is_told = is_strangers_header(&unsecured.error);
                let reason = ControlError::Handshake(unsecured.error.to_string());
                self.unsecured = Some(unsecured);
                Err(reason)
            }
        }
    }

    /// Lets a client that got no TLS read why.
    pub(super) async fn end_unsecured(&mut self) {
        if let Some(unsecured) = self.unsecured.take() {
            unsecured.end().await;
        }
    }

    /// Ends it in order.
    pub(super) async fn close(&mut self) {
        if let Some(stream) = &mut self.stream {
            let _ = timeout(GOODBYE, stream.shutdown()).await;
        }
    }
}
