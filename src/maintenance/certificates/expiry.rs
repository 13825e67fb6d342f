//! Journals warnings about expiring and expired server certificate chains, host certificates, trusted CA certificates
//! and CRLs.
//!
//! Each node warns independently when 30, 7 and 1 days remain, and on expiry. After a restart it repeats the warnings
//! that currently apply. The listeners and protocol servers handle the effects of expiry.

use std::collections::{BTreeMap, BTreeSet};

use argosy_events::{Event, Journal};
use argosy_model::catalog::View;
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::health::{Expiry, Finding};
use argosy_model::ids::Name;

use super::limits::{EXPIRY_CHECK_INTERVAL, EXPIRY_WARNING_DAYS};

const DAY_MILLIS: i64 = 24 * 60 * 60 * 1000;

/// Tracks expiry warnings so that each one is emitted once.
pub struct ExpiryMonitor {
    journal: Journal,
    clock: Clock,
    /// The threshold, in days, of the last warning for each item.
    warned: BTreeMap<ExpiringItem, u32>,
    /// Revision and time of the last check.
    last_check: Option<(u64, UnixMillis)>,
}

/// A certificate or CRL that expires.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ExpiringItem {
    kind: &'static str,
    name: Name,
    subject: String,
    expires_at: UnixMillis,
    /// Thresholds above this number of days are skipped.
    max_days: u32,
}

impl ExpiryMonitor {
    /// Creates a monitor that writes to `journal`.
    pub fn new(journal: Journal, clock: Clock) -> Self {
        Self {
            journal,
            clock,
            warned: BTreeMap::new(),
            last_check: None,
        }
    }

    /// Checks the certificates and CRLs in `view` if its revision is new or [`EXPIRY_CHECK_INTERVAL`] has passed.
    pub fn pass(&mut self, view: &View) {
        let now = self.clock.now();
        let interval_millis = i64::try_from(EXPIRY_CHECK_INTERVAL.as_millis()).unwrap_or(i64::MAX);
        let fresh = |(revision, at): (u64, UnixMillis)| {
            revision == view.revision && (at.0..at.0.saturating_add(interval_millis)).contains(&now.0)
        };
        if self.last_check.is_some_and(fresh) {
            return;
        }

        self.last_check = Some((view.revision, now));
        let items = expiring_items(view);

        // Forget warnings that were emitted early because the clock was ahead, so that they are repeated when they are
        // due.
        let still_applies =
            |item: &ExpiringItem, warned_days: u32| threshold(item, now).is_some_and(|days| days <= warned_days);
        self.warned
            .retain(|item, warned_days| items.contains(item) && still_applies(item, *warned_days));
        for item in items {
            let Some(days) = threshold(&item, now) else { continue };
            if self.warned.get(&item).is_some_and(|warned_days| *warned_days <= days) {
                continue;
            }
            self.warn(&item, days);
            self.warned.insert(item, days);
        }
    }

    fn warn(&self, item: &ExpiringItem, days: u32) {
        let kind = item.kind;
        let expires_at = item.expires_at.to_rfc3339();
        match days {
            0 => {
                tracing::error!(kind, name = %item.name, subject = %item.subject, %expires_at, "certificate or CRL has expired")
            }
            _ => {
                tracing::warn!(kind, name = %item.name, subject = %item.subject, %expires_at, "certificate or CRL expires soon")
            }
        }
        self.journal.record(Event::CertificateExpiring {
            kind,
            name: item.name.clone(),
            subject: item.subject.clone(),
            not_after: item.expires_at,
            days,
        });
    }
}

/// Returns a warning for each certificate or CRL that has reached a threshold.
pub fn warnings(view: &View, now: UnixMillis) -> Vec<Finding> {
    reached(view, now).into_iter().map(|expiry| expiry.finding).collect()
}

/// Returns each certificate or CRL that has reached a threshold.
pub fn reached(view: &View, now: UnixMillis) -> Vec<Expiry> {
    let warning = |item: ExpiringItem| {
        let days = threshold(&item, now)?;
        let verb = if days == 0 { "expired" } else { "expires" };
        let date = item.expires_at.to_timestamp().strftime("%Y-%m-%d");
        let message = format!(
            "{} {} ({}) {verb} on {date}",
            item.kind.replace('-', " "),
            item.name,
            item.subject
        );
        let kind = match item.kind {
            "host-certificate" => "host-key",
            "revocation-list" => "authority",
            kind => kind,
        };
        let at = item.expires_at;
        let finding = Finding::about(kind, item.name, message).since((at <= now).then_some(at));
        Some(Expiry { finding, at, days })
    };
    expiring_items(view).into_iter().filter_map(warning).collect()
}

/// Returns the smallest warning threshold that has been reached, in days. Zero means expired.
fn threshold(item: &ExpiringItem, now: UnixMillis) -> Option<u32> {
    let remaining = item.expires_at.0.saturating_sub(now.0);
    let is_reached = |days: &u32| *days <= item.max_days && remaining <= i64::from(*days) * DAY_MILLIS;
    EXPIRY_WARNING_DAYS.into_iter().filter(is_reached).min()
}

fn expiring_items(view: &View) -> BTreeSet<ExpiringItem> {
    let mut items = BTreeSet::new();

    for (name, object) in view.certificates.iter() {
        let chain = object.spec.issued.iter().flat_map(|issued| &issued.chain);
        // Use the certificate in the chain that expires first.
        let earliest = chain
            .filter_map(|certificate| certificate.metadata())
            .min_by_key(|metadata| metadata.not_after);
        items.extend(earliest.map(|metadata| ExpiringItem {
            kind: "certificate",
            name: name.clone(),
            subject: metadata.subject.clone(),
            expires_at: metadata.not_after,
            // A certificate that renews itself is reported only once its renewal is well overdue.
            max_days: object.spec.renews_at().map_or(u32::MAX, |renews_at| {
                let margin = metadata.not_after.0.saturating_sub(renews_at.0);
                u32::try_from(margin / 2 / DAY_MILLIS).unwrap_or(u32::MAX)
            }),
        }));
    }

    for (name, object) in view.host_keys.iter() {
        let expiry = object
            .spec
            .certificate
            .as_deref()
            .and_then(argosy_auth::host_certificate_expiry);
        items.extend(expiry.map(|(subject, expires_at)| ExpiringItem {
            kind: "host-certificate",
            name: name.clone(),
            subject,
            expires_at,
            max_days: u32::MAX,
        }));
    }

    for (name, object) in view.authorities.iter() {
        let certificates = object
            .spec
            .certificates
            .iter()
            .filter_map(|certificate| certificate.metadata());
        items.extend(certificates.map(|metadata| ExpiringItem {
            kind: "authority",
            name: name.clone(),
            subject: metadata.subject.clone(),
            expires_at: metadata.not_after,
            max_days: u32::MAX,
        }));

        for metadata in object.spec.crls.iter().filter_map(|crl| crl.metadata()) {
            let Some(next) = metadata.next_update else { continue };
            // Skip thresholds above half the CRL's lifetime. Otherwise a weekly CRL would always be about to expire.
            let half_lifetime_days = next.0.saturating_sub(metadata.this_update.0) / 2 / DAY_MILLIS;
            items.insert(ExpiringItem {
                kind: "revocation-list",
                name: name.clone(),
                subject: metadata.issuer.clone(),
                expires_at: next,
                max_days: u32::try_from(half_lifetime_days).unwrap_or(0),
            });
        }
    }

    items
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use argosy_model::catalog::{Certificate, CertificateKey, HostKey, IssuedCertificate, Object};
    use argosy_model::x509;
    use rcgen::{CertificateParams, KeyPair};
    use russh::keys::key::safe_rng;
    use russh::keys::ssh_key::certificate::{Builder, CertType};
    use russh::keys::{Algorithm, PrivateKey};

    use super::*;

    /// Expiry time of the test certificates: the end of 2030.
    const NOT_AFTER: UnixMillis = UnixMillis(1_924_992_000_000);

    fn certificate() -> Certificate {
        let key = KeyPair::generate().unwrap();
        let names = vec!["ftp.example.org".to_owned()];
        let mut params = CertificateParams::new(names).unwrap();
        params.not_before = rcgen::date_time_ymd(2030, 1, 1);
        params.not_after = rcgen::date_time_ymd(2031, 1, 1);
        let signed = params.self_signed(&key).unwrap();
        Certificate {
            issued: Some(IssuedCertificate {
                chain: vec![x509::Certificate::parse(signed.der()).unwrap()],
                key: CertificateKey {
                    public: Vec::new(),
                    private: Default::default(),
                },
            }),
            ..Certificate::default()
        }
    }

    /// Returns a host key with a certificate.
    fn host_key() -> HostKey {
        let random = || PrivateKey::random(&mut safe_rng(), Algorithm::Ed25519).unwrap();
        let key = random();
        let end = NOT_AFTER.0 as u64 / 1000;
        let public = key.public_key();
        let mut builder = Builder::new_with_random_nonce(&mut safe_rng(), public.key_data().clone(), 0, end).unwrap();
        builder.cert_type(CertType::Host).unwrap();
        builder.key_id("nodes").unwrap();
        builder.valid_principal("ftp.example.org").unwrap();
        HostKey {
            algorithm: key.algorithm().to_string(),
            public_key: public.to_openssh().unwrap(),
            private_key: Default::default(),
            certificate: Some(builder.sign(&random()).unwrap().to_openssh().unwrap()),
            created_at: UnixMillis(0),
            rotation: Default::default(),
        }
    }

    fn object<T>(spec: T, revision: u64) -> (Name, Arc<Object<T>>) {
        let name = Name::parse("main").unwrap();
        let object = Object {
            name: name.clone(),
            spec,
            revision,
            id: Default::default(),
            changed_by: String::new(),
            changed_at: UnixMillis(0),
        };
        (name, Arc::new(object))
    }

    #[test]
    fn warns_once_per_threshold_for_certificate() {
        check("certificate", "rcgen", |view| {
            let (name, object) = object(certificate(), view.revision);
            view.certificates.insert(name, object);
        });
    }

    #[test]
    fn warns_once_per_threshold_for_host_certificate() {
        check("host-certificate", "nodes", |view| {
            let (name, object) = object(host_key(), view.revision);
            view.host_keys.insert(name, object);
        });
    }

    /// Checks the warnings for the object that `put` inserts, from well before its expiry until after it.
    #[track_caller]
    fn check(kind: &str, subject: &str, put: impl Fn(&mut View)) {
        let view = |revision| {
            let mut view = View {
                revision,
                ..View::default()
            };
            put(&mut view);
            view
        };
        let dir = tempfile::tempdir().unwrap();
        let clock = Clock::fixed(UnixMillis(0));
        let journal = Journal::open(dir.path(), "node-1", clock.clone()).unwrap();
        let mut expiries = ExpiryMonitor::new(journal.clone(), clock.clone());
        let initial = view(1);
        let warnings = |dir: &std::path::Path| -> Vec<u64> {
            journal.flush();
            let mut days = Vec::new();
            let files = std::fs::read_dir(dir).unwrap().map(|file| file.unwrap().path());
            let mut files: Vec<_> = files.collect();
            files.sort();
            for file in files {
                let text = std::fs::read_to_string(file).unwrap();
                for line in text.lines() {
                    let line: serde_json::Value = serde_json::from_str(line).unwrap();
                    assert_eq!(
                        (&line["number"], &line["event"]),
                        (&57.into(), &"certificate-expiring".into())
                    );
                    assert_eq!((&line["kind"], &line["name"]), (&kind.into(), &"main".into()));
                    assert!(line["subject"].as_str().unwrap().contains(subject), "{line}");
                    days.push(line["days"].as_u64().unwrap());
                }
            }
            days
        };
        let hours = 60 * 60 * 1000;
        for (remaining, expected) in [
            (31 * 24, &[][..]),
            (30 * 24, &[30]),
            (29 * 24, &[30]),
            (7 * 24, &[30, 7]),
            (24, &[30, 7, 1]),
            (1, &[30, 7, 1]),
            (0, &[30, 7, 1, 0]),
            (-24, &[30, 7, 1, 0]),
        ] {
            clock.set(UnixMillis(NOT_AFTER.0 - remaining * hours));
            expiries.pass(&initial);
            expiries.pass(&initial);
            assert_eq!(warnings(dir.path()), expected, "{remaining} hours remaining");
            let messages: String = super::warnings(&initial, clock.now())
                .into_iter()
                .map(|found| found.message)
                .collect();
            assert_eq!(messages.contains(subject), !expected.is_empty(), "{messages}");
            assert_eq!(messages.contains("expired"), remaining <= 0, "{messages}");
        }
        // The clock was ahead and is corrected.
        for (remaining, expected) in [
            (40, &[30, 7, 1, 0][..]),
            (20, &[30, 7, 1, 0, 30]),
            (7, &[30, 7, 1, 0, 30, 7]),
        ] {
            clock.set(UnixMillis(NOT_AFTER.0 - remaining * 24 * hours));
            expiries.pass(&initial);
            expiries.pass(&view(2));
            assert_eq!(
                warnings(dir.path()),
                expected,
                "{remaining} days remaining after the clock was corrected"
            );
        }
        // An object that is deleted and recreated gets a new warning.
        expiries.pass(&View::default());
        expiries.pass(&view(3));
        journal.stop();
        assert_eq!(warnings(dir.path()), [30, 7, 1, 0, 30, 7, 7]);
    }

    #[test]
    fn threshold_is_smallest_reached() {
        let item = |max_days| ExpiringItem {
            kind: "certificate",
            name: Name::parse("main").unwrap(),
            subject: String::new(),
            expires_at: UnixMillis(0),
            max_days,
        };
        for (max_days, remaining, expected) in [
            (u32::MAX, 31, None),
            (u32::MAX, 30, Some(30)),
            (u32::MAX, 8, Some(30)),
            (u32::MAX, 1, Some(1)),
            (u32::MAX, 0, Some(0)),
            (u32::MAX, -5, Some(0)),
            (3, 6, None),
            (3, 1, Some(1)),
            (0, 1, None),
            (0, 0, Some(0)),
        ] {
            let now = UnixMillis(-remaining * DAY_MILLIS);
            assert_eq!(threshold(&item(max_days), now), expected, "{max_days}, {remaining}");
        }
    }
}
