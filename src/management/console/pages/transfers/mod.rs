//! The pages that show and control transfers.

mod partners;
mod route;
mod steps;
mod wizard;

use argosy_api::options::DryRun;
use argosy_api::transfers::{
    FileFilter, FilePage, FileSelection, FileState, ForgetFiles, GetTransferStatus, ListTransferFiles,
    ListTransferStatus, PauseTransfer, ReleaseFiles, ResumeTransfer, RetryFiles, Run, RunTransfer, SkipFiles,
    TransferPlan, TransferReport, TransferState, TransferStatus,
};
use argosy_model::catalog::{Pausable, Transfer};
use argosy_model::clock::Clock;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::text::{plural, visible};

use super::alerts::Panel;
use crate::objects;
use crate::places::{Labels, Places};
use crate::prelude::*;

/// Number of transfers or files on a page.
const PAGE_SIZE: usize = 50;

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/transfers", get(list))
        .route("/console/transfers/new", get(wizard::show).post(wizard::submit))
        .route("/console/transfer-sample", post(partners::test_sample))
        .route("/console/transfers/{name}/edit", get(wizard::show).post(wizard::submit))
        .route("/console/transfers/{name}/steps", get(steps::show).post(steps::submit))
        .route("/console/transfers/{name}", get(show))
        .route("/console/transfers/{name}/", get(show))
        .route("/console/transfers/{name}/{action}", post(act))
}

/// Returns the URL of a transfer's page. A slash distinguishes a transfer named `new` from the form.
pub fn href(name: impl ToString) -> String {
    let name = encode(name.to_string());
    format!("/console/transfers/{name}{}", if name == "new" { "/" } else { "" })
}

/// Returns the tone for the state of a transfer, a file or an event handler.
pub fn tone(state: impl ToString) -> &'static str {
    match state.to_string().as_str() {
        "idle" | "running" | "active" | "delivered" | "collected" | "on-time" => "ok",
        "waiting" | "expected" | "held" => "info",
        "retrying" | "unassigned" | "unreachable" | "in-doubt" | "late" | "rejected" => "warning",
        "blocked" | "failed" | "failing" | "missed" => "danger",
        _ => "",
    }
}

#[derive(Template)]
#[template(path = "transfers/list.html")]
struct ListPage<'a> {
    ctx: &'a Context,
    transfers: Vec<Typed<Transfer>>,
    statuses: Vec<TransferStatus>,
    labels: Labels,
    next: Option<String>,
}

impl ListPage<'_> {
    fn headline(&self, transfer: &Typed<Transfer>) -> String {
        route::headline(&self.labels, &transfer.spec)
    }

    /// Returns the status of `transfer`, unless it has just been deleted.
    fn status(&self, transfer: &Object) -> Option<&TransferStatus> {
        self.statuses.iter().find(|status| status.name == transfer.name)
    }
}

async fn list(ctx: Context) -> Result {
    let page = ctx.call(objects::list(Kind::Transfer, ctx.paging(PAGE_SIZE))).await?;
    let transfers = Typed::<Transfer>::all(page.objects)?;

    let places = Places::load(&ctx).await;
    let labels = places.labels(transfers.iter().flat_map(|transfer| route::locations(&transfer.spec)));

    render(&ListPage {
        ctx: &ctx,
        statuses: ctx.call(ListTransferStatus {}).await?.transfers,
        labels,
        transfers,
        next: page.next,
    })
}

#[derive(Template)]
#[template(path = "transfers/show.html")]
struct TransferPage<'a> {
    ctx: &'a Context,
    /// The URL below which the actions are.
    base: String,
    transfer: Typed<Transfer>,
    status: TransferStatus,
    alerts: Vec<Panel>,
    /// The report in `status`, or an empty one.
    report: TransferReport,
    route: route::Route,
    /// A page of the recorded files, if they can be listed.
    files: Option<Result<FilePage>>,
}

impl TransferPage<'_> {
    fn can_edit(&self) -> bool {
        self.ctx.can_change(Kind::Transfer, &self.transfer.object.spec)
    }

    /// Returns whether the transfer itself is paused, and not only its partner.
    fn is_paused(&self) -> bool {
        self.transfer.spec.pause_at(Clock::system().now()).is_some()
    }

    /// Returns the number of files in the source that are neither being copied nor held.
    fn waiting(&self) -> u64 {
        let report = &self.report;
        report.waiting
            + report
                .pending
                .saturating_sub(report.retrying + report.active.len() as u64)
    }

    fn afterwards(&self) -> String {
        route::afterwards(&self.transfer.spec)
    }

    fn relative(&self, path: &VirtualPath) -> String {
        super::file_queue::relative(&self.transfer, path)
    }

    /// Returns whether an alert or the route already says why the transfer is blocked.
    fn explains(&self, error: &str) -> bool {
        self.route.shows(error) || self.status.alerts.iter().any(|alert| alert.cause.is_outage())
    }

    /// Returns whether files need attention.
    fn shows_files(&self) -> bool {
        let report = &self.report;
        self.ctx.is_auditor() && report.failed + report.retrying + report.in_doubt + report.held > 0
    }

    fn trigger(&self) -> String {
        let trigger = &self.transfer.spec.trigger;
        match &trigger.cron {
            Some(cron) => {
                let schedule = super::schedule::describe(cron);
                let zone = self.transfer.spec.time_zone.as_ref().map(|zone| format!(" ({zone})"));
                format!("{schedule}{}", zone.unwrap_or_default())
            }
            None if trigger.manual => "Only on request".to_owned(),
            None => format!("As files arrive, and with a scan every {}", trigger.interval),
        }
    }
}

async fn show(ctx: Context, Path(name): Path<String>) -> Result {
    let transfer = ctx.read::<Transfer>(&name).await?;
    let name = &transfer.name;
    let status = ctx.call(GetTransferStatus { name: name.clone() }).await?;
    let mut files = None;
    // The API would wait for a node to take the transfer over.
    if ctx.is_auditor() && ctx.quorum && status.report.is_some() {
        files = Some(list_files(&ctx, name.clone()).await);
    }
    let report = status.report.clone().unwrap_or_default();
    let route = route::Route::load(&ctx, &transfer.spec, &report).await;
    render(&TransferPage {
        ctx: &ctx,
        base: format!("/console/transfers/{}", encode(name)),
        transfer,
        report,
        route,
        alerts: Panel::of_alerts(&ctx, &status.alerts),
        status,
        files,
    })
}

async fn list_files(ctx: &Context, name: Name) -> Result<FilePage> {
    let filter = FileFilter { state: None };
    let page = ctx.paging(PAGE_SIZE);
    ctx.call(ListTransferFiles { name, filter, page }).await
}

#[derive(Template)]
#[template(path = "transfers/plan.html")]
struct PlanCard {
    plan: TransferPlan,
}

async fn act(ctx: Context, Path((name, action)): Path<(String, String)>) -> Result {
    let location = match ctx.form.optional("queue") {
        Some(state) => super::file_queue::href(&name, &state),
        None => href(&name),
    };
    let subject = visible(&name);
    let name = name.parse()?;
    let outcome = match action.as_str() {
        "run" | "dry-run" => {
            let dry_run = DryRun {
                dry_run: action == "dry-run",
            };
            match ctx.call(RunTransfer { name, dry_run }).await? {
                Run::Plan(plan) => return render(&PlanCard { plan }),
                Run::Started { .. } => "Started",
            }
        }
        "pause" => {
            let end = super::pause::end(&ctx)?;
            ctx.call(PauseTransfer { name, end }).await.map(|_| "Paused")?
        }
        "resume" => ctx.call(ResumeTransfer { name }).await.map(|_| "Resumed")?,
        _ => return Ok(ctx.redirect(&location, &change_files(&ctx, name, &action).await?)),
    };
    Ok(ctx.redirect(&location, &format!("{outcome} {subject}")))
}

/// Applies `action` to the files that the form selects, and returns the toast.
async fn change_files(ctx: &Context, name: Name, action: &str) -> Result<String> {
    // A path is JSON, because it may have line breaks or bytes that are not UTF-8.
    let paths: serde_json::Result<_> = ctx
        .form
        .all("path")
        .into_iter()
        .map(serde_json::from_str::<VirtualPath>)
        .collect();
    let selection = FileSelection {
        paths: paths.map_err(Error::invalid)?,
        all: ctx.form.has("all"),
        sha256: ctx.form.all("sha256").into_iter().map(str::to_owned).collect(),
        ids: Vec::new(),
    };
    let (outcome, changed) = match action {
        "retry" => ("Retrying", ctx.call(RetryFiles { name, selection }).await?),
        "release" => ("Released", ctx.call(ReleaseFiles { name, selection }).await?),
        "skip" => ("Skipped", ctx.call(SkipFiles { name, selection }).await?),
        "forget" => ("Forgot", ctx.call(ForgetFiles { name, selection }).await?),
        _ => return Err(Error::not_found()),
    };
    let files = plural(changed.count, "file");
    Ok(format!("{outcome} {files}{}", changed.describe_remaining()))
}
