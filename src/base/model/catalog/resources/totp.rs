//! The `totp` resource: a user's enrollment for one-time codes (RFC 6238), and the rules that require one.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::limits::{MAX_NETWORKS, MAX_TEXT_BYTES};
use crate::catalog::{
    AdminRole, Group, IdentityProvider, Kind, KindMetadata, Network, Object, ObjectKey, Ref, Resource, Secret,
    ServiceKind, View,
};
use crate::ids::Name;

/// A user's second factor: an authenticator app that shows a code of 6 digits every 30 seconds. The name of the object
/// is its owner: `account:NAME` or `administrator:NAME`, and `account@PROVIDER:NAME` or `administrator@PROVIDER:NAME`
/// for a user of an identity provider.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Totp {
    /// The shared secret in base32, at least 16 characters long.
    pub secret: Secret,
    /// The hash function of the codes. Many apps support only SHA-1.
    #[serde(default)]
    pub algorithm: TotpAlgorithm,
    /// The identity provider's permanent ID of the user. If set, it decides who is enrolled, instead of the name.
    #[schemars(length(max = MAX_TEXT_BYTES))]
    pub subject: Option<String>,
    /// Identifies the secret.
    #[serde(default)]
    #[schemars(skip)]
    pub id: TotpId,
    /// Whether the user has enrolled it, rather than an administrator. A password reset then revokes it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schemars(skip)]
    pub self_enrolled: bool,
}

/// Identifies the secret of an enrollment, however it is sealed. Sessions and tokens record the one that they proved.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TotpId(#[serde(with = "hex")] pub [u8; 8]);

impl TotpId {
    /// Returns the ID that takes the place of an enrollment's when `provider` has confirmed a login of `user`.
    pub fn of_provider(provider: &Name, user: &Name) -> Self {
        Self(argosy_util::crypto::short_hash(format!("second factor/{provider}/{user}").as_bytes()).to_be_bytes())
    }
}

/// The hash function of one-time codes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TotpAlgorithm {
    /// HMAC-SHA-1.
    #[default]
    Sha1,
    /// HMAC-SHA-256.
    Sha256,
    /// HMAC-SHA-512.
    Sha512,
}

impl Resource for Totp {
    const METADATA: KindMetadata = KindMetadata {
        command: "account totp",
        write_role: AdminRole::Operator,
        allows_tenant: true,
        is_credential: true,
        columns: &[("NAME", "name"), ("CHANGED", "changed_at"), ("BY", "changed_by")],
        example: "\
Example that imports an existing secret (`argosy account totp enroll` generates one):
  argosy account totp create alice --secret-file alice.base32",
        ..KindMetadata::new("totp", "totp-enrollments", "Manage second factors (one-time codes)")
    };
}

/// The user to whom an enrollment belongs. A directory user who is also an administrator enrolls twice, because
/// operators can reset only the enrollments for file access.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TotpOwner {
    /// Whether the enrollment is for the admin API rather than for file access.
    pub is_administrator: bool,
    /// The identity provider, or `None` for a local account or administrator.
    pub provider: Option<Name>,
    /// The user's canonical name.
    pub name: Name,
}

impl TotpOwner {
    /// The forms of a name, for error messages.
    pub const FORMS: &str = "account:NAME, administrator:NAME, account@PROVIDER:NAME or administrator@PROVIDER:NAME";

    /// The command for the second factors of administrators. The kind's own command has those of accounts.
    pub const ADMINISTRATOR_COMMAND: &str = "administrator totp";

    /// Returns the command that manages the owner's second factor.
    pub fn command(&self) -> &'static str {
        if self.is_administrator {
            Self::ADMINISTRATOR_COMMAND
        } else {
            Kind::Totp.command()
        }
    }

    /// Parses the name of a `totp` object.
    pub fn parse(text: &str) -> Option<Self> {
        let (realm, name) = text.split_once(':')?;
        let (kind, provider) = match realm.split_once('@') {
            Some((kind, provider)) => (kind, Some(Name::parse(provider).ok()?)),
            None => (realm, None),
        };
        matches!(kind, "account" | "administrator").then_some(Self {
            is_administrator: kind == "administrator",
            provider,
            name: Name::parse(name).ok()?,
        })
    }

    /// Returns the name of this owner's `totp` object. A user cannot enroll, and `None` is returned, if that name
    /// would be too long or the provider's name contains a colon.
    pub fn object_name(&self) -> Option<Name> {
        let name = Name::parse(&self.to_string()).ok()?;
        (Self::parse(name.as_str()).as_ref() == Some(self)).then_some(name)
    }

    /// Returns the owner's enrollment. That of an external user follows the `subject`, whatever the user is called now.
    pub fn enrollment<'a>(&self, view: &'a View, subject: Option<&str>) -> Option<&'a Arc<Object<Totp>>> {
        if view.totps.is_empty() {
            return None;
        }
        let by_name = self.object_name().and_then(|name| view.totps.get(&name));
        let Some(subject) = subject else { return by_name };
        let is_own = |totp: &&Arc<Object<Totp>>| {
            let same_realm =
                |other: Self| other.provider == self.provider && other.is_administrator == self.is_administrator;
            totp.spec.subject.as_deref() == Some(subject) && Self::parse(totp.name.as_str()).is_some_and(same_realm)
        };
        let by_subject = by_name.into_iter().chain(view.totps.values()).find(is_own);
        by_subject.or(by_name.filter(|totp| totp.spec.subject.is_none()))
    }

    /// Returns the object with which the enrollment is deleted.
    pub fn parent(&self) -> ObjectKey {
        let (kind, name) = match &self.provider {
            Some(provider) => (Kind::IdentityProvider, provider.clone()),
            None if self.is_administrator => (Kind::Administrator, self.name.clone()),
            None => (Kind::Account, self.name.clone()),
        };
        ObjectKey { kind, name }
    }
}

impl fmt::Display for TotpOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_administrator {
            "administrator"
        } else {
            "account"
        })?;
        if let Some(provider) = &self.provider {
            write!(f, "@{provider}")?;
        }
        write!(f, ":{}", self.name)
    }
}

/// Who must use a second factor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct MfaSettings {
    /// A login needs a second factor if any of these rules applies to it. If several do, the first with a `provider` decides.
    #[schemars(length(max = 100), extend("x-label" = "Rules"))]
    pub required_for: Vec<MfaRule>,
    /// Administrators who sign in need a one-time code. API tokens are not affected.
    pub required_for_administrators: bool,
}

/// Requires a second factor for some logins.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct MfaRule {
    /// The rule applies to the direct and indirect members of these groups. If empty, it applies to all users.
    #[schemars(length(max = 100))]
    #[schemars(extend("x-any-if-empty" = true))]
    pub groups: Vec<Ref<Group>>,
    /// The rule applies to these protocols. If empty, it applies to all.
    #[schemars(length(max = 3))]
    #[schemars(extend("x-any-if-empty" = true))]
    pub protocols: Vec<MfaProtocol>,
    /// The rule does not apply to clients in these networks, unless they connect through a gateway.
    #[schemars(length(max = MAX_NETWORKS))]
    pub except_networks: Vec<Network>,
    /// A RADIUS provider that verifies the second factor, instead of the user's authenticator app.
    pub provider: Option<Ref<IdentityProvider>>,
}

/// A family of protocols.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MfaProtocol {
    /// SFTP and SCP.
    Ssh,
    /// FTP and FTPS.
    Ftp,
    /// The web client, the file API and WebDAV, with or without TLS.
    Http,
}

impl MfaRule {
    /// Returns whether the rule covers a connection from `address` to a service of this kind, which is `None` if the
    /// service has been deleted. `address` is `None` if it cannot be trusted.
    pub fn covers(&self, service: Option<ServiceKind>, address: Option<IpAddr>) -> bool {
        let protocol = service.map(|kind| match kind {
            ServiceKind::Sftp => MfaProtocol::Ssh,
            ServiceKind::Ftp | ServiceKind::Ftps | ServiceKind::FtpsImplicit => MfaProtocol::Ftp,
            ServiceKind::Http | ServiceKind::Https => MfaProtocol::Http,
        });
        let is_excepted = |address: IpAddr| {
            let mut networks = self.except_networks.iter();
            networks.any(|network| network.contains(&address.to_canonical()))
        };
        (self.protocols.is_empty() || protocol.is_none_or(|protocol| self.protocols.contains(&protocol)))
            && !address.is_some_and(is_excepted)
    }
}
