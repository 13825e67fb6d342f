//! The policy under which the layer calls the backend below it.

use std::sync::Arc;

use argosy_model::catalog::{Object, Operation, Storage};
use argosy_model::path::VirtualPath;
use argosy_util::error::Explain;
use parking_lot::Mutex;

use super::format::{KeyId, plain_size};
use crate::names::KEYS_FOLDER;
use crate::{Caller, FileType, Location, MountedPath, Policy, Request, StorageError, TrustedPolicy};

/// How the layer's access to a stored file differs from its caller's.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Same,
    /// The file is opened to append to it, for which `Append` is enough.
    Append,
    /// The layer reads for its own purposes, or replaces a file with the same content.
    Unrestricted,
}

/// The policy of a caller, in terms of stored files.
pub(super) struct StoredPolicy {
    caller: Arc<dyn Policy>,
    pub(super) access: Mutex<Access>,
}

impl StoredPolicy {
    /// Returns the request for the backend below, and its policy.
    pub(super) fn apply(request: &Request, access: Access) -> (Request, Arc<Self>) {
        let policy = Arc::new(Self {
            caller: request.caller.policy.clone(),
            access: Mutex::new(access),
        });
        let mut request = request.clone();
        request.caller.policy = policy.clone();
        if access == Access::Unrestricted {
            request.caller.client = None;
        }
        (request, policy)
    }
}

impl Policy for StoredPolicy {
    fn check_active(&self) -> Result<(), StorageError> {
        self.caller.check_active()
    }

    fn authorize(&self, operation: Operation, path: &VirtualPath) -> Result<(), StorageError> {
        let access = *self.access.lock();
        match (access, operation) {
            (Access::Unrestricted, _) => Ok(()),
            (Access::Append, Operation::Overwrite) => self.caller.authorize(Operation::Append, path),
            _ => self.caller.authorize(operation, path),
        }
    }

    fn authorize_stat(&self, path: &VirtualPath) -> Result<(), StorageError> {
        if *self.access.lock() == Access::Unrestricted {
            return Ok(());
        }
        self.caller.authorize_stat(path)
    }

    fn authorize_move(&self, file_type: FileType, from: &Location, to: &Location) -> Result<(), StorageError> {
        self.caller.authorize_move(file_type, from, to)
    }

    fn check_file_filters(&self, path: &VirtualPath) -> Result<(), StorageError> {
        if *self.access.lock() == Access::Unrestricted {
            return Ok(());
        }
        self.caller.check_file_filters(path)
    }

    fn check_mounted(&self, mounted: &MountedPath, operation: Operation) -> Result<(), StorageError> {
        self.caller.check_mounted(mounted, operation)
    }

    fn check_upload_size(&self, size: u64) -> Result<(), StorageError> {
        self.caller.check_upload_size(plain_size(size))
    }

    fn leads_to_mount(&self, path: &VirtualPath) -> Result<bool, StorageError> {
        self.caller.leads_to_mount(path)
    }

    fn locate(&self, path: &VirtualPath) -> Result<Option<MountedPath>, StorageError> {
        self.caller.locate(path)
    }

    fn hashes_uploads(&self) -> bool {
        false
    }
}

/// Returns the path of the marker of a key.
pub fn marker_path(id: KeyId) -> Result<VirtualPath, StorageError> {
    VirtualPath::parse(format!("/{KEYS_FOLDER}/{id}").as_bytes())
        .map_err(|error| StorageError::InvalidName(error.explain()))
}

/// Returns the request with which the layer looks up the marker of a key.
pub(super) fn marker_request(storage: &Arc<Object<Storage>>, id: KeyId) -> Result<Request, StorageError> {
    let mounted = MountedPath {
        path: marker_path(id)?,
        storage: storage.clone(),
        mount_point: VirtualPath::root(),
        folder: VirtualPath::root(),
    };
    let caller = Caller {
        archiver: None,
        owner: "/system".into(),
        client: None,
        policy: Arc::new(TrustedPolicy {
            mounted: mounted.clone(),
            follows_links: false,
            replaces: false,
        }),
    };
    Ok(Request { mounted, caller })
}
