//! How a backend learns where to keep the content that it is about to delete or replace.

use argosy_model::path::VirtualPath;

use crate::{Attributes, Caller, FileType, Location, StorageError};

/// What is about to happen to the content of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// The file is deleted.
    Deleted,
    /// It is replaced, overwritten in part or cut short.
    Replaced,
}

/// Decides where content is kept. Only a backend knows at the last moment whether a change destroys any. No method blocks.
pub trait Archiver: Send + Sync {
    /// Returns the unused path, from the root of the storage, at which `file` is to be kept, or `None` if it is not.
    /// `file` has the attributes of what is stored.
    fn path_for(&self, location: &Location, file: &Attributes, loss: Loss)
    -> Result<Option<VirtualPath>, StorageError>;

    /// Notes that the storage had no room to keep `file`. The change is made nevertheless, or no room could ever be made.
    fn report_full(&self, location: &Location, file: &Attributes);
}

/// The free space of a storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Room {
    /// The bytes that are free, including the reserve.
    pub free: u64,
    /// Uploads are refused below this many.
    pub reserve: u64,
    /// How many bytes above the reserve are needed for the uploads that go on while room is being made.
    pub margin: u64,
    /// How long the storage takes to free the space of a deleted file.
    pub delay: std::time::Duration,
}

impl Caller {
    /// Asks the caller's [`Archiver`] about `file`, unless that has no content.
    pub(crate) fn archive_path(
        &self,
        location: &Location,
        file: &Attributes,
        loss: Loss,
    ) -> Result<Option<VirtualPath>, StorageError> {
        match &self.archiver {
            Some(archiver) if file.file_type == FileType::File && file.size > 0 => {
                archiver.path_for(location, file, loss)
            }
            _ => Ok(None),
        }
    }

    /// Returns `None` in place of the failure to keep `file` for lack of space, which it reports.
    pub(crate) fn unless_full<T>(
        &self,
        location: &Location,
        file: &Attributes,
        kept: Result<T, StorageError>,
    ) -> Result<Option<T>, StorageError> {
        match (kept, &self.archiver) {
            (Err(StorageError::Full), Some(archiver)) => {
                archiver.report_full(location, file);
                Ok(None)
            }
            (kept, _) => kept.map(Some),
        }
    }
}
