//! What every service needs from its node, and how a session begins on one: by the same code, with the same events,
//! whatever is spoken.
//!
//! Proving who somebody is, is left to `auth`; what only one protocol needs, to that protocol.

use std::net::SocketAddr;
use std::sync::Arc;

use argosy_auth::password::RandomError;
use argosy_auth::{AuthError, Authenticator};
use argosy_events::{Event, Journal};
use argosy_model::catalog::{Network, Object, Service, ViewSource};
use argosy_model::clock::Clock;
use argosy_model::ids::{Name, SessionId};
use argosy_model::x509::ClientCertificate;
use argosy_net::tls::SharedSecret;
use argosy_net::{AdmissionPolicy, LogLimiter, PermitLimits};
use argosy_session::{LimitReached, NewSession, Principal, Registered, Registry};
use argosy_vfs::Vfs;

use super::account_sessions::OwnSessions;
use super::locks::{EndedWebSessions, Locks};

/// The node, as its services see it.
#[derive(Clone)]
pub struct ServiceContext {
    /// This node's name.
    pub name: String,
    /// The latest view.
    pub views: ViewSource,
    /// Where sessions are kept.
    pub registry: Arc<Registry>,
    /// The files.
    pub vfs: Vfs,
    /// Where events go.
    pub journal: Journal,
    /// Now.
    pub clock: Clock,
    /// Who verifies proofs; one for all services.
    pub authenticator: Authenticator,
    /// What all nodes derive alike.
    pub secret: SharedSecret,
    /// Locks that hold on every node.
    pub locks: Arc<dyn Locks>,
    /// Web sessions that their people ended.
    pub ended: Arc<dyn EndedWebSessions>,
    /// What accounts are told of their sessions on all nodes.
    pub own_sessions: Arc<dyn OwnSessions>,
}

/// Who comes in, and how.
pub struct LoginRequest<'a> {
    /// Who was proven.
    pub principal: Principal,
    /// The client.
    pub peer: SocketAddr,
    /// By which service.
    pub service: &'a Name,
    /// Its settings, as the connection has them.
    pub settings: &'a Service,
    /// For events and lists.
    pub protocol: &'static str,
    /// By which proof, for events.
    pub method: &'static str,
    /// What the sessions have in common that this client has on several nodes; `None`: it has one connection, on one.
    pub shared: Option<u128>,
}

/// Who was not let in.
pub struct FailedLogin<'a> {
    /// The account's name, as the client gave it.
    pub user: &'a str,
    /// The client.
    pub peer: SocketAddr,
    /// By which service.
    pub service: &'a Name,
    /// For events.
    pub protocol: &'static str,
    /// By which proof, for events.
    pub method: &'static str,
    /// What the client has shown in the TLS handshake, where that counts as a proof.
    pub certificate: Option<&'a Arc<ClientCertificate>>,
}

/// Why there is no session.
#[derive(Debug, thiserror::Error)]
pub enum SessionStartError {
    /// The one answer for all refusals; why is for the journal.
    #[error(transparent)]
    Refused(#[from] AuthError),
    /// The proof was good and a limit was not: that is told.
    #[error("{0}")]
    TooMany(LimitReached),
}

impl ServiceContext {
    /// The settings of a service now; `None` once it was removed.
    pub fn settings(&self, service: &Name) -> Option<Arc<Object<Service>>> {
        (self.views)().services.get(service).cloned()
    }

    /// What a service with these settings demands of connections here.
    pub fn terms(&self, settings: &Service) -> AdmissionPolicy {
        AdmissionPolicy {
            unauthenticated: PermitLimits {
                all: settings.max_unauthenticated,
                per_address: settings.max_unauthenticated_per_address,
            },
            connections: PermitLimits {
                all: settings.max_connections,
                per_address: settings.max_connections_per_address,
            },
            proxy_networks: Network::to_ip_nets(settings.proxy_networks_on(&self.name)),
            sources: Network::to_ip_nets(&settings.allowed_networks),
        }
    }

    /// Registers the session first and judges it again after, so that no revocation falls between. Where the account has a
    /// limit of its own the leader is asked for a [place](argosy_session::slots) in between.
    ///
    /// # Errors
    /// A limit is reached, or what was proven holds no more.
    pub async fn begin(&self, arrival: LoginRequest<'_>) -> Result<Registered, SessionStartError> {
        let LoginRequest {
            principal,
            peer,
            service,
            settings,
            protocol,
            method,
            shared,
        } = arrival;
        let view = (self.views)();
        let account = view.account(principal.account.as_str());
        let account_max = account.and_then(|account| account.spec.max_sessions);
        // A connection may be older than the limit, and bring many sessions.
        let latest = view.services.get(service).map(|latest| latest.spec.max_sessions);
        let mut id = [0; 16];
        let random = aws_lc_rs::rand::fill(&mut id);
        random.map_err(|_| AuthError::Random(RandomError))?;
        let new = NewSession {
            principal,
            service: service.clone(),
            protocol,
            peer,
            started_at: self.clock.now(),
            account_max,
            service_max: latest.unwrap_or(settings.max_sessions),
        };
        let registered = self.registry.register(SessionId(u128::from_le_bytes(id)), new);
        let registered = registered.map_err(SessionStartError::TooMany)?;
        let session = registered.session();
        if let Some(place) = shared {
            session.shares(place);
        }
        if let Some(max) = account_max
            && !self.registry.take_place(session, max).await
        {
            return Err(SessionStartError::TooMany(LimitReached::Account));
        }
        let judged = self.authenticator.judge_new(session, &self.name);
        judged.map_err(AuthError::SessionClosed)?;
        let shown = self.authenticator.has_shown_enough(&session.principal, service);
        shown?;
        self.journal.record(Event::LoginAccepted {
            account: session.account().clone(),
            peer,
            service: service.clone(),
            protocol,
            method,
            session: session.id,
        });
        Ok(registered)
    }

    /// Records that a login was refused, unless `flood` has had too many of them in this second. Any stranger can cause
    /// it, as often as it likes.
    pub fn refused(&self, flood: &LogLimiter, claim: &FailedLogin<'_>, mut reason: String) {
        if let Some(certificate) = claim.certificate {
            let at = (claim.service, claim.peer.ip());
            reason = self.authenticator.with_certificate(reason, claim.user, certificate, at);
        }
        flood.record(&self.journal, reason, |reason| Event::LoginFailed {
            account: argosy_auth::shown_claim(claim.user),
            peer: claim.peer,
            service: claim.service.clone(),
            protocol: claim.protocol,
            method: claim.method,
            reason,
        });
    }

    /// Records that a session has ended.
    pub fn ended(&self, registered: &Registered, reason: String) {
        let session = registered.session();
        let (bytes_in, bytes_out) = session.bytes();
        self.journal.record(Event::SessionEnded {
            account: session.account().clone(),
            peer: session.peer,
            protocol: session.protocol(),
            session: session.id,
            reason,
            bytes_in,
            bytes_out,
        });
    }
}
