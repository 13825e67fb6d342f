//! Records `file-arrived` when a complete file appears under a name that is not temporary.
//!
//! The decision depends only on the name, so a file can be uploaded through one node and renamed through another.

use std::sync::Arc;

use argosy_events::{ArrivalRoute, FileOperation, FileVerb};
use argosy_model::catalog::{Operation, SETTINGS_NAME, TemporaryNames};
use argosy_model::path::VirtualPath;
use argosy_session::Session;
use rustix::fs::OFlags;

use super::content_hash::{FileVersion, PrefixHash};
use super::local::{Metadata, fstat};
use super::resolve::{OpContext, ResolvedPath};
use super::{FileType, Vfs, VfsError};

/// An existing file that has been given another name.
pub(super) struct NewName {
    resolved: ResolvedPath,
    /// The file's metadata from before the change.
    metadata: Metadata,
}

impl NewName {
    /// Returns `None` unless `from` was a regular file.
    pub(super) fn new(from: ResolvedPath, to: ResolvedPath) -> Option<Self> {
        let metadata = from.stat?.metadata;
        (metadata.attributes.file_type == FileType::File).then_some(Self { resolved: to, metadata })
    }
}

/// Returns a closure that records the result of a rename or hard link, and the arrival of the file under its new name.
pub(super) fn new_name_recorder(
    verb: FileVerb,
    route: ArrivalRoute,
    from: &VirtualPath,
    to: &VirtualPath,
) -> impl Fn(&OpContext, Result<Option<NewName>, VfsError>) -> Result<(), VfsError> + Clone + Send + use<> {
    let (from, to) = (from.clone(), to.clone());
    move |context: &OpContext, result: Result<Option<NewName>, VfsError>| {
        let mut event = context.describe(verb, &from, Some(&to), result.as_ref().err());
        let new_name = result.as_ref().ok().and_then(Option::as_ref);
        event.details.size = new_name.map(|new_name| new_name.metadata.attributes.size);
        context.emit(event);
        if let Some(new_name) = new_name {
            context.record_new_name(new_name, route, &from);
        }
        result.map(|_| ())
    }
}

impl Vfs {
    /// Returns a handle through which no `file-arrived` is recorded, for placeholders and the server's own temporary
    /// files.
    pub fn without_arrivals(&self) -> Self {
        Self {
            records_arrivals: false,
            ..self.clone()
        }
    }

    /// Records the arrival of the file at `path`, which was copied from `source` [without one](Self::without_arrivals).
    ///
    /// # Errors
    /// Fails if the file does not exist or the account may not create it.
    pub async fn record_arrival(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
        source: &VirtualPath,
    ) -> Result<(), VfsError> {
        let source = source.clone();
        let job = move |context: &OpContext, mounted| {
            let mut resolved = context.resolve(mounted, false)?;
            let metadata = resolved.stat.take().ok_or(VfsError::NotFound)?.metadata;
            if metadata.attributes.file_type == FileType::File {
                context.record_new_name(&NewName { resolved, metadata }, ArrivalRoute::Copy, &source);
            }
            Ok(())
        };
        let context = self.context(session);
        let result = Self::run_on_path(&context, [Operation::Write, Operation::Rename], path, job).await;
        self.inner.acknowledge(result).await
    }
}

impl OpContext {
    /// Returns whether a complete file that appears at `path` has arrived.
    pub(super) fn is_final_name(&self, path: &VirtualPath) -> bool {
        let (view, name) = ((self.inner.view)(), path.file_name().unwrap_or_default());
        let is_temporary = match view.settings.get(SETTINGS_NAME) {
            Some(settings) => settings.spec.temporary_names.contains(name),
            None => TemporaryNames::default().contains(name),
        };
        self.records_arrivals && !is_temporary
    }

    /// Records the arrival of the file that `event` describes.
    pub(super) fn emit_arrival(&self, mut event: FileOperation, route: ArrivalRoute, source: Option<&VirtualPath>) {
        (event.verb, event.bytes) = (FileVerb::Arrived, 0);
        (event.details.via, event.details.source) = (Some(route), source.cloned());
        self.emit(event);
    }

    /// Runs on the pool.
    fn record_new_name(&self, new_name: &NewName, route: ArrivalRoute, source: &VirtualPath) {
        let ResolvedPath { mounted, path, .. } = &new_name.resolved;
        if !self.is_final_name(path) {
            return;
        }
        let mut event = self.describe_resolved(FileVerb::Arrived, mounted, path, None);
        event.details.size = Some(new_name.metadata.attributes.size);
        if self.inner.hashes_files() {
            event.details.sha256 = self.hash_new_name(new_name, &event);
        }
        self.emit_arrival(event, route, Some(source));
    }

    fn hash_new_name(&self, NewName { resolved, metadata }: &NewName, event: &FileOperation) -> Option<String> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW;
        let fd = resolved.root.open_at(&resolved.rel, flags, 0).ok()?;
        // The new name has changed the version tag, and may belong to another file by now.
        let current = fstat(&fd).ok()?;
        let version = |metadata: &Metadata| {
            (
                metadata.identity,
                metadata.attributes.size,
                metadata.attributes.modified,
            )
        };
        if version(&current) != version(metadata) {
            return None;
        }
        let file = FileVersion {
            mounted: &resolved.mounted,
            fd: &fd,
            attributes: &current.attributes,
        };
        self.inner.complete_hash(&file, PrefixHash::default(), event)
    }
}
