"""Client for the permission matrix: logs in, reports {"started"}, then attempts each `OPERATION PATH` line from stdin.

OPERATION is the name of a permission. Reports {"command", "denied"} for each line. `denied` is true, false, or the
message of an error other than a denial.

Argument: protocol ("sftp" or "scp").
"""

import errno
import shlex
import sys

from client import ARGS, close_checked, report, start_sftp_session

client = start_sftp_session(watch_close=False)


def read(path):
    with client.open(path, "rb") as file:
        file.read(1)


def make_uploader(mode):
    def upload(path):
        file = client.open(path, mode)
        file.write(b"content")
        close_checked(client, file)

    return upload


def legacy_scp(flags, data):
    def copy(path):
        channel = client.get_channel().get_transport().open_session(timeout=20)
        channel.settimeout(30)
        channel.exec_command("scp %s -- %s" % (flags, shlex.quote(path)))
        channel.sendall(data)
        channel.shutdown_write()
        out = b""
        while chunk := channel.recv(65536):
            out += chunk
        status = channel.recv_exit_status()
        channel.close()
        if b"Permission denied" in out:
            raise IOError(errno.EACCES, out)
        if status != 0:
            raise IOError(errno.EIO, out)

    return copy


SCP = {
    "read": legacy_scp("-f", b"\0\0\0"),
    "list": legacy_scp("-r -f", b"\0\0\0"),
    "write": legacy_scp("-t", b"C0644 7 name\ncontent\0"),
    "overwrite": legacy_scp("-t", b"C0644 7 name\ncontent\0"),
    "mkdir": legacy_scp("-r -t", b"D0755 0 name\nE\n"),
}
SFTP = {
    "read": read,
    "list": client.listdir,
    "write": make_uploader("wb"),
    "overwrite": make_uploader("wb"),
    "append": make_uploader("ab"),
    "rename": lambda path: client.rename(path, path + "-moved"),
    "delete": client.remove,
    "mkdir": client.mkdir,
    "rmdir": client.rmdir,
    "set-attributes": lambda path: client.chmod(path, 0o600),
    "links": lambda path: client.symlink("target", path),
}
OPERATIONS = {"sftp": SFTP, "scp": SCP}[ARGS["protocol"]]
for line in sys.stdin:
    operation, path = line.rstrip("\n").split(" ", 1)
    try:
        OPERATIONS[operation](path)
        denied = False
    except Exception as error:
        is_denial = isinstance(error, IOError) and error.errno == errno.EACCES
        denied = True if is_denial else "%s: %s" % (type(error).__name__, error)
    report(command=line.strip(), denied=denied)
