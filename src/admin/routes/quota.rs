//! `/api/v1/quotas`: lists the usage of the folders that have a quota, and requests scans of them.

use std::ops::Bound;
use std::sync::Arc;

use argosy_model::access::Access;
use argosy_model::catalog::limits::MAX_OPERATIONAL_OPS;
use argosy_model::catalog::tables::quota_usage::{FolderUsage, QuotaOp, ScanNeed};
use argosy_model::catalog::{OperationalOp, StoragePath, Transaction, View};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Route;
use crate::changes::propose;
use crate::openapi::{DocExt, OperationDoc, array_schema, object_schema, type_schema};
use crate::problem::{Problem, ProblemKind};
use crate::request::list_query;
use crate::request::query::QueryParams;
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

/// Returns the routes.
pub fn routes() -> Vec<Route> {
    let optional = |name: &str| json!({ "type": [name, "null"] });
    let quota = object_schema(&[
        ("storage", type_schema("string")),
        ("folder", type_schema("string")),
        ("account", optional("string")),
        ("used_bytes", type_schema("integer")),
        ("max_bytes", optional("integer")),
        ("used_files", type_schema("integer")),
        ("max_files", optional("integer")),
        ("reserved_bytes", type_schema("integer")),
        ("scanned_at", optional("string")),
        ("scan_pending", type_schema("boolean")),
    ]);
    let page = object_schema(&[("quotas", array_schema(quota)), ("next", optional("string"))]);
    let with_filters = |doc: OperationDoc| {
        let account = "Only the folders of this account, or of the external user `PROVIDER/NAME`.";
        doc.query("account", type_schema("string"), account)
            .query("storage", type_schema("string"), "Only the folders on this storage.")
            .query("folder", type_schema("string"), "Only this folder and those below it.")
    };
    let list_doc = OperationDoc::new("List the usage of quotas, as seen by this node", page);
    let list_doc = with_filters(list_doc).with_pagination(type_schema("string"));
    let requested = object_schema(&[("folders", type_schema("integer"))]);
    let rescan_doc = OperationDoc::new("Request a scan of the folders that have a quota", requested);
    vec![
        Route::new("GET", "/api/v1/quotas", get(list), list_doc),
        Route::new("POST", "/api/v1/quotas/rescan", post(rescan), with_filters(rescan_doc)),
    ]
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct QuotaQuery {
    account: Option<String>,
    storage: Option<Name>,
    folder: Option<VirtualPath>,
    limit: Option<String>,
    after: Option<String>,
}

impl QuotaQuery {
    fn select(&self, view: &Arc<View>, max: usize) -> Result<Vec<Arc<FolderUsage>>, Problem> {
        let after = self.after.as_deref().map(|cursor| {
            let invalid = || Problem::new(ProblemKind::Malformed, "`after` must be the `next` of a previous page");
            parse_cursor(cursor).ok_or_else(invalid)
        });
        let from = after.transpose()?.map_or(Bound::Unbounded, Bound::Excluded);
        let account = self.account.as_deref().and_then(|name| view.account(name));
        let access = account.map(|account| Access::new(view.clone(), account));
        let own = access.iter().flat_map(Access::quotas);
        let own: Vec<_> = own.map(|(mount, _)| mount.location()).collect();
        let matches = |usage: &&Arc<FolderUsage>| {
            let StoragePath { storage, path } = &usage.folder;
            (self.account.is_none() || self.account == usage.label.account || own.contains(&usage.folder))
                && self.storage.as_ref().is_none_or(|wanted| wanted == storage)
                && self.folder.as_ref().is_none_or(|wanted| path.is_within(wanted))
        };
        let folders = view.operational.quotas.folders.range((from, Bound::Unbounded));
        Ok(folders
            .map(|(_, usage)| usage)
            .filter(matches)
            .take(max)
            .cloned()
            .collect())
    }
}

fn cursor(folder: &StoragePath) -> String {
    format!("{}/{}", folder.storage, hex::encode(folder.path.as_bytes()))
}

fn parse_cursor(text: &str) -> Option<StoragePath> {
    let (storage, path) = text.split_once('/')?;
    Some(StoragePath {
        storage: Name::parse(storage).ok()?,
        path: VirtualPath::parse(&hex::decode(path).ok()?).ok()?,
    })
}

async fn list(
    State(api): State<Arc<AdminApi>>,
    QueryParams(query): QueryParams<QuotaQuery>,
) -> Result<Response, Problem> {
    let limit = query.limit.as_deref();
    let limit = limit.map_or(Ok(limits::DEFAULT_PAGE_SIZE), list_query::parse_limit)?;
    let (page, now) = (query.select(&api.node.view(), limit)?, api.node.clock.now());
    let describe = |usage: &Arc<FolderUsage>| {
        json!({
            "storage": usage.folder.storage,
            "folder": usage.folder.path.to_string(),
            "account": usage.label.account,
            "used_bytes": usage.used.bytes,
            "max_bytes": usage.label.limit.size.map(|size| size.0),
            "used_files": usage.used.files,
            "max_files": usage.label.limit.files,
            "reserved_bytes": usage.reserved(None, now).bytes,
            "scanned_at": usage.scanned_at,
            "scan_pending": usage.scan != ScanNeed::Periodic,
        })
    };
    let next = page.get(limit - 1).map(|last| cursor(&last.folder));
    let body = json!({ "quotas": page.iter().map(describe).collect::<Vec<Value>>(), "next": next });
    Ok(propose::json_response(StatusCode::OK, &body))
}

async fn rescan(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    QueryParams(query): QueryParams<QuotaQuery>,
) -> Result<Response, Problem> {
    let selected = query.select(&api.node.view(), usize::MAX)?;
    for batch in selected.chunks(MAX_OPERATIONAL_OPS) {
        let request = |usage: &Arc<FolderUsage>| OperationalOp::Quota {
            folder: usage.folder.clone(),
            change: QuotaOp::Rescan,
        };
        let transaction = Transaction {
            operational: batch.iter().map(request).collect(),
            ..Transaction::default()
        };
        propose::commit(&api, &caller, transaction).await?;
    }
    Ok(propose::json_response(
        StatusCode::OK,
        &json!({ "folders": selected.len() }),
    ))
}
