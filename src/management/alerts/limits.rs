//! Bounds the size of the table of alerts, and the rate at which it changes.

use std::collections::BTreeMap;
use std::time::Duration;

use argosy_model::catalog::View;
use argosy_model::catalog::tables::alerts::AlertOp;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;

/// Maximum number of alerts outside tenants, and separately of those of all tenants together.
const MAX_ALERTS: usize = 10_000;
/// Number of alerts to which a tenant is limited once the tenants have used half of [`MAX_ALERTS`].
const TENANT_SHARE: usize = 100;
/// Minimum time between two changes to an alert that alter neither its state nor its cause.
const DETAIL_INTERVAL: Duration = Duration::from_secs(10);

/// The number of alerts of each owner.
#[derive(Default)]
struct Usage {
    outside_tenants: usize,
    in_tenants: usize,
    by_tenant: BTreeMap<Name, usize>,
}

impl Usage {
    fn add(&mut self, tenant: Option<Name>) {
        match tenant {
            None => self.outside_tenants += 1,
            Some(tenant) => {
                self.in_tenants += 1;
                *self.by_tenant.entry(tenant).or_default() += 1;
            }
        }
    }

    fn has_room(&self, tenant: Option<&Name>) -> bool {
        let Some(tenant) = tenant else {
            return self.outside_tenants < MAX_ALERTS;
        };

        let has_used_share = self.by_tenant.get(tenant).is_some_and(|own| *own >= TENANT_SHARE);
        let limit = if has_used_share { MAX_ALERTS / 2 } else { MAX_ALERTS };
        self.in_tenants < limit
    }
}

/// Removes the new alerts for which the table has no room, the least urgent first, and returns their number.
pub fn admit(view: &View, changes: &mut BTreeMap<String, AlertOp>) -> usize {
    let table = &view.operational.alerts;
    let mut new = Vec::new();
    for (id, change) in changes.iter() {
        if let AlertOp::Put(alert) = change
            && !table.contains_key(id)
        {
            new.push((alert.state(), alert.cause, id.clone(), view.tenant_of(&alert.subject)));
        }
    }
    if new.is_empty() {
        return 0;
    }

    let mut usage = Usage::default();
    for alert in table.values() {
        usage.add(view.tenant_of(&alert.subject));
    }

    new.sort();
    let mut refused = 0;
    for (_, _, id, tenant) in new {
        if usage.has_room(tenant.as_ref()) {
            usage.add(tenant);
        } else {
            changes.remove(&id);
            refused += 1;
        }
    }

    refused
}

/// Remembers when the details of each alert last changed.
#[derive(Default)]
pub struct Damper(BTreeMap<String, UnixMillis>);

impl Damper {
    /// Removes the changes that only alter details, if the last such change is recent. A later round finds them again.
    pub fn postpone_details(&mut self, view: &View, changes: &mut BTreeMap<String, AlertOp>, now: UnixMillis) {
        self.0.retain(|_, changed_at| now < *changed_at + DETAIL_INTERVAL);

        changes.retain(|id, change| {
            let AlertOp::Put(alert) = change else { return true };
            let known = view.operational.alerts.get(id);
            if known.is_none_or(|known| known.state() != alert.state() || known.cause != alert.cause) {
                return true;
            }

            if self.0.contains_key(id) {
                return false;
            }
            self.0.insert(id.clone(), now);
            true
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenant_displaces_no_other() {
        let tenant = |name: &str| Name::parse(name).ok();
        let mut usage = Usage::default();

        for (owner, expected) in [
            (tenant("first"), MAX_ALERTS / 2),
            (tenant("second"), TENANT_SHARE),
            (None, MAX_ALERTS),
            (tenant("third"), TENANT_SHARE),
        ] {
            let mut admitted = 0;
            while usage.has_room(owner.as_ref()) {
                usage.add(owner.clone());
                admitted += 1;
            }
            assert_eq!(admitted, expected, "{owner:?}");
        }
    }
}
