//! `argosy partner delete`, `deleted` and `purge`.

use argosy_api::changes::Changed;
use argosy_api::options::{DryRun, Idempotency, ReadOptions, WriteOptions};
use argosy_api::partner_removal::{
    DeletePartner, DeletedPartner, DeletionOptions, ListDeletedPartners, PartnerDeletion, PurgePartner,
};
use argosy_model::catalog::StoragePath;
use argosy_model::ids::Name;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::error::CliError;
use crate::output::{self, ColumnOf, Format, diff, one_line};
use crate::resource::edit::{self, ChangeArgs};
use crate::{Context, Run, confirm};

const COLUMNS: &[ColumnOf<DeletedPartner>] = &[
    ("NAME", |row| json!(row.name)),
    ("DELETED", |row| json!(row.deleted_at)),
    ("KIND", |row| json!(row.kind)),
    ("REVISION", |row| json!(row.revision)),
    ("FILES", |row| json!(row.state)),
    ("KEPT IN", |row| folders(&row.kept_in)),
    ("SHARED", |row| folders(&row.shared)),
    ("ERROR", |row| json!(row.error)),
];

fn folders(locations: &[StoragePath]) -> Value {
    locations.iter().map(ToString::to_string).collect()
}

/// The subcommands of `argosy partner` that concern its removal.
#[derive(Debug, Subcommand)]
pub enum RemovalCommand {
    /// Delete a partner with everything that belongs to it, and move its files aside
    ///
    /// `argosy history undo` restores the configuration and moves the files back.
    #[command(alias = "remove")]
    Delete(DeleteArgs),
    /// List the deleted partners and accounts whose files are kept
    Deleted,
    /// Delete the files that were kept of a deleted partner or account
    Purge(PurgeArgs),
}

/// Arguments of `argosy partner delete`.
#[derive(Debug, Args)]
pub struct DeleteArgs {
    /// Name of the partner
    name: Name,
    /// Delete its files instead of moving them aside; this cannot be undone
    #[arg(long)]
    delete_files: bool,
    /// Do not prompt for confirmation on a terminal
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Arguments of `argosy partner purge`.
#[derive(Debug, Args)]
pub struct PurgeArgs {
    /// Name that the partner or account had
    name: Name,
    /// Do not prompt for confirmation on a terminal
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

impl Run for RemovalCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::Delete(args) => args.run(context).await,
            Self::Purge(args) => args.run(context).await,
            Self::Deleted => {
                let read = ReadOptions::default();
                let list = context.call(ListDeletedPartners { read }).await?;
                output::print_table(context.format, COLUMNS, &list.partners, &list.json)
            }
        }
    }
}

impl Run for DeleteArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let name = &self.name;
        let is_table = context.format == Format::Table;

        let mut request = DeletePartner {
            name: name.clone(),
            write: WriteOptions::default(),
            dry_run: DryRun { dry_run: true },
            idempotency: Idempotency::default(),
            options: DeletionOptions {
                delete_files: self.delete_files,
                digest: None,
            },
        };

        if self.change.dry_run {
            let planned = context.call(request).await?;
            if !is_table {
                return output::print_value(context.format, &planned.json);
            }
            eprintln!("Dry run: nothing was changed.");
            return output::emit(&render(&planned, self.delete_files));
        }

        let prompts = !self.yes && confirm::is_interactive();
        if prompts {
            let planned = context.call(request.clone()).await?;
            let review = render(&planned, self.delete_files);
            if self.delete_files {
                confirm::prompt_for_name(&review, name.as_str())?;
            } else {
                confirm::prompt(&format!("{review}Delete partner `{name}`?"))?;
            }
            request.options.digest = Some(planned.details.digest.clone());
        }

        request.dry_run = DryRun::default();
        request.write = self.change.options();
        request.idempotency = self.change.idempotency()?;
        let mut response = context.call(request).await?;

        if is_table && !prompts {
            output::emit(&render(&response, self.delete_files))?;
        }
        if is_table {
            response.value.findings.clear();
        }
        edit::print_result(context, &format!("partner `{name}` deleted"), &response)?;
        if is_table {
            let revision = response.revision;
            eprintln!("To undo this, run `argosy history undo {revision} --revive partner/{name}`.");
        }

        Ok(())
    }
}

fn render(changed: &Changed<PartnerDeletion>, deletes_files: bool) -> String {
    let deletion = &changed.details;
    let mut going = Vec::new();
    let mut staying = Vec::new();
    for entry in &deletion.folders {
        match &entry.stays_because {
            Some(reason) => staying.push(format!("{}, because {reason}", entry.folder)),
            None => going.push(entry.folder.to_string()),
        }
    }

    let deleted = Vec::from_iter(deletion.deleted.iter().map(ToString::to_string));
    let kept = Vec::from_iter(
        deletion
            .kept
            .iter()
            .map(|kept| format!("{} {}", kept.object, kept.effect)),
    );
    let action = if deletes_files {
        "Folders that are deleted, which cannot be undone"
    } else {
        "Folders that are moved aside"
    };

    let mut text = diff::render_findings(PartnerDeletion::further_findings(&changed.findings));
    for (heading, lines) in [
        ("Objects that are deleted", &deleted),
        ("Shared objects that stay", &kept),
        (action, &going),
        ("Folders that stay", &staying),
        ("Files in flight", &deletion.in_flight),
    ] {
        if !lines.is_empty() {
            text += &format!("{heading}:\n");
        }
        for line in lines {
            text += &format!("    {}\n", one_line(line));
        }
    }

    if deletion.needs_approval {
        text += "The change needs the approval of another administrator.\n";
    }
    text
}

impl Run for PurgeArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let mut request = PurgePartner {
            name: self.name.clone(),
            write: WriteOptions::default(),
            dry_run: DryRun { dry_run: true },
            idempotency: Idempotency::default(),
        };
        if !self.yes && !self.change.dry_run && confirm::is_interactive() {
            let planned = context.call(request.clone()).await?;
            confirm::prompt_for_name(&diff::render_plan(&planned.details), self.name.as_str())?;
        }
        request.dry_run = DryRun {
            dry_run: self.change.dry_run,
        };
        request.write = self.change.options();
        request.idempotency = self.change.idempotency()?;
        let response = context.call(request).await?;
        edit::print_result(context, &format!("kept files of `{}` purged", self.name), &response)
    }
}
