//! `argosy console`: prints a one-time link that signs in to the admin console.

use argosy_api::limits::LINK_LIFETIME;
use argosy_api::login::CreateLink;
use serde_json::json;

use crate::client::endpoint::Endpoint;
use crate::error::CliError;
use crate::{Context, Program};

/// Creates and prints a link with the rights of the caller.
pub async fn run(context: &Context, program: &Program) -> Result<(), CliError> {
    let created = context.call(CreateLink {}).await?;
    let authority = match context.client.last_endpoint() {
        Some(Endpoint::Server { authority, .. }) => authority.clone(),
        Some(Endpoint::Socket(socket)) => (program.admin_authority)(socket.parent().unwrap_or(socket))?,
        None => return Err(CliError::usage("the profile has no server")),
    };
    let url = argosy_api::console_link_url(&authority, &created.link);
    let message = format!("This link signs in to the console once, within {LINK_LIFETIME}:\n  {url}");
    let document = json!({ "url": url, "expires_at": created.expires_at });
    context.print(&message, &document)
}
