//! Emulates the shell that WinSCP's SCP mode expects.
//!
//! WinSCP requests a shell and sends commands from a fixed set, one per line. Each is translated into VFS calls, like a
//! request of any other protocol. No real shell is involved and no input is executed. The `ssh` module decides which
//! clients get this mode.

mod change;
mod line;
mod list;
mod mode;

use argosy_model::path::VirtualPath;
use argosy_vfs::{FileType, VfsError, push_name};
use bytes::Bytes;

use self::line::{BEGIN_MARKER, END_MARKER, END_MARKER_PREFIX, ShellCommand, WinScpLine};
use super::command::{CommandError, SUPPORTED_COMMANDS};
use super::input::InputReader;
use super::limits::MAX_WINSCP_LINE_BYTES;
use super::shell_words::{ShellWord, SplitError};
use super::{Channel, EXIT_FAILURE, ScpContext, ScpError, glob, run_one, status, wire};

/// Returns `true` if the SSH identification string belongs to WinSCP.
pub fn is_winscp(version: &[u8]) -> bool {
    version.starts_with(b"SSH-2.0-WinSCP")
}

/// Handles commands until EOF and returns the exit status of the last one.
pub(super) async fn run<C: Channel>(context: &ScpContext, input: &mut InputReader<'_, C>) -> u32 {
    input.end_marker = Some(END_MARKER_PREFIX);
    let channel = input.channel();
    let state = ShellState {
        context,
        cwd: context.session.start_folder(),
    };
    let mut shell = EmulatedShell {
        state,
        channel,
        input,
        status: 0,
    };
    loop {
        match shell.handle_line().await {
            Ok(true) => {}
            Ok(false) => return shell.status,
            Err(ScpError::Rejected(reason) | ScpError::Fatal(reason)) => {
                let _ = channel
                    .send_stderr(status::error_line(SHELL_NAME, b"", &reason).into())
                    .await;
                return EXIT_FAILURE;
            }
            Err(ScpError::Disconnected | ScpError::Aborted) => return EXIT_FAILURE,
        }
    }
}

/// Program name for errors that do not belong to a specific command.
const SHELL_NAME: &str = "argosy";

/// A failed command: the path concerned and the cause.
type FileError = (Vec<u8>, VfsError);

/// Returns a closure for `map_err` that attaches `path` to an error.
fn with_path(path: &VirtualPath) -> impl Fn(VfsError) -> FileError {
    move |error| (path.as_bytes().to_vec(), error)
}

/// The session and the working directory of the emulated shell.
struct ShellState<'a> {
    context: &'a ScpContext,
    /// The working directory, against which relative paths are resolved.
    cwd: VirtualPath,
}

impl ShellState<'_> {
    /// Resolves an argument to a virtual path.
    fn resolve(&self, word: &ShellWord) -> Result<VirtualPath, FileError> {
        let session = &self.context.session;
        let word = glob::expand_tilde(word, session.account().as_str(), &session.start_folder());
        let path = VirtualPath::resolve(&self.cwd, &word.bytes);
        path.map_err(|error| (word.bytes, VfsError::InvalidName(error.to_string())))
    }

    /// Changes the working directory to `folder`, or to the start folder if it is `None`.
    async fn change_dir(&mut self, folder: Option<&ShellWord>) -> Result<(), FileError> {
        let ScpContext { vfs, session } = self.context;
        let folder = folder.map_or(Ok(session.start_folder()), |folder| self.resolve(folder))?;
        match vfs.attributes(session, &folder, true).await {
            Ok(attributes) if attributes.file_type == FileType::Folder => {
                self.cwd = folder;
                Ok(())
            }
            Ok(_) => Err(with_path(&folder)(VfsError::NotFolder)),
            Err(error) => Err(with_path(&folder)(error)),
        }
    }
}

struct EmulatedShell<'a, 'c, C> {
    state: ShellState<'a>,
    channel: &'c C,
    input: &'a mut InputReader<'c, C>,
    /// Exit status of the last command.
    status: u32,
}

impl<C: Channel> EmulatedShell<'_, '_, C> {
    /// Reads and handles one line. Returns `false` at EOF.
    async fn handle_line(&mut self) -> Result<bool, ScpError> {
        let raw_line = self
            .input
            .read_line_limited(MAX_WINSCP_LINE_BYTES, SplitError::TooLong)
            .await?;
        let Some(raw_line) = raw_line else { return Ok(false) };
        // Skip acknowledgements that arrived after their transfer had ended.
        let stale_acks = raw_line.iter().take_while(|byte| **byte == wire::OK).count();
        let raw_line = &raw_line[stale_acks..];
        if matches!(raw_line.first(), Some(&(wire::ERROR | wire::FATAL))) {
            return Ok(true);
        }
        let Some(line) = WinScpLine::parse(raw_line) else {
            let error = CommandError {
                status: 127,
                message: format!("only WinSCP's own commands are accepted; {SUPPORTED_COMMANDS}"),
            };
            self.reject(&error).await?;
            return Ok(true);
        };
        if line.echoes_begin {
            self.send([BEGIN_MARKER, b"\n"].concat()).await?;
        }
        match ShellCommand::parse(line.command) {
            Ok(command) => self.execute(command).await?,
            Err(error) => self.reject(&error).await?,
        }
        let status = if line.echoes_status { self.status } else { 0 };
        self.send([END_MARKER, status.to_string().as_bytes(), b"\n"].concat())
            .await?;
        Ok(true)
    }

    async fn send(&self, text: impl Into<Bytes>) -> Result<(), ScpError> {
        Ok(self.channel.send(text.into()).await?)
    }

    async fn reject(&mut self, error: &CommandError) -> Result<(), ScpError> {
        self.status = error.status;
        let line = status::error_line(SHELL_NAME, b"", &error.message);
        Ok(self.channel.send_stderr(line.into()).await?)
    }

    async fn execute(&mut self, command: ShellCommand) -> Result<(), ScpError> {
        let (name, result) = match command {
            ShellCommand::NoOp => (SHELL_NAME, Ok(())),
            ShellCommand::Print(text) => (SHELL_NAME, Ok(self.send([text.as_bytes(), b"\n"].concat()).await?)),
            ShellCommand::PrintStatus => (SHELL_NAME, Ok(self.send(format!("{}\n", self.status)).await?)),
            ShellCommand::Pwd => {
                let mut line = Vec::new();
                push_name(&mut line, self.state.cwd.as_bytes());
                line.push(b'\n');
                (SHELL_NAME, Ok(self.send(self.input.mask_markers(line)).await?))
            }
            ShellCommand::Cd(folder) => {
                let _busy = self.channel.mark_busy(0);
                ("cd", self.state.change_dir(folder.as_ref()).await)
            }
            ShellCommand::List { folder_only, path } => ("ls", self.list(folder_only, path.as_ref()).await?),
            ShellCommand::Modify(change) => {
                let _busy = self.channel.mark_busy(0);
                self.state.apply(change).await
            }
            ShellCommand::Program(program) => {
                let program = program.resolve_paths(&self.state.cwd);
                let exit = run_one(program, self.state.context, self.input).await;
                self.status = exit.status;
                // Further input could be leftover file data, which must never be parsed as commands.
                return if exit.in_sync {
                    Ok(())
                } else {
                    Err(ScpError::Disconnected)
                };
            }
        };
        self.status = u32::from(result.is_err());
        let Err((path, error)) = result else { return Ok(()) };
        self.state.context.log_error(&error);
        let line = status::error_line(name, &path, &status::error_message(&error));
        Ok(self.channel.send_stderr(line.into()).await?)
    }

    async fn list(&self, folder_only: bool, path: Option<&ShellWord>) -> Result<Result<(), FileError>, ScpError> {
        let opened = {
            let _busy = self.channel.mark_busy(0);
            self.state.start_listing(path, folder_only).await
        };
        let mut lines = match opened {
            Ok(lines) => lines,
            Err(error) => return Ok(Err(error)),
        };
        loop {
            let next = {
                let _busy = self.channel.mark_busy(0);
                lines.next_batch().await
            };
            match next {
                Ok(next) if next.is_empty() => return Ok(Ok(())),
                Ok(next) => self.send(self.input.mask_markers(next)).await?,
                Err(error) => return Ok(Err(with_path(lines.folder())(error))),
            }
        }
    }
}
