"""Drives fzsftp, FileZilla's SFTP backend, as FileZilla does: sends command lines and reads lines prefixed with a code.

File content passes through memory shared with FileZilla, so this script does not test transfers.

Arguments: ppk (the key in PuTTY format), home (a writable folder for fzsftp), folder, method ("key" or "password"),
account_password.
"""

import os
import subprocess
import threading
import time

from client import ARGS, check, check_equal, exit_now

REPLY, DONE, LIST_ENTRY, HOST_KEY, PROMPT = "0", "1", "8", "9", "<"
# Number of lines without a code that follow a message: the time and name of an entry, or the port of a host.
CONTINUATION_LINES = {LIST_ENTRY: 2, HOST_KEY: 1}
process = subprocess.Popen(
    ["setpriv", "--pdeathsig", "KILL", "--", "fzsftp"],
    stdin=subprocess.PIPE,
    stdout=subprocess.PIPE,
    env=dict(os.environ, HOME=ARGS["home"]),
    text=True,
    errors="surrogateescape",
)
lines, lines_changed = [], threading.Condition()


def read_output():
    for line in process.stdout:
        with lines_changed:
            lines.append(line.rstrip("\n"))
            lines_changed.notify_all()
    with lines_changed:
        lines.append(REPLY + "fzsftp exited")
        lines_changed.notify_all()


threading.Thread(target=read_output, daemon=True).start()


def send_line(line):
    process.stdin.write(line + "\n")
    process.stdin.flush()


def read_until(label, codes, seconds=30):
    """Returns all output lines up to and including the first message whose code is in `codes`."""
    deadline = time.monotonic() + seconds
    with lines_changed:
        while True:
            start = end = 0
            while end < len(lines):
                start, end = end, end + 1 + CONTINUATION_LINES.get(lines[end][:1], 0)
                if lines[start][:1] in codes and end <= len(lines):
                    output = lines[:end]
                    del lines[:end]
                    return output
            check(lines_changed.wait(deadline - time.monotonic()), "%s: timed out; output so far: %r" % (label, lines))


def run_command(line, expect_success=True):
    """Runs a command and returns its output. The last line is REPLY with a message, or DONE with 1 (success) or 0."""
    send_line(line)
    output = read_until(line, (REPLY, DONE))
    last = output[-1]
    succeeded = last[:1] == REPLY or last == DONE + "1"
    check_equal(succeeded, expect_success, "%s: %r" % (line, output))
    return output


def list_folder():
    """Returns the modification time of each entry in the current folder, by name."""
    output = run_command("ls")
    rows = [index for index, line in enumerate(output) if line[:1] == LIST_ENTRY]
    return {output[index + 2]: int(output[index + 1]) for index in rows}


read_until("start", (REPLY,))
# Disable the speed limit in both directions.
send_line("-0-")
send_line("-1-")
if ARGS["method"] == "key":
    run_command('keyfile "%s"' % ARGS["ppk"])
send_line('open "%s@%s" %d' % (ARGS["account"], ARGS["host"], ARGS["port"]))
read_until("host key prompt", (HOST_KEY,))
send_line("-y")
if ARGS["method"] == "password":
    read_until("password prompt", (PROMPT,))
    send_line(ARGS["account_password"])
login_output = read_until("login", (DONE,))
check_equal(login_output[-1], DONE + "1", "login: %r" % login_output)
parent, child = ARGS["folder"], "in \u00fc " + ARGS["method"]
if ARGS["method"] == "key":
    run_command('mkdir "/%s"' % parent)
check("existing" in list_folder(), "an existing file is missing from the listing")
run_command('cd "/%s"' % parent)
run_command('mkdir "%s"' % child)
# DONE does not indicate whether chmod succeeded, so check the preceding message.
send_line('chmod 700 "%s"' % child)
check("0755 -> 0700" in read_until("chmod", (DONE,))[-2], "chmod did not change the mode")
run_command('chmtime 1700000000 "/%s/%s"' % (parent, child))
check_equal(run_command('mtime "/%s/%s"' % (parent, child))[-1], REPLY + "1700000000", "mtime after chmtime")
check_equal(list_folder().get(child), 1700000000, "mtime in the listing")
run_command('mkdir "kept"', expect_success=ARGS["method"] == "key")
run_command('mv "%s" "moved"' % child)
check(child not in list_folder(), "the old name is still listed after mv")
run_command('rmdir "moved"')
check_equal(set(list_folder()), {".", "..", "kept"}, "remaining entries")
run_command('cd "none"', expect_success=False)
run_command('rm "none"', expect_success=False)
send_line("quit")
exit_now()
