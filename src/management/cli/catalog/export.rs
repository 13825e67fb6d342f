//! `argosy export`: writes the catalog, or a part of it, as a file for `argosy apply`.

use std::io::IsTerminal;
use std::path::PathBuf;

use argosy_api::changes::{Export, ExportOptions};
use argosy_model::catalog::{Kind, MIN_BACKUP_PASSPHRASE_CHARS};
use argosy_model::ids::Name;
use argosy_util::text::plural;
use clap::Args;

use crate::error::CliError;
use crate::output::{self, Format, one_line};
use crate::resource::read::ReadArgs;
use crate::{Context, Run, input, parse, sys};

/// Arguments of `argosy export`.
#[derive(Debug, Args)]
pub struct ExportArgs {
    #[arg(help = format!("Only the objects of this kind: {}", exported_kinds()), value_parser = parse::kind)]
    kind: Option<Kind>,
    /// Only the object with this name
    name: Option<Name>,
    /// Only this partner and the objects that belong to it, for another cluster
    #[arg(long, value_name = "NAME", conflicts_with = "kind")]
    partner: Option<Name>,
    /// Write to this file (mode 0600) instead of standard output
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Include password hashes, TOTP secrets and private host keys (owners only), and encrypt the export with a passphrase
    #[arg(long)]
    with_credentials: bool,
    /// Read that passphrase from this file, or from standard input for `-`, instead of prompting for it
    #[arg(long, value_name = "FILE", requires = "with_credentials")]
    passphrase_file: Option<PathBuf>,
    /// Write the credentials in plain text; protect the output like a private key
    #[arg(long, requires = "with_credentials", conflicts_with = "passphrase_file")]
    unencrypted: bool,
    #[command(flatten)]
    read: ReadArgs,
}

fn exported_kinds() -> String {
    let kinds = Kind::ALL.into_iter().filter(|kind| kind.metadata().is_declarative);
    Vec::from_iter(kinds.map(Kind::as_str)).join(", ")
}

impl Run for ExportArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        if self.with_credentials && self.file.is_none() && std::io::stdout().is_terminal() {
            return Err(CliError::usage("cannot write credentials to a terminal")
                .with_hint("use --file or redirect the output"));
        }

        let with_credentials = self.with_credentials;
        let read = || input::read_passphrase(self.passphrase_file.as_deref(), "--passphrase-file", "the export", true);
        let passphrase = (with_credentials && !self.unencrypted).then(read).transpose()?;
        if passphrase
            .as_ref()
            .is_some_and(|text| text.chars().count() < MIN_BACKUP_PASSPHRASE_CHARS)
        {
            return Err(CliError::usage(format!(
                "the passphrase must have at least {MIN_BACKUP_PASSPHRASE_CHARS} characters"
            )));
        }

        let export = |page| Export {
            read: self.read.options(),
            page,
            options: ExportOptions {
                with_credentials,
                kind: self.kind,
                name: self.name.clone(),
                partner: self.partner.clone(),
            },
        };
        // Pages are read sequentially, so every object is at least as recent as the first page's revision.
        let export = context.client.list(export).await?;

        let format = context.format.or(Format::Yaml);
        let mut text = output::render(format, &export.document())?;
        if let Some(partner) = &self.partner
            && matches!(format, Format::Yaml)
        {
            text.insert_str(0, &export.header(std::slice::from_ref(partner)));
        }
        if let Some(passphrase) = passphrase {
            text = argosy_crypto::passphrase::encrypt(&text, &passphrase)
                .ok_or_else(|| CliError::failed("failed to encrypt the export"))?;
        }

        match &self.file {
            Some(path) => sys::write_file(path, text.as_bytes(), 0o600)?,
            None => output::emit(&text)?,
        }

        for item in &export.requires {
            eprintln!("required: {}", one_line(&item.to_string()));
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
            "exported {} at revision {}",
            plural(export.objects.len() as u64, "object"),
            export.revision
        );
        Ok(())
    }
}
