//! Keeps a file from being served or removed while another program is still writing it.
//!
//! An upload appears when it is complete, but a program on the file system writes under the final name.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use argosy_events::Event;
use argosy_model::catalog::StoragePath;
use argosy_model::path::VirtualPath;
use argosy_storage::{Attributes, File, FileVersion, MountedPath, Policy};
use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::context::OpContext;
use crate::events::tracking::stored_at;
use crate::{Endpoint, VfsError};

/// How long the file of another program must be unchanged before a client gets it.
const QUIET_TIME: Duration = Duration::from_secs(2);
/// How long the file of another program is watched after it has been taken. A program that stalls for longer is not noticed.
pub const GROWTH_TIME: Duration = Duration::from_hours(1);
/// The waits before each look at a file that has been archived. They add up to [`GROWTH_TIME`].
const GROWTH_CHECKS: [Duration; 6] = [
    Duration::from_secs(2),
    Duration::from_secs(8),
    Duration::from_secs(20),
    Duration::from_secs(60),
    Duration::from_secs(510),
    Duration::from_secs(3000),
];
/// The archived files that this node watches.
static WATCHES: Watches<20_000> = Watches::new();

/// The latest `LIMIT` watches. A further one ends the oldest, whose program is the least likely to continue.
struct Watches<const LIMIT: usize>(Mutex<VecDeque<oneshot::Sender<()>>>);

impl<const LIMIT: usize> Watches<LIMIT> {
    const fn new() -> Self {
        Self(Mutex::new(VecDeque::new()))
    }

    /// Returns a future that completes when the new watch has to end early.
    fn begin(&self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        let mut watches = self.0.lock();
        if watches.len() == LIMIT {
            watches.pop_front();
        }
        watches.push_back(sender);
        receiver
    }
}

impl Endpoint {
    /// Returns whether another program is known to have the file at `path` open for writing.
    pub async fn has_writer(&self, path: &VirtualPath) -> bool {
        if self.is_remote() {
            return false;
        }

        let Ok((backend, request)) = self.caller().stored_request(path) else {
            return false;
        };
        match backend.open_for_reading(&request).await {
            Ok(file) => file.has_writer().await,
            Err(_) => false,
        }
    }

    /// Waits a moment, and returns whether the file at `path` still has `size` bytes and no known writer.
    pub async fn is_finished(&self, path: &VirtualPath, size: u64) -> bool {
        sleep(QUIET_TIME).await;
        let found = self.caller().attributes(path).await;
        found.is_ok_and(|file| file.size == size) && !self.has_writer(path).await
    }

    /// Watches an archived file of `size` bytes for an hour. If it grows, returns its attributes once it has stopped.
    pub async fn await_growth(&self, path: &VirtualPath, size: u64) -> Option<Attributes> {
        let mut early_end = WATCHES.begin();

        for wait in GROWTH_CHECKS {
            let is_last = tokio::time::timeout(wait, &mut early_end).await.is_ok();
            let file = self.attributes_at_rest(path, size).boxed().await?;
            if file.size > size {
                return Some(file);
            }
            if is_last {
                break;
            }
        }
        None
    }

    /// Returns the attributes of the file at `path`, as soon as it has at most `size` bytes or has stopped growing.
    async fn attributes_at_rest(&self, path: &VirtualPath, size: u64) -> Option<Attributes> {
        loop {
            let file = self.caller().attributes(path).await.ok()?;
            if file.size <= size || self.is_finished(path, file.size).await {
                return Some(file);
            }
        }
    }
}

impl OpContext {
    /// Returns where the file at `mounted` is, if another program may have put it into the folder of a partner.
    fn foreign_place(&self, mounted: &MountedPath) -> Option<StoragePath> {
        let storage = &mounted.storage.spec;
        let is_file_system = !storage.is_remote() && storage.capabilities().file_ids;
        if !is_file_system || self.tracking.is_some() || self.inner.hooks.tracker.is_none() {
            return None;
        }

        let place = stored_at(&mounted.clone().into())?;
        (self.inner.view)().partner_at(&place).map(|_| place)
    }

    /// Fails with `InUse` if another program is writing `file`, which this context is about. May wait to find out.
    pub(crate) async fn check_finished(&self, file: &dyn File) -> Result<(), VfsError> {
        let opened = file.open_result();
        let Some(before) = &opened.attributes else {
            return Ok(());
        };
        if self.foreign_place(&opened.location.mounted).is_none() {
            return Ok(());
        }
        if file.has_writer().await {
            return Err(VfsError::InUse);
        }

        let age = Duration::from_millis(self.inner.clock.now().0.abs_diff(before.modified.0));
        let Some(rest) = QUIET_TIME.checked_sub(age) else {
            return Ok(());
        };
        sleep(rest).await;

        if FileVersion::of(&file.attributes().await?) != FileVersion::of(before) {
            return Err(VfsError::InUse);
        }
        Ok(())
    }

    /// Like [`check_finished`](Self::check_finished), before the file at `mounted` is removed.
    pub(crate) async fn check_removable(&self, mounted: &MountedPath) -> Result<(), VfsError> {
        if self.foreign_place(mounted).is_none() {
            return Ok(());
        }
        match self.open_unrestricted(mounted).await {
            Ok(file) => self.check_finished(&*file).await,
            // The removal has the right error.
            Err(_) => Ok(()),
        }
    }

    /// Reports the file of `size` bytes that a partner has collected from `path` as unread, if its program turns out not
    /// to have finished it. It is now at `archived`.
    pub(crate) fn watch_collected(&self, path: &VirtualPath, archived: VirtualPath, size: u64) -> Option<()> {
        let mounted = self.locate(path).ok()??;
        self.foreign_place(&mounted)?;

        let endpoint = self.inner.endpoint(crate::archive::JOB, &mounted.storage);
        let mut event = self.describe_unread(path, archived.clone());
        let inner = Arc::clone(&self.inner);
        let account = self.session.object_id(&(inner.view)());
        tokio::spawn(async move {
            if let Some(grown) = endpoint.await_growth(&archived, size).await {
                event.details.size = Some(grown.size);
                inner.journal.record_for(account, Event::FileOperation(event));
            }
        });
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watch_beyond_the_limit_ends_the_oldest() {
        let watches = Watches::<2>::new();
        let begun = [watches.begin(), watches.begin(), watches.begin()];

        let has_ended = begun.map(|watch| watch.now_or_never().is_some());
        assert_eq!(has_ended, [true, false, false]);
    }
}
