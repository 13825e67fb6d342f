//! Reports the result and duration of each operation on a server.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use argosy_model::clock::UnixMillis;
use argosy_storage::object::RequestObserver;
use argosy_util::task::dyn_async;

use crate::client::{Client, Connector, Listing, Observer, Reader, RemoteAttributes, RemoteError, WriteMode, Writer};

/// Counts the open connections of a storage. Clones share the count.
#[derive(Clone, Default)]
pub struct ConnectionCount(Arc<AtomicUsize>);

impl ConnectionCount {
    /// Returns the number of logged-in connections, whether in use or idle.
    pub fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

/// A connector whose logins and operations are reported. Listings, uploads and downloads are measured until they have
/// started.
pub struct MeteredConnector {
    pub inner: Arc<dyn Connector>,
    pub requests: RequestObserver,
    pub connections: ConnectionCount,
}

#[dyn_async]
impl Connector for MeteredConnector {
    async fn connect(&self, observer: &Observer) -> Result<Box<dyn Client>, RemoteError> {
        let inner = measure(&self.requests, "connect", self.inner.connect(observer)).await?;
        self.connections.0.fetch_add(1, Ordering::Relaxed);
        Ok(Box::new(MeteredClient {
            inner,
            requests: self.requests.clone(),
            connections: self.connections.clone(),
        }))
    }
}

struct MeteredClient {
    inner: Box<dyn Client>,
    requests: RequestObserver,
    connections: ConnectionCount,
}

impl Drop for MeteredClient {
    fn drop(&mut self) {
        self.connections.0.fetch_sub(1, Ordering::Relaxed);
    }
}

async fn measure<T>(
    requests: &RequestObserver,
    operation: &'static str,
    work: impl Future<Output = Result<T, RemoteError>>,
) -> Result<T, RemoteError> {
    let start = Instant::now();
    let result = work.await;
    let label = match &result {
        Ok(_) => "ok",
        Err(RemoteError::NotFound) => "not-found",
        Err(RemoteError::Exists) => "conflict",
        Err(RemoteError::Denied(_) | RemoteError::LoginRefused(_)) => "denied",
        Err(RemoteError::Untrusted(_)) => "untrusted",
        Err(RemoteError::Unreachable(_)) => "no-response",
        Err(_) => "error",
    };
    requests(operation, label, start.elapsed());
    result
}

#[dyn_async]
impl Client for MeteredClient {
    fn is_usable(&self) -> bool {
        self.inner.is_usable()
    }

    fn was_refused(&self) -> bool {
        self.inner.was_refused()
    }

    async fn ping(&self) -> Result<(), RemoteError> {
        measure(&self.requests, "ping", self.inner.ping()).await
    }

    async fn stat(&self, path: &[u8]) -> Result<RemoteAttributes, RemoteError> {
        measure(&self.requests, "stat", self.inner.stat(path)).await
    }

    async fn list(&self, path: &[u8]) -> Result<Box<dyn Listing>, RemoteError> {
        measure(&self.requests, "list", self.inner.list(path)).await
    }

    async fn read(&self, path: &[u8], offset: u64) -> Result<Box<dyn Reader>, RemoteError> {
        measure(&self.requests, "read", self.inner.read(path, offset)).await
    }

    async fn write(&self, path: &[u8], mode: WriteMode) -> Result<Box<dyn Writer>, RemoteError> {
        measure(&self.requests, "write", self.inner.write(path, mode)).await
    }

    async fn rename(&self, from: &[u8], to: &[u8], replace: bool) -> Result<(), RemoteError> {
        measure(&self.requests, "rename", self.inner.rename(from, to, replace)).await
    }

    async fn remove(&self, path: &[u8]) -> Result<(), RemoteError> {
        measure(&self.requests, "remove", self.inner.remove(path)).await
    }

    async fn create_folder(&self, path: &[u8]) -> Result<(), RemoteError> {
        measure(&self.requests, "create-folder", self.inner.create_folder(path)).await
    }

    async fn remove_folder(&self, path: &[u8]) -> Result<(), RemoteError> {
        measure(&self.requests, "remove-folder", self.inner.remove_folder(path)).await
    }

    async fn set_times(&self, path: &[u8], accessed: UnixMillis, modified: UnixMillis) -> Result<(), RemoteError> {
        measure(
            &self.requests,
            "set-times",
            self.inner.set_times(path, accessed, modified),
        )
        .await
    }
}
