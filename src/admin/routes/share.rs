//! `/api/v1/shares`: lists and revokes the share links of all accounts. Only an account itself can create one.

use std::ops::Bound;
use std::sync::Arc;

use argosy_events::{Event, Requester};
use argosy_model::catalog::tables::shares::{Share, ShareOp, ShareSummary};
use argosy_model::catalog::{OperationalOp, Transaction};
use argosy_model::ids::Name;
use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{delete, get};
use http::StatusCode;
use serde::Deserialize;
use serde_json::json;

use super::Route;
use crate::changes::propose;
use crate::openapi::{DocExt, OperationDoc, array_schema, object_schema, type_schema};
use crate::problem::{Problem, ProblemKind};
use crate::request::list_query;
use crate::request::query::{PathSegment, QueryParams};
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

/// Returns the routes.
pub fn routes() -> Vec<Route> {
    let page = object_schema(&[
        ("shares", array_schema(ShareSummary::schema())),
        ("next", json!({ "type": ["string", "null"] })),
    ]);
    let list_doc = OperationDoc::new("List the unexpired share links", page)
        .query("account", type_schema("string"), "Only the links of this account.")
        .with_pagination(type_schema("string"));
    let revoked = object_schema(&[("revision", type_schema("integer"))]);
    let revoke_doc = OperationDoc::new("Revoke a share link and end its uploads and downloads", revoked);
    vec![
        Route::new("GET", "/api/v1/shares", get(list), list_doc),
        Route::new("DELETE", "/api/v1/shares/{name}", delete(revoke), revoke_doc),
    ]
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ShareQuery {
    account: Option<Name>,
    limit: Option<String>,
    after: Option<Name>,
}

async fn list(
    State(api): State<Arc<AdminApi>>,
    QueryParams(query): QueryParams<ShareQuery>,
) -> Result<Response, Problem> {
    let limit = query.limit.as_deref();
    let limit = limit.map_or(Ok(limits::DEFAULT_PAGE_SIZE), list_query::parse_limit)?;
    let (view, now) = (api.node.view(), api.node.clock.now());
    let shares = &view.operational.shares;
    let from = query.after.clone().map_or(Bound::Unbounded, Bound::Excluded);
    let selected: Box<dyn Iterator<Item = &Arc<Share>>> = match &query.account {
        Some(account) => Box::new(
            shares
                .of_account(account)
                .filter(|share| Some(&share.id) > query.after.as_ref()),
        ),
        None => Box::new(shares.all().range((from, Bound::Unbounded)).map(|(_, share)| share)),
    };
    let unexpired = selected.filter(|share| now < share.expires_at);
    let page: Vec<_> = unexpired.take(limit).map(|share| share.summary(&view, now)).collect();
    let body = json!({ "shares": page, "next": page.get(limit - 1).map(|last| &last.id) });
    Ok(propose::json_response(StatusCode::OK, &body))
}

async fn revoke(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    PathSegment(id): PathSegment,
) -> Result<Response, Problem> {
    let share = api.node.view().operational.shares.all().get(id.as_str()).cloned();
    let detail = "no share link has this ID; see `argosy share list`";
    let share = share.ok_or_else(|| Problem::new(ProblemKind::NotFound, detail))?;
    let revision = propose::run_to_completion(async move {
        let transaction = Transaction {
            operational: vec![OperationalOp::Share(ShareOp::Revoke(share.id.clone()))],
            ..Transaction::default()
        };
        let revision = propose::commit(&api, &caller, transaction).await?;
        api.node.journal.record(Event::ShareRevoked {
            share: share.id.clone(),
            requester: Requester {
                account: Some(share.account.clone()),
                ..caller.requester()
            },
            path: share.path.clone(),
        });
        Ok(revision)
    });
    let body = json!({ "revision": revision.await? });
    Ok(propose::json_response(StatusCode::OK, &body))
}
