//! Additional subcommands of `argosy identity-provider`.

use std::path::PathBuf;

use argosy_api::accounts::{ReassignFolders, ReassignedUsers};
use argosy_api::diagnostics::{TestLogin, TestProvider};
use argosy_model::ids::Name;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::client::Reply;
use crate::error::CliError;
use crate::output::describe;
use crate::resource::NameArg;
use crate::{Context, Run, input};

/// Additional subcommands of `argosy identity-provider`.
#[derive(Debug, Subcommand)]
pub enum IdentityProviderCommand {
    /// Show each step of a login and the resulting access
    ///
    /// The node that you are connected to asks the provider, even if it is disabled. No session starts, and Argosy counts no
    /// failure, although the directory may. Without a password or key, the user is only looked up. Without --user, only
    /// the connection is tested.
    Test(TestArgs),
    /// Give a user the folders of an earlier user of the same name
    ///
    /// Such a user is refused until then. The next user to log in under the name gets the files that its folders still have.
    Reassign {
        #[command(flatten)]
        target: NameArg,
        /// Name of the user
        #[arg(long, value_name = "NAME", required_unless_present = "all")]
        user: Option<Name>,
        /// Every name, after a migration that has changed the IDs of the directory's users
        #[arg(long, conflicts_with = "user")]
        all: bool,
    },
}

/// The arguments of `argosy identity-provider test`.
#[derive(Debug, Args)]
pub struct TestArgs {
    #[command(flatten)]
    target: NameArg,
    /// Name to log in with
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Prompt for the user's password
    #[arg(long, requires = "user", conflicts_with = "password_stdin")]
    password: bool,
    /// Read the password from the first line of standard input
    #[arg(long, requires = "user")]
    password_stdin: bool,
    /// File with one of the user's SSH public keys
    #[arg(long, value_name = "FILE", requires = "user")]
    key_file: Option<PathBuf>,
}

impl Run for IdentityProviderCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::Test(arguments) => arguments.run(context).await,
            Self::Reassign { target, user, all } => {
                let name = target.name;
                let users = ReassignedUsers { user, all };
                let reply = context.call(ReassignFolders { name, users }).await?;
                context.print("the next user to log in under a name gets its folders", &reply.json)
            }
        }
    }
}

impl Run for TestArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let Self {
            target,
            user,
            password,
            password_stdin,
            key_file,
        } = self;

        let read_password = || input::read_existing_password(password_stdin, user.as_deref().unwrap_or_default());
        let password = (password || password_stdin).then(read_password).transpose()?;
        let key = key_file.as_deref().map(input::read_text).transpose()?;
        let password = password.as_deref().cloned();

        let name = target.name;
        let login = TestLogin {
            spec: None,
            user,
            password,
            key,
        };
        let Reply { value: mut test, json } = context.call(TestProvider { name, login }).await?;

        for (step, number) in test.report.steps.iter_mut().zip(1..) {
            *step = format!("{number}. {step}");
        }
        let access = format!("\n\n{}", describe::render(&json!(test.access)));
        super::print_test(context, &test.report, access.trim_end(), &json)
    }
}
