//! `argosy node ...`: manages the members of the cluster.

use argosy_api::cluster::{
    DemoteNode, ListNodes, Member, PromoteNode, RemoveNode, RemovedNode, RotateNodeKey, TransferLeadership,
};
use clap::Subcommand;
use serde_json::json;

use super::ca::ClusterCaCommand;
use super::drain::{self, DrainArgs};
use super::job::JobCommand;
use crate::confirm::ConfirmArgs;
use crate::error::{CliError, Exit};
use crate::output::{self, ColumnOf, one_line};
use crate::{Context, Run, health};

const COLUMNS: &[ColumnOf<Member>] = &[
    ("ID", |row| json!(row.id)),
    ("NODE", |row| json!(row.name)),
    ("VOTER", |row| json!(row.voter)),
    ("LEADER", |row| json!(row.leader)),
    ("PEER ADDRESS", |row| json!(row.peer_address)),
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
    /// Transfer leadership to a node
    ///
    /// Use this before restarting the current leader.
    TransferLeader {
        /// Node ID or name, as shown by `node list`
        node: String,
    },
    /// Check that a node is ready for clients
    ///
    /// Exits with 0 if it is ready, and with 1 otherwise. Unlike `argosy status`, this does not depend on the other nodes.
    Health,
    /// List, pause and resume background jobs, such as scheduled backups
    #[command(subcommand)]
    Job(JobCommand),
    /// Manage the key of a node
    #[command(subcommand)]
    Key(KeyCommand),
    /// Show and rotate the cluster CA
    #[command(subcommand)]
    Ca(ClusterCaCommand),
}

/// The subcommands of `argosy node key` that use the admin API.
#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Replace the key with which a node authenticates to other nodes
    ///
    /// All nodes must be running. No restart is needed. If the node is the leader, it transfers leadership first.
    Rotate {
        /// Node ID or name, as shown by `node list`
        node: String,
    },
}

impl Run for NodeCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::List => {
                let (pattern, page) = Default::default();
                let list = context.call(ListNodes { pattern, page }).await?;
                output::print_table(context.format, COLUMNS, &list.nodes, &list.json)
            }
            Self::Remove { node, confirm } => {
                let warning = format!("Removing node `{node}` from the cluster cannot be undone.");
                confirm.confirm_by_name(&warning, &node)?;
                let node = context.call(RemoveNode { id: node }).await?;
                context.print(&format!("node {} removed", node.name), &node.json)?;
                check_resealed(&node)
            }
            Self::Drain(args) => drain::drain(context, args).await,
            Self::Undrain { node } => drain::undrain(context, node).await,
            Self::Promote { node } => {
                let node = context.call(PromoteNode { id: node }).await?;
                context.print(&format!("node {} is a voter", node.name), &node.json)
            }
            Self::Demote { node } => {
                let node = context.call(DemoteNode { id: node }).await?;
                context.print(&format!("node {} is a learner", node.name), &node.json)
            }
            Self::Health => health::run(context).await,
            Self::Job(command) => command.run(context).await,
            Self::Ca(command) => command.run(context).await,
            Self::Key(KeyCommand::Rotate { node }) => {
                let node = context.call(RotateNodeKey { id: node }).await?;
                context.print(&format!("node {} has a new key", node.name), &node.json)
            }
            Self::TransferLeader { node } => {
                let new = context.call(TransferLeadership { id: node }).await?;
                context.print(&format!("node {} is now the leader", new.leader), &new.json)
            }
        }
    }
}

/// Reports a partial success if a host key was not resealed after the removal of a node.
///
/// The node is removed regardless. The leader reseals the remaining keys later, and clients see no change of host key.
fn check_resealed(node: &RemovedNode) -> Result<(), CliError> {
    let states = node.resealed.iter();
    let mut pending: Vec<_> = states
        .filter(|(_, state)| *state != "resealed")
        .map(|(name, state)| format!("host key `{name}`: {}", one_line(state)))
        .collect();
    if pending.is_empty() {
        pending.extend(node.unconfirmed.clone());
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
