//! FTP and FTPS: plain, explicit (AUTH TLS) and implicit, one engine for the three.
//!
//! `wire` turns bytes into commands, `state` and `verbs` decide, `connection` carries, `data` and `transfer` move
//! bytes. Accepting connections is left to `listener`, proofs to `auth`, files to `vfs`.

mod connection;
mod data;
pub mod limits;
pub mod listing;
mod login;
pub mod state;
pub mod status;
mod transfer;
mod verbs;
pub mod wire;

use std::sync::Arc;

use argosy_model::catalog::ServiceKind;
use argosy_model::ids::Name;
use argosy_net::tls::TlsConfigError;
use argosy_net::{Accepted, AdmissionPolicy, LogLimiter, Serve, ServeError, Serving, TlsSource};
use argosy_service::ServiceContext;
use argosy_vfs::Buffers;

pub use data::passive::Passive;

/// What all FTP services of a node share.
#[derive(Clone, Default)]
pub struct Shared {
    /// The ports of passive data connections.
    pub passive: Arc<Passive>,
    /// For bytes on their way.
    pub buffers: Arc<Buffers>,
}

/// One service of the kinds `ftp`, `ftps` and `ftps-implicit`.
pub struct FtpService {
    name: Name,
    node: ServiceContext,
    shared: Shared,
    /// `None`: the service has no certificate.
    tls: Option<TlsSource>,
    refusals: LogLimiter,
    refused_logins: LogLimiter,
}

impl FtpService {
    /// The service `name` of the catalog; its settings are read from the view at each accept.
    pub fn new(name: Name, node: ServiceContext, shared: Shared, tls: Option<TlsSource>) -> Arc<Self> {
        Arc::new(Self {
            name,
            node,
            shared,
            tls,
            refusals: LogLimiter::default(),
            refused_logins: LogLimiter::default(),
        })
    }
}

impl Serve for FtpService {
    fn terms(&self) -> Result<AdmissionPolicy, ServeError> {
        let settings = self.node.settings(&self.name).ok_or(ServeError::Removed)?;
        if settings.spec.kind != ServiceKind::Ftp {
            match &self.tls {
                None => return Err(TlsConfigError::NoCertificate.into()),
                Some(source) => source().map(drop)?,
            }
        }
        Ok(self.node.terms(&settings.spec))
    }

    fn serve(self: Arc<Self>, accepted: Accepted) -> Serving {
        Box::pin(async move {
            if let Some(settings) = self.node.settings(&self.name) {
                connection::serve(self, settings, accepted).await;
            }
        })
    }
}

#[cfg(test)]
mod tests;
