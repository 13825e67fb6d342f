//! Additional subcommands and flags of `argosy gateway`.

use argosy_api::credentials::RotateGateway;
use argosy_api::objects::Object;
use argosy_api::status::{GatewayStatus, GetStatus};
use argosy_model::catalog::{Gateway, Kind};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::error::CliError;
use crate::parse::{NONE, ValueError};
use crate::resource::edit::Target;
use crate::resource::{CustomFlags, CustomVerbs, Extension, Fields, ToPatch, put};
use crate::{Context, Run};

/// Additional subcommands of `argosy gateway`.
#[derive(Debug, Subcommand)]
enum GatewayCommand {
    /// Print a new token, and cut the gateway off until it is enrolled with it
    ///
    /// Use this if the token has expired, or the gateway's data directory is lost or may have been copied.
    Rotate(Target),
}

impl Run for GatewayCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let Self::Rotate(target) = self;
        let change = target.options()?;
        let operation = RotateGateway {
            name: target.name.clone(),
            write: change.write,
            dry_run: change.dry_run,
            idempotency: change.idempotency,
            preconditions: change.preconditions,
        };
        target.print(
            context,
            Kind::Gateway,
            "has a new token",
            &context.call(operation).await?,
        )
    }
}

/// Hand-written flags of `gateway create` and `gateway set`.
#[derive(Debug, Args)]
struct GatewayArgs {
    /// A node's share of new connections, from 0 to 1000; `none` restores the default of 1. A node with 0 gets clients
    /// only when no other is ready. Can be repeated; other nodes keep their weights
    #[arg(long, value_name = "NODE=WEIGHT", value_parser = parse_weight)]
    weight: Vec<(String, Option<u32>)>,
}

impl ToPatch for GatewayArgs {
    fn to_patch(self, _label: &str) -> Result<Fields, CliError> {
        let weights = Fields::from_iter(self.weight.into_iter().map(|(node, weight)| (node, weight.into())));
        let mut fields = Fields::new();
        put(
            &mut fields,
            field!(Gateway, weights),
            Some(weights).filter(|weights| !weights.is_empty()),
        );
        Ok(fields)
    }
}

fn parse_weight(text: &str) -> Result<(String, Option<u32>), ValueError> {
    let invalid = || ValueError::Expected("a node and a number, such as node-3=0");
    match text.rsplit_once('=').ok_or_else(invalid)? {
        (node, NONE) => Ok((node.to_owned(), None)),
        (node, weight) => Ok((node.to_owned(), Some(weight.parse().map_err(|_| invalid())?))),
    }
}

/// Adds the verbs, the flags and the state.
pub fn customize(extension: &mut Extension) {
    extension.create = CustomFlags::of::<GatewayArgs>();
    extension.set = CustomFlags::of::<GatewayArgs>();
    extension.verbs = CustomVerbs::of::<GatewayCommand>();
    extension.add_status = |context, gateways| Box::pin(add_status(context, gateways));
}

async fn add_status(context: &Context, objects: &mut [Value]) -> Result<(), CliError> {
    let cluster = context.call(GetStatus {}).await?;
    for object in objects {
        let status = cluster
            .gateways
            .iter()
            .find(|gateway| object[field!(Object, name)] == gateway.name.as_str());
        object[field!(Object, status)] = json!(status);
        if let Value::Object(status) = &mut object[field!(Object, status)] {
            status.remove(field!(GatewayStatus, name));
            status.remove(field!(GatewayStatus, address));
        }
    }
    Ok(())
}
