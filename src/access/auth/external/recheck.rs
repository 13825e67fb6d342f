//! Checks that the users of running sessions are still allowed by their providers.

use std::collections::BTreeMap;
use std::sync::Arc;

use argosy_model::identity::NoAccount;
use argosy_model::ids::Name;
use argosy_session::{CloseReason, Credential, Registry, Session};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;

use super::identity_with_key;
use crate::limits::{MAX_CONCURRENT_RECHECKS, PROVIDER_PROBE_INTERVAL, RECHECK_POLL_INTERVAL};
use crate::provider::{ExternalIdentity, Provider, ProviderError, ReasonCode, Trace};
use crate::{AuthError, Authenticator};

impl Authenticator {
    /// Returns the current form of `identity`, asking its provider if `checked_at` is older than `recheck_interval`.
    ///
    /// Answers are cached for that interval, so this can be called for every request. The identity is returned
    /// unchanged if the provider cannot look users up, or has been unavailable for less than `max_outage`. The caller
    /// must still derive the account or the administrator role from it.
    ///
    /// # Errors
    /// Fails if the user is disabled, was deleted or was replaced by another of the same name.
    pub async fn recheck(&self, identity: &ExternalIdentity) -> Result<ExternalIdentity, AuthError> {
        self.recheck_with_key(identity, None).await
    }

    async fn recheck_with_key(
        &self,
        identity: &ExternalIdentity,
        credential: Option<&Credential>,
    ) -> Result<ExternalIdentity, AuthError> {
        let provider = self.provider(&identity.provider);
        let provider = provider.ok_or(AuthError::ExternalUserRefused(NoAccount::ProviderDisabled))?;

        let spec = &provider.object.spec;
        // Start early, so that the check is complete when the interval ends.
        let interval = spec.recheck_interval.0 - spec.recheck_interval.0 / 10;
        if !provider.can_look_up() || self.is_within(identity.checked_at, interval) {
            return Ok(identity.clone());
        }

        let failed = |error| AuthError::Provider(identity.provider.clone(), error);
        let username = identity.username.as_str();
        let trace = Trace::default();
        let key = self.inner.password_cache.tag(username, "recheck", "");
        let look_up = provider.look_up(username, &trace);

        let entry = match self.reuse_or_call(&provider, key, interval, look_up).await {
            Err(ProviderError::Unsupported) => return Ok(identity.clone()),
            Err(ProviderError::Unavailable(reason)) => {
                // A cookie keeps the time of its login, so this node may have a later answer.
                let later = provider.cached(&key).answer.filter(|(at, _)| *at > identity.checked_at);
                if !self.is_within(
                    later.as_ref().map_or(identity.checked_at, |(at, _)| *at),
                    spec.max_outage.0,
                ) {
                    let reason = format!("unavailable for longer than `max_outage`: {reason}");
                    return Err(failed(ProviderError::Unavailable(reason)));
                }
                match later {
                    Some((_, answer)) => answer,
                    None => return Ok(identity.clone()),
                }
            }
            answer => answer,
        };
        let entry = entry.map_err(failed)?;

        if entry.identity.subject != identity.subject || entry.identity.username != identity.username {
            let reason = "the name now belongs to another user";
            return Err(failed(ProviderError::denied(ReasonCode::Revoked, reason, None)));
        }

        match credential.and_then(ssh_key) {
            Some((key, fingerprint)) => identity_with_key(entry, key, fingerprint).map_err(failed),
            None => Ok(entry.identity),
        }
    }

    /// Rechecks the sessions in `registry`, and tests unavailable providers for recovery. Never returns.
    pub async fn watch_providers(&self, registry: &Registry) {
        let recheck = async {
            loop {
                self.recheck_sessions(registry).await;
                tokio::time::sleep(RECHECK_POLL_INTERVAL).await;
            }
        };
        let probe = async {
            loop {
                self.inner.providers.probe(&self.inner.node.view()).await;
                tokio::time::sleep(PROVIDER_PROBE_INTERVAL).await;
            }
        };
        futures_util::future::join(recheck, probe).await;
    }

    /// Updates or closes each external session that is due.
    pub(super) async fn recheck_sessions(&self, registry: &Registry) {
        let mut providers = BTreeMap::<Name, BTreeMap<Name, Vec<Arc<Session>>>>::new();
        for session in registry.list().into_iter().filter(|session| session.check().is_ok()) {
            if let Some(identity) = session.identity() {
                let users = providers.entry(identity.provider.clone()).or_default();
                users.entry(identity.username.clone()).or_default().push(session);
            }
        }
        let mut passes = Vec::new();
        for users in providers.into_values() {
            passes.push(self.recheck_users(users));
        }
        join_all(passes).await;
    }

    async fn recheck_users(&self, mut users: BTreeMap<Name, Vec<Arc<Session>>>) {
        let mut running = FuturesUnordered::new();
        while let Some((_, sessions)) = users.pop_first() {
            if running.len() >= MAX_CONCURRENT_RECHECKS {
                running.next().await;
            }
            running.push(self.recheck_user(sessions));
        }
        while running.next().await.is_some() {}
    }

    /// Rechecks the sessions of one user in turn, so that they share one lookup.
    async fn recheck_user(&self, sessions: Vec<Arc<Session>>) {
        for session in sessions {
            let Some(identity) = session.identity() else { continue };
            match self
                .recheck_with_key(&identity, Some(&session.principal.credential))
                .await
            {
                Ok(current) if current == *identity => {}
                Ok(current) => session.replace_identity(Arc::new(current)),
                Err(error) => {
                    tracing::info!(session = %session.id, account = %identity.id(), %error, "closing session");
                    session.close(CloseReason::Revoked(error.to_string()));
                }
            }
        }
    }
}

/// Returns the SSH key in `credential` and its fingerprint.
fn ssh_key(credential: &Credential) -> Option<(&str, &str)> {
    match credential {
        Credential::Key { key, fingerprint } => Some((key, fingerprint)),
        Credential::Both(both) => ssh_key(&both.0).or_else(|| ssh_key(&both.1)),
        _ => None,
    }
}
