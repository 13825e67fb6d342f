//! PROPFIND (RFC 4918, section 9.1) for a file, or for a folder and its direct children.
//!
//! The response is streamed, so memory use does not depend on the folder size. `Depth: infinity` is rejected for
//! folders.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::sync::Arc;

use argosy_model::catalog::{Lock, StoragePath};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::path::VirtualPath;
use argosy_protocol_core::space::Space;
use argosy_vfs::{Attributes, Entry, FileType, Listing, Vfs, VfsError};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use http::StatusCode;
use http::request::Parts;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};

use super::properties::{self, LIVE_PROPERTIES, QUOTA_PROPERTIES, Resource};
use super::xml::{self, DAV_NAMESPACE, Element, QName};
use super::{
    Depth, RequestContext, XML_CONTENT_TYPE, XML_DECLARATION, href, parse_depth, precondition_error, preconditions,
    read_xml, xml_response,
};
use crate::limits::{
    LISTING_BATCH_ENTRIES, MAX_PROPERTIES, MAX_REPORTED_LOCKS, MAX_XML_BYTES, TRANSFER_CHUNK_BYTES, XATTR_BATCH_ENTRIES,
};
use crate::response::{self, ErrorResponse, Response, bad_request};
use crate::session_cache::SessionGuard;

/// The properties that a request selects.
#[derive(Debug, Clone, PartialEq, Eq)]
enum PropertySelection {
    /// `allprop`: all default properties, plus those listed in `include`.
    All(Vec<QName>),
    /// `propname`: the names of all properties, without values.
    Names,
    /// `prop`: the listed properties.
    Listed(Vec<QName>),
}

impl PropertySelection {
    fn parse(body: Option<&Element>) -> Result<Self, ErrorResponse> {
        let Some(body) = body else {
            return Ok(Self::All(Vec::new()));
        };
        if !body.name.is_dav("propfind") {
            return Err(bad_request("the body must be `DAV:propfind`"));
        }

        let parse_names = |element: &Element| {
            if element.elements().count() > MAX_PROPERTIES {
                let detail = format!("a request must not name more than {MAX_PROPERTIES} properties");
                return Err(bad_request(&detail));
            }

            let mut names: Vec<QName> = Vec::new();
            for child in element.elements() {
                if !names.contains(&child.name) {
                    names.push(child.name.clone());
                }
            }
            Ok(names)
        };

        match (
            body.dav_child("prop"),
            body.dav_child("allprop"),
            body.dav_child("propname"),
        ) {
            (Some(prop), None, None) => parse_names(prop).map(Self::Listed),
            (None, Some(_), None) => {
                let included = body.dav_child("include").map(parse_names).transpose()?;
                Ok(Self::All(included.unwrap_or_default()))
            }
            (None, None, Some(_)) => Ok(Self::Names),
            _ => Err(bad_request(
                "`DAV:propfind` must contain exactly one of `prop`, `allprop` and `propname`",
            )),
        }
    }

    fn lists_any(&self, locals: &[&str]) -> bool {
        match self {
            Self::Listed(names) | Self::All(names) => names
                .iter()
                .any(|name| name.namespace == DAV_NAMESPACE && locals.contains(&&*name.local)),
            Self::Names => false,
        }
    }

    fn needs_locks(&self) -> bool {
        matches!(self, Self::All(_)) || self.lists_any(&["lockdiscovery"])
    }

    /// Returns `true` if the dead properties must be read.
    fn needs_dead_properties(&self) -> bool {
        let is_live = |name: &QName| {
            name.namespace == DAV_NAMESPACE
                && (LIVE_PROPERTIES.contains(&&*name.local) || QUOTA_PROPERTIES.contains(&&*name.local))
        };
        match self {
            Self::Listed(names) => !names.iter().all(is_live),
            Self::All(_) | Self::Names => true,
        }
    }
}

/// Writes the `DAV:response` elements for the request target and its entries.
struct ResponseWriter {
    vfs: Vfs,
    guard: Arc<SessionGuard>,
    clock: Clock,
    selection: PropertySelection,
    folder: VirtualPath,
    locks: Option<FolderLocks>,
    space: Option<Space>,
}

/// The locks on a folder and on its direct children.
struct FolderLocks {
    /// Storage path of the folder.
    location: StoragePath,
    /// Locks on the folder itself, and depth-infinity locks on its ancestors.
    above: Vec<Arc<Lock>>,
    /// Locks below the folder, keyed by the locked path.
    below: HashMap<VirtualPath, Vec<Arc<Lock>>>,
    /// Whether the storage is case-insensitive, in which case lock paths are case-folded.
    case_insensitive: bool,
}

impl FolderLocks {
    fn new(location: StoragePath, active: Vec<Arc<Lock>>, case_insensitive: bool) -> Self {
        let mut locks = Self {
            location,
            above: Vec::new(),
            below: HashMap::new(),
            case_insensitive,
        };
        for lock in active {
            if locks.location.path.is_within(&lock.location.path) {
                locks.above.push(lock);
            } else {
                locks.below.entry(lock.location.path.clone()).or_default().push(lock);
            }
        }
        locks
    }

    /// Returns up to [`MAX_REPORTED_LOCKS`] locks on the entry at the relative path `rest`. An empty path means the
    /// folder itself.
    fn for_entry(&self, rest: &[u8]) -> Vec<(Arc<Lock>, StoragePath)> {
        let joined = match rest {
            [] => Ok(self.location.path.clone()),
            rest => self.location.path.join(rest),
        };
        let Ok(path) = joined else { return Vec::new() };
        let path = if self.case_insensitive { path.fold_case() } else { path };
        let below = self.below.get(&path).into_iter().flatten();
        let above = self.above.iter().filter(|lock| lock.infinite || rest.is_empty());
        let entry_location = StoragePath {
            storage: self.location.storage.clone(),
            path,
        };
        let reported = above.chain(below).take(MAX_REPORTED_LOCKS);
        reported.map(|lock| (lock.clone(), entry_location.clone())).collect()
    }
}

/// Handles PROPFIND.
pub async fn handle(ctx: &RequestContext<'_>, body: &mut Incoming) -> Result<Response, ErrorResponse> {
    let depth = parse_depth(&ctx.head.headers)?.unwrap_or(Depth::Infinity);
    let body = read_xml(body, MAX_XML_BYTES).await?;
    let selection = PropertySelection::parse(body.as_ref())?;

    let reject = |error| ctx.error_response(&error);
    let attributes = ctx.attributes(ctx.path()).await.map_err(reject)?;
    let is_folder = attributes.file_type == FileType::Folder;
    if ctx.target.trailing_slash && !is_folder {
        return Err(ctx.error_response(&VfsError::NotFound));
    }
    if depth == Depth::Infinity && is_folder {
        return Err(precondition_error(StatusCode::FORBIDDEN, "<D:propfind-finite-depth/>"));
    }

    let listing = match depth {
        Depth::One if is_folder => Some(ctx.vfs.list(ctx.session(), ctx.path()).await.map_err(reject)?),
        _ => None,
    };

    let mut locks = None;
    if selection.needs_locks()
        && let Some(location) = preconditions::locate(ctx, ctx.path()).await?
    {
        if selection.lists_any(&["lockdiscovery"]) {
            ctx.node().locks.catch_up().await;
        }
        let mut active = ctx.node().locks.locks_on(&location, listing.is_some());
        // Put the account's own locks first, so that they are reported even if the list is truncated.
        active.sort_by_key(|lock| lock.account != *ctx.session().account_id());

        let view = (ctx.node().views)();
        let storage = view.storages.get(&location.storage);
        let case_insensitive = storage.is_some_and(|storage| storage.spec.ignores_case());
        locks = Some(FolderLocks::new(location, active, case_insensitive));
    }

    let mut space = None;
    if is_folder && selection.lists_any(&QUOTA_PROPERTIES) {
        space = Space::at(&ctx.vfs, ctx.session(), ctx.path()).await.ok();
    }

    let writer = ResponseWriter {
        vfs: ctx.vfs.clone(),
        guard: ctx.guard.clone(),
        clock: ctx.node().clock.clone(),
        selection,
        folder: ctx.path().clone(),
        locks,
        space,
    };

    let mut text = format!("{XML_DECLARATION}<D:multistatus xmlns:D=\"DAV:\">\n");
    writer.write_target(&attributes, &mut text).await.map_err(reject)?;
    Ok(response::uncached(
        StatusCode::MULTI_STATUS,
        XML_CONTENT_TYPE,
        stream_body(text, listing, writer),
    ))
}

const MULTISTATUS_END: &str = "</D:multistatus>\n";

/// Handles PROPFIND on `/`, which is presented as a folder that contains only the WebDAV prefix.
///
/// Windows queries every ancestor of the path it mounts and fails unless each is a folder. The response needs no
/// authentication and reveals no more than OPTIONS does.
pub async fn handle_server_root(head: &Parts, body: &mut Incoming, now: UnixMillis) -> Result<Response, ErrorResponse> {
    let depth = parse_depth(&head.headers)?.unwrap_or(Depth::Infinity);
    let body = read_xml(body, MAX_XML_BYTES).await?;
    let selection = PropertySelection::parse(body.as_ref())?;

    let attributes = Attributes {
        file_type: FileType::Folder,
        size: 0,
        mode: 0o555,
        uid: 0,
        gid: 0,
        accessed: now,
        modified: now,
        changed: now,
        links: 1,
        version_tag: 0,
    };

    let dav_root = format!("{}/", super::PREFIX);
    let resources = [
        ("/", &b""[..]),
        (&*dav_root, super::PREFIX.trim_start_matches('/').as_bytes()),
    ];

    let mut text = format!("{XML_DECLARATION}<D:multistatus xmlns:D=\"DAV:\">\n");
    for (url, name) in &resources[..if depth == Depth::Zero { 1 } else { 2 }] {
        let resource = Resource {
            name,
            attributes: &attributes,
            locks: &[],
            space: None,
            dead_properties: &[],
            now,
        };
        selection.write_response(url, &resource, &mut text);
    }

    text.push_str(MULTISTATUS_END);
    Ok(xml_response(StatusCode::MULTI_STATUS, text))
}

/// Builds the streaming body. An error while listing the folder aborts the response.
fn stream_body(mut first: String, listing: Option<Listing>, writer: ResponseWriter) -> response::Body {
    let Some(listing) = listing else {
        first.push_str(MULTISTATUS_END);
        return response::full_body(first);
    };
    let rest = stream::unfold(Some((listing, PendingEntries::default(), writer)), async |state| {
        let (mut listing, mut pending, writer) = state?;
        match writer.next_chunk(&mut listing, &mut pending).await {
            Err(error) => Some((Err(io::Error::other(error.to_string())), None)),
            Ok(None) => Some((Ok(Bytes::from_static(MULTISTATUS_END.as_bytes())), None)),
            Ok(Some(text)) => Some((Ok(Bytes::from(text)), Some((listing, pending, writer)))),
        }
    });
    let chunks = stream::iter([Ok(Bytes::from(first))]).chain(rest);
    StreamBody::new(chunks.map(|chunk| chunk.map(Frame::data))).boxed_unsync()
}

/// Folder entries that have been read but not yet written.
#[derive(Default)]
struct PendingEntries {
    entries: VecDeque<Entry>,
    /// Extended attributes of the first entries in `entries`.
    xattrs: VecDeque<Bytes>,
}

impl ResponseWriter {
    /// Writes the response for the request target.
    async fn write_target(&self, attributes: &Attributes, out: &mut String) -> Result<(), VfsError> {
        let xattr = if self.selection.needs_dead_properties() {
            self.vfs.xattr(self.guard.session(), &self.folder).await?
        } else {
            Bytes::new()
        };
        self.write_entry(&self.folder, attributes, &xattr, out);
        Ok(())
    }

    /// Reads the extended attributes of the first batch of `entries`.
    async fn read_xattrs(&self, entries: &VecDeque<Entry>) -> Result<VecDeque<Bytes>, VfsError> {
        let batch = entries.iter().take(XATTR_BATCH_ENTRIES);
        if entries.is_empty() || !self.selection.needs_dead_properties() {
            return Ok(batch.map(|_| Bytes::new()).collect());
        }
        let names = batch.map(|entry| entry.name.clone()).collect();
        let xattrs = self.vfs.xattrs_in(self.guard.session(), &self.folder, names).await?;
        Ok(xattrs.into())
    }

    /// Renders the next chunk, or returns `None` at the end of the listing. Chunks are limited by size, because the
    /// locks can make a single entry large.
    async fn next_chunk(
        &self,
        listing: &mut Listing,
        pending: &mut PendingEntries,
    ) -> Result<Option<String>, VfsError> {
        let session = self.guard.session();
        if pending.entries.is_empty() {
            pending.entries = listing.next(LISTING_BATCH_ENTRIES).await?.into();
            if pending.entries.is_empty() {
                return Ok(None);
            }
        }

        let mut text = String::new();
        while text.len() < TRANSFER_CHUNK_BYTES {
            if pending.xattrs.is_empty() {
                pending.xattrs = self.read_xattrs(&pending.entries).await?;
            }

            let next = pending.entries.pop_front().zip(pending.xattrs.pop_front());
            let Some((Entry { name, mut attributes }, mut xattr)) = next else {
                break;
            };
            let Ok(path) = self.folder.join(&name) else { continue };

            if attributes.file_type == FileType::Link {
                // Report the target of a symlink. Skip the entry if the account cannot access the target.
                let Ok(target_attributes) = self.vfs.attributes(session, &path, true).await else {
                    continue;
                };
                attributes = target_attributes;
                if self.selection.needs_dead_properties() {
                    xattr = self.vfs.xattr(session, &path).await.unwrap_or_default();
                }
            }

            if matches!(attributes.file_type, FileType::File | FileType::Folder) {
                self.write_entry(&path, &attributes, &xattr, &mut text);
            }
        }

        Ok(Some(text))
    }

    /// Returns the locks on an entry, each with the URL of its root.
    fn locks_on(&self, path: &VirtualPath) -> Vec<(Arc<Lock>, String)> {
        let Some(locks) = &self.locks else {
            return Vec::new();
        };
        let entry_locks = locks
            .for_entry(path.relative_to(&self.folder).unwrap_or_default())
            .into_iter();
        entry_locks
            .map(|(lock, entry_location)| {
                let root = preconditions::lock_root(&lock, &entry_location, path);
                (lock, root)
            })
            .collect()
    }

    fn write_entry(&self, path: &VirtualPath, attributes: &Attributes, xattr: &[u8], out: &mut String) {
        let dead_properties = properties::from_xattr(xattr);
        let locks = self.locks_on(path);
        let resource = Resource {
            name: path.file_name().unwrap_or_default(),
            attributes,
            locks: &locks,
            space: self.space,
            dead_properties: &dead_properties,
            now: self.clock.now(),
        };
        let url = if path.is_root() {
            format!("{}/", super::PREFIX)
        } else {
            href(path, attributes.file_type == FileType::Folder)
        };
        self.selection.write_response(&url, &resource, out);
    }
}

impl PropertySelection {
    /// Writes the selected properties of one resource as a `DAV:response` element.
    fn write_response(&self, url: &str, resource: &Resource<'_>, out: &mut String) {
        out.push_str(&format!("<D:response><D:href>{url}</D:href><D:propstat><D:prop>"));

        let mut missing = Vec::new();
        match self {
            Self::Names => {
                for name in resource.property_names() {
                    xml::write_empty(&name, out);
                }
            }
            Self::All(included) => {
                let all = resource.property_names();
                for name in &all {
                    resource.write_property(name, out);
                }
                let extra = included.iter().filter(|name| !all.contains(name));
                missing.extend(extra.filter(|name| !resource.write_property(name, out)));
            }
            Self::Listed(names) => missing.extend(names.iter().filter(|name| !resource.write_property(name, out))),
        }

        out.push_str("</D:prop><D:status>HTTP/1.1 200 OK</D:status></D:propstat>");

        if !missing.is_empty() {
            out.push_str("<D:propstat><D:prop>");
            for name in missing {
                xml::write_empty(name, out);
            }
            out.push_str("</D:prop><D:status>HTTP/1.1 404 Not Found</D:status></D:propstat>");
        }

        out.push_str("</D:response>\n");
    }
}
