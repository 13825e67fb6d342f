//! The accesses of a health probe. Its markers are objects in the staging folder.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use argosy_model::clock::UnixMillis;
use futures_util::future::BoxFuture;
use http::Method;

use super::client::{Client, ListQuery, ObjectError, Provider, RawRequest};
use super::connect::Connector;
use super::limits::{MAX_PROBE_RETRIES, PAGE_KEYS};
use crate::limits::ABANDONED_MARKER_MILLIS;
use crate::names::random_bits;
use crate::{ProbeError, ProbeTarget, StorageError};

/// The start of a marker's name.
const MARKER_PREFIX: &str = "probe-";

/// Probes one bucket.
pub struct Probe {
    connector: Arc<Connector>,
    has_conditional_writes: AtomicBool,
}

impl Probe {
    pub fn new(connector: Arc<Connector>) -> Self {
        Self {
            connector,
            has_conditional_writes: AtomicBool::new(false),
        }
    }

    async fn client(&self) -> Result<&Client, ProbeError> {
        Ok(self.connector.client().await.map_err(unreachable)?)
    }

    /// Checks that two writes to the existing `marker` fail, whose conditions are not met.
    async fn check_conditional_writes(&self, marker: u64) -> Result<(), ProbeError> {
        let client = self.client().await?;
        let put = client.creating(marker_request(client, Method::PUT, marker));
        let other_version = match client.provider {
            Provider::Gcs { .. } => put.clone().header("x-goog-if-generation-match", "1"),
            Provider::Azure { .. } => put.clone().header("if-match", "\"0x8D0000000000000\""),
            Provider::S3 { .. } => put.clone().header("if-match", "\"00000000000000000000000000000000\""),
        };
        for request in [client.if_absent(put), other_version] {
            match client.send(request).await {
                Err(ObjectError::Precondition) => continue,
                Err(ObjectError::Status { status, .. }) if matches!(status.as_u16(), 400 | 501) => {}
                Err(error) => return Err(unwritable(error)),
                Ok(_) => {}
            }
            let reason = "the object store does not enforce conditional writes (If-None-Match and If-Match), so nodes \
                          could overwrite each other's files; upgrade it or use another one";
            return Err(ProbeError::Unwritable(reason.to_owned()));
        }
        self.has_conditional_writes.store(true, Ordering::Relaxed);
        Ok(())
    }
}

impl ProbeTarget for Probe {
    fn check(&self) -> BoxFuture<'_, Result<(), ProbeError>> {
        Box::pin(async move {
            let client = self.client().await?;
            let prefix = client.staging_key(MARKER_PREFIX);
            let listed = client.list_with_retries(markers(&prefix, 1), MAX_PROBE_RETRIES).await;
            listed.map(drop).map_err(|error| not_listed(client, error))
        })
    }

    fn create_marker(&self) -> BoxFuture<'_, Result<u64, ProbeError>> {
        Box::pin(async move {
            let (client, random) = (self.client().await?, || {
                random_bits().map(u64::from).map_err(unreachable)
            });
            let marker = random()? << 32 | random()?;
            let put = client.creating(marker_request(client, Method::PUT, marker));
            client.send(put).await.map_err(unwritable)?;
            if !self.has_conditional_writes.load(Ordering::Relaxed)
                && let Err(error) = self.check_conditional_writes(marker).await
            {
                let _ = self.remove_marker(marker).await;
                return Err(error);
            }
            Ok(marker)
        })
    }

    fn has_marker(&self, marker: u64) -> BoxFuture<'_, Result<bool, ProbeError>> {
        Box::pin(async move {
            let client = self.client().await?;
            match client.send(marker_request(client, Method::HEAD, marker)).await {
                Ok(_) => Ok(true),
                Err(ObjectError::NotFound) => Ok(false),
                Err(error) => Err(unreachable(error)),
            }
        })
    }

    fn remove_marker(&self, marker: u64) -> BoxFuture<'_, Result<(), ProbeError>> {
        Box::pin(async move {
            let client = self.client().await?;
            match client.send(marker_request(client, Method::DELETE, marker)).await {
                Ok(_) | Err(ObjectError::NotFound) => Ok(()),
                Err(error) => Err(unwritable(error)),
            }
        })
    }
}

/// Removes the markers that interrupted probes have left.
pub async fn remove_abandoned_markers(client: &Client, now: UnixMillis) -> Result<(), ObjectError> {
    let prefix = client.staging_key(MARKER_PREFIX);
    for marker in client.list(markers(&prefix, PAGE_KEYS)).await?.objects {
        if now.0.saturating_sub(marker.modified.0) >= ABANDONED_MARKER_MILLIS {
            client.delete(&marker.key).await?;
        }
    }
    Ok(())
}

fn marker_request(client: &Client, method: Method, marker: u64) -> RawRequest {
    let key = client.staging_key(&format!("{MARKER_PREFIX}{marker:016x}"));
    RawRequest::new(method, &key).retries(MAX_PROBE_RETRIES)
}

fn markers(prefix: &str, max_keys: usize) -> ListQuery<'_> {
    ListQuery {
        prefix,
        recursive: false,
        max_keys,
        token: None,
    }
}

/// Explains a failed listing, which is how a wrong `endpoint` first shows.
fn not_listed(client: &Client, error: ObjectError) -> ProbeError {
    let advice = match &error {
        ObjectError::NotFound => {
            return unreachable("no bucket was found; `endpoint` must be the URL of the service, without the bucket");
        }
        // This is how rustls describes a response in plain text.
        ObjectError::Request(cause) if cause.contains("InvalidContentType") => {
            "; the port does not use TLS, so correct it or use `http://` in `endpoint`"
        }
        ObjectError::Request(_) | ObjectError::Status { .. } => "",
        _ => return unreachable(error),
    };
    let server = reqwest::Url::parse(&client.transport.url).map(|url| url.origin().ascii_serialization());
    unreachable(format!("{}: {error}{advice}", server.unwrap_or_default()))
}

fn unreachable(error: impl ToString) -> ProbeError {
    ProbeError::Unreachable(error.to_string())
}

fn unwritable(error: ObjectError) -> ProbeError {
    match error.into() {
        StorageError::Full => ProbeError::Full,
        error => ProbeError::Unwritable(format!("failed to write to the storage: {error}")),
    }
}
