//! Compact storage for the accounts of a view.
//!
//! There can be very many accounts, of which few are in use. Each is therefore stored as its encoded row, whose bytes
//! the cluster crate has in memory anyway, and is decoded on demand. Recently used accounts are cached in decoded form.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Bound;
use std::sync::atomic::{AtomicUsize, Ordering as AtomicOrdering};
use std::sync::{Arc, OnceLock};

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use memchr::memmem::Finder;
use parking_lot::RwLock;

use super::folders::{FolderIndex, FolderUse};
use super::labels::{Label, LabelIndex, skeleton_hash};
use super::limits::{ACCOUNT_CACHE_CAPACITY, ACCOUNT_CACHE_WAYS};
use super::view::{Changed, ObjectStore};
use super::{Account, Kind, Object, ObjectId, ObjectKey, Resource, Spec, TenantSet, codec};
use crate::ids::{Name, skeleton};
use crate::path::fold_case;

/// All accounts, indexed by name. Cloning is O(1).
#[derive(Clone, Default)]
pub struct Accounts {
    /// Maps each encoded account to its revision.
    rows: OrdMap<AccountRow, u64>,
    /// The part of `rows` that belongs to each tenant.
    by_tenant: OrdMap<Name, OrdMap<AccountRow, u64>>,
    /// The size of the other rows.
    central_bytes: usize,
    /// The accounts of partners, by partner and by group. The others have no labels, to save memory.
    of_partners: LabelIndex,
    /// The case-folded form of each name that differs from it, with the number of such names.
    folded: OrdMap<Vec<u8>, usize>,
    /// The accounts whose home or mounts have a quota.
    with_quotas: OrdSet<Name>,
    /// The homes and mounts.
    folders: FolderIndex,
    /// A hash of the [`skeleton`] of each name.
    skeletons: Index<u32>,
    /// Shared by all views that are derived from one another.
    cache: Arc<AccountCache>,
}

/// Names by a key that is not unique. `None` occurs only as the start of a range.
type Index<K> = OrdSet<(K, Option<Name>)>;

/// Returns the labels of `account` in [`Accounts::of_partners`].
fn partner_labels(account: &Account) -> Vec<Label> {
    let Some(partner) = account.partner.as_deref() else {
        return Vec::new();
    };

    let groups = account.groups.iter().map(|group| ObjectKey::new(Kind::Group, group));
    let mut labels = Vec::from_iter(groups.map(Label::RefersTo));
    labels.push(Label::Partner(partner.clone()));
    labels
}

impl Accounts {
    /// Returns the account `name`. A cache miss costs a few microseconds for decoding.
    pub fn get(&self, name: &(impl Borrow<str> + ?Sized)) -> Option<Arc<Object<Account>>> {
        let (row, _) = self.rows.get_key_value(name_bytes(name))?;
        self.cache.get(row)
    }

    /// Returns the revision of the last change to the account `name`.
    pub fn revision_of(&self, name: &Name) -> Option<u64> {
        self.rows.get(name_bytes(name)).copied()
    }

    /// Returns whether the account `name` exists.
    pub fn contains_key(&self, name: &Name) -> bool {
        self.revision_of(name).is_some()
    }

    /// Returns whether the name of an account equals `name` when case is ignored. Takes logarithmic time.
    pub fn contains_ignoring_case(&self, name: &str) -> bool {
        let folded = fold_case(name.as_bytes());
        self.rows.contains_key(folded.as_slice()) || self.folded.contains_key(&folded)
    }

    /// Iterates over the other accounts whose names can be mistaken for `name`.
    pub fn confusable_with<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Name> {
        let hash = skeleton_hash(name);
        let same_hash = self
            .skeletons
            .range((hash, None)..)
            .take_while(move |(other, _)| *other == hash);
        let names = same_hash.filter_map(|(_, other)| other.as_ref());
        names.filter(move |other| other.as_str() != name && skeleton(other.as_str()) == skeleton(name))
    }

    /// Returns the accounts of partners that list `group` themselves, without reading the others.
    pub fn partner_members(&self, group: &Name) -> Vec<Arc<Object<Account>>> {
        let label = Label::RefersTo(ObjectKey::new(Kind::Group, group));
        let names = self.of_partners.names(label);
        names.filter_map(|name| self.get(name)).collect()
    }

    /// Returns the number of accounts of `tenant`.
    pub fn count_in(&self, tenant: &Name) -> usize {
        self.by_tenant.get(tenant).map_or(0, OrdMap::len)
    }

    /// Returns the stored size of the accounts outside tenants.
    pub(super) fn central_bytes(&self) -> usize {
        self.central_bytes
    }

    /// Returns whether the account `name` belongs to `tenant`, without decoding it.
    pub fn belongs_to(&self, name: &Name, tenant: &Name) -> bool {
        self.by_tenant
            .get(tenant)
            .is_some_and(|rows| rows.contains_key(name_bytes(name)))
    }

    /// Returns the accounts of `tenants`, for reading only. Takes constant time for one tenant.
    pub(super) fn of_tenants(&self, tenants: &TenantSet) -> Self {
        let by_tenant: OrdMap<Name, OrdMap<AccountRow, u64>> = tenants
            .iter()
            .filter_map(|tenant| Some((tenant.clone(), self.by_tenant.get(tenant)?.clone())))
            .collect();
        Self {
            rows: OrdMap::unions(by_tenant.values().cloned()),
            by_tenant,
            of_partners: self.of_partners.clone(),
            folders: self.folders.clone(),
            cache: self.cache.clone(),
            ..Self::default()
        }
    }

    /// Removes the current folders, partner and tenant of the account `name` from their indexes.
    fn forget(&mut self, name: &[u8]) {
        let Some((row, _)) = self.rows.get_key_value(name) else {
            return;
        };
        let Some(account) = row.decode() else {
            return;
        };

        if account.spec.tenant.is_none() {
            self.central_bytes = self.central_bytes.saturating_sub(row.0.len());
        }

        self.folders.remove(&account.name, &account.spec);
        self.of_partners.remove(&account.name, &partner_labels(&account.spec));

        if let Some(tenant) = account.spec.tenant.as_deref()
            && let Some(rows) = self.by_tenant.get_mut(tenant)
        {
            rows.remove(name);
            if rows.is_empty() {
                self.by_tenant.remove(tenant);
            }
        }
    }

    /// Updates [`Self::folded`] after the account `name` was added (1) or removed (-1).
    fn count_folded(&mut self, name: &[u8], change: isize) {
        let folded = fold_case(name);
        if folded != name {
            match self.folded.remove(&folded).unwrap_or(0).saturating_add_signed(change) {
                0 => None,
                count => self.folded.insert(folded, count),
            };
        }
    }

    /// Returns the number of accounts.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns whether there are no accounts.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Iterates over all accounts in name order, decoding each without caching it.
    pub fn iter(&self) -> impl Iterator<Item = Arc<Object<Account>>> {
        self.rows.keys().filter_map(AccountRow::decode)
    }

    /// Iterates over the accounts that may have temporary credentials, without decoding the others.
    pub fn with_temporary_credentials(&self) -> impl Iterator<Item = Arc<Object<Account>>> {
        let finder = Finder::new(b"\"temporary_credentials\"");
        let rows = self.rows.keys().filter(move |row| finder.find(&row.0).is_some());
        rows.filter_map(AccountRow::decode)
    }

    /// Iterates over the accounts that have the e-mail address `address`, in any case, without decoding the others.
    pub fn with_email<'a>(&'a self, address: &'a str) -> impl Iterator<Item = Arc<Object<Account>>> + 'a {
        const FIELD: &[u8] = b"\"email\":\"";

        let finder = Finder::new(FIELD);
        let rows = self.rows.keys().filter(move |row| {
            finder.find_iter(&row.0).any(|position| {
                let value = row.0[position + FIELD.len()..].get(..address.len());
                value.is_some_and(|value| value.eq_ignore_ascii_case(address.as_bytes()))
            })
        });

        rows.filter_map(AccountRow::decode).filter(move |account| {
            let email = account.spec.email.as_deref();
            email.is_some_and(|email| email.eq_ignore_ascii_case(address))
        })
    }

    /// Iterates over the accounts whose home or own mounts have a quota, without decoding the others.
    pub fn with_quotas(&self) -> impl Iterator<Item = Arc<Object<Account>>> {
        let rows = self.with_quotas.iter();
        rows.filter_map(|name| self.rows.get_key_value(name_bytes(name))?.0.decode())
    }

    /// Yields the first account for each distinct list of groups. Skips accounts that have none.
    pub fn distinct_by_membership(&self) -> impl Iterator<Item = Arc<Object<Account>>> {
        let mut visited = BTreeSet::new();
        let rows = self.rows.keys().filter(move |row| {
            let memberships = codec::memberships(&row.0);
            memberships.is_none_or(|bytes| visited.insert(bytes))
        });
        rows.filter_map(AccountRow::decode)
            .filter(|account| !account.spec.groups.is_empty())
    }

    /// Removes the account `name`, and returns whether it existed.
    pub fn remove(&mut self, name: &(impl Borrow<str> + ?Sized)) -> bool {
        self.forget(name_bytes(name));
        let existed = self.rows.remove(name_bytes(name)).is_some();
        if existed {
            self.count_folded(name_bytes(name), -1);
            let name: &str = name.borrow();
            self.with_quotas.remove(name);
            self.skeletons.remove(&(skeleton_hash(name), Name::parse(name).ok()));
        }
        existed
    }

    /// Encodes and inserts an account.
    pub fn insert(&mut self, name: Name, object: Arc<Object<Account>>) {
        let object = Object::clone(&object).map_spec(Spec::Account);
        assert_eq!(name, object.name);
        self.store(&object, &codec::encode_row(&object, &codec::encode_spec(&object.spec)));
    }
}

impl PartialEq for Accounts {
    fn eq(&self, other: &Self) -> bool {
        let mut pairs = self.rows.iter().zip(&other.rows);
        self.len() == other.len()
            && pairs.all(|((row, revision), (other, other_revision))| row.0 == other.0 && revision == other_revision)
    }
}

impl Eq for Accounts {}

impl std::fmt::Debug for Accounts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl ObjectStore for Accounts {
    fn object(&self, name: &str) -> Option<Object<Spec>> {
        codec::decode_row(Kind::Account, &self.row(name)?).ok()
    }

    fn id(&self, name: &str) -> Option<ObjectId> {
        codec::row_id(&self.row(name)?)
    }

    fn revision(&self, name: &str) -> Option<u64> {
        self.rows.get(name.as_bytes()).copied()
    }

    fn names<'a>(&'a self, after: Option<&Name>) -> Box<dyn Iterator<Item = &'a str> + 'a> {
        let from = after.map_or(Bound::Unbounded, |name| Bound::Excluded(name_bytes(name)));
        let rows = self.rows.range::<_, [u8]>((from, Bound::Unbounded));
        Box::new(rows.map(|(row, _)| row.name()))
    }

    /// Searches the encoded rows, and decodes only those that match.
    fn mentioning<'a>(&'a self, text: &str) -> Box<dyn Iterator<Item = Object<Spec>> + 'a> {
        let finder = Finder::new(&serde_json::to_vec(text).unwrap_or_default()).into_owned();
        let rows = self.rows.keys().filter(move |row| finder.find(&row.0).is_some());
        Box::new(rows.filter_map(|row| codec::decode_row(Kind::Account, &row.0).ok()))
    }

    fn tenant(&self, name: &str) -> Option<Name> {
        self.get(name)?.spec.tenant.as_deref().cloned()
    }

    fn names_in(&self, tenants: &TenantSet) -> Vec<&str> {
        let rows = tenants.iter().filter_map(|tenant| self.by_tenant.get(tenant));
        rows.flat_map(OrdMap::keys).map(AccountRow::name).collect()
    }

    fn partner(&self, name: &str) -> Option<Name> {
        self.get(name)?.spec.partner.as_deref().cloned()
    }

    fn names_of_partner(&self, partner: &Name) -> Vec<Name> {
        let names = self.of_partners.names(Label::Partner(partner.clone()));
        // The view of a tenant has the whole index, but only its own rows.
        names.filter(|name| self.contains_key(name)).cloned().collect()
    }

    fn referrers<'a>(&'a self, key: &'a ObjectKey) -> Box<dyn Iterator<Item = Name> + 'a> {
        if key.kind == Kind::Partner {
            return Box::new(self.names_of_partner(&key.name).into_iter());
        }

        let candidates = self.mentioning(key.name.as_str());
        let found = candidates.filter(move |account| account.spec.references().contains(key));
        Box::new(found.map(|account| account.name))
    }

    fn similar_names<'a>(&'a self, name: &'a str) -> Vec<&'a Name> {
        self.confusable_with(name).collect()
    }

    fn folders(&self, name: &str) -> Vec<FolderUse> {
        let row = self.rows.get_key_value(name.as_bytes());
        let account = row.and_then(|(row, _)| row.decode());
        account.map(|account| account.spec.folders()).unwrap_or_default()
    }

    fn folder_index(&self) -> &FolderIndex {
        &self.folders
    }

    fn row(&self, name: &str) -> Option<Arc<[u8]>> {
        let (row, _) = self.rows.get_key_value(name.as_bytes())?;
        Some(row.0.clone())
    }

    fn store(&mut self, object: &Object<Spec>, row: &Arc<[u8]>) {
        self.forget(name_bytes(&object.name));

        if let Spec::Account(account) = &object.spec {
            self.folders.insert(&object.name, account);
            self.of_partners.insert(&object.name, &partner_labels(account));
        }

        if let Some(tenant) = object.spec.tenant() {
            self.by_tenant
                .entry(tenant.clone())
                .or_default()
                .insert(AccountRow(row.clone()), object.revision);
        } else {
            self.central_bytes += row.len();
        }

        if self.rows.insert(AccountRow(row.clone()), object.revision).is_none() {
            self.skeletons
                .insert((skeleton_hash(object.name.as_str()), Some(object.name.clone())));
            self.count_folded(name_bytes(&object.name), 1);
        }

        match &object.spec {
            Spec::Account(spec) if spec.home.iter().chain(&spec.mounts).any(|mount| mount.quota.is_set()) => {
                self.with_quotas.insert(object.name.clone())
            }
            _ => self.with_quotas.remove(&object.name),
        };
    }

    fn delete(&mut self, name: &str) -> bool {
        self.remove(name)
    }

    fn changed(&self, next: &Self) -> Vec<Changed> {
        let to_changed = |row: &AccountRow, revision| Some((Name::parse(row.name()).ok()?, revision));
        self.rows
            .diff(&next.rows)
            .filter_map(|difference| match difference {
                DiffItem::Add(row, revision)
                | DiffItem::Update {
                    new: (row, revision), ..
                } => to_changed(row, Some(*revision)),
                DiffItem::Remove(row, _) => to_changed(row, None),
            })
            .collect()
    }
}

/// An encoded account, compared by name only.
#[derive(Clone)]
struct AccountRow(Arc<[u8]>);

impl AccountRow {
    /// Returns the account's name as bytes. It would be empty for an undecodable row, but such rows are never stored.
    fn key(&self) -> &[u8] {
        codec::row_name(&self.0).unwrap_or_default()
    }

    fn name(&self) -> &str {
        std::str::from_utf8(self.key()).unwrap_or_default()
    }

    /// Decodes the account. Never returns `None`, because each row was either decoded when it was stored or encoded by
    /// this build.
    fn decode(&self) -> Option<Arc<Object<Account>>> {
        codec::decode_account(&self.0).ok().map(Arc::new)
    }
}

impl Borrow<[u8]> for AccountRow {
    fn borrow(&self) -> &[u8] {
        self.key()
    }
}

impl PartialEq for AccountRow {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for AccountRow {}

impl PartialOrd for AccountRow {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for AccountRow {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(other.key())
    }
}

fn name_bytes(name: &(impl Borrow<str> + ?Sized)) -> &[u8] {
    let text: &str = name.borrow();
    text.as_bytes()
}

/// A set-associative cache of decoded accounts. Each name maps to several slots, so that accounts in use do not evict
/// one another.
#[derive(Default)]
struct AccountCache {
    slots: OnceLock<Box<[CacheSlot]>>,
    /// Round-robin counter that selects the slot to evict within a set.
    next_victim: AtomicUsize,
}

/// Not an `ArcSwap`, because dropping one takes time for each thread of the process.
type CacheSlot = RwLock<Option<Box<CacheEntry>>>;

/// A decoded account and its source row. The entry is a hit only for that exact row allocation.
struct CacheEntry {
    row: Arc<[u8]>,
    object: Arc<Object<Account>>,
}

impl AccountCache {
    fn get(&self, stored: &AccountRow) -> Option<Arc<Object<Account>>> {
        let slots = self.slots_for(stored.key());
        for slot in slots {
            if let Some(entry) = &*slot.read()
                && Arc::ptr_eq(&entry.row, &stored.0)
            {
                return Some(entry.object.clone());
            }
        }
        let object = stored.decode()?;
        let is_reusable = |slot: &&CacheSlot| {
            let entry = slot.read();
            entry.as_ref().is_none_or(|entry| entry.object.name == object.name)
        };
        let victim = self.next_victim.fetch_add(1, AtomicOrdering::Relaxed) % ACCOUNT_CACHE_WAYS;
        if let Some(slot) = slots.iter().find(is_reusable).or(slots.get(victim)) {
            *slot.write() = Some(Box::new(CacheEntry {
                row: stored.0.clone(),
                object: object.clone(),
            }));
        }
        Some(object)
    }

    fn slots_for(&self, name: &[u8]) -> &[CacheSlot] {
        let slots = self
            .slots
            .get_or_init(|| (0..ACCOUNT_CACHE_CAPACITY).map(|_| CacheSlot::default()).collect());
        let mut hasher = DefaultHasher::new();
        name.hash(&mut hasher);
        let set = hasher.finish() as usize % (ACCOUNT_CACHE_CAPACITY / ACCOUNT_CACHE_WAYS);
        &slots[set * ACCOUNT_CACHE_WAYS..][..ACCOUNT_CACHE_WAYS]
    }
}

#[cfg(test)]
mod tests;
