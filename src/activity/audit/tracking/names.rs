//! Recognizes a file under the names that clients give it. The index has no catalog, so this ignores the settings.

use argosy_model::catalog::TemporaryNames;

/// What a client puts between the name of a file and a suffix of its own.
const SEPARATORS: [char; 2] = ['.', '-'];
/// Length of the hash that rclone puts before `.partial`.
const RCLONE_HASH_BYTES: usize = 8;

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
            return Self {
                text: name,
                is_from_temporary: false,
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

/// Returns whether clients create the file `name` for themselves: for metadata, as a lock, or to test their access.
pub(super) fn is_auxiliary(name: &str) -> bool {
    const NAMES: [&str; 4] = [".ds_store", "thumbs.db", "ehthumbs.db", "desktop.ini"];
    const PREFIXES: [&str; 2] = ["._", "~$"];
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
