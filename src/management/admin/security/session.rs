//! Session tokens. A token is a sealed [`AdminSession`], so every node accepts it without a quorum.

use argosy_api::{Problem, ProblemCode};
use argosy_auth::AuthError;
use argosy_auth::reason::Reason;
use argosy_events::ReasonCode;
use argosy_model::catalog::{Actor, AdminSession, AdminUser, Denial, Rights};
use argosy_net::sealed;
use serde::{Deserialize, Serialize};

use super::authn::LoginFailure;
use crate::{AdminApi, limits};

/// Prefix of a session token. It starts like an API token, so it is redacted and found by secret scanners like one.
pub const SESSION_PREFIX: &str = "argosy_session_";
const PURPOSE: &str = "administrator session";

#[derive(Serialize, Deserialize)]
struct SessionToken {
    session: AdminSession,
    /// The revision that the issuing node had applied.
    revision: u64,
}

/// Seals `value`, or says why that is impossible.
pub(crate) fn seal(api: &AdminApi, purpose: &str, value: &impl Serialize) -> Result<String, Problem> {
    let sealed = sealed::seal(&api.secret, purpose, value);
    sealed.map_err(|error| Problem::new(ProblemCode::Unavailable, error))
}

/// Returns the bearer token for `session`.
pub(crate) fn issue(api: &AdminApi, session: AdminSession) -> Result<String, Problem> {
    let revision = api.node.view().revision;
    let sealed = seal(api, PURPOSE, &SessionToken { session, revision })?;
    Ok(format!("{SESSION_PREFIX}{sealed}"))
}

/// Returns the session in `token`, whether or not it is still valid.
pub(crate) async fn open(api: &AdminApi, token: &str) -> Option<AdminSession> {
    let token: SessionToken = sealed::open(&api.secret, PURPOSE, token.strip_prefix(SESSION_PREFIX)?)?;
    // A node that lags may not know the password or second factor yet. If it cannot catch up, its view decides.
    if api.node.view().revision < token.revision {
        let _ = api.node.applied(token.revision, limits::READ_DEADLINE).await;
    }
    Some(token.session)
}

/// Checks a session token against this node's view and, for an external user, with the identity provider.
pub(super) async fn verify(api: &AdminApi, token: &str) -> Result<(Actor, Rights), LoginFailure> {
    let invalid = || LoginFailure::new("session", ReasonCode::InvalidToken, "invalid session token");
    let mut session = open(api, token).await.ok_or_else(invalid)?;
    let actor = session.user.id().to_string();
    let failure = |code, reason: String| LoginFailure::new("session", code, &reason).by(&actor);
    let rights = |session: &AdminSession| {
        let rights = session.rights(&api.node.view(), api.node.clock.now());
        rights.map_err(|denial| match denial {
            Denial::SessionExpired => failure(ReasonCode::CredentialExpired, denial.to_string()),
            _ => failure(ReasonCode::Revoked, denial.to_string()),
        })
    };
    // A session that has ended causes no request to the provider.
    rights(&session)?;
    let rechecked = recheck(api, &mut session).await;
    rechecked.map_err(|error| failure(Reason::from(&error).code, error.to_string()))?;
    let rights = rights(&session)?;
    Ok((Actor::Session(Box::new(session)), rights))
}

/// Updates the groups of an external user, and fails if the provider no longer accepts the user. The provider is queried
/// at most once per `recheck_interval`.
pub(crate) async fn recheck(api: &AdminApi, session: &mut AdminSession) -> Result<(), AuthError> {
    if let AdminUser::External(identity) = &session.user {
        let current = api.authenticator.recheck(identity).await?;
        session.user = api.authenticator.admit_administrator(current)?;
    }
    Ok(())
}

/// Returns the same error for every session that is not accepted.
pub(crate) fn ended() -> Problem {
    let detail = "the session has expired or was ended";
    Problem::new(ProblemCode::SessionEnded, detail).with_hint("use `POST /api/v1/login` to sign in again")
}
