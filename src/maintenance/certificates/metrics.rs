//! Computes the earliest expiry time of each certificate chain, host certificate, CA and set of CRLs.
//!
//! The times are exported as metrics here. [`expiry`](crate::expiry) records advance warnings in the journal.

use argosy_cluster::ClusterCertificates;
use argosy_events::metrics::Samples;
use argosy_model::catalog::View;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::x509::Certificate;

/// An expiry: the metric label, the object's name, and the Unix time in seconds.
pub type Expiry = (&'static str, Name, i64);

/// Reports the expiry times of the certificates, OpenPGP keys and revocation lists in `view`.
pub fn report_metrics(samples: &mut Samples, view: &View) {
    for (kind, name, expires_at) in certificate_expiries(view) {
        report_expiry(samples, kind, name.as_str(), expires_at);
    }
    for (name, key) in view.pgp_keys.iter() {
        if let Some(expires_at) = key.spec.expires_at {
            report_expiry(samples, "pgp_key", name.as_str(), expires_at.0.div_euclid(1000));
        }
    }
    for (kind, name, expires_at) in crl_expiries(view) {
        samples.gauge(
            "argosy_crl_next_update_timestamp_seconds",
            "Earliest next update of the revocation lists of an authority, as Unix time.",
            &[(kind, name.as_str())],
            expires_at as f64,
        );
    }
}

/// Reports the expiry times of the cluster CA, this node's certificate and `admin`, the DER certificate of its admin
/// port. For a previous CA, it reports the end of the overlap.
pub fn report_internal(samples: &mut Samples, certificates: &ClusterCertificates, admin: &[u8]) {
    for (name, der) in [
        ("cluster-ca", &certificates.ca[..]),
        ("node", &certificates.node[..]),
        ("admin", admin),
    ] {
        if let Some(metadata) = Certificate::from_stored(der).metadata() {
            report_expiry(samples, "internal", name, metadata.not_after.0.div_euclid(1000));
        }
    }
    if let Some(previous) = &certificates.previous {
        let until = i64::try_from(previous.until_ms / 1000).unwrap_or(i64::MAX);
        report_expiry(samples, "internal", "previous-cluster-ca", until);
    }
}

fn report_expiry(samples: &mut Samples, kind: &'static str, name: &str, expires_at: i64) {
    samples.gauge(
        "argosy_certificate_expiry_timestamp_seconds",
        "Earliest expiry of a certificate chain, host or internal certificate, authority or OpenPGP key, as Unix time.",
        &[(kind, name)],
        expires_at as f64,
    );
}

/// Returns the earliest expiry of each server certificate chain, SSH host certificate and trusted CA.
pub fn certificate_expiries(view: &View) -> Vec<Expiry> {
    let server_chains = view.certificates.iter();
    let server_chains =
        server_chains.filter_map(|(name, object)| to_expiry("certificate", name, object.spec.not_after()));
    let host_keys = view.host_keys.iter().filter_map(|(name, object)| {
        let (_, expires_at) = argosy_auth::host_certificate_expiry(object.spec.certificate.as_deref()?)?;
        to_expiry("host_key", name, Some(expires_at))
    });
    let trusted = view.authorities.iter().filter_map(|(name, object)| {
        let certificates = object.spec.certificates.iter();
        to_expiry(
            "authority",
            name,
            certificates
                .filter_map(|certificate| Some(certificate.metadata()?.not_after))
                .min(),
        )
    });
    server_chains.chain(host_keys).chain(trusted).collect()
}

/// Returns the earliest `nextUpdate` among the CRLs of each CA.
pub fn crl_expiries(view: &View) -> Vec<Expiry> {
    let authorities = view.authorities.iter().filter_map(|(name, object)| {
        let crls = object.spec.crls.iter();
        to_expiry(
            "authority",
            name,
            crls.filter_map(|crl| crl.metadata()?.next_update).min(),
        )
    });
    authorities.collect()
}

fn to_expiry(label: &'static str, name: &Name, expires_at: Option<UnixMillis>) -> Option<Expiry> {
    Some((label, name.clone(), expires_at?.0.div_euclid(1000)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use argosy_model::catalog::{Authority, Object};
    use argosy_model::x509::testing::{anchor, crl_revoking_until, issue, issuer};
    use rcgen::date_time_ymd;

    use super::*;

    /// Unix time at the start of each year.
    const YEAR_2030: i64 = 1_893_456_000;
    const YEAR_2031: i64 = 1_924_992_000;
    const YEAR_2090: i64 = 3_786_912_000;

    #[test]
    fn reports_earliest_certificate_and_crl_expiry_of_ca() {
        let first_ca = issuer("One");
        let second_ca = issuer("Other");
        let short_lived = issue(&first_ca, "Former", |params| {
            params.not_after = date_time_ymd(2031, 1, 1)
        });
        let crls = vec![
            crl_revoking_until(&first_ca, 1, &[], 2090),
            crl_revoking_until(&second_ca, 1, &[], 2030),
        ];
        for (case, authority, certificate, crl) in [
            (
                "one",
                Authority::tls_client(vec![anchor(&first_ca)], Vec::new()),
                Some(YEAR_2090),
                None,
            ),
            (
                "several",
                Authority::tls_client(
                    vec![anchor(&first_ca), short_lived.certificate, anchor(&second_ca)],
                    crls,
                ),
                Some(YEAR_2031),
                Some(YEAR_2030),
            ),
            ("SSH", Authority::ssh_user(Vec::new()), None, None),
        ] {
            let name = Name::parse("partners").unwrap();
            let object = Object {
                name: name.clone(),
                spec: authority,
                revision: 1,
                id: Default::default(),
                changed_by: String::new(),
                changed_at: UnixMillis(0),
            };
            let mut view = View::default();
            view.authorities.insert(name.clone(), Arc::new(object));
            let expected = |expires_at: Option<i64>| -> Vec<Expiry> {
                let expiry = expires_at.map(|expires_at| ("authority", name.clone(), expires_at));
                expiry.into_iter().collect()
            };
            assert_eq!(certificate_expiries(&view), expected(certificate), "{case}");
            assert_eq!(crl_expiries(&view), expected(crl), "{case}");
            let metrics = argosy_events::metrics::Metrics::default();
            metrics.on_scrape("expiry", move |samples| report_metrics(samples, &view));
            let text = metrics.render();
            for (metric, expires_at) in [
                ("argosy_certificate_expiry_timestamp_seconds", certificate),
                ("argosy_crl_next_update_timestamp_seconds", crl),
            ] {
                let series = format!("{metric}{{authority=\"partners\"}} ");
                let found = text.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok());
                assert_eq!(found, expires_at, "{case}: {text}");
            }
        }
    }
}
