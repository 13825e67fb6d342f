//! The list of files, the page of one file, and the due times of expected files.

use argosy_api::audit::{EventFilter, Order};
use argosy_api::decode_field;
use argosy_api::files::{
    AccountFilter, DueTime, DueTimes, GetFile, ListDeadlines, ListFiles, Period, ResendFiles, ResendSelection, Resends,
    TrackedFile, TrackedFiles, TrackingFilter, TrackingState,
};
use argosy_events::prose::{Audience, headline};
use argosy_events::{ArrivalRoute, FileDetails};
use argosy_util::text::{plural, visible};

use super::activity::{EventRow, find, records};
use crate::prelude::*;

/// Files per page, and so per selection.
const PAGE_SIZE: usize = 50;

/// Maximum number of events in a timeline, and of due times on a page.
const MAX_ROWS: usize = 200;

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/files", get(list).post(resend))
        .route("/console/files/{id}", get(show))
        .route("/console/expected", get(expected))
}

/// Returns the URL of a file's page.
pub fn href(id: impl ToString) -> String {
    format!("/console/files/{}", encode(id.to_string()))
}

/// Returns the URL of the `expected-file` that a due time belongs to.
pub fn deadline_href(due: &DueTime) -> String {
    crate::navigation::object_url(Kind::ExpectedFile, due.deadline.as_str())
}

/// Returns the period in the query.
pub fn period(query: &Fields) -> Period {
    Period {
        since: query.trimmed("since"),
        until: query.trimmed("until"),
    }
}

/// Returns whether to offer sending a file again.
pub fn can_resend(ctx: &Context, file: &TrackedFile) -> bool {
    ctx.can_operate()
        && file
            .deliveries
            .iter()
            .any(|delivery| delivery.state != TrackingState::Waiting)
}

#[derive(Template)]
#[template(path = "files/list.html")]
struct ListPage<'a> {
    ctx: &'a Context,
    page: Result<TrackedFiles>,
}

async fn list(ctx: Context) -> Result {
    let query = &ctx.query;
    let states = ctx.query.get("state").split_terminator(',');
    let filter = TrackingFilter {
        account: query.trimmed("account"),
        partner: query.trimmed("partner"),
        transfer: query.trimmed("transfer"),
        name: query.trimmed("name"),
        state: serde_json::from_value(states.collect()).map_err(|_| Error::invalid_filter("state"))?,
    };
    let page = keep_form(
        ctx.call(ListFiles {
            filter,
            period: period(query),
            page: ctx.paging(PAGE_SIZE),
        })
        .await,
    )?;
    render(&ListPage { ctx: &ctx, page })
}

/// Separates the errors that a page shows below its filters from those that replace the page.
pub fn keep_form<T>(result: Result<T>) -> Result<Result<T>> {
    match result {
        Err(error) if matches!(error.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => Err(error),
        other => Ok(other),
    }
}

#[derive(Template)]
#[template(path = "files/show.html")]
struct FilePage<'a> {
    ctx: &'a Context,
    file: TrackedFile,
    rows: Vec<EventRow<'a>>,
    is_partial: bool,
}

async fn show(ctx: Context, Path(id): Path<String>) -> Result {
    let filter = EventFilter {
        tracking_id: Some(id.clone()),
        ..EventFilter::default()
    };
    let events = find(&ctx, filter, Order::Oldest, first(MAX_ROWS)).await?;
    let file = match ctx.call(GetFile { id: id.clone() }).await {
        // It has never had more than a temporary name.
        Err(error) if error.status == StatusCode::NOT_FOUND && !events.events.is_empty() => {
            return Ok(ctx.redirect(&url("/console/activity", &[("tracking_id", &id)]), ""));
        }
        file => file?,
    };
    let records = records(&events)?;
    let rows = records
        .iter()
        .filter(|record| decode_field!(record, FileDetails, via).flatten() != Some(ArrivalRoute::Upload))
        .map(EventRow::new)
        .collect();
    render(&FilePage {
        ctx: &ctx,
        file,
        rows,
        is_partial: events.next.is_some(),
    })
}

#[derive(Template)]
#[template(path = "files/resent.html")]
struct ResentPage<'a> {
    ctx: &'a Context,
    reply: Resends,
}

/// Sends the file `only` again, or else each `id`.
async fn resend(ctx: Context) -> Result {
    let ids = Vec::from_iter(
        ctx.form
            .all(if ctx.form.has("only") { "only" } else { "id" })
            .into_iter()
            .map(str::to_owned),
    );
    if ids.is_empty() {
        return Err(Error::invalid("select the files first"));
    }
    let selection = ResendSelection {
        ids,
        transfer: ctx.form.choice("transfer")?,
        destination: ctx.form.optional("destination"),
    };
    let reply = ctx.call(ResendFiles { selection }).await?;
    match &reply.files[..] {
        [file] if file.error.is_none() => Ok(ctx.redirect(
            &href(&file.id),
            &format!(
                "Queued {} for {}",
                visible(&file.name),
                plural(file.destinations.len() as u64, "destination")
            ),
        )),
        _ => render(&ResentPage { ctx: &ctx, reply }),
    }
}

#[derive(Template)]
#[template(path = "files/expected.html")]
struct ExpectedPage<'a> {
    ctx: &'a Context,
    found: Result<DueTimes>,
}

async fn expected(ctx: Context) -> Result {
    let mut found = keep_form(
        ctx.call(ListDeadlines {
            filter: AccountFilter {
                account: ctx.query.trimmed("account"),
                partner: ctx.query.trimmed("partner"),
            },
            period: period(&ctx.query),
        })
        .await,
    )?;
    if let Ok(DueTimes { deadlines, gaps }) = &mut found {
        deadlines.retain(|due| {
            !ctx.query.has("state")
                || ctx
                    .query
                    .get("state")
                    .split(',')
                    .any(|state| state == due.state.to_string())
        });
        gaps.extend(
            (deadlines.len() > MAX_ROWS)
                .then(|| format!("only the last {MAX_ROWS} due times are shown; narrow the search")),
        );
        deadlines.truncate(MAX_ROWS);
    }
    render(&ExpectedPage { ctx: &ctx, found })
}
