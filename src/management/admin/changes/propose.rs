//! Proposes a change to the cluster, records its outcome in the journal and builds the response.

use std::sync::Arc;
use std::time::Duration;

use argosy_api::changes::{Changed, NewSecret};
use argosy_api::findings::Finding;
use argosy_api::{Problem, ProblemCode};
use argosy_catalog::rules::{self, ProposalError};
use argosy_cluster::{Committed, RequestId};
use argosy_crypto::gateway::Token;
use argosy_model::catalog::tables::operational::OperationalOp;
use argosy_model::catalog::{
    Kind, ObjectKey, Outcome, Precondition, Rejection, Spec, Transaction, View, Violation, codec, feature_level,
};
use argosy_util::crypto::{random, sha256};
use futures_util::FutureExt;
use zeroize::Zeroizing;

use super::enforced::EnforcementTarget;
use super::observed::released_files::EnabledPartners;
use super::partner_folders::PartnerFolders;
use super::{enforced, observed, partner_files, plan};
use crate::request::patience;
use crate::security::authn::Caller;
use crate::security::{budgets, tenants};
use crate::{AdminApi, dto, limits, problem};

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
    /// The hash is replicated. If the parts may contain a secret, a slow password hash is used, because a fast one
    /// could be brute-forced.
    pub async fn new(
        api: &AdminApi,
        id: RequestId,
        caller: &Caller,
        parts: &[&[u8]],
        secrecy: dto::Secrecy,
    ) -> Result<Self, Problem> {
        let mut text = Zeroizing::new(serde_json::to_vec(&caller.actor).map_err(Problem::internal)?);
        for part in parts {
            // The length prefix keeps the boundaries between parts unambiguous.
            text.extend((part.len() as u64).to_be_bytes());
            text.extend_from_slice(part);
        }

        if secrecy == dto::Secrecy::Public {
            let body_hash = sha256(&text);
            return Ok(Self {
                id,
                original_id: id,
                body_hash,
            });
        }

        let permit = api.hash_permits.acquire().await;
        let hashed = argosy_util::task::blocking(move || {
            let _permit = permit;
            argosy_crypto::slow_hash(&text, &id.0).map_err(|error| format!("failed to hash the request: {error}"))
        });

        match hashed.await {
            Ok(Ok(body_hash)) => Ok(Self {
                id,
                original_id: id,
                body_hash,
            }),
            Ok(Err(reason)) => Err(Problem::internal(reason)),
            Err(_) => Err(Problem::internal("failed to hash the request")),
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
        Self {
            id: derive_id(self.original_id, &attempt.to_be_bytes()),
            ..self
        }
    }
}

fn derive_id(from: RequestId, suffix: &[u8]) -> RequestId {
    let mut id = [0; 16];
    id.copy_from_slice(&sha256(&[from.0.as_slice(), suffix].concat())[..16]);
    RequestId(id)
}

/// A change to propose, with the options for its response.
pub struct Change {
    /// The transaction to propose.
    pub transaction: Transaction,
    /// Fingerprint of the request.
    pub request: RequestFingerprint,
    /// How long to wait for every member to enforce the change. Without it, only a revocation waits.
    pub wait: Option<Duration>,
    /// Secrets generated for the change, which the response reveals once.
    pub secrets: Vec<GeneratedSecret>,
    /// Whether the caller retries after a conflicting change. If so, that rejection is not recorded in the journal.
    pub will_retry: bool,
}

/// A secret generated for an object.
pub struct GeneratedSecret {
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
    let id = random().map(RequestId);
    let id = id.map_err(Problem::internal)?;
    let request = RequestFingerprint::new(api, id, caller, &[], dto::Secrecy::Public).await?;
    propose(api, caller, transaction, request, false).await
}

/// Rejects a transaction that would harm the cluster or lock out the caller. Runs before the catalog validates it.
pub async fn check_safety(api: &AdminApi, caller: &Caller, transaction: &Transaction) -> Result<(), Problem> {
    check_feature_level(api, transaction)?;
    super::relayed_shares::check(&api.node.view(), transaction)?;
    partner_files::wait_for_earlier(api, caller, transaction).boxed().await;

    // Skip these checks for an administrator of tenants. The catalog rejects whatever they concern, and their errors
    // would describe the cluster.
    if caller.tenants().is_some() {
        return Ok(());
    }
    let view = api.node.view();
    let now = api.node.clock.now();
    rules::check_proposal(&view, transaction, caller.origin.address(), now).map_err(|error| {
        let problem = Problem::from_error(ProblemCode::Invalid, &error);
        match error {
            ProposalError::UnusableSshService { service, .. } => problem.with_object(ObjectKey {
                kind: Kind::Service,
                name: service,
            }),
            ProposalError::TotpOwnerCase { .. } => problem.with_field("name"),
            ProposalError::UnknownGateway { .. } => problem.with_field("gateways"),
            ProposalError::CompetingTransfers { .. } => problem.with_field("source"),
            ProposalError::SelfBan { .. } | ProposalError::NotSecondFactor { .. } => problem,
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
    let detail = "nodes of an older release could not read this change and would stop";
    Err(Problem::new(ProblemCode::Unavailable, detail).with_hint("retry once every node runs this release"))
}

async fn propose(
    api: &Arc<AdminApi>,
    caller: &Caller,
    mut transaction: Transaction,
    mut request: RequestFingerprint,
    will_retry: bool,
) -> Result<u64, Problem> {
    transaction.approval = caller.approval.clone();
    transaction.keeps_identities =
        api.node.feature_level() >= 2 && transaction.deletes.iter().any(|key| key.kind == Kind::Partner);
    if caller.planning.is_outdated() {
        request.id = derive_id(request.id, b"planned again");
    }

    check_safety(api, caller, &transaction)
        .await
        .map_err(|problem| problem.with_request(request.original_id.to_string()))?;
    if let Err(over_budget) = budgets::admit_change(api, &transaction) {
        if !budgets::is_exempt(api, caller, &transaction) {
            return Err(over_budget);
        }
        // Give a change that exceeds the budget a new request ID. With an ID that was used before, it would have no
        // effect and could be repeated without limit.
        request.id = random().map(RequestId).map_err(Problem::internal)?;
    }

    transaction.basis = caller.planning.take_basis(&transaction);

    let api = api.clone();
    let caller = caller.clone();
    let task = argosy_events::party::spawn(async move {
        let _change = api.grouping.join().await;
        let before = api.node.view();
        let proposal = api
            .node
            .propose(transaction.clone())
            .by(caller.actor.clone(), caller.origin.address())
            .for_request(request.id, request.body_hash);
        let result = patience::submit(&api, &proposal).await;

        match result.as_ref().map(|committed| &committed.outcome) {
            Ok(Outcome::Rejected(Rejection::Invalid(Violation::Outdated))) => caller.planning.set_outdated(),
            Ok(Outcome::Rejected(Rejection::PreconditionFailed { .. })) if will_retry => {}
            _ => super::events::record_outcome(&api, &caller, &before, &transaction, &result).await,
        }

        match result {
            Ok(Committed {
                revision,
                outcome: Outcome::Applied,
            }) => Ok(revision),
            Ok(Committed {
                outcome: Outcome::Rejected(rejection),
                ..
            }) => Err(rejection_to_problem(&api, &caller, &rejection, &transaction)),
            Ok(Committed {
                revision,
                outcome: Outcome::Requested,
            }) => Err(super::approval::pending(revision)),
            Err(error) => Err(problem::from_propose(&error)),
        }
    });

    let result = task.await.unwrap_or_else(|_| {
        let problem = Problem::new(
            ProblemCode::OutcomeUnknown,
            "it is not known whether the change was applied",
        );
        Err(problem.with_hint(format!("retry with request ID {}", request.original_id)))
    });
    result.map_err(|problem| problem.with_request(request.original_id.to_string()))
}

/// Proposes a change like [`commit`], and returns the revision, any new secrets and, if requested, the enforcement state
/// of each member.
pub async fn commit_and_respond(api: &Arc<AdminApi>, caller: &Caller, change: Change) -> Result<Changed, Problem> {
    let transaction = change.transaction;
    observed::check(api, caller, &transaction).await?;
    let before = api.node.view();

    let mut released = argosy_review::Findings::default();
    let enabled = EnabledPartners::by(&before, &transaction);
    enabled.count_files(api, &mut released).boxed().await;

    let revision = propose(api, caller, transaction.clone(), change.request, change.will_retry)
        .boxed()
        .await
        .map_err(|problem| with_pending_secrets(&api.node.view(), &change.secrets, problem))?;
    let view = api.node.view();

    let committed = follow_up(api, caller, before, &transaction, revision, change.wait);
    let mut committed = committed.boxed().await;
    committed.findings.extend(released.finish());
    committed.findings.sort_by_key(|found| found.code);

    Ok(Changed {
        request: Some(change.request.original_id.to_string()),
        secrets: change.secrets.iter().map(|new| reveal(new, &view)).collect(),
        ..committed
    })
}

/// Completes `transaction`, which was applied to `before` as `revision`, and reports on it. Nothing fails any more.
pub async fn follow_up(
    api: &Arc<AdminApi>,
    caller: &Caller,
    before: Arc<View>,
    transaction: &Transaction,
    revision: u64,
    wait: Option<Duration>,
) -> Changed {
    let mut changed = Changed {
        revision,
        ..Changed::default()
    };

    api.authenticator.report_resets(&before, transaction);

    let folders = PartnerFolders::added_by(&before, transaction);
    match findings(api, caller, before.clone(), transaction, &folders)
        .boxed()
        .await
    {
        // The request is a repetition, so `before` is not the state before the change.
        _ if revision <= before.revision => {}
        Ok(findings) => changed.findings = findings,
        Err(problem) => changed
            .warnings
            .push(format!("the change was made, but not reviewed: {}", problem.detail)),
    }

    changed.warnings.extend(folders.create(api).boxed().await);
    changed
        .warnings
        .extend(partner_files::wait(api, &before, transaction, revision).boxed().await);

    if let Some(wait) = wait {
        let objects = enforced::affected_objects(&before, &api.node.view(), transaction);
        changed.enforced = enforced::wait_for_members(api, &EnforcementTarget { revision, objects }, wait).await;
    } else if enforced::is_revocation(&before, transaction, &changed.findings) {
        let lagging = enforced::wait_for_revocation(api, transaction, revision).boxed().await;
        changed.warnings.extend(lagging);
    }

    changed
}

/// Reviews a change after it is made, so that no review can delay or prevent a revocation.
async fn findings(
    api: &AdminApi,
    caller: &Caller,
    before: Arc<View>,
    transaction: &Transaction,
    folders: &PartnerFolders,
) -> Result<Vec<Finding>, Problem> {
    let change = argosy_review::Change::new(before, transaction, caller.tenants())?;

    let reviewed = tokio::time::timeout(limits::REVIEW_DEADLINE, plan::compare(api, &change)).await;
    let too_slow = |_| Problem::new(ProblemCode::Unavailable, "the review took too long");
    let mut findings = reviewed.map_err(too_slow)??.findings;

    observed::add(api, &change, folders, &mut findings).await;
    Ok(findings.finish())
}

/// Like [`commit`], for changes to operational state.
pub async fn commit_operations(
    api: &Arc<AdminApi>,
    caller: &Caller,
    operational: Vec<OperationalOp>,
) -> Result<u64, Problem> {
    commit(
        api,
        caller,
        Transaction {
            operational,
            ..Transaction::default()
        },
    )
    .await
}

impl GeneratedSecret {
    /// Returns whether `spec` has this secret. A repeated request generates a second one, which is never stored.
    fn is_in(&self, spec: &Spec) -> bool {
        match (spec, Token::parse(&self.secret)) {
            (Spec::Gateway(gateway), Some(token)) => gateway
                .keys
                .as_ref()
                .is_some_and(|keys| keys.token_key == token.key.public()),
            (Spec::ApiToken(token), None) => token.secret_hash == sha256(self.secret.as_bytes()),
            _ => false,
        }
    }
}

fn reveal(new: &GeneratedSecret, view: &View) -> NewSecret {
    let is_stored = view.object(&new.key).is_some_and(|object| new.is_in(&object.spec));
    NewSecret {
        kind: new.key.kind.into(),
        name: new.key.name.clone(),
        secret: is_stored.then(|| new.secret.to_string()),
    }
}

/// Adds the secrets of a change that was stored as a request. Only its requester gets them.
fn with_pending_secrets(view: &View, secrets: &[GeneratedSecret], problem: Problem) -> Problem {
    let request = problem
        .members
        .change_request
        .and_then(|id| view.change_requests.all.get(&id)?.command());
    let is_stored = |new: &&GeneratedSecret| {
        request
            .iter()
            .flat_map(|command| &command.transaction.puts)
            .any(|(_, spec)| new.is_in(spec))
    };
    secrets.iter().filter(is_stored).fold(problem, |problem, new| {
        problem.with_pending_secret(&new.key.name, Some(&new.secret))
    })
}

/// Converts the rejection of `transaction` to a problem.
pub fn rejection_to_problem(
    api: &AdminApi,
    caller: &Caller,
    rejection: &Rejection,
    transaction: &Transaction,
) -> Problem {
    let mut problem = problem::from_rejection(&tenants::redact(api, caller, transaction, rejection));

    if let Rejection::Invalid(Violation::RemovalPending { .. }) = rejection {
        return partner_files::explain_delay(&api.node.view(), &caller.rights, problem);
    }

    if let Rejection::PreconditionFailed {
        key,
        current: Some(revision),
    } = rejection
    {
        let absent =
            |row: &(argosy_model::catalog::ObjectKey, Precondition)| row.0 == *key && row.1 == Precondition::Absent;
        if transaction.expected.iter().any(absent) {
            problem.detail = format!("{key} already exists at revision {revision}");
            problem.hint = None;
            return problem.with_exists(true);
        }
    }

    problem
}
