//! The records of a ZIP that is written from its first byte to its last without going back. Pure.
//!
//! A file's bytes stand in blocks of DEFLATE that are not compressed: they cost nothing to make, and, other than bytes
//! that are merely stored, they say themselves where they end, so that who unpacks while it still comes can do so. Sums
//! and sizes follow a file's bytes. A file of about 4 GiB or more, and an archive of as much, are written as ZIP64.
//! What goes in is left to `plan`.

use argosy_model::clock::UnixMillis;
use bytes::Bytes;
use jiff::tz::TimeZone;

/// The most bytes of one block.
const BLOCK_BYTES_MAX: usize = 0xFFFF;
/// Files of so many bytes have long sizes. Below, there is room for what blocks add.
const WIDE_BYTES_MIN: u64 = 0xF000_0000;
/// Stands where a number is too long; then it is in the extra field.
const LONG: u32 = u32::MAX;

/// Names are UTF-8.
const FLAG_UTF8: u16 = 1 << 11;
/// Sum and sizes follow the bytes.
const FLAG_FOLLOWS: u16 = 1 << 3;
const PLAIN: u16 = 20;
const WIDE: u16 = 45;
/// Made on Unix, by one who knows ZIP64.
const MADE_BY: u16 = 3 << 8 | WIDE;
/// Permissions that what is unpacked gets, whatever they are here, with the kind of it: file, folder.
const FILE_MODE: u32 = 0o100_644 << 16;
const FOLDER_MODE: u32 = 0o040_755 << 16 | 0x10;

/// An archive as it is written.
#[derive(Default)]
pub(super) struct Archive {
    /// What was written and not taken yet.
    out: Vec<u8>,
    /// Bytes that were taken.
    taken: u64,
    /// What stands at its end and names everything in it.
    directory: Vec<u8>,
    entries: u64,
}

/// A file whose bytes are being written.
pub(super) struct Part {
    entry: Entry,
    sum: crc32fast::Hasher,
    /// Bytes that are still to come.
    left: u64,
}

/// What the directory says of one.
struct Entry {
    /// With `/` at the end of a folder's.
    name: String,
    modified: UnixMillis,
    at: u64,
    size: u64,
    packed: u64,
    sum: u32,
}

impl Entry {
    fn is_wide(&self) -> bool {
        self.size >= WIDE_BYTES_MIN
    }

    /// What both records of it begin with: version, flags, method, time.
    fn head(&self, out: &mut Vec<u8>) {
        let (flags, method) = match self.size {
            0 => (FLAG_UTF8, 0),
            _ => (FLAG_UTF8 | FLAG_FOLLOWS, 8),
        };
        let (time, date) = dos(self.modified);
        // Where it begins stands in the directory alone, but readers compare the two.
        let version = if self.is_wide() || capped(self.at) == LONG {
            WIDE
        } else {
            PLAIN
        };
        for number in [version, flags, method, time, date] {
            out.extend(number.to_le_bytes());
        }
    }

    /// The time in seconds since 1970, where the field has room for it: that of the old form is of no time zone.
    fn exact_time(&self) -> Vec<u8> {
        let Ok(seconds) = i32::try_from(self.modified.0.div_euclid(1000)) else {
            return Vec::new();
        };
        [&b"UT\x05\x00\x01"[..], &seconds.to_le_bytes()].concat()
    }

    /// Name and extra field, after their lengths; `between` stands after those in the directory.
    fn tail(&self, extra: &[u8], between: &[u8], out: &mut Vec<u8>) {
        out.extend(short(self.name.len() as u64).to_le_bytes());
        out.extend(short(extra.len() as u64).to_le_bytes());
        out.extend(between);
        out.extend(self.name.as_bytes());
        out.extend(extra);
    }

    /// Before its bytes.
    fn before(&self, out: &mut Vec<u8>) {
        out.extend(b"PK\x03\x04");
        self.head(out);
        let mut extra = self.exact_time();
        let sizes = if self.is_wide() {
            extra.extend(long_field(&[0, 0]));
            LONG
        } else {
            0
        };
        out.extend(0_u32.to_le_bytes());
        out.extend([sizes.to_le_bytes(); 2].as_flattened());
        self.tail(&extra, b"", out);
    }

    /// After its bytes.
    fn after(&self, out: &mut Vec<u8>) {
        out.extend(b"PK\x07\x08");
        out.extend(self.sum.to_le_bytes());
        for size in [self.packed, self.size] {
            if self.is_wide() {
                out.extend(size.to_le_bytes());
            } else {
                out.extend(capped(size).to_le_bytes());
            }
        }
    }

    /// In the directory.
    fn listed(&self, out: &mut Vec<u8>) {
        out.extend(b"PK\x01\x02");
        out.extend(MADE_BY.to_le_bytes());
        self.head(out);
        out.extend(self.sum.to_le_bytes());
        let mut long = Vec::new();
        for size in [self.packed, self.size] {
            let shown = if self.is_wide() { LONG } else { capped(size) };
            out.extend(shown.to_le_bytes());
        }
        if self.is_wide() {
            long.extend([self.size, self.packed]);
        }
        let at = capped(self.at);
        if at == LONG {
            long.push(self.at);
        }
        let mut extra = self.exact_time();
        if !long.is_empty() {
            extra.extend(long_field(&long));
        }
        let mode = if self.name.ends_with('/') {
            FOLDER_MODE
        } else {
            FILE_MODE
        };
        // No comment, the first disk, no word on what the bytes are.
        let mut between = vec![0; 6];
        between.extend(mode.to_le_bytes());
        between.extend(at.to_le_bytes());
        self.tail(&extra, &between, out);
    }
}

impl Archive {
    /// How many bytes wait to be taken.
    pub(super) fn waiting(&self) -> usize {
        self.out.len()
    }

    /// Takes what was written since.
    pub(super) fn take(&mut self) -> Bytes {
        self.taken += self.out.len() as u64;
        Bytes::from(std::mem::take(&mut self.out))
    }

    fn entry(&self, name: &str, modified: UnixMillis, size: u64) -> Entry {
        Entry {
            name: name.to_owned(),
            modified,
            at: self.taken + self.out.len() as u64,
            size,
            packed: 0,
            sum: 0,
        }
    }

    fn list(&mut self, entry: &Entry) {
        entry.listed(&mut self.directory);
        self.entries += 1;
    }

    /// A folder.
    pub(super) fn folder(&mut self, name: &str, modified: UnixMillis) {
        let entry = self.entry(&format!("{name}/"), modified, 0);
        entry.before(&mut self.out);
        self.list(&entry);
    }

    /// A file of exactly `size` bytes, which follow by [`bytes`](Self::bytes).
    pub(super) fn file(&mut self, name: &str, modified: UnixMillis, size: u64) -> Part {
        let entry = self.entry(name, modified, size);
        entry.before(&mut self.out);
        Part {
            entry,
            sum: crc32fast::Hasher::new(),
            left: size,
        }
    }

    /// Bytes of a file. What is more than was said is left out.
    pub(super) fn bytes(&mut self, part: &mut Part, bytes: &[u8]) {
        let most = usize::try_from(part.left).unwrap_or(usize::MAX);
        for block in bytes[..bytes.len().min(most)].chunks(BLOCK_BYTES_MAX) {
            part.left -= block.len() as u64;
            part.sum.update(block);
            let length = short(block.len() as u64);
            self.out.push(u8::from(part.left == 0));
            self.out.extend(length.to_le_bytes());
            self.out.extend((!length).to_le_bytes());
            self.out.extend(block);
            part.entry.packed += block.len() as u64 + 5;
        }
    }

    /// The end of a file; `false`: bytes are missing, and the archive can never be whole.
    #[must_use]
    pub(super) fn end(&mut self, part: Part) -> bool {
        let Part { mut entry, sum, left } = part;
        entry.sum = sum.finalize();
        if entry.size > 0 {
            entry.after(&mut self.out);
        }
        self.list(&entry);
        left == 0
    }

    /// The directory and the end. Before it, what came is no archive to anybody.
    pub(super) fn finish(&mut self) {
        let at = self.taken + self.out.len() as u64;
        let size = self.directory.len() as u64;
        let entries = self.entries;
        self.out.append(&mut self.directory);
        if entries >= u64::from(u16::MAX) || capped(at) == LONG || capped(size) == LONG {
            let end = at + size;
            self.out.extend(b"PK\x06\x06");
            self.out.extend(44_u64.to_le_bytes());
            self.out
                .extend([MADE_BY.to_le_bytes(), WIDE.to_le_bytes()].as_flattened());
            self.out.extend([0; 8]);
            self.out
                .extend([entries, entries, size, at].map(u64::to_le_bytes).as_flattened());
            self.out.extend(b"PK\x06\x07\0\0\0\0");
            self.out.extend(end.to_le_bytes());
            self.out.extend(1_u32.to_le_bytes());
        }
        self.out.extend(b"PK\x05\x06\0\0\0\0");
        self.out.extend([short(entries).to_le_bytes(); 2].as_flattened());
        self.out.extend(capped(size).to_le_bytes());
        self.out.extend(capped(at).to_le_bytes());
        self.out.extend([0; 2]);
    }
}

fn long_field(numbers: &[u64]) -> Vec<u8> {
    let mut field = vec![1, 0];
    field.extend(short(numbers.len() as u64 * 8).to_le_bytes());
    field.extend(numbers.iter().flat_map(|number| number.to_le_bytes()));
    field
}

fn short(number: u64) -> u16 {
    u16::try_from(number).unwrap_or(u16::MAX)
}

fn capped(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(LONG)
}

/// Time and date as DOS has them, in UTC: two seconds exact, from 1980 to 2107.
fn dos(time: UnixMillis) -> (u16, u16) {
    const FIRST: (u16, u16) = (0, 1 << 5 | 1);
    const LAST: (u16, u16) = (23 << 11 | 59 << 5 | 29, 127 << 9 | 12 << 5 | 31);
    let Ok(stamp) = jiff::Timestamp::from_millisecond(time.0) else {
        return if time.0 < 0 { FIRST } else { LAST };
    };
    let at = stamp.to_zoned_datetime(TimeZone::UTC).datetime();
    match at.year() {
        ..1980 => FIRST,
        2108.. => LAST,
        year => {
            let bits = |number: i8| u16::from(number.unsigned_abs());
            let date = (year.unsigned_abs() - 1980) << 9 | bits(at.month()) << 5 | bits(at.day());
            (
                bits(at.hour()) << 11 | bits(at.minute()) << 5 | (bits(at.second()) / 2),
                date,
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_kept_within_what_dos_knows() {
        for (text, expected) in [
            ("1969-12-31T23:59:59Z", (0, 0x0021)),
            ("1980-01-01T00:00:00Z", (0, 0x0021)),
            (
                "2026-12-17T18:30:59Z",
                (18 << 11 | 30 << 5 | 29, 46 << 9 | 12 << 5 | 17),
            ),
            ("2107-12-31T23:59:58Z", (0xBF7D, 0xFF9F)),
            ("2200-01-01T00:00:00Z", (0xBF7D, 0xFF9F)),
        ] {
            assert_eq!(UnixMillis::from_rfc3339(text).map(dos).ok(), Some(expected), "{text}");
        }
        assert_eq!(
            (dos(UnixMillis(i64::MIN)), dos(UnixMillis(i64::MAX))),
            ((0, 0x21), (0xBF7D, 0xFF9F))
        );
    }

    #[test]
    fn an_archive_is_these_bytes() {
        let mut archive = Archive::default();
        archive.folder("d", UnixMillis(1_000));
        let mut part = archive.file("d/f", UnixMillis(1_000), 3);
        archive.bytes(&mut part, b"fo");
        archive.bytes(&mut part, b"o!");
        assert!(archive.end(part));
        archive.finish();
        let first = b"PK\x03\x04\x14\0\0\x08\0\0\0\0\x21\0\0\0\0\0\0\0\0\0\0\0\0\0\x02\0\x09\0d/UT\x05\0\x01\x01\0\0\0";
        let second =
            b"PK\x03\x04\x14\0\x08\x08\x08\0\0\0\x21\0\0\0\0\0\0\0\0\0\0\0\0\0\x03\0\x09\0d/fUT\x05\0\x01\x01\0\0\0";
        // The sum of `foo` by another hand: `crc32 <(printf foo)` says 8c736521.
        let content = b"\0\x02\0\xfd\xfffo\x01\x01\0\xfe\xffoPK\x07\x08\x21\x65\x73\x8c\x0d\0\0\0\x03\0\0\0";
        let out = archive.take();
        let start = [&first[..], second, content].concat();
        assert_eq!(out[..start.len()], start);
        let end = &out[out.len() - 22..];
        let directory = u32::try_from(start.len()).unwrap_or_default().to_le_bytes();
        assert_eq!(
            (&end[..12], &end[16..20]),
            (&b"PK\x05\x06\0\0\0\0\x02\0\x02\0"[..], &directory[..])
        );
    }

    /// Numbers of records: what it is, where it stands, how many bytes it has.
    #[track_caller]
    fn check(bytes: &[u8], numbers: &[(&str, usize, usize, u64)]) {
        for (what, at, length, expected) in numbers {
            let number = bytes[*at..at + length].iter().rev();
            let number = number.fold(0_u64, |sum, byte| sum << 8 | u64::from(*byte));
            assert_eq!(number, *expected, "{what}, at {at}");
        }
    }

    #[test]
    fn a_file_of_more_than_4_gib_and_what_stands_behind_it_have_long_numbers() {
        const SIZE: u64 = 5 << 30;
        let packed = SIZE + SIZE.div_ceil(BLOCK_BYTES_MAX as u64) * 5;
        let mut archive = Archive::default();
        let mut part = archive.file("a", UnixMillis(1_000), SIZE);
        let before = [
            ("version", 4, 2, 45),
            ("both sizes", 18, 8, u64::MAX),
            ("bytes of extra fields", 28, 2, 29),
            ("the field of long sizes", 40, 4, 0x0010_0001),
        ];
        check(&archive.take(), &before);
        // Its bytes count as written and taken.
        (part.left, part.entry.packed) = (0, packed);
        archive.taken += packed;
        assert!(archive.end(part));
        let behind = archive.taken + 24;
        let mut part = archive.file("b", UnixMillis(1_000), 3);
        archive.bytes(&mut part, b"foo");
        assert!(archive.end(part));
        let after = [
            ("what follows the bytes", 0, 4, 0x0807_4b50),
            ("packed", 8, 8, packed),
            ("size", 16, 8, SIZE),
            ("the next", 24, 4, 0x0403_4b50),
            ("its version", 28, 2, 45),
        ];
        check(&archive.take(), &after);
        let directory = archive.taken;
        archive.finish();
        let end = [
            ("the first in the directory", 0, 4, 0x0201_4b50),
            ("its version", 6, 2, 45),
            ("its short sizes", 20, 8, u64::MAX),
            ("its place", 42, 4, 0),
            ("its field of long numbers", 56, 4, 0x0010_0001),
            ("its size", 60, 8, SIZE),
            ("its packed size", 68, 8, packed),
            ("the second in the directory", 76, 4, 0x0201_4b50),
            ("its version", 82, 2, 45),
            ("its size", 100, 4, 3),
            ("its short place", 118, 4, u64::from(LONG)),
            ("its field of long numbers", 132, 4, 0x0008_0001),
            ("its place", 136, 8, behind),
            ("the long end", 144, 4, 0x0606_4b50),
            ("its entries", 176, 8, 2),
            ("bytes of the directory", 184, 8, 144),
            ("place of the directory", 192, 8, directory),
            ("what leads to the long end", 200, 4, 0x0706_4b50),
            ("place of the long end", 208, 8, directory + 144),
            ("the end", 220, 4, 0x0605_4b50),
            ("short place of the directory", 236, 4, u64::from(LONG)),
        ];
        check(&archive.take(), &end);
    }

    #[test]
    fn more_entries_than_the_end_can_count_are_counted_before_it() {
        for (entries, is_long) in [(65_534, false), (65_535, true), (70_000, true)] {
            let mut archive = Archive::default();
            for entry in 0..entries {
                archive.folder(&entry.to_string(), UnixMillis(0));
            }
            archive.finish();
            let out = archive.take();
            let end = &out[out.len() - 98..];
            check(
                end,
                &[("the end", 76, 4, 0x0605_4b50), ("entries", 86, 2, entries.min(65_535))],
            );
            assert_eq!(end[56..].starts_with(b"PK\x06\x07"), is_long, "{entries}");
            if is_long {
                check(end, &[("the long end", 0, 4, 0x0606_4b50), ("entries", 32, 8, entries)]);
            }
        }
    }

    #[test]
    fn a_file_that_ends_early_is_told() {
        let mut archive = Archive::default();
        let mut part = archive.file("f", UnixMillis(0), 3);
        archive.bytes(&mut part, b"fo");
        assert!(!archive.end(part));
    }
}
