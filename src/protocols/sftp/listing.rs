//! Entries of folders as SFTP shows them: attributes on the wire, and the line of `ls -l` for people.
//!
//! Reading folders is left to `vfs`.

use argosy_model::clock::UnixMillis;
use argosy_vfs::{AttributeChange, Attributes, Entry, FileType, Listing, VfsError, long_line};
use bytes::Bytes;

use super::limits::{ENTRIES_BYTES_MAX, ENTRIES_PER_REPLY};
use super::wire::{NameEntry, WireAttributes};

/// An open folder, told in replies that every client takes.
pub struct Folder {
    listing: Listing,
    /// What was read and did not fit into the last reply.
    left: Vec<NameEntry>,
}

impl Folder {
    /// One of which nothing was told yet.
    pub fn new(listing: Listing) -> Self {
        Self {
            listing,
            left: Vec::new(),
        }
    }

    /// The names of the next reply; none: the end.
    pub async fn next(&mut self, now: UnixMillis) -> Result<Vec<NameEntry>, VfsError> {
        let missing = ENTRIES_PER_REPLY.saturating_sub(self.left.len());
        let entries = self.listing.next(missing).await?;
        self.left.extend(entries.iter().map(|entry| name_entry(entry, now)));
        let rest = self.left.split_off(fitting(&self.left));
        Ok(std::mem::replace(&mut self.left, rest))
    }
}

/// How many of these, from the first on, one reply holds: one at least, or the listing would seem to end.
fn fitting(names: &[NameEntry]) -> usize {
    let mut bytes = 0;
    let fits = |name: &&NameEntry| {
        let is_first = bytes == 0;
        bytes += name.wire_bytes();
        is_first || bytes <= ENTRIES_BYTES_MAX
    };
    names.iter().take_while(fits).count()
}

/// Type bits of a mode, as in stat(2).
fn type_bits(file_type: FileType) -> u32 {
    match file_type {
        FileType::File => 0o100_000,
        FileType::Folder => 0o040_000,
        FileType::Link => 0o120_000,
        FileType::Other => 0o010_000,
    }
}

/// Seconds since 1970 as version 3 has them: 32 bits; what does not fit becomes the nearest that does.
fn seconds(at: UnixMillis) -> u32 {
    u32::try_from(at.0.div_euclid(1000).max(0)).unwrap_or(u32::MAX)
}

/// Attributes for the wire.
pub fn to_wire(attributes: &Attributes) -> WireAttributes {
    WireAttributes {
        size: Some(attributes.size),
        owner: Some((attributes.uid, attributes.gid)),
        permissions: Some(type_bits(attributes.file_type) | attributes.mode & 0o7777),
        times: Some((seconds(attributes.accessed), seconds(attributes.modified))),
    }
}

/// What a client wants changed.
pub fn to_change(sent: &WireAttributes) -> AttributeChange {
    let millis = |seconds: u32| UnixMillis(i64::from(seconds) * 1000);
    AttributeChange {
        size: sent.size,
        mode: sent.permissions.map(|bits| bits & 0o7777),
        owner: sent.owner,
        times: sent
            .times
            .map(|(accessed, modified)| (millis(accessed), millis(modified))),
    }
}

/// An entry of a folder, as NAME shows it.
pub fn name_entry(entry: &Entry, now: UnixMillis) -> NameEntry {
    NameEntry {
        name: entry.name.clone(),
        long: long_line(entry, None, now).into(),
        attributes: to_wire(&entry.attributes),
    }
}

/// A name alone: what REALPATH and READLINK answer.
pub fn bare_name(name: Bytes) -> NameEntry {
    NameEntry {
        long: name.clone(),
        name,
        attributes: WireAttributes::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sftp::wire;

    fn entry(name: &'static [u8], file_type: FileType, mode: u32) -> Entry {
        Entry {
            name: Bytes::from_static(name),
            attributes: Attributes {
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
            },
        }
    }

    #[test]
    fn a_reply_never_outgrows_what_the_least_client_takes() {
        for (length, expected) in [(1, ENTRIES_PER_REPLY), (60, ENTRIES_PER_REPLY), (255, 53)] {
            let mut entry = entry(b"", FileType::File, 0o644);
            entry.name = vec![b'n'; length].into();
            let names = vec![name_entry(&entry, UnixMillis(0)); ENTRIES_PER_REPLY];
            let count = fitting(&names);
            assert_eq!(count, expected, "names of {length} bytes");
            let reply = wire::names(1, &names[..count]);
            assert_eq!(reply.len(), 13 + count * names[0].wire_bytes());
            assert!(reply.len() <= 34_000, "{} bytes", reply.len());
        }
        assert_eq!(fitting(&[]), 0);
    }

    #[test]
    fn attributes_carry_type_and_times_that_do_not_fit_are_clamped() {
        let mut attributes = entry(b"a", FileType::Folder, 0o755).attributes;
        attributes.accessed = UnixMillis(-5);
        attributes.modified = UnixMillis(i64::MAX);
        let wire = to_wire(&attributes);
        assert_eq!(wire.permissions, Some(0o040_755));
        assert_eq!(wire.times, Some((0, u32::MAX)));
        let change = to_change(&WireAttributes {
            permissions: Some(0o100_644),
            ..WireAttributes::default()
        });
        assert_eq!(
            change,
            AttributeChange {
                mode: Some(0o644),
                ..AttributeChange::default()
            }
        );
    }
}
