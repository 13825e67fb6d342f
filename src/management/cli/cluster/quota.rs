//! `argosy account quota ...`: shows and corrects the usage of the folders that have a quota.

use argosy_api::usage::{ListQuotas, QuotaFilter, QuotaUsage, RescanQuotas};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::text::{compact_size, plural};
use clap::{Args, Subcommand};
use serde_json::json;

use crate::error::CliError;
use crate::output::{self, ColumnOf};
use crate::{Context, Run, parse};

const COLUMNS: &[ColumnOf<QuotaUsage>] = &[
    ("STORAGE", |row| json!(row.storage)),
    ("FOLDER", |row| json!(row.folder)),
    ("ACCOUNT", |row| json!(row.account)),
    ("SIZE", |row| json!(compact_size(row.used_bytes))),
    ("MAX SIZE", |row| json!(row.max_bytes.map(compact_size))),
    ("FILES", |row| json!(row.used_files)),
    ("MAX FILES", |row| json!(row.max_files)),
    ("SCANNED", |row| {
        if row.scan_pending {
            json!("pending")
        } else {
            json!(row.scanned_at)
        }
    }),
];

/// Subcommands of `argosy account quota`.
#[derive(Debug, Subcommand)]
pub enum QuotaCommand {
    /// List the folders that have a quota, and their usage
    ///
    /// Set quotas with --quota-size and --quota-files on an account, a group, an identity provider or a mount.
    List(Selection),
    /// Count the files in the folders again, in the background
    ///
    /// Run this after files were changed outside Argosy. Every folder is also scanned once a day.
    Rescan(Selection),
}

/// Selects folders. Without a filter, all are selected.
#[derive(Debug, Args)]
pub struct Selection {
    /// Only the folders of this account, or of the external user PROVIDER/NAME
    #[arg(long, value_name = "NAME")]
    account: Option<String>,
    /// Only the folders on this storage
    #[arg(long, value_name = "STORAGE")]
    storage: Option<Name>,
    /// Only this folder of a storage, and those below it
    #[arg(long, value_name = "FOLDER", value_parser = parse::folder)]
    folder: Option<VirtualPath>,
}

impl Run for QuotaCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let (Self::List(selection) | Self::Rescan(selection)) = &self;
        let filter = || QuotaFilter {
            account: selection.account.clone(),
            storage: selection.storage.clone(),
            folder: selection.folder.clone(),
        };
        if let Self::List(_) = self {
            let list = context
                .client
                .list(|page| ListQuotas { filter: filter(), page })
                .await?;
            return output::print_table(context.format, COLUMNS, &list.quotas, &json!(list));
        }
        let rescan = context.call(RescanQuotas { filter: filter() }).await?;
        if rescan.folders == 0 {
            return Err(CliError::failed("no folder with a quota matches").with_hint("see `argosy account quota list`"));
        }
        let folders = plural(rescan.folders as u64, "folder");
        context.print(&format!("requested a scan of {folders}"), &rescan.json)
    }
}
