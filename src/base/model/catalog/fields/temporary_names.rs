//! The names under which clients store a file until it is complete.

use std::sync::{Arc, LazyLock};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Pattern;
use super::pattern::{Scope, Syntax};
use super::restrictions::{deserialize_patterns, serialize_patterns, validate_patterns};
use crate::catalog::FieldError;

/// These start the names of Argosy's own work files, and of LibreOffice's locks, which name a user and a computer. No
/// transfer takes such a file, so it is temporary with any patterns.
const PRIVATE_PREFIXES: [&[u8]; 2] = [b".argosy-", b".~lock."];

/// The documentation of file events names the client behind each pattern.
const DEFAULT_PATTERNS: [(Syntax, &str); 15] = [
    (Syntax::Glob, "*.filepart"),
    (Syntax::Glob, "*.partial"),
    (Syntax::Glob, "*.part"),
    (Syntax::Glob, "*.tmp"),
    (Syntax::Glob, "*.temp"),
    (Syntax::Glob, "*.writing"),
    (Syntax::Glob, "*.uploading"),
    (Syntax::Glob, "*.crdownload"),
    (Syntax::Glob, ".in.*"),
    (Syntax::Glob, ".goutputstream-*"),
    (Syntax::Glob, "~$*"),
    (Syntax::Glob, "._*"),
    (Syntax::Glob, ".DS_Store"),
    (Syntax::Glob, "Thumbs.db"),
    (Syntax::Glob, "desktop.ini"),
];

/// Patterns for temporary file names. Clones are cheap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TemporaryNames(Arc<[Pattern]>);

impl TemporaryNames {
    /// Returns whether `name`, the last component of a path, is temporary.
    pub fn contains(&self, name: &[u8]) -> bool {
        PRIVATE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
            || self.0.iter().any(|pattern| pattern.matches(name))
    }

    pub(crate) fn validate(&self) -> Result<(), FieldError> {
        validate_patterns("temporary_names", &self.0)
    }
}

impl Default for TemporaryNames {
    fn default() -> Self {
        static DEFAULT: LazyLock<Arc<[Pattern]>> = LazyLock::new(|| {
            let compile = |(syntax, source)| Pattern::parse(syntax, Scope::FileName, source).ok();
            DEFAULT_PATTERNS.into_iter().filter_map(compile).collect()
        });
        Self(DEFAULT.clone())
    }
}

impl Serialize for TemporaryNames {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serialize_patterns(&self.0, serializer)
    }
}

impl<'de> Deserialize<'de> for TemporaryNames {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserialize_patterns(deserializer).map(|patterns| Self(patterns.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_match_only_temporary_names() {
        let names = TemporaryNames::default();
        assert_eq!(names.0.len(), DEFAULT_PATTERNS.len());
        for name in [
            "a.csv.filepart",
            "a.csv.5f3a9c1e.partial",
            "A.TMP",
            ".in.a.csv",
            "~$a.docx",
            ".~lock.prices.csv#",
            "._a.csv",
            ".argosy-a",
        ] {
            assert!(names.contains(name.as_bytes()), "{name}");
        }
        for name in ["a.csv", "a.part1.rar", "tmp", "data.xml-customer", "acme-invoices"] {
            assert!(!names.contains(name.as_bytes()), "{name}");
        }
    }
}
