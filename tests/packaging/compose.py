#!/usr/bin/python3
"""Builds the images with buildah, and runs the services of the Compose file with crun.

Arguments: the binary, a temporary directory and the folder of the test tools. Must run in its own network, mount and
PID namespaces.

No registry is needed: the base images have only this machine's C libraries, BusyBox and Garage, and HAProxy is this
machine's. A hosts file replaces Docker's DNS server, and clients connect to HAProxy's address instead of to
published ports.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

import yaml

BINARY, WORK, TOOLS = map(Path, sys.argv[1:])
REPOSITORY = Path(__file__).resolve().parents[2]
PROJECT = REPOSITORY / "packaging/container"
SERVICES = yaml.safe_load((PROJECT / "compose.yaml").read_text())["services"]
ADDRESSES = {name: service["networks"]["default"]["ipv4_address"] for name, service in SERVICES.items()}
NODES = [name for name in SERVICES if name.startswith("node-")]
GARAGES = [name for name in SERVICES if re.fullmatch(r"garage-\d", name)]
GATEWAY = ADDRESSES["haproxy"].rsplit(".", 1)[0] + ".1"
BUILDAH = ["buildah", "--storage-driver=vfs", f"--root={WORK}/images", f"--runroot={WORK}/run"]
CRUN = ["crun", "--cgroup-manager=disabled", f"--root={WORK}/crun"]
TIMEOUT = 90
os.environ["PATH"] += ":/usr/sbin"
running = {}


def run(*command, **options):
    result = subprocess.run(command, capture_output=True, text=True, timeout=300, **options)
    assert result.returncode == 0, f"{command}: {result.stdout}{result.stderr}"
    return result.stdout


def eventually(check):
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            return check()
        except AssertionError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.5)


def bundle(service):
    return WORK / f"bundle-{Path(service['image']).name}"


def build_base(name, program):
    """Builds an image from the files in a folder of that name, and the libraries that `program` needs."""
    base = WORK / name
    for library in re.findall(r"(/\S+) \(", run("ldd", program)):
        target = base / "files" / library[1:]
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(library, target)
    (base / "Containerfile").write_text("FROM scratch\nCOPY files /\n")
    run(*BUILDAH, "build", "--isolation=chroot", f"--tag=localhost/{name}", base)


def build(service, *options):
    """Builds and unpacks the image of a service."""
    context = (PROJECT / service["build"]["context"]).resolve()
    # Only the Docker format has a health check.
    run(
        *BUILDAH, "build", "--isolation=chroot", "--format=docker", f"--tag={service['image']}", *options,
        f"--file={context / service['build']['dockerfile']}", context,
    )
    run(*BUILDAH, "push", "--disable-compression", service["image"], f"oci:{WORK}/layout:image")
    run("umoci", "unpack", f"--image={WORK}/layout:image", bundle(service))


def build_garage():
    files = WORK / "garage/files"
    (files / "bin").mkdir(parents=True)
    shutil.copy(next((TOOLS / "busybox").glob("**/bin/busybox")), files / "bin")
    run("chroot", files, "/bin/busybox", "--install", "-s", "/bin")
    build_base("garage", shutil.copy(TOOLS / "garage/bin/garage", files))
    build(SERVICES["garage-setup"], "--build-arg=BASE=localhost/garage", "--build-arg=GARAGE=localhost/garage")


def build_image():
    """Builds the image of Argosy, and returns its health check."""
    build_base("base", BINARY)
    (WORK / "binary").mkdir()
    run("strip", "-o", WORK / "binary/argosy", BINARY)
    service = SERVICES["node-1"]
    build(service, "--build-arg=BASE=localhost/base", f"--build-context=binary={WORK}/binary")
    image = json.loads(run(*BUILDAH, "inspect", "--type=image", service["image"]))
    return image["Docker"]["config"]["Healthcheck"]["Test"][1:]


def create_network():
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    # crun rejects a mix of both cgroup versions.
    run("mount", "-t", "tmpfs", "tmpfs", "/sys/fs/cgroup")
    run("mount", "-t", "cgroup2", "cgroup2", "/sys/fs/cgroup")
    commands = ["link add bridge0 address 02:00:00:00:00:fe up type bridge", f"address add {GATEWAY}/24 dev bridge0"]
    for name, address in ADDRESSES.items():
        commands += [
            f"netns add {name}",
            f"link add {name} up master bridge0 type veth peer name eth0 netns {name}",
            f"-n {name} address add {address}/24 dev eth0",
            f"-n {name} link set eth0 up",
            f"-n {name} link set lo up",
        ]
    for command in commands:
        run("ip", *command.split())
    (WORK / "hosts").write_text("".join(f"{address} {name}\n" for name, address in ADDRESSES.items()))


def mounts(service):
    """Yields source, destination and mode of each volume. As in Docker, a new volume is a copy of its mount point."""
    for volume in service["volumes"]:
        source, destination, mode = (volume.split(":") + ["rw"])[:3]
        path = PROJECT / source if source.startswith(".") else WORK / f"volume-{source}"
        if not path.exists():
            run("cp", "-a", bundle(service) / "rootfs" / destination[1:], path)
        yield str(path), destination, mode


def start(name):
    service = SERVICES[name]
    environment = [f"{key}={value}" for key, value in service.get("environment", {}).items()]
    if name == "haproxy":
        paths = {destination: source for source, destination, _ in mounts(service)}
        command = ["ip", "netns", "exec", name, "env", *environment]
        command += [paths.get(word, word) for word in service["command"]]
    else:
        config = json.loads((bundle(service) / "config.json").read_text())
        process, linux = config["process"], config["linux"]
        assert process["user"]["uid"] != 0 and "command" not in service and service["cap_drop"] == ["ALL"]
        process.update(terminal=False, env=process["env"] + environment, capabilities={}, noNewPrivileges=True)
        config["root"] = {"path": str(bundle(service) / "rootfs"), "readonly": service["read_only"]}
        config["mounts"] = [mount for mount in config["mounts"] if mount["destination"] in ("/proc", "/dev")]
        for source, destination, mode in [*mounts(service), (f"{WORK}/hosts", "/etc/hosts", "ro")]:
            config["mounts"].append({"source": source, "destination": destination, "options": ["bind", mode]})
        linux.pop("resources", None)
        linux["namespaces"] = [{"type": kind} for kind in ("pid", "ipc", "uts", "mount")]
        linux["namespaces"].append({"type": "network", "path": f"/run/netns/{name}"})
        (WORK / name).mkdir(exist_ok=True)
        (WORK / name / "config.json").write_text(json.dumps(config))
        command = [*CRUN, "run", "--no-new-keyring", f"--bundle={WORK / name}", name]
    with open(WORK / f"{name}.log", "a") as log:
        running[name] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def stop(name, signal):
    run(*CRUN, "kill", name, signal)
    return running[name].wait(TIMEOUT)


def execute(name, *command, **options):
    """Runs a command in a container as the user of the image, like `docker exec`."""
    user = json.loads((bundle(SERVICES[name]) / "config.json").read_text())["process"]["user"]
    return run(*CRUN, "exec", f"--user={user['uid']}:{user['gid']}", name, *command, **options)


def argosy(name, *arguments, **options):
    return execute(name, "argosy", *arguments, **options)


def wait_for_cluster(health_check):
    """Waits until all nodes are healthy voters, and returns the cluster's ID."""

    def check():
        for name in NODES:
            execute(name, *health_check)
        status = json.loads(argosy("node-2", "status", "-o", "json"))
        assert [node["voter"] for node in status["nodes"]] == [True] * len(NODES), status
        return status["cluster"]

    return eventually(check)


def transfer_through_haproxy():
    # Garage would keep a smaller file in its metadata.
    host, content = ADDRESSES["haproxy"], "through the load balancer" * 200
    curl = ["curl", "-fsS", "--noproxy", "*", "--insecure", "--user", "alice:correct horse battery"]
    run(*curl, "--ssl-reqd", "-T", "-", f"ftp://{host}:2121/f", input=content)
    for url in [f"https://{host}:8444/dav/f", f"sftp://{host}:2022/f"] * len(NODES):
        assert run(*curl, url) == content


def set_up_garage(*started):
    for name in [*started, "garage-setup"]:
        start(name)
    assert running["garage-setup"].wait(TIMEOUT) == 0


def garage_blocks(name):
    return {block.name for block in (WORK / f"volume-{name}/data").glob("??/??/*")}


def replace_garage_node():
    """The nodes fail over while a Garage node is lost, and its replacement gets the files."""
    stop("garage-1", "KILL")
    shutil.rmtree(WORK / "volume-garage-1")
    transfer_through_haproxy()
    blocks = garage_blocks("garage-2")
    set_up_garage("garage-1")

    def check():
        assert blocks and blocks <= garage_blocks("garage-1")
        assert "Draining" not in execute("garage-1", "garage", "json-api", "GetClusterLayoutHistory")

    eventually(check)
    stop("garage-2", "TERM")
    transfer_through_haproxy()


def main():
    build_garage()
    health_check = build_image()
    create_network()

    set_up_garage(*GARAGES)
    # A node that is waiting for its peers stops when asked to.
    start("node-2")
    eventually(lambda: run("grep", "Waiting", WORK / "node-2.log"))
    assert stop("node-2", "TERM") == 1

    for name in ["haproxy", *reversed(NODES)]:
        start(name)
    cluster = wait_for_cluster(health_check)
    create = "account create alice --home-storage files --password-stdin --wait"
    argosy("node-3", *create.split(), input="correct horse battery")
    eventually(transfer_through_haproxy)

    # A restart creates nothing and does not apply the initial objects again.
    argosy("node-1", "service", "set", "https", "--brand-name", "changed")
    for name in NODES + GARAGES:
        stop(name, "KILL")
    for name in GARAGES + NODES:
        start(name)
    assert wait_for_cluster(health_check) == cluster
    assert "changed" in argosy("node-1", "service", "show", "https", "-o", "json")

    # The first node is lost. Its replacement joins instead of creating another cluster.
    assert stop("node-1", "TERM") == 0
    shutil.rmtree(WORK / "volume-node-1")
    start("node-1")
    assert wait_for_cluster(health_check) == cluster
    eventually(transfer_through_haproxy)

    replace_garage_node()


try:
    main()
except BaseException:
    for log in sorted(WORK.glob("*.log")):
        print(f"--- {log.name}", *log.read_text().splitlines()[-25:], sep="\n")
    raise
