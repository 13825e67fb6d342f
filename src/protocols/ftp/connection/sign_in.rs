//! Who is at the other end of a control connection: its TLS, and the sign-in.
//!
//! Proofs are judged in `login`; how a session begins is left to `node`.

use argosy_auth::{AuthError, Joined};
use argosy_model::catalog::DataPeer;
use argosy_net::tls::TlsConfigError;
use argosy_service::context::{FailedLogin, LoginRequest, SessionStartError};
use argosy_session::Principal;
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::control::ControlError;
use super::job::{Job, Kind, Outcome};
use super::{Connection, ConnectionEndError};
use crate::ftp::limits::CONTROL_HANDSHAKE_MAX;
use crate::ftp::login;
use crate::ftp::wire::Reply;

impl Connection {
    /// TLS round the control connection.
    ///
    /// # Errors
    /// Why it failed.
    pub(super) async fn secure(&mut self) -> Result<(), ControlError> {
        // Who has not signed in after the grace is sent away: a handshake is no way round that.
        let grace = self.grace_at.saturating_duration_since(Instant::now());
        let deadline = grace.min(CONTROL_HANDSHAKE_MAX);
        let source = self.service.tls.clone().ok_or(TlsConfigError::NoCertificate)?;
        let mut config = source()?;
        if self.settings.spec.ftp.data_peer == DataPeer::Resumed {
            config = self.marks.only(&config)?;
        }
        self.control.secure(config, deadline, self.marks.control()).await?;
        let chain = self
            .control
            .stream()
            .map(|stream| stream.client_chain())
            .unwrap_or_default();
        let authenticator = &self.service.node.authenticator;
        let shown = authenticator.shown_certificate(chain, &self.service.name);
        self.certificate = shown?;
        if self.certificate.is_some() {
            self.state.certified();
        }
        Ok(())
    }

    pub(super) async fn begin_tls(&mut self, private: bool) -> Result<(), ConnectionEndError> {
        let usable = match &self.service.tls {
            Some(source) => source().map(drop),
            None => Err(TlsConfigError::NoCertificate),
        };
        if let Err(reason) = usable {
            // Why is in the log since it is so; any stranger may ask, as often as it likes.
            tracing::debug!(service = %self.service.name, %reason, "no TLS");
            return self
                .say(&Reply::new(431, "There is no TLS just now; try again later."))
                .await;
        }
        // Whatever was sent in clear after AUTH is not the client's, or should not be.
        self.lines.clear();
        self.quits = false;
        self.say(&Reply::new(234, "TLS begins.")).await?;
        self.secure().await.map_err(ConnectionEndError::Tls)?;
        self.state.secured(private);
        Ok(())
    }

    pub(super) fn prove(&mut self, user: String, password: Zeroizing<String>) {
        let (service, peer, before) = (self.service.clone(), self.peer, self.proven.take());
        self.job = Some(Job::new(Kind::Short, async move {
            let proven = login::prove(service, user.clone(), password, peer, before).await;
            Outcome::Proven(user, proven)
        }));
    }

    /// USER with a certificate: it lets in (232), or the password is asked for all the same (RFC 4217, section 11).
    pub(super) async fn certify(&mut self, user: String) -> Result<(), ConnectionEndError> {
        let Some(certificate) = &self.certificate else {
            return self.say(&Reply::new(331, "The password, please.")).await;
        };
        self.proven = None;
        match login::by_certificate(&self.service, &user, certificate, self.peer) {
            Ok(Joined::Enough(principal)) => self.begin(&user, Ok(principal), "certificate").await,
            Ok(Joined::Partly(principal, _)) => {
                self.proven = Some(principal);
                self.say(&Reply::new(331, "The password too, please.")).await
            }
            Err(reason) => {
                tracing::debug!(user, %reason, "the certificate lets nobody in");
                self.say(&Reply::new(331, "The password, please.")).await
            }
        }
    }

    pub(super) async fn proven(
        &mut self,
        user: String,
        proven: Result<Principal, AuthError>,
    ) -> Result<(), ConnectionEndError> {
        self.begin(&user, proven, "password").await
    }

    async fn begin(
        &mut self,
        user: &str,
        proven: Result<Principal, AuthError>,
        method: &'static str,
    ) -> Result<(), ConnectionEndError> {
        let proven = proven.map(|principal| match &self.certificate {
            Some(certificate) => principal.within(certificate),
            None => principal,
        });
        let welcome = if method == "password" { 230 } else { 232 };
        let protocol = self.protocol();
        let begun = match proven {
            Ok(principal) => {
                let arrival = LoginRequest {
                    principal,
                    peer: self.peer,
                    service: &self.service.name,
                    settings: &self.settings.spec,
                    protocol,
                    method,
                    shared: None,
                };
                self.service.node.begin(arrival).await
            }
            Err(reason) => Err(SessionStartError::Refused(reason)),
        };
        match begun {
            Ok(registered) => {
                self.registered = Some(registered);
                self.permit = None;
                self.state.signed_in();
                self.active_at = Instant::now();
                self.say(&Reply::new(welcome, "Welcome.")).await
            }
            Err(SessionStartError::TooMany(limit)) => {
                let text = limit.to_string();
                // The proof was good: what else could have been one is no matter.
                let claim = FailedLogin {
                    certificate: None,
                    ..self.claim(user, method)
                };
                self.record_refusal(&claim, text.clone());
                Err(self.goodbye(&text).await)
            }
            Err(SessionStartError::Refused(reason)) => {
                self.record_refusal(&self.claim(user, method), reason.to_string());
                self.state.refused();
                self.attempts += 1;
                if self.attempts >= self.settings.spec.max_login_attempts {
                    return Err(self.goodbye("too many failed tries").await);
                }
                self.say(&Reply::new(530, "Not signed in.")).await
            }
        }
    }

    fn claim<'a>(&'a self, user: &'a str, method: &'static str) -> FailedLogin<'a> {
        FailedLogin {
            user,
            peer: self.peer,
            service: &self.service.name,
            protocol: self.protocol(),
            method,
            certificate: self.certificate.as_ref(),
        }
    }

    fn record_refusal(&self, claim: &FailedLogin<'_>, reason: String) {
        self.service.node.refused(&self.service.refused_logins, claim, reason);
    }

    pub(super) async fn restart(&mut self, reply: Reply) -> Result<(), ConnectionEndError> {
        self.opening = None;
        if let Some(registered) = self.registered.take() {
            self.service.node.ended(&registered, "the client began anew".to_owned());
            self.grace_at = Instant::now() + self.settings.spec.login_grace.0;
        }
        // A connection keeps the settings that it began with. Whoever signs in next may have to do so in TLS by now.
        let latest = self.service.node.settings(&self.service.name);
        if latest.is_none_or(|latest| latest.spec != self.settings.spec) {
            return Err(self.goodbye("the service was changed; connect anew").await);
        }
        self.say(&reply).await
    }
}
