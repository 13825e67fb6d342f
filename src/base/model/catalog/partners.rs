//! Lookups of the objects that belong to a partner.

use super::{Kind, Object, ObjectKey, Partner, Ref, View};
use crate::ids::Name;

impl Object<Partner> {
    /// Returns the name of the company, or else that of the object.
    pub fn title(&self) -> &str {
        if self.spec.company.is_empty() {
            self.name.as_str()
        } else {
            &self.spec.company
        }
    }
}

impl View {
    /// Returns the partner that an object is, or belongs to.
    pub fn partner_of(&self, kind: Kind, name: &str) -> Option<&Object<Partner>> {
        if self.partners.is_empty() {
            return None;
        }
        let partner = match kind {
            Kind::Partner => self.partners.get(name)?,
            _ => self.partners.get(&self.objects(kind).partner(name)?)?,
        };
        Some(partner)
    }

    /// Returns the objects that belong to `partner`, by kind and name. The partner itself is not among them.
    pub fn objects_of_partner(&self, partner: &Name) -> Vec<ObjectKey> {
        let mut keys = Vec::new();
        for kind in Kind::ALL.into_iter().filter(|kind| kind.metadata().allows_partner) {
            let names = self.objects(kind).names_of_partner(partner);
            keys.extend(names.into_iter().map(|name| ObjectKey { kind, name }));
        }
        keys
    }

    /// Returns whether the field `partner` of an object names a disabled partner.
    pub fn is_partner_disabled(&self, partner: Option<&Ref<Partner>>) -> bool {
        let partner = partner.and_then(|partner| self.partners.get(partner.name()));
        partner.is_some_and(|partner| !partner.spec.enabled)
    }
}
