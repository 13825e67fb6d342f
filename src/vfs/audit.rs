//! Records file operations in the journal.
//!
//! A path-based change is recorded by the pool thread that performs it. The change completes even if the client
//! disconnects before the response, and the caller would then no longer be there to record it.

use argosy_events::{Event, EventOutcome, FileOperation, FileVerb, ReasonCode};
use argosy_model::catalog::Operation;
use argosy_model::path::VirtualPath;

use super::resolve::{MountedPath, OpContext};
use super::{Vfs, VfsError};

/// Returns a closure that records the result of a change as an event and passes the result through.
pub(super) fn event_recorder(
    verb: FileVerb,
    path: &VirtualPath,
    target: Option<&VirtualPath>,
) -> impl Fn(&OpContext, Result<(), VfsError>) -> Result<(), VfsError> + Clone + Send + use<> {
    let (path, target) = (path.clone(), target.cloned());
    move |context: &OpContext, result: Result<(), VfsError>| context.record_result(verb, &path, target.as_ref(), result)
}

impl From<&VfsError> for EventOutcome {
    fn from(error: &VfsError) -> Self {
        Self::Failed(reason_code(error), error.to_string())
    }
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
        VfsError::NotFound => ReasonCode::NotFound,
        VfsError::Exists | VfsError::NotEmpty | VfsError::TakenOver | VfsError::Interrupted(_) => ReasonCode::Conflict,
        VfsError::IsFolder
        | VfsError::NotFolder
        | VfsError::Unsupported(_)
        | VfsError::CrossesStorages
        | VfsError::InvalidName(_) => ReasonCode::Invalid,
        VfsError::Stale(_) => ReasonCode::Stale,
        VfsError::Full => ReasonCode::StorageFull,
        VfsError::StorageDenied => ReasonCode::StorageDenied,
        VfsError::Io(_) => ReasonCode::StorageError,
    }
}

impl OpContext {
    /// Records an operation that transfers no data and passes its result through.
    pub(super) fn record_result<T>(
        &self,
        verb: FileVerb,
        path: &VirtualPath,
        target: Option<&VirtualPath>,
        result: Result<T, VfsError>,
    ) -> Result<T, VfsError> {
        self.record(verb, path, target, 0, result.as_ref().err());
        result
    }

    /// Records an operation that has just finished. Events for successful operations inside a staged folder are
    /// deferred until the folder is published.
    pub(super) fn record(
        &self,
        verb: FileVerb,
        path: &VirtualPath,
        target: Option<&VirtualPath>,
        bytes: u64,
        error: Option<&VfsError>,
    ) {
        let succeeded = error.is_none() && !matches!(verb, FileVerb::UploadAborted | FileVerb::DownloadAborted);
        let event = Event::FileOperation(FileOperation {
            verb,
            account: self.session.account().clone(),
            peer: self.peer,
            service: self.session.service.clone(),
            protocol: self.protocol,
            session: self.session.id,
            path: path.clone(),
            target: target.cloned(),
            bytes,
            duration_us: u64::try_from(self.age().as_micros()).unwrap_or(u64::MAX),
            outcome: match (error, verb) {
                (Some(error), _) => error.into(),
                (None, FileVerb::UploadAborted) => EventOutcome::Failed(
                    ReasonCode::Interrupted,
                    "the upload ended before the client completed and closed the file".to_owned(),
                ),
                (None, FileVerb::DownloadAborted) => EventOutcome::Failed(
                    ReasonCode::Interrupted,
                    "the download ended before the end of the file".to_owned(),
                ),
                (None, _) => EventOutcome::Success,
            },
        });
        match self.staged_dir_at(path).filter(|_| succeeded) {
            Some(staged_dir) => staged_dir.record(event),
            None => self.inner.journal.record(event),
        }
    }
}

impl Vfs {
    /// Applies a change to one path if any operation in `any_of` is permitted there, and calls `record` with the
    /// result.
    pub(super) async fn change_path<T: 'static, const N: usize>(
        context: &OpContext,
        any_of: [Operation; N],
        path: &VirtualPath,
        job: impl FnOnce(&OpContext, MountedPath) -> Result<T, VfsError> + Send + 'static,
        record: impl Fn(&OpContext, Result<T, VfsError>) -> Result<(), VfsError> + Clone + Send + 'static,
    ) -> Result<(), VfsError> {
        let job_record = record.clone();
        let job = move |context: &OpContext, mounted: MountedPath| Ok(job_record(context, job(context, mounted)));
        let result = Self::run_on_path(context, any_of, path, job).await;
        // An outer error means that the job never started or its thread panicked, so nothing was recorded yet.
        result.unwrap_or_else(|error| record(context, Err(error)))
    }

    /// Like `change_path`, for two paths on the same storage. Both must be authorized.
    pub(super) async fn change_path_pair(
        context: &OpContext,
        operations: (Operation, Operation),
        paths: (&VirtualPath, &VirtualPath),
        job: impl FnOnce(&OpContext, MountedPath, MountedPath) -> Result<(), VfsError> + Send + 'static,
        record: impl Fn(&OpContext, Result<(), VfsError>) -> Result<(), VfsError> + Clone + Send + 'static,
    ) -> Result<(), VfsError> {
        let job_record = record.clone();
        let job = move |context: &OpContext, first: MountedPath, second: MountedPath| {
            Ok(job_record(context, job(context, first, second)))
        };
        let result = Self::run_on_path_pair(context, operations, paths, job).await;
        result.unwrap_or_else(|error| record(context, Err(error)))
    }

    /// Runs `job` on the storage's pool if any operation in `any_of` is permitted at `path`.
    pub(super) async fn run_on_path<T: Send + 'static, const N: usize>(
        context: &OpContext,
        any_of: [Operation; N],
        path: &VirtualPath,
        job: impl FnOnce(&OpContext, MountedPath) -> Result<T, VfsError> + Send + 'static,
    ) -> Result<T, VfsError> {
        let mut first_error = None;
        for operation in any_of {
            match context.locate_authorized(operation, path) {
                Ok(mounted) => {
                    let job_path = mounted.clone();
                    return context.run(&mounted, move |context| job(context, job_path)).await;
                }
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or(VfsError::NotFound))
    }

    /// Authorizes both paths, checks that they are on the same storage, and runs `job` on its pool.
    async fn run_on_path_pair<T: Send + 'static>(
        context: &OpContext,
        operations: (Operation, Operation),
        paths: (&VirtualPath, &VirtualPath),
        job: impl FnOnce(&OpContext, MountedPath, MountedPath) -> Result<T, VfsError> + Send + 'static,
    ) -> Result<T, VfsError> {
        let first = context.locate_authorized(operations.0, paths.0)?;
        let second = context.locate_authorized(operations.1, paths.1)?;
        if first.storage.spec.root != second.storage.spec.root {
            return Err(VfsError::CrossesStorages);
        }
        let mounted = first.clone();
        context.run(&mounted, move |context| job(context, first, second)).await
    }
}
