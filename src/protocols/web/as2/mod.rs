//! Accepts AS2 messages and receipts. `argosy-as2` handles their content, and this module the client and its session.

mod unfold;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use argosy_as2::{Answer, As2, Incoming as Request, Opened, Spooled};
use argosy_session::{Credential, Principal};
use argosy_util::error::Message;
use argosy_util::task::spawn;
use futures_util::{StreamExt, TryStreamExt};
use http::request::Parts;
use http::uri::Scheme;
use http::{Method, StatusCode, Version, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;

pub use self::unfold::UnfoldingStream;
use crate::auth::{self, LoginError};
use crate::connection::Connection;
use crate::response::{self, Response};

/// The paths of the endpoint.
pub const PATHS: [&str; 2] = ["/as2", "/as2/"];

/// A message must arrive at 4 kB/s on average.
const TIME_PER_BYTE: Duration = Duration::from_micros(250);
/// Time allowed for decrypting and verifying it.
const TIME_TO_VERIFY: Duration = Duration::from_secs(15 * 60);
const NO_ACCOUNT: &str = "the partner has no `as2.receive.account`";

/// Marks a response of the endpoint, which records its refusals itself.
#[derive(Clone)]
struct Handled;

/// Returns whether some partner has AS2 settings. Until then, no service has the endpoint.
pub fn is_in_use(connection: &Connection) -> bool {
    let view = (connection.service.node.views)();
    view.partners_with_as2().next().is_some()
}

/// Handles a request for one of [`PATHS`].
pub async fn handle(connection: &Arc<Connection>, as2: &Arc<As2>, head: &Parts, body: &mut Incoming) -> Response {
    let mut response = match head.method {
        Method::POST => receive(connection, as2, head, body).await,
        // Partners open the URL to see whether they can reach it.
        Method::GET | Method::HEAD => {
            let text = response::full_body("Post AS2 messages to this URL.\n");
            response::uncached(StatusCode::OK, "text/plain", text)
        }
        _ => {
            record_rejection(connection, "the method must be POST");
            response::method_not_allowed("GET, HEAD, POST")
        }
    };
    response.extensions_mut().insert(Handled);
    // Only the first request of a connection can have folded headers.
    if head.version <= Version::HTTP_11 {
        response::set_static_header(&mut response, header::CONNECTION, "close");
    }
    response
}

/// Records the refusal of a request that has not reached `argosy-as2`.
pub fn record_rejection(connection: &Connection, reason: &str) {
    if let Some(as2) = &connection.service.as2 {
        as2.record_anonymous_rejection(
            connection.service.node.ingress(),
            connection.peer,
            b"",
            reason.to_owned(),
        );
    }
}

/// Records the refusal of a request that names an AS2 sender, but has not reached the endpoint.
pub fn record_if_misdirected(connection: &Connection, head: &Parts, response: &Response) {
    if !head.headers.contains_key("as2-from") || response.extensions().get::<Handled>().is_some() {
        return;
    }
    let reason = if !connection.http_settings().as2 {
        format!("`http.as2` is off in service `{}`", connection.service.name)
    } else if !is_in_use(connection) {
        "no partner has AS2 settings".to_owned()
    } else if !PATHS.contains(&head.uri.path()) {
        "the path of the URL must be /as2".to_owned()
    } else {
        format!("the HTTP request was answered with {}", response.status())
    };
    record_rejection(connection, &reason);
}

async fn receive(connection: &Arc<Connection>, as2: &Arc<As2>, head: &Parts, body: &mut Incoming) -> Response {
    let scheme = if connection.is_secure() {
        Scheme::HTTPS
    } else {
        Scheme::HTTP
    };
    let ingress = connection.service.node.ingress();
    let mut request = match as2.identify(&head.headers, &scheme, ingress, connection.peer) {
        Ok(request) => request,
        Err(answer) => return answer.response.map(response::full_body),
    };

    // A receipt needs no login. That of a disabled partner would fail, and lead to a ban.
    let mut challenge = None;
    if request.may_send_files() {
        challenge = log_in(connection, head, &mut request).await;
        admit(connection, &mut request);
    }

    // The sender is known only at the end of its message, which can take longer than a login may.
    let credit = |data: &bytes::Bytes| {
        connection.postpone_login(
            TIME_PER_BYTE * data.len() as u32,
            connection.service.node.timeouts.login,
        )
    };
    let chunks = body
        .into_data_stream()
        .inspect_ok(credit)
        .map_err(io::Error::other)
        .boxed();
    let spooled = as2.read_body(&request, chunks).await;

    connection.postpone_login(TIME_TO_VERIFY, TIME_TO_VERIFY);
    let _busy = connection.mark_busy();

    // The client's disconnecting must neither interrupt the storing nor keep a failure from being counted.
    let task = spawn(process(
        connection.clone(),
        as2.clone(),
        request,
        spooled,
        head.extensions.clone(),
    ));
    let Ok((answer, delay)) = task.await else {
        let detail = Message::hinted("the message cannot be processed now", "send it again later");
        return response::problem(StatusCode::SERVICE_UNAVAILABLE, "unavailable", detail);
    };

    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }

    match challenge {
        Some(challenge) if answer.response.status() == StatusCode::FORBIDDEN => challenge,
        _ => answer.response.map(response::full_body),
    }
}

/// Authenticates the client if the partner must log in. Returns the response that asks for credentials, if they are missing.
async fn log_in(connection: &Arc<Connection>, head: &Parts, request: &mut Request) -> Option<Response> {
    let partner = request.partner().clone();
    let receive = &partner.spec.receive;
    if !receive.require_login {
        return None;
    }
    match auth::authenticate(connection, &head.headers).await {
        Ok(guard) if guard.session().account_id().local_name() == receive.account.as_deref() => request.set_logged_in(),
        Ok(_) => request.forbid_files("the client has logged in as another account"),
        Err(error) => {
            request.forbid_files("the client has not logged in");
            return Some(error.to_response());
        }
    }
    None
}

/// Returns the answer to a request, and how long to delay it. `_slot` keeps the request counted until then.
async fn process(
    connection: Arc<Connection>,
    as2: Arc<As2>,
    request: Request,
    spooled: Result<Spooled, Answer>,
    _slot: http::Extensions,
) -> (Answer, Duration) {
    let is_known_sender = request.is_known_sender();
    let answer = match spooled {
        Ok(body) => open_and_store(&connection, &as2, request, body).await,
        Err(answer) => answer,
    };
    let authenticator = &connection.service.node.authenticator;
    let delay = if !answer.is_failure {
        Duration::ZERO
    } else if is_known_sender {
        authenticator.record_as2_partner_failure(connection.peer.ip())
    } else {
        connection.count_failed_login();
        authenticator.record_as2_failure(connection.peer.ip()).await
    };
    (answer, delay)
}

async fn open_and_store(connection: &Arc<Connection>, as2: &Arc<As2>, request: Request, body: Spooled) -> Answer {
    let partner = request.partner().clone();
    let message = match as2.open(request, body).await {
        Opened::Answered(answer) => return answer,
        Opened::Message(message) => message,
    };

    let Some(account) = &partner.spec.receive.account else {
        return as2.forbid_message(&message, NO_ACCOUNT);
    };
    let Ok(slot) = argosy_util::crypto::random().map(u128::from_le_bytes) else {
        return as2.postpone_message(&message, "failed to generate the ID of a session");
    };

    connection.set_authenticated_as(&format_args!("as2/{}", partner.name), partner.tenant.as_ref());
    let principal = Principal::local(account.name().clone(), Credential::As2(partner.name.clone()));
    let principal = connection
        .certificate
        .iter()
        .fold(principal, Principal::with_client_certificate);
    match auth::start_session(connection, principal, "as2", slot).await {
        Ok(guard) => {
            as2.store(
                &message,
                &connection.vfs.with_protocol("as2").with_immediate_handover(),
                guard.session(),
            )
            .await
        }
        Err(LoginError::Rejected(reason)) => as2.forbid_message(&message, &reason.text),
        Err(LoginError::TooManySessions(reason)) => as2.postpone_message(&message, reason),
    }
}

/// Checks, before the body is read, that the partner's account may be used by this client now.
fn admit(connection: &Connection, request: &mut Request) {
    let node = &connection.service.node;
    if !request.is_known_sender()
        && let Err(error) = node.authenticator.check_as2_stranger(connection.peer.ip())
    {
        return request.forbid_files(error);
    }

    let view = (node.views)();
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
        None => Some(NO_ACCOUNT.to_owned()),
    };

    if let Some(reason) = refusal {
        request.forbid_files(reason);
    }
}
