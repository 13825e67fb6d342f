//! `argosy openapi`: prints the OpenAPI description of the admin API.

use argosy_api::status::GetOpenApi;

use crate::Context;
use crate::error::CliError;
use crate::output::{self, Format};

/// Fetches and prints the OpenAPI document.
pub async fn run(context: &Context) -> Result<(), CliError> {
    output::print_value(
        context.format.or(Format::Json),
        &context.call(GetOpenApi {}).await?.value,
    )
}
