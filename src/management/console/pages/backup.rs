//! Makes a backup at once, as an irreversible step may require.

use argosy_api::Operation;
use argosy_api::changes::{BackupOptions, CreateBackup};
use argosy_api::schedules::{ListScheduleStatus, ScheduleStatus};
use http::header;

use crate::prelude::*;

/// Returns the routes.
pub fn routes() -> Router {
    Router::new().route("/console/backup", get(show).post(download))
}

#[derive(Template)]
#[template(path = "review/backup.html")]
struct BackupPage<'a> {
    ctx: &'a Context,
    schedules: Vec<ScheduleStatus>,
}

async fn show(ctx: Context) -> Result {
    let mut schedules = ctx.call(ListScheduleStatus {}).await?.backups;
    schedules.retain(|schedule| schedule.next_run.is_some());
    render(&BackupPage { ctx: &ctx, schedules })
}

async fn download(ctx: Context) -> Result {
    let passphrase = ctx.form.get("passphrase").to_owned();
    if !ctx.form.is("repeated", &passphrase) {
        return Err(Error::invalid("the passphrases differ; go back and type them again"));
    }
    let operation = CreateBackup {
        read: Default::default(),
        options: BackupOptions { passphrase },
    };
    let backup = ctx.send(&operation.to_request()).await?;
    Ok((
        [(header::CONTENT_DISPOSITION, "attachment; filename=argosy.backup")],
        backup,
    )
        .into_response())
}
