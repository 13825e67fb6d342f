//! `argosy account token ...`: what an account has made for its programs. Only the account itself makes one.

use argosy_model::catalog::Kind;
use clap::Subcommand;
use serde_json::Value;

use crate::cli::error::CliError;
use crate::cli::output::Column;
use crate::cli::resource::edit::WriteArgs;
use crate::cli::resource::{self, NameArg};
use crate::cli::{Context, Run};

const COLUMNS: &[Column] = &[
    ("NAME", "name"),
    ("SCOPE", "scope"),
    ("FOLDER", "folder"),
    ("MADE", "created_at"),
    ("EXPIRES", "expires_at"),
];

/// Commands on an account's tokens.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// List an account's tokens; their secrets are known to nobody
    List {
        #[command(flatten)]
        one: NameArg,
    },
    /// Delete a token; what came in by it is ended on every node
    #[command(alias = "remove")]
    Delete {
        #[command(flatten)]
        one: NameArg,
        /// The token's name as `token list` shows it
        token: String,
        #[command(flatten)]
        write: WriteArgs,
    },
}

impl Run for TokenCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::List { one } => {
                let tokens = |spec: &Value| spec["tokens"].as_array().cloned().unwrap_or_default();
                resource::list_of(context, Kind::Account, &one.name, COLUMNS, tokens).await
            }
            Self::Delete { one, token, write } => {
                let name = &one.name;
                resource::modify(context, Kind::Account, name, &write, "has one token less", |spec| {
                    let tokens = spec["tokens"].as_array_mut();
                    let tokens = tokens
                        .ok_or_else(|| CliError::failed("the node answered an account without a list of tokens"))?;
                    let before = tokens.len();
                    tokens.retain(|known| known["name"] != token.as_str());
                    if tokens.len() == before {
                        return Err(CliError::failed(format!(
                            "account `{name}` has no token `{token}`; `argosy account token list {name}` shows its \
                             tokens"
                        )));
                    }
                    Ok(())
                })
                .await
            }
        }
    }
}
