//! Finds out whether a store enforces conditions, and enforces them through the cluster if it does not.
//!
//! A node then claims the key of every file that it changes, looks it up and sends the change. The signature of the change expires before the claim
//! does. Both times are fixed before the claim is requested: that of the signature on the store's clock, and that of the
//! claim in cluster time. So wherever the node or its request is delayed, the store refuses the change once the claim has
//! ended. No claim is granted while these clocks differ by more than its margin covers.
//!
//! Every change of such a store passes [`Change::run`], which keeps two more rules for Garage:
//!
//! - An interrupted PUT or copy can destroy the object that it replaces. So unless its key is free, the content is staged
//!   and copied, and stays available for a [repair](super::repair) until the copy is acknowledged.
//! - An interrupted change can be on one server only, where reads may or may not find it. So a change is repeated until
//!   it is acknowledged, even if a lookup shows its result.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use argosy_model::clock::UnixMillis;
use argosy_model::health::Coordination;
use argosy_util::backoff;
use argosy_util::crypto::{random, sha256};
use argosy_util::error::Message;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::{Method, StatusCode};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::client::{Client, ObjectError, ObjectVersion, Provider, folder_prefix, request_error};
use super::coordinator::{KeyGuard, Purpose};
use super::limits::{BRIEF_RETRY_TIMEOUT, MIN_RESPONSE_TIMEOUT, RETRY_TIMEOUT};
use super::probe::marker_key;
use super::repair::Staged;
use super::request::{Condition, RawRequest, RawResponse};
use super::retry::{Failure, Retry};
use super::upload::RECORD_FOLDER;
use super::{ClaimError, garage};

/// How long the signature of a change is valid. The time doubles whenever it was too short.
const SIGNATURE_TTL: Duration = Duration::from_secs(5);
const MAX_SIGNATURE_TTL: Duration = Duration::from_secs(20);
/// How long a claim outlasts the signature, for the store to finish the change and for the skew between clocks.
const CLAIM_MARGIN: Duration = Duration::from_secs(13);
/// The dates of responses and signatures are in whole seconds.
const DATE_ERROR: Duration = Duration::from_secs(2);
/// Maximum number of claims for each [`Purpose`] that a node holds in the folders of one tenant.
const MAX_TENANT_CLAIMS: usize = 256;
/// Delays between attempts to get a claim.
const FIRST_CLAIM_DELAY: Duration = Duration::from_millis(10);
const MAX_CLAIM_DELAY: Duration = Duration::from_millis(250);
/// A store checks a signature before it reads the body. A body of up to this size leaves the node together with the head.
const MAX_CONDITIONAL_BODY_BYTES: usize = 16 * 1024;

/// Runs under the claim, just before each attempt of a change. Fails with `NotFound` once the key has been written.
pub type BeforeChange<'a> = &'a (dyn Fn() -> BoxFuture<'a, Result<(), ObjectError>> + Sync);

/// A claim that was acquired ahead of its change, which takes it over. An unused one is released with its last clone.
#[derive(Clone)]
pub struct EarlyClaim {
    guard: Arc<Mutex<Option<KeyGuard>>>,
    /// The time until which the store may accept the change.
    expires: UnixMillis,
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
    fn check_clock(&self) -> Result<(), ClaimError> {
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
        self.is_garage.store(garage::has_sent(&response), Ordering::Relaxed);

        let found = self.detect_coordination(&put).boxed().await;
        let _ = self.send_direct(&delete.retry_for(BRIEF_RETRY_TIMEOUT)).boxed().await;
        found.map(|found| *self.coordination.get_or_init(|| found))
    }

    async fn detect_coordination(&self, put: &RawRequest) -> Result<Coordination, ObjectError> {
        if !self.is_garage.load(Ordering::Relaxed) {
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

    /// Returns `false` for a change that no condition of another can depend on: that of data in the staging folder.
    fn needs_claim(&self, request: &RawRequest) -> bool {
        let is_in = |folder| request.key.starts_with(&folder_prefix(&self.staging_key(folder)));
        request.condition != Condition::Any || !is_in("") || is_in(RECORD_FOLDER)
    }

    fn begin<'a, 'b>(
        &'a self,
        request: &'a RawRequest,
        before: Option<BeforeChange<'b>>,
    ) -> Result<Change<'a, 'b>, ObjectError> {
        let mut change = Change {
            client: self,
            request,
            before,
            guard: KeyGuard::new(self.coordinator.clone(), self.claim_name(&request.key), random_id()?),
            retry: Retry::new(request.retry_timeout, self),
            ttl: SIGNATURE_TTL,
            was_sent: false,
            purpose: Purpose::Change,
            early_expiry: None,
            staged: None,
            needs_claim: self.needs_claim(request),
            is_key_free: false,
        };

        if let Some(claim) = &request.claim
            && let Some(guard) = claim.guard.lock().take()
        {
            change.guard = guard;
            change.early_expiry = Some(claim.expires);
            change.is_key_free = claim.is_key_free;
        }

        Ok(change)
    }

    /// Makes one attempt to claim `key`.
    pub(super) async fn try_claim(&self, key: &str, purpose: Purpose) -> Option<EarlyClaim> {
        let request = RawRequest::new(Method::HEAD, key);
        let mut change = self.begin(&request, None).ok()?;
        change.purpose = purpose;
        let now = self.transport.clock.now();
        let expires = self.transport.store_time() + change.ttl;
        change.claim(now).await.ok()?;
        let guard = Arc::new(Mutex::new(Some(change.guard)));
        Some(EarlyClaim {
            guard,
            expires,
            is_key_free: false,
        })
    }

    /// Waits for other renames of `source`. Requests the claims on both keys at the same time, which saves two commits.
    pub(super) async fn claim_rename(&self, source: &str, target: &str) -> Result<RenameClaims, ObjectError> {
        if !self.is_coordinated().await? {
            return Ok(RenameClaims::default());
        }

        // No file has this key, so two renames in opposite directions do not wait for each other.
        let mut request = RawRequest::new(Method::HEAD, &format!("{source}\0"));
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

        request.claim = rename;
        let mut change = self.begin(&request, None)?;
        change.purpose = Purpose::Rename;
        change.wait_for_key().await?;

        Ok(RenameClaims {
            _rename: Some(change.guard),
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
        let mut change = self.begin(request, before)?;
        let response = change.run().boxed().await;
        drop(change.guard);
        self.cache.forget(&request.key);

        if let Some(Staged { content, record }) = change.staged {
            // An attempt that one site has stored may have discarded the old content.
            let may_need_repair = response.is_err() && change.was_sent && record.is_some();
            if !may_need_repair {
                self.remove_staged(record.into_iter().chain([content.key])).await;
            }
        }
        response
    }
}

/// One coordinated change.
struct Change<'a, 'b> {
    client: &'a Client,
    request: &'a RawRequest,
    before: Option<BeforeChange<'b>>,
    guard: KeyGuard,
    purpose: Purpose,
    retry: Retry,
    ttl: Duration,
    /// The expiry that an [`EarlyClaim`] allows for the first attempt.
    early_expiry: Option<UnixMillis>,
    /// Whether an attempt may have taken effect.
    was_sent: bool,
    /// What the request writes, as an object in the staging folder.
    staged: Option<Staged>,
    needs_claim: bool,
    /// Whether the [`EarlyClaim`] has shown that nothing is at the key. That holds only for the first attempt.
    is_key_free: bool,
}

impl Change<'_, '_> {
    async fn run(&mut self) -> Result<RawResponse, ObjectError> {
        // A copy first finds out whether its key is free.
        let mut may_stage = !self.request.is_copy() && !self.may_write_directly();

        loop {
            if may_stage && self.needs_free_key() {
                self.staged = Some(self.client.stage(self.request).boxed().await?);
            }

            let expires = self.wait_for_key().await?;
            let has_records = self.client.deletes_recorded_file(self.request).boxed();
            let (is_absent, has_records) = tokio::try_join!(self.check().boxed(), has_records)?;
            if has_records {
                self.client
                    .record_change(self.request, &self.client.record_name()?)
                    .boxed()
                    .await?;
            }

            let is_free = is_absent && self.request.is_copy() || self.may_write_directly();
            if self.needs_free_key() && !is_free {
                may_stage = true;
                continue;
            }

            self.is_key_free = false;
            let failure = match self.send(expires).boxed().await {
                Ok(response) if self.has_taken_effect(&response).await? => return Ok(response),
                Ok(response) if self.has_written_key(expires).boxed().await? => return Ok(response),
                Ok(_) => Failure::temporary(ObjectError::Request(Message::hinted(
                    "a copy did not take effect",
                    "synchronize the clocks of the store's servers",
                ))),
                Err(failure) => failure,
            };
            self.retry.after(failure, self.client).await?;
        }
    }

    /// Returns whether an interruption of the next attempt could destroy an object at the key.
    fn needs_free_key(&self) -> bool {
        let has_blocks = self.request.body.content_length() >= garage::MIN_BLOCK_BYTES;
        let is_unsafe =
            self.request.method == Method::PUT && has_blocks || self.client.may_change_file(self.request, &Method::PUT);

        is_unsafe && self.staged.is_none() && !self.request.is_repair
    }

    /// Returns whether the next attempt may send its body to the key.
    fn may_write_directly(&self) -> bool {
        // A node that is paused within the body could finish it after its claim has ended. A copy has no body.
        let is_long = self.request.body.content_length() > MAX_CONDITIONAL_BODY_BYTES;
        self.is_key_free && (!is_long || self.request.condition == Condition::Any)
    }

    /// Waits until the key may be changed, and returns the time until which the store may accept the change.
    async fn wait_for_key(&mut self) -> Result<UnixMillis, ClaimError> {
        if let Some(expires) = self.early_expiry.take()
            && self.client.transport.store_time() + DATE_ERROR < expires
            && self.client.check_clock().is_ok()
        {
            return Ok(expires);
        }

        self.is_key_free = false;
        let mut failures = 0;
        loop {
            let now = self.client.transport.clock.now();
            let expires = self.client.transport.store_time() + self.ttl;
            let result = if self.needs_claim {
                self.claim(now).await
            } else {
                Ok(())
            };

            let is_final = matches!(result, Ok(()) | Err(ClaimError::NoQuorum | ClaimError::ClockSkew));
            if is_final || self.retry.remaining().is_zero() {
                return result.map(|()| expires);
            }

            failures += 1;
            sleep(backoff::jittered(FIRST_CLAIM_DELAY, MAX_CLAIM_DELAY, failures)).await;
        }
    }

    async fn claim(&mut self, now: UnixMillis) -> Result<(), ClaimError> {
        self.client.check_clock()?;

        let cluster = &self.client.coordinator.cluster;
        if !cluster.has_quorum() {
            return Err(ClaimError::NoQuorum);
        }
        if let Some(tenant) = cluster.tenant_of(&self.client.bucket, &self.request.key) {
            self.guard.charge(tenant.as_str(), self.purpose, MAX_TENANT_CLAIMS)?;
        }
        self.guard.claim(now, now + self.ttl + CLAIM_MARGIN).await
    }

    async fn look_up(&self) -> Result<Option<RawResponse>, ObjectError> {
        let timeout = self.retry.remaining();
        let head = RawRequest::new(Method::HEAD, &self.request.key).retry_for(timeout);

        let limit = if self.retry.failures == 0 {
            RETRY_TIMEOUT
        } else {
            timeout
        };
        let found = tokio::time::timeout(limit + MIN_RESPONSE_TIMEOUT, self.client.send_if_exists(head)).await;
        found.map_err(|_| request_error("timed out"))?
    }

    /// Returns an empty string if the key is free.
    async fn etag_at_key(&self) -> Result<String, ObjectError> {
        self.look_up().await?.map_or(Ok(String::new()), |found| found.etag())
    }

    /// Fails unless the condition holds, or the key has the result of an earlier attempt. Returns whether a lookup has
    /// found nothing at the key.
    async fn check(&self) -> Result<bool, ObjectError> {
        let request = self.request;
        let may_avoid_staging = request.is_copy() && self.needs_free_key() && !self.is_key_free;
        if request.condition == Condition::Any && self.before.is_none() && !may_avoid_staging {
            return Ok(self.is_key_free);
        }

        let current = self.look_up().await?;
        let has_time = |found| {
            request
                .modified
                .is_none_or(|time| ObjectVersion::of("", found).is_ok_and(|found| found.modified <= time))
        };
        let is_result = |found: &RawResponse| match &request.result_header {
            Some((name, value)) => found.header(name) == value,
            None => request.accepts_own_conflict,
        };

        let is_delete = request.method == Method::DELETE;
        match (&request.condition, &current) {
            (_, Some(found)) if self.was_sent && is_result(found) => return Ok(false),
            (_, None) if is_delete => {
                // Deleting again could abort a delivery.
                let open = self.client.multiparts_before(&request.key, UnixMillis(i64::MAX));
                if open.boxed().await?.iter().any(|upload| upload.key == request.key) {
                    return Err(ObjectError::NotFound);
                }
            }
            (Condition::Any, _) | (Condition::Absent, None) => {}
            (version, Some(found)) if *version == self.client.version_of(found) && has_time(found) => {}
            _ => return Err(ObjectError::Precondition),
        }

        if let Some(before) = self.before {
            before().await?;
        }
        Ok(current.is_none())
    }

    /// Makes one attempt, and extends the claim for as long as that takes.
    async fn send(&mut self, expires: UnixMillis) -> Result<RawResponse, Failure> {
        let mut request = self.request.clone();
        if let Some(staged) = &self.staged {
            request
                .headers
                .retain(|(name, _)| !name.starts_with("x-amz-copy-source"));
            request = self.client.with_source(request.body(Vec::new()), &staged.content);
        }

        let transport = &self.client.transport;
        let was_pending = std::mem::replace(&mut self.guard.is_pending, true);
        let extend = async {
            while self.needs_claim {
                sleep(SIGNATURE_TTL).await;
                let now = transport.clock.now();
                let _ = self.guard.claim(now, now + SIGNATURE_TTL + CLAIM_MARGIN).await;
            }
            std::future::pending().await
        };
        let result = tokio::select! {
            result = self.client.attempt(&request, Some(expires), &self.retry) => result,
            never = extend => never,
        };
        self.guard.is_pending = was_pending || result.as_ref().is_err_and(|failure| failure.is_pending);
        match result {
            Err(failure) if may_be_expiry(&failure.error) && transport.store_time() + DATE_ERROR >= expires => {
                self.ttl = MAX_SIGNATURE_TTL.min(2 * self.ttl);
                Err(Failure::temporary(failure.error))
            }
            result => {
                self.was_sent = true;
                result
            }
        }
    }

    /// Returns whether an acknowledged attempt has taken effect. Garage drops a copy if a server with a faster clock has
    /// just changed the key.
    async fn has_taken_effect(&self, response: &RawResponse) -> Result<bool, ObjectError> {
        if !self.request.is_copy() && self.staged.is_none() {
            return Ok(true);
        }

        Ok(self.etag_at_key().await? == response.etag()?)
    }

    /// Returns whether an acknowledged copy has taken effect although it is not at the key, because another tool has
    /// collected it. Until its signature `expires`, the claim keeps every other node from writing the key.
    async fn has_written_key(&self, expires: UnixMillis) -> Result<bool, ObjectError> {
        let Some(before) = self.before else {
            return Ok(false);
        };

        match before().await {
            Err(ObjectError::NotFound) => Ok(self.client.transport.store_time() < expires),
            result => result.map(|()| false),
        }
    }
}

/// Returns whether `error` is one with which stores refuse an expired signature.
fn may_be_expiry(error: &ObjectError) -> bool {
    matches!(error, ObjectError::Denied { .. }) || error.has_status(StatusCode::BAD_REQUEST)
}
