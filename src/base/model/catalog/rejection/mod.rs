//! The reasons for which a command is rejected.
//!
//! A rejection is stored with its request and is part of the state hash. The stored form is the variant's name (the
//! code) with its fields, so messages can be reworded freely, but variants and fields cannot be renamed after a release.

mod objects;

use argosy_util::error::explained;
use serde::{Deserialize, Serialize};

use super::limits::{
    MAX_BANS, MAX_EPHEMERAL_OPS, MAX_INHERITED, MAX_JOIN_TOKENS, MAX_LISTED_REFERRERS, MAX_LOCK_OWNER_BYTES, MAX_LOCKS,
    MAX_LOCKS_PER_ACCOUNT, MAX_PARTNER_OBJECTS, MAX_REVOKED_SESSIONS_PER_ACCOUNT, MAX_SHARES_PER_ACCOUNT,
    MAX_TENANT_OBJECTS, MAX_TRANSACTION_STEPS, MAX_USAGE_REPORT_ACCOUNTS,
};
use super::tables::change_requests::RequestState;
use super::tables::storage_moves::MoveRefusal;
use super::{AdminRole, AuthorityKind, CredentialKind, JobId, Kind, ObjectKey, StoragePath};
use crate::ids::Name;

/// The reason why a command was rejected.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
pub enum Rejection {
    /// A precondition failed (HTTP 412 or 404).
    #[error("{key} {}", match current {
        Some(revision) => format!("was modified concurrently and is now at revision {revision}"),
        None => "does not exist".to_owned(),
    })]
    PreconditionFailed {
        /// The object.
        key: ObjectKey,
        /// Its current revision, or `None` if it does not exist.
        current: Option<u64>,
    },
    /// An object refers to one that does not exist (HTTP 422).
    #[error("{from} refers to {to}, which does not exist")]
    #[hint("create it first")]
    MissingReference {
        /// The object with the reference.
        from: ObjectKey,
        /// The missing object.
        to: ObjectKey,
    },
    /// An object cannot be deleted because others refer to it (HTTP 409).
    #[error("{key} is in use by {}", list_objects(by, *has_more))]
    #[hint("{}", match (key.kind, by.len()) {
        (Kind::Partner, _) => "`argosy partner delete` deletes a partner with what belongs to it",
        (_, 1) => "remove that reference first",
        _ => "remove those references first",
    })]
    InUse {
        /// The object to delete.
        key: ObjectKey,
        /// The first objects that refer to it.
        by: Vec<ObjectKey>,
        /// Whether there are further ones.
        has_more: bool,
    },
    /// A conflicting WebDAV lock exists (HTTP 423).
    #[error("a conflicting lock exists")]
    #[hint("wait until it is released or expires")]
    Locked {
        /// The token of that lock.
        token: u128,
    },
    /// The fencing token is not the current one of the job's lease (HTTP 409).
    #[error("the lease of job {job} has been reassigned")]
    LeaseLost {
        /// The job.
        job: JobId,
    },
    /// The actor is not authorized (HTTP 403).
    #[error(transparent)]
    Forbidden(#[from] Denial),
    /// The result would be inconsistent or exceed a limit (HTTP 422).
    #[error(transparent)]
    Invalid(#[from] Violation),
}

impl Rejection {
    /// Returns the refusal to delete `key`, unless there are no `referrers`.
    pub fn in_use(key: &ObjectKey, referrers: &mut dyn Iterator<Item = ObjectKey>) -> Option<Self> {
        let mut by = Vec::from_iter(referrers.take(MAX_LISTED_REFERRERS + 1));
        if by.is_empty() {
            return None;
        }
        let has_more = by.len() > MAX_LISTED_REFERRERS;
        by.truncate(MAX_LISTED_REFERRERS);
        Some(Self::InUse {
            key: key.clone(),
            by,
            has_more,
        })
    }
}

fn list_objects(keys: &[ObjectKey], has_more: bool) -> String {
    let names = Vec::from_iter(keys.iter().map(ToString::to_string));
    argosy_util::text::enumerate(names.iter().map(String::as_str).chain(has_more.then_some("others")))
}

/// The reason why an actor is not authorized.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Denial {
    #[error("an account cannot administer the cluster")]
    NotAdministrator,
    #[error("{key} no longer exists")]
    ActorDeleted { key: ObjectKey },
    #[error("{key} is disabled")]
    ActorDisabled { key: ObjectKey },
    #[error("token `{token}` was deleted")]
    TokenDeleted { token: Name },
    #[error("token `{token}` does not belong to administrator `{administrator}`")]
    TokenReassigned { token: Name, administrator: Name },
    #[error("the secret of token `{token}` was rotated")]
    TokenRotated { token: Name },
    #[error("token `{token}` has expired")]
    TokenExpired { token: Name },
    #[error("the session has expired")]
    SessionExpired,
    #[error("the session was signed out")]
    SignedOut,
    #[error("the administrator was changed or deleted after the sign-in")]
    AdministratorChanged,
    #[error("the second factor was enrolled, replaced or removed after the sign-in")]
    SecondFactorChanged,
    #[error("no enabled identity provider maps the user to an administrator role")]
    NoAdminRole,
    #[error("administrators must enroll a second factor first")]
    EnrollmentRequired,
    #[error("changing `{kind}` objects requires the role `{}`; {actor} has `{}`", needed.as_str(), role.as_str())]
    RoleTooLow {
        kind: Kind,
        needed: AdminRole,
        actor: String,
        role: AdminRole,
    },
    #[error(
        "{key} has or would have access to the restricted files of {target}, so only an owner may make this change"
    )]
    Restricted { key: ObjectKey, target: ObjectKey },
    #[error("ban `{ban}` also applies to the admin API, so only an owner may set or change it")]
    AdministratorBan { ban: Name },
    #[error(
        "only an owner may add, change or remove the AS2 settings of partner `{partner}`, or move them to or from a \
         tenant"
    )]
    As2ByOperator { partner: Name },
    #[error("only an owner can change the legal holds of partner `{partner}`, or shorten its `archive_period`")]
    HoldByOperator { partner: Name },
    #[error(
        "only an owner can change the `outgoing_folder` of partner `{partner}`, because it decides which steps and releases apply"
    )]
    OutgoingFolderByOperator { partner: Name },
    #[error("a session cannot change its own second factor this way")]
    #[hint("use your profile in the console, or `argosy login --enroll-totp`")]
    OwnSecondFactor,
    #[error("`{kind}` objects belong to the whole cluster, so an administrator of tenants cannot change them")]
    ClosedToTenants { kind: Kind },
    #[error("{key} must belong to one of your tenants")]
    #[hint("set its `tenant`")]
    OtherTenant { key: ObjectKey },
    #[error("the name of {key} must have the form `{tenant}.NAME`")]
    #[hint("name it `{}`", with_prefix(tenant, key.name.as_str()))]
    NameOutsideTenant { key: ObjectKey, tenant: Name },
    #[error("to choose the AS2 names of a partner, ours must have the form `{tenant}.NAME`")]
    #[hint(
        "set `local_name` to `{}`, or have an owner set both names",
        with_prefix(tenant, local_name)
    )]
    As2NameOutsideTenant { local_name: String, tenant: Name },
    #[error("this change needs the approval of a second administrator")]
    #[hint("give a reason to request it")]
    ReasonRequired,
    #[error("you cannot approve your own request")]
    #[hint("ask another administrator")]
    OwnRequest,
    #[error(
        "you cannot approve a request of {requester}, because one of you has issued the other's credential, or one \
         person has issued both"
    )]
    #[hint("ask another administrator; a new password does not help while approval is on")]
    RelatedApprover { requester: String },
    #[error("a credential or key of {key} has been revoked, and only an owner may restore it")]
    #[hint("use a new one")]
    RevivalByOperator { key: ObjectKey },
    #[error("only nodes may report account usage")]
    UsageReportByNonNode,
    #[error("only owners may pause and resume jobs, and only nodes may change their leases and state")]
    OperationalChange,
    #[error("{actor} may not change the locks or web sessions of accounts")]
    EphemeralByViewer { actor: String },
    #[error("account `{account}` may change only its own locks and web sessions, and nothing else in the same change")]
    EphemeralOfOthers { account: Name },
    #[error("account `{account}` may change only its own password, keys and tokens")]
    NotSelfService { account: Name },
    #[error("account `{account}` may not change its own {}", credential.as_str())]
    CredentialLocked { account: Name, credential: CredentialKind },
    #[error("account `{account}` would have too many keys or tokens")]
    TooManyCredentials { account: Name },
}

/// Returns what to suggest to an administrator of `tenant` instead of `name`.
fn with_prefix(tenant: &Name, name: &str) -> String {
    let rest = match name.split_once('.') {
        Some((first, rest)) if first.eq_ignore_ascii_case(tenant.as_str()) => rest,
        _ => name,
    };
    let rest = if rest.is_empty() { "NAME" } else { rest };
    format!("{tenant}.{rest}")
}

/// A catalog-wide rule or limit that a command would violate.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Violation {
    #[error("{steps} changes in one transaction exceed the limit of {MAX_TRANSACTION_STEPS}")]
    TooManySteps { steps: usize },
    #[error("a usage report must not contain more than {MAX_USAGE_REPORT_ACCOUNTS} accounts")]
    UsageReportTooLarge,
    #[error("the change was planned from an outdated configuration")]
    Outdated,
    #[error("a transaction must not contain more than {MAX_EPHEMERAL_OPS} changes to locks or web sessions")]
    TooManyEphemeralOps,
    #[error("a change to the state of a job is too large")]
    JobStateTooLarge,
    #[error("the file has just been changed")]
    FileRecordChanged,
    #[error("too many files are in flight")]
    TooManyFileRecords,
    #[error("{key} appears twice in one transaction")]
    DuplicateKey { key: ObjectKey },
    #[error("only one {kind} object can exist, and it must be named `{}`", kind.metadata().singleton.unwrap_or_default())]
    SingletonName { kind: Kind },
    #[error("{key} would inherit from more than {MAX_INHERITED} groups")]
    #[hint("remove some of them")]
    InheritsTooMany { key: ObjectKey },
    #[error("account `{account}` would inherit from more than {MAX_INHERITED} groups and be denied all access")]
    #[hint("remove some from the account or from this object")]
    MemberInheritsTooMany { account: Name },
    #[error("{key} would inherit from itself through `{through}`")]
    #[hint("break the cycle")]
    InheritanceCycle { key: ObjectKey, through: Name },
    #[error("services `{first}` and `{second}` both use port {port}")]
    PortConflict { first: Name, second: Name, port: u16 },
    #[error("storage `{inner}` is inside storage `{outer}`")]
    #[hint("choose prefixes of which neither contains the other")]
    NestedStorages { outer: Name, inner: Name },
    #[error("files may need storage key `{key}`, so it cannot be deleted")]
    #[hint("use `argosy storage key destroy`")]
    KeyNotDestroyed { key: Name },
    #[error("the encryption of storage `{storage}` cannot be turned off")]
    #[hint("keep `encryption.enabled`, or move the files to another storage with a transfer")]
    EncryptionDisabled { storage: Name },
    #[error("storage `{storage}` may hold files that are encrypted with storage key `{key}`")]
    #[hint("set `encryption.enabled`, or destroy that key first")]
    EncryptedLocation { storage: Name, key: Name },
    #[error("storages `{storage}` and `{other}` have files in common, which an encrypted storage must not")]
    #[hint("mount folders of one storage instead")]
    EncryptedOverlap { storage: Name, other: Name },
    #[error("the files of remote storage `{storage}` cannot be rewritten safely")]
    #[hint("create a new encrypted storage, and move them there with a transfer")]
    RemoteMigration { storage: Name },
    #[error("cannot move storage `{0}`: {1}")]
    #[hint(transparent)]
    CannotMove(Name, MoveRefusal),
    #[error(
        "storage `{storage}` is being moved to `{target}`, so both must stay where they are, and nothing may use `{target}`"
    )]
    #[hint("wait for the move, or cancel it with `argosy storage move {storage} --cancel`")]
    StorageMoving { storage: Name, target: Name },
    #[error(
        "backup schedule `{schedule}` would write to the encrypted storage `{storage}`, which cannot be read \
         without a backup"
    )]
    #[hint("give the schedule a storage without encryption (backups have their own)")]
    BackupsEncrypted { schedule: Name, storage: Name },
    #[error("service `{service}` has no certificate")]
    #[hint("add one to `tls.certificates`, or disable the service")]
    NoCertificate { service: Name },
    #[error("service `{service}` would use certificate `{certificate}`, which is not signed yet")]
    #[hint("add its chain first")]
    UnsignedCertificate { service: Name, certificate: Name },
    #[error("service `{service}` cannot trust authority `{authority}` here")]
    #[hint("an authority of type `{}` is required", needed.as_str())]
    WrongAuthorityKind {
        service: Name,
        authority: Name,
        needed: AuthorityKind,
    },
    #[error("users of the identity providers `{first}` and `{second}` could get the same folder through `{folder}`")]
    #[hint("give each provider its own folders, such as `/{second}/{{username}}`")]
    SharedFolderTemplate { first: Name, second: Name, folder: String },
    #[error("{key} would have access to the quarantine of scanner `{scanner}`")]
    #[hint("use a quarantine folder outside all mounts, ideally on its own storage")]
    QuarantineMounted { scanner: Name, key: ObjectKey },
    #[error("{key} would have access to the backups of schedule `{schedule}`")]
    #[hint("use a folder outside all mounts")]
    BackupsMounted { schedule: Name, key: ObjectKey },
    #[error("the home of account `{outer}` would contain the home of {inner}")]
    #[hint("choose another folder, or set `allow_nested_homes` on account `{outer}`")]
    NestedHomes { outer: Name, inner: ObjectKey },
    #[error(
        "the change to {key} must wait, because the files of a deleted partner or account are still being moved or deleted"
    )]
    #[hint("try again in a moment; `argosy partner deleted` shows the state")]
    RemovalPending { key: ObjectKey },
    #[error("{key} would reach {folder}, which may still have the files of a deleted partner or account")]
    #[hint("choose another folder, or empty this one and release it with `argosy partner purge`")]
    FolderWithheld { key: ObjectKey, folder: StoragePath },
    #[error("the files cannot be moved back to {folder}, because {by} uses that folder now")]
    #[hint("first delete that object, or give it another folder")]
    RestoredFolderTaken { folder: StoragePath, by: ObjectKey },
    #[error("partner `{partner}` has a legal hold, so it cannot be deleted")]
    #[hint("disable it instead, or lift the hold with `argosy partner hold lift`")]
    LegalHold { partner: Name },
    #[error("no files of that deleted partner or account are kept")]
    #[hint("`argosy partner deleted` lists those that are")]
    NoKeptFiles,
    #[error("the files of {max} deleted partners and accounts are kept, which is the limit")]
    #[hint("delete some with `argosy partner purge`")]
    TooManyRemovals { max: usize },
    #[error("the change would restore a revoked credential or key of {key}")]
    #[hint("leave it out, or name the object with `--revive {}/{}` (`revive` in the API)", key.kind, key.name)]
    RevokedCredential { key: ObjectKey },
    #[error("the change would enable {key}, extend its shortened expiry, or restore other access that it has lost")]
    #[hint(
        "if that is intended, pass `--revive {}/{}` (`revive` in the API), or first make that change with `enable`, \
         `set` or the console",
        key.kind,
        key.name
    )]
    RevokedAccess { key: ObjectKey },
    #[error("{key} would get a credential or key that belonged to a deleted object of the same name")]
    #[hint("leave it out, or delete the new object first")]
    CredentialOfPredecessor { key: ObjectKey },
    #[error("the name of {key} can be mistaken for `{other}`")]
    #[hint("choose another name")]
    ConfusableName { key: ObjectKey, other: Name },
    #[error("scanner `{scanner}` cannot keep its quarantine on storage `{storage}`, which is read-only")]
    QuarantineReadOnly { scanner: Name, storage: Name },
    #[error("transfer `{transfer}` would {}", if transfer == through {
         format!("take its own files again from `{folder}`")
    } else {
         format!("get its own files back, because transfer `{through}` writes them to `{folder}`")
    })]
    #[hint("use folders that do not overlap")]
    TransferLoop {
        transfer: Name,
        through: Name,
        folder: String,
    },
    #[error("transfer `{transfer}` would write or delete files on storage `{storage}`, which is read-only")]
    TransferReadOnly { transfer: Name, storage: Name },
    #[error("transfer `{transfer}` sets `{option}` for storage `{storage}`, on which it has no effect")]
    #[hint("remove the option from that destination")]
    UnsupportedDestinationOption {
        transfer: Name,
        storage: Name,
        option: String,
    },
    #[error(
        "transfer `{transfer}` has no place for its default archive, which needs a source or a destination that is \
         not on a remote server, is encrypted if one of them is, and is not on a storage whose root another tenant \
         has"
    )]
    #[hint("name a folder in `archive`, or choose another `after`")]
    NoDefaultArchive { transfer: Name },
    #[error("transfer `{transfer}` signs or decrypts with pgp-key `{key}`, which has no private key")]
    NoPrivatePgpKey { transfer: Name, key: Name },
    #[error("{key} would use {folder}, which is outside tenant `{tenant}`")]
    #[hint("{}", match &allowed[..] {
        [] => "an owner must give the tenant a folder".to_owned(),
        _ => format!("use a folder within {}", Vec::from_iter(allowed.iter().map(ToString::to_string)).join(" or ")),
    })]
    OutsideTenant {
        key: ObjectKey,
        folder: StoragePath,
        tenant: Name,
        allowed: Vec<StoragePath>,
    },
    #[error("{from} refers to {to}, which tenant `{tenant}` does not have")]
    #[hint("create it in the tenant, or have an owner add it to the tenant's `shared` objects")]
    NotShared {
        from: ObjectKey,
        to: ObjectKey,
        tenant: Name,
    },
    #[error("{from} would refer to {to}, which belongs to tenant `{tenant}`")]
    #[hint("remove the reference, or give both the same tenant in one `apply`")]
    RefersIntoTenant {
        from: ObjectKey,
        to: ObjectKey,
        tenant: Name,
    },
    #[error("{key} cannot belong to {partner}, because they are not in the same tenant")]
    #[hint("remove its `partner`; a certificate is in no tenant, but an owner can share it with one")]
    PartnerInOtherTenant { key: ObjectKey, partner: ObjectKey },
    #[error("the folder {folder} of partner `{partner}` would overlap a folder of partner `{other}`")]
    #[hint("choose folders of which neither contains the other")]
    OwnersOverlap {
        partner: Name,
        folder: StoragePath,
        other: Name,
    },
    #[error("files of partner `{sender}` would reach partner `{recipient}` through {key}")]
    #[hint("give each its own folders; if that is intended, name the other partner in `shares_files_with` of one")]
    FilesCross {
        sender: Name,
        recipient: Name,
        key: ObjectKey,
    },
    #[error("account `{account}` would take the files of partner `{former}` to partner `{partner}`")]
    #[hint("create a new account instead; if that is intended, name the other partner in `shares_files_with` of one")]
    AccountOfOtherPartner { account: Name, former: Name, partner: Name },
    #[error("account `{account}` would take the files of a deleted partner to the new partner `{partner}`")]
    #[hint("create a new account instead")]
    AccountOfDeletedPartner { account: Name, partner: Name },
    #[error("the folder {folder} of partner `{partner}` would overlap an earlier folder of partner `{former}`")]
    #[hint("choose another folder; if that is intended, name the other partner in `shares_files_with` of one")]
    FolderOfOtherPartner {
        partner: Name,
        folder: StoragePath,
        former: Name,
    },
    #[error("transfers `{transfer}` and `{other}` belong to different partners, and would take the same files")]
    #[hint(
        "give each its own folder or file names; to send the same files to both, give one transfer two destinations"
    )]
    PartnersCompete { transfer: Name, other: Name },
    #[error("account `{account}` could read the files of transfer `{transfer}` before they are encrypted")]
    #[hint("choose a folder that the partner cannot reach")]
    ClearTextExposed { account: Name, transfer: Name },
    #[error("account `{account}` could read the files of transfer `{transfer}` before they are released")]
    #[hint("choose a source that the partner cannot reach")]
    HeldFilesExposed { account: Name, transfer: Name },
    #[error("transfer `{other}` would deliver to a destination of transfer `{transfer}` without a release")]
    #[hint("choose another folder, or set `require_release` on both")]
    ReleaseBypassed { transfer: Name, other: Name },
    #[error("the partner's quota cannot cover what transfer `{transfer}` unpacks into {folder}, which others use too")]
    #[hint("give the transfer a folder of its own, such as a subfolder with the partner's name")]
    UnpackingFolderShared { transfer: Name, folder: StoragePath },
    #[error("{key} cannot belong to a partner, because it is a folder of the nodes, or holds backups or a quarantine")]
    #[hint("set `partner` only on the partner's own server or bucket")]
    OwnStorageOfPartner { key: ObjectKey },
    #[error("{partner} would have more than {MAX_PARTNER_OBJECTS} objects")]
    #[hint("delete some, or divide them among several partners")]
    TooManyPartnerObjects { partner: ObjectKey },
    #[error("the name of a tenant can have only the letters a to z, digits, `-` and `_`")]
    #[hint("choose a short one such as `finance`, because the names of its objects start with it")]
    TenantName,
    #[error("names that start with `{tenant}.` belong to tenant `{tenant}`, but {key} would use one outside it")]
    #[hint("choose another name, or give the object that tenant in the same change")]
    ReservedName { key: ObjectKey, tenant: Name },
    #[error("{by} lists {key}, which does not exist and which the new tenant could create")]
    #[hint("remove it from that list first")]
    ReservedNameListed { key: ObjectKey, by: ObjectKey },
    #[error("a folder of tenant `{second}` overlaps the folder {folder} of tenant `{first}`")]
    #[hint("choose folders of which neither contains the other")]
    TenantsOverlap {
        first: Name,
        second: Name,
        folder: StoragePath,
    },
    #[error("the files of {key} would be within reach of tenant `{tenant}`")]
    #[hint("keep them in a folder outside all tenants")]
    InTenantFolder { key: ObjectKey, tenant: Name },
    #[error(
        "storage `{storage}` belongs to a tenant, so it must be an SFTP, FTP, SMB, WebDAV or HTTP server, and neither \
         `required` nor `restricted`"
    )]
    #[hint("an owner can give the tenant a folder of any storage")]
    TenantStorage { storage: Name },
    #[error("storage `{storage}` would give its tenant the login or key of storage `{other}`, which is outside it")]
    #[hint("give it a user name and credentials of its own, or give the tenant a folder of a central storage")]
    TenantSharesLogin { storage: Name, other: Name },
    #[error("event handler `{handler}` belongs to a tenant, so its action must be `email` or `webhook`")]
    TenantAction { handler: Name },
    #[error("{key} cannot move into a tenant, because it keeps records of its work outside that tenant")]
    #[hint("delete it, and create a new one in the tenant")]
    MovesRecords { key: ObjectKey },
    #[error("{key} allows private addresses, but tenant `{tenant}` may not reach them")]
    #[hint("an owner can set `allow_private_network` on the tenant")]
    TenantPrivateNetwork { key: ObjectKey, tenant: Name },
    #[error("tenant `{tenant}` has reached its limit of {max} accounts")]
    #[hint("delete some, or have an owner raise `max_accounts`")]
    TooManyTenantAccounts { tenant: Name, max: u32 },
    #[error("tenant `{tenant}` has reached its limit of {MAX_TENANT_OBJECTS} objects besides accounts")]
    #[hint("delete some")]
    TooManyTenantObjects { tenant: Name },
    #[error("tenant `{tenant}` would exceed its budget of {max} {budget}")]
    #[hint("remove what is no longer needed; most budgets grow with the tenant's `max_accounts`")]
    TenantBudget {
        tenant: Name,
        budget: super::Budget,
        max: usize,
    },
    #[error("the cluster has no room for more {budget} of tenants")]
    #[hint("try again when some have expired")]
    ReservedForCluster { budget: super::Budget },
    #[error("{key} would take {bytes} bytes, and an object of a tenant can have {max}")]
    #[hint("shorten its lists and texts")]
    TenantObjectTooLarge { key: ObjectKey, bytes: usize, max: usize },
    #[error("another AS2 partner has the same `local_name` and `partner_name`")]
    #[hint("change one of them")]
    As2NamesTaken,
    #[error("the partners `{partner}` and `{other}` both have the identifier `{identifier}`")]
    #[hint("remove it from one of them; case and the leading zeros of a number make no difference")]
    IdentifierTaken {
        identifier: String,
        partner: Name,
        other: Name,
    },
    #[error(
        "AS2 partner `{partner}` cannot use certificate `{certificate}`, because it needs an RSA key and must not \
         be renewed automatically"
    )]
    #[hint(
        "create one with `argosy certificate create NAME --self-signed --name HOST --algorithm rsa-3072 \
         --auto-renew false`"
    )]
    As2Certificate { certificate: Name, partner: Name },
    #[error(
        "an AS2 partner with `allow_weak_algorithms` or without `require_signature` cannot share a certificate of \
         ours with another"
    )]
    #[hint(
        "create one with `argosy certificate create NAME --self-signed --name HOST --algorithm rsa-3072 \
         --auto-renew false`"
    )]
    As2SharedKey,
    #[error("transfer `{transfer}` sends to partner `{partner}`, which must therefore have AS2 settings")]
    #[hint("give the partner AS2 settings, or the transfer another destination")]
    NoAs2Settings { transfer: Name, partner: Name },
    #[error("the state of the AS2 message has changed in the meantime")]
    As2MessageChanged,
    #[error("you have too many pending change requests")]
    #[hint("withdraw some, or wait for their approval")]
    TooManyChangeRequests,
    #[error("change request {id} does not exist")]
    UnknownChangeRequest { id: u64 },
    #[error("approval cannot be turned on, because no owner could approve the request of another")]
    #[hint("first give two owners a password or token on a node, or map a group of an identity provider to that role")]
    NoApprover,
    #[error("approval cannot be turned on, because another administrator may know the password of {owners}")]
    #[hint("first have them change it, in their profile in the console or with `argosy login --change-password`")]
    IssuedPasswords { owners: String },
    #[error("change request {id} is {state}, so nothing was changed")]
    #[hint("`argosy change-request show {id}` has the details")]
    ChangeRequestClosed { id: u64, state: RequestState },
    #[error("the limit of {MAX_BANS} bans has been reached")]
    #[hint("remove some, or ban whole networks")]
    TooManyBans,
    #[error("the cluster has no room for {key}, except for what is reserved for owners")]
    #[hint("delete objects that are no longer needed, or ask an owner to make the change")]
    ReservedForOwners { key: ObjectKey },
    #[error("the limit of {MAX_JOIN_TOKENS} unused join tokens has been reached")]
    #[hint("revoke some")]
    TooManyJoinTokens,
    #[error("no enabled administrator with the role `owner` would remain")]
    #[hint("create another owner first")]
    LastOwner,
    #[error("the lock owner must not exceed {MAX_LOCK_OWNER_BYTES} bytes")]
    LockOwnerTooLong,
    #[error("the second factor was replaced or removed")]
    TotpReplaced,
    #[error("the code has already been used")]
    TotpCodeUsed,
    #[error("the account has reached its limit of {MAX_SHARES_PER_ACCOUNT} share links")]
    #[hint("revoke some first")]
    TooManyAccountShares,
    #[error("the cluster has too many share links")]
    #[hint("try again when some have expired or been revoked")]
    TooManyShares,
    #[error("the share link does not exist or has been revoked")]
    ShareRevoked,
    #[error("the share link has been used as often as it allows")]
    ShareUsedUp,
    #[error("a lock with this token already exists")]
    DuplicateLock,
    #[error(
        "too many locks (the limit is {MAX_LOCKS_PER_ACCOUNT} per account, fewer with long paths, and {MAX_LOCKS} \
         in total)"
    )]
    #[hint("release some or wait until they expire")]
    TooManyLocks,
    #[error("the lock has expired")]
    LockExpired,
    #[error("too many web sessions have been signed out")]
    #[hint("sign in without a link, or try again later")]
    TooManySignOuts,
    #[error("the link has already been used")]
    LinkUsed,
    #[error("{MAX_REVOKED_SESSIONS_PER_ACCOUNT} web sessions of this account have already been signed out")]
    #[hint("sign in without a link, or try again later")]
    TooManyAccountSignOuts,
}
