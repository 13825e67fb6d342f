//! Opens service ports for the reconciler, connecting a listener to the protocol server of the service's kind.

use std::net::SocketAddr;
use std::sync::Arc;

use argosy_ftp as ftp;
use argosy_gateway::Links;
use argosy_model::catalog::ServiceKind;
use argosy_model::ids::Name;
use argosy_net::acme::ChallengeSource;
use argosy_net::{BanCheck, Listener, ListenerContext, RemainingConnections, Serve};
use argosy_protocol_core::ServiceContext;
use argosy_ssh::server as ssh;
use argosy_ssh::sftp::flow::NodeFlowControl;
use futures_util::future::BoxFuture;

use crate::components::Components;
use crate::reconcile::ports::{OpenPort, OpenPortError, Opener, PortKeys};
use crate::services;

/// The production [`Opener`], which holds the state shared by all services.
#[derive(Clone)]
pub struct PortOpener {
    service_context: ServiceContext,
    flow: Arc<NodeFlowControl>,
    ftp: ftp::SharedResources,
    sweeper: Arc<argosy_web::Sweeper>,
    as2: Arc<argosy_as2::As2>,
    listener_context: ListenerContext,
    challenges: ChallengeSource,
    gateways: Arc<Links>,
    gateway_ban_check: BanCheck,
}

impl PortOpener {
    /// Creates an opener from the state shared by all connections and listeners.
    pub fn new(
        cx: &Components,
        service_context: ServiceContext,
        listener_context: ListenerContext,
        sweeper: Arc<argosy_web::Sweeper>,
    ) -> Self {
        Self {
            service_context,
            flow: Arc::new(NodeFlowControl::new(cx.object_store_memory.clone())),
            ftp: ftp::SharedResources::default(),
            sweeper,
            as2: cx.as2.clone(),
            listener_context,
            challenges: argosy_certificates::renewal::challenge_source(cx.node.clone()),
            gateways: cx.gateways.clone(),
            gateway_ban_check: services::gateway_ban_check(&cx.node),
        }
    }

    /// Returns the opener whose servers serve the clients of a gateway. They share no cached login with other clients.
    fn for_gateway(&self, gateway: &Name) -> Self {
        let mut opener = self.clone();
        opener.service_context = self.service_context.for_gateway(gateway.clone());
        opener.listener_context.ban_check = self.gateway_ban_check.clone();
        opener
    }

    fn listener_context(&self, kind: ServiceKind) -> ListenerContext {
        ListenerContext {
            challenges: matches!(kind, ServiceKind::Http | ServiceKind::Https).then(|| self.challenges.clone()),
            ..self.listener_context.clone()
        }
    }

    fn build_server(&self, service: &Name, kind: ServiceKind, keys: PortKeys) -> Result<Arc<dyn Serve>, OpenPortError> {
        Ok(match kind {
            ServiceKind::Sftp => {
                let keys = Arc::new(move || keys.host_keys.load_full());
                ssh::SshService::new(service.clone(), self.service_context.clone(), self.flow.clone(), keys)
            }
            ServiceKind::Ftp | ServiceKind::Ftps | ServiceKind::FtpsImplicit => ftp::FtpService::new(
                service.clone(),
                self.service_context.clone(),
                self.ftp.clone(),
                Some(keys.tls),
            ),
            ServiceKind::Http | ServiceKind::Https => {
                let context = self.service_context.clone();
                let as2 = Some(self.as2.clone());
                argosy_web::HttpService::new(service.clone(), context, keys.tls, as2, &self.sweeper)?
            }
        })
    }
}

impl Opener for PortOpener {
    fn open(
        &self,
        service: Name,
        kind: ServiceKind,
        address: SocketAddr,
        keys: PortKeys,
    ) -> BoxFuture<'_, Result<Box<dyn OpenPort>, OpenPortError>> {
        Box::pin(async move {
            let server = self.build_server(&service, kind, keys.clone())?;
            let listener = Listener::open(address, service.clone(), server, self.listener_context(kind))
                .map_err(|error| OpenPortError::Bind { address, error })?;
            let this = self.clone();

            let name = service.clone();
            let connections = listener.connections();
            let add_gateway = move |gateway: &Name| {
                let opener = this.for_gateway(gateway);
                let server = opener.build_server(&name, kind, keys.clone()).ok()?;
                Some(connections.add_gateway(name.clone(), gateway.clone(), server, opener.listener_context(kind)))
            };

            let gateways = self.gateways.clone();
            gateways.open_service(service.clone(), Box::new(add_gateway));
            Ok(Box::new(ListenerPort {
                service,
                listener,
                gateways,
            }) as Box<dyn OpenPort>)
        })
    }
}

struct ListenerPort {
    service: Name,
    listener: Listener,
    gateways: Arc<Links>,
}

impl OpenPort for ListenerPort {
    fn close(self: Box<Self>) -> BoxFuture<'static, RemainingConnections> {
        self.gateways.close_service(&self.service);
        Box::pin(self.listener.stop())
    }
}
