//! The changes that wait for a second administrator, and what a requester sees in place of a saved change.

use std::collections::BTreeSet;

use argosy_api::approval::{
    Approval, ApproveChangeRequest, ChangeRequest, GetChangeRequest, ListChangeRequests, RejectChangeRequest,
    RequestFilter, RequestPage, RequestReview, RequestState,
};
use argosy_api::changes::AccessReview;
use argosy_api::findings::Finding;

use crate::api::{REASON_FIELD, write_options};
use crate::carried_form;
use crate::diff::ObjectDiff;
use crate::prelude::*;
use crate::review::{self, Review};
use crate::safeguard::Safeguard;

const PAGE: &str = "/console/approvals";
const PAGE_SIZE: usize = 50;

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route(PAGE, get(list))
        .route("/console/approvals/{id}", get(show).post(decide))
}

#[derive(Template)]
#[template(path = "approvals/list.html")]
struct ListPage<'a> {
    ctx: &'a Context,
    page: RequestPage,
}

fn tone(request: &ChangeRequest) -> &'static str {
    match request.state.known() {
        Some(RequestState::Pending) => "warning",
        Some(RequestState::Approved) => "ok",
        Some(RequestState::Rejected) => "danger",
        Some(RequestState::Withdrawn | RequestState::Expired | RequestState::Outdated) | None => "",
    }
}

/// Returns the first `limit` requests that wait for approval.
pub async fn pending(ctx: &Context, limit: usize) -> Result<Vec<ChangeRequest>> {
    let filter = RequestFilter {
        state: Some(RequestState::Pending),
    };
    let mut list = ListChangeRequests {
        read: Default::default(),
        filter,
        page: first(limit),
    };
    list.read.consistency = argosy_api::options::Consistency::Local;
    Ok(ctx.call(list).await?.requests)
}

async fn list(ctx: Context) -> Result {
    let filter = RequestFilter {
        state: (!ctx.query.is("tab", "all")).then_some(RequestState::Pending),
    };
    let page = ctx
        .call(ListChangeRequests {
            read: Default::default(),
            filter,
            page: ctx.paging(PAGE_SIZE),
        })
        .await?;
    render(&ListPage { ctx: &ctx, page })
}

#[derive(Template)]
#[template(path = "approvals/show.html")]
struct RequestView<'a> {
    ctx: &'a Context,
    review: &'a RequestReview,
    diffs: Vec<ObjectDiff>,
    warnings: BTreeSet<String>,
    access: AccessReview,
    findings: Vec<Finding>,
    is_edit: bool,
    gives_files: bool,
    safeguard: Option<Safeguard>,
}

/// Returns the requirements for approving a request that cannot be undone.
async fn safeguard_of(ctx: &Context, review: &RequestReview) -> Result<Option<Safeguard>> {
    match &review.plan {
        Some(plan) if review.obstacle.is_none() => Safeguard::of_plan(ctx, plan).await,
        _ => Ok(None),
    }
}

async fn show(ctx: Context, Path(id): Path<u64>) -> Result {
    let review = ctx
        .call(GetChangeRequest {
            id,
            read: Default::default(),
        })
        .await?;
    let safeguard = safeguard_of(&ctx, &review).await?;

    let shown = review.plan.as_ref().map(Review::of_stored);
    let gives_files = shown.as_ref().is_some_and(Review::gives_files);
    let Review {
        diffs,
        warnings,
        access,
        findings,
        is_edit,
        ..
    } = shown.unwrap_or_default();

    render(&RequestView {
        ctx: &ctx,
        review: &review,
        diffs,
        warnings,
        access,
        findings,
        is_edit,
        gives_files,
        safeguard,
    })
}

async fn decide(ctx: Context, Path(id): Path<u64>) -> Result {
    let page = format!("{PAGE}/{id}");
    if !ctx.form.is("decision", "approve") {
        let request = ctx.call(RejectChangeRequest { id }).await?;
        return Ok(ctx.redirect(&page, &format!("The request is {}", request.state)));
    }

    let read = Default::default();
    let request = ctx.call(GetChangeRequest { id, read }).await?;
    if safeguard_of(&ctx, &request).await?.is_some_and(|guard| !guard.is_met()) {
        return Err(Error::invalid(
            "this cannot be undone; type the name, and make a backup if the page asks for one",
        ));
    }

    let approval = Approval {
        digest: Some(ctx.form.get("digest").to_owned()),
    };
    let reply = ctx
        .call(ApproveChangeRequest {
            id,
            write: write_options(false),
            approval,
        })
        .await?;
    let mut sentences = vec![format!("Approved. {}.", review::enforcement(&reply))];
    sentences.extend(review::remaining_warnings(&reply));
    Ok(ctx.redirect(&page, sentences.join(" ").trim_end_matches('.')))
}

#[derive(Template)]
#[template(path = "approvals/requested.html")]
struct Requested<'a> {
    id: u64,
    error: &'a Error,
}

/// Like [`Requested`], for a form that no script has sent.
#[derive(Template)]
#[template(path = "approvals/requested_page.html")]
struct RequestedPage<'a> {
    ctx: &'a Context,
    id: u64,
    error: &'a Error,
}

/// Submits a form again, with a reason.
#[derive(Template)]
#[template(path = "approvals/reason.html")]
struct ReasonPage<'a> {
    ctx: &'a Context,
    form: String,
}

/// Returns the response to a change that was not saved because it needs approval, if that is what `error` says.
pub fn interrupt(ctx: &Context, error: &Error) -> Option<Result> {
    match (error.code?, error.members.change_request) {
        (ProblemCode::ApprovalPending, Some(id)) if ctx.form.has("confirm") && ctx.is_script() => {
            Some(render(&Requested { id, error }))
        }
        (ProblemCode::ApprovalPending, Some(id)) if error.members.secrets.is_some() => Some(if ctx.is_script() {
            render(&Requested { id, error })
        } else {
            render(&RequestedPage { ctx, id, error })
        }),
        (ProblemCode::ApprovalPending, Some(id)) => Some(Ok(
            ctx.redirect(&format!("{PAGE}/{id}"), "The change waits for approval")
        )),
        (ProblemCode::ReasonRequired, _) if !ctx.is_script() => {
            Some(carried_form::pack(ctx, REASON_FIELD).and_then(|form| render(&ReasonPage { ctx, form })))
        }
        _ => None,
    }
}
