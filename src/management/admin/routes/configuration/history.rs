//! `GET /api/v1/history`, `/history/REVISION` and `/history/diff`: the history of catalog changes, with the actor,
//! time, source address, and state before and after each change.

use argosy_api::changes::{
    Action, CompareRevisions, Comparison, ComparisonQuery, GetRevision, HistoryEntry, HistoryPage, ListHistory,
    ObjectChange, ObjectDiff, RevisionPage,
};
use argosy_api::{Problem, ProblemCode};
use argosy_model::catalog::history::{Record, next_position};
use argosy_model::catalog::{Kind, ObjectKey, Spec};

use crate::changes::{diff, history, plan};
use crate::request::dispatch::{Call, Route, route};
use crate::request::list_query::Glob;
use crate::request::options;
use crate::request::options::{current_view, cut_page, page_size};
use crate::{dto, limits};

pub(super) fn routes() -> Vec<Route> {
    vec![route(list_entries), route(compare), route(read_revision)]
}

async fn list_entries(call: Call, ListHistory { filter, pattern, page }: ListHistory) -> Result<HistoryPage, Problem> {
    let limit = page_size(&page);
    let pattern = Glob::from(pattern);
    let mut from = match options::cursor(&page, parse_cursor)? {
        None => Some((u64::MAX, u32::MAX)),
        Some(position) => next_position(position, true),
    };

    current_view(&call).await?;

    let matches_filters = |record: &Record| {
        filter.kind.is_none_or(|kind| kind == record.key.kind)
            && pattern.matches(record.key.name.as_str())
            && filter.actor.as_deref().is_none_or(|actor| actor == record.actor)
    };

    let mut entries = Vec::new();
    let mut next = None;
    let mut scanned = 0;
    'reading: while let Some(start) = from {
        let batch = history::read(&call, Some(start), limits::HISTORY_BATCH_SIZE, true).await?;
        from = None;
        for (index, record) in batch {
            if entries.len() == limit || scanned == limits::MAX_SCANNED_HISTORY_ROWS {
                break 'reading;
            }

            scanned += 1;
            let position = (record.revision, index);
            next = Some(format!("{}-{index}", record.revision));
            from = next_position(position, true);
            entries.extend(
                history::visible(&call.node.view(), &call.caller.rights, record)
                    .filter(matches_filters)
                    .map(to_entry),
            );
        }

        if from.is_none() {
            next = None;
        }
    }

    Ok(HistoryPage { entries, next })
}

/// Parses a pagination cursor of the form `REVISION-INDEX`.
fn parse_cursor(text: &str) -> Option<(u64, u32)> {
    let (revision, index) = text.split_once('-')?;
    Some((revision.parse().ok()?, index.parse().ok()?))
}

/// A put that changed nothing is still an update in the history.
fn difference(record: &Record) -> ObjectDiff {
    let [before, after] = [&record.before, &record.after].map(|object| object.as_ref().map(|object| &object.spec));
    let mut difference = diff::between(record.key.clone(), before, after);
    if difference.action == Action::Unchanged {
        difference.action = Action::Update;
    }
    difference
}

fn to_entry(record: Record) -> HistoryEntry {
    let difference = difference(&record);
    HistoryEntry {
        revision: record.revision,
        at: record.at,
        actor: record.actor,
        from: record.from,
        justification: record.justification,
        kind: record.key.kind.into(),
        name: record.key.name,
        action: difference.action,
        changed_fields: match difference.action {
            Action::Update => diff::field_names(&difference),
            _ => Vec::new(),
        },
    }
}

async fn read_revision(call: Call, GetRevision { revision, page }: GetRevision) -> Result<RevisionPage, Problem> {
    let after = options::cursor(&page, parse_cursor)?.map(|(_, index)| index);

    current_view(&call).await?;
    let records = history::revision_records(&call, &call.caller.rights, revision).await?;
    let Some((_, first)) = records.first() else {
        return Err(Problem::new(ProblemCode::NotFound, "the revision changed no object"));
    };

    let mut selected = records.iter().filter(|(index, _)| Some(*index) > after).collect();
    let last = cut_page(&mut selected, page.limit.unwrap_or(limits::DEFAULT_HISTORY_PAGE_SIZE));
    let next = last.map(|(index, _)| format!("{revision}-{index}"));

    let objects = selected.into_iter().map(|(_, record)| ObjectChange {
        diff: difference(record),
        before: record.before.as_ref().map(|object| dto::describe(object).into()),
        after: record.after.as_ref().map(|object| dto::describe(object).into()),
    });

    Ok(RevisionPage {
        revision,
        at: first.at,
        actor: first.actor.clone(),
        from: first.from,
        justification: first.justification.clone(),
        objects: objects.collect(),
        next,
    })
}

async fn compare(call: Call, CompareRevisions { query }: CompareRevisions) -> Result<Comparison, Problem> {
    let ComparisonQuery { kind, name, from, to } = query;
    let key = ObjectKey { kind, name };
    let to = to.unwrap_or(current_view(&call).await?.revision);
    let before = spec_at(&call, &key, from).await?;
    let after = spec_at(&call, &key, to).await?;
    if before.is_none() && after.is_none() {
        let detail = format!("{key} did not exist at revision {from} or at revision {to}");
        return Err(Problem::new(ProblemCode::NotFound, detail));
    }
    let diff = diff::between(key.clone(), before.as_ref(), after.as_ref());
    let mut views = [call.view(), call.view()];
    for (view, spec) in views.iter_mut().zip([before, after]) {
        std::sync::Arc::make_mut(view)
            .substitute(&key, spec)
            .map_err(Problem::internal)?;
    }

    let [before, after] = views;
    let change = argosy_review::Change {
        before,
        after,
        keys: vec![key],
        file_requests: Vec::new(),
        tenants: None,
    };
    let access = plan::compare(&call, &change).await?.access;
    Ok(Comparison { diff, from, to, access })
}

/// Returns the spec that an object had at `revision`, or `None` if it did not exist.
async fn spec_at(call: &Call, key: &ObjectKey, revision: u64) -> Result<Option<Spec>, Problem> {
    // Take the view before reading the history, so that a change between the two reads appears in the history.
    let view = call.view();
    let mut changes = history::changed_since(call, &call.caller.rights, revision, std::slice::from_ref(key))
        .await?
        .objects;
    let original = match changes.remove(key) {
        Some(changed) => changed.original,
        None => view.object(key),
    };
    // The history of automatic bans is pruned sooner, so a ban that is newer than `revision` did not exist yet. CRL
    // updates are also pruned sooner, but their authority did exist, with an older CRL.
    let original = original.filter(|object| key.kind != Kind::Ban || object.revision <= revision);
    Ok(original.map(|object| object.spec))
}
