//! Folder listings for LIST (`ls -l` format), NLST (names) and MLSD (RFC 3659 facts).
//!
//! Listings are produced in batches, and only short ones are sorted, so memory use is bounded whatever the folder's
//! size.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use argosy_model::catalog::Operation;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::error::Message;
use argosy_vfs::{Attributes, Entry, FileType, Listing, Permissions, VfsError, long_line, owner_name, push_name};
use bytes::Bytes;
use globset::{GlobBuilder, GlobMatcher};

use super::limits::{ENTRIES_PER_BATCH, MAX_SORTED_ENTRIES};
use super::verbs::CommandContext;
use super::wire::command::ListOptions;
use super::wire::time;

/// Output format of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListFormat {
    /// The format of `ls -l`.
    Long,
    /// Names only. Holds the path argument as the client sent it.
    Names(Vec<u8>),
    /// Machine-readable facts (RFC 3659).
    Facts(FactSet),
}

/// The set of RFC 3659 facts that MLST and MLSD report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FactSet([bool; FACT_NAMES.len()]);

/// Supported facts in output order. `perm` must precede `UNIX.mode`: lftp derives a file mode from both and uses the
/// last.
const FACT_NAMES: [&str; 6] = ["type", "perm", "size", "modify", "UNIX.mode", "UNIX.owner"];

impl Default for FactSet {
    fn default() -> Self {
        // `perm` needs permission checks for every entry, so clients have to opt in.
        Self([true, false, true, true, true, false])
    }
}

impl FactSet {
    /// Selects the named facts, ignoring unknown names.
    pub fn from_names(names: &[String]) -> Self {
        Self(FACT_NAMES.map(|fact| names.iter().any(|name| name.eq_ignore_ascii_case(fact))))
    }

    /// Formats all supported facts for FEAT, marking the enabled ones with an asterisk.
    pub fn format_for_feat(&self) -> String {
        let pairs = FACT_NAMES.iter().zip(self.0);
        pairs
            .map(|(fact, enabled)| format!("{fact}{};", if enabled { "*" } else { "" }))
            .collect()
    }

    /// Returns whether the `perm` fact is enabled.
    pub fn has_perm(&self) -> bool {
        FACT_NAMES
            .iter()
            .zip(self.0)
            .any(|(fact, enabled)| enabled && *fact == "perm")
    }

    /// Formats the enabled facts for the reply to OPTS MLST.
    pub fn format_enabled(&self) -> String {
        let enabled = FACT_NAMES.iter().zip(self.0).filter(|(_, enabled)| *enabled);
        enabled.map(|(fact, _)| format!("{fact};")).collect()
    }
}

/// Returns the value of the `perm` fact for `path` (RFC 3659, section 7.5.5).
///
/// Returns `None` if it is unknown: for a symlink, whose target can be anything, for a special file and for a partial
/// upload.
pub(super) fn perm_fact(permissions: &Permissions, attributes: &Attributes, path: &VirtualPath) -> Option<String> {
    match attributes.file_type {
        FileType::File => Some(perm_letters([
            ('a', permissions.allows_file(Operation::Append, path)),
            ('d', permissions.allows(Operation::Delete, path)),
            ('f', permissions.allows_file(Operation::Rename, path)),
            ('r', permissions.can_read(path)),
            ('w', permissions.allows_file(Operation::Overwrite, path)),
        ])),
        FileType::Folder => {
            // A placeholder for an arbitrary entry of the folder.
            let child = path.join(b"any").ok()?;
            // A folder that contains mount points can always be listed to show them.
            let can_list = permissions.allows(Operation::List, path) || permissions.has_mounts_in(path);
            Some(perm_letters([
                ('c', permissions.allows(Operation::Write, &child)),
                ('d', permissions.allows(Operation::RemoveFolder, path)),
                // Any visible folder can be entered.
                ('e', true),
                ('f', permissions.allows(Operation::Rename, path)),
                ('l', can_list),
                ('m', permissions.allows(Operation::MakeFolder, &child)),
                ('p', permissions.allows(Operation::Delete, &child)),
            ]))
        }
        FileType::Link | FileType::Partial | FileType::Other => None,
    }
}

fn perm_letters<const N: usize>(flags: [(char, bool); N]) -> String {
    let allowed = flags.into_iter().filter(|(_, allowed)| *allowed);
    allowed.map(|(letter, _)| letter).collect()
}

/// Formats one entry as `type=file;size=3;modify=...; name`, omitting facts that are unknown.
pub fn format_facts(
    attributes: &Attributes,
    account: &Name,
    facts: FactSet,
    perm: Option<&str>,
    name: &[u8],
) -> Vec<u8> {
    let mut line = String::new();
    for (fact, _) in FACT_NAMES.iter().zip(facts.0).filter(|(_, enabled)| *enabled) {
        let value = match *fact {
            "type" => match attributes.file_type {
                FileType::File | FileType::Partial => "file".to_owned(),
                FileType::Folder => "dir".to_owned(),
                FileType::Link => "OS.unix=symlink".to_owned(),
                FileType::Other => "OS.unix=other".to_owned(),
            },
            "perm" => match perm {
                Some(letters) => letters.to_owned(),
                None => continue,
            },
            "size" if !matches!(attributes.file_type, FileType::File | FileType::Partial) => continue,
            "size" => attributes.size.to_string(),
            "modify" => time::format(attributes.modified),
            "UNIX.mode" => format!("{:04o}", attributes.mode & 0o7777),
            _ => owner_name(account),
        };
        line.push_str(&format!("{fact}={value};"));
    }

    line.push(' ');
    let mut line = line.into_bytes();
    push_name(&mut line, name);
    line
}

/// Produces the lines of a listing in batches.
pub(super) struct ListingReader {
    context: CommandContext,
    folder: VirtualPath,
    format: ListFormat,
    /// Prepended to each name in NLST output.
    prefix: Vec<u8>,
    options: ListOptions,
    /// Entries that have been read but not sent.
    buffered: std::vec::IntoIter<Entry>,
    /// The unread rest of the folder, if any.
    listing: Option<Listing>,
    glob_filter: Option<GlobMatcher>,
}

impl ListingReader {
    /// Opens a listing of a folder, of a single file, or of the entries that match a glob (`*.txt`) in the last path
    /// component.
    pub(super) async fn open(
        context: &CommandContext,
        path: &VirtualPath,
        format: &ListFormat,
        options: ListOptions,
    ) -> Result<Self, VfsError> {
        let vfs = &context.vfs;
        let session = &context.session;

        let mut reader = Self {
            context: context.clone(),
            folder: path.clone(),
            format: format.clone(),
            prefix: Vec::new(),
            options,
            buffered: Vec::new().into_iter(),
            listing: None,
            glob_filter: None,
        };

        if matches!(format, ListFormat::Facts(_)) {
            reader.options.all = true;
            reader.listing = Some(vfs.list(session, path).await?);
            return Ok(reader);
        }

        let name = path.file_name().unwrap_or_default();
        let parent = path.parent().unwrap_or_else(VirtualPath::root);
        match vfs.attributes(session, path, true).await {
            Ok(attributes) if attributes.file_type != FileType::Folder => {
                let name = Bytes::copy_from_slice(name);
                reader.buffered = vec![Entry { name, attributes }].into_iter();
                reader.folder = parent;
            }
            Err(VfsError::NotFound) => {
                reader.glob_filter = Some(parse_glob(path).ok_or(VfsError::NotFound)?);
                reader.options.all |= name.starts_with(b".");
                reader.listing = Some(vfs.list(session, &parent).await?);
                reader.folder = parent;
            }
            // Stat may be denied where listing is allowed.
            _ => reader.listing = Some(vfs.list(session, path).await?),
        }

        if let ListFormat::Names(argument) = format {
            reader.prefix = nlst_prefix(argument, reader.folder == *path);
        }

        reader.sort().await?;
        Ok(reader)
    }

    /// Sorts the listing. If it is too long, leaves it unsorted, or fails if the client requested an order.
    async fn sort(&mut self) -> Result<(), VfsError> {
        let mut entries: Vec<Entry> = self.buffered.by_ref().collect();
        while self.listing.is_some() && entries.len() <= MAX_SORTED_ENTRIES {
            entries.extend(self.read_folder().await?);
        }
        if self.listing.is_some() && (self.options.by_time || self.options.reverse) {
            return Err(VfsError::Unsupported(Message::hinted(
                format!("cannot sort more than {MAX_SORTED_ENTRIES} entries"),
                "give a pattern, or omit -t and -r",
            )));
        }
        entries.sort_unstable_by(|left, right| left.name.cmp(&right.name));
        if self.options.by_time {
            entries.sort_by_key(|entry| std::cmp::Reverse(entry.attributes.modified));
        }
        if self.options.reverse {
            entries.reverse();
        }
        self.buffered = entries.into_iter();
        Ok(())
    }

    /// Reads one batch of the folder and returns the entries to list, which may be none.
    async fn read_folder(&mut self) -> Result<Vec<Entry>, VfsError> {
        let Some(listing) = &mut self.listing else {
            return Ok(Vec::new());
        };
        let mut entries = listing.next(ENTRIES_PER_BATCH).await?;
        if entries.is_empty() {
            self.listing = None;
        }
        entries.retain(|entry| {
            let name = Path::new(std::ffi::OsStr::from_bytes(&entry.name));
            (self.options.all || !entry.name.starts_with(b"."))
                && self
                    .glob_filter
                    .as_ref()
                    .is_none_or(|glob_filter| glob_filter.is_match(name))
        });
        Ok(entries)
    }

    /// Returns the next batch of CRLF-terminated lines, or an empty vector at the end.
    pub(super) async fn next_batch(&mut self) -> Result<Vec<u8>, VfsError> {
        let mut entries: Vec<Entry> = self.buffered.by_ref().take(ENTRIES_PER_BATCH).collect();
        while entries.is_empty() && self.listing.is_some() {
            entries = self.read_folder().await?;
        }

        let now = self.context.clock.now();
        let account = self.context.session.account();
        let permissions = self.permissions()?;

        let mut lines = Vec::with_capacity(entries.len() * 80);
        for entry in entries {
            match &self.format {
                ListFormat::Names(_) => {
                    push_name(&mut lines, &self.prefix);
                    push_name(&mut lines, &entry.name);
                }
                ListFormat::Facts(facts) => {
                    let perm = permissions.as_ref().and_then(|permissions| {
                        let path = self.folder.join(&entry.name).ok()?;
                        perm_fact(permissions, &entry.attributes, &path)
                    });
                    lines.extend(format_facts(
                        &entry.attributes,
                        account,
                        *facts,
                        perm.as_deref(),
                        &entry.name,
                    ));
                }
                ListFormat::Long => {
                    let target = self.link_target(&entry).await;
                    lines.extend(long_line(&entry, account, target.as_deref(), now));
                }
            }

            if self.options.mark_folders && entry.attributes.file_type == FileType::Folder {
                lines.push(b'/');
            }
            lines.extend_from_slice(b"\r\n");
        }

        Ok(lines)
    }

    /// Returns the permissions needed for the `perm` fact, if that fact is enabled.
    ///
    /// Returns `None` if permissions depend on patterns, because every name in a possibly huge folder would be matched
    /// several times. MLST still reports `perm` for a single path.
    fn permissions(&self) -> Result<Option<Permissions>, VfsError> {
        if !matches!(&self.format, ListFormat::Facts(facts) if facts.has_perm()) {
            return Ok(None);
        }
        let permissions = self.context.vfs.permissions(&self.context.session)?;
        Ok(Some(permissions).filter(|permissions| !permissions.uses_patterns()))
    }

    /// Returns the target of a symlink, if the account may read it.
    async fn link_target(&self, entry: &Entry) -> Option<Bytes> {
        if entry.attributes.file_type != FileType::Link {
            return None;
        }
        let path = self.folder.join(&entry.name).ok()?;
        self.context.vfs.read_link(&self.context.session, &path).await.ok()
    }
}

/// Returns the prefix that makes each NLST name usable as a path in later commands (RFC 1123, section 4.1.2.7): the
/// folder given in `argument`, or the parent of the file or glob given there.
fn nlst_prefix(argument: &[u8], is_folder: bool) -> Vec<u8> {
    match argument.iter().rposition(|byte| *byte == b'/') {
        _ if is_folder && matches!(argument, b"" | b".") => Vec::new(),
        Some(slash) if !is_folder || slash + 1 == argument.len() => argument[..=slash].to_vec(),
        None if !is_folder => Vec::new(),
        _ => [argument, b"/"].concat(),
    }
}

/// Compiles the last component of `path` as a glob. Returns `None` if it has no wildcard or is not a valid glob.
fn parse_glob(path: &VirtualPath) -> Option<GlobMatcher> {
    let name = std::str::from_utf8(path.file_name()?).ok()?;
    if !name.contains(['*', '?', '[', '{']) {
        return None;
    }
    let glob = GlobBuilder::new(name).literal_separator(true).build().ok()?;
    Some(glob.compile_matcher())
}

#[cfg(test)]
mod tests {
    use argosy_model::clock::UnixMillis;

    use super::*;

    fn attributes(file_type: FileType, mode: u32) -> Attributes {
        Attributes {
            file_type,
            size: 123,
            mode,
            uid: 1000,
            gid: 100,
            accessed: UnixMillis(0),
            modified: UnixMillis::from_rfc3339("2026-11-23T10:05:00Z").unwrap(),
            changed: UnixMillis::from_rfc3339("2026-11-23T10:05:00Z").unwrap(),
            links: 1,
            version_tag: 0,
        }
    }

    #[test]
    fn formats_only_selected_facts() {
        let account = Name::parse("alice").unwrap();
        let select =
            |names: &[&str]| FactSet::from_names(&names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
        for (facts, file_type, expected) in [
            (
                FactSet::default(),
                FileType::File,
                "type=file;size=123;modify=20261123100500;UNIX.mode=0644; a b",
            ),
            (
                FactSet::default(),
                FileType::Folder,
                "type=dir;modify=20261123100500;UNIX.mode=0644; a b",
            ),
            (select(&["SIZE", "unique"]), FileType::File, "size=123; a b"),
            (
                select(&["UNIX.mode", "perm"]),
                FileType::File,
                "perm=r;UNIX.mode=0644; a b",
            ),
            (select(&["type"]), FileType::Link, "type=OS.unix=symlink; a b"),
            (select(&["UNIX.owner"]), FileType::File, "UNIX.owner=alice; a b"),
            (select(&[]), FileType::File, " a b"),
        ] {
            let line = format_facts(&attributes(file_type, 0o644), &account, facts, Some("r"), b"a b");
            assert_eq!(String::from_utf8(line).unwrap(), expected);
        }
        let unknown = format_facts(
            &attributes(FileType::Link, 0o777),
            &account,
            select(&["perm"]),
            None,
            b"a b",
        );
        assert_eq!(unknown, b" a b");
        assert_eq!(
            FactSet::default().format_for_feat(),
            "type*;perm;size*;modify*;UNIX.mode*;UNIX.owner;"
        );
        assert_eq!(select(&["size"]).format_enabled(), "size;");
    }
}
