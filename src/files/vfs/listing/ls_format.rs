//! Formats folder entries like `ls -l`. Each entry is exactly one line, whatever its name contains. Times are in UTC.
//!
//! The protocols add any framing and line terminators.

use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;

use crate::{Attributes, Entry, FileType};

/// Formats an entry as `-rw-r--r--    1 alice    alice         123 Nov 23 10:00 name`, followed by ` -> target` if a
/// target is given.
pub fn long_line(entry: &Entry, account: &Name, target: Option<&[u8]>, now: UnixMillis) -> Vec<u8> {
    format_line(entry, account, target, &format_date(entry.attributes.modified, now))
}

/// Formats an entry with a full timestamp, like `ls -l --full-time`: `2026-11-23 10:05:00.000000000 +0000`.
pub fn full_time_line(entry: &Entry, account: &Name, target: Option<&[u8]>) -> Vec<u8> {
    let modified = to_utc(entry.attributes.modified);
    format_line(
        entry,
        account,
        target,
        &modified.strftime("%Y-%m-%d %H:%M:%S.%9f %z").to_string(),
    )
}

/// Returns the owner and group that listings show to `account`: its own name, because IDs on the storage mean nothing
/// to a client. Characters that separate the fields of a listing are replaced with `_`.
pub fn owner_name(account: &Name) -> String {
    account
        .as_str()
        .replace(|character: char| character.is_whitespace() || character == ';', "_")
}

fn format_line(entry: &Entry, account: &Name, target: Option<&[u8]>, date: &str) -> Vec<u8> {
    let owner = owner_name(account);
    let attributes = &entry.attributes;
    let line = format!(
        "{} {:>4} {owner:<8} {owner:<8} {:>10} {} ",
        format_mode(attributes),
        attributes.links,
        attributes.size,
        date
    );
    let mut line = line.into_bytes();
    push_name(&mut line, &entry.name);
    if let Some(target) = target {
        line.extend_from_slice(b" -> ");
        push_name(&mut line, target);
    }
    line
}

/// Appends a name to a line. Control characters are replaced with `?`, so that a name cannot forge a second line.
pub fn push_name(line: &mut Vec<u8>, name: &[u8]) {
    let sanitize = |byte: &u8| if byte.is_ascii_control() { b'?' } else { *byte };
    line.extend(name.iter().map(sanitize));
}

fn format_mode(attributes: &Attributes) -> String {
    let mut text = String::with_capacity(10);
    text.push(match attributes.file_type {
        FileType::File | FileType::Partial => '-',
        FileType::Folder => 'd',
        FileType::Link => 'l',
        FileType::Other => 'p',
    });
    for (shift, special, letter) in [(6, 0o4000, 's'), (3, 0o2000, 's'), (0, 0o1000, 't')] {
        let bits = attributes.mode >> shift & 7;
        text.push(if bits & 4 != 0 { 'r' } else { '-' });
        text.push(if bits & 2 != 0 { 'w' } else { '-' });
        text.push(match (attributes.mode & special != 0, bits & 1 != 0) {
            (true, true) => letter,
            (true, false) => letter.to_ascii_uppercase(),
            (false, true) => 'x',
            (false, false) => '-',
        });
    }
    text
}

fn to_utc(time: UnixMillis) -> jiff::ZonedDateTime {
    time.to_timestamp().to_zoned_datetime(jiff::tz::TimeZone::UTC)
}

/// Formats a date like `ls`, with the time of day if it is less than six months old and the year otherwise.
fn format_date(time: UnixMillis, now: UnixMillis) -> String {
    const HALF_A_YEAR_MILLIS: i64 = 182 * 24 * 3600 * 1000;
    let recent = time <= now && now.0.saturating_sub(time.0) < HALF_A_YEAR_MILLIS;
    to_utc(time)
        .strftime(if recent { "%b %e %H:%M" } else { "%b %e  %Y" })
        .to_string()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn entry(name: &'static [u8], (file_type, mode): (FileType, u32)) -> Entry {
        Entry {
            name: Bytes::from_static(name),
            attributes: Attributes {
                file_type,
                size: 123,
                mode,
                uid: 1000,
                gid: 100,
                accessed: UnixMillis(0),
                modified: UnixMillis::from_rfc3339("2026-11-23T10:05:00.25Z").unwrap(),
                changed: UnixMillis::from_rfc3339("2026-11-23T10:05:00.25Z").unwrap(),
                links: 1,
                version_tag: 0,
            },
        }
    }

    fn account() -> Name {
        Name::parse("Ann Lee").unwrap()
    }

    #[track_caller]
    fn check(name: &'static [u8], kind: (FileType, u32), target: Option<&[u8]>, now: &str, expected: &str) {
        let now = UnixMillis::from_rfc3339(now).unwrap();
        let line = long_line(&entry(name, kind), &account(), target, now);
        assert_eq!(line.escape_ascii().to_string(), expected);
    }

    #[test]
    fn formats_entries_like_ls() {
        let soon = "2026-11-24T00:00:00Z";
        let later = "2027-11-24T00:00:00Z";
        let rest = "   1 Ann_Lee  Ann_Lee         123 Nov 23";
        check(
            b"a",
            (FileType::File, 0o644),
            None,
            soon,
            &format!("-rw-r--r-- {rest} 10:05 a"),
        );
        let folder = (FileType::Folder, 0o1755);
        check(b"a", folder, None, later, &format!("drwxr-xr-t {rest}  2026 a"));
        let link = (FileType::Link, 0o6777);
        check(
            b"a",
            link,
            Some(b"b\n"),
            soon,
            &format!("lrwsrwsrwx {rest} 10:05 a -> b?"),
        );
        check(
            b"a\r\n-rw b\xff",
            (FileType::Other, 0o600),
            None,
            soon,
            &format!("prw------- {rest} 10:05 a??-rw b\\xff"),
        );
    }

    #[test]
    fn clamps_times_beyond_year_9999() {
        let mut late = entry(b"a", (FileType::File, 0o644));
        late.attributes.modified = UnixMillis(i64::MAX);
        let line = String::from_utf8(long_line(&late, &account(), None, UnixMillis(0))).unwrap();
        assert!(line.ends_with(" Dec 30  9999 a"), "{line}");
    }

    #[test]
    fn formats_full_timestamp() {
        let line = full_time_line(&entry(b"a b", (FileType::Link, 0o777)), &account(), Some(b"c"));
        let expected = "lrwxrwxrwx    1 Ann_Lee  Ann_Lee         123 2026-11-23 10:05:00.250000000 +0000 a b -> c";
        assert_eq!(String::from_utf8(line).unwrap(), expected);
    }
}
