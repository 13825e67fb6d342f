"""Logs in over SFTP, reports {"started"}, then runs one file command per line of stdin.

Reports {"command", "error", "seconds"} for each command, and {"ended"} when the server closes the session.

Commands: `put PATH BYTES`, `append PATH BYTES`, `overwrite PATH BYTES` (in place, from offset 0), `truncate PATH
BYTES`, `get PATH`, `rename PATH PATH`, `link PATH PATH`, `size PATH BYTES` (checks the file size).
"""

import sys
import time

from client import check, close_checked, random_bytes, report, start_sftp_session

client = start_sftp_session()


def make_uploader(mode):
    def upload(path, size):
        file = client.open(path, mode)
        file.set_pipelined(True)
        try:
            file.write(random_bytes(1, int(size)))
        finally:
            close_checked(client, file)

    return upload


def get(path):
    with client.open(path, "rb") as file:
        file.prefetch()
        file.read()


def check_size(path, expected):
    check(client.stat(path).st_size == int(expected), "wrong size of " + path)


COMMANDS = {
    "put": make_uploader("wb"),
    "append": make_uploader("ab"),
    "overwrite": make_uploader("r+b"),
    "truncate": lambda path, size: client.truncate(path, int(size)),
    "get": get,
    "rename": client.rename,
    "link": lambda path, to: client.symlink(path, to),
    "size": check_size,
}
for line in sys.stdin:
    verb, *args = line.split()
    start_time = time.monotonic()
    try:
        COMMANDS[verb](*args)
        error = None
    except (Exception, SystemExit) as exception:
        error = "%s: %s" % (type(exception).__name__, exception)
    report(command=line.strip(), error=error, seconds=time.monotonic() - start_time)
