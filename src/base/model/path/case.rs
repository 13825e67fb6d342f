//! Case folding, for comparing names the way case-insensitive file systems do.
//!
//! The catalog records which storages are case-insensitive. `vfs` guards against other aliases by which a file can be
//! reached.

use unicode_normalization::UnicodeNormalization;

use super::VirtualPath;

impl VirtualPath {
    /// Returns the case-folded path, which is the same for all paths that differ only in case.
    #[must_use]
    pub fn fold_case(&self) -> Self {
        let mut bytes = Vec::with_capacity(self.0.len());
        for name in self.components() {
            bytes.push(b'/');
            bytes.extend(fold_case(name));
        }
        if bytes.is_empty() {
            return self.clone();
        }
        Self(bytes.into())
    }

    /// Returns this path with its leading components replaced by those of `other`, for as long as they differ only in
    /// case. Returns `None` if that changes nothing.
    pub fn with_case_of(&self, other: &Self) -> Option<Self> {
        let eq_ignore_case = |(ours, theirs): &(&[u8], &[u8])| ours == theirs || fold_case(ours) == fold_case(theirs);
        let shared = self
            .components()
            .zip(other.components())
            .take_while(eq_ignore_case)
            .count();
        let other_prefix = || other.components().take(shared);
        if self.components().take(shared).eq(other_prefix()) {
            return None;
        }
        // The length limit is not checked again, because a path that is being authorized must not become invalid here.
        let mut bytes = Vec::with_capacity(self.0.len() + other.0.len());
        for name in other_prefix().chain(self.components().skip(shared)) {
            bytes.push(b'/');
            bytes.extend_from_slice(name);
        }
        Some(Self(bytes.into()))
    }
}

/// Returns the case-folded name, which is the same for all names that differ only in case or in their Unicode
/// normalization form. The result is in NFC. Bytes that are not valid UTF-8 are left unchanged.
pub fn fold_case(name: &[u8]) -> Vec<u8> {
    let folded = fold_case_fragment(name);
    // Keep the original name if dropping ignorable characters leaves an empty name, `.` or `..`. The component would
    // otherwise disappear from its path or escape from it.
    match folded.as_slice() {
        b"" | b"." | b".." => name.to_vec(),
        _ => folded,
    }
}

/// Case-folds part of a name, such as a literal in a pattern. The result is empty if `part` has only ignorable
/// characters.
pub fn fold_case_fragment(part: &[u8]) -> Vec<u8> {
    if part.is_ascii() {
        return part.to_ascii_lowercase();
    }
    let mut folded = Vec::with_capacity(part.len());
    for chunk in part.utf8_chunks() {
        let visible = chunk.valid().chars().filter(|character| !is_ignorable(*character));
        // Round-trip through upper case: some lower-case letters share an upper-case form (`σ` and `ς`, `s` and `ſ`),
        // and some have no single upper-case letter (`ß`).
        let upper = visible.nfd().flat_map(char::to_lowercase).flat_map(char::to_uppercase);
        let lower: String = upper.flat_map(char::to_lowercase).nfc().collect();
        folded.extend(lower.into_bytes());
        folded.extend_from_slice(chunk.invalid());
    }
    folded
}

/// Returns whether `character` is an invisible `Default_Ignorable_Code_Point`, which Unicode-aware file systems skip
/// when they compare names.
fn is_ignorable(character: char) -> bool {
    matches!(
        character,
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
    fn only_case_variants_fold_to_same_name() {
        for (left, right, same) in [
            (&b"SECRET"[..], &b"secret"[..], true),
            ("Äpfel".as_bytes(), "äPFEL".as_bytes(), true),
            ("ΟΔΟΣ".as_bytes(), "οδος".as_bytes(), true),
            ("\u{212a}ey\u{17f}".as_bytes(), b"keys", true),
            ("Straße".as_bytes(), "STRA\u{1e9e}E".as_bytes(), true),
            ("se\u{ad}cret\u{200b}".as_bytes(), b"secret", true),
            ("CAFE\u{301}".as_bytes(), "caf\u{e9}".as_bytes(), true),
            ("e\u{34f}\u{301}".as_bytes(), "\u{e9}".as_bytes(), true),
            ("q\u{307}\u{323}".as_bytes(), "q\u{323}\u{307}".as_bytes(), true),
            ("\u{1112}\u{1161}\u{11ab}".as_bytes(), "\u{d55c}".as_bytes(), true),
            (b"A\xffB", b"a\xffb", true),
            (b"\xc4", b"\xe4", false),
            ("é".as_bytes(), b"e", false),
            ("\u{200b}".as_bytes(), b"", false),
            ("..\u{200b}".as_bytes(), b"..", false),
            (b"a.", b"a", false),
        ] {
            let is_equal = fold_case(left) == fold_case(right);
            assert_eq!(is_equal, same, "{} and {}", left.escape_ascii(), right.escape_ascii());
            assert_eq!(fold_case(&fold_case(left)), fold_case(left), "{}", left.escape_ascii());
        }
    }

    #[test]
    fn with_case_of_copies_case_of_shared_prefix() {
        let path = |text: &str| VirtualPath::parse(text.as_bytes()).unwrap();
        for (original, other, expected) in [
            ("/IN/Secret/A", "/in/secret", Some("/in/secret/A")),
            ("/IN", "/in/secret", Some("/in")),
            ("/IN/B", "/in/secret", Some("/in/B")),
            ("/in/secret/A", "/in/secret", None),
            ("/out/SECRET", "/in/secret", None),
            ("/", "/in", None),
            ("/IN", "/", None),
        ] {
            assert_eq!(
                path(original).with_case_of(&path(other)),
                expected.map(path),
                "{original} as {other}"
            );
        }
        assert_eq!(path("/A/Ä").fold_case(), path("/a/ä"));
        assert_eq!(path("/").fold_case(), path("/"));
    }
}
