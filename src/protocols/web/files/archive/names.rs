//! Converts file names into unique ZIP entry names that cannot escape the extraction folder on any operating system.

use std::collections::{HashMap, HashSet};

use argosy_model::path::{MAX_COMPONENT_BYTES, windows};

/// Replaces unsafe characters.
const REPLACEMENT: char = '_';
/// A longer suffix is not treated as an extension when a number is inserted into a name.
const MAX_EXTENSION_BYTES: usize = 16;
/// Bytes reserved for a number and its parentheses. This is enough for the maximum number of entries in an archive.
const MAX_NUMBER_BYTES: usize = 12;

/// Sanitizes one path component. A name that is safe on every system is returned unchanged.
fn sanitize(name: &[u8]) -> String {
    let replace = |character: char| {
        if character == '/' || character.is_control() {
            REPLACEMENT
        } else {
            character
        }
    };
    let mut text = String::with_capacity(name.len());
    for chunk in windows::sanitize(name).utf8_chunks() {
        text.extend(chunk.valid().chars().map(replace));
        text.extend(chunk.invalid().iter().map(|_| REPLACEMENT));
    }
    text
}

/// Returns a unique, sanitized name for each entry of one folder, in the same order. Names that are already safe take
/// priority and stay unchanged. Other names get a number if they collide.
pub(super) fn unique_names<'a>(names: impl Iterator<Item = &'a [u8]> + Clone) -> Vec<String> {
    let mut taken: HashSet<String> = HashSet::new();
    let sanitized = names.clone().map(|name| {
        let safe_name = sanitize(name);
        let unchanged = safe_name.as_bytes() == name && taken.insert(safe_name.clone());
        (safe_name, unchanged)
    });
    let sanitized: Vec<(String, bool)> = sanitized.collect();

    // The last number used for each name. Without it, resolving many collisions would take quadratic time.
    let mut numbers: HashMap<(String, String), usize> = HashMap::new();
    sanitized
        .into_iter()
        .map(|(safe_name, unchanged)| {
            if unchanged || taken.insert(safe_name.clone()) {
                return safe_name;
            }

            let (stem, extension) = split_extension(&safe_name);
            let number = numbers.entry((stem.to_owned(), extension.to_owned())).or_insert(1);
            loop {
                *number += 1;
                let name = format!("{stem} ({number}){extension}");
                if taken.insert(name.clone()) {
                    return name;
                }
            }
        })
        .collect()
}

/// Splits a name into stem and extension, so that `a.txt` can become `a (2).txt`. Truncates the stem to leave space for
/// the number.
fn split_extension(name: &str) -> (&str, &str) {
    let dot = name
        .rfind('.')
        .filter(|dot| *dot > 0 && name.len() - dot <= MAX_EXTENSION_BYTES);
    let (stem, extension) = name.split_at(dot.unwrap_or(name.len()));
    let max_stem_bytes = MAX_COMPONENT_BYTES - MAX_NUMBER_BYTES - MAX_EXTENSION_BYTES;
    (&stem[..stem.floor_char_boundary(max_stem_bytes)], extension)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn sanitizes_unsafe_names() {
        for (name, expected) in [
            (&b"report 2026.txt"[..], "report 2026.txt"),
            (
                "\u{5e9}\u{5dc}\u{5d5}\u{5dd}".as_bytes(),
                "\u{5e9}\u{5dc}\u{5d5}\u{5dd}",
            ),
            (b".hidden", ".hidden"),
            (b"Foo Inc.", "Foo Inc_"),
            (b"nul.txt", "_nul.txt"),
            (b"..\\..\\evil.exe", ".._.._evil.exe"),
            (b"\\\\server\\share", "__server_share"),
            (b"C:", "C_"),
            (b"C:\\Windows", "C__Windows"),
            (b"file.txt:stream", "file.txt_stream"),
            (b"...", "___"),
            (b".. ", "___"),
            (b" ", "_"),
            (b"a\r\nb\x1b[2J", "a__b_[2J"),
            (b"M\xfcller.txt", "M_ller.txt"),
        ] {
            assert_eq!(sanitize(name), expected, "{name:?}");
        }
    }

    #[test]
    fn numbers_collisions_and_preserves_safe_names() {
        let names: [&[u8]; 7] = [b"a:b.txt", b"a\\b.txt", b"a_b.txt", b"a_b (2).txt", b"x", b"x", b"\xff"];
        let expected = [
            "a_b (3).txt",
            "a_b (4).txt",
            "a_b.txt",
            "a_b (2).txt",
            "x",
            "x (2)",
            "_",
        ];
        assert_eq!(unique_names(names.into_iter()), expected);
        let long = [b"\xfe".repeat(255), b"\xff".repeat(255)];
        let long = unique_names(long.iter().map(|name| &**name));
        assert!(long[0].len() == 255 && long[1].len() < 255);
        assert!(long[1].ends_with("_ (2)"), "{}", long[1]);
    }

    #[test]
    fn resolves_many_collisions_quickly() {
        let name_for = |number: u32| {
            (0..17)
                .map(|bit| if number >> bit & 1 == 0 { b':' } else { b'\\' })
                .collect()
        };
        let colliding: Vec<Vec<u8>> = (0..100_000).map(name_for).collect();
        // These names are distinct, but collide once they are truncated to fit a number.
        let long = |number: u32| {
            format!(
                "{}{:06}{}",
                "a".repeat(240),
                number / 2,
                ["_", ":"][number as usize % 2]
            )
        };
        let long: Vec<Vec<u8>> = (0..100_000).map(|number| long(number).into_bytes()).collect();
        for names in [colliding, long] {
            let unique: BTreeSet<String> = unique_names(names.iter().map(|name| &**name)).into_iter().collect();
            assert_eq!(unique.len(), names.len());
        }
    }

    /// Generates valid file names with a high proportion of unsafe characters.
    fn name() -> impl Strategy<Value = Vec<u8>> {
        let byte = prop_oneof![
            prop::sample::select(&b"..\\\\:: _ab(2)\x01\x7f\xff\xc3\xa9"[..]),
            (1..=255_u8).prop_filter("names cannot contain a slash", |byte| *byte != b'/'),
        ];
        let any = prop::collection::vec(byte, 1..=12).boxed();
        let long = prop::collection::vec(1..=46_u8, 250..=255).boxed();
        prop_oneof![9 => any, 1 => long]
            .prop_filter("`.` and `..` are not names", |name| !matches!(&**name, b"." | b".."))
    }

    proptest! {
        #[test]
        fn names_are_always_safe_and_unique(names in prop::collection::btree_set(name(), 0..40)) {
            let out = unique_names(names.iter().map(|name| &**name));
            prop_assert_eq!(out.len(), names.len());
            prop_assert_eq!(out.iter().collect::<BTreeSet<_>>().len(), names.len(), "duplicate names: {:?}", out);
            for (name, out) in names.iter().zip(&out) {
                let dangerous = |character: char| "/\\:".contains(character) || character.is_control();
                prop_assert!(!out.contains(dangerous), "{:?} became {:?}", name, out);
                prop_assert!(windows::ambiguity(out.as_bytes()).is_none(), "{:?} became {:?}", name, out);
                prop_assert!(out.len() <= MAX_COMPONENT_BYTES);
                if sanitize(name).as_bytes() == &**name {
                    prop_assert_eq!(out.as_bytes(), &**name, "a safe name was changed");
                }
            }
        }
    }
}
