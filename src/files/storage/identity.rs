//! Says whether two files are the same. [`compare`] is the whole rule.

use argosy_model::catalog::StorageCapabilities;
use argosy_model::clock::UnixMillis;

use crate::{Attributes, FileVersion};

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
    /// It may have been renamed, which in a bucket changes its time.
    Renamed,
    /// Nothing writes to it, so only its time can have been set.
    Immutable,
    /// It was recorded before this time, at which its storage got another location. A copy may have only its size.
    Relocated(UnixMillis),
    /// Only an event describes it: by its size, and by the time at which it got its name.
    Logged,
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

impl Found {
    /// Describes a file with these attributes that is no result of a migration.
    pub fn of(attributes: &Attributes) -> Self {
        Self {
            changed: attributes.changed,
            ..FileVersion::of(attributes).into()
        }
    }
}

impl From<FileVersion> for Found {
    fn from(version: FileVersion) -> Self {
        Self {
            version,
            changed: version.modified,
            predecessor: None,
        }
    }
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
        Evidence::Logged => {
            let written = found.version.modified.min(found.changed);
            let is_same = has_size && written.0 <= expected.modified.0 + SET_TIME_MILLIS;
            return if is_same { Verdict::Same } else { Verdict::Different };
        }
        Evidence::Relocated(_) if has_size => return Verdict::SameIfHashMatches,
        Evidence::ListedCoarsely | Evidence::Unread | Evidence::Relocated(_) => false,
        // In a bucket, the identity follows from the content.
        Evidence::Renamed => !storage.file_ids && expected.identity != 0,
        Evidence::Immutable => expected.identity != 0,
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
    } else if matches!(
        evidence,
        Evidence::Listed { .. } | Evidence::Renamed | Evidence::Immutable
    ) {
        Verdict::Same
    } else if storage.repeatable_reads {
        Verdict::SameIfHashMatches
    } else {
        Verdict::Different
    }
}

/// Returns whether [`compare`] is certain without a hash.
pub fn is_same(
    expected: FileVersion,
    evidence: Evidence,
    found: impl Into<Found>,
    storage: StorageCapabilities,
) -> bool {
    compare(expected, evidence, found.into(), storage) == Verdict::Same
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

        let bucket = StorageCapabilities {
            file_ids: false,
            ..plain
        };
        let columns = [Evidence::Renamed, Evidence::Immutable, Evidence::Logged];
        #[rustfmt::skip]
        let rows = [
            ("grown",          file(6, 1, 100, 100), bucket, [NO,  NO,  NO]),
            ("new time",       file(5, 1, 161, 161), plain,  [NO,  YES, NO]),
            ("copied",         file(5, 1, 161, 161), bucket, [YES, YES, NO]),
            ("replaced soon",  file(5, 2, 160, 160), bucket, [NO,  NO,  YES]),
            ("later time set", file(5, 1, 500, 101), plain,  [NO,  YES, YES]),
        ];
        for (case, found, storage, verdicts) in rows {
            let actual = columns.map(|evidence| compare(expected.version, evidence, found, storage));
            assert_eq!(actual, verdicts, "{case}");
        }
    }
}
