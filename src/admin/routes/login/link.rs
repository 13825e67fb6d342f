//! One-time links to the console. A link starts a session with the rights of the credential that created it.
//!
//! A link is a sealed value, so creating one writes nothing. Using it commits its ID, which succeeds only once.

use std::sync::Arc;

use argosy_api::limits::LINK_LIFETIME;
use argosy_events::{Event, ReasonCode};
use argosy_model::catalog::{
    Actor, AdminSession, AdminUser, EphemeralOp, Rejection, RevokedSession, Transaction, Violation,
};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_net::sealed::{self, SealError};
use argosy_net::tls::SharedSecret;
use argosy_node::{CommitError, local_user};
use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use axum::routing::post;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{admit, commit_problem, internal, start, text_fields};
use crate::AdminApi;
use crate::changes::propose;
use crate::limits::{self, USED_LINK_RETENTION};
use crate::openapi::OperationDoc;
use crate::problem::{Problem, ProblemKind};
use crate::routes::Route;
use crate::security::authn::{self, Caller, LoginFailure, Origin};

const PURPOSE: &str = "administrator link";
const METHOD: &str = "link";

pub(super) fn routes() -> Vec<Route> {
    let summary = "Create a one-time `link` that signs in with the caller's rights";
    let doc = OperationDoc::new(summary, text_fields(&["link", "expires_at"]));
    vec![Route::new("POST", "/api/v1/whoami/link", post(create), doc)]
}

/// The content of a one-time link.
#[derive(Serialize, Deserialize)]
pub struct Link {
    #[serde(with = "hex")]
    id: [u8; 16],
    issuer: Actor,
    expires_at: UnixMillis,
}

impl Link {
    /// Creates a link at the time `now`. `id` must be random.
    pub fn new(id: [u8; 16], issuer: Actor, now: UnixMillis) -> Self {
        let expires_at = UnixMillis(now.0.saturating_add(LINK_LIFETIME.signed_millis()));
        Self { id, issuer, expires_at }
    }

    /// Returns the secret that `POST /api/v1/login` takes as `link`.
    pub fn seal(&self, secret: &SharedSecret) -> Result<String, SealError> {
        sealed::seal(secret, PURPOSE, self)
    }

    /// Returns the session that the link starts. A session's link continues that session, so it cannot prolong it.
    fn session(&self, api: &AdminApi) -> Result<AdminSession, Problem> {
        if let Actor::Session(session) = &self.issuer {
            return Ok(AdminSession::clone(session));
        }
        let (view, started_at) = (api.node.view(), api.node.clock.now());
        let end = UnixMillis(
            started_at
                .0
                .saturating_add(view.settings().admin_session_lifetime.signed_millis()),
        );
        let token_expiry = match &self.issuer {
            Actor::Administrator { token, .. } => view.api_tokens.get(token).and_then(|token| token.spec.expires_at),
            _ => None,
        };
        Ok(AdminSession {
            id: argosy_crypto::random().map_err(internal)?,
            user: AdminUser::Link {
                name: Name::parse(&self.issuer.to_string()).map_err(internal)?,
                issuer: Box::new(self.issuer.clone()),
            },
            totp: None,
            started_at,
            expires_at: token_expiry.map_or(end, |expiry| expiry.min(end)),
        })
    }
}

async fn create(State(api): State<Arc<AdminApi>>, Extension(caller): Extension<Caller>) -> Result<Response, Problem> {
    let link = Link::new(
        argosy_crypto::random().map_err(internal)?,
        caller.actor.clone(),
        api.node.clock.now(),
    );
    let sealed = link.seal(&api.secret);
    let sealed = sealed.map_err(|error| Problem::new(ProblemKind::Unavailable, error.to_string()));
    let request = caller.audit(&sealed);
    api.node.journal.record(Event::AdminLinkCreated { request });
    let body = json!({ "link": sealed?, "expires_at": link.expires_at });
    Ok(propose::json_response(StatusCode::OK, &body))
}

/// Uses up a link and starts its session.
pub(super) async fn sign_in(api: Arc<AdminApi>, origin: Origin, sealed: String) -> Result<Response, Problem> {
    admit(&api, origin, METHOD).await?;
    let link = sealed::open::<Link>(&api.secret, PURPOSE, &sealed);
    let (code, reason) = match &link {
        None => (ReasonCode::InvalidToken, "the link is invalid"),
        Some(link) if link.expires_at <= api.node.clock.now() => {
            (ReasonCode::CredentialExpired, "the link has expired")
        }
        Some(link) => {
            let session = link.session(&api)?;
            if !use_up(&api, origin, link, &session).await? {
                (ReasonCode::Revoked, "the link has already been used")
            } else if let Ok((caller, body)) = start(&api, origin, session) {
                api.access_log
                    .record_sign_in(&api.node.journal, &caller, METHOD, api.node.clock.now());
                return Ok(propose::json_response(StatusCode::OK, &body));
            } else {
                (
                    ReasonCode::Revoked,
                    "the credential that created the link is no longer valid",
                )
            }
        }
    };
    let issuer = link.map(|link| link.issuer.to_string()).unwrap_or_default();
    authn::throttle_failure(&api, origin, LoginFailure::new(METHOD, code, reason).by(&issuer)).await?;
    let detail = "this link is invalid, has expired or has been used; run `argosy console` for a new one";
    Err(Problem::new(ProblemKind::SignInFailed, detail))
}

/// Marks the link as used on all nodes. Returns `false` if it already was.
async fn use_up(api: &AdminApi, origin: Origin, link: &Link, session: &AdminSession) -> Result<bool, Problem> {
    let (id, account) = (u128::from_be_bytes(link.id), session.owner());
    if api.node.view().ephemeral.is_signed_out(id) {
        return Ok(false);
    }
    let allowed = api.node.view().ephemeral.check_sign_out_limit(&account);
    allowed.map_err(|rejection| Problem::from_rejection(&rejection))?;
    let until = UnixMillis(link.expires_at.0.saturating_add(USED_LINK_RETENTION.signed_millis()));
    let revoked = RevokedSession { account, until };
    let transaction = Transaction {
        ephemeral_ops: vec![EphemeralOp::UseLink { link: id, revoked }],
        ..Transaction::default()
    };
    let actor = local_user::node_actor(&api.node.name);
    let proposal = api.node.propose(transaction).by(actor, origin.address());
    match proposal.at_lower_bound().commit(limits::PROPOSE_DEADLINE).await {
        Ok(_) => Ok(true),
        Err(CommitError::Rejected(Rejection::Invalid(Violation::LinkUsed))) => Ok(false),
        Err(error) => Err(commit_problem(error)),
    }
}
