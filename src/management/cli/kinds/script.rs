//! Flags of `argosy script create` and `set`.

use std::path::PathBuf;

use clap::Args;

use crate::error::CliError;
use crate::input;
use crate::resource::{Fields, ToPatch, put};

/// Flags of `argosy script create` (`REQUIRED`) and `set`.
#[derive(Debug, Args)]
pub struct ScriptArgs<const REQUIRED: bool> {
    /// File containing the script; a first line such as `#!/usr/bin/python3` selects the interpreter, by default /bin/sh
    #[arg(long, value_name = "FILE", required = REQUIRED)]
    source_file: Option<PathBuf>,
}

impl<const REQUIRED: bool> ToPatch for ScriptArgs<REQUIRED> {
    const REPLACES: &'static [&'static str] = &["source"];

    fn to_patch(self, _label: &str) -> Result<Fields, CliError> {
        let source = self.source_file.as_deref().map(input::read_text).transpose()?;
        let mut fields = Fields::new();
        put(&mut fields, "source", source);
        Ok(fields)
    }
}
