//! Runs a [`Script`] in a [sandbox], within its timeout.

mod processes;
pub mod sandbox;

use std::ffi::OsString;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use argosy_model::catalog::{Script, View};
use argosy_model::ids::Name;
use argosy_model::units::TimeSpan;
use argosy_util::error::explained;
use argosy_util::task::blocking;
use argosy_util::text::is_hidden;
use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::future::try_join;
use futures_util::stream::BoxStream;
use rustix::process::{Pid, Signal};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use tokio::sync::Semaphore;

use self::sandbox::Sandbox;

/// Maximum number of scripts that run at once on a node.
const MAX_RUNNING_SCRIPTS: usize = 32;
/// Number of bytes at the end of a script's standard error that are reported when it fails.
const MAX_REPORTED_BYTES: usize = 400;
/// Time to wait for the rest of the standard error after the script's processes were killed.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(1);
/// The exit code with which a script rejects an event or a file: `EX_DATAERR` of sysexits.h.
const REJECT_EXIT_CODE: i32 = 65;
/// The `PATH` of a script.
const SEARCH_PATH: &str = "/usr/local/bin:/usr/bin:/bin";

static RUNNING: Semaphore = Semaphore::const_new(MAX_RUNNING_SCRIPTS);

/// What a node's own configuration allows scripts to do.
#[derive(Debug, Clone, Default)]
pub struct ScriptPolicy {
    /// Whether scripts run at all.
    pub enabled: bool,
    /// Folders that every script may read and change.
    pub folders: Vec<PathBuf>,
    /// The node's own files and folders, which no script may reach.
    pub denied: Vec<PathBuf>,
}

/// The inputs of one run of a script.
#[derive(Default)]
pub struct Invocation<'a> {
    /// Environment variables, besides those of the script.
    pub variables: Vec<(String, OsString)>,
    /// The script's decrypted secret.
    pub secret: Option<&'a str>,
    /// Folders that the script may read.
    pub readable: Vec<PathBuf>,
    /// Folders that the script may read and change.
    pub writable: Vec<PathBuf>,
    /// A file that the script may read, even if it is among the node's own files.
    pub input_file: Option<PathBuf>,
    /// The number of bytes at the start of the input that the script gets as a file in memory, named by `ARGOSY_FILE`.
    pub memory_file: Option<u64>,
    /// Receives the script's standard output, which is otherwise discarded.
    pub output: Option<io::PipeWriter>,
}

/// Why a run of a script did not succeed. `output` is the end of the script's standard error, without its secret.
#[explained]
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ScriptError {
    #[error("scripts are disabled on this node")]
    #[hint("set `enable_scripts = true` in its argosy.toml and restart it")]
    Disabled,
    #[error("scripts run only on Linux, because this system has no sandbox for them")]
    NoSandbox,
    #[error("failed to run the script: {0}")]
    Io(#[from] io::Error),
    #[error("failed to read the script's input: {0}")]
    Input(#[source] io::Error),
    #[error("the script was killed after its timeout of {timeout}{}", suffix(.output))]
    Timeout { timeout: TimeSpan, output: String },
    #[error(
        "the script was killed because it had more than {} processes",
        processes::MAX_PROCESSES
    )]
    TooManyProcesses,
    #[error("the script failed ({status}){}", suffix(.output))]
    Failed { status: ExitStatus, output: String },
}

impl ScriptError {
    /// Returns whether the script rejected its input, so that it should not run again for the same input.
    pub fn is_rejection(&self) -> bool {
        matches!(self, Self::Failed { status, .. } if status.code() == Some(REJECT_EXIT_CODE))
    }
}

/// Returns the root folder of a storage, or `None` if its files are encrypted or have no local path.
pub(crate) fn storage_root(view: &View, name: &Name) -> Option<PathBuf> {
    if view.is_encrypted(name) {
        return None;
    }
    Some(PathBuf::from(&view.storages.get(name)?.spec.posix()?.root))
}

/// Returns the root folders of the script's `writable_storages`.
pub fn writable_folders(view: &View, script: &Script) -> Vec<PathBuf> {
    let storages = script.writable_storages.iter();
    storages
        .filter_map(|storage| storage_root(view, storage.name()))
        .collect()
}

fn suffix(output: &str) -> String {
    match output {
        "" => String::new(),
        _ => format!(": {output}"),
    }
}

/// Runs `script` in a new temporary folder with `input` as its standard input, and waits for it to exit with 0.
///
/// All processes of the script are killed when it exits, when it times out, and when the future is dropped.
pub async fn run(
    script: &Script,
    policy: &ScriptPolicy,
    mut invocation: Invocation<'_>,
    mut input: BoxStream<'_, io::Result<Bytes>>,
) -> Result<(), ScriptError> {
    if argosy_util::os::IS_PORTABLE {
        return Err(ScriptError::NoSandbox);
    }
    if !policy.enabled {
        return Err(ScriptError::Disabled);
    }

    let _permit = RUNNING.acquire().await;
    let source = script.source.clone();
    let folder = blocking(move || WorkingFolder::create(&source)).await??;

    let stdout = invocation.output.take().map_or_else(Stdio::null, Stdio::from);
    let mut child = command(script, policy, &invocation, &folder.0)?
        .stdout(stdout)
        .spawn()?;
    let group = ProcessGroup(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));

    let stdin = child.stdin.take();
    let mut stderr = child.stderr.take();
    let mut output = OutputTail::new(invocation.secret);

    let write_input = async {
        if let Some(mut stdin) = stdin {
            // A script need not read its input.
            while let Some(chunk) = input.try_next().await?
                && stdin.write_all(&chunk).await.is_ok()
            {}
        }
        Ok::<_, io::Error>(())
    };
    let read_output = async {
        output.read_to_end(&mut stderr).await;
        std::future::pending::<io::Result<()>>().await
    };

    let status = tokio::select! {
        status = tokio::time::timeout(script.timeout.0, child.wait()) => status,
        () = processes::exceeded(group.0) => return Err(ScriptError::TooManyProcesses),
        Err(error) = try_join(write_input, read_output) => return Err(ScriptError::Input(error)),
    };

    drop(group);
    let _ = tokio::time::timeout(OUTPUT_TIMEOUT, output.read_to_end(&mut stderr)).await;
    let output = output.into_text();
    let timeout = script.timeout;

    match status {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(ScriptError::Failed { status, output }),
        Ok(Err(error)) => Err(error.into()),
        Err(_) => Err(ScriptError::Timeout { timeout, output }),
    }
}

fn command(script: &Script, policy: &ScriptPolicy, invocation: &Invocation<'_>, folder: &Path) -> io::Result<Command> {
    let sandbox = Sandbox {
        readable: invocation.readable.clone(),
        writable: [&invocation.writable[..], &policy.folders, &[folder.to_owned()]].concat(),
        denied: policy.denied.clone(),
        input_file: invocation.input_file.clone(),
        memory_file: invocation.memory_file,
        max_memory: script.max_memory.0,
    };

    let (interpreter, argument) = script.interpreter();
    // This path also works after an upgrade has replaced the executable.
    let mut command = Command::new("/proc/self/exe");
    command
        .args([sandbox::SUBCOMMAND, &serde_json::to_string(&sandbox)?, interpreter])
        .args(argument)
        .arg(folder.join(WorkingFolder::SCRIPT))
        .current_dir(folder)
        .env_clear()
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0);
    let mut set = |name: &str, value: OsString| {
        command.env(format!("{}{name}", sandbox::VARIABLE_PREFIX), value);
    };

    set("PATH", SEARCH_PATH.into());
    set("LANG", "C.UTF-8".into());
    set("HOME", folder.into());
    set("TMPDIR", folder.into());
    for (name, value) in &script.environment {
        set(name, value.into());
    }
    for (name, value) in &invocation.variables {
        set(name, value.clone());
    }
    if let Some(secret) = invocation.secret {
        set("ARGOSY_SECRET", secret.into());
    }

    Ok(command)
}

/// A private temporary folder that contains the script. It is deleted when dropped.
struct WorkingFolder(PathBuf);

impl WorkingFolder {
    /// The name of the script's file. The dot keeps it out of `*`.
    const SCRIPT: &str = ".script";

    fn create(source: &str) -> io::Result<Self> {
        let folder = tempfile::Builder::new()
            .prefix("argosy-script-")
            .permissions(std::fs::Permissions::from_mode(0o700))
            .tempdir()?;
        std::fs::write(folder.path().join(Self::SCRIPT), source)?;
        Ok(Self(folder.keep()))
    }
}

impl Drop for WorkingFolder {
    fn drop(&mut self) {
        let folder = std::mem::take(&mut self.0);
        let remove = move || {
            if let Err(error) = std::fs::remove_dir_all(&folder) {
                tracing::warn!(folder = %folder.display(), %error, "failed to delete the working folder of a script");
            }
        };
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(remove)),
            Err(_) => remove(),
        }
    }
}

/// Kills a process group when dropped.
struct ProcessGroup(Option<Pid>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            // Fails if all processes have exited.
            let _ = rustix::process::kill_process_group(leader, Signal::KILL);
        }
    }
}

/// The end of a stream, from which a secret is removed.
struct OutputTail<'a> {
    bytes: Vec<u8>,
    secret: &'a [u8],
}

impl<'a> OutputTail<'a> {
    fn new(secret: Option<&'a str>) -> Self {
        Self {
            bytes: Vec::new(),
            secret: secret.unwrap_or_default().trim().as_bytes(),
        }
    }

    /// Cancel safe.
    async fn read_to_end(&mut self, stream: &mut Option<impl AsyncRead + Unpin>) {
        let Some(stream) = stream else { return };
        let mut chunk = vec![0; 8192];
        while let Ok(length @ 1..) = stream.read(&mut chunk).await {
            self.bytes.extend_from_slice(&chunk[..length]);
            // Keep enough to recognize a secret that starts before the reported part.
            let excess = self.bytes.len().saturating_sub(MAX_REPORTED_BYTES + self.secret.len());
            self.bytes.drain(..excess);
        }
    }

    /// Returns the text as one line without control characters.
    fn into_text(mut self) -> String {
        if !self.secret.is_empty() {
            for start in memchr::memmem::find_iter(&self.bytes.clone(), self.secret) {
                self.bytes[start..start + self.secret.len()].fill(b'*');
            }
        }
        let text = String::from_utf8_lossy(&self.bytes[self.bytes.len().saturating_sub(MAX_REPORTED_BYTES)..]);
        let words = text.split(|character: char| is_hidden(character) || character.is_whitespace());
        words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn output_is_one_bounded_line_without_any_part_of_secret() {
        let secret = "QRSTUVWXYZ";
        for padding in MAX_REPORTED_BYTES - 30..MAX_REPORTED_BYTES + 30 {
            let output = format!("{}{secret}{}\x1b\nend\n", "a".repeat(20_000), "b".repeat(padding));
            let mut tail = OutputTail::new(Some(secret));
            tail.read_to_end(&mut Some(output.as_bytes())).await;
            let text = tail.into_text();
            assert!(text.ends_with("b end") && text.len() <= MAX_REPORTED_BYTES, "{text}");
            assert!(!text.contains(|character| secret.contains(character)), "{text}");
        }
    }
}
