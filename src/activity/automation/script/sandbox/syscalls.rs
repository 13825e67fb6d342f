//! The seccomp filters of the [sandbox](super).
//!
//! Landlock restricts neither metadata nor locks, and a filter cannot tell which file a call refers to. So a script can
//! change the metadata of no file at all. Read-only mounts could tell files apart, but need namespaces, which containers
//! and the systemd unit do not allow.

use std::collections::BTreeMap;

use nix::libc::{self, c_int, c_long};
use seccompiler::SeccompCmpOp::{Eq, Gt, Lt, MaskedEq, Ne};
use seccompiler::{
    BackendError, BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule, sock_filter,
};

// Recent calls have the same number on every architecture.
const SYS_FCHMODAT2: c_long = 452;
const SYS_SETXATTRAT: c_long = 463;
const SYS_REMOVEXATTRAT: c_long = 466;
/// The number of `file_setattr`. Later calls have not been reviewed, and those of the x32 ABI have higher numbers too.
const FIRST_UNAVAILABLE: u32 = 469;

/// Calls that succeed without any effect, because `cp -p`, `tar`, `gzip` and others would fail otherwise.
const IGNORED: &[c_long] = &[
    #[cfg(target_arch = "x86_64")]
    libc::SYS_chmod,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_chown,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_lchown,
    libc::SYS_fchmod,
    libc::SYS_fchmodat,
    SYS_FCHMODAT2,
    libc::SYS_fchown,
    libc::SYS_fchownat,
];

/// Calls that fail as on a file system without extended attributes.
const ATTRIBUTE_CHANGES: &[c_long] = &[
    libc::SYS_setxattr,
    libc::SYS_lsetxattr,
    libc::SYS_fsetxattr,
    SYS_SETXATTRAT,
    libc::SYS_removexattr,
    libc::SYS_lremovexattr,
    libc::SYS_fremovexattr,
    SYS_REMOVEXATTRAT,
];

/// Calls that fail with `EPERM`.
const DENIED: &[c_long] = &[
    #[cfg(target_arch = "x86_64")]
    libc::SYS_utime,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_utimes,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_futimesat,
    libc::SYS_truncate,
    libc::SYS_open_by_handle_at,
    // A reader can take the locks that uploads need.
    libc::SYS_flock,
    // io_uring performs operations without their system calls.
    libc::SYS_io_uring_setup,
    // A process that left the process group would survive the timeout.
    libc::SYS_setpgid,
    libc::SYS_setsid,
];

/// Calls that open a file, and the index of their flags.
const OPENS: &[(c_long, u8)] = &[
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_open, 1),
    (libc::SYS_openat, 2),
];

/// The allowed commands of `fcntl`. A lease would block the node's `open`, and on NFS a record lock would block its `flock`.
const FCNTL_COMMANDS: [c_int; 11] = [
    libc::F_DUPFD,
    libc::F_DUPFD_CLOEXEC,
    libc::F_GETFD,
    libc::F_SETFD,
    libc::F_GETFL,
    libc::F_SETFL,
    libc::F_GETLK,
    libc::F_GETPIPE_SZ,
    libc::F_SETPIPE_SZ,
    libc::F_GET_SEALS,
    libc::F_ADD_SEALS,
];

/// `FIONREAD`, `FIONBIO`, `FIONCLEX` and `FIOCLEX`, whose type differs between C libraries.
const DESCRIPTOR_IOCTLS: [c_int; 4] = [0x541b, 0x5421, 0x5450, 0x5451];
const FIRST_SOCKET_IOCTL: c_int = 0x8900;
const LAST_SOCKET_IOCTL: c_int = 0x89ff;

/// `FIOSETOWN` and `SIOCSPGRP`, which choose the process that receives a socket's `SIGIO`.
const OWNER_IOCTLS: [c_int; 2] = [0x8901, 0x8902];

/// A call matches if one of its rules does, or if it has none.
type Rules = BTreeMap<c_long, Vec<SeccompRule>>;

/// Returns the filters, of which at most one matches a call. They kill a process that uses the ABI of another architecture.
pub(super) fn filters() -> Result<Vec<BpfProgram>, BackendError> {
    Ok(vec![
        filter(ignored()?, 0)?,
        filter(denied()?, libc::EPERM)?,
        filter(always(ATTRIBUTE_CHANGES), libc::EOPNOTSUPP)?,
        filter(file_ioctls()?, libc::ENOTTY)?,
        // A filter cannot read the flags of this call. Programs fall back to `openat`.
        filter(always(&[libc::SYS_openat2]), libc::ENOSYS)?,
        unavailable(),
    ])
}

/// Returns a filter that allows signals only to the process `leader` and its group, for kernels before Linux 6.12.
///
/// Unlike Landlock, a filter cannot tell a script's child from the node, so it also denies signals to a single child.
pub(super) fn signal_filter(leader: c_int) -> Result<BpfProgram, BackendError> {
    let mut rules = always(&[
        libc::SYS_tkill,
        libc::SYS_rt_sigqueueinfo,
        libc::SYS_rt_tgsigqueueinfo,
        libc::SYS_pidfd_send_signal,
    ]);
    for (call, signal_index) in [(libc::SYS_kill, 1), (libc::SYS_tgkill, 2)] {
        let mut conditions = none_of(0, &[0, leader, -leader])?;
        // Signal 0 only tests whether a process exists.
        conditions.push(compare(signal_index, Ne, 0)?);
        rules.insert(call, vec![SeccompRule::new(conditions)?]);
    }
    let sets_owner = OWNER_IOCTLS.into_iter().map(|request| rule(1, Eq, request));
    rules.insert(libc::SYS_ioctl, sets_owner.collect::<Result<_, _>>()?);
    filter(rules, libc::EPERM)
}

fn ignored() -> Result<Rules, BackendError> {
    let by_descriptor = SeccompRule::new(vec![compare_to_null(1, Eq)?])?;
    let with_times = SeccompRule::new(vec![compare_to_null(2, Ne)?])?;
    let mut rules = always(IGNORED);
    rules.insert(libc::SYS_utimensat, vec![by_descriptor, with_times]);
    Ok(rules)
}

fn denied() -> Result<Rules, BackendError> {
    let mut rules = always(DENIED);

    // If touching a path succeeded, programs would conclude that the file exists.
    let touches_path = SeccompRule::new(vec![compare_to_null(1, Ne)?, compare_to_null(2, Eq)?])?;
    rules.insert(libc::SYS_utimensat, vec![touches_path]);

    for &(call, flags) in OPENS {
        let access = libc::O_WRONLY | libc::O_RDWR;
        // Landlock allows this before Linux 6.2.
        let truncates_as_reader = rule(flags, masked(access | libc::O_TRUNC), libc::O_TRUNC)?;
        // Both bits together open a file for neither reading nor writing, which Landlock does not check.
        let has_no_access = rule(flags, masked(access), access)?;
        rules.insert(call, vec![truncates_as_reader, has_no_access]);
    }

    rules.insert(libc::SYS_fcntl, vec![SeccompRule::new(none_of(1, &FCNTL_COMMANDS)?)?]);

    // The admin socket trusts the node's user, and Landlock restricts connections to it only on the newest kernels.
    rules.insert(libc::SYS_socket, vec![rule(0, Eq, libc::AF_UNIX)?]);

    // A pair of datagram sockets can send to any other, such as that of syslog or systemd. `SOCK_RAW` has this bit too.
    let is_datagram = rule(1, masked(libc::SOCK_DGRAM), libc::SOCK_DGRAM)?;
    rules.insert(libc::SYS_socketpair, vec![is_datagram]);

    // The resource limits and the scheduling of other processes.
    for call in [
        libc::SYS_prlimit64,
        libc::SYS_sched_setaffinity,
        libc::SYS_sched_setattr,
        libc::SYS_sched_setparam,
        libc::SYS_sched_setscheduler,
    ] {
        rules.insert(call, vec![rule(0, Ne, 0)?]);
    }

    // The values are `PRIO_PROCESS` and `IOPRIO_WHO_PROCESS`.
    for (call, one_process) in [(libc::SYS_setpriority, 0), (libc::SYS_ioprio_set, 1)] {
        rules.insert(call, vec![rule(0, Ne, one_process)?, rule(1, Ne, 0)?]);
    }

    Ok(rules)
}

/// Each file system has its own requests that change a file, so this matches all but those for descriptors and sockets.
fn file_ioctls() -> Result<Rules, BackendError> {
    let mut below = none_of(1, &DESCRIPTOR_IOCTLS)?;
    below.push(compare(1, Lt, FIRST_SOCKET_IOCTL)?);
    let rules = vec![SeccompRule::new(below)?, rule(1, Gt, LAST_SOCKET_IOCTL)?];
    Ok(Rules::from([(libc::SYS_ioctl, rules)]))
}

/// Returns a filter that fails all calls from [`FIRST_UNAVAILABLE`] on as an older kernel would. `seccompiler` has no ranges.
fn unavailable() -> BpfProgram {
    const LOAD_WORD: u16 = 0x20;
    const JUMP_IF_AT_LEAST: u16 = 0x35;
    const RETURN: u16 = 0x06;
    let instruction = |code: u16, k: u32, jf: u8| sock_filter { code, jt: 0, jf, k };
    vec![
        // The number of the call is at offset 0.
        instruction(LOAD_WORD, 0, 0),
        instruction(JUMP_IF_AT_LEAST, FIRST_UNAVAILABLE, 1),
        instruction(RETURN, SeccompAction::Errno(libc::ENOSYS.unsigned_abs()).into(), 0),
        instruction(RETURN, SeccompAction::Allow.into(), 0),
    ]
}

/// Returns a filter that skips the matching calls and returns `errno`, where 0 is success.
fn filter(rules: Rules, errno: c_int) -> Result<BpfProgram, BackendError> {
    let action = SeccompAction::Errno(errno.unsigned_abs());
    let filter = SeccompFilter::new(rules, SeccompAction::Allow, action, std::env::consts::ARCH.try_into()?)?;
    BpfProgram::try_from(filter)
}

fn always(calls: &[c_long]) -> Rules {
    calls.iter().map(|call| (*call, Vec::new())).collect()
}

fn rule(index: u8, comparison: SeccompCmpOp, value: c_int) -> Result<SeccompRule, BackendError> {
    SeccompRule::new(vec![compare(index, comparison, value)?])
}

fn none_of(index: u8, values: &[c_int]) -> Result<Vec<SeccompCondition>, BackendError> {
    values.iter().map(|value| compare(index, Ne, *value)).collect()
}

fn masked(mask: c_int) -> SeccompCmpOp {
    MaskedEq(mask.unsigned_abs().into())
}

fn compare(index: u8, comparison: SeccompCmpOp, value: c_int) -> Result<SeccompCondition, BackendError> {
    SeccompCondition::new(index, SeccompCmpArgLen::Dword, comparison, value.cast_unsigned().into())
}

fn compare_to_null(index: u8, comparison: SeccompCmpOp) -> Result<SeccompCondition, BackendError> {
    SeccompCondition::new(index, SeccompCmpArgLen::Qword, comparison, 0)
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::CommandExt;
    use std::process::{Command, Stdio};

    use rustix::io::Errno;
    use rustix::process::{Pid, Signal, getpid, kill_process, kill_process_group, test_kill_process};

    #[test]
    fn signals_reach_only_the_script_and_its_group() {
        let mut script = Command::new("/bin/cat")
            .stdin(Stdio::piped())
            .process_group(0)
            .spawn()
            .unwrap();
        let leader = Pid::from_child(&script);
        let filter = super::signal_filter(leader.as_raw_pid()).unwrap();
        // A filter applies to one thread.
        let filtered = std::thread::spawn(move || {
            seccompiler::apply_filter(&filter).unwrap();
            assert_eq!(kill_process(getpid(), Signal::URG), Err(Errno::PERM));
            assert_eq!(test_kill_process(getpid()), Ok(()));
            assert_eq!(kill_process(leader, Signal::URG), Ok(()));
            assert_eq!(kill_process_group(leader, Signal::URG), Ok(()));
        });
        let outcome = filtered.join();
        script.wait().unwrap();
        outcome.unwrap();
    }
}
