//! Stores a change that needs approval, and applies it once a second administrator has approved.

use std::collections::{BTreeMap, BTreeSet};

use argosy_model::catalog::limits::{
    MAX_CLOSED_REQUESTS, MAX_PENDING_REQUEST_BYTES, MAX_PENDING_REQUESTS, MAX_REQUEST_SUMMARY_OBJECTS,
    REQUEST_LIFETIME, REQUEST_RETENTION,
};
use argosy_model::catalog::tables::change_requests::{ChangeRequest, Issuance, Person, RequestState, Verdict};
use argosy_model::catalog::{
    Actor, AdminRole, Command, Decision, Denial, EncodedCommand, Justification, Kind, ObjectKey, OperationalOp,
    Precondition, Rejection, Spec, View, Violation, actor_rights,
};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_state_machine::Change;
use argosy_util::text::enumerate;

use super::{Author, Catalog, Prepared, Touched, authorize, prepare};

/// Maximum number of owners among whom two independent ones are sought.
const MAX_COMPARED_OWNERS: usize = 500;
/// Maximum number of owners that a rejection names.
const MAX_NAMED_OWNERS: usize = 10;

impl Catalog {
    /// Stores `command`, which would lead to `next`, as a change request.
    pub(super) fn store_request(
        &mut self,
        revision: u64,
        command: &EncodedCommand,
        next: &View,
    ) -> Result<Vec<Change>, Rejection> {
        let view = &self.view;
        let transaction = &command.transaction;
        let reason = transaction.approval.reason.clone().ok_or(Denial::ReasonRequired)?;
        let requester = Person::of(view, &command.actor);

        let mut requests = view.change_requests.all.clone();
        let mut changes = Vec::new();

        let mut pending = 0;
        let mut bytes = 0;
        let mut closed = 0;
        for (id, request) in view.change_requests.all.iter().rev() {
            if request.expires_at + REQUEST_RETENTION.0 < command.at {
                changes.push(requests.delete(id));
            } else if request.requester.is(&requester) {
                let state = request.state(view, command.at);
                closed += usize::from(state != RequestState::Pending);
                if state == RequestState::Pending {
                    pending += 1;
                    bytes += request.command.len();
                } else if closed > MAX_CLOSED_REQUESTS {
                    changes.push(requests.delete(id));
                } else if state != request.stored_state {
                    changes.push(requests.put(*id, request.close(state, None)));
                }
            }
        }

        if pending >= MAX_PENDING_REQUESTS || bytes >= MAX_PENDING_REQUEST_BYTES {
            return Err(Violation::TooManyChangeRequests.into());
        }

        let mut keys = Vec::from_iter(transaction.keys());
        let versions = [view, next].into_iter().flat_map(|view| {
            keys.iter()
                .filter(|key| view.contains(key.kind, &key.name))
                .map(|key| view.tenant_of(key))
        });
        let mut tenants = Vec::from_iter(versions);

        for removal in view.operational.removals.purged_by(transaction) {
            keys.push(removal.owner.clone());
            tenants.push(removal.current_tenant(view).cloned());
        }

        let mut operations = transaction.operational.clone();
        operations.retain(OperationalOp::needs_approval);
        if !operations.is_empty() {
            // Operations belong to no tenant.
            tenants.push(None);
        }

        let request = ChangeRequest {
            id: revision,
            requested_by: command.actor.to_string(),
            requester,
            requested_at: command.at,
            expires_at: command.at + REQUEST_LIFETIME.0,
            reason,
            objects: keys.iter().take(MAX_REQUEST_SUMMARY_OBJECTS).cloned().collect(),
            object_count: keys.len(),
            operations,
            tenants: tenants.into_iter().collect(),
            charged_to: super::budgets::requesting_tenants(view, next, command),
            stored_state: RequestState::Pending,
            verdict: None,
            reviewed: reviewed_objects(view, command),
            command: String::from_utf8_lossy(&command.to_bytes()).into_owned(),
        };

        changes.extend(super::budgets::admit_request(view, &mut requests, &request)?);
        changes.push(requests.put(revision, request));
        self.view.change_requests.all = requests;
        Ok(super::final_rows(changes))
    }

    /// Closes a change request, and applies it if `decision` approves.
    pub(super) fn decide(
        &mut self,
        revision: u64,
        command: &Command,
        decision: &Decision,
    ) -> Result<Vec<Change>, Rejection> {
        let view = &self.view;
        let id = decision.request;
        let rights = actor_rights(view, &command.actor, command.at)?;

        let request = view
            .change_requests
            .all
            .get(&id)
            .filter(|request| request.is_visible_to(&rights));
        let request = request.ok_or(Violation::UnknownChangeRequest { id })?.clone();

        let state = request.state(view, command.at);
        let requested = if state == RequestState::Pending {
            request.command()
        } else {
            None
        };
        let requested = requested.ok_or(Violation::ChangeRequestClosed { id, state })?;

        let person = Person::of(view, &command.actor);
        let from = requested.from;
        let requested = requested.on_behalf_of(command);

        let (state, mut changes) = if decision.approves {
            if person.may_be(&request.requester) {
                return Err(Denial::OwnRequest.into());
            } else if !person.is_independent_of(&request.requester) {
                return Err(Denial::RelatedApprover {
                    requester: request.requested_by.clone(),
                }
                .into());
            }

            let justification = Justification {
                reason: Some(request.reason.clone()),
                change_request: Some(id),
                approved_by: Some(command.actor.to_string()),
                emergency_override: false,
            };
            let author = Author {
                name: request.requested_by.clone(),
                from,
                person: Some(request.requester.clone()),
                justification,
            };

            let prepared = prepare(view, revision, &requested, &author.name)?;
            (
                RequestState::Approved,
                self.commit(revision, &requested, &author, prepared),
            )
        } else if person.is(&request.requester) {
            (RequestState::Withdrawn, Vec::new())
        } else {
            authorize(view, &requested)?;
            (RequestState::Rejected, Vec::new())
        };

        let reason = command.transaction.approval.reason.clone();
        let verdict = Verdict {
            by: command.actor.to_string(),
            at: command.at,
            reason,
            revision,
        };

        changes.push(
            self.view
                .change_requests
                .all
                .put(id, request.close(state, Some(verdict))),
        );

        Ok(changes)
    }
}

/// Returns the present state of the objects that `command` changes, and of all that they will refer to, because those
/// decide what the change means. A request also ends with the credential and the role with which it was made.
fn reviewed_objects(view: &View, command: &Command) -> Vec<(ObjectKey, Precondition)> {
    let transaction = &command.transaction;
    let references = transaction.puts.iter().flat_map(|(_, spec)| spec.references());
    let expected = transaction.expected.iter().map(|(key, _)| key.clone());

    let state = |key: ObjectKey| (key.clone(), Precondition::exactly(view.revision_of(&key)));
    let mut reviewed = BTreeMap::from_iter(
        transaction
            .keys()
            .chain(expected)
            .chain(command.actor.credential_objects())
            .map(state),
    );

    // References to tenants and certificates are not followed. A tenant only sets limits, which are checked again, and
    // a certificate is renewed by the cluster.
    let is_relevant = |key: &ObjectKey| !matches!(key.kind, Kind::Tenant | Kind::Certificate);
    let mut pending = Vec::from_iter(references.filter(is_relevant));
    while let Some(key) = pending.pop() {
        if !reviewed.contains_key(&key) {
            pending.extend(
                view.object(&key)
                    .into_iter()
                    .flat_map(|object| object.spec.references())
                    .filter(is_relevant),
            );
            reviewed.extend([state(key)]);
        }
    }

    reviewed.into_iter().collect()
}

/// Returns the person who makes a change without approval, unless that says nothing about who knows a credential.
pub(super) fn issuer(view: &View, command: &Command) -> Option<Person> {
    let is_person = match command.actor {
        Actor::Administrator { .. } | Actor::Session(_) => true,
        // The local socket counts as a person only once approval is on, because every cluster is set up through it.
        Actor::Root { .. } => command.transaction.approval.is_from_socket && view.has_approval(),
        Actor::Account { .. } => false,
    };
    is_person.then(|| Person::of(view, &command.actor))
}

/// Rejects a change by `person` that turns approval on while no owner could approve the request of another.
pub(super) fn check_approvers(
    before: &View,
    prepared: &Prepared,
    person: Option<&Person>,
    command: &Command,
) -> Result<(), Rejection> {
    if before.has_approval() || !prepared.next.has_approval() {
        return Ok(());
    }
    // Look for approvers in the state after the change, because the same change may create the owners.
    let mut next = prepared.next.clone();
    record_issuers(before, &mut next, &prepared.touched, person, command);
    let has_external_owners = next
        .identity_providers
        .values()
        .flat_map(|provider| provider.spec.role_mappings())
        .any(|mapping| mapping.admin_role == Some(AdminRole::Owner));
    let owners = Vec::from_iter(local_owners(&next, command.at).into_iter().take(MAX_COMPARED_OWNERS));
    let has_approver = |owner: &Person| owners.iter().any(|other| other.is_independent_of(owner));
    if has_external_owners || owners.iter().any(has_approver) {
        return Ok(());
    }
    Err(missing_approver(&next).into())
}

/// Explains why no two owners are independent. It names those for whom a new password would help.
fn missing_approver(view: &View) -> Violation {
    let owners = Vec::from_iter(owners_with_password(view).into_iter().take(MAX_COMPARED_OWNERS));
    let names: Vec<&str> = owners
        .iter()
        .filter(|owner| owner.has_issued_credential() && owners.iter().any(|other| !other.is_related_to(owner)))
        .filter_map(|owner| owner.administrator.as_ref().map(Name::as_str))
        .take(MAX_NAMED_OWNERS)
        .collect();
    if names.is_empty() {
        return Violation::NoApprover;
    }
    Violation::IssuedPasswords {
        owners: enumerate(names),
    }
}

fn owners_with_password(view: &View) -> BTreeSet<Person> {
    let mut owners = BTreeSet::new();
    for administrator in view.administrators.values() {
        let spec = &administrator.spec;
        if spec.enabled && spec.role == AdminRole::Owner && spec.password.is_some() {
            owners.insert(Person::administrator(view, &administrator.name));
        }
    }
    owners
}

/// Returns who is behind each password and token that has the rights of an owner at the time `at`.
fn local_owners(view: &View, at: UnixMillis) -> BTreeSet<Person> {
    let mut owners = owners_with_password(view);
    for token in view.api_tokens.values() {
        let actor = Actor::Administrator {
            name: token.spec.administrator.name().clone(),
            token: token.name.clone(),
            secret_hash: token.spec.secret_hash,
        };
        if actor_rights(view, &actor, at).is_ok_and(|rights| rights.may_write(Kind::Settings)) {
            owners.insert(Person::of(view, &actor));
        }
    }
    owners
}

/// Returns whether `person` has signed in with the password of `name`, and `command` only replaces that password.
fn is_change_by_holder(view: &View, name: &Name, person: Option<&Person>, command: &Command) -> bool {
    let Actor::Session(session) = &command.actor else {
        return false;
    };
    // In an approved change, the session is the approver's and `person` is the requester.
    person.is_some_and(|person| person.administrator.as_ref() == Some(name))
        && session.changes_own_password(view, &command.transaction)
}

/// Records who has issued the credentials of administrators among `touched`, and returns the changed rows.
pub(super) fn record_issuers(
    before: &View,
    next: &mut View,
    touched: &Touched,
    person: Option<&Person>,
    command: &Command,
) -> Vec<Change> {
    let mut changes = Vec::new();
    let has_approval = before.has_approval();
    let is_relevant = |kind| matches!(kind, Kind::Administrator | Kind::ApiToken | Kind::IdentityProvider);

    for (key, put) in touched.iter().filter(|(key, _)| is_relevant(key.kind)) {
        let mut changed_row = None;
        let is_issued = match (
            before.object(key).map(|object| object.spec),
            put.as_ref().map(|put| &put.object.spec),
        ) {
            (_, None) => {
                changed_row = next.change_requests.remove_issuers(key);
                false
            }
            (Some(Spec::Administrator(old)), Some(Spec::Administrator(new))) => {
                if new.password.is_none() || old.password == new.password {
                    false
                } else if is_change_by_holder(before, &key.name, person, command) {
                    // A password that its holder changes is no longer known to its issuer. Under approval the change
                    // proves nothing, because an issuer may have signed in to make it.
                    if !has_approval {
                        changed_row = next.change_requests.reclassify(key, Issuance::Known, Issuance::SetUp);
                    }
                    false
                } else {
                    // Earlier issuers count as knowing the password again, because a rollback or an export can restore
                    // one that the holder had replaced.
                    changed_row = next.change_requests.reclassify(key, Issuance::SetUp, Issuance::Known);
                    true
                }
            }
            (Some(Spec::ApiToken(old)), Some(Spec::ApiToken(new))) => {
                old.secret_hash != new.secret_hash || old.administrator != new.administrator
            }
            (Some(Spec::IdentityProvider(old)), Some(Spec::IdentityProvider(new))) => {
                // The creator of the provider counts as its issuer again when it grants more roles. Approving a role
                // does not vouch for a server that one person has chosen earlier.
                if has_approval && new.grants_roles_beyond(&old) {
                    changed_row = next.change_requests.reclassify(key, Issuance::SetUp, Issuance::Known);
                }
                old.source.servers() != new.source.servers()
            }
            (old, Some(_)) => old.is_none(),
        };

        let issuance = match put.as_ref().map(|put| &put.object.spec) {
            Some(Spec::IdentityProvider(_)) if has_approval => Issuance::Reviewed,
            Some(Spec::IdentityProvider(_)) => Issuance::SetUp,
            Some(Spec::Administrator(new)) if !has_approval && new.password.is_none() => Issuance::SetUp,
            _ => Issuance::Known,
        };

        if is_issued && let Some(person) = person {
            changed_row = Some(next.change_requests.add_issuer(key, person, issuance));
        }
        changes.extend(changed_row);

        if key.kind == Kind::ApiToken {
            let [old, new] =
                [before, &*next].map(|view| view.api_tokens.get(&key.name).map(|token| token.spec.secret_hash));
            if old != new {
                let issuer = if new.is_some() { person } else { None };
                changes.extend(next.change_requests.set_token_origin(&key.name, issuer));
            }
        }
    }

    changes
}

/// Closes the requests of a deleted tenant and leaves them to the administrators of the cluster, so that a new tenant
/// of the same name does not inherit them.
pub(super) fn detach_requests(view: &mut View, tenant: &Name) -> Vec<Change> {
    let requests = &mut view.change_requests.all;
    let mut changes = Vec::new();
    for (id, request) in requests.clone().iter() {
        if request.tenants.as_ref().is_some_and(|tenants| tenants.contains(tenant)) {
            let mut detached = match request.stored_state {
                RequestState::Pending => request.close(RequestState::Outdated, None),
                _ => ChangeRequest::clone(request),
            };
            detached.tenants = None;
            changes.push(requests.put(*id, detached));
        }
    }
    changes
}
