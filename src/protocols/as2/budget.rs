//! What requests can occupy on a node before they are verified.
//!
//! Anyone can use a partner's names, so a request draws on the partner's budget only if it has logged in, or comes from
//! an address from which a new message of the partner was stored. Any other draws on that of its address, and on one that
//! all strangers share.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use argosy_model::catalog::limits::MAX_TENANT_AS2_MESSAGE_BYTES;
use argosy_model::catalog::{As2Settings, View};
use argosy_model::ids::Name;
use argosy_net::LogLimiter;
use argosy_util::address::client_network;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::blob::CHUNK_BYTES;
use crate::{As2Partner, Error};

/// Maximum numbers of messages that are decrypted at the same time.
const PARTNER_VERIFICATIONS: usize = 4;
const TENANT_VERIFICATIONS: usize = 2 * PARTNER_VERIFICATIONS;
const STRANGER_VERIFICATIONS: usize = 2;
const ADDRESS_VERIFICATIONS: usize = 1;
/// Maximum number of receipts of each kind that are sent at the same time.
const MAX_RECEIPTS: usize = 4;
/// The least that may be spooled, however small `receive.max_size` is.
const MIN_PARTNER_BYTES: u64 = 1 << 30;
const MIN_ADDRESS_BYTES: u64 = 64 << 20;
/// What all partners of a tenant may spool. One of them can use two thirds.
const MAX_TENANT_BYTES: u64 = 3 * MAX_TENANT_AS2_MESSAGE_BYTES;

/// The resources of a partner, of a tenant, of an address, or of all strangers.
pub struct Budget {
    spooled_bytes: AtomicU64,
    verifications: Arc<Semaphore>,
    /// For the receipts in the replicated state.
    pub owed_receipts: Semaphore,
    /// For the receipts of refusals and replays, which anyone can cause.
    pub other_receipts: Arc<Semaphore>,
    pub other_receipt_rate: LogLimiter,
    /// For the replays of messages that could not be stored.
    pub replay_rate: LogLimiter,
    /// For the events of refusals and replays.
    pub events: LogLimiter,
}

impl Budget {
    fn new(verifications: usize) -> Arc<Self> {
        Arc::new(Self {
            spooled_bytes: AtomicU64::new(0),
            verifications: Arc::new(Semaphore::new(verifications)),
            owed_receipts: Semaphore::new(MAX_RECEIPTS),
            other_receipts: Arc::new(Semaphore::new(MAX_RECEIPTS)),
            other_receipt_rate: LogLimiter::default(),
            replay_rate: LogLimiter::default(),
            events: LogLimiter::default(),
        })
    }
}

/// The budgets of a node for direct clients, or for those of gateways.
pub struct Budgets {
    partners: Mutex<HashMap<Name, Arc<Budget>>>,
    tenants: Mutex<HashMap<Name, Arc<Budget>>>,
    /// Those of the strangers who have a request in progress.
    addresses: Mutex<HashMap<IpAddr, Weak<Budget>>>,
    pub strangers: Arc<Budget>,
}

impl Default for Budgets {
    fn default() -> Self {
        Self {
            partners: Mutex::default(),
            tenants: Mutex::default(),
            addresses: Mutex::default(),
            strangers: Budget::new(STRANGER_VERIFICATIONS),
        }
    }
}

impl Budgets {
    pub fn partner(&self, name: &Name) -> Arc<Budget> {
        let mut partners = self.partners.lock();
        partners
            .entry(name.clone())
            .or_insert_with(|| Budget::new(PARTNER_VERIFICATIONS))
            .clone()
    }

    /// Drops the budgets of deleted partners and tenants.
    pub fn forget_deleted(&self, view: &View) {
        self.partners.lock().retain(|name, _| view.partners.contains_key(name));
        self.tenants.lock().retain(|name, _| view.tenants.contains_key(name));
    }

    fn address(&self, address: IpAddr) -> Arc<Budget> {
        let mut addresses = self.addresses.lock();
        addresses.retain(|_, budget| budget.strong_count() > 0);
        let slot = addresses.entry(client_network(address).addr()).or_default();
        let budget = slot.upgrade().unwrap_or_else(|| Budget::new(ADDRESS_VERIFICATIONS));
        *slot = Arc::downgrade(&budget);
        budget
    }

    pub fn share_of_partner(&self, partner: &As2Partner) -> Share {
        let limit = Limit {
            budget: self.partner(&partner.name),
            max_bytes: partner.spec.receive.max_size.0.saturating_mul(2).max(MIN_PARTNER_BYTES),
        };
        let mut limits = vec![limit];
        if let Some(tenant) = &partner.tenant {
            let mut tenants = self.tenants.lock();
            let budget = tenants
                .entry(tenant.clone())
                .or_insert_with(|| Budget::new(TENANT_VERIFICATIONS));
            limits.push(Limit {
                budget: budget.clone(),
                max_bytes: MAX_TENANT_BYTES,
            });
        }
        Share { limits, bytes: 0 }
    }

    /// An address has room for one message of any size, because the stranger may be the partner.
    pub fn share_of_stranger(&self, address: IpAddr, partner: &As2Settings, view: &View) -> Share {
        let sizes = view
            .partners_with_as2()
            .map(|(_, settings)| settings.receive.max_size.0);
        let own = Limit {
            budget: self.address(address),
            max_bytes: partner.receive.max_size.0.max(MIN_ADDRESS_BYTES),
        };
        let shared = Limit {
            budget: self.strangers.clone(),
            max_bytes: sizes.fold(MIN_ADDRESS_BYTES, u64::max).saturating_mul(2),
        };
        Share {
            limits: vec![own, shared],
            bytes: 0,
        }
    }
}

struct Limit {
    budget: Arc<Budget>,
    max_bytes: u64,
}

/// What one request uses of its budgets, until it is dropped.
pub struct Share {
    limits: Vec<Limit>,
    bytes: u64,
}

impl Share {
    /// Counts `bytes` more as spooled. Small messages and receipts get through while large ones use up a budget.
    pub fn grow(&mut self, bytes: u64) -> Result<(), Error> {
        self.bytes += bytes;
        let mut is_exhausted = false;
        for limit in &self.limits {
            is_exhausted |= limit.budget.spooled_bytes.fetch_add(bytes, Ordering::Relaxed) > limit.max_bytes;
        }
        if is_exhausted && self.bytes > CHUNK_BYTES as u64 {
            return Err(Error::Unavailable("too much data is being received at once".into()));
        }
        Ok(())
    }

    /// Waits until the request may be verified, which it may until the result is dropped.
    pub async fn start_verification(&self) -> Vec<OwnedSemaphorePermit> {
        let mut permits = Vec::new();
        for limit in &self.limits {
            permits.extend(limit.budget.verifications.clone().acquire_owned().await);
        }
        permits
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        for limit in &self.limits {
            limit.budget.spooled_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::clock::Clock;
    use argosy_model::ingress::Ingress;
    use argosy_node::testing::FakeCluster;
    use futures_util::{FutureExt, StreamExt, stream};

    use super::*;

    #[tokio::test]
    async fn request_draws_only_on_the_budget_of_its_ingress() {
        let spec = As2Settings {
            partner_name: "acme".to_owned(),
            local_name: "us".to_owned(),
            ..As2Settings::default()
        };
        let mut view = View::default();
        As2Partner::insert(&mut view, "acme", spec);
        let view = Arc::new(view);
        let node = FakeCluster::with_views(Arc::new(move || view.clone())).handle(Clock::system());
        let logins = argosy_node::logins::Logins::new(node.clone());
        let as2 = crate::As2::new(
            node,
            logins,
            &std::env::temp_dir(),
            Box::new(|_| panic!("nothing is sent")),
        );
        let mut headers = http::HeaderMap::new();
        headers.insert("as2-from", http::HeaderValue::from_static("acme"));
        headers.insert("as2-to", http::HeaderValue::from_static("us"));
        let spooled = |ingress: Ingress| as2.budgets[ingress].strangers.spooled_bytes.load(Ordering::Relaxed);
        for (own, other) in [(Ingress::Gateway, Ingress::Direct), (Ingress::Direct, Ingress::Gateway)] {
            let peer = "192.0.2.1:1".parse().unwrap();
            let Ok(request) = as2.identify(&headers, &http::uri::Scheme::HTTPS, own, peer) else {
                panic!("the partner was not found");
            };
            let body = stream::iter([Ok(bytes::Bytes::from_static(b"data"))]).boxed();
            let _held = as2.read_body(&request, body).await;
            assert_eq!(spooled(own), 4);
            assert_eq!(spooled(other), 0);
        }
    }

    #[tokio::test]
    async fn strangers_take_nothing_from_the_partner() {
        let budgets = Budgets::default();
        let mut view = View::default();
        let partner = As2Partner::insert(&mut view, "acme", As2Settings::default());
        let stranger = |host| budgets.share_of_stranger([192, 0, 2, host].into(), &partner.spec, &view);
        let mut held = Vec::new();
        for host in [1, 2] {
            let mut share = stranger(host);
            share.grow(partner.spec.receive.max_size.0 + 1).unwrap();
            held.push((share.start_verification().await, share));
            assert!(stranger(host).grow(1 << 20).is_err());
            assert!(stranger(host).start_verification().now_or_never().is_none());
        }
        assert!(stranger(3).grow(1 << 20).is_err());
        stranger(3).grow(1000).unwrap();

        let mut own = budgets.share_of_partner(&partner);
        own.grow(1 << 30).unwrap();
        assert!(own.start_verification().now_or_never().is_some());
        drop(held);
        stranger(1).grow(1 << 20).unwrap();
    }

    #[test]
    fn partners_of_a_tenant_share_its_budget() {
        let budgets = Budgets::default();
        let share = |name: &str, tenant: &str| {
            let mut partner = As2Partner::insert(&mut View::default(), name, As2Settings::default());
            partner.tenant = Some(Name::parse(tenant).unwrap());
            budgets.share_of_partner(&partner)
        };
        let mut held = share("unit.a", "unit");
        held.grow(MAX_TENANT_BYTES + 1).unwrap();
        assert!(share("unit.b", "unit").grow(1 << 20).is_err());
        share("other.a", "other").grow(1 << 20).unwrap();
        budgets.forget_deleted(&View::default());
        assert!(budgets.partners.lock().is_empty());
    }
}
