//! `PROPFIND` requests, whose responses are parsed as they arrive (RFC 4918, sections 9.1 and 13).

use std::collections::VecDeque;
use std::sync::Arc;

use argosy_model::clock::UnixMillis;
use argosy_storage::FileType;
use argosy_util::error::Message;
use argosy_util::task::dyn_async;
use bytes::Bytes;
use http::StatusCode;
use quick_xml::escape::unescape;
use quick_xml::events::Event;
use quick_xml::name::{Namespace, ResolveResult};
use quick_xml::reader::NsReader;
use reqwest::Url;

use super::session::{Request, Response, Session, status_error};
use super::{location, parse_time};
use crate::client::{Listing, RemoteAttributes, RemoteEntry, RemoteError, printable};
use crate::connect::within;

/// Maximum size of a tag or a text. The parser cannot wait for input, so it runs only while this much is buffered.
const MAX_TOKEN_BYTES: usize = 16 * 1024;
/// Maximum nesting of elements.
const MAX_DEPTH: usize = 32;
/// Maximum amount of XML without a valid entry.
const MAX_SKIPPED_BYTES: usize = 4 * 1024 * 1024;
/// Maximum number of entries in a batch.
const MAX_BATCH_ENTRIES: usize = 128;

const QUERY: &str = "<?xml version=\"1.0\" encoding=\"utf-8\"?>\n<D:propfind xmlns:D=\"DAV:\"><D:prop>\
                     <D:resourcetype/><D:getcontentlength/><D:getlastmodified/></D:prop></D:propfind>";

/// What a `response` element of a listing describes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Member {
    /// The folder that is listed.
    Itself,
    /// One of its entries.
    Child(RemoteEntry),
    /// Anything else.
    Dropped,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Tag {
    Multistatus,
    Response,
    Href,
    Status,
    Propstat,
    Prop,
    ResourceType,
    Collection,
    Length,
    Modified,
    Unknown,
}

#[derive(Default)]
struct Properties {
    file_type: Option<FileType>,
    size: Option<u64>,
    modified: Option<UnixMillis>,
}

/// A `response` element.
#[derive(Default)]
struct Resource {
    href: Option<String>,
    /// The status of the resource as a whole, which servers send instead of properties.
    status: Option<StatusCode>,
    /// The properties from each `propstat` that reports success.
    found: Properties,
    /// The content of the current `propstat`.
    pending: Properties,
    pending_status: Option<StatusCode>,
}

impl Resource {
    fn attributes(&self) -> Result<RemoteAttributes, RemoteError> {
        if let Some(status) = self.status.filter(|status| !status.is_success()) {
            return Err(match status_error(status, "PROPFIND") {
                // The request as a whole was authenticated.
                RemoteError::LoginRefused(_) => RemoteError::Denied(status.to_string()),
                error => error,
            });
        }
        let file_type = match self.found.file_type {
            Some(file_type) => file_type,
            None if self.href.as_ref().is_some_and(|href| href.ends_with('/')) => FileType::Folder,
            None if self.found.size.is_some() => FileType::File,
            None => FileType::Other,
        };
        Ok(RemoteAttributes {
            file_type,
            size: self.found.size,
            modified: self.found.modified,
            mode: None,
        })
    }
}

/// The response to a `PROPFIND`.
pub(super) struct Multistatus {
    url: Url,
    response: Response,
    is_received: bool,
    reader: NsReader<VecDeque<u8>>,
    token: Vec<u8>,
    open: Vec<Tag>,
    text: String,
    resource: Resource,
    is_complete: bool,
    /// Whether the response has mentioned the folder or one of its entries.
    is_relevant: bool,
    skipped_bytes: usize,
    batch: Vec<RemoteEntry>,
}

impl Multistatus {
    pub async fn request(session: &Arc<Session>, mut url: Url, depth: &str) -> Result<Self, RemoteError> {
        let response = loop {
            let request = Request::webdav("PROPFIND", url.clone())?.header("depth", depth);
            let request = request.header("content-type", "application/xml; charset=utf-8");
            let response = session
                .fetch(request.body(Bytes::from_static(QUERY.as_bytes())))
                .await?;
            if !response.is_folder_redirect || url.path().ends_with('/') {
                break response.require(StatusCode::MULTI_STATUS).await?;
            }
            response.discard().await;
            url.set_path(&format!("{}/", url.path()));
        };

        let mut reader = NsReader::from_reader(VecDeque::new());
        reader.config_mut().expand_empty_elements = true;
        Ok(Self {
            url,
            response,
            is_received: false,
            reader,
            token: Vec::new(),
            open: Vec::new(),
            text: String::new(),
            resource: Resource::default(),
            is_complete: false,
            is_relevant: false,
            skipped_bytes: 0,
            batch: Vec::new(),
        })
    }

    /// Returns the attributes from the response to a request with depth 0.
    pub async fn own_attributes(mut self) -> Result<RemoteAttributes, RemoteError> {
        let timeout = self.response.session.connector.dialer.timeout;
        let own_name = self
            .url
            .path_segments()
            .and_then(|mut names| names.next_back())
            .unwrap_or_default();
        let own_name = location::names_below(&self.url, own_name);
        let find = async {
            while let Some(resource) = self.next_resource().await? {
                let Some(href) = &resource.href else { continue };
                let names = location::names_below(&self.url, href);
                // A relative reference to a file is its name.
                let is_relative = !href.trim_end_matches('/').contains('/') && names == own_name;
                if is_relative || names.is_some_and(|names| names.is_empty()) {
                    return resource.attributes();
                }
            }
            Err(irrelevant())
        };
        within(timeout, "the properties", find).await
    }

    /// Returns the next member of a listing, or `None` at its end.
    pub async fn next_member(&mut self) -> Result<Option<Member>, RemoteError> {
        let Some(resource) = self.next_resource().await? else {
            // If a reverse proxy changes the path, everything is dropped. That is not an empty folder.
            return if self.is_relevant { Ok(None) } else { Err(irrelevant()) };
        };

        let names = resource
            .href
            .as_ref()
            .and_then(|href| location::names_below(&self.url, href));
        let member = match (names.as_deref(), resource.attributes()) {
            (Some([]), attributes) => match attributes?.file_type {
                FileType::Folder => Member::Itself,
                _ => return Err(RemoteError::Failed("the path is not a folder".into())),
            },
            (Some([name]), attributes) if attributes != Err(RemoteError::NotFound) => {
                self.skipped_bytes = 0;
                // An entry that the server cannot describe still exists.
                let attributes = attributes.or_else(|_| Resource::default().attributes())?;
                let name = Bytes::copy_from_slice(name);
                Member::Child(RemoteEntry { name, attributes })
            }
            _ => return Ok(Some(Member::Dropped)),
        };

        self.is_relevant = true;
        Ok(Some(member))
    }

    async fn next_resource(&mut self) -> Result<Option<Resource>, RemoteError> {
        while !self.is_complete {
            while !self.is_received && self.reader.get_mut().len() <= MAX_TOKEN_BYTES {
                match self.response.chunk().await? {
                    Some(chunk) => self.reader.get_mut().extend(&chunk[..]),
                    None => self.is_received = true,
                }
            }
            if let Some(resource) = self.parse_token()? {
                return Ok(Some(resource));
            }
        }
        Ok(None)
    }

    /// Consumes one token, and returns the resource that it completes.
    fn parse_token(&mut self) -> Result<Option<Resource>, RemoteError> {
        let buffered = self.reader.get_mut().len();
        self.token.clear();
        let event = self.reader.read_event_into(&mut self.token);
        let consumed = buffered - self.reader.get_mut().len();

        self.skipped_bytes += consumed;
        if consumed > MAX_TOKEN_BYTES || self.text.len() > MAX_TOKEN_BYTES {
            return Err(invalid("has a tag or a text that is too long"));
        }
        if self.skipped_bytes > MAX_SKIPPED_BYTES {
            return Err(invalid("has too much data without an entry"));
        }

        match event.map_err(malformed)? {
            Event::Start(_) if self.open.len() == MAX_DEPTH => return Err(invalid("is nested too deeply")),
            Event::Start(start) => {
                let (namespace, name) = self.reader.resolver().resolve_element(start.name());
                let is_dav = matches!(namespace, ResolveResult::Bound(Namespace("DAV:")));
                let tag = match (self.open.last(), if is_dav { name.into_inner() } else { "" }) {
                    (None, "multistatus") => Tag::Multistatus,
                    (None, _) => return Err(invalid("is not a WebDAV multistatus")),
                    (Some(Tag::Multistatus), "response") => Tag::Response,
                    (Some(Tag::Response), "href") => Tag::Href,
                    (Some(Tag::Response), "propstat") => Tag::Propstat,
                    (Some(Tag::Response | Tag::Propstat), "status") => Tag::Status,
                    (Some(Tag::Propstat), "prop") => Tag::Prop,
                    (Some(Tag::Prop), "resourcetype") => Tag::ResourceType,
                    (Some(Tag::Prop), "getcontentlength") => Tag::Length,
                    (Some(Tag::Prop), "getlastmodified") => Tag::Modified,
                    (Some(Tag::ResourceType), "collection") => Tag::Collection,
                    _ => Tag::Unknown,
                };

                self.open.push(tag);
                self.text.clear();
            }
            Event::End(_) => return Ok(self.close_element()),
            Event::Text(text) => self.text.push_str(&text),
            Event::CData(text) => self.text.push_str(&text),
            Event::GeneralRef(name) => self
                .text
                .push_str(&unescape(&format!("&{};", &*name)).map_err(malformed)?),
            Event::DocType(_) => return Err(invalid("has a DOCTYPE")),
            Event::Eof => return Err(invalid("is incomplete")),
            Event::Decl(_) | Event::Comment(_) | Event::PI(_) | Event::Empty(_) => {}
        }

        Ok(None)
    }

    fn close_element(&mut self) -> Option<Resource> {
        let text = std::mem::take(&mut self.text);
        let text = text.trim_ascii();
        let resource = &mut self.resource;
        let status = || text.split_whitespace().nth(1)?.parse::<StatusCode>().ok();

        match self.open.pop()? {
            Tag::Multistatus => self.is_complete = true,
            Tag::Response => return Some(std::mem::take(resource)),
            Tag::Href => resource.href = Some(text.to_owned()),
            Tag::Status if self.open.last() == Some(&Tag::Response) => resource.status = status(),
            Tag::Status => resource.pending_status = status(),
            Tag::Propstat => {
                let pending = std::mem::take(&mut resource.pending);
                let found = &mut resource.found;
                if resource.pending_status.take().is_some_and(|status| status.is_success()) {
                    found.file_type = pending.file_type.or(found.file_type);
                    found.size = pending.size.or(found.size);
                    found.modified = pending.modified.or(found.modified);
                }
            }
            Tag::Collection => resource.pending.file_type = Some(FileType::Folder),
            Tag::ResourceType => resource.pending.file_type = resource.pending.file_type.or(Some(FileType::File)),
            Tag::Length => resource.pending.size = text.parse().ok(),
            Tag::Modified => resource.pending.modified = parse_time(text),
            Tag::Prop | Tag::Unknown => {}
        }

        None
    }
}

#[dyn_async]
impl Listing for Multistatus {
    async fn next(&mut self) -> Result<Vec<RemoteEntry>, RemoteError> {
        let timeout = self.response.session.connector.dialer.timeout;
        while self.batch.len() < MAX_BATCH_ENTRIES {
            let next_entry = async {
                loop {
                    match self.next_member().await? {
                        Some(Member::Child(entry)) => return Ok(Some(entry)),
                        Some(Member::Itself | Member::Dropped) => {}
                        None => return Ok(None),
                    }
                }
            };
            match within(timeout, "the listing", next_entry).await? {
                Some(entry) => self.batch.push(entry),
                None => break,
            }
        }
        Ok(std::mem::take(&mut self.batch))
    }
}

fn invalid(problem: &str) -> RemoteError {
    RemoteError::Protocol(Message::new(format!("the response to PROPFIND {problem}")))
}

fn malformed(error: impl std::error::Error) -> RemoteError {
    invalid(&format!("is malformed: {}", printable(error.to_string().as_bytes())))
}

fn irrelevant() -> RemoteError {
    invalid("describes other URLs; check that no reverse proxy changes the host or the path")
}
