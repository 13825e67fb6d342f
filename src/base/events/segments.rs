//! The files of a journal: naming, appending, searching and crash recovery.

use std::fs::{DirBuilder, File, Metadata, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use argosy_model::clock::UnixMillis;

use crate::{Record, limits};

/// The unit of reading. A binary search continues line by line once its range is this small.
const BLOCK_BYTES: u64 = 32 * 1024;

/// One file of a journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Segment {
    /// The file's path.
    pub path: PathBuf,
    /// The sequence number in the file's name. No record in the file has a lower one, and all earlier records do.
    pub first: u64,
    /// The file's length. The newest file may end with records that are not synced yet.
    pub bytes: u64,
}

/// Returns the segments in `dir`, oldest first. Files with other names, such as manual copies, are ignored.
pub fn list_segments(dir: &Path) -> io::Result<Vec<Segment>> {
    let mut found = Vec::new();
    for entry in ignore_missing(std::fs::read_dir(dir))?.into_iter().flatten() {
        let path = entry?.path();
        if let Some(first) = first_sequence(&path)
            && let Some(metadata) = ignore_missing(path.metadata())?.filter(std::fs::Metadata::is_file)
        {
            let bytes = metadata.len();
            found.push(Segment { path, first, bytes });
        }
    }
    found.sort_by_key(|segment| segment.first);
    Ok(found)
}

fn first_sequence(file: &Path) -> Option<u64> {
    let name = file.file_name()?.to_str()?;
    name.strip_prefix("events-")?.strip_suffix(".jsonl")?.parse().ok()
}

/// Returns `None` for a file that does not exist, because it may have expired a moment ago.
pub(super) fn ignore_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Creates a directory and its parents, and makes its name durable.
pub(super) fn create_dir(dir: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    // A journal reveals accounts, addresses and file names, and the parent directory may be world-readable.
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(dir)?;
    sync_dir(&dir.join(".."))
}

#[cfg(unix)]
fn is_same_file(one: &Metadata, other: &Metadata) -> bool {
    use std::os::unix::fs::MetadataExt;
    (one.dev(), one.ino()) == (other.dev(), other.ino())
}

/// Only nodes write journals, and they run on Linux.
#[cfg(not(unix))]
fn is_same_file(one: &Metadata, other: &Metadata) -> bool {
    one.created().ok() == other.created().ok()
}

/// Syncs the directory, so that the names of its files are durable.
pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Moves the segments of `from` to `to`, oldest first, so that an interrupted move can be repeated. The directories may
/// be on different file systems.
pub(super) fn move_all(from: &Path, to: &Path) -> io::Result<()> {
    create_dir(to)?;
    for Segment { path, .. } in list_segments(from)? {
        let target = to.join(path.file_name().unwrap_or_default());
        if std::fs::rename(&path, &target).is_err() {
            std::fs::copy(&path, &target)?;
            File::open(&target)?.sync_all()?;
            sync_dir(to)?;
            std::fs::remove_file(&path)?;
        }
    }
    sync_dir(to)?;
    sync_dir(from)
}

/// Truncates a partial last line left by a crash, syncs the rest, and returns the segments and the last record.
pub(super) fn recover(dir: &Path) -> io::Result<(Vec<Segment>, Option<Record>)> {
    let mut segments = list_segments(dir)?;
    for index in (0..segments.len()).rev() {
        let segment = &mut segments[index];
        let Some(mut cursor) = Cursor::open(segment)? else {
            continue;
        };
        let last = cursor.seek_past(|_| true)?;
        if cursor.offset < segment.bytes {
            OpenOptions::new()
                .write(true)
                .open(&segment.path)?
                .set_len(cursor.offset)?;
            segment.bytes = cursor.offset;
        }
        cursor.file.get_ref().sync_data()?;
        if last.is_some() {
            return Ok((segments, last));
        }
    }
    Ok((segments, None))
}

/// A change that another program has made to an open segment.
#[derive(Debug)]
pub(super) struct Alteration {
    pub path: PathBuf,
    /// Whether the file has all its records again.
    pub is_restored: bool,
}

/// The segment that records are appended to.
#[derive(Debug)]
pub(super) struct OpenSegment {
    pub file: Arc<File>,
    path: PathBuf,
    pub first: u64,
    pub bytes: u64,
    created_at: UnixMillis,
    /// Set while the file may be longer than `bytes`.
    needs_truncation: bool,
}

impl OpenSegment {
    /// Creates a segment and makes its name durable. An empty file that an earlier attempt has left is reused.
    pub(super) fn create(dir: &Path, first: u64, now: UnixMillis) -> io::Result<Self> {
        let path = dir.join(format!("events-{first:020}.jsonl"));
        let file = OpenOptions::new().create(true).read(true).append(true).open(&path)?;
        sync_dir(dir)?;
        Ok(Self {
            bytes: file.metadata()?.len(),
            file: Arc::new(file),
            path,
            first,
            created_at: now,
            needs_truncation: false,
        })
    }

    /// Returns whether the next record belongs in a new segment, after `pending` more bytes in this one.
    pub(super) fn is_complete(&self, pending: usize, now: UnixMillis) -> bool {
        // A clock that jumps back counts too. Otherwise the file would grow until the clock caught up.
        let age = u128::from(now.0.abs_diff(self.created_at.0));
        let bytes = self.bytes + pending as u64;
        bytes >= limits::MAX_FILE_BYTES || (bytes > 0 && age >= limits::MAX_FILE_AGE.as_millis())
    }

    /// Checks whether another program has replaced, renamed, deleted or resized the file, and restores it if the open
    /// descriptor still has the records. Nothing may be appended to an altered segment.
    pub(super) fn check(&mut self) -> io::Result<Option<Alteration>> {
        self.finish_truncation()?;
        let open = self.file.metadata()?;
        let named = ignore_missing(self.path.metadata())?;
        let is_in_place = named.is_some_and(|named| is_same_file(&named, &open));
        if is_in_place && open.len() == self.bytes {
            return Ok(None);
        }
        if !is_in_place {
            let temporary = self.path.with_extension("new");
            self.restore(&temporary)
                .inspect_err(|_| drop(std::fs::remove_file(&temporary)))?;
        }
        let path = self.path.clone();
        let is_restored = open.len() == self.bytes;
        Ok(Some(Alteration { path, is_restored }))
    }

    fn restore(&self, temporary: &Path) -> io::Result<()> {
        let dir = self.path.parent().ok_or(io::ErrorKind::NotFound)?;
        create_dir(dir)?;
        let mut original = &*self.file;
        let mut copy = File::create(temporary)?;
        original.rewind()?;
        io::copy(&mut original.take(self.bytes), &mut copy)?;
        copy.sync_data()?;
        // A file that has taken its place is evidence.
        let _ = std::fs::hard_link(&self.path, self.path.with_extension("replaced"));
        std::fs::rename(temporary, &self.path)?;
        sync_dir(dir)
    }

    /// Appends all of `lines` or nothing.
    pub(super) fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        self.finish_truncation()?;
        let written = (&*self.file).write_all(lines);
        match written {
            Ok(()) => self.bytes += lines.len() as u64,
            // A full disk may have accepted some of the bytes.
            Err(_) => self.truncate(self.bytes),
        }
        written
    }

    /// Discards everything after `bytes`. If that fails, the next append tries again.
    pub(super) fn truncate(&mut self, bytes: u64) {
        self.bytes = bytes;
        self.needs_truncation = self.file.set_len(bytes).is_err();
    }

    /// Repeats a truncation that has failed.
    pub(super) fn finish_truncation(&mut self) -> io::Result<()> {
        if self.needs_truncation {
            self.file.set_len(self.bytes)?;
            self.needs_truncation = false;
        }
        Ok(())
    }
}

/// A position at the start of a line of a segment.
#[derive(Debug)]
pub(super) struct Cursor {
    file: BufReader<File>,
    pub first: u64,
    offset: u64,
    line: Vec<u8>,
}

impl Cursor {
    /// Opens a segment at its start. Returns `None` if it has been deleted.
    pub(super) fn open(segment: &Segment) -> io::Result<Option<Self>> {
        Ok(ignore_missing(File::open(&segment.path))?.map(|file| Self {
            file: BufReader::with_capacity(BLOCK_BYTES as usize, file),
            first: segment.first,
            offset: 0,
            line: Vec::new(),
        }))
    }

    /// Discards buffered bytes. Those that were not synced when they were read may have been replaced since.
    pub(super) fn refresh(&mut self) -> io::Result<()> {
        self.seek(self.offset)
    }

    fn seek(&mut self, offset: u64) -> io::Result<()> {
        self.offset = self.file.seek(SeekFrom::Start(offset))?;
        Ok(())
    }

    /// Returns the next record, skipping lines that are not records, or `None` after the last complete line.
    pub(super) fn next_record(&mut self) -> io::Result<Option<Record>> {
        loop {
            self.line.clear();
            let mut limited = (&mut self.file).take(limits::MAX_LINE_BYTES as u64);
            let length = limited.read_until(b'\n', &mut self.line)?;
            if !self.line.ends_with(b"\n") && length < limits::MAX_LINE_BYTES {
                self.refresh()?;
                return Ok(None);
            }
            self.offset += length as u64;
            if let Ok(record) = Record::parse(&self.line) {
                return Ok(Some(record));
            }
        }
    }

    /// Moves past the leading records that satisfy `is_before`, by binary search, and returns the last of them.
    pub(super) fn seek_past(&mut self, is_before: impl Fn(&Record) -> bool) -> io::Result<Option<Record>> {
        let mut low = 0;
        let mut high = self.file.get_ref().metadata()?.len();
        let mut last = None;

        while low + BLOCK_BYTES < high {
            let middle = low.midpoint(high);
            // The rest of the line at `middle` does not parse, because only the start of a line has an `id`.
            self.seek(middle)?;
            match self
                .next_record()?
                .filter(|record| record.has_valid_hash() && is_before(record))
            {
                Some(record) => {
                    low = self.offset;
                    last = Some(record);
                }
                None => high = middle,
            }
        }

        self.seek(low)?;
        while let Some(record) = self.next_record()? {
            if !is_before(&record) {
                self.seek(low)?;
                break;
            }
            low = self.offset;
            last = Some(record);
        }

        Ok(last)
    }
}
