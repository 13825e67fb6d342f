//! Parsers for listings and for the replies that carry a value.

use std::str::FromStr;

use argosy_model::clock::UnixMillis;
use argosy_storage::FileType;
use bytes::Bytes;
use jiff::civil::DateTime;
use jiff::tz::Offset;

use crate::client::{RemoteAttributes, RemoteEntry};

/// How far a time in `LIST` can be ahead of UTC, because of the server's time zone and clock.
const MAX_AHEAD_MILLIS: i64 = 2 * 24 * 3600 * 1000;

pub(super) fn number<T: FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.trim().parse().ok()
}

/// Parses the port in a reply to `EPSV`: `(|||PORT|)` (RFC 2428).
pub(super) fn extended_port(text: &[u8]) -> Option<u16> {
    let fields = text.rsplit(|byte| *byte == b'(').next()?;
    let delimiter = fields.first()?;
    number(fields.split(|byte| byte == delimiter).nth(3)?)
}

/// Parses the port in a reply to `PASV`: `H1,H2,H3,H4,P1,P2`.
pub(super) fn passive_port(text: &[u8]) -> Option<u16> {
    let mut fields = text.rsplit(|byte| *byte == b',');
    let low = fields
        .next()?
        .trim_ascii()
        .split(|byte| !byte.is_ascii_digit())
        .next()?;
    Some(u16::from_be_bytes([number(fields.next()?)?, number(low)?]))
}

/// Parses the path in a reply to `PWD`, in which a quote is doubled.
pub(super) fn quoted_path(text: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = text.iter().copied().skip_while(|byte| *byte != b'"').skip(1);
    let mut path = Vec::new();
    loop {
        match bytes.next()? {
            b'"' if bytes.next() != Some(b'"') => return Some(path),
            byte => path.push(byte),
        }
    }
}

/// Parses `YYYYMMDDHHMMSS` in UTC (RFC 3659, section 2.3). Ignores a fraction, which only some commands report.
pub(super) fn time_value(text: &[u8]) -> Option<UnixMillis> {
    utc("%Y%m%d%H%M%S", text.trim_ascii().get(..14)?)
}

fn utc(format: &str, text: &[u8]) -> Option<UnixMillis> {
    let time = DateTime::strptime(format, text).ok()?;
    Some(UnixMillis(Offset::UTC.to_timestamp(time).ok()?.as_millisecond()))
}

/// Parses a line of `MLSD` or `MLST`: `FACT=VALUE;... NAME` (RFC 3659, section 7). The listed folder and its parent
/// get the name `.`.
pub(super) fn facts(line: &[u8]) -> Option<RemoteEntry> {
    let end = line.windows(2).position(|pair| pair == b"; ");
    let end = end
        .map(|index| index + 1)
        .or_else(|| line.iter().position(|byte| *byte == b' '))?;
    let facts = String::from_utf8_lossy(&line[..end]).to_lowercase();
    let fact = |name: &str| facts.split(';').find_map(|fact| fact.strip_prefix(name));

    let (file_type, name) = match (fact("type=")?, &line[end + 1..]) {
        ("file", name) => (FileType::File, name),
        ("dir", name) => (FileType::Folder, name),
        ("cdir" | "pdir", _) => (FileType::Folder, &b"."[..]),
        (other, name) if other.contains("link") => (FileType::Link, name),
        (_, name) => (FileType::Other, name),
    };

    let mode = fact("unix.mode=").and_then(|mode| u32::from_str_radix(mode, 8).ok());
    let attributes = RemoteAttributes {
        file_type,
        size: fact("size=").and_then(|size| size.parse().ok()),
        modified: fact("modify=").and_then(|time| time_value(time.as_bytes())),
        mode: mode.map(|mode| mode & 0o7777),
    };
    Some(RemoteEntry {
        name: Bytes::copy_from_slice(name),
        attributes,
    })
}

/// Parses a line of `LIST` in the Unix or DOS format. Its time has no zone, and is taken as UTC.
pub(super) fn list_line(line: &[u8], now: UnixMillis) -> Option<RemoteEntry> {
    if line.first()?.is_ascii_digit() {
        dos_line(line)
    } else {
        unix_line(line, now)
    }
}

/// Removes the first word from `rest`, and one space after it.
fn take_word<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let mut parts = rest.trim_ascii_start().splitn(2, |byte| *byte == b' ');
    let word = parts.next()?;
    *rest = parts.next()?;
    Some(word)
}

/// Parses `-rw-r--r-- 1 OWNER GROUP SIZE Jan 31 12:00 NAME`. The number of columns before the size varies.
fn unix_line(mut rest: &[u8], now: UnixMillis) -> Option<RemoteEntry> {
    let (kind, permissions) = take_word(&mut rest)?.get(..10)?.split_first()?;

    let mut words: [&[u8]; 4] = [b""; 4];
    let (size, modified) = loop {
        words = [words[1], words[2], words[3], take_word(&mut rest)?];
        let [size, month, day, last] = words;
        if let Some(size) = number(size)
            && let Some(modified) = unix_time(month, day, last, now)
        {
            break (size, modified);
        }
    };

    let file_type = match kind {
        b'-' => FileType::File,
        b'd' => FileType::Folder,
        b'l' => FileType::Link,
        _ => FileType::Other,
    };
    let arrow = rest
        .windows(4)
        .position(|part| file_type == FileType::Link && part == b" -> ");
    let mode = permissions
        .iter()
        .fold(0, |mode, flag| (mode << 1) | u32::from(flag.is_ascii_lowercase()));
    Some(RemoteEntry {
        name: Bytes::copy_from_slice(&rest[..arrow.unwrap_or(rest.len())]),
        attributes: RemoteAttributes {
            file_type,
            size: Some(size),
            modified: Some(modified),
            mode: Some(mode),
        },
    })
}

/// Parses `Jan 31 2020`, or `Jan 31 12:00` in the latest year in which that is not in the future.
fn unix_time(month: &[u8], day: &[u8], last: &[u8], now: UnixMillis) -> Option<UnixMillis> {
    let parse = |year: &[u8], time: &[u8]| utc("%b %d %Y %H:%M", &[month, day, year, time].join(&b' '));
    if !last.contains(&b':') {
        return parse(last, b"00:00");
    }
    let latest = UnixMillis(now.0 + MAX_AHEAD_MILLIS);
    let year = Offset::UTC.to_datetime(latest.to_timestamp()).year();
    // February 29 can be four years back.
    (0..=4)
        .filter_map(|age| parse((year - age).to_string().as_bytes(), last))
        .find(|time| time.0 <= latest.0)
}

/// Parses `01-31-20  12:00PM  SIZE NAME`, with `<DIR>` as the size of a folder.
fn dos_line(mut rest: &[u8]) -> Option<RemoteEntry> {
    let time = [take_word(&mut rest)?, take_word(&mut rest)?].join(&b' ');
    let formats = [
        "%m-%d-%y %I:%M%p",
        "%m-%d-%Y %I:%M%p",
        "%m-%d-%y %H:%M",
        "%m-%d-%Y %H:%M",
    ];
    let modified = Some(formats.iter().find_map(|format| utc(format, &time))?);
    let (file_type, size, name) = match take_word(&mut rest)? {
        b"<DIR>" => (FileType::Folder, None, rest.trim_ascii_start()),
        size => (FileType::File, Some(number(size)?), rest),
    };
    Some(RemoteEntry {
        name: Bytes::copy_from_slice(name),
        attributes: RemoteAttributes {
            file_type,
            size,
            modified,
            mode: None,
        },
    })
}
