//! `argosy account|group mount ...`: folders of storages that are seen besides the home.

use argosy_model::catalog::Kind;
use argosy_model::path::VirtualPath;
use clap::Subcommand;
use serde_json::{Value, json};

use crate::cli::error::{CliError, Exit};
use crate::cli::output::Column;
use crate::cli::resource::edit::WriteArgs;
use crate::cli::resource::{self, NameArg};
use crate::cli::{Context, parse};

const COLUMNS: &[Column] = &[
    ("PATH", "path"),
    ("STORAGE", "storage"),
    ("FOLDER", "folder"),
    ("GRANTS", "grants"),
];

/// Commands on mounts.
#[derive(Debug, Subcommand)]
pub enum MountCommand {
    /// List the mounts
    List {
        #[command(flatten)]
        one: NameArg,
    },
    /// Show a storage's folder at a path; what no grant allows there is denied
    #[command(after_help = "\
Examples:
  argosy account mount add alice --path /shared --storage files --folder /shared --allow read,list
  argosy group mount add partners --path /shared --storage files --folder /shared --allow all")]
    Add {
        #[command(flatten)]
        one: NameArg,
        /// Where it is seen after signing in; not `/`, which is the home's place
        #[arg(long, value_name = "PATH", value_parser = parse::virtual_path)]
        path: VirtualPath,
        /// The storage
        #[arg(long, value_name = "STORAGE", value_parser = parse::name)]
        storage: String,
        /// The folder in that storage; made when first needed
        #[arg(long, value_name = "FOLDER", default_value = "/")]
        folder: String,
        /// What is allowed in it, separated by commas; further grants by `grant add`
        #[arg(long, value_name = "OPERATIONS", value_delimiter = ',', value_parser = parse::operation)]
        allow: Vec<String>,
        #[command(flatten)]
        write: WriteArgs,
    },
    /// Take a mount away with its grants; its files stay
    #[command(alias = "delete")]
    Remove {
        #[command(flatten)]
        one: NameArg,
        /// Its place
        #[arg(long, value_name = "PATH", value_parser = parse::virtual_path)]
        path: VirtualPath,
        #[command(flatten)]
        write: WriteArgs,
    },
}

impl MountCommand {
    /// Runs the command on an object of `kind`.
    pub async fn run(self, context: &Context, kind: Kind) -> Result<(), CliError> {
        match self {
            Self::List { one } => resource::list_of(context, kind, &one.name, COLUMNS, listed).await,
            Self::Add {
                one,
                path,
                storage,
                folder,
                allow,
                write,
            } => {
                let mut mount = json!({ "path": path.to_string(), "storage": storage, "folder": folder });
                if !allow.is_empty() {
                    mount["grants"] = json!([{ "path": path.to_string(), "allow": allow, "deny": [] }]);
                }
                resource::modify(context, kind, &one.name, &write, "has one mount more", |spec| {
                    let mut mounts = mounts_of(spec);
                    if mounts.iter().any(|mount| is_at(mount, &path)) {
                        let label = resource::label(kind, &one.name);
                        let message = format!("{label} has a mount at {path} already; remove it first");
                        return Err(CliError::new(Exit::Precondition, message));
                    }
                    mounts.push(mount.clone());
                    spec["mounts"] = mounts.into();
                    Ok(())
                })
                .await
            }
            Self::Remove { one, path, write } => {
                resource::modify(context, kind, &one.name, &write, "has one mount less", |spec| {
                    let mut mounts = mounts_of(spec);
                    let before = mounts.len();
                    mounts.retain(|mount| !is_at(mount, &path));
                    if mounts.len() == before {
                        let label = resource::label(kind, &one.name);
                        let message = format!("{label} has no mount at {path}; `mount list` shows its mounts");
                        return Err(CliError::failed(message));
                    }
                    spec["mounts"] = mounts.into();
                    Ok(())
                })
                .await
            }
        }
    }
}

/// The home, at `/`, and the further mounts.
fn listed(spec: &Value) -> Vec<Value> {
    let mut home = spec["home"].clone();
    if home.is_object() {
        home["path"] = "/".into();
    }
    let home = home.is_object().then_some(home);
    home.into_iter().chain(mounts_of(spec)).collect()
}

fn mounts_of(spec: &Value) -> Vec<Value> {
    spec["mounts"].as_array().cloned().unwrap_or_default()
}

fn is_at(mount: &Value, path: &VirtualPath) -> bool {
    mount["path"]
        .as_str()
        .and_then(|text| parse::virtual_path(text).ok())
        .as_ref()
        == Some(path)
}
