//! Derives permission rules from the owners and modes of a user's folders.
//!
//! Argosy accesses all files as one user, so the file system no longer separates the accounts.

use std::collections::HashMap;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use argosy_model::catalog::{Operation, Operations};

use super::super::rules::{Paths, Rule, escape, filter};
use crate::limits::{MAX_SCANNED_DEPTH, MAX_SCANNED_ENTRIES};

const READ: u32 = 4;
const WRITE: u32 = 2;
const SEARCH: u32 = 1;
const STICKY: u32 = 0o1000;

/// A file or a directory.
pub struct Entry {
    name: String,
    metadata: Metadata,
    has_acl: bool,
}

impl Entry {
    fn new(path: &Path, metadata: Metadata) -> Self {
        Self {
            name: path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
            has_acl: rustix::fs::getxattr(path, "system.posix_acl_access", &mut [0_u8; 0][..]).is_ok(),
            metadata,
        }
    }
}

/// The listings of directories that contain the folders of many users.
pub type SharedListings = HashMap<PathBuf, Rc<Vec<Entry>>>;

/// The scan of one user's folder.
pub struct Scan<'a> {
    pub uid: u32,
    pub gids: &'a [u32],
    /// The most that any rule allows.
    pub ceiling: Operations,
    pub shared: &'a mut SharedListings,
    pub scanned: usize,
}

impl Scan<'_> {
    /// Returns the rules for the tree at `top`. If it `is_shared`, entries that are added to it later are denied.
    pub fn rules(mut self, top: &Path, is_shared: bool) -> io::Result<Vec<Rule>> {
        let mut rules = Vec::new();
        let entry = Entry::new(top, top.metadata()?);
        self.visit(top, "", &entry, (Operations::NONE, is_shared), &mut rules)?;
        Ok(rules)
    }

    /// Returns the user's `rwx` bits. An ACL can withhold what the mode shows, except from the owner.
    fn bits(&self, entry: &Entry) -> u32 {
        let metadata = &entry.metadata;
        match metadata.mode() {
            mode if metadata.uid() == self.uid => mode >> 6 & 7,
            _ if entry.has_acl => 0,
            mode if self.gids.contains(&metadata.gid()) => mode >> 3 & 7,
            mode => mode & 7,
        }
    }

    fn operations(&self, folder: &Entry) -> Operations {
        let bits = self.bits(folder);
        let is_owner = folder.metadata.uid() == self.uid;
        let is_sticky = folder.metadata.mode() & STICKY != 0 && !is_owner;
        let allows = |operation| match operation {
            Operation::List => bits & READ != 0,
            Operation::Read => bits & READ != 0 && !is_sticky,
            Operation::Write | Operation::MakeFolder => bits & WRITE != 0,
            // A user who may replace a file can in effect change it.
            _ => bits & WRITE != 0 && !is_sticky,
        };
        filter(Operations::FULL_ACCESS, |operation| {
            bits & SEARCH != 0 && self.ceiling.contains(operation) && allows(operation)
        })
    }

    /// Appends the rules for `folder`, innermost first. `path` is its virtual path, which is empty for the top.
    fn visit(
        &mut self,
        directory: &Path,
        path: &str,
        folder: &Entry,
        (inherited, is_shared): (Operations, bool),
        rules: &mut Vec<Rule>,
    ) -> io::Result<()> {
        let operations = self.operations(folder);
        let label = if path.is_empty() { "/" } else { path };
        let mut default = operations;

        if self.bits(folder) & SEARCH != 0 {
            let entries = self.list(directory)?;
            if self.scanned > MAX_SCANNED_ENTRIES || path.matches('/').count() > MAX_SCANNED_DEPTH {
                return Err(io::Error::other("the folder is too large to be checked"));
            }

            // In a directory with the private folders of other users, only the entries that exist now are allowed.
            let is_private = |entry: &Entry| entry.metadata.is_dir() && self.bits(entry) & SEARCH == 0;
            if self.bits(folder) & WRITE == 0 && (is_shared || entries.iter().any(is_private)) {
                default = Operations::NONE;
                self.shared.insert(directory.to_owned(), entries.clone());
            }

            for entry in entries.iter().filter(|entry| !entry.metadata.is_symlink()) {
                let is_readable = self.bits(entry) & READ != 0 && operations.contains(Operation::Read);
                let child = || format!("{path}/{}", entry.name);
                if entry.metadata.is_dir() {
                    if default != Operations::NONE || self.bits(entry) & SEARCH != 0 {
                        self.visit(&directory.join(&entry.name), &child(), entry, (default, false), rules)?;
                    }
                } else if is_readable != default.contains(Operation::Read) {
                    let allowed = if is_readable { operations } else { Operations::NONE };
                    // A name that is not UTF-8 cannot be written in a grant.
                    let paths = if entry.name.contains(char::REPLACEMENT_CHARACTER) {
                        None
                    } else {
                        Paths::below(&child())
                    };
                    rules.push(Rule::only(&child(), paths, allowed));
                }
            }
        }

        if default != operations {
            let rule = Rule::only(
                label,
                Paths::matching(&escape(label), &format!("{path}/"), label),
                operations,
            );
            rules.push(rule.deciding(|operation| operation == Operation::List));
        }

        if default != inherited {
            rules.extend(if path.contains(char::REPLACEMENT_CHARACTER) {
                vec![Rule::only(label, None, default)]
            } else {
                Rule::folder(label, default)
            });
        }

        Ok(())
    }

    fn list(&mut self, directory: &Path) -> io::Result<Rc<Vec<Entry>>> {
        if let Some(entries) = self.shared.get(directory) {
            return Ok(entries.clone());
        }
        let mut entries = Vec::new();
        for entry in directory.read_dir()?.take(MAX_SCANNED_ENTRIES + 1) {
            let entry = entry?;
            entries.push(Entry::new(&entry.path(), entry.metadata()?));
        }
        self.scanned += entries.len();
        entries.sort_by(|left, right| left.name.cmp(&right.name));
        Ok(Rc::new(entries))
    }
}
