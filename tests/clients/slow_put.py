"""Uploads a file slowly. Reports {"bytes"} after each write, then {"closed"} on success or {"ended"} on failure.

Arguments: path, mode (the open mode), pause (seconds between 32 KiB writes), count (number of writes), hold (report
{"paused"} and wait for a line on stdin before closing).
"""

import sys
import time

from client import ARGS, close_checked, connect_sftp, exit_now, random_bytes, report

client = connect_sftp()
try:
    handle = client.open(ARGS["path"], ARGS.get("mode", "wb"))
    report(started=True)
    for number in range(ARGS.get("count", 1_000_000)):
        handle.write(random_bytes(number, 32768))
        report(bytes=(number + 1) * 32768)
        time.sleep(ARGS.get("pause", 0.02))
    if ARGS.get("hold"):
        report(paused=True)
        sys.stdin.readline()
    close_checked(client, handle)
    report(closed=True)
except Exception as error:
    report(ended="%s: %s" % (type(error).__name__, error))
exit_now()
