//! Reads the change history, which records who changed each object and lets past states be reconstructed.
//!
//! The catalog writes the rows as it applies commands. The HTTP handlers are in `routes::configuration::history`.

use std::collections::{BTreeMap, BTreeSet};

use argosy_api::{Problem, ProblemCode};
use argosy_cluster::RowQuery;
use argosy_model::catalog::codec::decode_record;
use argosy_model::catalog::history::{ROW_PREFIX, Record, next_position, parse_row_key, row_key};
use argosy_model::catalog::limits::MAX_TRANSACTION_STEPS;
use argosy_model::catalog::{Kind, Object, ObjectKey, Rights, Spec, TenantSet, TotpOwner, View};
use argosy_model::ids::Name;

use crate::{AdminApi, limits, problem};

/// A record with its index within its revision.
pub type IndexedRecord = (u32, Record);

/// Reads at most `limit` records, starting at `from` (inclusive).
///
/// Only an empty result marks the end of the history; a short one does not.
pub async fn read(
    api: &AdminApi,
    from: Option<(u64, u32)>,
    limit: usize,
    reverse: bool,
) -> Result<Vec<IndexedRecord>, Problem> {
    let query = RowQuery {
        prefix: ROW_PREFIX.to_vec(),
        from: from.map(|(revision, index)| row_key(revision, index)),
        limit,
        reverse,
    };
    let rows = api.node.rows(query).await.map_err(|error| problem::from_read(&error))?;
    let decoded = argosy_util::task::blocking(move || {
        rows.into_iter()
            .filter_map(|row| Some((parse_row_key(&row.key)?.1, decode_record(&row.value))))
            .map(|(index, record)| Ok((index, record?)))
            .collect::<Result<Vec<_>, argosy_cluster::CodecError>>()
    });
    decoded
        .await
        .map_err(|_| Problem::internal("the node is shutting down"))?
        .map_err(|error| Problem::internal(format!("failed to read the history: {error}")))
}

/// Returns the oldest retained revision, or `None` if the history is empty.
pub async fn oldest_revision(api: &AdminApi) -> Result<Option<u64>, Problem> {
    Ok(read(api, None, 1, false)
        .await?
        .first()
        .map(|(_, record)| record.revision))
}

/// Returns `record` without the versions that do not belong to the tenants of `rights`, unless that leaves none. An
/// object that has moved between tenants then appears to have been created or deleted.
pub fn visible(view: &View, rights: &Rights, mut record: Record) -> Option<Record> {
    for version in [&mut record.before, &mut record.after] {
        version.take_if(|object| !rights.covered_at(view, object.spec.tenant(), record.revision));
    }
    (record.before.is_some() || record.after.is_some()).then_some(record)
}

/// Returns the records of `revision` that are [`visible`].
pub async fn revision_records(api: &AdminApi, rights: &Rights, revision: u64) -> Result<Vec<IndexedRecord>, Problem> {
    let view = api.node.view();
    let mut records: Vec<IndexedRecord> = Vec::new();
    let mut from = Some((revision, 0));

    while let Some(position) = from {
        let batch = read(api, Some(position), limits::HISTORY_BATCH_SIZE, false).await?;
        let Some(last) = batch.last().map(|(index, record)| (record.revision, *index)) else {
            break;
        };
        let own = batch.into_iter().filter(|(_, record)| record.revision == revision);
        records.extend(own.filter_map(|(index, record)| Some((index, visible(&view, rights, record)?))));
        from = if last.0 == revision {
            next_position(last, false)
        } else {
            None
        };
    }

    if records.is_empty() {
        ensure_retained(api, revision).await?;
        let ban_note = if revision < api.node.view().ban_history_complete_after {
            ", or only automatic bans, whose history is retained for less time"
        } else {
            ""
        };
        let mut gaps = view.tenant_history.complete_after();
        let tenant_note = if gaps.any(|(tenant, last)| revision <= last && rights.covered_at(&view, Some(tenant), last))
        {
            ", or only objects of a tenant whose history no longer reaches back to it"
        } else {
            ""
        };
        let operator_note = if revision <= view.tenant_history.operators_complete_after() {
            ", or was made by an operator and is no longer in the history"
        } else {
            ""
        };

        let detail = format!(
            "revision {revision} changed no object, or only a revocation list or a user's own credentials that have \
             since been replaced{ban_note}{tenant_note}{operator_note}"
        );
        return Err(Problem::new(ProblemCode::NotFound, detail));
    }

    Ok(records)
}

/// Fails if `revision` does not exist yet or has been pruned from the history.
pub async fn ensure_retained(api: &AdminApi, revision: u64) -> Result<(), Problem> {
    let newest = api.node.view().revision;
    if revision > newest {
        let detail = format!("revision {revision} does not exist yet; the newest is {newest}");
        return Err(Problem::new(ProblemCode::NotFound, detail).with_newest(newest));
    }
    match oldest_revision(api).await? {
        Some(oldest) if revision < oldest => {
            let detail =
                format!("revision {revision} is no longer in the history; the oldest retained revision is {oldest}");
            Err(Problem::new(ProblemCode::Gone, detail).with_oldest(oldest))
        }
        _ => Ok(()),
    }
}

/// An object that has changed since a given revision.
#[derive(Debug, Clone)]
pub struct ChangedObject {
    /// The object at that revision, or `None` if it did not exist.
    pub original: Option<Object<Spec>>,
    /// The object after its last change, or `None` if it was deleted.
    pub current: Option<Object<Spec>>,
    /// The final state of the object, if its last change was a deletion.
    pub deleted: Option<Object<Spec>>,
    /// The revision of its last change.
    pub last_revision: u64,
    /// Whether it has entered or left the reader's tenants.
    pub has_moved: bool,
    /// The tenants that it has belonged to.
    tenants: TenantSet,
}

impl ChangedObject {
    /// Describes an object that is to return from `current` to `original`.
    pub fn new(original: Option<Object<Spec>>, current: Option<Object<Spec>>) -> Self {
        Self {
            last_revision: current.as_ref().map_or(0, |object| object.revision),
            original,
            current,
            deleted: None,
            has_moved: false,
            tenants: TenantSet::new(),
        }
    }
}

/// The objects that have changed since a revision.
pub type ChangedObjects = BTreeMap<ObjectKey, ChangedObject>;

/// The changes since a revision, without those of tenants that would make the result wrong or too large.
#[derive(Debug, Default)]
pub struct Changes {
    /// The changed objects.
    pub objects: ChangedObjects,
    /// The tenants that are left out, each with the reason.
    omitted: BTreeMap<Name, String>,
    /// Their objects, which may have been outside the tenant earlier.
    omitted_keys: BTreeSet<ObjectKey>,
}

impl Changes {
    /// Says what is left out.
    pub fn warnings(&self) -> Vec<String> {
        let omitted = self.omitted.iter();
        omitted
            .map(|(tenant, reason)| {
                format!("the objects of tenant `{tenant}` are left as they are now, because {reason}")
            })
            .collect()
    }

    /// Returns whether an object's versions at `revision` and now are certain, even if records are missing.
    /// `current` is its present revision, if it exists.
    fn is_certain(&self, key: &ObjectKey, revision: u64, current: Option<u64>) -> bool {
        let Some(changed) = self.objects.get(key) else {
            return current.is_some_and(|last| last <= revision);
        };
        changed
            .original
            .as_ref()
            .is_some_and(|object| object.revision <= revision)
            && changed.current.as_ref().map(|object| object.revision) == current
    }

    /// Adds a record that is older than those before it.
    fn add(&mut self, view: &View, record: Record, has_moved: bool) {
        let tenants = tenants_of(view, &record);
        if self.omitted_keys.contains(&record.key) || tenants.iter().any(|tenant| self.omitted.contains_key(tenant)) {
            self.objects.remove(&record.key);
            self.omitted_keys.insert(record.key);
            return;
        }
        let object = self.objects.entry(record.key).or_insert_with(|| ChangedObject {
            deleted: match record.after {
                Some(_) => None,
                None => record.before.clone(),
            },
            original: None,
            current: record.after,
            last_revision: record.revision,
            has_moved,
            tenants: TenantSet::new(),
        });
        object.original = record.before;
        object.has_moved |= has_moved;
        object.tenants.extend(tenants);
    }

    fn omit(&mut self, tenant: &Name, reason: String) {
        self.omitted.insert(tenant.clone(), reason);
        let own = self
            .objects
            .iter()
            .filter(|(_, object)| object.tenants.contains(tenant));
        self.omitted_keys.extend(own.map(|(key, _)| key.clone()));
        self.objects.retain(|_, object| !object.tenants.contains(tenant));
    }

    fn omit_largest_tenant(&mut self) {
        let mut counts = BTreeMap::<Name, usize>::new();
        for tenant in self.objects.values().flat_map(|object| &object.tenants) {
            *counts.entry(tenant.clone()).or_default() += 1;
        }
        if let Some((tenant, _)) = counts.into_iter().max_by_key(|(_, count)| *count) {
            self.omit(&tenant, "too many objects have changed".to_owned());
        }
    }
}

/// Returns the tenants together with whose objects `record` is left out.
fn tenants_of(view: &View, record: &Record) -> TenantSet {
    let key = &record.key;
    let versions = record.before.iter().chain(&record.after);
    let mut tenants: TenantSet = versions.filter_map(|object| object.spec.tenant().cloned()).collect();
    tenants.extend(view.tenant_of(key));
    if key.kind == Kind::Tenant && record.before.is_none() {
        // The creation of a tenant is left out together with its objects, because the objects that stay need their
        // tenant.
        tenants.insert(key.name.clone());
    } else if key.kind == Kind::Totp
        && let Some(owner) = TotpOwner::parse(key.name.as_str())
        && !owner.is_administrator
    {
        // Find the tenant of a second factor by the prefix of its name, because its account may have been deleted.
        tenants.extend(view.prefix_owner(owner.parent().name.as_str()).cloned());
    }
    tenants
}

/// Returns whether a result is useful without one of the tenants.
fn may_omit_tenants(rights: &Rights, only: &[ObjectKey]) -> bool {
    only.is_empty() && rights.tenants.as_ref().is_none_or(|tenants| tenants.len() > 1)
}

/// Returns the [`visible`] objects changed after `revision`. If `only` is not empty, other objects are ignored.
pub async fn changed_since(
    api: &AdminApi,
    rights: &Rights,
    revision: u64,
    only: &[ObjectKey],
) -> Result<Changes, Problem> {
    let mut changes = retained_changes(api, rights, revision, only).await?;

    let view = api.node.view();
    let is_certain = |key: &ObjectKey| {
        let is_visible = rights.covers(view.tenant_of(key).as_ref());
        let current = if is_visible { view.revision_of(key) } else { None };
        changes.is_certain(key, revision, current)
    };

    let oldest = view.tenant_history.operators_complete_after();
    if revision < oldest && (only.is_empty() || !only.iter().all(is_certain)) {
        let detail = format!("the history of changes by operators reaches back only to revision {oldest}");
        let problem = Problem::new(ProblemCode::Gone, detail).with_oldest(oldest);
        return Err(problem
            .with_hint("use a later revision, or select objects that existed then and that no operator has changed"));
    }

    for (tenant, oldest) in view.tenant_history.complete_after() {
        let may_lack_changes = |key: &ObjectKey| {
            let recorded = changes.objects.get(key).into_iter();
            let mut versions = recorded.flat_map(|changed| changed.original.iter().chain(&changed.deleted));
            let is_own = view.tenant_of(key).as_ref() == Some(tenant)
                || versions.any(|object| object.spec.tenant() == Some(tenant));
            // An object counts as changed if the record of its deletion has been dropped, because nothing then tells
            // whose it was.
            let is_unknown = view.revision_of(key).is_none() && !changes.objects.contains_key(key);
            (is_own || is_unknown) && view.revision_of(key).is_none_or(|last| last > revision)
        };

        let is_incomplete = revision < oldest && rights.covered_at(&view, Some(tenant), oldest);
        if is_incomplete && may_omit_tenants(rights, only) {
            changes.omit(tenant, format!("its history reaches back only to revision {oldest}"));
        } else if is_incomplete && (only.is_empty() || only.iter().any(may_lack_changes)) {
            let detail = format!("the history of tenant `{tenant}` reaches back only to revision {oldest}");
            let problem = Problem::new(ProblemCode::Gone, detail).with_oldest(oldest);
            return Err(problem.with_hint("use a later revision, or select objects that the tenant has not changed"));
        }
    }

    Ok(changes)
}

async fn retained_changes(
    api: &AdminApi,
    rights: &Rights,
    revision: u64,
    only: &[ObjectKey],
) -> Result<Changes, Problem> {
    ensure_retained(api, revision).await?;

    let view = api.node.view();
    let mut changes = Changes::default();
    let mut from = Some((u64::MAX, u32::MAX));

    while let Some(position) = from {
        let batch = read(api, Some(position), limits::HISTORY_BATCH_SIZE, true).await?;
        from = batch
            .last()
            .and_then(|(index, record)| next_position((record.revision, *index), true));
        for (_, record) in batch {
            if record.revision <= revision {
                return Ok(changes);
            }
            if !only.is_empty() && !only.contains(&record.key) {
                continue;
            }

            let has_moved = record
                .before
                .iter()
                .chain(&record.after)
                .any(|object| !rights.covered_at(&view, object.spec.tenant(), record.revision));
            let Some(record) = visible(&view, rights, record) else {
                continue;
            };
            changes.add(&view, record, has_moved);

            if changes.objects.len() > MAX_TRANSACTION_STEPS && may_omit_tenants(rights, only) {
                changes.omit_largest_tenant();
            }
            if changes.objects.len() > MAX_TRANSACTION_STEPS {
                let detail =
                    format!("more than {MAX_TRANSACTION_STEPS} objects were changed after revision {revision}");
                return Err(Problem::new(ProblemCode::TooLarge, detail)
                    .with_hint("select specific objects, or roll back in several steps"));
            }
        }
    }

    // The scan found no row at or before `revision`, so rows may have been pruned while it was running.
    ensure_retained(api, revision).await?;
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::testing::object;
    use argosy_model::clock::UnixMillis;
    use serde_json::json;

    use super::*;

    fn add(changes: &mut Changes, name: &str, tenant: Option<&str>) {
        let group = object(name, Kind::Group.deserialize_spec(&json!({"tenant": tenant})).unwrap());
        let record = Record {
            revision: 1,
            actor: String::new(),
            from: None,
            at: UnixMillis(0),
            justification: Default::default(),
            key: ObjectKey::new(Kind::Group, &group.name),
            before: None,
            after: Some(Object::clone(&group)),
        };
        changes.add(&View::default(), record, false);
    }

    #[test]
    fn object_is_certain_only_if_no_missing_record_can_matter() {
        let key = ObjectKey::new(Kind::Group, &Name::parse("staff").unwrap());
        let mut changes = Changes::default();
        assert!(changes.is_certain(&key, 5, Some(5)));
        assert!(!changes.is_certain(&key, 5, Some(6)));
        assert!(!changes.is_certain(&key, 5, None));

        add(&mut changes, "staff", None);
        let changed = changes.objects.get_mut(&key).unwrap();
        changed.original.clone_from(&changed.current);
        changed.original.as_mut().unwrap().revision = 5;
        changed.current.as_mut().unwrap().revision = 8;
        assert!(changes.is_certain(&key, 5, Some(8)));
        assert!(!changes.is_certain(&key, 4, Some(8)));
        assert!(!changes.is_certain(&key, 5, Some(9)));
        assert!(!changes.is_certain(&key, 5, None));
    }

    #[test]
    fn omitted_tenant_is_named_and_leaves_the_changes_of_others() {
        let mut changes = Changes::default();
        add(&mut changes, "busy.a", Some("busy"));
        add(&mut changes, "moved", Some("busy"));
        add(&mut changes, "quiet.a", Some("quiet"));
        changes.omit_largest_tenant();
        add(&mut changes, "busy.b", Some("busy"));
        add(&mut changes, "moved", None);
        add(&mut changes, "staff", None);
        let names = Vec::from_iter(changes.objects.keys().map(|key| key.name.as_str()));
        assert_eq!(names, ["quiet.a", "staff"]);
        assert!(changes.warnings()[0].contains("tenant `busy`"));
    }
}
