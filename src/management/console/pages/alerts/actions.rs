//! Carries out the remedies that need no page of their own, and returns to the page that has offered them.

use std::collections::BTreeMap;

use argosy_api::alerts::{AlertFile, AlertSelection, DismissAlerts, Remedy, RetryAlerts};
use argosy_api::partners::ResumePartner;
use argosy_api::transfers::{FileSelection, ReleaseFiles, ResumeTransfer, RetryFiles, RunTransfer, SkipFiles};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::text::{plural, visible};
use serde::{Deserialize, Serialize};

use crate::html::sentence;
use crate::pages::resources::back;
use crate::prelude::*;

/// Returns the route.
pub fn routes() -> Router {
    Router::new().route("/console/alerts/{action}", post(act))
}

/// Returns the URL of an action.
pub fn href(action: &str) -> String {
    format!("/console/alerts/{action}")
}

/// A file in the source of a transfer. A form has it as JSON, because a path may have bytes that are not UTF-8.
#[derive(Serialize, Deserialize)]
pub struct SourceFile {
    transfer: Name,
    path: VirtualPath,
    /// The tracking ID, which keeps a release from applying to a later file at that path.
    id: Option<String>,
}

impl SourceFile {
    /// Names `file` in the transfer that `remedy` is about.
    pub fn new(remedy: &Remedy, file: &AlertFile) -> Self {
        Self {
            transfer: remedy.object.name.clone(),
            path: file.location.path.clone(),
            id: file.id.clone(),
        }
    }
}

#[derive(Clone, Copy)]
enum FileChange {
    Retry,
    Skip,
    Release,
}

async fn act(ctx: Context, Path(action): Path<String>) -> Result {
    let toast = match action.as_str() {
        "retry" => retry(&ctx).await?,
        "dismiss" => dismiss(&ctx).await?,
        "retry-files" => change_files(&ctx, FileChange::Retry).await?,
        "skip" => change_files(&ctx, FileChange::Skip).await?,
        "release" => change_files(&ctx, FileChange::Release).await?,
        "resume" => resume(&ctx).await?,
        "run" => run(&ctx).await?,
        "enable" => enable(&ctx).await?,
        _ => return Err(Error::not_found()),
    };

    let page = back(&ctx.form);
    Ok(ctx.redirect(if page.is_empty() { "/console" } else { &page }, &toast))
}

fn selected_alerts(ctx: &Context) -> AlertSelection {
    let ids = ctx.form.get("alerts").split_terminator(',');
    AlertSelection {
        ids: ids.map(str::to_owned).collect(),
    }
}

async fn retry(ctx: &Context) -> Result<String> {
    let selection = selected_alerts(ctx);
    let results = ctx.call(RetryAlerts { selection }).await?.alerts;

    let errors = Vec::from_iter(results.iter().filter_map(|result| result.error.as_ref()));
    Ok(match errors.first() {
        None => "Trying again".to_owned(),
        Some(error) if results.len() == 1 => sentence(error),
        Some(error) => format!("{} of {} failed. {}", errors.len(), results.len(), sentence(error)),
    })
}

async fn dismiss(ctx: &Context) -> Result<String> {
    let selection = selected_alerts(ctx);
    let dismissed = ctx.call(DismissAlerts { selection }).await?;
    Ok(format!("Dismissed {}", plural(dismissed.count, "alert")))
}

/// Changes the files of each transfer. A transfer that refuses does not keep the others from being asked.
async fn change_files(ctx: &Context, change: FileChange) -> Result<String> {
    let mut by_transfer = BTreeMap::<Name, FileSelection>::new();
    for field in ctx.form.all("file") {
        let file: SourceFile = serde_json::from_str(field).map_err(Error::invalid)?;
        let selection = by_transfer.entry(file.transfer).or_default();

        selection.paths.push(file.path);
        if matches!(change, FileChange::Release) {
            selection.ids.extend(file.id);
        }
    }

    let mut count = 0;
    let mut refusal = None;
    for (name, selection) in by_transfer {
        let result = match change {
            FileChange::Retry => ctx.call(RetryFiles { name, selection }).await,
            FileChange::Skip => ctx.call(SkipFiles { name, selection }).await,
            FileChange::Release => ctx.call(ReleaseFiles { name, selection }).await,
        };
        match result {
            Ok(changed) => count += changed.count,
            Err(error) => refusal = Some(error),
        }
    }

    let verb = match change {
        FileChange::Retry => "Retrying",
        FileChange::Skip => "Skipped",
        FileChange::Release => "Released",
    };
    let done = format!("{verb} {}", plural(count, "file"));
    Ok(match refusal {
        None => done,
        Some(error) if count == 0 => sentence(error),
        Some(error) => format!("{done}. {}", sentence(error)),
    })
}

async fn resume(ctx: &Context) -> Result<String> {
    let name: Name = ctx.form.get("object").parse()?;
    let toast = format!("Resumed {}", visible(&name));

    if ctx.form.is("kind", Kind::Partner.as_str()) {
        ctx.call(ResumePartner { name }).await?;
    } else {
        ctx.call(ResumeTransfer { name }).await?;
    }
    Ok(toast)
}

async fn run(ctx: &Context) -> Result<String> {
    let name: Name = ctx.form.get("object").parse()?;
    let toast = format!("Started {}", visible(&name));

    let dry_run = Default::default();
    ctx.call(RunTransfer { name, dry_run }).await?;
    Ok(toast)
}

async fn enable(ctx: &Context) -> Result<String> {
    let kind = Kind::parse(ctx.form.get("kind")).ok_or_else(Error::not_found)?;
    let name = ctx.form.get("object");

    ctx.patch(kind, name, json!({ "enabled": true }), None).await?;
    Ok(format!("Enabled {}", visible(name)))
}
