//! Patterns in paths, as a shell reads them: `*`, `?` and `[...]` within one name, where they were not quoted; and `~`.
//!
//! A pattern is held against names with two marks and no recursion, so it takes at most pattern times name steps.

use std::ops::RangeInclusive;

use argosy_model::path::VirtualPath;
use argosy_vfs::{FileType, VfsError};

use super::Context;
use super::limits::{LOOKED_AT_MAX, MATCHES_BYTES_MAX, MATCHES_MAX};
use super::shell_words::Word;

/// A part of a pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Token {
    /// This byte.
    Byte(u8),
    /// `?`
    Any,
    /// `*`
    Many,
    /// `[...]`
    Set(Set),
}

/// The bytes that fit, a bit each: a name takes no longer where a client writes the same set with thousands of ranges.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Set([u64; 4]);

impl Set {
    fn add(&mut self, range: RangeInclusive<u8>) {
        for byte in range {
            self.0[usize::from(byte / 64)] |= 1_u64 << (byte % 64);
        }
    }

    fn has(&self, byte: u8) -> bool {
        (self.0[usize::from(byte / 64)] >> (byte % 64)) & 1 == 1
    }

    fn negated(self) -> Self {
        Self(self.0.map(|bits| !bits))
    }
}

/// One name of a path.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Name {
    /// As it was written, quotes taken off.
    bytes: Vec<u8>,
    /// `None`: it stands for itself.
    pattern: Option<Vec<Token>>,
}

impl Name {
    fn new(bytes: &[u8], quoted: &[bool]) -> Self {
        let tokens = tokens(bytes, quoted);
        let is_pattern = tokens.iter().any(|token| !matches!(token, Token::Byte(_)));
        Self {
            bytes: bytes.to_vec(),
            pattern: is_pattern.then_some(tokens),
        }
    }
}

fn tokens(bytes: &[u8], quoted: &[bool]) -> Vec<Token> {
    let mut found = Vec::with_capacity(bytes.len());
    let mut at = 0;
    // Where one bracket is never closed none behind it is: the rest is looked through once, not for each.
    let mut closes = true;
    while at < bytes.len() {
        let token = match bytes[at] {
            byte if quoted[at] => Token::Byte(byte),
            b'?' => Token::Any,
            b'*' => Token::Many,
            b'[' if closes => match set(&bytes[at + 1..], &quoted[at + 1..]) {
                Some((set, length)) => {
                    at += length;
                    Token::Set(set)
                }
                None => {
                    closes = false;
                    Token::Byte(b'[')
                }
            },
            byte => Token::Byte(byte),
        };
        // Two of them stand for no more than one.
        if token != Token::Many || found.last() != Some(&Token::Many) {
            found.push(token);
        }
        at += 1;
    }
    found
}

/// A set and its length without the bracket that opens it; `None`: no bracket closes it.
fn set(bytes: &[u8], quoted: &[bool]) -> Option<(Set, usize)> {
    let bare = |at: usize, byte: u8| bytes.get(at) == Some(&byte) && !quoted[at];
    let negated = bare(0, b'!') || bare(0, b'^');
    let first = usize::from(negated);
    let mut set = Set::default();
    let mut at = first;
    loop {
        let byte = *bytes.get(at)?;
        // The first place is for a bracket that is meant itself.
        if bare(at, b']') && at > first {
            return Some((if negated { set.negated() } else { set }, at + 1));
        }
        if bare(at + 1, b'-') && at + 2 < bytes.len() && !bare(at + 2, b']') {
            set.add(byte..=bytes[at + 2]);
            at += 3;
        } else {
            set.add(byte..=byte);
            at += 1;
        }
    }
}

/// Whether a name matches as a whole. A dot at its beginning must be written out.
fn matches(pattern: &[Token], name: &[u8]) -> bool {
    if name.first() == Some(&b'.') && pattern.first() != Some(&Token::Byte(b'.')) {
        return false;
    }
    let (mut token, mut byte) = (0, 0);
    // Where to go back to: the last `*`, and how far it reaches.
    let mut mark = None;
    while byte < name.len() {
        let fits = match pattern.get(token) {
            Some(Token::Many) => {
                mark = Some((token, byte));
                token += 1;
                continue;
            }
            Some(Token::Any) => true,
            Some(Token::Byte(expected)) => *expected == name[byte],
            Some(Token::Set(set)) => set.has(name[byte]),
            None => false,
        };
        if fits {
            (token, byte) = (token + 1, byte + 1);
        } else if let Some((many, reached)) = mark {
            mark = Some((many, reached + 1));
            (token, byte) = (many + 1, reached + 1);
        } else {
            return false;
        }
    }
    pattern[token..].iter().all(|token| *token == Token::Many)
}

/// What is left of the bounds of one command.
pub struct Allowance {
    matches: usize,
    bytes: usize,
    looked_at: usize,
}

impl Default for Allowance {
    fn default() -> Self {
        Self {
            matches: MATCHES_MAX,
            bytes: MATCHES_BYTES_MAX,
            looked_at: LOOKED_AT_MAX,
        }
    }
}

impl Allowance {
    fn take(&mut self, matches: usize, looked_at: usize) -> Result<(), VfsError> {
        let left = |left: usize, taken| left.checked_sub(taken);
        match (left(self.matches, matches), left(self.looked_at, looked_at)) {
            (Some(matches), Some(looked_at)) => {
                (self.matches, self.looked_at) = (matches, looked_at);
                Ok(())
            }
            (None, _) => Err(VfsError::Limit(format!(
                "the patterns stand for more than {MATCHES_MAX} paths: copy the folder instead"
            ))),
            (_, None) => Err(VfsError::Limit(format!(
                "the patterns look at more than {LOOKED_AT_MAX} names: copy the folder instead"
            ))),
        }
    }

    /// Paths of so many bytes are held.
    fn hold(&mut self, bytes: usize) -> Result<(), VfsError> {
        let left = self.bytes.checked_sub(bytes);
        self.bytes = left.ok_or_else(|| {
            VfsError::Limit(format!(
                "the patterns stand for paths of more than {MATCHES_BYTES_MAX} bytes: copy the folder instead"
            ))
        })?;
        Ok(())
    }

    /// These are held no more.
    fn let_go(&mut self, paths: &[Vec<u8>]) {
        let bytes: usize = paths.iter().map(Vec::len).sum();
        self.bytes = MATCHES_BYTES_MAX.min(self.bytes + bytes);
    }
}

/// The paths that a word stands for, in the order of their bytes; the word itself where it is no pattern or where
/// nothing matches.
pub(super) async fn expand(
    context: &Context,
    word: &Word,
    allowance: &mut Allowance,
) -> Result<Vec<Vec<u8>>, VfsError> {
    let word = at_home(word, context.session.account().as_str());
    let names = names(&word);
    if names.iter().all(|name| name.pattern.is_none()) {
        allowance.take(1, 0)?;
        return Ok(vec![word.bytes]);
    }
    let root: &[u8] = if word.bytes.first() == Some(&b'/') { b"/" } else { b"" };
    let mut found = vec![root.to_vec()];
    let mut certain = true;
    for name in &names {
        let mut next = Vec::new();
        for folder in &found {
            match &name.pattern {
                Some(pattern) => next.extend(matching(context, folder, pattern, allowance).await?),
                None => {
                    let path = joined(folder, &name.bytes);
                    if certain || look(context, &path, allowance).await?.is_some() {
                        allowance.hold(path.len())?;
                        next.push(path);
                    }
                }
            }
        }
        certain &= name.pattern.is_none();
        allowance.let_go(&found);
        found = next;
    }
    if word.bytes.last() == Some(&b'/') {
        let mut folders = Vec::new();
        for path in found {
            if look(context, &path, allowance).await? == Some(FileType::Folder) {
                folders.push(path);
            }
        }
        found = folders;
    }
    found.sort();
    if found.is_empty() {
        found.push(word.bytes);
    }
    Ok(found)
}

/// `~` and `~NAME` at the beginning are the account's own home, the root of what it sees.
pub(super) fn at_home(word: &Word, account: &str) -> Word {
    if !word.is_from_home() {
        return word.clone();
    }
    let end = word.bytes.iter().position(|byte| *byte == b'/');
    let end = end.unwrap_or(word.bytes.len());
    let name = &word.bytes[1..end];
    if !name.is_empty() && name != account.as_bytes() {
        return word.clone();
    }
    let mut home = Word::default();
    home.push(b'/', true);
    for (byte, quoted) in word.bytes[end..].iter().zip(&word.quoted[end..]).skip(1) {
        home.push(*byte, *quoted);
    }
    home
}

fn names(word: &Word) -> Vec<Name> {
    let mut names = Vec::new();
    let mut start = 0;
    let ends = word.bytes.iter().enumerate().filter(|(_, byte)| **byte == b'/');
    for end in ends.map(|(at, _)| at).chain([word.bytes.len()]) {
        if end > start {
            names.push(Name::new(&word.bytes[start..end], &word.quoted[start..end]));
        }
        start = end + 1;
    }
    names
}

fn joined(folder: &[u8], name: &[u8]) -> Vec<u8> {
    let between: &[u8] = match folder.last() {
        None | Some(b'/') => b"",
        Some(_) => b"/",
    };
    [folder, between, name].concat()
}

/// What is there, if anything is and may be seen.
async fn look(context: &Context, path: &[u8], allowance: &mut Allowance) -> Result<Option<FileType>, VfsError> {
    allowance.take(0, 1)?;
    // What memory knows is told without a wait: others get their turn all the same.
    tokio::task::coop::consume_budget().await;
    let Ok(path) = VirtualPath::parse(path) else {
        return Ok(None);
    };
    let found = context.vfs.attributes(&context.session, &path, true).await;
    Ok(found.ok().map(|found| found.file_type))
}

/// The paths in `folder` whose names match; none where it is no folder or may not be listed.
async fn matching(
    context: &Context,
    folder: &[u8],
    pattern: &[Token],
    allowance: &mut Allowance,
) -> Result<Vec<Vec<u8>>, VfsError> {
    let mut found = Vec::new();
    let Ok(path) = VirtualPath::parse(folder) else {
        return Ok(found);
    };
    let mut listing = match context.vfs.list(&context.session, &path).await {
        Ok(listing) => listing,
        Err(error @ (VfsError::Revoked(_) | VfsError::Io(_) | VfsError::Busy(_))) => return Err(error),
        Err(_) => return Ok(found),
    };
    loop {
        let entries = listing.next(argosy_vfs::limits::ENTRIES_MAX).await?;
        if entries.is_empty() {
            return Ok(found);
        }
        let before = found.len();
        let names = entries.iter().map(|entry| &entry.name);
        let matching = names.filter(|name| matches(pattern, name));
        found.extend(matching.map(|name| joined(folder, name)));
        allowance.take(found.len() - before, entries.len())?;
        allowance.hold(found[before..].iter().map(Vec::len).sum())?;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::scp::shell_words;

    fn first(text: &str) -> Word {
        shell_words::split(text.as_bytes()).unwrap().remove(0)
    }

    fn check(pattern: &str, name: &str, expected: bool) {
        let word = first(pattern);
        let tokens = tokens(&word.bytes, &word.quoted);
        assert_eq!(matches(&tokens, name.as_bytes()), expected, "{pattern} {name}");
    }

    #[test]
    fn names_match_as_in_a_shell() {
        for (pattern, fitting, others) in [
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
            fitting.iter().for_each(|name| check(pattern, name, true));
            others
                .iter()
                .filter(|name| !name.is_empty())
                .for_each(|name| check(pattern, name, false));
        }
    }

    #[test]
    fn a_pattern_that_would_never_end_ends() {
        let word = first(&"a*".repeat(2_000));
        let tokens = tokens(&word.bytes, &word.quoted);
        assert!(!matches(&tokens, &[b'a'; 255]));
    }

    #[test]
    fn a_set_costs_a_name_no_more_where_it_is_written_at_length() {
        let tokens = |text: &str| tokens(text.as_bytes(), &vec![false; text.len()]);
        let long = format!("*[{}a]", "b-c".repeat(10_000));
        assert_eq!(tokens(&long), tokens("*[abc]"));
        // Were the rest looked through for each bracket, this would take minutes.
        assert_eq!(tokens(&"[".repeat(300_000)).len(), 300_000);
    }

    #[test]
    fn a_tilde_is_the_accounts_own_home_unless_it_is_quoted() {
        for (sent, expected) in [
            ("~", "/"),
            ("~/", "/"),
            ("~/a/*", "/a/*"),
            ("~alice/a", "/a"),
            ("~bob/a", "~bob/a"),
            ("'~'/a", "~/a"),
            ("a/~", "a/~"),
        ] {
            assert_eq!(at_home(&first(sent), "alice").bytes, expected.as_bytes(), "{sent}");
        }
    }

    #[test]
    fn what_patterns_may_ask_for_is_bounded() {
        let mut allowance = Allowance::default();
        assert!(allowance.take(MATCHES_MAX, LOOKED_AT_MAX).is_ok());
        assert!(allowance.take(0, 0).is_ok());
        assert!(matches!(allowance.take(1, 0), Err(VfsError::Limit(_))));
        assert!(matches!(allowance.take(0, 1), Err(VfsError::Limit(_))));
        assert!(allowance.hold(MATCHES_BYTES_MAX).is_ok());
        assert!(matches!(allowance.hold(1), Err(VfsError::Limit(_))));
        allowance.let_go(&[b"/a".to_vec()]);
        assert!(allowance.hold(2).is_ok() && allowance.hold(1).is_err());
    }

    proptest! {
        #[test]
        fn a_quoted_name_matches_itself_alone(name in "[^/\0']{1,20}", other in "[^/\0']{1,20}") {
            let word = first(&format!("'{name}'"));
            let tokens = tokens(&word.bytes, &word.quoted);
            prop_assert!(matches(&tokens, name.as_bytes()));
            prop_assert_eq!(matches(&tokens, other.as_bytes()), name == other);
        }
    }
}
