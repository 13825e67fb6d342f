//! Accepts AS2 messages and receipts. `argosy-as2` handles their content, and this module the client and its session.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use argosy_as2::{As2, Incoming as Request, Opened};
use argosy_session::{Credential, Principal};
use futures_util::{StreamExt, TryStreamExt};
use http::request::Parts;
use http::{Method, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;

use crate::auth::{self, LoginError};
use crate::connection::Connection;
use crate::response::{self, Response};

/// The paths of the endpoint.
pub const PATHS: [&str; 2] = ["/as2", "/as2/"];

/// A message must arrive at 4 kB/s on average.
const TIME_PER_BYTE: Duration = Duration::from_micros(250);
/// Time allowed for decrypting and verifying it.
const TIME_TO_VERIFY: Duration = Duration::from_secs(15 * 60);

/// Handles a request for one of [`PATHS`].
pub async fn handle(connection: &Arc<Connection>, as2: &Arc<As2>, head: &Parts, body: &mut Incoming) -> Response {
    match head.method {
        Method::POST => {}
        // Partners open the URL to see whether they can reach it.
        Method::GET | Method::HEAD => {
            return response::uncached(
                StatusCode::OK,
                "text/plain",
                response::full_body("Post AS2 messages to this URL.\n"),
            );
        }
        _ => return response::method_not_allowed("GET, HEAD, POST"),
    }
    let mut request = match as2.identify(&head.headers, connection.peer) {
        Ok(request) => request,
        Err(response) => return response.map(response::full_body),
    };
    let (partner, receive) = (request.partner().name.clone(), request.partner().spec.receive.clone());
    let mut challenge = None;
    if receive.require_login {
        match auth::authenticate(connection, &head.headers).await {
            Ok(guard) if guard.session().account_id().local_name() == receive.account.as_deref() => {}
            Ok(_) => request.forbid_files("the client has logged in as another account"),
            Err(error) => {
                request.forbid_files("the client has not logged in");
                challenge = Some(error.to_response());
            }
        }
    }
    admit(connection, &mut request);
    // The sender is known only at the end of its message, which can take longer than a login may.
    let credit = |data: &bytes::Bytes| {
        connection.postpone_login(
            TIME_PER_BYTE * data.len() as u32,
            connection.settings.spec.login_grace.0,
        )
    };
    let chunks = body
        .into_data_stream()
        .inspect_ok(credit)
        .map_err(io::Error::other)
        .boxed();
    let start_work = || {
        connection.postpone_login(TIME_TO_VERIFY, TIME_TO_VERIFY);
        connection.mark_busy()
    };
    let message = match as2.open(request, chunks, start_work).await {
        Opened::Answered(response) => {
            return challenge
                .filter(|_| response.status() == StatusCode::FORBIDDEN)
                .unwrap_or_else(|| response.map(response::full_body));
        }
        Opened::Message(message) => message,
    };
    connection.set_authenticated_as(&format_args!("as2/{partner}"));
    let (_busy, connection, as2) = (connection.mark_busy(), connection.clone(), as2.clone());
    // The client's disconnecting must not interrupt this.
    let stored = argosy_util::task::spawn(async move {
        let principal = Principal::local(receive.account?.name().clone(), Credential::As2(partner));
        let principal = connection
            .certificate
            .iter()
            .fold(principal, Principal::with_client_certificate);
        let slot = u128::from_le_bytes(argosy_util::crypto::random().ok()?);
        match auth::start_session(&connection, principal, "as2", slot).await {
            Ok(guard) => Some(
                as2.store(&message, &connection.vfs.with_protocol("as2"), guard.session())
                    .await,
            ),
            Err(LoginError::Rejected(reason)) => Some(as2.forbid_message(&message, &reason.text)),
            Err(LoginError::TooManySessions(_)) => None,
        }
    });
    match stored.await {
        Ok(Some(response)) => response.map(response::full_body),
        _ => response::problem(
            StatusCode::SERVICE_UNAVAILABLE,
            "unavailable",
            "the message cannot be processed now; send it again later",
        ),
    }
}

/// Checks, before the body is read, that the partner's account may be used by this client now.
fn admit(connection: &Connection, request: &mut Request) {
    let (node, view) = (&connection.service.node, (connection.service.node.views)());
    let account = request
        .partner()
        .spec
        .receive
        .account
        .as_ref()
        .and_then(|name| view.accounts.get(name.name()));
    let refusal = match account {
        Some(account) => node
            .authenticator
            .check_login(&view, &account, &connection.settings, Some(connection.peer.ip()))
            .refusal
            .map(|error| error.to_string()),
        None => Some("the partner has no `receive.account`".to_owned()),
    };
    if let Some(reason) = refusal {
        request.forbid_files(reason);
    }
}
