//! Flags and additional subcommands of `argosy partner`.

pub mod connect;
mod contacts;
mod create;
mod delete;
mod hold;
mod relocate;
mod show;
mod test;

use argosy_api::partners::{PausePartner, ResumePartner};
use argosy_api::transfers::PauseEnd;
use argosy_model::catalog::{Kind, Partner};
use clap::{Args, Subcommand};
use serde_json::Value;

use crate::error::CliError;
use crate::parse;
use crate::pause::{self, EndArgs};
use crate::resource::{CustomFlags, CustomVerbs, Extension, Fields, NameArg, ToPatch, put};
use crate::{Context, Run};

/// Adds the flags and verbs of this module.
pub fn customize(extension: &mut Extension) {
    create::customize(extension);
    extension.set = CustomFlags::of::<SetArgs>();
    extension.verbs = CustomVerbs::of::<PartnerCommand>();
    extension.add_status = |context, partners| Box::pin(show::add_health(context, partners));
    extension.show = Some(|context, name, object| Box::pin(show::show(context, name, object)));
}

/// Flags of `argosy partner set`.
#[derive(Debug, Args)]
struct SetArgs {
    #[command(flatten)]
    contacts: contacts::ContactArgs,
    /// A folder that it owns, such as files:/partners/acme; replaces all of them, and can be repeated
    #[arg(long, value_name = "STORAGE:PATH", value_parser = parse::storage_folder)]
    folder: Vec<Value>,
}

impl ToPatch for SetArgs {
    const REPLACES: &'static [&'static str] = contacts::ContactArgs::REPLACES;

    fn to_patch(self, label: &str) -> Result<Fields, CliError> {
        let mut fields = self.contacts.to_patch(label)?;
        put(&mut fields, field!(Partner, folders), parse::list(self.folder));
        Ok(fields)
    }
}

/// Additional subcommands of `argosy partner`.
#[derive(Debug, Subcommand)]
pub enum PartnerCommand {
    /// Test a partner's accounts, keys, folders and connections
    ///
    /// The test runs on the node that you are connected to, and fails if one of its checks does. It writes and removes a
    /// hidden file on the partner's server, and sends the file argosy-test.txt over AS2.
    Test(test::TestArgs),
    /// Give a route to logins that exist, such as imported ones
    ///
    /// Their passwords, keys and folders stay as they are. A login without a partner gets one of its name.
    Connect(connect::ConnectArgs),
    /// Move a partner's homes and their files to another storage
    ///
    /// The paths stay the same, so moving it back undoes this. No transfer and no other account may use a folder
    /// in the homes. It waits until the partner is logged out. If it is interrupted, run it again.
    Move(relocate::MoveArgs),
    /// Place and lift legal holds on a partner's files
    #[command(subcommand)]
    Hold(hold::HoldCommand),
    /// Print what the partner needs to know: addresses, folders and our keys
    Sheet(create::SheetArgs),
    /// Stop delivering to a partner and connecting to its server
    ///
    /// It can still log in and send files, and other destinations of the same transfers get theirs. With an end, the
    /// deliveries continue automatically. The new pause replaces an earlier one.
    Pause {
        #[command(flatten)]
        target: NameArg,
        #[command(flatten)]
        end: EndArgs,
    },
    /// End the pause of a partner
    Resume(NameArg),
    #[command(flatten)]
    Removal(delete::RemovalCommand),
}

impl Run for PartnerCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::Removal(command) => command.run(context).await,
            Self::Connect(args) => args.run(context).await,
            Self::Move(args) => args.run(context).await,
            Self::Hold(command) => command.run(context).await,
            Self::Sheet(args) => args.run(context).await,
            Self::Test(args) => args.run(context).await,
            Self::Pause { target, end } => {
                let name = target.name.clone();
                let end = PauseEnd::from(end);
                let changed = context.call(PausePartner { name, end }).await?;
                pause::print(context, Kind::Partner, &target.name, Some(end), &changed)
            }
            Self::Resume(target) => {
                let name = target.name.clone();
                let changed = context.call(ResumePartner { name }).await?;
                pause::print(context, Kind::Partner, &target.name, None, &changed)
            }
        }
    }
}
