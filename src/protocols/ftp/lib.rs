//! FTP server: plain FTP, explicit FTPS (AUTH TLS) and implicit FTPS share one implementation.
//!
//! `wire` parses commands and encodes replies, `state` and `verbs` interpret commands, `connection` drives the control
//! connection, and `data` and `transfer` handle data connections.

mod connection;
mod data;
pub mod limits;
pub mod listing;
mod login;
mod resume;
pub mod state;
pub mod status;
mod transfer;
mod verbs;
pub mod wire;

use std::sync::Arc;

use argosy_model::catalog::ServiceKind;
use argosy_model::ids::Name;
use argosy_net::tls::TlsConfigError;
use argosy_net::{
    AcceptedConnection, AdmissionPolicy, BUSY_MESSAGE, BusyReply, LogLimiter, Security, Serve, ServeError, ServeFuture,
    TlsSource,
};
use argosy_protocol_core::ServiceContext;
use argosy_vfs::BufferPool;
pub use data::passive::PassivePorts;

/// Resources shared by all FTP services on a node.
#[derive(Clone, Default)]
pub struct SharedResources {
    /// Listeners for passive data connections.
    pub passive_ports: Arc<PassivePorts>,
    /// Pool of transfer buffers.
    pub buffers: Arc<BufferPool>,
}

/// A service of type `ftp`, `ftps` or `ftps-implicit`.
pub struct FtpService {
    name: Name,
    node: ServiceContext,
    shared: SharedResources,
    /// `None` if the service has no certificate.
    tls: Option<TlsSource>,
    rejection_log: LogLimiter,
    failed_login_log: LogLimiter,
}

impl FtpService {
    /// Creates the service for the catalog object `name`. Its settings are read from the latest view for each accepted
    /// connection.
    pub fn new(name: Name, node: ServiceContext, shared: SharedResources, tls: Option<TlsSource>) -> Arc<Self> {
        Arc::new(Self {
            name,
            node,
            shared,
            tls,
            rejection_log: LogLimiter::default(),
            failed_login_log: LogLimiter::default(),
        })
    }
}

impl Serve for FtpService {
    fn admission_policy(&self) -> Result<AdmissionPolicy, ServeError> {
        let settings = self.node.settings(&self.name).ok_or(ServeError::Removed)?;
        if settings.spec.kind != ServiceKind::Ftp {
            match &self.tls {
                None => return Err(TlsConfigError::NoCertificate.into()),
                Some(source) => source().map(drop)?,
            }
        }
        Ok(self.node.admission_policy(&settings.spec))
    }

    fn busy_reply(&self) -> Option<BusyReply> {
        let security = match self.node.settings(&self.name)?.spec.kind {
            ServiceKind::FtpsImplicit => Security::Tls(self.tls.as_ref()?().ok()?),
            _ => Security::Plain,
        };
        let message = wire::Reply::new(421, status::to_sentence(BUSY_MESSAGE)).to_bytes();
        Some(BusyReply { security, message })
    }

    fn serve(self: Arc<Self>, accepted: AcceptedConnection) -> ServeFuture {
        Box::pin(async move {
            if let Some(settings) = self.node.settings(&self.name) {
                connection::serve(self, settings, accepted).await;
            }
        })
    }
}

#[cfg(test)]
mod tests;
