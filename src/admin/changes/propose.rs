//! A change on its way: proposed, recorded, answered.
//!
//! What it consists of is left to the routes; whether it is made, to the catalog.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_auth::ssh_algorithms::{self, Unfit};
use argosy_cluster::{Committed, ProposeError, RequestId};
use argosy_events::Event;
use argosy_model::catalog::{
    Ban, BanTarget, Command, Expected, Kind, ObjectKey, Outcome, Rejection, Service, ServiceKind, Spec, Transaction,
    View, codec, feature_level,
};
use argosy_model::ids::Name;
use axum::response::{IntoResponse, Response};
use http::{HeaderValue, StatusCode, header};
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

use super::enforced::{self, Awaited};
use crate::dto;
use crate::problem::{Problem, ProblemKind};
use crate::request::etag;
use crate::security::authn::{Caller, SERVICE_NAME};
use crate::{AdminApi, crypto, limits};

/// Names a request and what was asked by it, so that a repetition is recognised.
#[derive(Debug, Clone, Copy)]
pub struct RequestFingerprint {
    /// The request's id.
    pub id: RequestId,
    /// The id that the caller knows it by.
    pub named: RequestId,
    /// A hash of who asked what of which path under which precondition.
    pub body_hash: [u8; 32],
}

impl RequestFingerprint {
    /// The request `id` of `caller`; `parts` are method, path, preconditions and body.
    ///
    /// The hash is replicated, so that of a body that may hold a password or another secret is a slow one, as the password's own:
    /// a fast one could be guessed at.
    pub async fn new(api: &AdminApi, id: RequestId, caller: &Caller, parts: &[&[u8]]) -> Result<Self, Problem> {
        let mut text = Zeroizing::new(format!("{:?}", caller.actor).into_bytes());
        for part in parts {
            // The length keeps two parts from being read as one.
            text.extend((part.len() as u64).to_be_bytes());
            text.extend_from_slice(part);
        }
        let holds = |word: &[u8]| text.windows(word.len()).any(|window| window == word);
        // A field's name can hide behind JSON's escapes.
        let names_secret = dto::secret_field_names().iter().any(|name| holds(name.as_bytes()));
        if !holds(b"password") && !names_secret && !holds(b"\\u") {
            let body_hash = crypto::sha256(&text);
            return Ok(Self {
                id,
                named: id,
                body_hash,
            });
        }
        let permit = api.builds.clone().acquire_owned().await;
        let permit = permit.map_err(|_| Problem::new(ProblemKind::Internal, "the node is stopping"))?;
        let hashed = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            crypto::slow_hash(&text, &id.0).map_err(|error| format!("cannot hash a request: {error}"))
        });
        match hashed.await {
            Ok(Ok(body_hash)) => Ok(Self {
                id,
                named: id,
                body_hash,
            }),
            Ok(Err(reason)) => Err(Problem::new(ProblemKind::Internal, reason)),
            Err(_) => Err(Problem::new(ProblemKind::Internal, "the request cannot be hashed")),
        }
    }

    /// The `tries`-th repetition of the request (0: the request itself) under an id that follows from its own, so
    /// that who asks again with the same id goes through the same repetitions.
    #[must_use]
    pub fn again(self, tries: u32) -> Self {
        if tries == 0 {
            return self;
        }
        let mut text = self.named.0.to_vec();
        text.extend(tries.to_be_bytes());
        let mut id = [0; 16];
        id.copy_from_slice(&crypto::sha256(&text)[..16]);
        Self {
            id: RequestId(id),
            ..self
        }
    }
}

/// How a change is to be made and answered.
pub struct Change {
    /// What is to change.
    pub transaction: Transaction,
    /// Names the request.
    pub request: RequestFingerprint,
    /// Wait until every member has enforced it.
    pub wait: Option<Duration>,
    /// Secrets that were made for it and are shown once.
    pub secrets: Vec<NewSecret>,
    /// If another change came in between, it is tried again: then that is no refusal that is told.
    pub again: bool,
}

/// A secret that was made for an object.
pub struct NewSecret {
    /// The object; an API token.
    pub key: ObjectKey,
    /// The secret.
    pub secret: Zeroizing<String>,
}

/// Proposes a change and records what became of it. It goes on even if the caller hangs up meanwhile.
///
/// Gives the revision; a refusal or an unknown outcome is a problem that names the request.
pub async fn make(
    api: &Arc<AdminApi>,
    caller: &Caller,
    transaction: Transaction,
    request: RequestFingerprint,
) -> Result<u64, Problem> {
    propose(api, caller, transaction, request, false).await
}

/// Does what is no change of the catalog, with its event, to the end: it goes on even if the caller hangs up meanwhile.
pub async fn to_its_end<T: Send + 'static>(
    work: impl Future<Output = Result<T, Problem>> + Send + 'static,
) -> Result<T, Problem> {
    tokio::spawn(work).await.unwrap_or_else(|_| {
        let problem = Problem::new(ProblemKind::OutcomeUnknown, "it is not known whether this was done");
        Err(problem.with("outcome", "unknown"))
    })
}

/// Refuses what would harm the cluster or shut out who asks, before the catalog judges it.
pub fn harmless(api: &AdminApi, caller: &Caller, transaction: &Transaction) -> Result<(), Problem> {
    readable_by_all(api, transaction)?;
    services_go_on(&api.cluster.view(), transaction)?;
    spares_caller(api, caller, transaction)
}

/// Refuses what would leave an SSH service with host keys that its settings do not let it show: it would turn everybody
/// away. Both are judged as the whole change makes them, also by a rollback. A service that was so before can be
/// switched off.
fn services_go_on(view: &View, transaction: &Transaction) -> Result<(), Problem> {
    let known = |name: &Name| view.host_keys.get(name).map(|key| key.spec.algorithm.as_str());
    let mut keys: BTreeMap<&Name, &str> = BTreeMap::new();
    let mut services: BTreeMap<&Name, &Service> = BTreeMap::new();
    for (name, spec) in &transaction.puts {
        match spec {
            // One that is sealed anew, for instance, changes nothing for its services.
            Spec::HostKey(key) if known(name) != Some(key.algorithm.as_str()) => {
                keys.insert(name, key.algorithm.as_str());
            }
            Spec::Service(service) => {
                services.insert(name, service);
            }
            _ => {}
        }
    }
    let is_deleted = |name: &Name| {
        let mut deletes = transaction.deletes.iter();
        deletes.any(|key| key.kind == Kind::Service && key.name == *name)
    };
    for (name, present) in view.services.iter() {
        if present.spec.host_keys.iter().any(|key| keys.contains_key(key.name())) && !is_deleted(name) {
            services.entry(name).or_insert(&present.spec);
        }
    }
    for (name, service) in services {
        let Err(unfit) = suits_host_keys(service, |key| keys.get(key).copied().or_else(|| known(key))) else {
            continue;
        };
        let is_on = service.enabled || service.nodes.values().any(|differs| differs.enabled == Some(true));
        let before = view.services.get(name);
        if !is_on && before.is_some_and(|before| suits_host_keys(&before.spec, known).is_err()) {
            continue;
        }
        let detail = format!(
            "service `{name}` would turn everybody away: its `ssh.{}` {}",
            unfit.field, unfit.reason
        );
        let object = json!({ "kind": Kind::Service.as_str(), "name": name });
        return Err(Problem::new(ProblemKind::Invalid, detail).with("object", object));
    }
    Ok(())
}

/// Whether an SSH service can show one of its host keys, whose algorithms are `known`.
fn suits_host_keys<'a>(service: &Service, known: impl Fn(&Name) -> Option<&'a str>) -> Result<(), Unfit> {
    if service.kind != ServiceKind::Sftp {
        return Ok(());
    }
    let shown: Vec<&str> = service.host_keys.iter().filter_map(|key| known(key)).collect();
    ssh_algorithms::check(&service.ssh, &shown)
}

/// Refuses what a node of an older release could not read, as long as there may be one.
fn readable_by_all(api: &AdminApi, transaction: &Transaction) -> Result<(), Problem> {
    let level = api.cluster.feature_level();
    if level >= feature_level::NEWEST || level >= codec::feature_level(transaction) {
        return Ok(());
    }
    let detail = "nodes of an older release could not read this change and would stop; make it again once every node \
                  runs this release";
    Err(Problem::new(ProblemKind::Unavailable, detail))
}

/// Refuses a ban of the very address that asks for it: its caller would be shut out of every node at once, with
/// everybody who is there, and could not take it back.
fn spares_caller(api: &AdminApi, caller: &Caller, transaction: &Transaction) -> Result<(), Problem> {
    let Some(own) = caller.origin.address() else {
        return Ok(());
    };
    let now = api.clock.now();
    let concerns_own = |spec: &Spec| match spec {
        Spec::Ban(Ban {
            target: BanTarget::Network(network),
            until,
            ..
        }) => network.contains(&own) && until.is_none_or(|until| now < until),
        _ => false,
    };
    let Some((name, _)) = transaction.puts.iter().find(|(_, spec)| concerns_own(spec)) else {
        return Ok(());
    };
    let allowed = api.cluster.view().settings().throttle.allow;
    if allowed.iter().any(|network| network.contains(&own)) {
        return Ok(());
    }
    let detail = format!(
        "ban `{name}` would shut out {own}, from where you ask, and you could not take it back; name a network without \
         it, have an owner put it into the settings' `throttle.allow`, or ask as root on a node"
    );
    Err(Problem::new(ProblemKind::Invalid, detail))
}

async fn propose(
    api: &Arc<AdminApi>,
    caller: &Caller,
    transaction: Transaction,
    request: RequestFingerprint,
    again: bool,
) -> Result<u64, Problem> {
    harmless(api, caller, &transaction).map_err(|problem| problem.with("request", request.named.to_string()))?;
    let (api, caller) = (api.clone(), caller.clone());
    let task = tokio::spawn(async move {
        let command = Command {
            actor: caller.actor.clone(),
            from: caller.origin.address(),
            at: api.clock.now(),
            transaction: transaction.clone(),
        };
        let answer = api
            .cluster
            .propose_request(request.id, request.body_hash, command, limits::PROPOSE_DEADLINE)
            .await;
        let is_stale = |outcome: &Outcome| matches!(outcome, Outcome::Rejected(Rejection::Stale { .. }));
        if !(again && answer.as_ref().is_ok_and(|committed| is_stale(&committed.outcome))) {
            record(&api, &caller, &transaction, &answer);
        }
        match answer {
            Ok(Committed {
                revision,
                outcome: Outcome::Applied,
            }) => Ok(revision),
            Ok(Committed {
                outcome: Outcome::Rejected(refusal),
                ..
            }) => Err(refused(&refusal, &transaction)),
            Err(error) => Err(Problem::from_propose(&error)),
        }
    });
    let answer = task.await.unwrap_or_else(|_| {
        let problem = Problem::new(
            ProblemKind::OutcomeUnknown,
            format!(
                "it is not known whether the change was made; ask again with request id {}",
                request.named
            ),
        );
        Err(problem.with("outcome", "unknown"))
    });
    answer.map_err(|problem| problem.with("request", request.named.to_string()))
}

/// [`make`], answered with the revision, new secrets, and, if asked for, what each member has enforced.
pub async fn answer(api: &Arc<AdminApi>, caller: &Caller, change: Change) -> Result<Response, Problem> {
    answer_with(api, caller, change, Map::new()).await
}

/// [`answer`], with more members.
pub async fn answer_with(
    api: &Arc<AdminApi>,
    caller: &Caller,
    change: Change,
    mut body: Map<String, Value>,
) -> Result<Response, Problem> {
    let doors = enforced::concerns_doors(&change.transaction);
    let revision = propose(api, caller, change.transaction, change.request, change.again).await?;
    body.insert("revision".to_owned(), revision.into());
    body.insert("request".to_owned(), change.request.named.to_string().into());
    if !change.secrets.is_empty() {
        let view = api.cluster.view();
        let shown: Vec<_> = change.secrets.iter().map(|new| show_secret(new, &view)).collect();
        body.insert("secrets".to_owned(), shown.into());
    }
    if let Some(wait) = change.wait {
        let awaited = Awaited { revision, doors };
        body.insert("enforced".to_owned(), enforced::wait(api, awaited, wait).await);
    }
    let mut response = json(StatusCode::OK, &Value::Object(body));
    let headers = response.headers_mut();
    if let Ok(tag) = HeaderValue::from_str(&etag::of(revision)) {
        headers.insert(header::ETAG, tag);
    }
    if let Ok(request) = HeaderValue::from_str(&change.request.named.to_string()) {
        headers.insert("x-request-id", request);
    }
    Ok(response)
}

/// A repeated request makes a second secret, but the first one is what counts: then null is shown.
fn show_secret(new: &NewSecret, view: &View) -> Value {
    let row = view.api_tokens.get(&new.key.name);
    let counts = row.is_some_and(|row| row.spec.secret_hash == crypto::sha256(new.secret.as_bytes()));
    json!({
        "kind": new.key.kind.as_str(),
        "name": new.key.name,
        "secret": counts.then(|| new.secret.as_str()),
    })
}

/// A JSON answer.
pub fn json(status: StatusCode, body: &Value) -> Response {
    let headers = [(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))];
    (status, headers, format!("{body}\n")).into_response()
}

/// A refusal of a transaction as a problem.
pub fn refused(refusal: &Rejection, transaction: &Transaction) -> Problem {
    let mut problem = Problem::from_refusal(refusal);
    if let Rejection::Stale {
        key,
        current: Some(revision),
    } = refusal
    {
        let absent = |row: &(argosy_model::catalog::ObjectKey, Expected)| row.0 == *key && row.1 == Expected::Absent;
        if transaction.expected.iter().any(absent) {
            problem.detail = format!("{key} exists already, at revision {revision}");
        }
    }
    problem
}

fn record(
    api: &AdminApi,
    caller: &Caller,
    transaction: &Transaction,
    answer: &Result<Committed<Outcome>, ProposeError>,
) {
    let (actor, from) = (caller.to_string(), caller.origin.to_string());
    let refused = |reason: String| Event::ChangeRejected {
        actor: actor.clone(),
        from: from.clone(),
        protocol: SERVICE_NAME,
        reason,
    };
    let event = match answer {
        Ok(Committed {
            revision,
            outcome: Outcome::Applied,
        }) => {
            let puts = transaction
                .puts
                .iter()
                .map(|(name, spec)| format!("put {} `{name}`", spec.kind().as_str()));
            let deletes = transaction.deletes.iter().map(|key| format!("delete {key}"));
            Event::CatalogChanged {
                actor: actor.clone(),
                from: from.clone(),
                protocol: SERVICE_NAME,
                revision: *revision,
                objects: puts.chain(deletes).collect(),
            }
        }
        Ok(Committed {
            outcome: Outcome::Rejected(refusal),
            ..
        }) => refused(refusal.to_string()),
        Err(error @ ProposeError::OutcomeUnknown { .. }) => Event::ChangeOutcomeUnknown {
            actor: actor.clone(),
            from: from.clone(),
            protocol: SERVICE_NAME,
            reason: error.to_string(),
        },
        Err(error) => refused(error.to_string()),
    };
    api.journal.record(event);
}
