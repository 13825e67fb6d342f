//! `argosy group ...`: manages the mounts, grants and members of a group.

use argosy_model::catalog::{Account, Kind};
use argosy_model::ids::Name;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::grant::GrantCommand;
use super::mount::MountCommand;
use crate::error::CliError;
use crate::resource::edit::{self, Target};
use crate::resource::nested::{items, set_items};
use crate::resource::read::{self, ListArgs};
use crate::resource::{self, NameArg};
use crate::{Context, Run};

/// Additional subcommands of `argosy group`.
#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// Manage the folders mounted for the group's members
    #[command(subcommand)]
    Mount(MountCommand),
    /// Manage the grants that apply to all of a member's mounts
    #[command(subcommand)]
    Grant(GrantCommand),
    /// Manage the group's members
    #[command(subcommand)]
    Member(MemberCommand),
}

/// Subcommands of `argosy group member`.
#[derive(Debug, Subcommand)]
pub enum MemberCommand {
    /// List the accounts that are direct members of the group
    List(NameArg),
    /// Add accounts to the group; either all are added or none
    Add(MembersArgs),
    /// Remove accounts from the group; either all are removed or none
    #[command(alias = "delete")]
    Remove(MembersArgs),
}

/// Arguments of `argosy group member add` and `remove`.
#[derive(Debug, Args)]
pub struct MembersArgs {
    #[command(flatten)]
    target: Target,
    /// Names of the accounts
    #[arg(required = true, value_name = "ACCOUNT")]
    accounts: Vec<Name>,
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
            Self::List(target) => {
                read::get(context, Kind::Group, &target.name).await?;
                let filter = ListArgs::with_filter("group", target.name.as_str());
                resource::list(context, Kind::Account, &filter).await
            }
            Self::Add(args) => args.set_membership(context, true).await,
            Self::Remove(args) => args.set_membership(context, false).await,
        }
    }
}

impl MembersArgs {
    /// Adds all accounts to the group, or removes them if `is_member` is false, in one transaction.
    async fn set_membership(self, context: &Context, is_member: bool) -> Result<(), CliError> {
        let group = &self.target.name;
        let change = &mut |account: &Name, spec: &mut Value| {
            if items(&spec[field!(Account, groups)]).contains(&json!(group)) == is_member {
                let state = if is_member { "already" } else { "not" };
                let message =
                    format!("account `{account}` is {state} a member of group `{group}`; nothing was changed");
                return Err(CliError::failed(message));
            }
            set_items(&mut spec[field!(Account, groups)], &[json!(group)], is_member);
            Ok(())
        };
        let response = edit::modify(context, Kind::Account, &self.accounts, &self.target.write, change).await?;
        edit::print_result(context, &self.success_message(is_member), &response)
    }

    fn success_message(&self, is_member: bool) -> String {
        let (is_plural, label) = match self.accounts.as_slice() {
            [account] => (false, resource::label(Kind::Account, account)),
            accounts => (true, format!("{} accounts", accounts.len())),
        };
        let status = match (is_plural, is_member) {
            (false, true) => "is now a member",
            (false, false) => "is no longer a member",
            (true, true) => "are now members",
            (true, false) => "are no longer members",
        };
        format!("{label} {status} of group `{}`", self.target.name)
    }
}
