//! The HTTP layer below object_store and our own requests: timeouts, size limits and metrics.

use std::fmt;
use std::io::{self, ErrorKind};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use argosy_net::outbound::PooledClient;
use futures_util::TryStreamExt;
use futures_util::future::BoxFuture;
use http::{Method, StatusCode};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use tokio::time::timeout;

use super::limits::{COPY_TIMEOUT, MAX_RESPONSE_BYTES, MIN_SEND_BYTES_PER_SECOND, RESPONSE_TIMEOUT};
use super::wire;

/// Receives the operation, the result and the duration of each attempt of a request.
pub type RequestObserver = Arc<dyn Fn(&'static str, &'static str, Duration) + Send + Sync>;

/// Sends the requests for one bucket.
///
/// Responses are read completely, so a connection that breaks in a body is retried like any other. The body of an
/// error is replaced with its code, because it can repeat the request with its session token.
#[derive(Clone)]
pub struct Transport {
    /// The URL of the bucket.
    pub url: String,
    /// How the URLs of all requests for the bucket start.
    pub origin: String,
    pub pool: Arc<PooledClient>,
    pub observer: RequestObserver,
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Transport").field(&self.url).finish()
    }
}

impl Transport {
    /// Sends a request once. After a failure, the next attempt gets a new connection.
    pub async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (operation, started_at) = (operation(&request), Instant::now());
        let response = self.exchange(request, operation).await;
        if response.is_err() {
            self.pool.discard_connections();
        }
        let result = match response.as_ref().map(HttpResponse::status) {
            Ok(status) if status.is_success() => "ok",
            Ok(StatusCode::NOT_FOUND) => "not-found",
            Ok(StatusCode::CONFLICT | StatusCode::PRECONDITION_FAILED) => "conflict",
            Ok(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => "denied",
            Ok(StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) => "throttled",
            Ok(_) => "error",
            Err(_) => "no-response",
        };
        (self.observer)(operation, result, started_at.elapsed());
        response
    }

    async fn exchange(&self, request: HttpRequest, operation: &str) -> Result<HttpResponse, HttpError> {
        let patience = match operation {
            "copy" | "complete-upload" => COPY_TIMEOUT,
            _ => RESPONSE_TIMEOUT,
        };
        let sending = Duration::from_secs((request.body().content_length() / MIN_SEND_BYTES_PER_SECOND) as u64);
        let is_head = request.method() == Method::HEAD;
        let start = async {
            let client = self.pool.client_for(&self.url).await;
            let client = client.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
            client.call(request).await
        };
        let timed_out = |_| HttpError::new(HttpErrorKind::Timeout, io::Error::from(ErrorKind::TimedOut));
        let (head, body) = timeout(patience + sending, start)
            .await
            .map_err(timed_out)??
            .into_parts();
        let length = head.headers.get(http::header::CONTENT_LENGTH).filter(|_| !is_head);
        let length = length.and_then(|length| length.to_str().ok()?.parse().ok());
        let mut content = Vec::with_capacity(length.filter(|length| *length <= MAX_RESPONSE_BYTES).unwrap_or(0));
        let mut body = body.bytes_stream();
        let interrupted = |error| HttpError::new(HttpErrorKind::Interrupted, error);
        while let Some(piece) = timeout(patience, body.try_next())
            .await
            .map_err(timed_out)?
            .map_err(interrupted)?
        {
            if content.len() + piece.len() > MAX_RESPONSE_BYTES {
                let error = io::Error::other("the response is too large");
                return Err(HttpError::new(HttpErrorKind::Decode, error));
            }
            content.extend_from_slice(&piece);
        }
        if !head.status.is_success() {
            content = error_code(&String::from_utf8_lossy(&content)).into();
        }
        Ok(HttpResponse::from_parts(head, content.into()))
    }
}

/// Returns the code in an error document, such as `NoSuchBucket`. Empty if there is none.
pub fn error_code(xml: &str) -> String {
    let is_plain = |code: &String| code.len() <= 64 && code.bytes().all(|byte| byte.is_ascii_alphanumeric());
    wire::text(xml, "Code").filter(is_plain).unwrap_or_default()
}

/// Names the operation of a request, for metrics.
fn operation(request: &HttpRequest) -> &'static str {
    let query = request.uri().query().unwrap_or_default();
    let has = |start: &str| query.split('&').any(|parameter| parameter.starts_with(start));
    let mut headers = request.headers().keys();
    match request.method().as_str() {
        "HEAD" => "head",
        "GET" if query.is_empty() => "get",
        "GET" => "list",
        "PUT" if headers.any(|name| name.as_str().ends_with("-copy-source")) => "copy",
        "PUT" if has("comp=blocklist") => "complete-upload",
        "PUT" if has("partNumber=") || has("comp=block") => "put-part",
        "PUT" => "put",
        "POST" if has("uploads") => "create-upload",
        "POST" if has("uploadId=") => "complete-upload",
        _ => "delete",
    }
}

impl HttpConnector for Transport {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Router {
            bucket: self.clone(),
            options: options.clone(),
            credentials: OnceLock::new(),
        }))
    }
}

/// Separates requests for the bucket from those for credentials, which may go to a metadata address and to which the
/// storage's CA does not apply.
#[derive(Debug)]
struct Router {
    bucket: Transport,
    options: ClientOptions,
    /// Created on first use, because that reads the CAs of the operating system.
    credentials: OnceLock<HttpClient>,
}

impl HttpService for Router {
    fn call<'a, 'b>(&'a self, request: HttpRequest) -> BoxFuture<'b, Result<HttpResponse, HttpError>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(async move {
            if request.uri().to_string().starts_with(&self.bucket.origin) {
                return self.bucket.send(request).await;
            }
            let client = match self.credentials.get() {
                Some(client) => client,
                None => {
                    let client = ReqwestConnector::default().connect(&self.options);
                    let client = client.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
                    self.credentials.get_or_init(|| client)
                }
            };
            client.execute(request).await
        })
    }
}
