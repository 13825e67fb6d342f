//! The pages that request a password reset link, and that use such a link or an invitation.
//!
//! `argosy_auth::links` makes every decision. A GET only shows the form, because mail scanners open links.

use argosy_auth::SelfServiceError;
use argosy_auth::links::{Link, LinkClient, LinkInput};
use argosy_model::catalog::inherit;
use argosy_model::endpoints::{self, Endpoint};
use argosy_util::address::client_network;
use askama::Template;
use http::StatusCode;
use http::request::Parts;
use hyper::body::Incoming;
use zeroize::Zeroizing;

use super::html::{Layout, display_name, render};
use super::{field, message_page, read_form, requested_host};
use crate::account_api;
use crate::connection::Connection;
use crate::response::{ErrorResponse, Response};
use crate::uri::Query;
use crate::web_session::is_safe_method;

#[derive(Template)]
#[template(path = "forgot_password.html")]
struct ForgotPasswordPage<'a> {
    layout: Layout<'a>,
    is_requested: bool,
}

#[derive(Template)]
#[template(path = "set_credentials.html")]
struct SetCredentialsPage<'a> {
    layout: Layout<'a>,
    link: &'a Link,
    token: &'a str,
    /// Who has sent the invitation.
    sender: String,
    password_rules: String,
    key: &'a str,
    error: Option<String>,
}

#[derive(Template)]
#[template(path = "credentials_set.html")]
struct CredentialsSetPage<'a> {
    layout: Layout<'a>,
    link: &'a Link,
    has_password: bool,
    /// What has ended with the old password, if there was one.
    effects: Option<String>,
    endpoints: Vec<Endpoint>,
}

/// Returns whether the settings allow password resets.
pub(super) fn offers_reset(connection: &Connection) -> bool {
    (connection.service.node.views)().settings().mail.password_reset
}

fn client(connection: &Connection) -> LinkClient {
    LinkClient {
        service: connection.service.name.clone(),
        peer: connection.peer,
        protocol: connection.protocol(),
    }
}

/// Returns the query of a GET or the form of a POST.
async fn read_fields(connection: &Connection, head: &Parts, body: &mut Incoming) -> Result<Query, ErrorResponse> {
    if is_safe_method(&head.method) {
        return Ok(Query::parse(head.uri.query()).unwrap_or_default());
    }
    let _read_limit = connection.limit_buffering();
    read_form(connection, body).await
}

/// Handles `/forgot-password`. The response is the same for every name.
pub(super) async fn request_reset(connection: &Connection, head: &Parts, body: &mut Incoming) -> Response {
    let fields = match read_fields(connection, head, body).await {
        Ok(fields) => fields,
        Err(response) => return *response,
    };
    let authenticator = &connection.service.node.authenticator;
    let is_requested = !is_safe_method(&head.method);
    let name = field(&fields, "name");
    let network = client_network(connection.peer.ip()).addr();
    if is_requested && !authenticator.request_password_reset(name.trim().to_owned(), client(connection), network) {
        let text = "Too many links were requested from your network. Try again in an hour.";
        return message_page(connection, StatusCode::TOO_MANY_REQUESTS, "Too many requests", text);
    }
    let layout = Layout::new(connection, None);
    render(&ForgotPasswordPage { layout, is_requested }, StatusCode::OK)
}

/// Handles the page that a link opens, and its form.
pub(super) async fn set_credentials(connection: &Connection, head: &Parts, body: &mut Incoming) -> Response {
    let fields = match read_fields(connection, head, body).await {
        Ok(fields) => fields,
        Err(response) => return *response,
    };

    let _busy = connection.mark_busy();
    let node = &connection.service.node;
    let client = client(connection);
    let token = field(&fields, "token");

    // A link must not propose a key, which would be saved together with the password.
    let key = if is_safe_method(&head.method) {
        String::new()
    } else {
        field(&fields, "key")
    };

    let Some(link) = node.authenticator.open_link(&token, &client) else {
        let text = "It has expired or has already been used. Ask for a new one.";
        return message_page(connection, StatusCode::NOT_FOUND, "This link no longer works", text);
    };

    let form = |status, error| {
        let page = SetCredentialsPage {
            layout: Layout::new(connection, None),
            link: &link,
            token: &token,
            password_rules: inherit::password_rules(&(node.views)(), &link.account.spec).describe(),
            sender: (node.views)().settings().introduce(
                link.account
                    .spec
                    .invitation
                    .as_ref()
                    .map_or("", |invitation| &invitation.sender),
            ),
            // A private key that was pasted by mistake is not sent back.
            key: if key.contains("PRIVATE KEY") || key.contains("PuTTY-User-Key") {
                ""
            } else {
                &key
            },
            error,
        };
        render(&page, status)
    };

    if is_safe_method(&head.method) {
        return form(StatusCode::OK, None);
    }

    let input = LinkInput {
        password: Zeroizing::new(field(&fields, "new")),
        key: key.clone(),
        code: Zeroizing::new(field(&fields, "code")),
    };
    let has_password = !input.password.is_empty();
    let result = if *input.password == field(&fields, "confirmation") {
        node.authenticator.use_link(&link, input, &client).await
    } else {
        Err(SelfServiceError::Invalid("The passwords don’t match".into()))
    };

    let effects = match result {
        Ok(effects) => effects,
        Err(error) => return form(account_api::error_status(&error).0, Some(format!("{error}."))),
    };

    let view = (node.views)();
    let groups = inherit::group_names(&view, Some(link.account.clone()));
    let page = CredentialsSetPage {
        layout: Layout::new(connection, None),
        link: &link,
        has_password,
        effects,
        endpoints: endpoints::for_account(&view, &link.account.name, &groups, &requested_host(head)),
    };
    render(&page, StatusCode::OK)
}
