//! `argosy node ...`: the members of the cluster.

use clap::Subcommand;
use http::Method;
use serde_json::Value;

use crate::cli::client::encoded;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::{self, Column};
use crate::cli::{Context, Run};

const COLUMNS: &[Column] = &[
    ("ID", "id"),
    ("NODE", "name"),
    ("VOTER", "voter"),
    ("LEADER", "leader"),
    ("PEER ADDRESS", "peer_address"),
];

/// Commands on nodes.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// List the members
    List,
    /// Remove a node for good; it can come back only by `argosy join`, as a new node
    #[command(alias = "delete")]
    Remove {
        /// Its id or name, as `node list` shows them
        node: String,
    },
    /// Hand the leadership to a node, for instance before the present leader's machine is restarted
    TransferLeader {
        /// Its id or name, as `node list` shows them
        node: String,
    },
}

impl Run for NodeCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::List => {
                let answer = context.client.get("/api/v1/nodes").await?.body;
                let nodes = answer["nodes"].as_array().map_or(&[][..], Vec::as_slice);
                output::rows(context.format, COLUMNS, nodes, &answer)
            }
            Self::Remove { node } => {
                let path = format!("/api/v1/nodes/{}", encoded(&node));
                let answer = context.client.send(Method::DELETE, &path, &[], None).await?.body;
                let name = answer["name"].as_str().unwrap_or(&node);
                output::told(context.format, &format!("node {name} is removed"), &answer)?;
                sealed_anew(&answer)
            }
            Self::TransferLeader { node } => {
                let path = format!("/api/v1/nodes/{}/transfer-leader", encoded(&node));
                let answer = context.client.send(Method::POST, &path, &[], None).await?.body;
                let leader = answer["leader"].as_str().unwrap_or(&node);
                output::told(context.format, &format!("node {leader} leads"), &answer)
            }
        }
    }
}

/// After a removal every host key is sealed anew. Where one could not be at once, the leader does it later: the node is
/// removed all the same, and clients need no other host key.
fn sealed_anew(answer: &Value) -> Result<(), CliError> {
    let states = answer["resealed"].as_object().into_iter().flatten();
    let mut left: Vec<_> = states
        .filter(|(_, state)| *state != "resealed")
        .map(|(name, state)| format!("host key `{name}`: {}", output::word(state)))
        .collect();
    if left.is_empty() {
        left.extend(answer["unconfirmed"].as_str().map(str::to_owned));
    }
    if left.is_empty() {
        return Ok(());
    }
    let message = format!(
        "the node is removed, but not every host key is sealed anew yet; the leader tries again by itself, and its log \
         says why where it cannot: {}",
        left.join("; ")
    );
    Err(CliError::new(Exit::Partly, message))
}
