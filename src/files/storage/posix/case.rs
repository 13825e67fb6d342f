//! Detects case-insensitive storages and rejects names that are aliases of another file.
//!
//! The `access` module defines how case insensitivity affects permissions.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use argosy_model::access::CaseInsensitiveStorages;
use argosy_model::catalog::{Object, Storage};
use argosy_model::ids::Name;
use argosy_model::path::fold_case;
use argosy_util::error::Message;
use parking_lot::Mutex;

use super::sys::{Root, map_errno, read_dir};
use super::{Posix, PosixSettings};
use crate::names::STAGING_FOLDER;
use crate::{Observation, StorageError};

/// Maximum length of an 8.3 short name, in characters.
const MAX_SHORT_NAME_CHARS: usize = 12;
/// Number of entries sampled to probe a storage that has no staging folder.
const PROBE_SAMPLE_SIZE: usize = 16;

/// Results of this node's case-sensitivity probes.
#[derive(Default)]
pub(super) struct CaseSensitivity {
    /// The root and the `case_insensitive` setting of each storage at the time it was probed.
    probed: Mutex<BTreeMap<Name, (String, bool)>>,
    /// Storages that were found to be case-insensitive despite their setting. `None` if there are none.
    detected: ArcSwapOption<CaseInsensitiveStorages>,
}

impl CaseSensitivity {
    fn detected(&self) -> Option<Arc<CaseInsensitiveStorages>> {
        self.detected.load_full()
    }

    fn is_detected(&self, storage: &Object<Storage>) -> bool {
        let detected = self.detected.load();
        let detected = detected.as_deref().and_then(|detected| detected.get(&storage.name));
        detected == Some(&storage.settings().root)
    }

    fn is_probed(&self, storage: &Object<Storage>) -> bool {
        let probed = self.probed.lock();
        let entry = probed.get(&storage.name);
        entry.is_some_and(|(root, configured)| {
            *root == storage.settings().root && *configured == storage.settings().case_insensitive
        })
    }

    /// Records whether a storage is `misconfigured`, and returns the previous state.
    fn record(&self, storage: &Object<Storage>, misconfigured: bool) -> bool {
        let name = &storage.name;
        let spec = storage.settings();
        // Hold the lock until the end, so that concurrent updates are not lost.
        let mut probed = self.probed.lock();
        probed.insert(name.clone(), (spec.root.clone(), spec.case_insensitive));
        let mut detected = self.detected().as_deref().cloned().unwrap_or_default();
        let was_misconfigured = detected.remove(name).is_some();
        if misconfigured {
            detected.insert(name.clone(), spec.root.clone());
        }
        self.detected.store((!detected.is_empty()).then(|| Arc::new(detected)));
        was_misconfigured
    }
}

impl Posix {
    /// Probes whether a storage is case-insensitive, unless that is already known.
    ///
    /// If it is and the setting says otherwise, this node treats it as case-insensitive from now on and reports that
    /// the setting must be changed.
    pub(super) fn probe_case_once(&self, root: &Root, storage: &Object<Storage>) {
        if !self.case_sensitivity.is_probed(storage) {
            self.probe_case(root, storage);
        }
    }

    /// Probes a storage regardless of earlier results, since a different file system may be mounted there by now.
    pub(super) fn probe_case(&self, root: &Root, storage: &Object<Storage>) {
        let Some(case_insensitive) = probe_case_insensitive(root) else {
            return;
        };
        let misconfigured = !storage.settings().case_insensitive && case_insensitive;
        let was_misconfigured = self.case_sensitivity.record(storage, misconfigured);
        let storage = &storage.name;
        if misconfigured && !was_misconfigured {
            let reason = format!(
                "the file system is case-insensitive but the storage is not configured as such; run `argosy \
                     storage set {storage} --case-insensitive true` so that mounts and locks cover every spelling on \
                     all nodes"
            );
            self.observe(storage, Observation::Misconfigured(&reason));
        } else if was_misconfigured && !misconfigured {
            self.observe(storage, Observation::Reconfigured);
        }
    }

    /// Returns whether a storage lacks the `case_insensitive` setting that it needs.
    pub(super) fn is_misconfigured(&self, storage: &Object<Storage>) -> bool {
        !storage.settings().case_insensitive && self.case_sensitivity.is_detected(storage)
    }

    /// Returns the storages that are case-insensitive but not configured as such.
    pub fn detected_case_insensitive(&self) -> Option<Arc<CaseInsensitiveStorages>> {
        self.case_sensitivity.detected()
    }

    /// Returns whether a storage is configured or detected to be case-insensitive.
    pub fn case_insensitive(&self, storage: &Object<Storage>) -> bool {
        storage.spec.ignores_case() || self.case_sensitivity.is_detected(storage)
    }

    /// Rejects aliases that could bypass a denial on a case-insensitive storage.
    ///
    /// Such file systems also find a file by its short name (`SECRET~1`) and ignore trailing dots and spaces. Every
    /// suspicious component of `rel` (relative to the storage root) must therefore appear in the listing of its folder.
    pub(super) fn check_aliases(&self, root: &Root, storage: &Object<Storage>, rel: &[u8]) -> Result<(), StorageError> {
        if !self.has_possible_aliases(storage, rel) {
            return Ok(());
        }
        let mut start = 0;
        for name in rel.split(|byte| *byte == b'/') {
            let end = start + name.len();
            // A possible alias that does not resolve to anything is just a new name.
            let exists = || !matches!(root.lstat(&rel[..end]), Ok(None));
            if (has_trailing_dot_or_space(name) || may_be_alias(name) && exists())
                && !is_listed(root, &rel[..start.saturating_sub(1)], name)?
            {
                return Err(StorageError::InvalidName(Message::hinted(
                    "the name may be an alias of another file (a short name such as `LETTER~1.TXT`, a \
                 trailing dot or space, or combining accents)",
                    "use the name shown in the folder listing",
                )));
            }
            start = end + 1;
        }
        Ok(())
    }

    /// Returns whether [`check_aliases`](Self::check_aliases) needs disk access for this path.
    pub(super) fn has_possible_aliases(&self, storage: &Object<Storage>, rel: &[u8]) -> bool {
        let mut names = rel.split(|byte| *byte == b'/');
        self.case_insensitive(storage) && names.any(|name| has_trailing_dot_or_space(name) || may_be_alias(name))
    }
}

/// Returns whether the name ends in a dot or space, which the file system may strip.
fn has_trailing_dot_or_space(name: &[u8]) -> bool {
    matches!(name.last(), Some(b'.' | b' '))
}

/// Returns whether `name` could refer to a file that is listed under a different name. This applies to short names,
/// names with a colon (an NTFS stream or a vfat escape), and names with characters that some file systems normalize.
pub fn may_be_alias(name: &[u8]) -> bool {
    let characters = name.iter().filter(|byte| **byte & 0xc0 != 0x80).count();
    let may_be_normalized = |letter: char| {
        matches!(
            letter,
            // Combining marks and other parts of letters, and Greek letters that have two code points.
            '\u{300}'..='\u{36f}'
                | '\u{37e}'
                | '\u{653}'..='\u{655}'
                | '\u{1100}'..='\u{11ff}'
                | '\u{1f00}'..='\u{1fff}'
                | '\u{3099}'..='\u{309a}'
                | '\u{f900}'..='\u{faff}'
                // SMB maps `:` and other reserved characters to this range.
                | '\u{f000}'..='\u{f0ff}'
        )
    };
    name.contains(&b'~') && characters <= MAX_SHORT_NAME_CHARS
        || name.contains(&b':')
        || !name.is_ascii()
            && name
                .utf8_chunks()
                .any(|chunk| chunk.valid().chars().any(may_be_normalized))
}

/// Probes whether a file system is case-insensitive. Returns `None` if there is no entry to test with, or on error.
fn probe_case_insensitive(root: &Root) -> Option<bool> {
    if argosy_util::os::ALWAYS_FOLDS_NAMES {
        return Some(true);
    }

    // Do not compare inodes, because an SMB mount may synthesize a different one for each spelling.
    let exists = |name: &[u8]| root.lstat(name).map(|stat| stat.is_some());
    if exists(STAGING_FOLDER).ok()? {
        // Clients cannot create a folder with this name.
        return exists(&STAGING_FOLDER.to_ascii_uppercase()).ok();
    }
    let listed = read_dir(&root.open_folder(b"").ok()?).ok()?;
    let names = listed
        .map_while(Result::ok)
        .map(|entry| entry.file_name().to_bytes().to_vec());
    let names = names.filter(|name| name.iter().any(u8::is_ascii_alphabetic));
    let names: Vec<_> = names.take(PROBE_SAMPLE_SIZE).collect();
    all_resolve_in_other_case(&names, |name| exists(name).unwrap_or(false))
}

/// Returns whether each of a folder's `names` also resolves with its case changed, although that spelling is not
/// listed. Returns `None` if `names` is empty.
pub fn all_resolve_in_other_case(names: &[Vec<u8>], exists: impl Fn(&[u8]) -> bool) -> Option<bool> {
    let resolves_in_other_case = |name: &Vec<u8>| {
        let other = match name.to_ascii_lowercase() {
            lowercase if lowercase == *name => name.to_ascii_uppercase(),
            lowercase => lowercase,
        };
        !names.contains(&other) && exists(&other)
    };
    (!names.is_empty()).then(|| names.iter().all(resolves_in_other_case))
}

/// Returns whether `folder` (relative to the root) lists `name`, ignoring case.
fn is_listed(root: &Root, folder: &[u8], name: &[u8]) -> Result<bool, StorageError> {
    let folder = match root.open_folder(folder) {
        Ok(folder) => folder,
        Err(StorageError::NotFound) => return Ok(false),
        Err(error) => return Err(error),
    };
    let map_error = |errno| map_errno("reading the folder", errno);
    let name = fold_case(name);
    for entry in read_dir(&folder).map_err(map_error)? {
        if fold_case(entry.map_err(map_error)?.file_name().to_bytes()) == name {
            return Ok(true);
        }
    }
    Ok(false)
}
