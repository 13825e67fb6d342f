"""One argosy node in a virtual machine of its own, by software emulation: for what this machine's own limits forbid.

The machine starts from the newest kernel in /boot and a first file system in memory. It needs qemu-system-x86,
linux-image-cloud-amd64 and busybox-static.
"""

import json
import pathlib
import shutil
import subprocess
import sys
import time

from servers import ARGOSY, OUR_PORT, OURS, accounts, run

MODULES = ["virtio_pci", "virtio_net", "virtio-rng"]
MEMORY_MIB, CORES = 6144, 2

# The last line tells what is open in the whole machine, nearly all of it by the node, and the node's memory in KiB.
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
until argosy status --data /files/node >/dev/null 2>&1; do sleep 1; done
argosy apply -f /objects.json --wait --data /files/node
argosy service set sftp --max-sessions 10000 --max-connections-per-address 10000 --max-unauthenticated 1000 \\
    --max-unauthenticated-per-address 1000 --login-grace 1h --idle 0s --keepalive 0s --wait --data /files/node
echo "GUEST ready"
while sleep 2; do
    echo "GUEST holds $(cut -f 1 /proc/sys/fs/file-nr) $(grep ^Pss: /proc/$node/smaps_rollup | tr -dc 0-9)"
done
"""


def first_file_system(folder, key, descriptors):
    """All that the machine has, packed as the kernel unpacks it."""
    stage = folder / "stage"
    for name in ("bin", "dev", "files", "modules", "proc", "sys"):
        (stage / name).mkdir(parents=True)
    init = stage / "init"
    init.write_text(INIT.replace("DESCRIPTORS", str(descriptors)).replace("PORT", str(OUR_PORT)))
    init.chmod(0o755)
    (stage / "objects.json").write_text(json.dumps({"objects": accounts(key, {"tmpfs": "/files"})}))
    shutil.copy(shutil.which("busybox"), stage / "bin/busybox")
    run("strip", "--strip-debug", "-o", stage / "bin/argosy", ARGOSY)
    for line in run("ldd", ARGOSY).stdout.splitlines():
        path = next((word for word in line.split() if word.startswith("/")), None)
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
    with open(folder / "first.cpio", "wb") as file:
        subprocess.run("find . | busybox cpio -o -H newc", shell=True, cwd=stage, stdout=file, check=True,
                       stderr=subprocess.DEVNULL)
    shutil.rmtree(stage)
    return folder / "first.cpio"


def newest_kernel():
    return max(pathlib.Path("/boot").glob("vmlinuz-*"))


class InGuest:
    """As `servers.Ours`, in a machine of its own."""

    name = "argosy"

    def __init__(self, folder, key, descriptors):
        self.log = folder / "guest.log"
        first = first_file_system(folder, key, descriptors)
        words = ["qemu-system-x86_64", "-nodefaults", "-no-user-config", "-display", "none", "-no-reboot", "-machine", "q35",
                 "-cpu", "max", "-accel", "tcg,thread=multi", "-smp", CORES, "-m", "%dM" % MEMORY_MIB,
                 "-kernel", newest_kernel(), "-initrd", first, "-append", "console=ttyS0 quiet panic=-1 rdinit=/init",
                 "-chardev", "file,id=said,path=%s" % self.log, "-serial", "chardev:said",
                 "-netdev", "user,id=net,restrict=on,hostfwd=tcp:%s:%d-10.0.2.15:%d" % (OURS, OUR_PORT, OUR_PORT),
                 "-device", "virtio-net-pci,netdev=net,romfile=", "-device", "virtio-rng-pci"]
        self.process = subprocess.Popen([str(word) for word in words], stdin=subprocess.DEVNULL)
        self.wait("GUEST ready", 1, 900)

    def lines(self, beginning):
        said = self.log.read_text(errors="replace") if self.log.exists() else ""
        return [line for line in said.splitlines() if line.startswith(beginning)]

    def wait(self, beginning, count, seconds):
        """The lines that begin so, once there are as many."""
        end = time.time() + seconds
        while time.time() < end and self.process.poll() is None:
            found = self.lines(beginning)
            if len(found) >= count:
                return found
            time.sleep(0.5)
        said = self.log.read_text(errors="replace") if self.log.exists() else ""
        self.stop()
        sys.exit("the machine did not say `%s`; it said:\n%s" % (beginning, said[-4000:]))

    def holds(self):
        """Open files and bytes of memory, looked at from now on."""
        beginning = "GUEST holds"
        _, _, files, kibibytes = self.wait(beginning, len(self.lines(beginning)) + 2, 600)[-1].split()
        return int(files), int(kibibytes) * 1024

    def target(self, place, durability):
        return "%s-%s@%s" % (place, durability, OURS), OUR_PORT, "/"

    def descriptors(self):
        return self.holds()[0]

    def memory(self):
        return self.holds()[1]

    def stop(self):
        self.process.kill()
        self.process.wait()
