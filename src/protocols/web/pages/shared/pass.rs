//! The cookie with which a browser shows that it has passed the checks of a link, and the forms that confirm a recipient.

use std::sync::Arc;

use argosy_auth::reason::ReasonCode;
use argosy_model::catalog::tables::shares::Share;
use argosy_model::clock::UnixMillis;
use argosy_model::units::TimeSpan;
use argosy_net::sealed;
use argosy_util::http::find_cookie;
use http::request::Parts;
use http::{StatusCode, header};
use serde::{Deserialize, Serialize};

use super::{PREFIX, Refusal, Step, page};
use crate::connection::Connection;
use crate::pages::{field, redirect};
use crate::response::{self, Response};
use crate::uri::Query;

const COOKIE: &str = "argosy-link";
const LIFETIME: TimeSpan = TimeSpan::hours(8);

/// Its holder is a confirmed recipient, if the link is restricted.
#[derive(Serialize, Deserialize)]
pub(super) struct Pass {
    expires_at: UnixMillis,
    pub(super) knows_password: bool,
}

fn unavailable(error: impl std::fmt::Display) -> Refusal {
    Refusal::new(ReasonCode::Unavailable, error)
}

impl Pass {
    fn purpose(share: &Share) -> String {
        format!("share pass/{}", share.id)
    }

    /// Returns the valid pass of a request.
    pub(super) fn of(connection: &Connection, head: &Parts, share: &Share) -> Option<Self> {
        let node = &connection.service.node;
        sealed::open::<Self>(&node.secret, &Self::purpose(share), find_cookie(&head.headers, COOKIE)?)
            .filter(|pass| node.clock.now() < pass.expires_at)
    }

    pub(super) fn new(connection: &Connection) -> Self {
        Self {
            expires_at: connection.service.node.clock.now() + LIFETIME.0,
            knows_password: false,
        }
    }

    /// Sets the cookie for the link with `token`.
    pub(super) fn attach(
        &self,
        connection: &Connection,
        share: &Share,
        token: &str,
        mut response: Response,
    ) -> Result<Response, Refusal> {
        let value = sealed::seal(&connection.service.node.secret, &Self::purpose(share), self).map_err(unavailable)?;
        let secure = if connection.is_secure() { "; Secure" } else { "" };
        response::set_header(
            &mut response,
            header::SET_COOKIE,
            &format!("{COOKIE}={value}; Path={PREFIX}{token}; HttpOnly; SameSite=Lax{secure}"),
        );
        Ok(response)
    }
}

/// Handles the form that asks for a code, and the one that enters it.
pub(super) fn confirm(
    connection: &Connection,
    share: &Arc<Share>,
    token: &str,
    form: &Query,
) -> Result<Response, Refusal> {
    let node = &connection.service.node;
    let purpose = format!("share code/{}", share.id);
    let email = field(form, "email");
    let ticket = field(form, "ticket");

    if !email.is_empty() {
        let challenge = node
            .authenticator
            .challenge_recipient(share, email.trim())
            .ok_or_else(|| unavailable("the cluster key is unavailable"))?;
        let ticket = sealed::seal(&node.secret, &purpose, &challenge).map_err(unavailable)?;
        return Ok(page(connection, StatusCode::OK, Some(share), Step::Code(&ticket), ""));
    }

    let challenge = sealed::open(&node.secret, &purpose, &ticket).ok_or_else(Refusal::unconfirmed)?;
    if node
        .authenticator
        .confirm_recipient(share, challenge, field(form, "code").trim(), connection.peer)
    {
        return Pass::new(connection).attach(connection, share, token, redirect(&format!("{PREFIX}{token}")));
    }

    Refusal::new(ReasonCode::WrongPassword, "the code is wrong or has expired").record(connection, share);
    Ok(page(
        connection,
        StatusCode::FORBIDDEN,
        Some(share),
        Step::Code(&ticket),
        "The code is incorrect or has expired.",
    ))
}
