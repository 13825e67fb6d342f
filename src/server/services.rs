//! Starts the reconciler, which opens the ports of the file transfer services.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::Arc;

use argosy_auth::lockout::bans::{BanEntry, BanIndex, BanIndexCache};
use argosy_certificates::expiry::ExpiryMonitor;
use argosy_model::catalog::Service;
use argosy_model::clock::UnixMillis;
use argosy_model::ingress::Ingress;
use argosy_net::tls::SharedSecret;
use argosy_net::{BanCheck, ListenerContext, ListenerCounters};
use argosy_node::NodeHandle;
use argosy_node::supervisor::{StopSignal, until_stopped};
use argosy_protocol_core::ServiceContext;
use argosy_vfs::storages::staging_gc;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::cluster::{data_dirs, initial_sync};
use crate::components::Components;
use crate::config::NodeConfig;
use crate::listeners::PortOpener;
use crate::reconcile::bans::BanTracker;
use crate::reconcile::host_keys::HostKeyCache;
use crate::reconcile::ports::PortReconciler;
use crate::reconcile::sessions::SessionReconciler;
use crate::reconcile::tls::TlsConfigCache;
use crate::reconcile::{EnforcementStatus, Reconciler};
use crate::workers;

/// Returns whether another program has the port on which this node would open `service`.
pub fn is_port_busy(cx: &Components, service: &Service) -> bool {
    let Some(address) = service.endpoint(&cx.node.name, cx.service_address) else {
        return false;
    };

    // A service that could not move still has its earlier port.
    let open = cx.enforced.borrow().listening.clone();
    let is_ours = open.values().any(|open| open.port() == address.port());
    !is_ours && argosy_net::bind(address).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
}

/// Returns the state that all listeners share.
pub fn listener_context(node: &NodeHandle) -> ListenerContext {
    ListenerContext {
        journal: node.journal.clone(),
        counters: Arc::new(ListenerCounters::new(&node.metrics)),
        ban_check: ban_check(node, BanIndex::address_ban),
        challenges: None,
    }
}

/// Builds the reconciler, which publishes its progress in `enforced`.
pub fn reconciler(
    cx: &Components,
    config: &NodeConfig,
    listeners: ListenerContext,
    sweeper: Arc<argosy_web::Sweeper>,
    enforced: watch::Sender<EnforcementStatus>,
) -> Reconciler {
    let node = &cx.node;
    let name = &node.name;
    let clock = &node.clock;
    let journal = &node.journal;

    let context = ServiceContext {
        name: name.clone(),
        gateway: None,
        views: node.views(),
        registry: cx.registry.clone(),
        vfs: cx.vfs.clone(),
        journal: journal.clone(),
        clock: clock.clone(),
        authenticator: cx.authenticator.clone(),
        secret: shared_secret(node),
        locks: cx.locks.clone(),
        sign_outs: cx.locks.clone(),
        account_sessions: Arc::new(node.clone()),
        timeouts: Default::default(),
    };

    let opener = PortOpener::new(cx, context, listeners, sweeper);
    Reconciler {
        view: node.views(),
        revisions: node.revisions(),
        sessions: SessionReconciler {
            registry: cx.registry.clone(),
            clock: clock.clone(),
            node: name.clone(),
        },
        host_keys: HostKeyCache::new(unseal_fn(node)),
        tls_configs: TlsConfigCache::new(unseal_fn(node), shared_secret(node), clock.clone()),
        ports: PortReconciler::new(Arc::new(opener), journal.clone(), name.clone(), config.service_address),
        drain: cx.drain.subscribe(),
        admission: cx.gate.subscribe(),
        bans: BanTracker::new(journal.clone(), clock.clone()),
        expiries: ExpiryMonitor::new(journal.clone(), clock.clone()),
        enforced,
    }
}

/// Runs `reconciler` until `stop` is set. The returned handle resolves once the connections have drained.
pub fn start(cx: &Components, reconciler: Reconciler, stop: StopSignal) -> JoinHandle<()> {
    let components = cx.clone();
    let prepare = move |stop| prepare(components.clone(), stop);
    workers::start_reconcilers(&cx.supervisor, reconciler, prepare, stop)
}

/// Runs the startup steps that must finish before the first service port opens.
async fn prepare(cx: Components, stop: StopSignal) {
    cx.gate.read_probes(&cx).await;

    let synchronize = async {
        initial_sync::wait(&cx.node).await;
        // Do not authenticate clients or make changes with a clock that the other nodes know to be wrong.
        tokio::join!(cx.clocks.compare(&cx.node), data_dirs::refresh(&cx.node, &cx.vfs));
    };
    until_stopped(stop, synchronize).await;
    staging_gc::clean_at_start(&cx.vfs).await;
}

/// Builds the check that listeners use to reject banned addresses.
pub fn ban_check(node: &NodeHandle, find: fn(&BanIndex, IpAddr, UnixMillis) -> Option<&BanEntry>) -> BanCheck {
    ban_check_in(BanIndexCache::default(), node.clone(), find)
}

/// Builds the check for addresses that a gateway has stated.
pub fn gateway_ban_check(node: &NodeHandle) -> BanCheck {
    ban_check_in(
        BanIndexCache::new(Ingress::Gateway),
        node.clone(),
        BanIndex::address_ban,
    )
}

fn ban_check_in(
    bans: BanIndexCache,
    node: NodeHandle,
    find: fn(&BanIndex, IpAddr, UnixMillis) -> Option<&BanEntry>,
) -> BanCheck {
    Arc::new(move |address| {
        let index = bans.get(&node.view());
        find(&index, address, node.clock.now()).map(|ban| format!("{address} is {ban}"))
    })
}

fn unseal_fn(node: &NodeHandle) -> crate::reconcile::host_keys::UnsealFn {
    let node = node.clone();
    Arc::new(move |context, sealed| {
        let node = node.clone();
        Box::pin(async move { node.unseal(&context, &sealed).await })
    })
}

/// Returns the function that derives TLS session ticket keys. Every member derives the same keys.
pub fn shared_secret(node: &NodeHandle) -> SharedSecret {
    let node = node.clone();
    Arc::new(move |context| node.derive(context))
}
