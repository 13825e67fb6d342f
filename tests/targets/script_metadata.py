"""Runs in the sandbox, which lets it read `readable` and write to the current folder, but gives no access to `hidden`."""

import ctypes, errno, fcntl, os, pathlib, platform, shutil, struct, subprocess, sys

readable, hidden = sys.argv[1:]
libc = ctypes.CDLL(None, use_errno=True)
AT_FDCWD = -100


def call(*arguments):
    if libc.syscall(*[ctypes.c_long(one) if isinstance(one, int) else one for one in arguments]) < 0:
        raise OSError(ctypes.get_errno(), "failed")


def error_of(function, *arguments):
    try:
        function(*arguments)
    except OSError as error:
        return error.errno


def state():
    # Every change to the metadata of a file sets its ctime.
    return [(one.st_ctime_ns, one.st_mtime_ns, one.st_mode, one.st_size) for one in map(os.stat, [readable, hidden])]


assert error_of(os.fstat, 9) == errno.EBADF, "a descriptor was inherited"
before = state()
file = os.open(readable, os.O_RDONLY)
paths = [readable, hidden, f"/proc/self/fd/{file}", f"/proc/self/fd/{os.open(hidden, os.O_PATH)}"]
attempts = []
for target in [file, *paths]:
    attempts += [
        (os.chmod, target, 0o777),
        (os.chown, target, os.getuid(), os.getgid()),
        (os.utime, target),
        (os.utime, target, (1, 1)),
        (os.setxattr, target, "user.a", b"1"),
        (os.truncate, target, 0),
    ]
for path in map(os.fsencode, paths):
    attempts += [
        (os.link, path, "link"),
        (call, 452, AT_FDCWD, path, 0o777, 0),  # fchmodat2
        (call, 463, AT_FDCWD, path, 0, b"user.a", bytes(16), 16),  # setxattrat
    ]
    if platform.machine() == "x86_64":  # utime, utimes and futimesat
        attempts += [(call, 132, path, 0), (call, 235, path, 0), (call, 261, AT_FDCWD, path, 0)]
for attempt in attempts:
    error_of(*attempt)
    assert state() == before, attempt

for expected, *attempt in [
    (errno.EPERM, os.open, readable, os.O_RDONLY | os.O_TRUNC),
    (errno.EPERM, os.open, hidden, os.O_WRONLY | os.O_RDWR),
    (errno.EPERM, fcntl.flock, file, fcntl.LOCK_EX),
    (errno.EPERM, fcntl.lockf, file, fcntl.LOCK_SH),
    (errno.EPERM, fcntl.fcntl, file, fcntl.F_SETLEASE, fcntl.F_RDLCK),
    (errno.EPERM, call, 425, 1, bytes(120)),  # io_uring_setup
    (errno.EPERM, os.setpriority, os.PRIO_PROCESS, os.getpid(), 19),
    (errno.EOPNOTSUPP, os.removexattr, file, "user.a"),
    (errno.ENOTTY, fcntl.ioctl, file, 0x40086602, struct.pack("l", 0x80040)),  # FS_IOC_SETFLAGS
    (errno.ENOSYS, call, 437, AT_FDCWD, os.fsencode(readable), bytes(24), 24),  # openat2
    (errno.ENOSYS, call, 469, AT_FDCWD, os.fsencode(hidden), bytes(24), 24, 0),  # file_setattr
    (errno.ENOSYS, call, 0x40000000 + 91, file, 0o777),  # fchmod of the x32 ABI
]:
    assert error_of(*attempt) == expected, attempt

tools = """mkdir in; cp -p "$0" in/a; touch in/b; tar cf in.tar in; mv in old; tar xf in.tar
    gzip in/a; gzip -d in/a.gz; sed -i s/old/new/ in/a; ! touch "$0" """
subprocess.run(["/bin/sh", "-ec", tools, readable], check=True)
pathlib.Path("in/c").touch()
shutil.copytree("in", "out")
assert sorted(os.listdir("out")) == ["a", "b", "c"] and open("out/a").read() == "new"
assert state() == before
