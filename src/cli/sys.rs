//! Operating system services that several commands use: files, randomness and the async runtime.

use std::future::Future;
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::pin::Pin;

use argosy_cluster::{NodeId, PeerService, RequestId};
use bytes::Bytes;
use zeroize::Zeroizing;

use super::error::CliError;

/// A failed call to the operating system.
#[derive(Debug, thiserror::Error)]
pub enum SysError {
    /// The async runtime could not be started.
    #[error("no runtime could be started: {0}")]
    Runtime(std::io::Error),
    /// A folder could not be created.
    #[error("the folder {} cannot be made: {}", .0.display(), .1)]
    CreateFolder(PathBuf, std::io::Error),
    /// A file could not be written.
    #[error("{} cannot be written: {}", .0.display(), .1)]
    Write(PathBuf, std::io::Error),
    /// No random bytes were available.
    #[error("the system's random number generator failed")]
    Random,
}

impl From<SysError> for CliError {
    fn from(error: SysError) -> Self {
        Self::other(error)
    }
}

/// Answers no peer; for a cluster that runs only for one change.
pub struct NoPeers;

impl PeerService for NoPeers {
    fn call<'a>(
        &'a self,
        _from: NodeId,
        route: &'a str,
        _request: Bytes,
    ) -> Pin<Box<dyn Future<Output = Result<Bytes, argosy_cluster::PeerServiceError>> + Send + 'a>> {
        Box::pin(async move { Err(format!("`{route}` is not answered while the node is being made").into()) })
    }
}

/// A runtime for the services.
pub fn runtime() -> Result<tokio::runtime::Runtime, SysError> {
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("argosy")
        .build()
        .map_err(SysError::Runtime)
}

/// Makes a folder that only its owner can enter, with what is missing above it.
pub fn make_private_folder(path: &Path) -> Result<(), SysError> {
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(|error| SysError::CreateFolder(path.to_owned(), error))
}

/// Writes a file whole: a new file beside it, synced, renamed over it, the folder synced. The new file has a name that
/// nobody can foresee: one that is there already would be somebody else's, to be lost or to be read by him.
pub fn write_file(path: &Path, content: &[u8], mode: u32) -> Result<(), SysError> {
    let fail = |error: std::io::Error| SysError::Write(path.to_owned(), error);
    // Of a bare name the folder is empty, and means this one.
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    let folder = folder.unwrap_or(Path::new("."));
    let staged = folder.join(format!(".argosy-{}.new", new_request_id()?));
    let written = std::fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(&staged)
        .and_then(|mut file| file.write_all(content).and_then(|()| file.sync_all()))
        .and_then(|()| std::fs::rename(&staged, path));
    if let Err(error) = written {
        let _ = std::fs::remove_file(&staged);
        return Err(fail(error));
    }
    std::fs::File::open(folder)
        .and_then(|folder| folder.sync_all())
        .map_err(fail)
}

/// A fresh request id.
pub fn new_request_id() -> Result<RequestId, SysError> {
    random().map(RequestId)
}

/// Returns `N` bytes from the system's random number generator.
pub fn random<const N: usize>() -> Result<[u8; N], SysError> {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|_| SysError::Random)?;
    Ok(bytes)
}

/// A password for people to copy: 20 letters and digits, about 100 random bits.
pub fn new_password() -> Result<Zeroizing<String>, SysError> {
    const LETTERS: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
    let bytes = Zeroizing::new(random::<20>()?);
    Ok(Zeroizing::new(
        bytes
            .iter()
            .map(|byte| char::from(LETTERS[usize::from(byte % 32)]))
            .collect(),
    ))
}
