//! Decides whether the file at a path is still the one that an attempt is about.
//!
//! A source is delivered, and later removed, only while the answer is yes. [`compare`] is the whole rule.

use argosy_model::path::VirtualPath;
use argosy_storage::Attributes;
use argosy_storage::identity::{Evidence, Found, Verdict, compare};
use argosy_vfs::{Endpoint, FileType, FileVersion, VfsError};
use parking_lot::Mutex;

use crate::copy::has_content;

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
    let mut found = Found::of(&attributes);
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
            // A file that nobody has read, such as a skipped one, is the same if it was there when the location changed.
            (Verdict::SameIfHashMatches, None) => {
                matches!(expected.evidence, Evidence::Relocated(time) if found.changed <= time)
            }
            (Verdict::Different, _) => false,
        };

        self.state.lock().confirmed = is_same.then_some(found);
        Ok(if is_same {
            Presence::Same
        } else {
            Presence::Different(found.version)
        })
    }
}
