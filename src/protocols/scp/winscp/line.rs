//! The lines of WinSCP's SCP mode: one command each, with an `echo` before or behind it by which the answer is found.
//!
//! No line is run: each is looked up here, and what is not here is refused.

use std::str;

use super::mode::ModeChange;
use crate::scp::command::{self, OFFERED, Program, Refused};
use crate::scp::shell_words::{self, Word};

/// Stands alone on a line before what a copy says.
pub const BEGIN: &[u8] = b"WinSCP: this is begin-of-file";
/// What WinSCP looks for to find the end of an answer: anywhere in a line, if any byte and a number follow.
pub const MARK: &[u8] = b"WinSCP: this is end-of-file";
/// Stands behind what a command says, with its status.
pub const END: &[u8] = b"WinSCP: this is end-of-file:";

/// A line, taken apart.
#[derive(Debug, PartialEq, Eq)]
pub struct Line<'a> {
    /// [`BEGIN`] is to be said before the command begins.
    pub begins: bool,
    /// The command; empty: none.
    pub command: &'a [u8],
    /// What is told behind [`END`]: the command's status, or 0 whatever came of it.
    pub tells_status: bool,
}

/// What stands between two commands.
const BETWEEN: &[u8] = b" ; ";

impl<'a> Line<'a> {
    /// `None`: it is not one of WinSCP's.
    pub fn parse(line: &'a [u8]) -> Option<Self> {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let last = [&b"echo \""[..], END].concat();
        let at = line.windows(last.len()).rposition(|part| part == last)?;
        let tells_status = match &line[at + last.len()..] {
            b"0\"" => false,
            b"$?\"" | b"$status\"" => true,
            _ => return None,
        };
        let mut command = &line[..at];
        if !command.is_empty() {
            command = command.strip_suffix(BETWEEN)?;
        }
        let first = [&b"echo \""[..], BEGIN, b"\"", BETWEEN].concat();
        let rest = command.strip_prefix(first.as_slice());
        Some(Self {
            begins: rest.is_some(),
            command: rest.unwrap_or(command),
            tells_status,
        })
    }
}

/// What a command asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ask {
    /// Nothing that there is here: aliases, variables.
    Nothing,
    /// This text.
    Text(&'static str),
    /// The status of the command before.
    Status,
    /// `pwd`
    Where,
    /// `cd`; `None`: to where the session began.
    Enter(Option<Word>),
    /// `ls -la`
    List {
        /// `-d`: the folder itself, not what is in it.
        itself: bool,
        /// `None`: where the session is.
        path: Option<Word>,
    },
    /// A change of files.
    Change(Change),
    /// One of the programs that an exec request may ask for.
    Program(Program),
}

/// What a command changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// `rm -r -f`
    Remove(Word),
    /// `mv -f`
    Move(Word, Word),
    /// `cp -p -r -f -T`: the second is the copy's own name, even where a folder has it. WinSCP tries again without `-T`
    /// whatever was refused, and means the same.
    Copy(Word, Word),
    /// `mkdir`
    MakeFolder(Word),
    /// `chmod`
    Mode {
        /// `-R`
        recursive: bool,
        /// What becomes of the mode.
        change: ModeChange,
        /// Of what.
        path: Word,
    },
    /// `ln`
    Link {
        /// `-s`
        symbolic: bool,
        /// What it leads to.
        target: Word,
        /// Its name.
        link: Word,
    },
}

fn usage(name: &str, form: &str) -> Refused {
    Refused {
        status: 2,
        text: format!("{name}: what is understood here is `{name} {form}`"),
    }
}

impl Ask {
    /// Reads a command.
    pub fn parse(command: &[u8]) -> Result<Self, Refused> {
        if matches!(command, b"echo \"$?\"" | b"echo \"$status\"") {
            return Ok(Self::Status);
        }
        let words = shell_words::split(command).map_err(|unreadable| Refused {
            status: 2,
            text: format!("{unreadable}; {OFFERED}"),
        })?;
        let Some((program, rest)) = words.split_first() else {
            return Ok(Self::Nothing);
        };
        match str::from_utf8(&program.bytes).unwrap_or_default() {
            "unset" | "unalias" => Ok(Self::Nothing),
            // No group has a name here. WinSCP takes an answer without a line for a failure.
            "groups" => Ok(Self::Text("")),
            "printenv" if matches!(rest, [name] if name.bytes == b"LANG") => Ok(Self::Text("C.UTF-8")),
            "uname" => Ok(Self::Text("Argosy")),
            "pwd" if rest.is_empty() => Ok(Self::Where),
            "cd" => match rest {
                [] => Ok(Self::Enter(None)),
                [folder] => Ok(Self::Enter(Some(folder.clone()))),
                _ => Err(usage("cd", "[FOLDER]")),
            },
            "ls" => list(rest),
            name @ ("rm" | "mv" | "cp" | "mkdir" | "chmod" | "ln") => change(name, rest).map(Self::Change),
            "chgrp" | "chown" => Err(Refused {
                status: 1,
                text: "owners and groups are set by the storage and cannot be changed here".to_owned(),
            }),
            _ => match command::parse(command)? {
                Program::Hash { name, paths, .. } if paths.is_empty() => Err(usage(name, "FILE...")),
                program => Ok(Self::Program(program)),
            },
        }
    }
}

/// Takes the options off; each letter must be one of `known`.
fn options(name: &str, words: &[Word], known: &[u8], form: &str) -> Result<(Vec<u8>, Vec<Word>), Refused> {
    let mut letters = Vec::new();
    let operands = command::operands(words.iter().cloned(), |cluster| {
        let all_known = cluster.iter().all(|letter| known.contains(letter));
        letters.extend_from_slice(cluster);
        if all_known { Ok(()) } else { Err(usage(name, form)) }
    })?;
    Ok((letters, operands))
}

fn list(words: &[Word]) -> Result<Ask, Refused> {
    const FORM: &str = "-la [-d] [--full-time] [PATH]";
    let is_long = |word: &Word| word.bytes == b"--full-time" && word.quoted.first() == Some(&false);
    let words: Vec<_> = words.iter().filter(|word| !is_long(word)).cloned().collect();
    let (letters, mut paths) = options("ls", &words, b"lad", FORM)?;
    let path = paths.pop();
    if !(letters.contains(&b'l') && paths.is_empty()) {
        return Err(usage("ls", FORM));
    }
    Ok(Ask::List {
        itself: letters.contains(&b'd'),
        path,
    })
}

fn change(name: &str, words: &[Word]) -> Result<Change, Refused> {
    let (known, form): (&[u8], _) = match name {
        "rm" => (b"rf", "-f -r PATH"),
        "mv" => (b"f", "-f FROM TO"),
        "cp" => (b"prfT", "-p -r -f [-T] FROM TO"),
        "mkdir" => (b"", "FOLDER"),
        "chmod" => (b"R", "[-R] MODE PATH"),
        _ => (b"s", "[-s] TARGET LINK"),
    };
    let (letters, operands) = options(name, words, known, form)?;
    let has = |letter| letters.contains(&letter);
    match (name, operands.as_slice()) {
        ("rm", [path]) if has(b'r') => Ok(Change::Remove(path.clone())),
        ("mv", [from, to]) => Ok(Change::Move(from.clone(), to.clone())),
        ("cp", [from, to]) => Ok(Change::Copy(from.clone(), to.clone())),
        ("mkdir", [folder]) => Ok(Change::MakeFolder(folder.clone())),
        ("chmod", [mode, path]) => Ok(Change::Mode {
            recursive: has(b'R'),
            change: ModeChange::parse(&mode.bytes).ok_or_else(|| usage(name, form))?,
            path: path.clone(),
        }),
        ("ln", [target, link]) => Ok(Change::Link {
            symbolic: has(b's'),
            target: target.clone(),
            link: link.clone(),
        }),
        _ => Err(usage(name, form)),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn word(text: &str, quoted: bool) -> Word {
        Word {
            bytes: text.as_bytes().to_vec(),
            quoted: vec![quoted; text.len()],
        }
    }

    #[track_caller]
    fn check(line: &str, expected: Option<(bool, &str, bool)>) {
        let found = Line::parse(line.as_bytes());
        let expected = expected.map(|(begins, command, tells_status)| Line {
            begins,
            command: command.as_bytes(),
            tells_status,
        });
        assert_eq!(found, expected, "{line}");
    }

    #[test]
    fn a_line_is_a_command_between_two_marks() {
        check(r#"echo "WinSCP: this is end-of-file:0""#, Some((false, "", false)));
        check(
            r#"cd "/a ; b" ; echo "WinSCP: this is end-of-file:$?""#,
            Some((false, r#"cd "/a ; b""#, true)),
        );
        check(
            "pwd ; echo \"WinSCP: this is end-of-file:$status\"\r",
            Some((false, "pwd", true)),
        );
        check(
            r#"echo "WinSCP: this is begin-of-file" ; scp -r  -d -t "/a" ; echo "WinSCP: this is end-of-file:$?""#,
            Some((true, r#"scp -r  -d -t "/a""#, true)),
        );
        for none in [
            "",
            "ls -la",
            "id",
            r#"ls; echo "WinSCP: this is end-of-file:$?""#,
            r#"ls ; echo "WinSCP: this is end-of-file:$(id)""#,
            r#"ls ; echo "WinSCP: this is end-of-file:$?" ; id"#,
        ] {
            check(none, None);
        }
    }

    #[test]
    fn commands_are_read_as_winscp_sends_them() {
        let plain = |text| word(text, false);
        let quoted = |text| word(text, true);
        let list = |itself, path| Ask::List { itself, path };
        for (command, expected) in [
            ("", Ask::Nothing),
            (r#"unset "LANG""#, Ask::Nothing),
            (r#"unalias "ls""#, Ask::Nothing),
            ("groups", Ask::Text("")),
            ("printenv LANG", Ask::Text("C.UTF-8")),
            (r#"echo "$status""#, Ask::Status),
            (r#"echo "$?""#, Ask::Status),
            ("pwd", Ask::Where),
            ("cd", Ask::Enter(None)),
            (r#"cd "/a b""#, Ask::Enter(Some(quoted("/a b")))),
            ("cd ~", Ask::Enter(Some(plain("~")))),
            ("ls -la --full-time", list(false, None)),
            ("ls -la ", list(false, None)),
            (r#"ls -la  "/a""#, list(false, Some(quoted("/a")))),
            (r#"ls -la -d --full-time "/a""#, list(true, Some(quoted("/a")))),
            (
                r#"scp -r -p -d -f "a""#,
                Ask::Program(Program::Source {
                    recursive: true,
                    preserve: true,
                    paths: vec![quoted("a")],
                }),
            ),
        ] {
            assert_eq!(Ask::parse(command.as_bytes()), Ok(expected), "{command}");
        }
    }

    #[test]
    fn changes_are_read_as_winscp_sends_them() {
        let quoted = |text| word(text, true);
        for (command, expected) in [
            (r#"rm -f -r "a\$b""#, Change::Remove(quoted("a$b"))),
            (r#"mv -f "a" "./-b""#, Change::Move(quoted("a"), quoted("./-b"))),
            (r#"mkdir "a""#, Change::MakeFolder(quoted("a"))),
            (
                r#"chmod -R 0644 "a""#,
                Change::Mode {
                    recursive: true,
                    change: ModeChange::parse(b"644").unwrap(),
                    path: quoted("a"),
                },
            ),
            (
                r#"ln -s "to" "name""#,
                Change::Link {
                    symbolic: true,
                    target: quoted("to"),
                    link: quoted("name"),
                },
            ),
            (r#"cp -p -r -f -T "a" "b""#, Change::Copy(quoted("a"), quoted("b"))),
            (r#"cp -p -r -f  "a" "b""#, Change::Copy(quoted("a"), quoted("b"))),
        ] {
            assert_eq!(Ask::parse(command.as_bytes()), Ok(Ask::Change(expected)), "{command}");
        }
    }

    #[test]
    fn what_is_not_in_the_table_is_refused() {
        for (command, status, says) in [
            ("id", 127, "offers SFTP, scp, md5sum"),
            ("sh -c id", 127, "`sh`"),
            ("ls -la ; id", 2, "no shell"),
            ("ls -la `id`", 2, "no shell"),
            (r#"cd "$HOME""#, 2, "no shell"),
            ("ls", 2, "`ls -la"),
            ("ls -la a b", 2, "`ls -la"),
            (r#"rm "a""#, 2, "`rm -f -r PATH`"),
            (r#"rm -f -r "a" "b""#, 2, "`rm -f -r PATH`"),
            (r#"chmod u+q "a""#, 2, "`chmod [-R] MODE PATH`"),
            (r#"chown  "root" "a""#, 1, "cannot be changed"),
            ("md5sum", 2, "`md5sum FILE...`"),
            ("cat a", 127, "`cat`"),
        ] {
            let refused = Ask::parse(command.as_bytes()).unwrap_err();
            assert!(
                refused.status == status && refused.text.contains(says),
                "{command}: {refused:?}"
            );
        }
    }

    proptest! {
        #[test]
        fn no_line_breaks_the_reader(line in prop::collection::vec(any::<u8>(), 0..200)) {
            if let Some(found) = Line::parse(&line) {
                let _ = Ask::parse(found.command);
            }
            let _ = Ask::parse(&line);
        }
    }
}
