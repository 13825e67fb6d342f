//! `/api/v1/login` and `/api/v1/logout`: start and end the session of an administrator.
//!
//! The client never learns why a sign-in failed. The reason is in the event `admin-login-failed`.

pub mod link;
mod sso;
mod whoami;

use std::net::SocketAddr;
use std::sync::Arc;

use argosy_api::kinds::schema;
use argosy_auth::AuthError;
use argosy_auth::administrators::AdminCredential;
use argosy_auth::reason::Reason;
use argosy_auth::totp::TotpError;
use argosy_events::{Event, ReasonCode};
use argosy_model::catalog::{Actor, AdminRole, AdminSession};
use argosy_model::clock::UnixMillis;
use argosy_node::CommitError;
use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use axum::routing::post;
use http::{HeaderMap, StatusCode};
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

use super::Route;
use crate::changes::propose;
use crate::dto::fields::FieldReader;
use crate::openapi::{OperationDoc, object_schema, type_schema};
use crate::problem::{Problem, ProblemKind};
use crate::request::query;
use crate::security::authn::{self, Caller, Credential, LoginFailure, Origin};
use crate::security::session;
use crate::{AdminApi, limits};

/// Returns the routes for signing in and out, and for the caller's own credentials.
pub fn routes() -> Vec<Route> {
    let summary = "Sign in with `username` and `password`, with a one-time `link`, or with the `grant` and `verifier` of a single sign-on";
    let fields = ["username", "password", "grant", "verifier", "link", "code"];
    let login_doc = OperationDoc::new(summary, session_schema()).body(text_fields(&fields));
    let signed_out = object_schema(&[("signed_out", type_schema("boolean"))]);
    let logout_doc = OperationDoc::new("End the session that is sent as the bearer token", signed_out);
    let mut routes = vec![
        Route::new("POST", "/api/v1/login", post(login), login_doc),
        Route::new("POST", "/api/v1/logout", post(logout), logout_doc),
    ];
    routes.extend(sso::routes().into_iter().chain(whoami::routes()).chain(link::routes()));
    routes
}

fn text_fields(names: &[&str]) -> Value {
    let fields = names.iter().map(|name| ((*name).to_owned(), type_schema("string")));
    schema::object(fields.collect::<Map<_, _>>())
}

fn session_schema() -> Value {
    let mut schema = whoami::caller_schema();
    schema["properties"]["token"] = json!({ "type": "string", "description": "The bearer token of the session." });
    schema
}

async fn read_fields(body: Body) -> Result<FieldReader, Problem> {
    let bytes = query::read_body_up_to(body, limits::MAX_SIGN_IN_BODY_BYTES).await?;
    FieldReader::new(query::parse_json(&bytes)?, "")
}

/// Returns the address of a client that may sign in.
async fn admit(api: &AdminApi, origin: Origin, method: &'static str) -> Result<SocketAddr, Problem> {
    authn::reject_banned(api, origin, method).await?;
    match origin {
        Origin::Remote(peer) => Ok(SocketAddr::new(peer.ip().to_canonical(), peer.port())),
        Origin::Local { .. } => Err(Problem::new(ProblemKind::Invalid, "the local socket has no sessions")),
    }
}

fn rejected() -> Problem {
    let detail = "the sign-in failed; check the name, password and code, or ask an administrator for the reason in the \
                  event `admin-login-failed`";
    Problem::new(ProblemKind::SignInFailed, detail)
}

/// Records why `actor` could not sign in, and returns the error for the client.
fn record_failure(api: &AdminApi, origin: Origin, method: &'static str, actor: &str, error: &AuthError) -> Problem {
    let Reason { code, text, .. } = error.into();
    let failure = LoginFailure::new(method, code, &text).by(&argosy_auth::sanitize_for_log(actor));
    failure.record(api, origin);
    rejected()
}

async fn login(
    State(api): State<Arc<AdminApi>>,
    Extension(origin): Extension<Origin>,
    body: Body,
) -> Result<Response, Problem> {
    let mut fields = read_fields(body).await?;
    if let Some(link) = fields.take("link")? {
        fields.finish()?;
        return propose::run_to_completion(link::sign_in(api, origin, link)).await;
    }
    let code: Option<String> = fields.take("code")?;
    let grant: Option<String> = fields.take("grant")?;
    let method = if grant.is_some() { "sso" } else { "password" };
    let peer = admit(&api, origin, method).await?;
    let (id, actor, credential) = match grant {
        Some(grant) => {
            let Some(grant) = sso::redeem(&api, &grant, &fields.require::<String>("verifier")?) else {
                let reason = "the grant is invalid, has expired or belongs to another verifier";
                let failure = LoginFailure::new(method, ReasonCode::InvalidToken, reason);
                authn::throttle_failure(&api, origin, failure).await?;
                return Err(rejected());
            };
            let actor = grant.identity.id().to_string();
            (grant.session, actor, AdminCredential::SignOn(Box::new(grant.identity)))
        }
        None => {
            let username: String = fields.require("username")?;
            let password = Zeroizing::new(fields.require("password")?);
            let id = argosy_crypto::random().map_err(internal)?;
            (id, username.clone(), AdminCredential::Password { username, password })
        }
    };
    fields.finish()?;
    let task = async move {
        let authenticated = api.authenticator.authenticate_administrator(credential, code, peer);
        let (user, totp) = authenticated.await.map_err(|error| {
            let rejected = record_failure(&api, origin, method, &actor, &error);
            match error {
                AuthError::SecondFactor(TotpError::CodeRequired) => {
                    let detail = "a code is required; send the request again with `code`";
                    Problem::new(ProblemKind::CodeRequired, detail)
                }
                _ => rejected,
            }
        })?;
        let (started_at, lifetime) = (api.node.clock.now(), api.node.view().settings().admin_session_lifetime);
        let session = AdminSession {
            id,
            user,
            totp,
            started_at,
            expires_at: UnixMillis(started_at.0.saturating_add(lifetime.signed_millis())),
        };
        let (caller, body) = start(&api, origin, session)?;
        api.access_log
            .record_sign_in(&api.node.journal, &caller, method, started_at);
        Ok(propose::json_response(StatusCode::OK, &body))
    };
    propose::run_to_completion(task).await
}

/// Returns the caller of a new or changed session, and the response body with its token.
fn start(api: &AdminApi, origin: Origin, session: AdminSession) -> Result<(Caller, Value), Problem> {
    let role = session.role(&api.node.view(), api.node.clock.now());
    let caller = Caller {
        role: role.map_err(|_| session::ended())?,
        actor: Actor::Session(Box::new(session.clone())),
        origin,
    };
    let mut body = whoami::describe(api, &caller);
    body["token"] = session::issue(api, session)?.into();
    Ok((caller, body))
}

/// Revokes a session. This also works for one that is rejected at present but could become valid again.
async fn logout(
    State(api): State<Arc<AdminApi>>,
    Extension(origin): Extension<Origin>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let Credential::Session(token) = authn::parse_bearer(&headers) else {
        return Err(no_session());
    };
    let session = session::open(&api, &token).await;
    let is_open = |session: &AdminSession| api.node.clock.now() < session.expires_at;
    let session = session.filter(is_open).ok_or_else(session::ended)?;
    if !session.is_signed_out(&api.node.view()) {
        let task = async move {
            let result = revoke(&api, &session, origin).await;
            let (actor, role) = (Actor::Session(Box::new(session)), AdminRole::Viewer);
            let request = Caller { actor, role, origin }.audit(&result);
            api.node.journal.record(Event::AdminLogout { request });
            result
        };
        propose::run_to_completion(task).await?;
    }
    Ok(propose::json_response(StatusCode::OK, &json!({ "signed_out": true })))
}

async fn revoke(api: &AdminApi, session: &AdminSession, origin: Origin) -> Result<(), Problem> {
    let allowed = api.node.view().ephemeral.check_sign_out_limit(&session.owner());
    allowed.map_err(|rejection| Problem::from_rejection(&rejection))?;
    let actor = Actor::Session(Box::new(session.clone()));
    let proposal = api.node.propose(session.sign_out()).by(actor, origin.address());
    let committed = proposal.at_lower_bound().commit(limits::PROPOSE_DEADLINE).await;
    committed.map(drop).map_err(commit_problem)
}

fn commit_problem(error: CommitError) -> Problem {
    match error {
        CommitError::Rejected(rejection) => Problem::from_rejection(&rejection),
        CommitError::Propose(error) => Problem::from_propose(&error),
        CommitError::NotApplied(error) => Problem::new(ProblemKind::OutcomeUnknown, error.to_string()),
    }
}

async fn wait_applied(api: &AdminApi, revision: u64) -> Result<(), Problem> {
    let applied = api.node.applied(revision, limits::PROPOSE_DEADLINE).await;
    applied.map_err(|error| Problem::new(ProblemKind::OutcomeUnknown, error.to_string()))
}

fn no_session() -> Problem {
    let detail = "this request needs the token of a session; use `POST /api/v1/login` to get one";
    Problem::new(ProblemKind::Invalid, detail)
}

fn internal(error: impl ToString) -> Problem {
    Problem::new(ProblemKind::Internal, error.to_string())
}
