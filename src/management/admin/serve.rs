//! The listeners of the admin API: a TLS port for clients with a token, and a local socket for root and the
//! user that runs the node.
//!
//! For the TLS port, `argosy_net` accepts connections and handles PROXY headers and the handshake.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use argosy_model::catalog::AllowList;
use argosy_net::{AcceptedConnection, AdmissionPolicy, BusyReply, Security, Serve, ServeError, ServeFuture, TlsSource};
use argosy_util::os::MAX_SOCKET_PATH_BYTES;
use argosy_util::span;
use axum::Router;
use ipnet::IpNet;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Semaphore, mpsc, watch};
use tracing::Instrument;

use super::security::authn::Origin;
use super::{connection, limits};

/// Adapts the admin API to the shared accept loop. Its admission policy is local to this node.
pub struct AdminService {
    router: Router,
    tls: TlsSource,
    proxy_networks: Vec<IpNet>,
}

impl AdminService {
    /// Creates a service that serves `router` over TLS. `proxy_networks` are the load balancers trusted to send PROXY
    /// headers.
    pub fn new(router: Router, tls: TlsSource, proxy_networks: Vec<IpNet>) -> Arc<Self> {
        Arc::new(Self {
            router,
            tls,
            proxy_networks,
        })
    }
}

impl Serve for AdminService {
    fn admission_policy(&self) -> Result<AdmissionPolicy, ServeError> {
        Ok(AdmissionPolicy {
            unauthenticated: limits::UNAUTHENTICATED_LIMITS,
            connections: limits::CONNECTION_LIMITS,
            proxy_networks: self.proxy_networks.clone(),
            allowed_networks: AllowList::Any,
        })
    }

    fn security(&self) -> Result<Security, ServeError> {
        Ok(Security::Tls((self.tls)()?))
    }

    fn busy_reply(&self) -> Option<BusyReply> {
        self.security().ok().map(argosy_net::http::busy_reply)
    }

    fn serve(self: Arc<Self>, accepted: AcceptedConnection) -> ServeFuture {
        let router = self.router.clone();
        Box::pin(serve_remote(router, accepted))
    }
}

async fn serve_remote(router: Router, accepted: AcceptedConnection) {
    let AcceptedConnection {
        stream,
        peer,
        permit,
        mut drain,
        ..
    } = accepted;

    let (stop, mut stopped) = watch::channel(false);

    let serving = async {
        let mut stream = BufReader::with_capacity(limits::FIRST_READ_BYTES, stream);
        // Protocol detection in hyper has no timeout, so a silent peer must be disconnected here.
        let first = tokio::time::timeout(limits::HANDSHAKE_DEADLINE, stream.fill_buf());
        match unless_stopped(&mut stopped, first).await {
            Some(Ok(Ok(first))) if !first.is_empty() => {}
            Some(Err(_)) => return tracing::debug!(%peer, "admin connection timed out before the first request"),
            _ => return,
        }

        let origin = Origin::Remote(peer);
        connection::serve(stream, Some(permit), router, origin, limits::IDLE_DEADLINE, stopped).await;
    };

    let forward_shutdown = async {
        drain.started().await;
        stop.send_replace(true);
        std::future::pending::<()>().await;
    };

    tokio::select! {
        () = serving => {}
        () = forward_shutdown => {}
    }
}

/// Serves `router` on the local socket to root and to the user that runs the node, until `stop` becomes true.
pub async fn serve_socket(listener: Arc<UnixListener>, router: Router, mut stop: watch::Receiver<bool>) {
    let permits = Arc::new(Semaphore::new(limits::MAX_SOCKET_CONNECTIONS));
    let (alive, closed) = mpsc::channel(1);

    loop {
        let Some(permit) = unless_stopped(&mut stop, permits.clone().acquire_owned()).await else {
            break;
        };
        let Ok(permit) = permit else { break };

        let stream = match unless_stopped(&mut stop, listener.accept()).await {
            None => break,
            Some(Ok((stream, _))) => stream,
            Some(Err(error)) => {
                back_off(&error).await;
                continue;
            }
        };

        let uid = match check_peer(&stream) {
            Ok(uid) => uid,
            Err(reason) => {
                tracing::warn!(%reason, "rejected a connection to the admin socket");
                continue;
            }
        };

        let router = router.clone();
        let alive = alive.clone();
        let stop = stop.clone();
        tokio::spawn(async move {
            let _guard = (permit, alive);
            connection::serve(stream, None, router, Origin::Local { uid }, limits::IDLE_DEADLINE, stop)
                .instrument(span::connection("admin-socket"))
                .await;
        });
    }

    drain(alive, closed).await;
}

/// Binds the local socket at `path` with mode 0600, replacing a socket left behind by a killed node.
///
/// The caller must hold the lock on the data directory, which guarantees that no other node uses the socket.
pub fn bind_socket(path: &Path) -> io::Result<UnixListener> {
    let with_context = |action: &str, error: io::Error| {
        io::Error::new(
            error.kind(),
            format!("failed to {action} the admin socket {}: {error}", path.display()),
        )
    };

    if path.as_os_str().len() > MAX_SOCKET_PATH_BYTES {
        let reason = format!("its path has more than {MAX_SOCKET_PATH_BYTES} bytes; use a shorter data directory");
        return Err(with_context(
            "open",
            io::Error::new(io::ErrorKind::InvalidInput, reason),
        ));
    }

    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(with_context("replace", error)),
        _ => {}
    }
    let listener = UnixListener::bind(path).map_err(|error| with_context("open", error))?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600))
        .map_err(|error| with_context("protect", error))?;
    Ok(listener)
}

/// Why a client of the local socket is rejected.
#[derive(Debug, thiserror::Error)]
enum SocketPeerError {
    #[error("failed to read the peer credentials: {0}")]
    Credentials(#[from] std::io::Error),
    #[error("peer UID {peer_uid} is neither root nor the node's UID {node_uid}")]
    OtherUser { peer_uid: u32, node_uid: u32 },
}

/// Returns the peer's UID if the peer may use the socket.
fn check_peer(stream: &UnixStream) -> Result<u32, SocketPeerError> {
    let peer_uid = stream.peer_cred()?.uid();
    let node_uid = rustix::process::geteuid().as_raw();
    if peer_uid == 0 || peer_uid == node_uid {
        Ok(peer_uid)
    } else {
        Err(SocketPeerError::OtherUser { peer_uid, node_uid })
    }
}

/// Returns the output of `work`, or `None` if the node shuts down first.
async fn unless_stopped<T>(stop: &mut watch::Receiver<bool>, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => None,
        output = work => Some(output),
    }
}

/// Logs an `accept` error, such as running out of file descriptors, and sleeps to avoid a busy loop.
async fn back_off(error: &io::Error) {
    tracing::error!(%error, "failed to accept a connection on the admin socket");
    tokio::time::sleep(limits::RETRY_DELAY).await;
}

/// Waits until every connection has closed, for at most [`limits::DRAIN_DEADLINE`].
async fn drain(alive: mpsc::Sender<()>, mut closed: mpsc::Receiver<()>) {
    drop(alive);
    let _ = tokio::time::timeout(limits::DRAIN_DEADLINE, closed.recv()).await;
}
