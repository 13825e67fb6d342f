//! Manifests, and the verification of exports and data directories without a running node.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use argosy_model::clock::UnixMillis;
use argosy_util::error::explained;
use serde::{Deserialize, Serialize};

use super::{JournalCopy, Report};
use crate::limits::MAX_LINE_BYTES;
use crate::segments::ignore_missing;
use crate::{Head, JournalId, Record, Segment, list_segments};

/// Name of the manifest in an export, and in the folder `audit` of a data directory.
pub const MANIFEST_NAME: &str = "manifest.json";
/// Name of the folder next to the manifest that has a subfolder for each journal.
pub const JOURNALS_FOLDER: &str = "journals";
/// Maximum size of a manifest.
pub const MAX_MANIFEST_BYTES: u64 = 64 * 1024 * 1024;
/// Number of lines that are searched for the ID of a journal whose folder is not named after it.
const MAX_PROBED_LINES: usize = 100;

/// A snapshot of the heads and checkpoints of the journals on a node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Manifest {
    /// The node.
    pub node: String,
    /// The time.
    pub time: UnixMillis,
    /// The journals that the node had, or that had a checkpoint.
    pub journals: BTreeMap<JournalId, ManifestEntry>,
}

/// One journal in a [`Manifest`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ManifestEntry {
    /// Records up to this sequence number may have expired.
    pub expired: u64,
    /// The last record of the node's copy.
    pub head: Head,
    /// The checkpoints that the cluster had committed.
    pub checkpoints: Vec<Head>,
    /// The files of an export.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<FileExtent>,
}

/// One file of a journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileExtent {
    /// The sequence number in its name.
    pub first: u64,
    /// Its length without compression.
    pub bytes: u64,
}

impl FileExtent {
    /// Measures a segment. Returns `None` if it has been deleted. Blocks.
    pub fn of(segment: &Segment) -> io::Result<Option<Self>> {
        let Some(contents) = ignore_missing(segment.open())? else {
            return Ok(None);
        };
        Ok(Some(Self {
            first: segment.first,
            bytes: contents.length()?,
        }))
    }
}

impl ManifestEntry {
    /// Returns the highest sequence number that the journal is known to have reached.
    pub fn end(&self) -> u64 {
        let checkpoints = self.checkpoints.iter().map(|checkpoint| checkpoint.sequence);
        checkpoints.fold(self.head.sequence, u64::max)
    }
}

/// Reads the chunks of an iterator as one stream.
pub struct ChunkReader<I> {
    chunks: I,
    current: Box<dyn Read>,
}

impl<I> ChunkReader<I> {
    /// Creates a reader that takes each chunk when the previous one is exhausted.
    pub fn new(chunks: I) -> Self {
        let current = Box::new(io::empty());
        Self { chunks, current }
    }
}

impl<R: Read + 'static, I: Iterator<Item = io::Result<R>>> Read for ChunkReader<I> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let length = self.current.read(buffer)?;
            if length > 0 || buffer.is_empty() {
                return Ok(length);
            }
            let Some(chunk) = self.chunks.next() else { return Ok(0) };
            self.current = Box::new(chunk?);
        }
    }
}

/// A folder that cannot be verified.
#[explained]
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum FolderError {
    #[error("cannot read {}: {}", .0.display(), .1)]
    Read(PathBuf, #[source] io::Error),
    #[error("{} is not a valid manifest: {}", .0.display(), .1)]
    Manifest(PathBuf, #[source] serde_json::Error),
    #[error("{} has no journals", .0.display())]
    #[hint("pass an export, a data directory or a folder of journal files")]
    Empty(PathBuf),
    #[error("{} is a file", .0.display())]
    #[hint("pass the export, data directory or folder that contains it")]
    File(PathBuf),
}

/// Verifies exports, data directories or folders of journal files, and compares them with each other. With `only`,
/// other journals are skipped. Blocks.
pub fn verify_folders(folders: &[PathBuf], only: Option<&JournalId>) -> Result<Report, FolderError> {
    let mut report = Report::default();
    let mut journals = BTreeMap::<JournalId, (Vec<JournalCopy>, Vec<Head>)>::new();

    for folder in folders {
        if folder.is_file() {
            return Err(FolderError::File(folder.clone()));
        }

        let location = folder.display().to_string();
        let audit_dir = Some(folder.join("audit")).filter(|dir| dir.is_dir());
        let audit_dir = audit_dir.as_deref().unwrap_or(folder);
        let mut found = find_journals(folder, audit_dir)?;
        let manifest = read_manifest(&audit_dir.join(MANIFEST_NAME))?;

        match &manifest {
            Some(manifest) => {
                for (id, _) in manifest
                    .journals
                    .iter()
                    .filter(|(_, entry)| entry.end() > entry.expired)
                {
                    found.entry(id.clone()).or_default();
                }
            }
            None if found.is_empty() => return Err(FolderError::Empty(folder.clone())),
            None => report.unchecked.push(format!(
                "{location} has no {MANIFEST_NAME}, so records that are absent at the start or the end are not detected"
            )),
        }

        for (id, segments) in found.into_iter().filter(|(id, _)| only.is_none_or(|only| id == only)) {
            let entry = match &manifest {
                Some(manifest) => manifest.journals.get(&id).cloned().unwrap_or_default(),
                None => ManifestEntry {
                    expired: segments.first().map_or(0, |segment| segment.first.saturating_sub(1)),
                    ..ManifestEntry::default()
                },
            };

            let (copies, checkpoints) = journals.entry(id).or_default();
            copies.push(JournalCopy {
                location: location.clone(),
                contents: Box::new(open(segments)),
                expired: entry.expired,
                end: entry.end(),
            });
            checkpoints.extend(entry.checkpoints);
            checkpoints.extend(Some(entry.head).filter(|head| head.sequence > 0));
        }
    }

    for (id, (copies, checkpoints)) in journals {
        report.verify(&id, copies, &checkpoints);
    }

    Ok(report)
}

fn open(segments: Vec<Segment>) -> impl Read {
    ChunkReader::new(segments.into_iter().map(|segment| segment.open()))
}

fn read_manifest(path: &Path) -> Result<Option<Manifest>, FolderError> {
    match File::open(path) {
        Ok(file) => serde_json::from_reader(BufReader::new(file.take(MAX_MANIFEST_BYTES)))
            .map_err(|error| FolderError::Manifest(path.to_owned(), error)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(FolderError::Read(path.to_owned(), error)),
    }
}

/// Returns the files of the journals in `folder` itself, in its `events`, and in the subfolders of `audit_dir`.
fn find_journals(folder: &Path, audit_dir: &Path) -> Result<BTreeMap<JournalId, Vec<Segment>>, FolderError> {
    let mut dirs = Vec::new();
    let replicas = audit_dir.join(JOURNALS_FOLDER);
    if replicas.exists() {
        let entries = std::fs::read_dir(&replicas).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = entries.map_err(|error| FolderError::Read(replicas, error))?;
        dirs.extend(entries.iter().map(std::fs::DirEntry::path).filter(|path| path.is_dir()));
    }
    dirs.extend([folder.to_owned(), folder.join("events")]);
    let mut found = BTreeMap::new();
    for dir in dirs {
        let read_error = |error| FolderError::Read(dir.clone(), error);
        let segments = list_segments(&dir).map_err(read_error)?;
        let named = dir.file_name().and_then(|name| name.to_str()?.parse().ok());
        let id = match named {
            Some(id) if dir != folder => Some(id),
            _ => probe_id(segments.clone()).map_err(read_error)?,
        };
        found.extend(id.map(|id| (id, segments)));
    }
    Ok(found)
}

/// Returns the journal of the first intact record.
fn probe_id(segments: Vec<Segment>) -> io::Result<Option<JournalId>> {
    let lines = BufReader::new(open(segments).take(MAX_LINE_BYTES as u64)).split(b'\n');
    for line in lines.take(MAX_PROBED_LINES) {
        if let Some(record) = Record::parse(&line?).ok().filter(Record::has_valid_hash) {
            return Ok(Some(record.journal()));
        }
    }
    Ok(None)
}
