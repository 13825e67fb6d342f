//! A partner that has AS2 settings.

use argosy_model::catalog::{As2Settings, Object, ObjectId, Partner, View};
use argosy_model::ids::Name;

/// A partner that has AS2 settings, as it was at the start of a request.
pub struct As2Partner {
    pub(crate) id: ObjectId,
    /// The name of the object.
    pub name: Name,
    /// The tenant that it belongs to.
    pub tenant: Option<Name>,
    pub(crate) enabled: bool,
    /// Its AS2 settings.
    pub spec: As2Settings,
}

impl As2Partner {
    pub(crate) fn new(partner: &Object<Partner>) -> Option<Self> {
        Some(Self {
            id: partner.id,
            name: partner.name.clone(),
            tenant: partner.spec.tenant.as_deref().cloned(),
            enabled: partner.spec.enabled,
            spec: partner.spec.as2.clone()?,
        })
    }

    pub(crate) fn find(view: &View, name: &Name) -> Option<Self> {
        Self::new(view.partners.get(name)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl As2Partner {
        /// Adds a partner with these settings to `view`.
        pub(crate) fn insert(view: &mut View, name: &str, settings: As2Settings) -> Self {
            let spec = Partner {
                as2: Some(settings),
                ..Partner::default()
            };
            let partner = argosy_model::catalog::testing::object(name, spec);
            view.partners.insert(partner.name.clone(), partner.clone());
            Self::new(&partner).unwrap()
        }
    }
}
