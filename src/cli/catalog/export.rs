//! `argosy export`: the whole catalog as a file for `argosy apply`.

use std::io::IsTerminal;
use std::path::PathBuf;

use clap::Args;
use serde_json::json;

use crate::cli::error::CliError;
use crate::cli::output::{self, Format};
use crate::cli::resource::read::{self, ReadArgs};
use crate::cli::{Context, Run, limits, sys};

/// Options of `export`.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// Write it to this file, for you alone, instead of to standard output
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// With password hashes and private host keys, in the open; for owners. Keep the file as you keep a private key
    #[arg(long)]
    with_credentials: bool,
    #[command(flatten)]
    read: ReadArgs,
}

impl Run for ExportArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        if self.with_credentials && self.file.is_none() && std::io::stdout().is_terminal() {
            return Err(CliError::usage(
                "credentials are not written to a terminal; name a --file, or send the output elsewhere",
            ));
        }
        let mut query = self.read.query();
        if self.with_credentials {
            query.push("with_credentials=true".to_owned());
        }
        let mut omitted = Vec::new();
        let mut objects = Vec::new();
        let mut revision = None;
        read::each_page(context, "/api/v1/export", query, limits::PAGE, |page| {
            objects.extend(page["objects"].as_array().cloned().unwrap_or_default());
            omitted.extend(page["omitted"].as_array().cloned().unwrap_or_default());
            // Pages are read one after the other: what is applied must be no older than the first.
            revision = revision.take().or_else(|| page["revision"].as_u64());
            true
        })
        .await?;
        let count = objects.len();
        let whole = json!({ "revision": revision, "objects": objects });
        let format = match context.format {
            Format::Table => Format::Yaml,
            format => format,
        };
        let text = output::written(format, &whole)?;
        match &self.file {
            Some(path) => sys::write_file(path, text.as_bytes(), 0o600)?,
            None => output::emit(&text)?,
        }
        for object in &omitted {
            let word = |field: &str| output::word(&object[field]);
            eprintln!("left out: {} `{}`: {}", word("kind"), word("name"), word("what"));
        }
        eprintln!("{count} objects at revision {}", revision.unwrap_or_default());
        Ok(())
    }
}
