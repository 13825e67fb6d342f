//! The `syslog` action: RFC 5424 messages over UDP, TCP or TLS.
//!
//! Syslog has no acknowledgements. Over TCP and TLS, each batch therefore has its own connection, and counts as
//! delivered once the server has answered the end of the stream with a normal close. A server that stops before it has
//! read everything resets the connection instead.

mod message;
#[cfg(test)]
mod tests;

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use argosy_events::Record;
use argosy_model::catalog::actions::{SyslogAction, SyslogFraming, SyslogTransport};
use argosy_net::{dial, outbound};
use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::UdpSocket;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

use super::{Action, ActionContext, ActionError, BatchPolicy};

/// The wait limits a node to about five connections a second, unless it has a backlog.
const STREAM_BATCH: BatchPolicy = BatchPolicy {
    max_events: 5_000,
    max_wait: Duration::from_millis(200),
};
/// Few enough datagrams for a receive buffer of the default size.
const DATAGRAM_BATCH: BatchPolicy = BatchPolicy {
    max_events: 64,
    max_wait: Duration::ZERO,
};
/// Time allowed for one attempt.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Time for an error to come back from the network. For UDP, it also lets the server empty its receive buffer.
const ERROR_DELAY: Duration = Duration::from_millis(10);
/// How long a connection stays open after the last message without `confirm_close`.
const MAX_UNCONFIRMED_WAIT: Duration = Duration::from_millis(500);

struct Syslog {
    spec: SyslogAction,
    tls: Option<TlsConnector>,
}

pub(super) async fn build(spec: &SyslogAction, context: &ActionContext) -> Result<Box<dyn Action>, ActionError> {
    let mut tls = None;
    if spec.transport == SyslogTransport::Tls {
        let key = match &spec.tls.client_key {
            Some(key) => Some(context.unseal(key).await?),
            None => None,
        };
        let config = outbound::client_config(&spec.tls, key.as_ref().map(|key| key.as_bytes()));
        tls = Some(Arc::new(config.map_err(ActionError::temporary)?).into());
    }
    let spec = spec.clone();
    Ok(Box::new(Syslog { spec, tls }))
}

impl Action for Syslog {
    fn batch_policy(&self) -> BatchPolicy {
        match self.spec.transport {
            SyslogTransport::Udp => DATAGRAM_BATCH,
            SyslogTransport::Tcp | SyslogTransport::Tls => STREAM_BATCH,
        }
    }

    fn deliver<'a>(&'a mut self, events: &'a [Record]) -> BoxFuture<'a, Result<(), ActionError>> {
        Box::pin(async move {
            let mut messages = Vec::with_capacity(events.len());
            for event in events {
                messages.push(message::format(&self.spec, event).map_err(ActionError::rejected)?);
                tokio::task::coop::consume_budget().await;
            }
            let result = timeout(TIMEOUT, self.send(&messages)).await;
            result.unwrap_or(Err(ErrorKind::TimedOut.into())).map_err(|error| {
                let host = &self.spec.host;
                let port = self.spec.port();
                ActionError::connection(
                    format_args!(
                        "cannot send to {host} port {port}: {}",
                        argosy_util::connection::describe(&error)
                    ),
                    &error,
                )
            })
        })
    }
}

impl Syslog {
    async fn send(&self, messages: &[String]) -> io::Result<()> {
        let server = (self.spec.host.as_str(), self.spec.port());
        if self.spec.transport == SyslogTransport::Udp {
            let mut result = Err(ErrorKind::HostUnreachable.into());
            for address in tokio::net::lookup_host(server).await? {
                if result.is_err() {
                    result = send_datagrams(address, messages).await;
                }
            }
            return result;
        }

        let mut socket = dial::connect(server).await?;
        match &self.tls {
            None => self.send_stream(&mut socket, messages).await?,
            Some(tls) => {
                let mut stream = dial::start_tls(tls, &self.spec.host, &mut socket).await?;
                self.send_stream(&mut stream, messages).await?;
            }
        }

        if !self.spec.confirm_close {
            return Ok(());
        }

        // The server may have closed before the messages arrived, and then resets the connection. The socket has a
        // peer until either that happens or the end of the stream is acknowledged.
        while socket.peer_addr().is_ok() {
            sleep(ERROR_DELAY).await;
        }
        if !argosy_util::os::PEER_LASTS_UNTIL_ACKNOWLEDGED {
            sleep(ERROR_DELAY).await;
        }

        socket.take_error()?.map_or(Ok(()), Err)
    }

    /// Writes the messages, ends the stream and waits for the server to do the same.
    async fn send_stream(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        messages: &[String],
    ) -> io::Result<()> {
        let frame = |message: &String| match self.spec.framing {
            SyslogFraming::OctetCounting => format!("{} {message}", message.len()),
            SyslogFraming::Newline => format!("{message}\n"),
        };

        let frames: String = messages.iter().map(frame).collect();
        stream.write_all(frames.as_bytes()).await?;
        stream.flush().await?;

        let close = async {
            stream.shutdown().await?;
            match tokio::io::copy(stream, &mut tokio::io::sink()).await {
                // rsyslog sends no TLS close_notify.
                Err(error) if error.kind() != ErrorKind::UnexpectedEof => Err(error),
                _ => Ok(()),
            }
        };

        if self.spec.confirm_close {
            return close.await;
        }
        let _ = timeout(MAX_UNCONFIRMED_WAIT, close).await;
        Ok(())
    }
}

/// Fails if the server's host reports in time that the port is closed.
async fn send_datagrams(server: SocketAddr, messages: &[String]) -> io::Result<()> {
    let local: SocketAddr = match server {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(local).await?;
    socket.connect(server).await?;
    for message in messages {
        socket.send(message.as_bytes()).await?;
    }
    sleep(ERROR_DELAY).await;
    socket.take_error()?.map_or(Ok(()), Err)
}
