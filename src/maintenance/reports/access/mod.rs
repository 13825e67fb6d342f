//! Who can reach which folder, in one state of the configuration or at any time in a period.

mod history;

use std::sync::Arc;

use argosy_api::files::AccountFilter;
use argosy_events::partners::PartnerFilter;
use argosy_model::access::Access;
use argosy_model::catalog::{
    Account, Grant, GrantScope, Kind, Object, ObjectKey, Operation, TenantIds, USERNAME_PLACEHOLDER, View,
};
use argosy_model::ids::Name;

pub(crate) use self::history::{Span, during};

/// The permissions of one user in one folder.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Permission {
    pub storage: Name,
    pub folder: String,
    pub account: String,
    /// The folder as the user sees it.
    pub path: String,
    pub operations: String,
    pub exceptions: String,
}

/// A local account, or the users of an identity provider who have the same groups.
pub(crate) struct User {
    label: String,
    pub account: Arc<Object<Account>>,
}

/// The users that a report is about.
pub(crate) struct Selection {
    pub filter: AccountFilter,
    pub partner: Option<PartnerFilter>,
    pub tenants: Option<TenantIds>,
}

/// Returns the accounts and the identity providers of `view`.
fn user_objects(view: &View) -> Vec<ObjectKey> {
    let mut keys = Vec::new();
    for kind in [Kind::Account, Kind::IdentityProvider] {
        let names = view.objects(kind).names(None).filter_map(|name| Name::parse(name).ok());
        keys.extend(names.map(|name| ObjectKey { kind, name }));
    }
    keys
}

impl Selection {
    /// Iterates over the selected users of `view`.
    pub fn users(&self, view: &View) -> impl Iterator<Item = User> {
        let keys = user_objects(view).into_iter();
        keys.flat_map(move |key| self.users_of(view, &key))
    }

    /// Returns the selected users that an account or an identity provider stands for.
    fn users_of(&self, view: &View, key: &ObjectKey) -> Vec<User> {
        if key.kind == Kind::Account {
            return Vec::from_iter(self.account(view, &key.name));
        }
        if self.filter.account.is_some() || self.partner.is_some() || self.tenants.is_some() {
            return Vec::new();
        }
        users_of_provider(view, &key.name).unwrap_or_default()
    }

    fn account(&self, view: &View, name: &Name) -> Option<User> {
        if !self.filter.accepts(name.as_str()) {
            return None;
        }
        let account = view.accounts.get(name)?;

        if let Some(wanted) = &self.partner
            && !wanted.selects(view.partner_of(Kind::Account, name.as_str())?)
        {
            return None;
        }

        // An earlier tenant of the same name has another ID.
        if let Some(tenants) = &self.tenants
            && !tenants.contains(&view.tenants.get(account.spec.tenant.as_deref()?)?.id)
        {
            return None;
        }

        Some(User {
            label: name.to_string(),
            account,
        })
    }
}

/// Returns a user who has only the groups of the provider `name`, and one for each of its mappings.
fn users_of_provider(view: &View, name: &Name) -> Option<Vec<User>> {
    let provider = view.identity_providers.get(name)?;
    let anyone = Name::parse(USERNAME_PLACEHOLDER).ok()?;
    let spec = &provider.spec;
    let mapped = spec
        .group_mappings
        .iter()
        .filter(|mapping| !mapping.groups.is_empty())
        .map(|mapping| (format!(" in {}", mapping.external), &mapping.groups[..]));

    let mut users = Vec::new();
    for (which, groups) in [(String::new(), &[][..])].into_iter().chain(mapped) {
        let account = Account {
            enabled: spec.enabled,
            home: spec.home.clone(),
            groups: [&spec.groups[..], groups].concat(),
            ..Account::default()
        };
        users.push(User {
            label: format!("users of {name}{which}"),
            account: Arc::new(Object {
                name: anyone.clone(),
                ..Object::clone(provider).map_spec(|_| account)
            }),
        });
    }
    Some(users)
}

impl User {
    /// Returns what the user may do in each folder, whether or not it can log in.
    pub fn permissions(&self, view: &Arc<View>) -> Vec<Permission> {
        let mut permissions = Vec::new();
        for reach in Access::new(view.clone(), self.account.clone()).reach() {
            let operations = if reach.operations.is_empty() {
                "none".to_owned()
            } else {
                names(reach.operations.into_iter())
            };

            permissions.push(Permission {
                storage: reach.location.storage,
                folder: reach.location.path.to_string(),
                account: self.label.clone(),
                path: reach.path.to_string(),
                operations,
                exceptions: Vec::from_iter(reach.exceptions.iter().flat_map(describe_exception)).join("; "),
            });
        }
        permissions
    }
}

fn names(operations: impl Iterator<Item = Operation>) -> String {
    Vec::from_iter(operations.map(Operation::as_str)).join(", ")
}

fn describe_exception(grant: &Grant) -> Vec<String> {
    let GrantScope::Matching(pattern) = &grant.scope else {
        return Vec::new();
    };
    let parts = [("allow", names(grant.allow.iter())), ("deny", names(grant.deny.iter()))]
        .into_iter()
        .filter(|(_, names)| !names.is_empty());
    parts
        .map(|(verb, names)| format!("{verb} {names} on {}", pattern.source()))
        .collect()
}
