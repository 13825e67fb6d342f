//! Names as a ZIP can carry them to any machine: what would lead elsewhere there is taken out, and no two fall together.
//! Pure.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};

use argosy_model::path::COMPONENT_BYTES_MAX;

/// What stands in the place of what cannot be carried.
const INSTEAD: char = '_';
/// An ending of a name that is longer is none: it is not kept when a number comes before it.
const ENDING_BYTES_MAX: usize = 16;
/// Bytes of a number with its brackets, for as many names as an archive may have.
const NUMBER_BYTES_MAX: usize = 12;

/// One part of a path for an archive. A name that is safe everywhere stays as it is. Elsewhere a backslash parts
/// folders, a colon ends a drive's letter or begins a hidden stream, and points and spaces at the end are dropped, so
/// that `.. ` would be the folder above. Bytes that are no UTF-8 cannot be said in a ZIP.
fn safe(name: &[u8]) -> Cow<'_, str> {
    let unsafe_one = |one: char| matches!(one, '\\' | ':' | '/') || one.is_control();
    let text = match std::str::from_utf8(name) {
        Ok(text) if !text.contains(unsafe_one) => Cow::Borrowed(text),
        _ => {
            let mut text = String::with_capacity(name.len());
            for chunk in name.utf8_chunks() {
                text.extend(
                    chunk
                        .valid()
                        .chars()
                        .map(|one| if unsafe_one(one) { INSTEAD } else { one }),
                );
                text.extend(chunk.invalid().iter().map(|_| INSTEAD));
            }
            Cow::Owned(text)
        }
    };
    if text.trim_end_matches(['.', ' ']).is_empty() {
        return Cow::Owned(text.chars().map(|_| INSTEAD).collect());
    }
    text
}

/// The names of one folder, each its own, in their order. Those that are safe as they are stay; of several that would
/// be the same, the others get a number.
pub(super) fn apart<'a>(names: impl Iterator<Item = &'a [u8]> + Clone) -> Vec<String> {
    let mut taken: HashSet<String> = HashSet::new();
    let first = names.clone().map(|name| {
        let safe = safe(name);
        let stays = safe.as_bytes() == name && taken.insert(safe.clone().into_owned());
        (safe, stays)
    });
    let first: Vec<(Cow<'_, str>, bool)> = first.collect();
    // The last number of a name: without it, many that fall together would each try all that were given before.
    let mut numbers: HashMap<(String, String), usize> = HashMap::new();
    first
        .into_iter()
        .map(|(safe, stays)| {
            if stays || taken.insert(safe.clone().into_owned()) {
                return safe.into_owned();
            }
            let (stem, ending) = parted(&safe);
            let number = numbers.entry((stem.to_owned(), ending.to_owned())).or_insert(1);
            loop {
                *number += 1;
                let name = format!("{stem} ({number}){ending}");
                if taken.insert(name.clone()) {
                    return name;
                }
            }
        })
        .collect()
}

/// A name as what stands before a number and what behind it: `a.txt` becomes `a (2).txt`. The first is cut where the
/// whole would be too long.
fn parted(name: &str) -> (&str, &str) {
    let cut = name
        .rfind('.')
        .filter(|cut| *cut > 0 && name.len() - cut <= ENDING_BYTES_MAX);
    let (stem, ending) = name.split_at(cut.unwrap_or(name.len()));
    let most = COMPONENT_BYTES_MAX - NUMBER_BYTES_MAX - ENDING_BYTES_MAX;
    (&stem[..stem.floor_char_boundary(most)], ending)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_name_that_would_lead_elsewhere_leads_nowhere() {
        for (name, expected) in [
            (&b"report 2026.txt"[..], "report 2026.txt"),
            (
                "\u{5e9}\u{5dc}\u{5d5}\u{5dd}".as_bytes(),
                "\u{5e9}\u{5dc}\u{5d5}\u{5dd}",
            ),
            (b".hidden", ".hidden"),
            (b"Foo Inc.", "Foo Inc."),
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
            assert_eq!(safe(name), expected, "{name:?}");
        }
    }

    #[test]
    fn names_that_fall_together_get_numbers_and_those_that_are_safe_stay() {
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
        assert_eq!(apart(names.into_iter()), expected);
        let long = [b"\xfe".repeat(255), b"\xff".repeat(255)];
        let long = apart(long.iter().map(|name| &**name));
        assert!(long[0].len() == 255 && long[1].len() < 255);
        assert!(long[1].ends_with("_ (2)"), "{}", long[1]);
    }

    #[test]
    fn many_names_that_fall_together_are_told_apart_at_once() {
        let one = |number: u32| {
            (0..17)
                .map(|bit| if number >> bit & 1 == 0 { b':' } else { b'\\' })
                .collect()
        };
        let alike: Vec<Vec<u8>> = (0..100_000).map(one).collect();
        // Each is another, but not once it is cut to have room for a number.
        let long = |number: u32| {
            format!(
                "{}{:06}{}",
                "a".repeat(240),
                number / 2,
                ["_", ":"][number as usize % 2]
            )
        };
        let long: Vec<Vec<u8>> = (0..100_000).map(|number| long(number).into_bytes()).collect();
        for names in [alike, long] {
            let apart: BTreeSet<String> = apart(names.iter().map(|name| &**name)).into_iter().collect();
            assert_eq!(apart.len(), names.len());
        }
    }

    /// Names as a file system may have them, rich in what is dangerous.
    fn name() -> impl Strategy<Value = Vec<u8>> {
        let byte = prop_oneof![
            prop::sample::select(&b"..\\\\:: _ab(2)\x01\x7f\xff\xc3\xa9"[..]),
            (1..=255_u8).prop_filter("no name has it", |byte| *byte != b'/'),
        ];
        let any = prop::collection::vec(byte, 1..=12).boxed();
        let long = prop::collection::vec(1..=46_u8, 250..=255).boxed();
        prop_oneof![9 => any, 1 => long].prop_filter("no name of its own", |name| !matches!(&**name, b"." | b".."))
    }

    proptest! {
        #[test]
        fn whatever_a_folder_holds_comes_out_safe_and_apart(names in prop::collection::btree_set(name(), 0..40)) {
            let out = apart(names.iter().map(|name| &**name));
            prop_assert_eq!(out.len(), names.len());
            prop_assert_eq!(out.iter().collect::<BTreeSet<_>>().len(), names.len(), "two are the same: {:?}", out);
            for (name, out) in names.iter().zip(&out) {
                let dangerous = |one: char| "/\\:".contains(one) || one.is_control();
                prop_assert!(!out.contains(dangerous), "{:?} became {:?}", name, out);
                prop_assert!(!out.trim_end_matches(['.', ' ']).is_empty(), "{:?} became {:?}", name, out);
                prop_assert!(out.len() <= COMPONENT_BYTES_MAX);
                if safe(name).as_bytes() == &**name {
                    prop_assert_eq!(out.as_bytes(), &**name, "it was safe");
                }
            }
        }
    }
}
