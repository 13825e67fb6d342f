//! Uses strace's fault injection to fail a node's system calls, either on its Raft log or in its storage threads.

use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use argosy_cluster::harness_error;
use argosy_cluster::sim::{HarnessError, SimRng};
use rustix::process::{Pid, Signal, kill_process};

use super::nemesis::{ActiveFault, UndoStep};
use super::net::isolated_command;
use crate::cluster::{Cluster, Node};
use crate::limits::{INJECTED_FAILURE_TIMEOUT, STRACE_ATTACH_TIMEOUT, STRACE_DETACH_TIMEOUT};

/// System calls that read.
const READS: &str = "read,pread64,readv,preadv";
/// System calls that write the log. Excludes `write`, which the thread uses only for wakeups and logging.
const LOG_WRITES: &str = "writev,pwrite64,pwritev,pwritev2";
/// System calls that write user files. Also excludes `write`.
pub const FILE_WRITES: &str = "pwrite64,pwritev,pwritev2";
/// System calls that flush to stable storage.
pub const SYNCS: &str = "fsync,fdatasync";
/// Name of a node's storage threads.
const STORAGE_THREAD: &str = "storage";
/// Name of the thread that writes the log, as truncated by the kernel.
const LOG_THREAD: &str = "chunked_wal_flu";
/// Marker that strace appends to a call with an injected failure.
const INJECTED: &str = "(INJECTED)";

/// Fails the node's next fsync calls. The node must exit, because after a failed fsync the kernel reports success for
/// the next one although the data is lost.
///
/// # Errors
/// Fails if strace cannot attach or no call fails.
pub fn failed_fsync(cluster: &Cluster, index: usize, fault: &mut ActiveFault) -> Result<(), HarnessError> {
    *fault = fault_that_may_exit(index);
    let node = &cluster.nodes[index];
    let pid = node.pid().ok_or("the node is not running")?;
    let tracer = attach(&[pid], &["-f"], SYNCS, &trace_path(node))?;
    fault.undo.push(UndoStep::DetachTracer(tracer));
    wait_for_injected_failure(&[trace_path(node)])?;
    fault.must_exit = vec![index];
    Ok(())
}

/// Returns the state of a fault that may make the node exit, possibly after the fault is reverted. The node is
/// therefore always restarted.
fn fault_that_may_exit(index: usize) -> ActiveFault {
    ActiveFault {
        affected: vec![index],
        down: vec![index],
        may_exit: vec![index],
        undo: vec![UndoStep::Restart(index)],
        ..ActiveFault::default()
    }
}

/// Fails the log writes of a running node, or restarts the node and fails its log reads.
///
/// # Errors
/// Fails if strace cannot attach or no call fails.
pub fn eio(cluster: &Cluster, index: usize, rng: &mut SimRng, fault: &mut ActiveFault) -> Result<(), HarnessError> {
    *fault = fault_that_may_exit(index);
    let node = &cluster.nodes[index];
    if rng.below(2) == 0 {
        restart_with_failing_reads(cluster, index)?;
    } else {
        // Select by thread rather than by file, because new log files are created during the fault.
        let tracer = attach(&find_threads(node, LOG_THREAD)?, &[], LOG_WRITES, &trace_path(node))?;
        fault.undo.push(UndoStep::DetachTracer(tracer));
    }
    wait_for_injected_failure(&[trace_path(node)])
}

/// Restarts a node under strace so that reading its log fails.
fn restart_with_failing_reads(cluster: &Cluster, index: usize) -> Result<(), HarnessError> {
    let node = &cluster.nodes[index];
    let log = node.data.join("cluster/log");
    let trace_file = trace_path(node);
    let io_error = |error: std::io::Error| harness_error!("{}: {error}", log.display());
    node.kill();
    // With `-D`, strace runs as a grandchild, so the spawned process is still the node itself.
    let mut args = Vec::from(["strace", "-D", "-f", "-qq", "-o"].map(str::to_owned));
    args.push(trace_file.display().to_string());
    for entry in std::fs::read_dir(&log).map_err(io_error)? {
        let path = entry.map_err(io_error)?.path();
        if path.extension().is_some_and(|extension| extension == "wal") {
            args.extend(["-P".to_owned(), path.display().to_string()]);
        }
    }
    args.extend(inject_eio_args(READS));
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    drop(std::fs::remove_file(&trace_file));
    cluster.spawn(index, &args)
}

/// Fails writes or fsync calls of user files on every node. Calls are selected by thread because the file names are not
/// known in advance. Every node must stay up and keep serving.
///
/// # Errors
/// Fails if strace cannot attach or no call fails on any node.
pub fn eio_files(cluster: &Cluster, rng: &mut SimRng, fault: &mut ActiveFault) -> Result<(), HarnessError> {
    let calls = if rng.below(2) == 0 { FILE_WRITES } else { SYNCS };
    fail_storage_calls(cluster, calls, fault)
}

/// Fails `calls` in the storage threads of every node.
///
/// # Errors
/// See [`eio_files`].
pub fn fail_storage_calls(cluster: &Cluster, calls: &str, fault: &mut ActiveFault) -> Result<(), HarnessError> {
    let mut trace_files = Vec::new();
    for (index, node) in cluster.nodes.iter().enumerate() {
        let tracer = attach(&find_threads(node, STORAGE_THREAD)?, &[], calls, &trace_path(node))?;
        fault.affected.push(index);
        fault.undo.push(UndoStep::DetachTracer(tracer));
        trace_files.push(trace_path(node));
    }
    wait_for_injected_failure(&trace_files)
}

/// Returns the IDs of the node's threads with the given name, waiting for one to appear. Under load that happens
/// quickly.
fn find_threads(node: &Node, name: &str) -> Result<Vec<u32>, HarnessError> {
    let deadline = Instant::now() + STRACE_ATTACH_TIMEOUT;
    loop {
        let pid = node.pid().ok_or("the node is not running")?;
        let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten();
        let named = tasks.flatten().filter(|task| {
            let found = std::fs::read_to_string(task.path().join("comm")).unwrap_or_default();
            found.trim_end() == name
        });
        let found: Vec<u32> = named
            .filter_map(|task| task.file_name().to_str()?.parse().ok())
            .collect();
        if !found.is_empty() {
            return Ok(found);
        }
        if Instant::now() > deadline {
            return Err(harness_error!("{} has no thread `{name}`", node.name));
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Returns the strace arguments that fail `calls` with EIO.
fn inject_eio_args(calls: &str) -> [String; 4] {
    let trace = format!("trace={calls}");
    let inject = format!("inject={calls}:error=EIO");
    ["-e".to_owned(), trace, "-e".to_owned(), inject]
}

/// Returns the path of the node's strace output.
fn trace_path(node: &Node) -> PathBuf {
    node.log.with_extension("strace")
}

/// Attaches strace to the given processes or threads and fails `calls` with EIO.
fn attach(ids: &[u32], extra_args: &[&str], calls: &str, trace_file: &Path) -> Result<Child, HarnessError> {
    // Output from an earlier fault must not count as evidence of this one.
    drop(std::fs::remove_file(trace_file));
    let mut command = isolated_command(&["strace", "-qq", "-o"]);
    command.arg(trace_file).args(extra_args).args(inject_eio_args(calls));
    for id in ids {
        command.args(["-p", &id.to_string()]);
    }
    command.stdin(Stdio::null()).stderr(Stdio::null());
    let mut child = command.spawn().map_err(|error| harness_error!("strace: {error}"))?;
    let deadline = Instant::now() + STRACE_ATTACH_TIMEOUT;
    loop {
        if ids.iter().all(|id| is_attached(*id)) {
            return Ok(child);
        }
        if !matches!(child.try_wait(), Ok(None)) || Instant::now() > deadline {
            detach(child);
            return Err(harness_error!(
                "strace failed to attach to {ids:?}: check that ptrace is allowed"
            ));
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Waits until one of the trace files shows an injected failure, which proves that the fault took effect.
fn wait_for_injected_failure(trace_files: &[PathBuf]) -> Result<(), HarnessError> {
    let deadline = Instant::now() + INJECTED_FAILURE_TIMEOUT;
    while !trace_files.iter().any(|file| has_injected_failure(file)) {
        if Instant::now() > deadline {
            return Err(harness_error!(
                "no system call failure was injected within {INJECTED_FAILURE_TIMEOUT:?}"
            ));
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

fn has_injected_failure(trace_file: &Path) -> bool {
    std::fs::read_to_string(trace_file).is_ok_and(|text| text.contains(INJECTED))
}

/// Stops strace, which detaches before it exits, so that all calls succeed again.
pub fn detach(mut tracer: Child) {
    if let Some(pid) = Pid::from_raw(tracer.id().cast_signed()) {
        // The tracer may have exited already.
        let _ = kill_process(pid, Signal::TERM);
    }
    let deadline = Instant::now() + STRACE_DETACH_TIMEOUT;
    while matches!(tracer.try_wait(), Ok(None)) && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(5));
    }
    drop(tracer.kill());
    drop(tracer.wait());
}

/// Returns `true` if the process or thread is being traced. One that has already exited because of the fault counts
/// too, even as a zombie.
fn is_attached(id: u32) -> bool {
    let text = std::fs::read_to_string(format!("/proc/{id}/status")).unwrap_or_default();
    let is_traced = |line: &str| line.starts_with("TracerPid:") && !line.ends_with("\t0");
    let is_zombie = |line: &str| line.starts_with("State:\tZ");
    text.is_empty() || text.lines().any(|line| is_zombie(line) || is_traced(line))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;
    use std::sync::mpsc;

    use super::*;

    /// Returns the kernel's ID of the calling thread.
    fn current_thread_id() -> u32 {
        let link = std::fs::read_link("/proc/thread-self").unwrap();
        link.file_name().unwrap().to_str().unwrap().parse().unwrap()
    }

    #[test]
    #[ignore = "needs root and strace"]
    fn strace_reports_injected_failure() {
        let folder = std::env::temp_dir().join(format!("argosy-chaos-strace-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let file = std::fs::File::create(folder.join("file")).unwrap();
        let (sender, receiver) = mpsc::channel();
        let writer = std::thread::spawn(move || {
            sender.send(current_thread_id()).unwrap();
            loop {
                if let Err(error) = file.write_at(b"1", 0) {
                    return error.raw_os_error();
                }
                std::thread::sleep(Duration::from_millis(5));
            }
        });
        let trace_file = folder.join("trace");
        std::fs::write(&trace_file, "fsync(3) = -1 EIO (Input/output error)\n").unwrap();
        assert!(
            !has_injected_failure(&trace_file),
            "a real disk error must not count as an injected failure"
        );
        let tracer = attach(&[receiver.recv().unwrap()], &[], FILE_WRITES, &trace_file).unwrap();
        wait_for_injected_failure(&[trace_file]).unwrap();
        detach(tracer);
        assert_eq!(writer.join().unwrap(), Some(5), "EIO");
        std::fs::remove_dir_all(&folder).unwrap();
    }

    #[test]
    #[ignore = "needs coreutils"]
    fn exited_process_counts_as_attached() {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let deadline = Instant::now() + STRACE_ATTACH_TIMEOUT;
        while !is_attached(child.id()) {
            assert!(
                Instant::now() < deadline,
                "the zombie process was not counted as attached"
            );
            std::thread::sleep(Duration::from_millis(10));
        }
        child.wait().unwrap();
    }
}
