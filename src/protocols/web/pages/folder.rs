//! The folder page: breadcrumbs, the listing and the permitted actions.
//!
//! `listing` selects the entries, and the scripts in `assets` implement the buttons.

use std::fmt::Display;

use argosy_auth::shares;
use argosy_model::catalog::Operation;
use argosy_model::catalog::tables::shares::SharePolicy;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_session::{Principal, Session};
use argosy_util::percent::encode_path;
use argosy_util::text::format_size;
use argosy_vfs::{Entry, FileType, Permissions, QuotaStatus, VfsError};
use askama::Template;
use http::StatusCode;
use http::request::Parts;

use super::html::{Layout, display_name, render};
use super::listing::{ListContext, ListOptions, ListingPage, SortKey, load_page};
use super::overview::{Outbox, Overview};
use super::{message_page, redirect, require_session};
use crate::connection::Connection;
use crate::limits::{MAX_SHARED_FILES, MAX_SORTED_ENTRIES, PAGE_ROWS};
use crate::response::Response;
use crate::uri::{Query, Target};
use crate::{files, status};

/// The usage from which a quota is shown as a warning.
const NEARLY_FULL_PERCENT: u128 = 90;

/// The operations that a read-only folder denies.
const CHANGES: [Operation; 7] = [
    Operation::Overwrite,
    Operation::Append,
    Operation::Write,
    Operation::MakeFolder,
    Operation::Rename,
    Operation::Delete,
    Operation::RemoveFolder,
];

/// Each icon with the extensions of its files.
const ICONS: [(&str, &str); 8] = [
    ("archive", "zip gz tgz tar bz2 xz zst 7z rar"),
    ("code", "xml json yaml yml html js css sql sh py edi x12"),
    ("image", "png jpg jpeg gif webp svg bmp tif tiff heic avif"),
    ("locked", "pgp gpg asc sig pem crt p12 pfx key"),
    ("media", "mp3 wav flac ogg m4a mp4 mov mkv webm avi"),
    ("pdf", "pdf"),
    ("table", "csv tsv xls xlsx ods parquet"),
    ("text", "txt md log rtf doc docx odt"),
];

fn icon(name: &[u8]) -> &'static str {
    let extension = name.iter().rposition(|byte| *byte == b'.').map(|dot| &name[dot + 1..]);
    let matches = |known: &str| extension.is_some_and(|extension| extension.eq_ignore_ascii_case(known.as_bytes()));
    let found = ICONS.iter().find(|(_, extensions)| extensions.split(' ').any(matches));
    found.map_or("", |(icon, _)| icon)
}

/// Returns `next`, or instead of the root, the page of the user's working folder.
pub(super) fn landing(connection: &Connection, principal: &Principal, next: &str) -> String {
    let folder = if next == "/files/" {
        connection.vfs.working_folder(principal)
    } else {
        None
    };
    folder.map_or_else(|| next.to_owned(), |folder| folder_url(&folder) + "?start")
}

/// Handles `GET /files...`. `rest` is the part of the path after `/files`.
pub(super) async fn get(connection: &Connection, head: &Parts, rest: &str) -> Response {
    let (_, guard) = match require_session(connection, head).await {
        Ok(session) => session,
        Err(response) => return *response,
    };

    let (target, query) = match (Target::parse(rest), Query::parse(head.uri.query())) {
        (Ok(target), Ok(query)) => (target, query),
        (Err(error), _) | (_, Err(error)) => {
            let text = format!("This address isn’t valid: {error}.");
            return message_page(connection, StatusCode::BAD_REQUEST, "Invalid address", &text);
        }
    };

    let vfs = &connection.vfs;
    let session = guard.session();
    let _busy = connection.mark_busy();

    let render_folder = async {
        let attributes = vfs.attributes(session, &target.path, true).await?;

        if attributes.file_type != FileType::Folder && query.get("start").is_some() {
            return Err(VfsError::NotFolder);
        }
        if attributes.file_type != FileType::Folder {
            return Ok(redirect(&format!(
                "{}/tree{}",
                files::PREFIX,
                encode_path(target.path.as_bytes())
            )));
        }
        if !target.trailing_slash {
            // Add the trailing slash, which relative links on the page depend on.
            return Ok(redirect(&folder_url(&target.path)));
        }

        let permissions = vfs.permissions(session)?;
        let options = ListOptions::from_query(&query);
        let (listing, upload_only) = match vfs.list(session, &target.path).await {
            Ok(entries) => {
                let _permit = guard.acquire_sort_permit().await;
                let context = ListContext {
                    connection,
                    session,
                    path: &target.path,
                };
                let page = load_page(&context, entries, &options).await?;
                (page, false)
            }
            // An upload-only folder: the account can add files but must not see those of others.
            Err(VfsError::Denied(Operation::List)) if permissions.allows(Operation::Write, &target.path) => {
                (ListingPage::default(), true)
            }
            Err(error) => return Err(error),
        };

        let overview = Overview::load(connection, &guard, &permissions, &target.path).await;

        let folder = FolderPage {
            overview,
            layout: Layout::new(connection, Some(session.account())),
            account: session.account(),
            upload_only,
            sharing: share_policy(connection, session),
            can_mail_links: (connection.service.node.views)().can_mail_links(),
            quota_bars: vfs.quota(session, &target.path).map(quota_bars).unwrap_or_default(),
            path: &target.path,
            permissions,
            options,
            listing,
        };
        Ok(render(&folder, StatusCode::OK))
    };

    render_folder.await.unwrap_or_else(|error| match query.get("start") {
        // The folder that `landing` chose may not exist.
        Some(_) => redirect("/files/"),
        None => error_page(connection, &error, session),
    })
}

/// Returns which links the session may create, or `None` if it may create none.
fn share_policy(connection: &Connection, session: &Session) -> Option<SharePolicy> {
    let view = (connection.service.node.views)();
    let policy = shares::policy(&view, session, &shares::link_owner(&view, session).ok()?.spec);
    (policy.downloads || policy.uploads).then_some(policy)
}

fn error_page(connection: &Connection, error: &VfsError, session: &Session) -> Response {
    let status = status::error_response(error, session).status();
    let text = match error {
        VfsError::NotFound | VfsError::NotFolder => {
            "This file or folder doesn’t exist. It may have been moved or deleted."
        }
        VfsError::Denied(_) | VfsError::OutOfTokenScope(_) | VfsError::OutOfMount | VfsError::StorageDenied(_) => {
            "You don’t have permission to view this folder."
        }
        VfsError::Stale(_) => {
            "This server has lost contact with its cluster. Your files will be available again once it reconnects."
        }
        VfsError::Unaudited(_) => {
            "This server can’t write its audit log. Your files will be available again once it can."
        }
        VfsError::Revoked(_) => "Your session has expired. Sign in again to continue.",
        _ => "This folder couldn’t be loaded. Try again in a moment.",
    };

    let title = if status == StatusCode::NOT_FOUND {
        "Not found"
    } else {
        "Can’t open this folder"
    };
    message_page(connection, status, title, text)
}

/// Returns the URL of a folder's page.
fn folder_url(path: &VirtualPath) -> String {
    let suffix = if path.is_root() { "" } else { "/" };
    format!("/files{}{suffix}", encode_path(path.as_bytes()))
}

/// One page of a folder listing or of search results, with at most [`PAGE_ROWS`] rows.
#[derive(Template)]
#[template(path = "folder.html")]
struct FolderPage<'a> {
    layout: Layout<'a>,
    account: &'a Name,
    path: &'a VirtualPath,
    permissions: Permissions,
    options: ListOptions,
    listing: ListingPage,
    overview: Overview,
    /// Whether the account can upload to this folder but not list it.
    upload_only: bool,
    /// The share links that the account may create, if any.
    sharing: Option<SharePolicy>,
    can_mail_links: bool,
    quota_bars: Vec<QuotaBar>,
}

/// The usage of one limit of a quota.
struct QuotaBar {
    /// From 0 to 100.
    percent: u128,
    text: String,
}

fn quota_bars(quota: QuotaStatus) -> Vec<QuotaBar> {
    let bar = |used: u64, max: u64, format: fn(u64) -> String, suffix: &str| QuotaBar {
        percent: (u128::from(used.min(max)) * 100).checked_div(max.into()).unwrap_or(100),
        text: format!("{} of {} {suffix}", format(used), format(max)),
    };
    let bytes = quota
        .max_bytes
        .map(|max| bar(quota.used_bytes, max, format_size, "used"));
    let files = quota
        .max_files
        .map(|max| bar(quota.used_files, max, format_count, "files"));
    bytes.into_iter().chain(files).collect()
}

/// A column header of the listing.
struct Column {
    key: &'static str,
    label: &'static str,
    /// The value of `aria-sort`, if the listing is sorted by this column.
    order: Option<&'static str>,
    /// The link that sorts by this column. `None` if the folder is too large to sort.
    href: Option<String>,
}

/// An entry of the listing.
struct Row<'a> {
    name: &'a [u8],
    encoded_path: String,
    kind: &'static str,
    /// The icon of a file, or an empty string for the default one.
    icon: &'static str,
    /// Whether nothing in this subfolder can be changed, unlike elsewhere in the listed folder.
    is_read_only: bool,
    /// `None` if the account cannot open the entry.
    href: Option<String>,
    /// The permitted actions, for scripts: `r` = download, `s` = send, `n` = rename, `d` = delete.
    actions: String,
    bytes: u64,
    /// The formatted size. Empty unless the entry is a file.
    size: String,
    modified: UnixMillis,
}

impl FolderPage<'_> {
    fn title(&self) -> String {
        self.path.file_name().map_or_else(|| "Files".to_owned(), display_name)
    }

    /// Returns whether `operation` may create an entry here. This is a guess if grants use name patterns.
    fn can_create(&self, operation: Operation) -> bool {
        let allow = |path: &VirtualPath| self.permissions.allows(operation, path);
        allow(self.path) || self.path.join(b"new").is_ok_and(|path| allow(&path))
    }

    fn can_write(&self) -> bool {
        self.can_create(Operation::Write)
    }

    /// Returns whether a file that is uploaded here could be downloaded through a link, and would not be delivered elsewhere.
    fn can_send_new_files(&self) -> bool {
        self.can_write() && self.can_create(Operation::Read) && !self.permissions.is_on_route(self.path)
    }

    fn can_mkdir(&self) -> bool {
        self.can_create(Operation::MakeFolder)
    }

    fn may_change_within(&self, folder: &VirtualPath) -> bool {
        CHANGES
            .iter()
            .any(|change| self.permissions.allows_within(*change, folder))
    }

    /// Returns whether the entries of this folder cannot be changed. Those of a subfolder may be.
    fn is_read_only(&self) -> bool {
        if self.permissions.uses_patterns() {
            !self.may_change_within(self.path)
        } else {
            !CHANGES.iter().any(|change| self.can_create(*change))
        }
    }

    /// Returns whether the account can write to any folder, and therefore has a destination for copies.
    fn can_copy(&self) -> bool {
        self.permissions.allows_within(Operation::Write, &VirtualPath::root())
    }

    fn can_replace(&self) -> bool {
        self.permissions
            .allows_within(Operation::Overwrite, &VirtualPath::root())
    }

    /// Returns whether there can be another folder to move entries to.
    fn can_move(&self) -> bool {
        self.can_mkdir()
            || self.permissions.allows_elsewhere(Operation::Rename, self.path)
            || self
                .listing
                .rows
                .iter()
                .any(|entry| entry.attributes.file_type == FileType::Folder)
    }

    /// Returns the link and the name of each component of the path.
    fn breadcrumbs(&self) -> impl Iterator<Item = (String, &[u8])> {
        self.path.components().scan("/files/".to_owned(), |href, component| {
            *href += &(encode_path(component) + "/");
            Some((href.clone(), component))
        })
    }

    fn sort(&self) -> &'static str {
        sort_param(self.options.sort)
    }

    fn order(&self) -> &'static str {
        order_param(self.options.descending)
    }

    /// Returns the query string for the current search in the given order.
    fn href(&self, sort: SortKey, descending: bool) -> String {
        let href = format!("?sort={}&order={}", sort_param(sort), order_param(descending));
        match self.options.filter.as_bytes() {
            [] => href,
            filter => format!("{href}&q={}", encode_path(filter)),
        }
    }

    fn first_page(&self) -> String {
        self.href(self.options.sort, self.options.descending)
    }

    fn columns(&self) -> [Column; 3] {
        let sortable = !self.listing.is_large;
        let descending = self.options.descending;
        SortKey::ALL.map(|(sort, key, label)| {
            let active = sortable && self.options.sort == sort;
            Column {
                key,
                label,
                order: active.then_some(if descending { "descending" } else { "ascending" }),
                href: sortable.then(|| self.href(sort, active && !descending)),
            }
        })
    }

    fn rows(&self) -> impl Iterator<Item = Row<'_>> {
        self.listing.rows.iter().filter_map(|entry| self.row(self.path, entry))
    }

    fn outbox_rows<'e>(&self, outbox: &'e Outbox) -> Vec<Row<'e>> {
        let entries = outbox.newest.iter();
        entries.filter_map(|entry| self.row(&outbox.path, entry)).collect()
    }

    fn row<'e>(&self, folder: &VirtualPath, entry: &'e Entry) -> Option<Row<'e>> {
        let path = VirtualPath::resolve(folder, &entry.name).ok()?;
        let attributes = &entry.attributes;
        let permissions = &self.permissions;
        let encoded_path = encode_path(path.as_bytes());

        let (kind, href, size) = match attributes.file_type {
            FileType::Folder => ("folder", Some(folder_url(&path)), String::new()),
            FileType::File => {
                let href = format!(
                    "/files{encoded_path}?account={}",
                    encode_path(self.account.as_str().as_bytes())
                );
                ("file", Some(href), format_size(attributes.size))
            }
            FileType::Link => ("link", Some(format!("/files{encoded_path}")), String::new()),
            FileType::Partial | FileType::Other => ("other", None, String::new()),
        };

        let remove = match attributes.file_type {
            FileType::Folder => Operation::RemoveFolder,
            _ => Operation::Delete,
        };
        let can_open = match attributes.file_type {
            FileType::Folder => permissions.allows(Operation::List, &path),
            FileType::File => permissions.can_read(&path),
            FileType::Link | FileType::Partial | FileType::Other => permissions.allows(Operation::Read, &path),
        };

        // Downloading a folder is pointless if the account can list it but not read anything in it.
        let can_download = can_open && (kind != "folder" || permissions.allows_within(Operation::Read, &path));
        let letters = [
            can_download.then_some('r'),
            (can_download && matches!(kind, "file" | "folder") && self.sharing.is_some_and(|policy| policy.downloads))
                .then_some('s'),
            permissions.allows(Operation::Rename, &path).then_some('n'),
            permissions.allows(remove, &path).then_some('d'),
        ];

        Some(Row {
            name: &entry.name,
            encoded_path,
            kind,
            icon: if kind == "file" { icon(&entry.name) } else { "" },
            is_read_only: kind == "folder" && !self.may_change_within(&path) && self.may_change_within(self.path),
            href: if can_open { href } else { None },
            actions: letters.into_iter().flatten().collect(),
            bytes: attributes.size,
            size,
            modified: attributes.modified,
        })
    }

    /// Returns the link and the label of each adjacent page. A large folder is paged by name instead of by number.
    fn page_links(&self) -> Vec<(String, &'static str)> {
        let listing = &self.listing;
        let first = self.first_page();
        let previous = match (listing.is_large, listing.page) {
            (true, _) if self.options.after.is_some() => Some((first.clone(), "First page")),
            (false, page @ 1..) => Some((format!("{first}&page={page}"), "Previous page")),
            _ => None,
        };
        let next = listing.has_more.then(|| {
            let href = if listing.is_large {
                let last = listing.rows.last().map(|entry| encode_path(&entry.name));
                format!("{first}&after={}", last.unwrap_or_default())
            } else {
                format!("{first}&page={}", listing.page + 2)
            };
            (href, "Next page")
        });
        previous.into_iter().chain(next).collect()
    }
}

fn order_param(descending: bool) -> &'static str {
    if descending { "desc" } else { "asc" }
}

fn sort_param(sort: SortKey) -> &'static str {
    let column = SortKey::ALL.iter().find(|(candidate, _, _)| *candidate == sort);
    column.map_or("name", |(_, param, _)| param)
}

/// Formats a number with thousands separators.
fn format_count(number: impl Display) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() * 4 / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_counts() {
        for (number, expected) in [(0, "0"), (1000, "1,000"), (1_234_567, "1,234,567")] {
            assert_eq!(format_count(number), expected);
        }
    }
}
