//! The `--reason` flag of `argosy ban`.

use clap::Args;

use crate::error::CliError;
use crate::resource::{Fields, ToPatch, put};

/// Has the ID of the global flag, so that the ban and the history get the same reason.
#[derive(Debug, Args)]
pub struct BanArgs {
    /// Free-form reason
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

impl ToPatch for BanArgs {
    fn to_patch(self, _label: &str) -> Result<Fields, CliError> {
        let mut fields = Fields::new();
        put(&mut fields, "reason", self.reason);
        Ok(fields)
    }
}
