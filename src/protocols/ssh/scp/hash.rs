//! `md5sum` and the `sha*sum` commands, with output in the format of GNU coreutils.
//!
//! The VFS hashes a file in chunks and checks the current permissions for each chunk.

use argosy_util::error::{Explain, Message};
use argosy_vfs::{HashAlgorithm, HashRequest, IncrementalHash, VfsError};

use super::glob::{self, GlobBudget};
use super::input::InputReader;
use super::limits::MAX_STDIN_BYTES;
use super::shell_words::ShellWord;
use super::{Channel, DisconnectedError, ScpContext, status};

/// A hash command and its options.
pub(super) struct HashCommand {
    pub(super) name: &'static str,
    pub(super) hash: HashAlgorithm,
    /// Whether to print `*` before the file name.
    pub(super) binary: bool,
}

/// Size of the longest digest (SHA-512), in bytes.
const MAX_DIGEST_BYTES: usize = 64;

/// Runs the command and returns its exit status.
pub(super) async fn run<C: Channel>(
    context: &ScpContext,
    input: &InputReader<'_, C>,
    command: &HashCommand,
    args: &[ShellWord],
) -> Result<u32, DisconnectedError> {
    let channel = input.channel();
    let mut status = 0;
    let mut budget = GlobBudget::default();

    let standard_input = ShellWord {
        bytes: b"-".to_vec(),
        quoted: vec![true],
    };
    let args = if args.is_empty() {
        std::slice::from_ref(&standard_input)
    } else {
        args
    };

    for arg in args {
        let expanded = {
            let _busy = channel.mark_busy(0);
            glob::expand(context, arg, &mut budget).await
        };
        let names = match expanded {
            Ok(names) => names,
            Err(error) => {
                report_error(context, channel, command, &arg.bytes, &error).await?;
                status = 1;
                continue;
            }
        };

        for name in names {
            match hash_path(context, channel, command, &name).await {
                Ok(hash) => {
                    let line = format_line(command, &hash, &name);
                    channel.send(line.into()).await?;
                }
                Err(error) => {
                    report_error(context, channel, command, &name, &error).await?;
                    status = 1;
                }
            }
        }
    }

    Ok(status)
}

async fn report_error<C: Channel>(
    context: &ScpContext,
    channel: &C,
    command: &HashCommand,
    name: &[u8],
    error: &VfsError,
) -> Result<(), DisconnectedError> {
    context.log_error(error);
    let line = status::error_line(command.name, name, &status::error_message(error));
    channel.send_stderr(line.into()).await
}

async fn hash_path<C: Channel>(
    context: &ScpContext,
    channel: &C,
    command: &HashCommand,
    name: &[u8],
) -> Result<Vec<u8>, VfsError> {
    if name == b"-" {
        return hash_stdin(channel, command.hash).await;
    }
    let path = context
        .resolve(name)
        .map_err(|error| VfsError::InvalidName(error.explain()))?;
    let request = HashRequest {
        hash: command.hash,
        start: 0,
        length: None,
        block_size: None,
        max_output_bytes: MAX_DIGEST_BYTES,
    };
    let _busy = channel.mark_busy(0);
    context.vfs.hashes(&context.session, &path, request).await
}

/// Hashes standard input. Some clients hash empty input to find out whether the command exists.
async fn hash_stdin<C: Channel>(channel: &C, hash: HashAlgorithm) -> Result<Vec<u8>, VfsError> {
    let mut hasher = IncrementalHash::new(hash);
    let mut total = 0;
    while let Some(bytes) = channel.receive().await {
        total += bytes.len() as u64;
        if total > MAX_STDIN_BYTES {
            return Err(VfsError::Limit(Message::hinted(
                format!("standard input exceeds {MAX_STDIN_BYTES} bytes"),
                "specify a file instead",
            )));
        }
        hasher.update(&bytes);
    }
    let mut hash = Vec::new();
    hasher.finish(&mut hash);
    Ok(hash)
}

/// Formats `HASH  NAME`. Backslashes and line breaks in the name are escaped as `\\`, `\n` and `\r`, in which case the
/// line starts with a backslash.
fn format_line(command: &HashCommand, hash: &[u8], name: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(name.len());
    for byte in name {
        match byte {
            b'\\' => escaped.extend_from_slice(b"\\\\"),
            b'\n' => escaped.extend_from_slice(b"\\n"),
            b'\r' => escaped.extend_from_slice(b"\\r"),
            byte => escaped.push(*byte),
        }
    }
    let mut line = Vec::with_capacity(2 * hash.len() + escaped.len() + 4);
    if escaped != name {
        line.push(b'\\');
    }
    line.extend_from_slice(hex::encode(hash).as_bytes());
    line.extend_from_slice(if command.binary { b" *" } else { b"  " });
    line.extend_from_slice(&escaped);
    line.push(b'\n');
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_matches_coreutils() {
        let check = |name: &[u8], binary: bool, expected: &[u8]| {
            let command = HashCommand {
                name: "md5sum",
                hash: HashAlgorithm::Md5,
                binary,
            };
            assert_eq!(format_line(&command, &[0xd4, 0x01], name), expected);
        };
        check(b"a b", false, b"d401  a b\n");
        check(b"a", true, b"d401 *a\n");
        check(b"-", false, b"d401  -\n");
        check(b"a\\b", false, b"\\d401  a\\\\b\n");
        check(b"a\nb\r", true, b"\\d401 *a\\nb\\r\n");
        check(b"\xff\x01", false, b"d401  \xff\x01\n");
    }
}
