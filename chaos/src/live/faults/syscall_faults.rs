//! System calls of a node that fail, by strace's fault injection: of its log, or of the threads that work on storages.
//!
//! When, and what may come of it, is left to `nemesis`.

use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use argosy_cluster::harness_error;
use argosy_cluster::sim::{Dice, HarnessError};
use rustix::process::{Pid, Signal, kill_process};

use super::nemesis::{Begun, Undo};
use super::net::apart;
use crate::live::cluster::{Cluster, Node};
use crate::live::limits::{FAILS_MAX, RELEASED_MAX, TRACED_MAX};

/// System calls that read.
const READS: &str = "read,pread64,readv,preadv";
/// System calls that write the log. Not `write`: with it a thread wakes others and logs, and no file is written so.
const LOG_WRITES: &str = "writev,pwrite64,pwritev,pwritev2";
/// System calls that write users' files; `write` neither.
const FILE_WRITES: &str = "pwrite64,pwritev,pwritev2";
/// System calls that put on stable storage.
const SYNCS: &str = "fsync,fdatasync";
/// What a node calls each thread that works on a storage.
const STORAGE_THREAD: &str = "storage";
/// And the one that writes its log, as far as the kernel keeps it.
const LOG_THREAD: &str = "chunked_wal_flu";
/// How strace marks a call that it let fail.
const INJECTED: &str = "(INJECTED)";

/// The next fsyncs of this node fail, and it must end: the kernel says that the next one went well, and data is gone.
///
/// # Errors
/// It cannot be traced, or no call failed.
pub fn failed_fsync(cluster: &Cluster, at: usize, begun: &mut Begun) -> Result<(), HarnessError> {
    *begun = may_end(at);
    let node = &cluster.nodes[at];
    let pid = node.pid().ok_or("the node does not run")?;
    let tracer = hold(&[pid], &["-f"], SYNCS, &said_of(node))?;
    begun.undo.push(Undo::Tracer(tracer));
    wait_failed(&[said_of(node)])?;
    begun.must_end = vec![at];
    Ok(())
}

/// A fault of which this node may end, and later than the fault does: it starts anew in any case.
fn may_end(at: usize) -> Begun {
    Begun {
        struck: vec![at],
        down: vec![at],
        may_end: vec![at],
        undo: vec![Undo::Restart(at)],
        ..Begun::default()
    }
}

/// Writes of the log fail under a running node, or a node starts that cannot read its log.
///
/// # Errors
/// It cannot be traced, or no call failed.
pub fn eio(cluster: &Cluster, at: usize, dice: &mut Dice, begun: &mut Begun) -> Result<(), HarnessError> {
    *begun = may_end(at);
    let node = &cluster.nodes[at];
    if dice.below(2) == 0 {
        start_blind(cluster, at)?;
    } else {
        // By the thread and not by the files: new ones are begun meanwhile.
        let tracer = hold(&threads(node, LOG_THREAD)?, &[], LOG_WRITES, &said_of(node))?;
        begun.undo.push(Undo::Tracer(tracer));
    }
    wait_failed(&[said_of(node)])
}

/// Starts a node anew that cannot read its log.
fn start_blind(cluster: &Cluster, at: usize) -> Result<(), HarnessError> {
    let node = &cluster.nodes[at];
    let (log, said) = (node.data.join("cluster/log"), said_of(node));
    let told = |error: std::io::Error| harness_error!("{}: {error}", log.display());
    node.kill();
    // The tracer is its grandchild, so that the node's process is still the one that was started.
    let mut words = Vec::from(["strace", "-D", "-f", "-qq", "-o"].map(str::to_owned));
    words.push(said.display().to_string());
    for entry in std::fs::read_dir(&log).map_err(told)? {
        let path = entry.map_err(told)?.path();
        if path.extension().is_some_and(|extension| extension == "wal") {
            words.extend(["-P".to_owned(), path.display().to_string()]);
        }
    }
    words.extend(failing(READS));
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    drop(std::fs::remove_file(&said));
    cluster.spawn(at, &words)
}

/// Writes or fsyncs of users' files fail on every node; the names of the files are not known before, and the threads
/// are. No node may end of it, and each serves.
///
/// # Errors
/// They cannot be traced, or no call failed on any.
pub fn eio_files(cluster: &Cluster, dice: &mut Dice, begun: &mut Begun) -> Result<(), HarnessError> {
    let calls = if dice.below(2) == 0 { FILE_WRITES } else { SYNCS };
    let mut said = Vec::new();
    for (at, node) in cluster.nodes.iter().enumerate() {
        let tracer = hold(&threads(node, STORAGE_THREAD)?, &[], calls, &said_of(node))?;
        begun.struck.push(at);
        begun.undo.push(Undo::Tracer(tracer));
        said.push(said_of(node));
    }
    wait_failed(&said)
}

/// The threads of a node with this name; under load there are some soon.
fn threads(node: &Node, name: &str) -> Result<Vec<u32>, HarnessError> {
    let until = Instant::now() + TRACED_MAX;
    loop {
        let pid = node.pid().ok_or("the node does not run")?;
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
        if Instant::now() > until {
            return Err(harness_error!("{} has no thread `{name}`", node.name));
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// What strace is told, so that these calls fail with EIO.
fn failing(calls: &str) -> [String; 4] {
    let (trace, inject) = (format!("trace={calls}"), format!("inject={calls}:error=EIO"));
    ["-e".to_owned(), trace, "-e".to_owned(), inject]
}

/// Where strace writes what it sees of a node.
fn said_of(node: &Node) -> PathBuf {
    node.log.with_extension("strace")
}

/// From now on these calls of these processes or threads fail with EIO.
fn hold(ids: &[u32], more: &[&str], calls: &str, said: &Path) -> Result<Child, HarnessError> {
    // What it wrote of an earlier fault shows nothing of this one.
    drop(std::fs::remove_file(said));
    let mut command = apart(&["strace", "-qq", "-o"]);
    command.arg(said).args(more).args(failing(calls));
    for id in ids {
        command.args(["-p", &id.to_string()]);
    }
    command.stdin(Stdio::null()).stderr(Stdio::null());
    let mut child = command.spawn().map_err(|error| harness_error!("strace: {error}"))?;
    let until = Instant::now() + TRACED_MAX;
    loop {
        if ids.iter().all(|id| is_held(*id)) {
            return Ok(child);
        }
        if !matches!(child.try_wait(), Ok(None)) || Instant::now() > until {
            release(child);
            return Err(harness_error!(
                "strace does not take hold of {ids:?}: is ptrace allowed?"
            ));
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Waits until a call has failed, as strace itself says in one of these files: else there was no fault.
fn wait_failed(said: &[PathBuf]) -> Result<(), HarnessError> {
    let until = Instant::now() + FAILS_MAX;
    while !said.iter().any(|file| has_failed(file)) {
        if Instant::now() > until {
            return Err(harness_error!("no system call was made to fail for {FAILS_MAX:?}"));
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

fn has_failed(said: &Path) -> bool {
    std::fs::read_to_string(said).is_ok_and(|text| text.contains(INJECTED))
}

/// From now on all calls work: the tracer lets go of what it holds before it ends.
pub fn release(mut tracer: Child) {
    if let Some(pid) = Pid::from_raw(tracer.id().cast_signed()) {
        // One that has ended already needs no signal.
        let _ = kill_process(pid, Signal::TERM);
    }
    let until = Instant::now() + RELEASED_MAX;
    while matches!(tracer.try_wait(), Ok(None)) && Instant::now() < until {
        std::thread::sleep(Duration::from_millis(5));
    }
    drop(tracer.kill());
    drop(tracer.wait());
}

/// Whether something traces it. One that has ended of it already is held too, also while nobody has asked how it ended.
fn is_held(id: u32) -> bool {
    let text = std::fs::read_to_string(format!("/proc/{id}/status")).unwrap_or_default();
    let is_traced = |line: &str| line.starts_with("TracerPid:") && !line.ends_with("\t0");
    let has_ended = |line: &str| line.starts_with("State:\tZ");
    text.is_empty() || text.lines().any(|line| has_ended(line) || is_traced(line))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;
    use std::sync::mpsc;

    use super::*;

    /// The kernel's number of the thread that asks.
    fn own_id() -> u32 {
        let link = std::fs::read_link("/proc/thread-self").unwrap();
        link.file_name().unwrap().to_str().unwrap().parse().unwrap()
    }

    #[test]
    #[ignore = "needs root and strace"]
    fn strace_says_itself_that_a_call_was_made_to_fail() {
        let folder = std::env::temp_dir().join(format!("argosy-chaos-strace-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let file = std::fs::File::create(folder.join("file")).unwrap();
        let (tell, told) = mpsc::channel();
        let writer = std::thread::spawn(move || {
            tell.send(own_id()).unwrap();
            loop {
                if let Err(error) = file.write_at(b"1", 0) {
                    return error.raw_os_error();
                }
                std::thread::sleep(Duration::from_millis(5));
            }
        });
        let said = folder.join("said");
        std::fs::write(&said, "fsync(3) = -1 EIO (Input/output error)\n").unwrap();
        assert!(!has_failed(&said), "a disk that fails by itself is no fault of ours");
        let tracer = hold(&[told.recv().unwrap()], &[], FILE_WRITES, &said).unwrap();
        wait_failed(&[said]).unwrap();
        release(tracer);
        assert_eq!(writer.join().unwrap(), Some(5), "EIO");
        std::fs::remove_dir_all(&folder).unwrap();
    }

    #[test]
    #[ignore = "needs coreutils"]
    fn a_process_that_ended_as_it_was_taken_hold_of_counts_as_held() {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let until = Instant::now() + TRACED_MAX;
        while !is_held(child.id()) {
            assert!(Instant::now() < until, "nobody has asked how it ended");
            std::thread::sleep(Duration::from_millis(10));
        }
        child.wait().unwrap();
    }
}
