//! Storages that ignore case: which do so whatever their settings say, and names there that are not a file's own.
//!
//! What ignoring case means for rights is left to `access`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use arc_swap::ArcSwapOption;
use argosy_events::Event;
use argosy_model::access::FoundIgnoring;
use argosy_model::catalog::{Object, Storage};
use argosy_model::ids::Name;
use argosy_model::path::folded;
use parking_lot::Mutex;

use super::health::recovered;
use super::local::{Root, STAGING, entries, map_errno};
use super::{Inner, VfsError};

/// Characters of the longest short name: eight, a dot and three.
const SHORT_NAME_MAX: usize = 12;
/// Names by which a storage to which nobody uploads is judged.
const NAMES_LOOKED_AT: usize = 16;

/// What this node has found of the storages' file systems.
#[derive(Default)]
pub(super) struct Case {
    /// The roots that were looked at, and what the settings said then.
    looked: Mutex<BTreeMap<Name, (String, bool)>>,
    /// `None`: there are none.
    found: ArcSwapOption<FoundIgnoring>,
}

impl Case {
    /// The storages that ignore case though their settings do not say so.
    pub(super) fn found(&self) -> Option<Arc<FoundIgnoring>> {
        self.found.load_full()
    }

    fn is_found(&self, storage: &Object<Storage>) -> bool {
        let found = self.found.load();
        let found = found.as_deref().and_then(|found| found.get(&storage.name));
        found == Some(&storage.spec.root)
    }

    fn knows(&self, storage: &Object<Storage>) -> bool {
        let looked = self.looked.lock();
        let at = looked.get(&storage.name);
        at.is_some_and(|(root, said)| *root == storage.spec.root && *said == storage.spec.case_insensitive)
    }

    /// Notes whether a storage ignores case `unsaid`; whether it did so before.
    fn note(&self, storage: &Object<Storage>, unsaid: bool) -> bool {
        let (name, spec) = (&storage.name, &storage.spec);
        // Held to the end: of two that note something, neither is lost.
        let mut looked = self.looked.lock();
        looked.insert(name.clone(), (spec.root.clone(), spec.case_insensitive));
        let mut found = self.found().as_deref().cloned().unwrap_or_default();
        let before = found.remove(name).is_some();
        if unsaid {
            found.insert(name.clone(), spec.root.clone());
        }
        self.found.store((!found.is_empty()).then(|| Arc::new(found)));
        before
    }
}

impl Inner {
    /// Looks once whether the file system of a storage ignores case. Where the setting does not say so, rights are judged on
    /// this node from now on as if it did, and somebody is to say it.
    pub(super) fn look_for_case(&self, root: &Root, storage: &Object<Storage>) {
        if !self.case.knows(storage) {
            self.look_again_for_case(root, storage);
        }
    }

    /// The same whatever was found before: by now something else may be mounted there.
    pub(super) fn look_again_for_case(&self, root: &Root, storage: &Object<Storage>) {
        let Some(ignores) = ignores(root) else { return };
        let unsaid = !storage.spec.case_insensitive && ignores;
        let before = self.case.note(storage, unsaid);
        let storage = &storage.name;
        if unsaid && !before {
            let reason = format!(
                "its file system ignores case, and its setting does not say so: `argosy storage set {storage} \
                 --ignores-case true` makes denials hold for every spelling on all nodes"
            );
            tracing::error!(%storage, %reason, "the storage needs another setting");
            self.journal.record(Event::StorageUnhealthy {
                storage: storage.clone(),
                reason,
            });
        } else if before && !unsaid {
            recovered(storage, &self.journal);
        }
    }

    /// The storages that failed last or hang now, and those that need to be told that they ignore case.
    pub(super) fn unhealthy(&self) -> Vec<Name> {
        let mut names = self.health.unhealthy();
        let view = (self.view)();
        let unsaid = |storage: &Object<Storage>| !storage.spec.case_insensitive && self.case.is_found(storage);
        let hangs = |storage: &Object<Storage>| self.pool(storage).hangs(Instant::now());
        let others = view
            .storages
            .values()
            .filter(|storage| unsaid(storage) || hangs(storage));
        names.extend(others.map(|storage| storage.name.clone()));
        names.sort();
        names.dedup();
        names
    }

    /// Whether a storage ignores case, by its setting or by what was found.
    pub(super) fn case_insensitive(&self, storage: &Object<Storage>) -> bool {
        storage.spec.case_insensitive || self.case.is_found(storage)
    }

    /// Refuses what would pass a denial on a storage that ignores case. `rel`, relative to its root, must hold no name by
    /// which its folder does not list the file: such file systems find one by a short name too (`SECRET~1`), and leave out
    /// dots and spaces at the end.
    pub(super) fn check_names(&self, root: &Root, storage: &Object<Storage>, rel: &[u8]) -> Result<(), VfsError> {
        if !self.has_doubtful_names(storage, rel) {
            return Ok(());
        }
        let mut begin = 0;
        for name in rel.split(|byte| *byte == b'/') {
            let end = begin + name.len();
            // A new name of the other sorts is a name like any other.
            let is_taken = || !matches!(root.lstat(&rel[..end]), Ok(None));
            if (is_cut(name) || may_be_anothers(name) && is_taken())
                && !lists(root, &rel[..begin.saturating_sub(1)], name)?
            {
                return Err(VfsError::InvalidName(
                    "here a short name such as `LETTER~1.TXT`, one that ends in a dot or a space, and one with accents \
                     apart from their letters may be another file's: use the name that the folder lists"
                        .to_owned(),
                ));
            }
            begin = end + 1;
        }
        Ok(())
    }

    /// Whether [`check_names`](Self::check_names) has to ask the disk about a path.
    pub(super) fn has_doubtful_names(&self, storage: &Object<Storage>, rel: &[u8]) -> bool {
        let mut names = rel.split(|byte| *byte == b'/');
        self.case_insensitive(storage) && names.any(|name| is_cut(name) || may_be_anothers(name))
    }
}

/// Whether the file system may leave out the end of a name.
fn is_cut(name: &[u8]) -> bool {
    matches!(name.last(), Some(b'.' | b' '))
}

/// Whether a file that is listed by another name may have this one too: a short name, one with a colon (a stream of NTFS, an
/// escape of vfat), or one with letters that some file systems take for others.
pub(super) fn may_be_anothers(name: &[u8]) -> bool {
    let characters = name.iter().filter(|byte| **byte & 0xc0 != 0x80).count();
    let is_odd = |letter: char| {
        matches!(
            letter,
            // Accents and other parts of letters, and Greek letters that are there twice.
            '\u{300}'..='\u{36f}'
                | '\u{37e}'
                | '\u{653}'..='\u{655}'
                | '\u{1100}'..='\u{11ff}'
                | '\u{1f00}'..='\u{1fff}'
                | '\u{3099}'..='\u{309a}'
                | '\u{f900}'..='\u{faff}'
                // Such stand for `:` and its like on SMB.
                | '\u{f000}'..='\u{f0ff}'
        )
    };
    name.contains(&b'~') && characters <= SHORT_NAME_MAX
        || name.contains(&b':')
        || !name.is_ascii() && name.utf8_chunks().any(|chunk| chunk.valid().chars().any(is_odd))
}

/// Whether a file system ignores case. `None`: it has nothing by which to tell, or does not answer.
fn ignores(root: &Root) -> Option<bool> {
    // Whichever inode it tells: an SMB mount may make up another for each name.
    let is_there = |name: &[u8]| root.lstat(name).map(|seen| seen.is_some());
    if is_there(STAGING).ok()? {
        // No client can make such a folder.
        return is_there(&STAGING.to_ascii_uppercase()).ok();
    }
    let listed = entries(&root.folder(b"").ok()?).ok()?;
    let names = listed
        .map_while(Result::ok)
        .map(|entry| entry.file_name().to_bytes().to_vec());
    let names = names.filter(|name| name.iter().any(u8::is_ascii_alphabetic));
    let names: Vec<_> = names.take(NAMES_LOOKED_AT).collect();
    have_second_spellings(&names, |name| is_there(name).unwrap_or(false))
}

/// Whether each of these names of a folder can be written otherwise, though it is not listed so. `None`: there are none.
pub(super) fn have_second_spellings(names: &[Vec<u8>], is_there: impl Fn(&[u8]) -> bool) -> Option<bool> {
    let has_second = |name: &Vec<u8>| {
        let other = match name.to_ascii_lowercase() {
            small if small == *name => name.to_ascii_uppercase(),
            small => small,
        };
        !names.contains(&other) && is_there(&other)
    };
    (!names.is_empty()).then(|| names.iter().all(has_second))
}

/// Whether a folder, relative to the root, has an entry of this name, whatever its case.
fn lists(root: &Root, folder: &[u8], name: &[u8]) -> Result<bool, VfsError> {
    let folder = match root.folder(folder) {
        Ok(folder) => folder,
        Err(VfsError::NotFound) => return Ok(false),
        Err(error) => return Err(error),
    };
    let failed = |errno| map_errno("reading the folder", errno);
    let name = folded(name);
    for entry in entries(&folder).map_err(failed)? {
        if folded(entry.map_err(failed)?.file_name().to_bytes()) == name {
            return Ok(true);
        }
    }
    Ok(false)
}
