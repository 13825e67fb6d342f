//! Parses the lines of WinSCP's SCP mode.
//!
//! Each line has one command, wrapped in `echo` commands whose output delimits the response. Lines are never executed.
//! Commands are matched against a fixed table, and all others are rejected.

use std::str;

use super::mode::ModeChange;
use crate::scp::command::{self, CommandError, Program, SUPPORTED_COMMANDS};
use crate::scp::shell_words::{self, ShellWord};

/// Marker printed on its own line before the output of `scp`.
pub const BEGIN_MARKER: &[u8] = b"WinSCP: this is begin-of-file";
/// Text that WinSCP treats as the end of a response anywhere in a line, if it is followed by any byte and a number.
pub const END_MARKER_PREFIX: &[u8] = b"WinSCP: this is end-of-file";
/// Marker printed after a command's output, followed by the exit status.
pub const END_MARKER: &[u8] = b"WinSCP: this is end-of-file:";

/// A line from WinSCP, split into its command and markers.
#[derive(Debug, PartialEq, Eq)]
pub struct WinScpLine<'a> {
    /// Whether [`BEGIN_MARKER`] must be printed before the command runs.
    pub echoes_begin: bool,
    /// The command, which may be empty.
    pub command: &'a [u8],
    /// Whether [`END_MARKER`] is followed by the command's exit status, rather than always by 0.
    pub echoes_status: bool,
}

/// Separator between two commands.
const SEPARATOR: &[u8] = b" ; ";

impl<'a> WinScpLine<'a> {
    /// Parses a line. Returns `None` if it is not in WinSCP's format.
    pub fn parse(line: &'a [u8]) -> Option<Self> {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let end_echo = [&b"echo \""[..], END_MARKER].concat();
        let index = line.windows(end_echo.len()).rposition(|window| window == end_echo)?;
        let echoes_status = match &line[index + end_echo.len()..] {
            b"0\"" => false,
            b"$?\"" | b"$status\"" => true,
            _ => return None,
        };
        let mut command = &line[..index];
        if !command.is_empty() {
            command = command.strip_suffix(SEPARATOR)?;
        }
        let begin_echo = [&b"echo \""[..], BEGIN_MARKER, b"\"", SEPARATOR].concat();
        let rest = command.strip_prefix(begin_echo.as_slice());
        Some(Self {
            echoes_begin: rest.is_some(),
            command: rest.unwrap_or(command),
            echoes_status,
        })
    }
}

/// A command of the emulated shell.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShellCommand {
    /// An empty command, `unset` or `unalias`. There are no variables or aliases to remove.
    NoOp,
    /// Prints a fixed line.
    Print(&'static str),
    /// Prints the exit status of the previous command.
    PrintStatus,
    /// `pwd`
    Pwd,
    /// `cd`. `None` changes to the root.
    Cd(Option<ShellWord>),
    /// `ls -la`
    List {
        /// `-d`: list the folder itself instead of its contents.
        folder_only: bool,
        /// The path to list. `None` means the working directory.
        path: Option<ShellWord>,
    },
    /// A command that modifies files.
    Modify(ModifyCommand),
    /// One of the programs that are also available through an exec request.
    Program(Program),
}

/// A command that modifies files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ModifyCommand {
    /// `rm -r -f`
    Remove(ShellWord),
    /// `mv -f`
    Move(ShellWord, ShellWord),
    /// `cp -p -r -f -T`. The second path is the exact destination, even if it is an existing folder. After any failure
    /// WinSCP retries without `-T` but means the same thing.
    Copy(ShellWord, ShellWord),
    /// `mkdir`
    CreateFolder(ShellWord),
    /// `chmod`
    Chmod {
        /// `-R`
        recursive: bool,
        /// The mode change to apply.
        change: ModeChange,
        /// The file or folder to change.
        path: ShellWord,
    },
    /// `ln`
    Link {
        /// `-s`
        symbolic: bool,
        /// The target of the link.
        target: ShellWord,
        /// The path of the new link.
        link: ShellWord,
    },
}

fn usage_error(name: &str, synopsis: &str) -> CommandError {
    CommandError {
        status: 2,
        message: format!("{name}: unsupported arguments; usage: `{name} {synopsis}`"),
    }
}

impl ShellCommand {
    /// Parses a command.
    pub fn parse(command: &[u8]) -> Result<Self, CommandError> {
        if matches!(command, b"echo \"$?\"" | b"echo \"$status\"") {
            return Ok(Self::PrintStatus);
        }
        let args = shell_words::split(command).map_err(|error| CommandError {
            status: 2,
            message: format!("{error}; {SUPPORTED_COMMANDS}"),
        })?;
        let Some((program, rest)) = args.split_first() else {
            return Ok(Self::NoOp);
        };
        match str::from_utf8(&program.bytes).unwrap_or_default() {
            "unset" | "unalias" => Ok(Self::NoOp),
            // There are no group names, but WinSCP treats output without a line as a failure.
            "groups" => Ok(Self::Print("")),
            "printenv" if matches!(rest, [name] if name.bytes == b"LANG") => Ok(Self::Print("C.UTF-8")),
            "uname" => Ok(Self::Print("Argosy")),
            "pwd" if rest.is_empty() => Ok(Self::Pwd),
            "cd" => match rest {
                [] => Ok(Self::Cd(None)),
                [folder] => Ok(Self::Cd(Some(folder.clone()))),
                _ => Err(usage_error("cd", "[FOLDER]")),
            },
            "ls" => parse_ls(rest),
            name @ ("rm" | "mv" | "cp" | "mkdir" | "chmod" | "ln") => {
                parse_modify_command(name, rest).map(Self::Modify)
            }
            "chgrp" | "chown" => Err(CommandError {
                status: 1,
                message: "owners and groups are set by the storage and cannot be changed".to_owned(),
            }),
            _ => match command::parse(command)? {
                Program::Hash { name, paths, .. } if paths.is_empty() => Err(usage_error(name, "FILE...")),
                program => Ok(Self::Program(program)),
            },
        }
    }
}

/// Splits `args` into option letters and operands. Fails if a letter is not in `known`.
fn split_options(
    name: &str,
    args: &[ShellWord],
    known: &[u8],
    synopsis: &str,
) -> Result<(Vec<u8>, Vec<ShellWord>), CommandError> {
    let mut letters = Vec::new();
    let operands = command::parse_options(args.iter().cloned(), |cluster| {
        let all_known = cluster.iter().all(|letter| known.contains(letter));
        letters.extend_from_slice(cluster);
        if all_known {
            Ok(())
        } else {
            Err(usage_error(name, synopsis))
        }
    })?;
    Ok((letters, operands))
}

fn parse_ls(args: &[ShellWord]) -> Result<ShellCommand, CommandError> {
    const SYNOPSIS: &str = "-la [-d] [--full-time] [PATH]";
    let is_full_time = |word: &ShellWord| word.bytes == b"--full-time" && word.quoted.first() == Some(&false);
    let args: Vec<_> = args.iter().filter(|word| !is_full_time(word)).cloned().collect();
    let (letters, mut paths) = split_options("ls", &args, b"lad", SYNOPSIS)?;
    let path = paths.pop();
    if !(letters.contains(&b'l') && paths.is_empty()) {
        return Err(usage_error("ls", SYNOPSIS));
    }
    Ok(ShellCommand::List {
        folder_only: letters.contains(&b'd'),
        path,
    })
}

fn parse_modify_command(name: &str, args: &[ShellWord]) -> Result<ModifyCommand, CommandError> {
    let (known, synopsis): (&[u8], _) = match name {
        "rm" => (b"rf", "-f -r PATH"),
        "mv" => (b"f", "-f FROM TO"),
        "cp" => (b"prfT", "-p -r -f [-T] FROM TO"),
        "mkdir" => (b"", "FOLDER"),
        "chmod" => (b"R", "[-R] MODE PATH"),
        _ => (b"s", "[-s] TARGET LINK"),
    };
    let (letters, operands) = split_options(name, args, known, synopsis)?;
    let has = |letter| letters.contains(&letter);
    match (name, operands.as_slice()) {
        ("rm", [path]) if has(b'r') => Ok(ModifyCommand::Remove(path.clone())),
        ("mv", [from, to]) => Ok(ModifyCommand::Move(from.clone(), to.clone())),
        ("cp", [from, to]) => Ok(ModifyCommand::Copy(from.clone(), to.clone())),
        ("mkdir", [folder]) => Ok(ModifyCommand::CreateFolder(folder.clone())),
        ("chmod", [mode, path]) => Ok(ModifyCommand::Chmod {
            recursive: has(b'R'),
            change: ModeChange::parse(&mode.bytes).ok_or_else(|| usage_error(name, synopsis))?,
            path: path.clone(),
        }),
        ("ln", [target, link]) => Ok(ModifyCommand::Link {
            symbolic: has(b's'),
            target: target.clone(),
            link: link.clone(),
        }),
        _ => Err(usage_error(name, synopsis)),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn word(text: &str, quoted: bool) -> ShellWord {
        ShellWord {
            bytes: text.as_bytes().to_vec(),
            quoted: vec![quoted; text.len()],
        }
    }

    #[track_caller]
    fn check(line: &str, expected: Option<(bool, &str, bool)>) {
        let actual = WinScpLine::parse(line.as_bytes());
        let expected = expected.map(|(echoes_begin, command, echoes_status)| WinScpLine {
            echoes_begin,
            command: command.as_bytes(),
            echoes_status,
        });
        assert_eq!(actual, expected, "{line}");
    }

    #[test]
    fn splits_command_from_markers() {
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
        for invalid in [
            "",
            "ls -la",
            "id",
            r#"ls; echo "WinSCP: this is end-of-file:$?""#,
            r#"ls ; echo "WinSCP: this is end-of-file:$(id)""#,
            r#"ls ; echo "WinSCP: this is end-of-file:$?" ; id"#,
        ] {
            check(invalid, None);
        }
    }

    #[test]
    fn parses_winscp_commands() {
        let plain = |text| word(text, false);
        let quoted = |text| word(text, true);
        let list = |folder_only, path| ShellCommand::List { folder_only, path };
        for (command, expected) in [
            ("", ShellCommand::NoOp),
            (r#"unset "LANG""#, ShellCommand::NoOp),
            (r#"unalias "ls""#, ShellCommand::NoOp),
            ("groups", ShellCommand::Print("")),
            ("printenv LANG", ShellCommand::Print("C.UTF-8")),
            (r#"echo "$status""#, ShellCommand::PrintStatus),
            (r#"echo "$?""#, ShellCommand::PrintStatus),
            ("pwd", ShellCommand::Pwd),
            ("cd", ShellCommand::Cd(None)),
            (r#"cd "/a b""#, ShellCommand::Cd(Some(quoted("/a b")))),
            ("cd ~", ShellCommand::Cd(Some(plain("~")))),
            ("ls -la --full-time", list(false, None)),
            ("ls -la ", list(false, None)),
            (r#"ls -la  "/a""#, list(false, Some(quoted("/a")))),
            (r#"ls -la -d --full-time "/a""#, list(true, Some(quoted("/a")))),
            (
                r#"scp -r -p -d -f "a""#,
                ShellCommand::Program(Program::Source {
                    recursive: true,
                    preserve: true,
                    paths: vec![quoted("a")],
                }),
            ),
        ] {
            assert_eq!(ShellCommand::parse(command.as_bytes()), Ok(expected), "{command}");
        }
    }

    #[test]
    fn parses_winscp_modify_commands() {
        let quoted = |text| word(text, true);
        for (command, expected) in [
            (r#"rm -f -r "a\$b""#, ModifyCommand::Remove(quoted("a$b"))),
            (r#"mv -f "a" "./-b""#, ModifyCommand::Move(quoted("a"), quoted("./-b"))),
            (r#"mkdir "a""#, ModifyCommand::CreateFolder(quoted("a"))),
            (
                r#"chmod -R 0644 "a""#,
                ModifyCommand::Chmod {
                    recursive: true,
                    change: ModeChange::parse(b"644").unwrap(),
                    path: quoted("a"),
                },
            ),
            (
                r#"ln -s "to" "name""#,
                ModifyCommand::Link {
                    symbolic: true,
                    target: quoted("to"),
                    link: quoted("name"),
                },
            ),
            (
                r#"cp -p -r -f -T "a" "b""#,
                ModifyCommand::Copy(quoted("a"), quoted("b")),
            ),
            (r#"cp -p -r -f  "a" "b""#, ModifyCommand::Copy(quoted("a"), quoted("b"))),
        ] {
            assert_eq!(
                ShellCommand::parse(command.as_bytes()),
                Ok(ShellCommand::Modify(expected)),
                "{command}"
            );
        }
    }

    #[test]
    fn rejects_unsupported_commands() {
        for (command, status, expected) in [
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
            let error = ShellCommand::parse(command.as_bytes()).unwrap_err();
            assert!(
                error.status == status && error.message.contains(expected),
                "{command}: {error:?}"
            );
        }
    }

    proptest! {
        #[test]
        fn parsing_never_panics(line in prop::collection::vec(any::<u8>(), 0..200)) {
            if let Some(parsed) = WinScpLine::parse(&line) {
                let _ = ShellCommand::parse(parsed.command);
            }
            let _ = ShellCommand::parse(&line);
        }
    }
}
