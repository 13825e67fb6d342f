//! Connection limits of a listener.
//!
//! Unauthenticated connections and all connections are limited separately, each in total and per address.
//! `argosy-session` limits authenticated sessions.
//!
//! A connection that finds no free permit waits in a queue. A released permit goes to the waiting site that holds the
//! fewest, and a waiting connection may evict one from the site that holds the most. A *site* is an IPv4 address or an
//! IPv6 /48. Authenticated connections hold no permit and are never evicted.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use argosy_util::address::{client_network, site_network};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::limits::{
    EVICTION_AGE, EVICTION_DELAY, MAX_QUEUED_CONNECTIONS, MAX_SUSPENDED_PERMITS, QUEUE_RETRY_INTERVAL, QUEUE_TIMEOUT,
    SILENT_EVICTION_AGE, SITE_LIMIT_FACTOR,
};
use super::state::ConnectionState;

/// Limits on one class of connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PermitLimits {
    /// Maximum number in total.
    pub total: u32,
    /// Maximum number from one IPv4 address or one IPv6 /64.
    pub per_address: u32,
}

/// The limit that caused a connection to be rejected, with the current number of connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ConnectionLimitError {
    /// The total limit on unauthenticated connections.
    #[error("too many unauthenticated connections ({0})")]
    Unauthenticated(u32),
    /// The limit on unauthenticated connections from one address.
    #[error("too many unauthenticated connections from {0} ({1})")]
    UnauthenticatedPerAddress(IpAddr, u32),
    /// The limit on unauthenticated connections from one IPv6 /48.
    #[error("too many unauthenticated connections from {0}/48 ({1})")]
    UnauthenticatedPerSite(IpAddr, u32),
    /// The limit on all connections from one address.
    #[error("too many connections from {0} ({1})")]
    PerAddress(IpAddr, u32),
    /// The total limit on all connections.
    #[error("too many connections ({0})")]
    Total(u32),
    /// The limit on connections that wait for a permit.
    #[error("too many connections are waiting to log in ({MAX_QUEUED_CONNECTIONS})")]
    QueueFull,
}

/// Counts the connections of one listener.
#[derive(Debug, Default)]
pub(super) struct Permits {
    table: Mutex<Table>,
}

/// A permit for one unauthenticated connection. Released on drop.
#[derive(Debug)]
pub struct Permit {
    /// The site of the client.
    pub(super) site: IpAddr,
    permits: Arc<Permits>,
    id: u64,
    state: Arc<ConnectionState>,
}

/// Counts a connection, authenticated or not, towards the total and per-address limits until dropped.
#[derive(Debug)]
pub(super) struct ConnectionGuard {
    permits: Arc<Permits>,
    id: u64,
}

/// A connection that holds a permit or waits for one.
#[derive(Debug)]
pub(super) struct Applicant {
    network: IpAddr,
    site: IpAddr,
    unauthenticated: PermitLimits,
    connections: PermitLimits,
    state: Arc<ConnectionState>,
    /// The time at which the connection received its permit, or else started to wait.
    since: Instant,
}

impl Applicant {
    /// Describes a connection from `address`. In `connections`, 0 means unlimited.
    pub(super) fn new(
        address: IpAddr,
        unauthenticated: PermitLimits,
        connections: PermitLimits,
        state: Arc<ConnectionState>,
    ) -> Self {
        let network = client_network(address).addr();
        Self {
            network,
            site: site_network(address).addr(),
            unauthenticated,
            connections,
            state,
            since: Instant::now(),
        }
    }

    /// Returns `true` if the connection has held its permit for longer than a program needs to log in.
    fn is_overdue(&self, now: Instant) -> bool {
        now >= self.since + EVICTION_AGE
    }

    fn is_overdue_or_silent(&self, now: Instant) -> bool {
        self.is_overdue(now) || (!self.state.has_sent() && now >= self.since + SILENT_EVICTION_AGE)
    }
}

impl Permits {
    /// Acquires a permit, waiting up to [`QUEUE_TIMEOUT`] for one. Dropping the future leaves the queue.
    ///
    /// # Errors
    /// Returns the limit that has been reached.
    pub(super) async fn acquire(
        self: &Arc<Self>,
        applicant: Applicant,
    ) -> Result<(Permit, ConnectionGuard), ConnectionLimitError> {
        let site = applicant.site;
        let state = applicant.state.clone();
        let id = self.table.lock().enqueue(applicant);

        let permit = Permit {
            site,
            permits: self.clone(),
            id,
            state: state.clone(),
        };
        let guard = ConnectionGuard {
            permits: self.clone(),
            id,
        };

        loop {
            if self.table.lock().try_admit(id, Instant::now())? {
                return Ok((permit, guard));
            }
            // Holders become eligible for eviction as time passes, so the wait is limited.
            let _ = timeout(QUEUE_RETRY_INTERVAL, state.dequeued.notified()).await;
        }
    }

    /// Returns the number of unauthenticated connections.
    pub(super) fn count(&self) -> u32 {
        saturate(self.table.lock().holders.len())
    }
}

impl Permit {
    /// Returns a function to call with `true` when the login starts to wait for another system, and with `false`
    /// afterwards. In between, up to [`MAX_SUSPENDED_PERMITS`] connections do not count as unauthenticated, so that an
    /// outage of that system does not keep other clients out.
    pub fn wait_hook(&self) -> Arc<dyn Fn(bool) + Send + Sync> {
        let permits = self.permits.clone();
        let id = self.id;
        let state = self.state.clone();
        Arc::new(move |is_waiting| {
            state.set_waiting(is_waiting);
            let mut table = permits.table.lock();
            if !is_waiting {
                table.resume(id);
            } else if table.suspended.len() < MAX_SUSPENDED_PERMITS
                && let Some(holder) = table.remove_holder(id)
            {
                table.suspended.insert(id, holder);
                table.admit_next(Instant::now());
            }
        })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.state.released.notify_one();
        let mut table = self.permits.table.lock();
        table.dequeue(self.id);
        table.suspended.remove(&self.id);
        if table.remove_holder(self.id).is_some() {
            table.admit_next(Instant::now());
        }
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        let mut table = self.permits.table.lock();
        if table.remove_connection(self.id) {
            table.admit_next(Instant::now());
        }
    }
}

/// The connections of a listener by ID. IDs increase in the order of arrival.
#[derive(Debug, Default)]
struct Table {
    next_id: u64,
    queue: BTreeMap<u64, Applicant>,
    queued_by_site: AddressCounts,
    holders: BTreeMap<u64, Applicant>,
    /// Connections that have given up their permit while they wait for another system.
    suspended: HashMap<u64, Applicant>,
    held_by_network: AddressCounts,
    held_by_site: AddressCounts,
    /// The network of every admitted connection, authenticated or not.
    connections: HashMap<u64, IpAddr>,
    connections_by_network: AddressCounts,
}

impl Table {
    fn enqueue(&mut self, applicant: Applicant) -> u64 {
        self.next_id += 1;
        self.queued_by_site.increment(applicant.site);
        self.queue.insert(self.next_id, applicant);
        self.next_id
    }

    /// Gives a permit to the queued connection `id` if one is free or can be taken from another connection. Returns
    /// `false` if the connection must continue to wait.
    fn try_admit(&mut self, id: u64, now: Instant) -> Result<bool, ConnectionLimitError> {
        while let Some(applicant) = self.queue.get(&id) {
            let Err(limit) = self.check_limits(applicant) else {
                self.admit(id, now);
                break;
            };

            if let Some(victim) = self.choose_victim(applicant, limit, now) {
                self.evict(victim);
                continue;
            }

            // Sessions last too long to wait for their end.
            let is_final = matches!(limit, ConnectionLimitError::PerAddress(..)) || self.holders.is_empty();
            if is_final || now >= applicant.since + QUEUE_TIMEOUT {
                self.dequeue(id);
                return Err(limit);
            }

            if self.queue.len() <= MAX_QUEUED_CONNECTIONS {
                return Ok(false);
            }
            self.shorten_queue();
        }

        if self.holders.contains_key(&id) {
            Ok(true)
        } else {
            Err(ConnectionLimitError::QueueFull)
        }
    }

    fn check_limits(&self, applicant: &Applicant) -> Result<(), ConnectionLimitError> {
        let network = applicant.network;
        let site = applicant.site;
        let unauthenticated = applicant.unauthenticated;
        let connections = applicant.connections;

        let count = self.connections_by_network.get(network);
        if connections.per_address > 0 && count >= connections.per_address {
            return Err(ConnectionLimitError::PerAddress(network, count));
        }

        let count = self.held_by_network.get(network);
        if count >= unauthenticated.per_address {
            return Err(ConnectionLimitError::UnauthenticatedPerAddress(network, count));
        }

        let count = self.held_by_site.get(site);
        if count >= unauthenticated.per_address.saturating_mul(SITE_LIMIT_FACTOR) {
            return Err(ConnectionLimitError::UnauthenticatedPerSite(site, count));
        }

        let count = saturate(self.holders.len());
        if count >= unauthenticated.total {
            return Err(ConnectionLimitError::Unauthenticated(count));
        }

        let count = saturate(self.connections.len());
        if connections.total > 0 && count >= connections.total {
            return Err(ConnectionLimitError::Total(count));
        }

        Ok(())
    }

    /// Returns the connection that `applicant` may evict to get below `limit`, if there is one.
    fn choose_victim(&self, applicant: &Applicant, limit: ConnectionLimitError, now: Instant) -> Option<u64> {
        let mut holders = self.holders.iter();
        let victim = match limit {
            ConnectionLimitError::PerAddress(..) | ConnectionLimitError::QueueFull => None,
            ConnectionLimitError::UnauthenticatedPerAddress(network, _) => {
                holders.find(|(_, holder)| holder.network == network && holder.is_overdue(now))
            }
            ConnectionLimitError::UnauthenticatedPerSite(site, _) => holders
                .filter(|(_, holder)| holder.site == site)
                .max_by_key(|(id, holder)| (self.held_by_network.get(holder.network), Reverse(**id)))
                .filter(|(_, holder)| holder.is_overdue(now)),
            ConnectionLimitError::Unauthenticated(_) | ConnectionLimitError::Total(_) => {
                let held = |connection: &Applicant| self.held_by_site.get(connection.site);
                // Only the sites with the most permits lose one, so a flood from a few addresses evicts its own
                // connections, however long another client takes to log in.
                let candidate =
                    holders.max_by_key(|(id, holder)| (held(holder), holder.is_overdue_or_silent(now), Reverse(**id)));
                candidate.filter(|(_, holder)| {
                    if holder.is_overdue_or_silent(now) {
                        held(holder) > held(applicant) || holder.site == applicant.site
                    } else {
                        // This may be a login in progress. In a burst of real clients, a permit is released before the
                        // delay ends.
                        held(holder) / 2 > held(applicant) && now >= applicant.since + EVICTION_DELAY
                    }
                })
            }
        };

        victim.map(|(id, _)| *id)
    }

    /// Admits the connection that has waited longest among the sites with the fewest permits, if the limits allow it.
    fn admit_next(&mut self, now: Instant) {
        let next = self
            .queue
            .iter()
            .filter(|(_, applicant)| self.check_limits(applicant).is_ok())
            .min_by_key(|(_, applicant)| self.held_by_site.get(applicant.site))
            .map(|(id, _)| *id);
        if let Some(id) = next {
            self.admit(id, now);
        }
    }

    /// Rejects the newest connection of the site that has the most in the queue.
    fn shorten_queue(&mut self) {
        let last = self
            .queue
            .iter()
            .max_by_key(|(_, applicant)| self.queued_by_site.get(applicant.site))
            .map(|(id, _)| *id);
        if let Some(id) = last {
            self.dequeue(id);
        }
    }

    fn admit(&mut self, id: u64, now: Instant) {
        let Some(mut applicant) = self.dequeue(id) else { return };
        applicant.since = now;
        self.connections_by_network.increment(applicant.network);
        self.connections.insert(id, applicant.network);
        self.add_holder(id, applicant);
    }

    /// Counts a suspended connection again, even if that exceeds a limit.
    fn resume(&mut self, id: u64) {
        if let Some(holder) = self.suspended.remove(&id) {
            self.add_holder(id, holder);
        }
    }

    fn add_holder(&mut self, id: u64, holder: Applicant) {
        self.held_by_network.increment(holder.network);
        self.held_by_site.increment(holder.site);
        self.holders.insert(id, holder);
    }

    fn evict(&mut self, id: u64) {
        self.remove_connection(id);
        if let Some(holder) = self.remove_holder(id) {
            holder.state.set_evicted();
        }
    }

    fn dequeue(&mut self, id: u64) -> Option<Applicant> {
        let applicant = self.queue.remove(&id)?;
        self.queued_by_site.decrement(applicant.site);
        applicant.state.dequeued.notify_one();
        Some(applicant)
    }

    fn remove_holder(&mut self, id: u64) -> Option<Applicant> {
        let holder = self.holders.remove(&id)?;
        self.held_by_network.decrement(holder.network);
        self.held_by_site.decrement(holder.site);
        Some(holder)
    }

    /// Returns `true` if the connection was still counted.
    fn remove_connection(&mut self, id: u64) -> bool {
        let Some(network) = self.connections.remove(&id) else {
            return false;
        };
        self.connections_by_network.decrement(network);
        true
    }
}

/// A count for each address. Addresses whose count is zero take no memory.
#[derive(Debug, Default)]
struct AddressCounts(HashMap<IpAddr, u32>);

impl AddressCounts {
    fn get(&self, address: IpAddr) -> u32 {
        self.0.get(&address).copied().unwrap_or_default()
    }

    fn increment(&mut self, address: IpAddr) {
        *self.0.entry(address).or_default() += 1;
    }

    fn decrement(&mut self, address: IpAddr) {
        match self.0.get_mut(&address) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                self.0.remove(&address);
            }
        }
    }
}

fn saturate(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;

    use super::*;

    const UNLIMITED: PermitLimits = limits(0, 0);

    const fn limits(total: u32, per_address: u32) -> PermitLimits {
        PermitLimits { total, per_address }
    }

    #[tokio::test]
    async fn waiting_connection_lends_its_permit() {
        let permits = Arc::new(Permits::default());
        let acquire = || {
            permits.acquire(Applicant::new(
                [10, 0, 0, 1].into(),
                limits(1, 1),
                UNLIMITED,
                Arc::default(),
            ))
        };
        let (first, _guard) = acquire().await.unwrap();
        let on_wait = first.wait_hook();
        let mut second = Box::pin(acquire());
        assert!((&mut second).now_or_never().is_none());
        on_wait(true);
        let _second = second.await.unwrap();
        on_wait(false);
        assert_eq!(permits.count(), 2);
        on_wait(true);
        drop(first);
        on_wait(false);
        assert_eq!(permits.count(), 1);
    }

    /// A table with a clock that the test advances.
    struct Fixture {
        table: Table,
        now: Instant,
        unauthenticated: PermitLimits,
        connections: PermitLimits,
    }

    impl Fixture {
        fn new(unauthenticated: PermitLimits, connections: PermitLimits) -> Self {
            Self {
                table: Table::default(),
                now: Instant::now(),
                unauthenticated,
                connections,
            }
        }

        /// Adds a connection that has sent data, and returns its ID.
        fn connect(&mut self, address: &str) -> u64 {
            let id = self.connect_silently(address);
            let applicant = self.table.holders.get(&id).or(self.table.queue.get(&id));
            if let Some(applicant) = applicant {
                applicant.state.set_sent();
            }
            id
        }

        fn connect_silently(&mut self, address: &str) -> u64 {
            let id = self.enqueue(address);
            let _ = self.retry(id);
            id
        }

        fn enqueue(&mut self, address: &str) -> u64 {
            let address = address.parse().unwrap();
            let mut applicant = Applicant::new(address, self.unauthenticated, self.connections, Arc::default());
            applicant.since = self.now;
            self.table.enqueue(applicant)
        }

        fn retry(&mut self, id: u64) -> Result<bool, ConnectionLimitError> {
            self.table.try_admit(id, self.now)
        }

        fn log_in(&mut self, id: u64) {
            assert!(self.table.remove_holder(id).is_some(), "{id} has no permit");
            self.table.admit_next(self.now);
        }

        fn holds(&self, id: u64) -> bool {
            self.table.holders.contains_key(&id)
        }
    }

    #[test]
    fn burst_from_one_address_is_admitted_in_order() {
        let mut fixture = Fixture::new(limits(200, 20), UNLIMITED);
        let burst: Vec<_> = (0..50).map(|_| fixture.connect("10.0.0.1")).collect();
        for id in burst {
            assert!(fixture.table.holders.len() <= 20);
            fixture.log_in(id);
        }
    }

    #[test]
    fn released_permit_goes_to_address_with_fewest() {
        let mut fixture = Fixture::new(limits(3, 9), UNLIMITED);
        let busy = [(); 4].map(|()| fixture.connect("10.0.0.1"));
        let other = fixture.connect("10.0.0.2");
        assert!(!fixture.holds(other), "a login in progress was evicted at once");
        fixture.log_in(busy[0]);
        assert!(fixture.holds(other) && !fixture.holds(busy[3]));
    }

    #[test]
    fn flood_from_few_addresses_evicts_only_itself() {
        let ipv4 = |number: u32| format!("10.0.1.{}", number % 12);
        let ipv6 = |number: u32| format!("2001:db8:{}:{number:x}::1", number % 3);
        for (flooder, sends) in [(ipv4 as fn(u32) -> String, false), (ipv4, true), (ipv6, true)] {
            let mut fixture = Fixture::new(limits(40, 4), UNLIMITED);
            let slow = fixture.connect("10.0.0.1");
            for round in 0..24 {
                for number in round * 40..(round + 1) * 40 {
                    if sends {
                        fixture.connect(&flooder(number))
                    } else {
                        fixture.connect_silently(&flooder(number))
                    };
                }
                let newcomer = fixture.connect("10.0.0.2");
                fixture.now += EVICTION_DELAY;
                for id in fixture.table.queue.keys().copied().collect::<Vec<_>>() {
                    let _ = fixture.retry(id);
                }
                assert!(fixture.holds(slow), "round {round}");
                assert!(fixture.table.holders.len() <= 40 && fixture.table.queue.len() <= MAX_QUEUED_CONNECTIONS);
                fixture.log_in(newcomer);
            }
        }
    }

    #[test]
    fn among_equal_addresses_silent_then_overdue_connections_are_evicted() {
        let mut fixture = Fixture::new(limits(2, 9), UNLIMITED);
        let slow = fixture.connect("10.0.0.1");
        let silent = fixture.connect_silently("10.0.0.2");
        let first = fixture.connect("10.0.0.3");
        let second = fixture.connect("10.0.0.4");
        fixture.now += SILENT_EVICTION_AGE;
        assert_eq!((fixture.retry(first), fixture.retry(second)), (Ok(true), Ok(false)));
        assert!(fixture.holds(slow) && !fixture.holds(silent));
        fixture.now += EVICTION_AGE - SILENT_EVICTION_AGE;
        assert_eq!(fixture.retry(second), Ok(true));
        assert!(fixture.holds(first) && !fixture.holds(slow));
    }

    #[test]
    fn address_at_its_limit_evicts_own_overdue_connection_or_times_out() {
        let mut fixture = Fixture::new(limits(9, 1), UNLIMITED);
        let other = fixture.connect("10.0.0.2");
        let [idle, second, third] = [(); 3].map(|()| fixture.connect("10.0.0.1"));
        fixture.now += EVICTION_AGE - Duration::from_millis(1);
        assert_eq!(fixture.retry(second), Ok(false));
        fixture.now += Duration::from_millis(1);
        assert_eq!((fixture.retry(second), fixture.retry(third)), (Ok(true), Ok(false)));
        assert!(fixture.holds(other) && !fixture.holds(idle));
        fixture.now += QUEUE_TIMEOUT - EVICTION_AGE;
        let limit = ConnectionLimitError::UnauthenticatedPerAddress([10, 0, 0, 1].into(), 1);
        assert_eq!(fixture.retry(third), Err(limit));
    }

    #[test]
    fn full_queue_rejects_address_with_most_entries() {
        let mut fixture = Fixture::new(limits(1, 1), UNLIMITED);
        let flood: Vec<_> = (0..=MAX_QUEUED_CONNECTIONS)
            .map(|_| fixture.connect("10.0.0.1"))
            .collect();
        let other = fixture.connect("10.0.0.2");
        assert_eq!(fixture.retry(other), Ok(false));
        assert_eq!(
            fixture.retry(flood[MAX_QUEUED_CONNECTIONS]),
            Err(ConnectionLimitError::QueueFull)
        );
    }

    #[test]
    fn total_limit_evicts_only_unauthenticated_connections() {
        let mut fixture = Fixture::new(limits(9, 9), limits(2, 0));
        let session = fixture.connect("10.0.0.1");
        let silent = fixture.connect_silently("10.0.0.2");
        fixture.log_in(session);
        fixture.now += EVICTION_AGE;
        let second = fixture.connect("10.0.0.3");
        assert!(!fixture.holds(silent));
        fixture.log_in(second);
        let third = fixture.enqueue("10.0.0.4");
        assert_eq!(fixture.retry(third), Err(ConnectionLimitError::Total(2)));
    }

    #[test]
    fn addresses_are_grouped_by_network_and_site() {
        let site: Vec<_> = (0..SITE_LIMIT_FACTOR)
            .map(|network| format!("2001:db8:1:{network}::1"))
            .collect();
        let site: Vec<_> = site.iter().map(String::as_str).collect();
        let nat64: Vec<_> = (1..7).map(|last| format!("64:ff9b::c000:{last}")).collect();
        let nat64: Vec<_> = nat64.iter().map(String::as_str).collect();
        for (admitted, blocked, unaffected) in [
            (&["::ffff:10.0.0.1"][..], "10.0.0.1", "10.0.0.2"),
            (&["2001:db8::1"][..], "2001:db8::2", "2001:db8:0:1::1"),
            (&site[..], "2001:db8:1:ff::1", "2001:db8:2::1"),
            (&nat64[..], "64:ff9b::c000:1", "64:ff9b::c000:7"),
        ] {
            let mut fixture = Fixture::new(limits(99, 1), UNLIMITED);
            for address in admitted.iter().chain([&unaffected]) {
                let id = fixture.connect(address);
                assert!(fixture.holds(id), "{address}");
            }
            let id = fixture.connect(blocked);
            assert!(!fixture.holds(id), "{blocked}");
        }
    }

    #[tokio::test]
    async fn dropping_permits_and_waits_leaves_no_entries() {
        let permits = Arc::new(Permits::default());
        let address = "2001:db8::1".parse().unwrap();
        let acquire = || permits.acquire(Applicant::new(address, limits(9, 1), limits(0, 2), Arc::default()));
        let (permit, first) = acquire().await.unwrap();
        assert!(acquire().now_or_never().is_none());
        drop(permit);
        let (_, second) = acquire().await.unwrap();
        let third = acquire().await;
        assert!(matches!(third, Err(ConnectionLimitError::PerAddress(_, 2))));
        drop((first, second));
        let table = permits.table.lock();
        assert!(table.queue.is_empty() && table.holders.is_empty() && table.connections.is_empty());
        for counts in [
            &table.queued_by_site,
            &table.held_by_network,
            &table.held_by_site,
            &table.connections_by_network,
        ] {
            assert!(counts.0.is_empty());
        }
    }
}
