//! Names that mean something else on Windows, and replacements for them.
//!
//! Characters that Windows merely rejects, such as `?`, are not replaced. Case and short (8.3) names are not covered.

use argosy_util::percent;

use super::MAX_COMPONENT_BYTES;

/// Returns why Windows would take the path component `name` for something else, as a clause that follows "the name".
pub fn ambiguity(name: &[u8]) -> Option<&'static str> {
    if name.contains(&b'\\') {
        Some("contains a backslash")
    } else if name.contains(&b':') {
        Some("contains a colon")
    } else if trim_end(name) != name {
        Some("ends with a dot or a space")
    } else {
        is_device(name).then_some("is that of a device, such as NUL or COM1")
    }
}

/// Returns why a Windows share cannot hold the path component `name`, as a clause that follows "the name".
pub fn obstacle(name: &str) -> Option<&'static str> {
    if name.contains(['"', '*', '<', '>', '?', '|']) {
        Some("contains one of the characters \" * < > ? |")
    } else if name.contains(|character| character < ' ') {
        Some("contains a control character")
    } else if name.contains(|character| ('\u{F001}'..='\u{F029}').contains(&character)) {
        Some("contains a private character that stands for a reserved one")
    } else {
        ambiguity(name.as_bytes())
    }
}

/// Removes the final dots and spaces, which Windows ignores.
pub fn trim_end(mut name: &[u8]) -> &[u8] {
    while let [rest @ .., b'.' | b' '] = name {
        name = rest;
    }
    name
}

/// Splits `path` at both separators of Windows.
pub fn components(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|byte| matches!(byte, b'/' | b'\\'))
}

/// Returns whether `path` starts with a drive, such as `C:`.
pub fn has_drive(path: &[u8]) -> bool {
    matches!(path, [letter, b':', ..] if letter.is_ascii_alphabetic())
}

/// Makes `name` unambiguous with underscores, for a person to read. Different names can have the same result.
pub fn sanitize(name: &[u8]) -> Vec<u8> {
    let replace = |byte: &u8| if matches!(byte, b'\\' | b':') { b'_' } else { *byte };
    let mut safe: Vec<u8> = trim_end(name).iter().map(replace).collect();
    safe.resize(name.len(), b'_');
    if is_device(&safe) {
        if safe.len() >= MAX_COMPONENT_BYTES {
            safe.remove(0);
        }
        safe.insert(0, b'_');
    }
    safe
}

/// Makes each component of `path` unambiguous with percent-encoding. Empty, `.` and `..` components stay.
///
/// Different paths have different results: `a:b` becomes `a%3Ab`, so `a%3Ab` becomes `a%253Ab`.
pub fn escape(path: &[u8]) -> Vec<u8> {
    let escape = |name: &[u8]| {
        if needs_encoding(name) {
            encode(name)
        } else {
            name.to_vec()
        }
    };
    let names: Vec<_> = path.split(|byte| *byte == b'/').map(escape).collect();
    names.join(&b'/')
}

fn is_device(name: &[u8]) -> bool {
    let stem = trim_end(name.split(|byte| *byte == b'.').next().unwrap_or_default());
    let stem = String::from_utf8_lossy(stem).to_ascii_uppercase();
    let port = stem.strip_prefix("COM").or(stem.strip_prefix("LPT"));
    matches!(stem.as_str(), "CON" | "PRN" | "AUX" | "NUL" | "CONIN$" | "CONOUT$")
        || port.is_some_and(|port| matches!(port.parse::<char>(), Ok('0'..='9' | '¹' | '²' | '³')))
}

/// Returns whether `name` is ambiguous, or is what another name is encoded to.
fn needs_encoding(name: &[u8]) -> bool {
    if ambiguity(name).is_some() {
        return !matches!(name, b"." | b"..");
    }
    let decoded = percent::decode(name);
    decoded != name && encode(&decoded).eq_ignore_ascii_case(name) && needs_encoding(&decoded)
}

fn encode(name: &[u8]) -> Vec<u8> {
    let end = trim_end(name).len();
    let mut encoded = Vec::new();
    for (index, byte) in name.iter().enumerate() {
        if matches!(byte, b'\\' | b':' | b'%') || index >= end || (index == 0 && is_device(name)) {
            encoded.extend(percent::escape_byte(*byte).bytes());
        } else {
            encoded.push(*byte);
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn only_ambiguous_names_are_replaced() {
        for (name, sanitized, escaped) in [
            ("a.exe. ", "a.exe__", "a.exe%2E%20"),
            ("..\\a", ".._a", "..%5Ca"),
            ("a.exe::$DATA", "a.exe__$DATA", "a.exe%3A%3A$DATA"),
            ("nul .tar.gz", "_nul .tar.gz", "%6Eul .tar.gz"),
            ("COM¹", "_COM¹", "%43OM¹"),
            ("CONIN$", "_CONIN$", "%43ONIN$"),
        ] {
            assert!(ambiguity(name.as_bytes()).is_some(), "{name}");
            assert_eq!(sanitize(name.as_bytes()), sanitized.as_bytes());
            assert_eq!(escape(name.as_bytes()), escaped.as_bytes());
        }
        for name in [".a", " a", "a?*<>|", "COM10", "null", "a.nul", "a%20b", "5%25"].map(str::as_bytes) {
            assert_eq!(ambiguity(name), None);
            assert_eq!([sanitize(name), escape(name)], [name, name]);
        }
    }

    #[test]
    fn escaped_names_are_unambiguous_and_distinct() {
        let parts = ["", "NUL", "%4EUL", ".", " ", ":", "%", "25", "2E", "3A"];
        let mut originals = BTreeMap::new();
        for number in 0..10_000_usize {
            let name = [1, 10, 100, 1000].map(|unit| parts[number / unit % 10]).concat();
            let escaped = escape(name.as_bytes());
            assert_eq!(ambiguity(&sanitize(name.as_bytes())), None, "{name}");
            assert!(ambiguity(&escaped).is_none() || name == "." || name == "..", "{name}");
            assert_eq!(*originals.entry(escaped).or_insert(name.clone()), name);
        }
    }
}
