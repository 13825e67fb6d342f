//! `GET /api/v1/history`, `/history/REVISION` and `/history/diff`: the history of catalog changes, with the actor,
//! time, source address, and state before and after each change.

use std::sync::Arc;

use argosy_api::kinds::schema;
use argosy_model::catalog::history::Record;
use argosy_model::catalog::{Kind, ObjectKey, Spec};
use argosy_model::ids::Name;
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Route;
use crate::changes::diff::ObjectDiff;
use crate::changes::history::{self, IndexedRecord};
use crate::changes::propose;
use crate::dto;
use crate::openapi::{DocExt, OperationDoc, array_schema, object_schema, schema_ref, type_schema};
use crate::problem::{Problem, ProblemKind};
use crate::request::list_query::{self, Glob};
use crate::request::query::{PathSegment, QueryParams};
use crate::{AdminApi, limits};

/// Returns the history routes.
pub fn routes() -> Vec<Route> {
    let text = || type_schema("string");
    let revision = || json!({ "type": "integer", "minimum": 0 });
    let next = json!({ "type": ["string", "null"] });
    let entries = OperationDoc::new(
        "List changes, newest first",
        object_schema(&[("entries", array_schema(type_schema("object"))), ("next", next.clone())]),
    );
    let entries = entries
        .query(
            "kind",
            schema_ref("Kind"),
            "Return only changes to objects of this kind.",
        )
        .query(
            "name",
            json!({ "type": "string", "minLength": 1, "maxLength": limits::MAX_FILTER_BYTES }),
            "Return only changes to objects whose name matches this pattern.",
        )
        .query("actor", text(), "Return only changes made by this administrator.")
        .with_pagination(text());
    let revision_schema = object_schema(&[
        ("revision", revision()),
        ("at", text()),
        ("actor", text()),
        ("objects", array_schema(type_schema("object"))),
        ("next", next),
    ]);
    let revision_doc = OperationDoc::new(
        "Get the objects that a revision changed, before and after",
        revision_schema,
    )
    .with_pagination(text());
    let diff_doc = object_schema(&[("from", revision()), ("to", revision()), ("action", text())]);
    let diff_doc = OperationDoc::new("Compare two revisions of an object", diff_doc)
        .required_query("kind", schema_ref("Kind"), "The kind of the object.")
        .required_query("name", schema::name(), "The name of the object.")
        .required_query("from", revision(), "The revision to compare from.")
        .query(
            "to",
            revision(),
            "The revision to compare to. The default is the current revision.",
        );
    vec![
        Route::new("GET", "/api/v1/history", get(list_entries), entries),
        Route::new("GET", "/api/v1/history/diff", get(diff), diff_doc),
        Route::new("GET", "/api/v1/history/{revision}", get(read_revision), revision_doc),
    ]
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct HistoryQuery {
    kind: Option<Kind>,
    name: Option<String>,
    actor: Option<String>,
    limit: Option<String>,
    after: Option<String>,
}

async fn list_entries(
    State(api): State<Arc<AdminApi>>,
    QueryParams(query): QueryParams<HistoryQuery>,
) -> Result<Response, Problem> {
    let limit = query
        .limit
        .as_deref()
        .map_or(Ok(limits::DEFAULT_PAGE_SIZE), list_query::parse_limit)?;
    let pattern = query.name.as_deref().map(Glob::parse).transpose()?;
    let mut from = match query.after.as_deref() {
        None => Some((u64::MAX, u32::MAX)),
        Some(text) => history::next_position(parse_cursor(text)?, true),
    };
    linearize(&api).await?;
    let matches_filters = |record: &Record| {
        query.kind.is_none_or(|kind| kind == record.key.kind)
            && pattern
                .as_ref()
                .is_none_or(|pattern| pattern.matches(record.key.name.as_str()))
            && query.actor.as_deref().is_none_or(|actor| actor == record.actor)
    };
    let (mut entries, mut next, mut scanned) = (Vec::new(), None, 0);
    'reading: while let Some(start) = from {
        let batch = history::read(&api, Some(start), limits::HISTORY_BATCH_SIZE, true).await?;
        from = None;
        for (index, record) in batch {
            if entries.len() == limit || scanned == limits::MAX_SCANNED_HISTORY_ROWS {
                break 'reading;
            }
            scanned += 1;
            let position = (record.revision, index);
            next = Some(format!("{}-{index}", record.revision));
            from = history::next_position(position, true);
            if matches_filters(&record) {
                entries.push(entry_to_json(&record));
            }
        }
        if from.is_none() {
            next = None;
        }
    }
    let body = json!({ "entries": entries, "next": next });
    Ok(propose::json_response(StatusCode::OK, &body))
}

/// Waits until this node has applied every committed change, so that history reads are linearizable like other reads.
async fn linearize(api: &AdminApi) -> Result<(), Problem> {
    let read = api.node.linearize(limits::READ_DEADLINE).await;
    read.map(|_| ()).map_err(|error| Problem::from_read(&error))
}

/// Parses a pagination cursor of the form `REVISION-INDEX`.
fn parse_cursor(text: &str) -> Result<(u64, u32), Problem> {
    text.split_once('-')
        .and_then(|(revision, index)| Some((revision.parse().ok()?, index.parse().ok()?)))
        .ok_or_else(|| {
            Problem::new(
                ProblemKind::Malformed,
                "`after` must be the `next` value of a previous page",
            )
        })
}

fn action(record: &Record) -> &'static str {
    match (&record.before, &record.after) {
        (None, _) => "create",
        (_, None) => "delete",
        _ => "update",
    }
}

fn entry_to_json(record: &Record) -> Value {
    let changed_fields = match (&record.before, &record.after) {
        (Some(before), Some(after)) => {
            ObjectDiff::between(record.key.clone(), Some(&before.spec), Some(&after.spec)).field_names()
        }
        _ => Vec::new(),
    };
    json!({
        "revision": record.revision,
        "at": record.at.to_rfc3339(),
        "actor": record.actor,
        "from": record.from,
        "kind": record.key.kind.as_str(),
        "name": record.key.name,
        "action": action(record),
        "changed_fields": changed_fields,
    })
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PageQuery {
    limit: Option<String>,
    after: Option<String>,
}

async fn read_revision(
    State(api): State<Arc<AdminApi>>,
    segment: PathSegment,
    QueryParams(query): QueryParams<PageQuery>,
) -> Result<Response, Problem> {
    let malformed = |detail: &str| Problem::new(ProblemKind::Malformed, detail);
    let revision: u64 = segment
        .0
        .parse()
        .map_err(|_| malformed("the revision in the path must be a number"))?;
    let limit = query
        .limit
        .as_deref()
        .map_or(Ok(limits::DEFAULT_HISTORY_PAGE_SIZE), list_query::parse_limit)?;
    let after = query
        .after
        .as_deref()
        .map(parse_cursor)
        .transpose()?
        .map(|(_, index)| index);
    linearize(&api).await?;
    let records = history::revision_records(&api, revision).await?;
    let mut page: Vec<&IndexedRecord> = records
        .iter()
        .filter(|(index, _)| after.is_none_or(|after| *index > after))
        .take(limit + 1)
        .collect();
    let next = (page.len() > limit).then(|| {
        page.truncate(limit);
        page.last().map(|(index, _)| format!("{revision}-{index}"))
    });
    let Some((_, first)) = records.first() else {
        return Err(Problem::new(ProblemKind::NotFound, "the revision changed no object"));
    };
    let objects: Vec<_> = page.into_iter().map(|(_, record)| change_to_json(record)).collect();
    let body = json!({
        "revision": revision,
        "at": first.at.to_rfc3339(),
        "actor": first.actor,
        "from": first.from,
        "objects": objects,
        "next": next.flatten(),
    });
    Ok(propose::json_response(StatusCode::OK, &body))
}

fn change_to_json(record: &Record) -> Value {
    let spec = |object: &Option<argosy_model::catalog::Object<Spec>>| object.as_ref().map(|object| object.spec.clone());
    let difference = ObjectDiff::between(
        record.key.clone(),
        spec(&record.before).as_ref(),
        spec(&record.after).as_ref(),
    );
    let mut value = difference.to_json();
    value["action"] = action(record).into();
    value["before"] = record.before.as_ref().map(dto::to_json).into();
    value["after"] = record.after.as_ref().map(dto::to_json).into();
    value
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct DiffQuery {
    kind: Kind,
    name: String,
    from: u64,
    to: Option<u64>,
}

async fn diff(
    State(api): State<Arc<AdminApi>>,
    QueryParams(query): QueryParams<DiffQuery>,
) -> Result<Response, Problem> {
    let name = Name::parse(&query.name).map_err(|error| Problem::new(ProblemKind::Malformed, error.to_string()))?;
    let key = ObjectKey { kind: query.kind, name };
    linearize(&api).await?;
    let to = query.to.unwrap_or_else(|| api.node.view().revision);
    let before = spec_at(&api, &key, query.from).await?;
    let after = spec_at(&api, &key, to).await?;
    if before.is_none() && after.is_none() {
        let detail = format!("{key} did not exist at revision {} or at revision {to}", query.from);
        return Err(Problem::new(ProblemKind::NotFound, detail));
    }
    let mut body = ObjectDiff::between(key, before.as_ref(), after.as_ref()).to_json();
    body["from"] = query.from.into();
    body["to"] = to.into();
    Ok(propose::json_response(StatusCode::OK, &body))
}

/// Returns the spec that an object had at `revision`, or `None` if it did not exist.
async fn spec_at(api: &AdminApi, key: &ObjectKey, revision: u64) -> Result<Option<Spec>, Problem> {
    // Take the view before reading the history, so that a change between the two reads appears in the history.
    let view = api.node.view();
    let mut changes = history::changed_since(api, revision, std::slice::from_ref(key)).await?;
    let original = match changes.remove(key) {
        Some(changed) => changed.original,
        None => view.object(key),
    };
    // The history of automatic bans is pruned sooner, so a ban that is newer than `revision` did not exist yet. CRL
    // updates are also pruned sooner, but their authority did exist, with an older CRL.
    let original = original.filter(|object| key.kind != Kind::Ban || object.revision <= revision);
    Ok(original.map(|object| object.spec))
}
