"""Runs a command in a pseudo-terminal and responds to its prompts.

Arguments:
    command: the program and its arguments (list)
    steps: a list of [text to wait for, line to type or null]
    seconds: the timeout for each step (default 30)
    secrets: strings that must never appear in the output
"""

import os
import pty
import select
import sys
import time

from client import ARGS, check, exit_now

child, terminal = pty.fork()
if child == 0:
    os.environ["TERM"] = "dumb"
    os.environ["LC_ALL"] = "C.UTF-8"
    os.execvp(ARGS["command"][0], ARGS["command"])

output, match_end = "", 0


def wait_for(text):
    """Reads output until `text` appears after the previous match."""
    global output, match_end
    deadline = time.monotonic() + ARGS.get("seconds", 30)
    while text not in output[match_end:]:
        check(time.monotonic() < deadline, "timed out waiting for %r; output: %r" % (text, output))
        if not select.select([terminal], [], [], 0.5)[0]:
            continue
        try:
            chunk = os.read(terminal, 4096)
        except OSError:
            chunk = b""
        check(chunk, "the command exited before printing %r; output: %r" % (text, output))
        output += chunk.decode(errors="replace")
    match_end = output.index(text, match_end) + len(text)


for text, line in ARGS["steps"]:
    wait_for(text)
    if line is not None:
        # OpenSSH discards input that was typed before it disabled echo.
        time.sleep(0.3)
        os.write(terminal, (line + "\n").encode())
for secret in ARGS.get("secrets", []):
    check(secret not in output, "the output contains a secret: %r" % output)
sys.stdout.write(output)
exit_now()
