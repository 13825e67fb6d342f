//! `argosy console`: prints a one-time link that signs in to the admin console.

use argosy_api::limits::LINK_LIFETIME;
use http::Method;
use serde_json::json;

use super::client::endpoint::Endpoint;
use super::error::CliError;
use super::{Context, Program, output};

/// Creates and prints a link with the rights of the caller.
pub async fn run(context: &Context, program: &Program) -> Result<(), CliError> {
    let created = context
        .client
        .send(Method::POST, "/api/v1/whoami/link", &[], None)
        .await?
        .body;
    let link = created["link"].as_str().unwrap_or_default();
    let authority = match context.client.first_endpoint() {
        Some(Endpoint::Server { authority, .. }) => authority.clone(),
        Some(Endpoint::Socket(socket)) => (program.admin_authority)(socket.parent().unwrap_or(socket))?,
        None => return Err(CliError::usage("the profile has no server")),
    };
    let url = argosy_api::console_link_url(&authority, link);
    let message = format!("This link signs in to the console once, within {LINK_LIFETIME}:\n  {url}");
    let document = json!({ "url": url, "expires_at": created["expires_at"] });
    output::print_message(context.format, &message, &document)
}
