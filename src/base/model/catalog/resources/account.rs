//! The `account` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, de};
use smart_default::SmartDefault;

use crate::catalog::fields::{Home, validate_mounts};
use crate::catalog::folders::FolderUse;
use crate::catalog::limits::{
    MAX_CONNECTION_LIMIT, MAX_GRANTS, MAX_KEYS, MAX_MEMBERSHIPS, MAX_MOUNTS, MAX_NETWORKS, MAX_PRINCIPALS,
    MAX_TEXT_BYTES,
};
use crate::catalog::{
    AccountToken, AdminRole, AllowList, BoxedDefault, CredentialKind, FieldError, Grant, Group, Kind, KindMetadata,
    Mount, Network, ObjectKey, Partner, PasswordHash, Ref, Resource, Restrictions, Sharing, StoragePath,
    TemporaryCredential, Tenant, USERNAME_PLACEHOLDER,
};
use crate::clock::UnixMillis;
use crate::credential::Credential;
use crate::ids::Name;
use crate::path::VirtualPath;
use crate::units::TimeSpan;
use crate::x509::limits::MAX_NAME_BYTES;
use crate::x509::{self, ClientCertificate};

/// The login of a person or program that uploads and downloads files.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Account {
    /// The tenant that it belongs to.
    pub tenant: Option<Ref<Tenant>>,
    /// The partner that it belongs to.
    pub partner: Option<Ref<Partner>>,
    /// Free-form description, such as the name of the person or company.
    #[schemars(length(max = MAX_TEXT_BYTES), extend("x-multiline" = true))]
    pub description: String,
    /// The e-mail address of the person who is responsible for the account.
    #[schemars(length(max = 254), extend("format" = "email", "x-label" = "E-mail address"))]
    pub email: Option<String>,
    /// A disabled account cannot log in, and its sessions are closed.
    #[default(true)]
    #[schemars(extend("x-filter" = true))]
    pub enabled: bool,
    /// The account is treated as disabled after this time.
    pub expires_at: Option<UnixMillis>,
    /// The credentials required to log in.
    #[schemars(extend("x-label" = "Logs in with"))]
    pub required_auth: RequiredAuth,
    /// `None` disables password logins.
    #[schemars(skip)]
    pub password: Option<PasswordHash>,
    /// Age and history of the password.
    #[serde(skip_serializing_if = "PasswordState::is_default")]
    #[schemars(skip)]
    pub password_state: PasswordState,
    /// Authorized SSH public keys.
    pub keys: Vec<AuthorizedKey>,
    /// Hashes of the keys that the account has added itself, which a password reset revokes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(skip)]
    pub self_added_keys: Vec<u64>,
    /// TLS client certificates that authenticate the account, if the service trusts their issuer.
    #[schemars(length(max = MAX_KEYS), extend("x-label" = "Client certificates"))]
    pub certificates: Vec<CertificateRule>,
    /// SSH certificate principals that authenticate the account. `{username}` stands for its name.
    #[default(vec![USERNAME_PLACEHOLDER.to_owned()])]
    #[schemars(length(max = MAX_PRINCIPALS), inner(length(min = 1, max = 256)), extend("x-not-null" = true))]
    #[schemars(extend("x-label" = "SSH certificate principals"))]
    pub principals: Vec<String>,
    /// Groups that the account is a member of, in order of precedence.
    #[schemars(length(max = MAX_MEMBERSHIPS), extend("uniqueItems" = true))]
    pub groups: Vec<Ref<Group>>,
    /// The folder at `/`. It denies everything that no grant allows.
    #[serde(
        serialize_with = "Home::serialize_mount",
        deserialize_with = "Home::deserialize_mount"
    )]
    #[schemars(with = "Option<Home>", extend("x-flag-prefix" = "home", "x-label" = "Home folder", "x-hint" = ""))]
    pub home: Option<Mount>,
    /// Let the home contain the homes of other users, whose files the account then reaches.
    pub allow_nested_homes: bool,
    /// The folder in which SFTP, SCP and FTP sessions start. It is created if the account may do so; otherwise a missing
    /// folder means `/`.
    pub start_folder: VirtualPath,
    /// Additional mounts. They deny everything that no grant allows.
    #[schemars(length(max = MAX_MOUNTS), extend("x-label" = "Additional folders"))]
    #[schemars(extend("x-hint" = "Folders from elsewhere that appear within the home."))]
    pub mounts: Vec<Mount>,
    /// Grants that apply to every mount, including those of groups.
    #[schemars(length(max = MAX_GRANTS), extend("x-label" = "Permissions in every folder"))]
    #[schemars(extend("x-hint" = "A row also applies to subfolders. What nothing allows is denied."))]
    pub grants: Vec<Grant>,
    /// The networks from which the account can log in.
    #[schemars(length(max = MAX_NETWORKS))]
    pub allowed_networks: AllowList<Network>,
    /// Maximum concurrent sessions across all nodes. If unset, the account can use 90% of a service's session limit.
    #[schemars(range(min = 1, max = MAX_CONNECTION_LIMIT))]
    pub max_sessions: Option<u32>,
    /// Restrictions on file names, file sizes, login hours and bandwidth.
    #[schemars(title = "Restrictions")]
    pub restrictions: BoxedDefault<Restrictions>,
    /// The share links that the account may create.
    #[schemars(title = "Share links", extend("x-flag-prefix" = "share"))]
    pub sharing: BoxedDefault<Sharing>,
    /// Tokens that the account has created for its programs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(skip)]
    pub tokens: Vec<AccountToken>,
    /// Short-lived passwords and keys that an administrator has issued.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(skip)]
    pub temporary_credentials: Vec<TemporaryCredential>,
    /// The pending invitation.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub invitation: Option<Invitation>,
    /// Credentials that the account may not change itself.
    #[schemars(length(max = 3))]
    pub locked_credentials: Vec<CredentialKind>,
}

impl Account {
    /// Returns whether `folder` is an entry of the account's home.
    pub fn has_directly_in_home(&self, folder: &StoragePath) -> bool {
        let is_parent =
            |home: &Mount| home.storage == folder.storage && folder.path.parent().as_ref() == Some(&home.folder);
        self.home.as_ref().is_some_and(is_parent)
    }

    /// Returns the objects that the account refers to. A test compares this with the schema.
    pub(in crate::catalog) fn references(&self) -> Vec<ObjectKey> {
        let mut found = Vec::from_iter(
            self.groups
                .iter()
                .map(|group| ObjectKey::new(Kind::Group, group.name())),
        );
        for mount in self.home.iter().chain(&self.mounts) {
            found.extend(mount.scanner.as_deref().map(|name| ObjectKey::new(Kind::Scanner, name)));
            found.push(ObjectKey::new(Kind::Storage, mount.storage.name()));
        }
        found.extend(self.partner.as_deref().map(|name| ObjectKey::new(Kind::Partner, name)));
        found.extend(self.tenant.as_deref().map(|name| ObjectKey::new(Kind::Tenant, name)));
        found
    }

    /// Returns whether the password of `previous` was changed or removed. Replacing an imported hash is not a change.
    pub fn ends_password_of(&self, previous: &Self) -> bool {
        let is_rehash = self.password.is_some() && self.password_state == previous.password_state;
        previous.password.is_some() && self.password != previous.password && !is_rehash
    }

    /// Keeps a rollback of the credentials at `now` from reviving ended sessions, invitations and temporary credentials.
    pub fn keep_revocations(&mut self, current: Option<&Self>, now: UnixMillis) {
        let unchanged = current.filter(|current| current.password == self.password);
        self.password_state.restored_at = unchanged.map_or(Some(now), |current| current.password_state.restored_at);
        self.invitation
            .take_if(|old| unchanged.is_none_or(|current| current.invitation.as_ref() != Some(old)));
        self.temporary_credentials
            .retain(|old| current.is_some_and(|current| current.temporary_credentials.contains(old)));
    }

    /// Iterates over the SSH certificate principals that authenticate the account, which is called `name`.
    pub fn principals_of(&self, name: &Name) -> impl Iterator<Item = String> {
        self.principals
            .iter()
            .map(|principal| principal.replace(USERNAME_PLACEHOLDER, name.as_str()))
    }

    /// Returns the temporary credential `name`, if `presented` is its password or key.
    pub fn temporary_credential(&self, name: &Name, presented: &Credential) -> Option<&TemporaryCredential> {
        let mut stored = self.temporary_credentials.iter();
        stored.find(|stored| stored.name == *name && stored.matches(presented))
    }
}

impl Resource for Account {
    const METADATA: KindMetadata = KindMetadata {
        allows_tenant: true,
        allows_partner: true,
        write_role: AdminRole::Operator,
        columns: &[
            ("NAME", "name"),
            ("STATE", "state"),
            ("CREDENTIALS", "credentials"),
            ("HOME", "home"),
            ("GROUPS", "spec.groups"),
            ("LAST LOGIN", "status.last_login"),
            ("EMAIL", "spec.email"),
            ("DESCRIPTION", "spec.description"),
        ],
        example: "\
An account without a home or a mount sees no files. The home is the folder /NAME of --home-storage, unless
--home-folder names another one. It gets a grant of full access, which `argosy account grant` changes.

Examples:
  argosy account create alice --home-storage files --password
  argosy account create bob --home-storage files --home-folder /partners/bob --key-file bob.pub \\
      --allowed-network 192.0.2.0/24 --expires-at 90d --wait",
        ..KindMetadata::new(
            "account",
            "accounts",
            "Manage the accounts that access files, and their credentials",
        )
    };

    fn folders(&self) -> Vec<FolderUse> {
        FolderUse::of_mounts(self.home.as_ref(), &self.mounts)
    }

    fn partner(&self) -> Option<&Name> {
        self.partner.as_deref()
    }

    fn tenant(&self) -> Option<&Name> {
        self.tenant.as_deref()
    }

    fn validate(&mut self) -> Result<(), FieldError> {
        if let Some(index) = self.principals.iter().position(|principal| principal.contains(',')) {
            let path = format!("principals[{index}]");
            return Err(FieldError::new(path, "must not contain a comma"));
        }
        for (index, rule) in self.certificates.iter_mut().enumerate() {
            let normalized = rule.normalize();
            normalized.map_err(|error| error.within(format_args!("certificates[{index}]")))?;
        }
        self.locked_credentials.sort_unstable();
        self.locked_credentials.dedup();
        self.home
            .iter()
            .try_for_each(Mount::validate_after_download)
            .map_err(|error| error.within("home"))?;
        validate_mounts(&self.mounts)?;
        self.restrictions.validate()
    }

    fn keep_credentials(&mut self, current: Option<&Self>) -> Vec<&'static str> {
        let current = current.cloned().unwrap_or_else(|| Self {
            enabled: false,
            expires_at: self.expires_at,
            principals: Vec::from_iter(
                self.principals
                    .iter()
                    .filter(|name| *name == USERNAME_PLACEHOLDER)
                    .cloned(),
            ),
            ..Self::default()
        });

        self.enabled = current.enabled;
        self.expires_at = current.expires_at;
        self.password = current.password;
        self.password_state = current.password_state;
        self.keys = current.keys;
        self.self_added_keys = current.self_added_keys;
        self.certificates = current.certificates;
        self.principals = current.principals;
        self.tokens = current.tokens;
        self.invitation = if self.email == current.email {
            current.invitation
        } else {
            None
        };
        self.temporary_credentials = current.temporary_credentials;

        vec![
            "enabled",
            "expires_at",
            "password",
            "keys",
            "certificates",
            "principals",
            "tokens",
            "temporary_credentials",
        ]
    }
}

/// A single-use link at which the owner of an account sets a password or adds a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Invitation {
    /// SHA-256 of the token in the link.
    #[serde(with = "hex")]
    pub token_hash: [u8; 32],
    /// The link is rejected from this time on.
    pub expires_at: UnixMillis,
    /// Who invites, as the invited person knows them. May be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub sender: String,
    /// The sender's message. May be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// The credentials required to log in. An SSH or TLS certificate from a trusted CA counts as a key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RequiredAuth {
    /// A password or a key.
    #[default]
    Any,
    /// A password; keys are ignored.
    Password,
    /// A key; passwords are ignored.
    Key,
    /// Both, in either order.
    #[serde(rename = "password+key")]
    PasswordAndKey,
}

/// Age and history of a password.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PasswordState {
    /// The password must be changed at the next login.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub must_change: bool,
    /// When the password was set. If that is unknown, it never expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changed_at: Option<UnixMillis>,
    /// Hashes of previous passwords, newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub previous_hashes: Vec<PasswordHash>,
    /// When an existing hash was imported or rolled back to. Sessions from before then stay invalid.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored_at: Option<UnixMillis>,
}

impl PasswordState {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether the password must be changed at `now`.
    pub fn requires_change(&self, max_age: Option<TimeSpan>, now: UnixMillis) -> bool {
        let age = self.changed_at.map(|changed_at| now.0.saturating_sub(changed_at.0));
        self.must_change || age.zip(max_age).is_some_and(|(age, max)| age >= max.signed_millis())
    }

    /// Returns the state after `previous` is replaced at `now`, with at most `history_count` previous hashes.
    #[must_use]
    pub fn after_change(&self, previous: Option<&PasswordHash>, now: UnixMillis, history_count: u32) -> Self {
        let hashes = previous.into_iter().chain(&self.previous_hashes);
        Self {
            must_change: false,
            changed_at: Some(now),
            restored_at: None,
            previous_hashes: hashes.take(history_count as usize).cloned().collect(),
        }
    }
}

/// An authorized SSH public key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AuthorizedKey {
    /// `algorithm base64`, as in `authorized_keys` but without options or a comment.
    pub key: String,
    /// Free-form comment.
    #[serde(default)]
    pub comment: String,
    /// The key is rejected after this time.
    pub expires_at: Option<UnixMillis>,
}

/// Selects the TLS client certificates that authenticate an account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CertificateRule {
    /// Certificates with this subject: `CN=alice,O=Example,C=DE`.
    Subject(#[schemars(length(max = MAX_NAME_BYTES))] String),
    /// Certificates with this subject alternative name: `email:alice@example.org`.
    #[serde(rename = "san")]
    AlternativeName(#[schemars(length(max = MAX_NAME_BYTES))] String),
    /// The certificate with this SHA-256 fingerprint.
    Fingerprint(
        #[serde(serialize_with = "hex::serialize", deserialize_with = "deserialize_fingerprint")]
        #[schemars(with = "String")]
        [u8; 32],
    ),
}

fn deserialize_fingerprint<'de, D: Deserializer<'de>>(deserializer: D) -> Result<[u8; 32], D::Error> {
    x509::parse_fingerprint(&String::deserialize(deserializer)?)
        .ok_or_else(|| de::Error::custom("expected a SHA-256 fingerprint of 64 hexadecimal digits"))
}

impl CertificateRule {
    /// Returns whether the rule matches `certificate`.
    pub fn matches(&self, certificate: &ClientCertificate) -> bool {
        match self {
            Self::Subject(subject) => *subject == certificate.subject,
            Self::AlternativeName(name) => certificate.names.contains(name),
            Self::Fingerprint(fingerprint) => *fingerprint == certificate.fingerprint,
        }
    }

    /// Converts the subject or alternative name to the canonical form that names from certificates have.
    fn normalize(&mut self) -> Result<(), FieldError> {
        match self {
            Self::Subject(subject) => {
                *subject = x509::name::normalize_dn(subject).map_err(|error| FieldError::new("subject", error))?;
            }
            Self::AlternativeName(name) => {
                *name = x509::name::normalize_alt_name(name).map_err(|error| FieldError::new("san", error))?;
            }
            Self::Fingerprint(_) => {}
        }
        Ok(())
    }
}

impl Account {
    /// Returns whether `new` differs at most by being disabled or by lacking credentials.
    pub fn only_loses_access_in(&self, new: &Account) -> bool {
        let mut revoked = Account {
            enabled: self.enabled && new.enabled,
            keys: retained(&self.keys, &new.keys),
            self_added_keys: retained(&self.self_added_keys, &new.self_added_keys),
            certificates: retained(&self.certificates, &new.certificates),
            principals: retained(&self.principals, &new.principals),
            tokens: retained(&self.tokens, &new.tokens),
            temporary_credentials: retained(&self.temporary_credentials, &new.temporary_credentials),
            invitation: new.invitation.as_ref().and(self.invitation.clone()),
            ..self.clone()
        };
        if self.password.is_some() && new.password.is_none() {
            revoked.password = None;
            revoked.password_state = new.password_state.clone();
        }
        *new == revoked
    }
}

/// Returns the entries of `old` that are still in `new`.
fn retained<T: Clone + PartialEq>(old: &[T], new: &[T]) -> Vec<T> {
    old.iter().filter(|entry| new.contains(entry)).cloned().collect()
}
