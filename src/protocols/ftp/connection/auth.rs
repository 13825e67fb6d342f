//! TLS negotiation, login and REIN on the control connection.
//!
//! Credentials are verified in `login`.

use argosy_auth::reason::{Reason, ReasonCode};
use argosy_auth::totp::TotpError;
use argosy_auth::{AuthError, AuthProgress, LoginClient};
use argosy_model::catalog::DataPeer;
use argosy_net::tls::TlsConfigError;
use argosy_protocol_core::context::{FailedLogin, LoginRequest, SessionStartError};
use argosy_protocol_core::limits::MAX_LOGIN_ATTEMPTS;
use argosy_session::Principal;
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::control::ControlError;
use super::job::{Job, JobKind, JobOutcome};
use super::{Connection, ConnectionEndError};
use crate::limits::CONTROL_HANDSHAKE_TIMEOUT;
use crate::login;
use crate::wire::Reply;

impl Connection {
    /// Performs the TLS handshake on the control connection and validates the client certificate, if any.
    ///
    /// # Errors
    /// Fails if TLS is unavailable, the handshake fails or the client certificate is rejected.
    pub(super) async fn handshake(&mut self) -> Result<(), ControlError> {
        // A slow handshake must not extend the login deadline.
        let grace = self.login_deadline.saturating_duration_since(Instant::now());
        let deadline = grace.min(CONTROL_HANDSHAKE_TIMEOUT);

        let source = self.service.tls.clone().ok_or(TlsConfigError::NoCertificate)?;
        let mut config = source()?;
        if self.settings.spec.ftp.data_peer == DataPeer::Resumed {
            config = self.session_tags.restrict_resumption(&config)?;
        }

        self.control
            .upgrade_to_tls(config, deadline, self.session_tags.control_tag())
            .await?;
        let chain = self
            .control
            .stream()
            .map(|stream| stream.client_chain())
            .unwrap_or_default();
        let authenticator = &self.service.node.authenticator;

        let validated = authenticator.verify_client_chain(chain, &self.service.name);
        self.certificate = validated?;
        if self.certificate.is_some() {
            self.state.on_client_certificate();
        }

        Ok(())
    }

    pub(super) async fn start_tls(&mut self, private: bool) -> Result<(), ConnectionEndError> {
        let usable = match &self.service.tls {
            Some(source) => source().map(drop),
            None => Err(TlsConfigError::NoCertificate),
        };
        if let Err(reason) = usable {
            // The cause was logged when it arose. Use debug level here, because an unauthenticated client can trigger
            // this at will.
            tracing::debug!(service = %self.service.name, %reason, "TLS is unavailable");
            return self
                .send_reply(&Reply::new(431, "TLS is temporarily unavailable; try again later."))
                .await;
        }
        // Discard plaintext commands pipelined after AUTH. An attacker may have injected them.
        self.queued_lines.clear();
        self.quit_received = false;
        self.send_reply(&Reply::new(234, "Proceed with TLS negotiation."))
            .await?;
        self.handshake().await.map_err(ConnectionEndError::Tls)?;
        self.state.on_tls_established(private);
        Ok(())
    }

    fn login_client(&self) -> LoginClient {
        LoginClient {
            service: self.service.name.clone(),
            peer: self.peer,
            protocol: self.protocol(),
            on_wait: self.permit.as_ref().map(argosy_net::Permit::wait_hook),
        }
    }

    pub(super) fn start_password_login(&mut self, user: String, password: Zeroizing<String>) {
        let service = self.service.clone();
        let client = self.login_client();
        let partial = self.partial_auth.take();
        self.job = Some(Job::new(JobKind::Short, async move {
            let auth_result = login::authenticate_password(service, user.clone(), password, client, partial).await;
            JobOutcome::Login(user, auth_result)
        }));
    }

    /// Handles USER for a client with a certificate: logs it in (232) or requests a password (331). See RFC 4217,
    /// section 11.
    pub(super) async fn try_certificate_login(&mut self, user: String) -> Result<(), ConnectionEndError> {
        let Some(certificate) = &self.certificate else {
            return self.send_reply(&Reply::new(331, "Please specify the password.")).await;
        };

        self.partial_auth = None;
        let client = self.login_client();
        match login::authenticate_certificate(&self.service, &user, certificate, client).await {
            Ok(AuthProgress::Complete(principal)) if self.needs_code(&principal) => {
                self.partial_auth = Some(principal);
                self.send_reply(&Reply::new(
                    331,
                    "Certificate accepted; please specify the one-time code.",
                ))
                .await
            }
            Ok(AuthProgress::Complete(principal)) => self.finish_login(&user, Ok(principal), "certificate").await,
            Ok(AuthProgress::Partial(principal, _)) => {
                self.partial_auth = Some(principal);
                self.send_reply(&Reply::new(331, "Certificate accepted; please specify the password."))
                    .await
            }
            Err(reason) => {
                tracing::debug!(user = %argosy_auth::sanitize_for_log(&user), %reason, "certificate authentication failed");
                self.send_reply(&Reply::new(331, "Please specify the password.")).await
            }
        }
    }

    fn needs_code(&self, principal: &Principal) -> bool {
        let authenticator = &self.service.node.authenticator;
        matches!(
            authenticator.check_second_factor(principal, &self.service.name, self.peer),
            Err(AuthError::SecondFactor(
                TotpError::CodeRequired | TotpError::ProviderRequired(_)
            ))
        )
    }

    pub(super) async fn finish_password_login(
        &mut self,
        user: String,
        auth_result: Result<Principal, AuthError>,
    ) -> Result<(), ConnectionEndError> {
        self.finish_login(&user, auth_result, "password").await
    }

    async fn finish_login(
        &mut self,
        user: &str,
        auth_result: Result<Principal, AuthError>,
        method: &'static str,
    ) -> Result<(), ConnectionEndError> {
        let auth_result = auth_result.map(|principal| match &self.certificate {
            Some(certificate) => principal.with_client_certificate(certificate),
            None => principal,
        });

        let success_code = if method == "password" { 230 } else { 232 };
        let protocol = self.protocol();

        let started = match auth_result {
            Ok(principal) => {
                let request = LoginRequest {
                    principal,
                    peer: self.peer,
                    service: &self.service.name,
                    settings: &self.settings.spec,
                    protocol,
                    method,
                    shared_slot: None,
                };
                self.service.node.start_session(request).await
            }
            Err(reason) => Err(SessionStartError::Rejected(reason)),
        };

        match started {
            Ok(registered) => {
                let session = registered.session();
                self.state.start_folder = session.start_folder();
                self.state.keeps_times = self
                    .service
                    .node
                    .vfs
                    .permissions(session)
                    .is_ok_and(|allowed| allowed.keeps_times());
                self.registered = Some(registered);

                self.permit = None;
                self.state.on_login_succeeded();
                self.last_activity = Instant::now();
                self.send_reply(&Reply::new(success_code, "Login successful.")).await
            }
            Err(SessionStartError::TooManySessions(limit)) => {
                let text = limit.to_string();
                // Authentication succeeded, so the certificate is irrelevant to this failure.
                let attempt = FailedLogin {
                    certificate: None,
                    ..self.failed_login(user, method)
                };
                self.record_failed_login(&attempt, Reason::new(ReasonCode::Limit, &text));
                Err(self.disconnect(ReasonCode::Limit, &text).await)
            }
            Err(SessionStartError::Rejected(reason)) => {
                self.record_failed_login(&self.failed_login(user, method), Reason::from(&reason));

                self.state.on_login_failed();
                self.failed_logins += 1;
                if self.failed_logins >= MAX_LOGIN_ATTEMPTS {
                    return Err(self
                        .disconnect(ReasonCode::Limit, "too many failed login attempts")
                        .await);
                }

                let text = match &reason {
                    AuthError::MustChangePassword(_) => "Your password must be changed; use the web client.",
                    reason if reason.is_expired_in_directory() => "Your password has expired.",
                    _ => "Login incorrect.",
                };
                self.send_reply(&Reply::new(530, text)).await
            }
        }
    }

    fn failed_login<'a>(&'a self, user: &'a str, method: &'static str) -> FailedLogin<'a> {
        FailedLogin {
            user,
            peer: self.peer,
            service: &self.service.name,
            protocol: self.protocol(),
            method,
            certificate: self.certificate.as_ref(),
            key_fingerprint: None,
        }
    }

    fn record_failed_login(&self, attempt: &FailedLogin<'_>, reason: Reason) {
        self.service
            .node
            .record_failed_login(&self.service.failed_login_log, attempt, reason);
    }

    pub(super) async fn reinitialize(&mut self, reply: Reply) -> Result<(), ConnectionEndError> {
        self.data_endpoint = None;
        self.note_logout();
        if let Some(registered) = self.registered.take() {
            self.service
                .node
                .record_session_end(&registered, Reason::new(ReasonCode::Success, "client sent REIN"));
            self.login_deadline = Instant::now() + self.service.node.timeouts.login;
        }
        // A connection keeps the settings that it started with. If they have changed (for example, to require TLS), the
        // next login must not use the old ones.
        let latest = self.service.node.settings(&self.service.name);
        if latest.is_none_or(|latest| latest.spec != self.settings.spec) {
            return Err(self
                .disconnect(ReasonCode::Shutdown, "service settings changed; please reconnect")
                .await);
        }
        self.send_reply(&reply).await
    }
}
