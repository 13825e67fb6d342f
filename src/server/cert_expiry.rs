//! When what TLS and SSH stand on ends: certificates, authorities, revocation lists; of each object what ends first.
//!
//! Exported as metrics here; `reconcile` records the advance warnings in the journal.

use argosy_events::metrics::Samples;
use argosy_model::catalog::View;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;

/// Whose end it is, as a label with the name, and the seconds since 1970 at which it comes.
pub type End = (&'static str, Name, i64);

/// Reports the expiry times of the certificates and revocation lists in `view`.
pub fn report_metrics(samples: &mut Samples, view: &View) {
    for (kind, name, at) in certificates(view) {
        samples.gauge(
            "argosy_certificate_expiry_timestamp_seconds",
            "Earliest expiry of a certificate chain, host certificate or authority, as Unix time.",
            &[(kind, name.as_str())],
            at as f64,
        );
    }
    for (kind, name, at) in crls(view) {
        samples.gauge(
            "argosy_revocation_list_next_update_seconds",
            "Earliest next update of the revocation lists of an authority, as Unix time.",
            &[(kind, name.as_str())],
            at as f64,
        );
    }
}

/// Of certificates that can be shown, with their chains, those of host keys among them, and of those that are trusted.
pub fn certificates(view: &View) -> Vec<End> {
    let shown = view.certificates.iter();
    let shown = shown.filter_map(|(name, object)| end("certificate", name, object.spec.not_after()));
    let host_keys = view.host_keys.iter().filter_map(|(name, object)| {
        let (_, at) = argosy_auth::host_certificate_end(object.spec.certificate.as_deref()?)?;
        end("host_key", name, Some(at))
    });
    let trusted = view.authorities.iter().filter_map(|(name, object)| {
        let ends = object.spec.certificates.iter();
        end(
            "authority",
            name,
            ends.filter_map(|one| Some(one.facts()?.not_after)).min(),
        )
    });
    shown.chain(host_keys).chain(trusted).collect()
}

/// Of revocation lists: when the next one is due.
pub fn crls(view: &View) -> Vec<End> {
    let authorities = view.authorities.iter().filter_map(|(name, object)| {
        let lists = object.spec.crls.iter();
        end(
            "authority",
            name,
            lists.filter_map(|one| one.facts()?.next_update).min(),
        )
    });
    authorities.collect()
}

fn end(label: &'static str, name: &Name, at: Option<UnixMillis>) -> Option<End> {
    Some((label, name.clone(), at?.0.div_euclid(1000)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use argosy_model::catalog::{Authority, Object};
    use argosy_model::x509::testing::{anchor, issued, issuer, revoking_until};
    use rcgen::date_time_ymd;

    use super::*;

    /// The beginnings of these years.
    const IN_2030: i64 = 1_893_456_000;
    const IN_2031: i64 = 1_924_992_000;
    const IN_2090: i64 = 3_786_912_000;

    #[test]
    fn of_an_authority_the_first_certificate_and_the_first_list_that_end_are_told() {
        let (one, other) = (issuer("One"), issuer("Other"));
        let former = issued(&one, "Former", |params| params.not_after = date_time_ymd(2031, 1, 1));
        let lists = vec![revoking_until(&one, 1, &[], 2090), revoking_until(&other, 1, &[], 2030)];
        for (what, authority, certificate, list) in [
            (
                "one",
                Authority::tls_client(vec![anchor(&one)], Vec::new()),
                Some(IN_2090),
                None,
            ),
            (
                "several",
                Authority::tls_client(vec![anchor(&one), former.certificate, anchor(&other)], lists),
                Some(IN_2031),
                Some(IN_2030),
            ),
            ("of SSH", Authority::ssh_user(Vec::new()), None, None),
        ] {
            let name = Name::parse("partners").unwrap();
            let object = Object {
                name: name.clone(),
                spec: authority,
                revision: 1,
                changed_by: String::new(),
                changed_at: UnixMillis(0),
            };
            let mut view = View::default();
            view.authorities.insert(name.clone(), Arc::new(object));
            let told = |at: Option<i64>| -> Vec<End> {
                let told = at.map(|at| ("authority", name.clone(), at));
                told.into_iter().collect()
            };
            assert_eq!(certificates(&view), told(certificate), "{what}");
            assert_eq!(crls(&view), told(list), "{what}");
            let metrics = argosy_events::metrics::Metrics::default();
            metrics.on_scrape("expiry", move |samples| report_metrics(samples, &view));
            let text = metrics.render();
            for (metric, at) in [
                ("argosy_certificate_expiry_timestamp_seconds", certificate),
                ("argosy_revocation_list_next_update_seconds", list),
            ] {
                let series = format!("{metric}{{authority=\"partners\"}} ");
                let found = text.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok());
                assert_eq!(found, at, "{what}: {text}");
            }
        }
    }
}
