//! `argosy account temporary-credential ...`: manages the short-lived passwords and keys of an account.

use std::path::PathBuf;

use argosy_api::accounts::{
    CreateTemporaryCredential, CredentialOptions, CredentialSummary, CredentialType, DeleteTemporaryCredential,
    ListTemporaryCredentials,
};
use argosy_api::options::{Wait, WriteOptions};
use argosy_model::catalog::TokenAccess;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::error::CliError;
use crate::output::{self, ColumnOf, Format, format_time};
use crate::resource::{NameArg, edit};
use crate::{Context, Run, input, parse};

const COLUMNS: &[ColumnOf<CredentialSummary>] = &[
    ("NAME", |row| json!(row.name)),
    ("TYPE", |row| json!(row.credential_type)),
    ("SCOPE", |row| json!(row.scope)),
    ("FOLDER", |row| json!(row.folder)),
    ("EXPIRES", |row| json!(row.expires_at)),
    ("FINGERPRINT", |row| json!(row.fingerprint)),
];

/// Subcommands of `argosy account temporary-credential`.
#[derive(Debug, Subcommand)]
pub enum TemporaryCredentialCommand {
    /// Create a password or key that expires, and print its secret once
    Create(CreateArgs),
    /// List an account's temporary credentials; their secrets cannot be retrieved
    List(NameArg),
    /// Delete a temporary credential and close its sessions on all nodes
    #[command(alias = "remove")]
    Delete {
        #[command(flatten)]
        target: NameArg,
        /// Name of the credential, as shown by `temporary-credential list`
        credential: Name,
        /// Wait until every node enforces the change
        #[arg(long)]
        wait: bool,
    },
}

/// Arguments of `argosy account temporary-credential create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    #[command(flatten)]
    target: NameArg,
    /// Name of the credential in lists and events; the default is a random one
    credential: Option<Name>,
    /// When it expires: a timestamp (2027-01-31T12:00:00Z) or a duration from now (12h), at most 90d
    #[arg(long, value_name = "TIME", value_parser = parse::time)]
    expires_at: UnixMillis,
    /// What it consists of; the default is `key` with --key-file, and otherwise `password`
    #[arg(long = "type", value_name = "TYPE")]
    #[arg(value_parser = parse::one_of::<CredentialType>(&["password", "key", "password+key"]))]
    credential_type: Option<CredentialType>,
    /// File with the partner's SSH public key; by default a key pair is generated
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// The operations that it allows, within the account's permissions
    #[arg(long, default_value = "all", value_parser = parse::one_of::<TokenAccess>(&["read", "upload", "all"]))]
    scope: TokenAccess,
    /// The only folder in which it works
    #[arg(long, value_name = "PATH", value_parser = parse::folder)]
    folder: Option<VirtualPath>,
    /// Wait until every node accepts it
    #[arg(long)]
    wait: bool,
}

impl Run for TemporaryCredentialCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::Create(args) => create(context, args).await,
            Self::List(target) => {
                let list = context.call(ListTemporaryCredentials { name: target.name }).await?;
                output::print_table(context.format, COLUMNS, &list.credentials, &json!(list.credentials))
            }
            Self::Delete {
                target,
                credential,
                wait,
            } => {
                let message = format!("temporary credential `{credential}` deleted");
                let name = target.name;
                let id = credential;
                let write = write_options(wait);
                let changed = context.call(DeleteTemporaryCredential { name, id, write }).await?;
                edit::print_result(context, &message, &changed)
            }
        }
    }
}

async fn create(context: &Context, args: CreateArgs) -> Result<(), CliError> {
    let keys = args
        .key_file
        .as_deref()
        .map(input::read_public_keys)
        .transpose()?
        .unwrap_or_default();
    if keys.len() > 1 {
        return Err(CliError::usage("--key-file must contain exactly one public key"));
    }

    let options = CredentialOptions {
        name: args.credential,
        expires_at: args.expires_at,
        credential_type: args.credential_type,
        public_key: keys.first().cloned(),
        scope: Some(args.scope),
        folder: args.folder,
    };

    let name = args.target.name;
    let write = write_options(args.wait);
    let sent = context.call(CreateTemporaryCredential { name, write, options }).await;
    let response = sent.map_err(|error| {
        error
            .with_flag("expires_at", "--expires-at")
            .with_flag("public_key", "--key-file")
    })?;

    if context.format != Format::Table {
        return edit::print_result(context, "", &response);
    }

    // Only the secrets go to standard output, so that they can be redirected to a file.
    let new = &response.details;
    for secret in new.password.iter().chain(&new.private_key) {
        output::emit(&format!("{}\n", secret.trim_end()))?;
    }

    let name = &new.credential.name;
    let expires_at = format_time(new.credential.expires_at);
    eprintln!("Created the temporary credential `{name}`, valid until {expires_at}. No secret will be shown again.");
    edit::check_enforced(&response.enforced)
}

fn write_options(wait: bool) -> WriteOptions {
    let wait = wait.then_some(Wait::Enforced);
    WriteOptions { wait, timeout: None }
}
