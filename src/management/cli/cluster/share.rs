//! `argosy account share ...`: lists and revokes the share links of accounts.

use argosy_api::usage::{ListShares, RevokeShare, ShareFilter};
use argosy_model::catalog::tables::shares::ShareSummary;

use clap::Subcommand;
use serde_json::json;

use crate::error::CliError;
use crate::output::{self, ColumnOf};
use crate::{Context, Run, parse};

const COLUMNS: &[ColumnOf<ShareSummary>] = &[
    ("ID", |row| json!(row.id)),
    ("ACCOUNT", |row| json!(row.account)),
    ("KIND", |row| json!(row.kind)),
    ("PATH", |row| json!(row.path)),
    ("FILES", |row| json!((!row.files.is_empty()).then_some(row.files.len()))),
    ("STATE", |row| json!(row.state)),
    ("USES", |row| json!(row.uses)),
    ("MAX USES", |row| json!(row.max_uses)),
    ("DOWNLOADED", |row| json!(row.downloaded_at)),
    ("PASSWORD", |row| json!(row.has_password)),
    ("EXPIRES", |row| json!(row.expires_at)),
];

/// Subcommands of `argosy account share`.
#[derive(Debug, Subcommand)]
pub enum ShareCommand {
    /// List the unexpired download links and upload requests
    ///
    /// Accounts create links in the web client. Allow that with --share-allow on an account, a group or an identity provider.
    List {
        /// Only the links of this account, or of the external user PROVIDER/NAME
        #[arg(long, value_name = "NAME")]
        account: Option<String>,
    },
    /// Revoke a link, and end its downloads and uploads
    Revoke {
        /// The link's ID, as shown by `argosy account share list`
        #[arg(value_parser = parse::name)]
        id: String,
    },
}

impl Run for ShareCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::List { account } => {
                let filter = || ShareFilter {
                    account: account.clone(),
                };
                let list = context
                    .client
                    .list(|page| ListShares { filter: filter(), page })
                    .await?;
                output::print_table(context.format, COLUMNS, &list.shares, &json!(list))
            }
            Self::Revoke { id } => {
                let revoked = context.call(RevokeShare { name: id.clone() }).await?;
                revoked.warnings.iter().for_each(output::warn);
                context.print(&format!("revoked share link {id}"), &revoked.json)
            }
        }
    }
}
