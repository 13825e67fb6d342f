//! The reasons for which a command is rejected.
//!
//! A rejection is stored with its request and is part of the state hash. The stored form is the variant's name (the
//! code) with its fields, so messages can be reworded freely, but variants and fields cannot be renamed after a release.

use serde::{Deserialize, Serialize};

use super::limits::{
    BANS_MAX, HOLDINGS_MAX, INHERITED_MAX, LOCK_OWNER_BYTES_MAX, LOCKS_MAX, LOCKS_PER_ACCOUNT_MAX, SEEN_MAX,
    SIGNED_OUT_PER_ACCOUNT_MAX, STEPS_MAX,
};
use super::{AdminRole, AuthorityKind, Kind, ObjectKey, OwnCredential};
use crate::ids::Name;

/// Why a command changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
pub enum Rejection {
    /// A precondition failed (HTTP 412 or 404).
    #[error("{key} {}", match current {
        Some(revision) => format!("was changed meanwhile: its revision is {revision}; read it again and repeat the change"),
        None => "does not exist".to_owned(),
    })]
    Stale {
        /// The object.
        key: ObjectKey,
        /// Its current revision, or `None` if it does not exist.
        current: Option<u64>,
    },
    /// An object refers to one that does not exist (HTTP 422).
    #[error("{from} refers to {to}, which does not exist; make that first")]
    Dangling {
        /// The object with the reference.
        from: ObjectKey,
        /// The missing object.
        to: ObjectKey,
    },
    /// An object cannot be deleted because another refers to it (HTTP 409).
    #[error("{key} is in use by {by}; change that first")]
    InUse {
        /// The object to delete.
        key: ObjectKey,
        /// An object that refers to it.
        by: ObjectKey,
    },
    /// A conflicting WebDAV lock exists (HTTP 423).
    #[error("another lock is in the way; wait for its end")]
    Locked {
        /// The token of that lock.
        token: u128,
    },
    /// The actor is not authorized (HTTP 403).
    #[error(transparent)]
    Forbidden(#[from] Denial),
    /// The result would be inconsistent or exceed a limit (HTTP 422).
    #[error(transparent)]
    Invalid(#[from] Violation),
}

/// Why an actor is not authorized.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Denial {
    #[error("an account cannot administer the cluster")]
    NotAdministrator,
    #[error("{key} does not exist any more")]
    ActorDeleted { key: ObjectKey },
    #[error("{key} is disabled")]
    ActorDisabled { key: ObjectKey },
    #[error("token `{token}` was deleted")]
    TokenDeleted { token: Name },
    #[error("token `{token}` is not one of administrator `{administrator}`")]
    TokenReassigned { token: Name, administrator: Name },
    #[error("the secret of token `{token}` was replaced")]
    TokenRotated { token: Name },
    #[error("token `{token}` has expired")]
    TokenExpired { token: Name },
    #[error("changing the kind `{kind}` needs the role `{}`; {actor} has `{}`", needed.as_str(), role.as_str())]
    RoleTooLow {
        kind: Kind,
        needed: AdminRole,
        actor: String,
        role: AdminRole,
    },
    #[error("only the nodes report which accounts were used")]
    UsageReportByNonNode,
    #[error("{actor} may not change the locks or web sessions of accounts")]
    EphemeralByViewer { actor: String },
    #[error("account `{account}` may change only its own locks and web sessions, and nothing else in the same change")]
    EphemeralOfOthers { account: Name },
    #[error("account `{account}` may change its own password, keys and tokens, nothing else")]
    NotSelfService { account: Name },
    #[error("account `{account}` may not change its own {}", credential.as_str())]
    CredentialLocked { account: Name, credential: OwnCredential },
    #[error("account `{account}` would have too many keys or tokens")]
    TooManyCredentials { account: Name },
}

/// A rule about the catalog as a whole, or a limit, that a command would break.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Violation {
    #[error("{steps} changes at a time are over the limit of {STEPS_MAX}")]
    TooManySteps { steps: usize },
    #[error("a report of more than {SEEN_MAX} accounts is refused")]
    UsageReportTooLarge,
    #[error("more than {HOLDINGS_MAX} changes of locks or web sessions at a time are refused")]
    TooManyEphemeralOps,
    #[error("{key} is named twice in one change")]
    DuplicateKey { key: ObjectKey },
    #[error("there is one {kind} object, and its name is `{}`", kind.metadata().singleton.unwrap_or_default())]
    SingletonName { kind: Kind },
    #[error("{key} would inherit from more than {INHERITED_MAX} groups or roles; name fewer")]
    InheritsTooMany { key: ObjectKey },
    #[error(
        "account `{account}` would inherit from more than {INHERITED_MAX} groups or roles, and so be denied \
         everything; take it out of some first, or name fewer here"
    )]
    MemberInheritsTooMany { account: Name },
    #[error("{key} would inherit from itself, through `{through}`; break the circle")]
    InheritanceCycle { key: ObjectKey, through: Name },
    #[error("services `{first}` and `{second}` both want port {port}")]
    PortConflict { first: Name, second: Name, port: u16 },
    #[error("service `{service}` has no certificate; name one in `tls.certificates`, or disable the service")]
    NoCertificate { service: Name },
    #[error("service `{service}` would use certificate `{certificate}`, which is not signed yet; add its chain first")]
    UnsignedCertificate { service: Name, certificate: Name },
    #[error("service `{service}` would trust authority `{authority}` here, which is not of the kind `{}`", needed.as_str())]
    WrongAuthorityKind {
        service: Name,
        authority: Name,
        needed: AuthorityKind,
    },
    #[error("more than {BANS_MAX} bans are not kept; remove some, or ban networks")]
    TooManyBans,
    #[error("no enabled administrator with the role `owner` would be left; make another owner first")]
    LastOwner,
    #[error("a lock's owner has more than {LOCK_OWNER_BYTES_MAX} bytes")]
    LockOwnerTooLong,
    #[error("there is a lock with this token already")]
    DuplicateLock,
    #[error(
        "there are too many locks ({LOCKS_PER_ACCOUNT_MAX} of an account, {LOCKS_MAX} of all); release some or wait \
         for their end"
    )]
    TooManyLocks,
    #[error("the lock has ended")]
    LockExpired,
    #[error("too many web sessions were ended; change the password to end this one")]
    TooManySignOuts,
    #[error(
        "{SIGNED_OUT_PER_ACCOUNT_MAX} web sessions of the account were ended already; change the password to end this \
         one"
    )]
    TooManyAccountSignOuts,
}
