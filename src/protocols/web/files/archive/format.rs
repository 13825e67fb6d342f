//! A streaming ZIP encoder that never seeks and performs no I/O.
//!
//! File data is written as uncompressed DEFLATE blocks. They cost nothing to produce and, unlike the "stored" method,
//! mark their own end, so a client can extract the archive while it is still downloading. The CRC and sizes follow the
//! data in a data descriptor. Files and archives of about 4 GiB or more use ZIP64.

use argosy_model::clock::UnixMillis;
use bytes::Bytes;
use jiff::tz::TimeZone;

/// The maximum size of an uncompressed DEFLATE block.
const MAX_BLOCK_BYTES: usize = 0xFFFF;
/// Files of at least this size use ZIP64. The margin below 4 GiB allows for the block headers.
const ZIP64_THRESHOLD: u64 = 0xF000_0000;
/// Marks a 32-bit field whose actual value is in the ZIP64 extra field.
const ZIP64_MARKER: u32 = u32::MAX;

/// General purpose flag: names are UTF-8.
const FLAG_UTF8: u16 = 1 << 11;
/// General purpose flag: the CRC and sizes are in a data descriptor after the data.
const FLAG_DATA_DESCRIPTOR: u16 = 1 << 3;
const VERSION_DEFAULT: u16 = 20;
const VERSION_ZIP64: u16 = 45;
/// The "version made by" field: Unix, with ZIP64 support.
const CREATOR_VERSION: u16 = 3 << 8 | VERSION_ZIP64;
/// External attributes (file type and mode) of files and folders. They do not depend on the permissions in the storage.
const FILE_MODE: u32 = 0o100_644 << 16;
const FOLDER_MODE: u32 = 0o040_755 << 16 | 0x10;

/// Encodes a ZIP archive into a buffer that the caller drains with [`take`](Self::take).
#[derive(Default)]
pub(super) struct ZipEncoder {
    /// Output that has not been taken yet.
    out: Vec<u8>,
    /// The number of bytes taken so far.
    taken: u64,
    /// The central directory, which is appended at the end.
    central_directory: Vec<u8>,
    entries: u64,
}

/// The state of a file whose data is being written.
pub(super) struct FileState {
    entry: Entry,
    crc: crc32fast::Hasher,
    /// The number of bytes still expected.
    remaining: u64,
}

/// The metadata of one archive entry.
struct Entry {
    /// Ends with `/` for a folder.
    name: String,
    modified: UnixMillis,
    offset: u64,
    size: u64,
    compressed_size: u64,
    crc: u32,
}

impl Entry {
    fn is_zip64(&self) -> bool {
        self.size >= ZIP64_THRESHOLD
    }

    /// Writes the fields shared by the local and central headers: version, flags, method, time and date.
    fn write_shared_fields(&self, out: &mut Vec<u8>) {
        let (flags, method) = match self.size {
            0 => (FLAG_UTF8, 0),
            _ => (FLAG_UTF8 | FLAG_DATA_DESCRIPTOR, 8),
        };
        let (time, date) = dos_datetime(self.modified);
        // The offset appears only in the central directory, but some readers require the same version in both headers.
        let version = if self.is_zip64() || saturate_u32(self.offset) == ZIP64_MARKER {
            VERSION_ZIP64
        } else {
            VERSION_DEFAULT
        };
        for number in [version, flags, method, time, date] {
            out.extend(number.to_le_bytes());
        }
    }

    /// Returns the extended timestamp extra field (Unix time), because DOS timestamps have no time zone. Returns an
    /// empty vector if the time does not fit in 32 bits.
    fn timestamp_field(&self) -> Vec<u8> {
        let Ok(seconds) = i32::try_from(self.modified.0.div_euclid(1000)) else {
            return Vec::new();
        };
        [&b"UT\x05\x00\x01"[..], &seconds.to_le_bytes()].concat()
    }

    /// Writes the lengths of the name and the extra field, then `central_fields`, the name and the extra field.
    /// `central_fields` is empty in a local header.
    fn write_name_and_extra(&self, extra: &[u8], central_fields: &[u8], out: &mut Vec<u8>) {
        out.extend(saturate_u16(self.name.len() as u64).to_le_bytes());
        out.extend(saturate_u16(extra.len() as u64).to_le_bytes());
        out.extend(central_fields);
        out.extend(self.name.as_bytes());
        out.extend(extra);
    }

    /// Writes the local file header.
    fn write_local_header(&self, out: &mut Vec<u8>) {
        out.extend(b"PK\x03\x04");
        self.write_shared_fields(out);
        let mut extra = self.timestamp_field();
        let sizes = if self.is_zip64() {
            extra.extend(zip64_field(&[0, 0]));
            ZIP64_MARKER
        } else {
            0
        };
        out.extend(0_u32.to_le_bytes());
        out.extend([sizes.to_le_bytes(); 2].as_flattened());
        self.write_name_and_extra(&extra, b"", out);
    }

    /// Writes the data descriptor.
    fn write_data_descriptor(&self, out: &mut Vec<u8>) {
        out.extend(b"PK\x07\x08");
        out.extend(self.crc.to_le_bytes());
        for size in [self.compressed_size, self.size] {
            if self.is_zip64() {
                out.extend(size.to_le_bytes());
            } else {
                out.extend(saturate_u32(size).to_le_bytes());
            }
        }
    }

    /// Writes the central directory header.
    fn write_central_header(&self, out: &mut Vec<u8>) {
        out.extend(b"PK\x01\x02");
        out.extend(CREATOR_VERSION.to_le_bytes());
        self.write_shared_fields(out);
        out.extend(self.crc.to_le_bytes());
        let mut zip64_values = Vec::new();
        for size in [self.compressed_size, self.size] {
            let field = if self.is_zip64() {
                ZIP64_MARKER
            } else {
                saturate_u32(size)
            };
            out.extend(field.to_le_bytes());
        }
        if self.is_zip64() {
            zip64_values.extend([self.size, self.compressed_size]);
        }
        let offset = saturate_u32(self.offset);
        if offset == ZIP64_MARKER {
            zip64_values.push(self.offset);
        }
        let mut extra = self.timestamp_field();
        if !zip64_values.is_empty() {
            extra.extend(zip64_field(&zip64_values));
        }
        let mode = if self.name.ends_with('/') {
            FOLDER_MODE
        } else {
            FILE_MODE
        };
        // Comment length, disk number and internal attributes are all zero.
        let mut central_fields = vec![0; 6];
        central_fields.extend(mode.to_le_bytes());
        central_fields.extend(offset.to_le_bytes());
        self.write_name_and_extra(&extra, &central_fields, out);
    }
}

impl ZipEncoder {
    /// Returns the number of buffered bytes.
    pub(super) fn buffered_len(&self) -> usize {
        self.out.len()
    }

    /// Removes and returns the buffered bytes.
    pub(super) fn take(&mut self) -> Bytes {
        self.taken += self.out.len() as u64;
        Bytes::from(std::mem::take(&mut self.out))
    }

    fn new_entry(&self, name: &str, modified: UnixMillis, size: u64) -> Entry {
        Entry {
            name: name.to_owned(),
            modified,
            offset: self.taken + self.out.len() as u64,
            size,
            compressed_size: 0,
            crc: 0,
        }
    }

    fn add_to_directory(&mut self, entry: &Entry) {
        entry.write_central_header(&mut self.central_directory);
        self.entries += 1;
    }

    /// Adds a folder entry.
    pub(super) fn add_folder(&mut self, name: &str, modified: UnixMillis) {
        let entry = self.new_entry(&format!("{name}/"), modified, 0);
        entry.write_local_header(&mut self.out);
        self.add_to_directory(&entry);
    }

    /// Starts a file of exactly `size` bytes. Pass its data to [`write_data`](Self::write_data).
    pub(super) fn start_file(&mut self, name: &str, modified: UnixMillis, size: u64) -> FileState {
        let entry = self.new_entry(name, modified, size);
        entry.write_local_header(&mut self.out);
        FileState {
            entry,
            crc: crc32fast::Hasher::new(),
            remaining: size,
        }
    }

    /// Writes file data. Bytes beyond the declared size are ignored.
    pub(super) fn write_data(&mut self, file: &mut FileState, bytes: &[u8]) {
        let limit = usize::try_from(file.remaining).unwrap_or(usize::MAX);
        for block in bytes[..bytes.len().min(limit)].chunks(MAX_BLOCK_BYTES) {
            file.remaining -= block.len() as u64;
            file.crc.update(block);
            let length = saturate_u16(block.len() as u64);
            self.out.push(u8::from(file.remaining == 0));
            self.out.extend(length.to_le_bytes());
            self.out.extend((!length).to_le_bytes());
            self.out.extend(block);
            file.entry.compressed_size += block.len() as u64 + 5;
        }
    }

    /// Finishes a file. Returns `false` if it is shorter than its declared size, in which case the archive is invalid.
    #[must_use]
    pub(super) fn finish_file(&mut self, file: FileState) -> bool {
        let FileState {
            mut entry,
            crc,
            remaining,
        } = file;
        entry.crc = crc.finalize();
        if entry.size > 0 {
            entry.write_data_descriptor(&mut self.out);
        }
        self.add_to_directory(&entry);
        remaining == 0
    }

    /// Writes the central directory and the end records. The archive is not valid without them.
    pub(super) fn finish(&mut self) {
        let offset = self.taken + self.out.len() as u64;
        let size = self.central_directory.len() as u64;
        let entries = self.entries;
        self.out.append(&mut self.central_directory);
        if entries >= u64::from(u16::MAX) || saturate_u32(offset) == ZIP64_MARKER || saturate_u32(size) == ZIP64_MARKER
        {
            let end = offset + size;
            self.out.extend(b"PK\x06\x06");
            self.out.extend(44_u64.to_le_bytes());
            self.out
                .extend([CREATOR_VERSION.to_le_bytes(), VERSION_ZIP64.to_le_bytes()].as_flattened());
            self.out.extend([0; 8]);
            self.out
                .extend([entries, entries, size, offset].map(u64::to_le_bytes).as_flattened());
            self.out.extend(b"PK\x06\x07\0\0\0\0");
            self.out.extend(end.to_le_bytes());
            self.out.extend(1_u32.to_le_bytes());
        }
        self.out.extend(b"PK\x05\x06\0\0\0\0");
        self.out.extend([saturate_u16(entries).to_le_bytes(); 2].as_flattened());
        self.out.extend(saturate_u32(size).to_le_bytes());
        self.out.extend(saturate_u32(offset).to_le_bytes());
        self.out.extend([0; 2]);
    }
}

fn zip64_field(numbers: &[u64]) -> Vec<u8> {
    let mut field = vec![1, 0];
    field.extend(saturate_u16(numbers.len() as u64 * 8).to_le_bytes());
    field.extend(numbers.iter().flat_map(|number| number.to_le_bytes()));
    field
}

fn saturate_u16(number: u64) -> u16 {
    u16::try_from(number).unwrap_or(u16::MAX)
}

fn saturate_u32(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(ZIP64_MARKER)
}

/// Converts a timestamp to an MS-DOS time and date in UTC. The resolution is two seconds, and the value is clamped to
/// the years 1980 to 2107.
fn dos_datetime(time: UnixMillis) -> (u16, u16) {
    const FIRST: (u16, u16) = (0, 1 << 5 | 1);
    const LAST: (u16, u16) = (23 << 11 | 59 << 5 | 29, 127 << 9 | 12 << 5 | 31);
    let Ok(timestamp) = jiff::Timestamp::from_millisecond(time.0) else {
        return if time.0 < 0 { FIRST } else { LAST };
    };
    let datetime = timestamp.to_zoned_datetime(TimeZone::UTC).datetime();
    match datetime.year() {
        ..1980 => FIRST,
        2108.. => LAST,
        year => {
            let bits = |number: i8| u16::from(number.unsigned_abs());
            let date = (year.unsigned_abs() - 1980) << 9 | bits(datetime.month()) << 5 | bits(datetime.day());
            (
                bits(datetime.hour()) << 11 | bits(datetime.minute()) << 5 | (bits(datetime.second()) / 2),
                date,
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clamps_times_to_dos_range() {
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
            assert_eq!(
                UnixMillis::from_rfc3339(text).map(dos_datetime).ok(),
                Some(expected),
                "{text}"
            );
        }
        assert_eq!(
            (dos_datetime(UnixMillis(i64::MIN)), dos_datetime(UnixMillis(i64::MAX))),
            ((0, 0x21), (0xBF7D, 0xFF9F))
        );
    }

    #[test]
    fn encodes_expected_bytes() {
        let mut archive = ZipEncoder::default();
        archive.add_folder("d", UnixMillis(1_000));
        let mut file = archive.start_file("d/f", UnixMillis(1_000), 3);
        archive.write_data(&mut file, b"fo");
        archive.write_data(&mut file, b"o!");
        assert!(archive.finish_file(file));
        archive.finish();
        let first = b"PK\x03\x04\x14\0\0\x08\0\0\0\0\x21\0\0\0\0\0\0\0\0\0\0\0\0\0\x02\0\x09\0d/UT\x05\0\x01\x01\0\0\0";
        let second =
            b"PK\x03\x04\x14\0\x08\x08\x08\0\0\0\x21\0\0\0\0\0\0\0\0\0\0\0\0\0\x03\0\x09\0d/fUT\x05\0\x01\x01\0\0\0";
        // Computed independently: `crc32 <(printf foo)` prints 8c736521.
        let content = b"\0\x02\0\xfd\xfffo\x01\x01\0\xfe\xffoPK\x07\x08\x21\x65\x73\x8c\x0d\0\0\0\x03\0\0\0";
        let out = archive.take();
        let start = [&first[..], second, content].concat();
        assert_eq!(out[..start.len()], start);
        let end = &out[out.len() - 22..];
        let directory_offset = u32::try_from(start.len()).unwrap_or_default().to_le_bytes();
        assert_eq!(
            (&end[..12], &end[16..20]),
            (&b"PK\x05\x06\0\0\0\0\x02\0\x02\0"[..], &directory_offset[..])
        );
    }

    /// Asserts the values of little-endian fields, each given as (label, offset, length, expected value).
    #[track_caller]
    fn assert_fields(bytes: &[u8], fields: &[(&str, usize, usize, u64)]) {
        for (label, offset, length, expected) in fields {
            let number = bytes[*offset..offset + length].iter().rev();
            let number = number.fold(0_u64, |value, byte| value << 8 | u64::from(*byte));
            assert_eq!(number, *expected, "{label} at offset {offset}");
        }
    }

    #[test]
    fn uses_zip64_for_large_sizes_and_offsets() {
        const SIZE: u64 = 5 << 30;
        let compressed_size = SIZE + SIZE.div_ceil(MAX_BLOCK_BYTES as u64) * 5;
        let mut archive = ZipEncoder::default();
        let mut file = archive.start_file("a", UnixMillis(1_000), SIZE);
        let local_header = [
            ("version", 4, 2, 45),
            ("both sizes", 18, 8, u64::MAX),
            ("extra field length", 28, 2, 29),
            ("ZIP64 extra field header", 40, 4, 0x0010_0001),
        ];
        assert_fields(&archive.take(), &local_header);
        // Pretend that the file's data has been written and taken.
        file.remaining = 0;
        file.entry.compressed_size = compressed_size;
        archive.taken += compressed_size;
        assert!(archive.finish_file(file));
        let second_offset = archive.taken + 24;
        let mut file = archive.start_file("b", UnixMillis(1_000), 3);
        archive.write_data(&mut file, b"foo");
        assert!(archive.finish_file(file));
        let descriptor = [
            ("data descriptor signature", 0, 4, 0x0807_4b50),
            ("compressed size", 8, 8, compressed_size),
            ("size", 16, 8, SIZE),
            ("second local header signature", 24, 4, 0x0403_4b50),
            ("second local header version", 28, 2, 45),
        ];
        assert_fields(&archive.take(), &descriptor);
        let directory_offset = archive.taken;
        archive.finish();
        let end = [
            ("first central header signature", 0, 4, 0x0201_4b50),
            ("first version", 6, 2, 45),
            ("first 32-bit sizes", 20, 8, u64::MAX),
            ("first offset", 42, 4, 0),
            ("first ZIP64 extra field header", 56, 4, 0x0010_0001),
            ("first size", 60, 8, SIZE),
            ("first compressed size", 68, 8, compressed_size),
            ("second central header signature", 76, 4, 0x0201_4b50),
            ("second version", 82, 2, 45),
            ("second size", 100, 4, 3),
            ("second 32-bit offset", 118, 4, u64::from(ZIP64_MARKER)),
            ("second ZIP64 extra field header", 132, 4, 0x0008_0001),
            ("second offset", 136, 8, second_offset),
            ("ZIP64 end record signature", 144, 4, 0x0606_4b50),
            ("entry count", 176, 8, 2),
            ("central directory size", 184, 8, 144),
            ("central directory offset", 192, 8, directory_offset),
            ("ZIP64 locator signature", 200, 4, 0x0706_4b50),
            ("ZIP64 end record offset", 208, 8, directory_offset + 144),
            ("end record signature", 220, 4, 0x0605_4b50),
            ("32-bit central directory offset", 236, 4, u64::from(ZIP64_MARKER)),
        ];
        assert_fields(&archive.take(), &end);
    }

    #[test]
    fn uses_zip64_for_large_entry_counts() {
        for (entries, is_zip64) in [(65_534, false), (65_535, true), (70_000, true)] {
            let mut archive = ZipEncoder::default();
            for entry in 0..entries {
                archive.add_folder(&entry.to_string(), UnixMillis(0));
            }
            archive.finish();
            let out = archive.take();
            let end = &out[out.len() - 98..];
            assert_fields(
                end,
                &[
                    ("end record signature", 76, 4, 0x0605_4b50),
                    ("entries", 86, 2, entries.min(65_535)),
                ],
            );
            assert_eq!(end[56..].starts_with(b"PK\x06\x07"), is_zip64, "{entries}");
            if is_zip64 {
                assert_fields(
                    end,
                    &[
                        ("ZIP64 end record signature", 0, 4, 0x0606_4b50),
                        ("entries", 32, 8, entries),
                    ],
                );
            }
        }
    }

    #[test]
    fn detects_truncated_file() {
        let mut archive = ZipEncoder::default();
        let mut file = archive.start_file("f", UnixMillis(0), 3);
        archive.write_data(&mut file, b"fo");
        assert!(!archive.finish_file(file));
    }
}
