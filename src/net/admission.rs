//! Admits or rejects accepted sockets.
//!
//! The steps run in this order, before the protocol sees the connection: permits, PROXY header, allowed networks, bans,
//! TLS.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;
use ipnet::IpNet;
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::drain::{Connections, Drain};
use super::limits::{DRAIN_GRACE, HANDSHAKE_TIMEOUT, PROXY_HEADER_TIMEOUT};
use super::permit::{ConnectionGuard, Permit, Permits};
use super::proxy::{ProxyHeader, read};
use super::rejections::{ConnectionRecorder, RejectReason};
use super::stream::{HandshakeError, Security, Stream, is_untrusted_proxy_header};
use super::{AcceptedConnection, AdmissionPolicy, BanCheck, Serve};

/// State shared by all connections of a listener.
pub(super) struct Admission {
    pub(super) serve: Arc<dyn Serve>,
    pub(super) recorder: Arc<ConnectionRecorder>,
    pub(super) ban_check: BanCheck,
    pub(super) permits: Arc<Permits>,
    pub(super) connections: Arc<Connections>,
}

/// A connection that has been accepted but not yet admitted.
struct PendingConnection {
    socket: TcpStream,
    /// The socket's peer address, which is either the client or a load balancer.
    from: SocketAddr,
    accepted_at: Instant,
    drain: Drain,
}

/// A peer that has passed the admission checks.
struct Admitted {
    peer: SocketAddr,
    permit: Permit,
    guard: ConnectionGuard,
}

impl Admission {
    /// Rejects a new connection immediately or spawns a task to serve it.
    pub(super) fn handle_connection(self: &Arc<Self>, socket: TcpStream, from: SocketAddr) {
        let from = SocketAddr::new(from.ip().to_canonical(), from.port());
        let pending = PendingConnection {
            socket,
            from,
            accepted_at: Instant::now(),
            drain: self.connections.subscribe(),
        };
        let policy = match self.serve.admission_policy() {
            Ok(policy) => policy,
            Err(reason) => {
                return self
                    .recorder
                    .record_rejected(from, &RejectReason::Unavailable(reason.to_string()));
            }
        };
        let acquired = self
            .permits
            .acquire_unassigned(policy.unauthenticated.total)
            .map_err(RejectReason::Limit);
        if contains(&policy.proxy_networks, from.ip()) {
            match acquired {
                Ok(permit) => self.spawn(pending, Self::serve_behind_balancer, (permit, policy)),
                Err(rejection) => self.recorder.record_rejected(from, &rejection),
            }
            return;
        }
        match acquired.and_then(|permit| self.admit(from, permit, &policy)) {
            Ok(admitted) => self.spawn(pending, Self::serve_directly, admitted),
            Err(rejection) => self.recorder.record_rejected(from, &rejection),
        }
    }

    /// Spawns `handler`, catching its panics and dropping it if it outlives the drain deadline and the grace period.
    fn spawn<T, F, S>(self: &Arc<Self>, pending: PendingConnection, handler: S, args: T)
    where
        S: FnOnce(Arc<Self>, PendingConnection, T) -> F,
        F: Future<Output = ()> + Send + 'static,
    {
        let (from, drain, recorder) = (pending.from, pending.drain.clone(), self.recorder.clone());
        let future = handler(self.clone(), pending, args);
        tokio::spawn(async move {
            let service = recorder.service();
            match AssertUnwindSafe(drain.run_until_deadline(future, DRAIN_GRACE))
                .catch_unwind()
                .await
            {
                Ok(true) => {}
                Ok(false) => {
                    tracing::warn!(%service, %from, "dropped a connection that did not close before the drain deadline")
                }
                Err(_) => {
                    tracing::error!(%service, %from, "panic while serving a connection; other connections are not affected")
                }
            }
        });
    }

    async fn serve_behind_balancer(
        self: Arc<Self>,
        mut pending: PendingConnection,
        (permit, policy): (Permit, AdmissionPolicy),
    ) {
        let deadline = pending.accepted_at + PROXY_HEADER_TIMEOUT;
        let read = read::read(&mut pending.socket, deadline).await;
        let (header, buffered) = match read {
            Ok(Some(read)) => read,
            Ok(None) => return,
            Err(error) => return self.recorder.record_rejected(pending.from, &RejectReason::Proxy(error)),
        };
        let (peer, destination) = match header {
            ProxyHeader::Local => (pending.from, None),
            ProxyHeader::Client { source, destination } => (source, Some(destination)),
        };
        match self.admit(peer, permit, &policy) {
            Ok(admitted) => self.serve(pending, admitted, buffered, destination).await,
            Err(rejection) => self.recorder.record_rejected(peer, &rejection),
        }
    }

    async fn serve_directly(self: Arc<Self>, pending: PendingConnection, admitted: Admitted) {
        self.serve(pending, admitted, Vec::new(), None).await;
    }

    /// Checks `peer` against the allowed networks and bans, then against the connection limits.
    fn admit(&self, peer: SocketAddr, mut permit: Permit, policy: &AdmissionPolicy) -> Result<Admitted, RejectReason> {
        let address = peer.ip();
        if !policy.allowed_networks.is_empty() && !contains(&policy.allowed_networks, address) {
            return Err(RejectReason::AddressNotAllowed(address));
        }
        if let Some(reason) = (self.ban_check)(address) {
            return Err(RejectReason::Banned(reason));
        }
        permit
            .assign_address(address, policy.unauthenticated.per_address)
            .map_err(RejectReason::Limit)?;
        let guard = self
            .permits
            .count_connection(address, policy.connections)
            .map_err(RejectReason::Limit)?;
        Ok(Admitted { peer, permit, guard })
    }

    async fn serve(
        self: Arc<Self>,
        pending: PendingConnection,
        admitted: Admitted,
        buffered: Vec<u8>,
        destination: Option<SocketAddr>,
    ) {
        let PendingConnection {
            socket,
            from,
            accepted_at,
            drain,
        } = pending;
        let Admitted { peer, permit, guard } = admitted;
        let Ok(local) = socket.local_addr() else { return };
        if let Err(error) = socket.set_nodelay(true) {
            tracing::debug!(%peer, %error, "connection closed before it was served");
            return;
        }
        let stream = Stream::new(socket, buffered, peer, self.recorder.clone(), guard);
        let stream = match self.secure(stream, accepted_at).await {
            Ok(stream) => stream,
            Err(failure) => {
                if !is_untrusted_proxy_header(&failure.error) {
                    self.recorder
                        .record_rejected(peer, &RejectReason::Tls(failure.error.to_string()));
                }
                // Release the permit now, so that it is not held while the client reads the TLS alert.
                drop(permit);
                return failure.close().await;
            }
        };
        self.recorder.record_accepted();
        let accepted = AcceptedConnection {
            stream,
            peer,
            local: destination.unwrap_or(local),
            balancer: (peer != from).then_some(from),
            accepted_at,
            permit,
            drain,
        };
        self.serve.clone().serve(accepted).await;
    }

    async fn secure(&self, stream: Stream, accepted_at: Instant) -> Result<Stream, HandshakeError> {
        match self.serve.security().map_err(io::Error::other)? {
            Security::Plain => Ok(stream),
            Security::Tls(config) => {
                let timeout = (accepted_at + HANDSHAKE_TIMEOUT).saturating_duration_since(Instant::now());
                stream.accept_tls(config, timeout).await
            }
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
