//! Additional verbs and flags of `argosy account`.

use std::path::PathBuf;

use argosy_api::accounts::{CreateInvitation, InvitationOptions, RevokeInvitation};
use argosy_api::options::WriteOptions;
use argosy_model::catalog::Kind;
use argosy_model::units::TimeSpan;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::account_certificate::CertificateCommand;
use super::account_key::KeyCommand;
use super::account_token::TokenCommand;
use super::grant::GrantCommand;
use super::hours::HoursArgs;
use super::mount::MountCommand;
use super::temporary_credential::TemporaryCredentialCommand;
use crate::access::CheckAccessArgs;
use crate::cluster::quota::QuotaCommand;
use crate::cluster::share::ShareCommand;
use crate::error::CliError;
use crate::input::{self, PasswordArgs};
use crate::output::{self, Format, format_time};
use crate::resource::edit::{self, Target};
use crate::resource::{self, Fields, NameArg, ToPatch, put};
use crate::{Context, Run};

/// Additional subcommands of `argosy account`.
#[derive(Debug, Subcommand)]
pub enum AccountCommand {
    /// Set or remove an account's password
    ///
    /// Prompts for the password by default. Sessions that used the old password are closed, and the keys, tokens,
    /// share links and second factor that the account has created itself are revoked.
    Password {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        source: PasswordArgs,
        /// Remove the password, which disables password login
        #[arg(long, conflicts_with_all = ["password", "password_stdin"])]
        remove: bool,
    },
    /// Send a single-use link at which a partner sets a password or adds a key
    ///
    /// The link is printed instead if the account has no e-mail address or there is no mail server. It replaces
    /// any earlier invitation.
    Invite(InviteArgs),
    /// Manage an account's public keys
    #[command(subcommand)]
    Key(KeyCommand),
    /// Manage an account's TLS client certificates
    #[command(subcommand)]
    Certificate(CertificateCommand),
    /// Manage the tokens that an account has created
    #[command(subcommand)]
    Token(TokenCommand),
    /// Manage passwords and keys with their own expiry
    #[command(subcommand)]
    TemporaryCredential(TemporaryCredentialCommand),
    /// Manage the folders that an account sees in addition to its home
    #[command(subcommand)]
    Mount(MountCommand),
    /// Manage an account's permissions on paths
    #[command(subcommand)]
    Grant(GrantCommand),
    /// Check what an account may do, and show the rule that decides
    ///
    /// No credential is verified and no file is touched. Exits with 0 if some service allows it, and with 1 otherwise.
    /// For the reason of a past failure, run `argosy events search --account NAME --type login-failed`.
    CheckAccess(CheckAccessArgs),
    /// Show the usage of quotas, and rescan their folders
    #[command(subcommand)]
    Quota(QuotaCommand),
    /// List and revoke the share links of accounts
    #[command(subcommand)]
    Share(ShareCommand),
}

/// Arguments of `argosy account invite`.
#[derive(Debug, Args)]
pub struct InviteArgs {
    #[command(flatten)]
    target: NameArg,
    /// How long the link works, at most 30d
    #[arg(long, value_name = "DURATION", default_value = "7d")]
    lifetime: TimeSpan,
    /// Your name as the partner knows it [default: the administrator's name]
    #[arg(long, value_name = "NAME")]
    sender: Option<String>,
    /// A message for the mail and the page of the link
    #[arg(long, value_name = "TEXT")]
    message: Option<String>,
    /// Print the link instead of sending it
    #[arg(long)]
    print: bool,
    /// Make the pending invitation invalid
    #[arg(long, conflicts_with_all = ["lifetime", "print"])]
    revoke: bool,
}

impl Run for InviteArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let name = self.target.name;
        let write = WriteOptions::default();
        if self.revoke {
            let changed = context.call(RevokeInvitation { name, write }).await?;
            return edit::print_result(context, "invitation revoked", &changed);
        }

        let options = InvitationOptions {
            lifetime: Some(self.lifetime),
            send: Some(!self.print),
            sender: self.sender,
            message: self.message,
        };
        let changed = context.call(CreateInvitation { name, write, options }).await;
        let changed = changed.map_err(|error| error.with_flag("lifetime", "--lifetime"))?;

        let invitation = &changed.details;
        let expires_at = format_time(changed.details.expires_at);
        let url = match invitation.url.as_ref() {
            Some(url) if context.format == Format::Table => url,
            _ => {
                let sent_to = invitation.sent_to.as_deref().unwrap_or_default();
                let message = format!("invitation sent to {sent_to}, valid until {expires_at}");
                return edit::print_result(context, &message, &changed);
            }
        };

        invitation.mail_error.iter().for_each(output::warn);
        eprintln!("Give this link to the partner. It works once, until {expires_at}, and will not be shown again.");
        output::emit(&format!("{url}\n"))
    }
}

/// Hand-written flags of `account create` and `account set`.
#[derive(Debug, Args)]
pub struct AccountArgs {
    #[command(flatten)]
    password: PasswordArgs,
    /// File with public keys in OpenSSH, RFC 4716 or PEM format; can be repeated; replaces existing keys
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
                keys.extend(
                    input::read_public_keys(file)?
                        .into_iter()
                        .map(|line| json!({ "key": line })),
                );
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
            Self::Password { target, source, remove } => {
                let (password, outcome) = if remove {
                    (Value::Null, "updated: password removed")
                } else {
                    let password =
                        input::read_new_password(source.password_stdin, &resource::label(Kind::Account, &target.name))?;
                    (password.as_str().into(), "updated: password changed")
                };
                let mut fields = json!({ "password": password });
                if source.keep_credentials {
                    fields["keep_credentials"] = true.into();
                }
                target.patch(context, Kind::Account, fields, outcome).await
            }
            Self::Invite(args) => args.run(context).await,
            Self::Key(command) => command.run(context).await,
            Self::Certificate(command) => command.run(context).await,
            Self::Token(command) => command.run(context).await,
            Self::TemporaryCredential(command) => command.run(context).await,
            Self::Mount(command) => command.run(context, Kind::Account).await,
            Self::Grant(command) => command.run(context, Kind::Account).await,
            Self::CheckAccess(args) => args.run(context).await,
            Self::Quota(command) => command.run(context).await,
            Self::Share(command) => command.run(context).await,
        }
    }
}
