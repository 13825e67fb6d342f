//! Lists the source of a transfer within limits that hold whatever the server responds.

use std::collections::VecDeque;
use std::time::Duration;

use argosy_model::catalog::NameValues;
use argosy_model::path::VirtualPath;
use argosy_storage::names::is_staging;
use argosy_storage::{Attributes, Entry, FileType, Folder, FolderDigest, StorageError};
use argosy_util::error::Message;
use argosy_util::task::dyn_async;
use argosy_vfs::SystemCaller;
use bytes::Bytes;

use super::marker::{FolderMarkers, MAX_LONE_MARKERS, Marker};
use super::{Mismatch, RESERVED_PREFIX, ScanError, Selector, Snapshot, SourceFile, SourceKind, is_file};
use crate::endpoint::{is_aside, watch_of};

/// Maximum number of levels of subfolders.
pub(super) const MAX_DEPTH: usize = 32;
/// Maximum number of entries that one scan reads.
const MAX_ENTRIES: usize = if cfg!(test) { 20_000 } else { 20_000_000 };
/// Maximum duration of one scan.
const MAX_DURATION: Duration = Duration::from_secs(15 * 60);
/// Maximum memory for the folders that have yet to be listed.
const MAX_QUEUE_BYTES: usize = 16 << 20;
/// Number of subfolders that may fail through the fault of the storage before the scan ends.
const MAX_STORAGE_FAILURES: usize = 10;
/// Maximum number of interrupted removals that one scan reports.
const MAX_ASIDE_FILES: usize = 1_000;
/// Maximum number of watched files that one scan reports as due. The next scan follows at once.
pub(super) const MAX_DUE_FILES: usize = if cfg!(test) { 4 } else { 10_000 };
const BATCH_ENTRIES: usize = 1024;

/// The operations on the source storage.
#[dyn_async]
pub(crate) trait SourceTree: Send + Sync {
    async fn list(&self, path: &VirtualPath) -> Result<Box<dyn Folder>, StorageError>;
    async fn attributes(&self, path: &VirtualPath) -> Result<Attributes, StorageError>;
    async fn remove(&self, path: &VirtualPath) -> Result<(), StorageError>;
}

#[dyn_async]
impl SourceTree for SystemCaller {
    async fn list(&self, path: &VirtualPath) -> Result<Box<dyn Folder>, StorageError> {
        self.list_in_turn(path).await
    }

    async fn attributes(&self, path: &VirtualPath) -> Result<Attributes, StorageError> {
        SystemCaller::attributes(self, path).await
    }

    async fn remove(&self, path: &VirtualPath) -> Result<(), StorageError> {
        SystemCaller::remove(self, path).await
    }
}

/// An entry that a walk has found.
pub(super) enum Listed {
    /// A regular file that is not a marker.
    File {
        file: SourceFile,
        /// Why its path does not pass the filters.
        mismatch: Option<Mismatch>,
        marker: Option<Marker>,
    },
    Marker(SourceFile),
    /// Something that is never taken, and why.
    Other(VirtualPath, &'static str),
}

/// What a walk finds besides files.
#[derive(Default)]
pub(super) struct Findings {
    /// The first reason for which files may have been missed.
    pub(super) problem: Option<String>,
    pub(super) is_source_missing: bool,
    /// Whether there are subfolders, and `recursive` is off.
    pub(super) has_unlisted_folders: bool,
    pub(super) aside_files: Vec<VirtualPath>,
    pub(super) has_watched_files: bool,
    /// The watched files that have grown, or whose time has ended.
    pub(super) due_files: Vec<VirtualPath>,
    pub(super) lone_markers: Vec<SourceFile>,
    pub(super) snapshot: Snapshot,
}

/// A breadth-first walk, so that an endless subtree does not hide the folders next to it.
struct Walk<'a> {
    selector: &'a Selector,
    visit: &'a mut (dyn FnMut(Listed) + Send),
    /// Folders with their depth.
    queue: VecDeque<(VirtualPath, usize)>,
    queue_bytes: usize,
    entries: usize,
    findings: Findings,
}

impl Selector {
    /// Calls `visit` for each file of the source. Fails only if the source folder itself cannot be listed.
    pub(super) async fn walk(&self, visit: &mut (dyn FnMut(Listed) + Send)) -> Result<Findings, ScanError> {
        #[cfg(test)]
        {
            *self.walks.lock() += 1;
        }

        let mut walk = Walk {
            selector: self,
            visit,
            queue: VecDeque::new(),
            queue_bytes: 0,
            entries: 0,
            findings: Findings::default(),
        };
        match tokio::time::timeout(MAX_DURATION, walk.run()).await {
            Ok(result) => result?,
            Err(_) => walk.report(format!(
                "the scan was stopped after {MAX_DURATION:?}; choose a smaller source"
            )),
        }
        Ok(walk.findings)
    }

    /// Looks up the files that `include` names, and their markers.
    async fn look_up(&self, folder: &VirtualPath) -> Result<Vec<Entry>, StorageError> {
        let names = self
            .source
            .include
            .iter()
            .map(|pattern| pattern.to_string().into_bytes());
        let mut names: Vec<_> = names.collect();

        if names.is_empty() || names.iter().flatten().any(|byte| b"*?[{(|\\/".contains(byte)) {
            let reason = Message::hinted(
                "an HTTP server has no listings",
                "put the exact file names in source.include",
            );
            return Err(StorageError::Unsupported(reason));
        }

        if let Some(rule) = &self.marker {
            let markers = names.iter().map(|name| rule.render(&NameValues::of(name)));
            names = markers.chain(names.iter().cloned()).collect();
        }

        let mut entries = Vec::new();
        for name in names {
            let Some(path) = child(folder, &name) else { continue };
            match self.tree.attributes(&path).await {
                Ok(attributes) => entries.push(Entry {
                    name: name.into(),
                    attributes,
                }),
                Err(StorageError::NotFound) => {}
                Err(error) => return Err(error),
            }
        }

        Ok(entries)
    }
}

impl Walk<'_> {
    async fn run(&mut self) -> Result<(), ScanError> {
        self.enqueue(self.selector.source.path.clone(), 0);
        let mut failures = 0;

        while let Some((folder, depth)) = self.queue.pop_front() {
            self.queue_bytes -= queued_size(&folder);
            match self.read_folder(&folder, depth).await {
                Ok(()) => {}
                Err(StorageError::NotFound) if depth > 0 => {}
                // Folders are created on first use, and those of an object store end with their last file.
                Err(StorageError::NotFound)
                    if self.selector.kind == SourceKind::Own || self.selector.has_dated_folder =>
                {
                    self.findings.is_source_missing = true;
                    self.findings.snapshot.add(&folder, FolderDigest::MISSING);
                }
                Err(StorageError::NotFound) => {
                    let base = match self.selector.root.as_str() {
                        "" => "the login folder or URL of the storage".to_owned(),
                        root => format!("the storage's root {root}"),
                    };
                    self.report(format!(
                        "the source folder {folder} does not exist; its path is relative to {base}"
                    ));
                }
                Err(source) if depth == 0 => return Err(ScanError { folder, source }),
                Err(source) => {
                    failures += usize::from(source.is_storage_failure());
                    self.report(ScanError { folder, source }.to_string());
                    if failures == MAX_STORAGE_FAILURES || self.entries > MAX_ENTRIES {
                        break;
                    }
                }
            }
        }

        Ok(())
    }

    async fn read_folder(&mut self, folder: &VirtualPath, depth: usize) -> Result<(), StorageError> {
        let selector = self.selector;

        let mut markers = FolderMarkers::default();
        if selector.marker.is_some() {
            self.list(folder, |walk, path, attributes| {
                if is_file(attributes) && selector.is_marker(&path) {
                    let file = SourceFile::new(path, attributes);
                    markers.insert(file.clone(), selector.marker_at(&file));
                    (walk.visit)(Listed::Marker(file));
                }
            })
            .await?;
        }

        let unusable = self.list(folder, |walk, path, attributes| {
            let name = path.file_name().unwrap_or_default();
            let reason = if let Some(watch) = watch_of(name) {
                walk.findings.has_watched_files = true;
                let is_due = attributes.size > watch.size || watch.until <= selector.clock.now();
                if is_due && walk.findings.due_files.len() < MAX_DUE_FILES {
                    walk.findings.due_files.push(path);
                }
                return;
            } else if is_aside(name) {
                // The file may be put back, and then needs its marker.
                markers.lone.clear();
                if walk.findings.aside_files.len() < MAX_ASIDE_FILES {
                    walk.findings.aside_files.push(path);
                }
                return;
            } else if name.starts_with(RESERVED_PREFIX) {
                "has a name that Argosy reserves"
            } else if attributes.file_type == FileType::Folder && selector.source.recursive {
                return walk.enqueue(path, depth + 1);
            } else if attributes.file_type == FileType::Folder {
                walk.findings.has_unlisted_folders = true;
                "is a folder, and `recursive` is off"
            } else if !is_file(attributes) {
                "is a link or a special file"
            } else {
                return walk.visit_file(SourceFile::new(path, attributes), &mut markers);
            };
            (walk.visit)(Listed::Other(path, reason));
        });

        for name in unusable.await? {
            let path = child(folder, &name).unwrap_or_else(|| folder.clone());
            (self.visit)(Listed::Other(
                path,
                "has or contains a name that cannot be used safely on this server, or is not in its `name_charset`",
            ));
        }

        let room = MAX_LONE_MARKERS - self.findings.lone_markers.len();
        self.findings.lone_markers.extend(markers.lone.into_values().take(room));
        Ok(())
    }

    fn visit_file(&mut self, file: SourceFile, markers: &mut FolderMarkers) {
        let selector = self.selector;
        if selector.is_marker(&file.path) {
            return;
        }
        let mismatch = selector.path_mismatch(&file.path);
        // The marker of a single file stays as long as that file does, because another transfer may be waiting for it.
        let rule = selector.marker.as_ref();
        let rule = rule.filter(|rule| mismatch.is_none() || rule.uses_name() && !selector.is_renamed(file.name()));
        let marker = rule.and_then(|rule| markers.find(rule, file.name()));
        (self.visit)(Listed::File { file, mismatch, marker });
    }

    /// Calls `each` for the entries of `folder` that have a valid name and are not reservations. Returns some of the
    /// invalid names.
    async fn list(
        &mut self,
        folder: &VirtualPath,
        mut each: impl FnMut(&mut Self, VirtualPath, &Attributes) + Send,
    ) -> Result<Vec<Bytes>, StorageError> {
        let selector = self.selector;
        let (mut batch, mut listing) = match selector.kind {
            SourceKind::Unlisted => (selector.look_up(folder).await?, None),
            _ => (Vec::new(), Some(selector.tree.list(folder).await?)),
        };

        let mut digest = FolderDigest::EMPTY;
        loop {
            self.entries += batch.len();
            if self.entries > MAX_ENTRIES {
                return Err(StorageError::Limit(Message::new(format!(
                    "the source has more than {MAX_ENTRIES} entries"
                ))));
            }

            for entry in batch {
                digest.add(&entry.name, &entry.attributes);
                if let Some(path) = child(folder, &entry.name)
                    && !entry.attributes.is_reservation()
                {
                    each(self, path, &entry.attributes);
                }
            }

            let Some(listing) = &mut listing else {
                return Ok(Vec::new());
            };
            batch = match listing.next(BATCH_ENTRIES).await {
                // The listed files are still taken, which can make room for the others.
                Err(cut @ StorageError::Limit(_)) => {
                    self.report(format!(
                        "{folder} has too many entries, so some files cannot be found; have old files removed, or set \
                         `after` to `delete` or `archive` ({cut})"
                    ));
                    return Ok(listing.unusable_names().to_vec());
                }
                batch => batch?,
            };
            if batch.is_empty() {
                self.findings.snapshot.add(folder, digest);
                return Ok(listing.unusable_names().to_vec());
            }

            // A listing that is always ready would otherwise keep the deliveries in the same task waiting.
            tokio::task::yield_now().await;
        }
    }

    fn enqueue(&mut self, folder: VirtualPath, depth: usize) {
        if depth > MAX_DEPTH {
            self.report(format!(
                "{folder} is more than {MAX_DEPTH} levels below the source, and is ignored"
            ));
        } else if self.queue_bytes > MAX_QUEUE_BYTES {
            self.report(format!("the source has too many subfolders; {folder} is ignored"));
        } else {
            self.queue_bytes += queued_size(&folder);
            self.queue.push_back((folder, depth));
        }
    }

    fn report(&mut self, problem: String) {
        self.findings.problem.get_or_insert(problem);
    }
}

fn queued_size(folder: &VirtualPath) -> usize {
    size_of::<(VirtualPath, usize)>() + folder.as_bytes().len()
}

/// Returns the path of the entry `name`, unless that is not a single valid name.
fn child(folder: &VirtualPath, name: &[u8]) -> Option<VirtualPath> {
    let is_valid = !matches!(name, b"" | b"." | b"..") && !name.contains(&b'/') && !is_staging(name);
    if !is_valid {
        return None;
    }
    folder.join(name).ok()
}
