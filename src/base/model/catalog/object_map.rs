//! The map that holds the objects of one kind.

use std::any::Any;
use std::borrow::Borrow;
use std::fmt::Debug;
use std::marker::PhantomData;
use std::ops::Bound;
use std::sync::Arc;

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};

use super::folders::{FolderIndex, FolderUse};
use super::labels::{Label, LabelIndex, skeleton_hash};
use super::view::{Changed, ObjectStore};
use super::{Object, ObjectId, ObjectKey, Pause, Registered, Spec, TenantSet};
use crate::ids::Name;

/// The objects of one kind, by name. Cloning is O(1).
///
/// The values are stored without their type, so that the tree's code is compiled once instead of once per kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectMap<T> {
    entries: OrdMap<Name, Entry>,
    folders: FolderIndex,
    labels: LabelIndex,
    suspended: OrdSet<Name>,
    pauses: OrdSet<(Pause, Name)>,
    kind: PhantomData<T>,
}

#[derive(Debug, Clone)]
struct Entry {
    /// An `Arc<Object<T>>`, where `T` is the kind of its map.
    object: Arc<dyn AnyObject>,
    /// Retained, because deriving them is slow.
    labels: Arc<[Label]>,
}

trait AnyObject: Any + Debug + Send + Sync {
    fn revision(&self) -> u64;

    fn tenant(&self) -> Option<&Name>;

    fn partner(&self) -> Option<&Name>;

    fn equals(&self, other: &Entry) -> bool;
}

impl<T: Registered> AnyObject for Arc<Object<T>> {
    fn revision(&self) -> u64 {
        self.revision
    }

    fn tenant(&self) -> Option<&Name> {
        self.spec.tenant()
    }

    fn partner(&self) -> Option<&Name> {
        self.spec.partner()
    }

    fn equals(&self, other: &Entry) -> bool {
        other.downcast() == Some(self)
    }
}

impl Entry {
    fn downcast<T: 'static>(&self) -> Option<&Arc<Object<T>>> {
        (&*self.object as &dyn Any).downcast_ref()
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.object, &other.object) || self.object.equals(other)
    }
}

impl Eq for Entry {}

impl<T> Default for ObjectMap<T> {
    fn default() -> Self {
        Self {
            entries: OrdMap::new(),
            folders: FolderIndex::default(),
            labels: LabelIndex::default(),
            suspended: OrdSet::new(),
            pauses: OrdSet::new(),
            kind: PhantomData,
        }
    }
}

impl<T: Registered> ObjectMap<T> {
    /// Returns the object `name`.
    pub fn get(&self, name: &(impl Borrow<str> + ?Sized)) -> Option<&Arc<Object<T>>> {
        self.entries.get::<str>(name.borrow())?.downcast()
    }

    /// Returns whether the object `name` exists.
    pub fn contains_key(&self, name: &(impl Borrow<str> + ?Sized)) -> bool {
        self.get(name).is_some()
    }

    /// Iterates over the names and objects, in order of name.
    pub fn iter(&self) -> impl Iterator<Item = (&Name, &Arc<Object<T>>)> {
        let entries = self.entries.iter();
        entries.filter_map(|(name, entry)| Some((name, entry.downcast()?)))
    }

    /// Iterates over the names, in order.
    pub fn keys(&self) -> impl Iterator<Item = &Name> {
        self.entries.keys()
    }

    /// Iterates over the objects, in order of name.
    pub fn values(&self) -> impl Iterator<Item = &Arc<Object<T>>> {
        self.entries.values().filter_map(Entry::downcast)
    }

    /// Iterates over the objects that are [suspended](super::Resource::is_suspended), without reading the others.
    pub fn suspended(&self) -> impl Iterator<Item = &Arc<Object<T>>> {
        self.suspended.iter().filter_map(|name| self.get(name))
    }

    /// Iterates in order over the objects that refer to `key`, without reading the others.
    pub fn referring_to<'a>(&'a self, key: &ObjectKey) -> impl Iterator<Item = &'a Arc<Object<T>>> + use<'a, T> {
        self.labelled(Label::RefersTo(key.clone()))
    }

    pub(super) fn labelled(&self, label: Label) -> impl Iterator<Item = &Arc<Object<T>>> {
        self.labels.names(label).filter_map(|name| self.get(name))
    }

    /// Returns the longest [pause](super::Resource::pause_setting) of any object, without reading the objects.
    pub fn longest_pause(&self) -> Option<Pause> {
        self.pauses.get_max().map(|(pause, _)| *pause)
    }

    /// Returns the number of objects.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether there are no objects.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns true if one map is an unchanged clone of the other. Takes constant time.
    pub fn ptr_eq(&self, other: &Self) -> bool {
        self.entries.ptr_eq(&other.entries)
    }

    /// Inserts or replaces the object `name`.
    pub fn insert(&mut self, name: Name, object: Arc<Object<T>>) {
        let spec: Spec = object.spec.clone().into();
        let labels = Label::all_of(&name, &spec);
        self.insert_labelled(name, object, labels);
    }

    fn insert_labelled(&mut self, name: Name, object: Arc<Object<T>>, labels: Arc<[Label]>) {
        self.unindex(name.as_str());
        self.labels.insert(&name, &labels);
        self.folders.insert(&object.name, &object.spec);
        if object.spec.is_suspended() {
            self.suspended.insert(object.name.clone());
        }
        if let Some(pause) = object.spec.pause_setting() {
            self.pauses.insert((pause, object.name.clone()));
        }

        let object: Arc<dyn AnyObject> = Arc::new(object);
        self.entries.insert(name, Entry { object, labels });
    }

    /// Removes the object `name`, and returns whether it existed.
    pub fn remove(&mut self, name: &(impl Borrow<str> + ?Sized)) -> bool {
        self.unindex(name.borrow());
        self.entries.remove::<str>(name.borrow()).is_some()
    }

    fn unindex(&mut self, name: &str) {
        if let Some((name, entry)) = self.entries.get_key_value(name) {
            self.labels.remove(name, &entry.labels);
        }

        if let Some(old) = self.get(name).cloned() {
            self.folders.remove(&old.name, &old.spec);
            self.suspended.remove(&old.name);
            if let Some(pause) = old.spec.pause_setting() {
                self.pauses.remove(&(pause, old.name.clone()));
            }
        }
    }

    /// Removes all objects.
    pub fn clear(&mut self) {
        *self = Self::default();
    }
}

impl<T: Registered> ObjectStore for ObjectMap<T> {
    fn object(&self, name: &str) -> Option<Object<Spec>> {
        self.get(name).map(|object| Object::clone(object).map_spec(Into::into))
    }

    fn id(&self, name: &str) -> Option<ObjectId> {
        self.get(name).map(|object| object.id)
    }

    fn revision(&self, name: &str) -> Option<u64> {
        self.get(name).map(|object| object.revision)
    }

    fn names<'a>(&'a self, after: Option<&Name>) -> Box<dyn Iterator<Item = &'a str> + 'a> {
        names(&self.entries, after)
    }

    fn tenant(&self, name: &str) -> Option<Name> {
        self.entries.get(name)?.object.tenant().cloned()
    }

    fn names_in(&self, tenants: &TenantSet) -> Vec<&str> {
        names_in(&self.labels, tenants)
    }

    fn partner(&self, name: &str) -> Option<Name> {
        self.entries.get(name)?.object.partner().cloned()
    }

    fn names_of_partner(&self, partner: &Name) -> Vec<Name> {
        self.labels.names(Label::Partner(partner.clone())).cloned().collect()
    }

    fn referrers<'a>(&'a self, key: &'a ObjectKey) -> Box<dyn Iterator<Item = Name> + 'a> {
        Box::new(self.labels.names(Label::RefersTo(key.clone())).cloned())
    }

    fn similar_names<'a>(&'a self, name: &'a str) -> Vec<&'a Name> {
        self.labels.names(Label::Skeleton(skeleton_hash(name))).collect()
    }

    fn folders(&self, name: &str) -> Vec<FolderUse> {
        self.get(name).map(|object| object.spec.folders()).unwrap_or_default()
    }

    fn folder_index(&self) -> &FolderIndex {
        &self.folders
    }

    fn store(&mut self, object: &Object<Spec>, _row: &Arc<[u8]>) {
        if let Some(spec) = T::from_spec(&object.spec) {
            self.insert(object.name.clone(), Arc::new(object.clone().map_spec(|_| spec.clone())));
        }
    }

    fn copy_from(&mut self, source: &Self, name: &str) {
        if let Some((name, entry)) = source.entries.get_key_value(name)
            && let Some(object) = entry.downcast::<T>()
        {
            self.insert_labelled(name.clone(), object.clone(), entry.labels.clone());
        }
    }

    fn delete(&mut self, name: &str) -> bool {
        self.remove(name)
    }

    fn changed(&self, next: &Self) -> Vec<Changed> {
        changed(&self.entries, &next.entries)
    }
}

fn names<'a>(entries: &'a OrdMap<Name, Entry>, after: Option<&Name>) -> Box<dyn Iterator<Item = &'a str> + 'a> {
    let from = after.cloned().map_or(Bound::Unbounded, Bound::Excluded);
    Box::new(entries.range((from, Bound::Unbounded)).map(|(name, _)| name.as_str()))
}

fn names_in<'a>(labels: &'a LabelIndex, tenants: &TenantSet) -> Vec<&'a str> {
    let mut names = Vec::new();
    for tenant in tenants {
        names.extend(labels.names(Label::Tenant(tenant.clone())).map(Name::as_str));
    }

    names.sort_unstable();
    names
}

fn changed(entries: &OrdMap<Name, Entry>, next: &OrdMap<Name, Entry>) -> Vec<Changed> {
    let changes = entries.diff(next).map(|difference| match difference {
        DiffItem::Add(name, entry) | DiffItem::Update { new: (name, entry), .. } => {
            (name.clone(), Some(entry.object.revision()))
        }
        DiffItem::Remove(name, _) => (name.clone(), None),
    });
    changes.collect()
}
