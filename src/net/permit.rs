//! Connection limits of a listener.
//!
//! Unauthenticated connections and all connections are limited separately, each in total and per address.
//! `argosy-session` limits authenticated sessions.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::limits::SITE_LIMIT_FACTOR;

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
    UnauthenticatedPerSite(Ipv6Addr, u32),
    /// The limit on all connections from one address.
    #[error("too many connections from {0} ({1})")]
    PerAddress(IpAddr, u32),
    /// The total limit on all connections.
    #[error("too many connections ({0})")]
    Total(u32),
}

/// Counts the connections of one listener.
#[derive(Debug, Default)]
pub struct Permits {
    counts: Mutex<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    unauthenticated: u32,
    connections: u32,
    by_address: HashMap<IpAddr, AddressCounts>,
    /// Unauthenticated connections per IPv6 /48. A client with one /48 controls 65,536 /64 networks.
    by_site: HashMap<Ipv6Addr, u32>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct AddressCounts {
    unauthenticated: u32,
    connections: u32,
}

impl Counts {
    fn get(&self, address: IpAddr) -> AddressCounts {
        self.by_address.get(&address).copied().unwrap_or_default()
    }

    /// Stores the counts of an address, removing its entry if they are zero.
    fn set(&mut self, address: IpAddr, count: AddressCounts) {
        if count == AddressCounts::default() {
            self.by_address.remove(&address);
        } else {
            self.by_address.insert(address, count);
        }
    }

    /// Decrements the count of a site, removing its entry when it reaches zero.
    fn release_site(&mut self, site: Ipv6Addr) {
        match self.by_site.get_mut(&site) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                self.by_site.remove(&site);
            }
        }
    }
}

/// A permit for one unauthenticated connection. Released on drop.
#[derive(Debug)]
pub struct Permit {
    permits: Arc<Permits>,
    /// The client's address, or `None` until the load balancer has sent the PROXY header.
    address: Option<IpAddr>,
}

/// Counts a connection, authenticated or not, towards the total and per-address limits until dropped.
#[derive(Debug)]
pub struct ConnectionGuard {
    permits: Arc<Permits>,
    address: IpAddr,
}

impl Permits {
    /// Acquires a permit for an unauthenticated connection from `address`.
    ///
    /// # Errors
    /// Returns the limit that has been reached.
    pub fn acquire(self: &Arc<Self>, address: IpAddr, limits: PermitLimits) -> Result<Permit, ConnectionLimitError> {
        let mut permit = self.acquire_unassigned(limits.total)?;
        permit.assign_address(address, limits.per_address)?;
        Ok(permit)
    }

    /// Acquires a permit for a connection whose client address is not known yet. Call [`Permit::assign_address`] once
    /// it is.
    ///
    /// # Errors
    /// Fails if there are already `total` unauthenticated connections.
    pub fn acquire_unassigned(self: &Arc<Self>, total: u32) -> Result<Permit, ConnectionLimitError> {
        let mut counts = self.lock();
        if counts.unauthenticated >= total {
            return Err(ConnectionLimitError::Unauthenticated(counts.unauthenticated));
        }
        counts.unauthenticated += 1;
        Ok(Permit {
            permits: self.clone(),
            address: None,
        })
    }

    /// Counts a connection, authenticated or not, until the guard is dropped. A limit of 0 means unlimited.
    ///
    /// # Errors
    /// Returns the limit that has been reached.
    pub fn count_connection(
        self: &Arc<Self>,
        address: IpAddr,
        limits: PermitLimits,
    ) -> Result<ConnectionGuard, ConnectionLimitError> {
        let address = network_of(address);
        let reached = |count: u32, max: u32| max > 0 && count >= max;
        let mut counts = self.lock();
        let mut address_counts = counts.get(address);
        if reached(address_counts.connections, limits.per_address) {
            return Err(ConnectionLimitError::PerAddress(address, address_counts.connections));
        }
        if reached(counts.connections, limits.total) {
            return Err(ConnectionLimitError::Total(counts.connections));
        }
        counts.connections += 1;
        address_counts.connections += 1;
        counts.set(address, address_counts);
        Ok(ConnectionGuard {
            permits: self.clone(),
            address,
        })
    }

    /// Returns the number of unauthenticated connections.
    pub fn count(&self) -> u32 {
        self.lock().unauthenticated
    }

    fn lock(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock()
    }
}

impl Permit {
    /// Counts this permit towards the limits of `address` as well.
    ///
    /// # Errors
    /// Fails if there are already `per_address` unauthenticated connections from the address, or [`SITE_LIMIT_FACTOR`]
    /// times as many from its /48.
    pub fn assign_address(&mut self, address: IpAddr, per_address: u32) -> Result<(), ConnectionLimitError> {
        let address = network_of(address);
        let mut counts = self.permits.lock();
        let mut address_counts = counts.get(address);
        if address_counts.unauthenticated >= per_address {
            return Err(ConnectionLimitError::UnauthenticatedPerAddress(
                address,
                address_counts.unauthenticated,
            ));
        }
        if let Some(site) = site_of(address) {
            let site_count = counts.by_site.get(&site).copied().unwrap_or_default();
            if site_count >= per_address.saturating_mul(SITE_LIMIT_FACTOR) {
                return Err(ConnectionLimitError::UnauthenticatedPerSite(site, site_count));
            }
            counts.by_site.insert(site, site_count + 1);
        }
        address_counts.unauthenticated += 1;
        counts.set(address, address_counts);
        self.address = Some(address);
        Ok(())
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut counts = self.permits.lock();
        counts.unauthenticated = counts.unauthenticated.saturating_sub(1);
        if let Some(address) = self.address {
            let mut address_counts = counts.get(address);
            address_counts.unauthenticated = address_counts.unauthenticated.saturating_sub(1);
            counts.set(address, address_counts);
            if let Some(site) = site_of(address) {
                counts.release_site(site);
            }
        }
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        let mut counts = self.permits.lock();
        counts.connections = counts.connections.saturating_sub(1);
        let mut address_counts = counts.get(self.address);
        address_counts.connections = address_counts.connections.saturating_sub(1);
        counts.set(self.address, address_counts);
    }
}

/// Returns the key under which a peer is counted: the /64 of an IPv6 address, or the whole of an IPv4 address (native,
/// IPv4-mapped or NAT64-translated).
pub fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) if !is_translated(address) => {
            let [a, b, c, d, ..] = address.segments();
            IpAddr::V6(Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0))
        }
        address => address,
    }
}

/// Returns `true` if `address` has a NAT64 prefix (RFC 6052, RFC 8215). All IPv4 clients behind a translator appear in
/// the same IPv6 network.
fn is_translated(address: Ipv6Addr) -> bool {
    matches!(
        address.segments(),
        [0x64, 0xff9b, 0, 0, 0, 0, ..] | [0x64, 0xff9b, 1, ..]
    )
}

/// Returns the /48 of a result of [`network_of`], or `None` for a native or translated IPv4 address.
fn site_of(network: IpAddr) -> Option<Ipv6Addr> {
    let IpAddr::V6(network) = network else {
        return None;
    };
    if is_translated(network) {
        return None;
    }
    let [a, b, c, ..] = network.segments();
    Some(Ipv6Addr::new(a, b, c, 0, 0, 0, 0, 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enforces_total_and_per_address_limits_until_released() {
        let permits = Arc::new(Permits::default());
        let limits = PermitLimits {
            total: 3,
            per_address: 2,
        };
        let (address, other_address): (IpAddr, IpAddr) = ([10, 0, 0, 1].into(), [10, 0, 0, 2].into());
        let first = permits.acquire(address, limits).unwrap();
        let _second = permits.acquire(address, limits).unwrap();
        assert_eq!(
            permits.acquire(address, limits).unwrap_err(),
            ConnectionLimitError::UnauthenticatedPerAddress(address, 2)
        );
        let _third = permits.acquire(other_address, limits).unwrap();
        assert_eq!(
            permits.acquire(other_address, limits).unwrap_err(),
            ConnectionLimitError::Unauthenticated(3)
        );
        drop(first);
        assert_eq!(permits.count(), 2);
        drop(permits.acquire(address, limits).unwrap());
        assert_eq!(permits.count(), 2);
    }

    #[test]
    fn counts_all_connections_per_address() {
        let permits = Arc::new(Permits::default());
        let limits = |per_address| PermitLimits { total: 0, per_address };
        let address: IpAddr = "2001:db8::1".parse().unwrap();
        let neighbour: IpAddr = "2001:db8::2".parse().unwrap();
        let other_network: IpAddr = "2001:db8:0:1::1".parse().unwrap();
        let first = permits.count_connection(address, limits(2)).unwrap();
        let _second = permits.count_connection(neighbour, limits(2)).unwrap();
        assert!(matches!(
            permits.count_connection(address, limits(2)),
            Err(ConnectionLimitError::PerAddress(_, 2))
        ));
        let _other = permits.count_connection(other_network, limits(2)).unwrap();
        let _unlimited = permits.count_connection(address, limits(0)).unwrap();
        drop(first);
        assert!(permits.count_connection(address, limits(3)).is_ok());
    }

    #[test]
    fn total_limit_includes_authenticated_connections() {
        let permits = Arc::new(Permits::default());
        let (tight, loose) = (
            PermitLimits {
                total: 2,
                per_address: 0,
            },
            PermitLimits {
                total: 9,
                per_address: 9,
            },
        );
        let from = |last: u8| IpAddr::from([10, 0, 0, last]);
        let first = permits.count_connection(from(1), tight).unwrap();
        let permit = permits.acquire(from(2), loose).unwrap();
        let _second = permits.count_connection(from(2), tight).unwrap();
        drop(permit);
        assert_eq!(
            permits.count_connection(from(3), tight).unwrap_err(),
            ConnectionLimitError::Total(2)
        );
        drop(first);
        drop(permits.count_connection(from(3), tight).unwrap());
        assert!(
            permits.count_connection(from(1), tight).is_ok(),
            "a closed connection is still counted"
        );
    }

    #[test]
    fn one_ipv6_site_cannot_exhaust_permits() {
        let permits = Arc::new(Permits::default());
        let limits = PermitLimits {
            total: 100,
            per_address: 2,
        };
        let from = |site: u16, network: u16| IpAddr::from([0x2001, 0xdb8, site, network, 0, 0, 0, 1]);
        let mut acquired: Vec<_> = (0..8)
            .map(|network| permits.acquire(from(1, network), limits).unwrap())
            .collect();
        let site = "2001:db8:1::".parse().unwrap();
        assert_eq!(
            permits.acquire(from(1, 8), limits).unwrap_err(),
            ConnectionLimitError::UnauthenticatedPerSite(site, 8)
        );
        assert!(permits.acquire(from(2, 0), limits).is_ok(), "another site");
        drop(acquired.pop());
        assert!(
            permits.acquire(from(1, 8), limits).is_ok(),
            "the released permit is not available"
        );
    }

    #[test]
    fn mapped_address_counts_as_ipv4() {
        let permits = Arc::new(Permits::default());
        let limits = PermitLimits {
            total: 9,
            per_address: 1,
        };
        let _acquired = permits.acquire("::ffff:10.0.0.1".parse().unwrap(), limits).unwrap();
        assert!(permits.acquire("10.0.0.1".parse().unwrap(), limits).is_err());
        assert!(permits.acquire("10.0.0.2".parse().unwrap(), limits).is_ok());
    }

    #[test]
    fn nat64_clients_are_counted_separately() {
        let permits = Arc::new(Permits::default());
        let limits = PermitLimits {
            total: 9,
            per_address: 1,
        };
        let from = |last: u16| IpAddr::from([0x64, 0xff9b, 0, 0, 0, 0, 0xc000, last]);
        let _acquired: Vec<_> = (1..7)
            .map(|last| permits.acquire(from(last), limits).unwrap())
            .collect();
        assert_eq!(
            permits.acquire(from(1), limits).unwrap_err(),
            ConnectionLimitError::UnauthenticatedPerAddress(from(1), 1)
        );
    }

    #[test]
    fn removes_entries_of_addresses_without_connections() {
        let permits = Arc::new(Permits::default());
        let limits = |per_address| PermitLimits { total: 10, per_address };
        assert!(permits.acquire([10, 0, 0, 1].into(), limits(0)).is_err());
        drop(permits.acquire("2001:db8::1".parse().unwrap(), limits(1)).unwrap());
        drop(
            permits
                .count_connection("2001:db8::1".parse().unwrap(), limits(0))
                .unwrap(),
        );
        assert!(permits.counts.lock().by_address.is_empty());
        assert!(permits.counts.lock().by_site.is_empty());
        assert_eq!(permits.count(), 0);
    }
}
