//! One change of a store without conditional writes, which [`argosy_claims`] runs under the claim on its key.
//!
//! It keeps two more rules for Garage:
//!
//! - An interrupted PUT or copy can destroy the object that it replaces. So unless its key is free, the content is staged
//!   and copied, and stays available for a [repair](super::repair) until the copy is acknowledged.
//! - An interrupted change can be on one server only, where reads may or may not find it. So a change is repeated until
//!   it is acknowledged, even if a lookup shows its result.

use std::time::Duration;

use argosy_claims::{Attempt, Change, ClaimError, Fate, Permit};
use argosy_model::clock::UnixMillis;
use argosy_util::backoff;
use argosy_util::error::Message;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::{Method, StatusCode};

use super::client::{Client, ObjectError, ObjectVersion, folder_prefix, request_error};
use super::coordinator::{Charges, Purpose};
use super::garage;
use super::limits::{MIN_RESPONSE_TIMEOUT, RETRY_TIMEOUT};
use super::repair::Staged;
use super::request::{Condition, RawRequest, RawResponse};
use super::retry::{Failure, Retry};
use super::upload::RECORD_FOLDER;

/// Maximum number of claims for each [`Purpose`] that a node holds in the folders of one tenant.
const MAX_TENANT_CLAIMS: usize = 256;
/// Delays between attempts to get a claim.
const FIRST_CLAIM_DELAY: Duration = Duration::from_millis(10);
const MAX_CLAIM_DELAY: Duration = Duration::from_millis(250);
/// A store checks a signature before it reads the body. A body of up to this size leaves the node together with the head.
const MAX_CONDITIONAL_BODY_BYTES: usize = 16 * 1024;

/// Runs under the claim, just before each attempt of a change. Fails with `NotFound` once the key has been written.
pub type BeforeChange<'a> = &'a (dyn Fn() -> BoxFuture<'a, Result<(), ObjectError>> + Sync);

/// Returns whether `error` is one with which stores refuse an expired signature.
pub(super) fn may_be_expiry(error: &ObjectError) -> bool {
    matches!(error, ObjectError::Denied { .. }) || error.has_status(StatusCode::BAD_REQUEST)
}

/// The attempts of one request.
pub(super) struct ClaimedChange<'a, 'b> {
    client: &'a Client,
    request: &'a RawRequest,
    charges: &'a mut Charges,
    purpose: Purpose,
    retry: Retry,
    pub before: Option<BeforeChange<'b>>,
    /// Whether a lookup under an early claim has found nothing at the key. That holds only for the first attempt.
    pub is_key_free: bool,
    /// Whether a lookup has shown that the request cannot be sent as it is.
    must_stage: bool,
    /// Whether an attempt may have taken effect.
    was_sent: bool,
    /// What the request writes, as an object in the staging folder.
    staged: Option<Staged>,
}

impl<'a> ClaimedChange<'a, '_> {
    pub fn new(client: &'a Client, request: &'a RawRequest, charges: &'a mut Charges, purpose: Purpose) -> Self {
        Self {
            client,
            request,
            charges,
            purpose,
            retry: Retry::new(request.retry_timeout, client),
            before: None,
            is_key_free: false,
            must_stage: false,
            was_sent: false,
            staged: None,
        }
    }

    /// Returns the keys of the staged objects that are no longer needed.
    pub fn into_leftovers(self, has_failed: bool) -> Vec<String> {
        match self.staged {
            // An attempt that one site has stored may have discarded the old content.
            Some(Staged { record: Some(_), .. }) if has_failed && self.was_sent => Vec::new(),
            Some(Staged { content, record }) => record.into_iter().chain([content.key]).collect(),
            None => Vec::new(),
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
    async fn check_condition(&self) -> Result<bool, ObjectError> {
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

impl Change for ClaimedChange<'_, '_> {
    type Reply = Result<RawResponse, Failure>;
    type Output = RawResponse;
    type Error = ObjectError;

    fn store_time(&self) -> UnixMillis {
        self.client.transport.store_time()
    }

    fn needs_claim(&self) -> bool {
        let request = self.request;
        let is_in = |folder| {
            request
                .key
                .starts_with(&folder_prefix(&self.client.staging_key(folder)))
        };
        request.condition != Condition::Any || !is_in("") || is_in(RECORD_FOLDER)
    }

    fn admit(&mut self) -> Result<(), ClaimError> {
        self.client.check_clock()?;

        let coordinator = &self.client.coordinator;
        if !coordinator.cluster.has_quorum() {
            return Err(ClaimError::NoQuorum);
        }
        match coordinator.cluster.tenant_of(&self.client.bucket, &self.request.key) {
            Some(tenant) => self
                .charges
                .add(coordinator, tenant.as_str(), self.purpose, MAX_TENANT_CLAIMS),
            None => Ok(()),
        }
    }

    async fn back_off(&mut self, failures: u32) -> bool {
        if self.retry.remaining().is_zero() {
            return false;
        }
        tokio::time::sleep(backoff::jittered(FIRST_CLAIM_DELAY, MAX_CLAIM_DELAY, failures)).await;
        true
    }

    async fn prepare(&mut self) -> Result<(), ObjectError> {
        // A copy first finds out whether its key is free.
        let must_stage = self.must_stage || !self.request.is_copy() && !self.may_write_directly();
        if must_stage && self.needs_free_key() {
            self.staged = Some(self.client.stage(self.request).boxed().await?);
        }
        Ok(())
    }

    async fn check(&mut self, permit: Permit) -> Result<bool, ObjectError> {
        self.is_key_free &= permit.is_early;

        let has_records = self.client.deletes_recorded_file(self.request).boxed();
        let (is_absent, has_records) = tokio::try_join!(self.check_condition().boxed(), has_records)?;
        if has_records {
            let name = self.client.record_name()?;
            self.client.record_change(self.request, &name).boxed().await?;
        }

        let is_free = is_absent && self.request.is_copy() || self.may_write_directly();
        self.must_stage = self.needs_free_key() && !is_free;
        self.is_key_free = false;
        Ok(!self.must_stage)
    }

    async fn send(&mut self, permit: Permit) -> Attempt<Self::Reply> {
        let mut request = self.request.clone();
        if let Some(staged) = &self.staged {
            request
                .headers
                .retain(|(name, _)| !name.starts_with("x-amz-copy-source"));
            request = self.client.with_source(request.body(Vec::new()), &staged.content);
        }

        let attempt = self.client.attempt(&request, Some(permit.expires), &self.retry);
        match attempt.boxed().await {
            Err(failure) if may_be_expiry(&failure.error) && permit.may_have_expired(self.store_time()) => Attempt {
                reply: Err(Failure::temporary(failure.error)),
                fate: Fate::Expired,
            },
            reply => {
                self.was_sent = true;
                let is_pending = reply.as_ref().is_err_and(|failure| failure.is_pending);
                let fate = if is_pending { Fate::Pending } else { Fate::Ended };
                Attempt { reply, fate }
            }
        }
    }

    async fn conclude(&mut self, reply: Self::Reply, permit: Permit) -> Result<Option<RawResponse>, ObjectError> {
        let failure = match reply {
            Ok(response) if self.has_taken_effect(&response).await? => return Ok(Some(response)),
            Ok(response) if self.has_written_key(permit.expires).boxed().await? => return Ok(Some(response)),
            Ok(_) => Failure::temporary(ObjectError::Request(Message::hinted(
                "a copy did not take effect",
                "synchronize the clocks of the store's servers",
            ))),
            Err(failure) => failure,
        };
        self.retry.after(failure, self.client).await.map(|()| None)
    }
}
