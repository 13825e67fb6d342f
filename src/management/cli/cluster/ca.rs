//! `argosy node ca ...`: shows and rotates the cluster CA.

use argosy_api::cluster::{ClusterCa, GetClusterCa, RetireClusterCa, RotateClusterCa, RotationOptions};
use argosy_model::units::TimeSpan;
use clap::Subcommand;
use serde_json::Value;

use crate::confirm::ConfirmArgs;
use crate::error::CliError;
use crate::output::{self, Format, one_line};
use crate::{Context, Run};

/// Subcommands of `argosy node ca`.
#[derive(Debug, Subcommand)]
pub enum ClusterCaCommand {
    /// Show the cluster CA
    Show {
        /// Print only the certificate, as PEM
        #[arg(long)]
        pem: bool,
    },
    /// Replace the cluster CA on all nodes
    ///
    /// No restart is needed, and a node that is down switches when it returns. Unused join tokens stop working. Admin
    /// clients, Prometheus and load balancers must get the new certificate before the overlap ends.
    Rotate {
        /// Time for which clients that trust only the old CA can still connect, up to 365d [default: 30d]
        #[arg(long, value_name = "DURATION")]
        overlap: Option<TimeSpan>,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// End the overlap of the previous CA now
    Retire {
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}

impl Run for ClusterCaCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let is_rotation = matches!(self, Self::Rotate { .. });
        let ca = match self {
            Self::Show { pem: true } => {
                return output::emit(&output::sanitize(&context.call(GetClusterCa {}).await?.certificate));
            }
            Self::Show { .. } => context.call(GetClusterCa {}).await?,
            Self::Rotate { overlap, confirm } => {
                confirm.confirm("Replace the cluster CA? Clients must trust the new one before the overlap ends.")?;
                let options = RotationOptions { overlap };
                context.call(RotateClusterCa { options }).await?
            }
            Self::Retire { confirm } => {
                confirm.confirm("Retire the previous CA? Clients that trust only it can no longer connect.")?;
                context.call(RetireClusterCa {}).await?
            }
        };

        for node in ca.pending_nodes.iter().flatten().map(|node| one_line(node)) {
            eprintln!("warning: node {node} has not confirmed the change; it makes it when it catches up");
        }
        if is_rotation {
            eprintln!(
                "The CA was rotated. Give the new certificate (DATA/cluster/ca.crt, or `argosy node ca show --pem`) to \
                 admin clients, Prometheus and load balancers."
            );
        }

        print_ca(context.format, ca.json)
    }
}

fn print_ca(format: Format, mut ca: Value) -> Result<(), CliError> {
    if let (Format::Table, Some(fields)) = (format, ca.as_object_mut()) {
        fields.retain(|name, _| name != field!(ClusterCa, certificate) && name != field!(ClusterCa, pending_nodes));
    }
    output::print_value(format, &ca)
}
