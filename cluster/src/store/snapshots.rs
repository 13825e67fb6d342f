//! Snapshot files.
//!
//! A snapshot is written to a temporary file, which is fsynced and renamed before the directory is fsynced. The last
//! two snapshots are retained. See `format` for the file contents.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::format;
use crate::envelope::wire::StateHeaderV1;
use crate::limits::{RETAINED_CORRUPT_SNAPSHOTS, RETAINED_DIVERGED_STATES, RETAINED_SNAPSHOTS};
use crate::raft::{
    AppliedStore, OnDiskPredicate, RecoveredState, SnapshotData, SnapshotReader, SnapshotSink, SnapshotStore,
    SnapshotWriteFuture, StateSnapshot, TempSnapshotFile,
};

const SNAPSHOT_SUFFIX: &str = ".snapshot";
const TEMP_SUFFIX: &str = ".part";
/// Suffix of a quarantined state that diverged from the majority.
const DIVERGED_SUFFIX: &str = ".diverged";
/// Suffix of a snapshot that could not be read.
const CORRUPT_SUFFIX: &str = ".corrupt";

/// A directory of snapshot files.
#[derive(Clone)]
pub struct SnapshotDir(Arc<SnapshotDirInner>);

struct SnapshotDirInner {
    path: PathBuf,
    newest: Mutex<Option<(StateHeaderV1, SnapshotData)>>,
    next_temp_id: AtomicU64,
}

impl SnapshotDir {
    /// Opens or creates the directory and removes leftover temporary files.
    pub fn open(path: &Path) -> io::Result<Self> {
        fs::create_dir_all(path)?;
        for entry in fs::read_dir(path)? {
            let file = entry?.path();
            if file.to_string_lossy().ends_with(TEMP_SUFFIX) {
                fs::remove_file(file)?;
            }
        }
        Ok(Self(Arc::new(SnapshotDirInner {
            path: path.to_owned(),
            newest: Mutex::new(None),
            next_temp_id: AtomicU64::new(0),
        })))
    }

    /// Finds the newest intact snapshot and caches it. Corrupt snapshots are logged and renamed.
    ///
    /// A snapshot that requires a newer release is left in place and causes an error.
    pub fn find_newest(&self) -> io::Result<Option<StateHeaderV1>> {
        for file in self.0.files()?.into_iter().rev() {
            let data = open_data(&file, None)?;
            match format::verify(SnapshotReader::new(data.clone())) {
                Ok(head) => {
                    self.0.set_newest(&head, &data);
                    return Ok(Some(head));
                }
                Err(error) if error.kind() == io::ErrorKind::Unsupported => return Err(error),
                Err(error) => {
                    tracing::error!(file = %file.display(), %error, "snapshot is corrupt; quarantining it");
                    self.0.quarantine_corrupt(&file)?;
                }
            }
        }
        Ok(None)
    }

    /// Returns the last log index of the second-newest snapshot, if any. That snapshot is useful only together with the
    /// log after this index.
    pub fn previous_snapshot_index(&self) -> Option<u64> {
        let files = self.0.files().ok()?;
        let [previous, _newest] = files.last_chunk::<2>()?;
        previous.file_name()?.to_str()?.split('-').next()?.parse().ok()
    }

    /// Restores the newest snapshot into `store`. Returns an empty state if there is no snapshot.
    pub fn restore(&self, store: &dyn AppliedStore, on_disk: OnDiskPredicate) -> io::Result<RecoveredState> {
        let Some((_, data)) = self.newest()? else {
            return Ok(RecoveredState::default());
        };
        let mut replacement = store.start_replacement()?;
        let (head, rows) = format::read(SnapshotReader::new(data), on_disk, |key, value| {
            replacement.put(key, value)
        })?;
        replacement.finish()?;
        Ok(RecoveredState { head, rows })
    }
}

impl SnapshotDirInner {
    /// Returns the published snapshots, oldest first. File names sort by log index.
    fn files(&self) -> io::Result<Vec<PathBuf>> {
        self.files_with_suffix(SNAPSHOT_SUFFIX)
    }

    fn files_with_suffix(&self, suffix: &str) -> io::Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let file = entry?.path();
            if file.to_string_lossy().ends_with(suffix) {
                files.push(file);
            }
        }
        files.sort();
        Ok(files)
    }

    /// Records a snapshot as the newest, unless a newer one was published while it was being written.
    ///
    /// If the previous newest snapshot was marked as damaged, it is quarantined so that it does not count towards the
    /// retained snapshots.
    fn set_newest(&self, head: &StateHeaderV1, data: &SnapshotData) {
        let index = |head: &StateHeaderV1| head.last.as_ref().map(|last| last.index);
        let mut newest = self.newest.lock();
        if newest.as_ref().is_some_and(|(current, _)| index(current) > index(head)) {
            return;
        }
        let previous = newest.replace((head.clone(), data.clone()));
        drop(newest);
        let damaged = previous.filter(|(_, data)| data.is_damaged());
        let damaged = damaged.map(|(current, _)| self.snapshot_path(&current));
        // A damaged file with the same name has already been overwritten.
        if let Some(file) = damaged.filter(|file| *file != self.snapshot_path(head))
            && let Err(error) = self.quarantine_corrupt(&file)
        {
            tracing::warn!(file = %file.display(), %error, "failed to quarantine a corrupt snapshot");
        }
    }

    fn quarantine_corrupt(&self, file: &Path) -> io::Result<()> {
        fs::rename(file, file.with_extension(&CORRUPT_SUFFIX[1..]))?;
        self.prune(RETAINED_CORRUPT_SNAPSHOTS, CORRUPT_SUFFIX)
    }

    fn snapshot_path(&self, head: &StateHeaderV1) -> PathBuf {
        let last = head.last.unwrap_or_default();
        self.path
            .join(format!("{:020}-{:020}{SNAPSHOT_SUFFIX}", last.index, last.term))
    }

    fn create_temp_file(&self) -> io::Result<(TempSnapshotFile, File)> {
        let number = self.next_temp_id.fetch_add(1, Ordering::Relaxed);
        let path = self.path.join(format!("{number}{TEMP_SUFFIX}"));
        let file = OpenOptions::new()
            .write(true)
            .read(true)
            .create(true)
            .truncate(true)
            .open(&path)?;
        Ok((TempSnapshotFile::new(path), file))
    }

    fn write(&self, state: &StateSnapshot) -> io::Result<SnapshotData> {
        let (temp_file, file) = self.create_temp_file()?;
        let mut out = BufWriter::new(file);
        format::write(&mut out, state)?;
        out.into_inner().map_err(io::IntoInnerError::into_error)?.sync_all()?;
        self.publish(&temp_file, &state.head)
    }

    /// Saves a state that diverged from the majority for diagnosis. The file is never loaded again.
    fn write_diverged(&self, state: &StateSnapshot) -> io::Result<SnapshotData> {
        let (temp_file, file) = self.create_temp_file()?;
        let mut out = BufWriter::new(file);
        format::write(&mut out, state)?;
        out.into_inner().map_err(io::IntoInnerError::into_error)?.sync_all()?;
        let path = self.snapshot_path(&state.head).with_extension(&DIVERGED_SUFFIX[1..]);
        fs::rename(temp_file.path(), &path)?;
        temp_file.mark_adopted();
        File::open(&self.path)?.sync_all()?;
        self.prune(RETAINED_DIVERGED_STATES, DIVERGED_SUFFIX)?;
        open_data(&path, None)
    }

    /// Renames a complete, fsynced temporary file to its final name. The snapshot is durable on return.
    fn publish(&self, temp_file: &TempSnapshotFile, head: &StateHeaderV1) -> io::Result<SnapshotData> {
        let path = self.snapshot_path(head);
        fs::rename(temp_file.path(), &path)?;
        temp_file.mark_adopted();
        let data = open_data(&path, None)?;
        // Do this immediately. While a damaged snapshot still has its name, the log is retained for it instead of for
        // the older intact one.
        self.set_newest(head, &data);
        File::open(&self.path)?.sync_all()?;
        self.prune(RETAINED_SNAPSHOTS, SNAPSHOT_SUFFIX)?;
        Ok(data)
    }

    /// Deletes all but the last `retain` files with this suffix.
    fn prune(&self, retain: usize, suffix: &str) -> io::Result<()> {
        let files = self.files_with_suffix(suffix)?;
        let excess = files.len().saturating_sub(retain);
        files.into_iter().take(excess).try_for_each(fs::remove_file)
    }
}

fn open_data(path: &Path, temp_file: Option<Arc<TempSnapshotFile>>) -> io::Result<SnapshotData> {
    let file = File::open(path)?;
    Ok(SnapshotData::File {
        bytes: file.metadata()?.len(),
        file: Arc::new(file),
        unfinished: temp_file,
        damaged: Arc::default(),
    })
}

fn spawn_writer(work: impl FnOnce() -> io::Result<SnapshotData> + Send + 'static) -> SnapshotWriteFuture {
    let (result_tx, result_rx) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new().name("argosy-snapshot".to_owned());
    let started = thread.spawn(move || drop(result_tx.send(work())));
    Box::pin(async move {
        started?;
        result_rx
            .await
            .map_err(|_| io::Error::other("the snapshot writer thread exited unexpectedly"))?
    })
}

impl SnapshotStore for SnapshotDir {
    /// Writes on a dedicated thread so that the disk delays neither apply nor heartbeats. Snapshots are rare enough to
    /// spawn one each time.
    fn write(&self, state: StateSnapshot) -> SnapshotWriteFuture {
        let inner = self.0.clone();
        spawn_writer(move || inner.write(&state))
    }

    fn quarantine(&self, state: StateSnapshot) -> SnapshotWriteFuture {
        let inner = self.0.clone();
        spawn_writer(move || inner.write_diverged(&state))
    }

    fn newest(&self) -> io::Result<Option<(StateHeaderV1, SnapshotData)>> {
        Ok(self.0.newest.lock().clone())
    }

    fn receive(&self) -> io::Result<Box<dyn SnapshotSink>> {
        let (temp_file, file) = self.0.create_temp_file()?;
        Ok(Box::new(FileSink {
            temp_file,
            out: BufWriter::new(file),
        }))
    }

    fn adopt(&self, head: &StateHeaderV1, data: &SnapshotData) -> io::Result<()> {
        if let SnapshotData::File {
            unfinished: Some(temp_file),
            ..
        } = data
        {
            return self.0.publish(temp_file, head).map(drop);
        }
        // The data was not received into this directory, so copy it.
        let (temp_file, mut file) = self.0.create_temp_file()?;
        io::copy(&mut SnapshotReader::new(data.clone()), &mut file)?;
        file.sync_all()?;
        self.0.publish(&temp_file, head).map(drop)
    }
}

/// A snapshot being received from the leader. The file is deleted unless it is finished and adopted.
struct FileSink {
    temp_file: TempSnapshotFile,
    out: BufWriter<File>,
}

impl SnapshotSink for FileSink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.out.write_all(bytes)
    }

    fn finish(mut self: Box<Self>) -> io::Result<SnapshotData> {
        self.out.flush()?;
        self.out.get_ref().sync_all()?;
        let temp_file = Arc::new(self.temp_file);
        open_data(temp_file.path(), Some(temp_file.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::LogIdV1;
    use crate::raft::Rows;
    use crate::sim::{MemoryStore, MemoryValues};
    use futures_util::FutureExt;

    fn state(index: u64) -> StateSnapshot {
        let rows = Rows::unit(Arc::from(b"k".as_slice()), Arc::from(index.to_be_bytes().as_slice()));
        let head = StateHeaderV1 {
            last: Some(LogIdV1 {
                term: 1,
                node: 1,
                index,
            }),
            rows: 1,
            state_hash: crate::raft::hash_of(&rows, |_| false).to_be_bytes(),
            ..StateHeaderV1::default()
        };
        StateSnapshot {
            head,
            rows: rows.clone(),
            values: Arc::new(MemoryValues(Rows::new())),
            on_disk: |_| false,
        }
    }

    fn newest_index(dir: &Path) -> u64 {
        let found = SnapshotDir::open(dir).unwrap().find_newest().unwrap();
        found.unwrap().last.unwrap().index
    }

    #[test]
    fn retains_last_two_snapshots() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = SnapshotDir::open(dir.path()).unwrap();
        for index in [5, 10, 15] {
            snapshots.0.write(&state(index)).unwrap();
        }
        assert_eq!(snapshots.0.files().unwrap().len(), 2);
        assert_eq!(newest_index(dir.path()), 15);
    }

    #[test]
    fn late_older_snapshot_does_not_become_newest() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = SnapshotDir::open(dir.path()).unwrap();
        for index in [10, 5] {
            snapshots.0.write(&state(index)).unwrap();
            let (newest, _) = snapshots.newest().unwrap().unwrap();
            assert_eq!(newest.last.unwrap().index, 10);
        }
    }

    #[test]
    fn falls_back_to_previous_snapshot_if_newest_is_corrupt() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = SnapshotDir::open(dir.path()).unwrap();
        for index in [5, 10] {
            snapshots.0.write(&state(index)).unwrap();
        }
        let file = snapshots.0.files().unwrap().pop().unwrap();
        let mut bytes = fs::read(&file).unwrap();
        bytes[30] ^= 1;
        fs::write(&file, bytes).unwrap();
        assert_eq!(newest_index(dir.path()), 5);
    }

    #[test]
    fn replacing_damaged_snapshot_retains_older_intact_one() {
        for next in [15, 10] {
            let dir = tempfile::tempdir().unwrap();
            let snapshots = SnapshotDir::open(dir.path()).unwrap();
            for index in [5, 10] {
                snapshots.0.write(&state(index)).unwrap();
            }
            let Some((_, SnapshotData::File { damaged, .. })) = snapshots.newest().unwrap() else {
                panic!("expected a file-backed snapshot")
            };
            damaged.store(true, Ordering::Relaxed);
            snapshots.0.write(&state(next)).unwrap();
            assert_eq!(snapshots.previous_snapshot_index(), Some(5), "replaced by {next}");
            assert_eq!(newest_index(dir.path()), next);
        }
    }

    #[test]
    fn limits_number_of_corrupt_snapshots() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = SnapshotDir::open(dir.path()).unwrap();
        for index in [5, 10, 15, 20] {
            snapshots.0.write(&state(index)).unwrap();
            fs::write(snapshots.0.files().unwrap().pop().unwrap(), b"broken").unwrap();
            assert_eq!(snapshots.find_newest().unwrap(), None);
        }
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), RETAINED_CORRUPT_SNAPSHOTS);
    }

    #[test]
    fn distinguishes_newer_format_from_corrupt_version() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = SnapshotDir::open(dir.path()).unwrap();
        for index in [5, 10] {
            snapshots.0.write(&state(index)).unwrap();
        }
        let file = snapshots.0.files().unwrap().pop().unwrap();
        let written = fs::read(&file).unwrap();
        // The format version follows the 8-byte magic number.
        let newer = [&written[..11], &[written[11] + 1], b"as that release has it"].concat();
        fs::write(&file, newer).unwrap();
        let reopened = SnapshotDir::open(dir.path()).unwrap();
        assert_eq!(reopened.find_newest().unwrap_err().kind(), io::ErrorKind::Unsupported);
        fs::write(&file, &written).unwrap();
        assert_eq!(newest_index(dir.path()), 10);
        let mut flipped = written;
        flipped[11] ^= 2;
        fs::write(&file, flipped).unwrap();
        assert_eq!(newest_index(dir.path()), 5);
    }

    #[test]
    fn adopts_received_snapshot_and_removes_abandoned_ones() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = SnapshotDir::open(dir.path()).unwrap();
        let state = state(7);
        let mut bytes = Vec::new();
        format::write(&mut bytes, &state).unwrap();

        let mut abandoned = snapshots.receive().unwrap();
        abandoned.write(&bytes[..10]).unwrap();
        drop(abandoned);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);

        let mut rejected = snapshots.receive().unwrap();
        rejected.write(&bytes).unwrap();
        let rejected = rejected.finish().unwrap();
        assert_eq!(rejected.read_chunk(0, bytes.len()).unwrap(), bytes);
        drop(rejected);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);

        let mut sink = snapshots.receive().unwrap();
        bytes.chunks(11).for_each(|chunk| sink.write(chunk).unwrap());
        let data = sink.finish().unwrap();
        snapshots.adopt(&state.head, &data).unwrap();
        drop(data);
        let reopened = SnapshotDir::open(dir.path()).unwrap();
        assert_eq!(reopened.find_newest().unwrap().as_ref(), Some(&state.head));
        let recovered = reopened.restore(&MemoryStore::new(|_| false), |_| false).unwrap();
        assert_eq!((recovered.head, recovered.rows), (state.head, state.rows));
    }

    #[test]
    fn write_does_not_block_caller() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = SnapshotDir::open(dir.path()).unwrap();
        let mut write = SnapshotStore::write(&snapshots, state(3));
        assert!(write.as_mut().now_or_never().is_none_or(|written| written.is_ok()));
    }
}
