//! The sandbox on Linux.
//!
//! Landlock limits access to files and to other processes. Seccomp filters deny what Landlock does not cover, or
//! covers only on recent kernels. If either cannot be applied, the script does not run.

use std::convert::Infallible;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use landlock::{
    ABI, Access, AccessFs, BitFlags, CompatLevel, Compatible, PathBeneath, Ruleset, RulesetAttr, RulesetCreated,
    RulesetCreatedAttr, RulesetStatus, Scope,
};
use nix::libc;
use rustix::fs::{FileType, MemfdFlags, Mode, OFlags, SealFlags};
use rustix::process::{Resource, Rlimit};
use rustix::thread::{CapabilitySet, CapabilitySets};

use super::{SUBCOMMAND, Sandbox, VARIABLE_PREFIX};

/// The newest version of Landlock whose restrictions are requested. Older kernels apply those that they know.
const LANDLOCK_ABI: ABI = ABI::V6;
/// The number of threads and processes that the node and its scripts can add before a running script cannot start more.
const SPARE_TASKS: u64 = 1024;
/// Niceness of a script, so that uploads and downloads take precedence.
const NICENESS: i32 = 10;

/// What every script may read and execute. `/etc/resolv.conf` is often a link into `/run`.
const SYSTEM_PATHS: [&str; 13] = [
    "/bin",
    "/dev/random",
    "/dev/urandom",
    "/dev/zero",
    "/etc",
    "/etc/resolv.conf",
    "/lib",
    "/lib64",
    "/opt",
    "/proc",
    "/sbin",
    "/sys/devices/system/cpu",
    "/usr",
];

#[derive(Debug, thiserror::Error)]
pub(super) enum SandboxError {
    #[error("{SUBCOMMAND} is used internally by `argosy serve`")]
    Usage,
    #[error("scripts need Landlock, which this kernel or container does not provide; see docs/how-to/run-scripts.md")]
    NoLandlock,
    #[error("failed to apply the Landlock rules: {0}")]
    Landlock(#[from] landlock::RulesetError),
    #[error("failed to build the seccomp filter: {0}")]
    Filter(#[from] seccompiler::BackendError),
    #[error("failed to apply the seccomp filter: {0}")]
    Seccomp(#[from] seccompiler::Error),
    #[error("failed to set up the sandbox: {0}")]
    Io(#[from] io::Error),
    #[error("failed to execute the interpreter {}: {error}", .interpreter.display())]
    Execute { interpreter: OsString, error: io::Error },
}

pub(super) fn execute(arguments: &[OsString]) -> Result<Infallible, SandboxError> {
    let [sandbox, interpreter, arguments @ ..] = arguments else {
        return Err(SandboxError::Usage);
    };
    let sandbox: Sandbox = serde_json::from_slice(sandbox.as_bytes()).map_err(|_| SandboxError::Usage)?;

    close_inherited()?;
    let memory_file = sandbox.memory_file.map(receive_file).transpose()?;

    // This path also works in child processes that close their descriptors.
    let path = memory_file
        .as_ref()
        .map(|file| format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd()));
    restrict_files(&sandbox)?;
    restrict_resources(&sandbox).map_err(io::Error::from)?;

    for filter in super::syscalls::filters()? {
        seccompiler::apply_filter(&filter)?;
    }
    if !landlock_restricts_signals() {
        let leader = rustix::process::getpid().as_raw_pid();
        seccompiler::apply_filter(&super::syscalls::signal_filter(leader)?)?;
    }

    let variables = std::env::vars_os().filter_map(|(name, value)| {
        let name = name.as_bytes().strip_prefix(VARIABLE_PREFIX.as_bytes())?;
        Some((OsStr::from_bytes(name).to_owned(), value))
    });
    let error = Command::new(interpreter)
        .args(arguments)
        .env_clear()
        .envs(variables)
        .envs(path.map(|path| ("ARGOSY_FILE", path)))
        .exec();
    let interpreter = interpreter.clone();
    Err(SandboxError::Execute { interpreter, error })
}

fn landlock_restricts_signals() -> bool {
    let ruleset = Ruleset::default().set_compatibility(CompatLevel::HardRequirement);
    ruleset.scope(Scope::Signal).is_ok()
}

/// Closes the descriptors that the node has itself inherited. Landlock does not apply to files that are already open.
fn close_inherited() -> io::Result<()> {
    let mut descriptors = Vec::new();
    for entry in std::fs::read_dir("/proc/self/fd")? {
        let name = entry?.file_name();
        descriptors.extend(name.to_str().and_then(|name| name.parse::<RawFd>().ok()));
    }
    descriptors.retain(|descriptor| *descriptor > libc::STDERR_FILENO);
    for descriptor in descriptors {
        // Fails for the descriptor of the listing, which is already closed.
        let _ = nix::unistd::close(descriptor);
    }
    Ok(())
}

/// Moves `size` bytes from the standard input to a read-only file in memory, which the script inherits.
fn receive_file(size: u64) -> io::Result<OwnedFd> {
    // Shell scripts choose low descriptors for themselves.
    const MIN_DESCRIPTOR: i32 = 100;
    let mut file = File::from(rustix::fs::memfd_create(
        "argosy",
        MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING,
    )?);
    let unbuffered = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    if io::copy(&mut unbuffered.take(size), &mut file)? != size {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    rustix::fs::fcntl_add_seals(&file, SealFlags::WRITE | SealFlags::SHRINK | SealFlags::GROW)?;
    let inherited = rustix::io::fcntl_dupfd_cloexec(&file, MIN_DESCRIPTOR)?;
    rustix::io::fcntl_setfd(&inherited, rustix::io::FdFlags::empty())?;
    Ok(inherited)
}

fn restrict_files(sandbox: &Sandbox) -> Result<(), SandboxError> {
    let read = AccessFs::from_read(LANDLOCK_ABI);
    let all = AccessFs::from_all(LANDLOCK_ABI);
    let resolve = |path: &PathBuf| path.canonicalize().unwrap_or_else(|_| path.clone());
    let denied: Vec<_> = sandbox.denied.iter().map(resolve).collect();
    let ruleset = Ruleset::default().handle_access(all)?;
    let mut ruleset = ruleset.scope(Scope::from_all(LANDLOCK_ABI))?.create()?;
    let readable = sandbox.readable.iter().map(PathBuf::as_path);
    for path in readable.chain(SYSTEM_PATHS.map(Path::new)) {
        allow(&mut ruleset, path, OFlags::empty(), read, &denied)?;
    }
    if let Some(file) = &sandbox.input_file {
        allow(&mut ruleset, file, OFlags::NOFOLLOW, AccessFs::ReadFile.into(), &[])?;
    }
    let writable = sandbox.writable.iter().map(PathBuf::as_path);
    for path in writable.chain([Path::new("/dev/null")]) {
        allow(&mut ruleset, path, OFlags::empty(), all, &denied)?;
    }
    // This also sets `no_new_privs`, so that no executable can grant privileges.
    if ruleset.restrict_self()?.ruleset == RulesetStatus::NotEnforced {
        return Err(SandboxError::NoLandlock);
    }
    Ok(())
}

/// Allows `access` to everything under `path` except `denied`. A path that cannot be opened stays inaccessible.
///
/// Landlock has no rules that deny, so a folder that contains a denied path is replaced by its entries.
fn allow(
    ruleset: &mut RulesetCreated,
    path: &Path,
    flags: OFlags,
    mut access: BitFlags<AccessFs>,
    denied: &[PathBuf],
) -> Result<(), SandboxError> {
    let Ok(file) = rustix::fs::open(path, flags | OFlags::PATH | OFlags::CLOEXEC, Mode::empty()) else {
        return Ok(());
    };

    // Check the file that was opened, because another script could replace `path` with a symbolic link at any time.
    let resolved = std::fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()))?;
    if denied.iter().any(|denied| resolved.starts_with(denied)) {
        return Ok(());
    }

    if denied.iter().any(|denied| denied.starts_with(&resolved)) {
        for entry in std::fs::read_dir(&resolved).into_iter().flatten().flatten() {
            allow(ruleset, &entry.path(), OFlags::NOFOLLOW, access, denied)?;
        }
        return Ok(());
    }

    match FileType::from_raw_mode(rustix::fs::fstat(&file).map_err(io::Error::from)?.st_mode) {
        FileType::Directory => {}
        FileType::Symlink => return Ok(()),
        _ => access &= AccessFs::from_file(LANDLOCK_ABI),
    }
    ruleset.add_rule(PathBeneath::new(file, access))?;
    Ok(())
}

/// Returns the value of `RLIMIT_NPROC` for a script that starts now.
fn task_limit() -> Option<u64> {
    // The fourth field is `RUNNING/TOTAL`, for the whole machine.
    let load = std::fs::read_to_string("/proc/loadavg").ok()?;
    let tasks: u64 = load.split([' ', '/']).nth(4)?.parse().ok()?;
    Some(tasks + SPARE_TASKS)
}

fn restrict_resources(sandbox: &Sandbox) -> rustix::io::Result<()> {
    let tasks = task_limit().map(|limit| (Resource::Nproc, limit));
    for (resource, limit) in [(Resource::Core, 0), (Resource::Data, sandbox.max_memory)]
        .into_iter()
        .chain(tasks)
    {
        let limit = Some(limit.min(rustix::process::getrlimit(resource).maximum.unwrap_or(u64::MAX)));
        let current = limit;
        let maximum = limit;
        rustix::process::setrlimit(resource, Rlimit { current, maximum })?;
    }
    // Fails only if the node already has a lower priority.
    let _ = rustix::process::setpriority_process(None, NICENESS);
    let none = CapabilitySets {
        effective: CapabilitySet::empty(),
        permitted: CapabilitySet::empty(),
        inheritable: CapabilitySet::empty(),
    };
    rustix::thread::set_capabilities(None, none)
}
