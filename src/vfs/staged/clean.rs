//! Cleaning of staged files: a node's own leftovers at its start, and by age those of nodes that have left.
//!
//! Never because a node seems dead: it may come back, and its sessions with it.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::{Object, Storage};
use rustix::fs::{AtFlags, OFlags};

use super::partial::{names_in, open_again, whole_bytes};
use super::{
    RESERVED_ATTRIBUTE, Root, STAGING, StagedName, Target, map_errno, rename_in, resume_record, safe_unlink, state_at,
    takeover,
};
use crate::limits::{CLEAN_MAX, CLEAN_WAIT};
use crate::{Inner, Vfs, VfsError, local};

/// What a cleaning has done.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cleaned {
    /// Interrupted uploads that are kept for resume from now on.
    pub kept: u64,
    /// Staged files removed.
    pub removed: u64,
}

impl Vfs {
    /// Puts this node's leftovers in order, on every storage: interrupted uploads of an earlier life are kept for
    /// resume or removed, as each storage says. To be called on a view that has the storages, before the services open,
    /// so that they are shown at once, and again now and then: a storage that fails, as one that is not mounted yet, is
    /// logged and left for the next time. One that hangs is waited for at most [`CLEAN_WAIT`].
    pub async fn clean_at_start(&self) -> Cleaned {
        self.clean(at_start).await
    }

    /// Removes the staged files of nodes that are not in `members` (any more), and the kept ones of this node, once
    /// nobody has touched them for `age`. `members` are the ids of all nodes in the cluster, alive or not.
    pub async fn clean_departed(&self, members: &[u64], age: Duration) -> Cleaned {
        let members: Arc<[u64]> = members.into();
        self.clean(move |inner, storage| departed(inner, storage, &members, age))
            .await
    }

    async fn clean<J>(&self, job: J) -> Cleaned
    where
        J: Fn(&Inner, &Object<Storage>) -> Result<Cleaned, VfsError> + Clone + Send + 'static,
    {
        let mut all = Cleaned::default();
        let mut running = tokio::task::JoinSet::new();
        for storage in (self.inner.view)().storages.values() {
            let (inner, job, storage) = (self.inner.clone(), job.clone(), storage.clone());
            let (pool, name) = (inner.pool(&storage), storage.name.clone());
            running.spawn(async move {
                let cleaning = pool.run(move || {
                    // A missing one was told as that.
                    let Ok(root) = inner.root(&storage) else {
                        return Ok(Cleaned::default());
                    };
                    inner.look_again_for_case(&root, &storage);
                    let cleaned = job(&inner, &storage)?;
                    // Here, for nobody may wait for it any more.
                    inner.health.cleaned(&storage.name, &inner.journal);
                    Ok(cleaned)
                });
                // The job goes on by itself on the pool.
                let late = |_| Err(VfsError::Io("the storage took too long to be cleaned".to_owned()));
                let result = tokio::time::timeout(CLEAN_WAIT, cleaning).await;
                (name, result.unwrap_or_else(late))
            });
        }
        while let Some(ended) = running.join_next().await {
            match ended {
                Ok((_, Ok(cleaned))) => {
                    all.kept += cleaned.kept;
                    all.removed += cleaned.removed;
                }
                Ok((name, Err(error))) => self.inner.health.uncleaned(&name, &error, &self.inner.journal),
                Err(error) => tracing::error!(%error, "the cleaning of a storage ended without an answer"),
            }
        }
        all
    }
}

/// Puts this node's leftovers on one storage in order: each is kept or removed, as the storage says. What this
/// process has made itself is left alone, so it may run, and go on late, while uploads begin and end.
pub(crate) fn at_start(inner: &Inner, storage: &Object<Storage>) -> Result<Cleaned, VfsError> {
    let mut cleaned = Cleaned::default();
    let root = Root::open(&storage.spec.root)?;
    for_each_account(&root, |folder| {
        let earlier = |name: &StagedName| name.random >> 32 != u64::from(inner.life);
        let own = names_in(folder, |name| name.node == inner.node && !name.kept && earlier(name))?;
        // Before reservations are freed, which may be among them.
        for name in safe_unlink::put_all_back(inner, &root, folder, own) {
            if inner.held.by_file(&storage.name, &name).is_some() {
                continue;
            }
            free_reserved(inner, &root, folder, &name);
            let steps = name.target.is_of_upload();
            // Killed between the link that published it and the removal of this name: it is a finished file.
            let published = state_at(folder, &name.to_bytes()).is_ok_and(|seen| seen.attributes.links > 1);
            let resumable = name.target != Target::UNDER_WAY && storage.spec.keep_partial_uploads;
            if !published && (resumable || steps) && settle(folder, &name).is_some_and(|whole| whole > 0 || steps) {
                let kept = StagedName {
                    kept: true,
                    ..name.clone()
                };
                cleaned.kept += u64::from(rename_in(folder, &name, &kept).is_ok());
            } else {
                cleaned.removed += u64::from(remove(folder, &name));
            }
        }
        cleaned.removed += takeover::clean(folder)?;
        Ok(())
    })?;
    Ok(cleaned)
}

/// Removes the staged files on one storage of nodes that are no members any more, and the kept ones of this node,
/// once nobody has touched them for `age`; uploads in steps once they have expired, which their client was told.
pub(crate) fn departed(
    inner: &Inner,
    storage: &Object<Storage>,
    members: &[u64],
    age: Duration,
) -> Result<Cleaned, VfsError> {
    let mut cleaned = Cleaned::default();
    let age = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
    let root = Root::open(&storage.spec.root)?;
    for_each_account(&root, |folder| {
        let (expired, promised) = resume_record::expire(folder, &storage.name, inner.clock.now())?;
        cleaned.removed += expired;
        let theirs = |name: &StagedName| !members.contains(&name.node) && name.node != inner.node;
        let ours = |name: &StagedName| name.node == inner.node && name.kept;
        let by_age = |name: &StagedName| (theirs(name) || ours(name)) && !promised.contains(&name.target);
        let is_old = |name: &StagedName| {
            state_at(folder, &name.to_bytes())
                .is_ok_and(|seen| inner.clock.now().0.saturating_sub(seen.changed.0) >= age)
        };
        let mut old = names_in(folder, by_age)?;
        old.retain(is_old);
        for name in safe_unlink::put_all_back(inner, &root, folder, old) {
            free_reserved(inner, &root, folder, &name);
            cleaned.removed += u64::from(remove(folder, &name));
        }
        Ok(())
    })?;
    Ok(cleaned)
}

/// Cuts what a killed process left to what is whole, and puts it on the storage, where other nodes see it; how many
/// bytes that is.
fn settle(folder: &OwnedFd, name: &StagedName) -> Option<u64> {
    let file = open_again(folder, name).ok()?;
    let whole = whole_bytes(&file, None).ok()?;
    rustix::fs::fsync(file).ok().map(|()| whole)
}

/// Removes a staged file, or a folder that has not got its name.
fn remove(folder: &OwnedFd, name: &StagedName) -> bool {
    local::remove_all(folder, &name.to_bytes()).is_ok()
}

/// Runs `each` on every account's staging folder and takes empty ones away.
fn for_each_account(root: &Root, mut each: impl FnMut(&OwnedFd) -> Result<(), VfsError>) -> Result<(), VfsError> {
    let all = match root.open_at(STAGING, OFlags::PATH | OFlags::DIRECTORY, 0) {
        Ok(all) => all,
        Err(rustix::io::Errno::NOENT) => return Ok(()),
        Err(errno) => return Err(map_errno("opening the staging folder", errno)),
    };
    let folders = local::entries(&all).map_err(|errno| map_errno("reading the staging folder", errno))?;
    for entry in folders.take(CLEAN_MAX) {
        let entry = entry.map_err(|errno| map_errno("reading the staging folder", errno))?;
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") {
            continue;
        }
        let rel = [STAGING, b"/", name.to_bytes()].concat();
        let Ok(folder) = root.folder(&rel) else { continue };
        each(&folder)?;
        // Fails unless it is empty; a writer that needs it at this moment makes it again.
        let _ = rustix::fs::unlinkat(&all, name, AtFlags::REMOVEDIR);
    }
    Ok(())
}

/// Takes back the empty file that reserved a name for a staged file whose node was killed.
fn free_reserved(inner: &Inner, root: &Root, folder: &OwnedFd, name: &StagedName) {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let Ok(file) = rustix::fs::openat(folder, name.to_bytes(), flags, rustix::fs::Mode::empty()) else {
        return;
    };
    let mut note = vec![0; 64 + argosy_model::path::PATH_BYTES_MAX * 2];
    let Ok(length) = rustix::fs::fgetxattr(&file, RESERVED_ATTRIBUTE, &mut note[..]) else {
        return;
    };
    let mut parts = note[..length].splitn(3, |byte| *byte == b':');
    let mut number = || u64::from_str_radix(std::str::from_utf8(parts.next()?).ok()?, 16).ok();
    if let (Some(device), Some(inode)) = (number(), number()) {
        let reserved = (parts.next().unwrap_or_default(), (device, inode));
        safe_unlink::release(inner, root, reserved, folder, &file);
    }
}
