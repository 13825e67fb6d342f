//! The two ways in: a TLS port for everybody with a token, and a local socket for root.
//!
//! What is served is left to `routes`; accepting on the port, PROXY headers and TLS, to `listener`. The node opens both.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use argosy_net::{Accepted, AdmissionPolicy, PermitLimits, Security, Serve, ServeError, Serving, TlsSource};
use axum::Router;
use ipnet::IpNet;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Semaphore, mpsc, watch};

use super::security::authn::Origin;
use super::{connection, limits};

/// The admin API as a service of the common accept loop; its terms are this node's own.
pub struct AdminService {
    router: Router,
    tls: TlsSource,
    proxy_networks: Vec<IpNet>,
}

impl AdminService {
    /// Answers by `router`, inside TLS; `proxy_networks` are the balancers that speak for their clients.
    pub fn new(router: Router, tls: TlsSource, proxy_networks: Vec<IpNet>) -> Arc<Self> {
        Arc::new(Self {
            router,
            tls,
            proxy_networks,
        })
    }
}

impl Serve for AdminService {
    fn terms(&self) -> Result<AdmissionPolicy, ServeError> {
        Ok(AdmissionPolicy {
            unauthenticated: limits::CONNECTIONS,
            connections: PermitLimits { all: 0, per_address: 0 },
            proxy_networks: self.proxy_networks.clone(),
            sources: Vec::new(),
        })
    }

    fn security(&self) -> Result<Security, ServeError> {
        Ok(Security::Tls((self.tls)()?))
    }

    fn serve(self: Arc<Self>, accepted: Accepted) -> Serving {
        let router = self.router.clone();
        Box::pin(serve_remote(router, accepted))
    }
}

async fn serve_remote(router: Router, accepted: Accepted) {
    let Accepted {
        stream,
        peer,
        permit,
        mut drain,
        ..
    } = accepted;
    // Each request proves itself anew, so that a connection never stops counting among those that may be a stranger's.
    let _counted = permit;
    let (stop, mut stopped) = watch::channel(false);
    let serving = async {
        let mut stream = BufReader::with_capacity(limits::FIRST_READ_BYTES, stream);
        // What speaks first has no timer further in: a silent peer is cut off here.
        let first = tokio::time::timeout(limits::HANDSHAKE_DEADLINE, stream.fill_buf());
        match until(&mut stopped, first).await {
            Some(Ok(Ok(first))) if !first.is_empty() => {}
            Some(Err(_)) => return tracing::debug!(%peer, "a connection to the admin port stayed silent for too long"),
            _ => return,
        }
        connection::serve(stream, router, Origin::Remote(peer), limits::IDLE_DEADLINE, stopped).await;
    };
    let told = async {
        drain.begun().await;
        stop.send_replace(true);
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = serving => {}
        () = told => {}
    }
}

/// Serves `router` on the local socket, to root and to the node's own user, until `stop` turns true.
pub async fn serve_socket(listener: Arc<UnixListener>, router: Router, mut stop: watch::Receiver<bool>) {
    let permits = Arc::new(Semaphore::new(limits::SOCKET_CONNECTIONS_MAX));
    let (alive, ended) = mpsc::channel(1);
    loop {
        let Some(permit) = until(&mut stop, permits.clone().acquire_owned()).await else {
            break;
        };
        let Ok(permit) = permit else { break };
        let stream = match until(&mut stop, listener.accept()).await {
            None => break,
            Some(Ok((stream, _))) => stream,
            Some(Err(error)) => {
                pause_after(&error).await;
                continue;
            }
        };
        if let Err(reason) = peer_allowed(&stream) {
            tracing::warn!(%reason, "a connection to the admin socket was refused");
            continue;
        }
        let (router, alive, stop) = (router.clone(), alive.clone(), stop.clone());
        tokio::spawn(async move {
            let _counted = (permit, alive);
            connection::serve(stream, router, Origin::Local, limits::IDLE_DEADLINE, stop).await;
        });
    }
    drain(alive, ended).await;
}

/// Opens the local socket at `path`, readable by its owner alone; a socket left behind by a killed node is replaced.
/// The caller holds the data folder's lock, so that no other node lives there.
pub fn bind_socket(path: &Path) -> io::Result<UnixListener> {
    let told = |what: &str, error: io::Error| {
        io::Error::new(
            error.kind(),
            format!("cannot {what} the admin socket {}: {error}", path.display()),
        )
    };
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(told("replace", error)),
        _ => {}
    }
    let listener = UnixListener::bind(path).map_err(|error| told("open", error))?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).map_err(|error| told("protect", error))?;
    Ok(listener)
}

/// Why a client of the local socket is rejected.
#[derive(Debug, thiserror::Error)]
enum SocketPeerError {
    #[error("its peer credentials cannot be read: {0}")]
    Credentials(#[from] std::io::Error),
    #[error("its user {peer} is neither root nor the node's own {own}")]
    OtherUser { peer: u32, own: u32 },
}

fn peer_allowed(stream: &UnixStream) -> Result<(), SocketPeerError> {
    let (peer, own) = (stream.peer_cred()?.uid(), rustix::process::geteuid().as_raw());
    match peer == 0 || peer == own {
        true => Ok(()),
        false => Err(SocketPeerError::OtherUser { peer, own }),
    }
}

/// The outcome of `work`, or `None` once the node stops.
async fn until<T>(stop: &mut watch::Receiver<bool>, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => None,
        done = work => Some(done),
    }
}

/// Out of file descriptors and the like: a moment's pause instead of a busy loop.
async fn pause_after(error: &io::Error) {
    tracing::error!(%error, "the admin API cannot accept connections");
    tokio::time::sleep(limits::UNREACHABLE_PAUSE).await;
}

/// Waits until every connection has ended.
async fn drain(alive: mpsc::Sender<()>, mut ended: mpsc::Receiver<()>) {
    drop(alive);
    let _ = tokio::time::timeout(limits::DRAIN_DEADLINE, ended.recv()).await;
}
