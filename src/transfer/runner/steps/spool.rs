//! The files on the node's own disk that hold the input and output of steps.

use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use argosy_storage::spool::{SPACE_CHECK_BYTES, SpoolKey, check_space};
use argosy_util::task::blocking;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};

use super::StepError;
use super::budget::OutputBudget;

/// The size of the chunks in which a file is read and written.
pub(super) const CHUNK_BYTES: usize = 256 * 1024;

/// Creates a folder that only this user can enter, and removes the files that a crash has left in it.
pub(super) fn prepare_folder(folder: &Path) -> io::Result<Arc<Path>> {
    // The folder itself is kept, because it can be a mount point.
    fs::create_dir_all(folder)?;
    fs::set_permissions(folder, fs::Permissions::from_mode(0o700))?;
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            fs::remove_file(entry.path())?;
        }
    }
    // Scripts have another working directory.
    Ok(folder.canonicalize()?.into())
}

/// Creates and opens spool files for one run. They fail once that run is dropped, which ends its blocking work.
#[derive(Clone)]
pub(super) struct Spool {
    pub folder: Arc<Path>,
    pub run: Weak<()>,
    pub is_encrypted: bool,
    /// The free space that is reserved for other transfers.
    pub reserved_bytes: u64,
    /// What the current step may write, if it can expand a file.
    pub budget: Option<Arc<OutputBudget>>,
}

impl Spool {
    pub fn create(&self) -> io::Result<SpoolWriter> {
        let key = self.is_encrypted.then(SpoolKey::generate).transpose()?;
        let (file, path) = tempfile::NamedTempFile::new_in(&self.folder)?.keep()?;
        let writer = SpoolWriter {
            target: SpoolFile {
                path,
                size: 0,
                key: key.clone(),
            },
            output: BufWriter::with_capacity(CHUNK_BYTES, DiskFile { file, key }),
            spool: self.clone(),
            unchecked_bytes: 0,
            has_failed: false,
        };
        writer.check_space().map(|()| writer)
    }

    pub fn open(&self, file: &SpoolFile) -> io::Result<SpoolReader> {
        let input = file.open()?;
        let spool = self.clone();
        Ok(SpoolReader { input, spool })
    }

    /// Rejects the file if a write has exceeded the budget. Call it before examining the result of the step, whose
    /// error then does not name the cause.
    pub fn check_budget(&self) -> Result<(), StepError> {
        match &self.budget {
            Some(budget) => budget.check().map_err(StepError::Rejected),
            None => Ok(()),
        }
    }

    fn check_running(&self) -> io::Result<()> {
        match self.run.strong_count() {
            0 => Err(io::Error::other("the transfer has stopped")),
            _ => Ok(()),
        }
    }
}

/// An open spool file, which is encrypted if it has a key.
struct DiskFile {
    file: File,
    key: Option<SpoolKey>,
}

impl Read for DiskFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read(buffer)?;
        if let Some(key) = &self.key {
            let plain = key.apply(self.file.stream_position()? - length as u64, &buffer[..length])?;
            buffer[..length].copy_from_slice(&plain);
        }
        Ok(length)
    }
}

impl Write for DiskFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(key) = &self.key else {
            return self.file.write(bytes);
        };
        let encrypted = key.apply(self.file.stream_position()?, bytes)?;
        self.file.write(&encrypted)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for DiskFile {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.file.seek(position)
    }
}

/// A file in the spool, which is deleted when dropped.
#[derive(Debug)]
pub(super) struct SpoolFile {
    pub path: PathBuf,
    pub size: u64,
    pub key: Option<SpoolKey>,
}

impl SpoolFile {
    fn open(&self) -> io::Result<DiskFile> {
        Ok(DiskFile {
            file: File::open(&self.path)?,
            key: self.key.clone(),
        })
    }

    pub fn read(self: Arc<Self>, offset: u64) -> BoxStream<'static, io::Result<Bytes>> {
        let next = |(this, offset): (Arc<Self>, u64)| async move {
            let length = this.size.saturating_sub(offset).min(CHUNK_BYTES as u64);
            if length == 0 {
                return Ok(None);
            }
            let read = move || {
                let mut chunk = vec![0; length as usize];
                let mut file = this.open()?;
                file.seek(SeekFrom::Start(offset))?;
                file.read_exact(&mut chunk)?;
                io::Result::Ok(Some((Bytes::from(chunk), (this, offset + length))))
            };
            blocking(read).await?
        };
        stream::try_unfold((self, offset), next).boxed()
    }
}

impl Drop for SpoolFile {
    fn drop(&mut self) {
        let path = std::mem::take(&mut self.path);
        let remove = move || {
            if let Err(error) = fs::remove_file(&path) {
                tracing::warn!(path = %path.display(), %error, "failed to delete a spool file");
            }
        };
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(remove)),
            Err(_) => remove(),
        }
    }
}

pub(super) struct SpoolReader {
    input: DiskFile,
    spool: Spool,
}

impl Read for SpoolReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.spool.check_running()?;
        self.input.read(buffer)
    }
}

impl Seek for SpoolReader {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.input.seek(position)
    }
}

pub(super) struct SpoolWriter {
    target: SpoolFile,
    output: BufWriter<DiskFile>,
    spool: Spool,
    unchecked_bytes: u64,
    /// Some encoders write when they are dropped, and ignore the errors.
    has_failed: bool,
}

impl SpoolWriter {
    pub fn finish(mut self) -> io::Result<Arc<SpoolFile>> {
        if self.has_failed {
            return Err(io::Error::other("an earlier write failed"));
        }
        self.output.flush()?;
        self.target.size = self.output.get_ref().file.metadata()?.len();
        Ok(Arc::new(self.target))
    }

    fn check_space(&self) -> io::Result<()> {
        check_space(&self.output.get_ref().file, self.spool.reserved_bytes)
    }

    fn write_checked(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.spool.check_running()?;

        if let Some(budget) = &self.spool.budget {
            budget.spend(bytes.len() as u64);
            budget.check().map_err(|reason| io::Error::other(reason.to_string()))?;
        }

        self.unchecked_bytes += bytes.len() as u64;
        if self.unchecked_bytes >= SPACE_CHECK_BYTES {
            self.unchecked_bytes = 0;
            self.check_space()?;
        }
        self.output.write_all(bytes).map(|()| bytes.len())
    }
}

impl Write for SpoolWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_checked(bytes).inspect_err(|_| self.has_failed = true)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

impl Seek for SpoolWriter {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.output.seek(position)
    }
}
