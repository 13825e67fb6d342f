//! Names as file systems that ignore case compare them.
//!
//! Which storages do so is left to the catalog; that a name is none of the other sorts by which a file can be reached, to
//! `vfs`.

use super::VirtualPath;

impl VirtualPath {
    /// The one spelling that stands for all that differ in case alone.
    #[must_use]
    pub fn folded(&self) -> Self {
        let mut bytes = Vec::with_capacity(self.0.len());
        for name in self.components() {
            bytes.push(b'/');
            bytes.extend(folded(name));
        }
        if bytes.is_empty() {
            return self.clone();
        }
        Self(bytes.into())
    }

    /// This path with its first names written as in `other`, as far as only their case differs. `None`: they are.
    pub fn spelled_as(&self, other: &Self) -> Option<Self> {
        let same = |(own, other): &(&[u8], &[u8])| own == other || folded(own) == folded(other);
        let shared = self.components().zip(other.components()).take_while(same).count();
        let others = || other.components().take(shared);
        if self.components().take(shared).eq(others()) {
            return None;
        }
        // Not measured anew: a path that is judged must not become none for its length.
        let mut bytes = Vec::with_capacity(self.0.len() + other.0.len());
        for name in others().chain(self.components().skip(shared)) {
            bytes.push(b'/');
            bytes.extend_from_slice(name);
        }
        Some(Self(bytes.into()))
    }
}

/// The one spelling of a name that stands for all that differ in case alone. What is no UTF-8 has the case of ASCII only.
pub fn folded(name: &[u8]) -> Vec<u8> {
    let folded = folded_part(name);
    // A name of little but what is ignored is left as it is: it must not vanish from its path, nor lead out of it.
    match folded.as_slice() {
        b"" | b"." | b".." => name.to_vec(),
        _ => folded,
    }
}

/// The same of what is no whole name, as a piece of a pattern. It is empty where nothing is left.
pub fn folded_part(part: &[u8]) -> Vec<u8> {
    if part.is_ascii() {
        return part.to_ascii_lowercase();
    }
    let mut folded = Vec::with_capacity(part.len());
    for chunk in part.utf8_chunks() {
        let seen = chunk.valid().chars().filter(|letter| !is_ignored(*letter));
        // There and back: some small letters share a capital (`σ` and `ς`, `s` and `ſ`), and some have none (`ß`).
        let large = seen.flat_map(char::to_lowercase).flat_map(char::to_uppercase);
        let small: String = large.flat_map(char::to_lowercase).collect();
        folded.extend(small.into_bytes());
        folded.extend_from_slice(chunk.invalid());
    }
    folded
}

/// Whether file systems that go by Unicode take a name with this character and one without it for the same: the
/// characters that are shown as nothing (`Default_Ignorable_Code_Point`).
fn is_ignored(letter: char) -> bool {
    matches!(
        letter,
        '\u{ad}'
            | '\u{34f}'
            | '\u{61c}'
            | '\u{115f}'..='\u{1160}'
            | '\u{17b4}'..='\u{17b5}'
            | '\u{180b}'..='\u{180f}'
            | '\u{200b}'..='\u{200f}'
            | '\u{202a}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}'
            | '\u{3164}'
            | '\u{fe00}'..='\u{fe0f}'
            | '\u{feff}'
            | '\u{ffa0}'
            | '\u{fff0}'..='\u{fff8}'
            | '\u{1bca0}'..='\u{1bca3}'
            | '\u{1d173}'..='\u{1d17a}'
            | '\u{e0000}'..='\u{e0fff}'
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_name_are_folded_alike_and_other_names_are_not() {
        for (one, other, same) in [
            (&b"SECRET"[..], &b"secret"[..], true),
            ("Äpfel".as_bytes(), "äPFEL".as_bytes(), true),
            ("ΟΔΟΣ".as_bytes(), "οδος".as_bytes(), true),
            ("\u{212a}ey\u{17f}".as_bytes(), b"keys", true),
            ("Straße".as_bytes(), "STRA\u{1e9e}E".as_bytes(), true),
            ("se\u{ad}cret\u{200b}".as_bytes(), b"secret", true),
            (b"A\xffB", b"a\xffb", true),
            (b"\xc4", b"\xe4", false),
            ("é".as_bytes(), b"e", false),
            ("\u{200b}".as_bytes(), b"", false),
            ("..\u{200b}".as_bytes(), b"..", false),
            (b"a.", b"a", false),
        ] {
            let alike = folded(one) == folded(other);
            assert_eq!(alike, same, "{} and {}", one.escape_ascii(), other.escape_ascii());
            assert_eq!(folded(&folded(one)), folded(one), "{}", one.escape_ascii());
        }
    }

    #[test]
    fn a_path_takes_the_spelling_of_another_as_far_as_both_are_the_same() {
        let path = |text: &str| VirtualPath::parse(text.as_bytes()).unwrap();
        for (own, other, expected) in [
            ("/IN/Secret/A", "/in/secret", Some("/in/secret/A")),
            ("/IN", "/in/secret", Some("/in")),
            ("/IN/B", "/in/secret", Some("/in/B")),
            ("/in/secret/A", "/in/secret", None),
            ("/out/SECRET", "/in/secret", None),
            ("/", "/in", None),
            ("/IN", "/", None),
        ] {
            assert_eq!(
                path(own).spelled_as(&path(other)),
                expected.map(path),
                "{own} as {other}"
            );
        }
        assert_eq!(path("/A/Ä").folded(), path("/a/ä"));
        assert_eq!(path("/").folded(), path("/"));
    }
}
