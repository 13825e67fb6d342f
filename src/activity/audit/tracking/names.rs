//! Recognizes a file under the names that clients give it. The index has no catalog, so this ignores the settings.

use argosy_model::catalog::TemporaryNames;

/// What a client puts between the name of a file and a suffix of its own.
const SEPARATORS: [char; 2] = ['.', '-'];
/// Length of the hash that rclone puts before `.partial`.
const RCLONE_HASH_BYTES: usize = 8;
/// Minimum length of a word after an extension that counts as random.
const MIN_RANDOM_BYTES: usize = 8;

/// The name under which a file is meant to arrive, as far as the name of an upload shows it.
#[derive(Debug, Clone)]
pub struct FinalName {
    /// In lower case. It is empty for a temporary name that is entirely random.
    text: String,
    is_from_temporary: bool,
}

impl FinalName {
    /// Removes from `name` what makes it temporary.
    pub fn of(name: &str) -> Self {
        let name = name.to_lowercase();
        if !TemporaryNames::default().contains(name.as_bytes()) {
            let start = without_random_suffix(&name);
            return Self {
                text: start.unwrap_or(&name).to_owned(),
                is_from_temporary: start.is_some(),
            };
        }

        let is_hash = |text: &str| text.len() == RCLONE_HASH_BYTES;
        let text = match name.rsplit_once('.') {
            _ if name.starts_with(".in.") => &name[".in.".len()..],
            Some((rest, "partial")) => match rest.rsplit_once('.') {
                Some((start, hash)) if is_hash(hash) => start,
                _ => rest,
            },
            Some((rest, _)) => rest,
            None => name.as_str(),
        };
        Self {
            text: text.trim_matches('.').to_owned(),
            is_from_temporary: true,
        }
    }

    /// Returns whether an upload of `later` can be another attempt to send the same file.
    pub fn is_repeated_by(&self, later: &Self) -> bool {
        if !self.is_from_temporary {
            return self.text == later.text;
        }

        let suffix = self.text.strip_prefix(later.text.as_str());
        let is_same = suffix.is_some_and(|suffix| suffix.is_empty() || suffix.starts_with(SEPARATORS));

        // Scripts also replace the extension, as in `orders.tmp` for `orders.csv`.
        let stem = later.text.rsplit_once('.').map(|(stem, _)| stem);
        is_same || stem == Some(self.text.as_str())
    }

    pub(super) fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns texts of which the name of any repetition contains one, the longest first.
    pub(super) fn prefixes(&self) -> impl Iterator<Item = &str> {
        let shorter = self.text.rmatch_indices(SEPARATORS).map(|(end, _)| &self.text[..end]);
        let count = if self.is_from_temporary { usize::MAX } else { 0 };
        std::iter::once(self.text.as_str()).chain(shorter.take(count))
    }
}

/// Returns `name` without the UUID or the random word that a client has put after its extension, if it has one.
fn without_random_suffix(name: &str) -> Option<&str> {
    let is_uuid = |text: &str| {
        let is_hexadecimal = text.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit());
        is_hexadecimal && text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
    };
    let is_random_word = |text: &str| {
        let has_letter = text.bytes().any(|byte| byte.is_ascii_alphabetic());
        text.len() >= MIN_RANDOM_BYTES && has_letter && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };

    name.match_indices(SEPARATORS).find_map(|(end, _)| {
        let start = &name[..end];
        let suffix = &name[end + 1..];
        (start.contains('.') && (is_uuid(suffix) || is_random_word(suffix))).then_some(start)
    })
}

/// Returns whether clients create the file `name` for themselves: for metadata, as a lock, or to test their access.
pub(super) fn is_auxiliary(name: &str) -> bool {
    const NAMES: [&str; 4] = [".ds_store", "thumbs.db", "ehthumbs.db", "desktop.ini"];
    const PREFIXES: [&str; 3] = ["._", "~$", ".~lock."];
    const TESTS: [&str; 6] = [
        "awsprogrammaticaccesstestobject",
        "writetest",
        "testwrite",
        "accesstest",
        "permissiontest",
        "privilegestest",
    ];

    let name = name.to_lowercase();
    let is_hidden = name.starts_with('.') && !TemporaryNames::default().contains(name.as_bytes());

    // The name of a test can have separators, a number and an extension, as in `write_test-1.txt`.
    let stem = name.split('.').next().unwrap_or_default();
    let letters = stem.replace(
        |character: char| character.is_ascii_digit() || "-_".contains(character),
        "",
    );

    is_hidden
        || NAMES.contains(&name.as_str())
        || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || TESTS.contains(&letters.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_suffix_belongs_to_one_attempt() {
        for (failed, later, is_repeated) in [
            ("order.csv.8e494bf7-7e41-4d3e-90ae-2ba155765c56", "order.csv", true),
            ("order.csv-4fQx81Zk", "order.csv", true),
            ("order-8e494bf7-7e41-4d3e-90ae-2ba155765c56", "order", false),
            ("orders.zip.001", "orders.zip", false),
            ("orders.csv.20300131", "orders.csv", false),
        ] {
            let repeats = FinalName::of(failed).is_repeated_by(&FinalName::of(later));
            assert_eq!(repeats, is_repeated, "{failed}");
        }
    }
}
