//! `argosy doctor --bundle`: downloads a support bundle.

use std::path::PathBuf;

use argosy_api::Operation;
use argosy_api::support::{BundleOptions, CreateSupportBundle, MISSING_NODE_HEADER};
use clap::Args;
use serde_json::json;

use crate::client::download::Download;
use crate::error::CliError;
use crate::{Context, output, sys};

#[derive(Debug, Args)]
pub(super) struct BundleArgs {
    /// Write a ZIP file for a bug report, with the status, findings, metrics, logs and configuration of all nodes
    #[arg(long, value_name = "FILE")]
    pub(super) bundle: Option<PathBuf>,
    /// Replace names, paths and addresses in the bundle
    #[arg(long, requires = "bundle")]
    anonymize: bool,
}

/// Writes the bundle, if `args` name a file. The findings are in the bundle, and neither they nor missing nodes are an error.
pub(super) async fn write(context: &Context, args: &BundleArgs) -> Result<(), CliError> {
    let Some(path) = &args.bundle else { return Ok(()) };

    let mut file = sys::AtomicFile::create(path, 0o600)?;
    let options = BundleOptions {
        anonymize: args.anonymize,
    };
    let mut download = Download::start(&context.client, &CreateSupportBundle { options }.to_request()).await?;
    download.copy_to(&mut file).await?;
    file.commit()?;

    let headers = download.headers.get_all(MISSING_NODE_HEADER);
    let missing: Vec<_> = headers
        .iter()
        .map(|name| String::from_utf8_lossy(name.as_bytes()))
        .collect();
    for node in &missing {
        output::warn(format!(
            "node {node} is missing from the bundle; manifest.json has the reason"
        ));
    }

    let name = path.display().to_string();
    let message = format!("Wrote {name}. Review it before you send it.");
    output::print_message(
        context.format,
        &message,
        &json!({ "file": name, "missing_nodes": missing }),
    )
}
