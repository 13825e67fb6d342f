//! The `--folder` flag of `argosy tenant`.

use argosy_api::objects::Object;
use argosy_model::catalog::{StorageFolder, Tenant};
use clap::Args;
use serde_json::Value;

use crate::error::CliError;
use crate::output::format_scalar;
use crate::parse;
use crate::resource::nested::items;
use crate::resource::{CustomFlags, Extension, Fields, ToPatch, put};

/// Adds the flag, and the folders to the list.
pub fn customize(extension: &mut Extension) {
    extension.create = CustomFlags::of::<TenantArgs>();
    extension.set = CustomFlags::of::<TenantArgs>();
    extension.rows = |mut row| {
        let folder = |folder: &Value| {
            [field!(StorageFolder, storage), field!(StorageFolder, path)]
                .map(|field| format_scalar(&folder[field]))
                .join(":")
        };
        row["folders"] = items(&row[field!(Object, spec)][field!(Tenant, folders)])
            .iter()
            .map(folder)
            .collect();
        vec![row]
    };
}

#[derive(Debug, Args)]
struct TenantArgs {
    /// A folder that its accounts and transfers may use, such as files:/finance; can be repeated
    #[arg(long, value_name = "STORAGE:PATH", value_parser = parse::storage_folder)]
    folder: Vec<Value>,
}

impl ToPatch for TenantArgs {
    fn to_patch(self, _label: &str) -> Result<Fields, CliError> {
        let mut fields = Fields::new();
        put(&mut fields, field!(Tenant, folders), parse::list(self.folder));
        Ok(fields)
    }
}
