//! The index that finds the objects of one kind by a property, without reading the others.

use std::sync::Arc;

use imbl::OrdSet;

use super::{ObjectKey, Spec};
use crate::ids::{Name, skeleton};
use crate::routing::comparable;

/// A property by which objects are found.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Label {
    /// The object refers to this one.
    RefersTo(ObjectKey),
    /// It belongs to this partner.
    Partner(Name),
    /// It belongs to this tenant.
    Tenant(Name),
    /// Its name has this [`skeleton_hash`].
    Skeleton(u32),
    /// It is a partner with AS2 settings.
    As2,
    /// It is a partner with this AS2 name.
    As2Name(Arc<str>),
    /// It is a partner of this tenant with an identifier of this [`comparable`] form.
    Identifier(Option<Name>, Arc<str>),
    /// It is a partner of this tenant in this group.
    PartnerGroup(Option<Name>, Name),
}

/// Returns a hash that is the same for all names that can be mistaken for `name`.
pub(super) fn skeleton_hash(name: &str) -> u32 {
    crc32c::crc32c(skeleton(name).as_bytes())
}

impl Label {
    /// Returns the labels of the object `name`. This converts `spec` to JSON.
    pub fn all_of(name: &Name, spec: &Spec) -> Arc<[Self]> {
        let mut labels = vec![Self::Skeleton(skeleton_hash(name.as_str()))];
        labels.extend(spec.references().into_iter().map(Self::RefersTo));
        labels.extend(spec.partner().cloned().map(Self::Partner));
        labels.extend(spec.tenant().cloned().map(Self::Tenant));

        if let Spec::Partner(partner) = spec
            && let Some(as2) = &partner.as2
        {
            labels.extend([Self::As2, Self::As2Name(as2.partner_name.as_str().into())]);
        }
        if let Spec::Partner(partner) = spec {
            let label = |identifier: &String| Self::identifier(spec.tenant(), identifier);
            labels.extend(partner.identifiers.iter().map(label));

            let groups = partner.partner_groups.iter().cloned();
            labels.extend(groups.map(|group| Self::PartnerGroup(spec.tenant().cloned(), group)));
        }
        labels.into()
    }

    pub fn identifier(tenant: Option<&Name>, identifier: &str) -> Self {
        Self::Identifier(tenant.cloned(), comparable(identifier).into())
    }
}

/// The names of objects by their labels. Cloning is O(1). `None` occurs only as the start of a range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct LabelIndex(OrdSet<(Label, Option<Name>)>);

impl LabelIndex {
    pub fn insert(&mut self, name: &Name, labels: &[Label]) {
        for label in labels {
            self.0.insert((label.clone(), Some(name.clone())));
        }
    }

    pub fn remove(&mut self, name: &Name, labels: &[Label]) {
        for label in labels {
            self.0.remove(&(label.clone(), Some(name.clone())));
        }
    }

    /// Iterates in order over the names that have `label`.
    pub fn names(&self, label: Label) -> impl Iterator<Item = &Name> {
        let start: (Label, Option<Name>) = (label.clone(), None);
        let entries = self.0.range(start..).take_while(move |(other, _)| *other == label);
        entries.filter_map(|(_, name)| name.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::catalog::{Kind, TenantSet, View};

    #[test]
    fn index_follows_changes_and_is_part_of_the_view_of_a_tenant() {
        let name = |text: &str| Name::parse(text).unwrap();
        let sender = |partner: &str| {
            let to = json!({ "as2_partner": partner });
            json!({ "tenant": "t", "source": { "storage": "files" }, "destinations": [to, to] })
        };

        let mut view = View::default();
        for (kind, text, spec) in [
            (Kind::Account, "moved", Some(json!({ "partner": "a" }))),
            (Kind::Account, "moved", Some(json!({ "partner": "b" }))),
            (Kind::Transfer, "send", Some(sender("a"))),
            (Kind::Transfer, "send", Some(sender("b"))),
            (Kind::Transfer, "deleted", Some(sender("a"))),
            (Kind::Transfer, "deleted", None),
        ] {
            let spec = spec.map(|spec| kind.deserialize_spec(&spec).unwrap());
            view.substitute(&ObjectKey::new(kind, &name(text)), spec).unwrap();
        }

        let of_tenant = view.for_tenants(&TenantSet::from([name("t")]));
        for (view, partner, expected) in [
            (&view, "a", vec![]),
            (&view, "b", vec![name("moved"), name("send")]),
            (&of_tenant, "b", vec![name("send")]),
        ] {
            let key = ObjectKey::new(Kind::Partner, &name(partner));
            assert_eq!(Vec::from_iter(view.referrers(&key).map(|user| user.name)), expected);
        }

        let own = view.objects_of_partner(&name("b"));
        assert_eq!(own, [ObjectKey::new(Kind::Account, &name("moved"))]);
    }
}
