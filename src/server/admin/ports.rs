//! Opens the endpoints of the admin API: the Unix socket, the HTTPS port and the optional port for health checks.
//!
//! The HTTPS port also serves the console. It rejects connections until this node has a certificate.

use std::sync::Arc;

use argosy_admin::security::authn;
use argosy_admin::serve::{self, AdminService};
use argosy_admin::{AdminApi, limits};
use argosy_model::ids::Name;
use argosy_net::{Listener, ListenerContext, TlsSource};
use argosy_node::supervisor::{Supervisor, WorkerKind};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::StartError;
use crate::admin::tls::AdminTls;
use crate::config::NodeConfig;

/// Binds the endpoints and serves them until `stop` is set.
pub fn open(
    admin: &Arc<AdminApi>,
    tls: Arc<AdminTls>,
    config: &NodeConfig,
    listener_context: ListenerContext,
    supervisor: &Supervisor,
    stop: &watch::Receiver<bool>,
) -> Result<Vec<JoinHandle<()>>, StartError> {
    let socket = serve::bind_socket(&config.admin_socket()).map_err(StartError::AdminSocket)?;

    let listener_context = ListenerContext {
        // The admin API checks bans itself, on routes that require a token, so a banned load balancer can still run
        // health checks.
        ban_check: Arc::new(|_| None),
        ..listener_context
    };

    let tls: TlsSource = Arc::new(move || tls.server_config());
    let service = AdminService::new(
        argosy_console::router(admin.router(), argosy_import::convert_partner_csv),
        tls.clone(),
        config.admin_proxy_networks.clone(),
    );

    let name = Name::parse(authn::SERVICE_NAME)?;
    let address = config.admin_address;
    let listener = Listener::open(address, name.clone(), service, listener_context.clone())
        .map_err(|error| StartError::AdminPort { address, error })?;
    let mut listeners = vec![listener];

    if let Some(address) = config.health_address {
        let service = AdminService::new(admin.health_router(), tls, Vec::new());
        let listener = Listener::open(address, name, service, listener_context)
            .map_err(|error| StartError::HealthPort { address, error })?;
        listeners.push(listener);
    }

    // The socket stays bound across restarts of the worker.
    let socket = Arc::new(socket);
    let router = admin.router();
    let local = supervisor.spawn("admin-socket", WorkerKind::Housekeeping, stop.clone(), move |stop| {
        serve::serve_socket(socket.clone(), router.clone(), stop)
    });

    let mut tasks = vec![local];
    for listener in listeners {
        tasks.push(tokio::spawn(close_on_stop(listener, stop.clone())));
    }

    Ok(tasks)
}

/// Waits for `stop`, then closes the port and gives in-flight requests time to finish.
async fn close_on_stop(listener: Listener, mut stop: watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
    let remaining = listener.stop().await;
    remaining.drain(limits::DRAIN_DEADLINE);
    remaining.closed().await;
}
