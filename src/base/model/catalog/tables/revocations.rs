//! The credentials, keys and other access that each object has lost, so that no earlier state restores them unnoticed.
//!
//! Records are kept by name and outlast their object. The same key on an object of another name is not affected.

use std::collections::BTreeSet;
use std::sync::Arc;

use argosy_state_machine::{Change, CodecError};
use argosy_util::crypto::short_hash;
use serde::{Deserialize, Serialize};

use super::{Row, Table};
use crate::catalog::{Authority, Kind, ObjectId, ObjectKey, PasswordHash, Rotatable, Spec, TotpOwner, View};
use crate::clock::UnixMillis;

/// Maximum number of records of one name.
const MAX_RECORDS_PER_NAME: usize = 256;
/// Maximum number of records of all names.
const MAX_RECORDS: usize = 500_000;
/// Number of records that are dropped at the limit, so that the table is rarely scanned.
const EVICTION_BATCH_SIZE: usize = 5_000;
/// Number of password hashes that are kept for each name and [`Revoker`].
const MAX_PASSWORD_HASHES: usize = 3;

/// Identifies a credential or key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CredentialDigest(#[serde(with = "hex")] [u8; 8]);

impl CredentialDigest {
    /// Returns the digest of the record that says that an expiry was shortened.
    pub fn of_lifetime() -> Self {
        Self::of("lifetime")
    }

    fn of(value: impl AsRef<[u8]>) -> Self {
        Self(short_hash(value.as_ref()).to_be_bytes())
    }
}

/// Who has removed a credential. At a limit, the records of the lowest rank are dropped first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Revoker {
    /// An account for itself, or a task of a node.
    Routine,
    /// An account that has replaced the password that an administrator or a file had assigned to it.
    Assignee,
    /// An administrator who is not an owner.
    Operator,
    /// An owner.
    Owner,
}

/// A credential or key that was removed, replaced, or deleted with its object. It may also be an entry of
/// [`Spec::trust_digests`], or [`CredentialDigest::of_lifetime`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revoked {
    /// Identifies it.
    pub digest: CredentialDigest,
    /// The object that it belonged to; see [`View::credential_holder`].
    pub holder: Option<ObjectId>,
    /// Who has removed it.
    pub by: Revoker,
    /// The hash of a recent password, by which its plaintext is recognized.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<PasswordHash>,
}

/// The records of one name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Records {
    /// The revision of the last change to them.
    revision: u64,
    /// Oldest first.
    revoked: Vec<Revoked>,
    /// Whether routine changes have displaced records, so that any credential may be a revoked one.
    has_overflowed: bool,
}

impl Row for Records {
    type Key = ObjectKey;
    const PREFIX: &str = "revoked/";
}

/// The records of all names. Cloning is cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Revocations {
    table: Table<Records, Arc<Records>>,
    count: usize,
}

impl Revocations {
    /// Returns the records of the objects that have had the name `key`, oldest first.
    pub fn of(&self, key: &ObjectKey) -> &[Revoked] {
        self.table.get(key).map_or(&[], |records| records.revoked.as_slice())
    }

    /// Iterates over the records of all names.
    pub fn all(&self) -> impl Iterator<Item = (&ObjectKey, &[Revoked])> {
        self.table
            .iter()
            .map(|(key, records)| (key, records.revoked.as_slice()))
    }

    /// Returns the revision of the last change to those records.
    pub fn revision_of(&self, key: &ObjectKey) -> Option<u64> {
        self.table.get(key).map(|records| records.revision)
    }

    /// Returns whether the user of `key` has chosen its current password, which follows from who replaced the last one.
    pub fn has_self_chosen_password(&self, key: &ObjectKey) -> bool {
        let last = self.of(key).iter().rfind(|record| record.password.is_some());
        last.is_some_and(|record| record.by <= Revoker::Assignee)
    }

    fn has_overflowed(&self, key: &ObjectKey) -> bool {
        self.table.get(key).is_some_and(|records| records.has_overflowed)
    }

    /// Replaces the records of `key` with as many of `revoked` as fit, and appends the changed rows to `changes`.
    pub fn set(&mut self, key: &ObjectKey, mut revoked: Vec<Revoked>, revision: u64, changes: &mut Vec<Change>) {
        let mut has_overflowed = self.has_overflowed(key);
        while revoked.len() > MAX_RECORDS_PER_NAME {
            let lowest = revoked.iter().enumerate().min_by_key(|(_, record)| record.by);
            let index = lowest.map_or(0, |(index, _)| index);
            let dropped = revoked.remove(index);
            has_overflowed |= dropped.by <= Revoker::Assignee;
        }

        for rank in [Revoker::Routine, Revoker::Assignee, Revoker::Operator, Revoker::Owner] {
            let newest_first = revoked.iter_mut().rev();
            let passwords = newest_first.filter(|record| record.by == rank && record.password.is_some());
            for record in passwords.skip(MAX_PASSWORD_HASHES) {
                record.password = None;
            }
        }

        self.count = self.count - self.of(key).len() + revoked.len();
        changes.push(if revoked.is_empty() {
            self.table.delete(key)
        } else {
            let records = Records {
                revision,
                revoked,
                has_overflowed,
            };
            self.table.put(key.clone(), records)
        });

        if self.count > MAX_RECORDS {
            self.evict(changes);
        }
    }

    /// Drops the oldest rows of the lowest rank.
    fn evict(&mut self, changes: &mut Vec<Change>) {
        let table = self.table.clone();
        let mut rows = Vec::from_iter(table.iter());
        rows.sort_by_cached_key(|(_, records)| {
            let rank = records.revoked.iter().map(|record| record.by).max();
            (rank, records.revision)
        });

        for (key, records) in rows {
            if self.count <= MAX_RECORDS - EVICTION_BATCH_SIZE {
                break;
            }
            self.count -= records.revoked.len();
            changes.push(self.table.delete(key));
        }
    }

    /// Loads a stored row. Returns `false` if it belongs to another table.
    pub fn restore(&mut self, key: &[u8], row: &[u8]) -> Result<bool, CodecError> {
        let Some((key, records)) = Records::decode(key, row)? else {
            return Ok(false);
        };

        self.count += records.revoked.len();
        self.table.put(key, records);
        Ok(true)
    }
}

impl PasswordHash {
    /// Returns the digest that this hash has among [`Spec::credential_digests`].
    pub fn credential_digest(&self) -> CredentialDigest {
        CredentialDigest::of(&self.0)
    }
}

impl Spec {
    /// Returns the password hash of an account or an administrator.
    pub fn password_hash(&self) -> Option<&PasswordHash> {
        match self {
            Self::Account(account) => account.password.as_ref(),
            Self::Administrator(administrator) => administrator.password.as_ref(),
            _ => None,
        }
    }

    /// Identifies the credentials and keys in the spec. Sealed secrets need no code here.
    ///
    /// Invitations and temporary credentials are left out, because neither a file nor a rollback can set them.
    pub fn credential_digests(&self) -> BTreeSet<CredentialDigest> {
        let mut digests = BTreeSet::from_iter(self.password_hash().map(PasswordHash::credential_digest));
        let mut add = |value: &[u8]| {
            digests.insert(CredentialDigest::of(value));
        };

        match self {
            Self::Account(account) => {
                account.keys.iter().for_each(|key| add(key.key.as_bytes()));
                account.tokens.iter().for_each(|token| add(&token.secret_hash));
                for rule in &account.certificates {
                    add(&serde_json::to_vec(rule).unwrap_or_default());
                }
            }
            Self::ApiToken(token) => add(&token.secret_hash),
            Self::Totp(totp) => add(&totp.id.0),
            Self::Authority(authority) => {
                authority.keys.iter().for_each(|key| add(key.as_bytes()));
                authority.certificates.iter().for_each(|anchor| add(anchor.der()));
            }
            Self::HostKey(key) => key.versions().iter().for_each(|key| add(key.public_key.as_bytes())),
            Self::PgpKey(key) => key.versions().iter().for_each(|key| add(key.fingerprint.as_bytes())),
            Self::Certificate(certificate) => {
                for version in certificate.versions() {
                    version.issued.iter().for_each(|issued| add(&issued.key.public));
                }
            }
            Self::Storage(storage) => {
                for pin in storage.sftp().into_iter().flat_map(|sftp| &sftp.host_keys) {
                    add(pin.as_bytes());
                }
            }
            Self::Partner(partner) => {
                let bundle = partner.as2.as_ref().and_then(|as2| as2.partner_certificates.as_deref());
                pem_bodies(bundle.unwrap_or_default()).for_each(|body| add(body.as_bytes()));
            }
            _ => {}
        }

        // Accounts and bans are numerous and have no sealed secrets. Storage keys have their own rules.
        if !matches!(self.kind(), Kind::Account | Kind::Ban | Kind::StorageKey) {
            for (_, secret) in self.secrets() {
                add(&secret.version.to_be_bytes());
            }
        }

        digests
    }

    /// Returns the spec of an account, administrator or API token without the `revoked` credentials, or `None` if it is one.
    pub fn without_credentials(mut self, revoked: &BTreeSet<CredentialDigest>) -> Option<Self> {
        let stays = |value: &[u8]| !revoked.contains(&CredentialDigest::of(value));
        let is_revoked = |password: &mut PasswordHash| revoked.contains(&password.credential_digest());

        match &mut self {
            Self::Account(account) => {
                account.password.take_if(is_revoked);
                account.keys.retain(|key| stays(key.key.as_bytes()));
                account.prune_self_added();
                account.tokens.retain(|token| stays(&token.secret_hash));
                account
                    .certificates
                    .retain(|rule| stays(&serde_json::to_vec(rule).unwrap_or_default()));
            }
            Self::Administrator(administrator) => drop(administrator.password.take_if(is_revoked)),
            Self::ApiToken(token) if !stays(&token.secret_hash) => return None,
            _ => {}
        }
        Some(self)
    }

    /// Identifies the SSH principals of an account, and the authorities that a service trusts.
    pub fn trust_digests(&self) -> BTreeSet<CredentialDigest> {
        let digest = |list: &str, entry: &str| CredentialDigest::of(format!("{list}/{entry}"));

        match self {
            Self::Account(account) => account
                .principals
                .iter()
                .map(|name| digest("principal", name))
                .collect(),
            Self::Service(service) => {
                let ssh = service
                    .user_authorities
                    .iter()
                    .map(|ca| digest("ssh", ca.name().as_str()));
                let tls = service
                    .tls
                    .authorities
                    .iter()
                    .map(|ca| digest("tls", ca.name().as_str()));
                ssh.chain(tls).collect()
            }
            _ => BTreeSet::new(),
        }
    }

    /// Returns whether this account or API token expires later than `other`.
    pub fn outlasts(&self, other: &Self) -> bool {
        let end = |spec: &Self| {
            let expiry = match spec {
                Self::Account(account) => account.expires_at,
                Self::ApiToken(token) => token.expires_at,
                _ => None,
            };
            expiry.unwrap_or(UnixMillis(i64::MAX))
        };

        end(self) > end(other)
    }

    /// Returns whether the spec is of a kind that admits logins, and is disabled.
    pub(crate) fn has_logins_disabled(&self) -> bool {
        match self {
            Self::Account(account) => !account.enabled,
            Self::Administrator(administrator) => !administrator.enabled,
            Self::Gateway(gateway) => !gateway.enabled,
            Self::IdentityProvider(provider) => !provider.enabled,
            Self::Partner(partner) => !partner.enabled,
            _ => false,
        }
    }

    /// Returns whether `next` withdraws a revocation that this spec itself states.
    fn has_revocation_missing_in(&self, next: &Self) -> bool {
        match (self, next) {
            (Self::Authority(old), Self::Authority(new)) => !revokes_at_least(new, old),
            (Self::PgpKey(old), Self::PgpKey(new)) => old.fingerprint == new.fingerprint && old.revoked && !new.revoked,
            _ => false,
        }
    }
}

/// Iterates over the base64 text of each PEM block (RFC 7468), without whitespace.
fn pem_bodies(bundle: &str) -> impl Iterator<Item = String> {
    let bodies = bundle.split("-----").skip(2).step_by(4);
    bodies.map(|body| body.split_whitespace().collect())
}

fn revokes_at_least(new: &Authority, old: &Authority) -> bool {
    fn includes<T: Ord>(new: &[T], old: &[T]) -> bool {
        BTreeSet::from_iter(new).is_superset(&BTreeSet::from_iter(old))
    }

    includes(&new.revoked_serials, &old.revoked_serials)
        && includes(&new.revoked_ids, &old.revoked_ids)
        && includes(&new.revoked_keys, &old.revoked_keys)
}

impl View {
    /// Returns the ID of the object that the credentials in `spec` belong to, if it exists. That is the user for an API
    /// token or a second factor, and otherwise the object `key` itself.
    pub fn credential_holder(&self, key: &ObjectKey, spec: &Spec) -> Option<ObjectId> {
        match spec {
            Spec::ApiToken(token) => self.id_of(&ObjectKey::new(Kind::Administrator, token.administrator.name())),
            Spec::Totp(_) => self.id_of(&TotpOwner::parse(key.name.as_str())?.parent()),
            _ => self.id_of(key),
        }
    }

    /// Returns the former holders of the revoked credentials that would be valid again if `key` had `spec`.
    pub fn revived_holders(&self, key: &ObjectKey, spec: &Spec) -> BTreeSet<Option<ObjectId>> {
        let mut holders = BTreeSet::new();

        // A credential that is set again loses its record, so none of the current ones has one.
        let revoked = self.operational.revocations.of(key);
        if !revoked.is_empty() {
            let digests = spec.credential_digests();
            let returning = revoked.iter().filter(|record| digests.contains(&record.digest));
            holders.extend(returning.map(|record| record.holder));
        }

        if matches!(key.kind, Kind::Authority | Kind::PgpKey)
            && let Some(current) = self.object(key)
            && current.spec.has_revocation_missing_in(spec)
        {
            holders.insert(Some(current.id));
        }

        holders
    }

    /// Returns whether giving `key` this `spec` would enable it, extend an expiry that was shortened, or restore an SSH
    /// principal or a trusted authority.
    ///
    /// If an account has displaced records with its own changes, every credential that it does not have now counts too.
    pub fn restores_access(&self, key: &ObjectKey, spec: &Spec) -> bool {
        let revocations = &self.operational.revocations;
        let is_revoked = |digest: CredentialDigest| revocations.of(key).iter().any(|record| record.digest == digest);
        let current = self.object(key).map(|object| object.spec);

        if let Some(current) = &current {
            let is_enabled_again = current.has_logins_disabled() && !spec.has_logins_disabled();
            let is_extended_again = spec.outlasts(current) && is_revoked(CredentialDigest::of_lifetime());
            if is_enabled_again || is_extended_again {
                return true;
            }
        }

        if revocations.has_overflowed(key) {
            let held = current.as_ref().map(Spec::credential_digests).unwrap_or_default();
            if !spec.credential_digests().is_subset(&held) {
                return true;
            }
        }

        spec.trust_digests().into_iter().any(is_revoked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::Account;
    use crate::ids::Name;

    #[test]
    fn routine_changes_do_not_displace_a_revocation() {
        let key = ObjectKey::new(Kind::Account, &Name::parse("acme").unwrap());
        let record = |number: usize, by| Revoked {
            digest: CredentialDigest::of(number.to_string()),
            holder: None,
            by,
            password: Some(PasswordHash(number.to_string())),
        };
        let protected = [record(0, Revoker::Operator), record(1, Revoker::Assignee)];
        let mut records = protected.to_vec();
        records.extend((2..2 * MAX_RECORDS_PER_NAME).map(|number| record(number, Revoker::Routine)));

        let mut revocations = Revocations::default();
        revocations.set(&key, records, 1, &mut Vec::new());

        let kept = revocations.of(&key);
        assert_eq!(kept.len(), MAX_RECORDS_PER_NAME);
        assert_eq!(kept[..2], protected);
        let hashes = kept.iter().filter(|record| record.password.is_some());
        assert_eq!(hashes.count(), protected.len() + MAX_PASSWORD_HASHES);

        // The displaced records may be of any credential.
        let mut view = View::default();
        view.operational.revocations = revocations;
        let account = Account {
            password: Some(PasswordHash("2".to_owned())),
            ..Account::default()
        };
        assert!(view.restores_access(&key, &account.into()));
        assert!(!view.restores_access(&key, &Account::default().into()));
    }
}
