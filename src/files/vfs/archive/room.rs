//! Removes files from the archive before a storage would refuse an upload for lack of space.
//!
//! They go in this order, the oldest of each kind first. A file under a legal hold never goes.
//!
//! 1. What the account that needs the space has itself deleted or replaced, if that is most of the archive. So an account
//!    that uploads and deletes in a loop pushes out only its own files.
//! 2. The files that were delivered or collected.
//! 3. The others, beginning with the account that has the most.
//!
//! Room is made only for data that arrives, never for a size that a client announces.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_events::Event;
use argosy_model::catalog::archive::ArchiveRules;
use argosy_model::catalog::{Object, ObjectId, Storage, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_storage::Room;
use parking_lot::Mutex;

use super::search::Archive;
use super::{ArchivedFile, JOB};
use crate::{Inner, VfsError};

/// How long a measurement is trusted, because other nodes write too.
const MEASUREMENT_TTL: Duration = Duration::from_secs(1);
/// A node writes at most this part of what is free above the margin before it measures again.
const SHARE_OF_FREE_SPACE: u64 = 8;
/// How long an archive that had nothing to give is not read again, unless this node adds to it.
const EXHAUSTION_TTL: Duration = Duration::from_secs(60);

/// What a node knows about the free space of each storage.
#[derive(Default)]
pub(crate) struct Rooms(Mutex<HashMap<Name, State>>);

#[derive(Default)]
struct State {
    /// The bytes that can be written without a new measurement, and until when.
    allowance: Option<(u64, Instant)>,
    /// The bytes that have been removed but that the storage still reports as used, and until when.
    freeing: Option<(u64, Instant)>,
    exhausted_until: Option<Instant>,
    /// Held while the storage is measured and room is made.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl Rooms {
    /// Counts `bytes` as written. Returns `false` if that needs a new measurement.
    fn take(&self, storage: &Name, bytes: u64) -> bool {
        let mut states = self.0.lock();
        match states.get_mut(storage).and_then(|state| state.allowance.as_mut()) {
            Some((left, until)) if bytes <= *left && Instant::now() < *until => {
                *left -= bytes;
                true
            }
            _ => false,
        }
    }

    fn update<T>(&self, storage: &Name, change: impl FnOnce(&mut State) -> T) -> T {
        change(self.0.lock().entry(storage.clone()).or_default())
    }

    pub(super) fn note_archived(&self, storage: &Name) {
        if let Some(state) = self.0.lock().get_mut(storage) {
            state.exhausted_until = None;
        }
    }
}

/// The files that go together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    Arrived,
    /// The only copies that this account has destroyed.
    OnlyCopies(Option<ObjectId>),
}

impl Class {
    fn of(file: &ArchivedFile) -> Self {
        if file.entry.reason.has_arrived() {
            Self::Arrived
        } else {
            Self::OnlyCopies(file.entry.account)
        }
    }
}

/// Returns the classes in the order in which they give way to an upload by `account`.
fn order(sizes: &BTreeMap<Class, u64>, account: Option<ObjectId>) -> Vec<Class> {
    let total: u64 = sizes.values().sum();
    let is_cause =
        |class: Class, size: u64| account.is_some() && class == Class::OnlyCopies(account) && size > total / 2;

    let mut classes = Vec::from_iter(sizes.iter().map(|(class, size)| (*class, *size)));
    classes.sort_by_key(|&(class, size)| std::cmp::Reverse((is_cause(class, size), class == Class::Arrived, size)));
    classes.into_iter().map(|(class, _)| class).collect()
}

/// The archives of one storage, by day.
struct Days<'a> {
    view: &'a View,
    rules: ArchiveRules<'a>,
    folders: BTreeMap<UnixMillis, Vec<(Archive, VirtualPath)>>,
}

/// What has been removed.
#[derive(Default)]
struct Evicted {
    files: u64,
    only_copies: u64,
    bytes: u64,
}

impl<'a> Days<'a> {
    async fn read(vfs: &Arc<Inner>, view: &'a View, storage: &Storage) -> Result<Self, VfsError> {
        let mut folders = BTreeMap::<_, Vec<_>>::new();
        for archive in vfs.archives(view) {
            if archive.caller.storage.spec.location() == storage.location() {
                for (day, folder) in archive.days().await? {
                    folders.entry(day).or_default().push((archive.clone(), folder));
                }
            }
        }

        let rules = ArchiveRules::new(view);
        Ok(Self { view, rules, folders })
    }

    /// Calls `visit` for each file below `folder` that may be removed.
    async fn visit(
        &self,
        archive: &Archive,
        folder: &VirtualPath,
        mut visit: impl FnMut(ArchivedFile),
    ) -> Result<(), VfsError> {
        let mut walk = archive.walk(folder.clone());
        while let Some(files) = walk.next(self.view).await? {
            let removable = files.into_iter().filter(|file| file.hold(&self.rules).is_none());
            removable.for_each(&mut visit);
        }
        Ok(())
    }

    async fn sizes(&self) -> Result<BTreeMap<Class, u64>, VfsError> {
        let mut sizes = BTreeMap::new();
        for (archive, folder) in self.folders.values().flatten() {
            let add = |file: ArchivedFile| *sizes.entry(Class::of(&file)).or_default() += file.size;
            self.visit(archive, folder, add).await?;
        }
        Ok(sizes)
    }

    /// Removes the oldest files of `class` until `evicted` has `wanted` bytes.
    async fn evict(&self, class: Class, wanted: u64, evicted: &mut Evicted) -> Result<(), VfsError> {
        for folders in self.folders.values() {
            if evicted.bytes >= wanted {
                break;
            }

            let mut files = Vec::new();
            for (archive, folder) in folders {
                let add = |file| files.extend((Class::of(&file) == class).then_some((archive, file)));
                self.visit(archive, folder, add).await?;
            }
            files.sort_by_key(|(_, file)| file.time);

            for (archive, file) in files {
                if evicted.bytes >= wanted {
                    break;
                }
                archive.caller.destroy(&file.location.path).await?;
                evicted.files += 1;
                evicted.only_copies += u64::from(class != Class::Arrived);
                evicted.bytes += file.size;
            }
        }
        Ok(())
    }
}

impl Inner {
    async fn measure_room(self: &Arc<Self>, storage: &Arc<Object<Storage>>) -> Option<Room> {
        let caller = self.for_job(JOB, storage);
        let (_, request) = caller.stored_request(&VirtualPath::root()).ok()?;
        let mut room = caller.backend.room(&request).await?;

        let freeing = self.room.update(&storage.name, |state| state.freeing);
        room.free += freeing
            .filter(|(_, until)| Instant::now() < *until)
            .map_or(0, |(bytes, _)| bytes);
        Some(room)
    }

    /// Lets the archive give way, if `storage` is short of room for `bytes` that `account` or a job is about to write.
    /// The write itself finds out whether that was enough.
    pub(crate) async fn make_room(
        self: &Arc<Self>,
        storage: &Arc<Object<Storage>>,
        bytes: u64,
        account: impl FnOnce() -> Option<ObjectId>,
    ) {
        if !storage.spec.is_remote() && !self.room.take(&storage.name, bytes) {
            Box::pin(self.measure_and_evict(storage, bytes, account())).await;
        }
    }

    async fn measure_and_evict(
        self: &Arc<Self>,
        storage: &Arc<Object<Storage>>,
        bytes: u64,
        account: Option<ObjectId>,
    ) {
        let name = &storage.name;
        let turn = self.room.update(name, |state| state.turn.clone());
        let _turn = turn.lock().await;
        if self.room.take(name, bytes) {
            return;
        }

        let mut allowance = u64::MAX;
        if let Some(room) = self.measure_room(storage).await {
            let floor = room.reserve.saturating_add(bytes);
            allowance = room.free.saturating_sub(floor) / SHARE_OF_FREE_SPACE;

            let is_exhausted = self
                .room
                .update(name, |state| state.exhausted_until > Some(Instant::now()));
            if room.free < floor.saturating_add(room.margin / 2) && !is_exhausted {
                self.evict(storage, room, floor, account).await;
            }
        }
        self.room.update(name, |state| {
            state.allowance = Some((allowance, Instant::now() + MEASUREMENT_TTL));
        });
    }

    /// Removes files until the margin above `floor` is free, unless even all of them would not make the write possible.
    async fn evict(self: &Arc<Self>, storage: &Object<Storage>, room: Room, floor: u64, account: Option<ObjectId>) {
        let view = (self.view)();
        let wanted = floor.saturating_add(room.margin) - room.free;

        let mut evicted = Evicted::default();
        let eviction = async {
            let days = Days::read(self, &view, &storage.spec).await?;
            let sizes = days.sizes().await?;
            if room.free + sizes.values().sum::<u64>() < floor {
                return Ok(());
            }

            for class in order(&sizes, account) {
                // Once the write is safe, the rest of the margin is not worth a file of the next kind.
                if evicted.bytes > 0 && room.free + evicted.bytes >= floor + room.margin / 2 {
                    break;
                }
                days.evict(class, wanted, &mut evicted).await?;
            }
            Ok::<_, VfsError>(())
        };
        if let Err(error) = eviction.await {
            tracing::warn!(storage = %storage.name, %error, "failed to make room in the archive");
        }

        let now = Instant::now();
        self.room.update(&storage.name, |state| {
            let earlier = state
                .freeing
                .filter(|(_, until)| now < *until)
                .map_or(0, |(bytes, _)| bytes);
            if evicted.files > 0 {
                state.freeing = Some((earlier + evicted.bytes, now + room.delay));
            } else if floor - room.reserve <= room.margin {
                state.exhausted_until = Some(now + EXHAUSTION_TTL);
            }
        });

        if evicted.files > 0 {
            self.journal.record(Event::ArchiveEvicted {
                storage: storage.name.clone(),
                files: evicted.files,
                only_copies: evicted.only_copies,
                bytes: evicted.bytes,
            });
        }
    }

    /// Returns whether `storage` would have room for `bytes` once its archive has given way.
    pub(crate) async fn can_make_room(self: &Arc<Self>, storage: &Arc<Object<Storage>>, bytes: u64) -> bool {
        let view = (self.view)();
        let Some(room) = self.measure_room(storage).await else {
            return false;
        };

        let sizes = async { Days::read(self, &view, &storage.spec).await?.sizes().await };
        let removable = sizes.await.map_or(0, |sizes| sizes.values().sum());
        removable > 0 && room.free + removable >= room.reserve.saturating_add(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn account_that_fills_the_archive_pays_for_its_own_uploads() {
        let [ann, bob] = ["1-a", "1-b"].map(ObjectId::parse);
        let [of_ann, of_bob] = [ann, bob].map(Class::OnlyCopies);
        let sizes = BTreeMap::from([(Class::Arrived, 10), (of_ann, 20), (of_bob, 70)]);

        for (account, expected) in [
            (bob, [of_bob, Class::Arrived, of_ann]),
            (ann, [Class::Arrived, of_bob, of_ann]),
            (None, [Class::Arrived, of_bob, of_ann]),
        ] {
            assert!(order(&sizes, account) == expected, "{account:?}");
        }
    }
}
