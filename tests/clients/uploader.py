"""Uploads files until a line arrives on stdin, switching to the next node after each failure.

Reports {"acked", "sha256", "size"} when the server acknowledges a file, and {"failed"} when the outcome is unknown.

Arguments: hosts (list), prefix (for file names).
"""

import hashlib
import sys
import threading
import time

from client import ARGS, close_checked, connect_sftp, exit_now, random_bytes, report

stop = threading.Event()
threading.Thread(target=lambda: (sys.stdin.readline(), stop.set()), daemon=True).start()
number = node = 0
client = None
while not stop.is_set():
    try:
        if client is None:
            ARGS["host"] = ARGS["hosts"][node % len(ARGS["hosts"])]
            client = connect_sftp()
            client.get_channel().settimeout(5)
        data = random_bytes("%s%d" % (ARGS["prefix"], number), 20_000 + number * 7919 % 400_000)
        name = "%s-%d" % (ARGS["prefix"], number)
        file = client.open("/" + name, "wb")
        file.set_pipelined(True)
        file.write(data)
        close_checked(client, file)
        report(acked=name, sha256=hashlib.sha256(data).hexdigest(), size=len(data), host=ARGS["host"])
        number += 1
    except Exception as error:
        report(failed="%s-%d" % (ARGS["prefix"], number), error=repr(error), host=ARGS["host"])
        number += 1
        node += 1
        client = None
        time.sleep(0.05)
report(stopped=True)
exit_now()
