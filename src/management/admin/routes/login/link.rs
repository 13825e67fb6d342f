//! One-time links to the console. A link starts a session with the rights of the credential that created it.
//!
//! A link is a sealed value, so creating one writes nothing. Using it commits its ID, which succeeds only once.

use std::sync::Arc;

use argosy_api::limits::LINK_LIFETIME;
use argosy_api::login::{CreateLink, NewLink, NewSession};
use argosy_api::{Problem, ProblemCode};
use argosy_events::{Event, ReasonCode};
use argosy_model::catalog::{
    Actor, AdminSession, AdminUser, EphemeralOp, Rejection, RevokedSession, Transaction, Violation,
};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_net::sealed;
use argosy_net::sealed::SealError;
use argosy_net::tls::SharedSecret;
use argosy_node::{CommitError, local_user};
use argosy_util::crypto::random;
use serde::{Deserialize, Serialize};

use super::{admit, commit_problem, start};
use crate::limits::USED_LINK_RETENTION;
use crate::request::dispatch::{Call, route};
use crate::routes::Route;
use crate::security::authn;
use crate::security::authn::{LoginFailure, Origin};
use crate::{AdminApi, limits, problem};

const PURPOSE: &str = "administrator link";
const METHOD: &str = "link";

pub(super) fn routes() -> Vec<Route> {
    vec![route(create)]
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
        let expires_at = now + LINK_LIFETIME.0;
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
        let view = api.node.view();
        let started_at = api.node.clock.now();
        let end = started_at + view.settings().admin_session_lifetime.0;
        let token_expiry = match &self.issuer {
            Actor::Administrator { token, .. } => view.api_tokens.get(token).and_then(|token| token.spec.expires_at),
            _ => None,
        };
        let user = AdminUser::Link {
            name: Name::parse(&self.issuer.to_string()).map_err(Problem::internal)?,
            issuer: Box::new(self.issuer.clone()),
        };
        let expires_at = user.session_expiry(&view, token_expiry.map_or(end, |expiry| expiry.min(end)));
        Ok(AdminSession {
            id: random().map_err(Problem::internal)?,
            user,
            totp: None,
            started_at,
            expires_at,
        })
    }
}

async fn create(Call { api, caller, .. }: Call, _: CreateLink) -> Result<NewLink, Problem> {
    let id = random().map_err(Problem::internal)?;
    let link = Link::new(id, caller.actor.clone(), api.node.clock.now());
    let sealed = link.seal(&api.secret);
    let sealed = sealed.map_err(|error| Problem::new(ProblemCode::Unavailable, error));
    let request = caller.audit(&sealed);
    api.node.journal.record(Event::AdminLinkCreated { request });
    Ok(NewLink {
        link: sealed?,
        expires_at: link.expires_at,
    })
}

/// Uses up a link and starts its session.
pub(super) async fn sign_in(api: Arc<AdminApi>, origin: Origin, sealed: String) -> Result<NewSession, Problem> {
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
                return Ok(body);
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
    let detail = "this link is invalid, has expired or has been used";
    Err(Problem::new(ProblemCode::SignInFailed, detail).with_hint("run `argosy console` for a new one"))
}

/// Marks the link as used on all nodes. Returns `false` if it already was.
async fn use_up(api: &AdminApi, origin: Origin, link: &Link, session: &AdminSession) -> Result<bool, Problem> {
    let id = u128::from_be_bytes(link.id);
    let account = session.owner();
    if api.node.view().ephemeral.is_signed_out(id) {
        return Ok(false);
    }
    let allowed = api.node.view().ephemeral.check_sign_out_limit(&account);
    allowed.map_err(|rejection| problem::from_rejection(&rejection))?;
    let until = link.expires_at + USED_LINK_RETENTION.0;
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
