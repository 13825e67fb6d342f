//! Opens ports for the reconciler: an accept loop round the service of each kind.

use std::net::SocketAddr;
use std::sync::Arc;

use argosy_model::catalog::ServiceKind;
use argosy_model::ids::Name;
use argosy_net::{Listener, ListenerContext, Remaining, Serve};
use argosy_protocols::sftp::flow::NodeFlow;
use argosy_protocols::{ftp, ssh};
use argosy_service::ServiceContext;
use futures_util::future::BoxFuture;

use crate::server::reconcile::ports::{Material, OpenPort, OpenPortError, Opener};

/// Opens ports with what every connection needs.
pub struct PortOpener {
    node: ServiceContext,
    flow: Arc<NodeFlow>,
    ftp: ftp::Shared,
    sweeper: Arc<argosy_web::Sweeper>,
    surroundings: ListenerContext,
}

impl PortOpener {
    /// With what every connection and every listener needs.
    pub fn new(node: ServiceContext, surroundings: ListenerContext, sweeper: Arc<argosy_web::Sweeper>) -> Self {
        Self {
            node,
            flow: Arc::default(),
            ftp: ftp::Shared::default(),
            sweeper,
            surroundings,
        }
    }

    fn serve(&self, service: &Name, kind: ServiceKind, material: Material) -> Result<Arc<dyn Serve>, OpenPortError> {
        Ok(match kind {
            ServiceKind::Sftp => {
                let keys = Arc::new(move || material.host_keys.load_full());
                ssh::SshService::new(service.clone(), self.node.clone(), self.flow.clone(), keys)
            }
            ServiceKind::Ftp | ServiceKind::Ftps | ServiceKind::FtpsImplicit => {
                ftp::FtpService::new(service.clone(), self.node.clone(), self.ftp.clone(), Some(material.tls))
            }
            ServiceKind::Http | ServiceKind::Https => {
                argosy_web::HttpService::new(service.clone(), self.node.clone(), material.tls, &self.sweeper)?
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
        material: Material,
    ) -> BoxFuture<'_, Result<Box<dyn OpenPort>, OpenPortError>> {
        Box::pin(async move {
            let serve = self.serve(&service, kind, material)?;
            let listener = Listener::open(address, service, serve, self.surroundings.clone())
                .map_err(|error| OpenPortError::Bind { address, error })?;
            Ok(Box::new(Port(listener)) as Box<dyn OpenPort>)
        })
    }
}

struct Port(Listener);

impl OpenPort for Port {
    fn close(self: Box<Self>) -> BoxFuture<'static, Remaining> {
        Box::pin(self.0.stop())
    }
}
