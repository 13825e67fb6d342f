//! Rules that involve the AS2 settings of partners.

use std::collections::{BTreeMap, BTreeSet};

use argosy_model::catalog::{Rotatable, View, Violation};
use argosy_model::x509::{self, KeyKind};

/// Checks that every partner to which a transfer sends has AS2 settings.
pub(crate) fn check_destinations(view: &View) -> Result<(), Violation> {
    for transfer in view.transfers.values() {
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
pub(crate) fn check_partners(view: &View) -> Result<(), Violation> {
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
