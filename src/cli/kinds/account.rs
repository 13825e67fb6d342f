//! Additional verbs and flags of `argosy account`.

use std::path::PathBuf;

use argosy_model::catalog::Kind;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::account_certificate::CertificateCommand;
use super::account_key::KeyCommand;
use super::account_token::TokenCommand;
use super::grant::GrantCommand;
use super::hours::HoursArgs;
use super::mount::MountCommand;
use crate::cli::error::CliError;
use crate::cli::input::{self, PasswordArgs};
use crate::cli::resource::edit::WriteArgs;
use crate::cli::resource::{self, Fields, NameArg, ToPatch, put};
use crate::cli::{Context, Run};

/// Additional verbs of accounts.
#[derive(Debug, Subcommand)]
pub enum AccountCommand {
    /// Set or remove the password; sessions that came in by the old one are closed
    Password {
        #[command(flatten)]
        one: NameArg,
        /// Read it from standard input (first line) instead of asking for it
        #[arg(long)]
        stdin: bool,
        /// Remove it: then only keys let the account in
        #[arg(long, conflicts_with = "stdin")]
        remove: bool,
        #[command(flatten)]
        write: WriteArgs,
    },
    /// Public keys that let an account in
    #[command(subcommand)]
    Key(KeyCommand),
    /// TLS client certificates that let an account in
    #[command(subcommand)]
    Certificate(CertificateCommand),
    /// Tokens that an account has made for its programs
    #[command(subcommand)]
    Token(TokenCommand),
    /// Folders that an account sees besides its home
    #[command(subcommand)]
    Mount(MountCommand),
    /// What an account may do below which path
    #[command(subcommand)]
    Grant(GrantCommand),
}

/// Hand-written flags of `account create` and `account set`.
#[derive(Debug, Args)]
pub struct AccountArgs {
    #[command(flatten)]
    password: PasswordArgs,
    /// A file with public keys, one a line (`.pub` or `authorized_keys` without options); can be repeated; `set` puts
    /// them in place of the present ones, `account key add` beside them
    #[arg(long, value_name = "FILE")]
    key_file: Vec<PathBuf>,
    #[command(flatten)]
    hours: HoursArgs,
}

impl ToPatch for AccountArgs {
    const REPLACES: &'static [&'static str] = &["password", "keys"];

    fn to_patch(self, label: &str) -> Result<Fields, CliError> {
        let mut fields = self.password.to_patch(label)?;
        if !self.key_file.is_empty() {
            let mut keys = Vec::new();
            for file in &self.key_file {
                keys.extend(input::key_lines(file)?.into_iter().map(|line| json!({ "key": line })));
            }
            put(&mut fields, "keys", Some(keys));
        }
        self.hours.put(&mut fields);
        Ok(fields)
    }
}

impl Run for AccountCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::Password {
                one,
                stdin,
                remove,
                write,
            } => {
                let (password, said) = if remove {
                    (Value::Null, "has no password any more")
                } else {
                    let password = input::password(stdin, &resource::label(Kind::Account, &one.name))?;
                    (password.as_str().into(), "has a new password")
                };
                let given = Fields::from_iter([("password".to_owned(), password)]);
                resource::patch(context, Kind::Account, &one.name, given, &write, said).await
            }
            Self::Key(command) => command.run(context).await,
            Self::Certificate(command) => command.run(context).await,
            Self::Token(command) => command.run(context).await,
            Self::Mount(command) => command.run(context, Kind::Account).await,
            Self::Grant(command) => command.run(context, Kind::Account).await,
        }
    }
}
