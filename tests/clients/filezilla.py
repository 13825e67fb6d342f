"""Drives the FileZilla GUI on a virtual display. Usage: `filezilla.py URL LOCAL GET PUT`.

Connects to URL, downloads GET to the folder LOCAL and uploads PUT from that folder, using simulated input. Progress is
read from FileZilla's log. The caller verifies the transferred content. FileZilla itself requires every data connection
to resume the TLS session.

For an sftp:// URL, FileZilla prompts for the host key as it does for a certificate. The confirmation lasts until
FileZilla exits, so it also covers the separate transfer connection.
"""

import os
import pathlib
import subprocess
import sys
import tempfile
import time

SETTINGS = """<?xml version="1.0" encoding="UTF-8"?>
<FileZilla3 version="3.63.0" platform="*nix"><Settings>
<Setting name="Greeting version">9.99.9</Setting>
<Setting name="Update Check">0</Setting>
<Setting name="Ascii Binary mode">2</Setting>
<Setting name="File exists action upload">1</Setting>
<Setting name="Logging file">%s</Setting>
</Settings></FileZilla3>
"""
TIMEOUT_SECONDS = 30
# Screen geometry, and a point below the last entry of each file list when the window fills the screen.
SCREEN, LOCAL_PANE, REMOTE_PANE = "1200x900x24", ("200", "650"), ("800", "650")


def spawn(*args, **options):
    """Starts a process that is killed when this script exits."""
    return subprocess.Popen(["setpriv", "--pdeathsig", "KILL", "--", *args], **options)


def wait_until(label, probe):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        if result := probe():
            return result
        time.sleep(0.1)
    sys.exit(
        "timed out after %d s waiting for %s\n%s" % (TIMEOUT_SECONDS, label, log.read_text() if log.exists() else "")
    )


def log_contains(text, count=1):
    return log.exists() and log.read_text().count(text) >= count


def xdotool(*args):
    return subprocess.run(["xdotool", *args], capture_output=True, text=True, check=False).stdout.split()


def transfer(pane, name, count):
    """Selects a file in `pane` by typing its name, presses Return to transfer it, and waits for completion."""
    xdotool("mousemove", *pane, "click", "1")
    xdotool("type", "--delay", "20", name)
    xdotool("key", "Return")
    wait_until("the transfer of %s" % name, lambda: log_contains("File transfer successful", count))


url, local, get, put = sys.argv[1:]
with tempfile.TemporaryDirectory() as home:
    log = pathlib.Path(home, "log")
    settings = pathlib.Path(home, ".config/filezilla")
    settings.mkdir(parents=True)
    (settings / "filezilla.xml").write_text(SETTINGS % log)
    read_fd, write_fd = os.pipe()
    xvfb = spawn(
        "Xvfb", "-displayfd", str(write_fd), "-screen", "0", SCREEN, pass_fds=[write_fd], stderr=subprocess.DEVNULL
    )
    os.environ["DISPLAY"] = ":" + os.read(read_fd, 16).decode().strip()
    environment = dict(os.environ, HOME=home, XDG_CONFIG_HOME=str(settings.parent), LANG="C.UTF-8")
    filezilla = spawn(
        "filezilla", "-a", local, url, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    )
    dialog_title = "Unknown host key" if url.startswith("sftp:") else "Unknown certificate"
    wait_until("the dialog: " + dialog_title, lambda: xdotool("search", "--name", dialog_title))

    def confirm_and_check_listing():
        # A key press is lost if the dialog is not ready yet, so retry while the dialog is open.
        if dialog := xdotool("search", "--name", dialog_title):
            xdotool("windowfocus", "--sync", dialog[0], "key", "Return")
            time.sleep(1)
        return log_contains('Directory listing of "/" successful')

    wait_until("the folder listing", confirm_and_check_listing)
    transfer(REMOTE_PANE, get, 1)
    transfer(LOCAL_PANE, put, 2)
    for process in (filezilla, xvfb):
        process.terminate()
        process.wait()
