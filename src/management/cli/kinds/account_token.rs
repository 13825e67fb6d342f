//! `argosy account token ...`: lists and deletes an account's tokens. Only the account itself can create them.

use argosy_api::kinds::account::TokenFields;
use argosy_model::catalog::Kind;
use clap::Subcommand;
use serde_json::Value;

use crate::error::CliError;
use crate::output::Column;
use crate::resource::NameArg;
use crate::resource::edit::Target;
use crate::resource::nested::NestedList;
use crate::{Context, Run};

const COLUMNS: &[Column] = &[
    ("NAME", field!(TokenFields, name)),
    ("SCOPE", field!(TokenFields, scope)),
    ("FOLDER", field!(TokenFields, folder)),
    ("CREATED", field!(TokenFields, created_at)),
    ("EXPIRES", field!(TokenFields, expires_at)),
];

/// Subcommands of `argosy account token`.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// List an account's tokens; their secrets cannot be retrieved
    List(NameArg),
    /// Delete a token and close its sessions on all nodes
    #[command(alias = "remove")]
    Delete {
        #[command(flatten)]
        target: Target,
        /// Token name, as shown by `token list`
        token: String,
    },
}

impl Run for TokenCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let tokens = NestedList::new(context, Kind::Account, "token");
        match self {
            Self::List(target) => tokens.list(&target, COLUMNS).await,
            Self::Delete { target, token } => {
                let matches = |other: &Value| other[field!(TokenFields, name)] == token;
                tokens.remove(&target, &format!("`{token}`"), &matches).await
            }
        }
    }
}
