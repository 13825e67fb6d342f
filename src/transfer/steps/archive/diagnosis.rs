//! Names the reasons why an archive cannot be extracted.

use std::io;

use zip::result::ZipError;

use crate::Rejection;

/// The length of the start of a file by which its format is recognized.
pub(super) const HEAD_BYTES: u64 = 512;
/// Starts each entry.
pub(super) const ENTRY_SIGNATURE: &[u8] = b"PK\x03\x04";
/// Precedes the first entry of a split archive.
pub(super) const SPLIT_SIGNATURE: &[u8] = b"PK\x07\x08";

/// The name, offset and signature of formats that are mistaken for ZIP.
const OTHER_FORMATS: [(&str, usize, &[u8]); 10] = [
    ("7z", 0, b"7z\xbc\xaf\x27\x1c"),
    ("RAR", 0, b"Rar!\x1a\x07"),
    ("gzip", 0, b"\x1f\x8b"),
    ("compress", 0, b"\x1f\x9d"),
    ("bzip2", 0, b"BZh"),
    ("XZ", 0, b"\xfd7zXZ\0"),
    ("Zstandard", 0, b"\x28\xb5\x2f\xfd"),
    ("Cabinet", 0, b"MSCF"),
    ("OpenPGP", 0, b"-----BEGIN PGP"),
    ("tar", 257, b"ustar"),
];

/// Rejects a file with more than the `entries` that the library has found, because the others would be lost.
///
/// `rest` is the file from the start of its central directory (APPNOTE.TXT, sections 4.3.12 and 4.3.16).
pub(super) fn check_directory(mut rest: &[u8], entries: usize) -> Result<(), Rejection> {
    const HEADER_BYTES: usize = 46;
    const END_RECORD_BYTES: usize = 22;
    let mut count = 0;
    while rest.starts_with(b"PK\x01\x02") && rest.len() >= HEADER_BYTES {
        // The lengths of the name, the extra field and the comment.
        let lengths = [28, 30, 32].map(|at| usize::from(u16::from_le_bytes([rest[at], rest[at + 1]])));
        rest = rest
            .get(HEADER_BYTES + lengths.iter().sum::<usize>()..)
            .unwrap_or_default();
        count += 1;
    }
    if count != entries {
        return Err(invalid_because("it states a wrong number of entries"));
    }
    let from_end_record = rest.windows(4).skip_while(|bytes| *bytes != b"PK\x05\x06");
    if from_end_record
        .skip(END_RECORD_BYTES)
        .any(|bytes| bytes == ENTRY_SIGNATURE)
    {
        return Err(invalid_because("it is incomplete, or consists of several archives"));
    }
    Ok(())
}

/// Rejects other formats. The library would extract a ZIP archive inside them, and ignore their other files.
pub(super) fn check_format(head: &[u8]) -> Result<(), Rejection> {
    if head.is_empty() {
        return Err(invalid_because("it is empty"));
    }
    if head.starts_with(ENTRY_SIGNATURE) {
        return Ok(());
    }
    for (format, offset, signature) in OTHER_FORMATS {
        if head.get(offset..).is_some_and(|rest| rest.starts_with(signature)) {
            return Err(Rejection::NotZip(format));
        }
    }
    Ok(())
}

/// Returns whether a file is the first or the last part of a split archive (APPNOTE.TXT, sections 8.5.3 and 4.3.16).
pub(super) fn is_split(head: &[u8], tail: &[u8]) -> bool {
    let end = tail.windows(22).rfind(|record| record.starts_with(b"PK\x05\x06"));
    head.starts_with(SPLIT_SIGNATURE) || end.is_some_and(|record| !matches!(record[4..6], [0, 0] | [0xff, 0xff]))
}

pub(super) fn invalid_because(reason: &str) -> Rejection {
    let reason = reason.to_owned();
    Rejection::InvalidArchive { reason }
}

/// Describes an error of the library, whose own messages name its internal structures.
pub(super) fn invalid(error: impl Into<ZipError>) -> Rejection {
    match error.into() {
        ZipError::Io(error) if error.kind() == io::ErrorKind::FileTooLarge || error.raw_os_error().is_some() => {
            invalid_because(&error.to_string())
        }
        ZipError::Io(_) => invalid_because("its content is incomplete or damaged"),
        ZipError::InvalidPassword => Rejection::WrongArchivePassword,
        _ => invalid_because("its central directory or a header is missing or damaged"),
    }
}

/// Describes an error in the content of an encrypted entry. One in 256 wrong passwords passes the check of ZipCrypto.
pub(super) fn invalid_encrypted(error: io::Error) -> Rejection {
    if error.raw_os_error().is_some() {
        invalid(error)
    } else {
        Rejection::WrongArchivePassword
    }
}

/// Names a compression method (APPNOTE.TXT, section 4.4.5).
pub(super) fn method_name(number: u16) -> &'static str {
    match number {
        1 => "Shrink",
        2..=5 => "Reduce",
        6 | 10 => "Implode",
        14 => "LZMA",
        16 => "CMPSC",
        18 => "TERSE",
        19 => "IBM LZ77",
        20 | 93 => "Zstandard",
        94 => "MP3",
        95 => "XZ",
        96 => "JPEG",
        97 => "WavPack",
        98 => "PPMd",
        _ => "unknown",
    }
}
