//! Finds who had access during a period, by undoing the history of changes from the newest to the oldest.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use argosy_cluster::{Row, RowQuery};
use argosy_events::prose::format_time;
use argosy_model::catalog::codec::decode_record;
use argosy_model::catalog::history::{ROW_PREFIX, Record, next_position, parse_row_key, row_key};
use argosy_model::catalog::{Account, Kind, Object, ObjectKey, Spec, TenantSet, View, inherit};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_util::task::blocking;

use super::{Permission, Selection, USER_KINDS, user_objects};
use crate::ReportError;

/// Number of history rows that are read at once.
const BATCH_SIZE: usize = 500;
/// Maximum number of history rows and of changed users that one report examines.
const MAX_STEPS: usize = 500_000;
/// Maximum number of permissions that have begun within the period.
const MAX_SPANS: usize = 100_000;

/// The kinds on which access depends.
const KINDS: [Kind; 8] = [
    Kind::Account,
    Kind::Administrator,
    Kind::Transfer,
    Kind::Group,
    Kind::IdentityProvider,
    Kind::Partner,
    Kind::Storage,
    Kind::Tenant,
];

/// A permission, and the part of the period in which its user had it and could log in.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Span {
    pub permission: Permission,
    pub from: UnixMillis,
    pub until: UnixMillis,
}

/// Returns the spans of `period` in order, and the gaps of the history in it. The period must not end in the future.
pub(crate) async fn during(
    node: &NodeHandle,
    selection: Selection,
    period: Range<UnixMillis>,
) -> Result<(Vec<Span>, Vec<String>), ReportError> {
    let view = node.view();
    let mut position = Some((view.revision, u32::MAX));
    let mut walk = Walk::new(view, selection, period);

    while !walk.is_done
        && let Some((revision, index)) = position
    {
        let query = RowQuery {
            prefix: ROW_PREFIX.to_vec(),
            from: Some(row_key(revision, index)),
            limit: BATCH_SIZE,
            reverse: true,
        };
        let rows = node.rows(query).await?;

        let last = rows.last().and_then(|row| parse_row_key(&row.key));
        position = last.and_then(|last| next_position(last, true));
        walk = blocking(move || walk.read(&rows).map(|()| walk)).await??;
    }

    Ok(blocking(move || walk.finish()).await?)
}

/// The state of the configuration at some revision, and what was found in the later ones.
struct Walk {
    selection: Selection,
    period: Range<UnixMillis>,
    view: Arc<View>,
    /// The revision whose records are being read. `view` is the state after it.
    revision: Option<u64>,
    /// When that state began, or the end of the period if that is earlier.
    time: UnixMillis,
    /// When that state began, even if that is after the period.
    began: Option<UnixMillis>,
    /// The records of that revision that concern access.
    records: Vec<Record>,
    /// The objects that have changed since the users were last examined. `None` until they first are.
    changed: Option<BTreeSet<ObjectKey>>,
    /// The accounts and providers that depend on each object, or have in a later state.
    dependents: BTreeMap<ObjectKey, BTreeSet<ObjectKey>>,
    /// The permissions of each account and provider whose start has not been found yet, with their ends.
    open: BTreeMap<ObjectKey, BTreeMap<Permission, UnixMillis>>,
    /// The selected tenants that have lost changes, each with the revision after which its history is complete.
    shortened: Vec<(Name, u64)>,
    /// Those whose history does not reach back to `view`.
    omitted: TenantSet,
    spans: Vec<Span>,
    gaps: Vec<String>,
    steps: usize,
    is_done: bool,
}

impl Walk {
    fn new(view: Arc<View>, selection: Selection, period: Range<UnixMillis>) -> Self {
        let is_selected = |name: &Name, revision: u64| {
            let tenant = view.tenants.get(name);
            selection.tenants.as_ref().is_none_or(|ids| {
                tenant.is_some_and(|tenant| ids.contains(&tenant.id) && tenant.id.first_revision() <= revision)
            })
        };
        let shortened = view.tenant_history.complete_after();
        let shortened = shortened.filter(|(name, revision)| is_selected(name, *revision));
        let shortened = Vec::from_iter(shortened.map(|(name, revision)| (name.clone(), revision)));

        Self {
            is_done: period.is_empty(),
            time: period.end,
            began: None,
            selection,
            period,
            view,
            revision: None,
            records: Vec::new(),
            changed: None,
            dependents: BTreeMap::new(),
            open: BTreeMap::new(),
            shortened,
            omitted: TenantSet::new(),
            spans: Vec::new(),
            gaps: Vec::new(),
            steps: 0,
        }
    }

    /// Continues with `rows`, the newest first.
    fn read(&mut self, rows: &[Row]) -> Result<(), ReportError> {
        for row in rows {
            let record = decode_record(&row.value)?;
            if self.revision != Some(record.revision) {
                self.go_back(record.revision, record.at)?;
            }
            if self.is_done {
                break;
            }

            self.steps += 1;
            if KINDS.contains(&record.key.kind) {
                self.records.push(record);
            }
        }
        Ok(())
    }

    /// Moves to the state that `revision` created at the time `at`.
    fn go_back(&mut self, revision: u64, at: UnixMillis) -> Result<(), ReportError> {
        let until = self.time;
        if revision < self.view.tenant_history.operators_complete_after() {
            self.stop_at_oldest_change();
            return Ok(());
        }
        if self.steps > MAX_STEPS || self.spans.len() > MAX_SPANS {
            let time = format_time(until);
            let gap =
                format!("there are too many changes to go back beyond {time}; choose one account or another period");
            self.gaps.push(gap);
            self.is_done = true;
            return Ok(());
        }

        for record in std::mem::take(&mut self.records) {
            Arc::make_mut(&mut self.view).restore(&record.key, record.before.as_ref())?;
            if may_change_access(&record) {
                self.mark_changed(record.key);
            }
        }
        self.omit_tenants(revision);

        self.revision = Some(revision);
        // The times are from the clocks of different nodes, but the revisions are in order.
        self.began = Some(self.began.map_or(at, |later| later.min(at)));
        self.time = until.min(at).max(self.period.start);
        if self.time < self.period.end {
            self.examine_users(until);
        }

        self.is_done = self.time == self.period.start;
        Ok(())
    }

    fn stop_at_oldest_change(&mut self) {
        self.gaps.push(self.history_gap("the history of changes"));
        self.is_done = true;
    }

    fn history_gap(&self, history: &str) -> String {
        let start = self.began.unwrap_or(self.time);
        format!("{history} has nothing from before {}", format_time(start))
    }

    fn mark_changed(&mut self, key: ObjectKey) {
        if let Some(changed) = &mut self.changed {
            changed.insert(key);
        }
    }

    /// Leaves out the tenants whose objects at `revision` are not known.
    fn omit_tenants(&mut self, revision: u64) {
        for (tenant, complete_after) in std::mem::take(&mut self.shortened) {
            if revision >= complete_after {
                self.shortened.push((tenant, complete_after));
                continue;
            }

            let history = format!("the history of tenant `{tenant}`");
            self.gaps.push(self.history_gap(&history));
            self.mark_changed(ObjectKey::new(Kind::Tenant, &tenant));
            self.omitted.insert(tenant);
        }
    }

    /// Examines the users that may differ from the state that followed at `until`.
    fn examine_users(&mut self, until: UnixMillis) {
        let Some(changed) = self.changed.replace(BTreeSet::new()) else {
            for key in user_objects(&self.view) {
                self.examine(key, until);
            }
            return;
        };

        let mut keys = BTreeSet::new();
        for key in changed {
            keys.extend(self.dependents.get(&key).into_iter().flatten().cloned());
            if USER_KINDS.contains(&key.kind) {
                keys.insert(key);
            }
        }

        self.steps += keys.len();
        for key in keys {
            self.examine(key, until);
        }
    }

    /// Continues the permissions that an account or provider also has in the state that lasted to `until`, and ends the rest.
    fn examine(&mut self, key: ObjectKey, until: UnixMillis) {
        let mut later = self.open.remove(&key).unwrap_or_default();
        let mut current = BTreeMap::new();

        for user in self.selection.users_of(&self.view, &key) {
            let account = &user.account.spec;
            let permissions = user.permissions(&self.view);
            for object in dependencies(&self.view, account, &permissions) {
                self.dependents.entry(object).or_default().insert(key.clone());
            }

            let is_omitted = account
                .tenant
                .as_deref()
                .is_some_and(|name| self.omitted.contains(name));
            if is_omitted || !self.view.is_account_enabled(account) {
                continue;
            }

            let end = account.expires_at.map_or(until, |expiry| expiry.min(until));
            for permission in permissions {
                let continued = if end == until { later.remove(&permission) } else { None };
                current
                    .entry(permission)
                    .or_insert(continued.map_or(end, |later| later.max(end)));
            }
        }

        self.close(later, until);
        if !current.is_empty() {
            self.open.insert(key, current);
        }
    }

    /// Adds the spans of `permissions`, which began at `from`, unless their account had expired by then.
    fn close(&mut self, permissions: BTreeMap<Permission, UnixMillis>, from: UnixMillis) {
        for (permission, until) in permissions {
            if from <= until {
                self.spans.push(Span {
                    permission,
                    from,
                    until,
                });
            }
        }
    }

    fn finish(mut self) -> (Vec<Span>, Vec<String>) {
        if !self.is_done {
            self.stop_at_oldest_change();
        }

        for permissions in std::mem::take(&mut self.open).into_values() {
            self.close(permissions, self.time);
        }

        self.spans.sort();
        (self.spans, self.gaps)
    }
}

/// Returns whether the users that depend on the object of `record` must be examined again. A storage can have all of them.
fn may_change_access(record: &Record) -> bool {
    let storage_rules = |object: &Option<Object<Spec>>| match object.as_ref().map(|object| &object.spec) {
        Some(Spec::Storage(storage)) => Some((storage.read_only, storage.posix().map(|posix| posix.case_insensitive))),
        _ => None,
    };

    match record.key.kind {
        Kind::Storage => storage_rules(&record.before) != storage_rules(&record.after),
        Kind::Tenant => false,
        _ => true,
    }
}

/// Returns the other objects that decide whether `account` has `permissions`.
fn dependencies(view: &View, account: &Account, permissions: &[Permission]) -> Vec<ObjectKey> {
    // An account with too many groups has no access, which a change to any of them can end.
    let groups = inherit::groups(view, account).unwrap_or_else(|_| view.groups.values().collect());
    let mut keys = Vec::from_iter(groups.iter().map(|group| ObjectKey::new(Kind::Group, &group.name)));

    let storages = permissions
        .iter()
        .filter_map(|permission| Name::parse(&permission.storage).ok());
    keys.extend(storages.map(|name| ObjectKey::new(Kind::Storage, &name)));
    keys.extend(
        account
            .partner
            .as_deref()
            .map(|name| ObjectKey::new(Kind::Partner, name)),
    );
    keys.extend(account.tenant.as_deref().map(|name| ObjectKey::new(Kind::Tenant, name)));
    keys
}
