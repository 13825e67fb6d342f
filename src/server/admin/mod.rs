//! Starts the admin API, and gives it access to the components that it does not depend on.

mod account_files;
pub mod doctor;
mod ports;
mod storage_test;
pub mod support_bundle;
pub mod tls;

use std::sync::Arc;

use argosy_admin::peers::{COMMAND_ROUTE, COMMAND_TIMEOUT, DRAIN, IS_PORT_BUSY, REPORTS_ROUTE};
use argosy_admin::traffic::TrafficSampler;
use argosy_admin::{AdminApi, AdminApiDeps, AuditDeps, NodeHealth};
use argosy_api::diagnostics::TestReport;
use argosy_api::transfers::TransferError;
use argosy_auth::lockout::bans::BanIndex;
use argosy_node::peers::PeerRouter;
use argosy_node::supervisor::StopSignal;
use argosy_util::error::Explain;

pub use self::ports::open;
use crate::components::Components;
use crate::{object_stores, services};

/// Starts to sample traffic and resources, and returns the routes on which the admin API of any member queries this node.
pub fn peer_routes(cx: &Components, stop: StopSignal) -> PeerRouter {
    let mut router = PeerRouter::default();
    let traffic = Arc::<TrafficSampler>::default();
    argosy_admin::peers::add_routes(&mut router, &cx.registry, &traffic, cx.node.views());
    router.add(DRAIN, &cx.drain, |drain, _, request| async move {
        Ok(drain.handle(request).await?)
    });
    router.add(IS_PORT_BUSY, cx, |cx, _, service| async move {
        Ok(services::is_port_busy(&cx, &service))
    });
    router.add(REPORTS_ROUTE, &cx.transfers, |runs, _, names| async move {
        Ok(runs.reports(names.as_deref()))
    });
    router.add(COMMAND_ROUTE, &cx.transfers, |runs, _, (name, command)| async move {
        let result = tokio::time::timeout(COMMAND_TIMEOUT, runs.execute(name, command)).await;
        Ok(result.unwrap_or(Err(TransferError::TimedOut)))
    });
    cx.workers(stop.clone()).spawn("resources", |cx| {
        crate::metrics::process::sample(cx.data_dirs.first().cloned().unwrap_or_default(), cx.resources)
    });
    cx.workers(stop).spawn("traffic", move |cx| {
        traffic.clone().run(cx.registry, cx.node.journal, cx.node.clock)
    });
    router
}

/// Creates the API.
pub fn start(cx: &Components) -> Arc<AdminApi> {
    let probed = cx.clone();
    let warning = cx.clone();
    let as2 = cx.as2.clone();
    let metrics = cx.node.metrics.clone();
    let supervisor = cx.supervisor.clone();
    let node = cx.node.clone();
    let test_storage = storage_test::tester(
        cx.vfs.clone(),
        object_stores::unsealer(&cx.node),
        cx.gateways.clone(),
        cx.logins.clone(),
    );

    AdminApi::new(AdminApiDeps {
        node: cx.node.clone(),
        audit: Some(AuditDeps {
            index: cx.index.clone(),
        }),
        registry: cx.registry.clone(),
        handlers: Some(cx.handlers.clone()),
        scanners: cx.scanners.clone(),
        files: Some(Arc::new(account_files::VfsFiles(cx.vfs.clone(), cx.keyring.clone()))),
        admin_files: Some(cx.vfs.admin_files()),
        storage_tester: Arc::new(move |storage, options| {
            let node = node.clone();
            let running = test_storage(Arc::clone(&storage), options);
            Box::pin(async move {
                let test = running.await;
                if test.report.error.is_none() {
                    argosy_vfs::storages::probe::retry_after_test(&node, &storage).await;
                }
                test
            })
        }),
        as2_tester: Arc::new(move |partner| {
            let as2 = as2.clone();
            Box::pin(async move {
                match as2.test(&partner).await {
                    Ok(step) => TestReport::new(String::new(), vec![step.to_owned()], None),
                    Err(error) => TestReport::new(String::new(), Vec::new(), Some(error.explain())),
                }
            })
        }),
        authenticator: cx.authenticator.clone(),
        secret: services::shared_secret(&cx.node),
        health: NodeHealth {
            ready: Arc::new(move || probed.drain.on_probe(probed.readiness())),
            metrics: Arc::new(move |detail| metrics.render_with(detail)),
            workers: Arc::new(move || supervisor.status()),
            warnings: Arc::new(move || warning.warnings()),
        },
        banned: services::ban_check(&cx.node, BanIndex::administrator_ban),
    })
}
