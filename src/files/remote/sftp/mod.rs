//! The SFTP client, for version 3 of the protocol with OpenSSH's extensions.
//!
//! Reading or writing a small file takes two round trips. Names and handles are raw bytes.

mod files;
mod login;
mod session;
#[cfg(test)]
mod tests;
mod wire;

use std::sync::Arc;

use argosy_model::catalog::SftpStorage;
use argosy_model::clock::UnixMillis;
use argosy_net::dial::Dialer;
use argosy_storage::FileType;
use argosy_util::task::dyn_async;
use parking_lot::Mutex;
use russh::keys::{Algorithm, PrivateKey};
use zeroize::Zeroizing;

pub(crate) use self::files::MAX_UNACKNOWLEDGED_BYTES;
use self::files::{OpenHandle, SftpListing, SftpReader, SftpWriter};
use self::session::Session;
use self::wire::{Request, attribute, kind, open};
use crate::client::{
    Client, Connector, Listing, Observer, Reader, RemoteAttributes, RemoteError, Step, WriteMode, Writer,
};
use crate::connect::within;

const LIMITS: &[u8] = b"limits@openssh.com";
const POSIX_RENAME: &[u8] = b"posix-rename@openssh.com";
const FSYNC: &[u8] = b"fsync@openssh.com";

/// The size of a read or write that every server accepts (section 3 of the draft).
const DEFAULT_DATA_BYTES: u32 = 32 * 1024;
/// Maximum size of a read or write, if the server announces its limits.
const MAX_DATA_BYTES: u64 = 255 * 1024;

/// Opens connections to an SFTP server.
pub struct SftpConnector {
    spec: Arc<SftpStorage>,
    dialer: Dialer,
    password: Option<Zeroizing<String>>,
    private_key: Option<Arc<PrivateKey>>,
    /// The type of the last host key that matched a pin, which the next connection prefers.
    trusted_key_type: Mutex<Option<Algorithm>>,
}

impl SftpConnector {
    /// Creates a connector. `password` and `private_key` are the unsealed secrets of `spec`.
    ///
    /// # Errors
    /// Returns [`RemoteError::Settings`] if the private key cannot be parsed.
    pub fn new(
        spec: &SftpStorage,
        dialer: Dialer,
        password: Option<Zeroizing<String>>,
        private_key: Option<Zeroizing<String>>,
    ) -> Result<Self, RemoteError> {
        let private_key = private_key
            .map(|text| russh::keys::decode_secret_key(&text, None))
            .transpose();
        let private_key =
            private_key.map_err(|_| RemoteError::Settings("`private_key` is not an unencrypted private key".into()))?;
        Ok(Self {
            spec: Arc::new(spec.clone()),
            dialer,
            password,
            private_key: private_key.map(Arc::new),
            trusted_key_type: Mutex::default(),
        })
    }
}

#[dyn_async]
impl Connector for SftpConnector {
    async fn verify(&self, observer: &Observer) -> Result<(), RemoteError> {
        let ssh = self.handshake(observer).await?;
        ssh.close().await;
        Ok(())
    }

    async fn connect(&self, observer: &Observer) -> Result<Box<dyn Client>, RemoteError> {
        let timeout = self.dialer.timeout;
        let mut ssh = self.handshake(observer).await?;
        let farewell = ssh.farewell.clone();
        let method = within(timeout, "the login", self.log_in(&mut ssh.handle)).await;
        let method = method.map_err(|error| farewell.explain(error))?;
        observer(Step::LoggedIn(method));
        let (session, extensions) = within(timeout, "the SFTP subsystem", Session::start(ssh, timeout))
            .await
            .map_err(|error| farewell.explain(error))?;
        let offers = |name: &[u8]| extensions.iter().any(|offered| offered == name);
        let mut client = SftpClient {
            session: Arc::new(session),
            read_bytes: DEFAULT_DATA_BYTES,
            write_bytes: DEFAULT_DATA_BYTES,
            posix_rename: offers(POSIX_RENAME),
            fsync: offers(FSYNC),
            stat: self.spec.remote.stat,
            read_once: self.spec.remote.read_once,
        };
        if offers(LIMITS)
            && let Err(error) = client.apply_limits().await
            && !client.is_usable()
        {
            return Err(error);
        }
        Ok(Box::new(client))
    }
}

struct SftpClient {
    session: Arc<Session>,
    read_bytes: u32,
    write_bytes: u32,
    posix_rename: bool,
    fsync: bool,
    /// Whether STAT and LSTAT may be sent without the caller asking for them.
    stat: bool,
    read_once: bool,
}

impl SftpClient {
    async fn apply_limits(&mut self) -> Result<(), RemoteError> {
        let mut limits = self.session.call(Request::new(kind::EXTENDED, LIMITS)).await?;
        let _packet = limits.u64()?;
        let read = limits.u64()?;
        let write = limits.u64()?;
        // Zero means that the server states no limit.
        let size = |limit: u64| {
            if limit == 0 {
                DEFAULT_DATA_BYTES
            } else {
                limit.min(MAX_DATA_BYTES) as u32
            }
        };
        self.read_bytes = size(read);
        self.write_bytes = size(write);
        Ok(())
    }

    async fn run(&self, request: Request) -> Result<(), RemoteError> {
        self.session.call(request).await.map(drop)
    }

    /// Returns the type of a path without following a link, or `None` if the server says that it does not exist.
    async fn file_type(&self, path: &[u8]) -> Result<Option<FileType>, RemoteError> {
        match self.session.call(Request::new(kind::LSTAT, path)).await {
            Ok(mut fields) => Ok(Some(fields.attributes(b"")?.file_type)),
            Err(RemoteError::NotFound) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Finds out whether creating `path` has failed because it exists, for which version 3 has no status code.
    async fn detect_existing<T>(&self, path: &[u8], result: Result<T, RemoteError>) -> Result<T, RemoteError> {
        let is_ambiguous = self.stat && matches!(result, Err(RemoteError::Failed(_)));
        if is_ambiguous && matches!(self.file_type(path).await, Ok(Some(_))) {
            return Err(RemoteError::Exists);
        }
        result
    }

    async fn plain_rename(&self, from: &[u8], to: &[u8]) -> Result<(), RemoteError> {
        let result = self.run(Request::new(kind::RENAME, from).string(to)).await;
        self.detect_existing(to, result).await
    }
}

#[dyn_async]
impl Client for SftpClient {
    fn is_usable(&self) -> bool {
        self.session.is_open()
    }

    async fn ping(&self) -> Result<(), RemoteError> {
        // An error status is a reply too.
        let result = self.run(Request::new(kind::REALPATH, b".")).await;
        if self.is_usable() { Ok(()) } else { result }
    }

    async fn stat(&self, path: &[u8]) -> Result<RemoteAttributes, RemoteError> {
        self.session.call(Request::new(kind::STAT, path)).await?.attributes(b"")
    }

    async fn list(&self, path: &[u8]) -> Result<Box<dyn Listing>, RemoteError> {
        let folder = OpenHandle::open(&self.session, Request::new(kind::OPENDIR, path), false).await?;
        Ok(Box::new(SftpListing::new(folder)))
    }

    async fn read(&self, path: &[u8], offset: u64) -> Result<Box<dyn Reader>, RemoteError> {
        // The size arrives in the same round trip as the handle, and saves one at the end of the file.
        let stat = (self.stat && !self.read_once).then(|| self.session.send(Request::new(kind::STAT, path)));
        let request = Request::new(kind::OPEN, path).u32(open::READ).u32(attribute::NONE);
        let file = OpenHandle::open(&self.session, request, self.read_once).await?;
        let mut size = None;
        if let Some(mut stat) = stat
            && let Ok(Some(mut fields)) = self.session.wait(&mut stat).await
        {
            size = fields.attributes(b"")?.size;
        }
        Ok(Box::new(SftpReader::new(
            file,
            offset,
            size,
            self.read_bytes,
            self.read_once,
        )))
    }

    async fn write(&self, path: &[u8], mode: WriteMode) -> Result<Box<dyn Writer>, RemoteError> {
        let (flags, offset) = match mode {
            WriteMode::Replace => (open::CREAT | open::TRUNC, 0),
            WriteMode::New => (open::CREAT | open::TRUNC | open::EXCL, 0),
            WriteMode::Resume(offset) => (0, offset),
        };
        let request = Request::new(kind::OPEN, path)
            .u32(open::WRITE | flags)
            .u32(attribute::NONE);
        let mut file = OpenHandle::open(&self.session, request, true).await;
        if mode == WriteMode::New {
            file = self.detect_existing(path, file).await;
        }
        Ok(Box::new(SftpWriter::new(file?, offset, self.write_bytes, self.fsync)))
    }

    async fn rename(&self, from: &[u8], to: &[u8], replace: bool) -> Result<(), RemoteError> {
        // RENAME must fail if the target exists (section 6.5), but many servers replace it.
        if !replace && self.stat && self.file_type(to).await?.is_some() {
            return Err(RemoteError::Exists);
        }
        if replace && self.posix_rename {
            match self
                .run(Request::new(kind::EXTENDED, POSIX_RENAME).string(from).string(to))
                .await
            {
                Err(RemoteError::Unsupported(_) | RemoteError::Denied(_)) => {}
                result => return result,
            }
        }
        self.plain_rename(from, to).await
    }

    async fn remove(&self, path: &[u8]) -> Result<(), RemoteError> {
        self.run(Request::new(kind::REMOVE, path)).await
    }

    async fn create_folder(&self, path: &[u8]) -> Result<(), RemoteError> {
        let result = self.run(Request::new(kind::MKDIR, path).u32(attribute::NONE)).await;
        self.detect_existing(path, result).await
    }

    async fn remove_folder(&self, path: &[u8]) -> Result<(), RemoteError> {
        self.run(Request::new(kind::RMDIR, path)).await
    }

    async fn set_times(&self, path: &[u8], accessed: UnixMillis, modified: UnixMillis) -> Result<(), RemoteError> {
        let seconds = |time: UnixMillis| (time.0 / 1000).clamp(0, u32::MAX.into()) as u32;
        let request = Request::new(kind::SETSTAT, path).u32(attribute::TIMES);
        self.run(request.u32(seconds(accessed)).u32(seconds(modified))).await
    }
}
