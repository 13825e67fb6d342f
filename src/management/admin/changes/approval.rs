//! Tells the journal and the administrators about change requests and emergency overrides.

use std::collections::BTreeSet;
use std::sync::Arc;

use argosy_api::{Problem, ProblemCode, approval};
use argosy_auth::links::{AccountMail, quote};
use argosy_events::prose::format_time;
use argosy_events::{Event, EventOutcome};
use argosy_model::catalog::tables::change_requests::{ChangeRequest, Person};
use argosy_model::catalog::{AdminRole, Administrator, Object, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;

use super::events::describe_operation;
use crate::request::dispatch::Call;
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

/// Maximum number of administrators who get mail about one request.
const MAX_RECIPIENTS: usize = 50;

/// Returns the response to a change that was stored as the request `id`.
pub fn pending(id: u64) -> Problem {
    let detail = format!("the change needs approval, and was stored as change request {id}; nothing was changed yet");
    let hint = format!("another administrator can review it with `argosy change-request show {id}`");
    Problem::new(ProblemCode::ApprovalPending, detail)
        .with_hint(hint)
        .with_change_request(id)
}

/// Keeps one administrator from getting the secrets with which to act as another, while changes need approval.
///
/// The caller's role and the settings are those of the latest committed state, so an isolated node refuses.
pub async fn check_key_export(call: &Call, subject: &str) -> Result<(), Problem> {
    call.caller.confirm_role(call, AdminRole::Owner).await?;
    if call.caller.approval.is_from_socket || !call.node.view().has_approval() {
        return Ok(());
    }
    let detail = format!("{subject} would let you act as another administrator, and changes need approval");
    Err(Problem::new(ProblemCode::Forbidden, detail).with_hint("run the command on a node"))
}

/// Returns `request` in response form.
pub fn describe(view: &View, request: &ChangeRequest, now: UnixMillis) -> approval::ChangeRequest {
    approval::ChangeRequest {
        id: request.id,
        state: request.state(view, now).into(),
        requested_by: request.requested_by.clone(),
        requested_at: request.requested_at,
        expires_at: request.expires_at,
        reason: request.reason.clone(),
        objects: request.objects.iter().cloned().map(Into::into).collect(),
        object_count: request.object_count,
        operations: request.operations.iter().filter_map(describe_operation).collect(),
        decision: request.verdict.clone(),
    }
}

/// Returns the request `id` once this node has applied `revision`.
async fn find(api: &AdminApi, id: u64, revision: u64) -> Option<(Arc<View>, Arc<ChangeRequest>)> {
    api.node.applied(revision, limits::READ_DEADLINE).await.ok()?;
    let view = api.node.view();
    let request = view.change_requests.all.get(&id)?.clone();
    Some((view, request))
}

fn only_tenant(request: &ChangeRequest) -> Option<Name> {
    request
        .tenants
        .as_ref()
        .filter(|tenants| tenants.len() == 1)?
        .first()
        .cloned()
}

pub(super) async fn announce_request(api: &Arc<AdminApi>, caller: &Caller, id: u64) {
    let Some((view, request)) = find(api, id, id).await else {
        return;
    };

    api.node.journal.record(Event::ChangeRequested {
        requester: caller.requester(),
        change_request: id,
        reason: request.reason.clone(),
        objects: request.objects.iter().map(ToString::to_string).collect(),
        expires_at: request.expires_at,
        tenant: only_tenant(&request),
    });

    let keys = Vec::from_iter(request.command().iter().flat_map(|command| command.transaction.keys()));
    let can_approve = |administrator: &Object<Administrator>| {
        let rights = administrator.spec.rights();
        request.is_visible_to(&rights)
            && (request.operations.is_empty() || rights.role == AdminRole::Owner)
            && keys.iter().all(|key| rights.may_write(key.kind))
            && Person::administrator(&view, &administrator.name).is_independent_of(&request.requester)
    };

    let body = format!(
        "{} asks for approval of a change to {}.\n\n{}Review it until {} under \"Approvals\" in the console, or \
         with:\n\n    argosy change-request show {id}\n",
        request.requested_by,
        describe(&view, &request, request.requested_at).subject(),
        quote(&request.reason),
        format_time(request.expires_at)
    );

    let mut recipients = BTreeSet::from_iter(addresses(&view, &can_approve));
    let settings = view.settings().mail;
    if settings.change_requests {
        recipients.extend(settings.operators);
    }

    send(
        api,
        request.charged_to.first().cloned(),
        recipients,
        format!("Change request {id} from {}", request.requested_by),
        body,
    );
}

pub(super) async fn announce_decision(api: &Arc<AdminApi>, caller: &Caller, id: u64, revision: u64) {
    let Some((view, request)) = find(api, id, revision).await else {
        return;
    };

    let summary = describe(&view, &request, request.requested_at);
    let reason = caller.approval.reason.clone();
    let body = format!(
        "{caller} has {} your change to {}.\n\n{}",
        summary.state,
        summary.subject(),
        quote(reason.as_deref().unwrap_or_default())
    );

    api.node.journal.record(Event::ChangeRequestClosed {
        requester: caller.requester(),
        change_request: id,
        requested_by: request.requested_by.clone(),
        state: summary.state.to_string(),
        reason,
        tenant: only_tenant(&request),
    });

    let requester = if summary.state != approval::RequestState::Withdrawn {
        request.requester.administrator.as_ref()
    } else {
        None
    };
    let recipients = addresses(&view, &|administrator| Some(&administrator.name) == requester).collect();
    send(
        api,
        request.charged_to.first().cloned(),
        recipients,
        format!("Change request {id} was {}", summary.state),
        body,
    );
}

pub(super) fn announce_override(api: &Arc<AdminApi>, caller: &Caller, revision: u64, objects: &[String]) {
    let view = api.node.view();
    let reason = caller.approval.reason.clone().unwrap_or_default();
    let body = format!(
        "{caller} has made a change without approval.\n\n{}{}\n\nTo see it, run:\n\n    argosy history {revision}\n",
        quote(&reason),
        objects.join("\n")
    );
    api.node.journal.record(Event::ApprovalOverridden {
        requester: caller.requester(),
        revision,
        reason,
    });
    let owners = addresses(&view, &|administrator| administrator.spec.role == AdminRole::Owner);
    send(
        api,
        None,
        owners.chain(view.settings().mail.operators).collect(),
        format!("Emergency override by {caller}"),
        body,
    );
}

/// Iterates over the addresses of the enabled administrators who pass `test`.
fn addresses<'a>(view: &'a View, test: &'a dyn Fn(&Object<Administrator>) -> bool) -> impl Iterator<Item = String> {
    let selected = view
        .administrators
        .values()
        .filter(|administrator| administrator.spec.enabled && test(administrator));
    selected
        .filter_map(|administrator| administrator.spec.email.clone())
        .take(MAX_RECIPIENTS)
}

/// Sends one message to each recipient in the background, if there is a mail server.
fn send(api: &Arc<AdminApi>, tenant: Option<Name>, recipients: BTreeSet<String>, subject: String, body: String) {
    if api.node.view().mail_server().is_none() {
        return;
    }

    let api = api.clone();
    argosy_events::party::spawn(async move {
        for email in recipients {
            let mail = AccountMail {
                tenant: tenant.clone(),
                to: email.clone(),
                subject: argosy_util::text::visible(&subject),
                body: argosy_util::text::sanitize(&body),
            };

            let sent = api.authenticator.send_mail(mail).await;
            let outcome = sent.map_or_else(
                |reason| EventOutcome::Failed(reason.code, reason.text),
                |()| EventOutcome::Success,
            );
            api.node.journal.record(Event::ApprovalMailed {
                subject: subject.clone(),
                email,
                outcome,
            });
        }
    });
}
