//! Additional subcommands and flags of `argosy service`.

use std::net::IpAddr;

use argosy_api::cluster::ListNodes;
use argosy_model::catalog::{FtpSettings, Kind, Service, ServiceKind, ServiceOverride};
use argosy_model::ids::Name;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::hours::HoursArgs;
use crate::error::CliError;
use crate::parse::{self, NONE, ValueError};
use crate::resource::edit::Target;
use crate::resource::{Fields, ToPatch, put, read};
use crate::{Context, Run, output};

/// Additional subcommands of `argosy service`.
#[derive(Debug, Subcommand)]
pub enum ServiceCommand {
    /// Override the service's settings on one node, or disable it there
    Override {
        #[command(flatten)]
        target: Target,
        /// Name of the node
        #[arg(value_parser = parse::name)]
        node: String,
        #[command(flatten)]
        overrides: OverrideArgs,
    },
}

/// Service settings that can be overridden per node.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct OverrideArgs {
    /// Address to listen on
    #[arg(long, value_name = "ADDRESS")]
    address: Option<IpAddr>,
    /// Port to listen on
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Enable the service on this node
    #[arg(long, value_name = "true|false", hide_possible_values = true)]
    enabled: Option<bool>,
    /// Address advertised to FTP clients for passive data connections
    #[arg(long, value_name = "ADDRESS")]
    passive_address: Option<String>,
    /// First and last port for passive FTP data connections, such as 50000-50099
    #[arg(long, value_name = "RANGE")]
    passive_ports: Option<String>,
    /// Remove all overrides for this node
    #[arg(long, conflicts_with_all = ["address", "port", "enabled", "passive_address", "passive_ports"])]
    clear: bool,
}

impl OverrideArgs {
    fn into_patch(self, node: &str) -> Value {
        let mut overrides = Fields::new();
        put(
            &mut overrides,
            field!(ServiceOverride, address),
            self.address.map(|address| json!(address)),
        );
        put(&mut overrides, field!(ServiceOverride, port), self.port);
        put(&mut overrides, field!(ServiceOverride, enabled), self.enabled);
        put(
            &mut overrides,
            field!(ServiceOverride, passive_address),
            self.passive_address,
        );
        put(
            &mut overrides,
            field!(ServiceOverride, passive_ports),
            self.passive_ports,
        );
        let overrides = if self.clear { Value::Null } else { overrides.into() };
        json!({ "nodes": { node: overrides } })
    }
}

impl Run for ServiceCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let Self::Override {
            target,
            node,
            overrides,
        } = self;
        // Not an error: an override may have to be in place before its node joins and opens the port.
        if !overrides.clear && is_unknown_node(context, &node).await {
            output::warn(format!(
                "no node is named `{node}`, so the override has no effect until one joins; see `argosy node list`"
            ));
        }
        let outcome = format!("updated: overrides changed for node `{node}`");
        let fields = overrides.into_patch(&node);
        target.patch(context, Kind::Service, fields, &outcome).await
    }
}

/// Returns whether the cluster has no node with this name, or `false` if the nodes cannot all be listed.
async fn is_unknown_node(context: &Context, name: &str) -> bool {
    let (pattern, page) = Default::default();
    let list = context.call(ListNodes { pattern, page }).await;
    list.is_ok_and(|list| list.next.is_none() && list.nodes.iter().all(|node| node.name != name))
}

/// Hand-written flags of `service create` and `service set`.
#[derive(Debug, Args)]
pub struct ServiceArgs {
    /// Clear the address so that each node listens on its own service address
    #[arg(long, conflicts_with = "spec.address")]
    reset_address: bool,
    /// Passive address advertised to clients in one network; can be repeated
    #[arg(long, value_name = "NETWORK=ADDRESS", value_parser = parse_passive_network, help_heading = "FTP")]
    passive_network: Vec<Value>,
    #[command(flatten)]
    hours: HoursArgs,
}

impl ToPatch for ServiceArgs {
    fn to_patch(self, _label: &str) -> Result<Fields, CliError> {
        let mut fields = Fields::new();
        put(
            &mut fields,
            field!(Service, address),
            self.reset_address.then_some(Value::Null),
        );
        put(&mut fields, "ftp.passive_networks", parse::list(self.passive_network));
        self.hours.put(&mut fields);
        Ok(fields)
    }
}

fn parse_passive_network(text: &str) -> Result<Value, ValueError> {
    match text.split_once('=') {
        Some((clients, address)) => Ok(json!({ "clients": clients, "address": address })),
        None if text == NONE => Ok(NONE.into()),
        None => Err(ValueError::Expected("the form NETWORK=ADDRESS")),
    }
}

/// Chooses the host keys of a new SFTP service unless `--host-key` was given.
pub async fn add_defaults(context: &Context, spec: &mut Fields) -> Result<(), CliError> {
    let is_sftp = spec.get("type").is_none_or(|kind| *kind == json!(ServiceKind::Sftp));
    if is_sftp && !spec.contains_key(field!(Service, host_keys)) {
        put(
            spec,
            field!(Service, host_keys),
            Some(default_host_keys(context).await?),
        );
    }
    Ok(())
}

/// Gives the TLS requirements the defaults of the new type if it changes to or from `ftp`, unless flags set them.
pub async fn reset_tls_requirements(context: &Context, name: &Name, fields: &mut Fields) -> Result<(), CliError> {
    let Some(new_type) = fields.get("type") else {
        return Ok(());
    };

    let plain = json!(ServiceKind::Ftp);
    let current = read::get(context, Kind::Service, name).await?;
    if (current.spec["type"] == plain) == (*new_type == plain) {
        return Ok(());
    }

    let requires_tls = *new_type != plain;
    let section = fields.entry(field!(Service, ftp)).or_insert_with(|| json!({}));
    for requirement in [
        field!(FtpSettings, require_tls_control),
        field!(FtpSettings, require_tls_data),
    ] {
        if section[requirement].is_null() {
            section[requirement] = requires_tls.into();
        }
    }

    Ok(())
}

/// Returns the host keys for a service that is created without `--host-key`: the list that all other services use, or
/// else the only existing key.
///
/// It never guesses among several keys, because a key may be retired or only announced to clients so far.
async fn default_host_keys(context: &Context) -> Result<Value, CliError> {
    let no_filter = read::ListArgs::default();
    let services = read::list_all(context, Kind::Service, &no_filter).await?;
    let lists = services.iter().map(|service| &service.spec[field!(Service, host_keys)]);
    let mut lists: Vec<&Value> = lists.filter(|list| !list[0].is_null()).collect();
    lists.dedup();
    if let [shared] = lists[..] {
        return Ok(shared.clone());
    }
    let keys = read::list_all(context, Kind::HostKey, &no_filter).await?;
    let names: Vec<&str> = keys.iter().map(|key| key.name.as_str()).collect();
    match names[..] {
        [] => {
            Err(CliError::failed("no host key exists")
                .with_hint("create one with `argosy service host-key create main`"))
        }
        [only] => Ok(json!([only])),
        _ => Err(CliError::usage(format!(
            "select a host key with --host-key; available keys: {}",
            names.join(", ")
        ))),
    }
}
