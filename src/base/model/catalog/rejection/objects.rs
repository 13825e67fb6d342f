//! The objects and folders that a rejection names.
//!
//! The patterns list every field, so that a new variant or field does not compile until it is classified.

use self::Mention::{Folder, Folders, Object, Path};
use super::{Denial, Rejection, Violation};
use crate::catalog::{Kind, ObjectKey, StoragePath};
use crate::ids::Name;
use crate::path::VirtualPath;

/// A field of a rejection that not every administrator may see.
enum Mention<'a> {
    Object(Kind, &'a mut Name),
    Folder(&'a mut StoragePath),
    Folders(&'a mut Vec<StoragePath>),
    /// A folder that can have placeholders.
    Path(&'a mut String),
}

fn object(key: &mut ObjectKey) -> Mention<'_> {
    Object(key.kind, &mut key.name)
}

impl Rejection {
    /// Returns the objects that the message names, except for hidden ones.
    pub fn objects(&self) -> Vec<ObjectKey> {
        let mut keys = Vec::new();
        for mention in self.clone().mentions() {
            if let Object(kind, name) = mention
                && *name != Name::hidden()
            {
                keys.push(ObjectKey::new(kind, name));
            }
        }
        keys.dedup();
        keys
    }

    /// Returns the rejection with [`Name::hidden`] for each object that is not visible. If there is such an object, the
    /// folders are hidden too, because they may be taken from it.
    #[must_use]
    pub fn redacted(&self, is_visible: &dyn Fn(&ObjectKey) -> bool) -> Self {
        let mut redacted = self.clone();
        if self.objects().iter().all(is_visible) {
            return redacted;
        }
        let hidden_folder = StoragePath::new(&Name::hidden(), &VirtualPath::root());
        for mention in redacted.mentions() {
            match mention {
                Object(kind, name) if is_visible(&ObjectKey::new(kind, name)) => {}
                Object(_, name) => *name = Name::hidden(),
                Folder(folder) => *folder = hidden_folder.clone(),
                Folders(folders) => *folders = vec![hidden_folder.clone()],
                Path(path) => *path = Name::hidden().to_string(),
            }
        }
        if let Self::InUse { by, .. } = &mut redacted {
            // Neither the number nor the position of hidden objects may show.
            by.sort();
            by.dedup();
        }
        redacted
    }

    fn mentions(&mut self) -> Vec<Mention<'_>> {
        match self {
            Self::PreconditionFailed { key, current: _ } => vec![object(key)],
            Self::MissingReference { from, to } => vec![object(from), object(to)],
            Self::InUse { key, by, has_more: _ } => std::iter::once(key).chain(by).map(object).collect(),
            Self::Locked { token: _ } | Self::LeaseLost { job: _ } => Vec::new(),
            Self::Forbidden(denial) => denial.mentions(),
            Self::Invalid(violation) => violation.mentions(),
        }
    }
}

impl Denial {
    fn mentions(&mut self) -> Vec<Mention<'_>> {
        match self {
            Self::ActorDeleted { key }
            | Self::ActorDisabled { key }
            | Self::OtherTenant { key }
            | Self::RevivalByOperator { key } => vec![object(key)],
            Self::NameOutsideTenant { key, tenant } => vec![object(key), Object(Kind::Tenant, tenant)],
            Self::As2NameOutsideTenant { local_name: _, tenant } => vec![Object(Kind::Tenant, tenant)],
            Self::TokenDeleted { token } | Self::TokenRotated { token } | Self::TokenExpired { token } => {
                vec![Object(Kind::ApiToken, token)]
            }
            Self::TokenReassigned { token, administrator } => vec![
                Object(Kind::ApiToken, token),
                Object(Kind::Administrator, administrator),
            ],
            Self::Restricted { key, target } => vec![object(key), object(target)],
            Self::As2ByOperator { partner }
            | Self::HoldByOperator { partner }
            | Self::OutgoingFolderByOperator { partner } => vec![Object(Kind::Partner, partner)],
            Self::AdministratorBan { ban } => vec![Object(Kind::Ban, ban)],
            Self::EphemeralOfOthers { account }
            | Self::NotSelfService { account }
            | Self::CredentialLocked { account, credential: _ }
            | Self::TooManyCredentials { account } => vec![Object(Kind::Account, account)],
            Self::NotAdministrator
            | Self::SessionExpired
            | Self::SignedOut
            | Self::AdministratorChanged
            | Self::SecondFactorChanged
            | Self::NoAdminRole
            | Self::EnrollmentRequired
            | Self::RoleTooLow {
                kind: _,
                needed: _,
                actor: _,
                role: _,
            }
            | Self::OwnSecondFactor
            | Self::ClosedToTenants { kind: _ }
            | Self::ReasonRequired
            | Self::OwnRequest
            | Self::RelatedApprover { requester: _ }
            | Self::UsageReportByNonNode
            | Self::OperationalChange
            | Self::EphemeralByViewer { actor: _ } => Vec::new(),
        }
    }
}

fn as_partner(name: &mut Name) -> Mention<'_> {
    Object(Kind::Partner, name)
}

fn as_service(name: &mut Name) -> Mention<'_> {
    Object(Kind::Service, name)
}

fn as_schedule(name: &mut Name) -> Mention<'_> {
    Object(Kind::BackupSchedule, name)
}

fn as_storage(name: &mut Name) -> Mention<'_> {
    Object(Kind::Storage, name)
}

fn as_tenant(name: &mut Name) -> Mention<'_> {
    Object(Kind::Tenant, name)
}

fn as_transfer(name: &mut Name) -> Mention<'_> {
    Object(Kind::Transfer, name)
}

impl Violation {
    fn mentions(&mut self) -> Vec<Mention<'_>> {
        match self {
            Self::DuplicateKey { key }
            | Self::InheritsTooMany { key }
            | Self::RevokedCredential { key }
            | Self::RevokedAccess { key }
            | Self::CredentialOfPredecessor { key } => vec![object(key)],
            Self::MemberInheritsTooMany { account } => vec![Object(Kind::Account, account)],
            Self::InheritanceCycle { key, through } => vec![object(key), Object(Kind::Group, through)],
            Self::PortConflict { first, second, port: _ } => vec![as_service(first), as_service(second)],
            Self::KeyNotDestroyed { key } => vec![Object(Kind::StorageKey, key)],
            Self::EncryptionDisabled { storage }
            | Self::RemoteMigration { storage }
            | Self::CannotMove(storage, _)
            | Self::TenantStorage { storage } => vec![as_storage(storage)],
            Self::EncryptedLocation { storage, key } => vec![as_storage(storage), Object(Kind::StorageKey, key)],
            Self::EncryptedOverlap { storage, other }
            | Self::TenantSharesLogin { storage, other }
            | Self::StorageMoving { storage, target: other } => vec![as_storage(storage), as_storage(other)],
            Self::NestedStorages { outer, inner } => vec![as_storage(outer), as_storage(inner)],
            Self::BackupsEncrypted { schedule, storage } => vec![as_schedule(schedule), as_storage(storage)],
            Self::NoCertificate { service } => vec![as_service(service)],
            Self::UnsignedCertificate { service, certificate } => {
                vec![as_service(service), Object(Kind::Certificate, certificate)]
            }
            Self::WrongAuthorityKind {
                service,
                authority,
                needed: _,
            } => vec![as_service(service), Object(Kind::Authority, authority)],
            Self::SharedFolderTemplate { first, second, folder } => vec![
                Object(Kind::IdentityProvider, first),
                Object(Kind::IdentityProvider, second),
                Path(folder),
            ],
            Self::QuarantineMounted { scanner, key } => vec![Object(Kind::Scanner, scanner), object(key)],
            Self::BackupsMounted { schedule, key } => vec![Object(Kind::BackupSchedule, schedule), object(key)],
            Self::RemovalPending { key } => vec![object(key)],
            Self::FolderWithheld { key, folder } => vec![object(key), Folder(folder)],
            Self::LegalHold { partner } => vec![as_partner(partner)],
            Self::RestoredFolderTaken { folder, by } => vec![Folder(folder), object(by)],
            Self::NestedHomes { outer, inner } => vec![Object(Kind::Account, outer), object(inner)],
            Self::ConfusableName { key, other } => vec![Object(key.kind, &mut key.name), Object(key.kind, other)],
            Self::QuarantineReadOnly { scanner, storage } => vec![Object(Kind::Scanner, scanner), as_storage(storage)],
            Self::TransferLoop {
                transfer,
                through,
                folder,
            } => vec![as_transfer(transfer), as_transfer(through), Path(folder)],
            Self::TransferReadOnly { transfer, storage }
            | Self::UnsupportedDestinationOption { transfer, storage, .. } => {
                vec![as_transfer(transfer), as_storage(storage)]
            }
            Self::NoDefaultArchive { transfer } => vec![as_transfer(transfer)],
            Self::NoPrivatePgpKey { transfer, key } => vec![as_transfer(transfer), Object(Kind::PgpKey, key)],
            Self::OutsideTenant {
                key,
                folder,
                tenant,
                allowed,
            } => vec![object(key), Folder(folder), as_tenant(tenant), Folders(allowed)],
            Self::NotShared { from, to, tenant } | Self::RefersIntoTenant { from, to, tenant } => {
                vec![object(from), object(to), as_tenant(tenant)]
            }
            Self::TenantsOverlap { first, second, folder } => vec![as_tenant(first), as_tenant(second), Folder(folder)],
            Self::PartnerInOtherTenant { key, partner } => vec![object(key), object(partner)],
            Self::OwnersOverlap { partner, folder, other } => {
                vec![as_partner(partner), Folder(folder), as_partner(other)]
            }
            Self::IdentifierTaken {
                identifier: _,
                partner,
                other,
            } => vec![as_partner(partner), as_partner(other)],
            Self::FilesCross { sender, recipient, key } => vec![as_partner(sender), as_partner(recipient), object(key)],
            Self::AccountOfOtherPartner {
                account,
                former,
                partner,
            } => vec![Object(Kind::Account, account), as_partner(former), as_partner(partner)],
            Self::AccountOfDeletedPartner { account, partner } => {
                vec![Object(Kind::Account, account), as_partner(partner)]
            }
            Self::FolderOfOtherPartner {
                partner,
                folder,
                former,
            } => vec![as_partner(partner), Folder(folder), as_partner(former)],
            Self::PartnersCompete { transfer, other } | Self::ReleaseBypassed { transfer, other } => {
                vec![as_transfer(transfer), as_transfer(other)]
            }
            Self::ClearTextExposed { account, transfer } | Self::HeldFilesExposed { account, transfer } => {
                vec![Object(Kind::Account, account), as_transfer(transfer)]
            }
            Self::UnpackingFolderShared { transfer, folder } => vec![as_transfer(transfer), Folder(folder)],
            Self::OwnStorageOfPartner { key } | Self::TooManyPartnerObjects { partner: key } => vec![object(key)],
            Self::ReservedNameListed { key, by } => vec![object(key), object(by)],
            Self::ReservedName { key, tenant }
            | Self::InTenantFolder { key, tenant }
            | Self::TenantPrivateNetwork { key, tenant } => vec![object(key), as_tenant(tenant)],
            Self::MovesRecords { key } | Self::ReservedForOwners { key } => vec![object(key)],
            Self::TenantAction { handler } => vec![Object(Kind::EventHandler, handler)],
            Self::TenantBudget { tenant, .. } => vec![as_tenant(tenant)],
            Self::TenantObjectTooLarge { key, bytes: _, max: _ } => vec![object(key)],
            Self::TooManyTenantAccounts { tenant, max: _ } | Self::TooManyTenantObjects { tenant } => {
                vec![as_tenant(tenant)]
            }
            Self::NoAs2Settings { transfer, partner } => vec![as_transfer(transfer), as_partner(partner)],
            Self::As2Certificate { certificate, partner } => {
                vec![Object(Kind::Certificate, certificate), as_partner(partner)]
            }
            Self::TooManySteps { steps: _ }
            | Self::UsageReportTooLarge
            | Self::Outdated
            | Self::TooManyEphemeralOps
            | Self::JobStateTooLarge
            | Self::FileRecordChanged
            | Self::TooManyFileRecords
            | Self::SingletonName { kind: _ }
            | Self::TenantName
            | Self::As2NamesTaken
            | Self::As2SharedKey
            | Self::As2MessageChanged
            | Self::TooManyChangeRequests
            | Self::UnknownChangeRequest { id: _ }
            | Self::NoApprover
            | Self::IssuedPasswords { owners: _ }
            | Self::ChangeRequestClosed { id: _, state: _ }
            | Self::NoKeptFiles
            | Self::TooManyRemovals { max: _ }
            | Self::TooManyBans
            | Self::TooManyJoinTokens
            | Self::LastOwner
            | Self::LockOwnerTooLong
            | Self::TotpReplaced
            | Self::TotpCodeUsed
            | Self::TooManyAccountShares
            | Self::TooManyShares
            | Self::ReservedForCluster { budget: _ }
            | Self::ShareRevoked
            | Self::ShareUsedUp
            | Self::DuplicateLock
            | Self::TooManyLocks
            | Self::LockExpired
            | Self::TooManySignOuts
            | Self::LinkUsed
            | Self::TooManyAccountSignOuts => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redaction_hides_foreign_objects_and_their_folders() {
        let name = |text: &str| Name::parse(text).unwrap();
        let key = |kind, text: &str| ObjectKey::new(kind, &name(text));
        let folder = StoragePath::new(&name("secret"), &VirtualPath::parse(b"/secret").unwrap());
        // An own group with the same name must not reveal a foreign account, nor must a backtick in a name.
        let is_visible = |key: &ObjectKey| key.kind == Kind::Group || key.name.as_str() == "own`";
        let rejections: [Rejection; 6] = [
            Rejection::InUse {
                key: key(Kind::Storage, "own`"),
                by: vec![key(Kind::Account, "secret")],
                has_more: false,
            },
            Denial::Restricted {
                key: key(Kind::Account, "own`"),
                target: key(Kind::Storage, "secret"),
            }
            .into(),
            Violation::ConfusableName {
                key: key(Kind::Account, "own`"),
                other: name("secret"),
            }
            .into(),
            Violation::NestedHomes {
                outer: name("secret"),
                inner: key(Kind::Account, "own`"),
            }
            .into(),
            Violation::TransferLoop {
                transfer: name("own`"),
                through: name("secret"),
                folder: folder.to_string(),
            }
            .into(),
            Violation::OutsideTenant {
                key: key(Kind::Account, "own`"),
                folder: folder.clone(),
                tenant: name("secret"),
                allowed: vec![folder],
            }
            .into(),
        ];
        for rejection in rejections {
            assert_eq!(rejection.redacted(&|_| true), rejection);
            assert_eq!(rejection.objects().len(), 2, "{rejection}");
            let redacted = rejection.redacted(&is_visible);
            assert_eq!(redacted.objects().len(), 1, "{redacted}");
            let text = redacted.to_string();
            assert!(text.contains("own`") && !text.contains("secret"), "{text}");
        }
    }
}
