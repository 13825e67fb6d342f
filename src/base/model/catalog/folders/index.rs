//! The index of who owns, mounts, reads or writes each folder.
//!
//! The store of each kind has its own, so that it cannot be out of date. A folder is indexed by its storage's name, and only
//! the root of a storage by its place. Moving a storage therefore changes one entry.

use imbl::OrdSet;

use super::{FolderUse, Place, Relation, Role};
use crate::catalog::{Kind, ObjectKey, Resource, StoragePath, View};
use crate::ids::Name;
use crate::path::VirtualPath;

/// Ends the key of a folder at its first placeholder. No name contains it.
const PLACEHOLDER: u8 = 0;

/// The folders of the objects of one kind. Cloning is O(1).
///
/// A key is the role, the origin and the names, each followed by a slash. `None` occurs only as the start of a range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FolderIndex(OrdSet<Entry>);

type Entry = (Box<[u8]>, Option<Name>);

/// Returns the key of the origin, followed by that of each folder on the way to the last of `names`.
fn keys<'a>(role: Role, origin: &str, names: impl Iterator<Item = &'a [u8]>) -> Vec<Vec<u8>> {
    let mut key = [&[role as u8], origin.as_bytes(), b"\n/"].concat();
    let mut keys = vec![key.clone()];

    for name in names {
        key.extend_from_slice(name);
        key.push(b'/');
        keys.push(key.clone());
    }
    keys
}

fn key(role: Role, place: &Place) -> Box<[u8]> {
    let mut key = keys(role, place.origin(), place.fixed_names())
        .pop()
        .unwrap_or_default();
    key.extend(place.has_placeholder().then_some(PLACEHOLDER));
    key.into()
}

impl FolderUse {
    fn key(&self, role: Role) -> Box<[u8]> {
        key(role, &Place::on_own_storage(&self.folder))
    }
}

fn entries(name: &Name, spec: &impl Resource) -> Vec<Entry> {
    let mut keys = Vec::from_iter(spec.root().map(|root| key(Role::Root, &root)));

    for used in spec.folders() {
        keys.push(used.key(used.role));
        if used.role == Role::Destination {
            keys.extend(spec.destination_roles().into_iter().map(|role| used.key(role)));
        }
    }
    keys.into_iter().map(|key| (key, Some(name.clone()))).collect()
}

impl FolderIndex {
    pub(crate) fn insert(&mut self, name: &Name, spec: &impl Resource) {
        self.0.extend(entries(name, spec));
    }

    pub(crate) fn remove(&mut self, name: &Name, spec: &impl Resource) {
        for entry in entries(name, spec) {
            self.0.remove(&entry);
        }
    }

    fn at(&self, key: Vec<u8>) -> impl Iterator<Item = &Entry> {
        let entries = self.0.range((key.clone().into(), None)..);
        entries.take_while(move |(other, _)| **other == *key)
    }

    fn below(&self, key: Vec<u8>) -> impl Iterator<Item = &Entry> {
        let first = [&key[..], &[PLACEHOLDER + 1]].concat();
        let entries = self.0.range((first.into(), None)..);
        entries.take_while(move |(other, _)| other.starts_with(&key))
    }

    /// Iterates over at least the entries that are in one of the `relations` to the last of `keys`.
    fn candidates(&self, keys: Vec<Vec<u8>>, relations: &[Relation]) -> impl Iterator<Item = &Entry> + use<'_> {
        let mut exact = Vec::new();
        for (distance, key) in keys.iter().rev().enumerate() {
            let relation = if distance == 0 { Relation::Same } else { Relation::Above };
            exact.extend(relations.contains(&relation).then(|| key.clone()));
            exact.push([&key[..], &[PLACEHOLDER]].concat());
        }

        let parent = if relations.contains(&Relation::Below) {
            keys.last().cloned()
        } else {
            None
        };
        let below = parent.into_iter().flat_map(|key| self.below(key));
        exact.into_iter().flat_map(|key| self.at(key)).chain(below)
    }
}

/// An object that uses a folder.
#[derive(Debug, Clone)]
pub struct FolderUser {
    /// The object.
    pub key: ObjectKey,
    /// The folder as the object names it, and what for.
    pub used: FolderUse,
    /// The place of that folder.
    pub place: Place,
}

impl View {
    /// Iterates over the objects that use a folder in one of `roles` and in one of the `relations` to `folder`, through
    /// any storage.
    ///
    /// The cost is proportional to the results that are taken, and to the folders with placeholders near `folder`.
    pub fn folder_users<'a>(
        &'a self,
        folder: &StoragePath,
        relations: &'a [Relation],
        roles: &'a [Role],
    ) -> Box<dyn Iterator<Item = FolderUser> + 'a> {
        let place = self.place(folder);
        let storages = self.storages_near(folder, &place, relations);

        // What follows a placeholder is not in the keys.
        let searched = if place.has_placeholder() {
            Relation::ANY
        } else {
            relations
        };

        let mut users: Vec<Box<dyn Iterator<Item = FolderUser> + 'a>> = Vec::new();
        for role in roles {
            for (storage, root) in &storages {
                if *role == Role::Root {
                    users.push(Box::new(std::iter::once(FolderUser {
                        key: ObjectKey::new(Kind::Storage, storage),
                        used: FolderUse::new(Role::Root, StoragePath::new(storage, &VirtualPath::root())),
                        place: root.clone(),
                    })));
                    continue;
                }

                // All folders of a storage are below a folder that contains its root.
                let is_inside = root.depth() > place.depth();
                let searched = if is_inside { Relation::ANY } else { searched };
                let keys = keys(*role, storage.as_str(), place.fixed_names().skip(root.depth()));

                for kind in role.kinds() {
                    let entries = self.objects(*kind).folder_index().candidates(keys.clone(), searched);
                    let root = root.clone();
                    users.push(Box::new(
                        entries.flat_map(move |entry| self.resolve(*kind, *role, entry, &root)),
                    ));
                }
            }
        }

        let is_selected = move |user: &FolderUser| {
            let relation = place.relation(&user.place);
            relation.is_some_and(|relation| relations.contains(&relation))
        };
        Box::new(users.into_iter().flatten().filter(is_selected))
    }

    /// Returns the storages that can have folders in one of the `relations` to `folder`, each with its root.
    fn storages_near(&self, folder: &StoragePath, place: &Place, relations: &[Relation]) -> Vec<(Name, Place)> {
        if !self.storages.contains_key(&folder.storage) {
            let root = StoragePath::new(&folder.storage, &VirtualPath::root());
            return vec![(folder.storage.clone(), self.place(&root))];
        }

        let searched = if relations.contains(&Relation::Below) || place.has_placeholder() {
            Relation::ANY
        } else {
            Relation::CONTAINING
        };
        let keys = keys(Role::Root, place.origin(), place.fixed_names());
        let entries = self.objects(Kind::Storage).folder_index().candidates(keys, searched);

        let storages = entries.filter_map(|(_, name)| self.storages.get(name.as_ref()?));
        storages
            .map(|storage| (storage.name.clone(), Place::root_of(&storage.spec)))
            .collect()
    }

    /// Returns what an entry stands for. The view of a tenant has entries of accounts that it lacks.
    fn resolve(&self, kind: Kind, role: Role, (key, name): &Entry, root: &Place) -> Vec<FolderUser> {
        let Some(name) = name else { return Vec::new() };
        let uses = self.objects(kind).folders(name.as_str()).into_iter();

        let describe = |used: FolderUse| FolderUser {
            key: ObjectKey::new(kind, name),
            place: root.clone().join(&used.folder.path),
            used,
        };
        let is_meant = |used: &FolderUse| used.role == role.general() && used.key(role) == *key;
        uses.filter(is_meant).map(describe).collect()
    }

    /// Iterates over the objects that use a folder in one of `roles`, and can have a file in common with `used`.
    pub fn folder_sharers<'a>(
        &'a self,
        used: &FolderUse,
        roles: &'a [Role],
    ) -> impl Iterator<Item = FolderUser> + use<'a> {
        let relations = if used.is_recursive {
            Relation::ANY
        } else {
            Relation::CONTAINING
        };
        let depth = self.place(&used.folder).depth();

        let users = self.folder_users(&used.folder, relations, roles);
        users.filter(move |user| user.used.is_recursive || user.place.depth() >= depth)
    }

    /// Returns whether a file can be in both folders.
    pub fn share_files(&self, left: &FolderUse, right: &FolderUse) -> bool {
        match self.place(&left.folder).relation(&self.place(&right.folder)) {
            Some(Relation::Above) => right.is_recursive,
            Some(Relation::Same) => true,
            Some(Relation::Below) => left.is_recursive,
            None => false,
        }
    }

    /// Iterates over the other storages that have files in common with `storage`.
    pub fn overlapping_storages<'a>(&'a self, storage: &'a Name) -> impl Iterator<Item = Name> + 'a {
        let root = StoragePath::new(storage, &VirtualPath::root());
        let users = self.folder_users(&root, Relation::ANY, &[Role::Root]);
        users.map(|user| user.key.name).filter(move |name| name != storage)
    }
}
