//! Quotas: limits on the size and number of the files in a folder of a storage.
//!
//! Every change below a folder that has a quota is counted, regardless of the account and the mount. A writer is
//! limited by the quotas of its own mounts and by those of the folder's tenant and partner, and a transfer by all.

mod accounting;
pub mod background;
mod edit;
mod file;
mod orphans;
mod paths;

use std::sync::Arc;

use argosy_events::Event;
use argosy_model::access::Departure;
use argosy_model::catalog::tables::quota_usage::{Amount, QuotaLabel};
use argosy_model::catalog::{Quota, StoragePath, View, inherit};
use argosy_model::path::VirtualPath;
use argosy_model::units::ByteSize;
use argosy_session::Session;
use argosy_storage::names::KEYS_FOLDER;
use argosy_storage::{Location, MountedPath};
use argosy_util::error::Message;

pub use self::accounting::QuotaAccounting;
use self::accounting::{Charge, RaceCheck, Targets};
pub(crate) use self::edit::EditQuota;
pub(crate) use self::file::{FileQuota, Growth};
pub(crate) use self::orphans::{TrackedFile, TrackedFiles};
use crate::archive::is_archived;
use crate::context::OpContext;
use crate::{FileType, Inner, Vfs, VfsError};
use argosy_model::catalog::archive::ARCHIVE_FOLDER;

/// Number of entries that a scan reads at once.
const SCAN_BATCH: usize = 1000;
/// Number of folders and symbolic links that cost nothing, in addition to one for each file.
const FREE_ENTRIES: i64 = 1000;
/// Each further one counts as a file of this size.
const ENTRY_BYTES: i64 = 4096;
/// A folder is scanned after this many folders and symbolic links have been created in it, on average.
const ENTRIES_PER_SCAN: u64 = 500;

/// The quota of a folder and how much of it is used. The usage can exceed the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuotaStatus {
    /// Maximum total size of the files, if it is limited.
    pub max_bytes: Option<u64>,
    /// Maximum number of files, if it is limited.
    pub max_files: Option<u64>,
    /// The total size of the files.
    pub used_bytes: u64,
    /// The number of files.
    pub used_files: u64,
}

/// Room in the quotas of a folder, which is returned on drop.
pub struct QuotaHold {
    _charge: Charge,
}

impl Vfs {
    /// Returns the quota that limits the session's writes at `path`, if there is one. Of nested quotas, returns the one
    /// with the fewest bytes left. Does not access any storage.
    pub fn quota(&self, session: &Arc<Session>, path: &VirtualPath) -> Option<QuotaStatus> {
        let access = self.permissions(session).ok()?.access;
        let mount = access.mount_of(path)?;
        let below = path.relative_to(&mount.path).unwrap_or_default();
        let location = VirtualPath::resolve(&mount.folder, below).ok()?;
        let quotas = access.quotas();
        let quotas = quotas.filter(|(other, _)| other.storage == mount.storage && location.is_within(&other.folder));
        let statuses = quotas.map(|(mount, limit)| {
            let used = self.inner.quotas.used(&mount.location());
            QuotaStatus {
                max_bytes: limit.size.map(|size| size.0),
                max_files: limit.files,
                used_bytes: used.bytes.unsigned_abs(),
                used_files: used.files.unsigned_abs(),
            }
        });
        statuses.min_by_key(|status| status.max_bytes.unwrap_or(u64::MAX).saturating_sub(status.used_bytes))
    }

    /// Returns this node's quota accounting, whose reports a worker must send to the cluster.
    pub fn quota_accounting(&self) -> &Arc<QuotaAccounting> {
        &self.inner.quotas
    }

    /// Counts the published files in `folder` and its subfolders. A missing folder is empty.
    pub async fn measure_folder(&self, folder: &StoragePath) -> Result<Amount, VfsError> {
        self.inner.measure(folder).await
    }
}

fn folder(mounted: &MountedPath, path: VirtualPath) -> StoragePath {
    let storage = mounted.storage.name.clone();
    StoragePath { storage, path }
}

pub(crate) fn storage_path(Location { mounted, path }: &Location) -> StoragePath {
    folder(
        mounted,
        mounted.storage_path(path).unwrap_or_else(|| mounted.folder.clone()),
    )
}

fn limit_to_owners(targets: &mut Targets, quotas: Vec<(StoragePath, Quota)>) {
    for (folder, limit) in quotas {
        let label = targets.entry(folder).or_default();
        label.limit = label.limit.stricter(limit);
    }
}

fn is_limited(targets: &Targets) -> bool {
    targets.values().any(|label| label.limit.is_set())
}

/// Iterates over the counted folders that lie inside `parent`.
fn folders_below<'a>(view: &'a View, parent: &'a StoragePath) -> impl Iterator<Item = &'a StoragePath> {
    // No name sorts before this one.
    let first = parent
        .path
        .join(b"\x01")
        .ok()
        .map(|path| StoragePath { path, ..parent.clone() });
    let folders = first
        .into_iter()
        .flat_map(|first| view.operational.quotas.folders.range(first..));
    let is_inside = |folder: &&StoragePath| folder.storage == parent.storage && folder.path.is_within(&parent.path);
    folders.map(|(folder, _)| folder).take_while(is_inside)
}

impl Inner {
    /// Returns the counted folders that contain the entry `path`, without limits.
    fn counted_folders(&self, path: &StoragePath) -> Targets {
        if is_archived(&path.path) {
            return Targets::new();
        }
        let view = (self.view)();
        let counted = &view.operational.quotas.folders;
        if counted.is_empty() {
            return Targets::new();
        }
        let ancestors = std::iter::successors(path.path.parent(), VirtualPath::parent);
        let ancestors = ancestors.map(|ancestor| StoragePath {
            path: ancestor,
            ..path.clone()
        });
        let ancestors = ancestors.filter(|folder| counted.contains_key(folder));
        ancestors.map(|folder| (folder, QuotaLabel::default())).collect()
    }

    /// Returns whether a change at `mounted` affects a folder whose usage is counted.
    pub(crate) fn is_counted(&self, mounted: &MountedPath) -> bool {
        !self.counted_folders(&storage_path(&mounted.clone().into())).is_empty()
    }

    /// Holds `amount` in the quotas of the folders that contain `mounted`, for a job. The quotas that
    /// `departure` frees are skipped.
    ///
    /// # Errors
    /// Fails with `QuotaExceeded` if there is no room at present, and with `Limit` if the amount exceeds a whole quota.
    pub(crate) async fn hold_for_job(
        &self,
        departure: Option<&Departure>,
        mounted: &MountedPath,
        amount: Amount,
    ) -> Result<QuotaHold, VfsError> {
        let view = (self.view)();
        let path = storage_path(&mounted.clone().into());

        let mut targets = self.counted_folders(&path);
        if let Some(departure) = departure {
            targets.retain(|folder, _| !departure.frees(std::slice::from_ref(folder)));
        }
        for (folder, label) in &mut targets {
            *label = (view.operational.quotas.folders.get(folder))
                .map_or_else(QuotaLabel::default, |usage| usage.label.clone());
        }

        // The limit of an owner's folder shrinks while its other folders are in use, which is only temporary.
        let mut whole = view.whole_owner_quota(&path);
        for label in targets.values() {
            whole = whole.stricter(label.limit);
        }

        limit_to_owners(&mut targets, view.owner_quotas_for_move(departure, &path));

        let charge = self.quotas.charge(targets);
        let Err(refusal) = charge.hold(amount).await else {
            return Ok(QuotaHold { _charge: charge });
        };

        let limit = match refusal.limit {
            Amount { files, .. } if refusal.is_files => format!("{files} files"),
            Amount { bytes, .. } => ByteSize(bytes.unsigned_abs()).to_string(),
        };
        let folder = refusal.folder.path;
        Err(if amount.fits(refusal.limit) || amount.fits(whole.amount()) {
            VfsError::QuotaExceeded(Message::hinted(
                format!("{folder} may hold {limit}"),
                "delete files to make room, or raise the limit",
            ))
        } else {
            VfsError::Limit(Message::new(format!(
                "the file is larger than the quota of {folder}, which is {limit}"
            )))
        })
    }

    /// Records that a job has changed what is at `mounted`.
    pub(crate) fn record_unlimited(&self, mounted: &MountedPath, change: Amount) {
        let targets = self.counted_folders(&storage_path(&mounted.clone().into()));
        self.quotas.record(&targets, Some(change));
    }

    /// Holds one listing and one batch of subfolders for each level.
    async fn measure(self: &Arc<Self>, folder: &StoragePath) -> Result<Amount, VfsError> {
        let Some(storage) = (self.view)().storages.get(&folder.storage).cloned() else {
            return Ok(Amount::ZERO);
        };

        let job = self.for_job("quota/rescan", &storage);
        let mut total = Amount::ZERO;
        let mut stack = vec![(folder.path.clone(), None)];
        let mut entry_count = 0;

        while let Some((path, listing)) = stack.pop() {
            let next = async {
                let mut listing = match listing {
                    Some(listing) => listing,
                    None => job.list_sizes(&path).await?,
                };
                Ok::<_, VfsError>((listing.next(SCAN_BATCH).await?, listing))
            };

            let (entries, listing) = match next.await {
                Ok((entries, _)) if entries.is_empty() => continue,
                Ok(next) => next,
                // The folder was removed during the scan, or clients cannot reach it either.
                Err(VfsError::NotFound | VfsError::NotFolder | VfsError::InvalidName(_)) => continue,
                Err(VfsError::StorageDenied(_)) if path != folder.path => continue,
                Err(error) => return Err(error),
            };

            stack.push((path.clone(), Some(listing)));
            for entry in entries.iter().filter(|entry| {
                entry.attributes.file_type != FileType::Partial
                    && entry.name != KEYS_FOLDER
                    && entry.name != ARCHIVE_FOLDER
            }) {
                entry_count += i64::from(entry.attributes.file_type != FileType::File);
                match entry.attributes.file_type {
                    FileType::File => total = total + Amount::file(entry.attributes.size),
                    FileType::Folder => stack.extend(path.join(&entry.name).map(|path| (path, None))),
                    FileType::Link | FileType::Partial | FileType::Other => {}
                }
            }
        }

        let files = (entry_count - total.files - FREE_ENTRIES).max(0);
        let bytes = files * ENTRY_BYTES;
        Ok(total + Amount { bytes, files })
    }
}

impl OpContext {
    /// Returns whether a quota can refuse an upload to a bucket at its close. The archive gets such a file only if its parts
    /// are not assembled under its name.
    pub(crate) fn may_refuse_parts(&self, mounted: &MountedPath) -> bool {
        let storage = &mounted.storage.spec;
        let is_bucket = !storage.is_remote() && storage.posix().is_none();
        is_bucket && is_limited(&self.quota_targets(&mounted.clone().into()))
    }

    /// Returns the folders that a change of the entry at `location` is charged to, with the account's limits.
    fn quota_targets(&self, location: &Location) -> Targets {
        let path = storage_path(location);
        let mut targets = self.inner.counted_folders(&path);
        let access = self.access().ok();
        for (mount, limit) in access.iter().flat_map(|access| access.quotas()) {
            if mount.storage == path.storage && path.path.is_within(&mount.folder) && path.path != mount.folder {
                let label = targets.entry(mount.location()).or_default();
                label.limit = label.limit.stricter(limit);
            }
        }
        if let Some(access) = &access {
            limit_to_owners(&mut targets, access.view().owner_quotas(&path));
        }
        for label in targets.values_mut() {
            label.account = Some(self.session.account_id().to_string());
        }
        targets
    }

    /// Starts a check for an operation on `locations`, if a quota concerns them and their storage needs one.
    pub(crate) fn check_races(&self, locations: &[&Location]) -> Option<RaceCheck> {
        let affected = locations
            .iter()
            .filter(|location| !location.mounted.storage.spec.capabilities().exact_replacements);
        let targets: Targets = affected.flat_map(|location| self.quota_targets(location)).collect();
        let paths = || locations.iter().copied().map(storage_path).collect();
        (!targets.is_empty()).then(|| self.inner.quotas.check_races(targets, paths()))
    }

    /// Returns what replacing a file of `size` bytes frees. Nothing is credited in a folder that is over its limit, so
    /// that a client cannot exceed it again and again by moving the file away just before it is replaced.
    fn credit(&self, targets: &Targets, size: Option<u64>) -> Amount {
        let is_within = |(folder, label): (_, &QuotaLabel)| self.inner.quotas.used(folder).fits(label.limit.amount());
        let size = if targets.iter().all(is_within) { size } else { None };
        size.map_or(Amount::ZERO, Amount::file)
    }

    /// Returns the bytes that `charge` must hold to change a file of `base` bytes to one of `size` bytes, while `staged`
    /// bytes of its new content are stored beside it.
    fn staging_need(&self, charge: &Charge, base: u64, size: u64, staged: u64) -> Amount {
        let growth = size.saturating_sub(base);
        let replacing = staged.saturating_sub(growth).min(base);
        let credit = if replacing > 0 {
            charge.take_credit(self.credit(charge.targets(), Some(replacing)).bytes)
        } else {
            0
        };
        Amount::bytes(growth.max(staged.saturating_sub(credit.unsigned_abs())))
    }

    /// Makes `charge` hold `total`, and records an event if a quota refuses that.
    async fn hold(&self, charge: &Charge, total: Amount) -> Result<(), VfsError> {
        let Err(refusal) = charge.hold(total).await else {
            return Ok(());
        };

        let (limit, max, text) = match (refusal.is_files, refusal.limit) {
            (true, Amount { files, .. }) => ("files", files, format!("{files} files")),
            (false, Amount { bytes, .. }) => ("size", bytes, ByteSize(bytes.unsigned_abs()).to_string()),
        };

        if refusal.is_first {
            let access = self.access().ok();
            let groups = access
                .as_ref()
                .and_then(|access| inherit::groups(access.view(), access.account()).ok());
            let account = self.session.object_id(&(self.inner.view)());
            self.inner.journal.record_for(
                account,
                Event::QuotaExceeded {
                    account: self.session.account().clone(),
                    provider: self.session.provider().cloned(),
                    groups: groups.into_iter().flatten().map(|group| group.name.clone()).collect(),
                    storage: refusal.folder.storage,
                    folder: refusal.folder.path.to_string(),
                    limit,
                    max,
                    used_bytes: refusal.used.bytes,
                    used_files: refusal.used.files,
                },
            );
        }

        Err(VfsError::QuotaExceeded(Message::hinted(
            format!("this folder may hold {text}"),
            "delete files to make room",
        )))
    }
}
