//! The node state that every service needs, and the session startup and login events shared by all protocols.
//!
//! `argosy-auth` verifies credentials before a session is started here.

use std::net::SocketAddr;
use std::sync::Arc;

use argosy_auth::reason::{Reason, ReasonCode};
use argosy_auth::{AuthError, Authenticator};
use argosy_events::{Event, Journal};
use argosy_model::catalog::tables::shares::Share;
use argosy_model::catalog::{Network, Object, Service, ViewSource, inherit};
use argosy_model::clock::Clock;
use argosy_model::identity::AccountId;
use argosy_model::ids::{Name, SessionId};
use argosy_model::ingress::Ingress;
use argosy_model::x509::ClientCertificate;
use argosy_net::tls::SharedSecret;
use argosy_net::{AdmissionPolicy, LogLimiter, PermitLimits};
use argosy_session::{NewSession, Principal, RegisteredSession, Registry, SessionLimitError, WebSessionId};
use argosy_util::crypto::random;
use argosy_util::span;
use argosy_vfs::Vfs;

use super::account_sessions::AccountSessions;
use super::limits::Timeouts;
use super::locks::{Locks, SignOuts};

/// The parts of a node that its services use.
#[derive(Clone)]
pub struct ServiceContext {
    /// This node's name.
    pub name: String,
    /// The gateway whose clients this instance of a service serves, or `None` for those that connect directly.
    pub gateway: Option<Name>,
    /// The source of the latest view.
    pub views: ViewSource,
    /// The registry of this node's sessions.
    pub registry: Arc<Registry>,
    /// The virtual file system.
    pub vfs: Vfs,
    /// The event journal.
    pub journal: Journal,
    /// The wall clock.
    pub clock: Clock,
    /// The authenticator, which all services share.
    pub authenticator: Authenticator,
    /// Derives secrets that are the same on every node.
    pub secret: SharedSecret,
    /// The cluster-wide locks.
    pub locks: Arc<dyn Locks>,
    /// The web sessions whose users have signed out.
    pub sign_outs: Arc<dyn SignOuts>,
    /// Cluster-wide access to an account's own sessions.
    pub account_sessions: Arc<dyn AccountSessions>,
    /// The timeouts that a service does not configure.
    pub timeouts: Timeouts,
}

/// A request to start a session for an authenticated client.
pub struct LoginRequest<'a> {
    /// The authenticated account and its credential.
    pub principal: Principal,
    /// The client's address.
    pub peer: SocketAddr,
    /// The name of the service that the client connected to.
    pub service: &'a Name,
    /// The service's settings as the connection knows them, which may be out of date.
    pub settings: &'a Service,
    /// The protocol name, for events and session lists.
    pub protocol: &'static str,
    /// The authentication method, for events.
    pub method: &'static str,
    /// The slot ID shared by this client's sessions on several nodes, or `None` if the client has a single connection
    /// to one node.
    pub shared_slot: Option<u128>,
}

/// The details of a failed login attempt.
pub struct FailedLogin<'a> {
    /// The account name that the client sent.
    pub user: &'a str,
    /// The client's address.
    pub peer: SocketAddr,
    /// The name of the service that the client connected to.
    pub service: &'a Name,
    /// The protocol name, for events.
    pub protocol: &'static str,
    /// The authentication method, for events.
    pub method: &'static str,
    /// The certificate that the client presented in the TLS handshake, if it counts as a credential.
    pub certificate: Option<&'a Arc<ClientCertificate>>,
    /// The fingerprint of the SSH key or certificate that the client offered.
    pub key_fingerprint: Option<&'a str>,
}

/// The reason why a session could not be started.
#[derive(Debug, thiserror::Error)]
pub enum SessionStartError {
    /// The login was rejected. The client gets the same response for every cause, which is recorded only in the
    /// journal.
    #[error(transparent)]
    Rejected(#[from] AuthError),
    /// The credential was valid, but a session limit has been reached. This reason is reported to the client.
    #[error("{0}")]
    TooManySessions(SessionLimitError),
}

impl From<&SessionStartError> for Reason {
    fn from(error: &SessionStartError) -> Self {
        match error {
            SessionStartError::Rejected(error) => error.into(),
            SessionStartError::TooManySessions(limit) => Self::new(ReasonCode::Limit, limit),
        }
    }
}

impl ServiceContext {
    /// Returns the context for the clients of a gateway.
    #[must_use]
    pub fn for_gateway(&self, gateway: Name) -> Self {
        Self {
            gateway: Some(gateway),
            authenticator: self.authenticator.for_gateways(),
            ..self.clone()
        }
    }

    /// Returns how the clients reach the node.
    pub fn ingress(&self) -> Ingress {
        self.authenticator.ingress()
    }

    /// Returns whether a web session of `account` has been signed out, alone or together with a later one.
    pub fn is_signed_out(&self, account: &AccountId, web: WebSessionId) -> bool {
        self.sign_outs.is_signed_out(web.id) || (self.views)().ephemeral.signed_out_until(account) >= Some(web.until)
    }

    /// Returns the current settings of a service, or `None` if it has been removed.
    pub fn settings(&self, service: &Name) -> Option<Arc<Object<Service>>> {
        (self.views)().services.get(service).cloned()
    }

    /// Returns the admission policy for a service with these settings.
    pub fn admission_policy(&self, settings: &Service) -> AdmissionPolicy {
        AdmissionPolicy {
            unauthenticated: PermitLimits {
                total: settings.max_unauthenticated(),
                per_address: settings.max_unauthenticated_per_address(),
            },
            connections: PermitLimits {
                total: settings.max_connections(),
                per_address: settings.max_connections_per_address,
            },
            proxy_networks: Network::to_ip_nets(&settings.proxy_networks),
            allowed_networks: settings.allowed_networks.clone(),
        }
    }

    /// Starts a session and records the login.
    ///
    /// The session is registered first and revalidated afterwards, so that a concurrent revocation cannot be missed. If
    /// the account has its own session limit, a [slot](argosy_session::slots) is requested from the leader between the
    /// two steps.
    ///
    /// # Errors
    /// Fails if a session limit has been reached or the credential is no longer valid.
    pub async fn start_session(&self, request: LoginRequest<'_>) -> Result<RegisteredSession, SessionStartError> {
        let LoginRequest {
            principal,
            peer,
            service,
            settings,
            protocol,
            method,
            shared_slot,
        } = request;

        self.authenticator.check_second_factor(&principal, service, peer)?;
        let admitted = self
            .journal
            .admit(&principal.id(), principal.credential.share().is_some())
            .await;
        admitted.map_err(|_| SessionStartError::TooManySessions(SessionLimitError::OverBudget))?;

        let view = (self.views)();
        let account = principal.effective_account(&view).ok();
        let account = if principal.credential.share().is_none() {
            account
        } else {
            None
        };

        let start_folder = account.as_ref().map(|account| account.spec.start_folder.clone());
        let max_account_sessions = account.as_ref().and_then(|account| account.spec.max_sessions);
        let effective_account = account;
        // Use the current limit, because a connection may predate it and can start many sessions.
        let settings = view.services.get(service).map_or(settings, |service| &service.spec);

        let id = random().map_err(AuthError::Random)?;
        let new = NewSession {
            tenant: view.tenant_of(&principal.id().object_key()),
            principal,
            service: service.clone(),
            protocol,
            peer,
            gateway: self.gateway.clone(),
            started_at: self.clock.now(),
            max_account_sessions,
            max_service_sessions: self.registry.session_limit(settings),
        };

        let registered = self.registry.register(SessionId(u128::from_le_bytes(id)), new);
        let registered = registered.map_err(SessionStartError::TooManySessions)?;
        let session = registered.session();

        if let Some(slot_id) = shared_slot {
            session.share_slot(slot_id);
        }
        if let Some(max) = max_account_sessions
            && !self.registry.acquire_slot(session, max).await
        {
            return Err(SessionStartError::TooManySessions(SessionLimitError::Account));
        }

        let revalidated = self.authenticator.validate_new_session(session, &self.name);
        revalidated.map_err(AuthError::SessionClosed)?;
        let certificate_checked = self
            .authenticator
            .check_required_certificate(&session.principal, service);
        certificate_checked?;

        span::record_session(&session.id);
        tracing::debug!(account = %session.account(), "session started");

        let account = session.object_id(&(self.views)());
        self.journal.record_for(
            account,
            Event::LoginAccepted {
                account: session.account().clone(),
                provider: session.provider().cloned(),
                peer,
                gateway: self.gateway.clone(),
                service: service.clone(),
                protocol,
                method,
                groups: session.group_names(&view),
                credential: describe_credentials(&view, &session.principal),
                fingerprint: session.principal.credential.fingerprint(),
                certificate: session.principal.credential.client_certificate().map(|certificate| {
                    argosy_events::PresentedCertificate {
                        subject: certificate.subject.clone(),
                        algorithm: certificate
                            .leaf
                            .metadata()
                            .map(|leaf| argosy_model::x509::KeyKind::from_spki(&leaf.spki).name())
                            .unwrap_or_default(),
                        not_before: certificate.not_before,
                        not_after: certificate.not_after,
                    }
                }),
                session: session.id,
            },
        );

        if let Some(account) = &effective_account {
            self.vfs.create_partner_folders(account).await;
        }
        if let Some(folder) = start_folder.filter(|folder| !folder.is_root()) {
            self.vfs.enter_start_folder(session, folder).await;
        }

        Ok(registered)
    }

    /// Records a failed login, subject to `limiter`, because any unauthenticated client can cause one at will.
    pub fn record_failed_login(&self, limiter: &LogLimiter, login: &FailedLogin<'_>, reason: Reason) {
        let Reason {
            code,
            text: mut reason,
            provider,
        } = reason;

        if let Some(certificate) = login.certificate {
            let origin = (login.service, login.peer.ip());
            reason = self
                .authenticator
                .append_certificate_error(reason, login.user, certificate, origin);
        }

        let view = (self.views)();
        limiter.record(&self.journal, reason, |reason| Event::LoginFailed {
            account: argosy_auth::sanitize_for_log(login.user),
            provider,
            peer: login.peer,
            gateway: self.gateway.clone(),
            service: login.service.clone(),
            protocol: login.protocol,
            method: login.method,
            groups: inherit::group_names(&view, view.account(login.user)),
            fingerprint: match login.certificate {
                Some(certificate) => Some(certificate.fingerprint_hex()),
                None => login.key_fingerprint.map(str::to_owned),
            },
            code,
            reason,
        });
    }

    /// Records that a download or upload through `share` was refused, subject to `limiter`.
    pub fn record_share_denied(
        &self,
        limiter: &LogLimiter,
        share: &Share,
        service: &Name,
        peer: SocketAddr,
        reason: Reason,
    ) {
        limiter.record(&self.journal, reason.text, |text| Event::ShareDenied {
            share: share.id.clone(),
            provider: share.owner().provider,
            account: share.account.clone(),
            peer,
            service: service.clone(),
            code: reason.code,
            reason: text,
        });
    }

    /// Records that a connection closed before login, subject to `limiter`.
    pub fn record_rejected_connection(&self, limiter: &LogLimiter, service: &Name, peer: SocketAddr, reason: Reason) {
        let code = match reason.code {
            ReasonCode::Success | ReasonCode::ConnectionLost => ReasonCode::LoginAbandoned,
            code => code,
        };
        limiter.record(&self.journal, reason.text, |reason| Event::ConnectionRejected {
            code,
            peer,
            gateway: self.gateway.clone(),
            service: service.clone(),
            reason,
        });
    }

    /// Records that a session has ended.
    pub fn record_session_end(&self, registered: &RegisteredSession, reason: Reason) {
        let session = registered.session();
        let (bytes_in, bytes_out) = session.bytes();
        let account = session.object_id(&(self.views)());
        self.journal.record_for(
            account,
            Event::SessionEnded {
                account: session.account().clone(),
                provider: session.provider().cloned(),
                peer: session.peer,
                gateway: self.gateway.clone(),
                protocol: session.protocol(),
                session: session.id,
                groups: session.group_names(&(self.views)()),
                service: session.service.clone(),
                code: reason.code,
                reason: reason.text,
                bytes_in,
                bytes_out,
            },
        );
    }
}

/// Names the credentials of a login, with its second factor.
fn describe_credentials(view: &argosy_model::catalog::View, principal: &Principal) -> String {
    let first = principal.credential.describe();
    match argosy_auth::totp::second_factor_provider(view, principal) {
        Some(provider) => format!("{first} and second factor of {provider}"),
        None if principal.second_factor.is_some() => format!("{first} and one-time code"),
        None => first,
    }
}
