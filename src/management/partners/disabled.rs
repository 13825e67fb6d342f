//! Tells what a disabled partner does to transfers, beyond making its own files wait.

use argosy_model::catalog::{Kind, Transfer, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;

/// Returns a disabled partner that affects `transfer` in a way that needs attention, and a clause that says how.
pub fn side_effect<'a>(view: &'a View, transfer: &Transfer) -> Option<(&'a Name, &'static str)> {
    if let Some(partner) = view.partner_pausing(transfer) {
        let mut storages = transfer.destinations.iter().filter_map(|to| to.storage.as_deref());
        let is_of_other = |name: &Name| {
            view.partner_of(Kind::Storage, name.as_str())
                .is_some_and(|other| other.spec.enabled)
        };
        let mut destinations = transfer.destinations.iter();
        let serves_others = storages.any(is_of_other)
            || destinations.any(|to| to.as2_partner.is_some() && view.disabled_partner_at(to).is_none());
        let effect = if transfer.at(UnixMillis(0)).is_ok_and(|expanded| expanded != *transfer) {
            "selects files by date, and will not take those of the dates on which it is paused; send them separately"
        } else if serves_others {
            "is paused for the other partners among its destinations too"
        } else {
            return None;
        };

        return Some((partner, effect));
    }

    let partner = transfer
        .destinations
        .iter()
        .find_map(|to| view.disabled_partner_at(to))?;
    let effect = if transfer.source.strict_order || transfer.has_batches() {
        "has a strict order or batches, so it stops for all destinations at the first file for this partner; give the \
         partner a transfer of its own"
    } else {
        "keeps retrying such a file if it fails at another destination, and does not report it as failed; watch for \
         `transfer-retrying` events"
    };

    Some((partner, effect))
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::ObjectKey;
    use serde_json::json;

    use super::*;

    #[test]
    fn warns_of_stalled_destinations_and_missed_dates() {
        let key = |kind| ObjectKey::new(kind, &Name::parse("acme").unwrap());
        let own = json!([{ "as2_partner": "acme" }]);
        let shared = json!([{ "as2_partner": "acme" }, { "as2_partner": "other" }]);
        for (path, strict_order, destinations, expected) in [
            ("/out", true, &own, None),
            ("/out/{date:%Y}", false, &own, Some("by date")),
            ("/out", true, &shared, Some("stops for all destinations")),
            ("/out", false, &shared, Some("keeps retrying")),
        ] {
            let source = json!({ "storage": "files", "path": path, "strict_order": strict_order });
            let mut view = View::default();
            for (kind, spec) in [
                (Kind::Partner, json!({ "enabled": false })),
                (
                    Kind::Transfer,
                    json!({ "source": source, "destinations": destinations }),
                ),
            ] {
                view.substitute(&key(kind), Some(kind.deserialize_spec(&spec).unwrap()))
                    .unwrap();
            }

            let found = side_effect(&view, &view.transfers.get("acme").unwrap().spec);
            assert_eq!(found.is_none(), expected.is_none(), "{found:?}");
            assert!(expected.is_none_or(|text| found.unwrap().1.contains(text)), "{found:?}");
        }
    }
}
