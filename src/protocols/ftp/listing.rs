//! Folders as FTP shows them: LIST in the form of `ls -l`, NLST, MLSD's facts. In batches: memory does not grow with
//! the folder.
//!
//! Reading folders is left to `vfs`.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use argosy_model::catalog::Operation;
use argosy_model::path::VirtualPath;
use argosy_vfs::{Attributes, Entry, FileType, Listing, Permissions, VfsError, long_line, put_name};
use bytes::Bytes;
use globset::{GlobBuilder, GlobMatcher};

use super::limits::ENTRIES_PER_STEP;
use super::verbs::Context;
use super::wire::time;

/// How a folder is shown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Form {
    /// As `ls -l` does.
    Long,
    /// Names alone, of what the client has named so.
    Names(Vec<u8>),
    /// RFC 3659's facts.
    Facts(Facts),
}

/// Which facts MLST and MLSD show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Facts([bool; FACTS.len()]);

/// `perm` stands before `UNIX.mode`: lftp makes a mode of either, and the last one counts.
const FACTS: [&str; 6] = ["type", "perm", "size", "modify", "UNIX.mode", "UNIX.owner"];

impl Default for Facts {
    fn default() -> Self {
        // What takes a decision for each entry is for who asks for it.
        Self([true, false, true, true, true, false])
    }
}

impl Facts {
    /// Those of the names that are known.
    pub fn of(names: &[String]) -> Self {
        Self(FACTS.map(|fact| names.iter().any(|name| name.eq_ignore_ascii_case(fact))))
    }

    /// As FEAT shows them: those that are on with an asterisk.
    pub fn marked(&self) -> String {
        let pairs = FACTS.iter().zip(self.0);
        pairs
            .map(|(fact, on)| format!("{fact}{};", if on { "*" } else { "" }))
            .collect()
    }

    /// Whether `perm` is on.
    pub fn has_perm(&self) -> bool {
        FACTS.iter().zip(self.0).any(|(fact, on)| on && *fact == "perm")
    }

    /// Those that are on.
    pub fn shown(&self) -> String {
        let on = FACTS.iter().zip(self.0).filter(|(_, on)| *on);
        on.map(|(fact, _)| format!("{fact};")).collect()
    }
}

/// What may be done to what lies at `path`, in the letters of RFC 3659 (7.5.5). `None`: it is not known of a link, which
/// may lead to anything, nor of what is no file yet.
pub(super) fn perm(permissions: &Permissions, attributes: &Attributes, path: &VirtualPath) -> Option<String> {
    match attributes.file_type {
        FileType::File if !attributes.partial => Some(letters([
            ('a', permissions.carries(Operation::Append, path)),
            ('d', permissions.allow(Operation::Delete, path)),
            ('f', permissions.carries(Operation::Rename, path)),
            ('r', permissions.reads(path)),
            ('w', permissions.carries(Operation::Overwrite, path)),
        ])),
        FileType::Folder => {
            // Stands for whatever the folder may hold.
            let inside = path.join(b"any").ok()?;
            // A folder that leads to mounts shows them.
            let lists = permissions.allow(Operation::List, path) || permissions.has_mounts_in(path);
            Some(letters([
                ('c', permissions.allow(Operation::Write, &inside)),
                ('d', permissions.allow(Operation::RemoveFolder, path)),
                // Whoever may see a folder may enter it.
                ('e', true),
                ('f', permissions.allow(Operation::Rename, path)),
                ('l', lists),
                ('m', permissions.allow(Operation::MakeFolder, &inside)),
                ('p', permissions.allow(Operation::Delete, &inside)),
            ]))
        }
        FileType::File | FileType::Link | FileType::Other => None,
    }
}

fn letters<const N: usize>(may: [(char, bool); N]) -> String {
    let may = may.into_iter().filter(|(_, may)| *may);
    may.map(|(letter, _)| letter).collect()
}

/// `type=file;size=3;modify=...; name`. Facts that are not known are left out.
pub fn facts_line(attributes: &Attributes, facts: Facts, perm: Option<&str>, name: &[u8]) -> Vec<u8> {
    let mut line = String::new();
    for (fact, _) in FACTS.iter().zip(facts.0).filter(|(_, on)| *on) {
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
            "modify" => time::show(attributes.modified),
            "UNIX.mode" => format!("{:04o}", attributes.mode & 0o7777),
            _ => attributes.uid.to_string(),
        };
        line.push_str(&format!("{fact}={value};"));
    }
    line.push(' ');
    let mut line = line.into_bytes();
    put_name(&mut line, name);
    line
}

/// The lines of a listing, batch by batch.
pub(super) struct Lines {
    context: Context,
    folder: VirtualPath,
    form: Form,
    /// Stands before each name of NLST.
    before: Vec<u8>,
    source: Source,
    only: Option<GlobMatcher>,
}

enum Source {
    /// A file: LIST and NLST show it by itself.
    One(Option<Entry>),
    Folder(Box<Listing>),
}

impl Lines {
    /// Of a folder, of a file, or of what a pattern in the last part of the path (`*.txt`) matches in its folder.
    pub(super) async fn open(context: &Context, path: &VirtualPath, form: &Form) -> Result<Self, VfsError> {
        let (vfs, session) = (&context.vfs, &context.session);
        let lines = |folder: &VirtualPath, source: Source, only: Option<GlobMatcher>| Self {
            context: context.clone(),
            folder: folder.clone(),
            before: match form {
                Form::Names(named) => before(named, matches!(source, Source::Folder(_)) && only.is_none()),
                Form::Long | Form::Facts(_) => Vec::new(),
            },
            form: form.clone(),
            source,
            only,
        };
        let of_folder = matches!(form, Form::Facts(_));
        let found = if of_folder {
            None
        } else {
            match vfs.attributes(session, path, true).await {
                Ok(attributes) => Some(attributes),
                Err(VfsError::NotFound) => {
                    if let (Some(only), Some(folder)) = (pattern(path), path.parent()) {
                        let listing = vfs.list(session, &folder).await?;
                        return Ok(lines(&folder, Source::Folder(Box::new(listing)), Some(only)));
                    }
                    return Err(VfsError::NotFound);
                }
                // Who may not look may still be told so by the listing itself.
                Err(_) => None,
            }
        };
        if let Some(attributes) = found.filter(|found| found.file_type != FileType::Folder) {
            let name = Bytes::copy_from_slice(path.file_name().unwrap_or_default());
            let folder = path.parent().unwrap_or_else(VirtualPath::root);
            return Ok(lines(&folder, Source::One(Some(Entry { name, attributes })), None));
        }
        let listing = vfs.list(session, path).await?;
        Ok(lines(path, Source::Folder(Box::new(listing)), None))
    }

    /// Further lines, each with its end; none: the end.
    pub(super) async fn next(&mut self) -> Result<Vec<u8>, VfsError> {
        loop {
            let entries = match &mut self.source {
                Source::One(entry) => entry.take().into_iter().collect(),
                Source::Folder(listing) => listing.next(ENTRIES_PER_STEP).await?,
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
                if self.only.as_ref().is_some_and(|only| hidden || !only.is_match(name)) {
                    continue;
                }
                match &self.form {
                    Form::Names(_) => {
                        put_name(&mut lines, &self.before);
                        put_name(&mut lines, &entry.name);
                    }
                    Form::Facts(facts) => {
                        let perm = permissions.as_ref().and_then(|permissions| {
                            let path = self.folder.join(&entry.name).ok()?;
                            perm(permissions, &entry.attributes, &path)
                        });
                        lines.extend(facts_line(&entry.attributes, *facts, perm.as_deref(), &entry.name));
                    }
                    Form::Long => {
                        let target = self.target(&entry).await;
                        lines.extend(long_line(&entry, target.as_deref(), now));
                    }
                }
                lines.extend_from_slice(b"\r\n");
            }
            if !lines.is_empty() {
                return Ok(lines);
            }
        }
    }

    /// For the fact `perm`, if it is asked for. Not where patterns have a say: a million names would be matched several
    /// times each. MLST tells it of one.
    fn permissions(&self) -> Result<Option<Permissions>, VfsError> {
        if !matches!(&self.form, Form::Facts(facts) if facts.has_perm()) {
            return Ok(None);
        }
        let permissions = self.context.vfs.permissions(&self.context.session)?;
        Ok(Some(permissions).filter(|permissions| !permissions.go_by_patterns()))
    }

    /// Where a link points, if that may be seen.
    async fn target(&self, entry: &Entry) -> Option<Bytes> {
        if entry.attributes.file_type != FileType::Link {
            return None;
        }
        let path = self.folder.join(&entry.name).ok()?;
        self.context.vfs.read_link(&self.context.session, &path).await.ok()
    }
}

/// What has to stand before names, so that the client can ask for each as it is told (RFC 1123, 4.1.2.7): the folder
/// that it has named, or that of the file or the pattern.
fn before(named: &[u8], is_folder: bool) -> Vec<u8> {
    match named.iter().rposition(|byte| *byte == b'/') {
        _ if is_folder && matches!(named, b"" | b".") => Vec::new(),
        Some(slash) if !is_folder || slash + 1 == named.len() => named[..=slash].to_vec(),
        None if !is_folder => Vec::new(),
        _ => [named, b"/"].concat(),
    }
}

/// The last part of a path as a pattern; `None`: it is none.
fn pattern(path: &VirtualPath) -> Option<GlobMatcher> {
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
            mark: 0,
            partial: false,
        }
    }

    #[test]
    fn facts_are_those_that_were_chosen() {
        let chosen = |names: &[&str]| Facts::of(&names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
        for (facts, file_type, expected) in [
            (
                Facts::default(),
                FileType::File,
                "type=file;size=123;modify=20261123100500;UNIX.mode=0644; a b",
            ),
            (
                Facts::default(),
                FileType::Folder,
                "type=dir;modify=20261123100500;UNIX.mode=0644; a b",
            ),
            (chosen(&["SIZE", "unique"]), FileType::File, "size=123; a b"),
            (
                chosen(&["UNIX.mode", "perm"]),
                FileType::File,
                "perm=r;UNIX.mode=0644; a b",
            ),
            (chosen(&["type"]), FileType::Link, "type=OS.unix=symlink; a b"),
            (chosen(&[]), FileType::File, " a b"),
        ] {
            let line = facts_line(&attributes(file_type, 0o644), facts, Some("r"), b"a b");
            assert_eq!(String::from_utf8(line).unwrap(), expected);
        }
        let unknown = facts_line(&attributes(FileType::Link, 0o777), chosen(&["perm"]), None, b"a b");
        assert_eq!(unknown, b" a b");
        assert_eq!(
            Facts::default().marked(),
            "type*;perm;size*;modify*;UNIX.mode*;UNIX.owner;"
        );
        assert_eq!(chosen(&["size"]).shown(), "size;");
    }
}
