//! Prepares text, counts and sizes for display.

use std::fmt::Display;

/// Returns whether `character` could manipulate a terminal or disguise a name: a control, zero-width or bidirectional
/// formatting character. `dialogs.js` in the web client has the same list.
pub fn is_hidden(character: char) -> bool {
    character.is_control()
        || matches!(character,
            '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}')
}

/// Replaces each [hidden](is_hidden) character with the result of `replacement`.
pub fn replace_hidden(text: &str, replacement: fn(char) -> String) -> String {
    let mut replaced = String::with_capacity(text.len());
    for character in text.chars() {
        if is_hidden(character) {
            replaced += &replacement(character);
        } else {
            replaced.push(character);
        }
    }
    replaced
}

/// Replaces hidden characters other than line feeds with U+FFFD, for terminals and exports.
pub fn sanitize(text: &str) -> String {
    text.replace(|character| character != '\n' && is_hidden(character), "\u{fffd}")
}

/// Shows hidden characters as code points, for web pages: `⟨U+202E⟩`.
pub fn visible(text: impl Display) -> String {
    replace_hidden(&text.to_string(), |character| {
        format!("⟨U+{:04X}⟩", u32::from(character))
    })
}

/// Returns the start of another system's message as one line, with a space for each run of hidden characters.
pub fn excerpt(text: &str, max_chars: usize) -> String {
    let parts = text.split(is_hidden).map(str::trim).filter(|part| !part.is_empty());
    let characters = parts.flat_map(|part| " ".chars().chain(part.chars()));
    characters.skip(1).take(max_chars).collect()
}

/// Decodes UTF-8, or UTF-16 with a byte order mark as Windows PowerShell writes it. Removes the byte order mark, and
/// replaces CRLF with LF.
pub fn decode_text(bytes: &[u8]) -> Option<String> {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
    (!has_errors).then(|| text.replace("\r\n", "\n"))
}

/// Returns the first `max_chars` characters of `text`.
pub fn truncate(text: &str, max_chars: usize) -> String {
    text.chars().take(max_chars).collect()
}

/// Formats a count with a noun whose plural ends in `s`: `1 file`, `2 files`.
pub fn plural(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Joins words as a sentence does: `a, b and c`.
pub fn enumerate<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    match Vec::from_iter(words).as_slice() {
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        words => words.concat(),
    }
}

/// Accepts the `dot-atom@dot-atom` form of an address (RFC 5322, section 3.4.1), with non-ASCII letters (RFC 6532).
pub fn is_email(text: &str) -> bool {
    let is_dot_atom = |text: &str, symbols: &str| {
        let is_valid = |character: char| character.is_alphanumeric() || symbols.contains(character);
        text.split('.')
            .all(|atom| !atom.is_empty() && atom.chars().all(is_valid))
    };
    text.split_once('@')
        .is_some_and(|(local, domain)| is_dot_atom(local, "!#$%&'*+-/=?^_`{|}~") && is_dot_atom(domain, "-"))
}

/// Formats a size in binary units, rounded down: `512 B`, `1.5 MiB`, `117 GiB`. `server.js` in the web client does the same.
pub fn format_size(bytes: u64) -> String {
    let power = bytes.max(1).ilog(1024);
    let unit = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"][power as usize];
    let tenths = (u128::from(bytes) * 10) >> (10 * power);
    if power == 0 || tenths >= 1000 {
        format!("{} {unit}", tenths / 10)
    } else {
        format!("{}.{} {unit}", tenths / 10, tenths % 10)
    }
}

/// Like [`format_size`], but as one word, as the command line writes sizes: `1.5MiB`.
pub fn compact_size(bytes: u64) -> String {
    format_size(bytes).replace(' ', "")
}

/// Parses ASCII digits. Unlike `str::parse`, it rejects a sign.
pub fn parse_decimal<T: std::str::FromStr>(digits: &[u8]) -> Option<T> {
    let text = str::from_utf8(digits).ok()?;
    if !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    text.parse().ok()
}

/// Starts `text` with a capital letter, unless it starts with a URL.
pub fn capitalize(text: impl std::fmt::Display) -> String {
    let mut text = text.to_string();
    if !text.split(' ').next().is_some_and(|word| word.contains("://"))
        && let Some(first) = text.get_mut(..1)
    {
        first.make_ascii_uppercase();
    }
    text
}

/// Replaces each span between backticks, with the backticks, by what `render` returns for its content.
///
/// This is only for presentation. A name can contain a backtick, so no decision may depend on the spans.
pub fn render_code_spans(text: &str, render: &dyn Fn(&str) -> String) -> String {
    let parts = text.split('`').enumerate();
    parts
        .map(|(index, part)| if index % 2 == 1 { render(part) } else { part.to_owned() })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_text_according_to_byte_order_mark() {
        for bytes in [
            &b"a\xc3\xa9"[..],
            b"\xef\xbb\xbfa\xc3\xa9",
            b"\xff\xfea\0\xe9\0",
            b"\xfe\xff\0a\0\xe9",
        ] {
            assert_eq!(decode_text(bytes).as_deref(), Some("a\u{e9}"));
        }
        assert_eq!(decode_text(b"#!/bin/sh\r\na\r").as_deref(), Some("#!/bin/sh\na\r"));
        assert_eq!((decode_text(b"a\xe9"), decode_text(b"\xff\xfea")), (None, None));
    }

    #[test]
    fn no_hidden_character_passes() {
        for hidden in "\0\r\x1b\u{9b}\u{200b}\u{200d}\u{2028}\u{202e}\u{2066}\u{feff}\u{e0041}".chars() {
            let text = format!("é{hidden}b\n");
            assert_eq!(sanitize(&text), "é\u{fffd}b\n");
            assert_eq!(excerpt(&text, 9), "é b");
            assert!(!visible(&text).contains(hidden));
        }
        assert_eq!(visible("a\u{202e}b\n"), "a⟨U+202E⟩b⟨U+000A⟩");
        assert_eq!(excerpt("\n é \r\n bcd", 4), "é bc");
    }

    #[test]
    fn formats_sizes() {
        for (bytes, expected) in [
            (0, "0 B"),
            (1023, "1023 B"),
            (1024, "1.0 KiB"),
            (1_234_567, "1.1 MiB"),
            (123_456_789, "117 MiB"),
            ((1 << 20) - 1, "1023 KiB"),
            (1 << 40, "1.0 TiB"),
            (u64::MAX, "15.9 EiB"),
        ] {
            assert_eq!(format_size(bytes), expected);
        }
    }

    #[test]
    fn decimal_numbers_have_only_digits() {
        assert_eq!(parse_decimal(b"007"), Some(7_u8));
        for text in ["", "+1", "-0", " 1", "256"] {
            assert_eq!(parse_decimal::<u8>(text.as_bytes()), None, "{text}");
        }
    }
}
