//! Finds out whether a store enforces conditions, and sends every change under a [claim](argosy_claims) if it does not.

use std::sync::Arc;
use std::time::Duration;

use argosy_claims::{CLAIM_MARGIN, ClaimError};
use argosy_model::health::Coordination;
use argosy_util::crypto::{random, sha256};
use argosy_util::error::Message;
use futures_util::FutureExt;
use http::Method;
use parking_lot::Mutex;

use super::change::{BeforeChange, ClaimedChange, may_be_expiry};
use super::client::{Client, ObjectError, Provider, request_error};
use super::coordinator::{KeyGuard, Purpose};
use super::limits::{BRIEF_RETRY_TIMEOUT, RETRY_TIMEOUT};
use super::probe::marker_key;
use super::request::{Condition, RawRequest, RawResponse};
use super::retry::Retry;
use super::service::Service;

/// A claim that was acquired ahead of its change, which takes it over. An unused one is released with its last clone.
#[derive(Clone)]
pub struct EarlyClaim {
    guard: Arc<Mutex<Option<KeyGuard>>>,
    /// Whether a lookup under the claim has found nothing at the key.
    pub is_key_free: bool,
}

/// The claims with which the rename of a file starts. The copy and the deletion acquire those that are missing.
#[derive(Default)]
pub(super) struct RenameClaims {
    /// Makes other renames of the source wait, so that only one of them finds it.
    _rename: Option<KeyGuard>,
    pub(super) target: Option<EarlyClaim>,
    pub(super) source: Option<EarlyClaim>,
}

pub fn random_id() -> Result<u64, ObjectError> {
    random().map(u64::from_le_bytes).map_err(request_error)
}

impl Client {
    /// Returns whether the cluster enforces the conditions instead of the store.
    pub async fn is_coordinated(&self) -> Result<bool, ObjectError> {
        Ok(self.coordination(RETRY_TIMEOUT).await? == Coordination::Cluster)
    }

    /// Fails if no claim would be granted because of the store's clock.
    pub(super) fn check_clock(&self) -> Result<(), ClaimError> {
        let needs_claims = self.coordination.get() == Some(&Coordination::Cluster);
        if needs_claims && self.transport.current().clock_skew().is_some() {
            return Err(ClaimError::ClockSkew);
        }
        Ok(())
    }

    /// Fails if it is known that no claim would be granted now, if the store needs them.
    pub async fn check_conditions_available(&self) -> Result<(), ObjectError> {
        self.check_clock()?;
        if !self.coordinator.cluster.has_quorum() && self.is_coordinated().await? {
            return Err(ClaimError::NoQuorum.into());
        }
        Ok(())
    }

    /// Returns who enforces conditions. The first call tries that out on an object in the staging folder.
    pub async fn coordination(&self, retry_timeout: Duration) -> Result<Coordination, ObjectError> {
        if let Some(known) = self.coordination.get() {
            return Ok(*known);
        }
        let key = marker_key(self, random_id()?);
        let put = self
            .creating(RawRequest::new(Method::PUT, &key))
            .retry_for(retry_timeout);
        let delete = RawRequest::new(Method::DELETE, &key);
        let response = self.send_direct(&put).boxed().await?;
        self.service.get_or_init(|| Service::of(&response));

        let found = self.detect_coordination(&put).boxed().await;
        let _ = self.send_direct(&delete.retry_for(BRIEF_RETRY_TIMEOUT)).boxed().await;
        found.map(|found| *self.coordination.get_or_init(|| found))
    }

    async fn detect_coordination(&self, put: &RawRequest) -> Result<Coordination, ObjectError> {
        if !self.is_garage() {
            self.refuse_distributed_minio(put.retry_timeout).await?;
        }

        let other_version = Condition::Version(String::from(match self.provider {
            Provider::Gcs { .. } => "1",
            Provider::Azure { .. } => "\"0x8D0000000000000\"",
            Provider::S3 { .. } => "\"00000000000000000000000000000000\"",
        }));
        if self.refuses(put, &Condition::Absent).await? && self.refuses(put, &other_version).await? {
            return Ok(Coordination::Store);
        }

        let mut retry = Retry::new(put.retry_timeout, self);
        while self.is_s3()
            && let Err(failure) = self
                .attempt(put, Some(self.transport.store_time() - CLAIM_MARGIN), &retry)
                .await
        {
            if may_be_expiry(&failure.error) {
                return Ok(Coordination::Cluster);
            }
            retry.after(failure, self).await?;
        }

        let reason = Message::hinted(
            "the object store enforces neither conditional writes nor the expiry of signatures, so \
                 nodes could overwrite each other's files",
            "upgrade it or use another one",
        );
        Err(ObjectError::Configuration(reason))
    }

    async fn refuses(&self, request: &RawRequest, unmet: &Condition) -> Result<bool, ObjectError> {
        match self.send_direct(&request.clone().only_if(unmet)).await {
            Err(ObjectError::Precondition) => Ok(true),
            Err(ObjectError::Status { status, .. }) if matches!(status.as_u16(), 400 | 501) => Ok(false),
            response => response.map(|_| false),
        }
    }

    /// Removes something that the cleanup would find later, unless the store is down.
    pub async fn clean_up(&self, request: RawRequest) {
        let limit = if self.transport.is_down() {
            BRIEF_RETRY_TIMEOUT
        } else {
            RETRY_TIMEOUT
        };
        let _ = tokio::time::timeout(limit, self.send_direct(&request.retry_for(BRIEF_RETRY_TIMEOUT))).await;
    }

    /// Returns the name of the claim on `key`. It omits the endpoint, because two storages can reach one bucket in
    /// different ways.
    pub fn claim_name(&self, key: &str) -> String {
        hex::encode(&sha256(format!("{}/{key}", self.bucket).as_bytes())[..16])
    }

    fn new_guard(&self, key: &str) -> Result<KeyGuard, ObjectError> {
        Ok(KeyGuard::new(&self.coordinator, self.claim_name(key), random_id()?))
    }

    /// Makes one attempt to claim `key`.
    pub(super) async fn try_claim(&self, key: &str, purpose: Purpose) -> Option<EarlyClaim> {
        let request = RawRequest::new(Method::HEAD, key);
        let mut guard = self.new_guard(key).ok()?;
        let mut change = ClaimedChange::new(self, &request, &mut guard.charges, purpose);
        guard.claim.acquire_early(&mut change).await.ok()?;

        Some(EarlyClaim {
            guard: Arc::new(Mutex::new(Some(guard))),
            is_key_free: false,
        })
    }

    /// Waits for other renames of `source`. Requests the claims on both keys at the same time, which saves two commits.
    pub(super) async fn claim_rename(&self, source: &str, target: &str) -> Result<RenameClaims, ObjectError> {
        if !self.is_coordinated().await? {
            return Ok(RenameClaims::default());
        }

        // No file has this key, so two renames in opposite directions do not wait for each other.
        let request = RawRequest::new(Method::HEAD, &format!("{source}\0"));
        let (rename, mut target, mut source) = tokio::join!(
            self.try_claim(&request.key, Purpose::Rename),
            self.try_claim(target, Purpose::Change),
            self.try_claim(source, Purpose::Change),
        );

        // Waiting for a claim while holding that of a later step could deadlock.
        if rename.is_none() {
            target = None;
        }
        if target.is_none() {
            source = None;
        }

        let early = rename.and_then(|claim| claim.guard.lock().take());
        let mut guard = early.map_or_else(|| self.new_guard(&request.key), Ok)?;
        let mut change = ClaimedChange::new(self, &request, &mut guard.charges, Purpose::Rename);
        guard.claim.wait_for_permit(&mut change).await?;

        Ok(RenameClaims {
            _rename: Some(guard),
            target,
            source,
        })
    }

    /// Sends a change while nothing conflicts with it, and checks its condition before each attempt.
    pub async fn coordinate(
        &self,
        request: &RawRequest,
        before: Option<BeforeChange<'_>>,
    ) -> Result<RawResponse, ObjectError> {
        let early = request.claim.as_ref().and_then(|claim| claim.guard.lock().take());
        let is_key_free = early.is_some() && request.claim.as_ref().is_some_and(|claim| claim.is_key_free);
        let mut guard = early.map_or_else(|| self.new_guard(&request.key), Ok)?;

        let mut change = ClaimedChange::new(self, request, &mut guard.charges, Purpose::Change);
        change.before = before;
        change.is_key_free = is_key_free;
        let response = guard.claim.run(&mut change).boxed().await;

        let leftovers = change.into_leftovers(response.is_err());
        drop(guard);
        self.cache.forget(&request.key);
        self.remove_staged(leftovers).await;
        response
    }
}
