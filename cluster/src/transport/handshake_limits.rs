//! Limits the number of unauthenticated connections, in total and per source address.
//!
//! Connections from the addresses of members use a separate pool, so other clients cannot lock members out. The address
//! only selects the pool. It does not authenticate the peer.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use parking_lot::Mutex;

use super::limits;

/// Number of host bits in an IPv6 address. A single site typically controls an entire /64.
const IPV6_HOST_BITS: u32 = 64;

/// Counts unauthenticated connections per source. Clones share the same counters.
#[derive(Clone, Default)]
pub(super) struct HandshakeLimiter(Arc<Mutex<BTreeMap<SourceKey, usize>>>);

/// The key under which a connection is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SourceKey {
    /// Whether the address belongs to a member.
    is_member_address: bool,
    /// Source address, truncated to its /64 prefix for IPv6.
    ip: IpAddr,
}

/// A slot for one unauthenticated connection, released on drop.
pub(super) struct HandshakePermit {
    limiter: HandshakeLimiter,
    key: SourceKey,
}

impl HandshakeLimiter {
    /// Acquires a permit for a connection from `ip`, or returns `None` if a limit is reached.
    pub(super) fn try_acquire(&self, ip: IpAddr, is_member_address: bool) -> Option<HandshakePermit> {
        let (max_total, max_per_address) = if is_member_address {
            (limits::MAX_MEMBER_CONNECTIONS, limits::MAX_PENDING_PER_MEMBER_ADDRESS)
        } else {
            (limits::MAX_UNAUTHENTICATED, limits::MAX_UNAUTHENTICATED_PER_ADDRESS)
        };
        let ip = source_prefix(ip);
        let key = SourceKey { is_member_address, ip };
        let mut counts = self.0.lock();
        let total: usize = counts
            .iter()
            .filter_map(|(other, count)| (other.is_member_address == is_member_address).then_some(*count))
            .sum();
        let count_for_key = counts.get(&key).copied().unwrap_or(0);
        if total >= max_total || count_for_key >= max_per_address {
            return None;
        }
        counts.insert(key, count_for_key + 1);
        Some(HandshakePermit {
            limiter: self.clone(),
            key,
        })
    }
}

impl Drop for HandshakePermit {
    fn drop(&mut self) {
        let mut counts = self.limiter.0.lock();
        match counts.get_mut(&self.key) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(counts.remove(&self.key)),
        }
    }
}

fn source_prefix(ip: IpAddr) -> IpAddr {
    match ip.to_canonical() {
        IpAddr::V6(address) => {
            let prefix = address.to_bits() >> IPV6_HOST_BITS << IPV6_HOST_BITS;
            IpAddr::V6(Ipv6Addr::from_bits(prefix))
        }
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acquire_all(limiter: &HandshakeLimiter, ip: &str, is_member_address: bool) -> Vec<HandshakePermit> {
        let ip: IpAddr = ip.parse().unwrap();
        std::iter::from_fn(|| limiter.try_acquire(ip, is_member_address)).collect()
    }

    #[test]
    fn limits_and_releases_permits_per_address() {
        let limiter = HandshakeLimiter::default();
        let permits = acquire_all(&limiter, "10.0.0.1", false);
        assert_eq!(permits.len(), limits::MAX_UNAUTHENTICATED_PER_ADDRESS);
        assert_eq!(
            acquire_all(&limiter, "::ffff:10.0.0.1", false).len(),
            0,
            "IPv4-mapped address was counted separately"
        );
        assert_eq!(
            acquire_all(&limiter, "10.0.0.2", false).len(),
            limits::MAX_UNAUTHENTICATED_PER_ADDRESS
        );
        drop(permits);
        let ipv6_permits = acquire_all(&limiter, "2001:db8::1", false);
        assert_eq!(ipv6_permits.len(), limits::MAX_UNAUTHENTICATED_PER_ADDRESS);
        assert_eq!(
            acquire_all(&limiter, "2001:db8::2", false).len(),
            0,
            "address in the same /64 was counted separately"
        );
        assert_eq!(
            acquire_all(&limiter, "10.0.0.1", false).len(),
            limits::MAX_UNAUTHENTICATED_PER_ADDRESS
        );
        drop(ipv6_permits);
        assert!(limiter.0.lock().is_empty());
    }

    #[test]
    fn full_unauthenticated_pool_does_not_block_members() {
        let limiter = HandshakeLimiter::default();
        let permits: Vec<_> = (0..=255)
            .flat_map(|n| acquire_all(&limiter, &format!("10.1.0.{n}"), false))
            .collect();
        assert_eq!(permits.len(), limits::MAX_UNAUTHENTICATED);
        let member_permits = acquire_all(&limiter, "10.0.0.1", true);
        assert_eq!(member_permits.len(), limits::MAX_PENDING_PER_MEMBER_ADDRESS);
        assert!(limiter.try_acquire("10.0.0.2".parse().unwrap(), true).is_some());
    }
}
