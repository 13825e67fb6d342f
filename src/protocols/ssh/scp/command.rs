//! Parses the command line of an exec request. Only server-side `scp` and the hash commands are supported.

use argosy_vfs::HashAlgorithm;

use super::shell_words::{self, ShellWord};

/// A built-in program and its arguments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Program {
    /// `scp -t`: receives files from the client.
    Sink {
        /// `-r`: accept folders.
        recursive: bool,
        /// `-p`: apply the times and modes that the client sends.
        preserve: bool,
        /// `-d`: the target must be a folder.
        require_folder: bool,
        /// The destination path.
        target: ShellWord,
    },
    /// `scp -f`: sends files to the client.
    Source {
        /// `-r`: send folders recursively.
        recursive: bool,
        /// `-p`: send modification and access times.
        preserve: bool,
        /// The paths or glob patterns to send. Never empty.
        paths: Vec<ShellWord>,
    },
    /// `md5sum`, `sha1sum`, `sha256sum` or `sha512sum`.
    Hash {
        /// The program's name.
        name: &'static str,
        /// The hash algorithm.
        hash: HashAlgorithm,
        /// `-b`: print `*` before the file name.
        binary: bool,
        /// The files to hash. An empty list or `-` means standard input.
        paths: Vec<ShellWord>,
    },
}

/// A command line that cannot be run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandError {
    /// The exit status.
    pub status: u32,
    /// The message for the client's standard error.
    pub message: String,
}

/// Exit status of a shell for an unknown command.
const EXIT_NOT_FOUND: u32 = 127;
/// Conventional exit status for invalid arguments.
const EXIT_USAGE: u32 = 2;

/// Lists the supported commands. Appended to error messages.
pub const SUPPORTED_COMMANDS: &str =
    "this service offers SFTP, scp, md5sum, sha1sum, sha256sum and sha512sum only; no shell is available";

const HASHES: [(&str, HashAlgorithm); 4] = [
    ("md5sum", HashAlgorithm::Md5),
    ("sha1sum", HashAlgorithm::Sha1),
    ("sha256sum", HashAlgorithm::Sha256),
    ("sha512sum", HashAlgorithm::Sha512),
];

/// Parses a command line.
pub fn parse(command: &[u8]) -> Result<Program, CommandError> {
    let args = shell_words::split(command).map_err(|error| CommandError {
        status: EXIT_USAGE,
        message: format!("{error}; {SUPPORTED_COMMANDS}"),
    })?;
    let mut args = args.into_iter();
    let program = args.next().map(|arg| arg.bytes).unwrap_or_default();
    // Some clients send the full path of the program.
    let name = program.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    if name == b"scp" {
        return parse_scp(args);
    }
    match HASHES.into_iter().find(|(known, _)| known.as_bytes() == name) {
        Some((name, hash)) => parse_hash_command(name, hash, args),
        None => Err(CommandError {
            status: EXIT_NOT_FOUND,
            message: format!("`{}`: {SUPPORTED_COMMANDS}", name.escape_ascii()),
        }),
    }
}

fn usage_error(message: String) -> CommandError {
    CommandError {
        status: EXIT_USAGE,
        message,
    }
}

/// Passes each leading option group (without its first `-`) to `on_option` and returns the remaining operands.
pub(super) fn parse_options(
    args: impl Iterator<Item = ShellWord>,
    mut on_option: impl FnMut(&[u8]) -> Result<(), CommandError>,
) -> Result<Vec<ShellWord>, CommandError> {
    let mut args = args.peekable();
    while let Some(arg) = args.peek() {
        match arg.bytes.as_slice() {
            b"--" => {
                args.next();
                break;
            }
            [b'-', letters @ ..] if !letters.is_empty() => {
                on_option(letters)?;
                args.next();
            }
            _ => break,
        }
    }
    Ok(args.collect())
}

fn parse_scp(args: impl Iterator<Item = ShellWord>) -> Result<Program, CommandError> {
    let mut is_sink = false;
    let mut is_source = false;
    let mut recursive = false;
    let mut preserve = false;
    let mut require_folder = false;

    let mut paths = parse_options(args, |letters| {
        for letter in letters {
            match letter {
                b't' => is_sink = true,
                b'f' => is_source = true,
                b'r' => recursive = true,
                b'p' => preserve = true,
                b'd' => require_folder = true,
                // These only affect output on the client's side.
                b'v' | b'q' => {}
                other => {
                    let other = other.escape_ascii();
                    return Err(usage_error(format!(
                        "scp: unknown option -{other}; {SUPPORTED_COMMANDS}"
                    )));
                }
            }
        }
        Ok(())
    })?;

    match (is_sink, is_source) {
        (true, false) => match (paths.pop(), paths.is_empty()) {
            (Some(target), true) => Ok(Program::Sink {
                recursive,
                preserve,
                require_folder,
                target,
            }),
            _ => Err(usage_error(
                "scp: ambiguous target: specify one file or folder, and quote spaces a second time for the \
                     remote side"
                    .to_owned(),
            )),
        },
        (false, true) if !paths.is_empty() => Ok(Program::Source {
            recursive,
            preserve,
            paths,
        }),
        (false, true) => Err(usage_error("scp: no file specified".to_owned())),
        _ => Err(usage_error(
            "scp: exactly one of -t or -f is required; run scp on the client, not as a remote command".to_owned(),
        )),
    }
}

fn parse_hash_command(
    name: &'static str,
    hash: HashAlgorithm,
    args: impl Iterator<Item = ShellWord>,
) -> Result<Program, CommandError> {
    let mut binary = false;
    let paths = parse_options(args, |letters| {
        match letters {
            b"-binary" => binary = true,
            b"-text" => binary = false,
            letters => {
                for letter in letters {
                    match letter {
                        b'b' => binary = true,
                        b't' => binary = false,
                        other => {
                            let other = other.escape_ascii();
                            return Err(usage_error(format!(
                                "{name}: unknown option -{other}; only -b and -t are supported"
                            )));
                        }
                    }
                }
            }
        }
        Ok(())
    })?;

    Ok(Program::Hash {
        name,
        hash,
        binary,
        paths,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn word(text: &str) -> ShellWord {
        ShellWord {
            bytes: text.as_bytes().to_vec(),
            quoted: vec![false; text.len()],
        }
    }

    fn sink(flags: &str, target: &str) -> Program {
        Program::Sink {
            recursive: flags.contains('r'),
            preserve: flags.contains('p'),
            require_folder: flags.contains('d'),
            target: word(target),
        }
    }

    #[test]
    fn parses_client_commands() {
        let source = |flags: &str, paths: &[&str]| Program::Source {
            recursive: flags.contains('r'),
            preserve: flags.contains('p'),
            paths: paths.iter().map(|path| word(path)).collect(),
        };
        let hash = |name, hash, binary, paths: &[&str]| Program::Hash {
            name,
            hash,
            binary,
            paths: paths.iter().map(|path| word(path)).collect(),
        };
        for (command, expected) in [
            ("scp -t .", sink("", ".")),
            ("scp -v -r -p -d -t -- -x", sink("rpd", "-x")),
            ("scp -rpdt /a", sink("rpd", "/a")),
            ("/usr/bin/scp -q -t a", sink("", "a")),
            ("scp -f a b*", source("", &["a", "b*"])),
            ("scp -r -p -f -- -", source("rp", &["-"])),
            ("md5sum", hash("md5sum", HashAlgorithm::Md5, false, &[])),
            ("sha1sum -b -- -b", hash("sha1sum", HashAlgorithm::Sha1, true, &["-b"])),
            (
                "sha256sum - a",
                hash("sha256sum", HashAlgorithm::Sha256, false, &["-", "a"]),
            ),
            (
                "sha512sum --binary a",
                hash("sha512sum", HashAlgorithm::Sha512, true, &["a"]),
            ),
            ("md5sum -bt a", hash("md5sum", HashAlgorithm::Md5, false, &["a"])),
        ] {
            assert_eq!(parse(command.as_bytes()), Ok(expected), "{command}");
        }
    }

    #[test]
    fn rejects_unsupported_commands() {
        for (command, status, expected) in [
            ("", EXIT_NOT_FOUND, "SFTP, scp, md5sum"),
            ("ls -la", EXIT_NOT_FOUND, "`ls`: this service offers SFTP, scp, md5sum"),
            ("sh -c 'scp -t .'", EXIT_NOT_FOUND, "`sh`"),
            ("scpx -t .", EXIT_NOT_FOUND, "`scpx`"),
            ("echo $HOME", EXIT_USAGE, "no shell"),
            ("scp -t .; id", EXIT_USAGE, "`;`"),
            ("scp a b", EXIT_USAGE, "-t or -f"),
            ("scp -t -f a", EXIT_USAGE, "-t or -f"),
            ("scp -t a b", EXIT_USAGE, "ambiguous target"),
            ("scp -t", EXIT_USAGE, "ambiguous target"),
            ("scp -f", EXIT_USAGE, "no file"),
            ("scp -S /bin/sh -t a", EXIT_USAGE, "-S"),
            ("scp -oProxyCommand=id -t a", EXIT_USAGE, "-o"),
            ("md5sum -c sums", EXIT_USAGE, "-c"),
            ("md5sum --check", EXIT_USAGE, "--"),
        ] {
            let error = parse(command.as_bytes()).unwrap_err();
            assert_eq!(error.status, status, "{command}: {}", error.message);
            assert!(error.message.contains(expected), "{command}: {}", error.message);
        }
    }
}
