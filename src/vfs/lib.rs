//! An account's view of storage: mounts, permissions, staged uploads and file events.
//!
//! Every protocol reaches files through [`Vfs`], which authorizes each operation against the latest view of the catalog.
//! A staged upload becomes visible only when it is committed.
//!
//! - Each call asks the latest view: session, account, right; an open file asks again at each read, write and end,
//!   and judges anew where the view has changed. A path behind a symbolic link is decided on as well.
//! - A new or emptied file is staged in the hidden folder `.argosy-staging` at its storage's root and published at its
//!   end. A storage is one file system.
//! - A staged upload that its session has let go of, or that nobody has written to for
//!   [`limits::QUIET_MILLIS`], is a *partial*: its account sees it, opens it for writing without truncate to go on,
//!   or removes it. Going on takes it from whoever still holds it, on any node: the staged file gets a new name with a
//!   higher generation, and the old holder, who looks for the name before each write and can publish or delete
//!   only by it, is told [`VfsError::TakenOver`]. What another node may still write to goes on as a copy, so that a
//!   write that was under way there never reaches what is published here; what was kept goes on as it is.
//! - A handle that only reads never publishes; of several that write, each end publishes what is there.
//! - Blocking work runs on threads of the storage's own; on the caller's runs only what memory answers: reads from the
//!   page cache; on this machine's own file systems looks at and opens of what was looked up before; and small uploads
//!   to a file system that is nothing but memory.

mod audit;
mod buffers;
mod case;
mod fast_path;
mod file;
mod handle;
mod handle_authz;
mod handle_limits;
mod hash_copy;
mod health;
pub mod limits;
mod listing;
mod local;
mod ls_format;
mod open;
mod path_ops;
mod permissions;
mod pool;
mod rate_limit;
mod rename_link;
mod resolve;
mod resumable;
mod staged;
mod sync;
#[cfg(any(test, feature = "testing"))]
mod testing;
#[cfg(test)]
mod tests;
mod types;
mod write_queue;
mod written_ranges;
mod xattrs;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use argosy_events::{FileVerb, Journal};
use argosy_model::catalog::{AgeSource, Object, Operation, Storage, View, ViewSource};
use argosy_model::clock::Clock;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_session::Session;
use bytes::Bytes;
use parking_lot::Mutex;

use audit::in_event;
use case::Case;
use handle_limits::Slots;
use health::Health;
pub use listing::Listing;
use listing::Reader;
use local::Faults;
use pool::{Pool, Pools};
use rate_limit::RateLimiter;
use resolve::{MountRelation, OpContext};
use staged::registry::UploadRegistry;

pub use buffers::{Buffers, Chunk};
pub use handle::OpenFile;
pub use hash_copy::{Hash, Hashing, RunningHash};
pub use ls_format::{dated_line, long_line, put_name};
pub use permissions::Permissions;
pub use resumable::{NewUpload, ResumableUpload, UploadState};
pub use staged::clean::Cleaned;
pub use staged::staged_dir::UnseenFolder;
pub use types::{AttributeChange, Attributes, Condition, Entry, FileType, OpenOptions, Space, VfsError};

/// The door. One per node; cheap to clone.
#[derive(Clone)]
pub struct Vfs {
    inner: Arc<Inner>,
    /// What events say was spoken; `None`: the session's protocol.
    protocol: Option<&'static str>,
    /// Which of a session's clients asks: it sees its own uploads by their names. `None`: one that sees none.
    client: Option<u64>,
    /// Whom events name; `None`: the session's peer.
    peer: Option<SocketAddr>,
    /// The folder that is filled through it before anybody sees it.
    unseen: Option<Arc<staged::staged_dir::StagedDir>>,
}

struct Inner {
    view: ViewSource,
    clock: Clock,
    journal: Journal,
    node: u64,
    /// Random at each start: tells what this process has staged from what an earlier one left.
    life: u32,
    pools: Pools,
    held: UploadRegistry,
    slots: Arc<Slots>,
    health: Health,
    case: Case,
    faults: Faults,
    buffers: Arc<Buffers>,
    pace: Arc<RateLimiter>,
    /// The next client of a session that several share.
    next_client: AtomicU64,
    /// How long ago a leader was confirmed; unset: not known, and nothing is refused for it.
    confirmed: OnceLock<AgeSource>,
}

impl Inner {
    /// Refuses what would be done by a view that is older than the settings allow.
    fn fresh(&self, view: &View) -> Result<(), VfsError> {
        let stale = self.confirmed.get().and_then(|confirmed| view.stale(|| confirmed()));
        stale.map_or(Ok(()), |reason| Err(VfsError::Stale(reason)))
    }

    fn pool(&self, storage: &Object<Storage>) -> Pool {
        self.pools.get(storage, Instant::now)
    }
}

impl Vfs {
    /// `node` is this node's id; it stands in the names of staged uploads.
    pub fn new(view: ViewSource, clock: Clock, journal: Journal, node: u64) -> Self {
        Self::with_faults(view, clock, journal, node, Faults::default())
    }

    fn with_faults(view: ViewSource, clock: Clock, journal: Journal, node: u64, faults: Faults) -> Self {
        Self {
            inner: Arc::new(Inner {
                view,
                clock,
                journal,
                node,
                life: staged::random_bits().unwrap_or_default(),
                pools: Pools::default(),
                held: UploadRegistry::default(),
                slots: Slots::of_process(),
                health: Health::default(),
                case: Case::default(),
                faults,
                buffers: Arc::default(),
                pace: Arc::default(),
                next_client: AtomicU64::new(1),
                confirmed: OnceLock::new(),
            }),
            protocol: None,
            client: Some(0),
            peer: None,
            unseen: None,
        }
    }

    /// The same door for a session that speaks more than one protocol: what is done through it is recorded under this
    /// one's name.
    pub fn speaking(&self, protocol: &'static str) -> Self {
        Self {
            protocol: Some(protocol),
            ..self.clone()
        }
    }

    /// The same door for one of several clients that go on with the same session: what it uploads, it alone sees by its
    /// name before the end.
    pub fn for_client(&self) -> Self {
        Self {
            client: Some(self.inner.next_client.fetch_add(1, Ordering::Relaxed)),
            ..self.clone()
        }
    }

    /// The same where nobody knows which client a request is from: none of them sees an upload by its name before its
    /// end.
    pub fn for_requests(&self) -> Self {
        Self {
            client: None,
            ..self.clone()
        }
    }

    /// The same for one of several connections over which a session goes on: events name its `peer`.
    pub fn for_peer(&self, peer: SocketAddr) -> Self {
        Self {
            peer: Some(peer),
            ..self.clone()
        }
    }

    /// From now on nothing is done while `confirmed` is above the settings' `max_staleness`; the first that is
    /// given stays.
    pub fn refuse_when_older(&self, confirmed: AgeSource) {
        let _ = self.inner.confirmed.set(confirmed);
    }

    fn asker(&self, session: &Arc<Session>) -> OpContext {
        let speaks = (
            self.protocol.unwrap_or(session.protocol()),
            self.peer.unwrap_or(session.peer),
        );
        let mut asker = OpContext::new(self.inner.clone(), session.clone(), speaks, self.client);
        asker.unseen.clone_from(&self.unseen);
        asker
    }

    /// Attributes; `follow` looks behind a symbolic link at the end. Allowed to whoever may list the folder that
    /// holds the path, or may do anything to the path itself.
    pub async fn attributes(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
        follow: bool,
    ) -> Result<Attributes, VfsError> {
        let asker = self.asker(session);
        let Some(place) = asker.place(path)? else {
            return match asker.standing(path)? {
                MountRelation::Ordinary => Err(VfsError::NotFound),
                _ => Ok(listing::virtual_folder(self.inner.clock.now())),
            };
        };
        asker.may_look(path)?;
        if let Some(spot) = fast_path::spot(&asker, &place, false) {
            return path_ops::attributes_at(&asker, &spot);
        }
        let job_place = place.clone();
        asker
            .run(&place, move |asker| path_ops::attributes(asker, job_place, follow))
            .await
    }

    /// What the session may do by the latest view, for who offers nothing that would be refused. Nothing is looked up
    /// on a storage: each step is decided again when it is done.
    pub fn permissions(&self, session: &Arc<Session>) -> Result<Permissions, VfsError> {
        let access = self.asker(session).access()?;
        let service = session.service.clone();
        Ok(Permissions { access, service })
    }

    /// Opens a folder for reading.
    pub async fn list(&self, session: &Arc<Session>, path: &VirtualPath) -> Result<Listing, VfsError> {
        let asker = self.asker(session);
        let result = self.open_listing(&asker, path).await;
        asker.recorded(FileVerb::Listed, path, None, result)
    }

    async fn open_listing(&self, asker: &OpContext, path: &VirtualPath) -> Result<Listing, VfsError> {
        let listing = |storage, reader| Listing {
            asker: asker.to_keep(),
            storage,
            reader: Arc::new(Mutex::new(reader)),
        };
        let Some(place) = asker.place(path)? else {
            return match asker.standing(path)? {
                MountRelation::Ordinary => Err(VfsError::NotFound),
                _ => Ok(listing(None, Reader::of_mounts(asker, path)?)),
            };
        };
        asker.authorize(Operation::List, path)?;
        let slot = asker.inner.slots.take(&asker.session)?;
        let job_place = place.clone();
        let reader = asker.run(&place, move |asker| Reader::open(asker, job_place)).await?;
        Ok(listing(Some((place.storage, slot)), reader))
    }

    /// Opens or makes a file. A new or emptied file is staged and published by [`OpenFile::commit`]; an existing one
    /// is opened in place; a partial of the account is gone on with, which takes it from whoever held it.
    pub async fn open(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
        options: &OpenOptions,
    ) -> Result<OpenFile, VfsError> {
        let asker = self.asker(session);
        let result = Self::open_file(&asker, path, options).await;
        if let Err(error) = &result {
            asker.record(FileVerb::OpenFailed, path, None, 0, Some(error));
        }
        result
    }

    async fn open_file(asker: &OpContext, path: &VirtualPath, options: &OpenOptions) -> Result<OpenFile, VfsError> {
        let wanted = options.wanted();
        let Some(place) = asker.place(path)? else {
            // Says why: a folder that leads to mounts, or nothing at all.
            return asker.permitted(wanted, path).and(Err(VfsError::NotFound));
        };
        asker.may_open(wanted, path)?;
        let slot = asker.inner.slots.take(&asker.session)?;
        let reads = options.only_reads();
        if (reads || options.begins_anew())
            && let Some(spot) = fast_path::spot(asker, &place, reads)
            && (reads || spot.root.is_in_memory())
        {
            return open::open_at(asker, spot, options, slot).map(OpenFile::new);
        }
        open::on_pool(asker, &place, options, slot).await
    }

    /// Changes attributes by path, behind a symbolic link at its end.
    pub async fn set_attributes(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
        change: &AttributeChange,
    ) -> Result<(), VfsError> {
        self.change_attributes(session, path, change, true).await
    }

    /// Changes attributes by path; of a symbolic link at its end its own, of which only the times can be changed.
    pub async fn set_link_attributes(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
        change: &AttributeChange,
    ) -> Result<(), VfsError> {
        self.change_attributes(session, path, change, false).await
    }

    async fn change_attributes(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
        change: &AttributeChange,
        follow: bool,
    ) -> Result<(), VfsError> {
        let asker = self.asker(session);
        let change = change.clone();
        let job = move |asker: &OpContext, place| path_ops::set_attributes(asker, place, &change, follow);
        // Write alone allows it on the session's own upload; which one is needed shows on the disk.
        let either = [Operation::SetAttributes, Operation::Write];
        let tell = in_event(FileVerb::AttributesSet, path, None);
        Self::change_one(&asker, either, path, job, tell).await
    }

    /// Makes one folder.
    pub async fn make_folder(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
        mode: Option<u32>,
    ) -> Result<(), VfsError> {
        let asker = self.asker(session);
        let job = move |asker: &OpContext, place| path_ops::make_folder(asker, place, mode);
        let tell = in_event(FileVerb::FolderCreated, path, None);
        Self::change_one(&asker, [Operation::MakeFolder], path, job, tell).await
    }

    /// Removes an empty folder.
    pub async fn remove_folder(&self, session: &Arc<Session>, path: &VirtualPath) -> Result<(), VfsError> {
        let asker = self.asker(session);
        let tell = in_event(FileVerb::FolderRemoved, path, None);
        Self::change_one(&asker, [Operation::RemoveFolder], path, path_ops::remove_folder, tell).await
    }

    /// Removes a file or a link.
    pub async fn remove(&self, session: &Arc<Session>, path: &VirtualPath) -> Result<(), VfsError> {
        let asker = self.asker(session);
        let tell = in_event(FileVerb::Deleted, path, None);
        Self::change_one(&asker, [Operation::Delete], path, path_ops::remove, tell).await
    }

    /// Moves; without `overwrite` an existing target is left alone and the answer is [`VfsError::Exists`]. With it,
    /// an existing target needs the right to overwrite; the right to delete is not asked for.
    pub async fn rename(
        &self,
        session: &Arc<Session>,
        from: &VirtualPath,
        to: &VirtualPath,
        overwrite: bool,
    ) -> Result<(), VfsError> {
        let asker = self.asker(session);
        let rights = (Operation::Rename, Operation::Rename);
        let job = move |asker: &OpContext, from, to| rename_link::rename(asker, from, to, overwrite);
        let tell = in_event(FileVerb::Renamed, from, Some(to));
        Self::change_two(&asker, rights, (from, to), job, tell).await
    }

    /// Makes a symbolic link at `link`; `target` is what the client sent. An absolute target is stored relative
    /// within its mount; one that leaves the mount is refused.
    pub async fn make_link(&self, session: &Arc<Session>, target: &[u8], link: &VirtualPath) -> Result<(), VfsError> {
        let asker = self.asker(session);
        let (text, at) = (Bytes::copy_from_slice(target), link.clone());
        let sent = text.clone();
        let job = move |asker: &OpContext, place| rename_link::make_link(asker, &text, place);
        let tell = move |asker: &OpContext, result: Result<VirtualPath, VfsError>| {
            let folder = result.as_ref().unwrap_or(&at).parent();
            let target = VirtualPath::resolve(&folder.unwrap_or_else(VirtualPath::root), &sent).ok();
            asker.recorded(FileVerb::Linked, &at, target.as_ref(), result.map(|_| ()))
        };
        Self::change_one(&asker, [Operation::Links], link, job, tell).await
    }

    /// Gives a file a second name. Whoever does it must be allowed to change the file under the name that it has.
    pub async fn make_hard_link(
        &self,
        session: &Arc<Session>,
        existing: &VirtualPath,
        link: &VirtualPath,
    ) -> Result<(), VfsError> {
        let asker = self.asker(session);
        let rights = (Operation::Links, Operation::Links);
        let tell = in_event(FileVerb::Linked, existing, Some(link));
        Self::change_two(&asker, rights, (existing, link), rename_link::make_hard_link, tell).await
    }

    /// Where a symbolic link points, as relative text. Allowed as [`attributes`](Self::attributes) is.
    pub async fn read_link(&self, session: &Arc<Session>, path: &VirtualPath) -> Result<Bytes, VfsError> {
        let asker = self.asker(session);
        let place = asker.place(path)?.ok_or(VfsError::NotFound)?;
        asker.may_look(path)?;
        let job_place = place.clone();
        asker
            .run(&place, move |asker| rename_link::read_link(asker, job_place))
            .await
    }

    /// Space of the file system behind a path. Allowed as [`attributes`](Self::attributes) is.
    pub async fn space(&self, session: &Arc<Session>, path: &VirtualPath) -> Result<Space, VfsError> {
        let asker = self.asker(session);
        let place = asker.place(path)?.ok_or(VfsError::NotFound)?;
        asker.may_look(path)?;
        let job_place = place.clone();
        let job = move |asker: &OpContext| {
            let spot = asker.spot(job_place, true)?;
            asker.may_look(&spot.path)?;
            // A name that only a staged upload has lies on the same file system as its folder.
            let there = if spot.seen.is_some() {
                spot.rel.as_slice()
            } else {
                spot.parent()
            };
            spot.root.space(there)
        };
        asker.run(&place, job).await
    }

    /// Whether the session has a file or a folder open.
    pub fn has_open(&self, session: &Session) -> bool {
        self.inner.slots.has(session.id)
    }

    /// The storages that failed last and have not worked since, and those that need another setting.
    pub fn unhealthy_storages(&self) -> Vec<Name> {
        self.inner.unhealthy()
    }
}
