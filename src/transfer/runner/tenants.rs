//! What the transfers of one tenant can occupy on a node, however many they are.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use argosy_delivery::{Fault, FaultKind};
use argosy_model::catalog::{View, ViewSource};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_storage::names::UNDELIVERED_FOLDER;
use argosy_util::error::Message;
use argosy_util::task::blocking;
use argosy_vfs::{Endpoint, VfsError};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Space on the node's disk that only the transfers outside tenants can use.
pub(crate) const RESERVED_DISK_BYTES: u64 = 2 << 30;
/// The size of a tenant's copies from which it downloads nothing, unless it has a `max_size`.
const DEFAULT_MAX_COPY_BYTES: u64 = 100 << 30;
/// The same for a tenant with a smaller `max_size`.
const LOWEST_MAX_COPY_BYTES: u64 = 1 << 30;
/// The sizes with which a smaller copy and a folder count, which limits their number.
const MIN_COPY_BYTES: u64 = 1 << 20;
const FOLDER_BYTES: u64 = 64 << 10;
/// How long a measurement of the copies is used.
const MEASUREMENT_LIFETIME: Duration = Duration::from_secs(5);
const LISTING_BATCH: usize = 1_000;

/// Returns the tenant of a transfer.
pub(crate) fn tenant_of<'a>(view: &'a View, transfer: &str) -> Option<&'a Name> {
    view.transfers.get(transfer)?.spec.tenant.as_deref()
}

/// The limits of tenants on one node.
pub(crate) struct TenantLimits {
    /// The files whose content is moving.
    pub files: Slots,
    /// A part of the node's transformations.
    pub transformations: Slots,
    /// A part of the node's scripts.
    pub scripts: Slots,
    /// The places in the queues of scanners.
    pub scans: Slots,
    /// By tenant and storage.
    measurements: Mutex<HashMap<(Name, Option<Name>), SharedMeasurement>>,
}

type SharedMeasurement = Arc<tokio::sync::Mutex<Option<Measurement>>>;

#[derive(Clone, Copy)]
struct Measurement {
    at: Instant,
    bytes: u64,
}

impl Default for TenantLimits {
    fn default() -> Self {
        Self {
            files: Slots::new(64),
            transformations: Slots::new(2),
            scripts: Slots::new(8),
            scans: Slots::new(4),
            measurements: Mutex::default(),
        }
    }
}

/// Limits concurrent work for each tenant, and for all of them together.
pub(crate) struct Slots {
    per_tenant: usize,
    by_tenant: Mutex<HashMap<Name, Weak<Semaphore>>>,
    all: Arc<Semaphore>,
}

/// A place in [`Slots`], until it is dropped.
pub(crate) struct TenantPermit {
    _own: OwnedSemaphorePermit,
    _shared: OwnedSemaphorePermit,
}

impl Slots {
    /// The number of tenants that can use all their places at once.
    const BUSY_TENANTS: usize = 3;

    fn new(per_tenant: usize) -> Self {
        Self {
            per_tenant,
            by_tenant: Mutex::default(),
            all: Arc::new(Semaphore::new(per_tenant * Self::BUSY_TENANTS)),
        }
    }

    /// Waits for a place. Work outside tenants needs none.
    pub(crate) async fn acquire(&self, tenant: Option<&Name>) -> Option<TenantPermit> {
        let own = self.semaphore(tenant?).acquire_owned().await.ok()?;
        let shared = self.all.clone().acquire_owned().await.ok()?;
        Some(TenantPermit {
            _own: own,
            _shared: shared,
        })
    }

    fn semaphore(&self, tenant: &Name) -> Arc<Semaphore> {
        let mut by_tenant = self.by_tenant.lock();
        if let Some(semaphore) = by_tenant.get(tenant).and_then(Weak::upgrade) {
            return semaphore;
        }
        by_tenant.retain(|_, semaphore| semaphore.strong_count() > 0);
        let semaphore = Arc::new(Semaphore::new(self.per_tenant));
        by_tenant.insert(tenant.clone(), Arc::downgrade(&semaphore));
        semaphore
    }
}

/// The tenant of a transfer, with what is needed to apply its limits.
pub(crate) struct TransferTenant {
    pub name: Name,
    pub limits: Arc<TenantLimits>,
    pub views: ViewSource,
    /// Has a folder of downloads for each transfer.
    pub undelivered_dir: PathBuf,
    /// The storage for only copies.
    pub copy_storage: Option<Endpoint>,
}

impl TransferTenant {
    /// Fails while the tenant's copies take too much space. None is deleted, because it may be the only one of its file.
    pub(crate) async fn admit_download(&self, size: u64) -> Result<(), Fault> {
        let view = (self.views)();
        let quota = view.tenants.get(&self.name).and_then(|tenant| tenant.spec.max_size);
        let max = quota.map_or(DEFAULT_MAX_COPY_BYTES, |quota| quota.0.max(LOWEST_MAX_COPY_BYTES));
        if size > max {
            let detail = format!("the file is larger than the {max} bytes that the tenant can download at a time");
            let message = Message::hinted(detail, "ask an owner to raise the tenant's `max_size`");
            return Err(Fault::new(FaultKind::Failed, message));
        }
        if self.copy_bytes(view).await >= max {
            let message = Message::hinted(
                format!("the tenant's undelivered downloads have reached their limit of {max} bytes"),
                "retry failed files, or ask an owner to delete the copies of skipped files and deleted transfers",
            );
            return Err(Fault::new(FaultKind::Outage, message));
        }
        Ok(())
    }

    async fn copy_bytes(&self, view: Arc<View>) -> u64 {
        let storage = self
            .copy_storage
            .as_ref()
            .map(|endpoint| endpoint.storage().name.clone());
        let key = (self.name.clone(), storage);

        let shared = self.limits.measurements.lock().entry(key).or_default().clone();
        let mut latest = shared.lock().await;
        if let Some(measurement) = *latest
            && measurement.at.elapsed() < MEASUREMENT_LIFETIME
        {
            return measurement.bytes;
        }

        let mut bytes = 0;
        if let Some(endpoint) = &self.copy_storage {
            // The folder is usually missing, and a storage that fails takes no copies.
            bytes += bytes_on_storage(endpoint, &view, &self.name).await.unwrap_or(0);
        }

        let folder = self.undelivered_dir.clone();
        let tenant = self.name.clone();
        bytes += blocking(move || bytes_on_node(&folder, &view, &tenant))
            .await
            .unwrap_or(0);
        *latest = Some(Measurement {
            at: Instant::now(),
            bytes,
        });

        bytes
    }
}

/// Returns whether the copies of `transfer` count for `tenant`. A deleted transfer is recognized by the prefix of its name.
fn counts_for(view: &View, transfer: &str, tenant: &Name) -> bool {
    if view.transfers.contains_key(transfer) {
        return tenant_of(view, transfer) == Some(tenant);
    }
    transfer
        .strip_prefix(tenant.as_str())
        .is_some_and(|rest| rest.starts_with('.'))
}

fn bytes_on_node(root: &Path, view: &View, tenant: &Name) -> u64 {
    let entries = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten();
    let mut bytes = 0;
    for folder in entries(root).filter(|folder| counts_for(view, &folder.file_name().to_string_lossy(), tenant)) {
        let files = entries(&folder.path()).filter_map(|file| file.metadata().ok());
        bytes += FOLDER_BYTES + files.map(|file| file.len().max(MIN_COPY_BYTES)).sum::<u64>();
    }
    bytes
}

async fn bytes_on_storage(endpoint: &Endpoint, view: &View, tenant: &Name) -> Result<u64, VfsError> {
    let Ok(root) = VirtualPath::root().join(UNDELIVERED_FOLDER.as_bytes()) else {
        return Ok(0);
    };
    let mut listing = endpoint.caller().list(&root).await?;
    let mut bytes = 0;
    loop {
        let entries = listing.next(LISTING_BATCH).await?;
        if entries.is_empty() {
            return Ok(bytes);
        }
        for entry in entries {
            let is_own = counts_for(view, &String::from_utf8_lossy(&entry.name), tenant);
            if is_own && let Ok(folder) = root.join(&entry.name) {
                bytes += bytes_in_folder(endpoint, &folder).await.unwrap_or(0);
            }
        }
    }
}

async fn bytes_in_folder(endpoint: &Endpoint, folder: &VirtualPath) -> Result<u64, VfsError> {
    let mut listing = endpoint.caller().list(folder).await?;
    let mut bytes = FOLDER_BYTES;
    loop {
        let entries = listing.next(LISTING_BATCH).await?;
        if entries.is_empty() {
            return Ok(bytes);
        }
        bytes += entries
            .iter()
            .map(|entry| entry.attributes.size.max(MIN_COPY_BYTES))
            .sum::<u64>();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn tenants_wait_for_their_own_and_their_shared_places() {
        let slots = Slots::new(1);
        let take = |tenant: &str| slots.acquire(Some(&Name::parse(tenant).unwrap())).now_or_never();
        let first = take("a").unwrap();
        assert!(take("a").is_none());
        let _others = [take("b").unwrap(), take("c").unwrap()];
        assert!(take("d").is_none());
        assert!(slots.acquire(None).now_or_never().is_some());
        drop(first);
        assert!(take("d").is_some());
    }

    #[tokio::test]
    async fn copies_of_a_deleted_transfer_stop_only_the_downloads_of_its_tenant() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("unit.deleted")).unwrap();
        let sparse = fs::File::create(root.path().join("unit.deleted/copy")).unwrap();
        sparse.set_len(DEFAULT_MAX_COPY_BYTES).unwrap();
        for (name, expected) in [("unit", Err(FaultKind::Outage)), ("uni", Ok(()))] {
            let tenant = TransferTenant {
                name: Name::parse(name).unwrap(),
                limits: Arc::default(),
                views: Arc::new(Arc::<View>::default),
                undelivered_dir: root.path().to_owned(),
                copy_storage: None,
            };
            assert_eq!(tenant.admit_download(1).await.map_err(|fault| fault.kind), expected);
        }
    }
}
