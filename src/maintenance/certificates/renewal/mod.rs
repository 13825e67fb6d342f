//! The job that renews a self-signed certificate, or orders and renews one from an ACME CA.
//!
//! Keys are in the certificate's spec, where they are resealed like any other secret. The job's state holds only the
//! back-off, the URL of the current order and its challenges, so that another node can continue.

mod acme;

use std::time::Duration;

use argosy_cluster::NodeError;
use argosy_crypto::certificates::chain::{self, ChainError};
use argosy_crypto::certificates::issue::{GeneratedKey, IssueError};
use argosy_crypto::certificates::pem::PemError;
use argosy_events::Event;
use argosy_model::catalog::{Certificate, IssuedCertificate, Kind, Object, Secret, ServiceKind, Transaction, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_net::outbound::RequestError;
use argosy_node::NodeHandle;
use argosy_node::jobs::{Job, JobError, Lease, LeaseError};
use argosy_util::backoff;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

pub use self::acme::challenge_source;
use super::limits;

const JOB_KIND: &str = "certificate";
const BACKOFF_KEY: &str = "backoff";

/// Why a certificate could not be renewed.
#[derive(Debug, thiserror::Error)]
enum RenewalError {
    #[error(transparent)]
    Lease(#[from] LeaseError),
    #[error(transparent)]
    Seal(#[from] NodeError),
    #[error("the certificate {0}")]
    Issue(#[from] IssueError),
    #[error("the new certificate {0}")]
    Chain(#[from] ChainError),
    #[error("the PEM data {0}")]
    Pem(#[from] PemError),
    #[error("the certificate has no key, or does not say how to renew it")]
    NotRenewable,
    #[error("no enabled service can answer the CA's challenge; create {0}")]
    NoService(&'static str),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Acme(#[from] instant_acme::Error),
    #[error("the stored ACME account is invalid")]
    Account(#[from] serde_json::Error),
    #[error("the key for external account binding is not base64url")]
    EabKey,
    #[error("the CA does not offer this type of challenge for {0}; choose another with --acme-challenge")]
    ChallengeNotOffered(String),
    #[error("the CA could not validate {name}: {reason}")]
    Validation { name: String, reason: String },
    #[error("the CA asks to wait: {source}")]
    RateLimited { delay: Duration, source: Box<Self> },
    #[error("the renewal did not finish within {:?}", limits::RENEWAL_TIMEOUT)]
    Timeout,
}

/// The consecutive failures of a renewal.
#[derive(Debug, Serialize, Deserialize)]
struct Backoff {
    failures: u32,
    /// The message of the last error.
    reason: String,
    retry_at: UnixMillis,
    /// The newest revision of the certificate or of a web service that the last attempt knew.
    revision: u64,
    /// Whether the CA asked for the delay.
    rate_limited: bool,
}

impl Backoff {
    fn after(previous: Option<&Self>, error: &RenewalError, revision: u64, now: UnixMillis) -> Self {
        let failures = previous.map_or(0, |previous| previous.failures).saturating_add(1);
        let own = backoff::delay(
            limits::MIN_RENEWAL_RETRY_DELAY,
            limits::MAX_RENEWAL_RETRY_DELAY,
            failures,
        );
        let requested = match error {
            RenewalError::RateLimited { delay, .. } => Some(limits::MAX_RETRY_AFTER.min(*delay)),
            _ => None,
        };
        Self {
            failures,
            reason: error.to_string(),
            retry_at: now + own.max(requested.unwrap_or_default()),
            revision,
            rate_limited: requested.is_some(),
        }
    }

    /// Returns whether to try again. A change of configuration ends the wait, because it may have fixed the cause.
    fn is_over(&self, certificate_revision: u64, service_revision: u64, now: UnixMillis) -> bool {
        now >= self.retry_at
            || certificate_revision > self.revision
            || (service_revision > self.revision && !self.rate_limited)
    }
}

fn is_due(object: &Object<Certificate>, now: UnixMillis) -> bool {
    // The minimum interval stops a loop of orders if a CA issues certificates that are due at once.
    let earliest = object.changed_at + limits::MIN_RENEWAL_INTERVAL;
    object.spec.pending_key.is_some() || object.spec.renews_at().is_some_and(|time| now >= time.max(earliest))
}

/// Returns the newest revision of the services that can answer challenges.
fn web_service_revision(view: &View) -> u64 {
    let services = view.services.values();
    let services = services.filter(|service| matches!(service.spec.kind, ServiceKind::Http | ServiceKind::Https));
    services.map(|service| service.revision).max().unwrap_or(0)
}

/// The kind of job that renews certificates.
#[derive(Clone)]
pub struct CertificateRenewal {
    /// This node.
    pub node: NodeHandle,
}

impl Job for CertificateRenewal {
    fn kind(&self) -> &'static str {
        JOB_KIND
    }

    fn instances(&self, view: &View) -> Vec<Name> {
        let certificates = view.certificates.values();
        let renewed =
            certificates.filter(|object| object.spec.pending_key.is_some() || object.spec.renews_at().is_some());
        renewed.map(|object| object.name.clone()).collect()
    }

    fn run(&self, name: Name, lease: Lease) -> BoxFuture<'static, Result<(), JobError>> {
        let job = self.clone();
        Box::pin(async move { Ok(job.follow(&name, &lease).await?) })
    }
}

impl CertificateRenewal {
    /// Renews the certificate whenever it is due, until it is deleted.
    async fn follow(&self, name: &Name, lease: &Lease) -> Result<(), LeaseError> {
        let mut backoff = lease.load::<Option<Backoff>>(BACKOFF_KEY).await?.flatten();
        loop {
            let view = self.node.view();
            let now = self.node.clock.now();
            let Some(object) = view.certificates.get(name).cloned() else {
                return Ok(());
            };
            let services = web_service_revision(&view);
            drop(view);

            if !is_due(&object, now) {
                if backoff.take().is_some() {
                    lease.store(BACKOFF_KEY, &backoff).await?;
                }
            } else if backoff
                .as_ref()
                .is_none_or(|backoff| backoff.is_over(object.revision, services, now))
            {
                let mut attempt = Attempt {
                    job: self,
                    lease,
                    name,
                    spec: object.spec.clone(),
                    revision: object.revision,
                };
                let result = tokio::time::timeout(limits::RENEWAL_TIMEOUT, attempt.renew()).await;
                match result.unwrap_or(Err(RenewalError::Timeout)) {
                    Ok(()) => continue,
                    // Not the CA's fault. The runner starts the job again, which resumes the order.
                    Err(RenewalError::Lease(error)) => return Err(error),
                    Err(error) => {
                        let revision = attempt.revision.max(services);
                        let next = Backoff::after(backoff.as_ref(), &error, revision, self.node.clock.now());
                        lease.store(BACKOFF_KEY, &next).await?;
                        tracing::warn!(certificate = %name, %error, "failed to renew the certificate; will retry");
                        self.node.journal.record(Event::CertificateRenewalFailed {
                            certificate: name.clone(),
                            reason: next.reason.clone(),
                            retry_at: next.retry_at,
                        });
                        backoff = Some(next);
                    }
                }
            }

            let describe =
                |backoff: &Backoff| format!("{} (next attempt at {})", backoff.reason, backoff.retry_at.to_rfc3339());
            lease.report(backoff.as_ref().map(describe)).await?;
            tokio::time::sleep(limits::RENEWAL_CHECK_INTERVAL).await;
        }
    }
}

/// One attempt to renew a certificate.
struct Attempt<'a> {
    job: &'a CertificateRenewal,
    lease: &'a Lease,
    name: &'a Name,
    spec: Certificate,
    /// The revision of `spec`.
    revision: u64,
}

impl Attempt<'_> {
    async fn renew(&mut self) -> Result<(), RenewalError> {
        let key = self.spec.next_key().cloned().ok_or(RenewalError::NotRenewable)?;
        let pair = GeneratedKey::from_pem(&self.unseal(&key.private).await?)?;
        let chain = match (self.spec.acme.clone(), self.spec.self_signed.clone()) {
            (Some(settings), _) => acme::obtain(self, &settings, &pair).await?,
            (None, Some(settings)) => {
                vec![pair.self_signed(&settings.subject(), settings.days(), self.job.node.clock.now())?]
            }
            (None, None) => return Err(RenewalError::NotRenewable),
        };
        let chain = chain::arrange(chain, &key.public, self.job.node.clock.now())?;
        self.spec.issued = Some(IssuedCertificate { chain, key });
        self.spec.pending_key = None;
        self.commit().await?;
        if let Some(leaf) = self.spec.metadata() {
            tracing::info!(certificate = %self.name, not_after = leaf.not_after.to_rfc3339(), "certificate renewed");
            self.job.node.journal.record(Event::CertificateRenewed {
                certificate: self.name.clone(),
                issuer: leaf.issuer.clone(),
                not_after: leaf.not_after,
            });
        }
        Ok(())
    }

    /// Stores `spec`, unless the certificate has been changed in the meantime.
    async fn commit(&mut self) -> Result<(), LeaseError> {
        let transaction = Transaction::update(self.name.clone(), self.revision, self.spec.clone().into());
        self.revision = self.lease.commit(transaction).await?;
        Ok(())
    }

    fn seal(&self, plaintext: &[u8]) -> Result<Secret, NodeError> {
        let context = Secret::context(Kind::Certificate, self.name);
        self.job.node.seal(&context, plaintext).map(Secret::new)
    }

    async fn unseal(&self, secret: &Secret) -> Result<Zeroizing<Vec<u8>>, NodeError> {
        let context = Secret::context(Kind::Certificate, self.name);
        self.job.node.unseal(&context, &secret.sealed).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;

    #[test]
    fn backoff_doubles_up_to_its_limit() {
        let mut backoff = None;
        let mut minutes = Vec::new();
        for _ in 0..40 {
            let next = Backoff::after(backoff.as_ref(), &RenewalError::Timeout, 7, UnixMillis(0));
            minutes.push(next.retry_at.0 / MINUTE);
            backoff = Some(next);
        }
        assert_eq!(minutes[..9], [2, 4, 8, 16, 32, 64, 128, 256, 360]);
        assert_eq!(minutes[39], 360);
    }

    #[test]
    fn only_a_changed_certificate_overrides_retry_after() {
        let limited = RenewalError::RateLimited {
            delay: Duration::from_secs(24 * 3600),
            source: Box::new(RenewalError::Timeout),
        };
        for (error, minutes, service_ends_wait) in [(RenewalError::Timeout, 2, true), (limited, 24 * 60, false)] {
            let backoff = Backoff::after(None, &error, 7, UnixMillis(0));
            assert!(!backoff.is_over(7, 7, UnixMillis(minutes * MINUTE - 1)));
            assert!(backoff.is_over(7, 7, UnixMillis(minutes * MINUTE)));
            assert!(backoff.is_over(8, 7, UnixMillis(0)));
            assert_eq!(backoff.is_over(7, 8, UnixMillis(0)), service_ends_wait);
        }
    }
}
