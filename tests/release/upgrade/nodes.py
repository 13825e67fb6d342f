"""Nodes on loopback addresses, which can be restarted with another program."""

import json
import shlex
import subprocess

from machines import eventually, run

SFTP_PORT = 2022
HTTPS_PORT = 8444
CURL = ["curl", "-fsS", "--noproxy", "*", "--insecure", "--max-time", "100"]


class Node:
    def __init__(self, name, address, work, program):
        self.name = name
        self.address = address
        self.data = work / name
        self.log = work / f"{name}.log"
        self.program = program
        self.process = None

    @property
    def flags(self):
        return f"--name {self.name} --peer {self.address}:7400 --admin {self.address}:8443 --service-address {self.address}"

    def cli(self, line, program=None, **options):
        """Runs a command on this node, by default with the program that the node runs."""
        return run(program or self.program, *shlex.split(line), "--data", self.data, **options)

    def json(self, line, program=None):
        return json.loads(self.cli(f"{line} --output json", program))

    def is_ready(self):
        """Asks what a load balancer asks."""
        return subprocess.run([*CURL, f"https://{self.address}:8443/health/ready"], capture_output=True).returncode == 0

    def spawn(self, program):
        with self.log.open("a") as log:
            return subprocess.Popen([program, "serve", "--data", self.data], stdout=log, stderr=log)

    def start(self):
        self.process = self.spawn(self.program)
        eventually(f"{self.name} to start", lambda: self.cli("account list") or True)

    def stop(self):
        self.process.terminate()
        assert self.process.wait(120) == 0, f"{self.name} exited with {self.process.returncode}"

    def install(self, program):
        """Follows the steps of a rolling upgrade in the book."""
        self.cli("node drain")
        self.stop()
        self.program = program
        self.start()
        self.cli("node undrain")
        eventually(f"{self.name} to be ready", self.is_ready)
        eventually("a healthy cluster", lambda: self.cli("status"))

    def feature_level(self):
        return self.json("status")["feature_level"]

    def host_key(self):
        return run("ssh-keyscan", "-t", "ed25519", "-p", SFTP_PORT, self.address).split()[-1]


def create_cluster(work, program):
    """Returns three running voters."""
    nodes = [Node(f"node-{number}", f"127.0.0.{number}", work, program) for number in (1, 2, 3)]
    nodes[0].cli(f"init {nodes[0].flags}")
    nodes[0].start()

    for node in nodes[1:]:
        node.cli(f"join --token-stdin {node.flags}", input=nodes[0].cli("node join-token create"))
        node.start()
    eventually("three voters", lambda: [node["voter"] for node in nodes[0].json("status")["nodes"]] == [True] * 3)
    return nodes
