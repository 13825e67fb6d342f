"""Runs an Argosy node in a QEMU virtual machine (software emulation), for benchmarks that exceed the host's limits.

The VM boots the newest kernel in /boot with a generated initramfs. Requires qemu-system-x86, linux-image-cloud-amd64
and busybox-static.
"""

import json
import pathlib
import shutil
import subprocess
import sys
import time

from servers import ARGOSY, ARGOSY_PORT, ARGOSY_HOST, account_objects, run

MODULES = ["virtio_pci", "virtio_net", "virtio-rng"]
MEMORY_MIB, CORES = 6144, 2

# The final loop prints the VM's number of open files (nearly all are the node's) and the node's PSS in KiB.
INIT = """#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
for module in $(cat /modules/order); do insmod "/modules/$module"; done
ip link set lo up
ip address add 10.0.2.15/24 dev eth0
ip link set eth0 up
mount -t tmpfs files /files
mkdir /files/ours
printf content >/files/ours/file
ulimit -n DESCRIPTORS
argosy init --data /files/node --name bench --peer 127.0.0.1:7401 --service-address 0.0.0.0 --admin 127.0.0.1:7443 \\
    --sftp-port PORT >/dev/null
argosy serve --data /files/node &
node=$!
until argosy node list --data /files/node >/dev/null 2>&1; do sleep 1; done
argosy apply -f /objects.json --wait --data /files/node
argosy service set sftp --max-sessions 10000 --max-connections-per-address 50000 \\
    --idle-timeout 0s --keepalive 0s --wait --data /files/node
echo "GUEST ready"
while sleep 2; do
    echo "GUEST usage $(cut -f 1 /proc/sys/fs/file-nr) $(grep ^Pss: /proc/$node/smaps_rollup | tr -dc 0-9)"
done
"""


def build_initramfs(folder, key, descriptors):
    """Builds the VM's initramfs and returns the path of the cpio archive."""
    stage = folder / "stage"
    for name in ("bin", "dev", "files", "modules", "proc", "sys"):
        (stage / name).mkdir(parents=True)
    init = stage / "init"
    init.write_text(INIT.replace("DESCRIPTORS", str(descriptors)).replace("PORT", str(ARGOSY_PORT)))
    init.chmod(0o755)
    (stage / "objects.json").write_text(json.dumps({"objects": account_objects(key, {"tmpfs": "/files"})}))
    shutil.copy(shutil.which("busybox"), stage / "bin/busybox")
    run("strip", "--strip-debug", "-o", stage / "bin/argosy", ARGOSY)
    for line in run("ldd", ARGOSY).stdout.splitlines():
        path = next((field for field in line.split() if field.startswith("/")), None)
        if path:
            (stage / path[1:]).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(path, stage / path[1:])
    version, order = newest_kernel().name.removeprefix("vmlinuz-"), []
    for module in MODULES:
        for line in run("modprobe", "-S", version, "--show-depends", module).stdout.splitlines():
            path = pathlib.Path(line.split()[1])
            if line.startswith("insmod") and path.name not in order:
                order.append(path.name)
                shutil.copy(path, stage / "modules")
    (stage / "modules/order").write_text("\n".join(order) + "\n")
    with open(folder / "initramfs.cpio", "wb") as file:
        subprocess.run("find . | busybox cpio -o -H newc", shell=True, cwd=stage, stdout=file, check=True,
                       stderr=subprocess.DEVNULL)
    shutil.rmtree(stage)
    return folder / "initramfs.cpio"


def newest_kernel():
    return max(pathlib.Path("/boot").glob("vmlinuz-*"))


class GuestServer:
    """Like `servers.ArgosyServer`, but in a virtual machine."""

    name = "argosy"

    def __init__(self, folder, key, descriptors):
        self.log = folder / "guest.log"
        initramfs = build_initramfs(folder, key, descriptors)
        args = ["qemu-system-x86_64", "-nodefaults", "-no-user-config", "-display", "none", "-no-reboot",
                "-machine", "q35", "-cpu", "max", "-accel", "tcg,thread=multi", "-smp", CORES, "-m", "%dM" % MEMORY_MIB,
                "-kernel", newest_kernel(), "-initrd", initramfs,
                "-append", "console=ttyS0 quiet panic=-1 rdinit=/init",
                "-chardev", "file,id=console,path=%s" % self.log, "-serial", "chardev:console",
                "-netdev", "user,id=net,restrict=on,hostfwd=tcp:%s:%d-10.0.2.15:%d" % (
                    ARGOSY_HOST, ARGOSY_PORT, ARGOSY_PORT),
                "-device", "virtio-net-pci,netdev=net,romfile=", "-device", "virtio-rng-pci"]
        self.process = subprocess.Popen([str(arg) for arg in args], stdin=subprocess.DEVNULL)
        self.wait_for_lines("GUEST ready", 1, 900)

    def lines(self, prefix):
        console = self.log.read_text(errors="replace") if self.log.exists() else ""
        return [line for line in console.splitlines() if line.startswith(prefix)]

    def wait_for_lines(self, prefix, count, seconds):
        """Waits until at least `count` console lines start with `prefix`, and returns them."""
        deadline = time.time() + seconds
        while time.time() < deadline and self.process.poll() is None:
            matches = self.lines(prefix)
            if len(matches) >= count:
                return matches
            time.sleep(0.5)
        console = self.log.read_text(errors="replace") if self.log.exists() else ""
        self.stop()
        sys.exit("the VM did not print `%s`; console output:\n%s" % (prefix, console[-4000:]))

    def usage(self):
        """Waits for a fresh sample and returns the number of open files and the node's memory in bytes."""
        prefix = "GUEST usage"
        _, _, files, kibibytes = self.wait_for_lines(prefix, len(self.lines(prefix)) + 2, 600)[-1].split()
        return int(files), int(kibibytes) * 1024

    def target(self, filesystem, durability):
        return "%s-%s@%s" % (filesystem, durability, ARGOSY_HOST), ARGOSY_PORT, "/"

    def descriptors(self):
        return self.usage()[0]

    def memory(self):
        return self.usage()[1]

    def stop(self):
        self.process.kill()
        self.process.wait()
