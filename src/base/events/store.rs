//! Access to all journals on a node: its own and the replicas of the others. Only synced records are visible.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use argosy_model::clock::UnixMillis;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::journal::Shared;
use crate::segments::{self, Contents, Cursor, OpenSegment, Segment, SegmentName, ignore_missing, list_segments};
use crate::{Head, Journal, JournalError, JournalId, Record, limits};

/// The extent of a journal on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JournalExtent {
    /// The journal's ID.
    pub id: JournalId,
    /// Records with a lower sequence number have expired or were never received.
    pub first: u64,
    /// The last record that is on stable storage.
    pub head: Head,
    /// The total size of the journal's files on disk.
    pub bytes: u64,
}

impl JournalExtent {
    pub(super) fn new(id: JournalId, segments: &[Segment], head: Head) -> Self {
        Self {
            id,
            first: segments.first().map_or(1, |segment| segment.first),
            head,
            bytes: segments.iter().map(|segment| segment.bytes).sum(),
        }
    }
}

/// The extents of all journals, which the local journal shares with the store.
#[derive(Debug, Default)]
pub(super) struct Extents {
    pub journals: Mutex<BTreeMap<JournalId, JournalExtent>>,
    /// The segment in which each journal has last advanced. Readers near the head need not list the others.
    newest_segments: Mutex<BTreeMap<JournalId, u64>>,
    changed: watch::Sender<()>,
}

impl Extents {
    /// Makes `bytes` of synced records visible, which end with `head` and are in the segment `segment_first`.
    pub(super) fn advance(&self, id: &JournalId, segment_first: u64, head: Head, bytes: u64) {
        self.newest_segments.lock().insert(id.clone(), segment_first);

        let mut journals = self.journals.lock();
        let extent = journals.entry(id.clone()).or_insert_with(|| JournalExtent {
            id: id.clone(),
            first: segment_first,
            head,
            bytes: 0,
        });
        extent.head = head;
        extent.bytes += bytes;
        drop(journals);
        self.changed.send_replace(());
    }
}

/// A failure to append to a replica.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum AppendError {
    #[error("only this node writes its own journal")]
    LocalJournal,
    #[error("this node already stores {} journals", limits::MAX_JOURNALS)]
    TooManyJournals,
    #[error("record {id} belongs to another journal or does not match its hash")]
    Damaged { id: String },
    #[error("record {id} does not follow record {after} of the replica")]
    BrokenChain { id: String, after: u64 },
    #[error("failed to write the replica: {0}")]
    Io(#[from] io::Error),
}

/// This node's journal and the replicas of other journals. Methods that return an I/O error block.
#[derive(Debug, Clone)]
pub struct JournalStore {
    local: JournalId,
    local_dir: Arc<Path>,
    replicas_dir: Arc<Path>,
    extents: Arc<Extents>,
    reporter: Option<Arc<Shared>>,
    /// The segments of the replicas that have been appended to. Held during every change to a journal's files.
    open_segments: Arc<Mutex<BTreeMap<JournalId, OpenSegment>>>,
}

impl JournalStore {
    /// Opens the replicas, which are the subdirectories of `replicas_dir` that are named after a journal.
    pub fn open(journal: &Journal, replicas_dir: &Path) -> Result<Self, JournalError> {
        let store = Self {
            local: journal.id(),
            local_dir: journal.dir().into(),
            replicas_dir: replicas_dir.into(),
            extents: journal.extents(),
            reporter: journal.reporter(),
            open_segments: Arc::default(),
        };
        let path = replicas_dir.to_owned();
        store.load_replicas().map_err(|source| JournalError { path, source })?;
        Ok(store)
    }

    fn load_replicas(&self) -> io::Result<()> {
        segments::create_dir(&self.replicas_dir)?;
        for entry in std::fs::read_dir(&self.replicas_dir)? {
            let entry = entry?;
            let id = entry.file_name().to_string_lossy().parse::<JournalId>().ok();
            let Some(id) = id.filter(|id| *id != self.local) else {
                continue;
            };
            let (mut segments, last) = segments::recover(&entry.path())?;
            while let Some(empty) = segments.pop_if(|segment| segment.bytes == 0) {
                std::fs::remove_file(empty.path)?;
            }
            if let Some(last) = last {
                let extent = JournalExtent::new(id.clone(), &segments, last.head());
                self.extents.journals.lock().insert(id, extent);
            }
        }
        Ok(())
    }

    /// Returns the ID of this node's journal.
    pub fn local(&self) -> JournalId {
        self.local.clone()
    }

    /// Returns all journals, including this node's, in the order of their IDs.
    pub fn journals(&self) -> Vec<JournalExtent> {
        self.extents.journals.lock().values().cloned().collect()
    }

    /// Returns one journal, or `None` if this node does not have it.
    pub fn extent(&self, id: &JournalId) -> Option<JournalExtent> {
        self.extents.journals.lock().get(id).cloned()
    }

    /// Returns a receiver that is notified whenever the head of any journal advances.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.extents.changed.subscribe()
    }

    /// Returns a reader of the records after the sequence number `after`, or from the oldest if that has expired.
    pub fn reader(&self, id: &JournalId, after: u64) -> Reader {
        Reader {
            store: self.clone(),
            id: id.clone(),
            after,
            cursor: None,
        }
    }

    /// Passes the records with the given ascending sequence numbers to `visit`, except for expired and damaged ones.
    pub fn look_up(
        &self,
        id: &JournalId,
        sequences: impl IntoIterator<Item = u64>,
        mut visit: impl FnMut(Record),
    ) -> io::Result<()> {
        let segments = self.names(id)?;

        // The cursor after the previous record, and that record's sequence number.
        let mut previous: Option<(Cursor, u64)> = None;
        for sequence in sequences {
            let Some(segment) = segments.iter().rfind(|segment| segment.first <= sequence) else {
                continue;
            };

            let is_near = |(cursor, after): &(Cursor, u64)| {
                cursor.first == segment.first && sequence.saturating_sub(*after) <= limits::MAX_SKIPPED_RECORDS
            };
            let mut cursor = match previous.take().filter(is_near) {
                Some((cursor, _)) => cursor,
                None => {
                    let Some(mut cursor) = Cursor::open(segment)? else {
                        continue;
                    };
                    cursor.seek_past(|record| record.sequence() < sequence)?;
                    cursor
                }
            };

            while let Some(record) = cursor.next_record()? {
                if record.sequence() == sequence {
                    visit(record);
                    previous = Some((cursor, sequence));
                    break;
                }
                if record.sequence() > sequence && record.has_valid_hash() {
                    break;
                }
            }
        }

        Ok(())
    }

    /// Returns the sequence number of the last record before `time`, or 0 if there is none.
    ///
    /// The search assumes that times increase, so the result is approximate where the node's clock was set back.
    pub fn sequence_before(&self, id: &JournalId, time: UnixMillis) -> io::Result<u64> {
        let head = self.head(id).sequence;
        let is_before = |record: &Record| record.sequence() <= head && record.time().is_some_and(|at| at < time);
        for segment in self.names(id)?.iter().rev() {
            if let Some(mut cursor) = Cursor::open(segment)?
                && cursor.next_record()?.is_some_and(|first| is_before(&first))
            {
                return Ok(cursor.seek_past(is_before)?.map_or(0, |record| record.sequence()));
            }
        }
        Ok(0)
    }

    /// Returns the files of a journal, oldest first.
    pub fn segments(&self, id: &JournalId) -> io::Result<Vec<Segment>> {
        list_segments(&self.dir(id))
    }

    fn names(&self, id: &JournalId) -> io::Result<Vec<SegmentName>> {
        segments::list_names(&self.dir(id))
    }

    /// Opens the segment that has `first` in its name. Returns `None` if it does not exist.
    pub fn open_segment(&self, id: &JournalId, first: u64) -> io::Result<Option<Contents>> {
        if let Some(contents) = ignore_missing(SegmentName::new(&self.dir(id), first).open())? {
            return Ok(Some(contents));
        }

        // The number in the name may lack its leading zeros.
        let name = self.names(id)?.into_iter().find(|name| name.first == first);
        name.map_or(Ok(None), |name| ignore_missing(name.open()))
    }

    /// Compresses the oldest closed segment of a journal that needs it, and returns whether there was one. Readers and
    /// writers continue meanwhile, but calls of this method must not overlap. After a failure, the segment stays plain.
    pub fn compress_next(&self, id: &JournalId) -> io::Result<bool> {
        // A segment is closed and synced once a later one has a synced record.
        let head = self.head(id).sequence;
        let segments = self.segments(id)?;
        let mut closed = segments.windows(2).filter(|pair| pair[1].first <= head);
        let Some([segment, _]) = closed.find(|pair| pair[0].is_compressible()) else {
            return Ok(false);
        };

        let update_extent = |bytes: u64| {
            if let Some(extent) = self.extents.journals.lock().get_mut(id) {
                extent.bytes = (extent.bytes + bytes).saturating_sub(segment.bytes);
            }
        };
        let result = segment.compress(|| self.open_segments.lock(), update_extent);
        Ok(ignore_missing(result)?.is_some())
    }

    /// Appends records to a replica and syncs them. A new replica may start with any record.
    ///
    /// Leading records that the replica already has are ignored. Nothing is written unless the rest continue its chain.
    pub fn append_replica(&self, id: &JournalId, records: &[Record]) -> Result<(), AppendError> {
        self.append(id, records, false)
    }

    /// Like [`Self::append_replica`], but accepts that records are missing before the first new one, because they have
    /// expired or are damaged at the source. The gap stays visible in the chain.
    pub fn append_replica_after_gap(&self, id: &JournalId, records: &[Record]) -> Result<(), AppendError> {
        self.append(id, records, true)
    }

    fn append(&self, id: &JournalId, records: &[Record], allow_gap: bool) -> Result<(), AppendError> {
        if *id == self.local {
            return Err(AppendError::LocalJournal);
        }

        let mut open_segments = self.open_segments.lock();
        let head = self.head(id);
        if head.sequence == 0 && self.extents.journals.lock().len() >= limits::MAX_JOURNALS {
            return Err(AppendError::TooManyJournals);
        }

        let is_known =
            |record: &&Record| record.head() == head || (record.sequence() < head.sequence && record.journal() == *id);
        let mut rest = &records[records.iter().take_while(is_known).count()..];
        check_chain(id, head, rest, allow_gap || head.sequence == 0)?;

        // A replica is divided by the time of its records, so that history that arrives at once expires by day.
        let time = |record: &Record| record.time().unwrap_or(UnixMillis(0));
        while let Some(next) = rest.first() {
            self.check_replica(&mut open_segments, id)?;

            let current = open_segments.remove(id);
            let segment = match current.filter(|segment| !segment.is_complete(0, time(next))) {
                Some(segment) => segment,
                None => {
                    segments::create_dir(&self.dir(id))?;
                    OpenSegment::create(&self.dir(id), next.sequence(), time(next))?
                }
            };
            let segment = open_segments.entry(id.clone()).or_insert(segment);

            let mut lines = Vec::new();
            let mut head = head;
            while let Some((record, tail)) = rest.split_first()
                && (lines.is_empty() || !segment.is_complete(lines.len(), time(record)))
            {
                lines.extend_from_slice(record.line().as_bytes());
                lines.push(b'\n');
                head = record.head();
                rest = tail;
            }

            let synced_bytes = segment.bytes;
            segment.append(&lines)?;
            if let Err(error) = segment.file.sync_data() {
                segment.truncate(synced_bytes);
                return Err(error.into());
            }

            self.extents.advance(id, segment.first, head, lines.len() as u64);
        }

        Ok(())
    }

    /// Reports and closes the open segment of a replica if another program has altered it.
    fn check_replica(&self, open_segments: &mut BTreeMap<JournalId, OpenSegment>, id: &JournalId) -> io::Result<()> {
        if let Some(segment) = open_segments.get_mut(id)
            && let Some(alteration) = segment.check()?
        {
            open_segments.remove(id);
            if let Some(reporter) = &self.reporter {
                reporter.report_alteration(&alteration);
            }
        }
        Ok(())
    }

    /// Returns the lowest sequence number that has not expired. Waits for an expiry that is in progress.
    pub fn first_retained(&self, id: &JournalId) -> u64 {
        let _changing = self.open_segments.lock();
        self.extent(id).map_or(u64::MAX, |extent| extent.first)
    }

    /// Deletes the segments whose records all have sequence numbers up to `through`. The segment with the head stays.
    pub fn expire(&self, id: &JournalId, through: u64) -> io::Result<()> {
        let _changing = self.open_segments.lock();
        let keep_from = through.saturating_add(1).min(self.head(id).sequence);
        for pair in self
            .segments(id)?
            .windows(2)
            .take_while(|pair| pair[1].first <= keep_from)
        {
            pair[0].remove()?;
            if let Some(extent) = self.extents.journals.lock().get_mut(id) {
                extent.first = pair[1].first;
                extent.bytes = extent.bytes.saturating_sub(pair[0].bytes);
            }
        }
        Ok(())
    }

    /// Deletes a replica entirely. Does nothing for this node's journal.
    pub fn remove_replica(&self, id: &JournalId) -> io::Result<()> {
        if *id != self.local {
            self.expire(id, u64::MAX)?;
            let mut open_segments = self.open_segments.lock();
            ignore_missing(std::fs::remove_dir_all(self.dir(id)))?;
            open_segments.remove(id);
            self.extents.journals.lock().remove(id);
            self.extents.newest_segments.lock().remove(id);
        }
        Ok(())
    }

    fn head(&self, id: &JournalId) -> Head {
        self.extent(id).map(|extent| extent.head).unwrap_or_default()
    }

    fn dir(&self, id: &JournalId) -> PathBuf {
        if *id == self.local {
            self.local_dir.to_path_buf()
        } else {
            self.replicas_dir.join(id.as_str())
        }
    }
}

fn check_chain(id: &JournalId, mut head: Head, records: &[Record], mut allow_gap: bool) -> Result<(), AppendError> {
    for record in records {
        let record_id = || record.id().to_owned();
        if record.journal() != *id || !record.has_valid_hash() {
            return Err(AppendError::Damaged { id: record_id() });
        }
        if record.sequence() <= head.sequence || (record.prev_hash() != head.hash && !allow_gap) {
            let id = record_id();
            let after = head.sequence;
            return Err(AppendError::BrokenChain { id, after });
        }
        head = record.head();
        allow_gap = false;
    }
    Ok(())
}

/// Reads the records of one journal in order, and follows it as it grows. Lines that are not records are skipped.
#[derive(Debug)]
pub struct Reader {
    store: JournalStore,
    id: JournalId,
    after: u64,
    cursor: Option<Cursor>,
}

impl Reader {
    /// Returns the next records, or none at the head. Blocks. After an error, the next call returns the same records.
    ///
    /// The last record may take the total beyond `max_bytes`, so a record of any size can be read.
    pub fn read(&mut self, max_records: usize, max_bytes: usize) -> io::Result<Vec<Record>> {
        let head = self.store.head(&self.id).sequence;
        if self.after >= head {
            return Ok(Vec::new());
        }
        let records = self.read_to(head, max_records, max_bytes)?;
        if !records.is_empty() {
            return Ok(records);
        }
        self.store
            .check_replica(&mut self.store.open_segments.lock(), &self.id)?;
        self.read_to(head, max_records, max_bytes)
    }

    fn read_to(&mut self, head: u64, max_records: usize, max_bytes: usize) -> io::Result<Vec<Record>> {
        let mut records = Vec::new();
        let mut bytes = 0;
        let mut after = self.after;
        let mut may_be_stale = self.cursor.is_some();

        let mut cursor = match self.cursor.take() {
            Some(cursor) => Some(cursor),
            None => self.open_after(after)?,
        };
        cursor.as_mut().map(Cursor::refresh).transpose()?;

        while let Some(current) = &mut cursor
            && after < head
            && records.len() < max_records
            && (bytes < max_bytes || records.is_empty())
        {
            let Some(record) = current.next_record()? else {
                let finished = current.first;
                // The file may have been replaced or truncated since an earlier call opened it.
                cursor = if std::mem::take(&mut may_be_stale) {
                    self.open_after(after)?
                } else {
                    self.open(|segments| segments.iter().position(|segment| segment.first > finished))?
                };
                continue;
            };

            // Believing a damaged sequence number would hide all records up to that number.
            let sequence = record.sequence();
            if sequence == after + 1 || (sequence > after && record.has_valid_hash()) {
                if sequence > head {
                    cursor = None;
                    break;
                }
                after = sequence;
                bytes += record.line().len();
                records.push(record);
            }
        }

        self.after = after;
        self.cursor = cursor;
        Ok(records)
    }

    fn open_after(&self, after: u64) -> io::Result<Option<Cursor>> {
        let newest = self.store.extents.newest_segments.lock().get(&self.id).copied();
        if let Some(first) = newest
            && first <= after + 1
            && let Some(cursor) = self.open_at(&SegmentName::new(&self.store.dir(&self.id), first))?
        {
            return Ok(Some(cursor));
        }

        self.open(|segments| {
            segments
                .iter()
                .rposition(|segment| segment.first <= after + 1)
                .or(Some(0))
        })
    }

    /// Opens the segment that `choose` selects, or the next that still exists, after the records that were read.
    fn open(&self, choose: impl FnOnce(&[SegmentName]) -> Option<usize>) -> io::Result<Option<Cursor>> {
        let segments = self.store.names(&self.id)?;
        for segment in segments.iter().skip(choose(&segments).unwrap_or(usize::MAX)) {
            if let Some(cursor) = self.open_at(segment)? {
                return Ok(Some(cursor));
            }
        }
        Ok(None)
    }

    fn open_at(&self, segment: &SegmentName) -> io::Result<Option<Cursor>> {
        let Some(mut cursor) = Cursor::open(segment)? else {
            return Ok(None);
        };
        if segment.first <= self.after {
            cursor.seek_past(|record| record.sequence() <= self.after)?;
        }
        Ok(Some(cursor))
    }
}
