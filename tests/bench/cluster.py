"""A three-node Argosy cluster on loopback addresses and a write load generator, for the configuration benchmarks."""

import http.client
import json
import os
import re
import signal
import ssl
import statistics
import subprocess
import sys
import time

from relay import Relay
from servers import ARGOSY, pss_bytes, run

ADMIN_PORT, PEER_PORT, RELAY_PORT, SFTP_PORT = 7443, 7401, 7402, 7422

# Each writer sends its next request after it receives the previous response.
WRK_SCRIPT = """
local n = 0
local base = %d * 1000000
request = function()
  n = n + 1
  return wrk.format("PUT", "/api/v1/accounts/b" .. (base + n %% 500),
    {["authorization"] = "Bearer %s", ["content-type"] = "application/json"},
    '{"spec":{"max_sessions":' .. (1 + n %% 900) .. '}}')
end
response = function(status)
  if status ~= 200 then bad = (bad or 0) + 1; if bad < 3 then print("status", status) end end
end
"""


def wait_until(condition, probe, seconds=60, interval=0.1):
    deadline = time.time() + seconds
    while time.time() < deadline:
        try:
            if probe():
                return
        except (subprocess.CalledProcessError, OSError, http.client.HTTPException):
            pass
        time.sleep(interval)
    sys.exit("timed out after %d s waiting for %s" % (seconds, condition))


class Argosy:
    name = "argosy"

    def __init__(self, folder, network="127.0.9", round_trip=0, nodes=3, first_host=1):
        """`round_trip` is the delay between any two nodes, in seconds."""
        self.folder, self.processes = folder, []
        self.addresses = ["%s.%d" % (network, index) for index in range(first_host, first_host + nodes)]
        self.round_trip, self.relays = round_trip, {}
        init = self.create_node(0, "init", "--sftp-port", SFTP_PORT)
        self.token = next(line[7:].strip() for line in init.stdout.splitlines() if line.startswith("token: "))
        self.processes.append(self.start_node(0))
        self.wait_until_up(0)
        for index in range(1, nodes):
            join_token = run(ARGOSY, "node", "join-token", "create", "--data", self.data_dir(0)).stdout.split()[-1]
            self.create_node(index, "join", "--token-stdin", input=join_token)
            self.processes.append(self.start_node(index))
            self.wait_until_up(index)
        wait_until("all voters", lambda: sum(
            member["voter"] for member in self.request_json("GET", "/api/v1/nodes")["nodes"]) == nodes)
        for index in range(1, nodes):
            wait_until("node %d to open its admin port" % index, lambda: self.is_ready(index))

    def data_dir(self, index):
        return self.folder / ("n%d" % (index + 1))

    def node_flags(self, index):
        address = self.addresses[index]
        peer_port = RELAY_PORT if self.round_trip else PEER_PORT
        return ["--data", self.data_dir(index), "--name", "n%d" % (index + 1),
                "--peer", "%s:%d" % (address, peer_port), "--service-address", address,
                "--admin", "%s:%d" % (address, ADMIN_PORT)]

    def create_node(self, index, *arguments, **options):
        return run(ARGOSY, *arguments, *self.node_flags(index), **options)

    def start_node(self, index):
        # The relay starts only now, because `init` and `join` check that the peer address is free.
        if self.round_trip and index not in self.relays:
            self.relays[index] = Relay(self.addresses[index], PEER_PORT, self.round_trip, RELAY_PORT)
        env = dict(os.environ, ARGOSY_PEER_LISTEN="%s:%d" % (self.addresses[index], PEER_PORT))
        log = open(self.folder / ("n%d.log" % (index + 1)), "a")
        return subprocess.Popen([ARGOSY, "serve", "--data", self.data_dir(index)], stdout=log, stderr=log, env=env)

    def wait_until_up(self, index):
        wait_until("node %d to start" % index, lambda: run(ARGOSY, "node", "list", "--data", self.data_dir(index)))

    def connect(self, index):
        context = ssl.create_default_context(cafile=self.data_dir(0) / "cluster/ca.crt")
        return http.client.HTTPSConnection(self.addresses[index], ADMIN_PORT, timeout=60, context=context)

    def request(self, method, path, body=None, index=0, connection=None):
        """Returns the status and body of the response. Opens a new connection unless `connection` is given."""
        connection = connection or self.connect(index)
        headers = {"authorization": "Bearer " + self.token, "content-type": "application/json", "argosy-adopt-files": "true"}
        connection.request(method, path, body and json.dumps(body), headers)
        response = connection.getresponse()
        return response.status, response.read()

    def request_json(self, method, path, body=None):
        status, text = self.request(method, path, body)
        if status != 200:
            sys.exit("%s %s: %d %s" % (method, path, status, text))
        return json.loads(text)

    def is_ready(self, index):
        return self.request("GET", "/health/ready", index=index)[0] == 200

    def apply(self, objects, batch_size=500):
        """Applies the objects in transactions of at most `batch_size` objects."""
        for start in range(0, len(objects), batch_size):
            self.request_json("POST", "/api/v1/apply", {"objects": objects[start:start + batch_size]})

    def memory(self, index):
        return pss_bytes(self.processes[index].pid)

    def stop_node(self, index, signum=signal.SIGTERM):
        self.processes[index].send_signal(signum)
        self.processes[index].wait(60)

    def stop(self):
        for process in self.processes:
            process.send_signal(signal.SIGTERM)
        for process in self.processes:
            process.wait(60)
        for relay in self.relays.values():
            relay.stop()

    def target(self, index):
        return "https://%s:%d" % (self.addresses[index], ADMIN_PORT)

    def script(self, index):
        return WRK_SCRIPT % (index + 1, self.token)


def run_write_load(system, folder, writers, seconds):
    """Returns the total writes per second and the median latency in milliseconds.

    A single writer uses the first node; multiple writers are spread over all three.
    """
    nodes = [0] if writers == 1 else [0, 1, 2]
    clients = []
    for index in nodes:
        script = folder / ("%s-%d.lua" % (system.name, index))
        script.write_text(system.script(index))
        connections = writers // len(nodes) + (index < writers % len(nodes))
        clients.append(subprocess.Popen(
            ["wrk", "-t1", "-c%d" % connections, "-d%ds" % seconds, "--latency", "-s", script, system.target(index)],
            stdout=subprocess.PIPE, text=True))
    rate, medians = 0.0, []
    for client in clients:
        text = client.communicate()[0]
        if "Non-2xx" in text or "Socket errors" in text:
            print(text, file=sys.stderr)
        rate += float(re.search(r"Requests/sec:\s+([\d.]+)", text).group(1))
        value, unit = re.search(r"50%\s+([\d.]+)(us|ms|s)", text).groups()
        medians.append(float(value) * {"us": 0.001, "ms": 1, "s": 1000}[unit])
    return rate, statistics.median(medians)
