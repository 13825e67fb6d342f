//! Opens service ports for the reconciler, connecting a listener to the protocol server of the service's kind.

use std::net::SocketAddr;
use std::sync::Arc;

use argosy_model::catalog::ServiceKind;
use argosy_model::ids::Name;
use argosy_net::acme::ChallengeSource;
use argosy_net::{Listener, ListenerContext, RemainingConnections, Serve};
use argosy_protocol_core::ServiceContext;
use argosy_ssh_ftp::sftp::flow::NodeFlowControl;
use argosy_ssh_ftp::{ftp, ssh};
use futures_util::future::BoxFuture;

use crate::reconcile::ports::{OpenPort, OpenPortError, Opener, PortKeys};

/// The production [`Opener`], which holds the state shared by all services.
pub struct PortOpener {
    service_context: ServiceContext,
    flow: Arc<NodeFlowControl>,
    ftp: ftp::SharedResources,
    sweeper: Arc<argosy_web::Sweeper>,
    listener_context: ListenerContext,
    challenges: ChallengeSource,
}

impl PortOpener {
    /// Creates an opener from the state shared by all connections and listeners.
    pub fn new(
        service_context: ServiceContext,
        listener_context: ListenerContext,
        challenges: ChallengeSource,
        sweeper: Arc<argosy_web::Sweeper>,
        memory: argosy_vfs::MemoryBudget,
    ) -> Self {
        Self {
            service_context,
            flow: Arc::new(NodeFlowControl::new(memory)),
            ftp: ftp::SharedResources::default(),
            sweeper,
            listener_context,
            challenges,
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
                argosy_web::HttpService::new(service.clone(), self.service_context.clone(), keys.tls, &self.sweeper)?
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
            let server = self.build_server(&service, kind, keys)?;
            let context = ListenerContext {
                challenges: matches!(kind, ServiceKind::Http | ServiceKind::Https).then(|| self.challenges.clone()),
                ..self.listener_context.clone()
            };
            let listener = Listener::open(address, service, server, context)
                .map_err(|error| OpenPortError::Bind { address, error })?;
            Ok(Box::new(ListenerPort(listener)) as Box<dyn OpenPort>)
        })
    }
}

struct ListenerPort(Listener);

impl OpenPort for ListenerPort {
    fn close(self: Box<Self>) -> BoxFuture<'static, RemainingConnections> {
        Box::pin(self.0.stop())
    }
}
