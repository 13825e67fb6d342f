//! Operating system services that several commands use: files, randomness and the async runtime.

use std::fs::File;
use std::io::Write;
#[cfg(unix)]
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use argosy_util::crypto::{RandomError, random};
use argosy_util::error::Explain;
use tempfile::TempPath;

use crate::error::CliError;

/// A failed call to the operating system.
#[derive(Debug, thiserror::Error)]
pub enum SysError {
    /// The async runtime could not be started.
    #[error("failed to start the async runtime: {0}")]
    Runtime(std::io::Error),
    /// A directory could not be created.
    #[error("failed to create directory {}: {}", .0.display(), .1)]
    CreateDir(PathBuf, std::io::Error),
    /// A file could not be written.
    #[error("failed to write {}: {}", .0.display(), .1)]
    Write(PathBuf, std::io::Error),
    /// No random bytes were available.
    #[error(transparent)]
    Random(#[from] RandomError),
}

impl Explain for SysError {}

impl From<SysError> for CliError {
    fn from(error: SysError) -> Self {
        Self::other(error)
    }
}

/// How long a thread for blocking calls may be idle.
///
/// Tokio wakes these threads in turn. With its default of 10 seconds, a light load keeps every thread of an earlier burst
/// alive, and each holds about 2 MiB of the allocator's pages.
const THREAD_KEEP_ALIVE: std::time::Duration = std::time::Duration::from_millis(100);

/// Builds the multi-threaded runtime for the services.
pub fn runtime() -> Result<tokio::runtime::Runtime, SysError> {
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("argosy")
        .thread_keep_alive(THREAD_KEEP_ALIVE)
        .build()
        .map_err(SysError::Runtime)
}

/// Creates a directory and any missing parents with mode 0700. On Windows, they inherit the permissions of their parent.
pub fn create_private_dir(path: &Path) -> Result<(), SysError> {
    let mut builder = std::fs::DirBuilder::new();
    #[cfg(unix)]
    builder.mode(0o700);
    builder
        .recursive(true)
        .create(path)
        .map_err(|error| SysError::CreateDir(path.to_owned(), error))
}

/// A file that is written under a temporary name, and removed on drop unless it was committed.
pub struct AtomicFile {
    /// The temporary file, open for reading and writing.
    pub file: File,
    temp_path: TempPath,
    path: PathBuf,
}

impl AtomicFile {
    /// Creates the temporary file next to `path`.
    ///
    /// Its name is random. With a predictable name, an existing file of another user could be overwritten, or that user
    /// could read the content. On Windows, the file inherits the permissions of its directory instead of `mode`.
    #[cfg_attr(not(unix), expect(unused_variables))]
    pub fn create(path: &Path, mode: u32) -> Result<Self, SysError> {
        let mut options = File::options();
        #[cfg(unix)]
        options.mode(mode);
        options.read(true).write(true).create_new(true);

        let created = tempfile::Builder::new()
            .prefix(".argosy-")
            .suffix(".new")
            .make_in(parent_dir(path), |temp_path| options.open(temp_path));
        let created = created.map_err(|error| SysError::Write(path.to_owned(), error))?;

        let (file, temp_path) = created.into_parts();
        Ok(Self {
            file,
            temp_path,
            path: path.to_owned(),
        })
    }

    /// Appends `bytes`.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), SysError> {
        self.file
            .write_all(bytes)
            .map_err(|error| SysError::Write(self.path.clone(), error))
    }

    /// Syncs the file, renames it to its final name, then syncs the directory.
    pub fn commit(self) -> Result<(), SysError> {
        self.file
            .sync_all()
            .and_then(|()| self.temp_path.persist(&self.path).map_err(|failed| failed.error))
            .and_then(|()| sync_dir(parent_dir(&self.path)))
            .map_err(|error| SysError::Write(self.path.clone(), error))
    }
}

/// Windows cannot sync a directory.
fn sync_dir(dir: &Path) -> std::io::Result<()> {
    if cfg!(unix) {
        File::open(dir)?.sync_all()
    } else {
        Ok(())
    }
}

fn parent_dir(path: &Path) -> &Path {
    // The parent of a bare file name is empty, which means the current directory.
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    dir.unwrap_or(Path::new("."))
}

/// Writes a file atomically and durably.
pub fn write_file(path: &Path, content: &[u8], mode: u32) -> Result<(), SysError> {
    let mut file = AtomicFile::create(path, mode)?;
    file.write(content)?;
    file.commit()
}

/// Generates a random request ID, in hexadecimal.
pub fn new_request_id() -> Result<String, SysError> {
    Ok(hex::encode(random::<16>()?))
}
