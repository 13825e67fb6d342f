"""Debian machines under systemd-nspawn, on a bridge in private namespaces.

The test is the first process of its own PID namespace, and has its own network and mounts. However it ends, the kernel
removes the machines with it.
"""

import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

# Time limits, in seconds. They are generous because they only detect a hang.
COMMAND_TIMEOUT = 120
WAIT_TIMEOUT = 120

GATEWAY = "10.0.0.254"
CGROUPS = Path("/sys/fs/cgroup")


def run(*command, check=True, **options):
    """Runs a command and returns its standard output."""
    command = [str(word) for word in command]
    result = subprocess.run(command, capture_output=True, text=True, timeout=COMMAND_TIMEOUT, **options)
    assert not check or result.returncode == 0, f"{command} exited with {result.returncode}: {result.stdout}{result.stderr}"
    return result.stdout


def eventually(description, probe, timeout=WAIT_TIMEOUT):
    """Polls `probe` until it returns a true value without failing an assertion."""
    deadline = time.monotonic() + timeout
    while True:
        try:
            if last := probe():
                return last
        except (AssertionError, EOFError, OSError) as error:
            last = error
        assert time.monotonic() < deadline, f"timed out waiting for {description}: {last}"
        time.sleep(0.3)


def open_ports(source, address, ports):
    """Returns those of the ports that accept a connection from the address `source`."""
    found = set()
    for port in ports:
        try:
            socket.create_connection((address, port), COMMAND_TIMEOUT, (source, 0)).close()
            found.add(port)
        except ConnectionRefusedError:
            continue
    return found


def remove_cgroup(group):
    for folder, _, _ in os.walk(group, topdown=False):
        eventually("the processes to exit", lambda folder=folder: os.rmdir(folder) is None)


def run_isolated(arguments):
    """Runs this program again in new namespaces and a new control group, and returns its exit code."""
    own = Path("/proc/self/cgroup").read_text().split("0::/")[1].strip()
    parent = Path(run("findmnt", "--first-only", "--noheadings", "--types=cgroup2", "--output=TARGET").strip(), own)
    group = parent / f"argosy-deployment-{os.getpid()}"
    group.mkdir()
    namespaces = ["--net", "--mount", "--cgroup", "--pid", "--mount-proc", "--kill-child"]
    child = subprocess.Popen(
        ["setpriv", "--pdeathsig=KILL", "unshare", *namespaces, sys.executable, "-B", "-u", sys.argv[0], *arguments],
        preexec_fn=lambda: (group / "cgroup.procs").write_text("0"),
    )
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        return child.wait()
    finally:
        child.kill()
        remove_cgroup(group)


class Site:
    """The network, the shared storage and the machines. All state is in `folder`, so another process can take over."""

    def __init__(self, folder, image):
        self.folder, self.image = folder, image
        self.storage, self.key = folder / "storage", folder / "ssh-key"

    def create(self, client_addresses):
        run("mount", "-t", "tmpfs", "-o", "size=8G,mode=755", "tmpfs", self.folder)
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        run("mount", "-t", "sysfs", "sysfs", "/sys")
        run("mount", "-t", "cgroup2", "cgroup2", CGROUPS)
        run("ip", "link", "set", "lo", "up")
        # Without a fixed address, the bridge would change it when a machine is destroyed.
        run("ip", "link", "add", "site", "address", "02:00:00:00:00:fe", "up", "type", "bridge", "mcast_snooping", "0")
        for address in [GATEWAY, *client_addresses]:
            run("ip", "address", "add", f"{address}/24", "dev", "site")
        run("install", "-d", "-o", "740", "-g", "740", "-m", "750", self.storage / "argosy")
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.key)

    def attach(self, machine):
        """Connects a machine whose network interface exists, and returns the options that mount the storage."""
        return [f"--bind={self.storage}:/srv/files"]


class Machine:
    """A machine with an SSH server and the user `deploy`, who may use sudo."""

    def __init__(self, site, name, number):
        self.site, self.name, self.number = site, name, number
        self.address = f"10.0.0.{number}"
        self.folder = site.folder / name
        self.root = self.folder / "root"
        # The files that differ from the image.
        self.changes = self.folder / "upper"

    def boot(self):
        """Starts the machine with a new disk."""
        for folder in (self.root, self.changes, self.folder / "work"):
            folder.mkdir(parents=True)
        layers = f"lowerdir={self.site.image},upperdir={self.changes},workdir={self.folder}/work"
        run("mount", "-t", "overlay", "-o", layers, "overlay", self.root)
        # Ansible would copy the attributes of a file in the lower layer to its backup, and tmpfs has none.
        (self.root / "usr/bin/lsattr").unlink(missing_ok=True)
        run("chroot", self.root, "useradd", "--create-home", "--password", "*", "deploy")
        (self.root / "home/deploy/.ssh").mkdir()
        shutil.copy(f"{self.site.key}.pub", self.root / "home/deploy/.ssh/authorized_keys")
        (self.root / "etc/sudoers.d/deploy").write_text("deploy ALL=(ALL) NOPASSWD: ALL\n")
        (self.root / "etc/hostname").write_text(f"{self.name}\n")
        (self.root / "etc/hosts").write_text(f"127.0.0.1 localhost {self.name}\n")
        # An empty ID makes systemd enable every service, as on the first boot.
        (self.root / "etc/machine-id").write_text(os.urandom(16).hex() + "\n")

        run("ip", "netns", "add", self.name)
        peer = ["peer", "name", "eth0", "address", f"02:00:00:00:00:{self.number:02x}", "netns", self.name]
        run("ip", "link", "add", self.name, "master", "site", "up", "type", "veth", *peer)
        setup = f"link set lo up\nlink set eth0 up\naddress add {self.address}/24 dev eth0\nroute add default via {GATEWAY}\n"
        run("ip", "-netns", self.name, "-batch", "-", input=setup)

        group = CGROUPS / self.name
        group.mkdir()
        options = ["--boot", "--register=no", "--keep-unit", "--console=passive", "--resolv-conf=off", "--link-journal=no"]
        # A real machine allows this call, which garage-nodelay.service needs.
        options.append("--system-call-filter=pidfd_getfd")
        with open(self.folder / "nspawn.log", "wb") as log:
            subprocess.Popen(
                ["systemd-nspawn", *options, f"--directory={self.root}", f"--machine={self.name}"]
                + [f"--network-namespace-path=/run/netns/{self.name}", "--capability=CAP_NET_ADMIN"]
                + self.site.attach(self),
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True,
                preexec_fn=lambda: (group / "cgroup.procs").write_text("0"),
            )

    def wait_for_boot(self):
        eventually(f"SSH on {self.name}", lambda: self.run("systemctl", "is-active", "ssh"))

    def enter(self):
        """Returns the prefix of a command that runs on the machine as root."""
        init = (CGROUPS / self.name / "payload/init.scope/cgroup.procs").read_text().split()
        assert init, f"{self.name} is not running"
        return ["nsenter", "--target", init[0], "--mount", "--uts", "--ipc", "--net", "--pid", "--root", "--wd"]

    def run(self, *command, **options):
        return run(*self.enter(), *command, **options)

    def disconnect(self):
        run("ip", "link", "delete", self.name)

    def destroy(self):
        """Cuts the network and the power, and deletes the disk. Peers see no closed connections."""
        run("ip", "link", "delete", self.name, check=False)
        (CGROUPS / self.name / "cgroup.kill").write_text("1")
        remove_cgroup(CGROUPS / self.name)
        run("ip", "netns", "delete", self.name)
        # Ansible then gives up on the machine after 3 seconds instead of 10.
        run("ip", "neighbour", "flush", self.address)
        run("umount", "--lazy", self.root)
        shutil.rmtree(self.folder)
        shutil.rmtree(f"/run/systemd/nspawn/propagate/{self.name}", ignore_errors=True)


def boot(*machines):
    for machine in machines:
        machine.boot()
    for machine in machines:
        machine.wait_for_boot()
