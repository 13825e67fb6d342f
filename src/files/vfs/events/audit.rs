//! Records file operations in the journal.
//!
//! A change completes and is recorded even if the client disconnects before the response.

use argosy_events::{EventOutcome, FileDetails, FileOperation, FileVerb, ReasonCode, Stage};
use argosy_model::catalog::{AuditFailurePolicy, View};
use argosy_model::path::VirtualPath;
use argosy_storage::Location;
use argosy_util::error::Message;

use crate::context::OpContext;
use crate::task::finish_on_drop;
use crate::{Inner, VfsError};

/// Returns the outcome with which an event reports `error`.
pub fn failed_outcome(error: &VfsError) -> EventOutcome {
    EventOutcome::Failed(reason_code(error), error.to_string())
}

/// Returns the reason code of a failed operation.
fn reason_code(error: &VfsError) -> ReasonCode {
    match error {
        VfsError::Denied(_)
        | VfsError::OutOfTokenScope(_)
        | VfsError::Forbidden(_)
        | VfsError::OutOfMount
        | VfsError::Filtered(_)
        | VfsError::Revoked(_) => ReasonCode::Permission,
        VfsError::Limit(_) => ReasonCode::Limit,
        VfsError::Busy(_) => ReasonCode::Busy,
        VfsError::QuotaExceeded(_) => ReasonCode::Quota,
        VfsError::Infected { .. } => ReasonCode::Infected,
        VfsError::NotScanned(_) => ReasonCode::NotScanned,
        VfsError::NotFound => ReasonCode::NotFound,
        VfsError::Exists | VfsError::NotEmpty | VfsError::InUse | VfsError::TakenOver | VfsError::Interrupted(_) => {
            ReasonCode::Conflict
        }
        VfsError::IsFolder
        | VfsError::NotFolder
        | VfsError::Unsupported(_)
        | VfsError::CrossesStorages
        | VfsError::InvalidName(_) => ReasonCode::Invalid,
        VfsError::Stale(_) => ReasonCode::Stale,
        VfsError::Unaudited(_) => ReasonCode::JournalFailed,
        VfsError::Full => ReasonCode::StorageFull,
        VfsError::StorageDenied(_) => ReasonCode::StorageDenied,
        VfsError::Io(_) | VfsError::Undecryptable(_) => ReasonCode::StorageError,
    }
}

impl Inner {
    /// Fails if the journal cannot be written and `audit.on_failure` is `refuse`.
    pub(crate) fn check_journal(&self, view: &View) -> Result<(), VfsError> {
        match view.audit_settings().on_failure {
            AuditFailurePolicy::Refuse if self.journal.failure().is_some() => {
                Err(VfsError::Unaudited("file operations are refused until it can"))
            }
            _ => Ok(()),
        }
    }

    /// Delays the acknowledgment of a successful change until its event survives the end of the process or, if
    /// `audit.on_failure` is `refuse`, a power failure.
    pub(crate) async fn acknowledge<T>(&self, result: Result<T, VfsError>) -> Result<T, VfsError> {
        let value = result?;
        let policy = (self.view)().audit_settings().on_failure;
        let stage = match policy {
            AuditFailurePolicy::Continue => Stage::Written,
            AuditFailurePolicy::Refuse => Stage::Synced,
        };
        match (self.journal.wait_until(stage).await, policy) {
            (Err(_), AuditFailurePolicy::Refuse) => Err(VfsError::Unaudited("the change was made but is not recorded")),
            _ => Ok(value),
        }
    }
}

impl OpContext {
    /// Waits until the account may cause another event.
    pub(crate) async fn admit(&self) -> Result<(), VfsError> {
        let admitted = self
            .inner
            .journal
            .admit(self.session.account_id(), self.session.is_visitor())
            .await;
        admitted.map_err(|error| VfsError::Busy(Message::hinted(error.to_string(), "try again later")))
    }

    /// Runs a change that records its own event, and acknowledges it.
    pub(crate) async fn change<T: Send + 'static>(
        &self,
        change: impl Future<Output = Result<T, VfsError>> + Send + 'static,
    ) -> Result<T, VfsError> {
        self.admit().await?;
        self.inner.acknowledge(finish_on_drop(change).await).await
    }

    /// Runs a change to `path`, records it with `verb` and acknowledges it.
    pub(crate) async fn change_path<F: Future<Output = Result<(), VfsError>> + Send + 'static>(
        &self,
        verb: FileVerb,
        path: &VirtualPath,
        change: impl FnOnce(Self, VirtualPath) -> F,
    ) -> Result<(), VfsError> {
        let context = self.clone();
        let change = change(self.clone(), path.clone());
        let path = path.clone();
        self.change(async move {
            let context = if verb == FileVerb::AttributesSet {
                context.about(&path).await
            } else {
                context
            };
            context.record_result(verb, &path, None, change.await)
        })
        .await
    }

    /// Records an operation that transfers no data and passes its result through.
    pub(crate) fn record_result<T>(
        &self,
        verb: FileVerb,
        path: &VirtualPath,
        target: Option<&VirtualPath>,
        result: Result<T, VfsError>,
    ) -> Result<T, VfsError> {
        self.record(verb, path, target, result.as_ref().err());
        result
    }

    /// Records an operation that has just finished.
    pub(crate) fn record(
        &self,
        verb: FileVerb,
        path: &VirtualPath,
        target: Option<&VirtualPath>,
        error: Option<&VfsError>,
    ) {
        self.emit(self.describe(verb, path, target, error));
    }

    /// Returns the event for an operation on paths, which it locates by the account's current mounts.
    pub(crate) fn describe(
        &self,
        verb: FileVerb,
        path: &VirtualPath,
        target: Option<&VirtualPath>,
        error: Option<&VfsError>,
    ) -> FileOperation {
        let locate = |path: &VirtualPath| self.storage_location(path).map(|stored| (stored.storage, stored.path));
        let mut event = self.new_event(verb, path, error);
        event.target = target.cloned();
        let details = &mut *event.details;
        (details.storage, details.storage_path) = locate(path).unzip();
        (details.target_storage, details.target_storage_path) = target.and_then(locate).unzip();
        event
    }

    /// Returns the event for an operation on a file whose location is known.
    pub(crate) fn describe_resolved(
        &self,
        verb: FileVerb,
        Location {
            mounted,
            path: resolved,
        }: &Location,
        error: Option<&VfsError>,
    ) -> FileOperation {
        let mut event = self.new_event(verb, &mounted.path, error);
        event.details.storage = Some(mounted.storage.name.clone());
        event.details.storage_path = mounted.storage_path(resolved);
        event
    }

    fn new_event(&self, verb: FileVerb, path: &VirtualPath, error: Option<&VfsError>) -> FileOperation {
        let groups = self.session.group_names(&(self.inner.view)());
        let interrupted = |reason: &str| EventOutcome::Failed(ReasonCode::Interrupted, reason.to_owned());

        FileOperation {
            verb,
            account: self.session.account().clone(),
            peer: self.peer,
            service: self.session.service.clone(),
            protocol: self.protocol,
            session: self.session.id,
            path: path.clone(),
            target: None,
            bytes: 0,
            duration_us: u64::try_from(self.age().as_micros()).unwrap_or(u64::MAX),
            outcome: match (error, verb) {
                (Some(error), _) => failed_outcome(error),
                (None, FileVerb::UploadAborted) => {
                    interrupted("the upload ended before the client completed and closed the file")
                }
                (None, FileVerb::DownloadAborted) => interrupted("the download ended before the end of the file"),
                (None, _) => EventOutcome::Success,
            },
            details: Box::new(FileDetails {
                gateway: self.session.gateway.clone(),
                tracking: self.tracking.clone(),
                provider: self.session.provider().cloned(),
                share: self.session.principal.credential.share().cloned(),
                groups,
                ..FileDetails::default()
            }),
        }
    }
}
