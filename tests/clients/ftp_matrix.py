"""FTP version of matrix.py: logs in, reports {"started"}, then attempts each `OPERATION PATH` line from stdin.

Reports {"command", "denied"} for each line. `denied` is true, false, or the message of an error other than a denial.

Argument: protocol (the service kind).
"""

import ftplib
import io
import sys

from client import ARGS, report
from ftp_client import log_in

login = [ARGS[name] for name in ("protocol", "host", "port", "account", "password")]
client = log_in(*login, source_address=(ARGS["from"], 0))
report(started=True)


def make_uploader(verb):
    return lambda path: client.storbinary("%s %s" % (verb, path), io.BytesIO(b"content"))


OPERATIONS = {
    "read": lambda path: client.retrbinary("RETR " + path, lambda chunk: None),
    "list": lambda path: list(client.mlsd(path)),
    "write": make_uploader("STOR"),
    "overwrite": make_uploader("STOR"),
    "append": make_uploader("APPE"),
    "rename": lambda path: client.rename(path, path + "-moved"),
    "delete": client.delete,
    "mkdir": client.mkd,
    "rmdir": client.rmd,
    "set-attributes": lambda path: client.sendcmd("SITE CHMOD 600 " + path),
}
for line in sys.stdin:
    operation, path = line.rstrip("\n").split(" ", 1)
    try:
        OPERATIONS[operation](path)
        denied = False
    except ftplib.Error as error:
        reply = str(error)
        is_denial = reply.startswith("550") and ("lacks the" in reply or "may not" in reply or "leads outside" in reply)
        denied = True if is_denial else reply
    report(command=line.strip(), denied=denied)
