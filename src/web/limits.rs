//! Bounds of HTTP; each stands here with its unit and its reason.
//!
//! What an administrator can set is in the service's settings.

use std::time::Duration;

/// Bytes of a request's head, its target included.
pub const HEAD_BYTES_MAX: usize = 32 * 1024;
/// Requests at one time on one connection of HTTP/2.
pub const STREAMS_MAX: u32 = 100;
/// Bytes that one stream of HTTP/2 may have on its way to us before they are read.
pub const STREAM_WINDOW_BYTES: u32 = 1024 * 1024;
/// The same for a whole connection.
pub const CONNECTION_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// Bytes that a peer may have sent ahead while its proof comes or is judged, or an answer waits for it, as long as nobody
/// has signed in on its connection: with whole windows, those that may not have signed in would take most of a small
/// node's memory. More than the longest body in which a proof comes.
pub const STRANGER_BYTES_MAX: u64 = 4 * JSON_BYTES_MAX as u64;
/// Bytes that one connection of HTTP/1.1 gathers of what comes, heads included. While less than this waits to be sent, the
/// next piece of an answer is asked for: for a slow reader one piece and this are held.
pub const CONNECTION_BUFFER_BYTES: usize = 64 * 1024;
/// Bytes of a body that is JSON.
pub const JSON_BYTES_MAX: usize = 64 * 1024;
/// Bytes of one read of a file for an answer, and of one write of an upload.
pub const TRANSFER_BYTES: usize = 256 * 1024;
/// Bytes of a file that is read before the head of its answer is sent, so that both go out at once. For a peer that asks on without
/// taking its answers so many more are held.
pub const AT_ONCE_BYTES: usize = 64 * 1024;
/// Reads of a file that run at one time once the storage is seen to wait.
pub const READS_AHEAD: usize = 4;
/// Such reads of all answers together, the first of each left out: 32 MiB.
pub const READS_AHEAD_OF_ALL: usize = 128;
/// Writes of an upload that wait for the storage, each of at most twice [`TRANSFER_BYTES`].
pub const WRITES_BEHIND_MAX: usize = 16;
/// Such writes of all uploads together, at most 512 MiB. Once there are so many, each further upload has one at a time.
pub const WRITES_BEHIND_OF_ALL: usize = 1024;
/// Bytes of an upload's body that are read after it was refused, so that the client hears the answer instead of a
/// broken connection.
pub const DISCARD_BYTES_MAX: usize = 1024 * 1024;
/// How long a refused body is read for that.
pub const DISCARD_WAIT: Duration = Duration::from_secs(5);
/// Ranges of one request; with more the whole file is sent, as RFC 9110, 14.2 allows.
pub const RANGES_MAX: usize = 16;
/// A session that nothing was asked in for so long ends; the next request begins another.
pub const KEPT_IDLE: Duration = Duration::from_secs(60);
/// How often sessions without requests, and those that were closed, are looked for: until then they count in the limits.
pub const KEPT_LOOK_EVERY: Duration = Duration::from_secs(1);
/// How often a connection is looked at.
pub const WATCH_EVERY: Duration = Duration::from_secs(1);
/// Entries of one page of a folder, unless asked for fewer or more.
pub const PAGE_ENTRIES: usize = 1_000;
/// The most entries of one page.
pub const PAGE_ENTRIES_MAX: usize = 10_000;
/// Entries that are read at one time of a folder that has more than fit the largest page: for the pages that follow.
pub const AHEAD_ENTRIES: usize = 20_000;
/// How long those wait for the next page.
pub const AHEAD_KEPT: Duration = Duration::from_secs(30);
/// Folders of which a service keeps some at one time.
pub const AHEAD_MAX: usize = 4;
/// Folders whose entries one session has held at one time, to sort them; who asks for more waits.
pub const SORTED_MAX: usize = 4;
/// Entries of a folder that are asked for at one time.
pub const ENTRIES_PER_STEP: usize = 512;
/// Of them, those whose notes are read at one time: 1 MiB at most. A client may ask for many folders and take nothing.
pub const NOTES_PER_STEP: usize = 64;
/// Bytes of a checksum's answer.
pub const CHECKSUM_BYTES_MAX: usize = 64;
/// Files and folders that one request for an archive names.
pub const ARCHIVE_PATHS_MAX: usize = 1_000;
/// Bytes of the form that names them: as many rows as a page has, with long names that are not ASCII.
pub const ARCHIVE_FORM_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Bytes of the paths and names of all that is in one archive: they are held until it is sent.
pub const ARCHIVE_NAMES_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Archives that one session has on their way at one time.
pub const ARCHIVES_MAX: usize = 4;
/// Bytes of what a client says of an upload in steps.
pub const NOTE_BYTES_MAX: usize = 8 * 1024;
/// How long an upload in steps is kept after its last change.
pub const UPLOAD_KEPT: Duration = argosy_vfs::limits::STEPS_KEPT_MAX;
/// How long the end of a connection waits for the peer's own.
pub const LINGER_MAX: Duration = Duration::from_secs(1);
/// Bytes that are thrown away meanwhile.
pub const LINGER_BYTES_MAX: usize = 1024 * 1024;
/// Bytes of a cookie that is looked at.
pub const COOKIE_BYTES_MAX: usize = 1024;
/// Bytes of a form that a page sends.
pub const FORM_BYTES_MAX: usize = 16 * 1024;
/// Entries of a folder that a page shows sorted; of larger ones it shows pages by name.
pub const SORTED_ENTRIES_MAX: usize = 50_000;
/// Rows of one page.
pub const PAGE_ROWS: usize = 500;
/// Bytes of a filter that is looked at.
pub const FILTER_BYTES_MAX: usize = 255;
/// Entries that a search looks at, those of the folder itself included, before it leaves out folders below.
pub const SEARCHED_ENTRIES_MAX: usize = 100_000;
/// Bytes of the names that fit, with their paths from the folder, after which it leaves out folders below: they are held.
pub const FOUND_NAMES_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Folders below that a search looks through: each is an event of its own.
pub const SEARCHED_FOLDERS_MAX: usize = 1_000;
/// How long a search begins to look through folders below: a person waits for the page.
pub const SEARCH_MAX: Duration = Duration::from_secs(5);
/// Sessions that an account's own page lists.
pub const SESSIONS_SHOWN_MAX: usize = 100;
/// Bytes of the XML that asks for properties or a lock.
pub const XML_BYTES_MAX: usize = 64 * 1024;
/// Bytes of the XML that sets properties.
pub const XML_CHANGE_BYTES_MAX: usize = 256 * 1024;
/// How deep its elements may be.
pub const XML_DEPTH_MAX: usize = 64;
/// Its elements and attributes together: each takes many times the bytes that it was sent with. What is kept of a file has
/// fewer, as a note has no room for more.
pub const XML_PARTS_MAX: usize = 4096;
/// Bytes of a namespace and of a language in it: said once, each element that it is for holds it anew.
pub const XML_SHARED_BYTES_MAX: usize = 255;
/// Properties that one request names.
pub const PROPERTIES_MAX: usize = 256;
/// Conditions of one `If` header.
pub const IF_CONDITIONS_MAX: usize = 128;
/// Locks that are told of one file or folder: each takes up to 14 KB, and an account may have thousands on one place.
pub const LOCKS_TOLD_MAX: usize = 64;
/// An upload of WebDAV that took longer than this asks for locks once more before its end.
pub const UPLOAD_LONG: Duration = Duration::from_secs(1);
/// Seconds that a lock holds unless the client asks for fewer or more.
pub const LOCK_SECONDS: u32 = 600;
/// The most seconds that a lock holds before it must be renewed.
pub const LOCK_SECONDS_MAX: u32 = 3600;
