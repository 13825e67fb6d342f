"""Downloads a file slowly. Reports {"bytes"} after each read, and {"ended"} with the reason when the download stops.

Arguments: path, pause (seconds between 32 KiB reads).
"""

import time

from client import ARGS, connect_sftp, exit_now, report

client = connect_sftp()
handle = client.open(ARGS["path"], "rb")
total = 0
report(started=True)
try:
    while True:
        chunk = handle.read(32768)
        if not chunk:
            report(ended="end of file", total=total)
            break
        total += len(chunk)
        report(bytes=total)
        time.sleep(ARGS.get("pause", 0.02))
except Exception as error:
    report(ended="%s: %s" % (type(error).__name__, error), total=total)
exit_now()
