//! Keeps a transfer from taking its own outputs as sources.
//!
//! Validation compares paths, but two storages can reach one folder in ways that no setting shows. So a run remembers what
//! it writes. If a source file looks like one of those outputs, an empty file next to the output shows whether it is.

use std::collections::{HashMap, HashSet};

use argosy_delivery::{Fault, FaultKind};
use argosy_model::catalog::{Listings, OverwriteRule, StoragePath};
use argosy_model::path::{VirtualPath, fold_case};
use argosy_util::crypto::short_hash;
use argosy_util::error::Message;
use argosy_vfs::{Endpoint, FileVersion, TemporaryState, VfsError};

use super::{Destination, EndpointContext, MAX_KNOWN_FOLDERS, OrFault, SourcePath};

/// Maximum number of outputs that a run remembers.
const MAX_OUTPUTS: usize = 10_000;
/// Maximum number of them that are compared with one source file.
const MAX_CANDIDATES: usize = 8;
/// By how much the times that two protocols report for one file can differ, in milliseconds.
const TIME_TOLERANCE_MILLIS: u64 = 2_000;

/// A source folder and a folder of outputs.
#[derive(PartialEq, Eq, Hash)]
struct FolderPair {
    source: VirtualPath,
    output: StoragePath,
}

/// What a run knows about the places of its outputs.
#[derive(Default)]
pub(super) struct OutputPlaces {
    /// Recent outputs with their sizes, by [`name_hash`].
    recent: HashMap<u64, HashMap<StoragePath, u64>>,
    recent_count: usize,
    /// The folders that are known not to be the same.
    separate: HashSet<FolderPair>,
}

fn name_hash(path: &VirtualPath) -> u64 {
    short_hash(&fold_case(path.file_name().unwrap_or_default()))
}

fn same_folder() -> Fault {
    let message = Message::hinted(
        "the destination is the source folder, reached in another way",
        "change one of them",
    );
    Fault::new(FaultKind::Permanent, message)
}

impl EndpointContext {
    /// Forgets what was found out about the storages and the folders, which may have been edited.
    pub fn forget_storages(&self) {
        *self.outputs.lock() = OutputPlaces::default();
    }

    /// Notes that a file of `size` bytes is about to appear at `path`.
    pub(super) fn note_output(&self, endpoint: &Endpoint, path: &VirtualPath, size: u64) {
        let place = StoragePath::new(&endpoint.storage().name, path);
        let outputs = &mut *self.outputs.lock();
        if outputs.recent_count >= MAX_OUTPUTS {
            // Forgetting the oldest would miss every file of a longer loop.
            let mut is_kept = true;
            outputs.recent.retain(|_, named| {
                named.retain(|_, _| {
                    is_kept = !is_kept;
                    is_kept
                });
                !named.is_empty()
            });
            outputs.recent_count /= 2;
        }
        let previous = outputs.recent.entry(name_hash(path)).or_default().insert(place, size);
        outputs.recent_count += usize::from(previous.is_none());
    }

    /// Returns the recent outputs whose paths end most like `path`, and that have `size` if that is known.
    pub fn outputs_like(&self, path: &VirtualPath, size: Option<u64>) -> Vec<StoragePath> {
        let outputs = self.outputs.lock();
        let named = outputs.recent.get(&name_hash(path)).into_iter().flatten();
        let mut similar: Vec<_> = named
            .filter(|(_, written)| size.is_none_or(|size| size == **written))
            .collect();
        similar.sort_by_cached_key(|(place, _)| {
            let from_end = place.path.as_bytes().iter().rev().zip(path.as_bytes().iter().rev());
            from_end.take_while(|(a, b)| a.eq_ignore_ascii_case(b)).count()
        });
        similar
            .into_iter()
            .rev()
            .take(MAX_CANDIDATES)
            .map(|(place, _)| place.clone())
            .collect()
    }
}

impl Destination<'_> {
    /// Returns whether the source is the file that this run has written to `output`.
    pub async fn has_written_source(&self, output: &VirtualPath) -> Result<bool, Fault> {
        let Some(source) = self.source else { return Ok(false) };
        if self.is_in_source_folder(output) {
            return Ok(true);
        }
        if self.unchecked_folders(output).is_none() {
            return Ok(false);
        }

        let Some(found) = self.endpoint.version(output).or_fault(self.endpoint).await? else {
            return Ok(false);
        };

        // The time in a listing can be in another time zone.
        let Some(version) = source
            .endpoint()
            .version(source.path())
            .or_fault(source.endpoint())
            .await?
        else {
            return Ok(false);
        };

        let is_exact = |endpoint: &Endpoint, version: FileVersion| {
            endpoint.capabilities().listings != Listings::Coarse && version.modified.0 != 0
        };
        let has_other_time = found.modified.0.abs_diff(version.modified.0) > TIME_TOLERANCE_MILLIS;
        if has_other_time && is_exact(source.endpoint(), version) && is_exact(self.endpoint, found) {
            return Ok(false);
        }

        self.probe_folder(output).await
    }

    /// Fails if `target` is the source itself, which has `size` bytes.
    pub async fn check_not_source(&self, target: &VirtualPath, size: u64) -> Result<(), Fault> {
        // Validation cannot compare folders that have dates.
        if self.is_in_source_folder(target) {
            return Err(same_folder());
        }
        let Some((source, _)) = self.unchecked_folders(target) else {
            return Ok(());
        };
        if self.spec.overwrite == OverwriteRule::Fail || name_hash(target) != name_hash(source.path()) {
            return Ok(());
        }
        let has_sizes = source.endpoint().capabilities().exact_sizes && self.endpoint.capabilities().exact_sizes;
        match self.endpoint.version(target).or_fault(self.endpoint).await {
            Ok(Some(found)) if !has_sizes || found.size == size => {}
            Err(fault) if fault.kind == FaultKind::Outage => return Err(fault),
            _ => return Ok(()),
        }
        if self.probe_folder(target).await? {
            return Err(same_folder());
        }
        Ok(())
    }

    /// Fails if the file `name`, which has just been written next to `target`, appears in the source folder.
    pub(super) async fn check_separate(&self, target: &VirtualPath, name: &str) -> Result<(), Fault> {
        if self.appears_in_source(target, name).await? {
            return Err(same_folder());
        }
        Ok(())
    }

    fn is_on_source_storage(&self) -> bool {
        self.source
            .is_some_and(|source| source.endpoint().storage().name == self.endpoint.storage().name)
    }

    fn is_in_source_folder(&self, target: &VirtualPath) -> bool {
        self.is_on_source_storage()
            && self
                .source
                .is_some_and(|source| source.path().parent() == target.parent())
    }

    /// Returns the source with its folder and that of `target`, unless these are known to be separate.
    fn unchecked_folders(&self, target: &VirtualPath) -> Option<(&SourcePath, FolderPair)> {
        let source = self.source?;
        // Transfers follow no link on a storage of our own.
        if self.is_on_source_storage() && !self.endpoint.is_remote() {
            return None;
        }
        let folders = FolderPair {
            source: source.path().parent()?,
            output: StoragePath::new(&self.endpoint.storage().name, &target.parent()?),
        };
        let is_separate = self.run.outputs.lock().separate.contains(&folders);
        (!is_separate).then_some((source, folders))
    }

    /// Returns whether the file `name` next to `target` is also next to the source.
    async fn appears_in_source(&self, target: &VirtualPath, name: &str) -> Result<bool, Fault> {
        let Some((source, folders)) = self.unchecked_folders(target) else {
            return Ok(false);
        };
        let endpoint = source.endpoint();
        let is_visible = async {
            match folders.source.join(name.as_bytes()) {
                Ok(twin) if !endpoint.is_remote() => Ok(endpoint.version(&twin).await?.is_some()),
                _ => Ok(endpoint.temporary_state(source.path(), name).await? == TemporaryState::Present),
            }
        };
        match is_visible.or_fault(endpoint).await {
            Ok(true) => return Ok(true),
            Err(fault) if fault.kind == FaultKind::Outage => return Err(fault),
            // A server that refuses the name does not have the file.
            Ok(false) | Err(_) => {}
        }
        let separate = &mut self.run.outputs.lock().separate;
        if separate.len() >= MAX_KNOWN_FOLDERS {
            separate.clear();
        }
        separate.insert(folders);
        Ok(false)
    }

    /// Writes an empty temporary file next to `target`, and returns whether it appears next to the source.
    async fn probe_folder(&self, target: &VirtualPath) -> Result<bool, Fault> {
        let endpoint = self.endpoint;
        let id = self.run.new_id()?;
        let name = match self.spec.temporary_name_for(&id) {
            Some(name) if endpoint.is_remote() => name,
            _ => format!(".argosy-{id}.tmp"),
        };
        let probe = target.parent().unwrap_or_default().join(name.as_bytes());
        let probe = probe.map_err(|error| Fault::new(FaultKind::Permanent, error))?;

        // The temporary objects of other storages are not in the folder.
        let create = async {
            if endpoint.is_remote() {
                return endpoint.begin(target, &name, false).await?.finish(false).await;
            }
            endpoint
                .caller()
                .create_file::<VfsError>(&probe, futures_util::stream::empty())
                .await
        };

        let result = match create.or_fault(endpoint).await {
            Ok(()) => self.appears_in_source(target, &name).await,
            Err(Fault { kind, message, origin }) => {
                let message = Message::hinted(
                    format!("cannot tell whether {target} is the source itself: {}", message.detail),
                    "check `temporary_name`",
                );
                Err(Fault { kind, message, origin })
            }
        };

        let _ = if endpoint.is_remote() {
            endpoint.discard(target, &name).await
        } else {
            endpoint.caller().remove(&probe).await
        };
        result
    }
}
