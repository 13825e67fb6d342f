"""Sends 2,000 READ requests on one handle before reading any response, then verifies all responses.

Arguments: path, content (a local file with the expected bytes). Reports {"ready"}, starts after a line on stdin, and
reports {"received"}, the total number of bytes received.
"""

import sys
import time

from client import ARGS, check, check_equal, exit_now, report
from rawsftp import *

content = open(ARGS["content"], "rb").read()
raw = RawSftp(timeout=60)
handle = raw.open(ARGS["path"].encode(), FOR_READ)
check(isinstance(handle, bytes), "OPEN: %r" % handle)
report(ready=True)
sys.stdin.readline()
requests = []
for index in range(2_000):
    # Most requests use the typical client read size; some use the server's maximum.
    length = 255 * 1024 if index % 8 == 0 else 32 * 1024
    offset = index * 7_919 % (len(content) - length)
    requests.append((raw.send_request(READ, ssh_string(handle) + struct.pack(">QI", offset, length)), offset, length))
time.sleep(1)
received = 0
for request_id, offset, length in requests:
    kind, body = raw.receive_response(request_id)
    check_equal(kind, DATA, "response type for READ at %d" % offset)
    data = raw.split_string(body)[0]
    check(data == content[offset : offset + length], "READ of %d bytes at %d returned wrong data" % (length, offset))
    received += len(data)
check_equal(raw.close(handle), OK, "CLOSE")
report(received=received)
exit_now()
