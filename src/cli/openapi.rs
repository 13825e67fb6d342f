//! `argosy openapi`: prints the OpenAPI description of the admin API.

use super::Context;
use super::error::CliError;
use super::output::{self, Format};

/// Fetches and prints the OpenAPI document.
pub async fn run(context: &Context) -> Result<(), CliError> {
    let document = context.client.get("/api/v1/openapi.json").await?.body;
    let format = match context.format {
        Format::Table => Format::Json,
        format => format,
    };
    output::print_value(format, &document)
}
