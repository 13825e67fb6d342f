//! TLS on data connections, and which of those that came is the client's.
//!
//! It begins as soon as somebody has come: clients may wait for it before they say what is to be transferred.

use std::future::pending;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::DataPeer;
use argosy_model::x509::sha256;
use futures_util::stream::{FuturesUnordered, StreamExt};
use rustls::ProtocolVersion;
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::passive::{Given, Lease, same};
use super::stream::{DataStream, Gauge, Sending, Wire};
use super::tls_resumption::{self, Mark};
use super::{Privacy, wire};
use crate::ftp::limits::{
    DATA_CANDIDATE_WAIT, DATA_CANDIDATES_MAX, DATA_CONNECT_MAX, DATA_HANDSHAKE_MAX, TLS_UNSENT_BYTES_MAX,
};
use crate::ftp::wire::Reply;

type Proving = Pin<Box<dyn Future<Output = Result<DataStream, Reply>> + Send>>;

/// Who comes to a passive port for private data. Where only TLS can tell which is the client, the first that proves it
/// is taken: whoever else connects gets nothing, and does not stand in the client's way.
pub struct Candidates {
    lease: Lease,
    privacy: Privacy,
    /// What moves over them.
    pub gauge: Arc<Gauge>,
    /// Until then more of them are tried.
    until: Instant,
    trying: FuturesUnordered<Proving>,
    /// The client's, or why one was refused.
    tried: Option<Result<DataStream, Reply>>,
    /// Whether a transfer waits for it.
    wanted: watch::Sender<bool>,
}

impl Candidates {
    /// Nobody has come yet.
    pub fn new(lease: Lease, privacy: Privacy) -> Self {
        Self {
            lease,
            privacy,
            gauge: Arc::default(),
            until: Instant::now() + DATA_CONNECT_MAX,
            trying: FuturesUnordered::new(),
            tried: None,
            wanted: watch::Sender::new(false),
        }
    }

    /// The port.
    pub fn port(&self) -> u16 {
        self.lease.port
    }

    /// Waits until somebody has come; `None`: the port was closed.
    pub async fn first(&mut self) -> Option<()> {
        if self.trying.is_empty() && self.tried.is_none() {
            let given = self.lease.given().await?;
            self.begin(given);
        }
        Some(())
    }

    fn begin(&self, given: Given) {
        let mut wanted = self.wanted.subscribe();
        let wanted = async move {
            let _ = wanted.wait_for(|wanted| *wanted).await;
        };
        let proving = proven(given, self.privacy.clone(), self.gauge.clone(), wanted);
        self.trying.push(Box::pin(proving));
    }

    /// Goes on until another one has come or was tried, for ever if there is none. Nothing is lost if it is dropped.
    pub async fn step(&mut self) {
        if matches!(self.tried, Some(Ok(_))) {
            return pending().await;
        }
        let takes_more = self.trying.len() < DATA_CANDIDATES_MAX && Instant::now() < self.until;
        tokio::select! {
            Some(tried) = self.trying.next() => {
                // What is wrong with a whole handshake is worth more to a client than that a stranger made none.
                let is_told = matches!(&self.tried, Some(Err(before)) if before.code == 522);
                if tried.is_ok() || !is_told {
                    self.tried = Some(tried);
                }
            }
            Some(given) = self.lease.given(), if takes_more => self.begin(given),
            else => pending().await,
        }
    }

    /// The client's connection, now that a transfer waits for it.
    ///
    /// # Errors
    /// The reply: none was found to be the client's.
    pub async fn proven(&mut self) -> Result<DataStream, Reply> {
        self.wanted.send_replace(true);
        self.until = Instant::now() + DATA_CONNECT_MAX;
        let wait = match self.privacy.peer {
            DataPeer::Resumed => DATA_CANDIDATE_WAIT,
            // There is one and no other.
            DataPeer::SameAddress | DataPeer::SameNetwork => Duration::ZERO,
        };
        while !matches!(self.tried, Some(Ok(_))) {
            tokio::select! {
                () = self.step() => {}
                () = sleep(wait), if self.trying.is_empty() => break,
            }
        }
        let none = || Err(Reply::new(425, "No data connection came."));
        self.tried.take().unwrap_or_else(none)
    }
}

/// TLS round one connection, if it is the client's. The time for it runs from when it is `wanted`: until then a client
/// may wait with its part.
pub(super) async fn proven(
    given: Given,
    privacy: Privacy,
    gauge: Arc<Gauge>,
    wanted: impl Future<Output = ()>,
) -> Result<DataStream, Reply> {
    let failed = |why: &dyn std::fmt::Display| Reply::new(425, format!("No TLS on the data connection: {why}."));
    let mark = tls_resumption::new_mark().ok_or_else(|| failed(&"the random generator failed"))?;
    // Who has the key of a certificate that signs in alone gets nothing here that it could not get by itself.
    let is_certified = privacy.certified.is_some_and(|own| same(own, given.client));
    let late = async {
        wanted.await;
        sleep(DATA_HANDSHAKE_MAX).await;
    };
    let stream = tokio::select! {
        biased;
        agreed = secured(wire(given, gauge, true), &privacy, &mark) => agreed.map_err(|error| failed(&error))?,
        () = late => return Err(failed(&"the handshake took too long")),
    };
    let stream = DataStream::secured(stream, privacy.config.clone());
    let shown = stream.client_chain().first().map(|own| sha256(own));
    if privacy.shown.is_some() && privacy.shown != shown {
        let text = "The client certificate of the data connection must be the control connection's.";
        return Err(Reply::new(522, text));
    }
    if privacy.peer == DataPeer::Resumed {
        // The configuration resumes no other sessions.
        if !stream.is_resumed() && !is_certified {
            let text = "The TLS session of the data connection must be the control connection's, resumed.";
            return Err(Reply::new(522, text));
        }
        privacy.marks.keep(mark);
    }
    Ok(stream)
}

/// TLS round a connection. Its tickets wait until it is known who sends: in an upload they go with the end. A client that
/// only sends reads nothing before, and what it has not read when it closes would have its kernel reset the connection,
/// and throw away what it has sent.
async fn secured(mut wire: Wire, privacy: &Privacy, mark: &Mark) -> io::Result<TlsStream<Wire>> {
    wire.sending = Sending::BeforeReads;
    let accepting = TlsAcceptor::from(privacy.config.clone()).accept_with(wire, |connection| {
        connection.set_resumption_data(mark);
        connection.set_buffer_limit(Some(TLS_UNSENT_BYTES_MAX));
    });
    let mut stream = match accepting.into_fallible().await {
        Ok(stream) => stream,
        Err((error, mut wire)) => {
            // With the alert that says why.
            let _ = wire.shutdown().await;
            return Err(error);
        }
    };
    let (wire, tls) = stream.get_mut();
    wire.sending = match tls.protocol_version() {
        Some(ProtocolVersion::TLSv1_3) => Sending::WithTheEnd,
        // The client waits for the last word of the handshake.
        _ => Sending::AtOnce,
    };
    wire.flush().await?;
    Ok(stream)
}
