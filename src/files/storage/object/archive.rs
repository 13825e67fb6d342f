//! Keeps the objects that a change would destroy. The store copies them, which on Garage moves no data.

use std::time::Duration;

use argosy_model::path::VirtualPath;

use super::client::{Client, ObjectError, ObjectVersion};
use super::copy::copy_request;
use crate::limits::MAX_ATTEMPTS;
use crate::{Caller, Location, Loss, MountedPath, Room, StorageError};

/// Garage frees the blocks of a deleted object after 10 minutes, and reports that somewhat later.
const FREEING_DELAY: Duration = Duration::from_secs(15 * 60);

/// What has become of an object that was to be kept.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::object) enum Keeping {
    Copied,
    NotWanted,
    /// Its key holds another version by now, or none.
    Changed,
}

impl Client {
    /// Copies `object`, which is at `location`, to where the caller wants it kept.
    pub(in crate::object) async fn keep(
        &self,
        caller: &Caller,
        location: &Location,
        object: &ObjectVersion,
        loss: Loss,
    ) -> Result<Keeping, StorageError> {
        let file = object.attributes();
        let Some(path) = caller.archive_path(location, &file, loss)? else {
            return Ok(Keeping::NotWanted);
        };
        let key = self.key_of(&MountedPath {
            path,
            storage: location.mounted.storage.clone(),
            mount_point: VirtualPath::root(),
            folder: VirtualPath::root(),
        })?;

        let copied = match Box::pin(self.copy(object, copy_request(&key, true))).await {
            Err(ObjectError::Precondition | ObjectError::NotFound) => return Ok(Keeping::Changed),
            copied => caller.unless_full(location, &file, copied.map_err(StorageError::from))?,
        };
        Ok(copied.map_or(Keeping::NotWanted, |_| Keeping::Copied))
    }

    /// Keeps what is at `mounted`, which is about to be replaced.
    pub(in crate::object) async fn keep_current(
        &self,
        caller: &Caller,
        mounted: &MountedPath,
    ) -> Result<(), StorageError> {
        if caller.archiver.is_none() {
            return Ok(());
        }

        let location = Location::from(mounted.clone());
        for _ in 0..MAX_ATTEMPTS {
            match self.head(&self.key_of(mounted)?).await? {
                Some(object) if self.keep(caller, &location, &object, Loss::Replaced).await? == Keeping::Changed => {}
                _ => return Ok(()),
            }
        }
        Err(keeps_changing())
    }

    /// Keeps and deletes `object`, or what has replaced it since its lookup. Returns the size of what it has deleted.
    pub(in crate::object) async fn keep_and_delete(
        &self,
        caller: &Caller,
        location: &Location,
        mut object: ObjectVersion,
    ) -> Result<u64, StorageError> {
        for _ in 0..MAX_ATTEMPTS {
            match self.keep(caller, location, &object, Loss::Deleted).await? {
                Keeping::NotWanted => self.delete_current(&object).await?,
                // A version that follows the copy is newer than this deletion.
                Keeping::Copied => _ = self.delete_if_unchanged(&object).await?,
                Keeping::Changed => {
                    object = self.head(&object.key).await?.ok_or(StorageError::NotFound)?;
                    continue;
                }
            }
            return Ok(object.size);
        }
        Err(keeps_changing())
    }

    /// Returns the free space, if the store reports it.
    pub(in crate::object) async fn room(&self) -> Option<Room> {
        let space = self.space.as_ref()?;
        let (free, reserve) = space.free_and_reserve().await?;
        Some(Room {
            free,
            reserve,
            margin: reserve,
            delay: FREEING_DELAY,
        })
    }
}

fn keeps_changing() -> StorageError {
    StorageError::Busy("other clients keep changing the file".into())
}
