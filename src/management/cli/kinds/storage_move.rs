//! `argosy storage move`.

use std::time::Duration;

use argosy_api::storage_moves::{
    CancelStorageMove, GetStorageMove, MoveStorage, StorageMoveOptions, StorageMoveStatus,
};
use argosy_model::catalog::tables::storage_moves::{MovePhase, StorageMove};
use argosy_model::ids::Name;
use clap::Args;

use crate::error::CliError;
use crate::output::one_line;
use crate::resource::NameArg;
use crate::{Context, Run};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Arguments of `argosy storage move`.
#[derive(Debug, Args)]
pub struct MoveArgs {
    #[command(flatten)]
    storage: NameArg,
    /// Start the move to the location of this storage, which must be empty and unused; the switch deletes it
    #[arg(long, value_name = "STORAGE")]
    to: Option<Name>,
    /// Cancel the move; that is possible until its switch
    #[arg(long, conflicts_with_all = ["to", "wait"])]
    cancel: bool,
    /// Show the progress until the move has ended, and fail if it is cancelled
    #[arg(long)]
    wait: bool,
}

/// Returns what the move waits for, with the files that this concerns.
fn obstacle(latest: &StorageMove) -> Vec<String> {
    let progress = &latest.progress;
    let reason = progress.obstacle.iter().map(|it| format!("Waiting:  {}", one_line(it)));
    let files = progress.obstacle_files.iter().map(|it| format!("  {}", one_line(it)));
    Vec::from_iter(reason.chain(files))
}

fn describe(name: &Name, status: &StorageMoveStatus) -> String {
    let Some(latest) = status.known() else {
        return match status.latest {
            Some(_) => "the move is unknown to this version; see `-o json`".to_owned(),
            None => format!("storage `{name}` has not been moved; start that with --to"),
        };
    };

    let mut lines = vec![
        format!("From:     {}", one_line(&latest.from)),
        format!("To:       {}", one_line(&latest.to)),
        format!("State:    {}", latest.phase.summary()),
        format!("Copied:   {}", latest.progress.summary()),
    ];
    lines.extend(obstacle(latest));
    lines.push(format!("\n{}", latest.advice(name)));
    lines.join("\n")
}

impl Run for MoveArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let name = self.storage.name;
        let read = || context.call(GetStorageMove { name: name.clone() });

        let mut status = match self.to {
            Some(to) => {
                let name = name.clone();
                let options = StorageMoveOptions { to };
                context.call(MoveStorage { name, options }).await?
            }
            None if self.cancel => context.call(CancelStorageMove { name: name.clone() }).await?,
            None => read().await?,
        };

        let mut shown = Vec::new();
        while let Some(running) = status.known().filter(|it| self.wait && it.phase.is_running()) {
            let mut lines = obstacle(running);
            if lines.is_empty() {
                lines.push(format!("{}: {}", running.phase.summary(), running.progress.summary()));
            }
            if lines != shown {
                eprintln!("{}", lines.join("\n"));
                shown = lines;
            }

            tokio::time::sleep(POLL_INTERVAL).await;
            status = read().await?;
        }

        context.print(&describe(&name, &status), &status.json)?;
        if self.wait && status.known().is_none_or(|it| it.phase != MovePhase::Switched) {
            return Err(CliError::failed(format!("storage `{name}` has not been moved")));
        }
        Ok(())
    }
}
