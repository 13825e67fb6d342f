//! Permits of connections: those that have not signed in, and all of them; each in all and per address.
//!
//! Sessions that have signed in are counted by `session`.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::limits::SITE_ADDRESSES;

/// The most connections of one sort.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PermitLimits {
    /// In all.
    pub all: u32,
    /// From one address (IPv6: from one /64).
    pub per_address: u32,
}

/// Which limit a connection is over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Over {
    /// Connections that have not signed in, in all.
    #[error("{0} connections have not signed in: the limit")]
    All(u32),
    /// Connections of this address that have not signed in.
    #[error("{1} connections from {0} have not signed in: the limit")]
    Address(IpAddr, u32),
    /// Connections of this address's /48 that have not signed in.
    #[error("{1} connections from {0}/48 have not signed in: the limit")]
    Site(Ipv6Addr, u32),
    /// All connections of this address.
    #[error("{1} connections from {0}: the limit")]
    Connections(IpAddr, u32),
    /// All connections there are.
    #[error("{0} connections: the limit")]
    Everyone(u32),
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
    by_address: HashMap<IpAddr, OfAddress>,
    /// Those that have not signed in, by the /48 of their IPv6 addresses: who holds one has 65,536 networks.
    by_site: HashMap<Ipv6Addr, u32>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct OfAddress {
    unauthenticated: u32,
    connections: u32,
}

impl Counts {
    fn of(&self, address: IpAddr) -> OfAddress {
        self.by_address.get(&address).copied().unwrap_or_default()
    }

    /// No address stays without a connection.
    fn set(&mut self, address: IpAddr, count: OfAddress) {
        if count == OfAddress::default() {
            self.by_address.remove(&address);
        } else {
            self.by_address.insert(address, count);
        }
    }

    /// No site stays without a connection.
    fn leave(&mut self, site: Ipv6Addr) {
        match self.by_site.get_mut(&site) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                self.by_site.remove(&site);
            }
        }
    }
}

/// The right to be connected without having signed in; ends when dropped.
#[derive(Debug)]
pub struct Permit {
    permits: Arc<Permits>,
    /// `None` while a balancer has not yet said for whom it connects.
    address: Option<IpAddr>,
}

/// A connection counted, signed in or not, in all and for its address; ends when dropped.
#[derive(Debug)]
pub struct Counted {
    permits: Arc<Permits>,
    address: IpAddr,
}

impl Permits {
    /// A permit for a connection from `address`.
    ///
    /// # Errors
    /// The limit that is reached.
    pub fn acquire(self: &Arc<Self>, address: IpAddr, limits: PermitLimits) -> Result<Permit, Over> {
        let mut permit = self.enter(limits.all)?;
        permit.claim(address, limits.per_address)?;
        Ok(permit)
    }

    /// A permit for a connection whose address is not known yet; to be completed by [`Permit::claim`].
    ///
    /// # Errors
    /// As many as `all` have not signed in.
    pub fn enter(self: &Arc<Self>, all: u32) -> Result<Permit, Over> {
        let mut counts = self.lock();
        if counts.unauthenticated >= all {
            return Err(Over::All(counts.unauthenticated));
        }
        counts.unauthenticated += 1;
        Ok(Permit {
            permits: self.clone(),
            address: None,
        })
    }

    /// Counts a connection until it ends, signed in or not. A limit of 0: as many as come.
    ///
    /// # Errors
    /// The limit that is reached.
    pub fn count_connection(self: &Arc<Self>, address: IpAddr, limits: PermitLimits) -> Result<Counted, Over> {
        let address = network_of(address);
        let reached = |count: u32, max: u32| max > 0 && count >= max;
        let mut counts = self.lock();
        let mut of_address = counts.of(address);
        if reached(of_address.connections, limits.per_address) {
            return Err(Over::Connections(address, of_address.connections));
        }
        if reached(counts.connections, limits.all) {
            return Err(Over::Everyone(counts.connections));
        }
        counts.connections += 1;
        of_address.connections += 1;
        counts.set(address, of_address);
        Ok(Counted {
            permits: self.clone(),
            address,
        })
    }

    /// How many connections have not signed in.
    pub fn count(&self) -> u32 {
        self.lock().unauthenticated
    }

    fn lock(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock()
    }
}

impl Permit {
    /// Counts it for `address` too.
    ///
    /// # Errors
    /// As many as `per_address` from there have not signed in, or [`SITE_ADDRESSES`] times as many from its /48.
    pub fn claim(&mut self, address: IpAddr, per_address: u32) -> Result<(), Over> {
        let address = network_of(address);
        let mut counts = self.permits.lock();
        let mut of_address = counts.of(address);
        if of_address.unauthenticated >= per_address {
            return Err(Over::Address(address, of_address.unauthenticated));
        }
        if let Some(site) = site_of(address) {
            let of_site = counts.by_site.get(&site).copied().unwrap_or_default();
            if of_site >= per_address.saturating_mul(SITE_ADDRESSES) {
                return Err(Over::Site(site, of_site));
            }
            counts.by_site.insert(site, of_site + 1);
        }
        of_address.unauthenticated += 1;
        counts.set(address, of_address);
        self.address = Some(address);
        Ok(())
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut counts = self.permits.lock();
        counts.unauthenticated = counts.unauthenticated.saturating_sub(1);
        if let Some(address) = self.address {
            let mut of_address = counts.of(address);
            of_address.unauthenticated = of_address.unauthenticated.saturating_sub(1);
            counts.set(address, of_address);
            if let Some(site) = site_of(address) {
                counts.leave(site);
            }
        }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let mut counts = self.permits.lock();
        counts.connections = counts.connections.saturating_sub(1);
        let mut of_address = counts.of(self.address);
        of_address.connections = of_address.connections.saturating_sub(1);
        counts.set(self.address, of_address);
    }
}

/// What is counted as one peer: an IPv4 address, mapped into IPv6, translated or neither, or the /64 of an IPv6 address.
pub fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) if !is_translated(address) => {
            let [a, b, c, d, ..] = address.segments();
            IpAddr::V6(Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0))
        }
        address => address,
    }
}

/// Whether a translator made `address` of an IPv4 one (RFC 6052, RFC 8215): all that it serves lie in one network.
fn is_translated(address: Ipv6Addr) -> bool {
    matches!(
        address.segments(),
        [0x64, 0xff9b, 0, 0, 0, 0, ..] | [0x64, 0xff9b, 1, ..]
    )
}

/// The /48 of what [`network_of`] gives; none of an IPv4 address, translated or not.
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
    fn permits_run_out_in_all_and_per_address_and_come_back() {
        let permits = Arc::new(Permits::default());
        let limits = PermitLimits { all: 3, per_address: 2 };
        let (here, there): (IpAddr, IpAddr) = ([10, 0, 0, 1].into(), [10, 0, 0, 2].into());
        let first = permits.acquire(here, limits).unwrap();
        let _second = permits.acquire(here, limits).unwrap();
        assert_eq!(permits.acquire(here, limits).unwrap_err(), Over::Address(here, 2));
        let _third = permits.acquire(there, limits).unwrap();
        assert_eq!(permits.acquire(there, limits).unwrap_err(), Over::All(3));
        drop(first);
        assert_eq!(permits.count(), 2);
        drop(permits.acquire(here, limits).unwrap());
        assert_eq!(permits.count(), 2);
    }

    #[test]
    fn connections_of_an_address_are_counted_signed_in_or_not() {
        let permits = Arc::new(Permits::default());
        let limits = |per_address| PermitLimits { all: 0, per_address };
        let here: IpAddr = "2001:db8::1".parse().unwrap();
        let neighbour: IpAddr = "2001:db8::2".parse().unwrap();
        let elsewhere: IpAddr = "2001:db8:0:1::1".parse().unwrap();
        let first = permits.count_connection(here, limits(2)).unwrap();
        let _second = permits.count_connection(neighbour, limits(2)).unwrap();
        assert!(matches!(
            permits.count_connection(here, limits(2)),
            Err(Over::Connections(_, 2))
        ));
        let _other = permits.count_connection(elsewhere, limits(2)).unwrap();
        let _unlimited = permits.count_connection(here, limits(0)).unwrap();
        drop(first);
        assert!(permits.count_connection(here, limits(3)).is_ok());
    }

    #[test]
    fn connections_run_out_in_all_though_everybody_has_signed_in() {
        let permits = Arc::new(Permits::default());
        let (few, any) = (
            PermitLimits { all: 2, per_address: 0 },
            PermitLimits { all: 9, per_address: 9 },
        );
        let from = |last: u8| IpAddr::from([10, 0, 0, last]);
        let first = permits.count_connection(from(1), few).unwrap();
        let signed_in = permits.acquire(from(2), any).unwrap();
        let _second = permits.count_connection(from(2), few).unwrap();
        drop(signed_in);
        assert_eq!(permits.count_connection(from(3), few).unwrap_err(), Over::Everyone(2));
        drop(first);
        drop(permits.count_connection(from(3), few).unwrap());
        assert!(
            permits.count_connection(from(1), few).is_ok(),
            "one that has ended counts"
        );
    }

    #[test]
    fn who_holds_many_ipv6_networks_does_not_take_every_place() {
        let permits = Arc::new(Permits::default());
        let limits = PermitLimits {
            all: 100,
            per_address: 2,
        };
        let from = |site: u16, network: u16| IpAddr::from([0x2001, 0xdb8, site, network, 0, 0, 0, 1]);
        let mut held: Vec<_> = (0..8)
            .map(|network| permits.acquire(from(1, network), limits).unwrap())
            .collect();
        let site = "2001:db8:1::".parse().unwrap();
        assert_eq!(permits.acquire(from(1, 8), limits).unwrap_err(), Over::Site(site, 8));
        assert!(permits.acquire(from(2, 0), limits).is_ok(), "another site");
        drop(held.pop());
        assert!(permits.acquire(from(1, 8), limits).is_ok(), "one has left");
    }

    #[test]
    fn a_mapped_address_is_the_ipv4_address() {
        let permits = Arc::new(Permits::default());
        let limits = PermitLimits { all: 9, per_address: 1 };
        let _held = permits.acquire("::ffff:10.0.0.1".parse().unwrap(), limits).unwrap();
        assert!(permits.acquire("10.0.0.1".parse().unwrap(), limits).is_err());
        assert!(permits.acquire("10.0.0.2".parse().unwrap(), limits).is_ok());
    }

    #[test]
    fn those_who_come_through_a_translator_from_ipv4_are_not_one_peer() {
        let permits = Arc::new(Permits::default());
        let limits = PermitLimits { all: 9, per_address: 1 };
        let from = |last: u16| IpAddr::from([0x64, 0xff9b, 0, 0, 0, 0, 0xc000, last]);
        let _held: Vec<_> = (1..7)
            .map(|last| permits.acquire(from(last), limits).unwrap())
            .collect();
        assert_eq!(permits.acquire(from(1), limits).unwrap_err(), Over::Address(from(1), 1));
    }

    #[test]
    fn no_address_is_remembered_without_a_connection() {
        let permits = Arc::new(Permits::default());
        let limits = |per_address| PermitLimits { all: 10, per_address };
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
