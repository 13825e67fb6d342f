//! The pages that show and control transfers.

mod new;

use argosy_util::text::{plural, visible};

use crate::prelude::*;

/// Number of transfers or files on a page.
const PAGE_SIZE: usize = 50;
/// The `state` and label of each list of files.
const FILE_TABS: [(&str, &str); 5] = [
    ("", "Unfinished"),
    ("failed", "Failed"),
    ("in-doubt", "In doubt"),
    ("skipped", "Skipped"),
    ("kept", "Delivered and kept"),
];

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/transfers", get(list))
        .route("/console/transfers/new", get(new::show).post(new::create))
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
        "idle" | "running" | "active" => "ok",
        "waiting" => "info",
        "retrying" | "unassigned" | "unreachable" | "in-doubt" => "warning",
        "blocked" | "failed" | "failing" => "danger",
        _ => "",
    }
}

/// Returns a page of the objects of `kind`, each with its entry in the list `statuses` as `status`.
pub async fn list_with_status(ctx: &Context, kind: Kind, statuses: &[Value]) -> Result<Value> {
    let path = format!("/{}?limit={PAGE_SIZE}", kind.metadata().plural);
    let mut page = ctx.get(&url(&path, &[("after", ctx.query.get("after"))])).await?;
    for object in page["objects"].as_array_mut().into_iter().flatten() {
        object["status"] = json!(statuses.iter().find(|status| status["name"] == object["name"]));
    }
    Ok(page)
}

#[derive(Template)]
#[template(path = "transfers/list.html")]
struct ListPage<'a> {
    ctx: &'a Context,
    page: Value,
}

async fn list(ctx: Context) -> Result {
    let statuses = ctx.get("/transfer-status").await?;
    let page = list_with_status(&ctx, Kind::Transfer, statuses.items("transfers")).await?;
    render(&ListPage { ctx: &ctx, page })
}

#[derive(Template)]
#[template(path = "transfers/show.html")]
struct TransferPage<'a> {
    ctx: &'a Context,
    /// The URL below which the actions are.
    base: String,
    transfer: Value,
    status: Value,
    /// A page of the recorded files.
    files: Result<Value>,
}

impl TransferPage<'_> {
    fn trigger(&self) -> String {
        let trigger = self.transfer.at("spec.trigger");
        let scans = format!("a scan every {}", trigger.text("interval"));
        match trigger["cron"].as_str() {
            Some(cron) => format!("On the schedule {cron} ({})", self.transfer.text("spec.time_zone")),
            None if trigger.flag("manual") => "Only on request".to_owned(),
            None if trigger.flag("on_arrival") => format!("As files arrive, and with {scans}"),
            None => format!("With {scans}"),
        }
    }
}

async fn show(ctx: Context, Path(name): Path<String>) -> Result {
    let path = format!("/transfers/{}", encode(&name));
    let transfer = ctx.get(&path).await?;
    let status = ctx.get(&format!("{path}/status")).await?;
    let query = [("state", ctx.query.get("state")), ("after", ctx.query.get("after"))];
    // The API would wait for a node to take the transfer over.
    let files = match ctx.is_auditor() && ctx.quorum && status["pending"].is_u64() {
        true => ctx.get(&url(&format!("{path}/files?limit={PAGE_SIZE}"), &query)).await,
        false => Ok(Value::Null),
    };
    let base = format!("/console{path}");
    render(&TransferPage {
        ctx: &ctx,
        base,
        transfer,
        status,
        files,
    })
}

#[derive(Template)]
#[template(path = "transfers/plan.html")]
struct PlanCard {
    plan: Value,
}

async fn act(ctx: Context, Path((name, action)): Path<(String, String)>) -> Result {
    let path = |rest: &str| format!("/transfers/{}/{rest}", encode(&name));
    let outcome = match action.as_str() {
        "dry-run" => {
            let plan = ctx.call(Method::POST, &path("run?dry_run=true"), &[], None).await?;
            return render(&PlanCard { plan });
        }
        "run" => "Started",
        "pause" => "Paused",
        "resume" => "Resumed",
        "retry" => "Retrying",
        "skip" => "Skipped",
        "forget" => "Forgot",
        _ => return Err(Error::not_found()),
    };
    let subject = if matches!(action.as_str(), "run" | "pause" | "resume") {
        ctx.call(Method::POST, &path(&action), &[], None).await?;
        visible(&name)
    } else {
        // A path is JSON, because it may have line breaks or bytes that are not UTF-8.
        let paths = ctx.form.all("path").into_iter().map(serde_json::from_str::<Value>);
        let paths = paths.collect::<serde_json::Result<Vec<_>>>().map_err(Error::invalid)?;
        let selection = json!({ "paths": paths, "all": ctx.form.has("all") });
        let count = ctx
            .post(&path(&format!("files/{action}")), &selection)
            .await?
            .number("count");
        plural(count, "file")
    };
    Ok(ctx.redirect(&href(&name), &format!("{outcome} {subject}")))
}
