//! Decides which files a transfer takes from its source, and in which order.
//!
//! A scan streams the listings and keeps only the files that come first, so its memory does not depend on the number of
//! files. The listings of a remote server are untrusted: names are validated, and depth, size and time are limited.

mod arrivals;
mod marker;
mod name;
mod pending;
mod readers;
mod scan;
mod stranded;
#[cfg(test)]
pub(crate) mod tests;
mod walk;
mod watch;

use std::collections::HashSet;
use std::sync::Arc;

use argosy_model::catalog::pattern::PatternError;
use argosy_model::catalog::tables::file_records::FileRecord;
use argosy_model::catalog::{
    AfterDelivery, Listings, NameTemplate, NameTemplateError, Pattern, SETTINGS_NAME, Storage, StoragePath,
    TemporaryNames, Transfer, TransferDestination, TransferMode, TransferSource, View, ViewSource,
};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::path::VirtualPath;
use argosy_storage::{Attributes, FileType, StorageError};
use argosy_util::crypto::short_hash;
use argosy_vfs::{FileArrival, FileVersion, SystemCaller};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

pub use self::arrivals::{Arrivals, MAX_ARRIVAL_AGE};
pub use self::marker::{Marker, MarkerUse, UsedMarkers};
pub use self::name::{NameContext, NameError, Namer, resolve_name};
pub use self::pending::pending_transfers;
pub(crate) use self::pending::transfers_reading;
pub(crate) use self::readers::{Readers, is_partner_route};
use self::scan::Sightings;
pub use self::scan::{Notes, Scan};
pub(crate) use self::stranded::{Mismatch, StrandedFile, StrandedFiles};
use self::walk::SourceTree;
pub use self::watch::SourceWatcher;
#[cfg(test)]
pub(crate) use self::watch::WATCH_INTERVAL;
pub(crate) use self::watch::{Snapshot, SourceWatch, wait_for_change};
use crate::endpoint::is_aside;

/// The start of the names of Argosy's own temporary files, which are never selected.
const RESERVED_PREFIX: &[u8] = b".argosy-";
/// Maximum number of announced files that are remembered until the next scan. Others wait for `stable_for`.
const MAX_ANNOUNCED: usize = 10_000;
/// How long a file whose time matters waits for its client to set that, in milliseconds.
const SET_TIME_MILLIS: i64 = 1_000;

/// One version of a file in the source of a transfer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceFile {
    /// The path on the storage.
    pub path: VirtualPath,
    /// The version, as it was listed.
    pub version: FileVersion,
    /// When the file appeared. On a remote server, this is estimated from its modification time and from earlier scans.
    pub arrived: UnixMillis,
    /// Whether the file is known to be complete, because it has arrived through Argosy.
    pub is_announced: bool,
    /// The marker that has released it.
    pub marker: Option<Marker>,
}

impl SourceFile {
    /// Describes the file at `path`.
    pub fn new(path: VirtualPath, attributes: &Attributes) -> Self {
        Self::with_version(path, FileVersion::of(attributes), attributes.changed)
    }

    /// Describes a file of which nothing else is known.
    pub fn with_version(path: VirtualPath, version: FileVersion, arrived: UnixMillis) -> Self {
        Self {
            path,
            version,
            arrived,
            is_announced: false,
            marker: None,
        }
    }

    /// Describes a file of `size` bytes that has been written at `time`.
    pub(crate) fn written_at(path: VirtualPath, size: u64, time: UnixMillis) -> Self {
        let version = FileVersion {
            size,
            modified: time,
            identity: 0,
        };
        Self::with_version(path, version, time)
    }

    /// Returns a hash of the path and the version.
    pub fn fingerprint(&self) -> u64 {
        let FileVersion {
            size,
            modified,
            identity,
        } = self.version;
        let version = [size, modified.0.cast_unsigned(), identity.into()].map(u64::to_be_bytes);
        short_hash(&[version.as_flattened(), self.path.as_bytes()].concat())
    }

    pub(crate) fn name(&self) -> &[u8] {
        self.path.file_name().unwrap_or_default()
    }
}

/// What to do about a file that has arrived through Argosy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Arrival {
    /// Take the file now.
    Ready(SourceFile),
    /// Only a scan can tell which files to take.
    NeedsScan,
    /// The file is of no interest, or is gone.
    Ignored,
}

/// The source folder could not be listed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("failed to list {folder}: {source}")]
pub struct ScanError {
    /// The folder.
    pub folder: VirtualPath,
    /// The cause.
    pub source: StorageError,
}

/// A source that this node cannot compile, although another release has accepted it.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum SelectorError {
    #[error("source.regex {0}")]
    Regex(#[from] PatternError),
    #[error("source.marker or rename {0}")]
    Template(#[from] NameTemplateError),
}

/// How much a storage tells about its files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SourceKind {
    /// Its times follow the cluster's clock, and include one that clients cannot set.
    Own,
    /// Its times can be preserved, coarse, missing or in another time zone.
    Remote,
    /// A remote server whose listings can differ from its lookups.
    Coarse,
    /// A remote server without listings. The names in `include` are looked up.
    Unlisted,
}

impl SourceKind {
    fn of(storage: &Storage) -> Self {
        match storage.capabilities().listings {
            Listings::None => Self::Unlisted,
            Listings::Coarse => Self::Coarse,
            Listings::Exact if storage.is_remote() => Self::Remote,
            Listings::Exact => Self::Own,
        }
    }
}

/// What a [`Selector`] needs besides its transfer.
pub struct SelectorContext {
    /// The cluster clock.
    pub clock: Clock,
    /// Returns the current configuration, which has the locks.
    pub views: ViewSource,
    /// The files that wait for their senders.
    pub arrivals: Arc<Arrivals>,
    /// The markers that have been used.
    pub used_markers: UsedMarkers,
    /// Whether `source.path` had a date.
    pub has_dated_folder: bool,
}

/// Selects the files of one configuration of a transfer.
pub struct Selector {
    source: TransferSource,
    regex: Option<Pattern>,
    marker: Option<NameTemplate>,
    used_markers: UsedMarkers,
    arrivals: Arc<Arrivals>,
    /// The names that files get with `after: rename`.
    renamed: Option<NameTemplate>,
    destinations: Vec<TransferDestination>,
    /// Whether the folder has a date, and so may not have been created yet.
    has_dated_folder: bool,
    /// Whether only a scan can tell that it is a file's turn.
    needs_scans: bool,
    /// The milliseconds after its arrival before a file is taken, because its client may yet change its version.
    delay: i64,
    temporary_names: TemporaryNames,
    is_retention: bool,
    removes_files: bool,
    kind: SourceKind,
    /// The root of the storage, which is empty for the login folder of a server.
    root: String,
    tree: Arc<dyn SourceTree>,
    clock: Clock,
    views: Option<ViewSource>,
    sightings: Mutex<Arc<Sightings>>,
    /// The [IDs](Self::arrival_id) of files that are known to be complete, and wait for a scan.
    announced: Mutex<HashSet<u64>>,
    /// How often the source has been listed.
    #[cfg(test)]
    pub(crate) walks: Mutex<usize>,
}

impl Selector {
    /// Creates the selector of `transfer`, whose dates have been replaced. `caller` accesses its source storage.
    pub fn new(
        transfer: &Transfer,
        view: &View,
        caller: SystemCaller,
        context: SelectorContext,
    ) -> Result<Self, SelectorError> {
        let storage = view.storages.get(transfer.source.storage.name());
        let kind = storage.map_or(SourceKind::Remote, |storage| SourceKind::of(&storage.spec));
        let mut selector = Self::with_tree(transfer, kind, Arc::new(caller), context.clock)?;
        selector.arrivals = context.arrivals;
        selector.used_markers = context.used_markers;
        selector.has_dated_folder = context.has_dated_folder;
        selector.views = Some(context.views);
        if let Some(storage) = storage {
            selector.root = storage.spec.location().path.to_owned();
        }
        if let Some(settings) = view.settings.get(SETTINGS_NAME) {
            selector.temporary_names = settings.spec.temporary_names.clone();
        }
        Ok(selector)
    }

    fn with_tree(
        transfer: &Transfer,
        kind: SourceKind,
        tree: Arc<dyn SourceTree>,
        clock: Clock,
    ) -> Result<Self, SelectorError> {
        let source = &transfer.source;
        let parse = |template: &Option<String>| {
            template
                .as_deref()
                .map(|text| NameTemplate::parse(text, None))
                .transpose()
        };

        let regex = source.pattern()?;
        let uses_time = |destination: &TransferDestination| {
            let name = destination
                .name
                .as_deref()
                .map(|name| NameTemplate::parse(name, regex.as_ref()));
            destination.preserve_time || name.is_some_and(|name| name.is_ok_and(|name| name.uses_modified()))
        };

        // A file that waits for its sender needs no other delay.
        let is_taken_at_once = source.marker.is_some() || source.stable_for < source.linger;
        let delay = match source.linger.signed_millis() {
            _ if !is_taken_at_once => 0,
            linger if transfer.batch.zip.is_some() => linger,
            linger if transfer.destinations.iter().any(uses_time) => linger.min(SET_TIME_MILLIS),
            _ => 0,
        };

        Ok(Self {
            source: source.clone(),
            root: String::new(),
            regex,
            marker: parse(&source.marker)?,
            used_markers: UsedMarkers::default(),
            arrivals: Arc::default(),
            renamed: parse(&transfer.rename)?,
            destinations: transfer.destinations.clone(),
            has_dated_folder: false,
            needs_scans: source.strict_order || source.marker.is_some() || transfer.has_batches() || delay > 0,
            delay,
            temporary_names: TemporaryNames::default(),
            is_retention: transfer.mode == TransferMode::Retention,
            removes_files: transfer.after != AfterDelivery::Keep,
            kind,
            tree,
            clock,
            views: None,
            sightings: Mutex::default(),
            announced: Mutex::default(),
            #[cfg(test)]
            walks: Mutex::default(),
        })
    }

    /// Returns whether a file at `path`, on the source storage, can affect what is selected. Makes no request.
    pub fn watches(&self, path: &VirtualPath) -> bool {
        self.is_in_source(path) && (self.is_marker(path) || self.path_mismatch(path).is_none())
    }

    /// Returns whether a sender's file can have been at `path` without leaving the source.
    pub fn is_upload_path(&self, path: &VirtualPath) -> bool {
        self.is_in_source(path) && !self.is_renamed(path.file_name().unwrap_or_default())
    }

    /// Returns the files that wait for their senders. A scan does not note them.
    pub fn awaited_files(&self) -> Notes {
        let mut notes = Notes::default();
        self.arrivals.visit_waiting(self.clock.now(), |path| {
            if self.watches(path) {
                notes.add(path, "waits until its sender is done with it");
            }
        });
        notes
    }

    /// Examines a file on the source storage whose sender is done with it.
    pub async fn arrived(&self, FileArrival { path, handover }: &FileArrival) -> Arrival {
        if self.is_retention || !self.watches(path) {
            return Arrival::Ignored;
        }
        if self.is_marker(path) {
            return Arrival::NeedsScan;
        }
        let mut file = match self.tree.attributes(path).await {
            Ok(attributes) if is_file(&attributes) => SourceFile::new(path.clone(), &attributes),
            Ok(_) | Err(StorageError::NotFound) => return Arrival::Ignored,
            Err(_) => return Arrival::NeedsScan,
        };

        // Its publication announces it again.
        if self
            .record_at(path)
            .is_some_and(|record| record.stage.unpublished().is_some())
        {
            return Arrival::Ignored;
        }

        // Someone else may have begun to write the file during the wait.
        if handover.is_some_and(|handover| handover.size != file.version.size) {
            return Arrival::NeedsScan;
        }

        let now = self.clock.now();
        file.arrived = handover.map_or(now, |handover| handover.arrived.min(now));
        file.is_announced = true;
        if self.attribute_mismatch(&file, now).is_some() {
            return Arrival::Ignored;
        }
        if !self.needs_scans && self.is_old_enough(&file) {
            return Arrival::Ready(file);
        }
        self.announce(&file);
        Arrival::NeedsScan
    }

    /// Tells the next scan that `file` is complete.
    fn announce(&self, file: &SourceFile) {
        let mut announced = self.announced.lock();
        if announced.len() < MAX_ANNOUNCED {
            announced.insert(self.arrival_id(file));
        }
    }

    /// Returns a fingerprint that stays the same when a client sets the time, where the storage allows that.
    fn arrival_id(&self, file: &SourceFile) -> u64 {
        let mut file = file.clone();
        if self.kind == SourceKind::Own {
            file.version.modified = UnixMillis(0);
        }
        file.fingerprint()
    }

    /// Returns whether `path` would be in the source if that were recursive.
    fn is_below_source(&self, path: &VirtualPath) -> bool {
        let mut names = path.components().skip(self.source.path.components().count());
        path.is_within(&self.source.path) && names.all(|name| !name.starts_with(RESERVED_PREFIX) && !is_aside(name))
    }

    fn is_in_source(&self, path: &VirtualPath) -> bool {
        self.is_below_source(path) && (self.source.recursive || path.parent().as_ref() == Some(&self.source.path))
    }

    /// Returns whether a WebDAV client has reserved the name, and may be sending the content.
    fn is_placeholder(&self, file: &SourceFile) -> bool {
        if file.version.size != 0 {
            return false;
        }
        let Some(views) = self.views.as_ref() else {
            return false;
        };
        let storage = self.source.storage.name().clone();
        let path = file.path.clone();
        let locks = views()
            .ephemeral
            .locks_on(&StoragePath { storage, path }, false, self.clock.now());
        locks.iter().any(|lock| lock.location.path == file.path)
    }

    /// Returns the record of the upload that has the name `path`, or had it last.
    fn record_at(&self, path: &VirtualPath) -> Option<Arc<FileRecord>> {
        let view = self.views.as_ref()?();
        let place = StoragePath::new(&self.source.storage, path);
        view.operational
            .file_records
            .at(&place)
            .map(|(_, record)| record.clone())
    }

    fn is_marker(&self, path: &VirtualPath) -> bool {
        let name = path.file_name().unwrap_or_default();
        self.marker.as_ref().is_some_and(|marker| marker.may_yield(name))
    }

    fn is_renamed(&self, name: &[u8]) -> bool {
        self.renamed.as_ref().is_some_and(|renamed| renamed.may_yield(name))
    }

    /// Returns why the file at `path` is not taken, if its path is the reason.
    fn path_mismatch(&self, path: &VirtualPath) -> Option<Mismatch> {
        let source = &self.source;
        let name = path.file_name().unwrap_or_default();
        let any = |patterns: &[Pattern]| patterns.iter().any(|pattern| pattern.matches(name));
        let relative = path.relative_to(&source.path).unwrap_or_default();

        // A pattern such as `*.tmp` asks for temporary names. Retention also removes what clients have abandoned.
        let asks_for = |pattern: &Pattern, text: &[u8]| {
            pattern.matches(text)
                && self
                    .temporary_names
                    .contains(pattern.source().trim_end_matches('$').as_bytes())
        };

        let is_temporary = !self.is_retention
            && self.temporary_names.contains(name)
            && !source.include.iter().any(|pattern| asks_for(pattern, name))
            && !self.regex.as_ref().is_some_and(|regex| asks_for(regex, relative));
        Some(if self.is_renamed(name) {
            Mismatch::Renamed
        } else if !source.include.is_empty() && !any(&source.include) {
            Mismatch::Include
        } else if any(&source.exclude) {
            Mismatch::Exclude
        } else if self.regex.as_ref().is_some_and(|regex| !regex.matches(relative)) {
            Mismatch::Regex
        } else if is_temporary {
            Mismatch::TemporaryName
        } else if !self.destinations.is_empty() && !self.destinations.iter().any(|destination| destination.takes(name))
        {
            Mismatch::Destinations
        } else {
            return None;
        })
    }

    /// Returns why `file` is not taken, if its size or its age is the reason.
    fn attribute_mismatch(&self, file: &SourceFile, now: UnixMillis) -> Option<Mismatch> {
        let source = &self.source;
        let FileVersion { size, modified, .. } = file.version;
        Some(if source.min_size.is_some_and(|min| size < min.0) {
            Mismatch::MinSize
        } else if self.is_retention && modified.0 == 0 {
            Mismatch::NoTime
        } else if source
            .max_age
            .is_some_and(|max| now.0.saturating_sub(modified.0) > max.signed_millis())
        {
            Mismatch::MaxAge
        } else {
            return None;
        })
    }

    /// Returns whether the file has reached `min_age`.
    pub(crate) fn is_old_enough(&self, file: &SourceFile) -> bool {
        self.old_enough_at(file).is_none_or(|time| time <= self.clock.now())
    }

    /// Returns when the file reaches `min_age`.
    fn old_enough_at(&self, file: &SourceFile) -> Option<UnixMillis> {
        // Clients preserve modification times, so a file that has just arrived can have any.
        let start = if self.is_retention && self.kind == SourceKind::Own {
            file.version.modified.max(file.arrived)
        } else {
            file.version.modified
        };
        Some(UnixMillis(start.0.saturating_add(self.source.min_age?.signed_millis())))
    }
}

fn is_file(attributes: &Attributes) -> bool {
    attributes.file_type == FileType::File
}
