//! Fetches CRLs from the URLs configured for their CAs while this node is the leader, and stores newer ones in the
//! catalog.
//!
//! A fetched CRL is validated in the same way as one submitted through the admin API. The TLS listeners enforce it.
//!
//! The server is not authenticated. This is safe because a CRL is signed by its CA and is used only if it is newer than
//! the stored one. It also avoids needing a CRL to verify the server that publishes the CRL (RFC 5280, section 8).

mod schedule;

use argosy_crypto::certificates::limits::MAX_TOTAL_CRL_BYTES;
use argosy_crypto::certificates::pem;
use argosy_events::Event;
use argosy_model::catalog::{Authority, Transaction};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::x509::RevocationList;
use argosy_net::outbound::{HttpClient, RequestError, RequestLimits, ServerTrust};
use argosy_net::tls::crl::{CrlError, check_crl};
use argosy_node::supervisor::{StopSignal, next_round};
use argosy_node::{CommitError, NodeHandle};
use futures_util::StreamExt;
use parking_lot::Mutex;
use schedule::FetchSchedule;
use tokio::time::Instant;

use super::limits;

/// A failure to fetch or install a revocation list.
#[derive(Debug, thiserror::Error)]
enum CrlRefreshError {
    #[error(transparent)]
    Fetch(#[from] RequestError),
    #[error("failed to store the CRL: {0}")]
    Commit(#[from] CommitError),
    #[error("the response {0}")]
    Parse(#[source] pem::PemError),
    #[error("failed to parse the CRL")]
    Unreadable,
    #[error("the CRL {0}")]
    Unacceptable(#[source] CrlError),
    #[error("the authority's CRLs would total {0} bytes, which exceeds the limit of {MAX_TOTAL_CRL_BYTES}")]
    TooLarge(usize),
}

/// Worker that fetches CRLs when they are due.
pub struct CrlRefresher {
    node: NodeHandle,
    schedule: Mutex<FetchSchedule>,
}

impl CrlRefresher {
    /// Creates a worker with an empty schedule, so every CRL is due immediately.
    pub fn new(node: NodeHandle) -> Self {
        Self {
            node,
            schedule: Mutex::default(),
        }
    }

    /// Fetches due CRLs every [`limits::CRL_CHECK_INTERVAL`] while this node is the leader, until `stop` is set.
    pub async fn run(self, mut stop: StopSignal) {
        while next_round(&mut stop, limits::CRL_CHECK_INTERVAL).await {
            let due = futures_util::stream::iter(self.due_sources());
            let refresh_all = due.for_each_concurrent(limits::MAX_CONCURRENT_CRL_FETCHES, |(name, source)| {
                self.refresh(name, source)
            });
            tokio::select! {
                () = refresh_all => {}
                _ = stop.wait_for(|stop| *stop) => return,
            }
        }
    }

    fn lock_schedule(&self) -> parking_lot::MutexGuard<'_, FetchSchedule> {
        self.schedule.lock()
    }

    fn due_sources(&self) -> Vec<(Name, String)> {
        let is_leader = self.node.is_leader();
        let view = self.node.view();
        // A follower passes no sources, which clears the schedule. It starts over if it becomes the leader again.
        let sources = if is_leader && !self.node.view().operational.may_be_copy() {
            view.authorities
                .iter()
                .filter_map(|(name, authority)| Some((name.clone(), authority.spec.crl_url.as_ref()?.to_string())))
                .collect()
        } else {
            Default::default()
        };
        self.lock_schedule().due(sources, Instant::now())
    }

    /// Refreshes one CRL. Only the first of consecutive failures is logged and journaled.
    async fn refresh(&self, name: Name, url: String) {
        let outcome = self.fetch_and_install(&name, &url).await;
        let was_failing = self
            .lock_schedule()
            .record_fetch(&name, &url, outcome.is_err(), Instant::now());
        match outcome {
            Ok(result) if was_failing => tracing::info!(authority = %name, result, "CRL refresh recovered"),
            Ok(result) => tracing::debug!(authority = %name, result, "fetched CRL"),
            Err(_) if was_failing => {}
            Err(error) => {
                let reason = error.to_string();
                tracing::warn!(authority = %name, %url, reason, "failed to refresh CRL");
                self.node.journal.record(Event::RevocationFetchFailed {
                    authority: name,
                    url,
                    reason,
                });
            }
        }
    }

    async fn fetch_and_install(&self, name: &Name, url: &str) -> Result<&'static str, CrlRefreshError> {
        let request_limits = RequestLimits {
            timeout: limits::CRL_FETCH_TIMEOUT,
            max_response_bytes: limits::MAX_CRL_RESPONSE_BYTES,
        };
        let client = HttpClient::new(&ServerTrust::Unverified, request_limits)?;
        let body = client.download(url).await?;
        let crl = parse_response(&body)?;
        // Validate against the latest view, because the CA may have changed during the fetch.
        let view = self.node.view();
        let Some(object) = view.authorities.get(name) else {
            return Ok("authority was deleted");
        };
        let now = self.node.clock.now();
        let Some(changed) = with_crl(&object.spec, crl, now)? else {
            return Ok("unchanged");
        };
        let transaction = Transaction::update(name.clone(), object.revision, changed.into());
        let proposal = self.node.propose(transaction);
        proposal.commit(limits::CRL_PROPOSE_TIMEOUT).await?;
        Ok("updated")
    }
}

/// Parses a response body as a CRL in DER (RFC 5280, section 4.2.1.13) or PEM format.
fn parse_response(body: &[u8]) -> Result<RevocationList, CrlRefreshError> {
    let text = std::str::from_utf8(body).ok();
    let crl = match text.filter(|text| text.contains("-----BEGIN")) {
        Some(text) => pem::parse_crl(text),
        None => RevocationList::parse(body).map_err(Into::into),
    };
    crl.map_err(CrlRefreshError::Parse)
}

/// Validates `crl` and returns a copy of `authority` that contains it, or `None` if it is not newer than the stored
/// CRL.
fn with_crl(authority: &Authority, crl: RevocationList, now: UnixMillis) -> Result<Option<Authority>, CrlRefreshError> {
    let metadata = crl.metadata().ok_or(CrlRefreshError::Unreadable)?;
    let same_issuer = |stored: &RevocationList| {
        let stored = stored.metadata();
        stored.is_some_and(|stored| stored.issuer_der == metadata.issuer_der)
    };

    let mut updated_crls = authority.crls.clone();
    let stored = updated_crls.iter().find(|crl| same_issuer(crl));
    let stale_from = (!authority.allow_stale_crl).then_some(now);
    let acceptable = check_crl(&crl, &authority.certificates, Some(authority), stale_from);
    acceptable.map_err(CrlRefreshError::Unacceptable)?;

    if let Some(stored) = stored.and_then(RevocationList::metadata)
        && !metadata.is_newer_than(stored)
    {
        return Ok(None);
    }

    updated_crls.retain(|crl| !same_issuer(crl));
    updated_crls.push(crl.clone());
    let bytes: usize = updated_crls.iter().map(|crl| crl.der().len()).sum();
    if bytes > MAX_TOTAL_CRL_BYTES {
        return Err(CrlRefreshError::TooLarge(bytes));
    }

    Ok(Some(Authority {
        crls: updated_crls,
        ..authority.clone()
    }))
}

#[cfg(test)]
mod tests {
    use argosy_model::x509::Certificate;
    use rcgen::{
        BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType, IsCa,
        KeyIdMethod, KeyPair, KeyUsagePurpose, SerialNumber, date_time_ymd,
    };

    use super::*;

    type Issuer = CertifiedIssuer<'static, KeyPair>;

    fn issuer(name: &str) -> Issuer {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    fn signed_crl(issuer: &Issuer, number: u64) -> RevocationList {
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2026, 1, 1),
            next_update: date_time_ymd(2036, 1, 1),
            crl_number: SerialNumber::from(number),
            issuing_distribution_point: None,
            revoked_certs: Vec::new(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        RevocationList::parse(params.signed_by(issuer).unwrap().der()).unwrap()
    }

    #[test]
    fn installs_only_newer_crl_from_same_ca() {
        let ca = issuer("Partners");
        let other_ca = issuer("Others");
        let certificate = Certificate::parse(ca.der()).unwrap();
        let stored = Authority::tls_client(vec![certificate], vec![signed_crl(&ca, 5)]);
        let now = UnixMillis::from_rfc3339("2027-01-01T00:00:00Z").unwrap();
        let check = |crl: RevocationList, now: UnixMillis, expected: Result<bool, &str>| {
            let found = with_crl(&stored, crl.clone(), now);
            match (found, expected) {
                (Ok(found), Ok(changes)) => {
                    assert_eq!(found.is_some(), changes);
                    assert!(found.is_none_or(|found| found.crls == [crl]));
                }
                (Err(reason), Err(part)) => assert!(reason.to_string().contains(part), "{reason}"),
                (found, expected) => panic!("{found:?} is not {expected:?}"),
            }
        };
        check(signed_crl(&ca, 6), now, Ok(true));
        check(signed_crl(&ca, 5), now, Ok(false));
        check(signed_crl(&ca, 4), now, Err("older"));
        check(
            signed_crl(&other_ca, 9),
            now,
            Err("not one of the authority's certificates"),
        );
        let late = UnixMillis::from_rfc3339("2037-01-01T00:00:00Z").unwrap();
        check(signed_crl(&ca, 6), late, Err("stale"));
    }

    #[test]
    fn parses_der_and_pem_responses() {
        let crl = signed_crl(&issuer("Partners"), 1);
        assert_eq!(parse_response(crl.der()).unwrap(), crl);
        assert_eq!(
            parse_response(pem::encode("X509 CRL", crl.der()).as_bytes()).unwrap(),
            crl
        );
        for invalid in [&b""[..], b"<html>not found</html>", b"-----BEGIN X509 CRL-----\n"] {
            assert!(
                parse_response(invalid)
                    .unwrap_err()
                    .to_string()
                    .starts_with("the response ")
            );
        }
    }
}
