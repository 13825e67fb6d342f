//! The files of a journal: naming, appending, compressing, searching and crash recovery.

use std::collections::BTreeSet;
use std::fs::{DirBuilder, File, Metadata, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use argosy_model::clock::UnixMillis;

use crate::compressed::{self, CompressedFile};
use crate::{Record, limits};

/// The unit of reading. A binary search continues line by line once its range is this small.
const BLOCK_BYTES: u64 = 32 * 1024;
/// Name of the file in a journal's directory to which a segment is being compressed.
const TEMPORARY_NAME: &str = "compressing.tmp";

/// One file of a journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Segment {
    /// The file's path. It changes when the file is compressed, so read the file with [`Segment::open`].
    pub path: PathBuf,
    /// The sequence number in the file's name. No record in the file has a lower one, and all earlier records do.
    pub first: u64,
    /// The file's size on disk. The newest file may end with records that are not synced yet.
    pub bytes: u64,
}

impl Segment {
    /// Opens the lines of the segment, even if it was compressed after it was listed.
    pub fn open(&self) -> io::Result<Contents> {
        self.name().open()
    }

    /// Returns all lines of the segment.
    pub fn read(&self) -> io::Result<Vec<u8>> {
        let mut lines = Vec::new();
        self.open()?.read_to_end(&mut lines)?;
        Ok(lines)
    }

    /// Returns whether the file is plain, and large enough to be compressed once it is closed.
    pub fn is_compressible(&self) -> bool {
        !self.is_compressed() && self.bytes >= limits::MIN_COMPRESSED_BYTES
    }

    fn is_compressed(&self) -> bool {
        self.path.extension().is_some_and(|extension| extension == "gz")
    }

    fn name(&self) -> SegmentName {
        let first = self.first;
        let plain = if self.is_compressed() {
            self.path.with_extension("")
        } else {
            self.path.clone()
        };
        SegmentName { first, plain }
    }

    /// Deletes both forms.
    pub(super) fn remove(&self) -> io::Result<()> {
        let name = self.name();
        ignore_missing(std::fs::remove_file(name.compressed()))?;
        ignore_missing(std::fs::remove_file(name.plain)).map(drop)
    }

    /// Replaces a closed plain file with its compressed form, and passes the new size to `on_replaced`. Both happen
    /// while the result of `lock` is held, which must keep the file from being deleted.
    pub(super) fn compress<G>(&self, lock: impl FnOnce() -> G, on_replaced: impl FnOnce(u64)) -> io::Result<()> {
        let dir = self.path.parent().ok_or(io::ErrorKind::InvalidInput)?;
        let temporary = dir.join(TEMPORARY_NAME);

        let replace = || {
            let target = File::create(&temporary)?;
            compressed::write(File::open(&self.path)?, self.bytes, &target)?;
            target.sync_all()?;
            let bytes = target.metadata()?.len();

            let _locked = lock();
            if self.path.metadata()?.len() != self.bytes {
                return Err(io::Error::other("the file has changed while it was compressed"));
            }
            std::fs::rename(&temporary, self.name().compressed())?;
            sync_dir(dir)?;
            std::fs::remove_file(&self.path)?;
            on_replaced(bytes);
            Ok(())
        };
        replace().inspect_err(|_| drop(std::fs::remove_file(&temporary)))
    }
}

/// A segment in either of its forms. While both exist, the plain one counts.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SegmentName {
    pub first: u64,
    plain: PathBuf,
}

impl SegmentName {
    /// Returns the name that a node gives to a segment.
    pub(super) fn new(dir: &Path, first: u64) -> Self {
        let plain = dir.join(format!("events-{first:020}.jsonl"));
        Self { first, plain }
    }

    fn parse(dir: &Path, file_name: &str) -> Option<Self> {
        let plain = file_name.strip_suffix(".gz").unwrap_or(file_name);
        Some(Self {
            first: plain.strip_prefix("events-")?.strip_suffix(".jsonl")?.parse().ok()?,
            plain: dir.join(plain),
        })
    }

    fn compressed(&self) -> PathBuf {
        self.plain.with_extension("jsonl.gz")
    }

    pub(super) fn open(&self) -> io::Result<Contents> {
        let form = match ignore_missing(File::open(&self.plain))? {
            Some(file) => Form::Plain(file),
            None => Form::Compressed(CompressedFile::new(File::open(self.compressed())?)?),
        };
        Ok(Contents(form))
    }
}

/// The lines of a segment. They have the same positions before and after compression.
#[derive(Debug)]
pub struct Contents(Form);

#[derive(Debug)]
enum Form {
    Plain(File),
    Compressed(CompressedFile),
}

impl Contents {
    /// Returns the length of the lines in bytes.
    pub fn length(&self) -> io::Result<u64> {
        match &self.0 {
            Form::Plain(file) => Ok(file.metadata()?.len()),
            Form::Compressed(file) => Ok(file.length()),
        }
    }
}

impl Read for Contents {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.0 {
            Form::Plain(file) => file.read(buffer),
            Form::Compressed(file) => file.read(buffer),
        }
    }
}

impl Seek for Contents {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        match &mut self.0 {
            Form::Plain(file) => file.seek(to),
            Form::Compressed(file) => file.seek(to),
        }
    }
}

/// Returns the segments in `dir`, oldest first. Files with other names, such as manual copies, are ignored.
pub fn list_segments(dir: &Path) -> io::Result<Vec<Segment>> {
    let mut found = Vec::new();
    for name in list_names(dir)? {
        let first = name.first;
        for path in [name.plain.clone(), name.compressed()] {
            if let Some(metadata) = ignore_missing(path.metadata())?.filter(Metadata::is_file) {
                let bytes = metadata.len();
                found.push(Segment { path, first, bytes });
                break;
            }
        }
    }
    Ok(found)
}

/// Like [`list_segments`], without a system call for each file.
pub(super) fn list_names(dir: &Path) -> io::Result<Vec<SegmentName>> {
    let mut found = BTreeSet::new();
    // A pass can miss both forms of a segment that is compressed meanwhile. The next pass then finds the new one.
    for _ in 0..2 {
        for entry in ignore_missing(std::fs::read_dir(dir))?.into_iter().flatten() {
            let entry = entry?;
            if !entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                found.extend(SegmentName::parse(dir, &entry.file_name().to_string_lossy()));
            }
        }
    }
    Ok(found.into_iter().collect())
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

/// Discards an interrupted compression, truncates a partial last line left by a crash, syncs the rest, and returns the
/// segments and the last record.
pub(super) fn recover(dir: &Path) -> io::Result<(Vec<Segment>, Option<Record>)> {
    let mut segments = list_segments(dir)?;

    let plain = segments.iter().filter(|segment| !segment.is_compressed());
    let leftovers = plain.map(|segment| segment.name().compressed());
    for path in leftovers.chain([dir.join(TEMPORARY_NAME)]).filter(|path| path.exists()) {
        std::fs::remove_file(path)?;
    }

    for index in (0..segments.len()).rev() {
        let segment = &mut segments[index];
        let Some(mut cursor) = Cursor::open(&segment.name())? else {
            continue;
        };
        let last = cursor.seek_past(|_| true)?;
        if let Form::Plain(file) = &cursor.file.get_ref().0 {
            if cursor.offset < segment.bytes {
                OpenOptions::new()
                    .write(true)
                    .open(&segment.path)?
                    .set_len(cursor.offset)?;
                segment.bytes = cursor.offset;
            }
            file.sync_data()?;
        }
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
        let path = SegmentName::new(dir, first).plain;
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
    file: BufReader<Contents>,
    pub first: u64,
    offset: u64,
    line: Vec<u8>,
}

impl Cursor {
    /// Opens a segment at its start. Returns `None` if it has been deleted.
    pub(super) fn open(segment: &SegmentName) -> io::Result<Option<Self>> {
        Ok(ignore_missing(segment.open())?.map(|file| Self {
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
        let mut high = self.file.get_ref().length()?;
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
