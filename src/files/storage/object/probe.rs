//! The accesses of a health probe. Its markers are objects in the staging folder.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use argosy_model::clock::UnixMillis;
use argosy_model::health::{Coordination, ObjectStoreReport};
use argosy_model::units::ByteSize;
use argosy_util::error::{Explain, Message};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::Method;

use super::client::{Client, ListQuery, ObjectError};
use super::conditions::random_id;
use super::connect::Connector;
use super::limits::{BRIEF_RETRY_TIMEOUT, PAGE_KEYS};
use super::request::RawRequest;
use super::self_test;
use super::space::{FreeSpace, SpaceError};
use crate::limits::{ABANDONED_MARKER_MILLIS, MAX_MARKERS};
use crate::{Behaviour, ProbeError, ProbeTarget, Sharing, StorageError};

/// The start of a marker's name.
const MARKER_PREFIX: &str = "probe-";

impl ProbeTarget for Connector {
    fn object_store(&self) -> Option<ObjectStoreReport> {
        let client = self.connected()?;
        let working = client.transport.endpoints().find(|endpoint| !endpoint.has_failed());
        let endpoint = working.unwrap_or(&client.transport.preferred);
        Some(ObjectStoreReport {
            endpoint: endpoint.origin.clone(),
            failed_over: endpoint.url != client.transport.preferred.url,
            coordination: client.coordination.get().copied(),
            free_space: client.space.as_ref().and_then(FreeSpace::free).map(whole_mebibytes),
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), ProbeError>> {
        Box::pin(async move {
            let client = self.client().await.map_err(unreachable)?;
            client.recheck_endpoints();

            let prefix = client.replacements_prefix();
            let listed = client
                .list_with(ListQuery::below(1, &prefix), request(Method::GET, ""))
                .await;
            let records = listed.map_err(|error| not_listed(client, error))?.objects;
            if !records.is_empty() && !self.is_read_only() {
                client.start_repair();
            }

            let space = match client.free_space() {
                Ok(Some(space)) if !self.is_read_only() => space.probe().await,
                other => other.map(drop),
            };
            check_clock(client)?;
            space.map_err(refused)
        })
    }

    fn markers(&self, max_bytes: usize) -> BoxFuture<'_, Result<BTreeMap<String, String>, ProbeError>> {
        Box::pin(async move {
            let client = self.client().await.map_err(unreachable)?;
            let listed = client.list_below(&client.staging_key(MARKER_PREFIX), MAX_MARKERS).await;

            let mut markers = BTreeMap::new();
            for marker in listed.map_err(unreachable)? {
                let mut content = String::new();
                if marker.size <= max_bytes as u64
                    && let Some(found) = client
                        .send_if_exists(request(Method::GET, &marker.key))
                        .await
                        .map_err(unreachable)?
                {
                    content = String::from_utf8_lossy(&found.body).into_owned();
                }
                markers.insert(marker.key, content);
            }
            Ok(markers)
        })
    }

    fn create_marker(&self, content: String) -> BoxFuture<'_, Result<u64, ProbeError>> {
        Box::pin(async move {
            let client = self.client().await.map_err(unreachable)?;
            client.coordination(BRIEF_RETRY_TIMEOUT).await.map_err(unwritable)?;
            client.free_space().map_err(refused)?;

            let marker = random_id().map_err(unreachable)?;
            let put = client.creating(marker_request(client, Method::PUT, marker));
            client.send(put.body(Bytes::from(content))).await.map_err(unwritable)?;
            Ok(marker)
        })
    }

    fn has_marker(&self, marker: u64) -> BoxFuture<'_, Result<bool, ProbeError>> {
        Box::pin(async move {
            let client = self.client().await.map_err(unreachable)?;
            let found = client
                .send_if_exists(marker_request(client, Method::HEAD, marker))
                .await;
            Ok(found.map_err(unreachable)?.is_some())
        })
    }

    fn remove_marker(&self, marker: u64) -> BoxFuture<'_, Result<(), ProbeError>> {
        Box::pin(async move {
            let client = self.client().await.map_err(unreachable)?;
            let removed = client
                .send_if_exists(marker_request(client, Method::DELETE, marker))
                .await;
            removed.map(drop).map_err(unwritable)
        })
    }

    fn test_behaviours(&self) -> BoxFuture<'_, Result<Vec<Behaviour>, ProbeError>> {
        Box::pin(async move {
            let client = self.client().await.map_err(unreachable)?;
            self_test::run(client).await.map_err(unwritable)
        })
    }

    fn conclude(&self, sharing: Sharing) -> BoxFuture<'_, ()> {
        if let Some(client) = self.connected()
            && sharing != Sharing::Unknown
        {
            client
                .is_separate
                .store(sharing == Sharing::Separate, Ordering::Relaxed);
        }
        Box::pin(async {})
    }
}

/// Rounds down, so that the size is written as `1500MiB` and not as a number of bytes.
fn whole_mebibytes(bytes: u64) -> ByteSize {
    ByteSize(bytes >> 20 << 20)
}

fn check_clock(client: &Client) -> Result<(), ProbeError> {
    let endpoint = client.transport.current();
    let Some(offset) = endpoint.clock_skew() else {
        return Ok(());
    };
    if client.coordination.get() != Some(&Coordination::Cluster) {
        return Ok(());
    }
    let direction = if offset > 0 { "ahead of" } else { "behind" };
    Err(ProbeError::ClockSkew(Message::hinted(
        format!(
            "the clock of {} is {} s {direction} the cluster's, so operations that need a claim are refused",
            endpoint.origin,
            offset.unsigned_abs().div_ceil(1000),
        ),
        "synchronize the clocks of all machines",
    )))
}

/// Removes the markers that interrupted probes have left.
pub async fn remove_abandoned_markers(client: &Client, now: UnixMillis) -> Result<(), ObjectError> {
    let prefix = client.staging_key(MARKER_PREFIX);
    for marker in client.list_below(&prefix, PAGE_KEYS).await? {
        if now.0.saturating_sub(marker.modified.0) >= ABANDONED_MARKER_MILLIS {
            client.delete(&marker.key).await?;
        }
    }
    Ok(())
}

pub fn marker_key(client: &Client, marker: u64) -> String {
    client.staging_key(&format!("{MARKER_PREFIX}{marker:016x}"))
}

fn marker_request(client: &Client, method: Method, marker: u64) -> RawRequest {
    request(method, &marker_key(client, marker))
}

fn request(method: Method, key: &str) -> RawRequest {
    RawRequest {
        is_probe: true,
        ..RawRequest::new(method, key).retry_for(BRIEF_RETRY_TIMEOUT)
    }
}

/// Explains a failed listing, which is how a wrong `endpoint` first shows.
fn not_listed(client: &Client, error: ObjectError) -> ProbeError {
    match &error {
        ObjectError::NotFound => {
            return unreachable(Message::hinted(
                "no bucket was found",
                "`endpoint` must be the URL of the service, without the bucket",
            ));
        }
        ObjectError::NotTls | ObjectError::Request(_) | ObjectError::Status { .. } => {}
        _ => return unreachable(error),
    }
    let transport = &client.transport;
    let last = transport.endpoints().max_by_key(|endpoint| *endpoint.failed_at.lock());
    let mut message = Message::caused(&last.unwrap_or(&transport.preferred).origin, &error);
    if !transport.fallbacks.is_empty() {
        message.detail += "; the other endpoints have failed too";
    }
    ProbeError::Unreachable(message)
}

fn unreachable(error: impl Explain) -> ProbeError {
    ProbeError::Unreachable(error.explain())
}

fn refused(error: SpaceError) -> ProbeError {
    match error {
        SpaceError::Full { .. } => ProbeError::BelowReserve(error.explain()),
        SpaceError::NoReport(_) => ProbeError::UploadsRefused(error.explain()),
    }
}

fn unwritable(error: ObjectError) -> ProbeError {
    match error.into() {
        StorageError::Full => ProbeError::Full,
        error => ProbeError::Unwritable(Message::caused("failed to write to the storage", &error)),
    }
}
