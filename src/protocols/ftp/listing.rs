//! Folder listings for LIST (`ls -l` format), NLST (names) and MLSD (RFC 3659 facts).
//!
//! Listings are produced in batches, so memory use does not grow with the size of the folder.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use argosy_model::catalog::Operation;
use argosy_model::path::VirtualPath;
use argosy_vfs::{Attributes, Entry, FileType, Listing, Permissions, VfsError, long_line, push_name};
use bytes::Bytes;
use globset::{GlobBuilder, GlobMatcher};

use super::limits::ENTRIES_PER_BATCH;
use super::verbs::CommandContext;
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
        FileType::File if !attributes.partial => Some(perm_letters([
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
        FileType::File | FileType::Link | FileType::Other => None,
    }
}

fn perm_letters<const N: usize>(flags: [(char, bool); N]) -> String {
    let allowed = flags.into_iter().filter(|(_, allowed)| *allowed);
    allowed.map(|(letter, _)| letter).collect()
}

/// Formats one entry as `type=file;size=3;modify=...; name`, omitting facts that are unknown.
pub fn format_facts(attributes: &Attributes, facts: FactSet, perm: Option<&str>, name: &[u8]) -> Vec<u8> {
    let mut line = String::new();
    for (fact, _) in FACT_NAMES.iter().zip(facts.0).filter(|(_, enabled)| *enabled) {
        let value = match *fact {
            "type" => match attributes.file_type {
                FileType::File => "file".to_owned(),
                FileType::Folder => "dir".to_owned(),
                FileType::Link => "OS.unix=symlink".to_owned(),
                FileType::Other => "OS.unix=other".to_owned(),
            },
            "perm" => match perm {
                Some(letters) => letters.to_owned(),
                None => continue,
            },
            "size" if attributes.file_type != FileType::File => continue,
            "size" => attributes.size.to_string(),
            "modify" => time::format(attributes.modified),
            "UNIX.mode" => format!("{:04o}", attributes.mode & 0o7777),
            _ => attributes.uid.to_string(),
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
    source: ListingSource,
    glob_filter: Option<GlobMatcher>,
}

enum ListingSource {
    /// A single file named in LIST or NLST.
    File(Option<Entry>),
    Folder(Box<Listing>),
}

impl ListingReader {
    /// Opens a listing of a folder, of a single file, or of the entries that match a glob (`*.txt`) in the last path
    /// component.
    pub(super) async fn open(
        context: &CommandContext,
        path: &VirtualPath,
        format: &ListFormat,
    ) -> Result<Self, VfsError> {
        let (vfs, session) = (&context.vfs, &context.session);
        let new_reader = |folder: &VirtualPath, source: ListingSource, glob_filter: Option<GlobMatcher>| Self {
            context: context.clone(),
            folder: folder.clone(),
            prefix: match format {
                ListFormat::Names(argument) => nlst_prefix(
                    argument,
                    matches!(source, ListingSource::Folder(_)) && glob_filter.is_none(),
                ),
                ListFormat::Long | ListFormat::Facts(_) => Vec::new(),
            },
            format: format.clone(),
            source,
            glob_filter,
        };
        let folder_only = matches!(format, ListFormat::Facts(_));
        let attributes = if folder_only {
            None
        } else {
            match vfs.attributes(session, path, true).await {
                Ok(attributes) => Some(attributes),
                Err(VfsError::NotFound) => {
                    if let (Some(glob_filter), Some(folder)) = (parse_glob(path), path.parent()) {
                        let listing = vfs.list(session, &folder).await?;
                        return Ok(new_reader(
                            &folder,
                            ListingSource::Folder(Box::new(listing)),
                            Some(glob_filter),
                        ));
                    }
                    return Err(VfsError::NotFound);
                }
                // Stat may be denied where listing is allowed. The list call below reports any error.
                Err(_) => None,
            }
        };
        if let Some(attributes) = attributes.filter(|attributes| attributes.file_type != FileType::Folder) {
            let name = Bytes::copy_from_slice(path.file_name().unwrap_or_default());
            let folder = path.parent().unwrap_or_else(VirtualPath::root);
            return Ok(new_reader(
                &folder,
                ListingSource::File(Some(Entry { name, attributes })),
                None,
            ));
        }
        let listing = vfs.list(session, path).await?;
        Ok(new_reader(path, ListingSource::Folder(Box::new(listing)), None))
    }

    /// Returns the next batch of CRLF-terminated lines, or an empty vector at the end.
    pub(super) async fn next_batch(&mut self) -> Result<Vec<u8>, VfsError> {
        loop {
            let entries = match &mut self.source {
                ListingSource::File(entry) => entry.take().into_iter().collect(),
                ListingSource::Folder(listing) => listing.next(ENTRIES_PER_BATCH).await?,
            };
            if entries.is_empty() {
                return Ok(Vec::new());
            }
            let now = self.context.clock.now();
            let permissions = self.permissions()?;
            let mut lines = Vec::with_capacity(entries.len() * 80);
            for entry in entries {
                let name = Path::new(std::ffi::OsStr::from_bytes(&entry.name));
                let hidden = entry.name.first() == Some(&b'.');
                if self
                    .glob_filter
                    .as_ref()
                    .is_some_and(|glob_filter| hidden || !glob_filter.is_match(name))
                {
                    continue;
                }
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
                        lines.extend(format_facts(&entry.attributes, *facts, perm.as_deref(), &entry.name));
                    }
                    ListFormat::Long => {
                        let target = self.link_target(&entry).await;
                        lines.extend(long_line(&entry, self.context.session.account(), target.as_deref(), now));
                    }
                }
                lines.extend_from_slice(b"\r\n");
            }
            if !lines.is_empty() {
                return Ok(lines);
            }
        }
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
    if !name.contains(['*', '?', '[']) {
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
            links: 1,
            version_tag: 0,
            partial: false,
        }
    }

    #[test]
    fn formats_only_selected_facts() {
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
            (select(&[]), FileType::File, " a b"),
        ] {
            let line = format_facts(&attributes(file_type, 0o644), facts, Some("r"), b"a b");
            assert_eq!(String::from_utf8(line).unwrap(), expected);
        }
        let unknown = format_facts(&attributes(FileType::Link, 0o777), select(&["perm"]), None, b"a b");
        assert_eq!(unknown, b" a b");
        assert_eq!(
            FactSet::default().format_for_feat(),
            "type*;perm;size*;modify*;UNIX.mode*;UNIX.owner;"
        );
        assert_eq!(select(&["size"]).format_enabled(), "size;");
    }
}
