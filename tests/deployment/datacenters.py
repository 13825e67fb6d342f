#!/usr/bin/env python3
"""Installs Argosy and Garage with the Ansible collection on three machines that are 50 ms apart, and destroys them in turn.

Needs root, the tools from `install-tools`, and Garage in the same folder, where `tests/run` puts it.
"""

import concurrent.futures
import functools
import hashlib
import http.server
import itertools
import json
import os
import re
import shutil
import socket
import sys
import threading
import time
import urllib.parse

import clients
from distance import DistantSites
from machines import GATEWAY, Machine, boot, eventually, run
from scenario import OLD_VERSION, PASSWORD, PLAYBOOK_TIMEOUT, REPOSITORY, Scenario, argosy, main

# A small file is one block in Garage, and a large one is a multipart upload.
SMALL, LARGE = 20_000, 9 << 20
# Seconds that the upload of a small file may take while another site is lost, including the login. This allows for
# one of Garage's RPC timeouts of 10 s, but not for two.
MAX_STALL = 20
# Seconds between two uploads of one client.
PAUSE = 1
# Leaves CPU time for Garage's repairs, because all sites and clients share the cores of one machine.
PAUSE_DURING_REPAIR = 5
NEEDS_PTRACE = run("cat", "/proc/sys/kernel/yama/ptrace_scope", check=False).strip() in ("1", "2")

OBJECTS = """
argosy_objects:
  - {kind: certificate, name: files, spec: {self_signed: {names: [10.0.0.1, 10.0.0.2, 10.0.0.3, 10.0.0.4]}}}
  - {kind: service, name: https, spec: {type: https, port: 443, tls: {certificates: [files]}}}
  - kind: account
    name: alice
    spec: {home: {storage: replicated, folder: /alice, grants: [{allow: [all]}]}, password: "{{ vault_alice_password }}"}
  - kind: transfer
    name: dispatch
    spec:
      source: {storage: replicated, path: /alice, stable_for: 5s}
      # A second delivery would get another name.
      destinations: [{storage: replicated, path: /alice/out, overwrite: rename}]
      parallel: 16
      after: delete
"""

# Prints TCP_NODELAY of each of Garage's TCP sockets, which `ss` does not show. System call 438 is pidfd_getfd.
PRINT_NODELAY = """
import ctypes, os, re, socket, subprocess
for pid, descriptor in re.findall('"garage",pid=([0-9]+),fd=([0-9]+)', subprocess.getoutput("ss -Htanp")):
    with socket.socket(fileno=ctypes.CDLL(None).syscall(438, os.pidfd_open(int(pid)), int(descriptor), 0)) as copy:
        print(copy.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY))
"""


def digest(contents):
    return hashlib.sha256(contents).hexdigest()


class Changes:
    """Keeps replacing a file at one site, and appending to it. After a failure, it leaves the file for the check and takes another."""

    def __init__(self, scenario, machine, stopping, pause):
        self.files = scenario.changed_files
        self.client = scenario.client_of(machine)
        self.stopping = stopping
        self.pause = pause
        self.count = 0
        self.failures = []
        self.thread = threading.Thread(target=self.work, daemon=True)
        self.thread.start()

    def work(self):
        while not self.stopping.wait(self.pause):
            try:
                self.change_new_file()
            except AssertionError as error:
                self.failures.append(repr(error))

    def change_new_file(self):
        file = clients.ChangingFile(self.client, f"changed/{os.urandom(8).hex()}")
        self.files.append(file)

        for change in itertools.cycle([file.append, file.replace]):
            if self.stopping.wait(self.pause):
                return
            change()
            self.count += 1


class Uploads:
    """Keeps an SFTP and an HTTPS client and `Changes` busy at each site. The name of a file is its size and its SHA-256."""

    def __init__(self, scenario, machines, pause=PAUSE):
        self.pause = pause
        self.scenario, self.stopping = scenario, threading.Event()
        self.durations = {(machine, protocol): [] for machine in machines for protocol in ("sftp", "https")}
        self.failures = {machine: [] for machine in machines}
        self.threads = {key: threading.Thread(target=self.work, args=key, daemon=True) for key in self.durations}
        for thread in self.threads.values():
            thread.start()
        self.changes = {machine: Changes(scenario, machine, self.stopping, pause) for machine in machines}
        self.wait_for_progress(machines)

    def work(self, machine, protocol):
        while not self.stopping.wait(self.pause):
            start = time.monotonic()
            try:
                self.scenario.upload(machine, protocol, SMALL)
                self.durations[machine, protocol].append(time.monotonic() - start)
            except Exception as error:
                self.failures[machine].append(repr(error))

    def wait_for_progress(self, machines):
        wanted = {key: len(done) + 3 for key, done in self.durations.items() if key[0] in machines}
        wanted_changes = {machine: self.changes[machine].count + 2 for machine in machines}
        try:
            eventually("uploads", lambda: all(len(self.durations[key]) >= count for key, count in wanted.items()))
            eventually("changes", lambda: all(self.changes[machine].count >= count for machine, count in wanted_changes.items()))
        except AssertionError as error:
            raise AssertionError([self.failures[machine][-1:] + self.changes[machine].failures[-1:] for machine in machines]) from error

    def stop(self, survivors):
        """Checks that no upload to the survivors has failed, and returns the seconds that the slowest took."""
        self.wait_for_progress(survivors)
        self.stopping.set()
        keys = [key for key in self.threads if key[0] in survivors]
        for key in keys:
            self.threads[key].join()

        # An append needs Argosy's leader, so it may fail at any site.
        changes = [self.changes[machine] for machine in survivors]
        for site in changes:
            site.thread.join()
        print(f"  {sum(site.count for site in changes)} replacements and appends; failed: {[site.failures for site in changes]}")

        times = sorted(duration for key in keys for duration in self.durations[key])
        failures = [failure for machine in survivors for failure in self.failures[machine]]
        print(f"  {len(times)} uploads, {len(failures)} failed; median {times[len(times) // 2]:.1f} s, longest {times[-1]:.1f} s")
        assert not failures, failures
        return times[-1]


class Datacenters(Scenario):
    STAGES = [
        "prepare", "install", "monitor", "unmount", "interrupt", "kill_node", "rotate", "lose_first", "lock_out", "replace",
        "lose_second", "recover", "leave_old_garage", "upgrade", "resize",
    ]

    def __init__(self, arguments):
        super().__init__(arguments)
        self.garage = arguments.tools / "garage/bin/garage"
        self.site = DistantSites(self.folder, self.site.image)
        *self.nodes, self.spare = [Machine(self.site, f"node-{number}", number) for number in (1, 2, 3, 4)]
        self.prometheus_host, self.balancers = self.nodes[2], []
        self.acknowledged = self.folder / "acknowledged"
        self.changed_files = []

    def write_inventory(self, machines, **variables):
        hosts = {machine.name: {"ansible_host": machine.address} for machine in machines}
        groups = {"argosy": {"hosts": hosts, "vars": {"argosy_garage_binary": str(self.garage), **variables}}}
        groups["argosy_prometheus"] = {"hosts": {self.prometheus_host.name: {}}}
        (self.folder / "inventory/sites/hosts.json").write_text(json.dumps(groups))

    def playbook(self, name, *options, **variables):
        return super().playbook(name, *options, inventory="sites/hosts.json", **variables)

    def garage_api(self, machine, operation, request=None):
        return json.loads(machine.run("/usr/local/bin/garage", "json-api", operation, json.dumps(request)))

    def garage_nodes_up(self, machine):
        return self.garage_api(machine, "GetClusterHealth")["storageNodesUp"]

    def client_of(self, machine):
        return clients.Client(self.folder, machine.address, PASSWORD)

    def upload(self, machine, protocol, size):
        contents = os.urandom(size)
        local = self.folder / f"{size}-{digest(contents)}"
        local.write_bytes(contents)
        self.client_of(machine).transfer(protocol, "put", local.name, local)
        local.rename(self.acknowledged / local.name)

    def list_files(self, machine, folder):
        client = self.client_of(machine)
        listing = run(*client.curl(GATEWAY), "-XPROPFIND", "-HDepth: 1", f"https://{machine.address}/dav/{folder}")
        return set(re.findall(rf"href>/dav/{folder}([^/<]+)<", listing))

    def verify(self, machine):
        """Checks that every acknowledged file was delivered once, and that every delivered file is intact."""
        eventually("the transfer", lambda: not self.list_files(machine, ""), PLAYBOOK_TIMEOUT)
        delivered, client = self.list_files(machine, "out/"), self.client_of(machine)
        acknowledged = set(os.listdir(self.acknowledged))
        assert acknowledged <= delivered, f"missing: {acknowledged - delivered}; other files: {delivered - acknowledged}"
        downloads = self.folder / "downloads"
        options = ["--parallel", "--parallel-max", "8", "--remote-name-all", "--create-dirs", "--output-dir", downloads]
        run(*client.curl(GATEWAY), *options, *(client.url("https", f"out/{name}") for name in delivered))
        for name in delivered:
            contents = (downloads / name).read_bytes()
            assert name == f"{len(contents)}-{digest(contents)}", f"{name} is damaged, or is a second delivery"
        shutil.rmtree(downloads)
        print(f"  {len(delivered)} files are intact on {machine.name}, and each was delivered once")

        for file in self.changed_files:
            file.verify(client)

    def check_copies(self, machine, names):
        """Checks that the small files are on the disk of a machine."""
        blocks = (machine.root / "var/lib/garage/data").glob("??/??/" + "?" * 64)
        stored = {f"{SMALL}-{digest(block.read_bytes())}" for block in blocks}
        missing = {name for name in names if name.startswith(f"{SMALL}-")} - stored
        assert names and not missing, f"{machine.name} lacks {len(missing)} of {len(names)} files"

    def check_nodelay(self, machine, needs_ptrace=NEEDS_PTRACE):
        eventually("TCP_NODELAY on Garage's sockets", lambda: set(machine.run("python3", "-c", PRINT_NODELAY).split()) == {"1"})

        for name in ("AmbientCapabilities", "CapabilityBoundingSet"):
            capabilities = machine.run("systemctl", "show", "-P", name, "garage-nodelay").strip()
            assert capabilities == ("cap_sys_ptrace" if needs_ptrace else ""), capabilities

    def garage_reporting(self, version):
        """Returns a copy of Garage that reports another version of the same length."""
        reported = run(self.garage, "--version").split()[1]
        replacement = re.sub(r"\d\.\d\.\d", version, reported)

        copy = self.folder / "other-garage"
        copy.write_bytes(self.garage.read_bytes().replace(reported.encode(), replacement.encode()))
        copy.chmod(0o755)
        return copy

    def check_secrets(self, machine):
        key = self.garage_api(machine, "GetKeyInfo", {"search": "argosy", "showSecretKey": True})["secretAccessKey"]
        secrets = [key, machine.run("cat", "/etc/garage.secret"), machine.run("base64", "-w0", "/etc/garage.secret")]
        tokens = [rf"{token['id']}\.[\w-]{{43}}" for token in self.garage_api(machine, "ListAdminTokens")]
        texts = {log: log.read_text() for log in self.logs.iterdir()}
        texts["the journal"] = machine.run("journalctl", "--output=export", errors="replace")
        assert not (found := [name for name, text in texts.items() if any(secret in text for secret in secrets)]), found
        assert not (found := [name for name, text in texts.items() if re.search("|".join(tokens), text)]), found

    def prepare(self):
        self.folder.mkdir(parents=True, exist_ok=True)
        self.logs.mkdir(exist_ok=True)
        self.site.create(clients.ADDRESSES.values())
        self.acknowledged.mkdir()
        run(REPOSITORY / "packaging/deb/build", "--binary", self.program, "--output", self.folder, "--version", OLD_VERSION)
        boot(*self.nodes)
        self.install_collection()
        (self.folder / "inventory/sites/group_vars").mkdir(parents=True)
        (self.folder / "inventory/sites/group_vars/argosy.yml").write_text(OBJECTS)
        self.write_inventory(self.nodes)

    def install(self):
        first = self.nodes[0]
        assert self.playbook("install", "--check").succeeds() > 0
        code, output = self.playbook("install", argosy_garage_binary=str(self.garage_reporting("2.2.0"))).end()
        assert code != 0 and "is Garage 2.2" in output, "an old Garage was not refused"
        assert not (first.root / "var/lib/garage").exists() and not self.version(first)

        self.playbook("install").succeeds()
        assert self.playbook("install").succeeds() == 0
        self.check_secrets(first)
        with socket.socket() as probe:
            assert probe.connect_ex((first.address, 3900)), "the S3 port is open to the network"
        assert "AccessDenied" in run("curl", "-s", "--noproxy", "*", f"http://{first.address}:3903/v2/ListKeys")
        assert [token["scope"] for token in self.garage_api(first, "ListAdminTokens")] == [["GetClusterStatus"]]
        admin = argosy(first, "storage", "show", "replicated")["spec"]["garage"]
        assert admin == {"admin_endpoints": ["http://127.0.0.1:3903"], "admin_token_set": True}, admin
        round_trips = re.findall(r"minrtt:([\d.]+)", first.run("ss", "-tin", "dst", self.nodes[1].address))
        assert min(map(float, round_trips)) >= 50, round_trips
        self.check_nodelay(first)

        (self.folder / "files.crt").write_text(argosy(first, "certificate", "show", "files")["spec"]["chain"])
        keys = run("ssh-keyscan", "-T", "60", "-p", "2022", first.address)
        (self.folder / "known_hosts").write_text(keys.replace(f"[{first.address}]:2022", "*"))
        run(*self.client_of(first).curl(GATEWAY), "-XMKCOL", f"https://{first.address}/dav/changed")

    def query(self, expression):
        return self.prometheus(f"query?query={urllib.parse.quote(expression)}")["result"]

    def monitor(self):
        """Checks that the alerts and the dashboard use metrics that Garage has."""
        rules = (REPOSITORY / "packaging/prometheus/alerts.yml").read_text()
        panels = json.loads((REPOSITORY / "packaging/grafana/argosy.json").read_text())["panels"]
        queries = [target["expr"] for panel in panels for target in panel.get("targets", []) if "garage" in target["expr"]]
        # This counter appears with the first damaged block, as in full_disks.py.
        selectors = [name for name in re.findall(r'\w+\{job="garage"\}', rules) if "block_corruption_counter" not in name]
        assert queries and selectors
        for query in queries + selectors:
            eventually(query, lambda query=query: len(self.query(query)) >= 3)

    def unmount(self):
        """Garage stops when its disk is unmounted, and writes nothing to the folder beneath."""
        other, machine, _ = self.nodes

        def is_running():
            return machine.run("systemctl", "show", "--property=MainPID", "--value", "garage").strip() != "0"

        def start():
            machine.run("systemctl", "start", "garage")
            eventually("Garage to reconnect", lambda: all(self.garage_nodes_up(node) == 3 for node in self.nodes))

        database = machine.root / "var/lib/garage/meta/db.sqlite"
        eventually("space for deletions", lambda: database.stat().st_blocks * 512 > 128 << 20)
        for folder in ("/var/lib/garage", "/var/lib/garage/data"):
            machine.run("systemctl", "stop", "garage")
            machine.run("sh", "-ec", f"mv {folder} /srv/disk; install -d -o garage {folder}; mount --bind /srv/disk {folder}")
            start()
            # The upload falls into the moment before garage-disk.service notices.
            machine.run("systemctl", "stop", "garage-disk")
            machine.run("umount", "--lazy", folder)
            self.upload(other, "sftp", SMALL)
            machine.run("systemctl", "start", "garage-disk")
            eventually("Garage to stop", lambda: not is_running())
            machine.run("systemctl", "start", "garage", check=False)
            assert not is_running()
            # Fails if the folder is not empty.
            machine.run("mv", "--no-target-directory", "/srv/disk", folder)
            start()
        self.check_nodelay(machine)

    def interrupt(self):
        """A site whose link fails for a moment reconnects automatically."""
        *others, machine = self.nodes
        uploads = Uploads(self, self.nodes)
        self.site.cut_off(machine)
        eventually("Garage to notice", lambda: [self.garage_nodes_up(node) for node in self.nodes] == [2, 2, 1])
        uploads.wait_for_progress(others)
        missed = os.listdir(self.acknowledged)
        self.site.reconnect(machine)
        start = time.monotonic()
        eventually("Garage to reconnect", lambda: all(self.garage_nodes_up(node) == 3 for node in self.nodes))
        print(f"  Garage reconnected after {time.monotonic() - start:.1f} s")
        self.check_nodelay(machine)
        uploads.wait_for_progress(self.nodes)
        uploads.stop(others)
        start = time.monotonic()
        eventually("the deleted files to leave the listing", lambda: not self.list_files(machine, ""), 120)
        print(f"  the returned site listed no deleted file after {time.monotonic() - start:.1f} s")

        eventually("the missed files", lambda: self.check_copies(machine, missed) is None)

    def kill_node(self):
        """A change that a killed node has left at its own site reaches the others."""
        machine, *others = self.nodes

        def comparisons():
            return machine.run("journalctl", "--unit=garage-sync").count("Repair launched")

        uploads = Uploads(self, self.nodes)
        before = comparisons()
        machine.run("systemctl", "kill", "--signal=KILL", "argosy")
        eventually("a comparison of the metadata", lambda: comparisons() > before)

        uploads.wait_for_progress(self.nodes)
        uploads.stop(others)

    def check_rotation(self, machines, rotate):
        """Checks that the secrets from before `rotate()` no longer work, and that the files can be read and written."""
        first = machines[0]
        secret = first.run("cat", "/etc/garage.secret")
        key = self.garage_api(first, "GetKeyInfo", {"search": "argosy", "showSecretKey": True})
        tokens = {token["id"] for token in self.garage_api(first, "ListAdminTokens")}

        def accepts_secret(machine):
            peer = machine.run("/usr/local/bin/garage", "node", "id", "--quiet").strip()
            return "HEALTHY" in run(self.garage, "--rpc-host", peer, "status", env={"GARAGE_RPC_SECRET": secret}, check=False)

        def accepts_key(machine):
            login = ["--aws-sigv4", "aws:amz:garage:s3", "--user", "{accessKeyId}:{secretAccessKey}".format(**key)]
            return "ListBucketResult" in machine.run("curl", "-s", *login, "-Hx-amz-content-sha256: UNSIGNED-PAYLOAD", "--noproxy", "*", "http://127.0.0.1:3900/files")

        assert accepts_secret(first) and accepts_key(first)
        rotate()

        assert not any(map(accepts_secret, machines)) and not any(map(accepts_key, machines))
        assert [key["name"] for key in self.garage_api(first, "ListKeys", {})] == ["argosy"]
        assert tokens.isdisjoint(token["id"] for token in self.garage_api(first, "ListAdminTokens"))
        self.check_secrets(first)

        for machine in machines:
            assert machine.run("stat", "--format=%U %a", "/etc/garage.secret") == "garage 600\n"
            self.upload(machine, "sftp", SMALL)
        self.verify(first)

    def rotate(self):
        """Finishes a rotation that was interrupted at each of its steps."""
        first, _, last = self.nodes

        def rotate():
            (key,) = self.garage_api(first, "ListKeys", {})
            self.garage_api(first, "UpdateKey", {"id": key["id"], "body": {"name": "retired by argosy"}})
            self.garage_api(first, "CreateKey", {"name": "argosy"})
            last.run("sh", "-ec", "cat >/etc/garage.secret; systemctl restart garage", input=os.urandom(32).hex())
            self.interrupted(lambda: self.playbook("rotate_garage_secrets"), after="garage_node")

        assert self.playbook("rotate_garage_secrets", "--check").succeeds() == len(self.nodes)
        self.check_rotation(self.nodes, rotate)

    def lose(self, lost):
        """Cuts off the leader during small and large uploads, and then destroys it."""
        survivors = [node for node in self.nodes if node is not lost]
        if json.loads(lost.run("argosy", "status", "-ojson", check=False))["leader"] != lost.name:
            lost.run("argosy", "node", "transfer-leader", lost.name)
        uploads = Uploads(self, self.nodes)
        pool = concurrent.futures.ThreadPoolExecutor()
        large = {node: pool.submit(self.upload, node, "sftp", LARGE) for node in self.nodes}

        def has_started():
            blocks = (lost.root / "var/lib/garage/data").glob("??/??/*")
            return any(block.stat().st_size > SMALL and block.stat().st_mtime > start for block in blocks)

        start = time.time()
        eventually("the large uploads", has_started)
        self.site.cut_off(lost)
        moment, earlier = time.monotonic(), set(os.listdir(self.acknowledged))
        eventually("a delivery", lambda: self.list_files(survivors[0], "out/") & set(os.listdir(self.acknowledged)) - earlier)
        print(f"  the first new file was delivered {time.monotonic() - moment:.1f} s after {lost.name} was cut off")
        for node in survivors:
            large[node].result()
        eventually("an alert", lambda: self.query('ALERTS{alertname="GarageDegraded"}'))
        uploads.wait_for_progress(survivors)
        self.destroy(lost)
        assert uploads.stop(survivors) <= MAX_STALL
        self.verify(survivors[0])

    def lose_first(self):
        self.lose(self.nodes[0])

    def lock_out(self):
        """Follows the steps for a stolen machine."""
        stolen, *survivors = self.nodes
        survivors[0].run("argosy", "node", "remove", stolen.name, "--yes")
        self.check_rotation(survivors, lambda: self.playbook("rotate_garage_secrets", f"--limit=!{stolen.name}").succeeds())

    def replace(self):
        new, *survivors = self.nodes
        uploads = Uploads(self, survivors, PAUSE_DURING_REPAIR)
        boot(new)
        names = os.listdir(self.acknowledged)
        replace = functools.partial(self.playbook, "replace_node", argosy_node=new.name)
        layout = self.garage_api(survivors[0], "GetClusterLayout")["version"]
        replace().interrupt_when("the new layout", lambda: self.garage_api(survivors[0], "GetClusterLayout")["version"] > layout)
        playbook = replace()
        config = new.root / "var/lib/argosy/argosy.toml"
        eventually("the copies", lambda: playbook.process.poll() is not None or config.exists(), PLAYBOOK_TIMEOUT)
        assert config.exists(), playbook.failure(playbook.log.read_text())
        self.check_copies(new, names)
        playbook.succeeds()
        uploads.stop(survivors)
        self.check_secrets(new)

    def lose_second(self):
        self.lose(self.nodes[1])

    def recover(self):
        """Destroys the last original machine too, so that only the copies on the replacement remain."""
        survivor, *lost = self.nodes
        self.destroy(lost[1])
        summary = f"probed by {survivor.name}: replicated is unreachable"
        eventually("the status to report the storage", lambda: summary in survivor.run("sh", "-c", "argosy status 2>&1", check=False))
        boot(*lost)
        self.playbook("recover", argosy_node=survivor.name, argosy_others_are_down=True).succeeds()
        self.playbook("add_node").refuses("argosy_garage_accept_loss")
        self.interrupted(lambda: self.playbook("add_node", argosy_garage_accept_loss=True), after="garage_(node|layout)")
        for machine in lost:
            self.check_copies(machine, os.listdir(self.acknowledged))
        self.resume_jobs(survivor)
        self.verify(lost[0])

    def leave_old_garage(self):
        """The upgrade replaces an unsupported Garage, although Argosy reports the storage as failed until then."""
        first, *outdated = self.nodes
        program = self.garage_reporting("2.2.0")
        for machine in outdated:
            machine.run("systemctl", "stop", "garage")
            shutil.copy(program, machine.root / "usr/local/bin/garage")
            machine.run("systemctl", "start", "garage")
            eventually("Garage to reconnect", lambda: all(self.garage_nodes_up(node) == 3 for node in self.nodes))
        eventually("the storage to fail", lambda: json.loads(first.run("argosy", "status", "-ojson", check=False))["problems"])

        self.playbook("install").refuses("run the upgrade playbook")
        self.playbook("upgrade").succeeds()
        self.upload(first, "sftp", SMALL)

    def upgrade(self):
        """Installs another Garage from a URL, opens the S3 ports, and grants the capability that Yama would require."""
        first, second, _ = self.nodes
        program = self.garage.read_bytes() + b"newer"
        (self.folder / "garage").write_bytes(program)
        handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=self.folder)
        server = http.server.ThreadingHTTPServer((GATEWAY, 0), handler)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.write_inventory(self.nodes, argosy_garage_trusted_network=True, argosy_balancer_delay=0)
        url = f"http://{GATEWAY}:{server.server_port}/garage"
        upgrade = functools.partial(self.playbook, "upgrade", argosy_garage_binary=url, argosy_garage_needs_ptrace=True)
        self.members(first)
        upgrade().refuses("needs argosy_garage_checksum")

        def has_quorum():
            """Checks that at least two sites can read."""
            command = ["curl", "-s", "--noproxy", "*", "--parallel", *(f"http://{node.address}:3903/health" for node in self.nodes)]
            return run(*command, check=False).count("operational") >= 2

        def watched_upgrade():
            playbook = upgrade(argosy_garage_checksum=f"sha256:{digest(program)}")
            eventually("the upgrade", lambda: playbook.process.poll() is not None or not has_quorum(), PLAYBOOK_TIMEOUT)
            assert playbook.process.poll() is not None, "Garage lost its quorum"
            return playbook

        self.interrupted(watched_upgrade, after=r"cluster\.(garage_node|upgrade)")
        for node in self.nodes:
            assert digest(program) in node.run("sh", "-c", "sha256sum /proc/$(systemctl show -P MainPID garage)/exe")
        assert upgrade(argosy_garage_checksum=f"sha256:{digest(program)}").succeeds() == 0
        self.check_nodelay(first, needs_ptrace=True)

        second.run("systemctl", "stop", "garage")
        self.upload(second, "sftp", SMALL)
        self.playbook("upgrade").refuses(f"Garage is down on {second.name}")
        second.run("systemctl", "start", "garage")

    def resize(self):
        """Moves a site to a new machine."""
        removed = self.nodes[0]
        self.playbook("remove_node", argosy_node=removed.name).refuses("three zones")
        boot(self.spare)
        self.write_inventory([*self.nodes, self.spare], argosy_garage_trusted_network=True)
        self.playbook("add_node").succeeds()
        self.interrupted(lambda: self.playbook("remove_node", argosy_node=removed.name), after="remove_member|garage_(node|layout)")
        assert not os.listdir(removed.root / "var/lib/garage/data")
        remaining = [*self.nodes[1:], self.spare]
        for machine in remaining:
            self.check_copies(machine, os.listdir(self.acknowledged))
        endpoints = argosy(self.spare, "storage", "show", "replicated")["spec"]["node_endpoints"]
        assert endpoints.keys() == {machine.name for machine in remaining}
        admin = argosy(self.spare, "storage", "show", "replicated")["spec"]["garage"]["admin_endpoints"]
        assert admin == [f"http://{address}:3903" for address in ["127.0.0.1", *(machine.address for machine in remaining)]]
        self.verify(self.spare)


if __name__ == "__main__":
    sys.exit(main(Datacenters, __doc__))
