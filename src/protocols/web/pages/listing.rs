//! Selects the entries for a folder page and implements recursive search.
//!
//! A folder with up to [`MAX_SORTED_ENTRIES`] entries is sorted as requested. A larger one is paged in name order, so
//! memory use is bounded for any folder size.

use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use argosy_model::path::VirtualPath;
use argosy_session::Session;
use argosy_vfs::{Attributes, Entry, FileType, Listing, VfsError};
use bytes::Bytes;
use tokio::time::Instant;

use crate::connection::Connection;
use crate::limits::{
    LISTING_BATCH_ENTRIES, MAX_FILTER_BYTES, MAX_SEARCH_ENTRIES, MAX_SEARCH_FOLDERS, MAX_SEARCH_RESULT_BYTES,
    MAX_SORTED_ENTRIES, PAGE_ROWS, SEARCH_TIMEOUT,
};
use crate::uri::Query;

/// The column that a listing is sorted by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SortKey {
    /// The name, ignoring case.
    Name,
    /// The size in bytes.
    Size,
    /// The modification time.
    Modified,
}

impl SortKey {
    /// Every key with its query parameter value and column label, in column order.
    pub(super) const ALL: [(Self, &str, &str); 3] = [
        (Self::Name, "name", "Name"),
        (Self::Size, "size", "Size"),
        (Self::Modified, "modified", "Modified"),
    ];
}

/// The sort order, search term and page that a request selects.
#[derive(Debug, Clone)]
pub(super) struct ListOptions {
    pub(super) sort: SortKey,
    pub(super) descending: bool,
    /// A substring to search for in names, including in subfolders. Empty if this is not a search.
    pub(super) filter: String,
    /// The zero-based page number.
    pub(super) page: usize,
    /// For a large folder, the name after which the page starts.
    pub(super) after: Option<Vec<u8>>,
}

impl ListOptions {
    /// Parses the query parameters, using defaults for invalid values.
    pub(super) fn from_query(query: &Query) -> Self {
        let text = |name| String::from_utf8_lossy(query.get(name).unwrap_or_default()).into_owned();
        let sort_param = text("sort");
        let sort = SortKey::ALL.iter().find(|(_, param, _)| *param == sort_param);
        let mut filter = text("q").trim().to_owned();
        while filter.len() > MAX_FILTER_BYTES {
            filter.pop();
        }
        Self {
            sort: sort.map_or(SortKey::Name, |(sort, _, _)| *sort),
            descending: text("order") == "desc",
            filter,
            page: text("page").parse::<usize>().unwrap_or(1).saturating_sub(1),
            after: query.get("after").map(<[u8]>::to_vec),
        }
    }
}

/// The rows and totals of one page.
#[derive(Debug, Default)]
pub(super) struct ListingPage {
    /// The name of an entry found in a subfolder is its path relative to the listed folder.
    pub(super) rows: Vec<Entry>,
    /// The number of entries that match the filter.
    pub(super) matched: usize,
    /// The number of entries scanned.
    pub(super) scanned: usize,
    /// Whether subfolders were searched.
    pub(super) searched_subfolders: bool,
    /// Whether the search skipped some subfolders because it reached a limit.
    pub(super) incomplete: bool,
    /// Whether there are too many entries to sort. If so, `rows` is in name order.
    pub(super) is_large: bool,
    /// Whether there is a next page.
    pub(super) has_more: bool,
    /// The zero-based page number. A request beyond the end gets the last page.
    pub(super) page: usize,
}

/// The folder to list and the session that requests it.
pub(super) struct ListContext<'a> {
    pub(super) connection: &'a Connection,
    pub(super) session: &'a Arc<Session>,
    pub(super) path: &'a VirtualPath,
}

/// Reads the entire folder and returns the requested page. A search also covers subfolders up to the search limits,
/// because users rarely know which folder a file is in.
pub(super) async fn load_page(
    context: &ListContext<'_>,
    listing: Listing,
    options: &ListOptions,
) -> Result<ListingPage, VfsError> {
    let mut builder = PageBuilder::new(options, MAX_SORTED_ENTRIES, PAGE_ROWS);
    let deadline = Instant::now() + SEARCH_TIMEOUT;
    builder.read_folder(listing, b"", None).await?;
    for _ in 0..MAX_SEARCH_FOLDERS {
        let Some(relative_path) = builder.pending_folders.pop_front() else {
            break;
        };
        builder.searched_subfolders = true;
        let Ok(path) = VirtualPath::resolve(context.path, &relative_path) else {
            continue;
        };
        // Skip subfolders that the account cannot list or that no longer exist.
        if let Ok(listing) = context.connection.vfs.list(context.session, &path).await {
            let _ = builder.read_folder(listing, &relative_path, Some(deadline)).await;
        }
    }
    builder.incomplete |= !builder.pending_folders.is_empty();
    Ok(builder.finish())
}

struct PageBuilder<'a> {
    options: &'a ListOptions,
    filter: String,
    max_sorted: usize,
    max_rows: usize,
    entries: Vec<Entry>,
    /// Replaces `entries` once there are too many to sort. Holds the first entries in name order after `options.after`.
    by_name: Option<BTreeMap<Bytes, Attributes>>,
    /// Whether further entries follow those in `by_name`.
    has_more: bool,
    matched: usize,
    /// The total length of the matching names.
    name_bytes: usize,
    scanned: usize,
    /// Subfolders that have not been searched yet.
    pending_folders: VecDeque<Bytes>,
    searched_subfolders: bool,
    incomplete: bool,
}

impl<'a> PageBuilder<'a> {
    fn new(options: &'a ListOptions, max_sorted: usize, max_rows: usize) -> Self {
        Self {
            options,
            filter: options.filter.to_lowercase(),
            max_sorted,
            max_rows,
            entries: Vec::new(),
            by_name: None,
            has_more: false,
            matched: 0,
            name_bytes: 0,
            scanned: 0,
            pending_folders: VecDeque::new(),
            searched_subfolders: false,
            incomplete: false,
        }
    }

    /// Adds the entries of the folder at `relative_path`. For a subfolder, `deadline` is set, and reading stops when it
    /// or another search limit is reached.
    async fn read_folder(
        &mut self,
        mut listing: Listing,
        relative_path: &[u8],
        deadline: Option<Instant>,
    ) -> Result<(), VfsError> {
        loop {
            let limit_reached = self.scanned >= MAX_SEARCH_ENTRIES || self.name_bytes >= MAX_SEARCH_RESULT_BYTES;
            if deadline.is_some_and(|deadline| limit_reached || Instant::now() >= deadline) {
                self.incomplete = true;
                self.pending_folders.clear();
                return Ok(());
            }

            let chunk = listing.next(LISTING_BATCH_ENTRIES).await?;
            if chunk.is_empty() {
                return Ok(());
            }

            for mut entry in chunk {
                if !relative_path.is_empty() {
                    entry.name = [relative_path, &entry.name].join(&b'/').into();
                }
                if !self.filter.is_empty() && entry.attributes.file_type == FileType::Folder {
                    if self.pending_folders.len() < MAX_SEARCH_FOLDERS {
                        self.pending_folders.push_back(entry.name.clone())
                    } else {
                        self.incomplete = true;
                    }
                }
                self.add(entry);
            }
        }
    }

    fn add(&mut self, entry: Entry) {
        self.scanned += 1;
        let file_name = entry.name.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        let is_match = self.filter.is_empty() || lowercase(file_name).contains(&self.filter);
        if !is_match {
            return;
        }
        self.matched += 1;
        self.name_bytes += entry.name.len();
        if self.by_name.is_none() {
            self.entries.push(entry);
            if self.entries.len() > self.max_sorted {
                self.by_name = Some(BTreeMap::new());
                for entry in std::mem::take(&mut self.entries) {
                    self.add_by_name(entry);
                }
            }
        } else {
            self.add_by_name(entry);
        }
    }

    fn add_by_name(&mut self, entry: Entry) {
        let Some(by_name) = &mut self.by_name else { return };
        if self.options.after.as_ref().is_some_and(|after| *entry.name <= **after) {
            return;
        }
        let full = by_name.len() >= self.max_rows;
        self.has_more |= full;
        if full && by_name.last_key_value().is_some_and(|(last, _)| *last <= entry.name) {
            return;
        }
        by_name.insert(entry.name, entry.attributes);
        if full {
            by_name.pop_last();
        }
    }

    fn finish(self) -> ListingPage {
        let matched = self.matched;
        let scanned = self.scanned;
        let max_rows = self.max_rows;
        let searched_subfolders = self.searched_subfolders;
        let incomplete = self.incomplete;

        if let Some(by_name) = self.by_name {
            let sorted = by_name.into_iter().map(|(name, attributes)| Entry { name, attributes });
            return ListingPage {
                rows: sorted.collect(),
                matched,
                scanned,
                searched_subfolders,
                incomplete,
                is_large: true,
                has_more: self.has_more,
                page: 0,
            };
        }

        let mut entries: Vec<(String, Entry)> = self
            .entries
            .into_iter()
            .map(|entry| (lowercase(&entry.name), entry))
            .collect();
        entries.sort_by(|a, b| compare_entries(self.options, a, b));

        let page = self.options.page.min(matched.saturating_sub(1) / max_rows);
        let rows = entries.into_iter().map(|(_, entry)| entry).skip(page * max_rows);
        ListingPage {
            rows: rows.take(max_rows).collect(),
            matched,
            scanned,
            searched_subfolders,
            incomplete,
            is_large: false,
            has_more: (page + 1) * max_rows < matched,
            page,
        }
    }
}

fn lowercase(name: &[u8]) -> String {
    String::from_utf8_lossy(name).to_lowercase()
}

/// Compares two entries by the requested key. Folders come first in both directions.
fn compare_entries(options: &ListOptions, a: &(String, Entry), b: &(String, Entry)) -> Ordering {
    let is_file = |entry: &Entry| entry.attributes.file_type != FileType::Folder;
    let kind = is_file(&a.1).cmp(&is_file(&b.1));
    let by_name = || natural_cmp(&a.0, &b.0).then_with(|| a.1.name.cmp(&b.1.name));
    let by_key = match options.sort {
        SortKey::Name => by_name(),
        SortKey::Size if is_file(&a.1) && is_file(&b.1) => a.1.attributes.size.cmp(&b.1.attributes.size),
        SortKey::Size => Ordering::Equal,
        SortKey::Modified => a.1.attributes.modified.cmp(&b.1.attributes.modified),
    };
    let by_key = if options.descending { by_key.reverse() } else { by_key };
    kind.then(by_key).then_with(by_name)
}

/// Compares names in natural order, so that `a2` sorts before `a10`.
fn natural_cmp(a: &str, b: &str) -> Ordering {
    let prefix_len = shared_prefix_len(a, b);
    let mut a = &a[prefix_len..];
    let mut b = &b[prefix_len..];

    loop {
        let (Some(left), Some(right)) = (a.chars().next(), b.chars().next()) else {
            return a.len().cmp(&b.len());
        };

        if left.is_ascii_digit() && right.is_ascii_digit() {
            let (first, rest_a) = split_number(a);
            let (second, rest_b) = split_number(b);
            let by_number = first.len().cmp(&second.len()).then_with(|| first.cmp(second));
            if by_number != Ordering::Equal {
                return by_number;
            }
            a = rest_a;
            b = rest_b;
        } else if left == right {
            a = &a[left.len_utf8()..];
            b = &b[right.len_utf8()..];
        } else {
            return left.cmp(&right);
        }
    }
}

/// Returns the length of a shared prefix that can be skipped when comparing. It ends at a character boundary and not
/// after a digit.
///
/// Paths in the same folder have long shared prefixes, and comparing chunks is much faster than comparing characters.
fn shared_prefix_len(a: &str, b: &str) -> usize {
    const CHUNK: usize = 32;
    let chunks = std::iter::zip(a.as_bytes().as_chunks::<CHUNK>().0, b.as_bytes().as_chunks::<CHUNK>().0);
    let prefix = &a[..a.floor_char_boundary(CHUNK * chunks.take_while(|(a, b)| a == b).count())];
    prefix
        .trim_end_matches(|character: char| character.is_ascii_digit())
        .len()
}

/// Splits `text` into its leading digits, without leading zeros, and the rest.
fn split_number(text: &str) -> (&str, &str) {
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
                changed: UnixMillis(i64::try_from(size).unwrap()),
                links: 1,
                version_tag: 0,
            },
        }
    }

    fn build_page(query: &str, max_sorted: usize, max_rows: usize) -> (Vec<String>, ListingPage) {
        let options = ListOptions::from_query(&Query::parse(Some(query)).unwrap());
        let mut builder = PageBuilder::new(&options, max_sorted, max_rows);
        for (name, file_type, size) in [
            ("b10", FileType::File, 5),
            ("B2", FileType::File, 9),
            ("zoo", FileType::Folder, 0),
            ("a", FileType::File, 7),
            ("Äpfel", FileType::File, 1),
        ] {
            builder.add(entry(name, file_type, size));
        }
        let page = builder.finish();
        let names = page
            .rows
            .iter()
            .map(|row| String::from_utf8_lossy(&row.name).into_owned());
        (names.collect(), page)
    }

    #[test]
    fn sorts_by_requested_key_with_folders_first() {
        for (query, expected) in [
            ("", "zoo a B2 b10 Äpfel"),
            ("order=desc", "zoo Äpfel b10 B2 a"),
            ("sort=size", "zoo Äpfel b10 a B2"),
            ("sort=modified&order=desc", "zoo B2 a b10 Äpfel"),
            ("sort=nonsense&page=x", "zoo a B2 b10 Äpfel"),
            ("q=b", "B2 b10"),
            ("q=%C3%A4P", "Äpfel"),
        ] {
            assert_eq!(build_page(query, 9, 9).0.join(" "), expected, "{query}");
        }
    }

    #[test]
    fn natural_order_ignores_shared_prefix() {
        for length in 0..70 {
            for (same, less, greater) in [
                ("x", "2", "10"),
                ("1", "2", "10"),
                ("1", "/", "2"),
                ("é", "è", "é"),
                ("é", "", "a"),
            ] {
                let prefix = same.repeat(length);
                let less = prefix.clone() + less;
                let greater = prefix + greater;
                assert_eq!(natural_cmp(&less, &greater), Ordering::Less, "{less} {greater}");
                assert_eq!(natural_cmp(&greater, &less), Ordering::Greater, "{less} {greater}");
            }
        }
    }

    #[test]
    fn paginates_and_clamps_page_number() {
        let (first, page) = build_page("", 9, 2);
        assert_eq!(
            (first.join(" "), page.has_more, page.matched),
            ("zoo a".to_owned(), true, 5)
        );
        let (last, page) = build_page("page=77", 9, 2);
        assert_eq!(
            (last.join(" "), page.has_more, page.page),
            ("Äpfel".to_owned(), false, 2)
        );
    }

    #[test]
    fn pages_large_folder_by_name() {
        let (first, page) = build_page("sort=size", 3, 2);
        assert_eq!(
            (first.join(" "), page.is_large, page.has_more),
            ("B2 a".to_owned(), true, true)
        );
        let (second, page) = build_page("after=a", 3, 2);
        assert_eq!((second.join(" "), page.has_more), ("b10 zoo".to_owned(), true));
        let (last, page) = build_page("after=zoo", 3, 2);
        assert_eq!(
            (last.join(" "), page.has_more, page.scanned),
            ("Äpfel".to_owned(), false, 5)
        );
    }
}
