//! Keeps each [`Party`] within its share of connections, requests, changes and the audit log. Owners have no budget.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_api::approval::RejectChangeRequest;
use argosy_api::changes::{Apply, Export};
use argosy_api::login::{ChangeOwnPassword, CreateLink};
use argosy_api::operation::{Declaration, Requirement};
use argosy_api::transfers::PauseTransfer;
use argosy_api::usage::CloseSession;
use argosy_api::{Operation, Problem, ProblemCode};
use argosy_events::Allowance;
use argosy_events::party::{self, Party, SharedLimit, SharedPermit};
use argosy_model::catalog::tables::shares::ShareOp;
use argosy_model::catalog::{AdminRole, EventHandler, Kind, OperationalOp, Outcome, Pausable, Spec, Transaction, View};
use argosy_model::ids::Name;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::authn::Caller;
use crate::changes::plan;
use crate::{AdminApi, limits};

/// The duration from which a new ban passes although a budget is used up.
const MIN_EXEMPT_BAN_DURATION: Duration = Duration::from_secs(30 * 60);

/// Request extension with the place of its connection among those of a party.
#[derive(Clone, Default)]
pub(crate) struct ConnectionPlace(Arc<Mutex<Option<SharedPermit>>>);

/// What the parties are using on this node.
pub(crate) struct Budgets {
    connections: SharedLimit,
    requests: SharedLimit,
    writes: Rate,
    change_bytes: Rate,
    revocation_bytes: Rate,
    /// Sign-ins beyond the reserve, in seconds.
    sign_ins: Rate,
}

impl Default for Budgets {
    fn default() -> Self {
        let authenticated = limits::CONNECTION_LIMITS.total - limits::UNAUTHENTICATED_LIMITS.total;
        Self {
            connections: SharedLimit::new(authenticated as usize, limits::MAX_CONNECTIONS_PER_PARTY),
            requests: SharedLimit::new(limits::MAX_REQUESTS, limits::MAX_REQUESTS_PER_PARTY),
            writes: Rate::new(limits::WRITE_BURST, limits::WRITES_PER_SECOND),
            change_bytes: Rate::new(limits::CHANGE_BURST_BYTES, limits::CHANGE_BYTES_PER_SECOND),
            revocation_bytes: Rate::new(limits::CHANGE_BURST_BYTES, limits::CHANGE_BYTES_PER_SECOND),
            sign_ins: Rate::new(limits::SIGN_IN_BURST * limits::SIGN_IN_INTERVAL_SECONDS, 1),
        }
    }
}

impl Budgets {
    /// Counts a connection for `party` until it closes, unless it is already counted.
    pub(super) fn admit_connection(&self, party: &Party, place: &ConnectionPlace) -> Result<(), Problem> {
        let mut place = place.0.lock();
        if place.is_none() {
            let permit = party::sync_scope(Some(party.clone()), || self.connections.try_acquire());
            let refused = || over_budget(party, "connections").with_hint("close some, or reuse one");
            *place = Some(permit.ok_or_else(refused)?);
        }
        Ok(())
    }

    /// Waits for the turn of a request by `party`.
    pub(super) async fn admit_request(&self, party: &Party) -> Result<SharedPermit, Problem> {
        let permit = party::scope(Some(party.clone()), self.requests.acquire());
        let permit = tokio::time::timeout(limits::REQUEST_QUEUE_DEADLINE, permit).await;
        permit.map_err(|_| over_budget(party, "concurrent requests").with_hint("send fewer at a time"))
    }

    /// Waits until `party` may make a request that is not a read. None is refused, because it may revoke access.
    pub(crate) async fn pace_write(&self, party: &Party) {
        let delay = self.writes.take(party, 1, Duration::MAX).unwrap_or_default();
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
    }
}

/// A token bucket for each party.
struct Rate {
    burst: usize,
    per_second: usize,
    /// When each bucket is full again.
    full_at: Mutex<HashMap<Party, Instant>>,
}

impl Rate {
    fn new(burst: usize, per_second: usize) -> Self {
        Self {
            burst,
            per_second,
            full_at: Mutex::default(),
        }
    }

    /// Takes `amount` and returns the time until it is available. Takes nothing if that exceeds `max_delay`.
    fn take(&self, party: &Party, amount: usize, max_delay: Duration) -> Option<Duration> {
        let refill_time = |amount: usize| Duration::from_secs_f64(amount as f64 / self.per_second as f64);
        let now = Instant::now();
        let mut buckets = self.full_at.lock();
        buckets.retain(|_, full_at| *full_at > now);
        let full_at = buckets.get(party).copied().unwrap_or(now) + refill_time(amount);
        let delay = full_at.saturating_duration_since(now + refill_time(self.burst));
        if delay > max_delay {
            return None;
        }
        buckets.insert(party.clone(), full_at);
        Some(delay)
    }
}

fn over_budget(party: &Party, limit: &str) -> Problem {
    Problem::new(
        ProblemCode::OverBudget,
        format!("{party} has used up its share of {limit} on this node"),
    )
}

/// Fails if `party` has used up `allowance` in the audit log.
pub(crate) fn check_audit(api: &AdminApi, party: Option<&Party>, allowance: Allowance) -> Result<(), Problem> {
    match party {
        Some(party) if !api.node.journal.admits_request(party, allowance) => {
            let hint = "try again later, or ask an owner to raise `audit.account_budget`";
            Err(over_budget(party, "the audit log").with_hint(hint))
        }
        _ => Ok(()),
    }
}

/// Admits the event of a sign-in by `method`. Beyond the reserve each credential has its own rate, so that a stolen one
/// cannot lock out those who would revoke it.
pub(crate) fn admit_sign_in(api: &AdminApi, caller: &Caller, method: &str) -> Result<(), Problem> {
    let Err(problem) = check_audit(api, caller.party().as_ref(), Allowance::Reserve) else {
        return Ok(());
    };
    let credential = Party::Administrator(format!("{caller} {method} {:?}", caller.requester().token));
    let taken = api
        .budgets
        .sign_ins
        .take(&credential, limits::SIGN_IN_INTERVAL_SECONDS, Duration::ZERO);
    taken.map(drop).ok_or(problem)
}

/// Returns the part of the budget in the audit log that `operation` may use. Returns `None` if it records nothing, or
/// if it may revoke access and is checked once its effect is known.
pub(crate) fn allowance(operation: &'static Declaration, requirement: Requirement) -> Option<Allowance> {
    let may_revoke = [
        Apply::declaration(),
        ChangeOwnPassword::declaration(),
        CloseSession::declaration(),
        PauseTransfer::declaration(),
    ];
    let may_use_reserve = [
        CreateLink::declaration(),
        Export::declaration(),
        RejectChangeRequest::declaration(),
    ];

    let is_operation = |other: &'static Declaration| std::ptr::eq(other, operation);
    if may_revoke.into_iter().any(is_operation) {
        return None;
    }
    if may_use_reserve.into_iter().any(is_operation) {
        return Some(Allowance::Reserve);
    }

    match (operation.method, requirement) {
        // What a viewer can read is not recorded.
        ("GET", Requirement::Role(role)) => (role != AdminRole::Viewer).then_some(Allowance::Ordinary),
        ("POST", Requirement::Role(_)) => Some(Allowance::Ordinary),
        ("POST", _) => Some(Allowance::Reserve),
        _ => None,
    }
}

/// Charges the current party for `transaction`, which every node writes to its Raft log even if it is rejected.
pub(crate) fn admit_change(api: &AdminApi, transaction: &Transaction) -> Result<(), Problem> {
    let Some(party) = party::current() else { return Ok(()) };
    let view = api.node.view();
    let rate = if transaction.puts.iter().all(|(name, spec)| revokes(&view, name, spec)) {
        check_audit(api, Some(&party), Allowance::Reserve)?;
        &api.budgets.revocation_bytes
    } else {
        check_audit(api, Some(&party), Allowance::Ordinary)?;
        &api.budgets.change_bytes
    };
    let encoded = serde_json::to_vec(&(transaction, &transaction.puts)).map_err(Problem::internal)?;
    match rate.take(&party, encoded.len(), Duration::ZERO) {
        Some(_) => Ok(()),
        None => Err(over_budget(&party, "changes").with_hint("nothing was changed; try again in a minute")),
    }
}

/// Returns whether `transaction` passes although a budget is used up. It must succeed, and each of its parts must remove
/// something that exists or add a ban, which bounds the number of such changes.
pub(crate) fn is_exempt(api: &AdminApi, caller: &Caller, transaction: &Transaction) -> bool {
    let view = api.node.view();
    let succeeds = || {
        let proposal = api.node.propose(transaction.clone());
        let proposal = proposal.by(caller.actor.clone(), caller.origin.address());
        plan::try_on(&view, proposal) == Outcome::Applied
    };

    let parts = transaction.puts.len() + transaction.deletes.len() + transaction.operational.len();
    if parts == 1 && matches!(transaction.puts.first(), Some((_, Spec::Administrator(_)))) {
        // A new password ends the caller's other sessions, but can be set again and again.
        return succeeds() && admit_sign_in(api, caller, "new password").is_ok();
    }

    let puts_revoke = transaction.puts.iter().all(|(name, spec)| match spec {
        Spec::Account(_) | Spec::Partner(_) | Spec::EventHandler(_) => revokes(&view, name, spec),
        // The number of bans is limited, so these are bounded unless they end or are deleted at once.
        Spec::Ban(ban) => {
            let earliest = api.node.clock.now() + MIN_EXEMPT_BAN_DURATION;
            !view.bans.contains_key(name) && ban.until.is_none_or(|until| until >= earliest)
        }
        Spec::Transfer(_) => revokes(&view, name, spec) && view.transfers.get(name).is_some_and(|old| !old.spec.paused),
        _ => false,
    });

    let deletes_exist = transaction
        .deletes
        .iter()
        .all(|key| key.kind != Kind::Ban && view.object(key).is_some());
    let operations_revoke = transaction.operational.iter().all(|operation| match operation {
        OperationalOp::Share(ShareOp::Revoke(id)) => view.operational.shares.all().contains_key(id),
        _ => false,
    });

    parts > 0 && puts_revoke && deletes_exist && operations_revoke && succeeds()
}

/// Returns whether writing `spec` does nothing but stop something or replace the caller's own credentials.
fn revokes(view: &View, name: &Name, spec: &Spec) -> bool {
    match spec {
        Spec::Account(new) => view
            .accounts
            .get(name)
            .is_some_and(|old| old.spec != *new && old.spec.only_loses_access_in(new)),
        // A pause with an end does not count, because it could be repeated without limit.
        Spec::Transfer(new) => view
            .transfers
            .get(name)
            .is_some_and(|old| new.paused && old.spec.differs_only_in_pause(new)),
        Spec::Partner(new) => view
            .partners
            .get(name)
            .is_some_and(|old| old.spec.enabled && old.spec.is_only_disabled_in(new)),
        Spec::EventHandler(new) => view.event_handlers.get(name).is_some_and(|old| {
            let disabled = EventHandler {
                enabled: false,
                ..old.spec.clone()
            };
            old.spec.enabled && disabled == *new
        }),
        Spec::Ban(_) | Spec::Administrator(_) | Spec::Totp(_) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn party(name: &str) -> Party {
        Party::Administrator(name.to_owned())
    }

    #[tokio::test(start_paused = true)]
    async fn rate_refuses_without_charging_and_refills() {
        let rate = Rate::new(10, 1);
        let take = |name: &str, amount: usize| rate.take(&party(name), amount, Duration::ZERO).is_some();
        assert!(take("a", 8) && !take("a", 3) && take("a", 2) && take("b", 10));
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert!(take("a", 3) && !take("a", 1));
    }

    #[tokio::test(start_paused = true)]
    async fn party_waits_only_for_its_own_requests() {
        let budgets = Budgets::default();
        let started = Instant::now();
        for _ in 0..limits::WRITE_BURST + 2 * limits::WRITES_PER_SECOND {
            budgets.pace_write(&party("a")).await;
        }
        assert_eq!(started.elapsed().as_secs(), 2);
        let mut held = Vec::new();
        while let Ok(permit) = budgets.admit_request(&party("a")).await {
            held.push(permit);
        }
        assert_eq!(held.len(), limits::MAX_REQUESTS_PER_PARTY);
        let started = Instant::now();
        budgets.admit_request(&party("b")).await.unwrap();
        budgets.pace_write(&party("b")).await;
        assert!(started.elapsed().is_zero());
    }
}
