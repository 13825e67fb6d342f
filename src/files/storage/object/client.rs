//! The client of one bucket.
//!
//! Contents go through object_store. Metadata, listings and copies are our own signed requests, because object_store
//! cannot name a folder marker, fails a whole listing over one unusual key, and has no conditional copy or delete.

use std::sync::Arc;
use std::time::Instant;

use argosy_model::clock::UnixMillis;
use argosy_util::crypto::short_hash;
use argosy_util::error::root_cause;
use argosy_util::{backoff, percent};
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_LENGTH};
use http::{HeaderMap, Method, StatusCode};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use object_store::ObjectStore;
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::azure::{AzureAuthorizer, AzureCredentialProvider};
use object_store::client::{HttpErrorKind, HttpRequest};
use object_store::gcp::GcpCredentialProvider;
use object_store::multipart::MultipartStore;
use object_store::path::Path;

use super::limits::{FIRST_RETRY_DELAY, MAX_KEY_BYTES, MAX_NAME_BYTES, MAX_RETRIES, MAX_RETRY_DELAY, RETRY_TIMEOUT};
use super::transport::{Transport, error_code};
use super::{MemoryBudget, wire};

/// The folder below the prefix that holds Argosy's own objects.
const STAGING_FOLDER: &str = ".argosy-staging";

/// A failed request. No message contains a secret or a URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ObjectError {
    #[error("no such object")]
    NotFound,
    /// An object exists that must not, or it is not the expected version.
    #[error("the object was changed by someone else")]
    Precondition,
    #[error("{0}")]
    InvalidName(&'static str),
    #[error("the object store denies access ({0}); check the storage's credentials and their permissions")]
    Denied(String),
    #[error("the object store responded with {status} {code}")]
    Status { status: StatusCode, code: String },
    #[error("a request to the object store failed: {0}")]
    Request(String),
    #[error("{0}")]
    Configuration(String),
}

impl From<object_store::Error> for ObjectError {
    fn from(error: object_store::Error) -> Self {
        use object_store::Error::{AlreadyExists, NotFound, PermissionDenied, Precondition, Unauthenticated};
        match error {
            NotFound { .. } => Self::NotFound,
            AlreadyExists { .. } | Precondition { .. } => Self::Precondition,
            PermissionDenied { .. } | Unauthenticated { .. } => Self::Denied(root_cause(&error).to_string()),
            _ => Self::Request(root_cause(&error).to_string()),
        }
    }
}

/// The service, with what is needed to sign a request for it.
pub enum Provider {
    S3 {
        credentials: AwsCredentialProvider,
        region: String,
        /// The headers of each request that creates an object.
        encryption: Vec<(&'static str, String)>,
        /// Whether this is Amazon's service rather than a compatible one.
        is_amazon: bool,
    },
    Azure {
        credentials: AzureCredentialProvider,
        account: String,
    },
    Gcs {
        credentials: GcpCredentialProvider,
    },
}

/// The client of one bucket. All methods take complete keys, as [`key`](Self::key) returns them.
pub struct Client {
    /// For reading and writing contents; see [`path`](Self::path). Responses are held in memory.
    pub store: Arc<dyn ObjectStore>,
    pub multipart: Arc<dyn MultipartStore>,
    pub budget: MemoryBudget,
    pub provider: Provider,
    pub transport: Transport,
    pub bucket: String,
    /// The key of the storage's root, without slashes at its ends.
    pub prefix: String,
}

/// One version of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectVersion {
    pub key: String,
    pub size: u64,
    /// In whole seconds, because only listings are more precise.
    pub modified: UnixMillis,
    /// In quotes, as a header needs it.
    pub etag: String,
}

impl ObjectVersion {
    fn parse(key: String, size: &str, modified: &str, etag: &str) -> Option<Self> {
        let http_date = || DateTimeParser::new().parse_timestamp(modified).ok();
        let modified = modified.parse::<Timestamp>().ok().or_else(http_date)?;
        Some(Self {
            key,
            size: size.parse().ok()?,
            modified: UnixMillis(modified.as_second() * 1000),
            etag: format!("\"{}\"", etag.trim_matches('"')),
        })
    }

    /// Returns a number that differs between versions.
    pub fn version_tag(&self) -> u64 {
        short_hash(self.etag.as_bytes())
    }
}

/// One page of a listing. It can be empty without being the last.
#[derive(Debug, Default)]
pub struct Page {
    pub objects: Vec<ObjectVersion>,
    /// The common prefixes, each with its final slash.
    pub folders: Vec<String>,
    /// The token for the next page, if there is one.
    pub next: Option<String>,
}

/// Which keys to list.
#[derive(Debug, Clone, Copy)]
pub struct ListQuery<'a> {
    pub prefix: &'a str,
    /// Whether to list keys at any depth, instead of common prefixes.
    pub recursive: bool,
    pub max_keys: usize,
    /// [`Page::next`] of the previous page.
    pub token: Option<&'a str>,
}

/// A request that object_store cannot make.
#[derive(Debug, Clone)]
pub struct RawRequest {
    method: Method,
    /// The encoded key and query.
    target: String,
    headers: Vec<(String, String)>,
    body: Bytes,
    retries: usize,
    accepts_own_conflict: bool,
}

impl RawRequest {
    /// Starts a request for an object, or for the bucket if `key` is empty.
    pub fn new(method: Method, key: &str) -> Self {
        let slash = if key.is_empty() { "" } else { "/" };
        Self {
            method,
            target: format!("{slash}{}", percent::encode_path(key.as_bytes())),
            headers: Vec::new(),
            body: Bytes::new(),
            retries: MAX_RETRIES,
            accepts_own_conflict: false,
        }
    }

    pub fn query(mut self, name: &str, value: &str) -> Self {
        let separator = if self.target.contains('?') { '&' } else { '?' };
        self.target += &format!("{separator}{name}={}", percent::encode_bytes(value.as_bytes()));
        self
    }

    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    pub fn body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self
    }

    /// Counts a failed condition as success if an earlier attempt may have caused it. The response is then empty.
    pub fn accept_own_conflict(mut self) -> Self {
        self.accepts_own_conflict = true;
        self
    }

    pub fn retries(mut self, retries: usize) -> Self {
        self.retries = retries;
        self
    }
}

/// A successful response to a [`RawRequest`].
#[derive(Debug, Default)]
pub struct RawResponse {
    pub headers: HeaderMap,
    pub body: String,
}

impl RawResponse {
    /// Returns the value of a header. Empty if it is missing.
    pub fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name).and_then(|value| value.to_str().ok());
        value.unwrap_or_default()
    }

    /// Returns the text of the first element named `name`.
    pub fn element(&self, name: &str) -> Result<String, ObjectError> {
        wire::text(&self.body, name).ok_or_else(malformed)
    }
}

fn malformed() -> ObjectError {
    ObjectError::Request("the response is malformed; check the storage's `endpoint`".to_owned())
}

/// Joins two parts of a key, either of which may be empty.
pub fn join(parent: &str, name: &str) -> String {
    let slash = if parent.is_empty() || name.is_empty() { "" } else { "/" };
    format!("{parent}{slash}{name}")
}

/// Returns how the keys in the folder `key` start. This is also the key of its marker.
pub fn folder_prefix(key: &str) -> String {
    if key.is_empty() {
        String::new()
    } else {
        format!("{key}/")
    }
}

impl Client {
    /// Returns the key of a path relative to the storage's root.
    pub fn key(&self, path: &[u8]) -> Result<String, ObjectError> {
        let not_text = |_| ObjectError::InvalidName("names on an object storage must be valid UTF-8");
        let path = str::from_utf8(path).map_err(not_text)?.trim_matches('/');
        if !path.is_empty() {
            path.split('/').try_for_each(|name| self.check_name(name))?;
        }
        let key = join(&self.prefix, path);
        // One byte is left for the slash of a marker.
        if key.len() >= MAX_KEY_BYTES {
            return Err(ObjectError::InvalidName("the path is too long for an object storage"));
        }
        Ok(key)
    }

    /// Checks that clients may use `name`. Objects with other names are not listed.
    pub fn check_name(&self, name: &str) -> Result<(), ObjectError> {
        let is_azure = matches!(self.provider, Provider::Azure { .. });
        Err(ObjectError::InvalidName(match name {
            "" | "." | ".." | STAGING_FOLDER => "this name is reserved",
            _ if name.len() > MAX_NAME_BYTES => "the name is too long",
            _ if name.contains(|character: char| character.is_ascii_control()) => {
                "names on an object storage cannot contain control characters"
            }
            // Azure reads a backslash as a slash and drops a final dot, so the key would not be the authorized path.
            _ if is_azure && (name.contains('\\') || name.ends_with('.')) => {
                "names on Azure Blob Storage cannot contain a backslash or end with a dot"
            }
            _ => return Ok(()),
        }))
    }

    /// Returns the key of `name` in the staging folder.
    pub fn staging_key(&self, name: &str) -> String {
        join(&join(&self.prefix, STAGING_FOLDER), name)
    }

    /// Converts a key for object_store. `Path::from` would percent-encode some characters.
    pub fn path(key: &str) -> Result<Path, ObjectError> {
        Path::parse(key).map_err(|_| ObjectError::InvalidName("the name is not valid on an object storage"))
    }

    /// Adds the headers that any request needs that creates an object or starts an S3 multipart upload.
    pub fn creating(&self, request: RawRequest) -> RawRequest {
        match &self.provider {
            Provider::S3 { encryption, .. } => {
                let headers = encryption.iter();
                headers.fold(request, |request, (name, value)| request.header(name, value))
            }
            Provider::Azure { .. } => request.header("x-ms-blob-type", "BlockBlob"),
            Provider::Gcs { .. } => request,
        }
    }

    /// Makes a request fail with [`ObjectError::Precondition`] if its object exists.
    pub fn if_absent(&self, request: RawRequest) -> RawRequest {
        match self.provider {
            Provider::Gcs { .. } => request.header("x-goog-if-generation-match", "0"),
            _ => request.header("if-none-match", "*"),
        }
    }

    /// Signs and sends a request, and repeats it after a temporary failure. If a response is lost, a conditional
    /// request can therefore fail because of its own first attempt.
    pub async fn send(&self, request: RawRequest) -> Result<RawResponse, ObjectError> {
        let (started_at, mut retries) = (Instant::now(), request.retries);
        loop {
            let (error, is_temporary) = match self.transport.send(self.sign(&request).await?).await {
                Ok(response) => {
                    let (head, body) = response.into_parts();
                    let body = String::from_utf8_lossy(&body.bytes().await.map_err(|_| malformed())?).into_owned();
                    // S3 reports the failure of a long operation in the body of a successful response.
                    let (status, code) = match head.status.is_success() {
                        true if !body.contains("<Error>") => {
                            let headers = head.headers;
                            return Ok(RawResponse { headers, body });
                        }
                        true => (StatusCode::INTERNAL_SERVER_ERROR, error_code(&body)),
                        false => (head.status, body),
                    };
                    let is_temporary = matches!(status.as_u16(), 408 | 429 | 500 | 502..=504);
                    let is_temporary = is_temporary || code == "ConditionalRequestConflict";
                    (status_error(status, code), is_temporary)
                }
                Err(error) => {
                    let is_temporary = !matches!(error.kind(), HttpErrorKind::Decode | HttpErrorKind::Unknown);
                    (ObjectError::Request(root_cause(&error).to_string()), is_temporary)
                }
            };
            if error == ObjectError::Precondition && request.accepts_own_conflict && retries < request.retries {
                return Ok(RawResponse::default());
            }
            if !is_temporary || retries == 0 || started_at.elapsed() > RETRY_TIMEOUT {
                return Err(error);
            }
            retries -= 1;
            let failures = (request.retries - retries) as u32;
            tokio::time::sleep(backoff::delay(FIRST_RETRY_DELAY, MAX_RETRY_DELAY, failures)).await;
        }
    }

    async fn sign(&self, raw: &RawRequest) -> Result<HttpRequest, ObjectError> {
        let url = format!("{}{}", self.transport.url, raw.target);
        let mut builder = http::Request::builder().method(raw.method.clone()).uri(url);
        for (name, value) in &raw.headers {
            builder = builder.header(name, value);
        }
        if matches!(raw.method, Method::PUT | Method::POST) {
            builder = builder.header(CONTENT_LENGTH, raw.body.len());
        }
        if let Provider::Gcs { credentials } = &self.provider {
            builder = builder.header(
                AUTHORIZATION,
                format!("Bearer {}", credentials.get_credential().await?.bearer),
            );
        }
        let request = builder.body(raw.body.clone().into());
        let mut request: HttpRequest = request.map_err(|error| ObjectError::Request(error.to_string()))?;
        match &self.provider {
            Provider::S3 {
                credentials, region, ..
            } => {
                let credential = credentials.get_credential().await?;
                AwsAuthorizer::new(&credential, "s3", region).try_authorize(&mut request, None)?;
            }
            Provider::Azure { credentials, account } => {
                let credential = credentials.get_credential().await?;
                AzureAuthorizer::new(&credential, account).try_authorize(&mut request)?;
            }
            Provider::Gcs { .. } => {}
        }
        Ok(request)
    }

    /// Returns the current version of an object, or `None` if there is none.
    pub async fn head(&self, key: &str) -> Result<Option<ObjectVersion>, ObjectError> {
        Ok(self.head_with_headers(key).await?.map(|(object, _)| object))
    }

    /// Like [`head`](Self::head), and also returns the response.
    pub async fn head_with_headers(&self, key: &str) -> Result<Option<(ObjectVersion, RawResponse)>, ObjectError> {
        let response = match self.send(RawRequest::new(Method::HEAD, key)).await {
            Err(ObjectError::NotFound) => return Ok(None),
            response => response?,
        };
        let [size, modified, etag] = ["content-length", "last-modified", "etag"].map(|name| response.header(name));
        let object = ObjectVersion::parse(key.to_owned(), size, modified, etag).ok_or_else(malformed)?;
        Ok(Some((object, response)))
    }

    /// Lists one page of keys.
    pub async fn list(&self, query: ListQuery<'_>) -> Result<Page, ObjectError> {
        self.list_with_retries(query, MAX_RETRIES).await
    }

    /// Like [`list`](Self::list), for a caller that cannot wait for all retries.
    pub async fn list_with_retries(&self, query: ListQuery<'_>, retries: usize) -> Result<Page, ObjectError> {
        let request = RawRequest::new(Method::GET, "").retries(retries);
        let (mut request, dialect) = match self.provider {
            Provider::Azure { .. } => (request.query("restype", "container").query("comp", "list"), &AZURE),
            _ => (request.query("list-type", "2").query("encoding-type", "url"), &S3),
        };
        request = request.query(dialect.max_keys, &query.max_keys.to_string());
        if !query.prefix.is_empty() {
            request = request.query("prefix", query.prefix);
        }
        if !query.recursive {
            request = request.query("delimiter", "/");
        }
        if let Some(token) = query.token {
            request = request.query(dialect.token, token);
        }
        let page = dialect.parse(&self.send(request).await?.body);
        let advances = |page: &Page| page.next.is_none() || page.next.as_deref() != query.token;
        page.filter(advances).ok_or_else(malformed)
    }

    /// Deletes an object, if it exists.
    pub async fn delete(&self, key: &str) -> Result<(), ObjectError> {
        match self.send(RawRequest::new(Method::DELETE, key)).await {
            Err(ObjectError::NotFound) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Deletes `object` unless its key holds another version by now. Returns whether the key is free.
    pub async fn delete_if_unchanged(&self, object: &ObjectVersion) -> Result<bool, ObjectError> {
        // Many services ignore the condition of a delete, so the version is checked first.
        let response = match self.head_with_headers(&object.key).await? {
            Some((current, response)) if current.etag == object.etag => response,
            other => return Ok(other.is_none()),
        };
        let request = RawRequest::new(Method::DELETE, &object.key);
        let request = match self.provider {
            Provider::Gcs { .. } => request.header("x-goog-if-generation-match", response.header("x-goog-generation")),
            _ => request.header("if-match", &object.etag),
        };
        match self.send(request).await {
            Ok(_) | Err(ObjectError::NotFound) => Ok(true),
            Err(ObjectError::Precondition) => Ok(false),
            Err(ObjectError::Status {
                status: StatusCode::NOT_IMPLEMENTED,
                ..
            }) => self.delete(&object.key).await.map(|()| true),
            Err(error) => Err(error),
        }
    }
}

fn status_error(status: StatusCode, code: String) -> ObjectError {
    let fix = |advice: &str| ObjectError::Configuration(advice.to_owned());
    match (status.as_u16(), code.as_str()) {
        (_, "NoSuchBucket" | "ContainerNotFound") => fix("the bucket or container does not exist; create it first"),
        (301, _) | (_, "AuthorizationHeaderMalformed") => fix("the bucket is in another region; correct `region`"),
        (404, _) => ObjectError::NotFound,
        (412, _) | (_, "BlobAlreadyExists" | "PreconditionFailed") => ObjectError::Precondition,
        (401 | 403, "") => ObjectError::Denied(status.to_string()),
        (401 | 403, _) => ObjectError::Denied(code),
        _ => ObjectError::Status { status, code },
    }
}

/// The names of the parameters and elements of a listing.
struct ListDialect {
    max_keys: &'static str,
    token: &'static str,
    end: &'static str,
    next: &'static str,
    /// The element of an object, and within it those of the key, size, time and entity tag.
    object: (&'static str, [&'static str; 4]),
    /// The element of a common prefix, and within it that of the prefix.
    folder: (&'static str, &'static str),
}

/// Also that of GCS.
const S3: ListDialect = ListDialect {
    max_keys: "max-keys",
    token: "continuation-token",
    end: "</ListBucketResult>",
    next: "NextContinuationToken",
    object: ("Contents", ["Key", "Size", "LastModified", "ETag"]),
    folder: ("CommonPrefixes", "Prefix"),
};

const AZURE: ListDialect = ListDialect {
    max_keys: "maxresults",
    token: "marker",
    end: "</EnumerationResults>",
    next: "NextMarker",
    object: ("Blob", ["Name", "Content-Length", "Last-Modified", "Etag"]),
    folder: ("BlobPrefix", "Name"),
};

impl ListDialect {
    /// Parses a response. Entries that cannot be decoded are left out.
    fn parse(&self, xml: &str) -> Option<Page> {
        let is_encoded = wire::text(xml, "EncodingType").is_some_and(|encoding| encoding == "url");
        let decode = |key: String| if is_encoded { wire::decode_key(&key) } else { Some(key) };
        let objects = wire::elements(xml, self.object.0).filter_map(|entry| {
            let [key, size, modified, etag] = self.object.1.map(|name| wire::text(entry, name));
            ObjectVersion::parse(decode(key?)?, &size?, &modified?, &etag.unwrap_or_default())
        });
        let folders = wire::elements(xml, self.folder.0).filter_map(|entry| decode(wire::text(entry, self.folder.1)?));
        xml.contains(self.end).then(|| Page {
            objects: objects.collect(),
            folders: folders.collect(),
            next: wire::text(xml, self.next).filter(|token| !token.is_empty()),
        })
    }
}
