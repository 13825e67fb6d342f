//! The forms on the account page that add and delete SSH keys and tokens.
//!
//! `argosy_auth` validates the changes.

use argosy_auth::{NewKey, SelfServiceError};
use argosy_model::catalog::{AuthorizedKey, TokenAccess};
use argosy_model::clock::UnixMillis;
use http::StatusCode;
use zeroize::Zeroizing;

use super::account::{AccountContext, Notice};
use super::{field, redirect};
use crate::account_api::{confirm_password, parse_new_token};
use crate::response::Response;
use crate::uri::Query;

const MILLIS_PER_DAY: i64 = 24 * 3600 * 1000;

/// The expiry choices for a new key, as (days, label).
pub(super) const EXPIRY_OPTIONS: [(&str, &str); 4] = [
    ("30", "30 days"),
    ("90", "90 days"),
    ("365", "1 year"),
    ("", "No expiration"),
];

/// The expiry choices for a new token, which always expires.
pub(super) const TOKEN_EXPIRY_OPTIONS: [(&str, &str); 3] = [EXPIRY_OPTIONS[0], EXPIRY_OPTIONS[1], EXPIRY_OPTIONS[2]];

/// Returns the user-facing label of a token scope.
pub(super) fn scope_label(scope: TokenAccess) -> &'static str {
    match scope {
        TokenAccess::Read => "View and download",
        TokenAccess::Upload => "Upload new files only",
        TokenAccess::All => "Full access",
    }
}

/// Returns the value and label of each scope that a new token can have.
pub(super) fn scope_options() -> Vec<(&'static str, &'static str)> {
    TokenAccess::ALL
        .map(|scope| (scope.as_str(), scope_label(scope)))
        .into()
}

/// Returns the key's comment, or its algorithm if it has no comment.
pub(super) fn key_label(key: &AuthorizedKey) -> &str {
    match &*key.comment {
        "" => key.key.split(' ').next().unwrap_or_default(),
        comment => comment,
    }
}

/// Returns the expiry time selected in the form field `name`, or `None` for no expiry.
fn parse_expiry(form: &Query, name: &str, now: UnixMillis) -> Result<Option<UnixMillis>, SelfServiceError> {
    let value = field(form, name);
    if value.is_empty() {
        return Ok(None);
    }
    let days = value.parse::<u16>();
    let days = days.map_err(|_| SelfServiceError::Invalid("The expiration must be a number of days".into()))?;
    Ok(Some(UnixMillis(now.0.saturating_add(i64::from(days) * MILLIS_PER_DAY))))
}

/// Handles the forms that add or delete a key or token. The request path selects the action.
pub(super) async fn post(context: &AccountContext<'_>, path: &str, form: &Query) -> Response {
    let connection = context.connection;
    let node = &connection.service.node;
    let authenticator = &node.authenticator;
    let session = context.guard.session();
    let id = field(form, "id");
    let now = node.clock.now();

    if !path.ends_with("/delete")
        && let Err(error) = confirm_password(connection, session, Zeroizing::new(field(form, "password"))).await
    {
        return context.render_error(&error, form).await;
    }

    let result = match path {
        "/account/tokens" => return create_token(context, form).await,
        "/account/tokens/delete" => {
            let deleted = authenticator.delete_token(session, &node.name, &id).await;
            deleted.map(|()| "/account?done=token-deleted")
        }
        "/account/keys/delete" => {
            let deleted = authenticator.delete_key(session, &node.name, &id).await;
            deleted.map(|()| "/account?done=key-deleted")
        }
        _ => match parse_expiry(form, "key-expiry", now) {
            Ok(expires_at) => {
                let new = NewKey {
                    line: field(form, "key"),
                    comment: Some(field(form, "comment")),
                    expires_at,
                };
                let added = authenticator.add_key(session, &node.name, new).await;
                added.map(|_| "/account?done=key")
            }
            Err(error) => Err(error),
        },
    };

    match result {
        Ok(location) => redirect(location),
        Err(error) => context.render_error(&error, form).await,
    }
}

/// Creates a token. Renders the page directly instead of redirecting, because the secret is available only in this
/// response.
async fn create_token(context: &AccountContext<'_>, form: &Query) -> Response {
    let node = &context.connection.service.node;

    let scope_name = field(form, "scope");
    let scope = TokenAccess::ALL.into_iter().find(|scope| scope.as_str() == scope_name);
    let new = parse_expiry(form, "token-expiry", node.clock.now()).and_then(|expires_at| {
        let scope = scope.ok_or_else(|| SelfServiceError::Invalid("Select the token’s permissions".into()))?;
        parse_new_token(&field(form, "token"), scope, &field(form, "folder"), expires_at)
    });

    let new = match new {
        Ok(new) => new,
        Err(error) => return context.render_error(&error, form).await,
    };

    let name = new.name.clone();
    match node
        .authenticator
        .create_token(context.guard.session(), &node.name, new)
        .await
    {
        Ok(secret) => {
            let notice = Notice::NewToken {
                token: &name,
                secret: &secret,
            };
            context.render_page(StatusCode::OK, notice, &Query::default()).await
        }
        Err(error) => context.render_error(&error, form).await,
    }
}
