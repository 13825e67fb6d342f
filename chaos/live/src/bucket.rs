//! A bucket as the storage, behind a relay that makes some of the nodes' requests fail.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use argosy_chaos::invariants::no_leaks::StagedUploads;
use argosy_cluster::sim::SimRng;
use argosy_storage::testing::{Bucket, Fault, Flavor, ObjectServer, Relay};
use serde_json::Value;

const FAULTS: [Fault; 7] = [
    Fault::Status(500),
    Fault::SlowDown,
    Fault::Delay(Duration::from_millis(500)),
    Fault::CutBefore,
    Fault::CutAfter,
    Fault::ErrorAfter,
    Fault::CutResponse,
];
/// One request in this many gets a fault.
const REQUESTS_PER_FAULT: u64 = 50;

/// The server of a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Store {
    /// Enforces conditional writes.
    Minio,
    /// Ignores them, so that the cluster coordinates.
    Garage,
}

/// A bucket on a server of its own, which is killed on drop.
pub struct BucketStorage {
    /// Direct access, without faults.
    pub bucket: Bucket,
    /// Spec of the storage.
    pub spec: Value,
    /// Faulty requests to start a multipart upload. Each may leave an upload whose ID no node knows.
    lost_starts: Arc<AtomicU64>,
    relay: Relay,
    _admin_relay: Relay,
    _server: ObjectServer,
}

impl BucketStorage {
    /// Starts the server. The nodes reach it at `address`.
    pub fn start(store: Store, address: Ipv4Addr) -> Self {
        let server = ObjectServer::start(match store {
            Store::Minio => Flavor::Minio,
            Store::Garage => Flavor::Garage,
        });
        let mut bucket = server.bucket();
        let admin_relay = Relay::start_on(address, bucket.admin_address);
        bucket.admin_address = admin_relay.address();

        let relay = Relay::start_on(address, bucket.address);
        Self {
            spec: bucket.spec_at(relay.address()),
            bucket,
            lost_starts: Arc::default(),
            relay,
            _admin_relay: admin_relay,
            _server: server,
        }
    }

    /// Injects faults into random requests until [`Self::heal`].
    pub fn inject_faults(&self, seed: u64) {
        let mut rng = SimRng::new(seed);
        let lost_starts = self.lost_starts.clone();
        self.relay.inject(move |request| {
            let index = rng.below(FAULTS.len() as u64 * REQUESTS_PER_FAULT);
            let fault = FAULTS.get(usize::try_from(index).ok()?)?;
            if request.method == "POST" && request.target.contains("?uploads") {
                lost_starts.fetch_add(1, Ordering::Relaxed);
            }
            Some(*fault)
        });
    }

    /// Stops injecting faults.
    pub fn heal(&self) {
        self.relay.heal();
    }

    /// Counts the unfinished multipart uploads. `failed` is the number of failed uploads.
    pub fn staged(&self, failed: u64) -> StagedUploads {
        StagedUploads {
            open: 0,
            retained: self.bucket.multipart_uploads().len() as u64,
            failed: failed + self.lost_starts.load(Ordering::Relaxed),
        }
    }
}
