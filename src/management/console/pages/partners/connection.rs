//! The connection sheet of one account, with the password or invitation that it has just been given.

use argosy_api::Problem;
use argosy_api::accounts::{CreateInvitation, Endpoints, InvitationOptions, ListEndpoints, NewInvitation};
use argosy_model::catalog::{Account, GrantScope, Operations, SETTINGS_NAME, Settings};
use argosy_model::endpoints::{Endpoint, Fingerprint};
use http::uri::Authority;

use crate::pages::accounts::account_url;
use crate::prelude::*;

/// Returns the routes.
pub fn routes() -> Router {
    Router::new().route("/console/accounts/{name}/connection", get(connection))
}

/// Returns the settings object.
pub async fn settings(ctx: &Context) -> Result<Typed<Settings>> {
    ctx.read(SETTINGS_NAME).await
}

/// Returns the name or address by which the browser reached this node.
pub fn browser_host(ctx: &Context) -> String {
    let authority = ctx.host().parse::<Authority>();
    authority.map_or_else(
        |_| String::new(),
        |authority| authority.host().trim_matches(['[', ']']).to_owned(),
    )
}

/// Returns a random password for `account` that satisfies the policy in `settings`.
pub fn generate_password(settings: &Settings, account: &str) -> Result<String> {
    Ok(argosy_api::onboarding::generate_password(&settings.passwords, &[account]).map_err(Problem::internal)?)
}

/// Invites the owner of an account to choose a password.
pub async fn invite(ctx: &Context, name: &str) -> Result<NewInvitation> {
    let options = InvitationOptions {
        sender: ctx.form.trimmed("sender"),
        message: ctx.form.trimmed("message"),
        ..Default::default()
    };
    let name = name.parse()?;
    let write = Default::default();
    Ok(ctx.call(CreateInvitation { name, write, options }).await?.details)
}

/// What a connection sheet shows only once, right after a change.
#[derive(Default)]
pub struct Handover {
    /// What was done.
    pub result: String,
    /// The steps that failed.
    pub problems: Vec<String>,
    /// The account that the password or the invitation is for, if the page shows several.
    pub account: Option<String>,
    /// The generated password.
    pub password: Option<String>,
    /// The response to [`invite`].
    pub invitation: Option<NewInvitation>,
}

#[derive(Template)]
#[template(path = "partners/connection.html")]
struct ConnectionPage<'a> {
    ctx: &'a Context,
    name: &'a str,
    account: Option<Typed<Account>>,
    addresses: Option<Endpoints>,
    handover: Handover,
}

impl ConnectionPage<'_> {
    fn endpoints(&self) -> &[Endpoint] {
        self.addresses.as_ref().map_or(&[], |addresses| &addresses.endpoints)
    }

    /// Returns the sheet for pasting into a message, without any secret.
    fn plain_text(&self) -> String {
        let mut lines = vec![format!("User name: {}", self.name)];
        for endpoint in self.endpoints() {
            lines.push(format!("\n{}: {}", endpoint.protocol, endpoint.url));
            let line = |fingerprint: &Fingerprint| format!("  {}: {}", fingerprint.label, fingerprint.value);
            lines.extend(endpoint.fingerprints.iter().map(line));
        }
        lines.join("\n")
    }
}

async fn connection(ctx: Context, Path(name): Path<String>) -> Result {
    hand_over(&ctx, &name, Handover::default()).await
}

/// Renders the connection sheet of an account. If a script sent the request, the sheet replaces the whole page.
pub async fn hand_over(ctx: &Context, name: &str, mut handover: Handover) -> Result {
    let endpoints = ListEndpoints {
        name: name.parse()?,
        query: super::sheet::host_query(ctx),
    };
    let (account, addresses) = match tokio::try_join!(ctx.read(name), ctx.call(endpoints)) {
        Err(error) if !handover.result.is_empty() => {
            handover
                .problems
                .push(format!("The addresses are unavailable: {error}"));
            (None, None)
        }
        read => Some(read?).unzip(),
    };

    let page = render(&ConnectionPage {
        ctx,
        name,
        account,
        addresses,
        handover,
    })?;

    let location = format!("{}/connection", account_url(name));
    let headers = [("argosy-replace", "#main"), ("argosy-location", location.as_str())];
    Ok((ctx.is_script().then_some(headers), page).into_response())
}
