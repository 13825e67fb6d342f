//! Writes ZIP archives, and extracts untrusted ones.

mod diagnosis;
mod names;

use std::cell::Cell;
use std::io::{self, Read, Seek, SeekFrom, Write};

use argosy_model::catalog::ZipNameEncoding;
use argosy_model::expansion::ExpansionLimit;
use argosy_model::path::windows;
use argosy_util::percent;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use zip::read::ZipFileEntry;
use zip::write::SimpleFileOptions;
use zip::{AesMode, CompressionMethod, DateTime, ZipArchive, ZipReadOptions, ZipWriter};

use self::diagnosis::{invalid, invalid_because, invalid_encrypted};
use crate::{Rejection, TransformError, copy_checked, quote};

/// Maximum size of the central directory, which is kept in memory, with the records that follow it.
const MAX_DIRECTORY_BYTES: u64 = 2 << 20;
/// Maximum number of entries that a ZIP64 record may announce. The `zip` crate reserves memory for all of them.
const MAX_ANNOUNCED_ENTRIES: u64 = 1 << 18;
/// Extracted size up to which the ratio is not limited, because small files often compress very well.
const RATIO_EXEMPT_BYTES: u64 = 1 << 20;
/// Size from which an entry is written as ZIP64. Deflate can make data slightly larger.
const ZIP64_BYTES: u64 = 0xf000_0000;
/// Marks an entry that has the Strong Encryption of PKWARE (APPNOTE.TXT, section 4.4.4).
const STRONG_ENCRYPTION_FLAG: u16 = 1 << 6;

/// A file in a new archive.
#[derive(Debug, Clone, Copy)]
pub struct NewEntry<'a> {
    /// Its path in the archive. What is not UTF-8, or would mean something else on Windows, is percent-encoded.
    pub name: &'a [u8],
    /// Its size in bytes.
    pub size: u64,
    /// Its modification time, which is written as UTC.
    pub modified: Timestamp,
    /// The Deflate level from 1 to 9, or 0 for no compression.
    pub level: u32,
}

/// Writes an archive that contains each input under its entry. They are opened one after the other.
///
/// With a password, the contents are encrypted with AES-256 in the format of WinZip, and differ each time.
pub fn write_archive<'a>(
    inputs: impl IntoIterator<Item = io::Result<(NewEntry<'a>, impl Read)>>,
    output: impl Write + Seek,
    password: Option<&[u8]>,
) -> io::Result<()> {
    let mut archive = ZipWriter::new(output);
    for input in inputs {
        let (entry, mut input) = input?;
        let options = match password {
            Some(password) => entry.options().with_aes_encryption_bytes(AesMode::Aes256, password),
            None => entry.options(),
        };
        archive.start_file(entry.portable_name(), options)?;
        io::copy(&mut input, &mut archive)?;
    }
    archive.finish()?;
    Ok(())
}

impl NewEntry<'_> {
    fn portable_name(&self) -> String {
        let mut name = String::new();
        for chunk in windows::escape(self.name).utf8_chunks() {
            name += chunk.valid();
            name.extend(chunk.invalid().iter().copied().map(percent::escape_byte));
        }
        name
    }

    fn options(&self) -> SimpleFileOptions {
        let time = TimeZone::UTC.to_datetime(self.modified);
        let [month, day, hour, minute, second] =
            [time.month(), time.day(), time.hour(), time.minute(), time.second()].map(i8::unsigned_abs);
        let time = DateTime::from_date_and_time(time.year().unsigned_abs(), month, day, hour, minute, second);
        let options = SimpleFileOptions::default().last_modified_time(time.unwrap_or_default());
        let options = match self.level {
            0 => options.compression_method(CompressionMethod::Stored),
            level => (options.compression_method(CompressionMethod::Deflated)).compression_level(Some(level.into())),
        };
        options.large_file(self.size >= ZIP64_BYTES)
    }
}

/// The limits of an extraction. Sizes count the bytes that are extracted, not those that the archive declares.
#[derive(Debug, Clone, Copy)]
pub struct ExtractLimits {
    /// Maximum number of files and folders.
    pub max_entries: u32,
    /// Maximum size of all files together, in bytes.
    pub max_size: u64,
    /// Maximum ratio of that size to the size of the archive.
    pub max_ratio: u32,
}

/// What is needed to read the archives of one sender.
#[derive(Clone, Copy, Default)]
pub struct ExtractOptions<'a> {
    /// The password of encrypted entries.
    pub password: Option<&'a [u8]>,
    /// The encoding of names that are not marked as UTF-8.
    pub name_encoding: Option<ZipNameEncoding>,
}

/// Extracts each file of an archive into a writer from `create`, and passes that to `finish` with the file's name.
///
/// A name is a relative path with `/` as its separator, and without empty, `.` or `..` components. Folders are skipped.
pub fn extract<W: Write>(
    mut input: impl Read + Seek,
    limits: ExtractLimits,
    options: ExtractOptions<'_>,
    mut create: impl FnMut() -> io::Result<W>,
    mut finish: impl FnMut(String, W) -> io::Result<()>,
) -> Result<(), TransformError> {
    let mut head = Vec::new();
    input.rewind()?;
    input.by_ref().take(diagnosis::HEAD_BYTES).read_to_end(&mut head)?;
    diagnosis::check_format(&head)?;

    let archive_size = input.seek(SeekFrom::End(0))?;
    let start = Cell::new(input.seek(SeekFrom::Start(archive_size.saturating_sub(MAX_DIRECTORY_BYTES)))?);
    let mut tail = Vec::new();
    input.read_to_end(&mut tail)?;
    if announces_too_many_entries(&tail) {
        return Err(Rejection::TooManyEntries(limits.max_entries).into());
    }

    let reader = TailReader { input, start: &start };
    let mut archive = open(reader, &head, limits.max_entries).map_err(|rejection| match rejection {
        Rejection::InvalidArchive { .. } if diagnosis::is_split(&head, &tail) => Rejection::SplitArchive,
        other => other,
    })?;

    let directory_length = archive_size.saturating_sub(archive.central_directory_start());
    let directory = &tail[tail
        .len()
        .saturating_sub(usize::try_from(directory_length).unwrap_or(usize::MAX))..];
    diagnosis::check_directory(directory, archive.len())?;

    let expansion = ExpansionLimit {
        max_ratio: limits.max_ratio,
        exempt_bytes: RATIO_EXEMPT_BYTES,
    };
    let max_expanded = expansion.max_output(archive_size);

    let mut size = 0;
    for index in 0..archive.len() {
        let entry = archive.by_index_data(index).map_err(invalid)?;
        let Some(name) = check_entry(&entry, options)? else {
            continue;
        };

        let describe: fn(io::Error) -> Rejection = if entry.encrypted() { invalid_encrypted } else { invalid };
        let read_options = ZipReadOptions::new().password(options.password);
        let mut content = archive.by_index_with_options(index, read_options).map_err(invalid)?;

        let mut output = create()?;
        copy_checked(&mut content, &mut output, describe, |length| {
            size += length;
            if size > limits.max_size {
                Err(Rejection::TooLarge(limits.max_size))
            } else if size > max_expanded {
                Err(Rejection::RatioTooHigh(limits.max_ratio))
            } else {
                Ok(())
            }
        })?;
        finish(name, output)?;
    }

    Ok(())
}

/// Reads and checks the central directory of the file that starts with `head`.
fn open<'a, R: Read + Seek>(
    reader: TailReader<'a, R>,
    head: &[u8],
    max_entries: u32,
) -> Result<ZipArchive<TailReader<'a, R>>, Rejection> {
    let start = reader.start;
    let mut archive = ZipArchive::new(reader).map_err(invalid)?;
    start.set(0);

    if archive.len() > max_entries as usize {
        return Err(Rejection::TooManyEntries(max_entries));
    }
    if archive.has_duplicate_names() {
        return Err(Rejection::DuplicateName);
    }

    // The library skips whatever precedes an archive. If that is another one, its files would be lost.
    let starts_with_entry =
        head.starts_with(diagnosis::ENTRY_SIGNATURE) || head.starts_with(diagnosis::SPLIT_SIGNATURE);
    if starts_with_entry && (archive.is_empty() || archive.offset() > diagnosis::SPLIT_SIGNATURE.len() as u64) {
        return Err(invalid_because("it is incomplete, or consists of several archives"));
    }

    // Overlapping entries would let an archive use the same input many times without producing output.
    if archive.has_overlapping_files().map_err(invalid)? {
        return Err(invalid_because("its entries overlap"));
    }

    Ok(archive)
}

/// Returns the name under which an entry is extracted, or `None` for a folder.
fn check_entry(entry: &ZipFileEntry<'_>, options: ExtractOptions<'_>) -> Result<Option<String>, Rejection> {
    // The type bits of `st_mode`.
    const PIPE: u32 = 0o010_000;
    const FOLDER: u32 = 0o040_000;
    const REGULAR: u32 = 0o100_000;
    const SOCKET: u32 = 0o140_000;

    let name = names::entry_name(entry, options.name_encoding)?;
    let file_type = entry.unix_mode().unwrap_or(0) & 0o170_000;
    // A program that compresses its standard input records the type of that.
    if !matches!(file_type, 0 | FOLDER | REGULAR | PIPE | SOCKET) {
        return Err(Rejection::NotRegularFile { entry: quote(name) });
    }
    let has_folder_name = name.ends_with(['/', '\\']);
    if entry.size() == 0 && (has_folder_name || file_type == FOLDER) {
        return Ok(None);
    }
    if has_folder_name {
        return Err(Rejection::UnsafeName { entry: quote(name) });
    }
    if entry.encrypted() && entry.flags().as_u16() & STRONG_ENCRYPTION_FLAG != 0 {
        return Err(Rejection::StrongArchiveEncryption);
    }
    #[allow(deprecated, reason = "nothing else yields the number of the method")]
    if let CompressionMethod::Unsupported(number) = entry.compression() {
        let name = diagnosis::method_name(number);
        return Err(Rejection::ArchiveMethod { number, name });
    }
    if entry.encrypted() && options.password.is_none() {
        return Err(Rejection::NoArchivePassword);
    }
    let safe = safe_name(&name).ok_or_else(|| Rejection::UnsafeName { entry: quote(&name) })?;
    Ok(Some(safe))
}

/// Normalizes a name. Returns `None` if it could lead outside the destination, which may be a Windows server.
fn safe_name(name: &str) -> Option<String> {
    let components: Vec<_> = windows::components(name.as_bytes())
        .filter(|component| *component != b".")
        .collect();
    let is_unsafe = windows::has_drive(components.first()?)
        || components
            .iter()
            .any(|component| windows::trim_end(component).is_empty())
        || name.contains(char::is_control);
    if is_unsafe {
        return None;
    }
    String::from_utf8(components.join(&b'/')).ok()
}

/// Looks for a ZIP64 end of central directory record with too many entries (APPNOTE.TXT, section 4.3.14).
fn announces_too_many_entries(tail: &[u8]) -> bool {
    tail.windows(40).any(|record| {
        let number = |at: usize| record[at..].first_chunk().copied().map_or(0, u64::from_le_bytes);
        record.starts_with(b"PK\x06\x06")
            && number(4) <= MAX_DIRECTORY_BYTES
            && number(24).max(number(32)) > MAX_ANNOUNCED_ENTRIES
    })
}

/// A reader that refuses to read before the offset `start`.
struct TailReader<'a, R> {
    input: R,
    start: &'a Cell<u64>,
}

impl<R: Read + Seek> Read for TailReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.start.get() > 0 && self.input.stream_position()? < self.start.get() {
            return Err(io::Error::new(
                io::ErrorKind::FileTooLarge,
                "its central directory is larger than 2 MiB",
            ));
        }
        self.input.read(buffer)
    }
}

impl<R: Seek> Seek for TailReader<'_, R> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.input.seek(position)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;
    use std::process::Command;

    use super::*;

    const LIMITS: ExtractLimits = ExtractLimits {
        max_entries: 3,
        max_size: 4 << 20,
        max_ratio: 100,
    };

    #[test]
    fn content_under_the_name_of_a_folder_is_not_skipped() {
        assert!(matches!(
            unzip(&archive(&[("a\\", b"x")])),
            Err(Rejection::UnsafeName { .. })
        ));
    }

    #[test]
    fn entries_beyond_the_announced_number_are_not_skipped() {
        let mut bytes = archive(&[("a", b"x"), ("b", b"y")]);
        let end_record = bytes.len() - 22;
        bytes[end_record + 8] = 1;
        bytes[end_record + 10] = 1;
        assert_eq!(
            unzip(&bytes),
            Err(invalid_because("it states a wrong number of entries"))
        );
    }

    #[test]
    fn library_wording_is_not_shown() {
        let error = io::Error::new(io::ErrorKind::UnexpectedEof, "early eof");
        let reason = "its content is incomplete or damaged".to_owned();
        assert_eq!(invalid(error), Rejection::InvalidArchive { reason });
    }

    fn archive(entries: &[(&str, &[u8])]) -> Vec<u8> {
        let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
        for (name, content) in entries {
            archive.start_file(*name, SimpleFileOptions::default()).unwrap();
            archive.write_all(content).unwrap();
        }
        archive.finish().unwrap().into_inner()
    }

    fn unzip(archive: &[u8]) -> Result<Vec<(String, Vec<u8>)>, Rejection> {
        let mut files = Vec::new();
        let finish = |name, content| {
            files.push((name, content));
            Ok(())
        };
        let options = ExtractOptions {
            password: Some(b"secret"),
            name_encoding: None,
        };
        match extract(Cursor::new(archive), LIMITS, options, || Ok(Vec::new()), finish) {
            Ok(()) => Ok(files),
            Err(TransformError::Rejected(rejection)) => Err(rejection),
            Err(error) => panic!("{error}"),
        }
    }

    fn random(length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        getrandom::fill(&mut bytes).unwrap();
        bytes
    }

    fn replace(archive: &[u8], from: &[u8], to: &[u8]) -> Vec<u8> {
        let mut changed = archive.to_vec();
        for (at, _) in archive
            .windows(from.len())
            .enumerate()
            .filter(|(_, found)| *found == from)
        {
            changed[at..at + to.len()].copy_from_slice(to);
        }
        changed
    }

    /// Nothing leads out of the destination or exceeds the limits, and a damaged archive is not taken for a storage failure.
    #[test]
    fn fuzz_zip() {
        argosy_fuzz::run("zip", |input| {
            let files = unzip(input).unwrap_or_default();
            assert!(files.iter().map(|(_, content)| content.len() as u64).sum::<u64>() <= LIMITS.max_size);
            for (name, _) in files {
                let is_safe = |component| !["", ".", ".."].contains(&component);
                assert!(name.split('/').all(is_safe) && !name.contains(['\\', '\0']), "{name:?}");
            }
        });
    }

    #[test]
    fn names_are_normalized_or_rejected() {
        for (name, expected) in [("./a/b.txt", "a/b.txt"), ("a\\b", "a/b"), ("10:30 ü", "10:30 ü")] {
            assert_eq!(
                unzip(&archive(&[(name, b"x")])),
                Ok(vec![(expected.into(), b"x".into())])
            );
        }
        for name in [
            "../a",
            "a/../../b",
            "/etc/a",
            "..\\a",
            "C:\\a",
            "./c:a",
            "a//b",
            ".. /a",
            "a\nb",
            ".",
        ] {
            let result = unzip(&archive(&[("good", b"x"), (name, b"x")]));
            assert!(
                matches!(result, Err(Rejection::UnsafeName { .. })),
                "{name}: {result:?}"
            );
        }
    }

    #[test]
    fn hostile_archives_are_rejected() {
        let mut link = ZipWriter::new(Cursor::new(Vec::new()));
        (link.add_symlink("link", "/etc/passwd", SimpleFileOptions::default())).unwrap();
        let link = link.finish().unwrap().into_inner();
        let zeros = vec![0; 2 << 20];
        let large = random(3 << 20);
        let pair = archive(&[("first", b"1"), ("other", b"2")]);
        let announcement = [&b"PK\x06\x06"[..], &44_u64.to_le_bytes(), &[0; 12], &[0x7f; 32], &pair].concat();
        for (archive, expected) in [
            (link, Rejection::NotRegularFile { entry: "link".into() }),
            (
                archive(&["a", "b", "c", "d"].map(|name| (name, &b""[..]))),
                Rejection::TooManyEntries(3),
            ),
            (announcement, Rejection::TooManyEntries(3)),
            (archive(&[("a", &zeros)]), Rejection::RatioTooHigh(100)),
            (archive(&[("a", &large), ("b", &zeros)]), Rejection::TooLarge(4 << 20)),
            (replace(&pair, b"other", b"first"), Rejection::DuplicateName),
        ] {
            assert_eq!(unzip(&archive).err(), Some(expected));
        }
        let content = random(100);
        let whole = archive(&[("a", &content)]);
        for damaged in [&replace(&whole, &content[40..60], b"changed"), &whole[..150], b""] {
            assert!(matches!(unzip(damaged), Err(Rejection::InvalidArchive { .. })));
        }
    }

    /// AES entries have no CRC, so the authentication code must be checked even if the decompressor stops before it.
    #[test]
    fn modified_encrypted_content_is_rejected() {
        for size in [1, 8187, 100_000] {
            let content = random(size);
            let entry = NewEntry {
                name: b"a",
                size: size as u64,
                modified: Timestamp::UNIX_EPOCH,
                level: 6,
            };
            let mut output = Cursor::new(Vec::new());
            write_archive([Ok((entry, &content[..]))], &mut output, Some(b"secret")).unwrap();
            let end = ZipArchive::new(&mut output).unwrap().central_directory_start();
            let mut bytes = output.into_inner();
            assert!(unzip(&bytes) == Ok(vec![("a".to_owned(), content)]));
            bytes[usize::try_from(end).unwrap() - 1] ^= 1;
            assert_eq!(unzip(&bytes).err(), Some(Rejection::WrongArchivePassword));
        }
    }

    #[test]
    #[ignore = "needs python3"]
    fn archives_are_exchanged_with_python() {
        let folder = tempfile::tempdir().unwrap();
        let content = random(3 << 20);
        let python = |arguments: &str| {
            let mut command = Command::new("python3");
            command.args(["-m", "zipfile"]).args(arguments.split(' '));
            assert!(command.current_dir(&folder).status().unwrap().success());
        };
        // The last size selects ZIP64.
        for (level, size) in [(0, 3 << 20), (6, 3 << 20), (1, ZIP64_BYTES)] {
            let entry = NewEntry {
                name: "ü.bin".as_bytes(),
                size,
                modified: Timestamp::now(),
                level,
            };
            let output = std::fs::File::create(folder.path().join("ours.zip")).unwrap();
            write_archive([Ok((entry, &content[..]))], output, None).unwrap();
            python("-e ours.zip folder");
            python("-c theirs.zip folder");
            let files = unzip(&std::fs::read(folder.path().join("theirs.zip")).unwrap()).unwrap();
            assert!(files == [("folder/ü.bin".to_owned(), content.clone())]);
            std::fs::remove_dir_all(folder.path().join("folder")).unwrap();
        }
    }
}
