"""Logs in over SFTP, reports {"started"}, then runs one command per line of stdin.

Reports {"command", "error"} for each command, and {"ended"} when the server closes the session.

Commands: `stat PATH`, `list PATH`, `put PATH`, `get PATH`, `mkdir PATH`, `remove PATH`.
"""

import sys

from client import close_checked, report, start_sftp_session

client = start_sftp_session()


def put(path):
    file = client.open(path, "wb")
    file.write(b"content")
    close_checked(client, file)


def get(path):
    with client.open(path, "rb") as file:
        file.read()


COMMANDS = {
    "stat": client.stat,
    "list": client.listdir,
    "put": put,
    "get": get,
    "mkdir": client.mkdir,
    "remove": client.remove,
}
for line in sys.stdin:
    verb, path = line.rstrip("\n").split(" ", 1)
    try:
        COMMANDS[verb](path)
        report(command=line.strip(), error=None)
    except Exception as error:
        report(command=line.strip(), error="%s: %s" % (type(error).__name__, error))
