//! The accounts of a view, packed: there may be very many, and few are in use. Each is kept as the row in which it is
//! stored, whose bytes the cluster has in memory anyhow, and is unpacked when somebody asks for it; those that were
//! asked for last are kept unpacked.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Bound;
use std::sync::atomic::{AtomicUsize, Ordering as Memory};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwapOption;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use memchr::memmem::Finder;

use super::limits::{ACCOUNTS_UNPACKED_MAX, ACCOUNTS_UNPACKED_WAYS};
use super::view::{Changed, ObjectStore};
use super::{Account, Kind, Object, Spec, codec};
use crate::ids::Name;

/// All accounts, by name. Cloning is O(1).
#[derive(Clone, Default)]
pub struct Accounts {
    /// With the revision of each.
    rows: OrdMap<Packed, u64>,
    /// Shared by the views that come from one another.
    unpacked: Arc<Unpacked>,
}

impl Accounts {
    /// The account `name`. Unpacked where it was not asked for lately: some microseconds.
    pub fn get(&self, name: &(impl Borrow<str> + ?Sized)) -> Option<Arc<Object<Account>>> {
        let (packed, _) = self.rows.get_key_value(bytes(name))?;
        self.unpacked.get(packed)
    }

    /// The revision of the last change of the account `name`.
    pub fn revision_of(&self, name: &Name) -> Option<u64> {
        self.rows.get(bytes(name)).copied()
    }

    /// Whether there is such an account.
    pub fn contains_key(&self, name: &Name) -> bool {
        self.revision_of(name).is_some()
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// All, in the order of their names, each unpacked for the moment.
    pub fn iter(&self) -> impl Iterator<Item = Arc<Object<Account>>> {
        self.rows.keys().filter_map(Packed::unpack)
    }

    /// Of those that name the same groups and roles the first one, and none that names none.
    pub(super) fn one_of_each_membership(&self) -> impl Iterator<Item = Arc<Object<Account>>> {
        let mut known = BTreeSet::new();
        let rows = self.rows.keys().filter(move |packed| {
            let memberships = codec::memberships(&packed.0);
            memberships.is_none_or(|bytes| known.insert(bytes))
        });
        let members = |account: &Arc<Object<Account>>| {
            let spec = &account.spec;
            !spec.groups.is_empty() || !spec.roles.is_empty()
        };
        rows.filter_map(Packed::unpack).filter(members)
    }

    /// Removes the account `name`; whether there was one.
    pub fn remove(&mut self, name: &(impl Borrow<str> + ?Sized)) -> bool {
        self.rows.remove(bytes(name)).is_some()
    }

    /// Packs an account.
    #[cfg(any(test, feature = "testing"))]
    pub fn insert(&mut self, name: Name, object: Arc<Object<Account>>) {
        let object = Object::clone(&object).with(Spec::Account);
        assert_eq!(name, object.name);
        self.store(&object, &codec::encode_row(&object, &codec::encode_spec(&object.spec)));
    }
}

impl PartialEq for Accounts {
    fn eq(&self, other: &Self) -> bool {
        let mut both = self.rows.iter().zip(&other.rows);
        self.len() == other.len() && both.all(|((row, at), (other, other_at))| row.0 == other.0 && at == other_at)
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

    fn revision(&self, name: &str) -> Option<u64> {
        self.rows.get(name.as_bytes()).copied()
    }

    fn names<'a>(&'a self, after: Option<&Name>) -> Box<dyn Iterator<Item = &'a str> + 'a> {
        let from = after.map_or(Bound::Unbounded, |name| Bound::Excluded(bytes(name)));
        let rows = self.rows.range::<_, [u8]>((from, Bound::Unbounded));
        Box::new(rows.map(|(packed, _)| packed.name()))
    }

    /// Searches the encoded rows, and decodes only those that match.
    fn mentioning<'a>(&'a self, text: &str) -> Box<dyn Iterator<Item = Object<Spec>> + 'a> {
        let finder = Finder::new(&serde_json::to_vec(text).unwrap_or_default()).into_owned();
        let rows = self.rows.keys().filter(move |packed| finder.find(&packed.0).is_some());
        Box::new(rows.filter_map(|packed| codec::decode_row(Kind::Account, &packed.0).ok()))
    }

    fn row(&self, name: &str) -> Option<Arc<[u8]>> {
        let (packed, _) = self.rows.get_key_value(name.as_bytes())?;
        Some(packed.0.clone())
    }

    fn store(&mut self, object: &Object<Spec>, row: &Arc<[u8]>) {
        self.rows.insert(Packed(row.clone()), object.revision);
    }

    fn delete(&mut self, name: &str) -> bool {
        self.remove(name)
    }

    fn changed(&self, next: &Self) -> Vec<Changed> {
        let named = |packed: &Packed, revision| Some((Name::parse(packed.name()).ok()?, revision));
        self.rows
            .diff(&next.rows)
            .filter_map(|difference| match difference {
                DiffItem::Add(packed, revision)
                | DiffItem::Update {
                    new: (packed, revision),
                    ..
                } => named(packed, Some(*revision)),
                DiffItem::Remove(packed, _) => named(packed, None),
            })
            .collect()
    }
}

/// A row; compared by the name of its account alone.
#[derive(Clone)]
struct Packed(Arc<[u8]>);

impl Packed {
    /// The name in bytes; none are in a row that cannot be read, and no such row is taken.
    fn key(&self) -> &[u8] {
        codec::row_name(&self.0).unwrap_or_default()
    }

    fn name(&self) -> &str {
        std::str::from_utf8(self.key()).unwrap_or_default()
    }

    /// Never `None`: each row was read once when it was stored, or was written by this build.
    fn unpack(&self) -> Option<Arc<Object<Account>>> {
        codec::decode_account(&self.0).ok().map(Arc::new)
    }
}

impl Borrow<[u8]> for Packed {
    fn borrow(&self) -> &[u8] {
        self.key()
    }
}

impl PartialEq for Packed {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Packed {}

impl PartialOrd for Packed {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Packed {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(other.key())
    }
}

fn bytes(name: &(impl Borrow<str> + ?Sized)) -> &[u8] {
    let text: &str = name.borrow();
    text.as_bytes()
}

/// Accounts that were asked for, in places by their names: some ways for each name, so that those in use do not push
/// one another out.
#[derive(Default)]
struct Unpacked {
    places: OnceLock<Box<[ArcSwapOption<Known>]>>,
    /// Which of a name's places is given up next.
    turn: AtomicUsize,
}

/// An account with the row that it is in: nothing else is ever taken for it.
struct Known {
    row: Arc<[u8]>,
    object: Arc<Object<Account>>,
}

impl Unpacked {
    fn get(&self, packed: &Packed) -> Option<Arc<Object<Account>>> {
        let places = self.places_of(packed.key());
        for place in places {
            if let Some(known) = &*place.load()
                && Arc::ptr_eq(&known.row, &packed.0)
            {
                return Some(known.object.clone());
            }
        }
        let object = packed.unpack()?;
        let free = |place: &&ArcSwapOption<Known>| {
            let known = place.load();
            known.as_ref().is_none_or(|known| known.object.name == object.name)
        };
        let next = self.turn.fetch_add(1, Memory::Relaxed) % ACCOUNTS_UNPACKED_WAYS;
        if let Some(place) = places.iter().find(free).or(places.get(next)) {
            place.store(Some(Arc::new(Known {
                row: packed.0.clone(),
                object: object.clone(),
            })));
        }
        Some(object)
    }

    fn places_of(&self, name: &[u8]) -> &[ArcSwapOption<Known>] {
        let places = self
            .places
            .get_or_init(|| (0..ACCOUNTS_UNPACKED_MAX).map(|_| ArcSwapOption::empty()).collect());
        let mut hasher = DefaultHasher::new();
        name.hash(&mut hasher);
        let set = hasher.finish() as usize % (ACCOUNTS_UNPACKED_MAX / ACCOUNTS_UNPACKED_WAYS);
        &places[set * ACCOUNTS_UNPACKED_WAYS..][..ACCOUNTS_UNPACKED_WAYS]
    }
}

#[cfg(test)]
mod tests;
