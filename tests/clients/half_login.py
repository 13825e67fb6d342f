"""Pauses during a login, reports {"at"}, and continues after a line on stdin. Finally reports {"ended", "in_"}.

Argument: stop, either `before-proof` (after key exchange, before authentication) or `before-channel` (after
authentication, before opening a channel).
"""

import sys

from client import ARGS, authenticate, connect_ssh, exit_now, report
from rawsftp import RawSftp

connection = connect_ssh(auth=False)
try:
    if ARGS["stop"] == "before-channel":
        authenticate(connection)
    report(at=ARGS["stop"])
    sys.stdin.readline()
    if ARGS["stop"] == "before-proof":
        authenticate(connection)
    report(ended="", in_=RawSftp(connection).is_alive())
except Exception as error:
    report(ended="%s: %s" % (type(error).__name__, error), in_=False)
exit_now()
