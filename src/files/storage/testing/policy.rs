//! A policy that refuses the checks that a test selects.

use std::sync::Arc;

use argosy_model::catalog::{Object, Operation, Storage};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::error::Message;
use parking_lot::Mutex;

use crate::{FileType, Location, Monitor, MountedPath, Observation, Policy, StorageError};

/// The source code of the traits, from which the conformance table learns their methods.
pub const INTERFACE_SOURCES: [&str; 4] = [
    include_str!("../backend.rs"),
    include_str!("../file.rs"),
    include_str!("../request.rs"),
    include_str!("../transfer.rs"),
];

/// A question that a backend asks its [`Policy`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "see `method`")]
pub enum Check {
    Active,
    Permission(Operation),
    TokenScope,
    Stat,
    Move,
    Filters,
    Mounted,
    Size,
    NotMount,
    Locate,
}

impl Check {
    /// Returns the method of [`Policy`] that answers it.
    pub fn method(self) -> &'static str {
        match self {
            Self::Active => "check_active",
            Self::Permission(_) | Self::TokenScope => "authorize",
            Self::Stat => "authorize_stat",
            Self::Move => "authorize_move",
            Self::Filters => "check_file_filters",
            Self::Mounted => "check_mounted",
            Self::Size => "check_upload_size",
            Self::NotMount => "leads_to_mount",
            Self::Locate => "locate",
        }
    }
}

impl From<Operation> for Check {
    fn from(operation: Operation) -> Self {
        Self::Permission(operation)
    }
}

type Refusal = Box<dyn Fn(Check, Option<&VirtualPath>) -> bool + Send>;

/// The policy of a caller that has a whole storage mounted at its root. As a [`Monitor`], it ignores everything.
pub struct TestPolicy {
    storage: Arc<Object<Storage>>,
    refuses: Mutex<Refusal>,
}

impl TestPolicy {
    /// Creates a policy that refuses nothing yet.
    pub fn allow_all(storage: &Arc<Object<Storage>>) -> Arc<Self> {
        Arc::new(Self {
            storage: storage.clone(),
            refuses: Mutex::new(Box::new(|_, _| false)),
        })
    }

    /// From now on, refuses exactly the checks for which `refuses` holds. It gets the path, if the check has one.
    pub fn refuse(&self, refuses: impl Fn(Check, Option<&VirtualPath>) -> bool + Send + 'static) {
        *self.refuses.lock() = Box::new(refuses);
    }

    /// From now on, denies exactly these operations.
    pub fn deny(&self, operations: &[Operation]) {
        let denied: Vec<_> = operations.iter().copied().map(Check::from).collect();
        self.refuse(move |check, _| denied.contains(&check));
    }

    /// Maps `path` to the storage.
    pub fn mounted(&self, path: VirtualPath) -> MountedPath {
        MountedPath {
            path,
            storage: self.storage.clone(),
            mount_point: VirtualPath::root(),
            folder: VirtualPath::root(),
        }
    }

    fn ask(&self, check: Check, path: Option<&VirtualPath>) -> Result<(), StorageError> {
        match check {
            _ if !self.refuses.lock()(check, path) => Ok(()),
            Check::Permission(operation) => Err(StorageError::Denied(operation)),
            _ => Err(StorageError::Forbidden(Message::new(format!("refused {check:?}")))),
        }
    }
}

impl Policy for TestPolicy {
    fn check_active(&self) -> Result<(), StorageError> {
        self.ask(Check::Active, None)
    }

    fn authorize(&self, operation: Operation, path: &VirtualPath) -> Result<(), StorageError> {
        self.ask(Check::TokenScope, Some(path))
            .or(Err(StorageError::OutOfTokenScope(operation)))?;
        self.ask(operation.into(), Some(path))
    }

    fn authorize_stat(&self, path: &VirtualPath) -> Result<(), StorageError> {
        self.ask(Check::Stat, Some(path))
    }

    fn authorize_move(&self, _: FileType, _: &Location, _: &Location) -> Result<(), StorageError> {
        self.ask(Check::Move, None)
    }

    fn check_file_filters(&self, path: &VirtualPath) -> Result<(), StorageError> {
        self.ask(Check::Filters, Some(path))
    }

    fn check_mounted(&self, mounted: &MountedPath, _: Operation) -> Result<(), StorageError> {
        self.ask(Check::Mounted, Some(&mounted.path))
    }

    fn check_upload_size(&self, size: u64) -> Result<(), StorageError> {
        self.ask(Check::Size, None)
            .or_else(|error| if size == 0 { Ok(()) } else { Err(error) })
    }

    fn leads_to_mount(&self, path: &VirtualPath) -> Result<bool, StorageError> {
        Ok(path.is_root() || self.ask(Check::NotMount, Some(path)).is_err())
    }

    fn locate(&self, path: &VirtualPath) -> Result<Option<MountedPath>, StorageError> {
        Ok(self
            .ask(Check::Locate, Some(path))
            .ok()
            .map(|()| self.mounted(path.clone())))
    }

    fn hashes_uploads(&self) -> bool {
        true
    }
}

impl Monitor for TestPolicy {
    fn observe(&self, _storage: &Name, _observation: Observation<'_>) {}
}
