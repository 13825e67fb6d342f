//! `argosy account key ...`: manages the public keys that authenticate an account.

use std::path::PathBuf;

use argosy_api::kinds::account::KeyOutput;
use argosy_model::catalog::{AuthorizedKey, Kind};
use clap::Subcommand;
use serde_json::{Value, json};

use crate::error::CliError;
use crate::output::Column;
use crate::resource::NameArg;
use crate::resource::edit::Target;
use crate::resource::nested::NestedList;
use crate::{Context, Run, input, parse};

const COLUMNS: &[Column] = &[
    ("FINGERPRINT", field!(KeyOutput, fingerprint)),
    ("COMMENT", field!(AuthorizedKey, comment)),
    ("EXPIRES", field!(AuthorizedKey, expires_at)),
];

/// Subcommands of `argosy account key`.
#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// List an account's keys
    List(NameArg),
    /// Add public keys from a file
    Add {
        #[command(flatten)]
        target: Target,
        /// A `.pub` or `authorized_keys` file, or keys in RFC 4716 or PEM format; `-` for standard input
        #[arg(long, value_name = "FILE", default_value = "-")]
        file: PathBuf,
        /// When the keys expire: a timestamp (2027-01-31T12:00:00Z) or a duration from now (30d)
        #[arg(long, value_name = "TIME", value_parser = parse::timestamp)]
        expires_at: Option<Value>,
    },
    /// Remove a key and close its sessions on all nodes
    #[command(alias = "delete")]
    Remove {
        #[command(flatten)]
        target: Target,
        /// Key fingerprint (SHA256:...), as shown by `key list`
        fingerprint: String,
    },
}

impl Run for KeyCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let keys = NestedList::new(context, Kind::Account, "key");
        match self {
            Self::List(target) => keys.list(&target, COLUMNS).await,
            Self::Add {
                target,
                file,
                expires_at,
            } => {
                let lines = input::read_public_keys(&file)?.into_iter();
                let new = lines.map(|line| json!({ "key": line, "expires_at": expires_at }));
                keys.add(&target, &Vec::from_iter(new), &|_| None).await
            }
            Self::Remove { target, fingerprint } => {
                let matches = |key: &Value| key[field!(KeyOutput, fingerprint)] == fingerprint;
                keys.remove(&target, &fingerprint, &matches).await
            }
        }
    }
}
