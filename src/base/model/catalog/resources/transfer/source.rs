//! The source of a transfer.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::fields::pattern::{PatternError, Scope, Syntax};
use crate::catalog::fields::{FilePattern, deserialize_patterns, serialize_patterns, validate_patterns};
use crate::catalog::limits::MAX_FILE_PATTERNS;
use crate::catalog::{FieldError, NameTemplate, Pattern, Ref, Storage};
use crate::path::VirtualPath;
use crate::units::{ByteSize, TimeSpan};

/// A folder, and the conditions that a file must all meet to be taken from it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TransferSource {
    /// The storage.
    pub storage: Ref<Storage>,
    /// The folder within the storage. It can contain dates, such as `/out/{date:%Y%m%d}`.
    #[serde(default)]
    #[schemars(extend("x-label" = "Folder"))]
    pub path: VirtualPath,
    /// Also take the files in subfolders.
    #[serde(default)]
    #[schemars(extend("x-label" = "Include subfolders"))]
    pub recursive: bool,
    /// Only files whose name matches one of these globs, such as `*.pdf` or `sales-{date-1d:%Y%m%d}.csv`. Case is ignored.
    #[serde(
        default,
        serialize_with = "serialize_patterns",
        deserialize_with = "deserialize_patterns"
    )]
    #[schemars(with = "Vec<FilePattern>", length(max = MAX_FILE_PATTERNS), extend("x-label" = "File patterns"))]
    #[schemars(extend("x-any-if-empty" = true))]
    pub include: Vec<Pattern>,
    /// No files whose name matches one of these globs.
    #[serde(
        default,
        serialize_with = "serialize_patterns",
        deserialize_with = "deserialize_patterns"
    )]
    #[schemars(with = "Vec<FilePattern>", length(max = MAX_FILE_PATTERNS))]
    #[schemars(extend("x-label" = "Excluded file patterns"))]
    pub exclude: Vec<Pattern>,
    /// Only files whose entire path below the folder, such as `eu/a.csv`, matches this regular expression. Name
    /// templates can use its groups.
    #[serde(default)]
    #[schemars(extend("format" = "byte-regex", "x-label" = "Regular expression"))]
    pub regex: Option<String>,
    /// Only files that were last modified at least this long ago.
    #[serde(default)]
    #[schemars(extend("x-max" = "36500d"))]
    pub min_age: Option<TimeSpan>,
    /// Only files that were last modified at most this long ago.
    #[serde(default)]
    #[schemars(extend("x-min" = "1s", "x-max" = "36500d"))]
    pub max_age: Option<TimeSpan>,
    /// Only files of at least this size. 1 leaves out the empty files that some senders create first.
    #[serde(default)]
    pub min_size: Option<ByteSize>,
    /// The time for which a file must stay unchanged before it is taken, unless its sender is known to be done. With 0,
    /// a file is taken at once.
    #[serde(default = "default_stable_for")]
    #[schemars(extend("x-max" = "1d", "x-label" = "Unchanged for"))]
    pub stable_for: TimeSpan,
    /// The time for which a file is left alone after its sender has renamed it or logged out. A file that is taken
    /// sooner stays in the source for this long.
    #[serde(default = "default_linger")]
    #[schemars(extend("x-max" = "1m", "x-label" = "Wait after the sender is done"))]
    pub linger: TimeSpan,
    /// Take a file only when this file exists next to it: `{name}.done`, `{stem}.ok`, or a fixed name such as `READY`
    /// for the whole folder. A marker covers the files that were there before it, and is not delivered.
    #[serde(default)]
    #[schemars(length(min = 1, max = 255), extend("x-label" = "Marker file"))]
    pub marker: Option<String>,
    /// The order in which files are started.
    #[serde(default)]
    pub order: FileOrder,
    /// Deliver one file at a time, and none after a file that has failed or is in doubt.
    #[serde(default)]
    pub strict_order: bool,
}

/// A sender that stalls for longer looks finished, and a few TCP retransmissions take more than 10 seconds.
fn default_stable_for() -> TimeSpan {
    TimeSpan::secs(30)
}

fn default_linger() -> TimeSpan {
    TimeSpan::secs(5)
}

/// The order in which a transfer starts files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FileOrder {
    /// The earliest modification time first.
    #[default]
    Oldest,
    /// The latest modification time first.
    Newest,
    /// By path, in the order of its bytes.
    Name,
}

/// Returns whether a template yields names in the same folder that have fixed text at their start or end.
pub(super) fn is_recognizable(template: &str) -> bool {
    !(template.contains(['/', '*']) || template.starts_with('{') && template.ends_with('}'))
}

impl TransferSource {
    /// Creates a source with the default options.
    pub fn new(storage: Ref<Storage>, path: VirtualPath) -> Self {
        Self {
            storage,
            path,
            recursive: false,
            include: Vec::new(),
            exclude: Vec::new(),
            regex: None,
            min_age: None,
            max_age: None,
            min_size: None,
            stable_for: default_stable_for(),
            linger: default_linger(),
            marker: None,
            order: FileOrder::default(),
            strict_order: false,
        }
    }

    /// Returns the part of `path` before its first date.
    pub fn fixed_path(&self) -> VirtualPath {
        crate::catalog::folders::fixed_path(&self.path)
    }

    /// Returns whether no condition leaves a file in the folder for another transfer.
    pub(super) fn takes_every_file(&self) -> bool {
        let has_patterns = !self.include.is_empty() || !self.exclude.is_empty() || self.regex.is_some();
        !has_patterns && self.min_age.is_none() && self.min_size.is_none() && self.marker.is_none()
    }

    /// Returns `false` if the fixed starts or ends of the globs rule out that a name is selected by both.
    pub(super) fn may_select_same_name(&self, other: &Self) -> bool {
        let affixes = |pattern: &Pattern| {
            let is_glob = pattern.syntax() == Syntax::Glob;
            let glob = if is_glob { pattern.source() } else { "" }.to_lowercase();
            let parts = || glob.split(['*', '?', '[', ']', '{', '}', '\\']);
            [parts().next(), parts().next_back()].map(|part| part.unwrap_or_default().to_owned())
        };

        let may_match_same = |own: &Pattern, theirs: &Pattern| {
            let [start, end] = affixes(own);
            let [prefix, suffix] = affixes(theirs);
            (start.starts_with(&prefix) || prefix.starts_with(&start))
                && (end.ends_with(&suffix) || suffix.ends_with(&end))
        };

        let mut own = self.include.iter();
        self.include.is_empty()
            || other.include.is_empty()
            || own.any(|own| other.include.iter().any(|theirs| may_match_same(own, theirs)))
    }

    /// Compiles `regex`, which is matched against the path below the folder, without a leading slash.
    ///
    /// # Errors
    /// Fails if `regex` is invalid, which validation prevents.
    pub fn pattern(&self) -> Result<Option<Pattern>, PatternError> {
        let compile = |regex| Pattern::from_stored(Syntax::Regex, Scope::Path, regex);
        self.regex.as_deref().map(compile).transpose()
    }

    /// Returns the compiled `regex`.
    pub(super) fn validate(&self) -> Result<Option<Pattern>, FieldError> {
        validate_patterns("include", &self.include)?;
        validate_patterns("exclude", &self.exclude)?;
        if let Some(index) = (self.include.iter()).position(|pattern| pattern.source().starts_with(".argosy-")) {
            let reason = "can never match, because Argosy reserves the names that start with `.argosy-`";
            return Err(FieldError::new(format!("include[{index}]"), reason));
        }
        if self.max_age.is_some() && self.min_age >= self.max_age {
            return Err(FieldError::new("max_age", "must be greater than `min_age`"));
        }
        if let Some(marker) = &self.marker {
            let template = NameTemplate::parse(marker, None).map_err(|error| FieldError::new("marker", error))?;
            if !template.uses_only_name() || !is_recognizable(marker) {
                let reason = "must be the name of another file in the same folder, such as `{name}.done` or `READY`";
                return Err(FieldError::new("marker", reason));
            }
        }
        self.pattern().map_err(|error| FieldError::new("regex", error))
    }
}
