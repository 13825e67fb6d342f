"""Pauses during a login, reports {"paused_at"}, and continues after a line on stdin.

Finally reports {"ended", "authenticated"}.

Argument: stop, either `before-auth` (after key exchange, before authentication) or `before-channel` (after
authentication, before opening a channel).
"""

import sys

from client import ARGS, authenticate, connect_ssh, exit_now, report
from rawsftp import RawSftp

connection = connect_ssh(auth=False)
try:
    if ARGS["stop"] == "before-channel":
        authenticate(connection)
    report(paused_at=ARGS["stop"])
    sys.stdin.readline()
    if ARGS["stop"] == "before-auth":
        authenticate(connection)
    report(ended="", authenticated=RawSftp(connection).is_alive())
except Exception as error:
    report(ended="%s: %s" % (type(error).__name__, error), authenticated=False)
exit_now()
