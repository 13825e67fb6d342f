//! Connects the delivery protocol to storages.

mod aside;
mod copies;
mod destination;
pub mod identity;
mod loops;
mod obstacle;
mod partners;
mod source;
mod stored;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use argosy_delivery::{Fault, FaultKind};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_storage::Restriction;
use argosy_storage::encrypted::{Cipher, EncryptedBackend};
use argosy_storage::names::random_bits;
use argosy_util::crypto::sha256;
use argosy_vfs::{Endpoint, FileVersion, VfsError};
use aws_lc_rs::hmac;
use parking_lot::Mutex;

pub use self::aside::{Watch, WatchedFile};
pub(crate) use self::aside::{is_aside, watch_of};
use self::copies::Downloads;
pub use self::copies::{CopyPlace, Salvaged, SharedPlace, SourceCopies, copy_name};
pub use self::destination::{Destination, Handle};
use self::loops::OutputPlaces;
pub(crate) use self::obstacle::{Obstacle, OpenFile, check_storage};
pub use self::partners::PartnerCheck;
pub use self::source::{Disposal, SourcePath};
pub(crate) use self::stored::StoredFile;
use crate::copy::Throttle;
use crate::tenants::{RESERVED_DISK_BYTES, TransferTenant};

/// Maximum number of folders that a run remembers having created or checked.
const MAX_KNOWN_FOLDERS: usize = 1024;
/// Maximum number of names that are tried for one file.
pub const MAX_NAME_ATTEMPTS: u32 = 8;
/// Length of the part of an ID that follows the tag: the fencing token and a random number, in hexadecimal.
const ID_DIGITS: usize = 12 + 16;

/// What the sources and destinations of one run of a transfer share.
pub struct EndpointContext {
    /// Starts every ID of this transfer.
    tag: String,
    token: u64,
    /// Authenticates the names of files that are set aside.
    aside_key: OnceLock<hmac::Key>,
    spool_dir: PathBuf,
    downloads: Downloads,
    tenant: Mutex<Option<Arc<TransferTenant>>>,
    pub(crate) throttle: Throttle,
    /// Encrypts the copies on the node's disk, if the transfer has an encrypted storage.
    encryption: Mutex<Option<EncryptedBackend>>,
    /// The temporary objects that this run has written a part of.
    resumable: Mutex<HashSet<String>>,
    /// The final names that `overwrite: rename` has chosen or that are being written directly, and that are not published yet.
    /// The value identifies the owner by its [`Handle::temporary`].
    reserved: Mutex<HashMap<(Name, VirtualPath), Option<String>>>,
    /// The folders that this run has tried to create, and to which no upload has failed since.
    created_folders: Mutex<HashSet<(Name, VirtualPath)>>,
    outputs: Mutex<OutputPlaces>,
    aside_listing: tokio::sync::Mutex<Option<source::AsideListing>>,
}

impl EndpointContext {
    /// Creates the context of the run with the fencing token `token`. `scope` distinguishes the transfer from all others
    /// that use the same folders, including those of other clusters. The only copy of a file stays in
    /// `undelivered_dir` until it is on a shared storage or is delivered, even if the run ends first.
    pub fn new(scope: &str, token: u64, spool_dir: PathBuf, undelivered_dir: PathBuf) -> Self {
        Self {
            tag: short_digest(scope),
            token,
            aside_key: OnceLock::new(),
            outputs: Mutex::default(),
            spool_dir,
            downloads: Downloads::new(undelivered_dir),
            tenant: Mutex::default(),
            throttle: Throttle::default(),
            encryption: Mutex::default(),
            resumable: Mutex::default(),
            reserved: Mutex::default(),
            created_folders: Mutex::default(),
            aside_listing: tokio::sync::Mutex::default(),
        }
    }

    /// Limits all copies together to `rate` bytes per second, including those in progress.
    pub fn set_bandwidth(&self, rate: Option<u64>) {
        self.throttle.set_rate(rate);
    }

    /// Sets the transfer's secret, without which a file that is set aside would not be recognized. Only the first call
    /// has an effect.
    pub fn set_secret(&self, secret: &[u8]) {
        let _ = self.aside_key.set(hmac::Key::new(hmac::HMAC_SHA256, secret));
    }

    /// Sets the storage whose keys encrypt the copies on the node's disk.
    pub fn set_encryption(&self, encryption: Option<EncryptedBackend>) {
        *self.encryption.lock() = encryption;
    }

    /// Sets the tenant whose limits apply to the copies.
    pub(crate) fn set_tenant(&self, tenant: Option<Arc<TransferTenant>>) {
        *self.tenant.lock() = tenant;
    }

    /// Returns the free space on the node's disk that is reserved for other transfers.
    pub(crate) fn reserved_disk_bytes(&self) -> u64 {
        if self.tenant.lock().is_some() {
            RESERVED_DISK_BYTES
        } else {
            0
        }
    }

    /// Returns the cipher of a new copy on the node's disk, if it needs one.
    pub(crate) async fn new_cipher(&self) -> Result<Option<Arc<Cipher>>, Fault> {
        let Some(encryption) = self.encryption.lock().clone() else {
            return Ok(None);
        };
        let cipher = encryption.new_cipher().await;
        cipher.map(Some).map_err(|error| Fault::new(FaultKind::Outage, error))
    }

    /// Returns the cipher of the copy with this header, unless the transfer does not have its key.
    async fn cipher(&self, header: &[u8]) -> Result<Option<Arc<Cipher>>, Fault> {
        let Some(encryption) = self.encryption.lock().clone() else {
            return Ok(None);
        };
        let cipher = encryption.cipher(header).await;
        cipher
            .map(Result::ok)
            .map_err(|error| Fault::new(FaultKind::Outage, error))
    }

    /// Returns an ID that has never been used.
    pub(crate) fn new_id(&self) -> Result<String, Fault> {
        let random = || random_bits().map_err(|error| Fault::new(FaultKind::Outage, error));
        let token = self.token.min((1 << 48) - 1);
        Ok(format!("{}{token:012x}{:08x}{:08x}", self.tag, random()?, random()?))
    }

    /// Returns whether `name` contains an ID of an earlier run.
    fn is_from_earlier_run(&self, name: &str) -> bool {
        let token = name.split_once(&self.tag).and_then(|(_, id)| id.get(..12));
        token.is_some_and(|token| u64::from_str_radix(token, 16).is_ok_and(|token| token < self.token))
    }

    pub(crate) fn spool_dir(&self) -> &Path {
        &self.spool_dir
    }
}

fn short_digest(text: &str) -> String {
    hex::encode(&sha256(text.as_bytes())[..6])
}

/// Returns the form in which the delivery protocol stores a version.
pub fn encode_version(version: FileVersion) -> String {
    format!("{}:{}:{}", version.size, version.modified.0, version.identity)
}

/// Reverses [`encode_version`].
pub fn decode_version(text: &str) -> Option<FileVersion> {
    let mut parts = text.split(':');
    Some(FileVersion {
        size: parts.next()?.parse().ok()?,
        modified: UnixMillis(parts.next()?.parse().ok()?),
        identity: parts.next()?.parse().ok()?,
    })
}

/// Classifies an error of `endpoint`. The caller must not hold a connection to it.
pub async fn fault(endpoint: &Endpoint, error: VfsError) -> Fault {
    let mut message = obstacle::on_storage(endpoint, &error);
    if error == VfsError::InUse {
        return OpenFile::fault(message);
    }
    if let Some(obstacle) = Obstacle::find(endpoint, &error).await {
        return obstacle.into_fault(message);
    }

    let kind = match error {
        VfsError::Infected { .. } | VfsError::InvalidName(_) | VfsError::Limit(_) => FaultKind::Permanent,
        _ => FaultKind::Failed,
    };
    message.hint = match error {
        VfsError::Exists => Some("remove it, or change the destination's `overwrite`".to_owned()),
        VfsError::OutOfMount => Some("transfers do not follow symbolic links".to_owned()),
        VfsError::NotFolder if endpoint.is_remote() && endpoint.capabilities().lookups => {
            Some(Restriction::NoStat.hint().to_owned())
        }
        _ => message.hint,
    };
    Fault::new(kind, message)
}

/// Applies [`fault`] to the error of an operation.
pub(crate) trait OrFault<T: Send>: Future<Output = Result<T, VfsError>> + Send + Sized {
    fn or_fault(self, endpoint: &Endpoint) -> impl Future<Output = Result<T, Fault>> + Send {
        async move {
            let error = match self.await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            Err(fault(endpoint, error).await)
        }
    }
}

impl<T: Send, F: Future<Output = Result<T, VfsError>> + Send> OrFault<T> for F {}

/// Returns another name for a file whose name is taken: `report.pdf` becomes `report-1.pdf`. After a few attempts the
/// number is random, so that a name that is used daily does not take ever more lookups.
pub fn numbered(path: &VirtualPath, attempt: u32) -> Result<VirtualPath, Fault> {
    let number = match attempt {
        0 => return Ok(path.clone()),
        1..=3 => attempt,
        _ => random_bits().map_err(|error| Fault::new(FaultKind::Outage, error))?,
    };
    let name = path.file_name().unwrap_or_default();
    let dot = name.iter().rposition(|byte| *byte == b'.').filter(|dot| *dot > 0);
    let (stem, extension) = name.split_at(dot.unwrap_or(name.len()));
    let name = [stem, format!("-{number}").as_bytes(), extension].concat();
    let numbered = path.parent().unwrap_or_default().join(&name);
    numbered.map_err(|error| Fault::new(FaultKind::Permanent, format!("failed to number the name: {error}")))
}

fn no_free_name() -> Fault {
    Fault::new(FaultKind::Failed, "every name that was tried for the file is taken")
}
