//! Events of what is done with files; changes by path are told by the thread that makes them.
//!
//! Whoever asked may hang up before the answer: the change is made all the same, and nobody else would tell of it.

use argosy_events::{Event, EventOutcome, FileOperation, FileVerb};
use argosy_model::catalog::Operation;
use argosy_model::path::VirtualPath;

use super::resolve::{MountedPath, OpContext};
use super::{Vfs, VfsError};

/// Writes the event of a change from its result, and passes that on.
pub(super) fn in_event(
    verb: FileVerb,
    path: &VirtualPath,
    target: Option<&VirtualPath>,
) -> impl Fn(&OpContext, Result<(), VfsError>) -> Result<(), VfsError> + Clone + Send + use<> {
    let (path, target) = (path.clone(), target.cloned());
    move |asker: &OpContext, result: Result<(), VfsError>| asker.recorded(verb, &path, target.as_ref(), result)
}

impl From<&VfsError> for EventOutcome {
    fn from(error: &VfsError) -> Self {
        match error {
            VfsError::Denied(_)
            | VfsError::BeyondToken(_)
            | VfsError::OutOfMount
            | VfsError::NotTaken(_)
            | VfsError::Limit(_)
            | VfsError::Revoked(_) => Self::Denied(error.to_string()),
            _ => Self::Error(error.to_string()),
        }
    }
}

impl OpContext {
    /// Writes the event of an operation that moves no bytes, and passes its result on.
    pub(super) fn recorded<T>(
        &self,
        verb: FileVerb,
        path: &VirtualPath,
        target: Option<&VirtualPath>,
        result: Result<T, VfsError>,
    ) -> Result<T, VfsError> {
        self.record(verb, path, target, 0, result.as_ref().err());
        result
    }

    /// Writes the event of an operation, which ends now; what was done in a folder that nobody sees yet is told with it.
    pub(super) fn record(
        &self,
        verb: FileVerb,
        path: &VirtualPath,
        target: Option<&VirtualPath>,
        bytes: u64,
        error: Option<&VfsError>,
    ) {
        let done = error.is_none() && !matches!(verb, FileVerb::UploadAborted | FileVerb::DownloadAborted);
        let event = Event::FileOperation(FileOperation {
            verb,
            account: self.session.account().clone(),
            peer: self.peer,
            protocol: self.protocol,
            session: self.session.id,
            path: path.clone(),
            target: target.cloned(),
            bytes,
            duration_us: u64::try_from(self.age().as_micros()).unwrap_or(u64::MAX),
            outcome: error.map_or(EventOutcome::Success, EventOutcome::from),
        });
        match self.unseen_at(path).filter(|_| done) {
            Some(unseen) => unseen.record(event),
            None => self.inner.journal.record(event),
        }
    }
}

impl Vfs {
    /// Makes a change of one path, if any of `either` may be done there, and has `tell` write its event.
    pub(super) async fn change_one<T: 'static, const N: usize>(
        asker: &OpContext,
        either: [Operation; N],
        path: &VirtualPath,
        job: impl FnOnce(&OpContext, MountedPath) -> Result<T, VfsError> + Send + 'static,
        tell: impl Fn(&OpContext, Result<T, VfsError>) -> Result<(), VfsError> + Clone + Send + 'static,
    ) -> Result<(), VfsError> {
        let tell_there = tell.clone();
        let job = move |asker: &OpContext, place: MountedPath| Ok(tell_there(asker, job(asker, place)));
        let told = Self::on_one(asker, either, path, job).await;
        // It was not begun, or its thread was lost.
        told.unwrap_or_else(|error| tell(asker, Err(error)))
    }

    /// The same for two paths of one storage, if the rights are there at both.
    pub(super) async fn change_two(
        asker: &OpContext,
        rights: (Operation, Operation),
        paths: (&VirtualPath, &VirtualPath),
        job: impl FnOnce(&OpContext, MountedPath, MountedPath) -> Result<(), VfsError> + Send + 'static,
        tell: impl Fn(&OpContext, Result<(), VfsError>) -> Result<(), VfsError> + Clone + Send + 'static,
    ) -> Result<(), VfsError> {
        let tell_there = tell.clone();
        let job = move |asker: &OpContext, first: MountedPath, second: MountedPath| {
            Ok(tell_there(asker, job(asker, first, second)))
        };
        let told = Self::on_two(asker, rights, paths, job).await;
        told.unwrap_or_else(|error| tell(asker, Err(error)))
    }

    /// Runs an operation on one path, if any of `either` may be done there.
    pub(super) async fn on_one<T: Send + 'static, const N: usize>(
        asker: &OpContext,
        either: [Operation; N],
        path: &VirtualPath,
        job: impl FnOnce(&OpContext, MountedPath) -> Result<T, VfsError> + Send + 'static,
    ) -> Result<T, VfsError> {
        let mut refused = None;
        for operation in either {
            match asker.permitted(operation, path) {
                Ok(place) => {
                    let job_place = place.clone();
                    return asker.run(&place, move |asker| job(asker, job_place)).await;
                }
                Err(error) => refused = refused.or(Some(error)),
            }
        }
        Err(refused.unwrap_or(VfsError::NotFound))
    }

    /// Runs an operation on two paths of one storage, if the rights are there at both.
    async fn on_two<T: Send + 'static>(
        asker: &OpContext,
        rights: (Operation, Operation),
        paths: (&VirtualPath, &VirtualPath),
        job: impl FnOnce(&OpContext, MountedPath, MountedPath) -> Result<T, VfsError> + Send + 'static,
    ) -> Result<T, VfsError> {
        let first = asker.permitted(rights.0, paths.0)?;
        let second = asker.permitted(rights.1, paths.1)?;
        if first.storage.spec.root != second.storage.spec.root {
            return Err(VfsError::CrossesStorages);
        }
        let place = first.clone();
        asker.run(&place, move |asker| job(asker, first, second)).await
    }
}
