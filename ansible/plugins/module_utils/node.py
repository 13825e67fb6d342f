"""Access to the Argosy node on the managed host: its files, its systemd unit and its command line."""

import contextlib
import fcntl
import json
import os
import pwd
import re
import shutil
import subprocess
import time
from pathlib import Path

from ansible_collections.argosy.cluster.plugins.module_utils import network

PROGRAM = Path("/usr/bin/argosy")
USER = "argosy"
UNIT = "argosy.service"
DATA = Path("/var/lib/argosy")
CLUSTER = DATA / "cluster"
CONFIG = DATA / "argosy.toml"
DROP_IN = Path("/etc/systemd/system/argosy.service.d/ansible.conf")
# Records of the operations in progress, from which an interrupted playbook resumes. They contain no secrets.
RECORDS = Path("/var/lib/ansible-argosy")
LOCK = RECORDS / "lock"

# Time limits, in seconds.
COMMAND_TIMEOUT = 900
WAIT_TIMEOUT = 120
POLL_INTERVAL = 0.25

# Exit codes of `argosy`.
CONFLICT = 3
PARTIAL = 6


class NodeError(Exception):
    """A failure whose message is meant for the operator."""


def run_module(module, function):
    """Exits with the result of `function(module)`, or with its error."""
    try:
        module.exit_json(**function(module))
    except NodeError as error:
        module.fail_json(msg=str(error))


def run(command, stdin="", accept=(0,), timeout=COMMAND_TIMEOUT, **options):
    """Runs a command, and fails unless its exit code is in `accept`. With `accept=None`, any code is accepted."""
    command = [str(word) for word in command]
    # A fixed environment keeps root's connection profile from sending commands to another cluster.
    environment = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL": "C.UTF-8", "HOME": "/nonexistent"}
    try:
        result = subprocess.run(
            command, input=stdin, capture_output=True, encoding="utf-8", env=environment, cwd="/",
            timeout=timeout, check=False, **options
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise NodeError(str(error)) from error
    if accept is not None and result.returncode not in accept:
        raise NodeError(f"`{' '.join(command)}` failed: {result.stderr.strip()}")
    return result


def argosy(*arguments, **options):
    """Runs an `argosy` command."""
    return run([PROGRAM, *arguments], **options)


def query(*arguments, **options):
    """Runs an `argosy` command and returns its parsed output."""
    return json.loads(argosy(*arguments, "--output", "json", **options).stdout)


def offline(*arguments, **options):
    """Runs an `argosy` command that writes to the data directory, as the service user."""
    return argosy(*arguments, user=USER, group=pwd.getpwnam(USER).pw_gid, extra_groups=[], **options)


def wait_for(description, problem, timeout=WAIT_TIMEOUT, interval=POLL_INTERVAL):
    """Waits until `problem()` returns nothing."""
    deadline = time.monotonic() + timeout
    while reason := problem():
        if time.monotonic() > deadline:
            raise NodeError(f"timed out waiting for {description}: {reason}")
        time.sleep(interval)


@contextlib.contextmanager
def exclusive():
    """Excludes other modules that change the node. A module keeps running when its playbook is interrupted."""
    RECORDS.mkdir(mode=0o755, exist_ok=True)
    with open(LOCK, "a", encoding="utf-8") as lock:

        def problem():
            try:
                return fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return "it is still changing this node"

        wait_for("another playbook", problem)
        yield


def write_file(path, text):
    """Replaces a file atomically and durably. It keeps its owner and mode."""
    path.parent.mkdir(mode=0o755, exist_ok=True)
    temporary = path.with_suffix(".new")
    with open(temporary, "w", encoding="utf-8") as file:
        if path.exists():
            old = path.stat()
            os.fchown(file.fileno(), old.st_uid, old.st_gid)
            os.fchmod(file.fileno(), old.st_mode)
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    temporary.replace(path)
    folder = os.open(path.parent, os.O_RDONLY)
    os.fsync(folder)
    os.close(folder)


def read_file(path):
    """Returns the text of a file, or None if it does not exist."""
    try:
        return path.read_text(encoding="utf-8")
    except FileNotFoundError:
        return None


def record(name):
    """Returns the record of an operation in progress, or None."""
    return json.loads(read_file(RECORDS / name) or "null")


def set_record(name, value):
    """Stores the record of an operation in progress. None deletes it."""
    if value is None:
        (RECORDS / name).unlink(missing_ok=True)
    else:
        write_file(RECORDS / name, json.dumps(value))


def package_state():
    """Returns the state of the package in dpkg's terms, and its version."""
    output = run(["dpkg-query", "--show", "--showformat=${db:Status-Status} ${Version}", "argosy"], accept=None).stdout
    state, _separator, version = output.partition(" ")
    return state, version


def package_version():
    """Returns the version of the package, or None if it is not completely installed."""
    state, version = package_state()
    return version if state == "installed" else None


def is_older(version, other):
    return run(["dpkg", "--compare-versions", version, "lt", other], accept=(0, 1)).returncode == 0


def setting(path, key):
    """Returns the value of a string in a TOML file, or None."""
    found = re.search(rf"""^[ \t]*{key}\s*=\s*["'](.*?)["']""", read_file(path) or "", re.MULTILINE)
    return found and found[1]


def set_addresses(addresses):
    """Changes keys in the node's configuration, and keeps the rest of the file."""
    text = read_file(CONFIG)
    for key, value in addresses.items():
        text = re.sub(rf"^[ \t]*{key}\s*=.*", f'{key} = "{value}"', text, flags=re.MULTILINE)
    write_file(CONFIG, text)


def is_stranded():
    """Returns whether the machine has lost the address on which the node listens for other nodes."""
    return not network.is_own(network.split(setting(CONFIG, "peer_listen") or setting(CONFIG, "peer_address"))[0])


def identity():
    """Returns the name, ID and cluster of this host's node, or None if it has no complete node."""
    if not CONFIG.exists() or (record("incomplete") and not CLUSTER.exists()):
        return None
    fields = dict(line.split(" ", 1) for line in (read_file(CLUSTER / "identity") or "").splitlines() if " " in line)
    try:
        return {"name": fields["name"], "id": int(fields["node"]), "cluster": fields["cluster"]}
    except (KeyError, ValueError) as error:
        raise NodeError(f"{CLUSTER}/identity is missing or damaged; empty {DATA} and replace the node") from error


def delete_node():
    """Deletes the node's keys and state. Keeps its event journal."""
    set_record("incomplete", True)
    CONFIG.unlink(missing_ok=True)
    (DATA / "drained").unlink(missing_ok=True)
    for folder in (CLUSTER, DATA / "cluster.restoring"):
        if folder.exists():
            shutil.rmtree(folder)
    for name in ("upgrade", "restore", "address", "report", "service_ports", "incomplete"):
        set_record(name, None)


def main_pid():
    """Returns the process ID of the node, or 0 if it is not running."""
    return int(run(["systemctl", "show", "--property=MainPID", "--value", UNIT]).stdout)


def start(unit_overrides):
    """Starts or restarts the node with the given text in its drop-in file."""
    if unit_overrides:
        write_file(DROP_IN, unit_overrides)
    else:
        DROP_IN.unlink(missing_ok=True)
    run(["systemctl", "daemon-reload"])
    run(["systemctl", "restart", UNIT])


def status():
    """Returns the output of `argosy status`, or None if the node does not respond."""
    return json.loads(argosy("status", "--output", "json", accept=None).stdout or "null")


def quorum_status():
    """Waits for a quorum, and returns the status."""
    latest = None

    def problem():
        nonlocal latest
        latest = status()
        if not latest:
            return "the node does not respond; see `journalctl --unit argosy`"
        return None if latest["quorum"] else "start the other nodes, or use the recover playbook if they are lost"

    wait_for("a quorum", problem)
    return latest


def member(cluster_status, name):
    """Returns the entry of a node in the status, or None."""
    return next((node for node in cluster_status["nodes"] if node["name"] == name), None)


def wait_for_own_address():
    """Waits until the node has a quorum, and the cluster has recorded its peer address."""
    address = network.endpoint(*network.split(setting(CONFIG, "peer_address")))

    def problem():
        latest = status()
        own = latest and latest["quorum"] and member(latest, latest["node"]["name"])
        return None if own and own["peer_address"] == address else "see `journalctl --unit argosy`"

    wait_for(f"the cluster to record the address {address}", problem)


def drain(name, timeout, force):
    """Drains a node and waits up to `timeout` seconds for its uploads and downloads."""
    arguments = ["node", "drain", name, "--timeout", f"{timeout}s"] + (["--force"] if force else [])
    if argosy(*arguments, accept=(0, PARTIAL), timeout=timeout + COMMAND_TIMEOUT).returncode == PARTIAL:
        raise NodeError(
            f"{name} still has clients after {timeout} seconds and stays drained; run the playbook again to keep "
            "waiting, or set argosy_drain_force=true to close them"
        )
