//! Access to the internals of the POSIX backend, for the tests of the VFS.

#![allow(clippy::unwrap_used, reason = "only for tests")]

use std::sync::Arc;
use std::sync::atomic::Ordering;

use argosy_model::catalog::{Object, Storage};
use argosy_model::ids::Name;

pub use super::case::{all_resolve_in_other_case, may_be_alias};
use super::file::PosixFile;
use super::handle::PosixHandle;
pub use super::pool::Pool;
use super::staged::{partial, takeover};
use super::{Posix, fast_path};
use crate::{ClientId, File, Request, StorageError};

fn posix_file(file: &dyn File) -> Arc<PosixFile> {
    PosixHandle::downcast(file).unwrap()
}

/// Returns the thread pool of a storage.
pub fn pool(posix: &Posix, storage: &Object<Storage>) -> Pool {
    posix.pool(storage)
}

/// Returns whether the file would be closed on the caller's thread.
pub fn can_close_inline(file: &dyn File) -> bool {
    fast_path::can_close_inline(&posix_file(file))
}

/// Returns the offset up to which writeback has been started.
pub fn writeback_offset(file: &dyn File) -> u64 {
    posix_file(file).write_queue.writeback_offset()
}

/// Returns whether `client` has an upload to `rel` registered.
pub fn has_upload(posix: &Posix, client: ClientId, storage: &Name, rel: &[u8]) -> bool {
    posix.uploads.get(Some(client), storage, rel).is_some()
}

/// Performs the first step of releasing the last writer of an upload, and returns the second.
pub fn start_release(file: &dyn File) -> impl FnOnce() + use<> {
    let file = posix_file(file);
    file.io_state.closed.store(true, Ordering::SeqCst);
    assert!(file.staged.as_ref().unwrap().drop_writer());
    move || file.staged.as_ref().unwrap().interrupt(&file.context, true)
}

/// Looks a path up, and returns the step that takes its upload over and says whether there was one.
pub fn start_takeover(posix: &Arc<Posix>, request: &Request) -> impl FnOnce() -> Result<bool, StorageError> + use<> {
    let context = posix.context(request);
    let resolved = context.resolve(request.mounted.clone(), true).unwrap();
    move || partial::take_over(&context, resolved).map(|taken| taken.is_ok())
}

/// Makes the copy with which a large resumable upload is taken over from another node.
pub async fn copy_in_slices(posix: &Arc<Posix>, request: &Request, id: u128) -> Result<(), StorageError> {
    takeover::copy_in_slices(&posix.context(request), &request.mounted, Some(id)).await
}
