//! Obtains a certificate from an ACME CA (RFC 8555), and shares its challenges with the listeners of every node.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use argosy_crypto::certificates::issue::GeneratedKey;
use argosy_crypto::certificates::pem;
use argosy_model::catalog::{Acme, AcmeChallenge, CertificateSubject, JobId, ServiceKind, View};
use argosy_model::x509;
use argosy_net::acme::{Challenge, ChallengeSource};
use argosy_net::outbound::{HttpClient, RequestLimits, ServerTrust};
use argosy_node::enforcement::{ENFORCED, EnforcedRequest};
use argosy_node::{NodeHandle, jobs};
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use http::StatusCode;
use http_body_util::{BodyExt, Full};
use instant_acme::{
    Account, AuthorizationStatus, BodyWrapper, BytesResponse, ChallengeStatus, ChallengeType, Error,
    ExternalAccountKey, Identifier, NewAccount, NewOrder, Order, OrderStatus, RetryPolicy,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::{Attempt, JOB_KIND, RenewalError, is_due};
use crate::limits;

const CHALLENGES_KEY: &str = "challenges";
const ORDER_KEY: &str = "order";
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(limits::ACME_POLL_TIMEOUT);

/// Returns the source from which this node's listeners get the challenges that any node has published.
pub fn challenge_source(node: NodeHandle) -> ChallengeSource {
    Arc::new(move || {
        // The clock of the node that orders may be ahead.
        let now = node.clock.now() + Duration::from_secs(60);
        let view = node.view();
        let node = node.clone();
        let due = view
            .certificates
            .values()
            .filter(|object| object.spec.acme.is_some() && is_due(object, now));
        let due: Vec<_> = due.map(|object| JobId::new(JOB_KIND, &object.name)).collect();
        Box::pin(async move {
            let mut challenges = Vec::new();
            for job in due {
                let stored = jobs::read_state::<Vec<Challenge>>(&node, &job, CHALLENGES_KEY).await;
                challenges.extend(stored.ok().flatten().unwrap_or_default());
            }
            challenges
        })
    })
}

/// Sends the requests of the ACME library through the outbound client.
#[derive(Clone)]
struct Transport {
    client: Arc<HttpClient>,
    /// The delay that the CA asked for when it refused a request.
    retry_after: Arc<Mutex<Option<Duration>>>,
}

impl instant_acme::HttpClient for Transport {
    fn request(&self, request: http::Request<BodyWrapper<Bytes>>) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let transport = self.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            let response = transport
                .client
                .send(http::Request::from_parts(head, body.to_bytes()))
                .await;
            let response = response.map_err(|error| Error::Other(error.into()))?;
            let status = response.status();
            if matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
                *transport.retry_after.lock() = retry_after(response.headers(), SystemTime::now());
            }
            // The library would report an error page only as invalid JSON.
            if !status.is_success() && !response.body().trim_ascii_start().starts_with(b"{") {
                return Err(Error::Other(format!("the ACME server returned {status}").into()));
            }
            Ok(response.map(Full::new).into())
        })
    }
}

/// Parses `Retry-After`, which is a number of seconds or a date (RFC 9110, section 10.2.3).
fn retry_after(headers: &http::HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = headers.get(http::header::RETRY_AFTER)?.to_str().ok()?;
    let seconds = text.parse().ok().map(Duration::from_secs);
    seconds.or_else(|| httpdate::parse_http_date(text).ok()?.duration_since(now).ok())
}

/// An order that a later attempt can resume.
#[derive(Serialize, Deserialize)]
struct StoredOrder {
    url: String,
    /// A digest of the account, the names, the key and the certificate to be replaced.
    purpose: String,
}

/// Returns a new chain for `key`.
pub(super) async fn obtain(
    attempt: &mut Attempt<'_>,
    settings: &Acme,
    key: &GeneratedKey,
) -> Result<Vec<x509::Certificate>, RenewalError> {
    let challenge_type = challenge_type(&attempt.job.node.view(), settings.challenge)?;

    let trust = match &settings.ca_certificates {
        Some(text) => ServerTrust::Authorities(pem::parse_certificates(text)?),
        None => ServerTrust::System,
    };
    let request_limits = RequestLimits {
        timeout: limits::ACME_REQUEST_TIMEOUT,
        max_response_bytes: limits::MAX_ACME_RESPONSE_BYTES,
    };
    let transport = Transport {
        client: Arc::new(HttpClient::new(&trust, request_limits)?),
        retry_after: Arc::default(),
    };

    let result: Result<_, RenewalError> = async {
        let account = open_account(attempt, settings, &transport).await?;
        let mut order = open_order(attempt, settings, &account).await?;
        if order.state().status == OrderStatus::Pending {
            let validated = validate(attempt, &mut order, challenge_type).await;
            attempt.lease.store(CHALLENGES_KEY, &Vec::<Challenge>::new()).await?;
            validated?;
        }

        if order.state().status == OrderStatus::Ready {
            let request = key.signing_request(&CertificateSubject::with_names(settings.names.clone()))?;
            order.finalize_csr(&request).await?;
        }
        Ok(pem::parse_certificates(&order.poll_certificate(&POLLING).await?)?)
    }
    .await;

    let delay = *transport.retry_after.lock();
    result.map_err(|error| match delay {
        Some(delay) => RenewalError::RateLimited {
            delay,
            source: error.into(),
        },
        None => error,
    })
}

/// Chooses a challenge that an enabled service can answer, preferring services on the ports that CAs connect to.
fn challenge_type(view: &View, wanted: Option<AcmeChallenge>) -> Result<ChallengeType, RenewalError> {
    let enabled = view
        .services
        .values()
        .map(|object| &object.spec)
        .filter(|service| service.enabled);
    let candidates = enabled.filter_map(|service| match service.kind {
        ServiceKind::Http => Some((service.port != 80, AcmeChallenge::Http01)),
        ServiceKind::Https => Some((service.port != 443, AcmeChallenge::TlsAlpn01)),
        _ => None,
    });
    let best = candidates
        .filter(|(_, challenge)| wanted.is_none_or(|wanted| wanted == *challenge))
        .min();
    match best {
        Some((_, AcmeChallenge::Http01)) => Ok(ChallengeType::Http01),
        Some((_, AcmeChallenge::TlsAlpn01)) => Ok(ChallengeType::TlsAlpn01),
        None => Err(RenewalError::NoService(match wanted {
            Some(AcmeChallenge::Http01) => "an `http` service for port 80",
            Some(AcmeChallenge::TlsAlpn01) => "an `https` service for port 443",
            None => "an `http` service for port 80 or an `https` service for port 443",
        })),
    }
}

/// Returns the certificate's account with its contacts up to date. Registers one if the CA does not know it.
async fn open_account(
    attempt: &mut Attempt<'_>,
    settings: &Acme,
    transport: &Transport,
) -> Result<Account, RenewalError> {
    let builder = || Account::builder_with_http(Box::new(transport.clone()));

    let contacts: Vec<_> = settings
        .contacts
        .iter()
        .map(|address| format!("mailto:{address}"))
        .collect();
    let contacts: Vec<_> = contacts.iter().map(String::as_str).collect();

    if let Some(stored) = &attempt.spec.acme_account {
        let credentials = serde_json::from_slice(&attempt.unseal(stored).await?)?;
        let account = builder().from_credentials(credentials).await?;
        match account.update_contacts(&contacts).await {
            Ok(()) => return Ok(account),
            Err(Error::Api(problem))
                if problem.r#type.as_deref() == Some("urn:ietf:params:acme:error:accountDoesNotExist") => {}
            Err(error) => return Err(error.into()),
        }
    }

    let mut binding = None;
    if let (Some(id), Some(key)) = (&settings.eab_key_id, &settings.eab_key) {
        let key = argosy_crypto::certificates::decode_eab_key(&attempt.unseal(key).await?);
        binding = Some(ExternalAccountKey::new(id.clone(), &key.ok_or(RenewalError::EabKey)?));
    }

    let request = NewAccount {
        contact: &contacts,
        terms_of_service_agreed: settings.agree_to_terms,
        only_return_existing: false,
    };
    let (account, credentials) = builder()
        .create(&request, settings.directory.to_string(), binding.as_ref())
        .await?;
    attempt.spec.acme_account = Some(attempt.seal(&Zeroizing::new(serde_json::to_vec(&credentials)?))?);
    attempt.commit().await?;
    Ok(account)
}

/// Resumes the order of an earlier attempt if it is still usable, and otherwise places a new one.
async fn open_order(attempt: &Attempt<'_>, settings: &Acme, account: &Account) -> Result<Order, RenewalError> {
    let key = attempt.spec.next_key().map(|key| &key.public);
    let replaced = attempt.spec.metadata().map(|leaf| leaf.fingerprint);
    let purpose = serde_json::to_vec(&(account.id(), &settings.names, key, replaced))?;
    let purpose = hex::encode(argosy_util::crypto::sha256(&purpose));
    let stored = attempt.lease.load::<StoredOrder>(ORDER_KEY).await?;
    if let Some(stored) = stored.filter(|stored| stored.purpose == purpose) {
        match account.order(stored.url).await {
            Ok(mut order) => {
                if order.state().status != OrderStatus::Invalid {
                    return Ok(order);
                }
            }
            // CAs delete expired orders.
            Err(Error::Api(problem)) if problem.status.is_some_and(|status| status < 429) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let identifiers: Vec<_> = settings.names.iter().cloned().map(Identifier::Dns).collect();
    let order = account.new_order(&NewOrder::new(&identifiers)).await?;
    let url = order.url().to_owned();
    attempt.lease.store(ORDER_KEY, &StoredOrder { url, purpose }).await?;
    Ok(order)
}

/// Publishes the order's challenges, and has the CA validate them.
async fn validate(attempt: &Attempt<'_>, order: &mut Order, challenge_type: ChallengeType) -> Result<(), RenewalError> {
    let mut challenges = Vec::new();
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status == AuthorizationStatus::Pending {
            let name = authorization.identifier().to_string();
            let Some(challenge) = authorization.challenge(challenge_type.clone()) else {
                return Err(RenewalError::ChallengeNotOffered(name));
            };
            let key_authorization = challenge.key_authorization().as_str().to_owned();
            challenges.push(Challenge {
                name,
                key_authorization,
            });
        }
    }
    let revision = attempt.lease.store(CHALLENGES_KEY, &challenges).await?;
    wait_for_members(&attempt.job.node, revision).await;

    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status == AuthorizationStatus::Pending
            && let Some(mut challenge) = authorization.challenge(challenge_type.clone())
            && challenge.status == ChallengeStatus::Pending
        {
            challenge.set_ready().await?;
        }
    }
    let failure = match order.poll_ready(&POLLING).await {
        Ok(OrderStatus::Ready) => return Ok(()),
        Ok(_) => Error::Other("the CA has declared the order invalid".into()),
        Err(error @ Error::Api(_)) => error,
        Err(error) => return Err(error.into()),
    };
    // Only the challenge says what went wrong, and for which name.
    let mut authorizations = order.authorizations();
    while let Some(Ok(mut authorization)) = authorizations.next().await {
        let state = authorization.refresh().await?;
        if let Some(problem) = state.challenges.iter().find_map(|challenge| challenge.error.as_ref()) {
            return Err(RenewalError::Validation {
                name: state.identifier().to_string(),
                reason: problem.detail.clone().unwrap_or_else(|| problem.to_string()),
            });
        }
    }
    Err(failure.into())
}

/// Waits until every member has enforced `revision`, because the CA may connect to any of them.
///
/// A member that is down or too far behind delays the order by a bounded time, but must not prevent it.
async fn wait_for_members(node: &NodeHandle, revision: u64) {
    let wait_for = |id| async move {
        let request = EnforcedRequest {
            revision,
            wait_millis: limits::CHALLENGE_POLL_MILLIS,
        };
        loop {
            let report = node.call(id, ENFORCED, &request, limits::CHALLENGE_PUBLISH_TIMEOUT);
            if report.await.is_ok_and(|report| report.revision >= revision) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(limits::CHALLENGE_POLL_MILLIS)).await;
        }
    };
    let members = node.status().members.into_keys().map(wait_for);
    let _ = tokio::time::timeout(limits::CHALLENGE_PUBLISH_TIMEOUT, join_all(members)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_both_forms_of_retry_after() {
        for (text, seconds) in [
            ("90", Some(90)),
            ("Thu, 01 Jan 1970 01:00:00 GMT", Some(3600)),
            ("soon", None),
        ] {
            let headers = http::HeaderMap::from_iter([(http::header::RETRY_AFTER, text.parse().unwrap())]);
            assert_eq!(
                retry_after(&headers, SystemTime::UNIX_EPOCH),
                seconds.map(Duration::from_secs)
            );
        }
    }
}
