//! Gives our own files another first character on a server that refuses a leading dot.
//!
//! There, `.argosy-*` is stored as `_argosy-*`. Callers see only the first form. Another node may have used either, so an
//! operation that fails with one is tried with the other.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use argosy_model::clock::UnixMillis;
use argosy_storage::names::split;
use argosy_util::task::dyn_async;

use crate::client::{Client, Listing, Reader, RemoteAttributes, RemoteEntry, RemoteError, WriteMode, Writer};

const DOTTED: &[u8] = b".argosy-";
const UNDOTTED: &[u8] = b"_argosy-";

/// A client that finds out which form its server accepts.
pub(crate) struct DotNameClient {
    pub inner: Box<dyn Client>,
    /// Shared by the connections to one server.
    pub refuses_dots: Arc<AtomicBool>,
}

/// Returns `path` with the other form of its name, if it is one of ours.
fn undotted(path: &[u8]) -> Option<Vec<u8>> {
    let name = split(path).1;
    let rest = name.strip_prefix(DOTTED)?;
    Some([&path[..path.len() - name.len()], UNDOTTED, rest].concat())
}

/// Returns whether the server may have refused the name. Samba reports a vetoed one as missing.
fn may_be_about_name<T>(result: &Result<T, RemoteError>) -> bool {
    use RemoteError::{Denied, Failed, InvalidName, NotFound};
    matches!(result, Err(NotFound | Denied(_) | Failed(_) | InvalidName(_)))
}

impl DotNameClient {
    /// Runs `operation` with the likely form, and then with the other. If both fail, the first error counts.
    async fn either<'a, A, T, F>(
        &self,
        dotted: &'a A,
        undotted: Option<&'a A>,
        operation: impl Fn(&'a A) -> F,
    ) -> Result<T, RemoteError>
    where
        A: ?Sized,
        F: Future<Output = Result<T, RemoteError>>,
    {
        let (likely, other) = match undotted {
            None => return operation(dotted).await,
            Some(undotted) if self.refuses_dots.load(Ordering::Relaxed) => (undotted, dotted),
            Some(undotted) => (dotted, undotted),
        };

        let first = operation(likely).await;
        if !may_be_about_name(&first) || !self.inner.is_usable() {
            return first;
        }
        let second = operation(other).await;
        if may_be_about_name(&second) { first } else { second }
    }

    /// Creates a file. A partner might collect one that is not hidden, so it gets that name only after a second refusal of
    /// the other, when the folder is known to be writable.
    async fn create(&self, dotted: &[u8], undotted: &[u8], mode: WriteMode) -> Result<Box<dyn Writer>, RemoteError> {
        if self.refuses_dots.load(Ordering::Relaxed) {
            return self.inner.write(undotted, mode).await;
        }

        let first = self.inner.write(dotted, mode).await;
        if !may_be_about_name(&first) || !self.inner.is_usable() {
            return first;
        }
        let Ok(trial) = self.inner.write(undotted, mode).await else {
            return first;
        };
        trial.finish().await?;

        let second = self.inner.write(dotted, mode).await;
        if may_be_about_name(&second) {
            tracing::info!(
                "a remote server refuses names with a leading dot, so temporary names begin with an underscore"
            );
            self.refuses_dots.store(true, Ordering::Relaxed);
            return self.inner.write(undotted, WriteMode::Replace).await;
        }

        second?.finish().await?;
        self.inner.remove(undotted).await?;
        self.inner.write(dotted, WriteMode::Replace).await
    }
}

#[dyn_async]
impl Client for DotNameClient {
    fn is_usable(&self) -> bool {
        self.inner.is_usable()
    }

    fn refuses_dot_names(&self) -> bool {
        self.refuses_dots.load(Ordering::Relaxed)
    }

    async fn ping(&self) -> Result<(), RemoteError> {
        self.inner.ping().await
    }

    async fn stat(&self, path: &[u8]) -> Result<RemoteAttributes, RemoteError> {
        self.either(path, undotted(path).as_deref(), |path| self.inner.stat(path))
            .await
    }

    async fn list(&self, path: &[u8]) -> Result<Box<dyn Listing>, RemoteError> {
        Ok(Box::new(DotNameListing(self.inner.list(path).await?)))
    }

    async fn read(&self, path: &[u8], offset: u64) -> Result<Box<dyn Reader>, RemoteError> {
        self.either(path, undotted(path).as_deref(), |path| self.inner.read(path, offset))
            .await
    }

    async fn write(&self, path: &[u8], mode: WriteMode) -> Result<Box<dyn Writer>, RemoteError> {
        match (undotted(path), mode) {
            (Some(other), WriteMode::New | WriteMode::Replace) => self.create(path, &other, mode).await,
            (other, _) => {
                self.either(path, other.as_deref(), |path| self.inner.write(path, mode))
                    .await
            }
        }
    }

    async fn rename(&self, from: &[u8], to: &[u8], replace: bool) -> Result<(), RemoteError> {
        let dotted = [from, to].map(<[u8]>::to_vec);
        let other = [from, to].map(|path| undotted(path).unwrap_or_else(|| path.to_vec()));

        let other = Some(&other).filter(|other| **other != dotted);
        self.either(&dotted, other, |[from, to]| self.inner.rename(from, to, replace))
            .await
    }

    async fn remove(&self, path: &[u8]) -> Result<(), RemoteError> {
        self.either(path, undotted(path).as_deref(), |path| self.inner.remove(path))
            .await
    }

    async fn create_folder(&self, path: &[u8]) -> Result<(), RemoteError> {
        self.inner.create_folder(path).await
    }

    async fn remove_folder(&self, path: &[u8]) -> Result<(), RemoteError> {
        self.inner.remove_folder(path).await
    }

    async fn set_times(&self, path: &[u8], accessed: UnixMillis, modified: UnixMillis) -> Result<(), RemoteError> {
        let other = undotted(path);
        self.either(path, other.as_deref(), |path| {
            self.inner.set_times(path, accessed, modified)
        })
        .await
    }
}

struct DotNameListing(Box<dyn Listing>);

#[dyn_async]
impl Listing for DotNameListing {
    async fn next(&mut self) -> Result<Vec<RemoteEntry>, RemoteError> {
        let mut entries = self.0.next().await?;
        for entry in &mut entries {
            if let Some(rest) = entry.name.strip_prefix(UNDOTTED) {
                entry.name = [DOTTED, rest].concat().into();
            }
        }
        Ok(entries)
    }
}
