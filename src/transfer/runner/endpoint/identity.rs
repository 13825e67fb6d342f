//! Decides whether the file at a path is still the one that an attempt is about.
//!
//! A source is delivered, and later removed, only while the answer is yes. [`compare`] is the whole rule.

use argosy_model::catalog::StorageCapabilities;
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_storage::Attributes;
use argosy_vfs::{Endpoint, FileType, FileVersion, VfsError};
use parking_lot::Mutex;

use crate::copy::has_content;

/// How long after an upload a client may set a later time, in milliseconds.
const SET_TIME_MILLIS: i64 = 60_000;

/// What is known about the expected file besides its version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Evidence {
    /// It was listed, and nothing is recorded yet.
    Listed {
        /// Whether it has arrived through Argosy, so that its client may still set its time.
        is_announced: bool,
    },
    /// It was listed by a server whose lookups report other times, and nothing is recorded yet.
    ListedCoarsely,
    /// It is recorded, but its hash is unknown.
    Unread,
    /// A read has just ended, during which the file may have been written.
    JustRead {
        /// Whether it has arrived through Argosy.
        is_announced: bool,
    },
    /// This attempt has read it, or it may have been set aside. On some servers a rename changes the time.
    Read,
    /// An earlier attempt has read it, and it has kept its name. The same content may have been sent again since.
    ReadEarlier,
}

/// The file that a lookup has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Found {
    /// Its version.
    pub version: FileVersion,
    /// Its change time. A write sets both times, so it differs from the modification time only if that was set.
    pub changed: UnixMillis,
    /// The version from which the migration of an encrypted storage has made it.
    pub predecessor: Option<FileVersion>,
}

/// The result of [`compare`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It is the expected file.
    Same,
    /// It is the expected file if it has the hash that was read.
    SameIfHashMatches,
    /// It is another file.
    Different,
}

/// Returns whether `found` is the file with the version `expected`.
pub fn compare(expected: FileVersion, evidence: Evidence, found: Found, storage: StorageCapabilities) -> Verdict {
    if found.version == expected || found.predecessor == Some(expected) {
        return Verdict::Same;
    }

    let has_size = found.version.size == expected.size;
    // A migration also replaces a file whose time was set after it had been read.
    let has_identity = found.version.identity == expected.identity || found.predecessor.is_some();
    let differs_only_in_time = has_size && has_identity;

    let is_time_set = found.version.modified != found.changed;
    let is_time_explained = match evidence {
        Evidence::ListedCoarsely if has_size || !storage.exact_sizes => return Verdict::Same,
        Evidence::ListedCoarsely | Evidence::Unread => false,
        Evidence::Listed { is_announced } | Evidence::JustRead { is_announced } => is_announced || is_time_set,
        Evidence::Read => true,
        // A client sets an earlier time, or does so at once. Otherwise the file has been written again.
        Evidence::ReadEarlier => {
            let is_set_at_once = is_time_set && found.changed.0 - expected.modified.0 < SET_TIME_MILLIS;
            found.version.modified <= expected.modified || is_set_at_once
        }
    };

    if !differs_only_in_time || !is_time_explained {
        Verdict::Different
    } else if matches!(evidence, Evidence::Listed { .. }) {
        Verdict::Same
    } else if storage.repeatable_reads {
        Verdict::SameIfHashMatches
    } else {
        Verdict::Different
    }
}

/// Returns the attributes of a file, or `None` if the storage has stated that no regular file is there.
pub async fn file_attributes(endpoint: &Endpoint, path: &VirtualPath) -> Result<Option<Attributes>, VfsError> {
    match endpoint.caller().attributes(path).await {
        Ok(found) => Ok(Some(found).filter(|found| found.file_type == FileType::File)),
        Err(VfsError::NotFound | VfsError::NotFolder) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Finds out what [`compare`] needs to know about the file at `path`. Returns `None` if there is none.
pub async fn find(endpoint: &Endpoint, path: &VirtualPath, expected: FileVersion) -> Result<Option<Found>, VfsError> {
    let Some(attributes) = file_attributes(endpoint, path).await? else {
        return Ok(None);
    };
    let mut found = Found {
        version: FileVersion::of(&attributes),
        changed: attributes.changed,
        predecessor: None,
    };
    // A migration keeps the size, and rewrites no remote storage.
    if found.version != expected && found.version.size == expected.size && !endpoint.is_remote() {
        match Box::pin(endpoint.caller().examine(path)).await {
            Ok(file) => found.predecessor = file.predecessor.as_ref().map(FileVersion::of),
            Err(VfsError::NotFound | VfsError::Undecryptable(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Some(found))
}

/// What is at the path of an expected file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    Same,
    Different(FileVersion),
    Missing,
}

/// The file that an attempt is about.
#[derive(Debug, Clone)]
pub struct Expected {
    /// Its version.
    pub version: FileVersion,
    /// Its SHA-256 in hexadecimal, once it has been read.
    pub sha256: Option<String>,
    /// What else is known about it.
    pub evidence: Evidence,
}

/// Collects what one attempt learns about its file, and applies [`compare`] to lookups.
#[derive(Default)]
pub(super) struct Identity {
    is_announced: bool,
    state: Mutex<IdentityState>,
}

#[derive(Default)]
struct IdentityState {
    expected: Option<Expected>,
    /// The last lookup, if that was the expected file. It need not be hashed again.
    confirmed: Option<Found>,
    /// Whether only the expected hash makes a read the expected file.
    is_pinned: bool,
}

impl Identity {
    pub(super) fn new(expected: Expected, is_announced: bool) -> Self {
        let state = IdentityState {
            expected: Some(expected),
            confirmed: None,
            is_pinned: false,
        };
        Self {
            is_announced,
            state: Mutex::new(state),
        }
    }

    pub(super) fn sha256(&self) -> Option<String> {
        self.state.lock().expected.as_ref()?.sha256.clone()
    }

    /// Returns the last lookup, if that was the expected file.
    pub(super) fn confirmed(&self) -> Option<Found> {
        self.state.lock().confirmed
    }

    /// Returns the expected version if the file at `path` is the expected one, and otherwise its own.
    pub(super) async fn version(
        &self,
        endpoint: &Endpoint,
        path: &VirtualPath,
    ) -> Result<Option<FileVersion>, VfsError> {
        let Some(expected) = self.state.lock().expected.clone() else {
            return endpoint.version(path).await;
        };
        let presence = self.look_up(endpoint, path, &expected, self.confirmed()).await?;
        Ok(match presence {
            Presence::Same => Some(expected.version),
            Presence::Different(version) => Some(version),
            Presence::Missing => None,
        })
    }

    /// Checks a read of `version` that has just ended with this hash. Unless the file is different, the hash is noted.
    pub(super) async fn check_read(
        &self,
        endpoint: &Endpoint,
        path: &VirtualPath,
        version: FileVersion,
        sha256: String,
    ) -> Result<Presence, VfsError> {
        // The content that the file is known to have is right whatever time it has now.
        if self.sha256().as_ref() == Some(&sha256) {
            return Ok(Presence::Same);
        }
        if self.state.lock().is_pinned {
            return Ok(Presence::Different(version));
        }
        let read = Expected {
            version,
            sha256: Some(sha256.clone()),
            evidence: Evidence::JustRead {
                is_announced: self.is_announced,
            },
        };
        let presence = self.look_up(endpoint, path, &read, None).await?;
        if !matches!(presence, Presence::Different(_)) {
            self.note_read(version, sha256);
        }
        Ok(presence)
    }

    /// Makes a read with any other hash count as another file, whatever its version.
    pub(super) fn pin(&self, sha256: String) {
        let mut state = self.state.lock();
        state.is_pinned = true;
        if let Some(expected) = &mut state.expected {
            expected.sha256 = Some(sha256);
        }
    }

    /// Notes the hash of `version`, unless one is known.
    pub(super) fn note_read(&self, version: FileVersion, sha256: String) {
        let expected = &mut self.state.lock().expected;
        if expected.as_ref().is_none_or(|expected| expected.sha256.is_none()) {
            *expected = Some(Expected {
                version,
                sha256: Some(sha256),
                evidence: Evidence::Read,
            });
        }
    }

    async fn look_up(
        &self,
        endpoint: &Endpoint,
        path: &VirtualPath,
        expected: &Expected,
        confirmed: Option<Found>,
    ) -> Result<Presence, VfsError> {
        let Some(found) = find(endpoint, path, expected.version).await? else {
            return Ok(Presence::Missing);
        };

        let storage = endpoint.capabilities();
        let verdict = compare(expected.version, expected.evidence, found, storage);
        let is_same = match (verdict, &expected.sha256) {
            (Verdict::Same, _) => true,
            (Verdict::SameIfHashMatches, _) if confirmed == Some(found) => true,
            (Verdict::SameIfHashMatches, Some(sha256)) => {
                let size = if storage.exact_sizes {
                    found.version.size
                } else {
                    u64::MAX
                };
                has_content(endpoint.read(path, 0).await?, size, sha256).await?
            }
            (Verdict::SameIfHashMatches, None) | (Verdict::Different, _) => false,
        };

        self.state.lock().confirmed = is_same.then_some(found);
        Ok(if is_same {
            Presence::Same
        } else {
            Presence::Different(found.version)
        })
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::Storage;

    use super::Verdict::{Different as NO, Same as YES, SameIfHashMatches as HASH};
    use super::*;

    #[test]
    fn file_is_the_same_only_if_every_difference_is_explained() {
        let file = |size, identity, modified: i64, changed: i64| Found {
            version: FileVersion {
                size,
                modified: UnixMillis(1000 * modified),
                identity,
            },
            changed: UnixMillis(1000 * changed),
            predecessor: None,
        };
        let expected = file(5, 1, 100, 100);
        let migrated = |from: Found| Found {
            predecessor: Some(from.version),
            ..file(5, 2, 50, 900)
        };
        let plain = Storage::default().capabilities();
        let read_once = StorageCapabilities {
            repeatable_reads: false,
            ..plain
        };
        let no_sizes = StorageCapabilities {
            exact_sizes: false,
            ..plain
        };
        let columns = [
            Evidence::Listed { is_announced: false },
            Evidence::Listed { is_announced: true },
            Evidence::ListedCoarsely,
            Evidence::Unread,
            Evidence::JustRead { is_announced: false },
            Evidence::JustRead { is_announced: true },
            Evidence::Read,
            Evidence::ReadEarlier,
        ];
        #[rustfmt::skip]
        let rows = [
            ("unchanged",      expected,                      plain,     [YES; 8]),
            ("renamed",        file(5, 1, 100, 900),          plain,     [YES; 8]),
            ("migrated",       migrated(expected),            plain,     [YES; 8]),
            ("grown",          file(6, 1, 100, 100),          plain,     [NO; 8]),
            ("no sizes",       file(6, 1, 100, 100),          no_sizes,  [NO,  NO,  YES, NO, NO,   NO,   NO,   NO]),
            ("replaced",       file(5, 2, 100, 100),          plain,     [NO,  NO,  YES, NO, NO,   NO,   NO,   NO]),
            ("rewritten",      file(5, 1, 101, 101),          plain,     [NO,  YES, YES, NO, NO,   HASH, HASH, NO]),
            ("earlier time",   file(5, 1, 50, 900),           plain,     [YES, YES, YES, NO, HASH, HASH, HASH, HASH]),
            ("then migrated",  migrated(file(5, 1, 50, 101)), plain,     [YES, YES, YES, NO, HASH, HASH, HASH, HASH]),
            ("later, at once", file(5, 1, 500, 159),          plain,     [YES, YES, YES, NO, HASH, HASH, HASH, HASH]),
            ("later, late",    file(5, 1, 500, 160),          plain,     [YES, YES, YES, NO, HASH, HASH, HASH, NO]),
            ("read once",      file(5, 1, 50, 900),           read_once, [YES, YES, YES, NO, NO,   NO,   NO,   NO]),
        ];
        for (case, found, storage, verdicts) in rows {
            let actual = columns.map(|evidence| compare(expected.version, evidence, found, storage));
            assert_eq!(actual, verdicts, "{case}");
        }
    }
}
