"""Uploads a file, and then loses its connection, so that the file is not handed over."""

import io
import os

from client import ARGS, connect_sftp

connect_sftp().putfo(io.BytesIO(b"order"), ARGS["path"])
os._exit(0)
