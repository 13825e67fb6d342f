//! The client of one bucket.
//!
//! object_store provides credentials and signatures. The requests are our own, because it cannot name a folder marker or
//! change endpoints, fails a whole listing over one unusual key, and has no conditional copy or delete.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use argosy_claims::ClaimError;
use argosy_model::clock::UnixMillis;
use argosy_model::health::Coordination;
use argosy_util::connection;
use argosy_util::crypto::short_hash;
use argosy_util::error::{Message, explained, root_cause};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::{Method, StatusCode};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use object_store::aws::AwsCredentialProvider;
use object_store::azure::MicrosoftAzure;
use object_store::gcp::GcpCredentialProvider;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::cache::Cache;
use super::conditions::EarlyClaim;
use super::garage::ReportError;
use super::limits::{MAX_KEY_BYTES, MAX_NAME_BYTES, PAGE_KEYS, RETRY_TIMEOUT};
use super::multipart::S3_MARK_HEADER;
use super::request::{Condition, RawRequest, RawResponse};
use super::service::Service;
use super::space::{Buffered, FreeSpace, SpaceError};
use super::transport::Transport;
use super::upload::transfer::temporary_name;
use super::{Coordinator, MemoryBudget, wire};

/// The folder below the prefix that holds Argosy's own objects.
const STAGING_FOLDER: &str = ".argosy-staging";
/// The folder in the staging folder that holds the data of uploads that is not in parts. The cleanup covers it.
pub const DATA_FOLDER: &str = "upload-data";

/// A failed request. No message contains a secret or a URL.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ObjectError {
    #[error("no such object")]
    NotFound,
    /// An object exists that must not, or it is not the expected version.
    #[error("the object was changed by someone else")]
    Precondition,
    /// Garage lists the object, but has discarded its content for that of a newer version.
    #[error("the file is being replaced")]
    #[hint("try again")]
    Discarded,
    #[error("{0}")]
    InvalidName(&'static str),
    #[error("the object store denies access ({code})")]
    #[hint("check the storage's credentials and their permissions")]
    Denied { code: String },
    /// `text` has the code and the explanation in the response.
    #[error("the object store responded with {status}: {text}")]
    Status {
        status: StatusCode,
        code: String,
        text: String,
    },
    /// A multipart upload can no longer be completed, because its key has changed since it began.
    #[error("the object store has refused to complete the upload, because its target was changed meanwhile")]
    #[hint("upload the file again")]
    Superseded,
    /// The object may never have appeared, or may have been removed or replaced at once.
    #[error("the object store has confirmed the upload, but does not have the object")]
    #[hint("upload the file again")]
    NotVisible,
    #[error("a request to the object store failed: {0}")]
    #[hint(transparent)]
    Request(Message),
    #[error("a request to the object store failed: the port does not use TLS")]
    #[hint("correct the port, or use `http://` in `endpoint`")]
    NotTls,
    #[error("{0}")]
    #[hint(transparent)]
    Configuration(Message),
    #[error(transparent)]
    Claim(#[from] ClaimError),
    #[error(transparent)]
    Space(#[from] SpaceError),
    #[error("this node's endpoint leads to another bucket than those of the other nodes")]
    NotShared,
}

impl ObjectError {
    pub(super) fn has_status(&self, expected: StatusCode) -> bool {
        matches!(self, Self::Status { status, .. } if *status == expected)
    }

    /// Converts the error of a request that got no response.
    pub(super) fn connection(error: &(dyn std::error::Error + 'static)) -> Self {
        if connection::is_not_tls(error) {
            Self::NotTls
        } else {
            request_error(connection::describe(error))
        }
    }
}

impl From<object_store::Error> for ObjectError {
    fn from(error: object_store::Error) -> Self {
        use object_store::Error::{PermissionDenied, Unauthenticated};
        match error {
            PermissionDenied { .. } | Unauthenticated { .. } => Self::Denied {
                code: root_cause(&error).to_string(),
            },
            _ => Self::connection(&error),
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
        /// Provides the credentials, and signs the source of a copy.
        store: MicrosoftAzure,
        account: String,
    },
    Gcs {
        credentials: GcpCredentialProvider,
    },
}

/// The client of one bucket. All methods take complete keys, as [`key`](Self::key) returns them.
pub struct Client {
    pub coordinator: Arc<Coordinator>,
    /// Set before the first change.
    pub coordination: OnceLock<Coordination>,
    /// Set while the probe finds that the other nodes have another bucket.
    pub is_separate: AtomicBool,
    /// Known once `coordination` is.
    pub service: OnceLock<Service>,
    /// Set once the store has refused content without its MD5, as a bucket with Object Lock does.
    pub needs_md5: AtomicBool,
    /// Held by the task that completes interrupted replacements.
    pub repair: tokio::sync::Mutex<()>,
    /// Set if the storage names the admin API of Garage.
    pub space: Option<FreeSpace>,
    pub cache: Cache,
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
    /// The temporary object from which a transfer has published it on S3. Only a HEAD request shows that.
    pub temporary_name: Option<String>,
}

impl ObjectVersion {
    fn parse(key: String, size: &str, modified: &str, etag: &str) -> Option<Self> {
        let http_date = || DateTimeParser::new().parse_timestamp(modified).ok();
        let modified = modified.parse::<Timestamp>().ok().or_else(http_date)?;
        Some(Self {
            key,
            size: size.parse().ok()?,
            modified: UnixMillis(modified.as_second() * 1000),
            etag: wire::quote(etag),
            temporary_name: None,
        })
    }

    /// Reads the response to a HEAD request.
    pub fn of(key: &str, response: &RawResponse) -> Result<Self, ObjectError> {
        let [size, modified, etag] = ["content-length", "last-modified", "etag"].map(|name| response.header(name));
        let mut object = Self::parse(key.to_owned(), size, modified, etag).ok_or_else(malformed)?;

        object.temporary_name = temporary_name(response.header(S3_MARK_HEADER));
        Ok(object)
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

impl<'a> ListQuery<'a> {
    /// Selects the first keys and common prefixes that start with `prefix`.
    pub fn first(max_keys: usize, prefix: &'a str) -> Self {
        Self {
            prefix,
            recursive: false,
            max_keys,
            token: None,
        }
    }

    /// Selects the first keys at any depth that start with `prefix`.
    pub fn below(max_keys: usize, prefix: &'a str) -> Self {
        let mut query = Self::first(max_keys, prefix);
        query.recursive = true;
        query
    }
}

pub fn request_error(cause: impl ToString) -> ObjectError {
    ObjectError::Request(Message::new(cause.to_string()))
}

pub fn malformed() -> ObjectError {
    ObjectError::Request(Message::hinted(
        "the response is malformed",
        "check the storage's `endpoint`",
    ))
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
        Err(ObjectError::InvalidName(match name {
            "" | "." | ".." | STAGING_FOLDER => "this name is reserved",
            _ if name.len() > MAX_NAME_BYTES => "the name is too long",
            _ if name.contains(|character: char| character.is_ascii_control()) => {
                "names on an object storage cannot contain control characters"
            }
            // Azure reads a backslash as a slash and drops a final dot, so the key would not be the authorized path.
            _ if self.is_azure() && (name.contains('\\') || name.ends_with('.')) => {
                "names on Azure Blob Storage cannot contain a backslash or end with a dot"
            }
            // SeaweedFS does too, and then resolves `..`. Other compatible services may.
            _ if name.contains('\\') && matches!(self.provider, Provider::S3 { is_amazon: false, .. }) => {
                "names on an S3-compatible service cannot contain a backslash"
            }
            _ => return Ok(()),
        }))
    }

    /// Returns the key of `name` in the staging folder.
    pub fn staging_key(&self, name: &str) -> String {
        join(&join(&self.prefix, STAGING_FOLDER), name)
    }

    pub fn is_s3(&self) -> bool {
        matches!(self.provider, Provider::S3 { .. })
    }

    pub fn is_garage(&self) -> bool {
        self.service.get() == Some(&Service::Garage)
    }

    /// Returns the service. The first call asks it.
    pub async fn service(&self) -> Result<Service, ObjectError> {
        self.coordination(RETRY_TIMEOUT).await?;
        Ok(self.service.get().copied().unwrap_or(Service::Other))
    }

    pub fn is_azure(&self) -> bool {
        matches!(self.provider, Provider::Azure { .. })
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

    /// Returns the condition that holds while the object of `response` is unchanged.
    pub fn version_of(&self, response: &RawResponse) -> Condition {
        Condition::Version(match self.provider {
            Provider::Gcs { .. } => response.header("x-goog-generation").to_owned(),
            _ => response.etag().unwrap_or_default(),
        })
    }

    /// Signs and sends a request, and repeats it after a temporary failure. If a response is lost, a conditional
    /// request can therefore fail because of its own first attempt.
    pub fn send(&self, request: RawRequest) -> BoxFuture<'_, Result<RawResponse, ObjectError>> {
        async move {
            if !request.is_probe {
                self.check_shared()?;
            }
            if !request.is_change() {
                return self.send_direct(&request).await;
            }
            if self.coordination(request.retry_timeout).await? == Coordination::Cluster {
                return self.coordinate(&request, None).await;
            }

            let response = self.send_direct(&request).await;
            self.cache.forget(&request.key);
            response
        }
        .boxed()
    }

    /// Like [`send`](Self::send), and returns `None` if there is no such object.
    pub async fn send_if_exists(&self, request: RawRequest) -> Result<Option<RawResponse>, ObjectError> {
        match self.send(request).await {
            Err(ObjectError::NotFound) => Ok(None),
            response => response.map(Some),
        }
    }

    /// Returns the request that writes one of Argosy's own records.
    pub fn record_put(&self, key: &str, record: &impl Serialize) -> Result<RawRequest, ObjectError> {
        let json = serde_json::to_string(record).map_err(request_error)?;

        // A file name could otherwise make the record look like a document of the store.
        let body = json.replace('<', "\\u003c");
        Ok(self.creating(RawRequest::new(Method::PUT, key)).body(body))
    }

    pub async fn read_record<T: DeserializeOwned>(&self, key: &str) -> Result<T, ObjectError> {
        let json = self.send(RawRequest::new(Method::GET, key)).await?.body;
        serde_json::from_slice(&json).map_err(|_| request_error("the record of an upload is invalid"))
    }

    /// Sends a PUT or a copy to a key in the staging folder that nothing else writes, so that it needs no coordination.
    pub async fn put_unique(&self, put: RawRequest) -> Result<ObjectVersion, ObjectError> {
        self.check_shared()?;
        let response = self.send_direct(&put).await?;

        Ok(ObjectVersion {
            size: put.body.content_length() as u64,
            key: put.key,
            modified: self.transport.store_time(),
            etag: response.etag()?,
            temporary_name: None,
        })
    }

    fn check_shared(&self) -> Result<(), ObjectError> {
        if self.is_separate.load(Ordering::Relaxed) {
            return Err(ObjectError::NotShared);
        }
        Ok(())
    }

    /// Returns the free space, if the store reports it. Garage must, because the same report has its version.
    pub fn free_space(&self) -> Result<Option<&FreeSpace>, SpaceError> {
        if self.space.is_none() && self.is_garage() {
            return Err(SpaceError::NoReport(ReportError::NotConfigured));
        }
        Ok(self.space.as_ref())
    }

    /// Waits until the store can take `bytes` that an upload or a transfer buffers, and raises `buffered` to that.
    pub async fn admit_buffered(&self, bytes: u64, buffered: &mut Buffered) -> Result<(), ObjectError> {
        match self.free_space()? {
            Some(space) => Ok(space.admit_buffered(bytes, buffered).boxed().await?),
            None => Ok(()),
        }
    }

    /// Waits until a file or a folder may be begun. Fails if `size` more bytes would not leave the reserve free.
    pub async fn check_reserve(&self, size: u64) -> Result<(), ObjectError> {
        self.coordination(RETRY_TIMEOUT).await?;
        match self.free_space()? {
            Some(space) => Ok(space.check_reserve(size, &self.coordinator).boxed().await?),
            None => Ok(()),
        }
    }

    /// Reads a range that starts within an object, as far as the object goes. Also returns the version that it is from.
    pub async fn get(&self, key: &str, range: Range<u64>) -> Result<(ObjectVersion, Bytes), ObjectError> {
        let request =
            RawRequest::new(Method::GET, key).header("range", &format!("bytes={}-{}", range.start, range.end - 1));
        self.get_with(request, range).await
    }

    /// Like [`get`](Self::get) from the start, for an object that is probably no longer than `length`.
    ///
    /// It sends no range, for which Garage would first fetch the list of blocks from another site.
    pub async fn get_small(&self, key: &str, length: u64) -> Result<(ObjectVersion, Bytes), ObjectError> {
        let mut request = RawRequest::new(Method::GET, key);
        request.wanted_bytes = length as usize;
        self.get_with(request, 0..length).await
    }

    async fn get_with(&self, request: RawRequest, range: Range<u64>) -> Result<(ObjectVersion, Bytes), ObjectError> {
        let key = request.key.clone();
        let response = match self.send(request).await {
            Err(error) if error.has_status(StatusCode::RANGE_NOT_SATISFIABLE) => Err(ObjectError::NotFound),
            response => response,
        }?;
        let size = match response
            .header("content-range")
            .strip_prefix(&format!("bytes {}-", range.start))
        {
            // Some services ignore the range for an empty object or a folder.
            _ if response.body.is_empty() => return Err(ObjectError::NotFound),
            Some(rest) => rest.rsplit('/').next().unwrap_or_default(),
            None if range.start == 0 => response.header("content-length"),
            None => return Err(malformed()),
        };
        let object = ObjectVersion::parse(key, size, response.header("last-modified"), response.header("etag"));
        let object = object.filter(|object| range.start + response.body.len() as u64 == range.end.min(object.size));
        Ok((object.ok_or_else(malformed)?, response.body))
    }

    /// Returns the current version of an object, or `None` if there is none.
    pub async fn head(&self, key: &str) -> Result<Option<ObjectVersion>, ObjectError> {
        Ok(self.current(key).await?.map(|current| current.object))
    }

    /// Lists the objects below `prefix`, until there are at least `max`.
    pub async fn list_below(&self, prefix: &str, max: usize) -> Result<Vec<ObjectVersion>, ObjectError> {
        Ok(self.list_all(ListQuery::below(max, prefix)).await?.objects)
    }

    /// Joins the pages of a listing, until they have at least `query.max_keys` entries.
    pub async fn list_all(&self, query: ListQuery<'_>) -> Result<Page, ObjectError> {
        let mut all = self.list(query).await?;

        while all.next.is_some() && all.objects.len() + all.folders.len() < query.max_keys {
            let token = all.next.as_deref();
            let page = self.list(ListQuery { token, ..query }).await?;

            all.objects.extend(page.objects);
            all.folders.extend(page.folders);
            all.next = page.next;
        }
        Ok(all)
    }

    /// Lists one page of keys.
    pub async fn list(&self, query: ListQuery<'_>) -> Result<Page, ObjectError> {
        self.list_with(query, RawRequest::new(Method::GET, "")).await
    }

    /// Like [`list`](Self::list), with the settings of `request`, which is a GET of the bucket.
    pub async fn list_with(&self, query: ListQuery<'_>, request: RawRequest) -> Result<Page, ObjectError> {
        let (mut request, dialect) = match self.provider {
            Provider::Azure { .. } => {
                let request = request.query("restype", "container").query("comp", "list");
                (request.query("include", "copy"), &AZURE)
            }
            _ => (request.query("list-type", "2").query("encoding-type", "url"), &S3),
        };
        request = request.query(dialect.max_keys, &query.max_keys.min(PAGE_KEYS).to_string());
        if !query.prefix.is_empty() {
            request = request.query("prefix", query.prefix);
        }
        if !query.recursive {
            request = request.query("delimiter", "/");
        }
        if let Some(token) = query.token {
            request = request.query(dialect.token, token);
        }
        let page = dialect.parse(&self.send(request).await?.text());
        let advances = |page: &Page| page.next.is_none() || page.next.as_deref() != query.token;
        page.filter(advances).ok_or_else(malformed)
    }

    /// Deletes an object, if it exists.
    pub async fn delete(&self, key: &str) -> Result<(), ObjectError> {
        self.send_if_exists(RawRequest::new(Method::DELETE, key))
            .await
            .map(drop)
    }

    /// Deletes an object that has just been looked up. Only a repetition checks it again, because the first attempt may
    /// have freed the key for another file.
    pub async fn delete_current(&self, object: &ObjectVersion) -> Result<(), ObjectError> {
        let delete = RawRequest::new(Method::DELETE, &object.key).retry_for(Duration::ZERO);
        match self.send_deletion(object, delete).await {
            Ok(()) | Err(ObjectError::NotFound) => Ok(()),
            Err(_) => self.delete_if_unchanged(object).await.map(drop),
        }
    }

    /// Deletes `object` unless its key holds another version by now. Returns whether the key is free.
    pub async fn delete_if_unchanged(&self, object: &ObjectVersion) -> Result<bool, ObjectError> {
        self.delete_with_claim(object, None).await
    }

    /// Like [`delete_if_unchanged`](Self::delete_if_unchanged), for a caller that may have the claim already.
    pub async fn delete_with_claim(
        &self,
        object: &ObjectVersion,
        claim: Option<EarlyClaim>,
    ) -> Result<bool, ObjectError> {
        let modified = (!object.key.ends_with('/')).then_some(object.modified);
        let is_same =
            |found: &ObjectVersion| found.etag == object.etag && modified.is_none_or(|time| found.modified <= time);
        let version = match self.coordination(RETRY_TIMEOUT).await? {
            Coordination::Cluster => Condition::Version(object.etag.clone()),
            Coordination::Store => match self.current(&object.key).await? {
                Some(current) if is_same(&current.object) => current.version,
                other => return Ok(other.is_none()),
            },
        };

        let mut request = RawRequest::new(Method::DELETE, &object.key).only_if(&version);
        request.modified = modified;
        request.claim = claim;

        match self.send_deletion(object, request).await {
            Ok(()) | Err(ObjectError::NotFound) => Ok(true),
            Err(ObjectError::Precondition) => Ok(false),
            Err(error) if error.has_status(StatusCode::NOT_IMPLEMENTED) => {
                self.delete(&object.key).await.map(|()| true)
            }
            Err(error) => Err(error),
        }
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
        // Until the copy of another program has succeeded, Azure shows an empty blob in its place.
        let is_whole = |entry: &&str| wire::text(entry, "CopyStatus").is_none_or(|status| status == "success");
        let objects = wire::elements(xml, self.object.0).filter(is_whole).filter_map(|entry| {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listing_omits_the_unfinished_copies_of_azure() {
        let blob = |status: &str| {
            let time = "<Last-Modified>Fri, 08 Jan 2027 12:00:00 GMT</Last-Modified>";
            let properties = format!("{time}<Content-Length>0</Content-Length><CopyStatus>{status}</CopyStatus>");
            format!("<Blob><Name>{status}</Name><Properties>{properties}</Properties></Blob>")
        };
        let blobs = ["pending", "success", "failed", "aborted"].map(blob).concat();

        let page = AZURE
            .parse(&format!("<EnumerationResults>{blobs}</EnumerationResults>"))
            .unwrap();
        assert_eq!(
            Vec::from_iter(page.objects.iter().map(|object| &object.key)),
            ["success"]
        );
    }
}
