//! `argosy join`: adds a new node to an existing cluster. The private key is generated locally and never leaves this
//! machine.

use std::path::Path;

use argosy_catalog::Catalog;
use argosy_cli::error::CliError;
use argosy_cli::output::{self, Format};
use argosy_cli::sys;
use argosy_cluster::{Cluster, JoinOptions, NodeId, Passphrase};
use argosy_server::config::NodeConfig;
use serde_json::json;

use super::init::{NewNodeArgs, start_command, write_config};

/// Options of `argosy join`.
#[derive(Debug, Clone, clap::Args)]
pub struct JoinArgs {
    #[command(flatten)]
    pub node: NewNodeArgs,
    /// Read the token from `argosy node join-token create` from the first line of standard input instead of --token-file
    #[arg(long, conflicts_with = "token_file")]
    pub token_stdin: bool,
    /// Stay a non-voting node until `argosy node promote`; a learner serves clients and holds every secret
    #[arg(long)]
    pub learner: bool,
}

/// Creates a node in `data` and joins it to the cluster that issued `token`. The node's key file is sealed with
/// `passphrase`, if there is one.
pub fn create(
    data: &Path,
    args: &JoinArgs,
    token: &str,
    passphrase: Option<Passphrase>,
) -> Result<(NodeConfig, NodeId), CliError> {
    let (config, _lock) = args.node.prepare(data)?;
    let options = JoinOptions {
        dir: config.cluster_dir(),
        name: config.name.clone(),
        peer_address: config.peer_address.clone(),
        token: token.to_owned(),
        learner: args.learner,
        passphrase,
    };

    let runtime = sys::runtime()?;
    let joined = runtime.block_on(Cluster::<Catalog>::join(&options));
    let id = match joined {
        Ok(id) => id,
        Err(error) => {
            let _ = std::fs::remove_dir_all(config.cluster_dir());
            return Err(CliError::explained(error));
        }
    };

    write_config(&config)?;
    Ok((config, id))
}

/// Runs `argosy join`.
pub fn run(
    data: &Path,
    args: &JoinArgs,
    token: &str,
    passphrase: Option<Passphrase>,
    format: Format,
) -> Result<(), CliError> {
    let sealed = passphrase.is_some();
    let (config, id) = create(data, args, token, passphrase)?;

    let name = &config.name;
    let data = config.data_dir.display().to_string();
    let mut message = format!(
        "Created node `{name}` with ID {id} in {data}. To start the node, run:\n  {}\n",
        start_command(&config.data_dir)
    );
    if sealed {
        message += "The node key is sealed. The passphrase is required at every start.\n";
    }
    message += if args.learner {
        "The node stays a learner until you run `argosy node promote`."
    } else {
        "The node becomes a voter once it has caught up. Check its progress with `argosy status`."
    };

    let output_value = json!({ "node": name, "id": id.0, "data": data, "sealed": sealed, "learner": args.learner });
    output::print_message(format, &message, &output_value)
}
