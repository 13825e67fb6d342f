"""Compares every combination of open flags with OpenSSH's server, and uploads to the write-only folder /drop.

Arguments: home (the account's home on disk).
"""

import pathlib
import socket
import subprocess
import tempfile
import types

from client import ARGS, check, check_equal, connect_sftp, exit_now, expect_error
from rawsftp import *


def start_openssh():
    ours, theirs = socket.socketpair()
    subprocess.Popen(["/usr/lib/openssh/sftp-server"], stdin=theirs, stdout=theirs, stderr=subprocess.DEVNULL)
    channel = types.SimpleNamespace(
        sendall=ours.sendall, recv=ours.recv, settimeout=ours.settimeout, invoke_subsystem=lambda name: None
    )
    return RawSftp(types.SimpleNamespace(open_session=lambda timeout: channel))


def observe(server, path, file, content, flags):
    """Opens, reads, writes and closes `path`, which is `file` on disk. Returns the results and the final content."""
    file.unlink(missing_ok=True)
    if content is not None:
        file.write_bytes(content)
    result = handle = server.open(path, flags)
    if isinstance(handle, bytes):
        data = server.read(handle, 0, 100)
        is_read = isinstance(data, bytes) or data == EOF
        result = (data if is_read else "rejected", server.write(handle, 1, b"XY") == OK, server.close(handle))
    return result, file.read_bytes() if file.exists() else None


def to_openssh_flags(flags):
    """Applies the deliberate differences: APPEND implies WRITE, and TRUNCATE requires it."""
    if flags & APPEND:
        flags |= FOR_WRITE
    return flags if flags & FOR_WRITE else flags & ~TRUNCATE


home = pathlib.Path(ARGS["home"])
argosy, openssh = RawSftp(), start_openssh()
with tempfile.TemporaryDirectory() as folder:
    reference = pathlib.Path(folder, "f")
    for content in None, b"abcdef":
        for flags in range(64):
            expected = observe(openssh, bytes(reference), reference, content, to_openssh_flags(flags))
            label = "flags %#x on %r" % (flags, content)
            check_equal(observe(argosy, b"/f", home / "f", content, flags), expected, label)
            if content is None and flags & CREATE:
                _, stored = observe(argosy, b"/drop/f", home / "drop/f", None, flags)
                check_equal(stored, expected[1], label + " in the drop box")
    new_folder = bytes(reference) + b"-new/"
    check_equal(argosy.open(b"/new/", FOR_WRITE | CREATE), openssh.open(new_folder, FOR_WRITE | CREATE), "final slash")

client = connect_sftp()
client.open("/lock", "x").close()
expect_error(lambda: client.open("/lock", "x"), "creating an existing file", OSError)
with client.open("/drop/new", "w+") as file:
    check(file.handle.isascii(), "handle %r" % file.handle)
    file.write(b"secret")
    file.seek(0)
    expect_error(file.read, "reading an upload in the drop box", OSError)
check_equal((home / "drop/new").read_bytes(), b"secret", "content")
for mode in "r", "r+", "a+":
    expect_error(lambda: client.open("/drop/new", mode), "mode %s in the drop box" % mode, PermissionError)

_, body = argosy.request(OPENDIR, ssh_string(b"/"))
_, body = argosy.request(READDIR, ssh_string(argosy.split_string(body)[0]))
check(ssh_string(b".") in body and ssh_string(b"..") in body, "the listing lacks . or ..")
exit_now()
