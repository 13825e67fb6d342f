#!/usr/bin/python3
"""Runs the command of the demo's container in a network namespace, and uses it through the ports in compose.yaml.

Arguments: the binary and a temporary directory. Must run in its own network, mount and PID namespaces.
HAProxy replaces Docker's forwarder of published ports. No image is built.
"""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import yaml

BINARY, WORK = map(Path, sys.argv[1:3])
REPOSITORY = Path(__file__).resolve().parents[2]
SERVICE = yaml.safe_load((REPOSITORY / "compose.yaml").read_text())["services"]["demo"]
VOLUME = WORK / "demo"
ADDRESS = "172.29.75.2"
CONTENT = "through a published port" * 50_000
os.environ["PATH"] = f"{BINARY.parent}:{os.environ['PATH']}:/usr/sbin"


def run(*command, **options):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=60, cwd=VOLUME, **options).stdout


def curl(*arguments, **options):
    return run("curl", "--noproxy", "*", "-K", "curlrc", *arguments, **options)


def publish_ports():
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    for command in [
        "link set lo up",
        "netns add demo",
        "link add host up type veth peer name eth0 netns demo",
        "address add 172.29.75.1/24 dev host",
        f"-n demo address add {ADDRESS}/24 dev eth0",
        "-n demo link set eth0 up",
        "-n demo link set lo up",
    ]:
        run("ip", *command.split())
    lines = ["global", "maxconn 100", "listen published", f"server demo {ADDRESS}"]
    lines += [f"timeout {kind} 60s" for kind in ["connect", "client", "server"]]
    for mapping in SERVICE["ports"]:
        host, published, target = mapping.split(":")
        assert host == "127.0.0.1" and published == target, mapping
        lines.append(f"bind {host}:{published}")
    (WORK / "haproxy.cfg").write_text("\n".join(lines) + "\n")
    run("haproxy", "-D", "-f", WORK / "haproxy.cfg")


def start():
    """Returns the process and its instructions. As in a container, the host name resolves to the address."""
    script = f'echo {ADDRESS} >/proc/sys/kernel/hostname && exec {sys.executable} "$0"'
    command = ["ip", "netns", "exec", "demo", "unshare", "--uts", "sh", "-c", script, REPOSITORY / "packaging/container/demo-start"]
    process = subprocess.Popen(command, cwd=VOLUME, stdout=subprocess.PIPE, text=True)
    output = ""
    while "Press Ctrl-C" not in output:
        line = process.stdout.readline()
        assert line, f"the demo exited: {output}"
        output += line
    return process, output


def check_links(output):
    output += (VOLUME / "commands.txt").read_text()

    def link(label):
        return re.search(rf"{label}.*?\s(\w+://\S+)", output, re.S)[1]

    assert "docker compose exec demo bash" in output
    assert "Sign in" in curl("--cacert", "node-1/cluster/ca.crt", link("Console"))
    assert curl(link("WebDAV") + "file") == CONTENT
    assert curl(link("Plain HTTP") + "dav/file") == CONTENT
    assert curl("--insecure", link("SFTP") + "/file") == CONTENT
    for label in ["Explicit FTPS", "Implicit FTPS"]:
        for mode in ["--epsv", "--disable-epsv"]:
            assert curl("--ssl-reqd", "--no-ftp-skip-pasv-ip", mode, link(label) + "/file") == CONTENT


def main():
    VOLUME.mkdir(mode=0o700)
    publish_ports()
    process, output = start()
    curl("--ssl-reqd", "-T", "-", "ftp://127.0.0.1:2121/file", input=CONTENT)
    check_links(output)
    process.terminate()
    assert process.wait(30) == 0

    process, output = start()
    check_links(output)
    process.send_signal(signal.SIGINT)
    assert process.wait(30) == 0


main()
