//! Additional verbs and flags of `argosy service`.

use std::net::IpAddr;

use argosy_model::catalog::Kind;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::hours::HoursArgs;
use crate::cli::error::CliError;
use crate::cli::parse::{self, NONE, ValueError};
use crate::cli::resource::edit::WriteArgs;
use crate::cli::resource::{self, Fields, NameArg, ToPatch, put, read};
use crate::cli::{Context, Run};

/// Additional verbs of services.
#[derive(Debug, Subcommand)]
pub enum ServiceCommand {
    /// Say what differs on one node: its address, its port, its balancers, or that it is off there
    #[command(
        after_help = "Example:\n  argosy service override sftp n2 --port 2222\n  argosy service override sftp n2 --clear"
    )]
    Override {
        #[command(flatten)]
        one: NameArg,
        /// The node's name
        #[arg(value_parser = parse::name)]
        node: String,
        #[command(flatten)]
        differs: OverrideArgs,
        #[command(flatten)]
        write: WriteArgs,
    },
}

/// What can differ on a node.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct OverrideArgs {
    /// Listen on this address there
    #[arg(long, value_name = "ADDRESS")]
    address: Option<IpAddr>,
    /// Listen on this port there
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Whether it is on there (true or false)
    #[arg(long, value_name = "BOOL")]
    enabled: Option<bool>,
    /// A balancer's network there; can be repeated; `none` for none
    #[arg(long, value_name = "NETWORK")]
    proxy_network: Vec<String>,
    /// What clients are told to connect to there for passive data connections (FTP)
    #[arg(long, value_name = "ADDRESS")]
    passive_address: Option<String>,
    /// Nothing differs there any more
    #[arg(long, conflicts_with_all = ["address", "port", "enabled", "proxy_network", "passive_address"])]
    clear: bool,
}

impl OverrideArgs {
    fn patch(self, node: String) -> Fields {
        let mut differs = Fields::new();
        put(&mut differs, "address", self.address.map(|address| json!(address)));
        put(&mut differs, "port", self.port);
        put(&mut differs, "enabled", self.enabled);
        put(&mut differs, "proxy_networks", parse::list(self.proxy_network));
        put(&mut differs, "passive_address", self.passive_address);
        let differs = if self.clear { Value::Null } else { differs.into() };
        let nodes = Fields::from_iter([(node, differs)]);
        Fields::from_iter([("nodes".to_owned(), nodes.into())])
    }
}

impl Run for ServiceCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let Self::Override {
            one,
            node,
            differs,
            write,
        } = self;
        let outcome = format!("has another override for node `{node}`");
        resource::patch(context, Kind::Service, &one.name, differs.patch(node), &write, &outcome).await
    }
}

/// Hand-written flags of `service create` and `service set`.
#[derive(Debug, Args)]
pub struct ServiceArgs {
    /// Listen on each node's own service address again
    #[arg(long, conflicts_with = "spec.address")]
    reset_address: bool,
    /// A different passive address for the clients of one network; can be repeated; `none` empties the list
    #[arg(long, value_name = "NETWORK=ADDRESS", value_parser = passive_network, help_heading = "FTP")]
    passive_network: Vec<Value>,
    #[command(flatten)]
    hours: HoursArgs,
}

impl ToPatch for ServiceArgs {
    fn to_patch(self, _label: &str) -> Result<Fields, CliError> {
        let mut fields = Fields::new();
        put(&mut fields, "address", self.reset_address.then_some(Value::Null));
        put(&mut fields, "ftp.passive_networks", parse::list(self.passive_network));
        self.hours.put(&mut fields);
        Ok(fields)
    }
}

fn passive_network(text: &str) -> Result<Value, ValueError> {
    match text.split_once('=') {
        Some((clients, address)) => Ok(json!({ "clients": clients, "address": address })),
        None if text == NONE => Ok(NONE.into()),
        None => Err(ValueError::Expected("the form NETWORK=ADDRESS")),
    }
}

/// Chooses the host keys of a new SFTP service unless `--host-key` was given.
pub async fn add_defaults(context: &Context, spec: &mut Fields) -> Result<(), CliError> {
    let is_sftp = spec.get("kind").is_none_or(|kind| kind == "sftp");
    if is_sftp && !spec.contains_key("host_keys") {
        put(spec, "host_keys", Some(usual_host_keys(context).await?));
    }
    Ok(())
}

/// Without `--host-key`: what all other services show, or else the only one. Any other may be retired, or only announced.
async fn usual_host_keys(context: &Context) -> Result<Value, CliError> {
    let all = read::ListArgs::default();
    let services = read::all(context, Kind::Service, &all).await?;
    let lists = services.iter().map(|service| &service["spec"]["host_keys"]);
    let mut lists: Vec<&Value> = lists.filter(|list| !list[0].is_null()).collect();
    lists.dedup();
    if let [usual] = lists[..] {
        return Ok(usual.clone());
    }
    let keys = read::all(context, Kind::HostKey, &all).await?;
    let names: Vec<&str> = keys.iter().filter_map(|key| key["name"].as_str()).collect();
    match names[..] {
        [] => Err(CliError::failed(
            "there is no host key yet; make one with `argosy host-key create main`",
        )),
        [only] => Ok(json!([only])),
        _ => Err(CliError::usage(format!(
            "say with --host-key which the service shows; there are {}",
            names.join(", ")
        ))),
    }
}
