//! What a storage can do, as far as that follows from its type and its settings.

use super::{SftpStorage, SmbStorage, Storage, StorageBackend};

/// What code above the backends may rely on. It asks for these instead of the type of a storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StorageCapabilities {
    /// A file is renamed in one step.
    pub atomic_rename: bool,
    /// A file can be moved or deleted on the condition that it has a certain version.
    pub conditional_changes: bool,
    /// A file has an ID that survives a rename, and a change time that no client can set.
    pub file_ids: bool,
    /// The files are in a file system of the node, where other programs can open them.
    pub mounted: bool,
    /// A change reports exactly what it has replaced or removed, even if it races with another.
    pub exact_replacements: bool,
    /// What the listing of a folder tells.
    pub listings: Listings,
    /// A single file or folder can be looked up without a listing.
    pub lookups: bool,
    /// Starting to read a file costs no more than looking it up.
    pub cheap_open: bool,
    /// A file can be read more than once.
    pub repeatable_reads: bool,
    /// The content of a file has its reported size.
    pub exact_sizes: bool,
    /// A file keeps the modification time that a client sets.
    pub keeps_times: bool,
    /// An upload can be read before it is published.
    pub readable_uploads: bool,
    /// A file that is written under its final name appears at once, with its size so far.
    pub visible_uploads: bool,
    /// A transfer can continue a temporary object after an interruption.
    pub resumable_writes: bool,
    /// An upload to a missing folder fails before its content is sent.
    pub reports_missing_folders: bool,
    /// The most connections that a node opens, if an operation needs one.
    pub max_connections: Option<u32>,
}

/// What the listing of a folder tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listings {
    /// The same as a lookup of each file.
    Exact,
    /// Its times can differ from those of lookups.
    Coarse,
    /// There are no listings.
    None,
}

const FILE_SYSTEM: StorageCapabilities = StorageCapabilities {
    atomic_rename: true,
    conditional_changes: false,
    file_ids: true,
    mounted: true,
    exact_replacements: true,
    keeps_times: true,
    resumable_writes: true,
    ..OBJECT_STORE
};

const OBJECT_STORE: StorageCapabilities = StorageCapabilities {
    atomic_rename: false,
    conditional_changes: true,
    file_ids: false,
    mounted: false,
    exact_replacements: false,
    listings: Listings::Exact,
    lookups: true,
    cheap_open: false,
    repeatable_reads: true,
    exact_sizes: true,
    keeps_times: false,
    readable_uploads: true,
    visible_uploads: false,
    resumable_writes: false,
    reports_missing_folders: true,
    max_connections: None,
};

impl Storage {
    /// Returns whether the storage is a server that someone else manages, on which Argosy keeps no files of its own.
    pub fn is_remote(&self) -> bool {
        self.remote().is_some()
    }

    /// Returns what the storage can do.
    pub fn capabilities(&self) -> StorageCapabilities {
        match &self.backend {
            StorageBackend::Posix(_) => FILE_SYSTEM,
            StorageBackend::S3(_) | StorageBackend::Azure(_) | StorageBackend::Gcs(_) => OBJECT_STORE,
            StorageBackend::Sftp(SftpStorage { remote, .. }) | StorageBackend::Smb(SmbStorage { remote, .. }) => {
                StorageCapabilities {
                    cheap_open: true,
                    keeps_times: true,
                    visible_uploads: true,
                    resumable_writes: !remote.ignore_sizes,
                    ..of_server(remote)
                }
            }
            StorageBackend::Ftp(ftp) => {
                let server = of_server(&ftp.remote);
                let exact_sizes = server.exact_sizes && !ftp.ascii;
                StorageCapabilities {
                    listings: Listings::Coarse,
                    exact_sizes,
                    keeps_times: true,
                    readable_uploads: server.readable_uploads && exact_sizes,
                    visible_uploads: true,
                    resumable_writes: exact_sizes,
                    reports_missing_folders: false,
                    ..server
                }
            }
            StorageBackend::Webdav(http) => of_server(&http.remote),
            StorageBackend::Http(http) => StorageCapabilities {
                atomic_rename: false,
                listings: Listings::None,
                readable_uploads: false,
                ..of_server(&http.remote)
            },
        }
    }
}

/// Returns what a remote server can do over any protocol.
fn of_server(settings: &super::RemoteSettings) -> StorageCapabilities {
    StorageCapabilities {
        atomic_rename: settings.rename,
        conditional_changes: false,
        lookups: settings.stat,
        repeatable_reads: !settings.read_once,
        exact_sizes: !settings.ignore_sizes,
        readable_uploads: settings.rename && !settings.read_once && !settings.ignore_sizes,
        max_connections: Some(settings.max_connections),
        ..OBJECT_STORE
    }
}
