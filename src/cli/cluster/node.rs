//! `argosy node ...`: manages the members of the cluster.

use clap::Subcommand;
use http::Method;
use serde_json::Value;

use super::drain::{self, DrainArgs};
use crate::client::percent_encode;
use crate::confirm::ConfirmArgs;
use crate::error::{CliError, Exit};
use crate::output::{self, Column};
use crate::{Context, Run};

const COLUMNS: &[Column] = &[
    ("ID", "id"),
    ("NODE", "name"),
    ("VOTER", "voter"),
    ("LEADER", "leader"),
    ("PEER ADDRESS", "peer_address"),
];

/// Subcommands of `argosy node`.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// List the nodes of the cluster
    List,
    /// Remove a node permanently
    ///
    /// The machine can only rejoin as a new node, with `argosy join`.
    #[command(alias = "delete")]
    Remove {
        /// Node ID or name, as shown by `node list`
        node: String,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Take a node out of service and wait for its uploads and downloads
    ///
    /// The node reports not ready, gives up leadership and jobs, and closes its service ports once load balancers have
    /// had time to notice. Idle connections are closed, and running uploads and downloads continue. The node stays
    /// drained, even after a restart, until `node undrain`. The exit code is 6 if some are still running at the
    /// timeout.
    Drain(DrainArgs),
    /// Return a drained node to service
    ///
    /// This works without a quorum.
    Undrain {
        /// Node ID or name [default: the node that receives the command]
        node: Option<String>,
    },
    /// Make a learner a voter
    ///
    /// The node must be running and have caught up.
    Promote {
        /// Node ID or name, as shown by `node list`
        node: String,
    },
    /// Make a node a learner, which does not vote
    ///
    /// The node still serves clients and holds every secret. The command is rejected if too few of the remaining voters
    /// are reachable to form a quorum.
    Demote {
        /// Node ID or name, as shown by `node list`
        node: String,
    },
    /// Replace the key with which a node authenticates to other nodes
    ///
    /// All nodes must be running. No restart is needed. If the node is the leader, it transfers leadership first.
    RotateKey {
        /// Node ID or name, as shown by `node list`
        node: String,
    },
    /// Transfer leadership to a node
    ///
    /// Use this before restarting the current leader.
    TransferLeader {
        /// Node ID or name, as shown by `node list`
        node: String,
    },
}

impl Run for NodeCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::List => {
                let response = context.client.get("/api/v1/nodes").await?.body;
                let nodes = response["nodes"].as_array().map_or(&[][..], Vec::as_slice);
                output::print_rows(context.format, COLUMNS, nodes, &response)
            }
            Self::Remove { node, confirm } => {
                confirm.confirm(&format!(
                    "Remove node `{node}` from the cluster? This cannot be undone."
                ))?;
                let path = format!("/api/v1/nodes/{}", percent_encode(&node));
                let response = context.client.send(Method::DELETE, &path, &[], None).await?.body;
                let name = response["name"].as_str().unwrap_or(&node);
                output::print_message(context.format, &format!("node {name} removed"), &response)?;
                check_resealed(&response)
            }
            Self::Drain(args) => drain::drain(context, args).await,
            Self::Undrain { node } => drain::undrain(context, node).await,
            Self::Promote { node } => change_role(context, &node, "promote", "voter").await,
            Self::Demote { node } => change_role(context, &node, "demote", "learner").await,
            Self::RotateKey { node } => {
                let path = format!("/api/v1/nodes/{}/rotate-key", percent_encode(&node));
                let response = context.client.send(Method::POST, &path, &[], None).await?.body;
                let name = response["name"].as_str().unwrap_or(&node);
                output::print_message(context.format, &format!("node {name} has a new key"), &response)
            }
            Self::TransferLeader { node } => {
                let path = format!("/api/v1/nodes/{}/transfer-leader", percent_encode(&node));
                let response = context.client.send(Method::POST, &path, &[], None).await?.body;
                let leader = response["leader"].as_str().unwrap_or(&node);
                output::print_message(context.format, &format!("node {leader} is now the leader"), &response)
            }
        }
    }
}

async fn change_role(context: &Context, node: &str, verb: &str, role: &str) -> Result<(), CliError> {
    let path = format!("/api/v1/nodes/{}/{verb}", percent_encode(node));
    let response = context.client.send(Method::POST, &path, &[], None).await?.body;
    let name = response["name"].as_str().unwrap_or(node);
    output::print_message(context.format, &format!("node {name} is a {role}"), &response)
}

/// Reports a partial success if a host key was not resealed after the removal of a node.
///
/// The node is removed regardless. The leader reseals the remaining keys later, and clients see no change of host key.
fn check_resealed(response: &Value) -> Result<(), CliError> {
    let states = response["resealed"].as_object().into_iter().flatten();
    let mut pending: Vec<_> = states
        .filter(|(_, state)| *state != "resealed")
        .map(|(name, state)| format!("host key `{name}`: {}", output::format_scalar(state)))
        .collect();
    if pending.is_empty() {
        pending.extend(response["unconfirmed"].as_str().map(str::to_owned));
    }
    if pending.is_empty() {
        return Ok(());
    }
    let message = format!(
        "the node was removed, but some host keys have not been resealed yet; the leader retries \
             automatically and logs any errors: {}",
        pending.join("; ")
    );
    Err(CliError::new(Exit::Partial, message))
}
