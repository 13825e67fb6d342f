//! Proposes a change to the cluster, records its outcome in the journal and builds the response.

use std::sync::Arc;
use std::time::Duration;

use argosy_cluster::{Committed, RequestId};
use argosy_model::catalog::rules::{self, ProposalError};
use argosy_model::catalog::{
    Kind, ObjectKey, Outcome, Precondition, Rejection, Transaction, View, codec, feature_level,
};
use axum::response::{IntoResponse, Response};
use http::{HeaderValue, StatusCode, header};
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

use super::enforced::{self, EnforcementTarget};
use crate::problem::{Problem, ProblemKind};
use crate::request::etag;
use crate::security::authn::Caller;
use crate::{AdminApi, dto, limits};

/// Identifies a request and its content, so that a retry can be recognized.
#[derive(Debug, Clone, Copy)]
pub struct RequestFingerprint {
    /// The request ID of this attempt.
    pub id: RequestId,
    /// The request ID that the caller knows, which is the same for all attempts.
    pub original_id: RequestId,
    /// A hash of the actor, method, path, preconditions and body.
    pub body_hash: [u8; 32],
}

impl RequestFingerprint {
    /// Computes the fingerprint of request `id` from `caller`. `parts` are the method, path, preconditions and body.
    ///
    /// The hash is replicated. If the body may contain a password or another secret, a slow password hash is used,
    /// because a fast one could be brute-forced.
    pub async fn new(api: &AdminApi, id: RequestId, caller: &Caller, parts: &[&[u8]]) -> Result<Self, Problem> {
        let mut text = Zeroizing::new(format!("{:?}", caller.actor).into_bytes());
        for part in parts {
            // The length prefix keeps the boundaries between parts unambiguous.
            text.extend((part.len() as u64).to_be_bytes());
            text.extend_from_slice(part);
        }
        let contains = |needle: &[u8]| text.windows(needle.len()).any(|window| window == needle);
        // A field name can be disguised with JSON `\u` escapes.
        let has_secret_field = dto::secret_field_names().iter().any(|name| contains(name.as_bytes()));
        if !contains(b"password") && !has_secret_field && !contains(b"\\u") {
            let body_hash = argosy_crypto::sha256(&text);
            return Ok(Self {
                id,
                original_id: id,
                body_hash,
            });
        }
        let permit = api.hash_permits.clone().acquire_owned().await;
        let permit = permit.map_err(|_| Problem::new(ProblemKind::Internal, "the node is shutting down"))?;
        let hashed = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            argosy_crypto::slow_hash(&text, &id.0).map_err(|error| format!("failed to hash the request: {error}"))
        });
        match hashed.await {
            Ok(Ok(body_hash)) => Ok(Self {
                id,
                original_id: id,
                body_hash,
            }),
            Ok(Err(reason)) => Err(Problem::new(ProblemKind::Internal, reason)),
            Err(_) => Err(Problem::new(ProblemKind::Internal, "failed to hash the request")),
        }
    }

    /// Returns the fingerprint for retry number `attempt`, where 0 is the original request.
    ///
    /// The ID is derived from the original one, so a client that resends the request goes through the same sequence of
    /// IDs.
    #[must_use]
    pub fn for_attempt(self, attempt: u32) -> Self {
        if attempt == 0 {
            return self;
        }
        let mut text = self.original_id.0.to_vec();
        text.extend(attempt.to_be_bytes());
        let mut id = [0; 16];
        id.copy_from_slice(&argosy_crypto::sha256(&text)[..16]);
        Self {
            id: RequestId(id),
            ..self
        }
    }
}

/// A change to propose, with the options for its response.
pub struct Change {
    /// The transaction to propose.
    pub transaction: Transaction,
    /// Fingerprint of the request.
    pub request: RequestFingerprint,
    /// How long to wait for every member to enforce the change, if at all.
    pub wait: Option<Duration>,
    /// Secrets generated for the change, which the response reveals once.
    pub secrets: Vec<NewSecret>,
    /// Whether the caller retries after a conflicting change. If so, that rejection is not recorded in the journal.
    pub will_retry: bool,
}

/// A secret generated for an object.
pub struct NewSecret {
    /// Key of the object, which is an API token.
    pub key: ObjectKey,
    /// The secret in plaintext.
    pub secret: Zeroizing<String>,
}

/// Proposes a change under a new request ID, records its outcome and returns the new revision. The proposal continues
/// if the client disconnects.
///
/// # Errors
/// A rejection or an unknown outcome is returned as a problem that includes the request ID.
pub async fn commit(api: &Arc<AdminApi>, caller: &Caller, transaction: Transaction) -> Result<u64, Problem> {
    let id = argosy_crypto::random().map(RequestId);
    let id = id.map_err(|error| Problem::new(ProblemKind::Internal, error.to_string()))?;
    let request = RequestFingerprint::new(api, id, caller, &[]).await?;
    propose(api, caller, transaction, request, false).await
}

/// Runs an operation other than a catalog change in its own task, so that it completes and records its event even if
/// the client disconnects.
pub async fn run_to_completion<T: Send + 'static>(
    work: impl Future<Output = Result<T, Problem>> + Send + 'static,
) -> Result<T, Problem> {
    tokio::spawn(work).await.unwrap_or_else(|_| {
        let problem = Problem::new(
            ProblemKind::OutcomeUnknown,
            "it is not known whether the operation completed",
        );
        Err(problem.with("outcome", "unknown"))
    })
}

/// Rejects a transaction that would harm the cluster or lock out the caller. Runs before the catalog validates it.
pub async fn check_safety(api: &AdminApi, caller: &Caller, transaction: &Transaction) -> Result<(), Problem> {
    check_feature_level(api, transaction)?;
    let (view, now) = (api.node.view(), api.node.clock.now());
    rules::check_proposal(&view, transaction, caller.origin.address(), now).map_err(|error| {
        let problem = Problem::new(ProblemKind::Invalid, error.to_string());
        match error {
            ProposalError::UnusableSshService { service, .. } => {
                problem.with("object", json!({ "kind": Kind::Service, "name": service }))
            }
            ProposalError::TotpOwnerCase { .. } => problem.with("field", "name"),
            ProposalError::SelfBan { .. } => problem,
        }
    })?;
    super::storage_roots::check(api, transaction).await
}

/// Rejects a transaction that nodes of an older release could not decode, while the cluster may still have such nodes.
fn check_feature_level(api: &AdminApi, transaction: &Transaction) -> Result<(), Problem> {
    let level = api.node.feature_level();
    if level >= feature_level::NEWEST || level >= codec::feature_level(transaction) {
        return Ok(());
    }
    let detail =
        "nodes of an older release could not read this change and would stop; retry once every node runs this release";
    Err(Problem::new(ProblemKind::Unavailable, detail))
}

async fn propose(
    api: &Arc<AdminApi>,
    caller: &Caller,
    transaction: Transaction,
    request: RequestFingerprint,
    will_retry: bool,
) -> Result<u64, Problem> {
    check_safety(api, caller, &transaction)
        .await
        .map_err(|problem| problem.with("request", request.original_id.to_string()))?;
    let (api, caller) = (api.clone(), caller.clone());
    let task = tokio::spawn(async move {
        let result = api
            .node
            .propose(transaction.clone())
            .by(caller.actor.clone(), caller.origin.address())
            .for_request(request.id, request.body_hash)
            .submit(limits::PROPOSE_DEADLINE)
            .await;
        let is_stale = |outcome: &Outcome| matches!(outcome, Outcome::Rejected(Rejection::PreconditionFailed { .. }));
        if !(will_retry && result.as_ref().is_ok_and(|committed| is_stale(&committed.outcome))) {
            super::events::record_outcome(&api, &caller, &transaction, &result).await;
        }
        match result {
            Ok(Committed {
                revision,
                outcome: Outcome::Applied,
            }) => Ok(revision),
            Ok(Committed {
                outcome: Outcome::Rejected(rejection),
                ..
            }) => Err(rejection_to_problem(&rejection, &transaction)),
            Err(error) => Err(Problem::from_propose(&error)),
        }
    });
    let result = task.await.unwrap_or_else(|_| {
        let problem = Problem::new(
            ProblemKind::OutcomeUnknown,
            format!(
                "it is not known whether the change was applied; retry with request ID {}",
                request.original_id
            ),
        );
        Err(problem.with("outcome", "unknown"))
    });
    result.map_err(|problem| problem.with("request", request.original_id.to_string()))
}

/// Proposes a change like [`commit`], and responds with the revision, any new secrets and, if requested, the
/// enforcement state of each member.
pub async fn commit_and_respond(api: &Arc<AdminApi>, caller: &Caller, change: Change) -> Result<Response, Problem> {
    commit_and_respond_with(api, caller, change, Map::new()).await
}

/// Like [`commit_and_respond`], but adds the members of `body` to the response.
pub async fn commit_and_respond_with(
    api: &Arc<AdminApi>,
    caller: &Caller,
    change: Change,
    mut body: Map<String, Value>,
) -> Result<Response, Problem> {
    let warnings = warnings(&api.node.view(), &change.transaction);
    if !warnings.is_empty() {
        body.insert("warnings".to_owned(), warnings.into());
    }
    let waited_for = change.wait.map(|wait| (wait, change.transaction.clone()));
    let revision = propose(api, caller, change.transaction, change.request, change.will_retry).await?;
    body.insert("revision".to_owned(), revision.into());
    body.insert("request".to_owned(), change.request.original_id.to_string().into());
    if !change.secrets.is_empty() {
        let view = api.node.view();
        let secrets: Vec<_> = change.secrets.iter().map(|new| secret_to_json(new, &view)).collect();
        body.insert("secrets".to_owned(), secrets.into());
    }
    if let Some((wait, transaction)) = waited_for {
        let objects = enforced::affected_objects(&api.node.view(), &transaction);
        let target = EnforcementTarget { revision, objects };
        body.insert(
            "enforced".to_owned(),
            enforced::wait_for_members(api, &target, wait).await,
        );
    }
    let mut response = json_response(StatusCode::OK, &Value::Object(body));
    let headers = response.headers_mut();
    if let Ok(tag) = HeaderValue::from_str(&etag::from_revision(revision)) {
        headers.insert(header::ETAG, tag);
    }
    if let Ok(request) = HeaderValue::from_str(&change.request.original_id.to_string()) {
        headers.insert("x-request-id", request);
    }
    Ok(response)
}

/// Returns the first warnings about a transaction, each with its object.
fn warnings(view: &View, transaction: &Transaction) -> Vec<String> {
    let warnings = transaction.puts.iter().flat_map(|(name, spec)| {
        let before = view
            .objects(spec.kind())
            .object(name.as_str())
            .map(|object| object.spec);
        let warnings = super::diff::warnings(before.as_ref(), spec).into_iter();
        warnings.map(move |warning| format!("{} `{name}`: {warning}", spec.kind()))
    });
    warnings.take(limits::MAX_WARNINGS).collect()
}

/// Returns the JSON for a new secret. A repeated request generates a second secret that is never stored, so null is
/// returned in its place.
fn secret_to_json(new: &NewSecret, view: &View) -> Value {
    let row = view.api_tokens.get(&new.key.name);
    let is_stored = row.is_some_and(|row| row.spec.secret_hash == argosy_crypto::sha256(new.secret.as_bytes()));
    json!({
        "kind": new.key.kind.as_str(),
        "name": new.key.name,
        "secret": is_stored.then(|| new.secret.as_str()),
    })
}

/// Builds a JSON response.
pub fn json_response(status: StatusCode, body: &Value) -> Response {
    let headers = [(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))];
    (status, headers, format!("{body}\n")).into_response()
}

/// Converts the rejection of `transaction` to a problem.
pub fn rejection_to_problem(rejection: &Rejection, transaction: &Transaction) -> Problem {
    let mut problem = Problem::from_rejection(rejection);
    if let Rejection::PreconditionFailed {
        key,
        current: Some(revision),
    } = rejection
    {
        let absent =
            |row: &(argosy_model::catalog::ObjectKey, Precondition)| row.0 == *key && row.1 == Precondition::Absent;
        if transaction.expected.iter().any(absent) {
            problem.detail = format!("{key} already exists at revision {revision}");
            return problem.with("exists", true);
        }
    }
    problem
}
