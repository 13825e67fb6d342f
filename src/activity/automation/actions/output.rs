//! The folder in which a handler writes local files.
//!
//! It is `HANDLER` in the node's output directory, and the files in it have fixed names. No path comes from a
//! handler's spec, and no two handlers share a file.

use std::fs::{DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::fs::{Mode, OFlags};
use tokio::sync::{Mutex, oneshot};

use super::{ActionContext, ActionError};

/// Name of the default output directory in the data directory, and the only place there that handlers may write to.
pub const DEFAULT_OUTPUT_DIR: &str = "output";

/// Time that a writer waits for the lock on a folder.
const MAX_LOCK_WAIT: Duration = Duration::from_secs(5);
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// The location of a handler's folder.
#[derive(Clone)]
pub(super) struct OutputFolder {
    data_dir: PathBuf,
    output_dir: PathBuf,
    handler: String,
}

/// A handler's folder, to which nobody else writes until this is dropped.
pub(super) struct LockedFolder {
    pub(super) handle: File,
    /// Contains no symbolic link.
    pub(super) path: PathBuf,
}

impl OutputFolder {
    pub(super) fn new(context: &ActionContext) -> Self {
        Self {
            data_dir: context.local.data_dir.clone(),
            output_dir: context.local.output_dir.clone(),
            handler: context.handler.to_string(),
        }
    }

    /// Creates the folder if needed, and locks it against a test of the handler and against other nodes. Blocks.
    pub(super) fn lock(&self) -> io::Result<LockedFolder> {
        create_folder(&self.output_dir)?;
        let root = self.output_dir.canonicalize()?;
        let data_dir = self.data_dir.canonicalize()?;
        if data_dir.starts_with(&root)
            || root.starts_with(&data_dir) && !root.starts_with(data_dir.join(DEFAULT_OUTPUT_DIR))
        {
            let message = "`output_dir` in argosy.toml overlaps the data directory; choose another directory";
            return Err(io::Error::other(message));
        }
        let path = root.join(&self.handler);
        create_folder(&path)?;
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let handle = File::from(rustix::fs::open(&path, flags, Mode::empty())?);
        let deadline = Instant::now() + MAX_LOCK_WAIT;
        loop {
            match handle.try_lock() {
                Ok(()) => return Ok(LockedFolder { handle, path }),
                Err(TryLockError::WouldBlock) if Instant::now() < deadline => std::thread::sleep(LOCK_RETRY_INTERVAL),
                Err(error) => return Err(io::Error::other(error)),
            }
        }
    }

    /// Describes a failure to write in this folder.
    pub(super) fn error(&self, error: impl std::fmt::Display) -> ActionError {
        let path = self.output_dir.join(&self.handler);
        ActionError::temporary(format_args!("cannot write in {}: {error}", path.display()))
    }
}

impl LockedFolder {
    /// Opens or creates a regular file for reading and appending, without following a symbolic link.
    pub(super) fn open(&self, name: &str) -> io::Result<File> {
        let flags = OFlags::RDWR | OFlags::APPEND | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::openat(&self.handle, name, flags, Mode::from(0o640))?);
        if !file.metadata()?.is_file() {
            return Err(io::Error::other(format!("{name} is not a regular file")));
        }
        Ok(file)
    }
}

fn create_folder(path: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o750).create(path) {
        Ok(()) => File::open(path.join(".."))?.sync_all(),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
    }
}

/// Runs `write` on a thread of its own, and waits for at most `timeout`.
///
/// The thread holds `writer`, so a write that hangs occupies one thread however often it is retried. Unlike a blocking
/// task, it does not delay the shutdown of the runtime.
pub(super) async fn write_blocking(
    writer: &Arc<Mutex<()>>,
    timeout: Duration,
    write: impl FnOnce() -> io::Result<()> + Send + 'static,
) -> io::Result<()> {
    let attempt = async {
        let guard = writer.clone().lock_owned().await;
        let (sender, result) = oneshot::channel();
        std::thread::Builder::new()
            .name("event-output".to_owned())
            .spawn(move || {
                let _ = sender.send(write());
                drop(guard);
            })?;
        result.await.map_err(io::Error::other)?
    };
    let result = tokio::time::timeout(timeout, attempt).await;
    result.unwrap_or(Err(io::ErrorKind::TimedOut.into()))
}
