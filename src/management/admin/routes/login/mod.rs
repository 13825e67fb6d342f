//! `/api/v1/login` and `/api/v1/logout`: start and end the session of an administrator.
//!
//! The client never learns why a sign-in failed. The reason is in the event `admin-login-failed`.

pub mod link;
mod sso;
mod whoami;

use std::net::SocketAddr;

use argosy_api::login::{Login, LoginCredentials, Logout, NewSession, SignedOut};
use argosy_api::{Problem, ProblemCode};
use argosy_auth::AuthError;
use argosy_auth::administrators::AdminCredential;
use argosy_auth::reason::Reason;
use argosy_auth::totp::TotpError;
use argosy_events::party::{self, Party};
use argosy_events::{Allowance, Event, ReasonCode};
use argosy_model::catalog::{Actor, AdminRole, AdminSession};
use argosy_node::CommitError;
use argosy_util::crypto::random;
use zeroize::Zeroizing;

use crate::request::dispatch::{Call, Route, route};
use crate::security::authn::{Caller, Credential, LoginFailure, Origin};
use crate::security::{authn, budgets, session};
use crate::{AdminApi, limits, problem};

pub(super) fn routes() -> Vec<Route> {
    let routes = [
        vec![route(login), route(logout)],
        sso::routes(),
        whoami::routes(),
        link::routes(),
    ];
    routes.into_iter().flatten().collect()
}

fn require(field: &str, value: Option<String>) -> Result<String, Problem> {
    value.ok_or_else(|| Problem::invalid(field, "is missing"))
}

/// Returns the one method whose fields `given` has.
fn login_method(given: &LoginCredentials) -> Result<&'static str, Problem> {
    let has_password = given.username.is_some() || given.password.is_some();
    match (
        given.link.is_some(),
        given.grant.is_some() || given.verifier.is_some(),
        has_password,
    ) {
        (true, false, false) if given.code.is_none() => Ok("link"),
        (false, true, false) => Ok("sso"),
        (false, false, _) => Ok("password"),
        _ => Err(Problem::invalid(
            "",
            "must have only one of `link`, `grant` and `username`, with the fields that belong to it",
        )),
    }
}

/// Returns the address of a client that may sign in.
async fn admit(api: &AdminApi, origin: Origin, method: &'static str) -> Result<SocketAddr, Problem> {
    authn::reject_banned(api, origin, method).await?;
    match origin {
        Origin::Remote(peer) => Ok(SocketAddr::new(peer.ip().to_canonical(), peer.port())),
        Origin::Local { .. } => Err(Problem::new(ProblemCode::Invalid, "the local socket has no sessions")),
    }
}

fn rejected() -> Problem {
    let detail = "the sign-in failed";
    Problem::new(ProblemCode::SignInFailed, detail).with_hint(
        "check the name, password and code, or ask an administrator for the reason in the event \
            `admin-login-failed`",
    )
}

/// Records why `actor` could not sign in, and returns the error for the client.
fn record_failure(api: &AdminApi, origin: Origin, method: &'static str, actor: &str, error: &AuthError) -> Problem {
    let Reason { code, text, .. } = error.into();
    let failure = LoginFailure::new(method, code, &text).by(&argosy_auth::sanitize_for_log(actor));
    failure.record(api, origin);
    rejected()
}

async fn login(call: Call<Origin>, Login { credentials: given }: Login) -> Result<NewSession, Problem> {
    let api = call.api;
    let origin = call.caller;
    let method = login_method(&given)?;

    if let Some(link) = given.link {
        return link::sign_in(api, origin, link).await;
    }

    let peer = admit(&api, origin, method).await?;
    let (id, actor, credential) = match given.grant {
        Some(grant) => {
            let Some(grant) = sso::redeem(&api, &grant, &require("verifier", given.verifier)?) else {
                let reason = "the grant is invalid, has expired or belongs to another verifier";
                let failure = LoginFailure::new(method, ReasonCode::InvalidToken, reason);
                authn::throttle_failure(&api, origin, failure).await?;
                return Err(rejected());
            };
            let actor = grant.identity.id().to_string();
            (grant.session, actor, AdminCredential::SignOn(Box::new(grant.identity)))
        }
        None => {
            let username = require("username", given.username)?;
            let password = Zeroizing::new(require("password", given.password)?);
            let id = random().map_err(Problem::internal)?;
            (id, username.clone(), AdminCredential::Password { username, password })
        }
    };

    let authenticated = api
        .authenticator
        .authenticate_administrator(credential, given.code, peer);
    let (user, totp) = authenticated.await.map_err(|error| {
        let rejected = record_failure(&api, origin, method, &actor, &error);
        match error {
            AuthError::SecondFactor(TotpError::CodeRequired) => {
                let detail = "a code is required";
                Problem::new(ProblemCode::CodeRequired, detail).with_hint("send the request again with `code`")
            }
            _ => rejected,
        }
    })?;

    let started_at = api.node.clock.now();
    let lifetime = api.node.view().settings().admin_session_lifetime;
    let expires_at = user.session_expiry(&api.node.view(), started_at + lifetime.0);
    let session = AdminSession {
        id,
        user,
        totp,
        started_at,
        expires_at,
    };

    let (caller, body) = start(&api, origin, session)?;
    budgets::admit_sign_in(&api, &caller, method)?;
    api.access_log
        .record_sign_in(&api.node.journal, &caller, method, started_at);
    Ok(body)
}

/// Returns the caller of a new or changed session, and the response body with its token.
fn start(api: &AdminApi, origin: Origin, session: AdminSession) -> Result<(Caller, NewSession), Problem> {
    let rights = session
        .rights(&api.node.view(), api.node.clock.now())
        .map_err(|_| session::ended())?;
    let caller = Caller::new(Actor::Session(Box::new(session.clone())), rights, origin);
    let body = NewSession {
        caller: whoami::describe(api, &caller),
        token: session::issue(api, session)?,
        recovery_codes: Vec::new(),
    };
    Ok((caller, body))
}

/// Revokes a session. This also works for one that is rejected at present but could become valid again.
async fn logout(call: Call<Origin>, _: Logout) -> Result<SignedOut, Problem> {
    let api = call.api;
    let origin = call.caller;
    let Credential::Session(token) = authn::parse_bearer(&call.head.headers) else {
        return Err(no_session());
    };
    let session = session::open(&api, &token).await;
    let is_open = |session: &AdminSession| api.node.clock.now() < session.expires_at;
    let session = session.filter(is_open).ok_or_else(session::ended)?;
    if !session.is_signed_out(&api.node.view()) {
        let result = revoke(&api, &session, origin).await;
        let rights = session.user.rights(&api.node.view(), api.node.clock.now());
        let party = Party::of(&session.user.id(), &rights.unwrap_or_else(|_| AdminRole::Viewer.into()));
        if result.is_err() {
            // Unlike a success, a failure can be repeated.
            budgets::check_audit(&api, party.as_ref(), Allowance::Ordinary)?;
        }
        let request = Caller::new(Actor::Session(Box::new(session)), AdminRole::Viewer.into(), origin).audit(&result);
        party::sync_scope(party, || api.node.journal.record(Event::AdminLogout { request }));
        result?;
    }
    Ok(SignedOut { signed_out: true })
}

async fn revoke(api: &AdminApi, session: &AdminSession, origin: Origin) -> Result<(), Problem> {
    let actor = Actor::Session(Box::new(session.clone()));
    let proposal = api.node.propose(session.sign_out()).by(actor, origin.address());
    let committed = proposal.at_lower_bound().commit(limits::PROPOSE_DEADLINE).await;
    committed.map(drop).map_err(commit_problem)
}

pub(super) fn commit_problem(error: CommitError) -> Problem {
    match error {
        CommitError::Rejected(rejection) => problem::from_rejection(&rejection),
        CommitError::Propose(error) => problem::from_propose(&error),
        CommitError::NotApplied(error) => Problem::new(ProblemCode::OutcomeUnknown, error),
    }
}

async fn wait_applied(api: &AdminApi, revision: u64) -> Result<(), Problem> {
    let applied = api.node.applied(revision, limits::PROPOSE_DEADLINE).await;
    applied.map_err(|error| Problem::new(ProblemCode::OutcomeUnknown, error))
}

fn no_session() -> Problem {
    let detail = "this request needs the token of a session";
    Problem::new(ProblemCode::Invalid, detail).with_hint("use `POST /api/v1/login` to get one")
}
