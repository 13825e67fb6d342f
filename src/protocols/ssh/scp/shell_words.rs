//! Splits a command line into words using the quoting rules of a POSIX shell.
//!
//! Substitutions, redirections and command separators are rejected. Wildcards are expanded later, by `glob`.

use std::fmt;

use argosy_model::path::VirtualPath;

use super::limits::{MAX_ARGS, MAX_COMMAND_BYTES};

/// A shell word with its quotes removed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShellWord {
    /// The word's bytes.
    pub bytes: Vec<u8>,
    /// For each byte, whether it was quoted and is therefore a literal.
    pub quoted: Vec<bool>,
}

impl ShellWord {
    /// Appends one byte.
    pub fn push(&mut self, byte: u8, quoted: bool) {
        self.bytes.push(byte);
        self.quoted.push(quoted);
    }

    /// Returns `true` if the word starts with an unquoted `~`.
    pub fn starts_with_tilde(&self) -> bool {
        self.bytes.first() == Some(&b'~') && self.quoted.first() == Some(&false)
    }

    /// Resolves a relative path against `folder`. Paths that start with `/` or an unquoted `~` are returned unchanged.
    pub fn into_absolute(self, folder: &VirtualPath) -> Self {
        if self.starts_with_tilde() || self.bytes.first() == Some(&b'/') {
            return self;
        }
        let mut absolute = Self::default();
        if !folder.is_root() {
            folder.as_bytes().iter().for_each(|byte| absolute.push(*byte, true));
        }
        absolute.push(b'/', true);
        absolute.bytes.extend(self.bytes);
        absolute.quoted.extend(self.quoted);
        absolute
    }
}

/// Error returned when a command line cannot be split.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SplitError {
    /// The command is longer than [`MAX_COMMAND_BYTES`].
    TooLong,
    /// The command has more than [`MAX_ARGS`] arguments.
    TooManyArgs,
    /// The command contains a NUL byte.
    Nul,
    /// A quote is not closed, or the command ends with a backslash.
    Unterminated,
    /// The command contains a shell metacharacter that is not escaped.
    Metacharacter(u8),
}

impl fmt::Display for SplitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLong => write!(f, "the command is longer than {MAX_COMMAND_BYTES} bytes"),
            Self::TooManyArgs => write!(f, "the command has more than {MAX_ARGS} arguments"),
            Self::Nul => f.write_str("the command contains a NUL byte"),
            Self::Unterminated => f.write_str("the command has an unterminated quote or a trailing backslash"),
            Self::Metacharacter(byte) => write!(
                f,
                "no shell is available to interpret `{}`: escape it with a backslash or put the name in \
                     single quotes",
                byte.escape_ascii()
            ),
        }
    }
}

/// Bytes that are special to a shell unless they are quoted.
const METACHARACTERS: &[u8] = b"$`;|&<>()\n\r";
/// Bytes that a backslash escapes inside double quotes.
const DOUBLE_QUOTE_ESCAPES: &[u8] = b"$`\"\\";

/// Splits a command line into words.
pub fn split(command: &[u8]) -> Result<Vec<ShellWord>, SplitError> {
    if command.len() > MAX_COMMAND_BYTES {
        return Err(SplitError::TooLong);
    }
    if command.contains(&0) {
        return Err(SplitError::Nul);
    }

    let mut args = Vec::new();
    let mut word: Option<ShellWord> = None;
    let mut rest = command.iter().copied();
    while let Some(byte) = rest.next() {
        match byte {
            b' ' | b'\t' => args.extend(word.take()),
            b'\'' => read_single_quoted(&mut rest, word.get_or_insert_default())?,
            b'"' => read_double_quoted(&mut rest, word.get_or_insert_default())?,
            b'\\' => match rest.next().ok_or(SplitError::Unterminated)? {
                // Line continuation.
                b'\n' => {}
                quoted => word.get_or_insert_default().push(quoted, true),
            },
            // Trailing line ending.
            b'\r' | b'\n' if rest.clone().all(|byte| byte.is_ascii_whitespace()) => break,
            byte if METACHARACTERS.contains(&byte) => return Err(SplitError::Metacharacter(byte)),
            byte => word.get_or_insert_default().push(byte, false),
        }

        if args.len() > MAX_ARGS {
            return Err(SplitError::TooManyArgs);
        }
    }

    args.extend(word);
    if args.len() > MAX_ARGS {
        return Err(SplitError::TooManyArgs);
    }

    Ok(args)
}

fn read_single_quoted(rest: &mut impl Iterator<Item = u8>, word: &mut ShellWord) -> Result<(), SplitError> {
    loop {
        match rest.next().ok_or(SplitError::Unterminated)? {
            b'\'' => return Ok(()),
            byte => word.push(byte, true),
        }
    }
}

fn read_double_quoted(rest: &mut impl Iterator<Item = u8>, word: &mut ShellWord) -> Result<(), SplitError> {
    loop {
        match rest.next().ok_or(SplitError::Unterminated)? {
            b'"' => return Ok(()),
            byte @ (b'$' | b'`') => return Err(SplitError::Metacharacter(byte)),
            b'\\' => match rest.next().ok_or(SplitError::Unterminated)? {
                b'\n' => {}
                byte if DOUBLE_QUOTE_ESCAPES.contains(&byte) => word.push(byte, true),
                byte => {
                    word.push(b'\\', true);
                    word.push(byte, true);
                }
            },
            byte => word.push(byte, true),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn split_to_bytes(command: &[u8]) -> Result<Vec<Vec<u8>>, SplitError> {
        split(command).map(|args| args.into_iter().map(|word| word.bytes).collect())
    }

    #[test]
    fn splits_like_shell() {
        let check = |command: &str, expected: &[&str]| {
            let expected: Vec<_> = expected.iter().map(|word| word.as_bytes().to_vec()).collect();
            assert_eq!(split_to_bytes(command.as_bytes()), Ok(expected), "{command}");
        };
        check("", &[]);
        check("  \t ", &[]);
        check("scp -t /a", &["scp", "-t", "/a"]);
        check(" scp\t-t  /a \n", &["scp", "-t", "/a"]);
        check("scp -t -- '/a b'", &["scp", "-t", "--", "/a b"]);
        check(r#"md5sum "a b"c'd e'\ f"#, &["md5sum", "a bcd e f"]);
        check(r#"md5sum "\a\"\\\$""#, &["md5sum", "\\a\"\\$"]);
        check(r"md5sum '\a'\''b'", &["md5sum", r"\a'b"]);
        check("md5sum '' \"\"", &["md5sum", "", ""]);
        check("md5sum a\\\nb 'c\nd'", &["md5sum", "ab", "c\nd"]);
        check(r"md5sum a\ ", &["md5sum", "a "]);
        check(r"md5sum a\\ ", &["md5sum", "a\\"]);
        check("md5sum a#b #c", &["md5sum", "a#b", "#c"]);
        check("md5sum '$HOME;`id`|&'", &["md5sum", "$HOME;`id`|&"]);
    }

    #[test]
    fn makes_relative_paths_absolute() {
        let folder = VirtualPath::parse(b"/a").unwrap();
        for (input, expected) in [
            ("b*", "/a/b*"),
            ("/b", "/b"),
            ("~/b", "~/b"),
            ("'~'", "/a/~"),
            (".", "/a/."),
        ] {
            let word = split(input.as_bytes()).unwrap().remove(0).into_absolute(&folder);
            assert_eq!(word.bytes, expected.as_bytes(), "{input}");
            assert_eq!(word.quoted.len(), word.bytes.len(), "{input}");
            assert_eq!(word.quoted.last(), Some(&input.starts_with('\'')), "{input}");
        }
        let word = split(b"b").unwrap().remove(0).into_absolute(&VirtualPath::root());
        assert_eq!(word.bytes, b"/b");
    }

    #[test]
    fn rejects_shell_syntax_and_invalid_input() {
        for (command, expected) in [
            (&b"md5sum $HOME"[..], SplitError::Metacharacter(b'$')),
            (b"md5sum \"$HOME\"", SplitError::Metacharacter(b'$')),
            (b"md5sum \"`id`\"", SplitError::Metacharacter(b'`')),
            (b"md5sum a; id", SplitError::Metacharacter(b';')),
            (b"md5sum a\nid", SplitError::Metacharacter(b'\n')),
            (b"md5sum a | sort", SplitError::Metacharacter(b'|')),
            (b"md5sum a && id", SplitError::Metacharacter(b'&')),
            (b"md5sum a > b", SplitError::Metacharacter(b'>')),
            (b"md5sum < b", SplitError::Metacharacter(b'<')),
            (b"(md5sum a)", SplitError::Metacharacter(b'(')),
            (b"md5sum 'a", SplitError::Unterminated),
            (b"md5sum \"a", SplitError::Unterminated),
            (b"md5sum \"a\\", SplitError::Unterminated),
            (b"md5sum a\\", SplitError::Unterminated),
            (b"md5sum a\0b", SplitError::Nul),
        ] {
            assert_eq!(split(command), Err(expected), "{}", command.escape_ascii());
        }
        assert_eq!(split(&vec![b'a'; MAX_COMMAND_BYTES + 1]), Err(SplitError::TooLong));
        assert_eq!(split(&b"a ".repeat(MAX_ARGS + 1)), Err(SplitError::TooManyArgs));
        assert_eq!(split(&b"a ".repeat(MAX_ARGS)).map(|args| args.len()), Ok(MAX_ARGS));
    }

    #[test]
    fn tracks_quoted_bytes() {
        let args = split(br#"*'*'\*"*"a"#).unwrap();
        assert_eq!(args[0].bytes, b"****a");
        assert_eq!(args[0].quoted, [false, true, true, true, false]);
    }

    proptest! {
        #[test]
        fn never_panics_and_single_quotes_round_trip(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = split(&bytes);
            let name: Vec<u8> = bytes.into_iter().filter(|byte| *byte != 0).collect();
            let mut quoted = b"md5sum '".to_vec();
            for byte in &name {
                match byte {
                    b'\'' => quoted.extend_from_slice(br"'\''"),
                    byte => quoted.push(*byte),
                }
            }
            quoted.push(b'\'');
            let args = split_to_bytes(&quoted).unwrap();
            prop_assert_eq!(&args[1], &name);
        }
    }
}
