//! A folder as a page: where it is, what is in it, what may be done with it.
//!
//! Which entries are shown is left to `gather`; what the buttons do, to the scripts in `assets`.

use std::fmt::Display;

use argosy_model::catalog::Operation;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_session::Session;
use argosy_vfs::{Entry, FileType, Permissions, VfsError};
use askama::Template;
use http::StatusCode;
use http::request::Parts;

use super::html::{Layout, plain, render};
use super::listing::{Gathered, RequestContext, Sort, Wish, gather};
use super::{said, signed_in, to};
use crate::connection::Connection;
use crate::limits::{PAGE_ROWS, SORTED_ENTRIES_MAX};
use crate::response::Response;
use crate::uri::{Query, Target, encode};
use crate::{files, status};

/// GET of `/files` with `rest` after it.
pub(super) async fn page(connection: &Connection, head: &Parts, rest: &str) -> Response {
    let (_, live) = match signed_in(connection, head).await {
        Ok(found) => found,
        Err(answer) => return *answer,
    };
    let (target, query) = match (Target::parse(rest), Query::parse(head.uri.query())) {
        (Ok(target), Ok(query)) => (target, query),
        (Err(bad), _) | (_, Err(bad)) => {
            let text = format!("Nothing: {bad}.");
            return said(connection, StatusCode::BAD_REQUEST, "Not here", &text);
        }
    };
    let vfs = &connection.vfs;
    let session = live.session();
    let _working = connection.work();
    let shown = async {
        let attributes = vfs.attributes(session, &target.path, true).await?;
        if attributes.file_type != FileType::Folder {
            return Ok(to(&format!("{}/tree{}", files::PREFIX, encode(target.path.as_bytes()))));
        }
        if !target.as_folder {
            // Links in the page begin at its folder.
            return Ok(to(&place(&target.path)));
        }
        let permissions = vfs.permissions(session)?;
        let wish = Wish::of(&query);
        let (gathered, unseen) = match vfs.list(session, &target.path).await {
            Ok(listing) => {
                let _turn = live.sorted().await;
                let asked = RequestContext {
                    connection,
                    session,
                    path: &target.path,
                    attributes: &attributes,
                    permissions: &permissions,
                };
                let gathered = gather(&asked, listing, &wish).await?;
                (gathered, false)
            }
            // A place to put files into, for who must not see what others have put there.
            Err(VfsError::Denied(Operation::List)) if permissions.allow(Operation::Write, &target.path) => {
                (Gathered::default(), true)
            }
            Err(error) => return Err(error),
        };
        let folder = Folder {
            layout: Layout::new(connection, Some(session.account())),
            account: session.account(),
            unseen,
            path: &target.path,
            permissions,
            wish,
            gathered,
        };
        Ok(render(&folder, StatusCode::OK))
    };
    shown.await.unwrap_or_else(|error| refused(connection, &error, session))
}

fn refused(connection: &Connection, error: &VfsError, session: &Session) -> Response {
    let status = status::refusal(error, session).status();
    let text = match error {
        VfsError::NotFound | VfsError::NotFolder => "Nothing has this name. It may have been moved or deleted.",
        VfsError::Denied(_) | VfsError::BeyondToken(_) | VfsError::OutOfMount => "You may not see this folder.",
        VfsError::Stale(_) => "This server has lost its cluster for too long and shows nothing until it is back.",
        VfsError::Revoked(_) => "You are signed in no more.",
        _ => "The folder cannot be shown now. Try again in a moment.",
    };
    let title = if status == StatusCode::NOT_FOUND {
        "Not here"
    } else {
        "Not shown"
    };
    said(connection, status, title, text)
}

/// Where a folder's page is.
fn place(path: &VirtualPath) -> String {
    let end = if path.is_root() { "" } else { "/" };
    format!("/files{}{end}", encode(path.as_bytes()))
}

/// One page of a folder listing or of search results, with at most [`PAGE_ROWS`] rows.
#[derive(Template)]
#[template(path = "folder.html")]
struct Folder<'a> {
    layout: Layout<'a>,
    account: &'a Name,
    path: &'a VirtualPath,
    permissions: Permissions,
    wish: Wish,
    gathered: Gathered,
    /// What is in it may not be seen.
    unseen: bool,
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
    /// `None` if the account cannot open the entry.
    href: Option<String>,
    /// The permitted actions, for scripts: `r` = download, `n` = rename, `d` = delete.
    may: String,
    bytes: u64,
    /// The formatted size. Empty unless the entry is a file.
    size: String,
    modified: UnixMillis,
}

impl Folder<'_> {
    fn title(&self) -> String {
        self.path.file_name().map_or_else(|| "Files".to_owned(), plain)
    }

    /// Returns whether `operation` may create an entry here. This is a guess if grants use name patterns.
    fn may_create(&self, operation: Operation) -> bool {
        let allow = |path: &VirtualPath| self.permissions.allow(operation, path);
        allow(self.path) || self.path.join(b"new").is_ok_and(|path| allow(&path))
    }

    fn may_write(&self) -> bool {
        self.may_create(Operation::Write)
    }

    fn may_mkdir(&self) -> bool {
        self.may_create(Operation::MakeFolder)
    }

    /// Returns whether the account can write to any folder, and therefore has a destination for copies.
    fn may_copy(&self) -> bool {
        self.permissions.allow_within(Operation::Write, &VirtualPath::root())
    }

    /// Returns the link and the name of each component of the path.
    fn breadcrumbs(&self) -> impl Iterator<Item = (String, &[u8])> {
        self.path.components().scan("/files/".to_owned(), |href, component| {
            *href += &(encode(component) + "/");
            Some((href.clone(), component))
        })
    }

    fn sort(&self) -> &'static str {
        word(self.wish.sort)
    }

    fn order(&self) -> &'static str {
        order(self.wish.descending)
    }

    /// Returns the query string for the current search in the given order.
    fn href(&self, sort: Sort, descending: bool) -> String {
        let href = format!("?sort={}&order={}", word(sort), order(descending));
        match self.wish.filter.as_bytes() {
            [] => href,
            filter => format!("{href}&q={}", encode(filter)),
        }
    }

    fn first_page(&self) -> String {
        self.href(self.wish.sort, self.wish.descending)
    }

    fn columns(&self) -> [Column; 3] {
        let (sortable, descending) = (!self.gathered.large, self.wish.descending);
        Sort::ALL.map(|(sort, key, label)| {
            let active = sortable && self.wish.sort == sort;
            Column {
                key,
                label,
                order: active.then_some(if descending { "descending" } else { "ascending" }),
                href: sortable.then(|| self.href(sort, active && !descending)),
            }
        })
    }

    fn rows(&self) -> impl Iterator<Item = Row<'_>> {
        self.gathered.rows.iter().filter_map(|entry| self.row(entry))
    }

    fn row<'e>(&self, entry: &'e Entry) -> Option<Row<'e>> {
        let path = VirtualPath::resolve(self.path, &entry.name).ok()?;
        let (attributes, permissions) = (&entry.attributes, &self.permissions);
        let encoded_path = encode(path.as_bytes());
        let (kind, href, size) = match attributes.file_type {
            FileType::Folder => ("folder", Some(place(&path)), String::new()),
            FileType::File => {
                let href = format!("/files{encoded_path}?of={}", encode(self.account.as_str().as_bytes()));
                ("file", Some(href), size(attributes.size))
            }
            FileType::Link => ("link", Some(format!("/files{encoded_path}")), String::new()),
            FileType::Other => ("other", None, String::new()),
        };
        let remove = match attributes.file_type {
            FileType::Folder => Operation::RemoveFolder,
            _ => Operation::Delete,
        };
        let opens = match attributes.file_type {
            FileType::Folder => permissions.allow(Operation::List, &path),
            FileType::File => permissions.reads(&path),
            FileType::Link | FileType::Other => permissions.allow(Operation::Read, &path),
        };
        // Who may only see what is in a folder would get nothing of it.
        let reads = opens && (kind != "folder" || permissions.allow_within(Operation::Read, &path));
        let letters = [
            reads.then_some('r'),
            permissions.allow(Operation::Rename, &path).then_some('n'),
            permissions.allow(remove, &path).then_some('d'),
        ];
        Some(Row {
            name: &entry.name,
            encoded_path,
            kind,
            href: href.filter(|_| opens),
            may: letters.into_iter().flatten().collect(),
            bytes: attributes.size,
            size,
            modified: attributes.modified,
        })
    }

    /// Returns the link and the label of each neighbouring page. A large folder is paged by name instead of by number.
    fn page_links(&self) -> Vec<(String, &'static str)> {
        let (gathered, first) = (&self.gathered, self.first_page());
        let previous = match (gathered.large, gathered.page) {
            (true, _) if self.wish.after.is_some() => Some((first.clone(), "First page")),
            (false, page @ 1..) => Some((format!("{first}&page={page}"), "Previous page")),
            _ => None,
        };
        let next = gathered.more.then(|| {
            let href = if gathered.large {
                let last = gathered.rows.last().map(|entry| encode(&entry.name));
                format!("{first}&after={}", last.unwrap_or_default())
            } else {
                format!("{first}&page={}", gathered.page + 2)
            };
            (href, "Next page")
        });
        previous.into_iter().chain(next).collect()
    }
}

fn order(descending: bool) -> &'static str {
    if descending { "desc" } else { "asc" }
}

fn word(sort: Sort) -> &'static str {
    let found = Sort::ALL.iter().find(|(of, _, _)| *of == sort);
    found.map_or("name", |(_, word, _)| word)
}

/// A number with a comma after each thousand.
fn grouped(number: impl Display) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() * 4 / 3);
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Bytes as people say them.
fn size(bytes: u64) -> String {
    const UNITS: [&str; 6] = ["kB", "MB", "GB", "TB", "PB", "EB"];
    if bytes < 1000 {
        return format!("{bytes} B");
    }
    let mut tenths = bytes / 100;
    let mut unit = 0;
    while tenths >= 10_000 && unit + 1 < UNITS.len() {
        tenths /= 1000;
        unit += 1;
    }
    if tenths < 1000 {
        format!("{}.{} {}", tenths / 10, tenths % 10, UNITS[unit])
    } else {
        format!("{} {}", tenths / 10, UNITS[unit])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_short_and_numbers_legible() {
        for (bytes, expected) in [
            (0, "0 B"),
            (999, "999 B"),
            (1000, "1.0 kB"),
            (1_234_567, "1.2 MB"),
            (123_456_789, "123 MB"),
            (999_999, "999 kB"),
            (1 << 40, "1.0 TB"),
            (u64::MAX, "18.4 EB"),
        ] {
            assert_eq!(size(bytes), expected);
        }
        for (number, expected) in [(0, "0"), (1000, "1,000"), (1_234_567, "1,234,567")] {
            assert_eq!(grouped(number), expected);
        }
    }
}
