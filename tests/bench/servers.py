"""Argosy and OpenSSH servers for the SFTP benchmarks, each on its own address and port, and CPU and memory probes."""

import atexit
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import time

REPOSITORY = pathlib.Path(__file__).resolve().parents[2]
ARGOSY = pathlib.Path(os.environ.get("ARGOSY", REPOSITORY / "target/dist/argosy"))
ARGOSY_HOST, SSHD_HOST = "127.0.7.1", "127.0.7.2"
ADMIN_PORT, PEER_PORT, ARGOSY_PORT, SSHD_PORT = 7443, 7401, 7422, 7423
CLOCK_TICKS = os.sysconf("SC_CLK_TCK")


def run(*args, **options):
    return subprocess.run([str(arg) for arg in args], check=True, capture_output=True, text=True, **options)


def wait_until(condition, probe, seconds=30):
    deadline = time.time() + seconds
    while time.time() < deadline:
        try:
            if probe():
                return
        except (subprocess.CalledProcessError, OSError):
            pass
        time.sleep(0.1)
    sys.exit("timed out after %d s waiting for %s" % (seconds, condition))


def check_programs():
    if not ARGOSY.exists():
        sys.exit("%s not found; run `cargo build --profile dist`" % ARGOSY)
    if not os.path.exists("/usr/sbin/sshd"):
        sys.exit("sshd not found; run `apt-get install --no-install-recommends openssh-server`")


def use_test_venv():
    """Adds the Python client libraries that `tests/run` installs to `sys.path`."""
    site_packages = list((REPOSITORY / "target/test-venv").glob("lib/python3*/site-packages"))
    if not site_packages:
        sys.exit("Python client libraries not found; run `tests/run` to install them")
    sys.path.insert(0, str(site_packages[0]))


def cpu_seconds(pid):
    """Returns the CPU seconds used by a process and its reaped children."""
    fields = pathlib.Path("/proc/%d/stat" % pid).read_text().rpartition(")")[2].split()
    return sum(int(field) for field in fields[11:15]) / CLOCK_TICKS


def process_tree(pid):
    """Returns the PIDs of a process and its running descendants."""
    pids = [pid]
    try:
        for child in pathlib.Path("/proc/%d/task/%d/children" % (pid, pid)).read_text().split():
            pids += process_tree(int(child))
    except OSError:
        pass
    return pids


def tree_cpu_seconds(pid):
    total = 0
    for member_pid in process_tree(pid):
        try:
            total += cpu_seconds(member_pid)
        except OSError:
            pass
    return total


def pss_bytes(pid):
    """Returns the proportional set size (PSS) of a process and its descendants, in bytes."""
    total = 0
    for member_pid in process_tree(pid):
        try:
            text = pathlib.Path("/proc/%d/smaps_rollup" % member_pid).read_text()
        except OSError:
            continue
        total += sum(int(line.split()[1]) for line in text.splitlines() if line.startswith("Pss:")) * 1024
    return total


def start_sftp(key, target, port, cipher, batch):
    """Starts OpenSSH's `sftp` client with a batch file."""
    args = ["sftp", "-q", "-F", "none", "-b", batch, "-P", port, "-i", key, "-o", "Ciphers=%s" % cipher,
             "-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null", "-o", "LogLevel=ERROR",
             "-o", "IdentitiesOnly=yes", "-o", "Compression=no", target]
    return subprocess.Popen([str(arg) for arg in args], stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)


def measure_peak_rss(pid, action):
    """Runs `action` and returns the process's RSS before it and the peak RSS during it, in bytes."""
    status = pathlib.Path("/proc/%d/status" % pid)
    read_bytes = lambda name: int(re.search(r"%s:\s+(\d+) kB" % name, status.read_text())[1]) << 10
    pathlib.Path("/proc/%d/clear_refs" % pid).write_text("5")
    before = read_bytes("VmRSS")
    action()
    return before, read_bytes("VmHWM")


def account_objects(key, roots):
    """Returns a storage and an account for each root and durability mode. All accounts use the same key."""
    public_key, objects = pathlib.Path(str(key) + ".pub").read_text().strip(), []
    for filesystem, root in roots.items():
        is_encrypted = filesystem.endswith("-encrypted")
        # An encrypted storage cannot share its root.
        for durability in ("strict",) if is_encrypted else ("strict", "relaxed"):
            name = "%s-%s" % (filesystem, durability)
            objects.append({"kind": "storage", "name": name, "spec": {
                "root": str(root), "durability": durability, "reserve": 0,
                "encryption": {"enabled": is_encrypted}}})
            objects.append({"kind": "account", "name": name, "spec": {
                "keys": [{"key": public_key}], "home": {"storage": name, "folder": "/ours", "grants": [{"allow": ["all"], "deny": ["links"]}]}}})
    return objects


class ArgosyServer:
    """A single Argosy node with one account per storage."""

    name = "argosy"

    def __init__(self, folder, key, roots, max_unauthenticated=None):
        data = folder / "node"
        run(ARGOSY, "init", "--data", data, "--name", "bench", "--peer", "%s:%d" % (ARGOSY_HOST, PEER_PORT),
            "--service-address", ARGOSY_HOST, "--admin", "%s:%d" % (ARGOSY_HOST, ADMIN_PORT),
            "--sftp-port", ARGOSY_PORT)
        log = open(folder / "node.log", "w")
        self.process = subprocess.Popen([ARGOSY, "serve", "--data", data], stdout=log, stderr=log)
        # After a failure, the node must not keep the ports from the next benchmark.
        atexit.register(self.process.kill)
        wait_until("the node to start", lambda: run(ARGOSY, "node", "list", "--data", data))
        objects = account_objects(key, roots)
        if max_unauthenticated:
            service = json.loads(run(ARGOSY, "service", "show", "sftp", "--output", "json", "--data", data).stdout)
            spec = service["spec"]
            # The limits on concurrent logins are a tenth and a fiftieth of these.
            spec["max_sessions"] = max(10 * max_unauthenticated, 10_000)
            spec["max_connections_per_address"] = min(max(50 * max_unauthenticated, 10_000), 1_000_000)
            objects.append({"kind": "service", "name": "sftp", "spec": spec})
        run(ARGOSY, "apply", "-f", "-", "--adopt-files", "--wait", "--data", data, input=json.dumps({"objects": objects}))

    def target(self, filesystem, durability):
        return "%s-%s@%s" % (filesystem, durability, ARGOSY_HOST), ARGOSY_PORT, "/"

    def cpu(self):
        return cpu_seconds(self.process.pid)

    def memory(self):
        return pss_bytes(self.process.pid)

    def descriptors(self):
        return len(os.listdir("/proc/%d/fd" % self.process.pid))

    def stop(self):
        self.process.send_signal(signal.SIGTERM)
        self.process.wait(30)


class OpenSshServer:
    """OpenSSH's sshd with `internal-sftp`, on a dedicated port."""

    name = "OpenSSH"

    def __init__(self, folder, key, roots, max_unauthenticated=10):
        self.roots = roots
        os.makedirs("/run/sshd", exist_ok=True)
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / "host-key")
        shutil.copy(str(key) + ".pub", folder / "authorized")
        config = folder / "sshd_config"
        config.write_text("\n".join([
            "Port %d" % SSHD_PORT, "ListenAddress %s" % SSHD_HOST, "HostKey %s" % (folder / "host-key"),
            "AuthorizedKeysFile %s" % (folder / "authorized"), "PermitRootLogin yes", "StrictModes no", "UsePAM no",
            "MaxStartups %d" % max_unauthenticated, "PidFile none", "Subsystem sftp internal-sftp", ""]))
        self.process = subprocess.Popen(["/usr/sbin/sshd", "-D", "-f", config, "-E", folder / "sshd.log"])
        time.sleep(0.5)

    def target(self, filesystem, _durability):
        return "root@%s" % SSHD_HOST, SSHD_PORT, "%s/theirs/" % self.roots[filesystem]

    def cpu(self):
        return tree_cpu_seconds(self.process.pid)

    def memory(self):
        return pss_bytes(self.process.pid)

    def stop(self):
        self.process.terminate()
        self.process.wait(30)
