//! Objects, and lookups in a [`View`].

use std::sync::Arc;
use std::time::Duration;

use argosy_util::error::Message;

use super::folders::{FolderIndex, FolderUse};
use super::tables::suspensions::Suspension;
use super::{Account, Kind, ObjectId, SETTINGS_NAME, Settings, Spec, TenantSet, Transaction, View};
use crate::clock::UnixMillis;
use crate::ids::Name;

const MILLIS_PER_DAY: i64 = 24 * 3600 * 1000;

/// The identifier of an object.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize, schemars::JsonSchema,
)]
pub struct ObjectKey {
    /// The object's kind.
    pub kind: Kind,
    /// The object's name, which is unique within the kind.
    pub name: Name,
}

impl ObjectKey {
    /// Returns the key of the object `name` of this kind.
    pub fn new(kind: Kind, name: &Name) -> Self {
        Self {
            kind,
            name: name.clone(),
        }
    }
}

impl std::fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} `{}`", self.kind, self.name)
    }
}

/// A named spec, with metadata about its last change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object<T> {
    /// Tells the object from earlier and later ones of the same name.
    pub id: ObjectId,
    /// The object's name.
    pub name: Name,
    /// The object's configuration.
    pub spec: T,
    /// The revision of the last change, which also serves as the ETag.
    pub revision: u64,
    /// The author of the last change: an administrator's name, or `USER@NODE`.
    pub changed_by: String,
    /// The time of the last change, by the clock of the proposing node.
    pub changed_at: UnixMillis,
}

impl<T> Object<T> {
    /// Returns whether the object is only being reviewed or tested. It must not affect the state of a saved one.
    pub fn is_draft(&self) -> bool {
        self.revision == 0
    }

    /// Converts the spec and keeps the name and metadata.
    pub fn map_spec<U>(self, convert: impl FnOnce(T) -> U) -> Object<U> {
        let converted: Result<_, std::convert::Infallible> = self.try_map_spec(|spec| Ok(convert(spec)));
        match converted {
            Ok(object) => object,
        }
    }

    /// Like [`Self::map_spec`], for a conversion that can fail.
    pub fn try_map_spec<U, E>(self, convert: impl FnOnce(T) -> Result<U, E>) -> Result<Object<U>, E> {
        Ok(Object {
            id: self.id,
            name: self.name,
            spec: convert(self.spec)?,
            revision: self.revision,
            changed_by: self.changed_by,
            changed_at: self.changed_at,
        })
    }
}

/// The name of a changed object, and its new revision unless it was deleted.
pub type Changed = (Name, Option<u64>);

/// The objects of one kind, for code that handles all kinds alike.
pub trait ObjectStore {
    /// Returns a copy of the object `name`.
    fn object(&self, name: &str) -> Option<Object<Spec>>;

    /// Returns the ID of the object `name`.
    fn id(&self, name: &str) -> Option<ObjectId>;

    /// Returns the revision of the object `name`.
    fn revision(&self, name: &str) -> Option<u64>;

    /// Iterates in order over the names that follow `after`, or over all names.
    fn names<'a>(&'a self, after: Option<&Name>) -> Box<dyn Iterator<Item = &'a str> + 'a>;

    /// Iterates over at least the objects that contain the JSON string `text`.
    fn mentioning<'a>(&'a self, _text: &str) -> Box<dyn Iterator<Item = Object<Spec>> + 'a> {
        Box::new(self.names(None).filter_map(|name| self.object(name)))
    }

    /// Returns the tenant that the object `name` belongs to.
    fn tenant(&self, name: &str) -> Option<Name>;

    /// Returns the names of the objects that belong to one of `tenants`.
    fn names_in(&self, tenants: &TenantSet) -> Vec<&str>;

    /// Returns the partner that the object `name` belongs to.
    fn partner(&self, name: &str) -> Option<Name>;

    /// Returns the names of the objects that belong to `partner`, in order.
    fn names_of_partner(&self, partner: &Name) -> Vec<Name>;

    /// Iterates in order over the names of the objects that refer to `key`.
    fn referrers<'a>(&'a self, key: &'a ObjectKey) -> Box<dyn Iterator<Item = Name> + 'a>;

    /// Returns at least the other names that can be mistaken for `name`, in order.
    fn similar_names<'a>(&'a self, name: &'a str) -> Vec<&'a Name>;

    /// Returns the folders that the object `name` uses.
    fn folders(&self, name: &str) -> Vec<FolderUse>;

    /// Returns the index of the folders of all objects.
    fn folder_index(&self) -> &FolderIndex;

    /// Returns the encoded row of the object `name`, if this store retains rows.
    fn row(&self, _name: &str) -> Option<Arc<[u8]>> {
        None
    }

    /// Inserts or replaces an object, given both decoded and as its row.
    fn store(&mut self, object: &Object<Spec>, row: &Arc<[u8]>);

    /// Inserts the object `name` of `source`, if there is one.
    fn copy_from(&mut self, source: &Self, name: &str)
    where
        Self: Sized,
    {
        if let Some(object) = source.object(name) {
            self.store(&object, &source.row(name).unwrap_or_default());
        }
    }

    /// Removes the object `name`, and returns whether it existed.
    fn delete(&mut self, name: &str) -> bool;

    /// Lists the objects that differ in `next`.
    fn changed(&self, next: &Self) -> Vec<Changed>
    where
        Self: Sized;
}

/// Returns the latest applied view. Call it at each use instead of retaining a view.
pub type ViewSource = Arc<dyn Fn() -> Arc<View> + Send + Sync>;

/// Returns how long ago a quorum last confirmed a leader to this node.
pub type AgeSource = Arc<dyn Fn() -> Duration + Send + Sync>;

impl View {
    /// Returns the account `name`.
    pub fn account(&self, name: &str) -> Option<Arc<Object<Account>>> {
        self.accounts.get(name)
    }

    /// Returns the cluster's settings, or the defaults.
    pub fn settings(&self) -> Settings {
        let settings = self.settings.get(SETTINGS_NAME);
        settings.map(|object| object.spec.clone()).unwrap_or_default()
    }

    /// Returns the settings of the audit log, without copying the other settings.
    pub fn audit_settings(&self) -> super::AuditSettings {
        let settings = self.settings.get(SETTINGS_NAME);
        settings.map(|object| object.spec.audit.clone()).unwrap_or_default()
    }

    /// Returns whether changes need the approval of a second administrator.
    pub fn has_approval(&self) -> bool {
        self.settings
            .get(SETTINGS_NAME)
            .is_some_and(|object| object.spec.approval)
    }

    /// Returns `max_inactivity` in days, if the local `account` was neither used nor changed for longer before `at`.
    pub fn exceeded_inactivity(&self, account: &Object<Account>, at: UnixMillis) -> Option<i64> {
        let max_inactivity = self.settings.get(SETTINGS_NAME)?.spec.max_inactivity?;
        // Round up, so that an account is never rejected too early.
        let max_days = max_inactivity.signed_millis().saturating_add(MILLIS_PER_DAY - 1) / MILLIS_PER_DAY;
        let day_of = |time: UnixMillis| time.0.div_euclid(MILLIS_PER_DAY);
        let last_used_day = self
            .last_used
            .get(&account.name)
            .map_or(i64::MIN, |day| i64::from(day.0));
        let counted_from = match self.suspension(Kind::Account, &account.name) {
            Some(Suspension::Ongoing) => return None,
            Some(Suspension::Ended(end)) => end.max(account.changed_at),
            None => account.changed_at,
        };
        let last_active_day = last_used_day.max(day_of(counted_from));
        (day_of(at).saturating_sub(last_active_day) > max_days).then_some(max_days)
    }

    /// Explains why the view is too old to be used, if it is. `age` is called only if a limit is set.
    pub fn staleness_error(&self, age: impl FnOnce() -> Duration) -> Option<Message> {
        let max = self.settings.get(SETTINGS_NAME)?.spec.max_staleness?.0;
        let age = age();
        (age > max).then(|| {
            let detail = format!(
                "this node has had no confirmed leader for {} s, which exceeds the limit of {} s",
                age.as_secs(),
                max.as_secs()
            );
            Message::hinted(detail, "use another node")
        })
    }

    /// Replaces or removes an object, to reconstruct an earlier revision in a copy of the view.
    pub fn restore(&mut self, key: &ObjectKey, object: Option<&Object<Spec>>) -> serde_json::Result<()> {
        let objects = self.objects_mut(key.kind);
        objects.delete(key.name.as_str());
        if let Some(object) = object {
            let spec = serde_json::value::to_raw_value(&object.spec.to_value())?;
            objects.store(object, &super::codec::encode_row(object, &spec));
        }
        Ok(())
    }

    /// Replaces or removes an object in a copy of the view. The new one [is a draft](Object::is_draft).
    pub fn substitute(&mut self, key: &ObjectKey, spec: Option<Spec>) -> serde_json::Result<()> {
        let object = spec.map(|spec| Object {
            name: key.name.clone(),
            spec,
            revision: 0,
            id: self.id_of(key).unwrap_or_default(),
            changed_by: String::new(),
            changed_at: UnixMillis(0),
        });
        self.restore(key, object.as_ref())
    }

    /// Returns a copy with the objects that `transaction` leads to. Nothing is checked.
    pub fn after(&self, transaction: &Transaction) -> serde_json::Result<Self> {
        let mut after = self.clone();
        for key in &transaction.deletes {
            after.substitute(key, None)?;
        }
        for (name, spec) in &transaction.puts {
            after.substitute(&ObjectKey::new(spec.kind(), name), Some(spec.clone()))?;
        }
        Ok(after)
    }

    /// Iterates over the objects that refer to `key`.
    pub fn referrers<'a>(&'a self, key: &'a ObjectKey) -> impl Iterator<Item = ObjectKey> + 'a {
        let kinds = Kind::ALL
            .into_iter()
            .filter(|kind| kind.referenced_kinds().contains(&key.kind));
        kinds.flat_map(move |kind| {
            let names = self.objects(kind).referrers(key);
            names.map(move |name| ObjectKey { kind, name })
        })
    }

    /// Returns whether any object refers to the storage `name`.
    pub fn uses_storage(&self, name: &Name) -> bool {
        self.referrers(&ObjectKey {
            kind: Kind::Storage,
            name: name.clone(),
        })
        .next()
        .is_some()
    }

    /// Returns the days of the calendar `name`, or none.
    pub fn holidays(&self, name: Option<&super::Ref<super::Calendar>>) -> super::Calendar {
        let calendar = name.and_then(|name| self.calendars.get(name.name()));
        calendar.map(|calendar| calendar.spec.clone()).unwrap_or_default()
    }

    /// Returns a copy of an object of any kind.
    pub fn object(&self, key: &ObjectKey) -> Option<Object<Spec>> {
        self.objects(key.kind).object(key.name.as_str())
    }

    /// Returns the ID of an object, if it exists.
    pub fn id_of(&self, key: &ObjectKey) -> Option<ObjectId> {
        self.objects(key.kind).id(key.name.as_str())
    }

    /// Returns the revision of an object, if it exists.
    pub fn revision_of(&self, key: &ObjectKey) -> Option<u64> {
        self.objects(key.kind).revision(key.name.as_str())
    }

    /// Returns whether an object of this kind and name exists.
    pub fn contains(&self, kind: Kind, name: &Name) -> bool {
        self.objects(kind).revision(name.as_str()).is_some()
    }
}
