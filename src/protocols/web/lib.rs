//! The HTTP server: file API, WebDAV, account self-service API and web client.
//!
//! Handlers authenticate a request, call `argosy-vfs` and map the result to a response. Permissions are checked by the
//! VFS.

mod account_api;
mod activity;
mod as2;
mod auth;
mod conditions;
mod connection;
mod dav;
mod files;
pub mod limits;
mod openapi;
mod pages;
mod request;
mod response;
mod session_cache;
pub mod status;
mod uri;
mod web_session;

use std::sync::{Arc, Weak};

use argosy_model::catalog::{Object, Service, ServiceKind};
use argosy_model::ids::Name;
use argosy_net::{
    AcceptedConnection, AdmissionPolicy, BusyReply, LogLimiter, Security, Serve, ServeError, ServeFuture, TlsSource,
};
use argosy_protocol_core::ServiceContext;
use argosy_util::crypto::RandomError;
use parking_lot::Mutex;
use session_cache::SessionCache;
use tokio::time::Instant;

/// An `http` or `https` service.
pub struct HttpService {
    name: Name,
    node: ServiceContext,
    tls: TlsSource,
    as2: Option<Arc<argosy_as2::As2>>,
    sessions: SessionCache,
    /// The listings and archives of each account's folder links.
    shared_archives: argosy_session::permits::AccountPermits,
    /// The running uploads of each link.
    shared_uploads: argosy_session::permits::Permits<Name>,
    rejection_log: LogLimiter,
    failed_login_log: LogLimiter,
}

impl HttpService {
    /// Creates the service for the catalog entry `name`. Its settings are read from the current view on each accept.
    /// `sweeper` expires its sessions.
    ///
    /// # Errors
    /// Fails if the random number generator fails.
    pub fn new(
        name: Name,
        node: ServiceContext,
        tls: TlsSource,
        as2: Option<Arc<argosy_as2::As2>>,
        sweeper: &Sweeper,
    ) -> Result<Arc<Self>, RandomError> {
        let sessions = SessionCache::new().ok_or(RandomError)?;

        // Requests with the same credentials and address share a session but may come from different programs, so the
        // VFS must not treat them as one client.
        let node = ServiceContext {
            vfs: node.vfs.for_requests(),
            ..node
        };

        let service = Arc::new(Self {
            name,
            node,
            tls,
            as2,
            sessions,
            shared_archives: Default::default(),
            shared_uploads: Default::default(),
            rejection_log: LogLimiter::default(),
            failed_login_log: LogLimiter::default(),
        });

        sweeper.services.lock().push(Arc::downgrade(&service));
        Ok(service)
    }

    /// Returns the current settings, or `None` if the service was removed.
    fn settings(&self) -> Option<Arc<Object<Service>>> {
        self.node.settings(&self.name)
    }
}

/// Closes idle and signed-out sessions of all HTTP services of a node.
#[derive(Default)]
pub struct Sweeper {
    services: Mutex<Vec<Weak<HttpService>>>,
}

impl Sweeper {
    /// Sweeps every [`limits::SESSION_SWEEP_INTERVAL`]. Never returns.
    pub async fn run(self: Arc<Self>) {
        loop {
            tokio::time::sleep(limits::SESSION_SWEEP_INTERVAL).await;
            self.services.lock().retain(|service| service.strong_count() > 0);
            let services = self.services.lock().clone();
            for service in services.iter().filter_map(Weak::upgrade) {
                let HttpService { node, sessions, .. } = &*service;
                sessions.close_signed_out(node.clock.now(), |account, web| node.is_signed_out(account, web));
                sessions.sweep(Instant::now());
            }
        }
    }
}

impl Serve for HttpService {
    fn admission_policy(&self) -> Result<AdmissionPolicy, ServeError> {
        let settings = self.settings().ok_or(ServeError::Removed)?;
        Ok(self.node.admission_policy(&settings.spec))
    }

    fn security(&self) -> Result<Security, ServeError> {
        let settings = self.settings().ok_or(ServeError::Removed)?;
        if settings.spec.kind == ServiceKind::Https {
            return Ok(Security::Tls((self.tls)()?));
        }
        Ok(Security::Plain)
    }

    fn busy_reply(&self) -> Option<BusyReply> {
        self.security().ok().map(argosy_net::http::busy_reply)
    }

    fn serve(self: Arc<Self>, accepted: AcceptedConnection) -> ServeFuture {
        Box::pin(async move {
            if let Some(settings) = self.settings() {
                connection::serve(self, settings, accepted).await;
            }
        })
    }
}

#[cfg(test)]
mod tests;
