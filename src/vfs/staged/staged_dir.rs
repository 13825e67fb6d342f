//! A folder that is filled where nobody sees it, and then gets its name: whole, or never.
//!
//! Until then it lies among the staged uploads of its account. Whoever fills it names what goes into it as it will be
//! called: by those names each step is judged and recorded, and `resolve` leads them here. What a killed node leaves goes
//! by the cleaning of staged files.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use argosy_events::{Event, FileVerb};
use argosy_model::catalog::Operation;
use argosy_model::path::VirtualPath;
use argosy_session::{CloseReason, Session};
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{AtFlags, Gid, Mode};
use rustix::io::Errno;
use tokio::sync::oneshot;

use super::{StagedName, Target, folder_of, other_file_system, own_staging_folder, random};
use crate::limits::ATTEMPTS_MAX;
use crate::local::{
    FaultPoint, FileState, Root, join, map_errno, remove_all, rename_no_replace, split, state_at, state_of,
};
use crate::path_ops::{FOLDER_MODE, free_for_folder};
use crate::resolve::{MountedPath, OpContext, ResolvedPath};
use crate::{Inner, Vfs, VfsError};

/// The mode bit by which what is made in a folder gets its group.
const SET_GROUP_ID: u32 = 0o2000;

/// A folder that nobody sees yet. It gets its name by [`end`](Self::end); dropped before, it is removed with all in it
/// once nothing is done in it any more.
pub struct UnseenFolder {
    door: Vfs,
    session: Arc<Session>,
    unseen: Arc<StagedDir>,
    removed: oneshot::Receiver<()>,
}

/// What all that is done in the folder holds; the last to let go of it removes what has no name by then.
pub(crate) struct StagedDir {
    inner: Arc<Inner>,
    /// Where it will be.
    place: MountedPath,
    /// The same behind links.
    path: VirtualPath,
    /// The same relative to the storage's root.
    rel: Vec<u8>,
    /// The account's staging folder, and the name that it has there.
    folder: Arc<OwnedFd>,
    name: Vec<u8>,
    /// Where it lies, relative to the storage's root.
    hidden: Vec<u8>,
    /// What was done in it, told once others can see it; `None`: it has its name.
    events: Mutex<Option<Vec<Event>>>,
    /// Dropped when it is removed.
    removing: Option<oneshot::Sender<()>>,
}

type Begun = (Arc<StagedDir>, oneshot::Receiver<()>);

impl Vfs {
    /// Makes a folder that nobody sees before its [end](UnseenFolder::end). It takes what
    /// [`make_folder`](Self::make_folder) takes.
    pub async fn begin_folder(&self, session: &Arc<Session>, path: &VirtualPath) -> Result<UnseenFolder, VfsError> {
        let mut asker = self.asker(session);
        let begun = Self::on_one(&asker, [Operation::MakeFolder], path, begin).await;
        if let Ok((unseen, _)) = &begun {
            asker.unseen = Some(unseen.clone());
        }
        let (unseen, removed) = asker.recorded(FileVerb::FolderCreated, path, None, begun)?;
        Ok(UnseenFolder {
            door: Self {
                unseen: Some(unseen.clone()),
                ..self.clone()
            },
            session: session.clone(),
            unseen,
            removed,
        })
    }
}

impl UnseenFolder {
    /// The door through which it is filled: what is in it has there the path that it will have. Whoever keeps a clone of
    /// it keeps the folder from being removed.
    pub fn door(&self) -> &Vfs {
        &self.door
    }

    /// Gives it its name if it is `whole` and nothing else has that; else it is gone once this answers, with all in it.
    pub async fn end(self, whole: bool) -> Result<(), VfsError> {
        let Self {
            door,
            session,
            unseen,
            removed,
        } = self;
        let named = if whole {
            let (place, naming) = (unseen.place.clone(), unseen.clone());
            let asker = door.asker(&session);
            let named = asker.run(&place, move |asker| naming.publish(asker)).await;
            // That it was made is told by `publish`, also where its name may not survive a power cut.
            let is_told = unseen.events().is_none();
            if let Err(error) = &named
                && !is_told
            {
                asker.record(FileVerb::FolderCreated, &place.path, None, 0, Some(error));
            }
            named
        } else {
            Ok(())
        };
        drop((door, unseen));
        if !whole || named.is_err() {
            // Nothing is ever sent: this ends with the removal.
            let _ = removed.await;
        }
        named
    }
}

/// Makes the folder among the staged files; runs on the pool.
fn begin(asker: &OpContext, place: MountedPath) -> Result<Begun, VfsError> {
    let spot = free_for_folder(asker, place)?;
    let into = state_of(spot.folder()?).map_err(|errno| map_errno("looking at the folder", errno))?;
    let (folder, name) = make(asker, &spot)?;
    let (removing, removed) = oneshot::channel();
    let unseen = StagedDir {
        inner: asker.inner.clone(),
        hidden: join(&folder_of(asker.session.account()), &name),
        place: spot.place,
        path: spot.path,
        rel: spot.rel,
        folder: Arc::new(folder),
        name,
        events: Mutex::new(Some(Vec::new())),
        removing: Some(removing),
    };
    // From here on whatever fails removes it.
    let made = state_at(&unseen.folder, &unseen.name).map_err(|errno| map_errno("looking at the new folder", errno))?;
    if made.identity.0 != into.identity.0 {
        return Err(other_file_system());
    }
    if into.attributes.mode & SET_GROUP_ID != 0
        && let Err(errno) = unseen.take_group(&into, &made)
    {
        tracing::debug!(storage = %unseen.place.storage.name, %errno, "a new folder could not get its group");
    }
    Ok((Arc::new(unseen), removed))
}

fn make(asker: &OpContext, spot: &ResolvedPath) -> Result<(OwnedFd, Vec<u8>), VfsError> {
    for _ in 0..ATTEMPTS_MAX {
        let folder = match own_staging_folder(asker, spot) {
            Ok(folder) => folder,
            Err(VfsError::NotFound) => continue,
            Err(error) => return Err(error),
        };
        let random = random(asker.inner.life)?;
        let name = StagedName::new(Target::UNDER_WAY, b"", asker.inner.node, random).to_bytes();
        match rustix::fs::mkdirat(&folder, name.as_slice(), Mode::from_raw_mode(FOLDER_MODE)) {
            Ok(()) => return Ok((folder, name)),
            // Cleaning took the empty staging folder away at this moment, or the dice fell alike.
            Err(Errno::NOENT | Errno::EXIST) => {}
            Err(errno) => return Err(map_errno("making the folder", errno)),
        }
    }
    Err(VfsError::Io("the staging folder went away again and again".to_owned()))
}

impl StagedDir {
    /// Whether `path` is the folder's, or that of something in it.
    pub(crate) fn holds(&self, path: &VirtualPath) -> bool {
        path.is_within(&self.place.path)
    }

    /// Looks at a place in it; runs on the pool. There are no links in it.
    pub(crate) fn spot(&self, asker: &OpContext, root: Root, place: MountedPath) -> Result<ResolvedPath, VfsError> {
        self.check_mounted(asker)?;
        let below = place.path.below(&self.place.path).unwrap_or_default();
        let path = self.path.join(below);
        let path = path.map_err(|error| VfsError::InvalidName(error.to_string()))?;
        let rel = join(&self.hidden, below);
        let seen = root
            .lstat(&rel)
            .map_err(|errno| map_errno("looking at the path", errno))?;
        Ok(ResolvedPath::new(root, place, rel, path, seen))
    }

    /// Writes down what was done in it, once it can be seen.
    pub(crate) fn record(&self, event: Event) {
        match self.events().as_mut() {
            Some(events) => events.push(event),
            None => self.inner.journal.record(event),
        }
    }

    fn events(&self) -> MutexGuard<'_, Option<Vec<Event>>> {
        self.events.lock()
    }

    fn check_mounted(&self, asker: &OpContext) -> Result<(), VfsError> {
        let access = asker.access()?;
        if self.place.takes_changes(&access) {
            return Ok(());
        }
        let reason = "the place of this folder was moved or taken away";
        Err(VfsError::Revoked(CloseReason::Revoked(reason.to_owned())))
    }

    /// As if it had been made where it goes: its group, and that of the folders in it, is the one of the folder there.
    fn take_group(&self, into: &FileState, made: &FileState) -> rustix::io::Result<()> {
        let (folder, name) = (&self.folder, self.name.as_slice());
        let group = Some(Gid::from_raw(into.attributes.gid));
        rustix::fs::chownat(folder, name, None, group, AtFlags::SYMLINK_NOFOLLOW)?;
        let mode = Mode::from_raw_mode(made.attributes.mode | SET_GROUP_ID);
        rustix::fs::chmodat(folder, name, mode, AtFlags::empty())
    }

    /// Gives it its name, and tells what was done in it; runs on the pool.
    fn publish(&self, asker: &OpContext) -> Result<(), VfsError> {
        // Filling it may have taken long: what was allowed before may be no longer.
        self.check_mounted(asker)?;
        asker.authorize(Operation::MakeFolder, &self.place.path)?;
        asker.authorize(Operation::MakeFolder, &self.path)?;
        let (parent, name) = split(&self.rel);
        let into = asker.root(&self.place)?.folder(parent)?;
        let (folder, faults): (&OwnedFd, _) = (&self.folder, &self.inner.faults);
        faults.check(FaultPoint::Rename)?;
        rename_no_replace((folder, &self.name), (&into, name), faults)
            .map_err(|errno| map_errno("giving the folder its name", errno))?;
        let events = self.events().take();
        for event in events.into_iter().flatten() {
            self.inner.journal.record(event);
        }
        asker.keep_entries(&self.place.storage, &into)
    }
}

impl Drop for StagedDir {
    fn drop(&mut self) {
        if self.events().is_none() {
            return;
        }
        let (folder, name) = (self.folder.clone(), std::mem::take(&mut self.name));
        let (storage, removing) = (self.place.storage.name.clone(), self.removing.take());
        self.inner.pool(&self.place.storage).submit(move || {
            if let Err(errno) = remove_all(&folder, &name) {
                tracing::warn!(%storage, %errno, "an unfinished folder stays until the next start of this node");
            }
            drop(removing);
        });
    }
}
