//! Admits or rejects accepted sockets.
//!
//! The steps run in this order, before the protocol sees the connection: PROXY header, ACME challenges, allowed networks,
//! bans, permits, TLS.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use argosy_util::connection;
use argosy_util::span;
use futures_util::FutureExt;
use ipnet::IpNet;
use rustix::net::SendFlags;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};
use tracing::Instrument;

use super::acme::{self, ChallengeSource};
use super::drain::{Connections, Drain};
use super::limits::{
    DRAIN_GRACE, EVICTION_GRACE, HANDSHAKE_TIMEOUT, LINGER_TIMEOUT, MAX_AWAITED_PROXY_HEADERS, MAX_LINGER_BYTES,
    PROBE_TIMEOUT, PROXY_HEADER_TIMEOUT,
};
use super::permit::{Applicant, ConnectionGuard, Permit, PermitLimits, Permits};
use super::proxy::{ProxyHeader, read};
use super::rejections::{ConnectionRecorder, RejectReason};
use super::state::ConnectionState;
use super::stream::{HandshakeError, Security, Stream, is_untrusted_proxy_header};
use super::{AcceptedConnection, AdmissionPolicy, BanCheck, ListenerContext, Serve, Socket};

/// State shared by all connections of a listener.
pub(super) struct Admission {
    pub(super) serve: Arc<dyn Serve>,
    pub(super) recorder: Arc<ConnectionRecorder>,
    pub(super) ban_check: BanCheck,
    pub(super) challenges: Option<ChallengeSource>,
    pub(super) permits: Arc<Permits>,
    /// Limits the connections from load balancers whose client is not known yet.
    pub(super) header_permits: Arc<Permits>,
    pub(super) connections: Arc<Connections>,
}

/// A connection that has been accepted but not yet admitted.
struct PendingConnection {
    socket: Socket,
    /// The socket's peer address, which is either the client or a load balancer.
    from: SocketAddr,
    /// The client's address. Equal to `from` until a PROXY header has been read.
    peer: SocketAddr,
    /// The address that the client connected to, according to the PROXY header or the gateway.
    destination: Option<SocketAddr>,
    /// Data that was read along with the PROXY header.
    buffered: Vec<u8>,
    state: Arc<ConnectionState>,
    drain: Drain,
}

impl PendingConnection {
    /// Waits until the peer sends data or disconnects. Returns `true` if it disconnected without sending any.
    async fn is_probe(&mut self) -> bool {
        self.buffered.is_empty() && !self.socket.sends_data().await
    }
}

/// The reason why a connection does not reach its protocol.
enum NotAdmitted {
    Probe,
    /// An ACME validation request, which has been answered.
    Validation,
    Rejected(RejectReason),
}

impl From<RejectReason> for NotAdmitted {
    fn from(reason: RejectReason) -> Self {
        Self::Rejected(reason)
    }
}

impl Admission {
    pub(super) fn new(
        serve: Arc<dyn Serve>,
        recorder: ConnectionRecorder,
        context: ListenerContext,
        connections: Arc<Connections>,
    ) -> Arc<Self> {
        Arc::new(Self {
            serve,
            recorder: Arc::new(recorder),
            ban_check: context.ban_check,
            challenges: context.challenges,
            permits: Arc::default(),
            header_permits: Arc::default(),
            connections,
        })
    }

    /// Spawns a task that admits and serves a new connection. The task catches panics, and ends if the connection
    /// outlives the drain deadline and the grace period.
    pub(super) fn handle_connection(
        self: &Arc<Self>,
        socket: Socket,
        from: SocketAddr,
        destination: Option<SocketAddr>,
    ) {
        let from = SocketAddr::new(from.ip().to_canonical(), from.port());

        let admission = self.clone();
        let drain = self.connections.subscribe();

        let pending = PendingConnection {
            socket,
            from,
            peer: from,
            destination,
            buffered: Vec::new(),
            state: Arc::default(),
            drain: drain.clone(),
        };

        let token = self.connections.token();
        let serve = async move {
            let _token = token;
            let service = admission.recorder.service();
            match AssertUnwindSafe(drain.run_until_deadline(admission.run(pending), DRAIN_GRACE))
                .catch_unwind()
                .await
            {
                Ok(true) => {}
                Ok(false) => {
                    tracing::warn!(%service, %from, "dropped a connection that did not close before the drain deadline")
                }
                Err(_) => {
                    tracing::error!(
                        %service,
                        %from,
                        "panic while serving a connection; other connections are not affected"
                    )
                }
            }
        };

        tokio::spawn(serve.instrument(span::connection(self.recorder.service().as_str())));
    }

    /// Runs a connection to its end. The steps are boxed, so that a session does not keep their memory.
    async fn run(&self, mut pending: PendingConnection) {
        let (permit, guard) = match self.admit(&mut pending).boxed().await {
            Ok(acquired) => acquired,
            Err(NotAdmitted::Probe) => return self.recorder.record_probe(),
            Err(NotAdmitted::Validation) => return,
            Err(NotAdmitted::Rejected(reason)) => return self.reject(pending, reason).boxed().await,
        };

        let peer = pending.peer;
        let state = pending.state.clone();
        span::record_peer(&peer);

        let serving = async {
            let accepted = self.establish(pending, permit, guard).boxed().await;
            let serving = accepted.map(|accepted| self.serve.clone().serve(accepted));
            if let Some(serving) = serving {
                serving.await;
            }
        };

        tokio::select! {
            biased;
            () = serving => {}
            () = self.eviction_deadline(&state) => {}
        }

        if state.is_evicted() {
            self.recorder.record_rejected(peer, &RejectReason::Evicted);
        } else if state.is_probe() {
            self.recorder.record_probe();
        }
    }

    /// Identifies the client, checks its address, and waits for a permit.
    async fn admit(&self, pending: &mut PendingConnection) -> Result<(Permit, ConnectionGuard), NotAdmitted> {
        let policy = self
            .serve
            .admission_policy()
            .map_err(|reason| RejectReason::Unavailable(reason.to_string()))?;
        // An address that a gateway has stated is never that of a trusted load balancer.
        if pending.socket.direct().is_some() && contains(&policy.proxy_networks, pending.from.ip()) {
            self.read_proxy_header(pending).await?;
        }

        if let Some(source) = &self.challenges
            && acme::answer(&mut pending.socket, &mut pending.buffered, &source().await).await
        {
            return Err(NotAdmitted::Validation);
        }

        self.check_address(pending.peer, &policy)?;

        let state = pending.state.clone();
        let applicant = Applicant::new(pending.peer.ip(), policy.unauthenticated, policy.connections, state);
        let mut drain = pending.drain.clone();
        tokio::select! {
            biased;
            acquired = self.permits.acquire(applicant) => Ok(acquired.map_err(RejectReason::Limit)?),
            true = pending.is_probe() => Err(NotAdmitted::Probe),
            _ = drain.started() => Err(RejectReason::Unavailable("the service is shutting down".to_owned()).into()),
        }
    }

    async fn read_proxy_header(&self, pending: &mut PendingConnection) -> Result<(), NotAdmitted> {
        let limits = |total| PermitLimits {
            total,
            per_address: u32::MAX,
        };

        let state = Arc::new(ConnectionState::default());
        let applicant = Applicant::new(
            pending.from.ip(),
            limits(MAX_AWAITED_PROXY_HEADERS),
            limits(0),
            state.clone(),
        );

        let _permit = self
            .header_permits
            .acquire(applicant)
            .await
            .map_err(RejectReason::Limit)?;
        let read = tokio::select! {
            read = read::read(&mut pending.socket, Instant::now() + PROXY_HEADER_TIMEOUT) => read,
            () = state.evicted() => return Err(RejectReason::Evicted.into()),
        };

        let (header, buffered) = read.map_err(RejectReason::Proxy)?.ok_or(NotAdmitted::Probe)?;
        pending.buffered = buffered;
        if let ProxyHeader::Client { source, destination } = header {
            pending.peer = source;
            pending.destination = Some(destination);
        }

        Ok(())
    }

    /// Checks `peer` against the allowed networks and bans.
    fn check_address(&self, peer: SocketAddr, policy: &AdmissionPolicy) -> Result<(), RejectReason> {
        let address = peer.ip();
        if !policy.allowed_networks.allows_address(address) {
            return Err(RejectReason::AddressNotAllowed(address));
        }
        if let Some(reason) = (self.ban_check)(address) {
            return Err(RejectReason::Banned(reason));
        }
        Ok(())
    }

    /// Records a rejection unless the connection is a probe, and tells the client if a limit is the reason.
    async fn reject(&self, mut pending: PendingConnection, reason: RejectReason) {
        let lingering = self.recorder.linger_permits.try_acquire().ok();
        // The check of a load balancer may come from outside the allowed networks.
        if lingering.is_some()
            && !matches!(reason, RejectReason::Proxy(_))
            && timeout(PROBE_TIMEOUT, pending.is_probe()).await.unwrap_or(false)
        {
            return self.recorder.record_probe();
        }

        self.recorder.record_rejected(pending.peer, &reason);
        let RejectReason::Limit(_) = reason else { return };
        let Some(reply) = self.serve.busy_reply() else { return };

        if lingering.is_none() {
            if let (Security::Plain, Some(socket)) = (&reply.security, pending.socket.direct()) {
                let _ = rustix::net::send(socket, &reply.message, SendFlags::DONTWAIT);
            }
            return;
        }

        let recorder = self.recorder.clone();
        let mut stream = Stream::new(pending.socket, pending.buffered, pending.peer, recorder, None, None);
        let send = async move {
            if let Security::Tls(config) = reply.security {
                let secured = stream.accept_tls(config, LINGER_TIMEOUT).await;
                stream = secured.map_err(|failure| failure.error)?;
                // Some HTTP clients discard a response that arrives before they have sent the request.
                let _ = timeout(PROBE_TIMEOUT, stream.read_u8()).await;
            }

            stream.write_all(&reply.message).await?;
            stream.shutdown().await?;
            // Closing with unread data would reset the connection before the client has read the message.
            tokio::io::copy(&mut stream.take(MAX_LINGER_BYTES), &mut tokio::io::sink()).await
        };

        let _ = timeout(LINGER_TIMEOUT, send).await;
    }

    /// Completes when an evicted connection must be dropped. Never completes once the permit has been released.
    async fn eviction_deadline(&self, state: &ConnectionState) {
        let expired = async {
            state.evicted().await;
            if let Ok(_lingering) = self.recorder.linger_permits.try_acquire() {
                sleep(EVICTION_GRACE).await;
            }
        };
        tokio::select! {
            biased;
            () = state.released.notified() => std::future::pending().await,
            () = expired => {}
        }
    }

    /// Prepares an admitted connection for its protocol. Returns `None` if the connection ends before that.
    async fn establish(
        &self,
        pending: PendingConnection,
        permit: Permit,
        guard: ConnectionGuard,
    ) -> Option<AcceptedConnection> {
        let PendingConnection {
            socket,
            from,
            peer,
            destination,
            buffered,
            state,
            drain,
        } = pending;

        let accepted_at = Instant::now();
        let local = socket.tcp().local_addr().ok()?;
        if let Err(error) = socket.tcp().set_nodelay(true) {
            tracing::debug!(%peer, %error, "connection closed before it was served");
            return None;
        }

        let recorder = self.recorder.clone();
        let stream = Stream::new(socket, buffered, peer, recorder, Some(guard), Some(state.clone()));
        let stream = match self.secure(stream).await {
            Ok(stream) => stream,
            Err(failure) => {
                if !is_untrusted_proxy_header(&failure.error) && !state.is_recorded_by_listener() {
                    self.recorder
                        .record_rejected(peer, &RejectReason::Tls(connection::describe(&failure.error)));
                }
                // Release the permit now, so that it is not held while the client reads the TLS alert.
                drop(permit);
                failure.close().await;
                return None;
            }
        };

        self.recorder.record_accepted();
        Some(AcceptedConnection {
            stream,
            peer,
            local: destination.unwrap_or(local),
            balancer: (peer != from).then_some(from),
            accepted_at,
            permit,
            state,
            drain,
        })
    }

    async fn secure(&self, stream: Stream) -> Result<Stream, HandshakeError> {
        match self.serve.security().map_err(io::Error::other)? {
            Security::Plain => Ok(stream),
            Security::Tls(config) => stream.accept_tls(config, HANDSHAKE_TIMEOUT).await,
        }
    }
}

/// Returns `true` if `address` is in one of `networks`. IPv4-mapped addresses and networks are treated as IPv4.
pub fn contains(networks: &[IpNet], address: IpAddr) -> bool {
    let address = address.to_canonical();
    networks.iter().any(|network| match (network, address) {
        (IpNet::V6(network), IpAddr::V4(address)) => {
            network.prefix_len() >= 96 && network.contains(&address.to_ipv6_mapped())
        }
        (network, address) => network.contains(&address),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mapped_addresses_and_networks_match_as_ipv4() {
        for (network, address, expected) in [
            ("10.0.0.0/8", "10.1.2.3", true),
            ("10.0.0.0/8", "::ffff:10.1.2.3", true),
            ("::ffff:10.0.0.0/104", "10.1.2.3", true),
            ("::ffff:10.0.0.0/104", "11.1.2.3", false),
            ("::/0", "10.1.2.3", false),
            ("::/0", "2001:db8::1", true),
            ("0.0.0.0/0", "2001:db8::1", false),
        ] {
            let networks = [network.parse().unwrap()];
            assert_eq!(
                contains(&networks, address.parse().unwrap()),
                expected,
                "{address} in {network}"
            );
        }
    }
}
