//! Counts connections, in total and by address, and evicts those that keep others out.
//!
//! A gateway cannot see logins, so the nodes evict the unauthenticated connections that they have. The gateway evicts
//! *pending* ones, of which it has not relayed a byte to a node. A *site* is an IPv4 address or an IPv6 /48.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use argosy_net::limits::SILENT_EVICTION_AGE;
use argosy_net::{ConnectionLimitError, PermitLimits};
use argosy_util::address::{client_network, site_network};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

use crate::limits::{MAX_OFFERS_PER_ADDRESS, MAX_STALLED, STALL_AGE};

/// The connections of one port.
pub(super) struct Slots {
    counts: Mutex<Counts>,
    stalled: Semaphore,
    /// Ends stalled connections, the oldest first.
    eviction: Notify,
}

impl Default for Slots {
    fn default() -> Self {
        Self {
            counts: Mutex::default(),
            stalled: Semaphore::new(MAX_STALLED),
            eviction: Notify::new(),
        }
    }
}

/// IDs increase in the order of arrival.
#[derive(Default)]
struct Counts {
    last_id: u64,
    /// The network of every connection, by ID.
    connections: HashMap<u64, IpAddr>,
    by_network: HashMap<IpAddr, u32>,
    /// The sites that have pending connections.
    sites: HashMap<IpAddr, Site>,
    /// The last of these sites loses a connection first.
    ranking: BTreeSet<Rank>,
}

struct Site {
    pending: BTreeMap<u64, Pending>,
    offers: Arc<Semaphore>,
}

struct Pending {
    since: Instant,
    evicted: Arc<Notify>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    pending: usize,
    oldest: Reverse<u64>,
    site: IpAddr,
}

impl Site {
    fn rank(&self, site: IpAddr) -> Option<Rank> {
        Some(Rank {
            pending: self.pending.len(),
            oldest: Reverse(*self.pending.keys().next()?),
            site,
        })
    }
}

impl Counts {
    /// Changes a site, and keeps the ranking in step.
    fn update<T>(&mut self, address: IpAddr, change: impl FnOnce(&mut Site) -> T) -> T {
        let mut site = self.sites.remove(&address).unwrap_or_else(|| Site {
            pending: BTreeMap::new(),
            offers: Arc::new(Semaphore::new(MAX_OFFERS_PER_ADDRESS)),
        });
        if let Some(rank) = site.rank(address) {
            self.ranking.remove(&rank);
        }
        let result = change(&mut site);
        if let Some(rank) = site.rank(address) {
            self.ranking.insert(rank);
            self.sites.insert(address, site);
        }
        result
    }

    /// Stops counting a connection, if it is still counted.
    fn remove(&mut self, id: u64, site: IpAddr) {
        let Some(network) = self.connections.remove(&id) else {
            return;
        };
        match self.by_network.get_mut(&network) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                self.by_network.remove(&network);
            }
        }
        self.update(site, |site| site.pending.remove(&id));
    }

    /// Evicts the oldest pending connection of the site that has the most, if it is overdue or that site has twice as
    /// many as the site `newcomer` would have. Returns `None` if nothing is evicted.
    fn evict_for(&mut self, newcomer: IpAddr) -> Option<()> {
        let worst = *self.ranking.last()?;
        let victim = self.sites.get(&worst.site)?.pending.get(&worst.oldest.0)?;
        let own = self.sites.get(&newcomer).map_or(0, |site| site.pending.len());
        if victim.since.elapsed() < SILENT_EVICTION_AGE && worst.pending / 2 <= own {
            return None;
        }
        victim.evicted.notify_one();
        self.remove(worst.oldest.0, worst.site);
        Some(())
    }
}

/// Counts one connection until it is dropped or evicted.
pub(super) struct Slot {
    pub(super) slots: Arc<Slots>,
    id: u64,
    site: IpAddr,
    evicted: Arc<Notify>,
    /// Limits the connections from the same site that are being offered.
    pub(super) offers: Arc<Semaphore>,
}

impl Slot {
    /// Notes that the connection is no longer pending.
    pub(super) fn set_active(&self) {
        self.slots
            .counts
            .lock()
            .update(self.site, |site| site.pending.remove(&self.id));
    }

    /// Returns when another connection has taken the slot. The caller must then close its own.
    pub(super) async fn evicted(&self) {
        self.evicted.notified().await;
    }
}

impl Slots {
    /// Counts a new connection as pending, and evicts another one if that is necessary and fair.
    pub(super) fn take(self: &Arc<Self>, address: IpAddr, limits: PermitLimits) -> Result<Slot, ConnectionLimitError> {
        let network = client_network(address).addr();
        let site = site_network(address).addr();

        let mut counts = self.counts.lock();
        let is_full = counts.connections.len() >= limits.total as usize;
        if is_full {
            self.eviction.notify_waiters();
        }

        let count = counts.by_network.get(&network).copied().unwrap_or(0);
        if count >= limits.per_address.max(1) {
            return Err(ConnectionLimitError::PerAddress(network, count));
        }
        if is_full && counts.evict_for(site).is_none() {
            return Err(ConnectionLimitError::Total(limits.total));
        }

        counts.last_id += 1;
        let id = counts.last_id;
        counts.connections.insert(id, network);
        *counts.by_network.entry(network).or_default() += 1;

        let evicted = Arc::new(Notify::new());
        let pending = Pending {
            since: Instant::now(),
            evicted: evicted.clone(),
        };
        let offers = counts.update(site, |site| {
            site.pending.insert(id, pending);
            site.offers.clone()
        });

        Ok(Slot {
            slots: self.clone(),
            id,
            site,
            evicted,
            offers,
        })
    }

    /// Is polled while the client takes no data, and returns when it must give up its place. The node cannot end such a
    /// connection, because its close waits behind the unread data.
    pub(super) async fn stall(&self) {
        tokio::time::sleep(STALL_AGE).await;
        let Slots { stalled, eviction, .. } = self;
        if stalled.available_permits() == 0 {
            eviction.notify_one();
        }
        let _permit = stalled.acquire().await;
        eviction.notified().await;
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.slots.counts.lock().remove(self.id, self.site);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn stalled_clients_give_up_their_places() {
        let slots = Arc::new(Slots::default());
        let total = MAX_STALLED as u32 + 1;
        let mut stalls = JoinSet::new();
        let take = || {
            slots.take(
                [192, 0, 2, 1].into(),
                PermitLimits {
                    total,
                    per_address: total,
                },
            )
        };
        for number in 0..total {
            let slot = take().unwrap();
            stalls.spawn(async move {
                slot.slots.stall().await;
                number
            });
            tokio::time::sleep(STALL_AGE / 2).await;
        }
        assert_eq!(stalls.join_next().await.unwrap().unwrap(), 0);
        tokio::time::sleep(STALL_AGE).await;
        let _reading = take().unwrap();
        assert!(stalls.try_join_next().is_none() && take().is_err());
        assert_eq!(stalls.join_all().await.len(), MAX_STALLED);
        assert!(take().is_ok());
    }

    fn connect(slots: &Arc<Slots>, address: &str, total: u32) -> Option<Slot> {
        let limits = PermitLimits {
            total,
            per_address: 1000,
        };
        slots.take(address.parse().unwrap(), limits).ok()
    }

    fn is_evicted(slot: &Slot) -> bool {
        slot.evicted().now_or_never().is_some()
    }

    #[tokio::test(start_paused = true)]
    async fn silent_connections_do_not_lock_a_partner_out() {
        for pattern in ["192.0.2.1", "2001:db8:1:N::1"] {
            let slots = Arc::new(Slots::default());
            let addresses = (0..40_u32).map(|number| pattern.replace('N', &number.to_string()));
            let flood = || Vec::from_iter(addresses.clone().filter_map(|address| connect(&slots, &address, 30)));
            let first = flood();
            assert_eq!(first.len(), 30);
            let partner = connect(&slots, "198.51.100.1", 30).unwrap();
            assert!(is_evicted(&first[0]) && !is_evicted(&first[1]));
            tokio::time::advance(SILENT_EVICTION_AGE).await;
            let second = flood();
            assert_eq!(second.len(), 29);
            assert!(!is_evicted(&partner));
            drop((first, second, partner));
            let counts = slots.counts.lock();
            assert!(counts.connections.is_empty() && counts.by_network.is_empty());
            assert!(counts.sites.is_empty() && counts.ranking.is_empty());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn among_equal_sites_only_an_overdue_pending_connection_is_evicted() {
        let slots = Arc::new(Slots::default());
        let active = connect(&slots, "192.0.2.1", 2).unwrap();
        active.set_active();
        let silent = connect(&slots, "192.0.2.2", 2).unwrap();
        assert!(connect(&slots, "192.0.2.3", 2).is_none());
        tokio::time::advance(SILENT_EVICTION_AGE).await;
        assert!(connect(&slots, "192.0.2.3", 2).is_some());
        assert!(is_evicted(&silent) && !is_evicted(&active));
    }
}
