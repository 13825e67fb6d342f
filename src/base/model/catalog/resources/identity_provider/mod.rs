//! The `identity-provider` resource. Each type of provider has its own file.

mod http;
mod ldap;
mod oidc;
mod radius;

use std::collections::BTreeMap;
use std::sync::Arc;

use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

pub use self::http::*;
pub use self::ldap::*;
pub use self::oidc::*;
pub use self::radius::*;
use crate::catalog::fields::{Home, USERNAME_PLACEHOLDER};
use crate::catalog::folders::FolderUse;
use crate::catalog::limits::{
    MAX_CONNECTION_LIMIT, MAX_EXTERNAL_GROUP_CHARS, MAX_EXTERNAL_GROUPS, MAX_MEMBERSHIPS, MAX_TENANT_REFERENCES,
    MAX_TEXT_BYTES,
};
use crate::catalog::unused::{UnusedFields, refuse_unused};
use crate::catalog::{
    Account, AdminRole, AllowList, CredentialKind, FieldError, Group, KindMetadata, Mount, Object, Ref, Resource,
    Rights, Tenant, View, inherit,
};
use crate::identity::ExternalIdentity;
use crate::path::VirtualPath;
use crate::units::TimeSpan;

/// A directory or service that authenticates users who have no account in Argosy.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
// Unknown fields reach the flattened `source`, which rejects them.
#[serde(default)]
pub struct IdentityProvider {
    /// Free-form description.
    #[schemars(length(max = MAX_TEXT_BYTES), extend("x-multiline" = true))]
    pub description: String,
    /// The users of a disabled provider cannot log in, and their sessions are closed.
    #[default(true)]
    #[schemars(extend("x-filter" = true))]
    pub enabled: bool,
    /// The folder at `/` of each user. Its `folder` must contain `{username}`.
    #[serde(
        serialize_with = "Home::serialize_mount",
        deserialize_with = "Home::deserialize_mount"
    )]
    #[schemars(with = "Option<Home>", extend("x-flag-prefix" = "home", "x-label" = "Home folder", "x-hint" = ""))]
    pub home: Option<Mount>,
    /// Admit a user whose folder is or contains the home of a local account, or the folder of a mount.
    pub allow_nested_homes: bool,
    /// The folder in which SFTP, SCP and FTP sessions start.
    pub start_folder: VirtualPath,
    /// Groups that every user is a member of, after those of `group_mappings`. They give the users further mounts,
    /// restrictions and share links.
    #[schemars(length(max = MAX_MEMBERSHIPS), extend("uniqueItems" = true))]
    pub groups: Vec<Ref<Group>>,
    /// The external groups whose members can log in. `any` admits every user of the provider. A new provider must say which.
    #[schemars(extend("x-explicit" = true))]
    #[schemars(length(max = MAX_EXTERNAL_GROUPS), inner(length(min = 1, max = MAX_EXTERNAL_GROUP_CHARS)))]
    pub allowed_groups: AllowList<String>,
    /// What the members of external groups receive, in order of precedence.
    #[schemars(length(max = MAX_EXTERNAL_GROUPS))]
    pub group_mappings: Vec<GroupMapping>,
    /// Maximum concurrent sessions of each user across all nodes.
    #[schemars(range(min = 1, max = MAX_CONNECTION_LIMIT))]
    pub max_sessions: Option<u32>,
    /// Time allowed for the provider to answer.
    #[default(TimeSpan::secs(10))]
    #[schemars(extend("x-min" = "100ms", "x-max" = "2m"))]
    pub timeout: TimeSpan,
    /// Time between checks that the user of a running session is still allowed. Not for `oidc` and `radius`.
    #[default(TimeSpan::mins(1))]
    #[schemars(extend("x-min" = "1s", "x-max" = "1d"))]
    pub recheck_interval: TimeSpan,
    /// How long running sessions continue while the provider is unavailable. Not for `oidc`.
    #[default(TimeSpan::hours(1))]
    #[schemars(extend("x-min" = "1s", "x-max" = "30d"))]
    pub max_outage: TimeSpan,
    /// The type of the provider, with the fields of that type.
    #[serde(flatten)]
    pub source: ProviderSource,
}

/// The type of an identity provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type", rename_all = "kebab-case")]
#[allow(clippy::large_enum_variant, reason = "there are few providers")]
pub enum ProviderSource {
    /// An LDAP directory or Active Directory.
    Ldap(LdapProvider),
    /// An HTTP service that decides each login.
    Http(HttpProvider),
    /// An OpenID Connect provider, for single sign-on.
    Oidc(OidcProvider),
    /// RADIUS servers, for logins or as a second factor.
    Radius(RadiusProvider),
}

impl Default for ProviderSource {
    fn default() -> Self {
        Self::Http(HttpProvider::default())
    }
}

impl ProviderSource {
    /// Returns the URLs or addresses of the servers that decide who a user is.
    pub fn servers(&self) -> Vec<String> {
        match self {
            Self::Ldap(ldap) => ldap.servers.clone(),
            Self::Http(http) => vec![http.url.to_string()],
            Self::Oidc(oidc) => vec![oidc.issuer.to_string()],
            Self::Radius(radius) => radius.servers.clone(),
        }
    }

    /// Returns the value of the field `type`.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Ldap(_) => "ldap",
            Self::Http(_) => "http",
            Self::Oidc(_) => "oidc",
            Self::Radius(_) => "radius",
        }
    }
}

/// What the members of an external group receive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupMapping {
    /// The name of the group at the provider. Case is ignored for `ldap`.
    #[schemars(length(min = 1, max = MAX_EXTERNAL_GROUP_CHARS), extend("x-label" = "Group at the provider"))]
    pub external: String,
    /// Groups that its members are members of.
    #[serde(default)]
    #[schemars(length(max = MAX_MEMBERSHIPS), extend("uniqueItems" = true))]
    pub groups: Vec<Ref<Group>>,
    /// The role with which its members can sign in as administrators.
    #[serde(default)]
    #[schemars(extend("x-label" = "Administrator role"))]
    pub admin_role: Option<AdminRole>,
    /// The tenants to which that role applies. With `any`, it applies to the whole cluster.
    #[serde(default)]
    #[schemars(length(min = 1, max = MAX_TENANT_REFERENCES), extend("uniqueItems" = true))]
    pub tenants: AllowList<Ref<Tenant>>,
}

impl Resource for IdentityProvider {
    const METADATA: KindMetadata = KindMetadata {
        columns: &[
            ("NAME", "name"),
            ("TYPE", "spec.type"),
            ("ENABLED", "spec.enabled"),
            ("SECOND FACTOR", "spec.second_factor"),
            ("HOME", "spec.home.folder"),
            ("DESCRIPTION", "spec.description"),
        ],
        example: "\
Example:
  argosy identity-provider create portal --type http --url https://portal.example.org/login \\
      --allowed-group staff --home-storage files --home-folder '/external/{username}'",
        ..KindMetadata::new(
            "identity-provider",
            "identity-providers",
            "Manage the directories and services that authenticate users",
        )
    };

    fn folders(&self) -> Vec<FolderUse> {
        FolderUse::of_mounts(self.home.as_ref(), &[])
    }

    fn validate(&mut self) -> Result<(), FieldError> {
        if self.home.as_ref().is_some_and(|home| !home.is_template()) {
            let reason = Message::hinted(
                format!("must contain `{USERNAME_PLACEHOLDER}`, or all users would have the same home"),
                "mount a shared folder in one of the `groups`",
            );
            return Err(FieldError::new("home.folder", reason));
        }

        self.home
            .iter()
            .try_for_each(Mount::validate_after_download)
            .map_err(|error| error.within("home"))?;
        let is_empty = |mapping: &GroupMapping| mapping.groups.is_empty() && mapping.admin_role.is_none();
        if let Some(index) = self.group_mappings.iter().position(is_empty) {
            let path = format!("group_mappings[{index}]");
            return Err(FieldError::new(
                path,
                Message::hinted("has no effect", "add `groups` or `admin_role`"),
            ));
        }

        for (index, mapping) in self.group_mappings.iter().enumerate() {
            let field = format!("group_mappings[{index}].tenants");
            super::administrator::validate_tenants(&field, mapping.admin_role, &mapping.tenants)?;
        }

        let has_users = !self.groups.is_empty() || self.mentioned_groups().next().is_some();
        if self.second_factor().is_some() {
            if has_users {
                let reason = "excludes groups and group mappings, because such a provider has no users of its own";
                return Err(FieldError::new("second_factor", reason));
            }
            // The form for a new provider proposes one.
            self.home = None;
        }

        self.refuse_unused_fields()?;

        match &mut self.source {
            ProviderSource::Ldap(source) => source.validate(),
            ProviderSource::Http(source) => source.validate(),
            ProviderSource::Oidc(source) => source.validate(),
            ProviderSource::Radius(source) => source.validate(),
        }
    }

    fn keep_credentials(&mut self, current: Option<&Self>) -> Vec<&'static str> {
        self.enabled = current.is_some_and(|current| current.enabled);
        vec!["enabled"]
    }
}

impl IdentityProvider {
    /// Creates an enabled provider with default settings and no home.
    pub fn new(source: ProviderSource) -> Self {
        Self {
            source,
            ..Self::default()
        }
    }

    /// Returns the account of a user, with `{username}` still in its folders. It does not check that the user is admitted.
    pub fn account_template(&self, identity: &ExternalIdentity) -> Account {
        Account {
            enabled: self.enabled,
            email: identity.email.clone(),
            expires_at: identity.expires_at,
            home: self.home.clone(),
            groups: self.groups_of(identity),
            max_sessions: self.max_sessions,
            start_folder: self.start_folder.clone(),
            locked_credentials: CredentialKind::ALL.to_vec(),
            ..Account::default()
        }
    }

    /// Returns the fields of a provider of the type `radius`.
    pub fn radius(&self) -> Option<&RadiusProvider> {
        match &self.source {
            ProviderSource::Radius(radius) => Some(radius),
            _ => None,
        }
    }

    /// Returns what the provider is sent if it is a second factor. No one can log in with such a provider alone.
    pub fn second_factor(&self) -> Option<RadiusFactor> {
        self.radius()?.second_factor
    }

    /// Returns whether users can be looked up without their credentials, which shows that one has left.
    pub fn can_look_up(&self) -> bool {
        matches!(&self.source, ProviderSource::Ldap(ldap) if ldap.bind_dn.is_some())
    }

    /// Iterates over the external groups that the spec mentions, possibly with duplicates.
    pub fn mentioned_groups(&self) -> impl Iterator<Item = &String> {
        let mapped = self.group_mappings.iter().map(|mapping| &mapping.external);
        self.allowed_groups.items().iter().chain(mapped)
    }

    /// Returns those of a user's external `groups` that the spec mentions, sorted, for [`ExternalIdentity::groups`].
    pub fn relevant_groups(&self, groups: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<String> {
        let is_mentioned = |group: &str| self.mentioned_groups().any(|known| self.is_same_group(known, group));
        let relevant = groups.into_iter().filter(|group| is_mentioned(group.as_ref()));
        let mut relevant: Vec<_> = relevant.map(|group| group.as_ref().to_owned()).collect();
        relevant.sort_unstable();
        relevant.dedup();
        relevant
    }

    /// Returns whether `allowed_groups` admits the user.
    pub fn admits(&self, identity: &ExternalIdentity) -> bool {
        self.allowed_groups.allows(|group| self.is_member(identity, group))
    }

    /// Returns the highest administrator role that is mapped to one of the user's groups, for the tenants of all mappings
    /// with that role. Returns `None` if the provider is disabled or does not admit the user.
    pub fn admin_rights(&self, identity: &ExternalIdentity) -> Option<Rights> {
        let role = self
            .mappings_of(identity)
            .filter_map(|mapping| mapping.admin_role)
            .max();
        let role = role?;
        if !self.enabled || !self.admits(identity) {
            return None;
        }
        let mappings = self
            .mappings_of(identity)
            .filter(|mapping| mapping.admin_role == Some(role));
        let lists: Option<Vec<_>> = mappings.map(|mapping| mapping.tenants.listed()).collect();
        let tenants = lists.map_or(AllowList::Any, |lists| AllowList::Only(lists.concat()));
        Some(Rights::from(role).limited_to(&tenants))
    }

    /// Returns the user's Argosy groups in order of precedence, without duplicates.
    pub fn groups_of(&self, identity: &ExternalIdentity) -> Vec<Ref<Group>> {
        let mapped = self.mappings_of(identity).flat_map(|mapping| &mapping.groups);
        let mut groups = Vec::new();
        for group in mapped.chain(&self.groups) {
            if !groups.contains(group) {
                groups.push(group.clone());
            }
        }
        groups
    }

    /// Returns the groups that some user can have, directly or by inheritance, without duplicates.
    pub fn possible_groups<'a>(&self, view: &'a View) -> Vec<&'a Arc<Object<Group>>> {
        let mapped = self.group_mappings.iter().flat_map(|mapping| &mapping.groups);
        let mut groups = BTreeMap::new();
        // One at a time, because all of them together may exceed the limit for one user.
        for direct in mapped.chain(&self.groups) {
            let inherited = inherit::groups_from(view, std::iter::once(direct)).unwrap_or_default();
            groups.extend(inherited.into_iter().map(|group| (&group.name, group)));
        }
        groups.into_values().collect()
    }

    fn refuse_unused_fields(&self) -> Result<(), FieldError> {
        let defaults = Self::default();
        let is_oidc = matches!(self.source, ProviderSource::Oidc(_));

        refuse_unused(&[
            UnusedFields {
                applies: is_oidc || self.radius().is_some(),
                condition: "with the types `oidc` and `radius`, whose users cannot be checked again",
                hint: "remove it",
                fields: &[("recheck_interval", self.recheck_interval != defaults.recheck_interval)],
            },
            UnusedFields {
                applies: is_oidc,
                condition: "with the type `oidc`, whose sessions do not depend on the provider",
                hint: "remove it",
                fields: &[("max_outage", self.max_outage != defaults.max_outage)],
            },
            UnusedFields {
                applies: self.second_factor().is_some(),
                condition: "with `second_factor`, because such a provider has no users of its own",
                hint: "set it on the accounts, or on the provider that has the users",
                fields: &[
                    ("max_sessions", self.max_sessions.is_some()),
                    ("start_folder", !self.start_folder.is_root()),
                    ("allow_nested_homes", self.allow_nested_homes),
                ],
            },
        ])
    }

    fn mappings_of<'a>(&'a self, identity: &'a ExternalIdentity) -> impl Iterator<Item = &'a GroupMapping> {
        let mappings = self.group_mappings.iter();
        mappings.filter(move |mapping| self.is_member(identity, &mapping.external))
    }

    fn is_member(&self, identity: &ExternalIdentity, group: &str) -> bool {
        identity.groups.iter().any(|own| self.is_same_group(own, group))
    }

    fn is_same_group(&self, left: &str, right: &str) -> bool {
        let ignores_case = matches!(self.source, ProviderSource::Ldap(_));
        if !ignores_case {
            left == right
        } else if left.is_ascii() && right.is_ascii() {
            left.eq_ignore_ascii_case(right)
        } else {
            left.to_lowercase() == right.to_lowercase()
        }
    }
}

impl IdentityProvider {
    /// Returns the mappings with which users can sign in as administrators.
    pub fn role_mappings(&self) -> impl Iterator<Item = &GroupMapping> {
        let admits_users = self.enabled && self.allowed_groups.allows(|_| true);
        self.group_mappings
            .iter()
            .filter(move |mapping| admits_users && mapping.admin_role.is_some())
    }

    /// Returns whether its server can claim a role, in some tenant or in the cluster, that it could not with `old`.
    pub fn grants_roles_beyond(&self, old: &Self) -> bool {
        self.role_mappings().any(|new| {
            let as_high = || old.role_mappings().filter(|old| old.admin_role >= new.admin_role);
            if new.tenants.is_any() {
                return !as_high().any(|old| old.tenants.is_any());
            }
            let mut tenants = new.tenants.items().iter();
            tenants.any(|tenant| !as_high().any(|old| old.tenants.allows(|listed| listed == tenant)))
        })
    }
}
