//! Flags and additional subcommands of `argosy pgp-key`.

use std::path::{Path, PathBuf};

use argosy_api::kinds::pgp_key;
use argosy_api::objects::{Object, PgpKeyStatus};
use argosy_model::catalog::{Kind, PgpKey};
use clap::{Args, Subcommand};
use serde_json::Value;

use super::rotation::{RotateArgs, hide_unused_flag};
use crate::error::CliError;
use crate::resource::{CustomFlags, CustomVerbs, Extension, Fields, NameArg, ToPatch, put, read};
use crate::{Context, Run, input};

/// Adds the flags and verbs of this module.
pub fn customize(extension: &mut Extension) {
    extension.create = CustomFlags::of::<ImportArgs<true>>();
    extension.set = CustomFlags::of::<ImportArgs<false>>();
    extension.verbs = CustomVerbs::of::<PgpKeyCommand>();
    extension.describe = describe;
}

fn describe(fields: &mut Value) {
    fields[field!(PgpKey, public_key)] = Value::from("(see `argosy pgp-key export`)");
    let mut status = fields[field!(Object, status)].take();
    fields["cannot_encrypt"] = status[field!(PgpKeyStatus, encryption_error)].take();
}

/// Flags of `argosy pgp-key create` (`IS_NEW`) and `set`.
#[derive(Debug, Args)]
pub struct ImportArgs<const IS_NEW: bool> {
    /// Import this public key, as written by `gpg --export`
    #[arg(long, value_name = "FILE")]
    public_key_file: Option<PathBuf>,
    /// Import this private key, as written by `gpg --export-secret-keys`
    #[arg(long, value_name = "FILE")]
    private_key_file: Option<PathBuf>,
    /// File containing the passphrase of the private key; `-` reads standard input
    #[arg(long, value_name = "FILE", requires = "private_key_file")]
    passphrase_file: Option<PathBuf>,
}

impl<const IS_NEW: bool> ToPatch for ImportArgs<IS_NEW> {
    const REPLACES: &'static [&'static str] = if IS_NEW {
        &[]
    } else {
        &[
            "tenant",
            "user_id",
            "algorithm",
            "valid_for",
            "private_key",
            "passphrase",
        ]
    };

    fn to_patch(self, _label: &str) -> Result<Fields, CliError> {
        let mut fields = Fields::new();
        for (field, part, file) in [
            (field!(pgp_key::Input, public_key), "public", self.public_key_file),
            (field!(pgp_key::Input, private_key), "private", self.private_key_file),
        ] {
            put(&mut fields, field, file.map(|file| read_key(&file, part)).transpose()?);
        }
        let passphrase = self.passphrase_file.as_deref().map(input::read_secret_file);
        put(&mut fields, field!(pgp_key::Input, passphrase), passphrase.transpose()?);
        Ok(fields)
    }
}

/// Reads a `public` or `private` key, and converts a binary one to ASCII armor.
pub(super) fn read_key(file: &Path, part: &str) -> Result<String, CliError> {
    input::read_pem(file, &format!("PGP {} KEY BLOCK", part.to_uppercase()))
}

/// Additional subcommands of `argosy pgp-key`.
#[derive(Debug, Subcommand)]
pub enum PgpKeyCommand {
    /// Print the public key in ASCII armor, to send it to a partner
    Export(NameArg),
    /// Replace a key of ours that partners have pinned, on a date
    ///
    /// Prepares a new one, and shows who uses the old one and the text to send them. Nothing changes for them until the switch.
    #[command(mut_args(|arg| hide_unused_flag(Kind::PgpKey, arg)))]
    Rotate(Box<RotateArgs>),
}

impl Run for PgpKeyCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let target = match self {
            Self::Export(target) => target,
            Self::Rotate(arguments) => return arguments.run(context, Kind::PgpKey).await,
        };
        let key = read::get(context, Kind::PgpKey, &target.name).await?;
        let public = key.spec[field!(PgpKey, public_key)].as_str().unwrap_or_default();
        context.print(public.trim_end(), &key.json)
    }
}
