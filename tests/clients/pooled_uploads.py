"""Continues uploads through other nodes, as a connection pool does, and then loses its connections."""

import io
import os

from client import ARGS, connect_sftp, expect_error

first, second, third = (connect_sftp(host) for host in ARGS["hosts"])

first.putfo(io.BytesIO(b"ord"), "in/order.csv.guid")
second.putfo(io.BytesIO(b"order"), "in/order.csv.guid")
third.rename("in/order.csv.guid", "in/order.csv")
expect_error(lambda: first.remove("in/order.csv"), "removing a file that has been handed over", PermissionError)

first.putfo(io.BytesIO(b"mistake"), "in/withdrawn")
second.remove("in/withdrawn")
expect_error(lambda: third.remove("in/withdrawn"), "removing a missing file", FileNotFoundError)

first.putfo(io.BytesIO(b"unfinished"), "in/unfinished")
os._exit(0)
