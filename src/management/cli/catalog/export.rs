//! `argosy export`: writes the catalog as a file for `argosy apply`.

use std::io::IsTerminal;
use std::path::PathBuf;

use argosy_api::changes::{Export, ExportOptions};
use clap::Args;
use serde_json::json;

use crate::error::CliError;
use crate::output::{self, Format, one_line};
use crate::resource::read::ReadArgs;
use crate::{Context, Run, sys};

/// Arguments of `argosy export`.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// Write to this file (mode 0600) instead of standard output
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Include password hashes, TOTP secrets and private host keys (owners only); protect the file like a private key
    #[arg(long)]
    with_credentials: bool,
    #[command(flatten)]
    read: ReadArgs,
}

impl Run for ExportArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        if self.with_credentials && self.file.is_none() && std::io::stdout().is_terminal() {
            return Err(CliError::usage("cannot write credentials to a terminal")
                .with_hint("use --file or redirect the output"));
        }
        let with_credentials = self.with_credentials;
        let export = |page| Export {
            read: self.read.options(),
            page,
            options: ExportOptions { with_credentials },
        };
        // Pages are read sequentially, so every object is at least as recent as the first page's revision.
        let export = context.client.list(export).await?;
        let document = json!({ "revision": export.revision, "objects": export.objects });
        let text = output::render(context.format.or(Format::Yaml), &document)?;
        match &self.file {
            Some(path) => sys::write_file(path, text.as_bytes(), 0o600)?,
            None => output::emit(&text)?,
        }
        for item in &export.omitted {
            eprintln!(
                "omitted: {} `{}`: {}",
                item.kind,
                item.name,
                one_line(&item.description)
            );
        }
        eprintln!(
            "exported {} objects at revision {}",
            export.objects.len(),
            export.revision
        );
        Ok(())
    }
}
