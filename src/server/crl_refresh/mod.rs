//! Fetches revocation lists from where their authorities publish them, while this node leads, and puts newer ones in
//! the catalog.
//!
//! What makes a list acceptable is judged as at the border of the admin API; obeying it is left to `listener`.

mod fetch;
mod schedule;
mod ssrf_guard;

use argosy_admin::certificates::limits::REVOCATIONS_BYTES_MAX;
use argosy_admin::certificates::pem;
use argosy_admin::dto::check_crl;
use argosy_cluster::Cluster;
use argosy_events::{Event, Journal};
use argosy_model::catalog::{
    Authority, Catalog, Expected, Kind, ObjectKey, Outcome, RevocationSource, Spec, Transaction,
};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use argosy_model::x509::RevocationList;
use futures_util::StreamExt;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::accounts::bans;
use super::limits;
use schedule::Schedule;

/// A failure to fetch or install a revocation list.
#[derive(Debug, thiserror::Error)]
enum CrlRefreshError {
    #[error(transparent)]
    Fetch(#[from] fetch::FetchError),
    #[error(transparent)]
    Change(#[from] bans::NodeChangeError),
    #[error("no whole answer came in {:?}", limits::REVOCATION_FETCH_MAX)]
    Timeout,
    #[error("it was not put in place: {0}")]
    Rejected(argosy_model::catalog::Rejection),
    #[error("the answer {0}")]
    Parse(#[source] pem::PemError),
    #[error("the list cannot be read")]
    Unreadable,
    #[error("the list {0}")]
    Unacceptable(String),
    #[error("the authority's lists would have {0} bytes in all, over the limit of {REVOCATIONS_BYTES_MAX}")]
    TooLarge(usize),
}

/// Fetches what is due.
pub struct Revocations {
    cluster: Cluster<Catalog>,
    clock: Clock,
    journal: Journal,
    node: String,
    schedule: Mutex<Schedule>,
}

impl Revocations {
    /// With nothing fetched yet.
    pub fn new(cluster: Cluster<Catalog>, clock: Clock, journal: Journal, node: &str) -> Self {
        Self {
            cluster,
            clock,
            journal,
            node: node.to_owned(),
            schedule: Mutex::default(),
        }
    }

    /// Looks every [`limits::REVOCATIONS_LOOK_EVERY`] while this node leads, until `stop` turns true.
    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        loop {
            tokio::select! {
                () = tokio::time::sleep(limits::REVOCATIONS_LOOK_EVERY) => {}
                _ = stop.wait_for(|stop| *stop) => return,
            }
            let due = futures_util::stream::iter(self.due());
            let fetched = due.for_each_concurrent(limits::REVOCATIONS_AT_ONCE, |(name, source)| self.one(name, source));
            tokio::select! {
                () = fetched => {}
                _ = stop.wait_for(|stop| *stop) => return,
            }
        }
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, Schedule> {
        self.schedule.lock()
    }

    fn due(&self) -> Vec<(Name, RevocationSource)> {
        let leads = self.cluster.status().role == "leader";
        let view = self.cluster.view();
        // A node that does not lead has no sources; if it leads again, it begins anew.
        let authorities = view.authorities.iter().filter(|_| leads);
        let sources = authorities
            .filter_map(|(name, authority)| Some((name.clone(), authority.spec.revocation_source.clone()?)))
            .collect();
        self.lock().due(sources, Instant::now())
    }

    /// Fetches one list; a failure is told when it begins.
    async fn one(&self, name: Name, source: RevocationSource) {
        let outcome = self.bring(&name, &source).await;
        let was_failing = self.lock().fetched(&name, &source, outcome.is_err(), Instant::now());
        match outcome {
            Ok(told) if was_failing => tracing::info!(authority = %name, told, "its revocation list is fetched again"),
            Ok(told) => tracing::debug!(authority = %name, told, "its revocation list was fetched"),
            Err(_) if was_failing => {}
            Err(error) => {
                let reason = error.to_string();
                tracing::warn!(authority = %name, url = %source.url, reason, "no revocation list could be fetched");
                self.journal.record(Event::RevocationFetchFailed {
                    authority: name,
                    url: source.url,
                    reason,
                });
            }
        }
    }

    async fn bring(&self, name: &Name, source: &RevocationSource) -> Result<&'static str, CrlRefreshError> {
        let fetching = fetch::fetch(&source.url);
        let body = tokio::time::timeout(limits::REVOCATION_FETCH_MAX, fetching).await;
        let body = body.map_err(|_| CrlRefreshError::Timeout)??;
        let list = read(&body)?;
        // Judged by what is there now: it may have been changed during the fetch.
        let view = self.cluster.view();
        let Some(object) = view.authorities.get(name) else {
            return Ok("the authority is gone");
        };
        let now = self.clock.now();
        let Some(changed) = with_list(&object.spec, list, now)? else {
            return Ok("it is the one that is there");
        };
        let key = ObjectKey {
            kind: Kind::Authority,
            name: name.clone(),
        };
        let mut transaction = Transaction::default();
        transaction.expected.push((key, Expected::Revision(object.revision)));
        transaction.puts.push((name.clone(), Spec::Authority(changed)));
        let deadline = limits::REVOCATION_CHANGE_MAX;
        match bans::propose(&self.cluster, &self.node, now, transaction, deadline).await? {
            (_, Outcome::Applied) => Ok("it is newer, and put in place"),
            (_, Outcome::Rejected(refusal)) => Err(CrlRefreshError::Rejected(refusal)),
        }
    }
}

/// The list of an answer, in DER (RFC 5280, 4.2.1.13) or PEM.
fn read(body: &[u8]) -> Result<RevocationList, CrlRefreshError> {
    let text = std::str::from_utf8(body).ok();
    let list = match text.filter(|text| text.contains("-----BEGIN")) {
        Some(text) => pem::revocation_list(text),
        None => RevocationList::read(body).map_err(Into::into),
    };
    list.map_err(CrlRefreshError::Parse)
}

/// The authority with this list, if it is acceptable; `None`: it is no newer than the one that is there.
fn with_list(
    authority: &Authority,
    list: RevocationList,
    now: UnixMillis,
) -> Result<Option<Authority>, CrlRefreshError> {
    let facts = list.facts().ok_or(CrlRefreshError::Unreadable)?;
    let same_issuer = |present: &RevocationList| {
        let present = present.facts();
        present.is_some_and(|present| present.issuer_der == facts.issuer_der)
    };
    let mut lists = authority.crls.clone();
    let present = lists.iter().find(|list| same_issuer(list));
    let stale_from = (!authority.allow_stale_crl).then_some(now);
    let acceptable = check_crl(&list, &authority.certificates, Some(authority), stale_from);
    acceptable.map_err(|reason| CrlRefreshError::Unacceptable(reason.to_string()))?;
    if let Some(present) = present.and_then(RevocationList::facts)
        && !facts.is_newer_than(present)
    {
        return Ok(None);
    }
    lists.retain(|list| !same_issuer(list));
    lists.push(list.clone());
    let bytes: usize = lists.iter().map(|list| list.der().len()).sum();
    if bytes > REVOCATIONS_BYTES_MAX {
        return Err(CrlRefreshError::TooLarge(bytes));
    }
    Ok(Some(Authority {
        crls: lists,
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

    fn list(issuer: &Issuer, number: u64) -> RevocationList {
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2026, 1, 1),
            next_update: date_time_ymd(2036, 1, 1),
            crl_number: SerialNumber::from(number),
            issuing_distribution_point: None,
            revoked_certs: Vec::new(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        RevocationList::read(params.signed_by(issuer).unwrap().der()).unwrap()
    }

    #[test]
    fn only_a_newer_list_of_the_authority_is_put_in_place() {
        let (own, other) = (issuer("Partners"), issuer("Others"));
        let certificate = Certificate::read(own.der()).unwrap();
        let present = Authority::tls_client(vec![certificate], vec![list(&own, 5)]);
        let now = UnixMillis::from_rfc3339("2027-01-01T00:00:00Z").unwrap();
        let check = |list: RevocationList, now: UnixMillis, expected: Result<bool, &str>| {
            let found = with_list(&present, list.clone(), now);
            match (found, expected) {
                (Ok(found), Ok(changes)) => {
                    assert_eq!(found.is_some(), changes);
                    assert!(found.is_none_or(|found| found.crls == [list]));
                }
                (Err(reason), Err(part)) => assert!(reason.to_string().contains(part), "{reason}"),
                (found, expected) => panic!("{found:?} is not {expected:?}"),
            }
        };
        check(list(&own, 6), now, Ok(true));
        check(list(&own, 5), now, Ok(false));
        check(list(&own, 4), now, Err("older"));
        check(list(&other, 9), now, Err("none of the authority's certificates"));
        let late = UnixMillis::from_rfc3339("2037-01-01T00:00:00Z").unwrap();
        check(list(&own, 6), late, Err("stale"));
    }

    #[test]
    fn an_answer_is_read_in_der_and_in_pem() {
        let made = list(&issuer("Partners"), 1);
        assert_eq!(read(made.der()).unwrap(), made);
        assert_eq!(read(pem::write("X509 CRL", made.der()).as_bytes()).unwrap(), made);
        for wrong in [&b""[..], b"<html>not found</html>", b"-----BEGIN X509 CRL-----\n"] {
            assert!(read(wrong).unwrap_err().to_string().starts_with("the answer "));
        }
    }
}
