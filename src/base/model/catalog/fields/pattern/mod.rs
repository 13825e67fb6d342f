//! Globs and regular expressions for virtual paths and file names, compiled once and limited in size.
//!
//! Patterns match characters. A byte that is not valid UTF-8 counts as one character, which only wildcards and negated
//! classes match.
//!
//! The regex engine never backtracks, so matching takes time linear in the length of the path for any pattern.

mod case;

use std::borrow::Cow;
use std::sync::OnceLock;

use argosy_util::error::explained;
use regex::{Regex, RegexBuilder};
use regex_automata::hybrid::LazyStateID;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson;
use regex_automata::util::syntax;
use regex_automata::{Anchored, Input, meta};
use regex_syntax::hir::{Hir, Look};
use regex_syntax::utf8::{Utf8Sequence, Utf8Sequences};
use unicode_normalization::UnicodeNormalization;

use crate::catalog::limits::{
    MAX_COMPILED_PATTERN_BYTES, MAX_COMPILED_STORED_PATTERN_BYTES, MAX_PATTERN_BYTES, MAX_PATTERN_NESTING,
};
use crate::path::fold_case_fragment;

/// What a short pattern counts in the budgets of a tenant.
const UNIT_BYTES: usize = 4 * 1024;

/// The syntax of a pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Syntax {
    /// A glob. `*` and `?` do not match `/`, but `**` does. `[a-z]`, `{a,b}` and `\` have their usual meaning.
    Glob,
    /// A regular expression that must match the entire input. `.` also matches a newline, and `\w` any letter.
    Regex,
}

impl Syntax {
    /// Returns the syntax and the source of a pattern for file names, which is written as a glob or as `/^REGEX$/`. No glob
    /// has that form, because a name cannot contain a slash.
    pub fn of_name_pattern(text: &str) -> (Self, &str) {
        match text.strip_prefix('/').and_then(|rest| rest.strip_suffix('/')) {
            Some(source) => (Self::Regex, source),
            None => (Self::Glob, text),
        }
    }

    /// Returns what a pattern counts in the budgets of a tenant, which is roughly proportional to its compiled size.
    ///
    /// It does not depend on the regex engine, so that all releases agree and nothing has to be compiled first.
    pub fn charged_bytes(self, source: &str) -> usize {
        let mut units = 1 + source.len() / 32;
        if self == Self::Regex {
            // Only counted repetitions and Unicode classes make a program much larger than its source.
            let markers = ["{", "(?", r"\d", r"\D"];
            if self.has_letter_class(source) || markers.into_iter().any(|marker| source.contains(marker)) {
                units = units.max(16 * self.size_factor(source));
            }
            // A search stores the positions of all groups for each state.
            units = units.saturating_mul(1 + source.matches('(').count() / 4);
        }
        units.saturating_mul(UNIT_BYTES)
    }

    /// Returns whether `source` has a class such as `\w`, each of which compiles to about 50 KiB.
    fn has_letter_class(self, source: &str) -> bool {
        let classes = [r"\w", r"\W", r"\p", r"\P"];
        self == Self::Regex && classes.into_iter().any(|class| source.contains(class))
    }

    /// Returns the factor by which the program of `source` may exceed the usual limits.
    fn size_factor(self, source: &str) -> usize {
        if self.has_letter_class(source) { 4 } else { 1 }
    }

    /// Returns the size to which each search cache of a pattern may grow.
    fn cache_bytes(self, source: &str) -> usize {
        (4 * self.charged_bytes(source)).min(MAX_COMPILED_PATTERN_BYTES)
    }
}

/// The input that a pattern is matched against.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// The entire virtual path. Case matters, except in a denial or on a case-insensitive storage.
    Path,
    /// The last path component, ignoring case: `*.exe` also matches `SETUP.EXE`.
    FileName,
}

/// An invalid pattern. The message follows a field name.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum PatternError {
    #[error("is empty")]
    Empty,
    #[error("is {0} bytes long; the limit is {MAX_PATTERN_BYTES}")]
    TooLong(usize),
    #[error("exceeds the limit of {0} bytes when compiled")]
    #[hint("use smaller repetition counts, or a small class such as [a-z0-9_]")]
    TooComplex(usize),
    #[error("is not a valid glob: {0}")]
    Glob(String),
    #[error("is not a valid regular expression: {0}")]
    Regex(String),
}

/// A compiled pattern. Patterns are equal if they have the same syntax, scope and source.
#[derive(Clone)]
pub struct Pattern {
    syntax: Syntax,
    scope: Scope,
    source: String,
    compiled: Regex,
    /// Variants for case-folded input: index 0 for allow rules, index 1 for deny rules. Each is compiled on first use
    /// and is `None` if it would be too large.
    folded: [OnceLock<Option<Box<meta::Regex>>>; 2],
}

impl Pattern {
    /// Compiles `source`.
    ///
    /// # Errors
    /// Fails if `source` is empty, malformed or longer than [`MAX_PATTERN_BYTES`] bytes, or if the compiled program
    /// would exceed [`MAX_COMPILED_PATTERN_BYTES`] bytes, or four times that with a class such as `\w`.
    pub fn parse(syntax: Syntax, scope: Scope, source: &str) -> Result<Self, PatternError> {
        Self::compile(syntax, scope, source, MAX_COMPILED_PATTERN_BYTES)
    }

    /// Compiles a regular expression for paths, as the source of a transfer has it.
    pub fn path_regex(source: &str) -> Result<Self, PatternError> {
        Self::parse(Syntax::Regex, Scope::Path, source)
    }

    /// Compiles a pattern that was accepted earlier, using the higher limit [`MAX_COMPILED_STORED_PATTERN_BYTES`].
    ///
    /// The release that accepted it may have had a regex engine that needed less memory, and a node stops if it cannot
    /// decode stored data.
    pub(crate) fn from_stored(syntax: Syntax, scope: Scope, source: &str) -> Result<Self, PatternError> {
        Self::compile(syntax, scope, source, MAX_COMPILED_STORED_PATTERN_BYTES)
    }

    fn compile(syntax: Syntax, scope: Scope, source: &str, max_program_bytes: usize) -> Result<Self, PatternError> {
        if source.is_empty() {
            return Err(PatternError::Empty);
        }
        if source.len() > MAX_PATTERN_BYTES {
            return Err(PatternError::TooLong(source.len()));
        }
        let cache_bytes = syntax.cache_bytes(source);
        let max_program_bytes = max_program_bytes * syntax.size_factor(source);
        if syntax == Syntax::Regex {
            // Compile it unwrapped first: `a)(b` is invalid, but would become valid inside the anchoring group.
            build_regex(source, scope, max_program_bytes, cache_bytes)?;
        }
        let expression = anchored_regex(syntax, source)?;
        Ok(Self {
            syntax,
            scope,
            source: source.to_owned(),
            compiled: build_regex(&expression, scope, max_program_bytes, cache_bytes)?,
            folded: [OnceLock::new(), OnceLock::new()],
        })
    }

    /// Returns whether the pattern matches all of `bytes`, which is a path or a file name depending on the scope.
    pub fn matches(&self, bytes: &[u8]) -> bool {
        self.compiled.is_match(&as_text(bytes))
    }

    /// Returns what each group matches in `bytes`, starting with group 0, or nothing if the pattern does not match.
    pub fn groups<'a>(&self, bytes: &'a [u8]) -> Vec<&'a [u8]> {
        let text = as_text(bytes);
        let captures = self.compiled.captures(&text);
        let groups = captures.iter().flat_map(|captures| captures.iter());
        groups
            .map(|group| &bytes[group.map_or(0..0, |group| group.range())])
            .collect()
    }

    /// Returns the index of the group that has the name or the number `group`.
    pub fn group_index(&self, group: &str) -> Option<usize> {
        match group.parse() {
            Ok(index) => (index < self.compiled.captures_len()).then_some(index),
            Err(_) => self.compiled.capture_names().position(|name| name == Some(group)),
        }
    }

    /// Returns whether the pattern, as a denial, covers `bytes` in any case and Unicode normalization form.
    pub fn denies(&self, bytes: &[u8]) -> bool {
        if self.matches_folded(&fold_case_fragment(bytes), true) {
            return true;
        }

        // Folding changes the number of characters in some names, but `?` must match `ß`.
        !bytes.is_ascii() && self.matches_folded(case::lowercase(&as_text(bytes)).as_bytes(), true)
    }

    /// Matches case-insensitively against input that is already [case-folded](crate::path::fold_case).
    ///
    /// `is_deny` is set for deny rules. A rule that denies a name in one case denies it in every case, so `[!S]*`
    /// matches neither `S` nor `s` in an allow rule, and both in a deny rule. If the folded pattern cannot be compiled,
    /// matching fails closed: a deny rule matches and an allow rule does not.
    pub fn matches_folded(&self, folded: &[u8], is_deny: bool) -> bool {
        let compile = || {
            let expression = self.to_folded_hir(!is_deny)?;
            let max_bytes = MAX_COMPILED_STORED_PATTERN_BYTES * self.syntax.size_factor(&self.source);
            let config = meta::Config::new()
                .nfa_size_limit(Some(max_bytes))
                .hybrid_cache_capacity(self.syntax.cache_bytes(&self.source));
            let compiled = meta::Builder::new().configure(config).build_from_hir(&expression);
            compiled.ok().map(Box::new)
        };
        let compiled = self.folded[usize::from(is_deny)].get_or_init(compile);
        let text = as_text(folded);
        compiled
            .as_ref()
            .map_or(is_deny, |compiled| compiled.is_match(text.as_bytes()))
    }

    /// Returns the expression for case-folded input.
    fn to_folded_hir(&self, case_insensitive: bool) -> Option<Hir> {
        // In a class or before a repetition, a letter and its accent must be one character, as they are in the input.
        let composed: String = self.source.nfc().collect();
        let parsed = self.to_hir(&composed, case_insensitive);
        let parsed = parsed.or_else(|| self.to_hir(&self.source, case_insensitive));
        parsed.map(case::fold_hir)
    }

    /// Parses `source`, anchored, into the regex engine's intermediate representation.
    fn to_hir(&self, source: &str, case_insensitive: bool) -> Option<Hir> {
        let config = syntax::Config::new()
            .dot_matches_new_line(true)
            .case_insensitive(case_insensitive || self.scope == Scope::FileName)
            .nest_limit(MAX_PATTERN_NESTING);
        syntax::parse_with(&anchored_regex(self.syntax, source).ok()?, &config).ok()
    }

    /// Returns the state of the pattern's automaton after each of `prefixes`.
    ///
    /// An element is `None` if no input with that prefix can match. Prefixes with equal states match with the same
    /// suffixes. Returns `None` if the states cannot be computed within [`MAX_COMPILED_PATTERN_BYTES`].
    ///
    /// With `case_insensitive`, the prefixes must be [case-folded](crate::path::fold_case). Each call recompiles the
    /// pattern, so avoid it on hot paths.
    pub fn states_after<const N: usize>(
        &self,
        prefixes: [&[u8]; N],
        case_insensitive: bool,
    ) -> Option<[Option<MatchState>; N]> {
        let expression = if case_insensitive {
            self.to_folded_hir(false)?
        } else {
            self.to_hir(&self.source, false)?
        };

        let nfa = thompson::Compiler::new()
            .configure(
                thompson::Config::new()
                    .utf8(false)
                    .nfa_size_limit(Some(MAX_COMPILED_PATTERN_BYTES)),
            )
            .build_from_hir(&expression)
            .ok()?;
        // Fail instead of clearing a full cache, which would invalidate the state IDs.
        let config = DFA::config()
            .unicode_word_boundary(true)
            .cache_capacity(4 * MAX_COMPILED_PATTERN_BYTES)
            .minimum_cache_clear_count(Some(0));
        let automaton = DFA::builder().configure(config).build_from_nfa(nfa).ok()?;
        let mut cache = automaton.create_cache();

        let mut states = [None; N];
        for (prefix, slot) in prefixes.iter().zip(&mut states) {
            let prefix = as_text(prefix);
            let input = Input::new(prefix.as_bytes()).anchored(Anchored::Yes);
            let mut state = automaton.start_state_forward(&mut cache, &input).ok()?;
            for byte in prefix.as_bytes() {
                state = automaton.next_state(&mut cache, state, *byte).ok()?;
            }

            if state.is_quit() || state.is_unknown() {
                return None;
            }
            *slot = (!state.is_dead()).then_some(MatchState {
                id: state,
                matches_all: matches_every_suffix(&automaton, &mut cache, state)?,
            });
        }

        Some(states)
    }

    /// Returns whether the source shows that it matches the entire input. A regular expression does so if each of its
    /// alternatives begins with `^` and ends with `$`.
    pub(crate) fn is_anchored(&self) -> bool {
        if self.syntax == Syntax::Glob {
            return true;
        }
        syntax::parse(&self.source).is_ok_and(|expression| {
            let properties = expression.properties();
            properties.look_set_prefix().contains(Look::Start) && properties.look_set_suffix().contains(Look::End)
        })
    }

    /// Returns the pattern's syntax.
    pub fn syntax(&self) -> Syntax {
        self.syntax
    }

    /// Returns the pattern's source text.
    pub fn source(&self) -> &str {
        &self.source
    }
}

/// The state of a pattern's automaton after a prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MatchState {
    id: LazyStateID,
    /// Whether every longer input with this prefix matches, as for `/in/**` after `/in/`.
    pub matches_all: bool,
}

/// Returns whether every non-empty input leads from `start` to a match, or `None` if the cache is full.
fn matches_every_suffix(automaton: &DFA, cache: &mut Cache, start: LazyStateID) -> Option<bool> {
    /// Maximum number of states to visit. A pattern that needs more is assumed not to match everything.
    const MAX_STATES: usize = 16;
    let mut seen = Vec::new();
    let mut pending = vec![start];
    while let Some(state) = pending.pop() {
        let mut successors = Vec::new();
        for sequence in Utf8Sequences::new('\0', char::MAX) {
            successors.extend(states_after_character(automaton, cache, state, &sequence)?);
        }

        for next in successors {
            if seen.contains(&next) {
                continue;
            }
            if seen.len() == MAX_STATES || !automaton.next_eoi_state(cache, next).ok()?.is_match() {
                return Some(false);
            }
            seen.push(next);
            pending.push(next);
        }
    }
    Some(true)
}

/// Returns the states to which the characters in `sequence` lead from `start`, or `None` if the cache is full.
fn states_after_character(
    automaton: &DFA,
    cache: &mut Cache,
    start: LazyStateID,
    sequence: &Utf8Sequence,
) -> Option<Vec<LazyStateID>> {
    let mut states = vec![start];
    for range in sequence.as_slice() {
        for state in std::mem::take(&mut states) {
            for byte in range.start..=range.end {
                let next = automaton.next_state(cache, state, byte).ok()?;
                if !states.contains(&next) {
                    states.push(next);
                }
            }
        }
    }
    Some(states)
}

/// Returns `bytes` as text of the same length. Each invalid byte becomes NUL, which no name contains.
fn as_text(bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = std::str::from_utf8(bytes) {
        return Cow::Borrowed(text);
    }

    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(std::iter::repeat_n('\0', chunk.invalid().len()));
    }
    Cow::Owned(text)
}

/// Converts an expression from `globset`, which matches bytes and writes those above ASCII as `\xNN`, into one that
/// matches characters.
fn over_characters(expression: &str) -> String {
    let mut rest = expression.trim_start_matches("(?-u)");
    let mut converted = Vec::with_capacity(rest.len());
    while !rest.is_empty() {
        let digits = rest.strip_prefix(r"\x").and_then(|digits| digits.get(..2));
        if let Some(byte) = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            converted.push(byte);
            rest = &rest[4..];
            continue;
        }

        // An escaped backslash does not start another escape.
        let length = if rest.starts_with(r"\\") {
            2
        } else {
            rest.chars().next().map_or(1, char::len_utf8)
        };
        converted.extend_from_slice(&rest.as_bytes()[..length]);
        rest = &rest[length..];
    }
    String::from_utf8_lossy(&converted).into_owned()
}

/// Translates `source` into a regular expression that is anchored at both ends.
fn anchored_regex(syntax: Syntax, source: &str) -> Result<String, PatternError> {
    match syntax {
        Syntax::Regex => Ok(format!("^(?:{source})$")),
        Syntax::Glob => globset::GlobBuilder::new(source)
            .literal_separator(true)
            .backslash_escape(true)
            .build()
            .map(|glob| over_characters(glob.regex()))
            .map_err(|error| PatternError::Glob(error.kind().to_string())),
    }
}

fn build_regex(
    expression: &str,
    scope: Scope,
    max_program_bytes: usize,
    cache_bytes: usize,
) -> Result<Regex, PatternError> {
    // Let `.` match newlines, so that an unusual name cannot evade a catch-all pattern.
    RegexBuilder::new(expression)
        .dot_matches_new_line(true)
        .case_insensitive(scope == Scope::FileName)
        .size_limit(max_program_bytes)
        .dfa_size_limit(cache_bytes)
        .nest_limit(MAX_PATTERN_NESTING)
        .build()
        .map_err(|error| match error {
            regex::Error::CompiledTooBig(_) => PatternError::TooComplex(max_program_bytes),
            other => PatternError::Regex(last_error_line(&other.to_string())),
        })
}

/// Extracts the cause from the regex engine's multi-line error message, where it is on the last line.
fn last_error_line(text: &str) -> String {
    let last = text.lines().rev().find(|line| !line.trim().is_empty());
    last.unwrap_or(text).trim().trim_start_matches("error: ").to_owned()
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        (self.syntax, self.scope, &self.source) == (other.syntax, other.scope, &other.source)
    }
}

impl Eq for Pattern {}

/// Writes the pattern as a spec has it.
impl std::fmt::Display for Pattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self.syntax, self.scope) {
            (Syntax::Regex, Scope::FileName) => write!(f, "/{}/", self.source),
            _ => f.write_str(&self.source),
        }
    }
}

impl std::fmt::Debug for Pattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}({:?})", self.syntax, self.source)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn has_room_for_the_letter_classes_of_an_ordinary_name() {
        let pattern = Pattern::parse(Syntax::Regex, Scope::FileName, r"(\w{8})_(\w+)_\d{14}\.\w{3}").unwrap();

        assert!(pattern.matches("décembre_a_20301231235959.csv".as_bytes()));
        assert!(!pattern.denies(b"other.csv"));
    }

    #[test]
    fn matches_entire_input() {
        use Scope::{FileName, Path};
        use Syntax::{Glob, Regex};
        let check = |syntax, scope, source: &str, bytes: &[u8], matches: bool| {
            let pattern = Pattern::parse(syntax, scope, source).unwrap();
            assert_eq!(
                pattern.matches(bytes),
                matches,
                "{source} against {}",
                bytes.escape_ascii()
            );
        };
        check(Glob, Path, "/in/*.csv", b"/in/a.csv", true);
        check(Glob, Path, "/in/*.csv", b"/in/deep/a.csv", false);
        check(Glob, Path, "/in/**", b"/in/deep/a.csv", true);
        check(Glob, Path, "/in/**/b", b"/in/b", true);
        check(Glob, Path, "/in/**", b"/in", false);
        check(Glob, Path, "/in/?.{csv,txt}", b"/in/a.txt", true);
        check(Glob, Path, "/in/*", b"/in/\xff\xfe", true);
        check(Glob, Path, "/in/?", "/in/é".as_bytes(), true);
        check(Glob, Path, "/in/??", "/in/é".as_bytes(), false);
        check(Glob, Path, r"/\\xe9", br"/\xe9", true);
        check(Glob, Path, "/in/*.CSV", b"/in/a.csv", false);
        check(Glob, FileName, "*.exe", b"SETUP.EXE", true);
        check(Glob, FileName, "*.exe", b"bad\xffname.exe", true);
        check(Glob, FileName, "*.exe", b"two\nlines.exe", true);
        check(Regex, Path, "/in/[0-9]+", b"/in/12", true);
        check(Regex, Path, "/in/[0-9]+", b"/x/in/12", false);
        check(Regex, Path, "/in/[0-9]+", b"/in/12x", false);
        check(Regex, Path, "/a|/b", b"/b", true);
        check(Regex, Path, "/a|/b", b"/bc", false);
        check(Regex, FileName, r".*\.exe", b"x\xff\n.EXE", true);
    }

    #[test]
    fn matches_case_folded_input() {
        use Scope::{FileName, Path};
        use Syntax::{Glob, Regex};
        // The last two columns are the expected results for an allow rule and for a deny rule.
        for (syntax, scope, source, name, matches_allow, matches_deny) in [
            (Glob, Path, "/In/*.EXE", "/iN/a.eXe", true, true),
            (Glob, Path, "/Übung/*", "/ÜBUNG/a", true, true),
            (Glob, Path, "/{Ä,b}", "/ä", true, true),
            (Glob, FileName, "*.ÄÖ", "x.äö", true, true),
            (Glob, Path, "/in/[!S]*", "/in/S", false, true),
            (Glob, Path, "/in/[!S]*", "/in/s", false, true),
            (Glob, FileName, "[!S]*", "s", false, false),
            (Regex, Path, r"/STRASSE\D", "/Straße/", true, true),
            (Regex, Path, "/in/[A-F]+", "/in/abc", true, true),
            (Regex, Path, "/in/[A-F]+", "/in/xyz", false, false),
            (Regex, Path, "(?-i:/in/SECRET)", "/in/Secret", true, true),
            (Regex, Path, r"/\x{c4}\xE4", "/äÄ", true, true),
            (Regex, Path, "/aß?b", "/AB", true, true),
            (Regex, Path, "/a\u{200b}?b", "/b", false, false),
            (Regex, Path, "/(?u:.)", "/a", true, true),
        ] {
            let pattern = Pattern::parse(syntax, scope, source).unwrap();
            let folded = crate::path::fold_case(name.as_bytes());
            let actual = [false, true].map(|is_deny| pattern.matches_folded(&folded, is_deny));
            assert_eq!(actual, [matches_allow, matches_deny], "{source} against {name}");
        }
    }

    #[test]
    fn denial_covers_every_spelling_and_no_other_name() {
        use Syntax::{Glob, Regex};
        // The last two columns are names that are denied and names that are not.
        for (syntax, source, denied, innocent) in [
            (Glob, "caf?.txt", "café.txt cafe.txt", "caf.txt cafés.txt"),
            (Glob, "caf[éè]", "café cafè", "cafe cafê"),
            (Glob, "caf[E\u{301}E\u{300}]", "café cafè", "cafe"),
            (Glob, "??.txt", "한글.txt", "한.txt"),
            (Glob, "cafe*", "cafes", "café"),
            (Glob, "straße*", "straße strasse1", "strase"),
            (Glob, "*[!a-zA-Z]*", "é a1 a\u{200b}", "kiss"),
            (Glob, "*[À-ÿ]*", "é", "kiss"),
            (Glob, "*\u{202e}*", "a\u{202e}b", "ab"),
            (
                Regex,
                r"\w+\.key",
                "é.key a.\u{212a}ey ключ.key",
                "a-b.key €.key é.keys",
            ),
            (Regex, r"(?u)\w+\.key", "é.key", "ok"),
            (Regex, "(?u)caf.", "café", "ok caf cafés"),
            (Regex, "caf[à-ÿ]", "café", "cafe"),
            (Regex, r"\p{Lu}x", "éx", "1x"),
            (Regex, "é+", "éé", "ée"),
            (Regex, r".*\bclé\b.*", "la-clé", "clés"),
            (Regex, "(?-i)Secret", "secret", "secrets"),
        ] {
            for scope in [Scope::Path, Scope::FileName] {
                let pattern = Pattern::parse(syntax, scope, source).unwrap();
                for (names, expected) in [(denied, true), (innocent, false)] {
                    let cases = names.split(' ').flat_map(|name| [name.to_owned(), name.to_uppercase()]);
                    for name in cases.flat_map(|name| [name.nfc().collect::<String>(), name.nfd().collect()]) {
                        assert_eq!(pattern.denies(name.as_bytes()), expected, "{source} against {name:?}");
                    }
                }
            }
        }

        let pattern = Pattern::parse(Glob, Scope::Path, "/caf?").unwrap();
        assert!(pattern.denies("/CAFß".as_bytes()));
        assert!(pattern.denies(b"/CAF\xe9"));
    }

    #[test]
    fn reports_state_after_prefix() {
        use Syntax::{Glob, Regex};
        // `expected` is (can match below the first prefix, can match below the second, both states are equal).
        let check = |syntax, source: &str, first_prefix: &str, second_prefix: &str, expected: (bool, bool, bool)| {
            let pattern = Pattern::parse(syntax, Scope::Path, source).unwrap();
            let [first, second] = pattern
                .states_after([first_prefix.as_bytes(), second_prefix.as_bytes()], false)
                .unwrap();
            let actual = (first.is_some(), second.is_some(), first == second);
            assert_eq!(actual, expected, "{source} below {first_prefix} and {second_prefix}");
        };
        check(Glob, "/out/*.pdf", "/in/a/", "/in/b/", (false, false, true));
        check(Glob, "/out/*.pdf", "/out/", "/in/", (true, false, false));
        check(Glob, "/out/*.pdf", "/out/deep/", "/in/", (false, false, true));
        check(Glob, "/**/*.exe", "/in/a/", "/in/b/c/", (true, true, true));
        check(Glob, "/in/**/*.exe", "/in/a/", "/in/b/c/", (true, true, true));
        check(Glob, "/in/**/*.exe", "/in/a/", "/out/b/", (true, false, false));
        check(Glob, "/in/*/*.exe", "/in/a/", "/in/a/b/", (true, false, false));
        check(Regex, "/in/[a-f]+/x", "/in/abc/", "/in/xyz/", (true, false, false));
        check(Regex, "/in/.*", "/in/abc/", "/in/xyz/", (true, true, true));
        check(Regex, ".*secret.*", "/in/", "/in/secret/", (true, true, false));
    }

    #[test]
    fn rejects_invalid_or_oversized_patterns() {
        let check = |syntax, source: &str, expected: &str| {
            let error = Pattern::parse(syntax, Scope::Path, source).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains('\n'), "{source}: {error}");
        };
        check(Syntax::Regex, "(", "unclosed group");
        check(Syntax::Regex, "a)(b", "unopened group");
        check(Syntax::Regex, "((a{1000}){1000}){1000}", "when compiled");
        check(Syntax::Regex, &"(".repeat(500), "");
        check(Syntax::Regex, r"(?=look)", "look-around");
        check(Syntax::Regex, r"(a)\1", "backreferences");
        check(Syntax::Glob, "[a", "glob");
        check(Syntax::Glob, "{a", "glob");
        check(Syntax::Glob, "", "empty");
        check(Syntax::Glob, &"a".repeat(MAX_PATTERN_BYTES + 1), "limit");
    }
}
