//! `/api/v1/whoami`: describes the caller, and changes the caller's own password and second factor.
//!
//! Either change ends all of the administrator's sessions, so the response has a new token with the same expiry.

use std::sync::Arc;

use argosy_auth::password_policy;
use argosy_auth::totp::{TotpError, TotpSecret, TotpUser};
use argosy_model::catalog::{Actor, AdminSession, AdminUser, Administrator, Transaction};
use argosy_net::sealed;
use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use http::StatusCode;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::{admit, internal, no_session, read_fields, session_schema, start, text_fields};
use crate::AdminApi;
use crate::changes::propose;
use crate::limits::{ENROLLMENT_WINDOW, MAX_PASSWORD_BYTES, MIN_PASSWORD_BYTES};
use crate::openapi::{OperationDoc, array_schema, object_schema, type_schema};
use crate::problem::{Problem, ProblemKind};
use crate::routes::Route;
use crate::security::authn::Caller;
use crate::security::session;

const ENROLLMENT_PURPOSE: &str = "administrator enrollment";

pub(super) fn routes() -> Vec<Route> {
    let whoami_doc = OperationDoc::new("Describe the caller", caller_schema());
    let password_doc = OperationDoc::new("Change the signed-in administrator's password", session_schema())
        .body(text_fields(&["password", "new_password"]));
    let offer = text_fields(&["secret", "uri", "enrollment"]);
    let offer_doc = OperationDoc::new("Generate a secret for the signed-in administrator's app", offer);
    let mut enrolled = session_schema();
    enrolled["properties"]["recovery_codes"] = array_schema(type_schema("string"));
    let confirm_doc = OperationDoc::new("Enroll the generated secret, given a code from the app", enrolled)
        .body(text_fields(&["enrollment", "code", "password", "current_code"]));
    vec![
        Route::new("GET", "/api/v1/whoami", get(whoami), whoami_doc),
        Route::new("POST", "/api/v1/whoami/password", post(change_password), password_doc),
        Route::new("POST", "/api/v1/whoami/totp", post(offer_secret), offer_doc),
        Route::new("POST", "/api/v1/whoami/totp/confirm", post(enroll), confirm_doc),
    ]
}

pub(super) fn caller_schema() -> Value {
    let credentials = ["session", "token", "socket"];
    object_schema(&[
        ("actor", type_schema("string")),
        ("role", type_schema("string")),
        ("credential", json!({ "type": "string", "enum": credentials })),
        (
            "expires_at",
            json!({ "type": ["string", "null"], "format": "date-time" }),
        ),
        ("must_enroll_totp", type_schema("boolean")),
        (
            "source",
            json!({ "type": ["string", "null"], "enum": ["local", "provider", "link", null] }),
        ),
        ("has_password", type_schema("boolean")),
        ("has_totp", type_schema("boolean")),
        ("node", type_schema("string")),
        ("quorum", type_schema("boolean")),
    ])
}

pub(super) fn describe(api: &AdminApi, caller: &Caller) -> Value {
    let (view, session) = (api.node.view(), session_of(caller).ok());
    let source = session.as_ref().map(|session| match session.user {
        AdminUser::Local { .. } => "local",
        AdminUser::External(_) => "provider",
        AdminUser::Link { .. } => "link",
    });
    json!({
        "actor": caller.to_string(),
        "role": caller.role,
        "credential": caller.credential_type(),
        "expires_at": caller.expires_at(&view),
        "must_enroll_totp": caller.must_enroll(&view),
        "source": source,
        "has_password": session.as_ref().is_some_and(|session| session.user.has_password(&view)),
        "has_totp": session.is_some_and(|session| session.totp.is_some()),
        "node": api.node.name,
        "quorum": api.node.status().quorum,
    })
}

async fn whoami(State(api): State<Arc<AdminApi>>, Extension(caller): Extension<Caller>) -> Response {
    propose::json_response(StatusCode::OK, &describe(&api, &caller))
}

fn session_of(caller: &Caller) -> Result<AdminSession, Problem> {
    match &caller.actor {
        Actor::Session(session) => Ok(AdminSession::clone(session)),
        _ => Err(no_session()),
    }
}

/// Returns the caller's session, unless it comes from a link and so has no password or second factor to change.
fn personal_session(caller: &Caller) -> Result<AdminSession, Problem> {
    let session = session_of(caller)?;
    if session.user.is_link() {
        let detail = "this session comes from a one-time link; sign in with a password or by single sign-on";
        return Err(Problem::new(ProblemKind::Invalid, detail));
    }
    Ok(session)
}

async fn change_password(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    body: Body,
) -> Result<Response, Problem> {
    let session = personal_session(&caller)?;
    let AdminUser::Local { name, .. } = session.user.clone() else {
        let detail = "an identity provider manages this password; use the provider to change it";
        return Err(Problem::new(ProblemKind::Invalid, detail));
    };
    let mut fields = read_fields(body).await?;
    let old = Zeroizing::new(fields.require::<String>("password")?);
    let new = Zeroizing::new(fields.require::<String>("new_password")?);
    fields.finish()?;
    if !(MIN_PASSWORD_BYTES..=MAX_PASSWORD_BYTES).contains(&new.len())
        || password_policy::contains_name(&new, name.as_str())
    {
        let rule = format!("must have {MIN_PASSWORD_BYTES} to {MAX_PASSWORD_BYTES} bytes and not contain your name");
        return Err(Problem::invalid("new_password", rule));
    }
    let peer = admit(&api, caller.origin, "password").await?;
    let hashed = api.authenticator.hash_administrator_password(&name, old, &new, peer);
    let hash = hashed.await.map_err(|error| {
        super::record_failure(&api, caller.origin, "password", name.as_str(), &error);
        Problem::invalid("password", "was not accepted as the current password")
    })?;
    // The session is bound to the administrator's revision, so the catalog rejects this after a concurrent change.
    let current = api.node.view().administrators.get(&name).cloned();
    let spec = Administrator {
        password: Some(hash),
        ..current.ok_or_else(session::ended)?.spec.clone()
    };
    let transaction = Transaction {
        puts: vec![(name.clone(), spec.into())],
        ..Transaction::default()
    };
    let revision = propose::commit(&api, &caller, transaction).await?;
    super::wait_applied(&api, revision).await?;
    let user = AdminUser::Local { name, revision };
    let (_, body) = start(&api, caller.origin, AdminSession { user, ..session })?;
    Ok(propose::json_response(StatusCode::OK, &body))
}

/// Returns the caller's session if it is recent, so that a session that is stolen later cannot replace the factor.
fn recent_session(api: &AdminApi, caller: &Caller) -> Result<AdminSession, Problem> {
    let session = personal_session(caller)?;
    if api.node.clock.now().0.saturating_sub(session.started_at.0) > ENROLLMENT_WINDOW.signed_millis() {
        let detail = format!("a second factor can be enrolled only within {ENROLLMENT_WINDOW} of signing in");
        return Err(Problem::new(ProblemKind::Forbidden, detail));
    }
    Ok(session)
}

async fn offer_secret(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
) -> Result<Response, Problem> {
    let session = recent_session(&api, &caller)?;
    let secret = TotpSecret::generate().map_err(internal)?;
    let body = json!({
        "secret": *secret.to_base32(),
        "uri": *secret.uri(&session.user.totp_owner()),
        "enrollment": session::seal(&api, ENROLLMENT_PURPOSE, &(session.id, &secret))?,
    });
    Ok(propose::json_response(StatusCode::OK, &body))
}

async fn enroll(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    body: Body,
) -> Result<Response, Problem> {
    let session = recent_session(&api, &caller)?;
    let mut fields = read_fields(body).await?;
    let (enrollment, code): (String, String) = (fields.require("enrollment")?, fields.require("code")?);
    let password = session
        .user
        .has_password(&api.node.view())
        .then(|| fields.require::<String>("password"));
    let password = Zeroizing::new(password.transpose()?.unwrap_or_default());
    let current_code = session.totp.map(|_| fields.require("current_code")).transpose()?;
    fields.finish()?;
    let offer = sealed::open::<([u8; 16], TotpSecret)>(&api.secret, ENROLLMENT_PURPOSE, &enrollment);
    let offer = offer.filter(|(id, _)| *id == session.id);
    let (_, secret) = offer.ok_or_else(|| Problem::invalid("enrollment", "was not generated for this session"))?;
    let peer = admit(&api, caller.origin, "session").await?;
    // The node commits the enrollment in its own name, so the catalog does not authorize the session again.
    let linearized = api.node.linearize(crate::limits::READ_DEADLINE).await;
    linearized.map_err(|_| to_problem(TotpError::NoQuorum))?;
    let role = session.role(&api.node.view(), api.node.clock.now());
    role.map_err(|_| session::ended())?;
    let verified = api
        .authenticator
        .reauthenticate_administrator(&session.user, password, current_code, peer);
    verified.await.map_err(|error| {
        super::record_failure(&api, caller.origin, "session", &caller.to_string(), &error);
        let detail = "the password or the current code was not accepted; each code works once, so wait for the next";
        Problem::new(ProblemKind::Invalid, detail)
    })?;
    let factors = api.authenticator.second_factors();
    let user = TotpUser::from(&session.user);
    let codes = factors.replace(&user, session.totp, &secret, &code, peer).await;
    let codes = codes.map_err(to_problem)?;
    let totp = Some(secret.id());
    let (_, mut body) = start(&api, caller.origin, AdminSession { totp, ..session })?;
    body["recovery_codes"] = json!(*codes.0);
    Ok(propose::json_response(StatusCode::OK, &body))
}

fn to_problem(error: TotpError) -> Problem {
    match error {
        TotpError::WrongCode => Problem::invalid("code", "is wrong; check the key and the clock of the app"),
        TotpError::NoQuorum | TotpError::Unavailable(_) => Problem::new(ProblemKind::Unavailable, error.to_string()),
        _ => Problem::new(ProblemKind::Invalid, error.to_string()),
    }
}
