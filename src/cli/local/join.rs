//! `argosy join`: makes a node of an existing cluster. The private key is made here and stays here.

use std::path::Path;

use argosy_cluster::{Cluster, JoinOptions, Passphrase};
use argosy_model::catalog::Catalog;
use serde_json::json;

use super::init::{NewNodeArgs, write_config};
use crate::cli::error::CliError;
use crate::cli::output::{self, Format};
use crate::cli::sys;

/// Options of `argosy join`.
#[derive(Debug, Clone, clap::Args)]
pub struct JoinArgs {
    #[command(flatten)]
    pub node: NewNodeArgs,
    /// Read the token of `argosy join-token create` from standard input (first line); or give --token-file
    #[arg(long, conflicts_with = "token_file")]
    pub token_stdin: bool,
}

/// Makes a node of an existing cluster in `data`, by the join token `token`; its key file is sealed under `passphrase`,
/// if there is one.
pub fn run(
    data: &Path,
    args: &JoinArgs,
    token: &str,
    passphrase: Option<Passphrase>,
    format: Format,
) -> Result<(), CliError> {
    let (config, _alone) = args.node.prepare(data)?;
    let sealed = passphrase.is_some();
    let options = JoinOptions {
        folder: config.cluster_folder(),
        name: config.name.clone(),
        peer_address: config.peer_address,
        token: token.to_owned(),
        passphrase,
    };
    let runtime = sys::runtime()?;
    let joined = runtime.block_on(Cluster::<Catalog>::join(&options));
    let id = match joined {
        Ok(id) => id,
        Err(error) => {
            let _ = std::fs::remove_dir_all(config.cluster_folder());
            return Err(CliError::failed(error.to_string()));
        }
    };
    write_config(&config)?;
    let (name, data) = (&config.name, config.data.display().to_string());
    let mut said = format!("Node `{name}` has id {id}, in {data}. Next:\n  argosy serve --data {data}\n");
    if sealed {
        said += "Its key is sealed under the passphrase that was given; each start needs it.\n";
    }
    said += "It becomes a voter once it has caught up; `argosy status` shows it.";
    let whole = json!({ "node": name, "id": id.0, "data": data, "sealed": sealed });
    output::told(format, &said, &whole)
}
