//! Converts folder entries and file attributes to and from their SFTP representation.

use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_vfs::{AttributeChange, Attributes, Entry, FileType, Listing, VfsError, long_line};
use bytes::Bytes;

use super::limits::{ENTRIES_PER_REPLY, MAX_READDIR_BYTES};
use super::wire::{NameEntry, WireAttributes};

/// An open folder that yields its entries in batches small enough for every client.
pub struct FolderReader {
    listing: Listing,
    account: Name,
    /// Entries that were read but did not fit into the previous reply.
    pending: Vec<NameEntry>,
}

impl FolderReader {
    /// Creates a reader for `listing`. As in OpenSSH, it includes `.` and `..`. Both get the folder's own `attributes`,
    /// because the account may have no access to the parent.
    pub fn new(listing: Listing, attributes: &Attributes, account: &Name, now: UnixMillis) -> Self {
        let dots = [".", ".."].map(|name| Entry {
            name: name.into(),
            attributes: attributes.clone(),
        });
        Self {
            listing,
            account: account.clone(),
            pending: dots.iter().map(|entry| name_entry(entry, account, now)).collect(),
        }
    }

    /// Returns the entries for the next reply, or an empty list at the end of the folder.
    pub async fn next_batch(&mut self, now: UnixMillis) -> Result<Vec<NameEntry>, VfsError> {
        let missing = ENTRIES_PER_REPLY.saturating_sub(self.pending.len());
        let entries = self.listing.next(missing).await?;
        self.pending
            .extend(entries.iter().map(|entry| name_entry(entry, &self.account, now)));
        let rest = self.pending.split_off(count_fitting(&self.pending));
        Ok(std::mem::replace(&mut self.pending, rest))
    }
}

/// Returns how many leading entries fit into one reply. The first always counts, because an empty reply would end the
/// listing.
fn count_fitting(names: &[NameEntry]) -> usize {
    let mut bytes = 0;
    let fits = |name: &&NameEntry| {
        let is_first = bytes == 0;
        bytes += name.wire_bytes();
        is_first || bytes <= MAX_READDIR_BYTES
    };
    names.iter().take_while(fits).count()
}

/// Returns the file type bits of a mode, as in stat(2).
fn type_bits(file_type: FileType) -> u32 {
    match file_type {
        FileType::File | FileType::Partial => 0o100_000,
        FileType::Folder => 0o040_000,
        FileType::Link => 0o120_000,
        FileType::Other => 0o010_000,
    }
}

/// Converts a timestamp to the 32-bit Unix seconds of SFTP version 3, clamping values that are out of range.
fn to_wire_seconds(time: UnixMillis) -> u32 {
    u32::try_from(time.0.div_euclid(1000).max(0)).unwrap_or(u32::MAX)
}

/// Converts VFS attributes to SFTP attributes.
pub fn to_wire(attributes: &Attributes) -> WireAttributes {
    WireAttributes {
        size: Some(attributes.size),
        owner: Some((attributes.uid, attributes.gid)),
        permissions: Some(type_bits(attributes.file_type) | attributes.mode & 0o7777),
        times: Some((
            to_wire_seconds(attributes.accessed),
            to_wire_seconds(attributes.modified),
        )),
    }
}

/// Converts the attributes sent by a client to a VFS attribute change.
pub fn to_change(attributes: &WireAttributes) -> AttributeChange {
    let millis = |seconds: u32| UnixMillis(i64::from(seconds) * 1000);
    AttributeChange {
        size: attributes.size,
        mode: attributes.permissions.map(|bits| bits & 0o7777),
        owner: attributes.owner,
        times: attributes
            .times
            .map(|(accessed, modified)| (millis(accessed), millis(modified))),
    }
}

/// Converts a folder entry to an entry of a NAME reply, including its `ls -l` line.
pub fn name_entry(entry: &Entry, account: &Name, now: UnixMillis) -> NameEntry {
    NameEntry {
        name: entry.name.clone(),
        long_name: long_line(entry, account, None, now).into(),
        attributes: to_wire(&entry.attributes),
    }
}

/// Returns an entry without attributes, as used in replies to REALPATH and READLINK.
pub fn bare_name(name: Bytes) -> NameEntry {
    NameEntry {
        long_name: name.clone(),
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
                changed: UnixMillis::from_rfc3339("2026-11-23T10:05:00Z").unwrap(),
                links: 1,
                version_tag: 0,
            },
        }
    }

    #[test]
    fn reply_fits_minimum_packet_size() {
        for (length, expected) in [(1, ENTRIES_PER_REPLY), (60, ENTRIES_PER_REPLY), (255, 53)] {
            let mut entry = entry(b"", FileType::File, 0o644);
            entry.name = vec![b'n'; length].into();
            let account = Name::parse("alice").unwrap();
            let names = vec![name_entry(&entry, &account, UnixMillis(0)); ENTRIES_PER_REPLY];
            let count = count_fitting(&names);
            assert_eq!(count, expected, "names of {length} bytes");
            let reply = wire::names(1, &names[..count]);
            assert_eq!(reply.len(), 13 + count * names[0].wire_bytes());
            assert!(reply.len() <= 34_000, "{} bytes", reply.len());
        }
        assert_eq!(count_fitting(&[]), 0);
    }

    #[test]
    fn attributes_include_type_and_clamp_times() {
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
