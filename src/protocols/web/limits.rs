//! Fixed limits of the HTTP server.
//!
//! Configurable limits are in the service settings.

use std::time::Duration;

/// Maximum size of a request head, including the request target.
pub const MAX_HEAD_BYTES: usize = 32 * 1024;
/// Maximum number of concurrent streams on one HTTP/2 connection.
pub const MAX_STREAMS: u32 = 100;
/// HTTP/2 receive window of one stream.
pub const STREAM_WINDOW_BYTES: u32 = 1024 * 1024;
/// HTTP/2 receive window of a connection.
pub const CONNECTION_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// Maximum number of bytes read from an unauthenticated peer while its credentials are being received or verified, or
/// while a response waits to be read.
///
/// With full HTTP/2 windows, the permitted number of unauthenticated connections could use most of a small node's
/// memory. The limit exceeds the largest body that carries credentials.
pub const MAX_PREAUTH_BYTES: u64 = 4 * MAX_JSON_BYTES as u64;
/// Buffer size of an HTTP/1.1 connection. The read buffer also holds request heads.
///
/// The next response chunk is polled while less than this is waiting to be sent, so a slow reader costs this buffer
/// plus one chunk.
pub const CONNECTION_BUFFER_BYTES: usize = 64 * 1024;
/// Maximum size of a JSON request body.
pub const MAX_JSON_BYTES: usize = 64 * 1024;
/// Size of one storage read for a download and of one storage write for an upload.
pub const TRANSFER_CHUNK_BYTES: usize = 256 * 1024;
/// Files up to this size are read before the response head is sent, so that head and body go out together.
///
/// A peer that pipelines requests without reading the responses keeps this many additional bytes in memory.
pub const SMALL_FILE_BYTES: usize = 64 * 1024;
/// Number of concurrent reads for one download once the storage has shown latency.
pub const READ_AHEAD_DEPTH: usize = 4;
/// Maximum number of read-ahead chunks across all downloads (32 MiB), not counting the first read of each.
pub const MAX_TOTAL_READS_AHEAD: usize = 128;
/// Maximum number of queued writes for one upload. Each is at most [`TRANSFER_CHUNK_BYTES`].
pub const MAX_QUEUED_WRITES: usize = 16;
/// Maximum number of queued writes across all uploads (at most 256 MiB). Beyond it, each further upload performs one
/// write at a time.
pub const MAX_TOTAL_QUEUED_WRITES: usize = 1024;
/// Maximum number of bytes drained from the body of a rejected request, so that its connection can be reused. The rest of
/// a larger body is discarded while the connection closes.
pub const MAX_DISCARD_BYTES: usize = 1024 * 1024;
/// Maximum time spent draining the body of a rejected request.
pub const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of ranges in one request. With more, the entire file is sent, as RFC 9110, section 14.2 allows.
pub const MAX_RANGES: usize = 16;
/// Time for entering a one-time code or enrolling after the first factor, in milliseconds.
pub const TICKET_LIFETIME_MILLIS: i64 = 10 * 60 * 1000;
/// Time without a request after which a cached session ends. The next request starts a new one.
pub const SESSION_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval at which idle and closed sessions are removed. Until then, they count against the session limits.
pub const SESSION_SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which a connection is checked for timeouts.
pub const WATCHDOG_INTERVAL: Duration = Duration::from_secs(1);
/// Default number of entries in one page of a folder listing.
pub const DEFAULT_PAGE_ENTRIES: usize = 1_000;
/// Maximum number of entries in one page of a folder listing.
pub const MAX_PAGE_ENTRIES: usize = 10_000;
/// Maximum number of folder listings that one session holds in memory for sorting. Further requests wait.
pub const MAX_CONCURRENT_SORTS: usize = 4;
/// Number of folder entries read from the VFS in one batch.
pub const LISTING_BATCH_ENTRIES: usize = 512;
/// Number of entries whose extended attributes are read in one batch (at most 1 MiB). The batch is small because a
/// client may request many folders and never read the responses.
pub const XATTR_BATCH_ENTRIES: usize = 64;
/// Maximum size of the digest returned by a checksum request.
pub const MAX_CHECKSUM_BYTES: usize = 64;
/// Maximum number of files and folders named in one archive request.
pub const MAX_ARCHIVE_PATHS: usize = 1_000;
/// Maximum size of the form in an archive request. It fits a full page of rows with long non-ASCII names.
pub const MAX_ARCHIVE_FORM_BYTES: usize = 2 * 1024 * 1024;
/// Maximum total size of the paths and names in one archive. They stay in memory until the archive has been sent.
pub const MAX_ARCHIVE_NAMES_BYTES: usize = 32 * 1024 * 1024;
/// Maximum number of concurrent archive downloads in one session.
pub const MAX_CONCURRENT_ARCHIVES: usize = 4;
/// The same for all visitors of one account's folder links on one service.
pub const MAX_SHARED_ARCHIVES: usize = 6;
/// How long a visitor waits for one of those to end.
pub const SHARED_ARCHIVE_WAIT: Duration = Duration::from_secs(2);
/// Maximum number of concurrent uploads through one link on one service. They use space before they count as a use.
pub const MAX_SHARED_UPLOADS: usize = 16;
/// How long a further upload waits for one of those to end.
pub const SHARED_UPLOAD_WAIT: Duration = Duration::from_secs(2);
/// Maximum size of the client metadata of a resumable upload.
pub const MAX_UPLOAD_METADATA_BYTES: usize = 8 * 1024;
/// How long a resumable upload is retained after its last change.
pub const RESUMABLE_UPLOAD_TTL: Duration = argosy_vfs::limits::MAX_RESUMABLE_TTL;
/// Maximum length of the page URL that a single sign-on returns to. It must fit in a cookie.
pub const MAX_SIGN_ON_TARGET_BYTES: usize = 1536;
/// Maximum size of a form submitted by the web client.
pub const MAX_FORM_BYTES: usize = 16 * 1024;
/// Maximum number of folder entries that the web client sorts. Larger folders are paginated by name.
pub const MAX_SORTED_ENTRIES: usize = 50_000;
/// Number of rows on one page of the web client.
pub const PAGE_ROWS: usize = 500;
/// Maximum length of a name filter. Longer filters are truncated.
pub const MAX_FILTER_BYTES: usize = 255;
/// Number of entries, including those of the starting folder, after which a search skips further subfolders.
pub const MAX_SEARCH_ENTRIES: usize = 100_000;
/// Total size of the matching relative paths after which a search skips further subfolders. The paths stay in memory.
pub const MAX_SEARCH_RESULT_BYTES: usize = 16 * 1024 * 1024;
/// Maximum number of subfolders that a search lists. Each listing records an event.
pub const MAX_SEARCH_FOLDERS: usize = 1_000;
/// Time after which a search skips further subfolders, because a user is waiting for the page.
pub const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of sessions listed on the account page.
pub const MAX_LISTED_SESSIONS: usize = 100;
/// Maximum size of a PROPFIND or LOCK body.
pub const MAX_XML_BYTES: usize = 64 * 1024;
/// Maximum size of a PROPPATCH body.
pub const MAX_PROPPATCH_BYTES: usize = 256 * 1024;
/// Maximum nesting depth of XML elements.
pub const MAX_XML_DEPTH: usize = 64;
/// Maximum total number of XML elements and attributes. Once parsed, each takes many times its serialized size.
///
/// The stored properties of a file always stay below this limit, because the extended attribute cannot hold more.
pub const MAX_XML_NODES: usize = 4096;
/// Maximum length of an XML namespace or `xml:lang` value. It is declared once but copied into every element that
/// inherits it.
pub const MAX_XML_INHERITED_BYTES: usize = 255;
/// Maximum number of properties named in one request.
pub const MAX_PROPERTIES: usize = 256;
/// Maximum number of conditions in one `IfHeader` header.
pub const MAX_IF_CONDITIONS: usize = 128;
/// Maximum number of locks reported for one file or folder. Each takes up to 14 KB, and an account may hold thousands
/// on one resource.
pub const MAX_REPORTED_LOCKS: usize = 64;
/// A WebDAV upload that takes longer than this checks the locks again before it is published.
pub const LOCK_RECHECK_THRESHOLD: Duration = Duration::from_secs(1);
/// Default lock timeout in seconds.
pub const DEFAULT_LOCK_SECONDS: u32 = 600;
/// Maximum lock timeout in seconds.
pub const MAX_LOCK_SECONDS: u32 = 3600;
/// Maximum number of files that one link names.
pub const MAX_SHARED_FILES: usize = 50;
/// Maximum number of outboxes in the overview for a partner.
pub const MAX_OVERVIEW_FOLDERS: usize = 4;
/// Maximum number of files in each of its lists.
pub const MAX_OVERVIEW_ROWS: usize = 5;
/// How long a folder page waits for those lists.
pub const OVERVIEW_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of files of an upload request whose creator does not choose one.
pub const DEFAULT_SHARE_UPLOADS: u32 = 20;
/// Maximum size of each file of an upload request whose creator does not choose one.
pub const DEFAULT_SHARE_FILE_BYTES: u64 = 1_000_000_000;
/// Maximum length of a file name in an upload request. It leaves room for the suffix that makes the name unique.
pub const MAX_SHARE_NAME_BYTES: usize = 240;
