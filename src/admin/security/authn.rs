//! Who asks: the guard in front of every route. One value, [`Caller`], or a refusal; nothing in between.
//!
//! What each route needs stands in `route_authz`.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use argosy_events::{AdminRequest, Event, EventOutcome};
use argosy_model::catalog::apply::authority;
use argosy_model::catalog::{Actor, AdminRole, ApiToken, Denial, Latest, ObjectMap};
use argosy_model::ids::Name;
use axum::extract::{MatchedPath, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, HeaderValue, header};

use super::route_authz::{self, Needs};
use crate::crypto::{TOKEN_PREFIX, sha256};
use crate::problem::{Problem, ProblemKind};
use crate::{AdminApi, limits};

/// What events and metrics call the admin API.
pub const SERVICE_NAME: &str = "admin";

/// Where a request came in; set by `serve`, never read from the request itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// The local socket; the peer was found to be root or the node's own user.
    Local,
    /// The TLS port.
    Remote(SocketAddr),
}

impl Origin {
    /// The caller's address; `None`: on this machine.
    pub fn address(self) -> Option<IpAddr> {
        match self {
            Self::Local => None,
            Self::Remote(peer) => Some(peer.ip().to_canonical()),
        }
    }
}

impl std::fmt::Display for Origin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Local => f.write_str("local socket"),
            Self::Remote(address) => write!(f, "{address}"),
        }
    }
}

/// Who asks, proven.
#[derive(Debug, Clone)]
pub struct Caller {
    /// As it stands in a command.
    pub actor: Actor,
    /// What may be done.
    pub role: AdminRole,
    /// Where the request came in.
    pub origin: Origin,
}

impl Caller {
    /// Describes a request by this caller and its result for the event journal.
    pub fn audit<T>(&self, result: &Result<T, Problem>) -> AdminRequest {
        AdminRequest {
            actor: self.to_string(),
            from: self.origin.to_string(),
            outcome: match result {
                Ok(_) => EventOutcome::Success,
                Err(problem) if problem.kind == ProblemKind::Forbidden => EventOutcome::Denied(problem.detail.clone()),
                Err(problem) => EventOutcome::Error(problem.detail.clone()),
            },
        }
    }

    /// Refuses a caller whose role is below `role`.
    pub fn need(&self, role: AdminRole) -> Result<(), Problem> {
        if self.role >= role {
            return Ok(());
        }
        Err(Problem::new(
            ProblemKind::Forbidden,
            format!(
                "this needs the role {}, and {self} is {}",
                role.as_str(),
                self.role.as_str()
            ),
        )
        .with("role_needed", role.as_str()))
    }

    /// [`Self::need`] by a confirmed state, for what is done outside the catalog and so is not judged in apply.
    ///
    /// Root needs no confirmation: no state can take its right away. Without a quorum an administrator is refused.
    pub async fn confirm(&self, api: &AdminApi, role: AdminRole) -> Result<(), Problem> {
        if matches!(self.actor, Actor::Root { .. }) {
            return Ok(());
        }
        api.cluster.linearize(limits::READ_DEADLINE).await.map_err(|error| {
            let detail = format!(
                "nothing was done: it cannot be confirmed that {self} may still do this: {error}; \
                 ask another node, or root on the local socket"
            );
            Problem::new(ProblemKind::NotConfirmed, detail)
        })?;
        let forbidden = |denial: Denial| Problem::new(ProblemKind::Forbidden, denial.to_string());
        let role_now = authority(&api.cluster.view(), &self.actor, api.clock.now()).map_err(forbidden)?;
        let now = Self {
            role: role_now,
            ..self.clone()
        };
        now.need(role)
    }
}

impl std::fmt::Display for Caller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.actor {
            Actor::Root { node } => write!(f, "root@{node}"),
            Actor::Administrator { name, .. } | Actor::Account { name } => write!(f, "{name}"),
        }
    }
}

/// Authenticates and authorizes a request, bounds its time, and lets it through with a [`Caller`].
pub async fn guard(State(api): State<Arc<AdminApi>>, mut request: Request, next: Next) -> Response {
    let path = request.extensions().get::<MatchedPath>().cloned();
    let needs = path
        .as_ref()
        .map(|path| route_authz::needs(request.method().as_str(), path.as_str()));
    let mut response = if needs == Some(Some(Needs::Nothing)) {
        bounded(request, next).await
    } else {
        let origin = request.extensions().get::<Origin>().copied();
        let presented = bearer(request.headers());
        match authenticate(&api, origin, presented).await {
            Err(problem) => problem.into_response(),
            Ok(caller) => match allowed(&caller, needs) {
                Err(problem) => problem.into_response(),
                Ok(()) => {
                    request.extensions_mut().insert(caller);
                    bounded(request, next).await
                }
            },
        }
    };
    let headers = response.headers_mut();
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers
        .entry(header::CACHE_CONTROL)
        .or_insert(HeaderValue::from_static("no-store"));
    response
}

/// `needs`: `None` for no such path, `Some(None)` for a method that has no row.
fn allowed(caller: &Caller, needs: Option<Option<Needs>>) -> Result<(), Problem> {
    match needs {
        // The router's own answer, 404 or 405, follows.
        None | Some(None) | Some(Some(Needs::Nothing)) => Ok(()),
        Some(Some(Needs::Role(role))) => caller.need(role),
    }
}

async fn bounded(request: Request, next: Next) -> Response {
    match tokio::time::timeout(limits::REQUEST_DEADLINE, next.run(request)).await {
        Ok(response) => response,
        Err(_) => Problem::new(
            ProblemKind::OutcomeUnknown,
            format!("the request took over {} s", limits::REQUEST_DEADLINE.as_secs()),
        )
        .with("outcome", "unknown")
        .into_response(),
    }
}

async fn authenticate(api: &AdminApi, origin: Option<Origin>, presented: Presented) -> Result<Caller, Problem> {
    let Some(origin) = origin else {
        return Err(refusal());
    };
    // Only here: what needs no token, health and metrics, is answered to a banned balancer too.
    if let (Origin::Remote(peer), Some(reason)) = (origin, api.banned(origin)) {
        hold_back(api, peer, reason).await?;
        let detail = "this address is banned; ask from another one, or as root on the node itself";
        return Err(Problem::new(ProblemKind::Banned, detail));
    }
    if origin == Origin::Local && presented == Presented::Nothing {
        return Ok(Caller {
            actor: Actor::Root { node: api.node.clone() },
            role: AdminRole::Owner,
            origin,
        });
    }
    let found = match &presented {
        Presented::Token(token) => find(api, token),
        Presented::Nothing | Presented::Other => None,
    };
    if let Some((actor, role)) = found {
        return Ok(Caller { actor, role, origin });
    }
    refuse(api, origin, &presented).await
}

/// The same answer for a missing, malformed, unknown, expired and disabled credential.
fn refusal() -> Problem {
    Problem::new(
        ProblemKind::Unauthorized,
        "send a valid API token as `Authorization: Bearer argosy_...`",
    )
}

async fn refuse(api: &AdminApi, origin: Origin, presented: &Presented) -> Result<Caller, Problem> {
    let Origin::Remote(peer) = origin else {
        return Err(refusal());
    };
    if *presented != Presented::Nothing {
        hold_back(api, peer, "no valid API token".to_owned()).await?;
    }
    Err(refusal())
}

/// Records a refusal, unless there are too many of them in this second, and lets it wait as long as the refusals of its
/// address have earned.
async fn hold_back(api: &AdminApi, peer: SocketAddr, reason: String) -> Result<(), Problem> {
    if let Ok(service) = Name::parse(SERVICE_NAME) {
        let flood = &api.failures.flood;
        flood.record(&api.journal, reason, |reason| Event::LoginFailed {
            account: String::new(),
            peer,
            service,
            protocol: "admin",
            method: "token",
            reason,
        });
    }
    if api.failures.delay(peer.ip(), api.clock.now()).await {
        return Ok(());
    }
    Err(Problem::new(
        ProblemKind::TooManyFailures,
        "too many requests that are refused; wait a moment",
    ))
}

#[derive(PartialEq, Eq)]
enum Presented {
    Nothing,
    Token(String),
    Other,
}

fn bearer(headers: &HeaderMap) -> Presented {
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    let (Some(value), None) = (values.next(), values.next()) else {
        return if headers.contains_key(header::AUTHORIZATION) {
            Presented::Other
        } else {
            Presented::Nothing
        };
    };
    let token = value.to_str().ok().and_then(|value| {
        let (scheme, token) = value.split_once(' ')?;
        (scheme.eq_ignore_ascii_case("bearer") && token.starts_with(TOKEN_PREFIX)).then(|| token.to_owned())
    });
    token.map_or(Presented::Other, Presented::Token)
}

/// The names of API tokens by the hashes of their secrets.
pub type Tokens = Latest<ObjectMap<ApiToken>, HashMap<[u8; 32], Name>>;

/// Finds the token's row by the hash of its secret, and judges it and its administrator. A stranger may show as many as
/// it likes, so that none is compared with all there are. How long it takes tells nothing: a hash that is nearly right
/// is no nearer to its secret.
fn find(api: &AdminApi, token: &str) -> Option<(Actor, AdminRole)> {
    let (view, now) = (api.cluster.view(), api.clock.now());
    let names = api.tokens.of(
        |tokens| tokens.ptr_eq(&view.api_tokens),
        || (view.api_tokens.clone(), by_hash(&view.api_tokens)),
    );
    let row = view.api_tokens.get(names.get(&sha256(token.as_bytes()))?)?;
    if row.spec.expires_at.is_some_and(|expires_at| expires_at <= now) {
        return None;
    }
    let administrator = view.administrators.get(row.spec.administrator.name())?;
    let actor = Actor::Administrator {
        name: administrator.name.clone(),
        token: row.name.clone(),
        secret_hash: row.spec.secret_hash,
    };
    administrator.spec.enabled.then_some((actor, administrator.spec.role))
}

/// Of two that were made of one secret, the first counts.
fn by_hash(tokens: &ObjectMap<ApiToken>) -> HashMap<[u8; 32], Name> {
    let mut names = HashMap::new();
    for (name, token) in tokens {
        names.entry(token.spec.secret_hash).or_insert_with(|| name.clone());
    }
    names
}
