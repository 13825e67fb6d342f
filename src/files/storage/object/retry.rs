//! Repeats requests until their time has passed, and moves them to another endpoint.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use argosy_model::clock::UnixMillis;
use argosy_util::backoff;
use argosy_util::error::Message;
use futures_util::FutureExt;
use futures_util::future::join_all;
use http::{Method, StatusCode};
use object_store::client::HttpErrorKind;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::client::{Client, ObjectError};
use super::garage;
use super::limits::{
    BRIEF_RETRY_TIMEOUT, COPY_TIMEOUT, FAILOVER_TIMEOUT, FIRST_RETRY_DELAY, MAX_RETRY_DELAY, MIN_RESPONSE_TIMEOUT,
    PING_AFTER, RESPONSE_TIMEOUT, RETRY_TIMEOUT,
};
use super::request::{Condition, RawRequest, RawResponse};
use super::transport::{Endpoint, timed_out};
use super::wire::{error_code, error_message};

/// A failed attempt.
pub struct Failure {
    pub error: ObjectError,
    pub is_temporary: bool,
    /// Whether the store may still be working on the request.
    pub is_pending: bool,
}

impl Failure {
    pub fn temporary(error: ObjectError) -> Self {
        Self {
            is_temporary: true,
            ..error.into()
        }
    }

    fn may_have_taken_effect(&self) -> bool {
        self.is_pending || matches!(self.error, ObjectError::Status { status, .. } if status.is_server_error())
    }

    /// Returns whether another endpoint could succeed. A server that has just been replaced knows no key or bucket yet.
    fn is_of_endpoint(&self) -> bool {
        self.is_temporary
            || matches!(
                self.error,
                ObjectError::Request(_)
                    | ObjectError::NotTls
                    | ObjectError::Denied { .. }
                    | ObjectError::Configuration(_)
            )
    }
}

impl From<ObjectError> for Failure {
    fn from(error: ObjectError) -> Self {
        Self {
            error,
            is_temporary: false,
            is_pending: false,
        }
    }
}

/// The attempts of one request.
pub struct Retry {
    timeout: Duration,
    is_brief: bool,
    pub deadline: Instant,
    pub failures: u32,
}

impl Retry {
    /// A request that directly follows one that has used up its time gets little. It probably serves the same command, as
    /// when an upload looks up a name and then opens it, and the client must not wait twice.
    pub fn new(timeout: Duration, client: &Client) -> Self {
        let gave_up_at = *client.transport.gave_up_at.lock();
        let is_brief = timeout == RETRY_TIMEOUT && gave_up_at.is_some_and(|at| at.elapsed() < FIRST_RETRY_DELAY);
        let timeout = if is_brief { BRIEF_RETRY_TIMEOUT } else { timeout };
        Self {
            timeout,
            is_brief,
            deadline: Instant::now() + timeout,
            failures: 0,
        }
    }

    /// Waits until the next attempt is due, or returns the error if there will be none.
    pub async fn after(&mut self, failure: Failure, client: &Client) -> Result<(), ObjectError> {
        let now = Instant::now();
        self.failures += 1;
        if self.failures == 1 {
            // The time in which a long request was making progress does not count.
            self.deadline = self.deadline.max(now + self.timeout.saturating_sub(RESPONSE_TIMEOUT));
        }
        if failure.is_of_endpoint()
            && !self.timeout.is_zero()
            && self.failures as usize <= client.transport.fallbacks.len()
        {
            return Ok(());
        }
        if !failure.is_temporary || now >= self.deadline {
            if failure.is_temporary && (self.is_brief || self.timeout == RETRY_TIMEOUT) {
                *client.transport.gave_up_at.lock() = Some(now);
            }

            return Err(failure.error);
        }
        sleep_until(
            self.deadline
                .min(now + backoff::jittered(FIRST_RETRY_DELAY, MAX_RETRY_DELAY, self.failures)),
        )
        .await;
        Ok(())
    }

    pub fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    fn response_timeout(&self) -> Duration {
        match self.failures {
            0 if !self.is_brief => RESPONSE_TIMEOUT,
            _ => self.remaining().clamp(MIN_RESPONSE_TIMEOUT, RESPONSE_TIMEOUT),
        }
    }
}

impl Client {
    /// Like [`send`](Self::send), and leaves the condition to the store.
    pub async fn send_direct(&self, request: &RawRequest) -> Result<RawResponse, ObjectError> {
        let mut retry = Retry::new(request.retry_timeout, self);
        loop {
            match self.attempt(request, None, &retry).await {
                Ok(response) => return Ok(response),
                Err(failure)
                    if failure.error == ObjectError::Precondition
                        && request.accepts_own_conflict
                        && retry.failures > 0 =>
                {
                    return Ok(RawResponse::default());
                }
                Err(failure) => retry.after(failure, self).await?,
            }
        }
    }

    /// Sends a request once, to the current endpoint. See [`sign`](Self::sign) for `expires`.
    pub async fn attempt(
        &self,
        request: &RawRequest,
        expires: Option<UnixMillis>,
        retry: &Retry,
    ) -> Result<RawResponse, Failure> {
        let transport = &self.transport;
        let endpoint = self.transport.current();
        let started_at = Instant::now();
        let signed = self.sign(request, &endpoint.url, expires).await?;
        let has_md5 = signed.headers().contains_key("content-md5");

        let mut silence = retry.response_timeout();
        let limit = if request.is_copy() || request.is_completion() {
            COPY_TIMEOUT
        } else {
            silence
        };
        if transport.can_fail_over() {
            silence = silence.min(FAILOVER_TIMEOUT);
        }

        let response = tokio::select! {
            biased;
            response = transport.exchange(endpoint, signed, limit, request.wanted_bytes) => response,
            () = self.wait_for_silence(endpoint, silence) => Err(timed_out()),
        };

        let label = match response.as_ref().map(|(status, _)| status.as_u16()) {
            Ok(200..300) => "ok",
            Ok(404 | 416) => "not-found",
            Ok(409 | 412) => "conflict",
            Ok(401 | 403) => "denied",
            Ok(429 | 503) => "throttled",
            Ok(_) => "error",
            Err(_) => "no-response",
        };
        (transport.observer)(request.operation(), label, started_at.elapsed());

        let result = match response {
            // S3 reports the failure of a long operation in the body of a successful response.
            Ok((status, response))
                if status.is_success() && !request.method.is_safe() && response.text().contains("<Error>") =>
            {
                Err(self.adapt_to(request, has_md5, refusal(StatusCode::INTERNAL_SERVER_ERROR, &response)))
            }
            Ok((status, response)) if status.is_success() => Ok(response),
            Ok((status, response)) => Err(self.adapt_to(request, has_md5, refusal(status, &response))),
            Err(error) => {
                endpoint.pool.discard_connections();
                Err(Failure {
                    error: ObjectError::connection(&error),
                    is_temporary: !matches!(error.kind(), HttpErrorKind::Decode | HttpErrorKind::Unknown),
                    is_pending: error.kind() != HttpErrorKind::Connect,
                })
            }
        };

        if let Some(doubt) = &request.doubt
            && request.condition != Condition::Any
            && result.as_ref().is_err_and(Failure::may_have_taken_effect)
        {
            doubt.set();
        }

        transport.gave_up_at.lock().take_if(|_| result.is_ok());
        *endpoint.failed_at.lock() = result.as_ref().is_err_and(Failure::is_of_endpoint).then(Instant::now);
        result
    }

    /// Handles the refusals that mean something else for `request` than for other requests.
    fn adapt_to(&self, request: &RawRequest, had_md5: bool, failure: Failure) -> Failure {
        let ObjectError::Status { code, .. } = &failure.error else {
            return failure;
        };

        match code.as_str() {
            // Amazon S3 then requires a new upload.
            "ConditionalRequestConflict" if request.is_completion() => ObjectError::Superseded.into(),
            // Hashing slows large uploads down, so it is done only for a store that asks for it.
            "InvalidRequest" | "MissingContentMD5" if request.has_content() && !had_md5 => {
                self.needs_md5.store(true, Ordering::Relaxed);
                Failure::temporary(failure.error)
            }
            _ => failure,
        }
    }

    /// Returns once `endpoint` has responded to nothing for `limit`. This tells a server that hangs from a long request.
    async fn wait_for_silence(&self, endpoint: &Endpoint, limit: Duration) {
        let started_at = Instant::now();
        sleep(PING_AFTER).await;
        while let since = { started_at.max(*endpoint.responded_at.lock()) }
            && since.elapsed() < limit
        {
            if since.elapsed() >= PING_AFTER {
                let _ = timeout_at(since + limit, self.ping(endpoint).boxed()).await;
            }
            sleep(PING_AFTER / 8).await;
        }
    }

    /// Looks up a key, unless another task is doing so. An endpoint that can answer no longer counts as failed.
    async fn ping(&self, endpoint: &Endpoint) {
        let request = RawRequest::new(Method::GET, &self.staging_key("ping"));
        let Ok(_only) = endpoint.ping.try_lock() else { return };
        let Ok(mut request) = self.sign(&request, &endpoint.url, None).await else {
            return;
        };
        // A server that waits for one of its peers still refuses this at once. Another server would wait for that peer too.
        if !endpoint.has_failed() && self.transport.can_fail_over() {
            request.headers_mut().remove(http::header::AUTHORIZATION);
        }
        if let Ok((status, response)) = self
            .transport
            .exchange(endpoint, request, RESPONSE_TIMEOUT, usize::MAX)
            .await
            && !refusal(status, &response).is_of_endpoint()
        {
            *endpoint.failed_at.lock() = None;
        }
    }

    /// Checks the failed endpoints in the background, so that no client waits for one that still hangs.
    pub fn recheck_endpoints(self: &Arc<Self>) {
        let client = self.clone();
        tokio::spawn(async move {
            let failed = client.transport.endpoints().filter(|endpoint| endpoint.has_failed());
            join_all(failed.map(|endpoint| client.ping(endpoint))).await;
        });
    }
}

fn refusal(status: StatusCode, response: &RawResponse) -> Failure {
    if garage::reports_discarded_content(status, response) {
        return Failure::temporary(ObjectError::Discarded);
    }

    let code = error_code(&response.text());
    let is_temporary = matches!(status.as_u16(), 408 | 429 | 500 | 502..=504)
        || matches!(&*code, "ConditionalRequestConflict" | "RequestTimeout");
    let text = match error_message(&response.text()) {
        Some(message) => format!("{code} ({message})"),
        None if code.is_empty() => "no reason".to_owned(),
        None => code.clone(),
    };
    let error = status_error(status, code, text);
    Failure {
        is_temporary: is_temporary && matches!(error, ObjectError::Status { .. }),
        is_pending: matches!(status, StatusCode::BAD_GATEWAY | StatusCode::GATEWAY_TIMEOUT),
        error,
    }
}

fn status_error(status: StatusCode, code: String, text: String) -> ObjectError {
    let fix = |detail: &str, hint: &str| ObjectError::Configuration(Message::hinted(detail, hint));
    match (status.as_u16(), code.as_str()) {
        (_, "NoSuchBucket" | "ContainerNotFound") => fix("the bucket or container does not exist", "create it first"),
        (301, _) | (_, "AuthorizationHeaderMalformed") => fix("the bucket is in another region", "correct `region`"),
        (404, _) => ObjectError::NotFound,
        (412, _) | (_, "BlobAlreadyExists" | "PreconditionFailed") => ObjectError::Precondition,
        (401 | 403, "") => ObjectError::Denied {
            code: status.to_string(),
        },
        (401 | 403, _) => ObjectError::Denied { code },
        _ => ObjectError::Status { status, code, text },
    }
}
