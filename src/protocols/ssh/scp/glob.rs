//! Shell-style path expansion: unquoted `*`, `?` and `[...]` within a path component, and a leading `~`.
//!
//! Matching is iterative and backtracks only to the last `*`, so it takes O(pattern length × name length) steps.

use std::ops::RangeInclusive;

use argosy_model::path::VirtualPath;
use argosy_util::error::Message;
use argosy_vfs::{FileType, VfsError};

use super::ScpContext;
use super::limits::{MAX_GLOB_MATCH_BYTES, MAX_GLOB_MATCHES, MAX_GLOB_SCANNED};
use super::shell_words::ShellWord;

/// An element of a pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Token {
    /// A literal byte.
    Byte(u8),
    /// `?`
    AnyByte,
    /// `*`
    Star,
    /// `[...]`
    Set(ByteSet),
}

/// A set of bytes stored as a bitmap, so that matching takes constant time even if a client sends thousands of ranges.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct ByteSet([u64; 4]);

impl ByteSet {
    fn insert_range(&mut self, range: RangeInclusive<u8>) {
        for byte in range {
            self.0[usize::from(byte / 64)] |= 1_u64 << (byte % 64);
        }
    }

    fn contains(&self, byte: u8) -> bool {
        (self.0[usize::from(byte / 64)] >> (byte % 64)) & 1 == 1
    }

    fn negated(self) -> Self {
        Self(self.0.map(|bits| !bits))
    }
}

/// One component of a path.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Component {
    /// The component with quotes removed.
    bytes: Vec<u8>,
    /// `None` if the component has no wildcards.
    pattern: Option<Vec<Token>>,
}

impl Component {
    fn new(bytes: &[u8], quoted: &[bool]) -> Self {
        let tokens = tokenize(bytes, quoted);
        let is_pattern = tokens.iter().any(|token| !matches!(token, Token::Byte(_)));
        Self {
            bytes: bytes.to_vec(),
            pattern: is_pattern.then_some(tokens),
        }
    }
}

fn tokenize(bytes: &[u8], quoted: &[bool]) -> Vec<Token> {
    let mut tokens = Vec::with_capacity(bytes.len());
    let mut index = 0;
    // If one `[` is unclosed, all later ones are too. Remembering this avoids rescanning the rest for each bracket.
    let mut may_close = true;

    while index < bytes.len() {
        let token = match bytes[index] {
            byte if quoted[index] => Token::Byte(byte),
            b'?' => Token::AnyByte,
            b'*' => Token::Star,
            b'[' if may_close => match parse_set(&bytes[index + 1..], &quoted[index + 1..]) {
                Some((set, length)) => {
                    index += length;
                    Token::Set(set)
                }
                None => {
                    may_close = false;
                    Token::Byte(b'[')
                }
            },
            byte => Token::Byte(byte),
        };

        // Consecutive stars are equivalent to one.
        if token != Token::Star || tokens.last() != Some(&Token::Star) {
            tokens.push(token);
        }
        index += 1;
    }

    tokens
}

/// Parses a bracket expression, starting after its `[`. Returns the set and the number of bytes consumed, or `None` if
/// there is no closing `]`.
fn parse_set(bytes: &[u8], quoted: &[bool]) -> Option<(ByteSet, usize)> {
    let is_unquoted = |index: usize, byte: u8| bytes.get(index) == Some(&byte) && !quoted[index];
    let negated = is_unquoted(0, b'!') || is_unquoted(0, b'^');
    let first = usize::from(negated);
    let mut set = ByteSet::default();
    let mut index = first;
    loop {
        let byte = *bytes.get(index)?;
        // A `]` in the first position is a literal.
        if is_unquoted(index, b']') && index > first {
            return Some((if negated { set.negated() } else { set }, index + 1));
        }
        if is_unquoted(index + 1, b'-') && index + 2 < bytes.len() && !is_unquoted(index + 2, b']') {
            set.insert_range(byte..=bytes[index + 2]);
            index += 3;
        } else {
            set.insert_range(byte..=byte);
            index += 1;
        }
    }
}

/// Returns `true` if all of `name` matches `pattern`. A leading dot matches only a literal dot.
fn matches(pattern: &[Token], name: &[u8]) -> bool {
    if name.first() == Some(&b'.') && pattern.first() != Some(&Token::Byte(b'.')) {
        return false;
    }

    let mut token = 0;
    let mut byte = 0;
    // Positions of the last `*` in the pattern and of the end of its current match in the name.
    let mut backtrack = None;

    while byte < name.len() {
        let matched = match pattern.get(token) {
            Some(Token::Star) => {
                backtrack = Some((token, byte));
                token += 1;
                continue;
            }
            Some(Token::AnyByte) => true,
            Some(Token::Byte(expected)) => *expected == name[byte],
            Some(Token::Set(set)) => set.contains(name[byte]),
            None => false,
        };

        if matched {
            token += 1;
            byte += 1;
        } else if let Some((star, star_end)) = backtrack {
            backtrack = Some((star, star_end + 1));
            token = star + 1;
            byte = star_end + 1;
        } else {
            return false;
        }
    }

    pattern[token..].iter().all(|token| *token == Token::Star)
}

/// The remaining glob expansion budget of one command.
pub struct GlobBudget {
    matches: usize,
    bytes: usize,
    scanned: usize,
}

impl Default for GlobBudget {
    fn default() -> Self {
        Self {
            matches: MAX_GLOB_MATCHES,
            bytes: MAX_GLOB_MATCH_BYTES,
            scanned: MAX_GLOB_SCANNED,
        }
    }
}

impl GlobBudget {
    fn consume(&mut self, matches: usize, scanned: usize) -> Result<(), VfsError> {
        let left = |left: usize, used| left.checked_sub(used);
        match (left(self.matches, matches), left(self.scanned, scanned)) {
            (Some(matches), Some(scanned)) => {
                self.matches = matches;
                self.scanned = scanned;
                Ok(())
            }
            (None, _) => Err(VfsError::Limit(Message::hinted(
                format!("the patterns match more than {MAX_GLOB_MATCHES} paths"),
                "copy the folder instead",
            ))),
            (_, None) => Err(VfsError::Limit(Message::hinted(
                format!("the patterns require scanning more than {MAX_GLOB_SCANNED} entries"),
                "copy the folder instead",
            ))),
        }
    }

    /// Accounts for `bytes` of matched paths kept in memory.
    fn reserve(&mut self, bytes: usize) -> Result<(), VfsError> {
        let left = self.bytes.checked_sub(bytes);
        self.bytes = left.ok_or_else(|| {
            VfsError::Limit(Message::hinted(
                format!("the matching paths exceed {MAX_GLOB_MATCH_BYTES} bytes in total"),
                "copy the folder instead",
            ))
        })?;
        Ok(())
    }

    /// Returns the memory reserved for `paths` to the budget.
    fn release(&mut self, paths: &[Vec<u8>]) {
        let bytes: usize = paths.iter().map(Vec::len).sum();
        self.bytes = MAX_GLOB_MATCH_BYTES.min(self.bytes + bytes);
    }
}

/// Expands `word` to the matching paths, sorted bytewise. Returns the word itself if it has no wildcards or nothing
/// matches.
pub(super) async fn expand(
    context: &ScpContext,
    word: &ShellWord,
    budget: &mut GlobBudget,
) -> Result<Vec<Vec<u8>>, VfsError> {
    let word = expand_tilde(
        word,
        context.session.account().as_str(),
        &context.session.start_folder(),
    );

    let components = split_components(&word);
    if components.iter().all(|component| component.pattern.is_none()) {
        budget.consume(1, 0)?;
        return Ok(vec![word.bytes]);
    }

    let root: &[u8] = if word.bytes.first() == Some(&b'/') { b"/" } else { b"" };
    let mut paths = vec![root.to_vec()];
    let mut in_literal_prefix = true;
    for component in &components {
        let mut next = Vec::new();
        for folder in &paths {
            match &component.pattern {
                Some(pattern) => next.extend(list_matches(context, folder, pattern, budget).await?),
                None => {
                    let path = join_path(folder, &component.bytes);
                    if in_literal_prefix || stat_file_type(context, &path, budget).await?.is_some() {
                        budget.reserve(path.len())?;
                        next.push(path);
                    }
                }
            }
        }

        in_literal_prefix &= component.pattern.is_none();
        budget.release(&paths);
        paths = next;
    }

    if word.bytes.last() == Some(&b'/') {
        let mut folders = Vec::new();
        for path in paths {
            if stat_file_type(context, &path, budget).await? == Some(FileType::Folder) {
                folders.push(path);
            }
        }
        paths = folders;
    }

    paths.sort();
    if paths.is_empty() {
        paths.push(word.bytes);
    }

    Ok(paths)
}

/// Replaces a leading `~` or `~ACCOUNT` with the start folder. Other user names are not
/// expanded.
pub(super) fn expand_tilde(word: &ShellWord, account: &str, start_folder: &VirtualPath) -> ShellWord {
    if !word.starts_with_tilde() {
        return word.clone();
    }
    let end = word.bytes.iter().position(|byte| *byte == b'/');
    let end = end.unwrap_or(word.bytes.len());
    let name = &word.bytes[1..end];
    if !name.is_empty() && name != account.as_bytes() {
        return word.clone();
    }
    let mut home = ShellWord::default().into_absolute(start_folder);
    for (byte, quoted) in word.bytes[end..].iter().zip(&word.quoted[end..]).skip(1) {
        home.push(*byte, *quoted);
    }
    home
}

fn split_components(word: &ShellWord) -> Vec<Component> {
    let mut components = Vec::new();
    let mut start = 0;
    let ends = word.bytes.iter().enumerate().filter(|(_, byte)| **byte == b'/');
    for end in ends.map(|(index, _)| index).chain([word.bytes.len()]) {
        if end > start {
            components.push(Component::new(&word.bytes[start..end], &word.quoted[start..end]));
        }
        start = end + 1;
    }
    components
}

fn join_path(folder: &[u8], name: &[u8]) -> Vec<u8> {
    let separator: &[u8] = match folder.last() {
        None | Some(b'/') => b"",
        Some(_) => b"/",
    };
    [folder, separator, name].concat()
}

/// Returns the file type at `path`, or `None` if it does not exist or is not accessible.
async fn stat_file_type(
    context: &ScpContext,
    path: &[u8],
    budget: &mut GlobBudget,
) -> Result<Option<FileType>, VfsError> {
    budget.consume(0, 1)?;
    // A cached lookup completes without yielding, so give other tasks a chance to run.
    tokio::task::coop::consume_budget().await;
    let Ok(path) = context.resolve(path) else {
        return Ok(None);
    };
    let attributes = context.vfs.attributes(&context.session, &path, true).await;
    Ok(attributes.ok().map(|attributes| attributes.file_type))
}

/// Returns the paths in `folder` whose names match `pattern`. The result is empty if `folder` is not a folder or may
/// not be listed.
async fn list_matches(
    context: &ScpContext,
    folder: &[u8],
    pattern: &[Token],
    budget: &mut GlobBudget,
) -> Result<Vec<Vec<u8>>, VfsError> {
    let mut paths = Vec::new();
    let Ok(path) = context.resolve(folder) else {
        return Ok(paths);
    };

    let mut listing = match context.vfs.list(&context.session, &path).await {
        Ok(listing) => listing,
        Err(error @ (VfsError::Revoked(_) | VfsError::Io(_) | VfsError::Busy(_) | VfsError::Unaudited(_))) => {
            return Err(error);
        }
        Err(_) => return Ok(paths),
    };

    loop {
        let entries = listing.next(argosy_vfs::limits::MAX_BATCH_ENTRIES).await?;
        if entries.is_empty() {
            return Ok(paths);
        }

        let before = paths.len();
        let names = entries.iter().map(|entry| &entry.name);
        let matching = names.filter(|name| matches(pattern, name));
        paths.extend(matching.map(|name| join_path(folder, name)));

        budget.consume(paths.len() - before, entries.len())?;
        budget.reserve(paths[before..].iter().map(Vec::len).sum())?;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::scp::shell_words;

    fn first_word(text: &str) -> ShellWord {
        shell_words::split(text.as_bytes()).unwrap().remove(0)
    }

    fn check(pattern: &str, name: &str, expected: bool) {
        let word = first_word(pattern);
        let tokens = tokenize(&word.bytes, &word.quoted);
        assert_eq!(matches(&tokens, name.as_bytes()), expected, "{pattern} {name}");
    }

    #[test]
    fn matches_like_shell() {
        for (pattern, matching, non_matching) in [
            (
                "*.txt",
                &["a.txt", "a.b.txt"][..],
                &["a.txtx", ".txt", ".a.txt", "txt"][..],
            ),
            ("*", &["a", "*"], &[".a", ""]),
            (".*", &[".a", "."], &["a"]),
            ("?", &["a", "\\"], &["ab", ".", ""]),
            ("a*b*c", &["abc", "axbxc", "abbbcc"], &["ab", "acb"]),
            ("[a-c]x", &["ax", "cx"], &["dx", "-x"]),
            ("[!a-c]x", &["dx", "-x"], &["ax", ".x"]),
            ("[^a]", &["b", "^"], &["a"]),
            ("[]a]", &["]", "a"], &["b"]),
            ("[a-]", &["a", "-"], &["b"]),
            ("[a", &["[a"], &["a"]),
            ("[[a", &["[[a"], &["[a", "a"]),
            ("[b-a]", &[], &["a", "b"]),
            ("[[]a", &["[a"], &["a"]),
            ("'*'", &["*"], &["a"]),
            ("\\*a*", &["*a", "*ab"], &["ba"]),
            ("['*'b]", &["*", "b"], &["a"]),
            ("**", &["a", "ab"], &[".a"]),
            ("n*", &["n", "nn"], &["a"]),
        ] {
            matching.iter().for_each(|name| check(pattern, name, true));
            non_matching
                .iter()
                .filter(|name| !name.is_empty())
                .for_each(|name| check(pattern, name, false));
        }
    }

    #[test]
    fn pathological_pattern_terminates() {
        let word = first_word(&"a*".repeat(2_000));
        let tokens = tokenize(&word.bytes, &word.quoted);
        assert!(!matches(&tokens, &[b'a'; 255]));
    }

    #[test]
    fn long_sets_and_unclosed_brackets_are_cheap() {
        let tokens = |text: &str| tokenize(text.as_bytes(), &vec![false; text.len()]);
        let long = format!("*[{}a]", "b-c".repeat(10_000));
        assert_eq!(tokens(&long), tokens("*[abc]"));
        // This would take minutes if the rest were rescanned for each bracket.
        assert_eq!(tokens(&"[".repeat(300_000)).len(), 300_000);
    }

    #[test]
    fn expands_unquoted_tilde_to_own_home() {
        for (input, expected) in [
            ("~", "/"),
            ("~/", "/"),
            ("~/a/*", "/a/*"),
            ("~alice/a", "/a"),
            ("~bob/a", "~bob/a"),
            ("'~'/a", "~/a"),
            ("a/~", "a/~"),
        ] {
            assert_eq!(
                expand_tilde(&first_word(input), "alice", &VirtualPath::root()).bytes,
                expected.as_bytes(),
                "{input}"
            );
        }
    }

    #[test]
    fn budget_enforces_limits() {
        let mut budget = GlobBudget::default();
        assert!(budget.consume(MAX_GLOB_MATCHES, MAX_GLOB_SCANNED).is_ok());
        assert!(budget.consume(0, 0).is_ok());
        assert!(matches!(budget.consume(1, 0), Err(VfsError::Limit(_))));
        assert!(matches!(budget.consume(0, 1), Err(VfsError::Limit(_))));
        assert!(budget.reserve(MAX_GLOB_MATCH_BYTES).is_ok());
        assert!(matches!(budget.reserve(1), Err(VfsError::Limit(_))));
        budget.release(&[b"/a".to_vec()]);
        assert!(budget.reserve(2).is_ok() && budget.reserve(1).is_err());
    }

    proptest! {
        #[test]
        fn quoted_name_matches_only_itself(name in "[^/\0']{1,20}", other in "[^/\0']{1,20}") {
            let word = first_word(&format!("'{name}'"));
            let tokens = tokenize(&word.bytes, &word.quoted);
            prop_assert!(matches(&tokens, name.as_bytes()));
            prop_assert_eq!(matches(&tokens, other.as_bytes()), name == other);
        }
    }
}
