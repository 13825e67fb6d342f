"""Runs argosy, restic and rclone. Secrets reach them through the environment or standard input, never as arguments."""

import contextlib
import json
import os
import signal
import subprocess
import tempfile
import time
from pathlib import Path

# Time limits, in seconds. A copy has none, because it can take days; the cluster reports a backup that is overdue.
COMMAND_TIMEOUT = 900
MOUNT_TIMEOUT = 900
POLL_INTERVAL = 0.1

# Ends a program with this one, in the way that makes it unmount and release its lock.
AS_CHILD = ["setpriv", "--pdeathsig=INT"]


class Failure(Exception):
    """A failure whose message is meant for the operator."""


def run(command, environment=None, stdin="", accept=(0,), timeout=COMMAND_TIMEOUT, cwd="/"):
    """Runs a command, and fails unless its exit code is in `accept`. With `accept=None`, any code is accepted."""
    result = subprocess.run(
        AS_CHILD + command, input=stdin, capture_output=True, encoding="utf-8", errors="replace",
        env={**os.environ, **(environment or {})}, cwd=cwd, timeout=timeout, check=False
    )
    if accept is not None and result.returncode not in accept:
        raise Failure(f"`{command[0]} {command[1]}` failed: {result.stderr.strip()[-2000:]}")
    return result


def argosy(*arguments, **options):
    """Runs an `argosy` command on this node, ignoring root's connection profile, and returns its parsed output."""
    result = run(["argosy", *arguments, "--output", "json"], {"HOME": "/nonexistent"}, **options)
    if not result.stdout:
        raise Failure(f"the node does not respond: {result.stderr.strip()}")
    return json.loads(result.stdout)


def garage(operation, request=None):
    """Calls the admin API of this host's Garage."""
    try:
        return json.loads(run(["garage", "json-api", operation, "-"], stdin=json.dumps(request)).stdout)
    except Failure as error:
        # An operation accepts only null until a version gives it optional parameters, and then only an object.
        if request is None and "invalid type: null" in str(error):
            return garage(operation, {})
        raise


def wait_until(condition, timeout, interval=POLL_INTERVAL):
    """Returns whether `condition()` became true in time."""
    deadline = time.monotonic() + timeout
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(interval)
    return True


@contextlib.contextmanager
def mount(command, environment):
    """Yields a private folder on which `command` serves a FUSE file system."""
    folder = Path(tempfile.mkdtemp(prefix="argosy-file-backup-"))
    environment = {**os.environ, **environment}
    # Both programs report their normal end as an error.
    log = tempfile.TemporaryFile("w+", errors="replace")
    server = subprocess.Popen([*AS_CHILD, *command, folder], env=environment, stdout=subprocess.DEVNULL, stderr=log)
    try:
        wait_until(lambda: folder.is_mount() or server.poll() is not None, MOUNT_TIMEOUT)
        if not folder.is_mount():
            log.seek(0)
            raise Failure(f"`{command[0]} mount` failed: {log.read(2000).strip()}")
        yield folder
    finally:
        log.close()
        server.send_signal(signal.SIGINT)
        server.wait(COMMAND_TIMEOUT)
        # A program that has crashed leaves its mount.
        run(["umount", "--lazy", folder], accept=None)
        folder.rmdir()
