//! The HTTP server: file API, WebDAV, account self-service API and web client.
//!
//! Handlers authenticate a request, call `argosy-vfs` and map the result to a response. Permissions are checked by the
//! VFS.

mod account_api;
mod activity;
mod auth;
mod conditions;
mod connection;
mod dav;
mod files;
pub mod limits;
mod pages;
mod response;
mod session_cache;
pub mod status;
mod uri;
mod web_session;

use std::sync::{Arc, Weak};

use argosy_auth::password::RandomError;
use argosy_model::catalog::{Object, Service, ServiceKind};
use argosy_model::ids::Name;
use argosy_net::{Accepted, AdmissionPolicy, LogLimiter, Security, Serve, ServeError, Serving, TlsSource};
use argosy_service::ServiceContext;
use parking_lot::Mutex;
use tokio::time::Instant;

use files::Ahead;
use session_cache::SessionCache;

/// One service of the kinds `http` and `https`.
pub struct HttpService {
    name: Name,
    node: ServiceContext,
    tls: TlsSource,
    kept: SessionCache,
    ahead: Ahead,
    refusals: LogLimiter,
    refused_logins: LogLimiter,
}

impl HttpService {
    /// The service `name` of the catalog; its settings are read from the view at each accept.
    /// `sweeper` expires its sessions.
    ///
    /// # Errors
    /// The random generator failed.
    pub fn new(name: Name, node: ServiceContext, tls: TlsSource, sweeper: &Sweeper) -> Result<Arc<Self>, RandomError> {
        let kept = SessionCache::new().ok_or(RandomError)?;
        // Who shows the same proof from the same address goes on with the same session, and may be another program.
        let node = ServiceContext {
            vfs: node.vfs.for_requests(),
            ..node
        };
        let service = Arc::new(Self {
            name,
            node,
            tls,
            kept,
            ahead: Ahead::default(),
            refusals: LogLimiter::default(),
            refused_logins: LogLimiter::default(),
        });
        sweeper.services.lock().push(Arc::downgrade(&service));
        Ok(service)
    }

    /// The settings now; `None` once the service was removed.
    fn settings(&self) -> Option<Arc<Object<Service>>> {
        self.node.settings(&self.name)
    }
}

/// Closes idle and signed-out sessions of all HTTP services of a node, and drops their expired cache entries.
#[derive(Default)]
pub struct Sweeper {
    services: Mutex<Vec<Weak<HttpService>>>,
}

impl Sweeper {
    /// Sweeps every [`limits::KEPT_LOOK_EVERY`]. Never returns.
    pub async fn run(self: Arc<Self>) {
        loop {
            tokio::time::sleep(limits::KEPT_LOOK_EVERY).await;
            self.services.lock().retain(|service| service.strong_count() > 0);
            let services = self.services.lock().clone();
            for service in services.iter().filter_map(Weak::upgrade) {
                let HttpService { node, kept, ahead, .. } = &*service;
                kept.close_ended(node.clock.now(), |id| node.ended.has(id));
                kept.sweep(Instant::now());
                ahead.sweep(Instant::now());
            }
        }
    }
}

impl Serve for HttpService {
    fn terms(&self) -> Result<AdmissionPolicy, ServeError> {
        let settings = self.settings().ok_or(ServeError::Removed)?;
        Ok(self.node.terms(&settings.spec))
    }

    fn security(&self) -> Result<Security, ServeError> {
        let settings = self.settings().ok_or(ServeError::Removed)?;
        if settings.spec.kind == ServiceKind::Https {
            return Ok(Security::Tls((self.tls)()?));
        }
        Ok(Security::Plain)
    }

    fn serve(self: Arc<Self>, accepted: Accepted) -> Serving {
        Box::pin(async move {
            if let Some(settings) = self.settings() {
                connection::serve(self, settings, accepted).await;
            }
        })
    }
}

#[cfg(test)]
mod tests;
