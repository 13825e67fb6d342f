//! Users whom an identity provider has authenticated, and the accounts that are derived for them.
//!
//! An external user has no object in the catalog. [`effective_account`] derives one from the provider's current
//! spec, so that the code that works on accounts need not know where a user came from.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::catalog::folders::Role;
use crate::catalog::{
    Account, IdentityProvider, Kind, Mount, Object, ObjectKey, ProviderSource, Service, StoragePath, View, inherit,
};
use crate::clock::UnixMillis;
use crate::ids::{Name, NameError, imitates};
use crate::path::fold_case;

/// Identifies a local account or a user of an identity provider. Users of different providers are different users, even
/// if they have the same name.
///
/// The text form is `NAME` or `PROVIDER/NAME`, which is unambiguous because a name cannot contain `/`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct AccountId {
    /// The identity provider, or `None` for a local account.
    pub provider: Option<Name>,
    /// The name of the account or user.
    pub name: Name,
}

impl AccountId {
    /// Returns the name if this is a local account.
    pub fn local_name(&self) -> Option<&Name> {
        self.provider.is_none().then_some(&self.name)
    }

    /// Returns the object that defines the user: the account or the identity provider.
    pub fn object_key(&self) -> ObjectKey {
        let (kind, name) = match &self.provider {
            Some(provider) => (Kind::IdentityProvider, provider.clone()),
            None => (Kind::Account, self.name.clone()),
        };
        ObjectKey { kind, name }
    }
}

/// Identifies the local account `name`.
impl From<Name> for AccountId {
    fn from(name: Name) -> Self {
        Self { provider: None, name }
    }
}

impl fmt::Display for AccountId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.provider {
            Some(provider) => write!(f, "{provider}/{}", self.name),
            None => fmt::Display::fmt(&self.name, f),
        }
    }
}

impl FromStr for AccountId {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let (provider, name) = match text.split_once('/') {
            Some((provider, name)) => (Some(Name::parse(provider)?), name),
            None => (None, text),
        };
        Name::parse(name).map(|name| Self { provider, name })
    }
}

impl TryFrom<String> for AccountId {
    type Error = NameError;

    fn try_from(text: String) -> Result<Self, NameError> {
        text.parse()
    }
}

impl From<AccountId> for String {
    fn from(id: AccountId) -> Self {
        id.to_string()
    }
}

/// What an identity provider has said about a user. Cookies and administrators' sessions carry it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalIdentity {
    /// The name of the provider.
    pub provider: Name,
    /// The user's canonical name.
    pub username: Name,
    /// The provider's stable identifier of the user, such as `objectGUID`, `entryUUID` or `sub`.
    pub subject: String,
    /// The user's external groups, reduced by [`IdentityProvider::relevant_groups`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// The user's e-mail address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub email: Option<String>,
    /// Addresses that the provider has not verified. They serve only to notice that two logins may be one person.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// Replaces the home in the provider's spec. Its `path` is `/`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home: Option<Mount>,
    /// Mounts that take precedence over those of the user's groups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<Mount>,
    /// The user's sessions end at this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<UnixMillis>,
    /// When the provider last confirmed the identity.
    pub checked_at: UnixMillis,
}

/// The reason why a user has no effective account.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum NoAccount {
    #[error("the account was deleted")]
    Deleted,
    #[error("the identity provider was deleted")]
    ProviderDeleted,
    #[error("the identity provider is disabled")]
    ProviderDisabled,
    #[error("a local account has the same name, or one that looks the same")]
    LocalName,
    #[error("the name starts with that of a tenant and a dot, so it is reserved for that tenant's accounts")]
    TenantPrefix,
    #[error("the user is in none of the identity provider's `allowed_groups`")]
    NotInAllowedGroups,
    #[error("the user's home or a mount is outside the identity provider's `allowed_folders`")]
    FolderNotAllowed,
    #[error("the user's name cannot be used as the name of a folder")]
    UnsafeName,
    #[error("the user's name must be in lower case, because it names a folder on a case-insensitive storage")]
    AmbiguousName,
    #[error("the user's name selects a folder with the files of {0}; give the identity provider a folder of its own")]
    FolderTaken(ObjectKey),
    #[error(
        "the user's folder belongs to an earlier user of that name; move its files away, or leave them to this user, \
         and then run `argosy identity-provider reassign`"
    )]
    FolderOfNamesake,
    #[error("the user would inherit from too many groups")]
    TooManyGroups,
}

/// Returns the account that applies in `view` to the local account `name` or, if it is given, to `external`.
///
/// The caller checks the account's state, expiry, networks and hours, and that the service
/// [uses the provider](Service::uses_provider).
pub fn effective_account(
    view: &View,
    name: &Name,
    external: Option<&ExternalIdentity>,
) -> Result<Arc<Object<Account>>, NoAccount> {
    match external {
        Some(identity) => identity.account(view),
        None => view.accounts.get(name).ok_or(NoAccount::Deleted),
    }
}

impl ExternalIdentity {
    /// Creates an identity that has only a name, which also serves as its subject.
    pub fn new(provider: Name, username: Name, checked_at: UnixMillis) -> Self {
        Self {
            provider,
            subject: username.to_string(),
            username,
            groups: Vec::new(),
            email: None,
            aliases: Vec::new(),
            home: None,
            mounts: Vec::new(),
            expires_at: None,
            checked_at,
        }
    }

    /// Returns the key of everything that the user owns or is limited by.
    pub fn id(&self) -> AccountId {
        AccountId {
            provider: Some(self.provider.clone()),
            name: self.username.clone(),
        }
    }

    /// Derives the user's account from the provider's spec in `view`. It has no credentials, and the user cannot add any.
    pub fn account(&self, view: &View) -> Result<Arc<Object<Account>>, NoAccount> {
        let provider = view.identity_providers.get(&self.provider);
        let provider = provider.ok_or(NoAccount::ProviderDeleted)?;
        let spec = &provider.spec;
        if !spec.enabled || spec.second_factor().is_some() {
            return Err(NoAccount::ProviderDisabled);
        }

        let name = self.username.as_str();
        // Whether a user can log in must not depend on the names that a tenant has chosen.
        if view.prefix_owner(name).is_some() {
            return Err(NoAccount::TenantPrefix);
        }

        let confusable = view.accounts.confusable_with(name);
        let mut similar = confusable.filter(|local| view.prefix_owner(local.as_str()).is_none());
        if view.accounts.contains_ignoring_case(name) || similar.any(|local| imitates(name, local.as_str())) {
            return Err(NoAccount::LocalName);
        }

        if !spec.admits(self) {
            return Err(NoAccount::NotInAllowedGroups);
        }

        let default_home = spec.home.as_ref().and_then(|home| home.for_user(&self.username));
        let is_allowed = |mount: &Mount| {
            default_home
                .as_ref()
                .is_some_and(|home| home.storage == mount.storage && home.folder == mount.folder)
                || matches!(&spec.source, ProviderSource::Http(source) if source.allows(mount))
        };
        if !self.home.iter().chain(&self.mounts).all(is_allowed) {
            return Err(NoAccount::FolderNotAllowed);
        }

        let template = spec.account_template(self);
        let inherited = inherit::groups(view, &template).map_err(|_| NoAccount::TooManyGroups)?;
        let expand = |mount: &Mount| self.expand(view, spec, mount);

        // A response that only limits the operations repeats the expanded home.
        let home = self.home.as_ref().zip(default_home.as_ref());
        if home.is_some_and(|(home, default)| home.location() == default.location()) {
            spec.home.as_ref().map(expand).transpose()?;
        }

        for mount in inherited.iter().flat_map(|group| &group.spec.mounts) {
            // `Access` expands these again. Checking them here refuses the login instead of omitting the mount.
            if mount.is_template() {
                expand(mount)?;
            }
        }

        let account = Account {
            home: self.home.as_ref().or(spec.home.as_ref()).map(expand).transpose()?,
            mounts: self.mounts.iter().map(expand).collect::<Result<_, _>>()?,
            ..template
        };

        let id = provider.id.of_user(&self.subject);
        let holder = view.operational.folder_holders.holder(&self.provider, &self.username);
        if holder.is_some_and(|holder| holder != id) && self.has_stable_id() && self.has_template(view, &account) {
            return Err(NoAccount::FolderOfNamesake);
        }

        Ok(Arc::new(Object {
            id,
            name: self.username.clone(),
            spec: account,
            revision: provider.revision,
            changed_by: provider.changed_by.clone(),
            changed_at: provider.changed_at,
        }))
    }

    /// Returns whether the provider tells this user from another one of the same name.
    pub fn has_stable_id(&self) -> bool {
        self.subject != self.username.as_str()
    }

    /// Returns whether the user's name selects a folder of their `account`.
    pub fn has_template(&self, view: &View, account: &Account) -> bool {
        let provider = view.identity_providers.get(&self.provider);
        let groups = inherit::groups(view, account).unwrap_or_default();
        let mut mounts = groups.iter().flat_map(|group| &group.spec.mounts);

        provider.is_some_and(|provider| provider.spec.home.is_some()) || mounts.any(Mount::is_template)
    }

    fn expand(&self, view: &View, provider: &IdentityProvider, mount: &Mount) -> Result<Mount, NoAccount> {
        if !mount.is_template() {
            return Ok(mount.clone());
        }
        let name = self.username.as_str().as_bytes();
        let storage = view.storages.get(mount.storage.name());
        let ignores_case = storage.is_some_and(|storage| storage.spec.ignores_case());
        if ignores_case && name.ends_with(b".") {
            return Err(NoAccount::UnsafeName);
        }
        if ignores_case && fold_case(name) != name {
            return Err(NoAccount::AmbiguousName);
        }
        let mount = mount.for_user(&self.username).ok_or(NoAccount::UnsafeName)?;
        match occupant(view, provider, &mount.location()) {
            Some(occupant) => Err(NoAccount::FolderTaken(occupant)),
            None => Ok(mount),
        }
    }
}

/// Returns an object that keeps files in the `folder` that a user's name has selected.
fn occupant(view: &View, provider: &IdentityProvider, folder: &StoragePath) -> Option<ObjectKey> {
    let backups = view.backups_in(folder);
    if backups.is_some() || provider.allow_nested_homes {
        return backups;
    }

    // An account may mount the folder of an external user.
    let mut users = view.users_within(folder, &[Role::Tenant, Role::Owner, Role::Home, Role::Mount]);
    let user = users.find(|user| user.used.role != Role::Mount || user.key.kind == Kind::Group);
    user.map(|user| user.key)
}

impl Service {
    /// Returns whether the service accepts the users of the identity provider `name`, provided that it is enabled.
    pub fn uses_provider(&self, name: &Name) -> bool {
        self.identity_providers.allows(|provider| provider == name)
    }

    /// Returns the enabled identity providers of the service, in the order in which they are asked.
    pub fn providers<'a>(&self, view: &'a View) -> Vec<&'a Arc<Object<IdentityProvider>>> {
        let all = &view.identity_providers;
        let mut providers: Vec<_> = match self.identity_providers.listed() {
            Some(listed) => listed.iter().filter_map(|name| all.get(name.name())).collect(),
            None => all.values().collect(),
        };
        providers.retain(|provider| provider.spec.enabled && provider.spec.second_factor().is_none());
        // A RADIUS server cannot say that it does not know a name, so no provider after it would be asked.
        providers.sort_by_key(|provider| provider.spec.radius().is_some());
        providers
    }
}

#[cfg(test)]
mod tests;
