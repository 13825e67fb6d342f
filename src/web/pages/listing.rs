//! Which entries of a folder a page shows: sorted where it is small enough, by name page after page where it is not; and
//! what a search finds in it and below. Memory is bounded by [`SORTED_ENTRIES_MAX`], whatever the folder holds.
//!
//! A large folder is read once for many pages: what follows one is kept with what the file API keeps.

use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use argosy_model::path::VirtualPath;
use argosy_session::Session;
use argosy_vfs::{Attributes, Entry, FileType, Listing, Permissions, VfsError};
use bytes::Bytes;
use tokio::time::Instant;

use crate::connection::Connection;
use crate::files::Part;
use crate::limits::{
    AHEAD_ENTRIES, ENTRIES_PER_STEP, FILTER_BYTES_MAX, FOUND_NAMES_BYTES_MAX, PAGE_ROWS, SEARCH_MAX,
    SEARCHED_ENTRIES_MAX, SEARCHED_FOLDERS_MAX, SORTED_ENTRIES_MAX,
};
use crate::uri::Query;

/// By what a folder is sorted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sort {
    /// Without regard to upper and lower case.
    Name,
    /// In bytes.
    Size,
    /// By the last change.
    Modified,
}

impl Sort {
    /// All, in the order of the columns, with their words in links.
    pub(super) const ALL: [(Self, &str, &str); 3] = [
        (Self::Name, "name", "Name"),
        (Self::Size, "size", "Size"),
        (Self::Modified, "modified", "Modified"),
    ];
}

/// What a page was asked to show.
#[derive(Debug, Clone)]
pub(super) struct Wish {
    pub(super) sort: Sort,
    pub(super) descending: bool,
    /// Part of a name, which is searched for in the folders below too; empty: all.
    pub(super) filter: String,
    /// From 0.
    pub(super) page: usize,
    /// In a large folder: names after this one.
    pub(super) after: Option<Vec<u8>>,
}

impl Wish {
    /// What a query says; what makes no sense in it is left out.
    pub(super) fn of(query: &Query) -> Self {
        let text = |name| String::from_utf8_lossy(query.get(name).unwrap_or_default()).into_owned();
        let word = text("sort");
        let sort = Sort::ALL.iter().find(|(_, of, _)| *of == word);
        let mut filter = text("q").trim().to_owned();
        while filter.len() > FILTER_BYTES_MAX {
            filter.pop();
        }
        Self {
            sort: sort.map_or(Sort::Name, |(sort, _, _)| *sort),
            descending: text("order") == "desc",
            filter,
            page: text("page").parse::<usize>().unwrap_or(1).saturating_sub(1),
            after: query.get("after").map(<[u8]>::to_vec),
        }
    }
}

/// What a page shows.
#[derive(Debug, Default)]
pub(super) struct Gathered {
    /// Those found below have the path from the folder as their name.
    pub(super) rows: Vec<Entry>,
    /// How many entries fit the filter.
    pub(super) fitting: usize,
    /// How many were looked at.
    pub(super) all: usize,
    /// Folders below were looked through.
    pub(super) below: bool,
    /// And others were not.
    pub(super) partly: bool,
    /// It is too large to be sorted; `rows` are by name.
    pub(super) large: bool,
    /// More follow.
    pub(super) more: bool,
    /// The page that was shown; another than wished where that would be empty.
    pub(super) page: usize,
    /// What follows the rows of a large folder.
    rest: Option<Part>,
}

impl Gathered {
    /// The next rows of a large folder.
    fn large(mut part: Part, rows_max: usize) -> Self {
        let count = rows_max.min(part.entries.len());
        Self {
            rows: part.entries.drain(..count).collect(),
            fitting: part.all,
            all: part.all,
            large: true,
            more: part.more || !part.entries.is_empty(),
            rest: Some(part),
            ..Self::default()
        }
    }
}

/// The folder of a page, and who looks at it.
pub(super) struct RequestContext<'a> {
    pub(super) connection: &'a Connection,
    pub(super) session: &'a Arc<Session>,
    pub(super) path: &'a VirtualPath,
    /// What it was before it was listed.
    pub(super) attributes: &'a Attributes,
    pub(super) permissions: &'a Permissions,
}

/// What the page shows: what the page before has left for it, or else what is read now.
pub(super) async fn gather(asked: &RequestContext<'_>, listing: Listing, wish: &Wish) -> Result<Gathered, VfsError> {
    let (service, session) = (&asked.connection.service, asked.session.id);
    if !wish.filter.is_empty() {
        return read(asked, listing, wish).await;
    }
    let after = wish.after.as_deref();
    let kept = after.and_then(|after| service.ahead.take(session, asked.path, after, asked.attributes));
    // The file API keeps what follows in folders that are sorted here.
    let kept = kept.filter(|part| part.all > SORTED_ENTRIES_MAX && (part.entries.len() >= PAGE_ROWS || !part.more));
    let mut gathered = match kept {
        Some(part) => Gathered::large(part, PAGE_ROWS),
        None => read(asked, listing, wish).await?,
    };
    if let (Some(rest), Some(last)) = (gathered.rest.take(), gathered.rows.last())
        && !asked.permissions.has_mounts_in(asked.path)
    {
        let now = service.node.clock.now();
        service.ahead.keep(session, asked.path, &last.name, rest, now);
    }
    Ok(gathered)
}

/// Reads the folder to its end, and with a filter the folders below as far as the bounds allow: who looks for a file
/// seldom knows where it is.
async fn read(asked: &RequestContext<'_>, listing: Listing, wish: &Wish) -> Result<Gathered, VfsError> {
    let mut gathering = Gathering::new(wish, asked.attributes, SORTED_ENTRIES_MAX, PAGE_ROWS);
    let until = Instant::now() + SEARCH_MAX;
    gathering.read(listing, b"", None).await?;
    for _ in 0..SEARCHED_FOLDERS_MAX {
        let Some(within) = gathering.folders.pop_front() else {
            break;
        };
        gathering.below = true;
        let Ok(path) = VirtualPath::resolve(asked.path, &within) else {
            continue;
        };
        // What may not be seen, or went meanwhile, holds nothing for this person.
        if let Ok(listing) = asked.connection.vfs.list(asked.session, &path).await {
            let _ = gathering.read(listing, &within, Some(until)).await;
        }
    }
    gathering.partly |= !gathering.folders.is_empty();
    Ok(gathering.finish())
}

struct Gathering<'a> {
    wish: &'a Wish,
    folder: &'a Attributes,
    filter: String,
    sorted_max: usize,
    rows_max: usize,
    held: Vec<Entry>,
    /// Once there were too many: the first by name after the wish's `after`, for this page and those that follow.
    first: Option<BTreeMap<Bytes, Attributes>>,
    /// Others follow them.
    beyond: bool,
    fitting: usize,
    /// Of the names of those.
    bytes: usize,
    all: usize,
    /// Folders below that a search has yet to look through.
    folders: VecDeque<Bytes>,
    below: bool,
    partly: bool,
}

impl<'a> Gathering<'a> {
    fn new(wish: &'a Wish, folder: &'a Attributes, sorted_max: usize, rows_max: usize) -> Self {
        Self {
            wish,
            folder,
            filter: wish.filter.to_lowercase(),
            sorted_max,
            rows_max,
            held: Vec::new(),
            first: None,
            beyond: false,
            fitting: 0,
            bytes: 0,
            all: 0,
            folders: VecDeque::new(),
            below: false,
            partly: false,
        }
    }

    /// Reads the folder that has the path `within` from the top; one below the top no longer than `until`.
    async fn read(&mut self, mut listing: Listing, within: &[u8], until: Option<Instant>) -> Result<(), VfsError> {
        loop {
            let enough = self.all >= SEARCHED_ENTRIES_MAX || self.bytes >= FOUND_NAMES_BYTES_MAX;
            if until.is_some_and(|until| enough || Instant::now() >= until) {
                self.partly = true;
                self.folders.clear();
                return Ok(());
            }
            let entries = listing.next(ENTRIES_PER_STEP).await?;
            if entries.is_empty() {
                return Ok(());
            }
            for mut entry in entries {
                if !within.is_empty() {
                    entry.name = [within, &entry.name].join(&b'/').into();
                }
                if !self.filter.is_empty() && entry.attributes.file_type == FileType::Folder {
                    match self.folders.len() < SEARCHED_FOLDERS_MAX {
                        true => self.folders.push_back(entry.name.clone()),
                        false => self.partly = true,
                    }
                }
                self.put(entry);
            }
        }
    }

    fn put(&mut self, entry: Entry) {
        self.all += 1;
        let own = entry.name.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        let fits = self.filter.is_empty() || lower(own).contains(&self.filter);
        if !fits {
            return;
        }
        self.fitting += 1;
        self.bytes += entry.name.len();
        if self.first.is_none() {
            self.held.push(entry);
            if self.held.len() > self.sorted_max {
                self.first = Some(BTreeMap::new());
                for entry in std::mem::take(&mut self.held) {
                    self.put_large(entry);
                }
            }
        } else {
            self.put_large(entry);
        }
    }

    fn put_large(&mut self, entry: Entry) {
        let Some(first) = &mut self.first else { return };
        if self.wish.after.as_ref().is_some_and(|after| *entry.name <= **after) {
            return;
        }
        let full = first.len() >= AHEAD_ENTRIES;
        self.beyond |= full;
        if full && first.last_key_value().is_some_and(|(last, _)| *last <= entry.name) {
            return;
        }
        first.insert(entry.name, entry.attributes);
        if full {
            first.pop_last();
        }
    }

    fn finish(self) -> Gathered {
        let (fitting, all, rows_max) = (self.fitting, self.all, self.rows_max);
        let (below, partly) = (self.below, self.partly);
        if let Some(first) = self.first {
            let entries = first.into_iter().map(|(name, attributes)| Entry { name, attributes });
            let part = Part::new(entries.collect(), self.beyond, all, self.folder);
            return Gathered {
                fitting,
                below,
                partly,
                ..Gathered::large(part, rows_max)
            };
        }
        let mut held: Vec<(String, Entry)> = self.held.into_iter().map(|entry| (lower(&entry.name), entry)).collect();
        held.sort_by(|a, b| order(self.wish, a, b));
        let page = self.wish.page.min(fitting.saturating_sub(1) / rows_max);
        let rows = held.into_iter().map(|(_, entry)| entry).skip(page * rows_max);
        Gathered {
            rows: rows.take(rows_max).collect(),
            fitting,
            all,
            below,
            partly,
            large: false,
            more: (page + 1) * rows_max < fitting,
            page,
            rest: None,
        }
    }
}

fn lower(name: &[u8]) -> String {
    String::from_utf8_lossy(name).to_lowercase()
}

/// Folders stand first, whatever the order.
fn order(wish: &Wish, a: &(String, Entry), b: &(String, Entry)) -> Ordering {
    let is_file = |entry: &Entry| entry.attributes.file_type != FileType::Folder;
    let kind = is_file(&a.1).cmp(&is_file(&b.1));
    let by_name = || natural(&a.0, &b.0).then_with(|| a.1.name.cmp(&b.1.name));
    let by_wish = match wish.sort {
        Sort::Name => by_name(),
        Sort::Size if is_file(&a.1) && is_file(&b.1) => a.1.attributes.size.cmp(&b.1.attributes.size),
        Sort::Size => Ordering::Equal,
        Sort::Modified => a.1.attributes.modified.cmp(&b.1.attributes.modified),
    };
    let by_wish = if wish.descending { by_wish.reverse() } else { by_wish };
    kind.then(by_wish).then_with(by_name)
}

/// Numbers in names count as numbers: `a2` stands before `a10`.
fn natural(a: &str, b: &str) -> Ordering {
    let alike = alike(a, b);
    let (mut a, mut b) = (&a[alike..], &b[alike..]);
    loop {
        let (Some(left), Some(right)) = (a.chars().next(), b.chars().next()) else {
            return a.len().cmp(&b.len());
        };
        if left.is_ascii_digit() && right.is_ascii_digit() {
            let (first, rest_a) = number(a);
            let (second, rest_b) = number(b);
            let by_number = first.len().cmp(&second.len()).then_with(|| first.cmp(second));
            if by_number != Ordering::Equal {
                return by_number;
            }
            (a, b) = (rest_a, rest_b);
        } else if left == right {
            a = &a[left.len_utf8()..];
            b = &b[right.len_utf8()..];
        } else {
            return left.cmp(&right);
        }
    }
}

/// Bytes that begin both texts and end with neither a part of a character nor a digit. Paths below one folder have most
/// of their bytes in common, and whole pieces are compared far faster than characters.
fn alike(a: &str, b: &str) -> usize {
    const PIECE: usize = 32;
    let pieces = a.as_bytes().chunks_exact(PIECE).zip(b.as_bytes().chunks_exact(PIECE));
    let same = &a[..a.floor_char_boundary(PIECE * pieces.take_while(|(a, b)| a == b).count())];
    same.trim_end_matches(|character: char| character.is_ascii_digit())
        .len()
}

/// The digits at the beginning, without leading zeros, and the rest.
fn number(text: &str) -> (&str, &str) {
    let end = text
        .find(|character: char| !character.is_ascii_digit())
        .unwrap_or(text.len());
    let (digits, rest) = text.split_at(end);
    (digits.trim_start_matches('0'), rest)
}

#[cfg(test)]
mod tests {
    use argosy_model::clock::UnixMillis;

    use super::*;

    fn entry(name: &str, file_type: FileType, size: u64) -> Entry {
        Entry {
            name: Bytes::copy_from_slice(name.as_bytes()),
            attributes: Attributes {
                file_type,
                size,
                mode: 0,
                uid: 0,
                gid: 0,
                accessed: UnixMillis(0),
                modified: UnixMillis(i64::try_from(size).unwrap()),
                links: 1,
                mark: 0,
                partial: false,
            },
        }
    }

    fn shown(query: &str, sorted_max: usize, rows_max: usize) -> (Vec<String>, Gathered) {
        let wish = Wish::of(&Query::parse(Some(query)).unwrap());
        let folder = entry("", FileType::Folder, 0).attributes;
        let mut gathering = Gathering::new(&wish, &folder, sorted_max, rows_max);
        for (name, file_type, size) in [
            ("b10", FileType::File, 5),
            ("B2", FileType::File, 9),
            ("zoo", FileType::Folder, 0),
            ("a", FileType::File, 7),
            ("Äpfel", FileType::File, 1),
        ] {
            gathering.put(entry(name, file_type, size));
        }
        let gathered = gathering.finish();
        let names = gathered
            .rows
            .iter()
            .map(|row| String::from_utf8_lossy(&row.name).into_owned());
        (names.collect(), gathered)
    }

    #[test]
    fn a_folder_is_sorted_as_was_asked_with_folders_first() {
        for (query, expected) in [
            ("", "zoo a B2 b10 Äpfel"),
            ("order=desc", "zoo Äpfel b10 B2 a"),
            ("sort=size", "zoo Äpfel b10 a B2"),
            ("sort=modified&order=desc", "zoo B2 a b10 Äpfel"),
            ("sort=nonsense&page=x", "zoo a B2 b10 Äpfel"),
            ("q=b", "B2 b10"),
            ("q=%C3%A4P", "Äpfel"),
        ] {
            assert_eq!(shown(query, 9, 9).0.join(" "), expected, "{query}");
        }
    }

    #[test]
    fn what_begins_alike_is_sorted_by_the_rest_with_numbers_whole() {
        for length in 0..70 {
            for (same, less, more) in [
                ("x", "2", "10"),
                ("1", "2", "10"),
                ("1", "/", "2"),
                ("é", "è", "é"),
                ("é", "", "a"),
            ] {
                let begins = same.repeat(length);
                let (less, more) = (begins.clone() + less, begins + more);
                assert_eq!(natural(&less, &more), Ordering::Less, "{less} {more}");
                assert_eq!(natural(&more, &less), Ordering::Greater, "{less} {more}");
            }
        }
    }

    #[test]
    fn pages_follow_one_another_and_none_is_empty() {
        let (first, gathered) = shown("", 9, 2);
        assert_eq!(
            (first.join(" "), gathered.more, gathered.fitting),
            ("zoo a".to_owned(), true, 5)
        );
        let (last, gathered) = shown("page=77", 9, 2);
        assert_eq!(
            (last.join(" "), gathered.more, gathered.page),
            ("Äpfel".to_owned(), false, 2)
        );
    }

    #[test]
    fn a_folder_that_is_too_large_comes_by_name_page_after_page() {
        let (first, gathered) = shown("sort=size", 3, 2);
        assert_eq!(
            (first.join(" "), gathered.large, gathered.more),
            ("B2 a".to_owned(), true, true)
        );
        let (second, gathered) = shown("after=a", 3, 2);
        assert_eq!((second.join(" "), gathered.more), ("b10 zoo".to_owned(), true));
        let (last, gathered) = shown("after=zoo", 3, 2);
        assert_eq!(
            (last.join(" "), gathered.more, gathered.all),
            ("Äpfel".to_owned(), false, 5)
        );
    }
}
