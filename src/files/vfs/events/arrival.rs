//! Records `file-arrived` when a complete file appears under a name that is not temporary.
//!
//! The decision depends only on the name, so a file can be uploaded through one node and renamed through another.

use std::sync::Arc;

use argosy_events::tracking::Placement;
use argosy_events::{ArrivalRoute, Event, FileOperation, FileVerb};
use argosy_model::catalog::{Operation, SETTINGS_NAME, StoragePath, TemporaryNames};
use argosy_model::path::VirtualPath;
use argosy_session::Session;
use argosy_storage::{Location, NewName, PrefixHash};

use crate::context::OpContext;
use crate::{FileType, Vfs, VfsError};

impl OpContext {
    /// Records an operation, and announces it if it is an arrival.
    pub(crate) fn emit(&self, event: FileOperation) {
        let arrival = match event.verb {
            FileVerb::Arrived => event.location().zip(event.details.size),
            _ => None,
        };
        let removal = match event.verb {
            FileVerb::Deleted | FileVerb::Renamed
                if event.details.size.is_some() && event.target.as_ref() != Some(&event.path) =>
            {
                event.location()
            }
            _ => None,
        };
        let is_renamed = event.details.via == Some(ArrivalRoute::Rename);
        let may_move = event.details.tracking.is_some() && event.verb != FileVerb::Downloaded;
        let event = Event::FileOperation(event);
        if let Some(tracker) = self.inner.hooks.tracker.as_ref()
            && may_move
        {
            tracker.observe(&event);
        }
        let account = self.session.object_id(&(self.inner.view)());
        self.inner.journal.record_for(account, event);

        if let Some(location) = removal {
            self.note_removal(&location);
        }
        if let Some((location, size)) = arrival {
            self.note_arrival(&location, size, is_renamed);
        }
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

    /// Records the arrival of an upload, because its node may have failed between publishing it and recording that.
    pub fn repeat_arrival(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
        tracking: argosy_events::tracking::Tracking,
        size: u64,
    ) {
        let mut context = self.context(session);
        context.tracking = Some(tracking);
        let mut event = context.describe(FileVerb::Arrived, path, None, None);
        event.details.size = Some(size);
        context.emit_arrival(event, ArrivalRoute::Upload, None);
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
        let context = self.context(session);
        let source = source.clone();
        let mounted = context.locate_authorized(Operation::Write, path);
        let (backend, request) = context
            .request(mounted.or_else(|error| context.locate_authorized(Operation::Rename, path).or(Err(error)))?);
        context
            .clone()
            .change(async move {
                let attributes =
                    Some(backend.stat(&request, false).await?).filter(|found| found.file_type != FileType::Partial);

                let location = Location {
                    path: backend.resolve(&request).await?,
                    mounted: request.mounted,
                };
                let new_name = NewName {
                    location,
                    attributes: Some(attributes.ok_or(VfsError::NotFound)?),
                    id: None,
                    replaced_size: None,
                };

                context
                    .about(&new_name.location.path)
                    .await
                    .record_arrival(&new_name, ArrivalRoute::Copy, &source)
                    .await;
                Ok(())
            })
            .await
    }
}

impl OpContext {
    /// Returns whether a complete file that appears at `path` has arrived.
    pub(crate) fn is_final_name(&self, path: &VirtualPath) -> bool {
        self.records_arrivals && !self.is_temporary_name(path)
    }

    pub(crate) fn is_temporary_name(&self, path: &VirtualPath) -> bool {
        let view = (self.inner.view)();
        let name = path.file_name().unwrap_or_default();
        match view.settings.get(SETTINGS_NAME) {
            Some(settings) => settings.spec.temporary_names.contains(name),
            None => TemporaryNames::default().contains(name),
        }
    }

    /// Records the arrival of the file that `event` describes.
    pub(crate) fn emit_arrival(&self, mut event: FileOperation, route: ArrivalRoute, source: Option<&VirtualPath>) {
        event.verb = FileVerb::Arrived;
        if route != ArrivalRoute::Upload {
            // The arrival counts no bytes, because the event of the edit or copy has counted them.
            event.bytes = 0;
        }
        event.details.via = Some(route);
        event.details.source = source.cloned();
        let location = event.details.storage.clone().zip(event.details.storage_path.clone());
        event.details.pending = self.pending_transfers(
            location.map(|(storage, path)| StoragePath { storage, path }),
            event.details.size,
        );
        self.emit(event);
    }

    /// Records the result of a rename or hard link, and the arrival of the file under its new name. `placed` was at `from`.
    pub(crate) async fn record_new_name(
        &self,
        (verb, route): (FileVerb, ArrivalRoute),
        (from, to): (&VirtualPath, &VirtualPath),
        placed: Option<Placement>,
        result: Result<NewName, VfsError>,
    ) -> Result<(), VfsError> {
        let attributes = result.as_ref().ok().and_then(|new_name| new_name.attributes.as_ref());

        let renamed = result.as_ref().ok().zip(attributes);
        let own_tracking = renamed.and_then(|(renamed, file)| self.recorded_tracking(&renamed.location, file));

        let mut context = self.clone();
        let file = attributes.filter(|file| file.file_type == FileType::File);
        context.tracking = match file {
            Some(file) => own_tracking
                .or_else(|| super::tracking::identify(placed, file))
                .or_else(|| self.new_tracking()),
            None => {
                if result.is_err() {
                    placed.map(|placed| placed.tracking)
                } else {
                    None
                }
            }
        };

        let mut event = context.describe(verb, from, Some(to), result.as_ref().err());
        event.details.size = file.map(|file| file.size);
        self.emit(event.clone());

        if file.is_none() && verb == FileVerb::Renamed {
            self.record_moved_files(&event).await;
        }

        context.record_arrival(&result?, route, from).await;
        Ok(())
    }

    async fn record_arrival(&self, new_name: &NewName, route: ArrivalRoute, source: &VirtualPath) {
        let NewName {
            location,
            attributes: Some(before),
            ..
        } = new_name
        else {
            return;
        };
        if before.file_type != FileType::File || !self.is_final_name(&location.path) {
            return;
        }

        let mut event = self.describe_resolved(FileVerb::Arrived, location, None);
        event.details.size = Some(before.size);

        if self.inner.hashes_files()
            && let Some((file, current)) = self.open_for_hash(location).await
        {
            // The new name has changed the version tag, and may belong to another file by now. Without identities, a
            // rename is a copy, which has a new time.
            let is_same = match new_name.id {
                Some(id) => file.open_result().id == Some(id) && current.modified == before.modified,
                None => true,
            };
            if is_same && current.size == before.size {
                event.details.sha256 = self
                    .inner
                    .complete_hash(file, &current, PrefixHash::default(), &event)
                    .await;
            }
        }

        self.emit_arrival(event, route, Some(source));
    }
}
