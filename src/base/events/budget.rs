//! Limits what one account, tenant or administrator can add to a node's journal.
//!
//! Failures that changed nothing are counted instead of written once the account has caused too many. Other events are
//! always written, so the account is slowed down instead.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use argosy_model::catalog::{AuditSettings, Kind, ObjectId};
use argosy_model::identity::AccountId;
use argosy_model::ids::Name;

use crate::party::Party;
use crate::{Event, SHARE_LINK_METHOD, limits};

const SECONDS_PER_DAY: f64 = 86_400.0;

/// The recent events of the accounts of one node.
#[derive(Debug)]
pub(crate) struct Budgets {
    /// The budget of each account. It is refilled in a day.
    pub daily_bytes: u64,
    accounts: HashMap<Payer, Usage>,
    pools: HashMap<Pool, Usage>,
}

/// A budget that several accounts, transfers or administrators use together.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Pool {
    /// The accounts of a tenant.
    Accounts(ObjectId),
    /// The visitors of their links.
    Visitors(ObjectId),
    /// The transfers of a tenant.
    Transfers(ObjectId),
    /// The event handlers of a tenant.
    Handlers(ObjectId),
    /// Requests to the admin API.
    Requests(Party),
}

impl Pool {
    /// Returns the pool that pays for `event`, which belongs to `tenant` and was recorded in a request by `party`.
    pub fn of(event: &Event, tenant: Option<ObjectId>, party: Option<Party>) -> Option<Self> {
        if let Some(party) = party {
            return Some(Self::Requests(party));
        }
        let tenant = tenant?;
        if let Some(payer) = cause(event) {
            return Some(payer.pool(tenant));
        }
        if matches!(event, Event::SessionEnded { .. } | Event::FailuresSummarized { .. }) {
            return Some(Self::Accounts(tenant));
        }
        match event.subject()? {
            (Kind::Transfer, _) => Some(Self::Transfers(tenant)),
            (Kind::EventHandler, _) => Some(Self::Handlers(tenant)),
            _ => None,
        }
    }

    fn daily_bytes(&self, account_budget: u64) -> u64 {
        let factor = match self {
            Self::Accounts(_) | Self::Transfers(_) => limits::TENANT_BUDGETS,
            Self::Handlers(_) => limits::HANDLER_BUDGETS,
            Self::Visitors(_) => limits::VISITOR_BUDGETS,
            Self::Requests(_) => limits::REQUEST_BUDGETS,
        };
        (account_budget as f64 * factor) as u64
    }
}

/// How much of a party's budget in the audit log a request may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Allowance {
    /// The budget.
    Ordinary,
    /// As much again, for signing in and revoking access.
    Reserve,
}

/// Who has a budget.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Payer {
    pub account: AccountId,
    /// The holders of an account's share links have a budget of their own, so that they cannot stop the account.
    pub is_visitor: bool,
}

impl Payer {
    /// Returns the pool that also pays if the account belongs to `tenant`.
    pub fn pool(&self, tenant: ObjectId) -> Pool {
        if self.is_visitor {
            Pool::Visitors(tenant)
        } else {
            Pool::Accounts(tenant)
        }
    }
}

#[derive(Debug)]
struct Usage {
    /// The used parts of the two budgets, as of `updated_at`.
    bytes: f64,
    failure_bytes: f64,
    updated_at: Instant,
    /// The number of failures of each type that were not written, for each account that has had the name.
    omitted: BTreeMap<Option<ObjectId>, BTreeMap<&'static str, u64>>,
    /// When `account-throttled` was last recorded.
    reported_at: Option<Instant>,
}

impl Usage {
    fn new(now: Instant) -> Self {
        Self {
            bytes: 0.0,
            failure_bytes: 0.0,
            updated_at: now,
            omitted: BTreeMap::new(),
            reported_at: None,
        }
    }

    /// Returns the time until no more than `allowance` is used, or `None` if that is so now.
    fn delay(&mut self, daily_bytes: u64, allowance: Allowance, now: Instant) -> Option<Duration> {
        self.refill(daily_bytes, now);
        let budget = daily_bytes as f64;
        let allowed = match allowance {
            Allowance::Ordinary => budget,
            Allowance::Reserve => 2.0 * budget,
        };
        let seconds = (self.bytes - allowed) / budget * SECONDS_PER_DAY;
        (seconds > 0.0).then(|| Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX))
    }

    fn refill(&mut self, daily_bytes: u64, now: Instant) {
        let seconds = now.saturating_duration_since(self.updated_at).as_secs_f64();
        self.bytes = (self.bytes - seconds * daily_bytes as f64 / SECONDS_PER_DAY).max(0.0);
        self.failure_bytes = (self.failure_bytes - seconds * limits::FAILURE_BYTES_PER_SECOND).max(0.0);
        self.updated_at = self.updated_at.max(now);
    }
}

impl Default for Budgets {
    fn default() -> Self {
        Self {
            daily_bytes: AuditSettings::default().account_budget(),
            accounts: HashMap::new(),
            pools: HashMap::new(),
        }
    }
}

/// Returns the account that has caused `event`. Events that anyone can cause in an account's name have none.
fn cause(event: &Event) -> Option<Payer> {
    let (name, provider): (&Name, &Option<Name>) = match event {
        Event::FileOperation(operation) => (&operation.account, &operation.details.provider),
        Event::LoginAccepted { account, provider, .. } => (account, provider),
        Event::ShareCreated { account, provider, .. } => (account, provider),
        _ => return None,
    };
    let account = AccountId {
        provider: provider.clone(),
        name: name.clone(),
    };
    let is_visitor = matches!(event, Event::FileOperation(operation) if operation.details.share.is_some())
        || matches!(
            event,
            Event::LoginAccepted {
                method: SHARE_LINK_METHOD,
                ..
            }
        );
    Some(Payer { account, is_visitor })
}

impl Budgets {
    /// Charges an event of `size` bytes to its account, whose ID is `id`. Returns whether it is to be written.
    pub fn admit(&mut self, event: &Event, id: Option<ObjectId>, size: usize, now: Instant) -> bool {
        let Some(account) = cause(event) else { return true };
        let usage = self.accounts.entry(account).or_insert_with(|| Usage::new(now));
        usage.refill(self.daily_bytes, now);
        // A login also pays for the event at the end of its session.
        let size = if matches!(event, Event::LoginAccepted { .. }) {
            2 * size
        } else {
            size
        };
        if !matches!(event, Event::FileOperation(operation) if operation.had_no_effect()) {
            usage.bytes += (size * size.div_ceil(limits::ORDINARY_EVENT_BYTES)) as f64;
        } else if usage.failure_bytes < limits::FAILURE_BURST_BYTES {
            usage.failure_bytes += size as f64;
        } else {
            *usage.omitted.entry(id).or_default().entry(event.name()).or_default() += 1;
            return false;
        }
        true
    }

    /// Returns the time until `payer` is within its budget again, or `None` if it is.
    pub fn delay(&mut self, payer: &Payer, now: Instant) -> Option<Duration> {
        let usage = self.accounts.get_mut(payer)?;
        usage.delay(self.daily_bytes, Allowance::Ordinary, now)
    }

    /// Charges a written event of `size` bytes to `pool`.
    pub fn charge(&mut self, pool: Pool, size: usize, now: Instant) {
        let daily_bytes = pool.daily_bytes(self.daily_bytes);
        let usage = self.pools.entry(pool).or_insert_with(|| Usage::new(now));
        usage.refill(daily_bytes, now);
        usage.bytes += size as f64;
    }

    /// Like [`Self::delay`], for a pool.
    pub fn pool_delay(&mut self, pool: &Pool, allowance: Allowance, now: Instant) -> Option<Duration> {
        let daily_bytes = pool.daily_bytes(self.daily_bytes);
        self.pools.get_mut(pool)?.delay(daily_bytes, allowance, now)
    }

    /// Returns the event that announces the delays of `payer`, unless there was one recently.
    pub fn report_delay(&mut self, payer: &Payer, now: Instant) -> Option<Event> {
        let reported_at = &mut self.accounts.get_mut(payer)?.reported_at;
        if reported_at.is_some_and(|at| now.saturating_duration_since(at) < limits::THROTTLE_EVENT_INTERVAL) {
            return None;
        }
        *reported_at = Some(now);
        Some(Event::AccountThrottled {
            account: payer.account.name.clone(),
            provider: payer.account.provider.clone(),
            budget: self.daily_bytes,
        })
    }

    /// Returns the ID and an event for each account with omitted failures, and forgets the accounts whose budgets are unused.
    pub fn take_summaries(&mut self, now: Instant) -> Vec<(Option<ObjectId>, Event)> {
        self.pools.retain(|pool, usage| {
            usage.refill(pool.daily_bytes(self.daily_bytes), now);
            usage.bytes > 0.0
        });
        let mut events = Vec::new();
        self.accounts.retain(|Payer { account, .. }, usage| {
            for (id, counts) in std::mem::take(&mut usage.omitted) {
                let event = Event::FailuresSummarized {
                    account: account.name.clone(),
                    provider: account.provider.clone(),
                    count: counts.values().sum(),
                    counts,
                };
                events.push((id, event));
            }
            usage.refill(self.daily_bytes, now);
            usage.bytes + usage.failure_bytes > 0.0
        });
        events
    }
}
