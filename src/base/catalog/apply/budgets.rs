//! Keeps what each tenant adds to the replicated state within its [`Budget`], and limits what operators add.

use std::borrow::Cow;
use std::sync::Arc;

use argosy_model::catalog::limits::{
    MAX_CLOSED_REQUESTS, MAX_LOCKS, MAX_OPERATOR_BANS, MAX_OPERATOR_BYTES, MAX_PASSWORD_HISTORY, MAX_REVOKED_SESSIONS,
    MAX_REVOKED_SESSIONS_PER_ACCOUNT, MAX_SHARES, MAX_TENANT_FILL_PERCENT, MAX_TENANT_OBJECT_BYTES,
};
use argosy_model::catalog::tables::Table;
use argosy_model::catalog::tables::change_requests::{ChangeRequest, RequestState};
use argosy_model::catalog::tables::handler_cursors::HandlerOp;
use argosy_model::catalog::tables::shares::ShareOp;
use argosy_model::catalog::{
    Actor, AdminRole, Budget, Command, EphemeralOp, Kind, ObjectKey, OperationalOp, Spec, TenantSet, View, Violation,
    actor_rights, codec, pattern_bytes,
};
use argosy_model::identity::AccountId;
use argosy_model::ids::Name;
use argosy_state_machine::Change;

use super::Touched;

/// A password hash up to this length can be set at a full budget.
const MAX_FREE_HASH_BYTES: usize = 256;
/// The size of a reviewed object in a change request, without its name.
const REVIEWED_OBJECT_BYTES: usize = 64;

/// Returns the tenants of an administrator who is limited to some.
pub(super) fn actor_tenants(view: &View, command: &Command) -> Option<TenantSet> {
    actor_rights(view, &command.actor, command.at).ok()?.tenants
}

/// Returns the tenants of an object before and after a change.
pub(super) fn tenants_of(before: &View, next: &View, key: &ObjectKey) -> TenantSet {
    before.tenant_of(key).into_iter().chain(next.tenant_of(key)).collect()
}

fn exceeded(view: &View, tenant: &Name, budget: Budget) -> Violation {
    Violation::TenantBudget {
        tenant: tenant.clone(),
        budget,
        max: view.budget(tenant, budget),
    }
}

/// Returns whether a change counts towards the history of tenants. That includes what nodes do to their objects,
/// because a tenant can cause it, for example with credentials that expire.
pub(super) fn is_history_charged(before: &View, next: &View, command: &Command, touched: &Touched) -> bool {
    let may_be_from_tenant = match &command.actor {
        Actor::Root { .. } => !command.transaction.approval.is_from_socket,
        Actor::Account { .. } => true,
        Actor::Administrator { .. } | Actor::Session(_) => actor_tenants(before, command).is_some(),
    };
    may_be_from_tenant && touched.keys().all(|key| !tenants_of(before, next, key).is_empty())
}

/// Returns whether the actor is an administrator other than an owner.
pub(super) fn is_below_owner(view: &View, command: &Command) -> bool {
    let is_owner = actor_rights(view, &command.actor, command.at).is_ok_and(|rights| rights.role == AdminRole::Owner);
    !is_owner && matches!(command.actor, Actor::Administrator { .. } | Actor::Session(_))
}

/// Records the sizes of the touched objects, and refuses growth beyond a budget by anyone but an owner.
pub(super) fn check_objects(
    before: &View,
    next: &mut View,
    command: &Command,
    touched: &Touched,
) -> Result<(), Violation> {
    for (key, put) in touched {
        match put {
            Some(put) => next.tenant_sizes.set(key, &put.object.spec, put.row.len()),
            None => next.tenant_sizes.remove(key),
        }
    }

    let next = &*next;
    match actor_rights(before, &command.actor, command.at) {
        Ok(rights) if rights.role == AdminRole::Owner => return Ok(()),
        Ok(rights) if rights.tenants.is_none() => check_operator(before, next, touched)?,
        _ => {}
    }

    let exceeds = |tenant: &Name, budget: Budget, usage: fn(&View, &Name) -> usize| {
        let used = usage(next, tenant);
        used > next.budget(tenant, budget) && used > usage(before, tenant)
    };

    let mut with_connections = TenantSet::new();
    for (key, put) in touched.iter().filter_map(|(key, put)| Some((key, put.as_ref()?))) {
        let spec = &put.object.spec;
        let Some(tenant) = spec.tenant() else {
            continue;
        };

        let has_grown = || {
            let old = before.object(key).filter(|old| old.spec.tenant() == Some(tenant));
            old.is_none_or(|old| variable_size(spec.clone()) > variable_size(old.spec))
        };
        if put.row.len() > MAX_TENANT_OBJECT_BYTES && has_grown() {
            return Err(Violation::TenantObjectTooLarge {
                key: key.clone(),
                bytes: put.row.len(),
                max: MAX_TENANT_OBJECT_BYTES,
            });
        }

        if exceeds(tenant, Budget::ObjectBytes, object_bytes) && has_grown() {
            return Err(exceeded(next, tenant, Budget::ObjectBytes));
        }

        if matches!(key.kind, Kind::EventHandler | Kind::Storage) {
            with_connections.insert(tenant.clone());
        }
    }

    for tenant in &with_connections {
        if exceeds(tenant, Budget::Handlers, count_handlers) {
            return Err(exceeded(next, tenant, Budget::Handlers));
        }
        if exceeds(tenant, Budget::Connections, count_connections) {
            return Err(exceeded(next, tenant, Budget::Connections));
        }
    }

    Ok(())
}

/// Checks what an operator of the whole cluster has added outside tenants.
fn check_operator(before: &View, next: &View, touched: &Touched) -> Result<(), Violation> {
    let manual_bans = |view: &View| view.bans.values().filter(|ban| !ban.spec.automatic).count();
    let exceeds_bans = touched.keys().any(|key| key.kind == Kind::Ban)
        && manual_bans(next) > MAX_OPERATOR_BANS.max(manual_bans(before));
    let exceeds_bytes = next.central_bytes() > MAX_OPERATOR_BYTES.max(before.central_bytes());
    for (key, put) in touched {
        let Some(put) = put else { continue };
        let spec = &put.object.spec;
        let has_grown = || {
            let old = before.object(key).filter(|old| old.spec.tenant().is_none());
            old.is_none_or(|old| variable_size(spec.clone()) > variable_size(old.spec))
        };
        let is_refused = match key.kind {
            Kind::Ban => exceeds_bans,
            _ => exceeds_bytes && spec.tenant().is_none() && has_grown(),
        };
        if is_refused {
            return Err(Violation::ReservedForOwners { key: key.clone() });
        }
    }
    Ok(())
}

fn object_bytes(view: &View, tenant: &Name) -> usize {
    view.tenant_sizes.total(tenant)
}

fn count_handlers(view: &View, tenant: &Name) -> usize {
    let handlers = view.event_handlers.values();
    handlers
        .filter(|handler| handler.spec.tenant.as_deref() == Some(tenant))
        .count()
}

fn count_connections(view: &View, tenant: &Name) -> usize {
    let own = view
        .storages
        .values()
        .filter(|storage| storage.spec.tenant.as_deref() == Some(tenant));
    own.filter_map(|storage| storage.spec.remote())
        .map(|remote| remote.max_connections as usize)
        .sum()
}

/// Returns the size of `spec` without the small fields that end access, which must be possible at a full budget.
fn variable_size(mut spec: Spec) -> usize {
    match &mut spec {
        Spec::Account(account) => {
            account.enabled = true;
            account.expires_at = None;
            account.password.take_if(|hash| hash.0.len() <= MAX_FREE_HASH_BYTES);
            let mut previous = std::mem::take(&mut account.password_state).previous_hashes;
            if previous.len() <= MAX_PASSWORD_HISTORY {
                previous.retain(|hash| hash.0.len() > MAX_FREE_HASH_BYTES);
            }
            account.password_state.previous_hashes = previous;
        }
        Spec::Partner(partner) => {
            partner.enabled = true;
            partner.paused = false;
            partner.paused_until = None;
        }
        Spec::EventHandler(handler) => handler.enabled = true,
        Spec::Transfer(transfer) => {
            transfer.paused = false;
            transfer.paused_until = None;
        }
        _ => {}
    }
    codec::encode_spec(&spec).get().len() + pattern_bytes(&spec)
}

/// How full a table of the whole cluster is.
struct Fill {
    budget: Budget,
    rows: usize,
    capacity: usize,
}

impl Fill {
    /// Checks a row that `account` has added. `count` returns the rows of a tenant, and is called only if it matters.
    fn check(&self, view: &View, account: &AccountId, count: impl Fn(&Name) -> usize) -> Result<(), Violation> {
        let Some(tenant) = view.tenant_of(&account.object_key()) else {
            return Ok(());
        };
        if self.rows * 100 > self.capacity * MAX_TENANT_FILL_PERCENT {
            return Err(Violation::ReservedForCluster { budget: self.budget });
        }
        let max = view.budget(&tenant, self.budget);
        if self.rows > max && count(&tenant) > max {
            return Err(exceeded(view, &tenant, self.budget));
        }
        Ok(())
    }
}

/// Returns whether the rows of `account` count for `tenant`. A deleted account is recognized by the prefix of its name.
fn counts_for(view: &View, account: &AccountId, tenant: &Name) -> bool {
    account.local_name().is_some_and(|name| {
        let rest = name.as_str().strip_prefix(tenant.as_str());
        let has_prefix = rest.is_some_and(|rest| rest.starts_with('.'));
        view.accounts.belongs_to(name, tenant) || has_prefix && !view.accounts.contains_key(name)
    })
}

/// Checks the share links and locks that `command` has added to `view`.
pub(super) fn check_account_tables(view: &View, command: &Command) -> Result<(), Violation> {
    for operation in &command.transaction.operational {
        if let OperationalOp::Share(ShareOp::Create(share)) = operation {
            let shares = &view.operational.shares;
            let fill = Fill {
                budget: Budget::Shares,
                rows: shares.all().len(),
                capacity: MAX_SHARES,
            };
            fill.check(view, &share.owner(), |tenant| {
                shares.count(|account| counts_for(view, account, tenant))
            })?;
        }
    }

    // Check the budget only for locks that are still valid. One that has already expired only starts a purge.
    for operation in &command.transaction.ephemeral_ops {
        if let EphemeralOp::Acquire(lock) = operation
            && command.at < lock.until
        {
            let all = view.ephemeral.all_locks();
            let fill = Fill {
                budget: Budget::Locks,
                rows: all.len(),
                capacity: MAX_LOCKS,
            };
            fill.check(view, &lock.account, |tenant| {
                all.values()
                    .filter(|row| counts_for(view, &row.account, tenant))
                    .count()
            })?;
        }
    }

    Ok(())
}

/// Returns whether another revoked session of `account` can have its own row.
pub(super) fn has_room_for_sign_out(view: &View, account: &AccountId) -> bool {
    let all = view.ephemeral.all_revoked_sessions();
    let fill = Fill {
        budget: Budget::SignOuts,
        rows: all.len() + 1,
        capacity: MAX_REVOKED_SESSIONS,
    };
    let count = |tenant: &Name| {
        1 + all
            .values()
            .filter(|row| counts_for(view, &row.account, tenant))
            .count()
    };
    all.len() < MAX_REVOKED_SESSIONS_PER_ACCOUNT
        || fill.check(view, account, count).is_ok() && view.ephemeral.check_sign_out_limit(account).is_ok()
}

/// Returns `operation` without the new dead letters for which the tenant has no room. The audit log still names them.
pub(super) fn limit_dead_letters<'a>(
    view: &View,
    operation: &'a OperationalOp,
) -> Result<Cow<'a, OperationalOp>, Violation> {
    let OperationalOp::Handler { handler, change } = operation else {
        return Ok(Cow::Borrowed(operation));
    };
    let Some(tenant) = view.tenant_of(&ObjectKey::new(Kind::EventHandler, handler)) else {
        return Ok(Cow::Borrowed(operation));
    };

    let room = || view.tenant_dead_letter_room(handler).unwrap_or(0);
    let listed = view.operational.handlers.dead_letters(handler);

    match change {
        HandlerOp::Retry(ids) if ids.iter().filter(|id| !listed.contains_key(*id)).count() > room() => {
            Err(exceeded(view, &tenant, Budget::DeadLetters))
        }
        HandlerOp::Advance(progress) if !progress.dead_letters.is_empty() => {
            let mut limited = progress.clone();
            let letters = progress.dead_letters.iter();
            let new = letters.filter(|(id, letter)| letter.is_some() && !listed.contains_key(*id));
            for (id, _) in new.skip(room()) {
                limited.dead_letters.remove(id);
            }

            Ok(Cow::Owned(OperationalOp::Handler {
                handler: handler.clone(),
                change: HandlerOp::Advance(limited),
            }))
        }
        _ => Ok(Cow::Borrowed(operation)),
    }
}

/// Forgets old AS2 messages of the tenant for which `operation` has stored one.
pub(super) fn trim_as2_messages(view: &mut View, operation: &OperationalOp, changes: &mut Vec<Change>) {
    if let OperationalOp::As2(change) = operation
        && let Some(tenant) = view.tenant_of(&ObjectKey::new(Kind::Partner, &change.key.0))
    {
        let max = view.budget(&tenant, Budget::As2Rows);
        let partners = &view.partners;
        let is_own = |name: &Name| {
            partners
                .get(name)
                .is_some_and(|partner| partner.spec.tenant.as_deref() == Some(&tenant))
        };
        view.operational.as2_messages.trim(max, is_own, changes);
    }
}

/// Returns the tenants towards whose budgets a request for `command` counts.
pub(super) fn requesting_tenants(before: &View, next: &View, command: &Command) -> TenantSet {
    let Some(own) = actor_tenants(before, command) else {
        return TenantSet::new();
    };
    let concerned: TenantSet = command
        .transaction
        .keys()
        .flat_map(|key| tenants_of(before, next, &key))
        .collect();
    if concerned.is_empty() { own } else { concerned }
}

/// Checks that the tenants of `new` have room for it, and removes what their administrators' earlier requests no longer need.
pub(super) fn admit_request(
    view: &View,
    requests: &mut Table<ChangeRequest, Arc<ChangeRequest>>,
    new: &ChangeRequest,
) -> Result<Vec<Change>, Violation> {
    let mut changes = Vec::new();

    for tenant in &new.charged_to {
        let mut pending = 1;
        let mut bytes = request_size(new);
        let mut closed = 0;
        let earlier = requests.clone();

        for (id, request) in earlier
            .iter()
            .rev()
            .filter(|(_, request)| request.charged_to.contains(tenant))
        {
            let state = request.state(view, new.requested_at);
            closed += usize::from(state != RequestState::Pending);
            if state == RequestState::Pending {
                pending += 1;
                bytes += request_size(request);
            } else if closed > MAX_CLOSED_REQUESTS {
                changes.push(requests.delete(id));
            } else if state != request.stored_state {
                changes.push(requests.put(*id, request.close(state, None)));
            }
        }

        for (budget, used) in [(Budget::Requests, pending), (Budget::RequestBytes, bytes)] {
            if used > view.budget(tenant, budget) {
                return Err(exceeded(view, tenant, budget));
            }
        }
    }

    Ok(changes)
}

fn request_size(request: &ChangeRequest) -> usize {
    let reviewed = request
        .reviewed
        .iter()
        .map(|(key, _)| key.name.as_str().len() + REVIEWED_OBJECT_BYTES);
    request.command.len() + reviewed.sum::<usize>()
}
