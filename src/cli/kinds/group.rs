//! `argosy group ...`: mounts and grants that many accounts have in common.

use argosy_model::catalog::Kind;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::grant::GrantCommand;
use super::mount::MountCommand;
use crate::cli::error::CliError;
use crate::cli::resource::edit::{self, WriteArgs};
use crate::cli::resource::read::{self, ListArgs};
use crate::cli::resource::{self, NameArg};
use crate::cli::{Context, Run, parse};

/// Additional verbs of groups.
#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// Folders that its members see
    #[command(subcommand)]
    Mount(MountCommand),
    /// What its members may do, on all that they see
    #[command(subcommand)]
    Grant(GrantCommand),
    /// Accounts that are members
    #[command(subcommand)]
    Member(MemberCommand),
}

/// Commands on a group's members.
#[derive(Debug, Subcommand)]
pub enum MemberCommand {
    /// List the accounts that are members themselves, not by another group
    List {
        #[command(flatten)]
        one: NameArg,
    },
    /// Make accounts members: all of them, or none
    Add(MembersArgs),
    /// End the membership of accounts: of all of them, or of none
    #[command(alias = "delete")]
    Remove(MembersArgs),
}

/// A group and accounts.
#[derive(Debug, Args)]
pub struct MembersArgs {
    #[command(flatten)]
    one: NameArg,
    /// The accounts
    #[arg(required = true, value_name = "ACCOUNT", value_parser = parse::name)]
    accounts: Vec<String>,
    #[command(flatten)]
    write: WriteArgs,
}

impl Run for GroupCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::Mount(command) => command.run(context, Kind::Group).await,
            Self::Grant(command) => command.run(context, Kind::Group).await,
            Self::Member(command) => command.run(context).await,
        }
    }
}

impl Run for MemberCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::List { one } => {
                read::get(context, Kind::Group, &one.name).await?;
                let asked = ListArgs::only("group", &one.name);
                resource::list(context, Kind::Account, &asked).await
            }
            Self::Add(args) => args.together(context, true).await,
            Self::Remove(args) => args.together(context, false).await,
        }
    }
}

impl MembersArgs {
    /// Makes or ends all these memberships in one change.
    async fn together(self, context: &Context, member: bool) -> Result<(), CliError> {
        let group = &self.one.name;
        let change = |account: &str, spec: &mut Value| {
            if holds(&spec["groups"], group) == member {
                let not = if member { "already" } else { "not" };
                let message = format!("account `{account}` is {not} a member of group `{group}`; nothing was changed");
                return Err(CliError::failed(message));
            }
            let mut groups = spec["groups"].as_array().cloned().unwrap_or_default();
            match member {
                true => groups.push(json!(group)),
                false => groups.retain(|name| name != group.as_str()),
            }
            spec["groups"] = groups.into();
            Ok(())
        };
        let answer = edit::modify(context, Kind::Account, &self.accounts, &self.write, change).await?;
        edit::done(context, &self.said(member), &answer)
    }

    fn said(&self, member: bool) -> String {
        let (several, label) = match self.accounts.as_slice() {
            [account] => (false, resource::label(Kind::Account, account)),
            accounts => (true, format!("{} accounts", accounts.len())),
        };
        let said = match (several, member) {
            (false, true) => "is a member",
            (false, false) => "is no longer a member",
            (true, true) => "are members",
            (true, false) => "are no longer members",
        };
        format!("{label} {said} of group `{}`", self.one.name)
    }
}

fn holds(names: &Value, name: &str) -> bool {
    names
        .as_array()
        .is_some_and(|names| names.iter().any(|found| found == name))
}
