//! The sandbox of a script.
//!
//! Restricting a child between `fork` and `exec` needs `unsafe`, so the node starts its own executable again with
//! [`SUBCOMMAND`]. That process restricts itself and then executes the interpreter.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod syscalls;
#[cfg(all(target_os = "linux", not(feature = "portable")))]
#[path = "linux.rs"]
mod system;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
#[path = "portable.rs"]
mod system;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use serde::{Deserialize, Serialize};

/// The first argument of the `argosy` executable that selects [`main`].
pub const SUBCOMMAND: &str = "__script-sandbox";
/// Prefix under which the script's variables pass through the sandbox process. Without it, a variable such as
/// `LD_PRELOAD` would take effect before the restrictions do.
pub(super) const VARIABLE_PREFIX: &str = "ARGOSY_SANDBOX_";
/// Exit code if the script could not be started, as in shells.
const CANNOT_EXECUTE: u8 = 126;

/// The restrictions of one run.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Sandbox {
    /// Folders that the script may read, besides the system's.
    pub readable: Vec<PathBuf>,
    /// Folders that the script may read and change.
    pub writable: Vec<PathBuf>,
    /// Files and folders that are inaccessible even if they are inside an allowed folder.
    pub denied: Vec<PathBuf>,
    /// A file that the script may read, even if it is inside `denied`.
    pub input_file: Option<PathBuf>,
    /// See [`Invocation::memory_file`](super::Invocation::memory_file).
    pub memory_file: Option<u64>,
    /// Limit on the data segment of each process, in bytes.
    pub max_memory: u64,
}

/// Restricts this process and replaces it with a script's interpreter. Returns only if that fails.
///
/// `arguments` follow [`SUBCOMMAND`]: the restrictions as JSON, the interpreter, and the interpreter's arguments.
pub fn main(arguments: &[OsString]) -> ExitCode {
    let Err(error) = system::execute(arguments);
    eprintln!("{error}");
    ExitCode::from(CANNOT_EXECUTE)
}
