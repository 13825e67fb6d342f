//! Provides the backends of remote storages with their secrets and metrics, and records login banners.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_events::{Event, Journal};
use argosy_model::catalog::{Object, Storage, StorageBackend};
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_node::logins::Logins;
use argosy_remote::client::{Observer, Step};
use argosy_remote::connect::unobserved;
use argosy_remote::factory::{self, ConnectionCount, RemoteContext};
use argosy_storage::object::ObjectContext;
use parking_lot::Mutex;

/// Minimum time between two banner events of a storage. Some banners contain the time.
const BANNER_INTERVAL: Duration = Duration::from_secs(3600);

/// What outlasts a change of a storage's settings.
#[derive(Clone, Default)]
struct Partner {
    connections: ConnectionCount,
    banner: Arc<Mutex<RecordedBanner>>,
}

/// The banner that was recorded last, and when.
#[derive(Default)]
struct RecordedBanner(Option<(String, Instant)>);

impl RecordedBanner {
    /// Returns whether `banner` is to be recorded, and remembers it if so.
    fn update(&mut self, banner: &str, now: Instant) -> bool {
        let is_due = |(last, at): &(String, Instant)| last != banner && now >= *at + BANNER_INTERVAL;
        let is_due = !banner.is_empty() && self.0.as_ref().is_none_or(is_due);
        if is_due {
            self.0 = Some((banner.to_owned(), now));
        }
        is_due
    }
}

/// Returns the factory of remote backends. They share the decryption and the request metrics of `object_context`.
pub fn backend_factory(
    node: &NodeHandle,
    gateways: Arc<argosy_gateway::Links>,
    logins: Logins,
    object_context: impl Fn(&Object<Storage>) -> ObjectContext + Send + Sync + 'static,
) -> argosy_vfs::RemoteBackendFactory {
    let partners = Arc::<Mutex<BTreeMap<Name, Partner>>>::default();

    let measured = partners.clone();
    let scraped = node.clone();
    node.metrics.on_scrape("remote_storages", move |samples| {
        let view = scraped.view();
        let partners = measured.lock();
        for (name, partner) in partners.iter().filter(|(name, _)| view.storages.contains_key(*name)) {
            samples.gauge(
                "argosy_storage_connections",
                "Open connections to the server of a remote storage, including idle ones.",
                &[("storage", name.as_str())],
                partner.connections.get() as f64,
            );
        }
    });

    let journal = node.journal.clone();
    let node = node.clone();
    Box::new(move |storage, environment| {
        let partner = {
            let view = node.view();
            let mut partners = partners.lock();
            partners.retain(|name, _| view.storages.contains_key(name));
            partners.entry(storage.name.clone()).or_default().clone()
        };

        let ObjectContext { unseal, observer, .. } = object_context(storage);
        let context = RemoteContext {
            unseal,
            gateways: gateways.gateways_of(&storage.spec),
            steps: match storage.spec.backend {
                StorageBackend::Sftp(_) => record_banners(storage.name.clone(), partner.banner, journal.clone()),
                _ => unobserved(),
            },
            requests: observer,
            connections: partner.connections,
            logins: Some(logins.clone()),
        };
        factory::backend(storage, environment, context)
    })
}

fn record_banners(storage: Name, recorded: Arc<Mutex<RecordedBanner>>, journal: Journal) -> Observer {
    Arc::new(move |step| {
        if let Step::Banner(banner) = step
            && recorded.lock().update(&banner, Instant::now())
        {
            let storage = storage.clone();
            journal.record(Event::StorageBanner { storage, banner });
        }
    })
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::tables::refused_logins::Certainty;
    use std::sync::atomic::Ordering::SeqCst;

    use argosy_catalog::Catalog;
    use argosy_cluster::NodeId;
    use argosy_model::clock::{Clock, UnixMillis};
    use argosy_node::logins::Initiator;
    use argosy_node::peers::PeerRouter;
    use argosy_node::testing::FakeCluster;
    use futures_util::future::join_all;

    use super::*;

    /// Logs in unless the cluster waits, and returns whether it has.
    async fn attempt(logins: &Logins, initiator: Initiator, is_accepted: bool) -> bool {
        let credential = logins.identify(&[]).unwrap();
        let Ok(login) = logins.begin(credential, initiator).await else {
            return false;
        };
        tokio::task::yield_now().await;
        if is_accepted {
            login.record_success().await;
        } else {
            login.record_refusal("wrong password".into(), Certainty::Certain).await;
        }
        true
    }

    #[tokio::test]
    async fn cluster_tries_a_refused_credential_twice_and_then_rarely() {
        let cluster = FakeCluster::new(Catalog::default());
        let clock = Clock::fixed(UnixMillis(0));
        let node = cluster.handle(clock.clone());
        let nodes = [(); 3].map(|()| Logins::new(node.clone()));
        let mut router = PeerRouter::default();
        nodes[0].add_route(&mut router);
        cluster.peers.lock().insert(NodeId(1), Arc::new(router));

        for (minute, expected) in [(0, 1), (0, 0), (1, 1), (300, 0), (361, 1), (1000, 0)] {
            clock.set(UnixMillis(minute * 60_000));
            let attempts = nodes.iter().map(|logins| attempt(logins, Initiator::Cluster, false));
            let count = join_all(attempts).await.into_iter().filter(|tried| *tried).count();
            assert_eq!(count, expected, "minute {minute}");
        }

        // A test ends the wait, and a working credential needs neither a commit nor a quorum.
        assert!(attempt(&nodes[0], Initiator::Test, true).await);
        let revision = node.status().applied;
        assert!(attempt(&nodes[1], Initiator::Cluster, true).await);
        assert_eq!(node.status().applied, revision);
        cluster.quorum.store(false, SeqCst);
        assert!(attempt(&nodes[2], Initiator::Cluster, true).await);

        // A refusal without a quorum is committed later.
        assert!(attempt(&nodes[2], Initiator::Cluster, false).await);
        assert!(!attempt(&nodes[2], Initiator::Cluster, false).await);
        cluster.quorum.store(true, SeqCst);
        assert!(!attempt(&nodes[2], Initiator::Cluster, false).await);
        assert!(!attempt(&nodes[1], Initiator::Cluster, false).await);
    }

    #[test]
    fn banner_is_recorded_when_it_changes_and_at_most_hourly() {
        let mut recorded = RecordedBanner::default();
        let start = Instant::now();
        for (minute, banner, expected) in [
            (0, "", false),
            (0, "welcome", true),
            (1, "maintenance", false),
            (90, "welcome", false),
            (91, "maintenance", true),
            (92, "welcome", false),
        ] {
            let now = start + Duration::from_secs(60 * minute);
            assert_eq!(recorded.update(banner, now), expected, "minute {minute}");
        }
    }
}
