//! Parses and encodes the records and acknowledgements of the SCP protocol.

use std::fmt;

use argosy_model::clock::UnixMillis;
use argosy_util::text::parse_decimal;

use super::limits::{MAX_LINE_BYTES, MAX_TIMESTAMP_SECS};

/// Status byte for success.
pub const OK: u8 = 0;
/// Status byte that starts an error message, after which the transfer continues.
pub const ERROR: u8 = 1;
/// Status byte that starts an error message, after which the transfer ends.
pub const FATAL: u8 = 2;

/// Permission bits that are transferred. The setuid, setgid and sticky bits never are.
pub const MODE_MASK: u32 = 0o777;

/// The timestamps of a `T` record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Times {
    /// Modification time.
    pub modified: UnixMillis,
    /// Access time.
    pub accessed: UnixMillis,
}

/// A control line from the sending side.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    /// `C`: a file, followed by its data.
    File {
        /// Permission bits, 0 to 0o777.
        mode: u32,
        /// Size in bytes, 0 to `i64::MAX`.
        size: u64,
        /// A single path component.
        name: Vec<u8>,
    },
    /// `D`: the start of a folder, which contains the entries that follow.
    Folder {
        /// Permission bits, 0 to 0o777.
        mode: u32,
        /// A single path component.
        name: Vec<u8>,
    },
    /// `E`: the end of the current folder.
    EndFolder,
    /// `T`: times for the next file or folder.
    Times(Times),
    /// The sender failed to send an entry. The transfer continues.
    Error,
    /// The sender aborts the transfer.
    Fatal,
}

/// Error returned for a malformed record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordError {
    /// The line exceeds [`MAX_LINE_BYTES`].
    TooLong,
    /// The line does not start with a known record type.
    UnknownType,
    /// The mode is not four octal digits.
    InvalidMode,
    /// The size is not a decimal number or exceeds `i64::MAX`.
    InvalidSize,
    /// The times are not four numbers or are after the year 9999.
    InvalidTimes,
    /// An `E` record has trailing data.
    TrailingData,
    /// The name is empty, `.` or `..`, or contains `/` or NUL.
    InvalidName,
}

impl fmt::Display for RecordError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLong => write!(f, "record is longer than {MAX_LINE_BYTES} bytes"),
            Self::UnknownType => f.write_str("record does not start with C, D, E or T"),
            Self::InvalidMode => f.write_str("mode is not four octal digits"),
            Self::InvalidSize => f.write_str("size is not a valid file size"),
            Self::InvalidTimes => f.write_str("times are malformed or after the year 9999"),
            Self::TrailingData => f.write_str("unexpected data after the end-of-folder record"),
            Self::InvalidName => f.write_str("name must be a single path component, without `/`, and not `.` or `..`"),
        }
    }
}

/// Parses a record from a line without its newline.
pub fn parse(line: &[u8]) -> Result<Record, RecordError> {
    let (letter, rest) = line.split_first().ok_or(RecordError::UnknownType)?;
    match *letter {
        b'C' => {
            let (mode, size, name) = parse_entry(rest)?;
            Ok(Record::File { mode, size, name })
        }
        b'D' => {
            let (mode, _, name) = parse_entry(rest)?;
            Ok(Record::Folder { mode, name })
        }
        b'E' if rest.is_empty() => Ok(Record::EndFolder),
        b'E' => Err(RecordError::TrailingData),
        b'T' => parse_times(rest).map(Record::Times).ok_or(RecordError::InvalidTimes),
        ERROR => Ok(Record::Error),
        FATAL => Ok(Record::Fatal),
        _ => Err(RecordError::UnknownType),
    }
}

/// Parses `MODE SIZE NAME`.
fn parse_entry(rest: &[u8]) -> Result<(u32, u64, Vec<u8>), RecordError> {
    let (mode, rest) = rest.split_at_checked(4).ok_or(RecordError::InvalidMode)?;
    if !mode.iter().all(|digit| (b'0'..=b'7').contains(digit)) {
        return Err(RecordError::InvalidMode);
    }
    let mode = mode.iter().fold(0, |mode, digit| mode << 3 | u32::from(digit - b'0'));
    let rest = rest.strip_prefix(b" ").ok_or(RecordError::InvalidMode)?;
    let end = rest
        .iter()
        .position(|byte| *byte == b' ')
        .ok_or(RecordError::InvalidSize)?;
    let size = parse_decimal::<u64>(&rest[..end]).filter(|size| i64::try_from(*size).is_ok());
    let size = size.ok_or(RecordError::InvalidSize)?;
    let name = &rest[end + 1..];
    let is_single_component = !matches!(name, b"" | b"." | b"..") && !name.iter().any(|byte| matches!(byte, b'/' | 0));
    // The length is not checked here. An overlong name is rejected later, without ending the transfer.
    if !is_single_component {
        return Err(RecordError::InvalidName);
    }
    Ok((mode & MODE_MASK, size, name.to_vec()))
}

/// Parses `MODIFIED MICROSECONDS ACCESSED MICROSECONDS`.
fn parse_times(rest: &[u8]) -> Option<Times> {
    let mut numbers = [0; 4];
    let mut parts = rest.split(|byte| *byte == b' ');
    for slot in &mut numbers {
        *slot = parse_decimal::<u64>(parts.next()?)?;
    }
    let [modified, modified_micros, accessed, accessed_micros] = numbers;
    if parts.next().is_some() {
        return None;
    }
    Some(Times {
        modified: to_millis(modified, modified_micros)?,
        accessed: to_millis(accessed, accessed_micros)?,
    })
}

fn to_millis(seconds: u64, micros: u64) -> Option<UnixMillis> {
    if seconds > MAX_TIMESTAMP_SECS || micros >= 1_000_000 {
        return None;
    }
    i64::try_from(seconds * 1000 + micros / 1000).ok().map(UnixMillis)
}

/// Encodes a record as a line. The protocol cannot represent a newline in a name, so it is written as `\^J`, as OpenSSH
/// does.
pub fn encode(record: &Record) -> Vec<u8> {
    let mut line = match record {
        Record::File { mode, size, name } => append_name(format!("C{:04o} {size} ", mode & MODE_MASK), name),
        Record::Folder { mode, name } => append_name(format!("D{:04o} 0 ", mode & MODE_MASK), name),
        Record::EndFolder => b"E".to_vec(),
        Record::Times(times) => {
            let seconds = |time: UnixMillis| time.0.div_euclid(1000).max(0);
            format!("T{} 0 {} 0", seconds(times.modified), seconds(times.accessed)).into_bytes()
        }
        Record::Error => vec![ERROR],
        Record::Fatal => vec![FATAL],
    };
    line.push(b'\n');
    line
}

fn append_name(head: String, name: &[u8]) -> Vec<u8> {
    let mut line = head.into_bytes();
    for byte in name {
        match byte {
            b'\n' => line.extend_from_slice(b"\\^J"),
            byte => line.push(*byte),
        }
    }
    line
}

/// Encodes an error: the status byte `kind` followed by the message line `text`.
pub fn encode_error(kind: u8, text: &[u8]) -> Vec<u8> {
    [&[kind], text].concat()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn times(modified: i64, accessed: i64) -> Record {
        Record::Times(Times {
            modified: UnixMillis(modified),
            accessed: UnixMillis(accessed),
        })
    }

    #[test]
    fn parses_client_records() {
        let file = |mode, size, name: &[u8]| Record::File {
            mode,
            size,
            name: name.to_vec(),
        };
        for (line, expected) in [
            (&b"C0644 0 a"[..], file(0o644, 0, b"a")),
            (b"C7777 12 a b ", file(0o777, 12, b"a b ")),
            (b"C0600 9223372036854775807 \xff", file(0o600, i64::MAX as u64, b"\xff")),
            (b"C0644 007 ...", file(0o644, 7, b"...")),
            (b"C0644 1 -x\\..\\y", file(0o644, 1, b"-x\\..\\y")),
            (&[&b"C0644 1 "[..], &[b'n'; 256]].concat(), file(0o644, 1, &[b'n'; 256])),
            (
                b"D0755 0 d",
                Record::Folder {
                    mode: 0o755,
                    name: b"d".to_vec(),
                },
            ),
            (b"E", Record::EndFolder),
            (
                b"T1700000000 0 1700000001 999999",
                times(1_700_000_000_000, 1_700_000_001_999),
            ),
            (b"T0 0 253402300799 0", times(0, 253_402_300_799_000)),
            (b"\x01scp: a: No such file", Record::Error),
            (b"\x02", Record::Fatal),
        ] {
            assert_eq!(parse(line), Ok(expected), "{}", line.escape_ascii());
        }
    }

    #[test]
    fn rejects_malformed_records() {
        for (line, expected) in [
            (&b""[..], RecordError::UnknownType),
            (b"c0644 1 a", RecordError::UnknownType),
            (b"-rw-r--r-- 1 a", RecordError::UnknownType),
            (b"\0", RecordError::UnknownType),
            (b"C", RecordError::InvalidMode),
            (b"C644 1 a", RecordError::InvalidMode),
            (b"C00644 1 a", RecordError::InvalidMode),
            (b"C0648 1 a", RecordError::InvalidMode),
            (b"C-644 1 a", RecordError::InvalidMode),
            (b"C0644", RecordError::InvalidMode),
            (b"C0644  1 a", RecordError::InvalidSize),
            (b"C0644 a", RecordError::InvalidSize),
            (b"C0644 -1 a", RecordError::InvalidSize),
            (b"C0644 +1 a", RecordError::InvalidSize),
            (b"C0644 0x1 a", RecordError::InvalidSize),
            (b"C0644 1.5 a", RecordError::InvalidSize),
            (b"C0644 9223372036854775808 a", RecordError::InvalidSize),
            (b"C0644 99999999999999999999999999 a", RecordError::InvalidSize),
            (b"C0644 1 ", RecordError::InvalidName),
            (b"C0644 1 .", RecordError::InvalidName),
            (b"C0644 1 ..", RecordError::InvalidName),
            (b"D0755 0 ..", RecordError::InvalidName),
            (b"C0644 1 a/b", RecordError::InvalidName),
            (b"C0644 1 ../a", RecordError::InvalidName),
            (b"C0644 1 /etc/passwd", RecordError::InvalidName),
            (b"D0755 0 a/", RecordError::InvalidName),
            (b"C0644 1 a\0b", RecordError::InvalidName),
            (b"EE", RecordError::TrailingData),
            (b"E 0", RecordError::TrailingData),
            (b"T", RecordError::InvalidTimes),
            (b"T1 0 1", RecordError::InvalidTimes),
            (b"T1 0 1 0 0", RecordError::InvalidTimes),
            (b"T-1 0 1 0", RecordError::InvalidTimes),
            (b"T1 1000000 1 0", RecordError::InvalidTimes),
            (b"T253402300800 0 1 0", RecordError::InvalidTimes),
            (b"T1 0 99999999999999999999 0", RecordError::InvalidTimes),
        ] {
            assert_eq!(parse(line), Err(expected), "{}", line.escape_ascii());
        }
    }

    #[test]
    fn encoding_escapes_newlines_and_clamps_times() {
        let record = Record::File {
            mode: 0o100_644,
            size: 3,
            name: b"a\nE\nb".to_vec(),
        };
        assert_eq!(encode(&record), b"C0644 3 a\\^JE\\^Jb\n");
        let before_epoch = times(-5_000, 1_500);
        assert_eq!(encode(&before_epoch), b"T0 0 1 0\n");
    }

    proptest! {
        #[test]
        fn parsed_name_is_always_single_component(line in prop::collection::vec(any::<u8>(), 0..400)) {
            if let Ok(Record::File { name, mode, .. } | Record::Folder { name, mode }) = parse(&line) {
                prop_assert!(!name.is_empty() && !name.contains(&b'/') && !name.contains(&0));
                prop_assert!(name != b"." && name != b".." && mode <= MODE_MASK);
            }
        }

        #[test]
        fn records_round_trip(
            mode in 0_u32..=0o777,
            size in 0_u64..=i64::MAX as u64,
            name in prop::collection::vec(any::<u8>(), 1..=255),
            folder in any::<bool>(),
        ) {
            prop_assume!(!name.iter().any(|byte| matches!(byte, b'/' | 0 | b'\n')));
            prop_assume!(name != b"." && name != b"..");
            let record = if folder { Record::Folder { mode, name } } else { Record::File { mode, size, name } };
            let line = encode(&record);
            let (end, line) = line.split_last().unwrap();
            prop_assert_eq!(*end, b'\n');
            prop_assert_eq!(parse(line), Ok(record));
        }
    }
}
