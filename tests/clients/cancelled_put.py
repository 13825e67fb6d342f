"""Starts `put` in OpenSSH's interactive client, and interrupts it once some of the file has been sent."""

import os
import pathlib
import pty
import signal
import subprocess
import time

from client import ARGS, check

controller, terminal = pty.openpty()
command = ["sftp", "-l", "8000", "-R", "2", *ARGS["arguments"]]
sftp = subprocess.Popen(command, stdin=terminal, stdout=terminal, stderr=terminal)
os.write(controller, f"put {ARGS['local']} {ARGS['path']}\n".encode())


def bytes_read():
    """Returns how far the client has read the local file."""
    for link in pathlib.Path(f"/proc/{sftp.pid}/fd").iterdir():
        if str(link.resolve()) == ARGS["local"]:
            return int(pathlib.Path(f"/proc/{sftp.pid}/fdinfo/{link.name}").read_text().split()[1])
    return 0


deadline = time.monotonic() + 30
while bytes_read() < 500_000:
    check(sftp.poll() is None and time.monotonic() < deadline, "the upload did not start")
    time.sleep(0.01)

sftp.send_signal(signal.SIGINT)
os.write(controller, b"bye\n")
sftp.wait(30)
