//! Opens the two ways to the admin API: the local socket, and the HTTPS port, where connections are turned away until
//! this node can show a certificate.
//!
//! What is served there is left to `admin`, accepting on the port to `listener`.

use std::sync::{Arc, OnceLock};

use argosy_admin::security::authn;
use argosy_admin::serve::{self, AdminService};
use argosy_admin::{AdminApi, limits};
use argosy_cluster::Cluster;
use argosy_model::catalog::Catalog;
use argosy_model::ids::Name;
use argosy_net::tls::TlsConfigError;
use argosy_net::{Listener, ListenerContext, TlsSource};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::StartError;
use super::supervisor::{Supervisor, WorkerKind};
use crate::server::config::NodeConfig;

/// Binds both; serves until `stop` turns true.
pub fn open(
    admin: &Arc<AdminApi>,
    cluster: &Cluster<Catalog>,
    config: &NodeConfig,
    surroundings: ListenerContext,
    supervisor: &Supervisor,
    stop: &watch::Receiver<bool>,
) -> Result<Vec<JoinHandle<()>>, StartError> {
    let socket = serve::bind_socket(&config.admin_socket()).map_err(StartError::AdminSocket)?;
    let surroundings = ListenerContext {
        // The admin API asks by itself, where a token is needed: a banned balancer still learns how the node is.
        banned: Arc::new(|_| None),
        ..surroundings
    };
    let tls = certificate(cluster.clone(), names(config));
    let service = AdminService::new(admin.router(), tls, config.admin_proxy_networks.clone());
    let name = Name::parse(authn::SERVICE_NAME)?;
    let listener =
        Listener::open(config.admin_address, name, service, surroundings).map_err(|error| StartError::AdminPort {
            address: config.admin_address,
            error,
        })?;
    // The socket stays bound across restarts of the worker.
    let (socket, router) = (Arc::new(socket), admin.router());
    let local = supervisor.spawn("admin-socket", WorkerKind::Housekeeping, stop.clone(), move |stop| {
        serve::serve_socket(socket.clone(), router.clone(), stop)
    });
    let remote = tokio::spawn(close(listener, stop.clone()));
    Ok(vec![local, remote])
}

/// Closes the port once the node stops; what was asked has some time to be answered.
async fn close(listener: Listener, mut stop: watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
    let remaining = listener.stop().await;
    remaining.drain(limits::DRAIN_DEADLINE);
    remaining.ended().await;
}

/// The port's certificate, made when it is first needed: a joiner holds no authority's key before it votes.
fn certificate(cluster: Cluster<Catalog>, names: Vec<String>) -> TlsSource {
    let made = OnceLock::new();
    Arc::new(move || {
        if let Some(tls) = made.get() {
            return Ok(Arc::clone(tls));
        }
        let tls = cluster
            .server_tls(names.clone())
            .map_err(|error| TlsConfigError::Issue(Arc::new(error)))?;
        Ok(made.get_or_init(|| tls).clone())
    })
}

/// What the certificate of the admin port names: every name and address that a client might call it by.
fn names(config: &NodeConfig) -> Vec<String> {
    let mut names = vec!["localhost".to_owned(), config.name.clone()];
    names.extend(rustix::system::uname().nodename().to_str().ok().map(str::to_owned));
    let addresses = [
        config.admin_address.ip(),
        config.peer_address.ip(),
        config.service_address,
    ];
    names.extend(
        addresses
            .into_iter()
            .filter(|address| !address.is_unspecified())
            .map(|address| address.to_string()),
    );
    names.push("127.0.0.1".to_owned());
    // A node's name may hold what a certificate's cannot.
    names.retain(|name| {
        name.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b".-_:".contains(&byte))
    });
    names.sort();
    names.dedup();
    names
}
