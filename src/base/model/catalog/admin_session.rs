//! The session of an administrator who has signed in.
//!
//! The catalog does not store sessions. A session is sealed into its token, and is checked against the current view on
//! each request and again when one of its commands is applied.

use argosy_util::crypto::sha256;
use serde::{Deserialize, Serialize};

use super::actor_rights;
use super::{
    Actor, Administrator, Denial, EphemeralOp, ProviderSource, RevokedSession, Rights, Spec, TotpId, TotpOwner,
    Transaction, View,
};
use crate::clock::UnixMillis;
use crate::identity::{AccountId, ExternalIdentity};
use crate::ids::Name;

/// The person who has signed in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum AdminUser {
    /// An `administrator` object.
    Local {
        /// The administrator's name.
        name: Name,
        /// The object's revision at sign-in. Any later change ends the session, and undoing it does not restore it.
        revision: u64,
    },
    /// A user of an identity provider, whose role follows from the provider's current mappings.
    External(Box<ExternalIdentity>),
    /// The user of a one-time link that was created with an API token or on the local socket.
    Link {
        /// The name of the issuer.
        name: Name,
        /// The issuer's credential. The session has its current role, and ends with it.
        issuer: Box<Actor>,
    },
}

impl AdminUser {
    /// Returns the name in the history and in events: `NAME` or `PROVIDER/NAME`.
    pub fn id(&self) -> AccountId {
        match self {
            Self::Local { name, .. } | Self::Link { name, .. } => name.clone().into(),
            Self::External(identity) => identity.id(),
        }
    }

    /// Returns the key under which sessions are revoked. It differs for namesakes, so none can sign out another.
    fn session_owner(&self) -> AccountId {
        let id = self.id();
        let external = self.identity().and_then(|_| {
            let digest = sha256(id.to_string().as_bytes());
            Name::parse(&format!("external-{}", hex::encode(&digest[..16]))).ok()
        });
        AccountId {
            provider: Name::parse(AdminSession::OWNER_PROVIDER).ok(),
            name: external.unwrap_or(id.name),
        }
    }

    /// Returns the expiry time up to which all sessions of the user are revoked, if there is one.
    pub fn signed_out_until(&self, view: &View) -> Option<UnixMillis> {
        view.ephemeral.signed_out_until(&self.session_owner())
    }

    /// Returns the expiry time of a new session: `wanted`, unless an earlier sign-out would cover that.
    pub fn session_expiry(&self, view: &View, wanted: UnixMillis) -> UnixMillis {
        let cutoff = self.signed_out_until(view);
        cutoff.map_or(wanted, |cutoff| wanted.max(UnixMillis(cutoff.0.saturating_add(1))))
    }

    /// Returns the identity of an external user.
    pub fn identity(&self) -> Option<&ExternalIdentity> {
        match self {
            Self::Local { .. } | Self::Link { .. } => None,
            Self::External(identity) => Some(identity),
        }
    }

    /// Returns the owner of the user's second factor.
    pub fn totp_owner(&self) -> TotpOwner {
        let AccountId { provider, name } = self.id();
        TotpOwner {
            is_administrator: true,
            provider,
            name,
        }
    }

    /// Returns whether the user came by a link. Like its issuer, such a user has no password and no second factor.
    pub fn is_link(&self) -> bool {
        matches!(self, Self::Link { .. })
    }

    /// Returns whether the user signs in with a password.
    pub fn has_password(&self, view: &View) -> bool {
        let provider = self
            .identity()
            .and_then(|identity| view.identity_providers.get(&identity.provider));
        !self.is_link() && !provider.is_some_and(|provider| matches!(provider.spec.source, ProviderSource::Oidc(_)))
    }

    /// Returns the ID of the user's second factor in `view`.
    pub fn totp(&self, view: &View) -> Option<TotpId> {
        if self.is_link() {
            return None;
        }
        let subject = self.identity().map(|identity| identity.subject.as_str());
        self.totp_owner().enrollment(view, subject).map(|totp| totp.spec.id)
    }

    /// Returns the user's rights in `view` at the time `at`.
    pub fn rights(&self, view: &View, at: UnixMillis) -> Result<Rights, Denial> {
        match self {
            Self::Local { name, revision } => {
                let current = view.administrators.get(name);
                let current = current.filter(|current| current.revision == *revision && current.spec.enabled);
                current
                    .map(|current| current.spec.rights())
                    .ok_or(Denial::AdministratorChanged)
            }
            Self::Link { issuer, .. } => actor_rights(view, issuer, at),
            Self::External(identity) if identity.expires_at.is_some_and(|expiry| expiry <= at) => {
                Err(Denial::SessionExpired)
            }
            Self::External(identity) => {
                let provider = view.identity_providers.get(&identity.provider);
                provider
                    .and_then(|provider| provider.spec.admin_rights(identity))
                    .ok_or(Denial::NoAdminRole)
            }
        }
    }
}

/// The result of a sign-in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AdminSession {
    /// Identifies the session for signing out. It is not a credential.
    #[serde(with = "hex")]
    pub id: [u8; 16],
    /// Who has signed in.
    pub user: AdminUser,
    /// The second factor that the user has proved.
    pub totp: Option<TotpId>,
    /// The time of the sign-in.
    pub started_at: UnixMillis,
    /// The session ends at this time.
    pub expires_at: UnixMillis,
}

impl AdminSession {
    /// The provider of every [`Self::owner`].
    pub(crate) const OWNER_PROVIDER: &str = "administrators";

    /// Returns the user's rights if the session is still valid. They are of no use while [`Self::must_enroll`] holds.
    pub fn rights(&self, view: &View, at: UnixMillis) -> Result<Rights, Denial> {
        if self.expires_at <= at {
            return Err(Denial::SessionExpired);
        }
        if self.is_signed_out(view) {
            return Err(Denial::SignedOut);
        }
        let rights = self.user.rights(view, at)?;
        let has_same_factor = self.user.totp(view) == self.totp;
        has_same_factor.then_some(rights).ok_or(Denial::SecondFactorChanged)
    }

    /// Returns whether the session may do nothing but enroll a second factor.
    pub fn must_enroll(&self, view: &View) -> bool {
        self.totp.is_none() && !self.user.is_link() && view.settings().mfa.required_for_administrators
    }

    /// Returns whether the session has been revoked.
    pub fn is_signed_out(&self, view: &View) -> bool {
        view.ephemeral.is_signed_out(u128::from_be_bytes(self.id))
            || self.user.signed_out_until(view) >= Some(self.expires_at)
    }

    /// Returns the key under which revoked sessions are limited. An account of the same name has its own limit.
    pub fn owner(&self) -> AccountId {
        self.user.session_owner()
    }

    /// Returns the transaction that revokes the session.
    pub fn sign_out(&self) -> Transaction {
        let revoked = RevokedSession {
            account: self.owner(),
            until: self.expires_at,
        };
        let session = u128::from_be_bytes(self.id);
        Transaction {
            ephemeral_ops: vec![EphemeralOp::SignOut { session, revoked }],
            ..Transaction::default()
        }
    }

    /// Returns whether `transaction` changes nothing but the user's own password.
    pub fn changes_own_password(&self, view: &View, transaction: &Transaction) -> bool {
        let (AdminUser::Local { name, .. }, [(_, Spec::Administrator(new))]) = (&self.user, &transaction.puts[..])
        else {
            return false;
        };
        view.administrators.get(name).is_some_and(|current| {
            let allowed = Administrator {
                password: new.password.clone(),
                ..current.spec.clone()
            };
            let allowed = Transaction {
                puts: vec![(name.clone(), allowed.into())],
                approval: transaction.approval.clone(),
                ..Transaction::default()
            };
            *transaction == allowed
        })
    }
}
