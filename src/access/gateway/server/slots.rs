//! Counts connections, in total and by address.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use argosy_net::{ConnectionLimitError, PermitLimits};
use argosy_util::address::client_network;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::limits::MAX_OFFERS_PER_ADDRESS;

/// The connections of one port.
#[derive(Default)]
pub(super) struct Slots(Mutex<Counts>);

#[derive(Default)]
struct Counts {
    total: u32,
    by_network: HashMap<IpAddr, (u32, Arc<Semaphore>)>,
}

/// Counts one connection until it is dropped.
pub(super) struct Slot {
    slots: Arc<Slots>,
    network: IpAddr,
    /// Limits the connections from the same address that are being offered.
    pub(super) offers: Arc<Semaphore>,
}

impl Slots {
    pub(super) fn take(self: &Arc<Self>, address: IpAddr, limits: PermitLimits) -> Result<Slot, ConnectionLimitError> {
        let (network, mut counts) = (client_network(address).addr(), self.0.lock());
        if counts.total >= limits.total {
            return Err(ConnectionLimitError::Total(counts.total));
        }
        let first = || (0, Arc::new(Semaphore::new(MAX_OFFERS_PER_ADDRESS)));
        let (count, offers) = counts.by_network.entry(network).or_insert_with(first);
        if *count >= limits.per_address.max(1) {
            return Err(ConnectionLimitError::PerAddress(network, *count));
        }
        *count += 1;
        let (slots, offers) = (self.clone(), offers.clone());
        counts.total += 1;
        Ok(Slot { slots, network, offers })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut counts = self.slots.0.lock();
        counts.total -= 1;
        match counts.by_network.get_mut(&self.network) {
            Some((count @ 2.., _)) => *count -= 1,
            _ => drop(counts.by_network.remove(&self.network)),
        }
    }
}
