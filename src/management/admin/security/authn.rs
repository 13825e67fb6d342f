//! The authentication middleware in front of every route. It either identifies a [`Caller`] or rejects the request.
//!
//! `route_authz` defines the role that each route requires.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use argosy_api::operation::Requirement;
use argosy_api::stored_files::UploadFile;
use argosy_api::{Operation, Problem, ProblemCode};
use argosy_crypto::TOKEN_PREFIX;
use argosy_events::party::{self, Party};
use argosy_events::{AdminRequest, Allowance, Event, EventOutcome, ReasonCode, Requester};
use argosy_model::catalog::actor_rights;
use argosy_model::catalog::{
    Actor, AdminRole, ApiToken, ApprovalOptions, Denial, Kind, Memo, ObjectMap, Rights, TenantSet, View,
};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_net::http::RequestLimiter;
use argosy_node::local_user;
use argosy_util::crypto::sha256;
use axum::body::Body;
use axum::extract::{MatchedPath, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use http::{HeaderMap, HeaderValue, header};
use http_body_util::BodyExt;

use super::budgets::{self, ConnectionPlace};
use super::session::SESSION_PREFIX;
use super::{route_authz, session};
use crate::changes::planning::Planning;
use crate::request::dispatch::run_to_completion;
use crate::request::patience;
use crate::{AdminApi, limits, problem};

/// The service name of the admin API in events and metrics.
pub const SERVICE_NAME: &str = "admin";

/// The listener that received a request. Set by `serve`, and never derived from the request itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// The local socket. The peer has been verified to be root or the user that runs the node.
    Local {
        /// The peer's user ID.
        uid: u32,
    },
    /// The TLS port.
    Remote(SocketAddr),
}

impl Origin {
    /// Returns the caller's IP address, or `None` for the local socket.
    pub fn address(self) -> Option<IpAddr> {
        match self {
            Self::Local { .. } => None,
            Self::Remote(peer) => Some(peer.ip().to_canonical()),
        }
    }

    /// Describes an unidentified client of this listener for the event journal.
    fn requester(self) -> Requester {
        let (peer, local_user) = match self {
            Self::Local { uid } => (None, Some(local_user::socket_user(uid))),
            Self::Remote(peer) => (Some(peer), None),
        };
        Requester {
            peer,
            local_user,
            protocol: SERVICE_NAME,
            ..Requester::default()
        }
    }
}

/// An authenticated caller.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The identity that is recorded in catalog commands.
    pub actor: Actor,
    /// The caller's role, and the tenants to which it is limited.
    pub rights: Rights,
    /// The listener that received the request.
    pub origin: Origin,
    /// What the headers of the request say about its change.
    pub approval: ApprovalOptions,
    /// Whether that change may give accounts the files that their new homes already have.
    pub adopts_files: bool,
    /// Whether that change is planned from a confirmed view.
    pub planning: Planning,
}

impl Caller {
    /// Creates a caller who has given no reason.
    pub fn new(actor: Actor, rights: Rights, origin: Origin) -> Self {
        let approval = ApprovalOptions {
            is_from_socket: matches!(actor, Actor::Root { .. }),
            ..ApprovalOptions::default()
        };
        Self {
            actor,
            rights,
            origin,
            approval,
            adopts_files: false,
            planning: Planning::default(),
        }
    }

    /// Returns the part of `view` that the caller may see.
    pub fn visible(&self, view: Arc<View>) -> Arc<View> {
        match &self.rights.tenants {
            Some(tenants) => Arc::new(view.for_tenants(tenants)),
            None => view,
        }
    }

    /// Returns the tenants to which the caller is limited.
    pub fn tenants(&self) -> Option<&TenantSet> {
        self.rights.tenants.as_ref()
    }

    /// Returns whose budget the caller uses, or `None` for an owner.
    pub fn party(&self) -> Option<Party> {
        Party::of(self, &self.rights)
    }

    /// Fails if the caller may change no object of `kind`.
    pub fn require_write(&self, kind: Kind) -> Result<(), Problem> {
        if self.tenants().is_some() && !kind.metadata().allows_tenant {
            return Err(Problem::new(ProblemCode::Forbidden, Denial::ClosedToTenants { kind }));
        }
        self.require_role(self.rights.needed_for(kind.metadata().write_role))
    }

    /// Describes a request by this caller and its result for the event journal.
    pub fn audit<T>(&self, result: &Result<T, Problem>) -> AdminRequest {
        AdminRequest {
            requester: self.requester(),
            outcome: match result {
                Ok(_) => EventOutcome::Success,
                Err(problem) => EventOutcome::Failed(problem::reason_code(problem), problem.to_string()),
            },
        }
    }

    /// Describes this caller for the event journal.
    pub fn requester(&self) -> Requester {
        let token = match &self.actor {
            Actor::Administrator { token, .. } => Some(token.clone()),
            Actor::Root { .. } | Actor::Session(_) | Actor::Account { .. } => None,
        };
        Requester {
            actor: self.to_string(),
            token,
            ..self.origin.requester()
        }
    }

    /// Returns `session`, `token` or `socket`.
    pub fn credential_type(&self) -> &'static str {
        match self.actor {
            Actor::Session(_) => "session",
            Actor::Administrator { .. } | Actor::Account { .. } => "token",
            Actor::Root { .. } => "socket",
        }
    }

    /// Returns the time at which the caller's session or token expires.
    pub fn expires_at(&self, view: &View) -> Option<UnixMillis> {
        match &self.actor {
            Actor::Session(session) => Some(session.expires_at),
            Actor::Administrator { token, .. } => view.api_tokens.get(token)?.spec.expires_at,
            Actor::Root { .. } | Actor::Account { .. } => None,
        }
    }

    /// Returns whether the caller may do nothing but enroll a second factor.
    pub fn must_enroll(&self, view: &View) -> bool {
        matches!(&self.actor, Actor::Session(session) if session.must_enroll(view))
    }

    /// Fails if the caller's role is below `role`.
    pub fn require_role(&self, role: AdminRole) -> Result<(), Problem> {
        if self.rights.role >= role {
            return Ok(());
        }
        Err(Problem::new(
            ProblemCode::Forbidden,
            format!(
                "this operation requires the role {}, but {self} has the role {}",
                role.as_str(),
                self.rights.role.as_str()
            ),
        )
        .with_role_needed(role))
    }

    /// Like [`Self::require_role`], but checks against a linearizable view. Use it for operations outside the catalog,
    /// which are not authorized again when a change is applied.
    ///
    /// Root always passes, because no change can revoke its permissions. Without a quorum, administrators are rejected.
    pub async fn confirm_role(&self, api: &AdminApi, role: AdminRole) -> Result<(), Problem> {
        if matches!(self.actor, Actor::Root { .. }) {
            return Ok(());
        }
        patience::linearize(api, limits::READ_DEADLINE).await.map_err(|error| {
            let detail = format!("nothing was done: cannot confirm that {self} is still authorized: {error}");
            Problem::new(ProblemCode::NotConfirmed, detail).with_hint("try another node, or use the local socket")
        })?;
        let forbidden = |denial: Denial| Problem::new(ProblemCode::Forbidden, denial);
        let rights = actor_rights(&api.node.view(), &self.actor, api.node.clock.now()).map_err(forbidden)?;
        if rights.tenants != self.rights.tenants {
            return Err(Problem::new(
                ProblemCode::Forbidden,
                format!("the tenants of {self} have just changed"),
            ));
        }
        Self { rights, ..self.clone() }.require_role(role)
    }
}

impl std::fmt::Display for Caller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.actor {
            Actor::Root { .. } | Actor::Session(_) => write!(f, "{}", self.actor),
            Actor::Administrator { name, .. } => write!(f, "{name}"),
            Actor::Account { name } => write!(f, "{name}"),
        }
    }
}

/// Authenticates and authorizes a request, attaches the [`Caller`], and runs the handler with a deadline.
pub async fn guard(State(api): State<Arc<AdminApi>>, request: Request, next: Next) -> Response {
    let path = request.extensions().get::<MatchedPath>().cloned();
    let requirement = path
        .as_ref()
        .map(|path| route_authz::requirement(request.method().as_str(), path.as_str()));
    let mut response = if requirement == Some(Some(Requirement::Public)) {
        run_with_deadline(request, next).await
    } else {
        let origin = request.extensions().get::<Origin>().copied();
        let credential = parse_bearer(request.headers());
        let caller = authenticate(&api, origin, credential).await;
        match caller {
            Err(problem) => problem::to_response(problem),
            Ok(caller) => run_within_budget(api, caller, requirement, request, next)
                .await
                .unwrap_or_else(problem::to_response),
        }
    };

    let headers = response.headers_mut();
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers
        .entry(header::CACHE_CONTROL)
        .or_insert(HeaderValue::from_static("no-store"));
    response
}

/// Runs a request, and charges what it uses to the caller's party.
async fn run_within_budget(
    api: Arc<AdminApi>,
    caller: Caller,
    requirement: Option<Option<Requirement>>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let limiter = request.extensions().get::<Arc<RequestLimiter>>().cloned();

    let Some(party) = caller.party() else {
        if let Some(limiter) = limiter {
            limiter.set_authenticated(&caller);
        }
        return Ok(run_as(&api, caller, requirement, request, next).await);
    };

    let holder = party.for_role(caller.rights.role);
    // A connection that is refused remains unauthenticated, so it can be evicted.
    if let Some(place) = request.extensions().get::<ConnectionPlace>() {
        api.budgets.admit_connection(&holder, place)?;
    }
    if let Some(limiter) = limiter {
        limiter.set_authenticated(&party);
    }

    let permit = api.budgets.admit_request(&holder).await?;

    // Work that has been started may not be cancellable, so a client that disconnects does not get its place back.
    let work = party::scope(Some(party), async move {
        if !api.access_log.has_recent_login(&caller, api.node.clock.now()) {
            budgets::admit_sign_in(&api, &caller, caller.credential_type())?;
        }
        let response = run_as(&api, caller, requirement, request, next).await;
        // The body holds the place until it has been sent. Unlike `map_frame`, `map_err` preserves its length.
        let hold_place = move |error: axum::Error| {
            let _guard = &permit;
            error
        };
        Ok::<_, Problem>(response.map(|body| Body::new(body.map_err(hold_place))))
    });

    run_to_completion(work).await
}

/// Authorizes and runs the request of an authenticated caller. Records a denial, whether by this check or the handler.
async fn run_as(
    api: &AdminApi,
    caller: Caller,
    requirement: Option<Option<Requirement>>,
    mut request: Request,
    next: Next,
) -> Response {
    api.access_log
        .record_use(&api.node.journal, &caller, api.node.clock.now());
    let method = request.method().clone();
    let uri = request.uri().clone();

    let response = match authorize(api, &caller, &request, requirement) {
        Err(problem) => problem::to_response(problem),
        Ok(()) => {
            request.extensions_mut().insert(caller.clone());
            run_with_deadline(request, next).await
        }
    };

    let problem = response.extensions().get::<Problem>();
    if let Some(problem) =
        problem.filter(|problem| matches!(problem.code, ProblemCode::Forbidden | ProblemCode::EnrollmentRequired))
    {
        // Denials must not use up the reserve.
        if let Err(over_budget) = budgets::check_audit(api, caller.party().as_ref(), Allowance::Ordinary) {
            return problem::to_response(over_budget);
        }
        let request = format!("{method} {}", uri.path());
        api.access_log
            .record_denial(&api.node.journal, &caller, request, problem.to_string());
    }

    response
}

/// Checks the caller's role. `requirement` is `None` for an unknown path and `Some(None)` for a method that is not in
/// the table. Both are rejected here, so that a route without an entry in the table never runs.
fn authorize(
    api: &AdminApi,
    caller: &Caller,
    request: &Request,
    requirement: Option<Option<Requirement>>,
) -> Result<(), Problem> {
    let path = || argosy_util::text::truncate(request.uri().path(), 200);
    match requirement {
        None => Err(Problem::new(
            ProblemCode::NotFound,
            format!("no route matches {}", path()),
        )),
        Some(None) => {
            let detail = format!("method {} is not allowed for {}", request.method(), path());
            Err(Problem::new(ProblemCode::MethodNotAllowed, detail))
        }
        Some(Some(Requirement::Public | Requirement::Authenticated)) => Ok(()),
        Some(Some(Requirement::Role(_))) if caller.must_enroll(&api.node.view()) => {
            let detail = format!("{}", Denial::EnrollmentRequired);
            Err(Problem::new(ProblemCode::EnrollmentRequired, detail).with_hint("use `POST /api/v1/whoami/totp`"))
        }
        Some(Some(Requirement::Role(role))) => caller.require_role(caller.rights.needed_for(role)),
    }
}

async fn run_with_deadline(request: Request, next: Next) -> Response {
    let path = request.extensions().get::<MatchedPath>();
    let deadline = if path.is_some_and(|path| path.as_str() == UploadFile::declaration().path) {
        limits::CONTENT_DEADLINE + limits::REQUEST_DEADLINE
    } else {
        limits::REQUEST_DEADLINE
    };

    match tokio::time::timeout(deadline, next.run(request)).await {
        Ok(response) => response,
        Err(_) => {
            let detail = format!("the request timed out after {} s", deadline.as_secs());
            problem::to_response(Problem::new(ProblemCode::OutcomeUnknown, detail))
        }
    }
}

/// Identifies the caller who has presented `credential`.
pub(crate) async fn authenticate(
    api: &AdminApi,
    origin: Option<Origin>,
    credential: Credential,
) -> Result<Caller, Problem> {
    let Some(origin) = origin else {
        return Err(unauthorized());
    };

    let is_session = matches!(credential, Credential::Session(_));
    reject_banned(api, origin, if is_session { "session" } else { "token" }).await?;

    if let (Origin::Local { uid }, Credential::Missing) = (origin, &credential) {
        return Ok(Caller::new(
            local_user::socket_actor(&api.node.name, uid),
            AdminRole::Owner.into(),
            origin,
        ));
    }

    let verified = match &credential {
        Credential::Missing => return Err(unauthorized()),
        Credential::Malformed => Err(LoginFailure::invalid_token()),
        Credential::Token(token) => verify_token(api, token),
        Credential::Session(token) => session::verify(api, token).await,
    };

    match verified {
        Ok((actor, rights)) => Ok(Caller::new(actor, rights, origin)),
        Err(failure) => {
            throttle_failure(api, origin, failure).await?;
            Err(if is_session { session::ended() } else { unauthorized() })
        }
    }
}

/// Returns who has a valid `credential` and is not banned. Nothing is recorded, because a scrape must not lead to a ban.
pub(crate) async fn recognize(api: &AdminApi, origin: Origin, credential: &Credential) -> Option<Caller> {
    if api.ban_reason(origin).is_some() {
        return None;
    }

    let (actor, rights) = match credential {
        Credential::Missing | Credential::Malformed => return None,
        Credential::Token(token) => verify_token(api, token).ok()?,
        Credential::Session(token) => session::verify(api, token).await.ok()?,
    };
    Some(Caller::new(actor, rights, origin))
}

/// Fails if the client's address is banned. The health and metrics routes do not check this, so that a banned load
/// balancer can still reach them.
pub(crate) async fn reject_banned(api: &AdminApi, origin: Origin, method: &'static str) -> Result<(), Problem> {
    let Some(reason) = api.ban_reason(origin) else {
        return Ok(());
    };
    throttle_failure(api, origin, LoginFailure::new(method, ReasonCode::Banned, &reason)).await?;
    let detail = "this address is banned";
    Err(Problem::new(ProblemCode::Banned, detail)
        .with_hint("connect from another address, or use the local socket on a node"))
}

/// The reason for a failed authentication, which is recorded in the journal and is not sent to the client.
pub(crate) struct LoginFailure {
    method: &'static str,
    code: ReasonCode,
    reason: String,
    /// The administrator, or empty if unknown.
    actor: String,
    /// The name of the API token, if it exists.
    token: Option<Name>,
}

impl LoginFailure {
    pub(crate) fn new(method: &'static str, code: ReasonCode, reason: &str) -> Self {
        Self {
            method,
            code,
            reason: reason.to_owned(),
            actor: String::new(),
            token: None,
        }
    }

    pub(crate) fn by(self, actor: &str) -> Self {
        let actor = actor.to_owned();
        Self { actor, ..self }
    }

    /// Records the failure, subject to a per-second limit.
    pub(crate) fn record(self, api: &AdminApi, origin: Origin) {
        let mut requester = origin.requester();
        requester.actor = self.actor;
        requester.token = self.token;
        let method = self.method;
        let code = self.code;
        let log_limiter = &api.token_throttle.log_limiter;
        log_limiter.record(&api.node.journal, self.reason, |reason| Event::AdminLoginFailed {
            requester,
            method,
            code,
            reason,
        });
    }

    fn invalid_token() -> Self {
        Self::new("token", ReasonCode::InvalidToken, "invalid API token")
    }
}

/// Returns the same error for missing, malformed, unknown, expired and disabled credentials.
fn unauthorized() -> Problem {
    Problem::new(
        ProblemCode::Unauthorized,
        "send a valid API token as `Authorization: Bearer argosy_...`",
    )
}

/// Records a failed login, and delays the response according to the recent failures of the peer's address.
pub(crate) async fn throttle_failure(api: &AdminApi, origin: Origin, failure: LoginFailure) -> Result<(), Problem> {
    failure.record(api, origin);
    let Origin::Remote(peer) = origin else {
        return Ok(());
    };
    if api.token_throttle.delay(peer.ip(), api.node.clock.now()).await {
        return Ok(());
    }
    Err(Problem::new(ProblemCode::TooManyFailures, "too many rejected requests").with_hint("try again later"))
}

#[derive(PartialEq, Eq)]
pub(crate) enum Credential {
    Missing,
    Token(String),
    Session(String),
    Malformed,
}

pub(crate) fn parse_bearer(headers: &HeaderMap) -> Credential {
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    let (Some(value), None) = (values.next(), values.next()) else {
        return if headers.contains_key(header::AUTHORIZATION) {
            Credential::Malformed
        } else {
            Credential::Missing
        };
    };
    let token = value.to_str().ok().and_then(|value| {
        let (scheme, token) = value.split_once(' ')?;
        (scheme.eq_ignore_ascii_case("bearer") && token.starts_with(TOKEN_PREFIX)).then(|| token.to_owned())
    });
    match token {
        Some(token) if token.starts_with(SESSION_PREFIX) => Credential::Session(token),
        Some(token) => Credential::Token(token),
        None => Credential::Malformed,
    }
}

/// A cached index from secret hash to API token name.
pub type TokenIndex = Memo<ObjectMap<ApiToken>, HashMap<[u8; 32], Name>>;

/// Looks up a token by the hash of its secret, and checks that it has not expired and that its administrator is
/// enabled.
///
/// An unauthenticated client can present any number of tokens, so the lookup uses an index instead of scanning all
/// tokens. It need not be constant-time, because a partial hash match reveals nothing about the secret.
fn verify_token(api: &AdminApi, token: &str) -> Result<(Actor, Rights), LoginFailure> {
    let view = api.node.view();
    let now = api.node.clock.now();

    let names = api.tokens.get_or_compute(
        |tokens| tokens.ptr_eq(&view.api_tokens),
        || (view.api_tokens.clone(), index_by_hash(&view.api_tokens)),
    );
    let stored = names
        .get(&sha256(token.as_bytes()))
        .and_then(|name| view.api_tokens.get(name));
    let stored = stored.ok_or_else(LoginFailure::invalid_token)?;

    let failure = |code, reason| LoginFailure {
        token: Some(stored.name.clone()),
        ..LoginFailure::new("token", code, reason).by(stored.spec.administrator.name().as_str())
    };

    if stored.spec.expires_at.is_some_and(|expires_at| expires_at <= now) {
        return Err(failure(ReasonCode::CredentialExpired, "the API token has expired"));
    }

    let administrator = view.administrators.get(stored.spec.administrator.name());
    let Some(administrator) = administrator.filter(|administrator| administrator.spec.enabled) else {
        return Err(failure(ReasonCode::AccountDisabled, "the administrator is disabled"));
    };

    let actor = Actor::Administrator {
        name: administrator.name.clone(),
        token: stored.name.clone(),
        secret_hash: stored.spec.secret_hash,
    };
    Ok((actor, administrator.spec.rights().limited_to(&stored.spec.tenants)))
}

/// Builds the token index. If two tokens have the same secret, the first one wins.
fn index_by_hash(tokens: &ObjectMap<ApiToken>) -> HashMap<[u8; 32], Name> {
    let mut names = HashMap::new();
    for (name, token) in tokens.iter() {
        names.entry(token.spec.secret_hash).or_insert_with(|| name.clone());
    }
    names
}
