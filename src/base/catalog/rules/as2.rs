//! Rules that involve the AS2 settings of partners.

use std::collections::{BTreeMap, BTreeSet};

use argosy_model::catalog::{Kind, ObjectKey, Rotatable, View, Violation};
use argosy_model::x509::{self, KeyKind};

use super::transfers;
use crate::apply::Touched;

/// Checks every rule about AS2 that the changes in `touched` could have broken.
pub(crate) fn check(next: &View, touched: &Touched) -> Result<(), Violation> {
    let is_relevant = |key: &ObjectKey| match key.kind {
        Kind::Partner => next.as2_settings(&key.name).is_some(),
        kind => kind == Kind::Certificate,
    };
    if touched.keys().any(is_relevant) {
        check_partners(next)?;
    }

    check_destinations(next, touched)
}

/// Checks that every partner to which a transfer sends has AS2 settings.
fn check_destinations(view: &View, touched: &Touched) -> Result<(), Violation> {
    for transfer in transfers::affected(view, touched, Kind::Partner) {
        for destination in &transfer.spec.destinations {
            if let Some(partner) = destination.as2_partner.as_deref()
                && view.as2_settings(partner).is_none()
            {
                return Err(Violation::NoAs2Settings {
                    transfer: transfer.name.clone(),
                    partner: partner.clone(),
                });
            }
        }
    }
    Ok(())
}

/// Checks that a message identifies one partner, that our certificates are fit for AS2, and that no partner weakens another.
fn check_partners(view: &View) -> Result<(), Violation> {
    let mut names = BTreeSet::new();
    let mut first_users = BTreeMap::new();
    for (partner, spec) in view.partners_with_as2() {
        if !names.insert((&spec.local_name, &spec.partner_name)) {
            return Err(Violation::As2NamesTaken);
        }

        for (name, certificate) in spec
            .certificates
            .iter()
            .chain(&spec.signing_certificate)
            .filter_map(|name| view.certificates.get(name.name()))
            .flat_map(|object| std::iter::repeat(&object.name).zip(object.spec.versions()))
        {
            let leaf = certificate.issued.as_ref().and_then(|issued| issued.chain.first());
            let key = leaf.and_then(x509::Certificate::metadata).map(|leaf| &leaf.spki);
            let is_rsa = key.is_some_and(|key| matches!(KeyKind::from_spki(key), KeyKind::Rsa(_)));
            if !is_rsa || certificate.renews_at().is_some() {
                return Err(Violation::As2Certificate {
                    certificate: name.clone(),
                    partner: partner.name.clone(),
                });
            }

            let (first, first_spec) = *first_users.entry(key).or_insert((partner, spec));
            if first.name != partner.name && (first_spec.needs_own_key() || spec.needs_own_key()) {
                return Err(Violation::As2SharedKey);
            }
        }
    }

    Ok(())
}
