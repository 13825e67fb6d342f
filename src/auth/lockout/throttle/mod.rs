//! Failed logins, counted by address and by account over all nodes: they delay the next try, and too many ban.
//!
//! Each node counts its own and tells the leader at each failure, whose sum decides (`totals`); how the question gets
//! there and how a ban is made is the node's matter. Without a leader each node takes its share of the limit.

mod ipv6_prefix;
mod totals;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::{Settings, View, ViewSource};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_session::slots::LeaderError;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::backoff::{Failures, Whose, bounded};
use super::bans::{Bans, Kept, LatestBans};
use crate::bounded_map::Table;
use crate::limits::{KNOWN_MAX, KNOWN_SECONDS, TALLY_WAIT};

pub use ipv6_prefix::Wider;
pub use totals::{FailureReport, Ledger, Tallied, Totals};

/// How this node stands to its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standing {
    /// There is a leader with a quorum: it counts.
    pub is_led: bool,
    /// Nodes among which a limit is shared when there is none.
    pub voters: u32,
}

impl Standing {
    /// What this node allows of `limit`: all of it where the leader counts, else its share.
    fn share(self, limit: u32) -> u32 {
        if self.is_led {
            return limit;
        }
        (limit / self.voters.max(1)).max(1)
    }
}

/// The leader, seen from any node.
pub trait Leader: Send + Sync + 'static {
    /// Whether there is one; cheap.
    fn standing(&self) -> Standing;

    /// Tells it what this node has counted. Where that led to a ban, the answer comes once this node's view has it.
    fn report(&self, report: FailureReport) -> BoxFuture<'static, Result<Totals, LeaderError>>;
}

/// A node on its own: nobody counts but itself.
#[derive(Debug)]
pub struct Alone;

impl Leader for Alone {
    fn standing(&self) -> Standing {
        Standing {
            is_led: false,
            voters: 1,
        }
    }

    fn report(&self, _report: FailureReport) -> BoxFuture<'static, Result<Totals, LeaderError>> {
        Box::pin(async { Err(LeaderError::NoLeader) })
    }
}

/// What keeps a try out.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Lockout {
    /// Before anything is looked at; the address knows it by now.
    AtOnce(String),
    /// After the proof was looked at, as if it were wrong, so that nobody learns that the account exists.
    AfterTheProof(String),
}

/// What a try is proved by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Proof {
    Password,
    Key,
}

/// An account that signed in from an address.
#[derive(Debug, Clone, Copy)]
struct Known {
    last: Instant,
    /// Since when it has forgiven the address nothing more.
    forgave: Instant,
}

/// Counts failed logins of this node.
pub(crate) struct Throttle {
    views: ViewSource,
    clock: Clock,
    /// When counting began.
    life: UnixMillis,
    leader: Arc<dyn Leader>,
    failures: Failures,
    /// Where each account signed in from.
    known: Mutex<Table<(String, IpAddr), Known>>,
    bans: LatestBans,
}

impl Throttle {
    pub(crate) fn new(views: ViewSource, clock: Clock, leader: Arc<dyn Leader>) -> Self {
        Self {
            views,
            life: clock.now(),
            clock,
            leader,
            failures: Failures::default(),
            known: Mutex::new(Table::new(KNOWN_MAX)),
            bans: LatestBans::default(),
        }
    }

    /// Who is kept out in `view`; made once per change of the bans.
    pub(crate) fn bans(&self, view: &Arc<View>) -> Arc<Bans> {
        self.bans.of(view)
    }

    /// How long the next try has to wait.
    pub(crate) fn delay(&self, claimed: &str, from: IpAddr) -> Duration {
        let view = (self.views)();
        let settings = view.settings();
        if is_allowed(&settings, from) {
            return Duration::ZERO;
        }
        let mut concerned = vec![Whose::address(from)];
        // Where the account signed in from of late nobody waits for what others guess elsewhere.
        if !self.is_known(claimed, from) {
            concerned.push(claim(&view, claimed, from));
        }
        self.failures.delay_of(&concerned, &settings, Instant::now())
    }

    /// What keeps a try out, if anything does.
    pub(crate) fn keeps_out(&self, claimed: &str, from: IpAddr, proof: Proof) -> Option<Lockout> {
        let view = (self.views)();
        let (index, now) = (self.bans.of(&view), self.clock.now());
        if let Some(kept) = index.address(from, now) {
            return Some(Lockout::AtOnce(format!("{from} is {kept}")));
        }
        // The neighbours of who guesses keep their keys, their sessions, and passwords where they signed in from of late.
        if proof == Proof::Password
            && let Some(kept) = index.passwords(from, now)
            && !self.is_known(claimed, from)
        {
            return Some(Lockout::AtOnce(format!("passwords from {from} are {kept}")));
        }
        if let Some(kept) = self.account_ban(&index, claimed, from, proof) {
            return Some(Lockout::AfterTheProof(format!("the account is {kept}")));
        }
        self.over_share(&view.settings(), claimed, from, proof)
    }

    /// A ban for failed logins holds for passwords alone, and not where the account signed in from of late: whoever
    /// guesses at an account must not shut its owner out.
    fn account_ban(&self, index: &Bans, claimed: &str, from: IpAddr, proof: Proof) -> Option<Kept> {
        let kept = index.account(claimed, self.clock.now())?;
        let passes = kept.automatic && (proof == Proof::Key || self.is_known(claimed, from));
        (!passes).then(|| kept.clone())
    }

    /// Without a leader this node's own count decides, by its share of the limit.
    fn over_share(&self, settings: &Settings, claimed: &str, from: IpAddr, proof: Proof) -> Option<Lockout> {
        if proof == Proof::Key || is_allowed(settings, from) {
            return None;
        }
        let throttle = &settings.throttle;
        let now = Instant::now();
        let address = self.failures.seen(&Whose::address(from), settings, now);
        let account = self.failures.seen(&Whose::account(claimed), settings, now);
        let wider = Wider::around(from, settings, self.clock.now()).into_iter();
        let wider = wider.map(|wider| (wider, self.failures.seen(&Whose::Wider(wider), settings, now)));
        let wider: Vec<_> = wider.filter(|(_, failures)| *failures > 0).collect();
        let has_failed = address > 0 || account > 0 || !wider.is_empty();
        let standing = has_failed.then(|| self.leader.standing())?;
        if standing.is_led {
            return None;
        }
        let over = |failures: u32, limit: u32| limit > 0 && failures >= standing.share(limit);
        if over(address, throttle.max_failures_per_address) {
            let text = format!("{address} failed logins from {from}, and no leader to count: this node's share");
            return Some(Lockout::AtOnce(text));
        }
        let mut wider = wider.into_iter();
        if let Some((wider, failures)) = wider.find(|(wider, failures)| over(*failures, wider.failures_max(settings)))
            && !self.is_known(claimed, from)
        {
            let network = wider.network;
            let text = format!("{failures} failed logins from {network}, and no leader to count: this node's share");
            return Some(Lockout::AtOnce(text));
        }
        if over(account, throttle.max_failures_per_account) && !self.is_known(claimed, from) {
            let text = format!("{account} failed logins to the account, and no leader to count: this node's share");
            return Some(Lockout::AfterTheProof(text));
        }
        None
    }

    /// A try failed: counts it, and waits for the leader's count for a bounded time, so that the next try, through
    /// whatever node, meets what this one has earned.
    pub(crate) async fn failed(&self, claimed: &str, from: IpAddr) {
        let view = (self.views)();
        let settings = view.settings();
        if is_allowed(&settings, from) {
            return;
        }
        let now = Instant::now();
        let address = Whose::address(from);
        let account = claim(&view, claimed, from);
        let of_account = Tallied {
            whose: bounded(claimed),
            failures: self.failures.record(account.clone(), &settings, now),
        };
        let (inside, outside) = match account {
            Whose::Outside(_) => (None, Some(of_account)),
            _ => {
                let own = Whose::account_from(claimed, from);
                self.failures.record(own, &settings, now);
                (Some(of_account), None)
            }
        };
        let report = FailureReport {
            life: self.life,
            address: Some(Tallied {
                whose: from,
                failures: self.failures.record(address.clone(), &settings, now),
            }),
            account: inside,
            outside,
            settled: self.failures.settled(&account),
            wider: self.count_wider(&view, from, now),
            started_anew: false,
        };
        // A task of its own: a client that hangs up before its answer does not take the leader's count with it.
        let counting = tokio::spawn(tokio::time::timeout(TALLY_WAIT, self.leader.report(report)));
        let totals = match counting.await {
            Ok(Ok(Ok(totals))) => totals,
            Ok(Ok(Err(reason))) => return tracing::debug!(%reason, "a failed login is counted on this node alone"),
            Ok(Err(_)) | Err(_) => return tracing::debug!("the leader did not count a failed login in time"),
        };
        self.learn(address, totals.address, totals.address_banned);
        // Not forgotten where it is banned for them: the next try would be answered at once, and tell that there is such an
        // account.
        if totals.account_banned {
            self.failures.settle(&account);
        }
        self.failures
            .learn(account, totals.account_delaying.max(totals.account));
        for told in totals.wider {
            self.failures.learn(Whose::Wider(told.whose), told.failures);
        }
        if let Some(wider) = totals.wider_banned {
            self.failures.forget(&Whose::Wider(wider));
        }
    }

    /// Counts a failure for the wider networks around `from`. Not where a ban holds already: tries that were under way
    /// as it began are who guessed once more, and no reason to ban the neighbours. No login that holds takes one back, or
    /// an account of one's own, used from each network in turn, would pay for all guesses. So each /64 adds no more than
    /// would ban it had no login held: else who mistypes and signs in by turns would ban the neighbours alone.
    fn count_wider(&self, view: &View, from: IpAddr, now: Instant) -> Vec<Tallied<Wider>> {
        let (index, settings, at) = (self.bans.of(view), view.settings(), self.clock.now());
        if index.address(from, at).is_some() || index.passwords(from, at).is_some() {
            return Vec::new();
        }
        let Some(own) = Wider::within(from, &settings, at) else {
            return Vec::new();
        };
        let most = self.leader.standing().share(settings.throttle.max_failures_per_address);
        if self.failures.everywhere(&Whose::Wider(own), &settings, now) >= most {
            return Vec::new();
        }
        let wider = std::iter::once(own).chain(Wider::around(from, &settings, at));
        let counted = wider.map(|whose| Tallied {
            whose,
            failures: self.failures.record(Whose::Wider(whose), &settings, now),
        });
        counted.collect()
    }

    fn learn(&self, whose: Whose, total: u32, banned: bool) {
        if banned {
            // The ban stands for what was counted; once it is lifted, counting begins anew.
            self.failures.forget(&whose);
        } else {
            self.failures.learn(whose, total);
        }
    }

    /// A try held.
    pub(crate) fn held(&self, claimed: &str, from: IpAddr) {
        let forgives = self.remember(claimed, from, Instant::now());
        let left = self.failures.forgive(claimed, from, forgives);
        let Some(failures) = left.filter(|_| self.leader.standing().is_led) else {
            return;
        };
        let report = FailureReport {
            life: self.life,
            address: None,
            account: Some(Tallied {
                whose: claimed.to_owned(),
                failures,
            }),
            outside: None,
            settled: self.failures.settled(&Whose::account(claimed)),
            wider: Vec::new(),
            started_anew: true,
        };
        // Nobody waits for it: at worst the account's owner has fewer tries left for a while.
        tokio::spawn(tokio::time::timeout(TALLY_WAIT, self.leader.report(report)));
    }

    /// Keeps in mind where an account signed in from. Whether it forgives the address a failure for that: once within
    /// the memory, so that those who work behind one address keep it usable, and nobody gains more than by waiting.
    fn remember(&self, claimed: &str, from: IpAddr, now: Instant) -> bool {
        let Whose::Address(network) = Whose::address(from) else {
            return false;
        };
        let memory = (self.views)().settings().failure_window.0;
        let whose = (claimed.to_owned(), network);
        let mut known = self.known.lock();
        let forgave = known.get(&whose).map(|known| known.forgave);
        let forgave = forgave.filter(|at| now.duration_since(*at) < memory);
        let latest = Known {
            last: now,
            forgave: forgave.unwrap_or(now),
        };
        known.put(whose, latest);
        forgave.is_none()
    }

    fn is_known(&self, claimed: &str, from: IpAddr) -> bool {
        let Whose::Address(network) = Whose::address(from) else {
            return false;
        };
        let known = self.known.lock();
        known
            .get(&(claimed.to_owned(), network))
            .is_some_and(|known| known.last.elapsed() < Duration::from_secs(KNOWN_SECONDS))
    }
}

fn is_allowed(settings: &Settings, from: IpAddr) -> bool {
    let from = from.to_canonical();
    settings.throttle.allow.iter().any(|network| network.contains(&from))
}

/// As whose a failure to sign in as `claimed` counts besides the address's. From where the account, if there is one, may
/// not be used at all it does not count as the account's.
fn claim(view: &View, claimed: &str, from: IpAddr) -> Whose {
    let from = from.to_canonical();
    let is_open = view.account(claimed).is_none_or(|account| {
        let sources = &account.spec.allowed_networks;
        sources.is_empty() || sources.iter().any(|network| network.contains(&from))
    });
    if is_open {
        Whose::account(claimed)
    } else {
        Whose::outside(claimed)
    }
}

#[cfg(test)]
mod tests;
