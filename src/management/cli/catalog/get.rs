//! `argosy get KIND [NAME]`: prints objects in the format that `argosy apply` accepts.

use argosy_model::catalog::Kind;
use argosy_model::ids::Name;
use clap::Args;
use serde_json::json;

use crate::error::CliError;
use crate::output::{self, Format};
use crate::resource::read::{self, ListArgs};
use crate::{Context, Run, parse};

/// Arguments of `argosy get`.
#[derive(Debug, Args)]
pub struct GetArgs {
    #[arg(help = format!("One of: {}", Kind::ALL.map(|kind| kind.as_str()).join(", ")), value_parser = parse::kind)]
    kind: Kind,
    /// Name of the object [default: all objects of the kind]
    name: Option<Name>,
}

impl Run for GetArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let value = match &self.name {
            Some(name) => read::get(context, self.kind, name).await?.json,
            None => json!(read::list_all(context, self.kind, &ListArgs::default()).await?),
        };
        output::print_value(context.format.or(Format::Yaml), &value)
    }
}
