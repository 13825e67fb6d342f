//! Who can reach which folder, in one state of the configuration or at any time in a period.

mod history;
mod others;

use std::sync::Arc;

use argosy_api::files::AccountFilter;
use argosy_events::partners::PartnerFilter;
use argosy_model::access::Access;
use argosy_model::catalog::tables::shares::Share;
use argosy_model::catalog::{
    Account, Grant, GrantScope, Kind, Object, ObjectKey, Operation, TenantIds, USERNAME_PLACEHOLDER, View,
};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;

pub(crate) use self::history::{Span, during};

/// Stands for the name of each storage.
const EVERY_STORAGE: &str = "*";

/// The kinds whose objects can reach files.
const USER_KINDS: [Kind; 4] = [
    Kind::Account,
    Kind::IdentityProvider,
    Kind::Administrator,
    Kind::Transfer,
];

/// The permissions of one user in one folder.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Permission {
    /// [`EVERY_STORAGE`] for an administrator.
    pub storage: String,
    pub folder: String,
    pub account: String,
    /// The folder as the user sees it.
    pub path: String,
    pub operations: String,
    pub exceptions: String,
}

/// A local account, the users of an identity provider who have the same groups, an administrator, a transfer or a link.
pub(crate) struct User {
    label: String,
    /// For those that are no account, only whether they are enabled, their tenant and their expiry.
    pub account: Arc<Object<Account>>,
    /// Their permissions.
    fixed: Option<Vec<Permission>>,
}

/// The users that a report is about.
pub(crate) struct Selection {
    pub filter: AccountFilter,
    pub partner: Option<PartnerFilter>,
    pub tenants: Option<TenantIds>,
}

/// Returns the objects of `view` that can reach files.
fn user_objects(view: &View) -> Vec<ObjectKey> {
    let mut keys = Vec::new();
    for kind in USER_KINDS {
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

    /// Returns the selected users that the object `key` stands for.
    fn users_of(&self, view: &View, key: &ObjectKey) -> Vec<User> {
        if key.kind == Kind::Account {
            return Vec::from_iter(self.account(view, &key.name));
        }
        if self.filter.account.is_some() {
            return Vec::new();
        }
        if key.kind == Kind::Transfer {
            let is_selected = |user: &User| self.has(view, key, &user.account.spec);
            return Vec::from_iter(others::transfer(view, &key.name).filter(is_selected));
        }

        if self.partner.is_some() || self.tenants.is_some() {
            return Vec::new();
        }
        if key.kind == Kind::Administrator {
            return Vec::from_iter(others::administrator(view, &key.name));
        }
        users_of_provider(view, &key.name).unwrap_or_default()
    }

    fn account(&self, view: &View, name: &Name) -> Option<User> {
        if !self.filter.accepts(name.as_str()) {
            return None;
        }
        let account = view.accounts.get(name)?;
        if !self.has(view, &ObjectKey::new(Kind::Account, name), &account.spec) {
            return None;
        }

        Some(User {
            label: name.to_string(),
            account,
            fixed: None,
        })
    }

    /// Returns whether the object `key` is of the selected partner and tenants.
    fn has(&self, view: &View, key: &ObjectKey, account: &Account) -> bool {
        let partner = || view.partner_of(key.kind, key.name.as_str());
        // An earlier tenant of the same name has another ID.
        let tenant = || Some(view.tenants.get(account.tenant.as_deref()?)?.id);

        self.partner
            .as_ref()
            .is_none_or(|wanted| partner().is_some_and(|partner| wanted.selects(partner)))
            && self
                .tenants
                .as_ref()
                .is_none_or(|ids| tenant().is_some_and(|id| ids.contains(&id)))
    }

    /// Iterates over the unexpired links of the selected accounts. The history does not have those.
    pub fn links(&self, view: &View, now: UnixMillis) -> impl Iterator<Item = User> {
        let is_everyone = self.filter.account.is_none() && self.partner.is_none() && self.tenants.is_none();
        let is_selected = move |share: &Share| match share.external {
            Some(_) => is_everyone,
            None => self.account(view, &share.account).is_some(),
        };

        let shares = view.operational.shares.all().values();
        let shares = shares.filter(move |share| now < share.expires_at && is_selected(share));
        shares.filter_map(move |share| others::link(view, share))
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
            fixed: None,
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
        if let Some(fixed) = &self.fixed {
            return fixed.clone();
        }

        let mut permissions = Vec::new();
        for reach in Access::new(view.clone(), self.account.clone()).reach() {
            let operations = if reach.operations.is_empty() {
                "none".to_owned()
            } else {
                names(reach.operations.into_iter())
            };

            permissions.push(Permission {
                storage: reach.location.storage.to_string(),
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
