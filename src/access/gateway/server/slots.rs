//! Counts connections, in total and by address.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use argosy_net::{ConnectionLimitError, PermitLimits};
use argosy_util::address::client_network;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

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

#[derive(Default)]
struct Counts {
    total: u32,
    by_network: HashMap<IpAddr, (u32, Arc<Semaphore>)>,
}

/// Counts one connection until it is dropped.
pub(super) struct Slot {
    pub(super) slots: Arc<Slots>,
    network: IpAddr,
    /// Limits the connections from the same address that are being offered.
    pub(super) offers: Arc<Semaphore>,
}

impl Slots {
    pub(super) fn take(self: &Arc<Self>, address: IpAddr, limits: PermitLimits) -> Result<Slot, ConnectionLimitError> {
        let network = client_network(address).addr();
        let mut counts = self.counts.lock();
        if counts.total >= limits.total {
            self.eviction.notify_waiters();
            return Err(ConnectionLimitError::Total(counts.total));
        }
        let first = || (0, Arc::new(Semaphore::new(MAX_OFFERS_PER_ADDRESS)));
        let (count, offers) = counts.by_network.entry(network).or_insert_with(first);
        if *count >= limits.per_address.max(1) {
            return Err(ConnectionLimitError::PerAddress(network, *count));
        }
        *count += 1;
        let slots = self.clone();
        let offers = offers.clone();
        counts.total += 1;
        Ok(Slot { slots, network, offers })
    }
}

impl Slots {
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
        let mut counts = self.slots.counts.lock();
        counts.total -= 1;
        match counts.by_network.get_mut(&self.network) {
            Some((count @ 2.., _)) => *count -= 1,
            _ => drop(counts.by_network.remove(&self.network)),
        }
    }
}

#[cfg(test)]
mod tests {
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
}
